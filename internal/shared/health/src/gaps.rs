//! The offsets that restores have skipped in a partition. They never have a record, so every count of records leaves them out.

use std::{ops::Range, sync::Arc};

/// A log that may lack its last records skips at least this many offsets.
pub const SKIPPED_OFFSETS: i64 = 1_000_000_000;

/// The gaps of one partition. They are sorted, and no two of them touch.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Gaps(Option<Arc<[Range<i64>]>>);

impl Gaps {
    pub const NONE: Self = Self(None);

    pub fn ranges(&self) -> &[Range<i64>] {
        self.0.as_deref().unwrap_or_default()
    }

    /// How many of these offsets are in no gap. Markers and compacted records count.
    pub fn records(&self, offsets: Range<i64>) -> i64 {
        self.rank(offsets.end).saturating_sub(self.rank(offsets.start)).max(0)
    }

    /// How many of these offsets are in a gap.
    pub fn skipped(&self, offsets: Range<i64>) -> i64 {
        let common = |gap: &Range<i64>| gap.end.min(offsets.end).saturating_sub(gap.start.max(offsets.start));
        self.ranges().iter().map(|gap| common(gap).max(0)).sum()
    }

    /// The number that this offset would have without the gaps.
    pub fn rank(&self, offset: i64) -> i64 {
        offset - self.skipped(0..offset)
    }

    /// The end of the gap that has this offset, or else the offset itself.
    pub fn pass(&self, offset: i64) -> i64 {
        self.ranges().iter().find(|gap| gap.contains(&offset)).map_or(offset, |gap| gap.end)
    }

    /// Moves an offset by a number of records.
    pub fn shift(&self, offset: i64, records: i64) -> i64 {
        let past = |offset: i64, gap: &Range<i64>| {
            offset.saturating_add(if offset >= gap.start { gap.end - gap.start } else { 0 })
        };
        self.ranges().iter().fold(self.rank(offset).saturating_add(records), past)
    }
}

impl FromIterator<Range<i64>> for Gaps {
    /// Leaves out empty ranges and those with negative offsets.
    fn from_iter<I: IntoIterator<Item = Range<i64>>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges.into_iter().filter(|it| (0..it.end).contains(&it.start)));
        ranges.sort_unstable_by_key(|it| it.start);
        ranges.dedup_by(|later, earlier| {
            let touches = later.start <= earlier.end;
            if touches {
                earlier.end = earlier.end.max(later.end);
            }
            touches
        });
        Self((!ranges.is_empty()).then(|| ranges.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_count_includes_a_gap() {
        let gaps = Gaps::from_iter([200..300, 10..60, 60..100, 7..7, -5..3]);
        assert_eq!(gaps.ranges(), [10..100, 200..300]);
        let starts = [0, 10, 50, 100, 150, 250, 305, 400];
        assert_eq!(starts.map(|it| gaps.records(it..305)), [115, 105, 105, 105, 55, 5, 0, 0]);
        assert_eq!([9, 10, 99, 100, -1].map(|it| gaps.pass(it)), [9, 100, 100, 100, -1]);
        assert_eq!([-5, -6, -105, -106, 1].map(|it| gaps.shift(305, it)), [300, 199, 100, 9, 306]);
        assert_eq!(gaps.records(i64::MIN..i64::MAX), i64::MAX);
        assert_eq!([gaps.shift(5, i64::MAX), gaps.shift(0, i64::MIN)], [i64::MAX, i64::MIN]);
    }
}
