//! The plan for the reset of a group or a queue. The command line and HTTP gather the facts, and this module decides.

use std::{collections::BTreeSet, ops::Range};

use crate::gaps::Gaps;

/// Returns the topics or partitions that the user has named. If there are none, it returns each topic in which the group has an offset.
/// It returns whole topics, because consumers commit no offset in a partition from which they have read nothing.
pub fn scope<'a, Selection>(
    named: Vec<Selection>,
    topics_with_offsets: impl Iterator<Item = &'a str>,
    whole_topic: impl Fn(&'a str) -> Selection,
) -> Vec<Selection> {
    if !named.is_empty() {
        return named;
    }
    BTreeSet::from_iter(topics_with_offsets).into_iter().map(whole_topic).collect()
}

/// A group in one partition, before the reset.
pub struct Standing {
    /// The offsets of the partition's log.
    pub log: Range<i64>,
    pub gaps: Gaps,
    /// The committed offset, or the start offset of a queue.
    pub offset: Option<i64>,
    /// How many jobs a queue has finished after its start offset. `None` for a consumer group, or if the number is unknown.
    pub finished: Option<i64>,
}

#[derive(Clone, Copy)]
pub enum Move {
    To(i64),
    By(i64),
}

/// The effect of a reset on one partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Change {
    pub old: Option<i64>,
    pub new: i64,
    /// Whether the wanted offset lies outside the log, so that `new` is the log's start or end.
    pub is_clamped: bool,
    /// The most finished jobs that run again. A queue forgets all outcomes, even if its offset stays.
    pub again: Option<i64>,
}

impl Standing {
    /// `None` if the partition stays as it is, because it has no offset to shift.
    pub fn plan(&self, wanted: Move) -> Option<Change> {
        let wanted = match wanted {
            Move::To(offset) => offset,
            Move::By(distance) => self.gaps.shift(self.offset?, distance),
        };
        let new = wanted.min(self.log.end).max(self.log.start);
        let again = self.offset.zip(self.finished).map(|(old, finished)| {
            let before_old = self.gaps.records(new..old);
            before_old.saturating_add(finished.max(0)).min(self.gaps.records(new..self.log.end))
        });
        Some(Change { old: self.offset, new, is_clamped: new != wanted, again })
    }
}

impl Change {
    /// Whether a confirmation of these figures still covers the change. If not, the user must be asked again.
    pub fn is_confirmed_by(&self, old: Option<i64>, again: Option<i64>) -> bool {
        self.old == old && again.is_none_or(|shown| self.again.is_some_and(|now| now <= shown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_an_offset_is_moved_but_not_shifted() {
        let standing = Standing { log: 5..9, gaps: Gaps::NONE, offset: None, finished: None };
        let change = Change { old: None, new: 5, is_clamped: true, again: None };
        assert_eq!([standing.plan(Move::To(2)), standing.plan(Move::By(1))], [Some(change), None]);
    }

    #[test]
    fn a_queue_counts_the_finished_jobs_on_both_sides_of_its_start() {
        let standing = Standing { log: 2..10, gaps: Gaps::NONE, offset: Some(5), finished: Some(4) };
        let again = [0, 5, 8, 99].map(|offset| standing.plan(Move::To(offset)).unwrap().again);
        assert_eq!(again, [7, 4, 2, 0].map(Some));
        let change = standing.plan(Move::By(0)).unwrap();
        let shown = [(5, 4), (5, 5), (5, 3), (4, 4)];
        let confirmed = shown.map(|(old, again)| change.is_confirmed_by(Some(old), Some(again)));
        assert_eq!(confirmed, [true, true, false, false]);
    }
}
