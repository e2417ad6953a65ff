//! Numbered values, and the check that a reader gets each once and in order.
//!
//! A writer numbers its records from 0 without gaps, and uses the numbers of an aborted transaction again. So
//! one counter finds lost, repeated, reordered and aborted records.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};

/// The value with this number. Half of it is random, so that codecs shrink it to about half. `size` is at
/// least 16.
pub fn value(number: u64, size: usize) -> Vec<u8> {
    let mut value = vec![b'.'; size];
    value[..8].copy_from_slice(&number.to_be_bytes());
    fastrand::Rng::with_seed(number).fill(&mut value[size / 2..]);
    value
}

/// The number of a value. Fails if any byte differs from what was written.
pub fn number(read: Option<&[u8]>, size: usize) -> Result<u64> {
    let read = read.unwrap_or_default();
    let number = u64::from_be_bytes(*read.first_chunk().context("a record has no number")?);
    ensure!(read == value(number, size), "record {number} is damaged");
    Ok(number)
}

/// The position of one reader.
#[derive(Default)]
pub struct Sequence {
    /// The number after the highest one that was read.
    pub next: u64,
    /// Whether records may come again.
    pub allows_repeats: bool,
}

impl Sequence {
    /// Checks the next record. The broker may have removed the records below `kept_from`.
    pub fn read(&mut self, number: u64, kept_from: u64) -> Result<()> {
        if self.allows_repeats && number < self.next {
            return Ok(());
        }
        ensure!(number >= self.next, "record {number} came after record {}", self.next - 1);
        let required = self.next.max(kept_from);
        ensure!(number <= required, "records {required} to {} are missing", number - 1);
        self.next = number + 1;
        Ok(())
    }

    /// Checks the next record of a group, which may repeat the records from its committed offset on.
    pub fn read_in_group(&mut self, number: u64, committed: u64) -> Result<()> {
        ensure!(number >= committed, "record {number} came again after offset {committed} was committed");
        if number < self.next { Ok(()) } else { self.read(number, 0) }
    }
}

/// The progress of a reader that gets records in any order. A lost record stops it, and then the writer too, so its memory is bounded.
#[derive(Default)]
pub struct Arrivals {
    pub first_missing: u64,
    later: BTreeSet<u64>,
}

impl Arrivals {
    /// Notes a record, and returns whether it is new.
    pub fn add(&mut self, number: u64) -> bool {
        let is_new = number >= self.first_missing && self.later.insert(number);
        while self.later.remove(&self.first_missing) {
            self.first_missing += 1;
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(numbers: &[u64], kept_from: u64) -> Option<String> {
        let mut sequence = Sequence::default();
        numbers.iter().find_map(|&number| sequence.read(number, kept_from).err()).map(|it| it.to_string())
    }

    #[test]
    fn finds_lost_repeated_and_reordered_records() {
        assert_eq!(check(&[0, 1, 2], 0), None);
        assert_eq!(check(&[1], 0).unwrap(), "records 0 to 0 are missing");
        assert_eq!(check(&[0, 3], 0).unwrap(), "records 1 to 2 are missing");
        assert_eq!(check(&[0, 1, 1], 0).unwrap(), "record 1 came after record 1");
        assert_eq!(check(&[0, 2, 1], 5).unwrap(), "record 1 came after record 2");
    }

    #[test]
    fn only_old_records_may_be_removed() {
        assert_eq!(check(&[2, 5, 6], 5), None);
        assert_eq!(check(&[2, 6], 5).unwrap(), "records 5 to 5 are missing");
    }

    #[test]
    fn a_group_repeats_only_uncommitted_records() {
        let allowed =
            |number: &u64| Sequence { next: 5, allows_repeats: false }.read_in_group(*number, 3).is_ok();
        assert_eq!((0..9).filter(allowed).collect::<Vec<_>>(), [3, 4, 5]);
    }

    #[test]
    fn repeats_hide_no_loss() {
        let mut sequence = Sequence { next: 0, allows_repeats: true };
        assert_eq!([0, 1, 0, 2, 4].map(|it| sequence.read(it, 0).is_ok()), [true, true, true, true, false]);
    }

    #[test]
    fn arrivals_stop_at_a_lost_record() {
        let mut arrivals = Arrivals::default();
        assert_eq!([1, 3, 3, 0, 1].map(|it| arrivals.add(it)), [true, true, false, true, false]);
        assert_eq!((arrivals.first_missing, arrivals.later.len()), (2, 1));
    }

    #[test]
    fn finds_damage_in_any_byte() {
        assert_eq!(number(Some(&value(7, 40)), 40).unwrap(), 7);
        assert!(number(None, 40).is_err());
        for position in 0..40 {
            let mut damaged = value(7, 40);
            assert!(number(Some(&damaged[..position]), 40).is_err());
            damaged[position] ^= 1;
            assert!(number(Some(&damaged), 40).is_err());
        }
    }
}
