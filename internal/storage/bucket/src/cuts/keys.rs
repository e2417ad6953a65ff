//! The keys of heads and parts. A parser accepts only what the broker writes, so other programs' files are never deleted.

use std::{fmt, ops::Range};

use ottla_records::TimestampMs;

use crate::bucket::{Bucket, BucketError};

/// The heads of bases, newest first.
pub(crate) const BASES: &str = "bases";
/// The heads of all other cuts.
pub(crate) const CUTS: &str = "cuts";
/// The steps that continue a cut.
pub(crate) const STEPS: &str = "steps";
/// The parts of cuts and bases.
pub(crate) const PARTS: &str = "parts";
/// The parts of whole state databases.
pub(crate) const STATE: &str = "state";
/// The lists of deleted topics.
pub(crate) const DELETED: &str = "deleted";
/// The marks of clean stops.
pub(crate) const STOPS: &str = "stops";

/// Orders all cuts of a bucket. In each claim, the numbers count from 1, which is a base or follows a [`Link`].
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct CutId {
    pub claim: u64,
    pub number: u64,
}

/// One moment of a data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Cut {
    pub id: CutId,
    /// By the broker's clock, which may be wrong.
    pub time: TimestampMs,
    /// The numbers of the objects that precede its head.
    pub(crate) parts: Range<u64>,
}

/// A cut that needs no earlier one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Base {
    pub cut: Cut,
    /// Its number in the catalog.
    pub catalog: u64,
    /// The numbers of the objects with its whole state database.
    pub(crate) state: Range<u64>,
    /// The next base, if a listing has shown one.
    pub(crate) next: Option<CutId>,
}

/// Says that the first cut of a claim continues a cut of an earlier claim. Its key is listed just before that first cut.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Link {
    pub(crate) claim: u64,
    pub(crate) after: CutId,
}

/// Says that a broker has stopped, and that a cut has all its changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Stop {
    pub(crate) after: CutId,
    pub(crate) time: TimestampMs,
}

impl Stop {
    pub(crate) fn key(self) -> String {
        key(STOPS, self.after.claim, self.after.number, &[self.time.0.cast_unsigned()])
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let [claim, number, time] = numbers(STOPS, key)?[..] else { return None };
        Some(Self { after: CutId { claim, number }, time: TimestampMs(time.cast_signed()) })
    }
}

impl Link {
    pub(crate) fn key(self) -> String {
        key(CUTS, self.claim, 0, &[self.after.claim, self.after.number])
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let [claim, 0, earlier, number] = numbers(CUTS, key)?[..] else { return None };
        (earlier < claim).then_some(Self { claim, after: CutId { claim: earlier, number } })
    }
}

impl Cut {
    pub(crate) fn key(&self) -> String {
        let Self { id, time, parts } = self;
        key(CUTS, id.claim, id.number, &[time.0.cast_unsigned(), parts.start, parts.end])
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let [claim, number, time, start, end] = numbers(CUTS, key)?[..] else { return None };
        Some(Self { id: CutId { claim, number }, time: TimestampMs(time.cast_signed()), parts: start..end })
    }
}

impl Base {
    /// Whether its head is still there. The history removes the head before anything else that the base needs.
    pub fn exists(&self, bucket: &Bucket) -> Result<bool, BucketError> {
        bucket.exists(&self.key())
    }

    pub(crate) fn key(&self) -> String {
        let Self { cut: Cut { id, time, parts }, catalog, state, .. } = self;
        let rest = [time.0.cast_unsigned(), parts.start, parts.end, *catalog, state.start, state.end];
        key(BASES, !id.claim, !id.number, &rest)
    }

    pub(crate) fn parse(key: &str) -> Option<Self> {
        let [claim, number, time, start, end, catalog, state_start, state_end] = numbers(BASES, key)?[..]
        else {
            return None;
        };
        let id = CutId { claim: !claim, number: !number };
        let cut = Cut { id, time: TimestampMs(time.cast_signed()), parts: start..end };
        Some(Self { cut, catalog, state: state_start..state_end, next: None })
    }
}

impl fmt::Display for CutId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.claim, self.number)
    }
}

/// The keys of a folder sort by `claim` and `number`.
pub(crate) fn key(folder: &str, claim: u64, number: u64, rest: &[u64]) -> String {
    rest.iter().fold(format!("{folder}/{claim:016x}/{number:016x}"), |key, value| format!("{key}-{value}"))
}

/// All numbers of a [`key`].
pub(crate) fn numbers(folder: &str, text: &str) -> Option<Vec<u64>> {
    let fields = text.split(['/', '-']).skip(1).enumerate();
    let parsed = fields.map(|(at, field)| u64::from_str_radix(field, if at < 2 { 16 } else { 10 }).ok());
    let numbers: Vec<u64> = parsed.collect::<Option<_>>()?;
    let [claim, number, rest @ ..] = &numbers[..] else { return None };
    (key(folder, *claim, *number, rest) == text).then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base(claim: u64, number: u64, time: i64) -> Base {
        let cut = Cut { id: CutId { claim, number }, time: TimestampMs(time), parts: 3..12 };
        Base { cut, catalog: 7, state: 0..1, next: None }
    }

    #[test]
    fn numbers_order_the_keys_whatever_the_clock_says() {
        let bases = [base(1, 9, 500), base(1, 16, -4), base(2, 1, 90), base(16, 1, 0)];
        assert!(bases.is_sorted_by(|a, b| a.key() > b.key() && a.cut.key() < b.cut.key()));
        for base in bases {
            assert_eq!(Cut::parse(&base.cut.key()).as_ref(), Some(&base.cut));
            assert_eq!(Base::parse(&base.key()), Some(base));
        }
    }

    #[test]
    fn other_files_are_no_parts() {
        let own = key(STATE, 1, 2, &[]);
        for other in ["state", "state/2026/10", "state/.DS_Store", &format!("{own}.tmp"), &format!("{own}/1")]
        {
            assert_eq!(numbers(STATE, other), None, "{other}");
        }
    }
}
