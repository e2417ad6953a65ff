//! Which bytes of a segment have passed their checks. `log/read/log_file.rs` says for how long that counts.

use std::{ops::Range, time::Duration};

use ottla_records::Offset;

/// How long a check counts. Another program may load evicted pages again, and the broker cannot see that.
pub(crate) const TRUST_PERIOD: Duration = Duration::from_secs(60);

/// The position at which a batch begins, and the offset that is due there.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct BatchStart {
    pub(crate) at: u64,
    pub(crate) offset: Offset,
}

/// A sorted list of separate byte ranges. Its length is bounded: the shortest range is dropped first, and its
/// bytes are then checked again.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    /// The start and the end of whole batches, and the offset after them.
    ranges: Vec<(u64, u64, Offset)>,
    /// When all ranges expire, by the monotonic clock.
    expires_at: Option<Duration>,
}

/// The most ranges. Each sequential reader makes one, so this many can read a segment at the same time.
const RANGES_MAX: usize = 32;

impl Checked {
    /// Whether the ranges contain all of `from..to`.
    pub(crate) fn contains(&self, from: u64, to: u64) -> bool {
        let after = self.ranges.partition_point(|range| range.0 <= from);
        after.checked_sub(1).is_some_and(|at| to <= self.ranges[at].1)
    }

    /// The batch after the range that contains `at`, or that ends there.
    pub(crate) fn end_of(&self, at: u64) -> Option<BatchStart> {
        let after = self.ranges.partition_point(|range| range.0 <= at);
        let (_, end, offset) = self.ranges[after.checked_sub(1)?];
        (at <= end).then_some(BatchStart { at: end, offset })
    }

    /// The position of the batch that begins at this offset, if a reader has stopped there.
    pub(crate) fn position_of(&self, offset: Offset) -> Option<u64> {
        self.ranges.iter().find(|range| range.2 == offset).map(|range| range.1)
    }

    /// The first checked part of `from..to`.
    pub(crate) fn first_in(&self, from: u64, to: u64) -> Option<Range<u64>> {
        let range = self.ranges.get(self.ranges.partition_point(|range| range.1 <= from))?;
        Some(range.0.max(from)..range.1.min(to)).filter(|part| !part.is_empty())
    }

    /// Removes the ranges that overlap `from..to`. They go as a whole, because a range must end with a batch.
    pub(crate) fn forget(&mut self, from: u64, to: u64) {
        self.ranges.retain(|range| range.1 <= from || to <= range.0);
    }

    /// Removes all ranges once in each [`TRUST_PERIOD`].
    pub(crate) fn expire(&mut self, now: Duration) {
        if now >= *self.expires_at.get_or_insert(now + TRUST_PERIOD) {
            *self = Self { ranges: Vec::new(), expires_at: Some(now + TRUST_PERIOD) };
        }
    }

    /// Adds the batches in `from..to`. The offset after them is `next`.
    pub(crate) fn add(&mut self, from: u64, to: u64, next: Offset) {
        if from >= to {
            return;
        }
        // Merge all ranges that touch the new one.
        let first = self.ranges.partition_point(|range| range.1 < from);
        let behind = self.ranges.partition_point(|range| range.0 <= to);
        let touched = &self.ranges[first..behind.max(first)];
        let from = touched.first().map_or(from, |range| range.0.min(from));
        let (to, next) =
            touched.last().filter(|range| range.1 > to).map_or((to, next), |range| (range.1, range.2));
        self.ranges.splice(first..behind.max(first), [(from, to, next)]);
        if self.ranges.len() > RANGES_MAX {
            let shortest = self.ranges.iter().enumerate().min_by_key(|(_, range)| range.1 - range.0);
            if let Some((at, _)) = shortest {
                self.ranges.remove(at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn neighbours_become_one() {
        let mut checked = Checked::default();
        checked.add(10, 20, Offset(2));
        checked.add(30, 40, Offset(4));
        assert!(checked.contains(10, 20) && checked.contains(32, 39) && !checked.contains(15, 31));
        checked.add(20, 30, Offset(3));
        assert_eq!(checked.ranges, [(10, 40, Offset(4))]);
        assert_eq!([9, 10, 40, 41].map(|at| Some(checked.end_of(at)?.at)), [None, Some(40), Some(40), None]);
        checked.add(0, 5, Offset(1));
        checked.add(3, 50, Offset(5));
        assert_eq!(checked.ranges, [(0, 50, Offset(5))]);
    }

    proptest! {
        #[test]
        fn nothing_counts_that_was_not_added(added in prop::collection::vec((0_u64..200, 0_u64..40), 0..80)) {
            let mut checked = Checked::default();
            let mut model = [false; 256];
            for (from, len) in added {
                checked.add(from, from + len, Offset(0));
                model[from as usize..(from + len) as usize].fill(true);
                prop_assert!(checked.ranges.len() <= RANGES_MAX);
                prop_assert!(checked.ranges.windows(2).all(|pair| pair[0].1 < pair[1].0));
            }
            for (from, to, _) in &checked.ranges {
                prop_assert!(model[*from as usize..*to as usize].iter().all(|&added| added));
            }
        }
    }
}
