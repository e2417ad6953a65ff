//! The uploads of `durability = "bucket"`, in simulated time. `history::takeovers` in the binary's tests has whole brokers.

use std::{fs, thread, time::Duration};

use ottla_records::LogId;
use ottla_simulator::{simulate, simulated_time};
use ottla_storage::{BucketCall, Storage};
use ottla_storage_bucket::{
    CopyOptions,
    claims::{self, BUCKET_FILE, ClaimError},
    cuts::{Target, all_cuts},
    restore::{self, Progress, RestoreError},
};
use ottla_storage_tools::RestoreNote;

use crate::harness::{Machine, Store, block_on, pass_seconds};

/// It cuts only on request, or when a step is not enough.
fn awaited(seed: u64) -> Machine {
    let mut machine = Machine::new(seed);
    machine.copy.is_awaited = true;
    machine.bucket_options.is_awaited = true;
    machine
}

/// The newest cut has one log without records.
fn with_log(machine: &Machine) -> (Store, LogId) {
    let store = machine.open();
    let log = store.create(1);
    store.cut();
    (store, log)
}

/// Appends, and waits as the engine does before it answers.
fn acknowledge(store: &Store, log: LogId, value: &str) {
    store.append(log, value);
    block_on(async { store.storage.wait_until_durable().await }).unwrap();
}

fn keys(machine: &Machine, prefix: &str) -> Vec<String> {
    machine.sim.keys().into_iter().filter(|key| key.starts_with(prefix)).collect()
}

#[test]
fn the_files_of_a_base_delay_no_acknowledgement() {
    simulate(1, |seed| {
        let machine = awaited(seed);
        let (store, log) = with_log(&machine);
        machine.sim.stall(Some("data/"));
        machine.sim.set_delay(Duration::from_millis(20));
        (0..10).for_each(|_| acknowledge(&store, log, &"x".repeat(50_000)));
        pass_seconds(1);
        thread::scope(|scope| {
            let base = scope.spawn(|| store.base());
            for _ in 0..5 {
                pass_seconds(1);
                let began = simulated_time();
                acknowledge(&store, log, "small");
                let waited = simulated_time() - began;
                assert!(waited <= Duration::from_millis(150), "{waited:?}");
            }
            assert!(!base.is_finished());
            machine.sim.stall(None);
        });
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log).len(), 15);
    });
}

#[test]
fn many_acknowledgements_add_no_base_and_few_cuts_and_their_steps_are_deleted() {
    simulate(1, |seed| {
        let machine = awaited(seed);
        let (store, log) = with_log(&machine);
        let cuts = || all_cuts(&machine.bucket()).unwrap().len();
        let (bases, earlier_cuts) = (keys(&machine, "bases/"), cuts());
        let values = Vec::from_iter((0..250).map(|number| number.to_string()));
        values.iter().for_each(|value| acknowledge(&store, log, value));
        // A cut follows each hundred steps.
        assert_eq!((keys(&machine, "bases/"), cuts()), (bases, earlier_cuts + 2));
        assert_eq!(keys(&machine, "steps/").len(), 248);

        pass_seconds(180);
        assert_eq!(keys(&machine, "steps/").len(), 48);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), values);
        store.cut();
        pass_seconds(180);
        assert_eq!(keys(&machine, "steps/"), [""; 0]);
    });
}

#[test]
fn an_idle_broker_sends_no_more_requests_than_without_the_setting() {
    simulate(1, |seed| {
        let [plain, waiting] = [false, true].map(|is_awaited| {
            let copy = CopyOptions { is_awaited, ..CopyOptions::default() };
            let machine = Machine { copy, ..Machine::new(seed) };
            let (store, log) = with_log(&machine);
            acknowledge(&store, log, "a");
            // By then, the step is deleted. The odd second keeps both counts away from the ends of intervals.
            pass_seconds(241);
            let before = BucketCall::ALL.map(|(kind, _)| machine.sim.requests(kind));
            pass_seconds(300);
            let after = BucketCall::ALL.map(|(kind, _)| machine.sim.requests(kind));
            Vec::from_iter(after.into_iter().zip(before).map(|(after, before)| after - before))
        });
        assert!(waiting.iter().zip(&plain).all(|(waiting, plain)| waiting <= plain), "{waiting:?} {plain:?}");
    });
}

#[test]
fn a_restore_of_the_newest_moment_has_the_steps_and_reports_a_missing_one() {
    simulate(1, |seed| {
        let machine = awaited(seed);
        let (store, log) = with_log(&machine);
        let cut = store.cut();
        ["a", "b", "c"].into_iter().for_each(|value| acknowledge(&store, log, value));
        drop(store);
        let steps = keys(&machine, "steps/");
        assert_eq!(steps.len(), 3);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), ["a", "b", "c"]);

        machine.sim.replace_object(&steps[1], None);
        let error = machine.restore(Target::Newest).err().unwrap();
        assert!(
            matches!(error, RestoreError::Damaged { .. }) && error.to_string().contains("steps/"),
            "{error}"
        );
        let other = machine.other();
        let mut problems = Vec::new();
        restore::check(&other.bucket(), other.path(), &Progress::default(), &mut |it| {
            problems.push(it.to_owned())
        })
        .unwrap();
        assert!(matches!(&problems[..], [one] if one.contains("steps/")), "{problems:?}");
        assert_eq!(machine.restore(Target::Cut(cut)).unwrap().values(log), [""; 0]);
    });
}

#[test]
fn a_snapshot_from_between_two_steps_does_not_continue() {
    simulate(1, |seed| {
        let machine = awaited(seed);
        let (store, log) = with_log(&machine);
        let path = machine.path().join(BUCKET_FILE);
        acknowledge(&store, log, "a");
        let snapshot = fs::read(&path).unwrap();
        acknowledge(&store, log, "b");
        drop(store);
        assert_eq!(keys(&machine, "steps/").len(), 2);
        let check = || claims::check(&*machine.disk, machine.path(), &machine.bucket()).err();
        assert!(check().is_none());
        fs::write(path, snapshot).unwrap();
        assert!(matches!(check(), Some(ClaimError::Behind { .. })));
    });
}

#[test]
fn a_takeover_counts_as_lossy_again_after_a_restart_without_the_setting() {
    simulate(1, |seed| {
        for restarts in [false, true] {
            let machine = awaited(seed);
            let (store, log) = with_log(&machine);
            acknowledge(&store, log, "a");
            drop(store);
            if restarts {
                let copy = CopyOptions { is_awaited: false, ..machine.copy.clone() };
                // The test asks for no cut, so only the start can have told the bucket.
                let store = Machine { copy, ..machine.clone() }.try_open(None).unwrap();
                store.append(log, "lost");
            }
            let new = machine.other();
            let store = new.take_over(Target::Newest);
            assert_eq!(store.values(log), ["a"]);
            store.close();
            // The engine leaves the gap unless the note says this.
            assert_eq!(RestoreNote::read(new.path()).unwrap().unwrap().is_complete, !restarts);
        }
    });
}
