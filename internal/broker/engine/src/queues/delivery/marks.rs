//! The marks that tell which dead letters are *open*: nobody has sent them again or discarded them.
//!
//! The marks are the committed offsets of a consumer group without members, so an operator can see and reset them. The metadata
//! of each commit lists the later letters that were handled one by one. A long list continues in the commits of further groups.

use std::{fmt::Write, mem, ops::Range, sync::Arc};

use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{OffsetRow, QueueChange, StateStoreError};

use super::context::Delivery;
use crate::{Topic, metadata::internal_topics::RESEND_GROUP_PREFIX};

/// The first word of the metadata. Pairs of numbers follow: the distance from the last range or from 0, and a length.
const HANDLED: &str = "handled";
/// OffsetFetch can return 32,767 bytes of metadata.
const METADATA_BYTES_MAX: usize = 30_000;
/// Follows the ranges of the first part if there are more. Then come the number of parts, and that of all handled letters. So the
/// first part changes whenever another one does.
const PARTS: &str = " parts ";
/// Limits the memory of a mark to about 8 MB.
const PARTS_MAX: usize = 64;

/// The mark of one queue in one partition of its dead-letter topic.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Mark {
    pub(super) partition: usize,
    /// From the first offset that may be open to the end of the log.
    pub(super) offsets: Range<i64>,
    /// They ascend with gaps between them, and begin after the start of `offsets`.
    pub(super) handled: Vec<Range<i64>>,
    /// The offset and the metadata of the first part in the store.
    pub(super) stored: Option<(Offset, String)>,
}

impl Mark {
    fn new(partition: usize, offsets: Range<i64>, parts: &[impl AsRef<str>]) -> Self {
        let mut handled = Vec::<Range<i64>>::new();
        for part in parts {
            let words = part.as_ref().strip_prefix(HANDLED).unwrap_or_default().split_ascii_whitespace();
            let numbers = Vec::from_iter(words.map_while(|it| it.parse::<i64>().ok().filter(|it| *it > 0)));
            let ranges = numbers.as_chunks::<2>().0.iter().scan(0_i64, |end, pair| {
                let start = end.checked_add(pair[0])?;
                *end = start.checked_add(pair[1])?;
                Some(start..*end)
            });
            // The parts may have changed between their reads.
            let known_end = handled.last().map_or(0, |it| it.end);
            handled.extend(ranges.filter(|it| it.start > known_end));
        }
        let mut mark = Self { partition, offsets, handled, stored: None };
        mark.advance(mark.offsets.start);
        mark
    }

    /// A mark in which only this letter is open. It must not be stored.
    pub(super) fn only(&self, offset: i64) -> Self {
        Self { partition: self.partition, offsets: offset..offset + 1, handled: Vec::new(), stored: None }
    }

    pub(super) fn is_open(&self, offset: i64) -> bool {
        let next = self.handled.get(self.handled.partition_point(|it| it.end <= offset));
        self.offsets.contains(&offset) && next.is_none_or(|it| offset < it.start)
    }

    /// Notes that all letters before an offset are handled.
    pub(super) fn advance(&mut self, mut offset: i64) {
        let passed = self.handled.partition_point(|it| it.start <= offset);
        if let Some(last) = self.handled.drain(..passed).next_back() {
            offset = offset.max(last.end);
        }
        self.offsets.start = offset;
    }

    /// Notes that an open letter is handled.
    pub(super) fn add(&mut self, offset: i64) {
        self.add_all(offset..offset + 1, &[]);
    }

    /// Notes that the letters at these offsets are handled, except for some, which must ascend.
    pub(super) fn add_all(&mut self, offsets: Range<i64>, except: &[i64]) {
        let starts = [offsets.start].into_iter().chain(except.iter().map(|it| it + 1));
        let ends = except.iter().copied().chain([offsets.end]);
        self.handled.extend(starts.zip(ends).map(|(start, end)| start..end).filter(|it| !it.is_empty()));
        self.handled.sort_by_key(|it| it.start);
        self.handled.dedup_by(|next, kept| {
            let touches = kept.end >= next.start;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        self.advance(self.offsets.start);
    }

    /// Whether the store can hold it.
    pub(super) fn fits(&self) -> bool {
        self.parts().len() <= PARTS_MAX
    }

    /// The metadata of each commit. A part does not depend on the others, so its loss only opens its own letters again.
    fn parts(&self) -> Vec<String> {
        let mut parts = Vec::new();
        let mut text = String::new();
        let mut end = 0;
        for range in &self.handled {
            if text.len() >= METADATA_BYTES_MAX {
                parts.push(mem::take(&mut text));
            }
            if text.is_empty() {
                text = HANDLED.into();
                end = 0;
            }
            let _ = write!(text, " {} {}", range.start - end, range.end - range.start);
            end = range.end;
        }
        parts.push(text);
        if let count @ 2.. = parts.len() {
            let letters: i64 = self.handled.iter().map(|it| it.end - it.start).sum();
            let _ = write!(parts[0], "{PARTS}{count} {letters}");
        }
        parts
    }
}

/// The number of parts, by the metadata of the first one.
fn count_parts(metadata: &str) -> usize {
    let count = metadata.split_once(PARTS).and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    count.unwrap_or(1).clamp(1, PARTS_MAX)
}

/// The consumer group that has a part of a queue's marks.
fn group_of(queue: &str, part: usize) -> Arc<str> {
    match part {
        0 => format!("{RESEND_GROUP_PREFIX}{queue}").into(),
        _ => format!("{RESEND_GROUP_PREFIX}{queue} (part {})", part + 1).into(),
    }
}

impl Delivery {
    /// The marks of a queue in the partitions that this broker leads.
    pub(super) async fn marks(&self, group: &str, topic: &Topic) -> Result<Vec<Mark>, StateStoreError> {
        let is_led = |partition: &usize| self.env.ownership.leads(&topic.partitions[*partition]);
        let led = Vec::from_iter((0..topic.partitions.len()).filter(is_led));
        let keys = led.iter().map(|partition| topic.offset_key(*partition as i32)).collect();
        let store = self.env.storage.groups();
        let rows = store.read_offsets(&group_of(group, 0), keys).await?;
        let mut marks = Vec::new();
        for partition in led {
            let key = topic.offset_key(partition as i32);
            let row = rows.binary_search_by_key(&key, |it| it.key).ok().map(|at| &rows[at]);
            let mut parts = Vec::from_iter(row.map(|it| it.metadata.clone()));
            for part in 1..row.map_or(1, |it| count_parts(&it.metadata)) {
                let found = store.read_offsets(&group_of(group, part), vec![key]).await?;
                parts.extend(found.into_iter().map(|it| it.metadata));
            }
            let bounds = topic.partitions[partition].bounds();
            let start = row.map_or(bounds.log_start, |it| it.offset.max(bounds.log_start));
            if bounds.high_watermark.0 >= 0 && is_led(&partition) {
                let stored = row.map(|it| (it.offset, it.metadata.clone()));
                marks.push(Mark { stored, ..Mark::new(partition, start.0..bounds.last_stable.0, &parts) });
            }
        }
        Ok(marks)
    }

    /// Stores a mark and other changes in one commit. The store refuses all of them if somebody else has changed the mark since it
    /// was read.
    pub(super) async fn store_mark(
        &self,
        group: &str,
        topic: &Topic,
        mark: &mut Mark,
        others: Vec<QueueChange>,
    ) -> Result<(), StateStoreError> {
        let store = self.env.storage.groups();
        let key = topic.offset_key(mark.partition as i32);
        let offset = Offset(mark.offsets.start);
        let parts = mark.parts();
        let commits = parts.iter().enumerate().map(|(part, metadata)| {
            let row = OffsetRow {
                key,
                topic_name: (*topic.name).into(),
                offset,
                leader_epoch: LeaderEpoch::NONE,
                metadata: metadata.clone(),
                committed_at: self.env.clock.wall(),
                // A mark never expires.
                expires_at: Some(TimestampMs(i64::MAX)),
            };
            QueueChange::Commit(group_of(group, part), row)
        });
        let expect = QueueChange::Expect(group_of(group, 0), key, mark.stored.clone());
        let changes = [expect].into_iter().chain(commits).chain(others).collect();
        store.change_queues(changes).await?;
        let before = mark.stored.replace((offset, parts[0].clone()));
        for part in parts.len()..before.map_or(0, |(_, metadata)| count_parts(&metadata)) {
            // Nobody reads a part that stays.
            let _ = store.delete_offsets(&group_of(group, part), vec![key]).await;
        }
        Ok(())
    }
}

/// Reads the metadata of a mark, handles one more letter, and returns the new metadata.
#[cfg(feature = "fuzzing")]
pub fn rewritten_mark(metadata: &str, letter: i64) -> String {
    let mut mark = Mark::new(0, 0..i64::MAX, &[metadata]);
    if mark.is_open(letter) {
        mark.add(letter);
    }
    assert!(!mark.is_open(letter));
    assert_eq!(Mark::new(0, mark.offsets.clone(), &mark.parts()), mark);
    mark.parts().concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_letters_are_remembered_until_the_mark_passes_them() {
        let mut mark = Mark::new(0, 10..30, &[""]);
        [14, 20, 12, 13].into_iter().for_each(|offset| mark.add(offset));
        assert_eq!(mark.parts(), ["handled 12 3 5 1"]);
        assert_eq!(Mark::new(0, 10..30, &mark.parts()), mark);
        assert_eq!(Vec::from_iter((9..22).filter(|it| mark.is_open(*it))), [10, 11, 15, 16, 17, 18, 19, 21]);
        [11, 10].into_iter().for_each(|offset| mark.add(offset));
        assert_eq!((mark.offsets.start, &*mark.parts()[0]), (15, "handled 20 1"));
        mark.advance(20);
        assert_eq!((mark.offsets.start, &*mark.parts()[0]), (21, ""));
    }

    #[test]
    fn refused_letters_stay_open_among_handled_ones() {
        let mut mark = Mark::new(0, 10..30, &["handled 14 1 5 2"]);
        mark.add_all(10..21, &[12, 13, 17]);
        assert_eq!(Vec::from_iter((9..24).filter(|it| mark.is_open(*it))), [12, 13, 17, 22, 23]);
        assert_eq!(Mark::new(0, mark.offsets.clone(), &mark.parts()), mark);
    }

    #[test]
    fn a_long_list_has_parts_and_the_loss_of_one_handles_no_other_letter() {
        let handled = Vec::from_iter((1..20_000).map(|it| 3 * it..3 * it + 1));
        let mut mark = Mark { handled, ..Mark::new(0, 0..60_000, &[""]) };
        let parts = mark.parts();
        assert_eq!((parts.len(), count_parts(&parts[0])), (3, 3));
        assert!(parts.iter().all(|it| it.len() < 32_767));
        assert_eq!(Mark::new(0, 0..60_000, &parts), mark);
        let rest = Mark::new(0, 0..60_000, &[&parts[0], &parts[2]]);
        assert!(rest.handled.iter().all(|it| it.start % 3 == 0) && !rest.is_open(59_997));
        mark.add(59_998);
        assert_ne!(mark.parts()[0], parts[0]);
    }

    #[test]
    fn the_metadata_of_a_client_handles_nothing() {
        for metadata in ["5 1", "handled -3 9", "handled 9223372036854775807 1", "handled 4 0", "handled 4"] {
            assert_eq!(Mark::new(0, 0..9, &[metadata]).handled, [], "{metadata}");
        }
    }
}
