//! Decides which row runs on which broker in which order.
//!
//! A pass measures one broker after the other, so that an Apache Kafka can serve many rows once it is warm. The
//! order of the brokers changes from pass to pass, so that a machine that becomes slower or faster favours none.
//! Without Kafka, all brokers run a row before the next row begins, so that a ratio compares the same minute.

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::Kind,
    disk,
    failure::{Doing, Failure, Result},
};

use crate::{
    journal::Journal,
    options::Options,
    report::Results,
    rows::{self, Context, Figures, Row, Trait},
};

/// How long durable small writes are measured before and after each run.
const PROBE: Duration = Duration::from_millis(200);

/// One row on one broker in one pass.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    /// The pass, from 0.
    pub pass: u32,
    /// The row.
    pub row: &'static Row,
    /// The broker.
    pub kind: Kind,
}

/// Runs the steps that `results` does not have yet.
pub fn measure(
    context: &mut Context,
    chosen: &[&'static Row],
    journal: &mut Journal,
    results: &mut Results,
) -> Result<()> {
    let mut steps = due(chosen, &context.options.kinds, &context.options);
    steps.retain(|step| !results.has(step));
    let mut number = 0;
    let started = Instant::now();
    let mut append_rates = Vec::new();
    for turn in steps.chunk_by(|a, b| (a.pass, a.kind) == (b.pass, b.kind)) {
        let key = (turn[0].pass, turn[0].kind);
        // The benchmark is outside the limits of a machine, so it cannot measure that disk.
        let needs_rate =
            context.options.machine.is_none() && turn.iter().any(|step| step.row.has(Trait::Disk));
        if needs_rate && append_rates.iter().all(|(of, _)| *of != key) {
            append_rates.push((key, append_rate(context, turn[0].kind)?));
        }
        let append_rate = append_rates.iter().find(|(of, _)| *of == key).map(|(_, rate)| *rate);
        for step in turn {
            number += 1;
            let minutes = started.elapsed().as_secs_f64() / 60.0;
            let row = step.row.name;
            let kind = step.kind.name();
            eprintln!("[{number}/{}, {minutes:.1} min] pass {}: {row}, {kind}", steps.len(), step.pass + 1);
            let run = match run(context, step, append_rate) {
                Ok(figures) => Ok(figures),
                Err(Failure::Interrupted) => return Err(Failure::Interrupted),
                Err(Failure::Failed(message)) => {
                    // Ctrl-C also reaches the broker, whose end may be noticed first.
                    context.check_interrupted()?;
                    eprintln!("FAILED: {message}");
                    context.end_shared()?;
                    Err(message)
                }
            };
            journal.record(step, context.now_ms(), &run)?;
            results.add(*step, run);
        }
        context.end_shared()?;
    }
    Ok(())
}

/// The steps of [`plan`] that these options ask for.
pub fn due(chosen: &[&'static Row], kinds: &[Kind], options: &Options) -> Vec<Step> {
    let mut steps = plan(chosen, kinds, options.passes);
    steps.retain(|step| !(options.brief && step.kind == Kind::KafkaFlush && step.pass > 0));
    steps
}

/// All steps, in the order in which they run.
pub fn plan(chosen: &[&'static Row], kinds: &[Kind], passes: u32) -> Vec<Step> {
    let mut rows = chosen.to_vec();
    rows.sort_by_key(|row| !row.has(Trait::Shared));
    // A broker without a row must not take a turn to be first.
    let kinds =
        Vec::from_iter(kinds.iter().copied().filter(|&kind| rows.iter().any(|row| row.measures(kind))));
    let mut steps = Vec::new();
    for pass in 0..passes {
        for &kind in kinds.iter().cycle().skip(pass as usize).take(kinds.len()) {
            let repeats = |row: &Row| !(kind.is_kafka() && row.has(Trait::KafkaOnce));
            let due = rows.iter().filter(|row| row.measures(kind) && (pass == 0 || repeats(row)));
            steps.extend(due.map(|row| Step { pass, row, kind }));
        }
    }
    if !kinds.iter().any(|kind| kind.is_kafka()) {
        steps.sort_by_key(|step| (step.pass, rows.iter().position(|row| row.name == step.row.name)));
    }
    steps
}

/// The disk's rate of durable appends in bytes per second.
fn append_rate(context: &Context, kind: Kind) -> Result<f64> {
    // A cgroup grants bytes in slices of up to 100 ms, which would distort a short measurement.
    let rate = context.append_rate((context.long_round(kind) / 3).max(Duration::from_secs(1)))?;
    eprintln!("the disk appends {:.0} MB/s", rate / 1e6);
    Ok(rate)
}

/// Runs a step, and measures durable small writes before and after it.
///
/// A disk may be slower after a row with much load, for example a virtual disk with a rate limit. Requirements
/// that refer to the durable write use the faster of the two results, which is the stricter limit.
fn run(context: &mut Context, step: &Step, append_rate: Option<f64>) -> Result<Figures> {
    let started = Instant::now();
    context.floor = step.row.floor();
    if !(step.kind.is_kafka() && step.row.has(Trait::Shared)) || context.options.fresh {
        context.end_shared()?;
    } else if context.shared.is_none() {
        context.shared = Some(context.start_with_tls(step.kind)?);
        if context.options.rounds > 1 {
            rows::warm_up(context, step.kind)?;
            context.clear(step.kind)?;
        }
    }
    let small_writes = || {
        context.settle()?;
        disk::small_writes(&context.options.dir, PROBE).doing("measure the disk")
    };
    let before = small_writes()?;
    let mark = context.sleeper.mark()?;
    let run = (step.row.run)(context, step.kind);
    let stops = context.sleeper.since(mark)?;
    let cleared = context.clear(step.kind);
    if let (Err(_), Err(failure), Kind::Running(_)) = (&run, &cleared, step.kind) {
        eprintln!("topics remain: {failure}");
    }
    let mut figures = run?;
    cleared?;
    figures.set_stops("run.", stops);
    let after = small_writes()?;
    for (when, (p50, p99)) in [("before", before), ("after", after)] {
        figures.set(format!("disk_{when}.durable_4k_p50_ms"), p50.as_secs_f64() * 1e3);
        figures.set(format!("disk_{when}.durable_4k_p99_ms"), p99.as_secs_f64() * 1e3);
    }
    figures.set("durable_4k_p50_ms", before.0.min(after.0).as_secs_f64() * 1e3);
    if let Some(rate) = append_rate.filter(|_| step.row.has(Trait::Disk)) {
        figures.set("append_mb_per_s", rate / 1e6);
        figures.set_ratio("share_of_disk", "mb_per_s", "append_mb_per_s");
    }
    if let Some(machine) = context.options.machine.filter(|_| step.row.has(Trait::Disk)) {
        figures.set("limit_mb_per_s", machine.disk.mb_per_s as f64);
        figures.set_ratio("share_of_limit", "mb_per_s", "limit_mb_per_s");
    }
    figures.set("unix_s", (context.now_ms() / 1000) as f64);
    figures.set("run_seconds", started.elapsed().as_secs_f64());
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: &[&str], kinds: &[Kind], passes: u32) -> Vec<String> {
        let chosen = Vec::from_iter(names.iter().map(|name| rows::find(name).unwrap()));
        let text = |step: &Step| format!("{} {} {}", step.pass, step.kind.name(), step.row.name);
        plan(&chosen, kinds, passes).iter().map(text).collect()
    }

    #[test]
    fn brokers_take_turns_to_be_first_and_shared_rows_stay_together() {
        let expected = [
            "0 kafka burst",
            "0 kafka rebalance",
            "0 ottla burst",
            "0 ottla rebalance",
            "1 ottla burst",
            "1 ottla rebalance",
            "1 kafka burst",
        ];
        assert_eq!(check(&["rebalance", "burst"], &[Kind::Kafka, Kind::Ottla], 2), expected);
    }

    #[test]
    fn without_kafka_the_brokers_take_turns_within_a_row() {
        let steps = check(&["sustained", "steady", "start"], &[Kind::Floor, Kind::Ottla], 1);
        assert_eq!(
            steps,
            ["0 floor sustained", "0 ottla sustained", "0 floor steady", "0 ottla steady", "0 ottla start"]
        );
    }

    #[test]
    fn a_broker_gets_only_the_rows_that_can_measure_it() {
        let steps =
            check(&["burst", "hot-fetch", "compaction"], &[Kind::KafkaFlush, Kind::Running("mine")], 1);
        assert_eq!(steps, ["0 kafka-flush burst", "0 mine burst", "0 mine hot-fetch"]);
    }
}
