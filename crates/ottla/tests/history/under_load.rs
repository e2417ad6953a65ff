//! Crashes at random moments while all clients run.

use std::{path::Path, process::Command, thread, time::Duration};

use ottla_storage_local::Sorting;
use ottla_testing_internal::NOTHING;

use super::{
    connection::Target,
    events::{Event, History},
    machine::{Durability, Machine, check_sealing},
    run::{Dice, Run},
    workload::{conclude, conclude_cleaned, load, prepare},
};
use crate::kill::process::Broker;

/// The crashes under load in one history. Crashes during recovery are extra.
const CRASHES: usize = 4;
const RESTORES: usize = 3;

#[test]
fn power_cuts() {
    Run::simulate(|run, dice| run.check("fsync", &cut_at_random(Machine::new(Durability::Fsync), dice)));
}

#[test]
fn power_cuts_with_durability_os() {
    Run::simulate(|run, dice| run.check("os", &cut_at_random(Machine::new(Durability::Os), dice)));
}

#[test]
fn power_cuts_with_unsorted_records() {
    Run::simulate(|run, dice| {
        for sorting in [Sorting::Never, Sorting::Random] {
            run.check(&format!("{sorting:?}"), &cut_at_random(Machine::with_sorting(sorting), dice));
        }
    });
}

#[test]
fn kills() {
    Run::each_seed(|run, dice| {
        let data = tempfile::tempdir().unwrap();
        let history = History::default();
        let mut broker = Broker::start(data.path());
        prepare(Target::new(broker.address), &history);
        for _ in 0..CRASHES {
            load(Target::new(broker.address), &history, dice, 50 + dice.below(1500), || broker.kill());
            history.record(Event::Crashed { may_lose: false });
            if dice.one_in(3) {
                Broker::start_and_kill(data.path(), Duration::from_millis(dice.seed() % 80));
                history.record(Event::Crashed { may_lose: false });
            }
            broker = Broker::start(data.path());
        }
        conclude_cleaned(&mut Target::new(broker.address).connect(), &history);
        run.check("SIGKILL", &history.into_events());
    });
}

/// The clients go on during and after each backup, and then with a broker that has started from it.
#[test]
fn restores() {
    let storage = |command: &str, dir: &Path, data: &Path| {
        let mut ottla = Command::new(env!("CARGO_BIN_EXE_ottla"));
        let output = ottla.args(["storage", command]).arg(dir).arg("--data").arg(data).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    Run::each_seed(|run, dice| {
        let mut data = tempfile::tempdir().unwrap();
        let history = History::default();
        let mut broker = Broker::start(data.path());
        prepare(Target::new(broker.address), &history);
        for _ in 0..RESTORES {
            let backup = tempfile::tempdir().unwrap();
            let more = Duration::from_millis(dice.pick(&[0, 20, 200]));
            load(Target::new(broker.address), &history, dice, 50 + dice.below(700), || {
                history.record(Event::BackingUp);
                storage("backup", backup.path(), data.path());
                thread::park_timeout(more);
                broker.kill();
            });
            history.record(Event::Restored);
            data = tempfile::tempdir().unwrap();
            storage("restore", backup.path(), data.path());
            broker = Broker::start(data.path());
        }
        conclude(&mut Target::new(broker.address).connect(), &history);
        run.check("restores", &history.into_events());
    });
}

fn cut_at_random(machine: Machine, dice: &Dice) -> Vec<Event> {
    let prepared = machine.run(prepare);
    let mut has_sealed = false;
    let mut machine = prepared.cut(prepared.steps_from(prepared.events.len())[0], dice.seed(), NOTHING);
    for _ in 0..CRASHES {
        // Recovery finds transactions in segments, in checkpoints or only in the write-ahead log.
        machine.options.run_bytes = dice.pick(&[2 << 10, 16 << 10, 1 << 20]);
        machine.options.checkpoint_interval = Duration::from_millis(dice.pick(&[0, 20, 1000]));
        let uptime = machine.run(|target, history| load(target, history, dice, 50 + dice.below(1500), || {}));
        has_sealed |= uptime.recording.has_sealed();
        let steps = uptime.steps_from(0);
        machine = uptime.cut(dice.pick(&steps[steps.len() / 2..]), dice.seed(), NOTHING);
        if dice.one_in(3) {
            let recovery = machine.run(|_, _| {});
            machine = recovery.cut(dice.pick(&recovery.steps_from(0)), dice.seed(), NOTHING);
        }
    }
    check_sealing(&machine.options, has_sealed);
    machine.run(|target, history| conclude_cleaned(&mut target.connect(), history)).events
}
