//! A backlog travels in several cuts, and each of them can be restored.

use std::{ops::Range, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{LogId, Offset};
use ottla_simulator::simulate;
use ottla_storage::{Clock, Storage, TopicState};
use ottla_storage_bucket::{
    CopyOptions,
    cuts::{self, Chain, CutId, Target},
};
use ottla_sweep::sample_or_full;

use crate::{
    harness::{Machine, Store, block_on, pass_seconds},
    remote::{fill, values},
    tiering::small_disk::with_size,
};

const LOG: LogId = LogId(1);
/// Its records are deleted at once.
const QUEUE: LogId = LogId(2);

/// It is far behind with 50 uncopied records.
fn machine(seed: u64) -> Machine {
    let mut machine = with_size(Machine::new(seed), 1 << 30);
    machine.copy = CopyOptions { base_bytes: 500_000, backlog_bytes: 500_000, ..CopyOptions::default() };
    machine
}

fn start(machine: &Machine) -> (Store, CutId) {
    let store = machine.open();
    assert_eq!([store.create(1), store.create(2)], [LOG, QUEUE]);
    let first = store.cut();
    (store, first)
}

/// Each step changes both logs, and then the database.
fn work(store: &Store, steps: Range<i64>, seconds: u64) {
    for step in steps {
        fill(store, LOG, 5 * step..5 * step + 5);
        fill(store, QUEUE, step..step + 1);
        store.delete_records(QUEUE, Offset(step + 1));
        store.create(10 + step as u8);
        pass_seconds(seconds);
    }
}

/// Restores a state between two changes of `work`. Returns how many steps are complete.
fn restored_steps(machine: &Machine, target: Target) -> i64 {
    let restored = machine.restore(target).unwrap();
    let records = restored.values(LOG);
    let queue = restored.log(QUEUE).bounds();
    assert!(records == values(0..records.len() as i64));
    let topics = block_on(restored.storage.topics().load()).unwrap();
    let steps =
        topics.iter().filter(|it| it.state == TopicState::Live && it.logs.len() == 1).count() as i64 - 2;
    let order = [steps, queue.log_start.0, queue.high_watermark.0, records.len() as i64 / 5, steps + 1];
    assert!(order.is_sorted(), "{target:?}: {order:?}");
    steps
}

fn steps_after(machine: &Machine, first: CutId) -> Vec<i64> {
    let all = cuts::all_cuts(&machine.other().bucket()).unwrap();
    let later = all.iter().filter(|cut| cut.id > first);
    let steps = Vec::from_iter(later.map(|cut| restored_steps(machine, Target::Cut(cut.id))));
    assert!(steps.is_sorted() && all.is_sorted_by_key(|cut| cut.time), "{steps:?}");
    steps
}

#[test]
fn the_restore_point_advances_through_an_outage_a_burst_and_a_faulty_bucket() {
    simulate(6, |seed| {
        let machine = machine(seed);
        let (store, first) = start(&machine);
        machine.sim.set_upload_rate(20_000);
        machine.sim.set_down(seed % 3 != 0);
        work(&store, 0..30, if seed % 3 == 0 { 1 } else { 10 });
        machine.sim.set_down(false);
        machine.sim.set_faults(if seed % 3 == 2 { 15 } else { 0 });
        pass_seconds(600);
        machine.sim.set_faults(0);
        store.close();
        let steps = steps_after(&machine, first);
        let longest = steps.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(steps[0] <= 6 && longest <= 12 && steps.last() == Some(&30), "{steps:?}");
    });
}

#[test]
fn most_of_what_has_reached_the_bucket_can_be_restored() {
    simulate(1, |seed| {
        let machine = machine(seed);
        let (store, _) = start(&machine);
        machine.sim.set_down(true);
        work(&store, 0..40, 5);
        machine.sim.set_upload_rate(50_000);
        machine.sim.set_down(false);
        let before = machine.sim.bytes();
        while machine.sim.bytes() < before + 1_600_000 {
            pass_seconds(1);
        }
        // The age of the backup is that of its restore point.
        let point = Chain::find(&machine.other().bucket(), Target::Newest).unwrap().last().time;
        let lag = store.storage.backup().unwrap().lag.unwrap();
        assert!(lag.as_millis() as i64 + 1000 >= machine.clock.wall().0 - point.0, "{lag:?}");
        drop(store);
        let steps = restored_steps(&machine, Target::Newest);
        assert!((15..30).contains(&steps), "{steps}");
    });
}

#[test]
fn a_start_continues_a_cut_from_the_middle_of_a_backlog() {
    simulate(2, |seed| {
        let machine = Machine { copy: machine(seed).copy, ..Machine::new(seed) };
        let (store, _) = start(&machine);
        machine.sim.set_upload_rate(20_000);
        for step in 0..8 {
            fill(&store, LOG, 5 * step..5 * step + 5);
            pass_seconds(1);
        }
        pass_seconds(5);
        drop(store);
        let restored = || machine.restore(Target::Newest).unwrap().values(LOG);
        assert!((1..40).contains(&restored().len()));
        machine.sim.set_upload_rate(10_000_000);
        // No base can end.
        machine.sim.stall(Some("data"));
        let _store = machine.try_open(None).unwrap();
        pass_seconds(15);
        assert!(restored() == values(0..40));
    });
}

#[test]
fn no_cut_has_a_topic_without_the_records_that_its_deletion_has_taken() {
    simulate(1, |seed| {
        let machine = machine(seed);
        let (store, first) = start(&machine);
        machine.sim.set_down(true);
        work(&store, 0..5, 5);
        let topic = block_on(store.storage.topics().create(conformance::topic(3, 2))).unwrap();
        fill(&store, topic.logs[0], 0..3);
        work(&store, 5..10, 5);
        block_on(store.storage.topics().mark_all_deleting(vec![topic.id])).unwrap();
        block_on(store.storage.delete_log(&store.log(topic.logs[0]))).unwrap();
        work(&store, 10..15, 5);
        machine.sim.set_upload_rate(20_000);
        machine.sim.set_down(false);
        pass_seconds(8);
        assert_eq!(cuts::deleted_topics(&machine.other().bucket()).unwrap(), []);
        pass_seconds(120);
        let steps = steps_after(&machine, first);
        assert!(steps[0] < 5 && !steps.iter().any(|it| (6..10).contains(it)), "{steps:?}");
        assert!(steps.iter().any(|it| (10..15).contains(it)) && steps.last() == Some(&15), "{steps:?}");
        assert_eq!(cuts::deleted_topics(&machine.other().bucket()).unwrap().len(), 1);
    });
}

#[test]
fn heavy_load_does_not_wait_for_the_interval_or_for_a_base() {
    simulate(1, |seed| {
        let mut machine = machine(seed);
        machine.copy.interval = Duration::from_mins(1);
        let (store, _) = start(&machine);
        machine.sim.stall(Some("data"));
        for step in 0..8 {
            fill(&store, LOG, 20 * step..20 * step + 20);
            pass_seconds(1);
            assert_eq!(store.storage.backup().unwrap().uncopied_bytes, 0);
        }
    });
}

#[test]
fn bases_end_on_a_link_that_cannot_carry_each_record_twice() {
    simulate(1, |seed| {
        let machine = machine(seed);
        let (store, _) = start(&machine);
        machine.sim.set_upload_rate(33_000);
        let mut oldest = vec![Duration::ZERO; sample_or_full(2, 10)];
        for step in 0..300 * oldest.len() as i64 {
            fill(&store, LOG, 2 * step..2 * step + 2);
            pass_seconds(1);
            let oldest = &mut oldest[step as usize / 300];
            *oldest = store.storage.backup().unwrap().lag.unwrap().max(*oldest);
        }
        let bases = cuts::bases(&machine.other().bucket()).unwrap().len();
        println!("{bases} bases, and lags of {oldest:?}");
        assert!(bases > oldest.len() && oldest.iter().all(|lag| *lag < Duration::from_mins(5)));
    });
}

#[test]
fn deleted_records_wait_only_a_minute_on_a_disk_without_room() {
    simulate(1, |seed| {
        let mut machine = with_size(machine(seed), 64 << 20);
        machine.options.retention_disk_percent = Some(5);
        let (store, _) = start(&machine);
        machine.sim.set_down(true);
        fill(&store, QUEUE, 0..200);
        store.delete_records(QUEUE, Offset(200));
        pass_seconds(50);
        assert!(store.log(QUEUE).size() > 1_000_000);
        pass_seconds(20);
        assert!(store.log(QUEUE).size() < 100_000);
    });
}
