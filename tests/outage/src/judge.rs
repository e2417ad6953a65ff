//! Compares the reported outcomes of records with the logs.

use std::{collections::HashMap, fmt};

use crate::{
    error::Result,
    ledger::{Outcome, RecordId},
    load::{PARTITIONS, id_of},
    reader::{self, Leader},
};

/// How many wrong outcomes are described in detail.
const DESCRIBED: usize = 10;

/// The outcomes of the records, and which of them were reported wrongly.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Judgement {
    /// Records that were reported as delivered, or whose delivery was dropped without a later failure.
    pub delivered: u64,
    pub no: u64,
    pub maybe: u64,
    /// The `maybe` records that are in a log.
    pub maybe_there: u64,
    pub rejected: u64,
    /// All records in the logs.
    pub there: u64,
    /// Delivered records that come after one that was offered later.
    pub out_of_order: u64,
    /// Wrong outcomes.
    pub wrong: u64,
    /// Descriptions of the first of them.
    pub described: Vec<String>,
}

impl Judgement {
    /// The number of accepted records.
    pub fn accepted(&self) -> u64 {
        self.delivered + self.no + self.maybe
    }

    fn wrong(&mut self, id: RecordId, what: impl fmt::Display) {
        self.wrong += 1;
        if self.described.len() < DESCRIBED {
            self.described.push(format!("record {} of partition {}: {what}", id.number, id.partition));
        }
    }
}

/// Reads all partitions and compares them with the reported outcomes.
///
/// # Errors
/// A partition cannot be read.
pub fn judge(entries: &[(RecordId, Outcome)], leaders: &[Leader]) -> Result<Judgement> {
    let mut judgement = Judgement::default();
    for (partition, (_, leader)) in (0..PARTITIONS).zip(leaders) {
        let mut log = Vec::new();
        reader::read(*leader, partition, |offset, value| {
            log.push((offset, value.and_then(id_of)));
            Ok(())
        })?;
        let entries = entries.iter().filter(|(id, _)| id.partition == partition);
        compare(&mut judgement, partition, entries.map(|(id, outcome)| (id.number, *outcome)), &log);
    }
    Ok(judgement)
}

/// Compares the reported outcomes of one partition, in the order of the reports, with its log. The log is a
/// list of offsets, and of records if their value is valid.
fn compare(
    judgement: &mut Judgement,
    partition: i32,
    entries: impl Iterator<Item = (u64, Outcome)>,
    log: &[(i64, Option<RecordId>)],
) {
    let mut said: HashMap<u64, Outcome> = HashMap::new();
    for (number, outcome) in entries {
        let before = said.insert(number, outcome);
        // If a delivery was dropped, a failure may be reported later. Every other record has exactly one
        // report.
        let may_be = match before {
            None => true,
            Some(Outcome::Left) => matches!(outcome, Outcome::No | Outcome::Maybe | Outcome::Unsaid),
            Some(_) => false,
        };
        if !may_be {
            judgement.wrong(
                RecordId { partition, number },
                format_args!("{before:?} was reported first, and then {outcome:?}"),
            );
        }
    }
    let mut places: HashMap<u64, Vec<i64>> = HashMap::new();
    let mut last = None;
    for (offset, id) in log {
        judgement.there += 1;
        let Some(id) = id.filter(|id| id.partition == partition && said.contains_key(&id.number)) else {
            let id = id.unwrap_or(RecordId { partition, number: u64::MAX });
            judgement.wrong(id, format_args!("the record at offset {offset} was never offered"));
            continue;
        };
        places.entry(id.number).or_default().push(*offset);
        if matches!(said[&id.number], Outcome::Delivered(_) | Outcome::Left) {
            judgement.out_of_order += u64::from(last.is_some_and(|last| last > id.number));
            last = last.max(Some(id.number));
        }
    }
    for number in 0..said.keys().max().map_or(0, |last| last + 1) {
        let id = RecordId { partition, number };
        let there = places.get(&number).map_or(&[][..], Vec::as_slice);
        let Some(outcome) = said.get(&number) else {
            judgement.wrong(id, "no outcome was reported");
            continue;
        };
        let is_so = match outcome {
            Outcome::Delivered(offset) => {
                judgement.delivered += 1;
                there.len() == 1 && offset.is_none_or(|offset| offset == there[0])
            }
            Outcome::Left => {
                judgement.delivered += 1;
                there.len() == 1
            }
            Outcome::No => {
                judgement.no += 1;
                there.is_empty()
            }
            Outcome::Rejected => {
                judgement.rejected += 1;
                there.is_empty()
            }
            Outcome::Maybe => {
                judgement.maybe += 1;
                judgement.maybe_there += there.len().min(1) as u64;
                there.len() <= 1
            }
            Outcome::Unsaid => false,
        };
        if !is_so {
            judgement.wrong(id, format_args!("{outcome:?} was reported, but its offsets are {there:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges these outcomes. `log` contains the numbers of the records from offset 0 on.
    fn check(said: &[(u64, Outcome)], log: &[u64]) -> Judgement {
        let mut judgement = Judgement::default();
        let log: Vec<_> = (0..)
            .zip(log)
            .map(|(at, number)| (at, Some(RecordId { partition: 3, number: *number })))
            .collect();
        compare(&mut judgement, 3, said.iter().copied(), &log);
        judgement
    }

    #[test]
    fn correct_outcomes_are_accepted() {
        let judged = check(
            &[
                (0, Outcome::Delivered(Some(0))),
                (1, Outcome::Left),
                (2, Outcome::No),
                (3, Outcome::Maybe),
                (4, Outcome::Maybe),
                (5, Outcome::Left),
                (5, Outcome::No),
                (6, Outcome::Rejected),
                (7, Outcome::Delivered(None)),
            ],
            &[0, 1, 4, 7],
        );
        let Judgement { delivered, no, maybe, maybe_there, rejected, there, .. } = judged;
        assert_eq!((delivered, no, maybe, maybe_there, rejected, there), (3, 2, 2, 1, 1, 4));
        assert_eq!((judged.accepted(), judged.wrong, judged.out_of_order), (7, 0, 0), "{judged:?}");
    }

    #[test]
    fn wrong_outcomes_are_found() {
        const AT_0: Outcome = Outcome::Delivered(Some(0));
        const AT_1: Outcome = Outcome::Delivered(Some(1));
        type Case = (&'static [(u64, Outcome)], &'static [u64], &'static str);
        let cases: [Case; 12] = [
            (&[(0, AT_0)], &[], "lost"),
            (&[(0, AT_0)], &[0, 0], "twice"),
            (&[(0, AT_1)], &[0], "elsewhere"),
            (&[(0, Outcome::Left)], &[], "lost without a report"),
            (&[(0, Outcome::Left)], &[0, 0], "dropped, and written twice"),
            (&[(0, Outcome::No)], &[0], "failed, but written"),
            (&[(0, Outcome::Rejected)], &[0], "not accepted, but written"),
            (&[(0, Outcome::Maybe)], &[0, 0], "maybe, and written twice"),
            (&[(0, Outcome::Unsaid)], &[], "failed without `written`"),
            (&[(1, Outcome::No)], &[], "no report for the record before"),
            (&[(0, Outcome::No), (0, Outcome::Maybe)], &[], "reported twice"),
            (&[], &[0], "never offered"),
        ];
        for (said, log, what) in cases {
            let judged = check(said, log);
            assert_eq!((judged.wrong, judged.described.len()), (1, 1), "{what}: {judged:?}");
        }
    }

    #[test]
    fn records_out_of_order_are_counted() {
        let all = [0, 1, 2, 3].map(|number| (number, Outcome::Delivered(None)));
        assert_eq!(check(&all, &[0, 2, 1, 3]).out_of_order, 1);
        assert_eq!(check(&all, &[0, 1, 2, 3]).out_of_order, 0);
        let perhaps = [(0, Outcome::Maybe), (1, Outcome::Delivered(None))];
        assert_eq!(check(&perhaps, &[1, 0]).out_of_order, 0, "it was not reported as delivered");
    }
}
