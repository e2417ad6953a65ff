//! Where the restored records of one partition are in the running broker.

use std::{collections::BTreeMap, ops::Range};

/// The writer of a record in the running broker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Restored,
    /// The command has written a new record again.
    Repeated,
    New,
}

#[derive(Default)]
pub struct Placement {
    /// The restored records before this offset have their old offsets, and no new record lies among them.
    pub kept: i64,
    /// The two lists are complete up to this offset.
    pub scanned: i64,
    /// The offsets of the other restored records, in their old order.
    pub appended: Vec<Range<i64>>,
    pub repeated: Vec<Range<i64>>,
    /// For each old offset at which a group or a queue stands: how many of the appended offsets come before it.
    pub ranks: BTreeMap<i64, i64>,
}

impl Placement {
    pub fn new(kept: i64) -> Self {
        Self { kept, scanned: kept, ..Self::default() }
    }

    pub fn kind(&self, offset: i64) -> Kind {
        let has = |ranges: &[Range<i64>]| {
            ranges.get(ranges.partition_point(|it| it.end <= offset)).is_some_and(|it| it.contains(&offset))
        };
        if offset < self.kept || has(&self.appended) {
            Kind::Restored
        } else if has(&self.repeated) {
            Kind::Repeated
        } else {
            Kind::New
        }
    }

    /// The offset behind the last restored record.
    pub fn restored_end(&self) -> i64 {
        self.appended.last().map_or(self.kept, |it| it.end)
    }

    pub fn new_offsets(&self) -> i64 {
        self.scanned - self.kept - length(&self.appended) - length(&self.repeated)
    }

    /// The present offsets of a range of old ones. If the partition has appended records, both ends need a rank.
    pub fn translate(&self, old: Range<i64>) -> Vec<Range<i64>> {
        let rank = |offset| self.ranks.get(&offset).copied().unwrap_or(0);
        let mut ranges = Vec::new();
        let mut before = 0;
        ranges.push(old.start..old.end.min(self.kept));
        let first = rank(old.start);
        let end = rank(old.end);
        for run in &self.appended {
            ranges.push(run.start + (first - before).max(0)..run.end.min(run.start + end - before));
            before += run.end - run.start;
        }
        ranges.retain(|it| !it.is_empty());
        ranges
    }
}

pub fn length(ranges: &[Range<i64>]) -> i64 {
    ranges.iter().map(|it| it.end - it.start).sum()
}

/// Adds a range behind the others.
pub fn extend(ranges: &mut Vec<Range<i64>>, next: Range<i64>) {
    match ranges.last_mut().filter(|it| it.end == next.start) {
        Some(last) => last.end = next.end,
        None => ranges.push(next),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_offsets_follow_their_records_around_the_new_ones() {
        let placement = Placement {
            scanned: 40,
            appended: vec![12..15, 20..30],
            repeated: vec![31..32, 33..34],
            ranks: [(11, 1), (100, 5), (108, 13)].into(),
            ..Placement::new(10)
        };
        assert_eq!(placement.translate(0..11), [0..10, 12..13]);
        assert_eq!(placement.translate(11..100), [13..15, 20..22]);
        assert_eq!(placement.translate(4..108), [4..10, 12..15, 20..30]);
        assert_eq!(placement.translate(108..108), []);
        let kinds = [9, 10, 14, 15, 31, 32].map(|it| placement.kind(it));
        assert_eq!(kinds, [Kind::Restored, Kind::New, Kind::Restored, Kind::New, Kind::Repeated, Kind::New]);
        assert_eq!(placement.new_offsets(), 15);
    }
}
