//! When the copier cuts, what that costs, and how it handles outages and stops.

use std::time::Duration;

use ottla_records::{Offset, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::{BucketCall, Clock, Storage};
use ottla_storage_bucket::{
    CopyOptions,
    cuts::{self, Chain, ChainError, Target},
};
use ottla_testing_internal::eventually;

use crate::harness::{Machine, batch, change, pass_seconds};

fn with_defaults(seed: u64) -> Machine {
    Machine { copy: CopyOptions::default(), ..Machine::new(seed) }
}

/// The uploads, downloads, deletions and listings during `work`.
fn requests(machine: &Machine, work: impl FnOnce()) -> [u64; 4] {
    let kinds = [BucketCall::Put, BucketCall::Get, BucketCall::Delete, BucketCall::List];
    let before = kinds.map(|kind| machine.sim.requests(kind));
    work();
    std::array::from_fn(|at| machine.sim.requests(kinds[at]) - before[at])
}

#[test]
fn a_small_change_reaches_the_bucket_within_an_interval_in_one_upload() {
    simulate(2, |seed| {
        let machine = with_defaults(seed);
        let store = machine.open();
        let log = store.create(1);
        store.cut();
        store.append(log, "a");
        assert_eq!(requests(&machine, || pass_seconds(6))[0], 1);
        assert_eq!(store.storage.backup().unwrap().lag, Some(Duration::ZERO));
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a"]);
    });
}

#[test]
fn an_idle_broker_costs_less_than_25_cents_a_month() {
    simulate(1, |seed| {
        let machine = with_defaults(seed);
        let store = machine.open();
        store.append(store.create(1), "a");
        // The last change causes a base, a new whole database, and the end of their predecessors.
        for _ in 0..4 {
            machine.clock.shift.advance(Duration::from_hours(25));
            pass_seconds(10);
        }
        // The interval does not skip with the clock, so this has 100 intervals, and all other work of 50 days.
        let [puts, gets, deletions, listings] = requests(&machine, || {
            for _ in 0..50 {
                machine.clock.shift.advance(Duration::from_hours(24));
                pass_seconds(10);
            }
        });
        assert_eq!([puts, deletions], [0; 2]);
        let dollars = 31.0 * (gets as f64 / 500.0 * 86_400.0 * 0.4e-6 + listings as f64 / 50.0 * 5e-6);
        assert!((0.2..0.25).contains(&dollars), "{gets} downloads and {listings} listings cost ${dollars}");
    });
}

#[test]
fn an_outage_raises_conditions_and_ends_by_itself() {
    simulate(2, |seed| {
        let machine = with_defaults(seed);
        let store = machine.open();
        let log = store.create(1);
        machine.sim.set_down(true);
        for value in ["a", "b"] {
            store.append(log, value);
            pass_seconds(40);
        }
        assert!(store.cases("backup-fails")[0].contains("503"));
        assert_eq!(store.cases("backup-behind").len(), 1);
        assert_eq!(store.storage.backup().unwrap().lag.unwrap().as_secs(), 80);
        machine.sim.set_down(false);
        pass_seconds(6);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a", "b"]);
        pass_seconds(30);
        assert_eq!([store.cases("backup-fails"), store.cases("backup-behind")].concat(), [""; 0]);
    });
}

#[test]
fn a_start_during_an_outage_serves_and_copies_later() {
    simulate(2, |seed| {
        let machine = with_defaults(seed);
        let log = machine.open().create(1);
        machine.sim.stall(Some(""));
        let store = machine.try_open(None).unwrap();
        store.append(log, "a");
        pass_seconds(60);
        assert_eq!((store.storage.backup().unwrap().lag, store.cases("backup-fails").len()), (None, 1));
        machine.sim.stall(None);
        pass_seconds(10);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a"]);
    });
}

#[test]
fn a_base_follows_records_that_were_deleted_during_a_long_outage() {
    simulate(2, |seed| {
        let machine = with_defaults(seed);
        let store = machine.open();
        let log = store.create(1);
        machine.sim.set_down(true);
        pass_seconds(10);
        for _ in 0..40 {
            store.append(log, &"x".repeat(50_000));
        }
        store.delete_records(log, Offset(40));
        machine.clock.shift.advance(Duration::from_hours(1));
        pass_seconds(90);
        store.append(log, "a");
        machine.sim.set_down(false);
        pass_seconds(10);
        assert!(machine.sim.bytes() < 1 << 20);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a"]);
    });
}

#[test]
fn cuts_go_on_while_the_files_of_a_base_hang() {
    simulate(2, |seed| {
        let mut machine = with_defaults(seed);
        machine.copy.base_bytes = 1;
        let store = machine.open();
        machine.sim.stall(Some("data"));
        let log = store.create(1);
        for count in 1..5 {
            store.append(log, "a");
            pass_seconds(6);
            assert_eq!(machine.restore(Target::Newest).unwrap().values(log).len(), count);
        }
        assert!(eventually(|| store.cases("backup-fails").len() == 1));
    });
}

#[test]
fn a_stop_copies_the_last_changes_even_before_the_first_base() {
    simulate(3, |seed| {
        let machine = with_defaults(seed);
        machine.sim.set_delay(Duration::from_millis(50));
        let store = machine.open();
        let log = store.create(1);
        store.append(log, "a");
        store.close();
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a"]);
        let store = machine.try_open(None).unwrap();
        store.append(log, "b");
        store.close();
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a", "b"]);
    });
}

#[test]
fn a_silent_bucket_delays_a_stop_by_ten_seconds() {
    simulate(2, |seed| {
        let machine = with_defaults(seed);
        let store = machine.open();
        machine.sim.stall(Some(""));
        store.append(store.create(1), "a");
        let began = machine.clock.monotonic();
        assert!(store.stop().unwrap().contains("does not answer"));
        assert_eq!((machine.clock.monotonic() - began).as_secs(), 10);
    });
}

#[test]
fn the_greatest_lag_refuses_writes_only_during_an_outage() {
    simulate(2, |seed| {
        let mut machine = with_defaults(seed);
        machine.copy.max_lag = Some(Duration::from_secs(20));
        let store = machine.open();
        let log = store.create(1);
        for (is_down, seconds, is_accepted) in
            [(false, 60, true), (true, 10, true), (true, 11, false), (false, 6, true)]
        {
            machine.sim.set_down(is_down);
            pass_seconds(seconds);
            assert_eq!(store.try_append(log, batch(TimestampMs(1), None, "a")).is_ok(), is_accepted);
        }
    });
}

#[test]
fn each_cut_through_a_faulty_bucket_continues_the_one_before() {
    simulate(2, |seed| {
        let mut machine = with_defaults(seed);
        machine.copy.base_bytes = 400_000;
        let store = machine.open();
        let log = store.create(1);
        let first = store.cut();
        machine.sim.set_faults(45);
        let values =
            Vec::from_iter((0..24).map(|number| format!("{number:4}").repeat(number % 4 * 12_000 + 1)));
        for value in &values {
            store.append(log, value);
            pass_seconds(5);
        }
        machine.sim.set_faults(0);
        pass_seconds(30);
        store.close();
        let mut count = 0;
        for cut in cuts::all_cuts(&machine.bucket()).unwrap().iter().filter(|cut| cut.id > first) {
            let restored = machine.restore(Target::Cut(cut.id)).unwrap().values(log);
            assert!(values.starts_with(&restored) && restored.len() >= count, "{}", cut.id);
            count = restored.len();
        }
        assert_eq!(count, values.len());
    });
}

#[test]
fn a_long_history_leaves_the_newest_chain_short_and_quick_to_find() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        let log = store.create(1);
        for number in 0..1100 {
            store.append(log, "a");
            store.cut();
            pass_seconds((number % 50 == 0).into());
        }
        let last = store.cut();
        drop(store);
        let find = || {
            let chain = Chain::find(&machine.bucket(), Target::Newest).unwrap();
            assert!(chain.last().id >= last && chain.cuts.len() < 310);
        };
        assert!(requests(&machine, find).iter().sum::<u64>() <= 3);
    });
}

#[test]
fn a_missing_head_stops_only_the_moments_that_need_it() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        let log = store.create(1);
        for number in 0..5 {
            pass_seconds(1);
            store.append(log, "a");
            store.cut();
            if number == 2 {
                pass_seconds(1);
                store.base();
            }
        }
        let bucket = machine.bucket();
        let keys = machine.sim.keys();
        let all = cuts::all_cuts(&bucket).unwrap();
        let [.., before, _, base, _, last] = &all[..] else { panic!("{all:?}") };
        let find = |target| Chain::find(&bucket, target).map(|chain| chain.last().id);
        let key = |folder, at| keys.iter().filter(|key| key.starts_with(folder)).nth(at).unwrap();
        assert!(
            matches!(find(Target::At(TimestampMs(0))), Err(ChainError::TooEarly { oldest }) if oldest == all[0].time)
        );

        let head = machine.sim.replace_object(key("bases/", 0), None);
        assert!(matches!(find(Target::Newest), Err(ChainError::Gap { missing, .. }) if missing == base.id));
        machine.sim.replace_object(key("bases/", 0), head);

        machine.sim.replace_object(key("cuts/", 2), None);
        let error = find(Target::At(TimestampMs(base.time.0 - 1))).unwrap_err().to_string();
        assert!(error.contains(&format!("`--at {}`", cuts::show_time(before.time))), "{error}");
        assert_eq!(
            [Target::At(before.time), Target::Newest].map(|it| find(it).unwrap()),
            [before.id, last.id]
        );
    });
}

#[test]
fn records_that_were_damaged_before_their_copy_raise_a_condition_until_they_go() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open_without_bucket();
        let log = store.create(1);
        for _ in 0..40 {
            store.append(log, &"x".repeat(50_000));
        }
        pass_seconds(5);
        store.close();
        let segment = machine.path().join(format!("logs/{log}/{:020}.log", 0));
        change(&segment, |bytes| bytes[1000] ^= 1);
        let store = machine.open();
        assert!(eventually(|| store.cases("backup-lacks-records").len() == 1));
        store.delete_records(log, Offset(5));
        pass_seconds(5);
        store.base();
        assert_eq!(store.cases("backup-lacks-records"), [""; 0]);
    });
}
