//! Cuts the power at each disk operation and each database commit of one transaction.
//!
//! Without `OTTLA_SEEDS`, a full sweep takes every step of the transaction's end with `fsync`, but only some of the others.
//! A sample takes every seventh of these steps.

use ottla_testing_internal::NOTHING;

use super::{
    events::{Event, Partition},
    machine::{Durability, Machine, Uptime},
    plan::{Ending, LARGE, LONG_TIMEOUT_MS},
    producer::Producer,
    requests::Protocol,
    run::{Dice, Run},
    workload::{PARTITIONS, await_stable, conclude, create_topics, read_everything},
};

const SMALL_WRITES: [(Partition, usize); 2] = [(PARTITIONS[0], 0), (PARTITIONS[1], 0)];
const WRITES: [(Partition, usize); 2] = [(PARTITIONS[0], LARGE), (PARTITIONS[1], 1000)];

#[test]
fn commit() {
    cut_each_step(Ending::Commit);
}

#[test]
fn abort() {
    cut_each_step(Ending::Abort);
}

#[test]
fn fencing() {
    cut_each_step(Ending::Fence);
}

#[test]
fn timeout() {
    cut_each_step(Ending::Timeout);
}

/// The producer's reaction to the power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    /// It repeats its last request, and goes on.
    Retry,
    /// A new instance starts.
    Restart,
    /// It stays away beyond its time-out. The broker must end the transaction alone.
    StayAway,
}

fn cut_each_step(ending: Ending) {
    Run::simulate(|run, dice| {
        let mut turns = (0..Run::sample_or_full(7, 1)).cycle();
        for protocol in [Protocol::V1, Protocol::V2] {
            for durability in [Durability::Fsync, Durability::Os] {
                let (uptime, steps) = record(protocol, durability, ending);
                let written = uptime.events.iter().rposition(|event| matches!(event, Event::OffsetsAdded(_)));
                let first_of_end = uptime.steps_from(written.unwrap() + 1)[0];
                let is_main = |step| durability == Durability::Fsync && step >= first_of_end;
                for step in steps
                    .into_iter()
                    .filter(|step| Run::is_long() || is_main(*step) || dice.one_in(12))
                    .filter(|_| turns.next() == Some(0))
                {
                    let case = format!("{protocol:?}, {durability:?}, step {step}");
                    check_cut(run, dice, &case, uptime.cut(step, dice.seed(), NOTHING));
                }
            }
        }
    });
}

/// Checks the recovery from a power cut, and sometimes from a second one during that recovery.
fn check_cut(run: &mut Run, dice: &Dice, case: &str, machine: Machine) {
    let reactions = [Reaction::Retry, Reaction::Restart, Reaction::StayAway];
    let first = dice.pick(&reactions);
    let (recovery, steps) = recover(machine, first);
    run.check(&format!("{case}, {first:?}"), &recovery.events);
    if dice.one_in(3) {
        // After the time-out, the broker would be right to refuse a retry.
        let second = if first == Reaction::StayAway { first } else { dice.pick(&reactions) };
        let step = dice.pick(&steps);
        let (again, _) = recover(recovery.cut(step, dice.seed(), NOTHING), second);
        run.check(&format!("{case}, {first:?}, step {step}, {second:?}"), &again.events);
    }
}

/// Records a transaction, and returns its steps. It follows one with the opposite outcome, so that a marker for
/// the wrong transaction shows.
fn record(protocol: Protocol, durability: Durability, ending: Ending) -> (Uptime, Vec<usize>) {
    // On a busy machine, a short time-out can strike before the transaction has written everything.
    for timeout_ms in [100, 500, 2500, 12_500] {
        let mut from = 0;
        let mut txn = None;
        let uptime = Machine::new(durability).run(|target, history| {
            let connection = &mut target.connect();
            let mut producer = Producer::new(0, protocol);
            create_topics(connection);
            let earlier = producer.planner.begin(&SMALL_WRITES, true);
            let opposite = if ending == Ending::Commit { Ending::Abort } else { Ending::Commit };
            producer.planner.end(earlier, opposite, PARTITIONS[0]);
            producer.finish(connection, history);
            from = history.len();
            if ending == Ending::Timeout {
                producer.planner.init(timeout_ms);
            }
            let txn = *txn.insert(producer.planner.begin(&WRITES, true));
            producer.planner.end(txn, ending, PARTITIONS[0]);
            producer.planner.late_writes(PARTITIONS[1]);
            if ending == Ending::Timeout {
                producer.planner.init(LONG_TIMEOUT_MS);
            }
            producer.finish(connection, history);
        });
        if uptime
            .events
            .iter()
            .any(|event| matches!(event, Event::OffsetsAdded(added) if Some(*added) == txn))
        {
            let steps = uptime.steps_from(from);
            return (uptime, steps);
        }
    }
    panic!("the broker refuses the transaction");
}

/// Starts the machine, and completes the history. Also returns the steps until the interrupted transaction has ended.
fn recover(mut machine: Machine, reaction: Reaction) -> (Uptime, Vec<usize>) {
    if reaction == Reaction::StayAway {
        machine.ahead_ms += 2 * i64::from(LONG_TIMEOUT_MS);
        // If only the logs know a transaction, its time-out begins again at the start.
        machine.idle_ms = LONG_TIMEOUT_MS.into();
    }
    let mut ended_at = 0;
    let uptime = machine.run(|target, history| {
        let connection = &mut target.connect();
        let mut producer = history.producers().remove(0);
        read_everything(connection, history);
        if reaction != Reaction::Retry {
            producer.planner.start_over();
        }
        if reaction != Reaction::StayAway {
            producer.finish(connection, history);
        }
        await_stable(connection, history);
        ended_at = history.len();
        // This commit would expose any batch or offset that the interrupted transaction has left open.
        let next = producer.planner.begin(&SMALL_WRITES, false);
        producer.planner.end(next, Ending::Commit, PARTITIONS[0]);
        producer.finish(connection, history);
        conclude(connection, history);
    });
    let mut steps = uptime.steps_from(0);
    steps.truncate(steps.len() - uptime.steps_from(ended_at).len() + 1);
    (uptime, steps)
}
