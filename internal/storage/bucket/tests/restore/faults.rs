//! Damage in the bucket, and restores that do not reach their end.

use std::{fs, sync::Arc};

use ottla_conformance as conformance;
use ottla_records::Offset;
use ottla_simulator::simulate;
use ottla_storage::{AccessMark, IfMarked, ReadError, ReadRequest, Storage};
use ottla_storage_bucket::{
    OpenError,
    cuts::{ChainError, Target},
    restore::{Progress, RestoreError, check},
};
use ottla_storage_local::LocalStorage;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{FailingDisk, Failure};

use super::{
    apart, copy, problems,
    scene::{PLAIN, fill, machine, seen},
};
use crate::harness::{Machine, Store, block_on, change, pass_seconds};

#[test]
fn with_any_object_missing_or_damaged_the_result_is_right_or_reported() {
    simulate(1, |seed| {
        let original = machine(seed);
        let moments = fill(&original.open());
        let keys = original.sim.keys();
        let newest_head = keys.iter().rfind(|key| key.starts_with("cuts/")).unwrap();
        let cases = keys.iter().flat_map(|key| ["missing", "flipped", "cut"].map(|fault| (key, fault)));
        for (key, fault) in cases.step_by(sample_or_full(4, 1)) {
            println!("{key} is {fault}");
            let new = apart(&original);
            let bytes = original.sim.object(key).unwrap();
            match fault {
                "flipped" => new.sim.damage(key),
                _ => drop(
                    new.sim.replace_object(key, (fault == "cut").then(|| bytes.slice(..bytes.len() / 2))),
                ),
            }
            // Nothing refers to the newest head, so its loss looks like an earlier crash.
            let expected = &moments[if key == newest_head && fault == "missing" { 2 } else { 3 }].1;
            let copied = copy(&new, Target::Newest);
            let is_reported = !problems(&new).is_empty();
            let before = new.sim.keys();
            let taken = new.other().try_open(Some(Target::Newest));
            match copied {
                Err(error) => {
                    assert!(error.is_damage() && is_reported && taken.is_err(), "{error}");
                    assert!(error.to_string().contains("--at"), "{error}");
                    assert_eq!(new.sim.keys(), before, "the takeover has made no claim");
                }
                Ok(restored) => {
                    for store in [new.open_without_bucket(), taken.unwrap()] {
                        match seen(&store) {
                            Err(ReadError::Damaged { .. }) => {
                                assert!(is_reported && !restored.lost.is_empty())
                            }
                            found => assert_eq!(found.unwrap(), *expected),
                        }
                    }
                }
            }
        }
    });
}

#[test]
fn the_error_for_a_damaged_cut_names_a_time_that_works() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        store.create(1);
        for value in ["a", "b"] {
            pass_seconds(1);
            store.append(PLAIN, value);
            store.cut();
        }
        original.sim.damage(original.sim.keys().iter().rfind(|key| key.starts_with("cuts/")).unwrap());
        let Err(RestoreError::Damaged { earlier, .. }) = original.restore(Target::Newest) else { panic!() };
        assert_eq!(original.restore(Target::At(earlier)).unwrap().values(PLAIN), ["a"]);
        let scratch = tempfile::tempdir().unwrap();
        let checked = check(&original.bucket(), scratch.path(), &Progress::default(), &mut |_| ()).unwrap();
        assert_eq!((checked.problems, checked.times.map(|it| it.1), checked.offsets), (1, Some(earlier), 1));
    });
}

#[test]
fn the_loss_of_the_first_base_after_a_start_is_reported() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        store.create(1);
        store.append(PLAIN, "a");
        store.cut();
        drop(store);
        pass_seconds(1);
        let store = original.open();
        store.append(PLAIN, "b");
        store.cut();
        drop(store);
        let newest_base = original.sim.keys().into_iter().find(|key| key.starts_with("bases/")).unwrap();
        original.sim.replace_object(&newest_base, None);
        assert_eq!(problems(&original).len(), 1);
        assert!(original.other().try_open(Some(Target::Newest)).is_err());
        let Err(RestoreError::Chain(ChainError::Gap { last_usable, .. })) = original.restore(Target::Newest)
        else {
            panic!("the restore must name the gap")
        };
        assert_eq!(original.other().take_over(Target::At(last_usable)).values(PLAIN), ["a"]);
        assert_eq!(original.restore(Target::Newest).unwrap().values(PLAIN), ["a"]);
    });
}

#[test]
fn a_damaged_block_costs_only_its_own_records() {
    simulate(1, |seed| {
        let mut original = machine(seed);
        original.settings.segment_bytes = 1 << 20;
        let store = original.open();
        store.create(1);
        for number in 0..60 {
            store.append(PLAIN, &format!("{number:8192}"));
        }
        store.base();
        let objects = original.sim.keys().into_iter().filter(|key| key.starts_with("data/"));
        original.sim.damage(&objects.max_by_key(|key| original.sim.object(key).unwrap().len()).unwrap());
        let new = original.other();
        assert_eq!(copy(&new, Target::Newest).unwrap().lost.len(), 1);
        let store = new.open_without_bucket();
        let lost = (0..60).filter(|offset| read(&store, *offset).is_err()).count();
        assert!((1..=10).contains(&lost), "{lost}");
    });
}

#[test]
fn an_interrupted_restore_cannot_start_and_can_be_repeated() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        block_on(store.storage.security().mark_access(AccessMark::Open, IfMarked::Replace)).unwrap();
        let (_, expected) = fill(&store).pop().unwrap();
        let new = apart(&original);
        for operation in (0..).step_by(sample_or_full(5, 1)) {
            // The broken disk also keeps the restore from removing its files, as a crash would.
            let disk = Arc::new(FailingDisk::new(new.disk.clone(), Failure::Broken, operation));
            let failing = Machine { disk, dir: new.dir.clone(), ..new.other() };
            let Err(OpenError::Restore(error)) = failing.try_open(Some(Target::Newest)) else {
                assert!(operation > 20 && new.path().join("state.db").exists(), "{operation}");
                break;
            };
            assert!(error.to_string().contains("injected"), "{error}");
            assert!(new.try_open(None).is_err());
            if operation == 20 {
                assert!(LocalStorage::open(new.environment(), new.path(), &new.options).is_err());
            }
        }
        assert_eq!(seen(&new.take_over(Target::Newest)).unwrap(), expected);
    });
}

#[test]
fn a_restore_removes_nothing_that_it_has_not_written() {
    let original = machine(1);
    original.open().close();
    for names in [
        &["notes"][..],
        &["state.db.incomplete"],
        &["restore.incomplete", "logs/1"],
        &["restore.incomplete", "state.db"],
    ] {
        let new = original.other();
        fs::create_dir(new.path().join("logs")).unwrap();
        names.iter().for_each(|name| fs::write(new.path().join(name), "mine").unwrap());
        assert!(copy(&new, Target::Newest).is_err() && new.try_open(Some(Target::Newest)).is_err());
        assert!(names.iter().all(|name| fs::read(new.path().join(name)).unwrap() == b"mine"), "{names:?}");
    }
}

#[test]
fn a_hole_stays_damage_through_sorting_and_a_second_restore() {
    simulate(1, |seed| {
        let mut original = machine(seed);
        original.options.bypass_bytes = Some(0);
        let store = original.open();
        store.create(1);
        for value in ["first", "second", "third"] {
            store.append(PLAIN, &value.repeat(900));
        }
        let path = original.path().join("logs/1/00000000000000000000.log");
        change(&path, |bytes| bytes[6000] ^= 1);
        store.cut();
        drop(store);
        for _ in 0..2 {
            assert_eq!(copy(&original.other(), Target::Newest).unwrap().lost.len(), 1);
            assert!(!problems(&original).is_empty());
            let store = original.other().take_over(Target::Newest);
            let reads = [0, 1, 2].map(|offset| read(&store, offset));
            assert!(matches!(reads, [Ok(()), Err(ReadError::Damaged { .. }), Ok(())]), "{reads:?}");
            pass_seconds(20);
            store.base();
        }
    });
}

fn read(store: &Store, offset: i64) -> Result<(), ReadError> {
    block_on(conformance::read(store.log(PLAIN), ReadRequest::new(Offset(offset), 1))).map(drop)
}
