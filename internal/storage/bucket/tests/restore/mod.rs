//! Takeovers, independent copies, and the check of a bucket.

mod access;
mod faults;
mod golden;
mod newer;
mod resume;
mod scene;

use std::{fs, sync::Arc};

use ottla_records::{Outcome, ProducerInstance};
use ottla_simulator::simulate;
use ottla_storage::{AccessMark, Clock, IfMarked, SettingsOwner, Storage, TransactionChange, TransactionRow};
use ottla_storage_bucket::{
    cuts::Target,
    restore::{self, Approval, Progress, RestoreError, RestoreOptions, Restored},
};
use ottla_storage_local::{Sorting, StateError};
use ottla_storage_state::{ReadOnlyStateDb, TransactionPart};
use ottla_storage_tools::inspect;

use self::scene::{PLAIN, Seen, TIME, fill, machine, seen, write_round};
use crate::harness::{Machine, block_on, pass_seconds};

/// An empty directory, with a bucket of its own that has the same objects.
fn apart(original: &Machine) -> Machine {
    Machine { sim: original.sim.snapshot(), ..original.other() }
}

fn copy(new: &Machine, target: Target) -> Result<Restored, RestoreError> {
    restore::copy_to(
        &new.environment(),
        new.path(),
        &new.bucket(),
        &RestoreOptions { target, ..RestoreOptions::default() },
    )
}

fn take_over(new: &Machine, target: Target, approve: Option<Approval>) -> Result<Restored, RestoreError> {
    let options = RestoreOptions { target, approve, ..RestoreOptions::default() };
    restore::take_over(&new.environment(), new.path(), &new.options, &new.bucket(), &options)
}

fn problems(machine: &Machine) -> Vec<String> {
    let mut found = Vec::new();
    let scratch = tempfile::tempdir().unwrap();
    restore::check(&machine.bucket(), scratch.path(), &Progress::default(), &mut |it| found.push(it.into()))
        .unwrap();
    found
}

fn check_directory(machine: &Machine) {
    assert_eq!(inspect::check(machine.path(), &mut |problem| panic!("{problem}")).unwrap().unknown_files, 0);
}

fn check_both_ways(original: &Machine, target: Target, expected: &Seen) {
    let new = apart(original);
    let keys = new.sim.keys();
    assert_eq!(copy(&new, target).unwrap().lost, [""; 0]);
    check_directory(&new);
    assert_eq!(seen(&new.open_without_bucket()).unwrap(), *expected, "a copy of {target:?}");
    assert_eq!(new.sim.keys(), keys);

    let new = new.other();
    take_over(&new, target, None).unwrap();
    check_directory(&new);
    assert_eq!(seen(&new.open()).unwrap(), *expected, "a takeover of {target:?}");
    check_directory(&new);
}

#[test]
fn each_moment_comes_back_with_its_transactions_and_producers() {
    simulate(3, |seed| {
        let mut original = machine(seed);
        original.options.sorting = [Sorting::ByLoad, Sorting::Never, Sorting::Random][seed as usize % 3];
        for (cut, expected) in fill(&original.open()) {
            check_both_ways(&original, Target::Cut(cut), &expected);
        }
    });
}

#[test]
fn a_restored_broker_can_be_restored_again() {
    simulate(3, |seed| {
        let mut current = machine(seed);
        current.options.sorting = [Sorting::ByLoad, Sorting::Never, Sorting::Random][seed as usize % 3];
        let (_, mut expected) = fill(&current.open()).pop().unwrap();
        for round in 4..8 {
            current = current.other();
            let store = current.take_over(Target::Newest);
            assert_eq!(seen(&store).unwrap(), expected, "round {round}");
            write_round(&store, round);
            if round % 2 == 0 {
                pass_seconds(20);
                store.base();
            }
            store.cut();
            expected = seen(&store).unwrap();
        }
        check_both_ways(&current, Target::Newest, &expected);
        assert_eq!(problems(&current), [""; 0]);
    });
}

#[test]
fn a_takeover_needs_no_data_object_and_replays_nothing() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        fill(&store);
        // These take several sealed files, and each is larger than an object.
        for letter in 'a'..='j' {
            store.append(PLAIN, &letter.to_string().repeat(1 << 20));
        }
        store.cut();
        let new = apart(&original);
        new.sim.stall(Some("data/"));
        let restored = new.try_open(Some(Target::Newest)).unwrap();
        assert_eq!(restored.storage.logs().replayed(), 0);
        assert_eq!(restored.append(PLAIN, "next"), store.append(PLAIN, "next"));
        new.sim.stall(None);
        assert!(seen(&restored).unwrap() == seen(&store).unwrap());
    });
}

#[test]
fn the_directories_of_restored_batches_can_be_rebuilt() {
    simulate(1, |seed| {
        let original = machine(seed);
        let (_, expected) = fill(&original.open()).pop().unwrap();
        let new = original.other();
        copy(&new, Target::Newest).unwrap();
        let files = fs::read_dir(new.path().join("wal")).unwrap().map(|entry| entry.unwrap().path());
        fs::remove_file(files.filter(|path| path.extension().unwrap() == "directory").max().unwrap())
            .unwrap();
        assert_eq!(seen(&new.open_without_bucket()).unwrap(), expected);
    });
}

#[test]
fn a_takeover_gets_the_cuts_that_were_confirmed_during_its_download() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = Arc::new(original.open());
        let new = original.other();
        fill(&store);
        let running = store.clone();
        let write_more = move |_: Option<&AccessMark>| {
            write_round(&running, 4);
            running.copier().cut_now().map(drop)
        };
        take_over(&new, Target::Newest, Some(Arc::new(write_more))).unwrap();
        assert_eq!(seen(&new.open()).unwrap(), seen(&store).unwrap());
    });
}

#[test]
fn a_refused_takeover_leaves_the_running_broker_alone_and_secured_data_stays_secured() {
    simulate(1, |seed| {
        let original = machine(seed);
        let mark = AccessMark::Secured { config: "ottla.toml".into() };
        let store = original.open();
        let new = original.other();
        block_on(store.storage.security().mark_access(mark.clone(), IfMarked::Replace)).unwrap();
        store.cut();
        let refused = take_over(&new, Target::Newest, Some(Arc::new(|mark| Err(format!("{mark:?}")))));
        assert_eq!(refused.unwrap_err().to_string(), format!("{:?}", Some(&mark)));
        store.base();
        copy(&new, Target::Newest).unwrap();
        assert_eq!(block_on(new.open_without_bucket().storage.security().access_mark()).unwrap(), Some(mark));
    });
}

#[test]
fn going_back_in_time_pauses_retention_and_can_be_undone() {
    simulate(1, |seed| {
        let original = machine(seed);
        let store = original.open();
        store.create(1);
        let times = ["early", "late"].map(|value| {
            store.append(PLAIN, value);
            store.cut();
            let time = original.clock.wall();
            pass_seconds(1);
            Target::At(time)
        });
        drop(store);
        for (target, records, is_paused) in
            [(Target::Newest, 2, false), (times[0], 1, true), (Target::Newest, 1, true), (times[1], 2, true)]
        {
            let store = original.other().take_over(target);
            let settings = block_on(store.storage.settings().load_settings()).unwrap();
            let paused = settings
                .get(&SettingsOwner::AllBrokers)
                .is_some_and(|it| it["log.retention.paused"] == "true");
            assert_eq!((store.values(PLAIN).len(), paused), (records, is_paused), "{target:?}");
        }
    });
}

#[test]
fn an_open_transaction_is_aborted_and_its_producer_is_fenced() {
    simulate(1, |seed| {
        let original = machine(seed);
        let producer = ProducerInstance::new(3, 0);
        let store = original.open();
        let new = original.other();
        let row = TransactionRow {
            id: "open".into(),
            producer,
            previous: None,
            is_previous_fenced: false,
            timeout_ms: 60_000,
            started_at: Some(TIME),
            outcome: None,
            updated_at: TIME,
        };
        let change = TransactionChange { row, partitions: Vec::new(), offsets: None };
        block_on(store.storage.groups().change_transaction(change)).unwrap();
        fill(&store);
        take_over(&new, Target::Newest, None).unwrap();
        let db = ReadOnlyStateDb::open(&new.path().join("state.db")).unwrap();
        let mut rows = Vec::new();
        db.transactions::<StateError>(|part| {
            if let TransactionPart::Id(row) = part {
                rows.push((
                    row.outcome,
                    row.previous,
                    row.is_previous_fenced,
                    row.producer.id == producer.id,
                ));
            }
            Ok(())
        })
        .unwrap();
        assert_eq!(rows, [(Some(Outcome::Abort), Some(producer), true, false)]);
    });
}
