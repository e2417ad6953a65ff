//! The bucket loses expired moments, and nothing else: also with a wrong clock, and beside a replaced broker.

use std::time::Duration;

use ottla_records::{LogId, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::{Clock, Storage};
use ottla_storage_bucket::{
    CopyOptions,
    cuts::{self, CutId, Target},
    restore::{self, Progress},
};
use ottla_storage_local::catalog::ObjectId;
use ottla_sweep::sample_or_full;

use crate::harness::{Machine, Store, batch, pass_seconds};

const LOG: LogId = LogId(1);
const DAY_MS: i64 = 86_400_000;

/// A broker with the default options and one topic.
fn start(seed: u64) -> (Machine, Store) {
    let machine = Machine { copy: CopyOptions::default(), ..Machine::new(seed) };
    let store = machine.open();
    assert_eq!(store.create(1), LOG);
    (machine, store)
}

fn pass_hours(machine: &Machine, hours: u64) {
    machine.clock.shift.advance(Duration::from_hours(hours));
    pass_seconds(7);
}

/// Replaces all records by one that fills a segment, and takes a base.
fn replace(store: &Store, word: &str) -> CutId {
    store.delete_records(LOG, store.append(LOG, &word.repeat(200_000 / word.len())));
    store.cut();
    pass_seconds(2);
    store.base()
}

/// The start of each value at a moment. `None` if the moment has expired.
fn words(machine: &Machine, target: Target) -> Option<String> {
    cuts::Chain::find(&machine.other().bucket(), target).ok()?;
    let values = machine.restore(target).unwrap().values(LOG);
    Some(Vec::from_iter(values.iter().map(|value| &value[..3])).join(" "))
}

fn keys_with(machine: &Machine, word: &str) -> Vec<String> {
    let has_word =
        |key: &String| String::from_utf8_lossy(&machine.sim.object(key).unwrap()).contains(&word.repeat(5));
    machine.sim.keys().into_iter().filter(has_word).collect()
}

fn check_all_moments(machine: &Machine) {
    let other = machine.other();
    restore::check(&other.bucket(), other.path(), &Progress::default(), &mut |problem| panic!("{problem}"))
        .unwrap();
}

#[test]
fn a_moment_stays_for_the_history_and_the_newest_for_ever() {
    simulate(2, |seed| {
        let (machine, store) = start(seed);
        machine.sim.replace_object("state/0.txt", Some("another program's file".into()));
        replace(&store, "one");
        pass_hours(&machine, 20);
        let before_mistake = Target::At(machine.clock.wall());
        pass_seconds(1);
        replace(&store, "two");
        pass_hours(&machine, 23);
        assert_eq!(words(&machine, before_mistake).unwrap(), "one");
        pass_hours(&machine, 2);
        assert_eq!(words(&machine, before_mistake), None);
        (0..3).for_each(|_| pass_hours(&machine, 1000));
        assert_eq!(cuts::all_cuts(&machine.bucket()).unwrap().len(), 1);
        assert_eq!(words(&machine, Target::Newest).unwrap(), "two");
        assert!(machine.sim.object("state/0.txt").is_some());
    });
}

#[test]
fn an_idle_broker_erases_deleted_records_after_the_history_and_a_day() {
    simulate(2, |seed| {
        let (machine, store) = start(seed);
        store.append(LOG, &"one".repeat(15_000));
        let kept = store.append(LOG, &"two".repeat(15_000));
        store.base();
        store.delete_records(LOG, kept);
        pass_seconds(7);
        [1, 22].into_iter().for_each(|hours| pass_hours(&machine, hours));
        assert_ne!(keys_with(&machine, "one"), [""; 0]);
        [2, 24].into_iter().for_each(|hours| pass_hours(&machine, hours));
        assert_eq!(keys_with(&machine, "one"), [""; 0]);
        assert_eq!(words(&machine, Target::Newest).unwrap(), "two");
    });
}

#[test]
fn leftovers_go_although_no_run_lasts_for_the_history() {
    simulate(1, |seed| {
        let (machine, store) = start(seed);
        let first = replace(&store, "one");
        drop(store);
        let leftover = ObjectId { claim: 1, number: 9999 }.key();
        machine.sim.replace_object(&leftover, Some("an interrupted upload".into()));
        for is_kept in [true, true, false] {
            let store = machine.open();
            pass_seconds(2);
            pass_hours(&machine, 10);
            store.close();
            assert_eq!(machine.sim.object(&leftover).is_some(), is_kept);
            assert_eq!(words(&machine, Target::Cut(first)).is_some(), is_kept);
        }
        assert_eq!(words(&machine, Target::Newest).unwrap(), "one");
    });
}

#[test]
fn a_restore_of_an_earlier_moment_can_be_undone_within_the_history() {
    simulate(2, |seed| {
        let (first, store) = start(seed);
        let one = replace(&store, "one");
        replace(&store, "two");
        let six = replace(&store, "six");
        pass_hours(&first, 12);
        drop(store);
        let second = first.other();
        let store = second.take_over(Target::Cut(one));
        // The time since the restored moment counts only with a confirmed clock.
        second.clock.shift.set_synchronized(true);
        pass_hours(&second, 2);
        store.close();
        let store = second.open();
        // The restored moment expires, and the last one of the first broker does not.
        pass_hours(&second, 20);
        assert_eq!(words(&second, Target::Cut(one)), None);
        assert_eq!(words(&second, Target::Cut(six)).unwrap(), "six");
        store.append(LOG, "ten");
        pass_hours(&second, 3);
        assert_eq!([keys_with(&second, "two"), keys_with(&second, "six")].concat(), [""; 0]);
        assert_eq!(words(&second, Target::Newest).unwrap(), "one ten");
        check_all_moments(&second);
    });
}

#[test]
fn a_wrong_clock_neither_shortens_the_history_nor_keeps_it_for_ever() {
    simulate(1, |seed| {
        for days in [3650, 3, -3, -3650].into_iter().step_by(sample_or_full(3, 1)) {
            for (restarts, is_corrected) in [(false, false), (false, true), (true, false), (true, true)]
                .into_iter()
                .step_by(sample_or_full(3, 1))
            {
                let (machine, mut store) = start(seed);
                let case = format!("{days} days, restarts: {restarts}, is corrected: {is_corrected}");
                let mut moments = vec![replace(&store, "one"), replace(&store, "two")];
                for days in [days, -days].into_iter().take(1 + usize::from(is_corrected)) {
                    let running = if restarts { (store.close(), None).1 } else { Some(store) };
                    machine.clock.shift.set_wall_by(days * DAY_MS);
                    store = running.unwrap_or_else(|| machine.open());
                    moments.extend([replace(&store, "six"), replace(&store, "ten")]);
                }
                let kept = || {
                    let bases = cuts::bases(&machine.bucket()).unwrap();
                    bases.iter().filter(|base| moments.contains(&base.cut.id)).count()
                };
                pass_hours(&machine, 23);
                assert_eq!(kept(), moments.len(), "{case}");
                pass_hours(&machine, 2);
                assert!(kept() <= 1, "{case}");
                assert_eq!(words(&machine, Target::Newest).unwrap(), "ten", "{case}");
            }
        }
    });
}

#[test]
fn nothing_expires_before_the_broker_has_set_the_history() {
    simulate(1, |seed| {
        let (machine, store) = start(seed);
        store.storage.set_backup_history(Duration::MAX);
        let one = replace(&store, "one");
        replace(&store, "two");
        pass_hours(&machine, 1000);
        assert_eq!(words(&machine, Target::Cut(one)).unwrap(), "one");
        store.storage.set_backup_history(Duration::from_hours(999));
        pass_seconds(1);
        assert_eq!(words(&machine, Target::Cut(one)), None);
    });
}

#[test]
fn a_start_makes_room_for_its_claim_in_a_full_bucket() {
    simulate(2, |seed| {
        let (mut machine, store) = start(seed);
        let one = replace(&store, "one");
        replace(&store, "two");
        store.close();
        machine.sim.set_quota(machine.sim.bytes());
        machine.copy.history = Duration::from_secs(100);
        let store = machine.try_open(None).unwrap();
        store.append(LOG, "six");
        pass_seconds(70);
        assert_eq!(words(&machine, Target::Cut(one)).unwrap(), "one");
        pass_seconds(100);
        assert_eq!(store.cases("backup-fails"), [""; 0]);
        assert_eq!(words(&machine, Target::Newest).unwrap(), "two six");
        check_all_moments(&machine);
    });
}

#[test]
fn failed_cuts_and_bases_leave_no_objects() {
    simulate(2, |seed| {
        for is_base in [false, true] {
            let machine = Machine::new(seed);
            let store = machine.open();
            store.append(store.create(1), &"one".repeat(500_000));
            if is_base {
                store.cut();
            }
            let before = keys_with(&machine, "one");
            machine.sim.set_quota(machine.sim.bytes() + 1_000_000);
            store.copier().base_now().unwrap_err();
            assert_eq!(keys_with(&machine, "one"), before);
            machine.sim.set_quota(usize::MAX);
            store.base();
            assert_eq!(words(&machine, Target::Newest).unwrap(), "one");
            check_all_moments(&machine);
        }
    });
}

/// The old broker stands still at each kind of request, while it deletes its history, or while it copies. That request arrives after the
/// successor has restored the oldest remaining moment or the newest, and has deleted all earlier ones.
#[test]
fn a_broker_that_is_frozen_across_a_takeover_and_a_sweep_harms_nothing() {
    simulate(1, |seed| {
        for folder in
            ["claims", "bases", "cuts", "parts", "state", "data"].into_iter().step_by(sample_or_full(2, 1))
        {
            for is_deleting in [true, false] {
                check_frozen(seed, folder, is_deleting);
            }
        }
    });
}

fn check_frozen(seed: u64, folder: &str, is_deleting: bool) {
    let case = format!("at {folder}, is deleting: {is_deleting}");
    let (old, frozen) = start(seed);
    let moments = [(replace(&frozen, "one"), "one"), (replace(&frozen, "two"), "two")];
    let mut new = old.other();
    new.copy.history = Duration::ZERO;
    old.sim.stall(Some(folder));
    std::thread::scope(|scope| {
        if is_deleting {
            frozen.storage.set_backup_history(Duration::ZERO);
        } else {
            frozen.append(LOG, &"six".repeat(50_000));
            scope.spawn(|| frozen.copier().base_now());
        }
        pass_seconds(1);
        old.sim.stall(Some(""));
        let (target, expected) = if is_deleting {
            let oldest =
                moments.iter().find(|(id, _)| cuts::Chain::find(&new.bucket(), Target::Cut(*id)).is_ok());
            oldest.map(|(id, word)| (Target::Cut(*id), *word)).unwrap()
        } else {
            (Target::Newest, if matches!(folder, "cuts" | "parts") { "two" } else { "two six" })
        };
        let copy = CopyOptions { waits_for_clones: false, ..new.copy.clone() };
        let successor = Machine { copy, ..new.clone() }.take_over(target);
        successor.append(LOG, "ten");
        let own = successor.base().claim;
        pass_seconds(2);
        assert!(cuts::all_cuts(&new.bucket()).unwrap().iter().all(|cut| cut.id.claim == own), "{case}");

        let before = new.sim.keys();
        frozen.storage.set_backup_history(Duration::ZERO);
        old.sim.stall(None);
        pass_seconds(6);
        assert!(frozen.copier().is_replaced() && old.faults.lock().len() == 1, "{case}");
        assert!(frozen.try_append(LOG, batch(TimestampMs(1), None, "a")).is_err(), "{case}");
        assert!(before.iter().all(|key| new.sim.object(key).is_some()), "{case}");
        assert_eq!(words(&new, Target::Newest).unwrap(), format!("{expected} ten"), "{case}");

        // The next deletion removes a head that has arrived late.
        successor.base();
        pass_seconds(1);
        check_all_moments(&new);
        assert_eq!(*new.faults.lock(), [""; 0], "{case}");
    });
}
