//! A restore notes any evidence that newer data existed.

use ottla_simulator::simulate;
use ottla_storage_bucket::cuts::Target;
use ottla_storage_tools::RestoreNote;

use super::{apart, copy, take_over};
use crate::harness::{Machine, pass_seconds};

/// Restores in both ways.
#[track_caller]
fn check(original: &Machine, target: Target, expected: Option<&str>) {
    for takes_over in [false, true] {
        let new = apart(original);
        let restored = if takes_over { take_over(&new, target, None) } else { copy(&new, target) };
        let note = RestoreNote::read(new.path()).unwrap().unwrap();
        assert_eq!(note.point, Some(restored.unwrap().time));
        let is_right = note
            .newer
            .as_deref()
            .map_or(expected.is_none(), |it| expected.is_some_and(|part| it.contains(part)));
        assert!(is_right, "{expected:?}: {note:?}");
    }
}

/// Runs `work`, and then removes the new objects that `is_lost` selects.
fn lose(machine: &Machine, work: impl FnOnce(), is_lost: impl Fn(&str) -> bool) {
    let before = machine.sim.keys();
    work();
    for key in machine.sim.keys().iter().filter(|key| !before.contains(key) && is_lost(key)) {
        machine.sim.replace_object(key, None);
    }
}

#[test]
fn later_heads_are_evidence_even_after_a_gap() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        let log = store.create(1);
        let first = store.cut();
        let write = || (store.append(log, "a"), store.cut()).1;
        check(&machine, Target::Newest, None);
        lose(&machine, || _ = write(), |_| true);
        write();
        check(&machine, Target::Cut(first), Some("later restore points"));
        store.base();
        check(&machine, Target::Cut(first), Some("later restore points"));
        store.close();
        machine.open().close();
        check(&machine, Target::Newest, None);
    });
}

#[test]
fn parts_without_a_head_are_evidence() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open();
        let log = store.create(1);
        let write = || _ = (store.append(log, &"x".repeat(400_000)), store.cut());
        write();
        check(&machine, Target::Newest, None);
        lose(&machine, write, |key| key.starts_with("cuts/"));
        check(&machine, Target::Newest, Some("incomplete"));
    });
}

#[test]
fn a_later_claim_or_link_is_evidence() {
    simulate(1, |seed| {
        for (loses_cut, expected) in [(false, "a broker has started"), (true, "which is missing")] {
            let machine = Machine::new(seed);
            let store = machine.open();
            let run = || {
                let store = machine.try_open(None).unwrap();
                pass_seconds(2);
                store.close();
            };
            store.create(1);
            store.cut();
            let last_cut = machine.sim.keys().into_iter().rfind(|key| key.starts_with("cuts/")).unwrap();
            store.close();
            lose(&machine, run, |key| !key.starts_with("claims/") && !key.contains("/0000000000000000-"));
            if loses_cut {
                machine.sim.replace_object(&last_cut, None);
            }
            check(&machine, Target::Newest, Some(expected));
        }
    });
}

#[test]
fn only_the_last_restore_point_of_a_clean_stop_is_complete() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let has_stop = |target| {
            let new = apart(&machine);
            copy(&new, target).unwrap();
            RestoreNote::read(new.path()).unwrap().unwrap().stopped.is_some()
        };
        let store = machine.open();
        let log = store.create(1);
        let first = store.cut();
        assert!(!has_stop(Target::Newest));
        store.append(log, "a");
        store.close();
        assert!(has_stop(Target::Newest) && !has_stop(Target::Cut(first)));
        let store = machine.open();
        store.cut();
        assert!(!has_stop(Target::Newest));
        lose(&machine, || _ = (store.append(log, "b"), store.stop()), |key| key.starts_with("cuts/"));
        assert!(!has_stop(Target::Newest));
    });
}
