//! The plan for the reset of a group or a queue. The command line and HTTP gather the facts, and this module decides.

use std::{collections::BTreeSet, ops::Range};

use crate::{gaps::Gaps, lag::records_behind};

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

/// Why a queue cannot be reset in the `named` topics, if one of them is not among its `own`. Its workers would run the records of that
/// topic as jobs. A share group that has no topic can begin with any, unless it is a work queue.
pub fn foreign_topic<'a>(
    own: &BTreeSet<&str>,
    is_work_queue: bool,
    named: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    let topic = named.into_iter().find(|it| (is_work_queue || !own.is_empty()) && !own.contains(it))?;
    Some(format!("the queue does not read topic {topic}, so a reset would turn its records into jobs"))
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
    /// The unread records that the group passes over. For a queue, the most unfinished jobs.
    pub skipped: i64,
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
        let skipped = self.offset.map_or(0, |old| {
            let behind = |offset| records_behind(offset, self.log.clone(), &self.gaps);
            let unfinished = behind(old).saturating_sub(self.finished.unwrap_or(0).max(0));
            (behind(old) - behind(new)).min(unfinished).max(0)
        });
        Some(Change { old: self.offset, new, is_clamped: new != wanted, again, skipped })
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
        let change = Change { old: None, new: 5, is_clamped: true, again: None, skipped: 0 };
        assert_eq!([standing.plan(Move::To(2)), standing.plan(Move::By(1))], [Some(change), None]);
    }

    #[test]
    fn neither_finished_jobs_nor_deleted_records_count_as_skipped() {
        let skipped = |offset, finished| {
            let standing = Standing { log: 2..10, gaps: Gaps::NONE, offset: Some(offset), finished };
            [2, 6, 10].map(|offset| standing.plan(Move::To(offset)).unwrap().skipped)
        };
        assert_eq!(
            [skipped(5, Some(3)), skipped(5, None), skipped(0, None)],
            [[0, 1, 2], [0, 1, 5], [0, 4, 8]]
        );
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
