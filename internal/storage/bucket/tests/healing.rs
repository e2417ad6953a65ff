//! The broker replaces damaged local files from its bucket.

use std::{fs, path::PathBuf, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_simulator::simulate;
use ottla_storage::{BucketCall, ReadError, Storage};
use ottla_storage_local::Sorting;

use crate::{
    harness::{Machine, Store, change, pass_seconds},
    remote::{EAGER, PACE, assert_no_conditions, fill, read, values},
};

/// A store whose bucket has 100 records.
fn copied(machine: &Machine) -> (Store, LogId) {
    let store = machine.open();
    let log = store.create(1);
    fill(&store, log, 0..100);
    store.base();
    (store, log)
}

fn segment(machine: &Machine, log: LogId, base: i64) -> PathBuf {
    machine.path().join(format!("logs/{log}/{base:020}.log"))
}

fn assert_healed(machine: &Machine, store: &Store, log: LogId, end: i64) {
    assert!(store.values(log) == values(0..end));
    assert!(store.cases("disk-unreliable").iter().any(|detail| detail.contains("from the bucket")));
    assert_no_conditions(machine, store);
}

#[test]
fn a_read_has_one_piece_of_the_active_segment_healed_after_an_outage() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.settings.segment_bytes = 8 << 20;
        machine.options.run_bytes = 16 << 10;
        let (store, log) = copied(&machine);
        store.close();
        let store = machine.open();
        fill(&store, log, 100..120);
        pass_seconds(2);
        change(&segment(&machine, log, 0), |bytes| bytes[508_000] ^= 1);
        machine.sim.set_down(true);
        assert!(matches!(read(&store, log, 50, 1), Err(ReadError::Damaged { .. })));
        pass_seconds(5);
        assert_eq!(store.storage.damage().unwrap().damage.len(), 1);
        machine.sim.set_down(false);
        let before = machine.sim.requests(BucketCall::Get);
        pass_seconds(30);
        assert!(machine.sim.requests(BucketCall::Get) - before <= 3);
        fill(&store, log, 120..130);
        assert_healed(&machine, &store, log, 130);
    });
}

#[test]
fn the_scrubber_heals_damaged_cut_and_missing_segments() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.options.scrub_interval = Some(Duration::from_secs(20));
        let (store, log) = copied(&machine);
        let paths = [0, 6, 12, 18].map(|base| segment(&machine, log, base));
        let contents = || paths.each_ref().map(|path| fs::read(path).unwrap());
        let intact = contents();
        change(&paths[0], |bytes| bytes.fill(0));
        change(&paths[1], |bytes| bytes[0] ^= 1);
        change(&paths[2], |bytes| bytes.truncate(15_000));
        fs::remove_file(&paths[3]).unwrap();
        pass_seconds(50);
        assert!(contents() == intact);
        assert_healed(&machine, &store, log, 100);
    });
}

#[test]
fn a_start_brings_back_cut_and_missing_segments_unless_the_bucket_is_down() {
    simulate(2, |seed| {
        let machine = Machine::new(seed);
        let (store, log) = copied(&machine);
        store.close();
        if seed % 2 == 0 {
            fs::remove_dir_all(segment(&machine, log, 0).parent().unwrap()).unwrap();
        } else {
            fs::remove_file(segment(&machine, log, 6)).unwrap();
            change(&segment(&machine, log, 12), |bytes| bytes.truncate(100));
            change(&segment(&machine, log, 96), |bytes| bytes.truncate(20_000));
        }
        machine.sim.set_down(true);
        let refusal = machine.try_open(None).err().unwrap().to_string();
        assert!(refusal.contains("the bucket with its backup is unavailable"), "{refusal}");
        machine.sim.set_down(false);
        assert_healed(&machine, &machine.open(), log, 100);
    });
}

#[test]
fn the_sorter_waits_until_a_sealed_file_is_healed() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.options.sorting = Sorting::Never;
        let (store, log) = copied(&machine);
        let files = store.storage.catalog().files_of(None).unwrap();
        let paths = files.iter().map(|file| file.name.path(machine.path()));
        let sealed = Vec::from_iter(paths.filter(|path| path.extension().unwrap() == "wal"));
        store.close();
        fs::remove_file(&sealed[0]).unwrap();
        change(&sealed[1], |bytes| bytes[..50_000].fill(0));
        machine.options.sorting = Sorting::ByLoad;
        let store = machine.try_open(None).unwrap();
        store.log(log);
        pass_seconds(60);
        assert_eq!(store.storage.sorting_metrics().unwrap().sealed_bytes, 0);
        assert_healed(&machine, &store, log, 100);
    });
}

#[test]
fn a_base_does_not_replace_a_good_copy_by_a_damaged_file() {
    simulate(2, |seed| {
        let machine = Machine::new(seed);
        let (store, log) = copied(&machine);
        store.close();
        change(&segment(&machine, log, 6), |bytes| bytes.fill(0));
        let store = machine.open();
        let _ = read(&store, log, 6, 1);
        pass_seconds(20);
        assert_healed(&machine, &store, log, 100);
    });
}

#[test]
fn deleted_and_compacted_records_never_come_back() {
    simulate(2, |seed| {
        let mut machine = Machine::new(seed);
        machine.settings.compaction = Some(EAGER);
        let (store, log) = copied(&machine);
        store.delete_records(log, Offset(20));
        store.storage.set_cleaner_pace(PACE);
        pass_seconds(10);
        assert!(store.values(log) == values(95..100));
        drop(store);
        // The catalog still lists the old segments, and no base can change that.
        machine.sim.stall(Some("data"));
        let store = machine.try_open(None).unwrap();
        assert!(store.values(log) == values(95..100));
        machine.sim.stall(None);
        store.base();
        store.close();

        fs::remove_dir_all(segment(&machine, log, 0).parent().unwrap()).unwrap();
        assert!(machine.open().values(log) == values(95..100));
    });
}
