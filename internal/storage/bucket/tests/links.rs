//! A start continues the cuts of the previous run, so that it needs no base.

use std::fs;

use ottla_records::{LogId, Offset};
use ottla_simulator::simulate;
use ottla_storage::Storage;
use ottla_storage_bucket::{
    claims::BUCKET_FILE,
    cuts::{self, Chain, ChainError, Target},
    restore::{self, Progress},
};
use ottla_storage_tools::repair::Repair;
use ottla_testing_internal::scratch_dir;

use crate::harness::{Machine, Store, change, pass_seconds};

/// A bucket with a base, and a later cut with the record `a`.
fn first_run(seed: u64) -> (Machine, Store, LogId) {
    let machine = Machine::new(seed);
    let store = machine.open();
    let log = store.create(1);
    store.append(log, "in the base");
    store.base();
    store.append(log, "a");
    store.cut();
    (machine, store, log)
}

/// Starts a broker that cannot complete a base, and waits for its first cut.
fn start_without_base(machine: &Machine, restore: Option<Target>) -> Store {
    machine.sim.stall(Some("data/0"));
    let store = machine.try_open(restore).unwrap();
    pass_seconds(2);
    store
}

fn newest(machine: &Machine, log: LogId) -> Vec<String> {
    machine.restore(Target::Newest).unwrap().values(log).split_off(1)
}

fn keys(machine: &Machine, folder: &str) -> Vec<String> {
    machine.sim.keys().into_iter().filter(|key| key.starts_with(folder)).collect()
}

#[test]
fn cuts_go_on_through_crashes_stops_and_a_takeover_without_any_base() {
    simulate(2, |seed| {
        let (machine, store, log) = first_run(seed);
        let bases = keys(&machine, "bases");
        store.append(log, "b");
        let other = store.create(2);
        store.append(other, "other");
        drop(store);
        let store = start_without_base(&machine, None);
        assert_eq!(newest(&machine, log), ["a", "b"]);
        store.append(log, "c");
        assert_eq!(store.stop(), None);
        let new = machine.other();
        let store = start_without_base(&new, Some(Target::Newest));
        store.append(log, "d");
        assert_eq!(store.stop(), None);
        assert_eq!(newest(&machine, log), ["a", "b", "c", "d"]);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(other), ["other"]);
        assert_eq!(keys(&machine, "bases"), bases);

        let bucket = machine.other().bucket();
        let scratch = scratch_dir();
        restore::check(&bucket, scratch.path(), &Progress::default(), &mut |problem| panic!("{problem}"))
            .unwrap();
        let moments = cuts::all_cuts(&bucket).unwrap();
        let counts =
            moments.iter().skip(2).map(|cut| machine.restore(Target::Cut(cut.id)).unwrap().values(log).len());
        assert!(Vec::from_iter(counts).is_sorted());
    });
}

#[test]
fn an_unfinished_base_prevents_no_link() {
    simulate(1, |seed| {
        for is_first_base_empty in [false, true] {
            let machine = Machine::new(seed);
            let store = machine.open();
            let log = store.create(1);
            store.append(log, "first");
            if !is_first_base_empty {
                store.base();
            }
            store.close();
            // The files of this base are in the catalog, and its head is on its way.
            machine.sim.stall(Some("bases/f"));
            let store = machine.try_open(None).unwrap();
            pass_seconds(2);
            drop(store);
            let store = machine.try_open(None).unwrap();
            pass_seconds(2);
            assert!(store.storage.backup().unwrap().copied_at.is_some(), "{is_first_base_empty}");
            assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["first"]);
        }
    });
}

#[test]
fn a_stop_replaces_the_objects_that_the_previous_run_has_lost() {
    simulate(1, |seed| {
        for folder in ["data", "state"] {
            let (machine, store, log) = first_run(seed);
            store.close();
            machine.sim.replace_object(keys(&machine, folder).last().unwrap(), None);
            let store = start_without_base(&machine, None);
            store.append(log, "b");
            assert!(store.stop().is_some(), "{folder}");
            assert!(start_without_base(&machine, None).stop().is_some(), "{folder}");
            let store = start_without_base(&machine, None);
            machine.sim.stall(None);
            assert_eq!(store.stop(), None);
            assert_eq!(newest(&machine, log), ["a", "b"], "{folder}");
        }
    });
}

#[test]
fn a_head_that_arrives_after_the_link_is_ignored() {
    simulate(1, |seed| {
        for folder in ["cuts", "bases"] {
            let (machine, store, log) = first_run(seed);
            let early = Machine::with(machine.sim.snapshot());
            let before = machine.sim.keys();
            store.append(log, "lost");
            if folder == "bases" {
                store.base();
            }
            store.cut();
            let new = Machine { clock: machine.clock.clone(), ..early };
            let successor = start_without_base(&new, Some(Target::Newest));
            successor.append(log, "b");
            successor.close();
            for key in machine.sim.keys().iter().filter(|key| !before.contains(key)) {
                new.sim.replace_object(key, machine.sim.object(key));
            }
            assert_eq!(newest(&new, log), ["a", "b"], "{folder}");
        }
    });
}

#[test]
fn a_missing_link_or_predecessor_is_a_gap() {
    simulate(1, |seed| {
        let (machine, store, _) = first_run(seed);
        store.close();
        drop(start_without_base(&machine, None));
        let [.., predecessor, link, _] = &keys(&machine, "cuts")[..] else { panic!() };
        for key in [predecessor, link] {
            let bytes = machine.sim.replace_object(key, None);
            let error = machine.restore(Target::Newest).err().unwrap();
            assert!(matches!(error, restore::RestoreError::Chain(ChainError::Gap { .. })), "{key}: {error}");
            machine.sim.replace_object(key, bytes);
        }
    });
}

#[test]
fn a_directory_that_cannot_prove_what_the_bucket_has_waits_for_its_base() {
    simulate(1, |seed| {
        for fault in ["none", "a line", "a repair", "deleted records", "an earlier moment"] {
            let (mut machine, store, log) = first_run(seed);
            let earlier = store.cut();
            store.append(log, "b");
            store.close();
            let mut restore = None;
            match fault {
                "a line" => change(&machine.path().join(BUCKET_FILE), |bytes| bytes[8200] ^= 1),
                "a repair" => {
                    change(&machine.path().join(format!("logs/{log}/{:020}.log", 0)), |bytes| bytes[70] ^= 1);
                    Repair::plan(machine.path()).unwrap().apply().unwrap().unwrap();
                }
                "deleted records" => {
                    let store = machine.open_without_bucket();
                    (0..40).for_each(|_| _ = store.append(log, &"x".repeat(50_000)));
                    store.delete_records(log, Offset(40));
                    pass_seconds(10);
                    store.close();
                }
                "an earlier moment" => (machine, restore) = (machine.other(), Some(Target::Cut(earlier))),
                _ => {}
            }
            let store = start_without_base(&machine, restore);
            let last = || Chain::find(&machine.other().bucket(), Target::Newest).unwrap().last().id;
            assert_eq!(last().claim > earlier.claim, fault == "none", "{fault}");
            machine.sim.stall(None);
            store.append(log, "c");
            store.cut();
            assert!(machine.restore(Target::Newest).unwrap().values(log) == store.values(log), "{fault}");
        }
    });
}

#[test]
fn other_records_at_copied_offsets_prevent_a_link() {
    simulate(1, |seed| {
        let (machine, store, log) = first_run(seed);
        let earlier = store.cut();
        let twin = machine.other();
        store.append(log, "copied");
        store.close();
        // The directory goes back by one record, as a repair might leave it, and reuses that offset.
        pass_seconds(100);
        drop(start_without_base(&twin, Some(Target::Cut(earlier))));
        let path = twin.path().join(BUCKET_FILE);
        let lines = fs::read(machine.path().join(BUCKET_FILE)).unwrap().split_off(8192);
        change(&path, |bytes| drop(bytes.splice(8192.., lines)));
        twin.sim.set_down(true);
        twin.try_open(None).unwrap().append(log, "other");
        twin.sim.set_down(false);
        let store = start_without_base(&twin, None);
        assert_eq!(store.storage.backup().unwrap().copied_at, None);
    });
}
