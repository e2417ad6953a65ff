//! Compares the outcomes that a client has reported with the logs of the brokers.
//!
//! A delivered record must be in the log exactly once, at the reported offset, if there is one. A record with
//! the outcome `No` must not be in the log, and one with `Maybe` at most once. There may be more records in
//! the log, but not more than the client has reported no outcome for.

use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead, BufReader},
    path::Path,
};

use ottla_bench_harness::failure::{Doing, Result};
use ottla_testing::Cluster;
use serde_json::{Value, json};

use super::TOPIC;
use crate::load::PARTITIONS;

/// How many wrong outcomes are described in detail.
const TOLD_MAX: usize = 10;

/// The contents of the logs: the offsets of each record, by partition and number.
#[derive(Debug, Default)]
pub struct Log(HashMap<(i32, u64), Vec<i64>>);

/// The outcome that a client has reported for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The record is in the log, at this offset if one was reported.
    Delivered(Option<i64>),
    /// The record is not in the log, and never will be.
    No,
    /// The client does not know.
    Maybe,
}

impl Fate {
    /// A line for the file of outcomes: milliseconds since the start, partition, number, and outcome.
    pub fn line(self, at_ms: u64, partition: i32, number: u64) -> String {
        match self {
            Fate::Delivered(Some(offset)) => format!("{at_ms} {partition} {number} D {offset}\n"),
            Fate::Delivered(None) => format!("{at_ms} {partition} {number} D -\n"),
            Fate::No => format!("{at_ms} {partition} {number} N -\n"),
            Fate::Maybe => format!("{at_ms} {partition} {number} M -\n"),
        }
    }

    fn parse(line: &str) -> Option<(u64, i32, u64, Fate)> {
        let mut words = line.split_ascii_whitespace();
        let (at_ms, partition, number) =
            (words.next()?.parse().ok()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let fate = match (words.next()?, words.next()?) {
            ("D", "-") => Fate::Delivered(None),
            ("D", offset) => Fate::Delivered(Some(offset.parse().ok()?)),
            ("N", _) => Fate::No,
            ("M", _) => Fate::Maybe,
            _ => return None,
        };
        Some((at_ms, partition, number, fate))
    }

    /// Whether the outcome is correct for a record at these offsets.
    fn holds(self, offsets: &[i64]) -> bool {
        match self {
            Fate::Delivered(Some(offset)) => offsets == [offset],
            Fate::Delivered(None) => offsets.len() == 1,
            Fate::No => offsets.is_empty(),
            Fate::Maybe => offsets.len() <= 1,
        }
    }
}

impl Log {
    /// Reads all logs.
    pub fn of(cluster: &Cluster) -> Result<Log> {
        let mut log = Log::default();
        for partition in 0..PARTITIONS {
            for batch in cluster.batches(TOPIC, partition) {
                for record in batch.records().doing("read a batch back")? {
                    let record = record.doing("read a record back")?;
                    let number = record
                        .value
                        .and_then(|value| value.first_chunk())
                        .ok_or("a record without a number")?;
                    log.add(partition, u64::from_be_bytes(*number), record.offset.0);
                }
            }
        }
        Ok(log)
    }

    fn add(&mut self, partition: i32, number: u64, offset: i64) {
        self.0.entry((partition, number)).or_default().push(offset);
    }
}

/// Checks a file of outcomes. `back_ms` is when the brokers were available again; the first delivery after it
/// is reported.
pub fn judge(log: &Log, fates: &Path, back_ms: u64) -> Result<Value> {
    let file = File::open(fates).doing(format_args!("open {}", fates.display()))?;
    let lines = BufReader::new(file).lines().map(|line| line.doing(format_args!("read {}", fates.display())));
    judge_lines(log, lines, back_ms)
}

fn judge_lines(log: &Log, lines: impl Iterator<Item = Result<String>>, back_ms: u64) -> Result<Value> {
    let (mut delivered, mut no, mut maybe, mut maybe_there, mut wrong) = (0_u64, 0_u64, 0_u64, 0_u64, 0_u64);
    let mut told = Vec::new();
    let mut first_delivery: Option<u64> = None;
    let mut there = 0;
    let mut seen = std::collections::HashSet::new();
    for line in lines {
        let line = line?;
        let (at_ms, partition, number, fate) =
            Fate::parse(&line).ok_or_else(|| format!("invalid line in the file of outcomes: {line}"))?;
        let offsets = log.0.get(&(partition, number)).map_or(&[][..], Vec::as_slice);
        there += usize::from(!offsets.is_empty());
        match fate {
            Fate::Delivered(_) => {
                delivered += 1;
                if at_ms >= back_ms {
                    first_delivery = Some(first_delivery.map_or(at_ms, |first| first.min(at_ms)));
                }
            }
            Fate::No => no += 1,
            Fate::Maybe => {
                maybe += 1;
                maybe_there += u64::from(!offsets.is_empty());
            }
        }
        let again = !seen.insert((partition, number));
        if again || !fate.holds(offsets) {
            wrong += 1;
            if told.len() < TOLD_MAX {
                let twice = if again { ", reported twice" } else { "" };
                told.push(format!(
                    "{TOPIC}-{partition}, record {number}: reported {fate:?}{twice}, but its offsets are {offsets:?}"
                ));
            }
        }
    }
    Ok(json!({
        "delivered": delivered,
        "no": no,
        "maybe": maybe,
        "maybe_there": maybe_there,
        "never_told_of": log.0.len() - there,
        "wrong": wrong,
        "wrong_ones": told,
        "first_delivery_ms": first_delivery.map(|at| at - back_ms),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(fates: &[(u64, Fate)], expected: &[(&str, u64)]) {
        let mut log = Log::default();
        for (number, offset) in [(1, 10), (2, 11), (2, 12), (3, 13)] {
            log.add(0, number, offset);
        }
        let lines = fates.iter().map(|(number, fate)| Ok(fate.line(700, 0, *number).trim_end().to_owned()));
        let judged = judge_lines(&log, lines, 500).unwrap();
        for (name, value) in expected {
            assert_eq!(judged[name], *value, "{name}: {judged}");
        }
    }

    #[test]
    fn correct_outcomes_are_accepted() {
        let fates =
            [(1, Fate::Delivered(Some(10))), (3, Fate::Delivered(None)), (4, Fate::No), (5, Fate::Maybe)];
        check(&fates, &[("wrong", 0), ("delivered", 2), ("no", 1), ("maybe", 1), ("maybe_there", 0)]);
        check(&fates, &[("never_told_of", 1), ("first_delivery_ms", 200)]);
        check(&[(1, Fate::Maybe)], &[("wrong", 0), ("maybe_there", 1)]);
    }

    #[test]
    fn wrong_outcomes_are_detected() {
        for fate in [
            (1, Fate::Delivered(Some(11))),
            (1, Fate::No),
            (2, Fate::Delivered(Some(11))),
            (2, Fate::Delivered(None)),
            (2, Fate::Maybe),
            (4, Fate::Delivered(Some(10))),
            (4, Fate::Delivered(None)),
        ] {
            check(&[fate], &[("wrong", 1)]);
        }
        check(&[(4, Fate::No), (4, Fate::No)], &[("wrong", 1)]);
    }
}
