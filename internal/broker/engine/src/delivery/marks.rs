//! The marks that tell which dead letters are *open*: nobody has sent them again or discarded them.
//!
//! The marks are the committed offsets of a consumer group without members, so an operator can see and reset them. The metadata
//! of each commit lists the later letters that were handled one by one.

use std::{fmt::Write, ops::Range};

use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{OffsetRow, StateStoreError};

use super::context::Delivery;
use crate::{Topic, internal::MARK_PREFIX};

/// The first word of the metadata. Pairs of numbers follow: the distance from the last range or from 0, and a length.
const HANDLED: &str = "handled";
/// OffsetFetch can return 32,767 bytes of metadata.
const METADATA_BYTES_MAX: usize = 30_000;

/// The mark of one queue in one partition of its dead-letter topic.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Mark {
    pub(super) partition: usize,
    /// From the first offset that may be open to the end of the log.
    pub(super) offsets: Range<i64>,
    /// They ascend with gaps between them, and begin after the start of `offsets`.
    pub(super) handled: Vec<Range<i64>>,
}

impl Mark {
    fn new(partition: usize, offsets: Range<i64>, metadata: &str) -> Self {
        let words = metadata.strip_prefix(HANDLED).unwrap_or_default().split_ascii_whitespace();
        let numbers = Vec::from_iter(words.map_while(|it| it.parse::<i64>().ok().filter(|it| *it > 0)));
        let handled = numbers.chunks_exact(2).scan(0_i64, |end, pair| {
            let start = end.checked_add(pair[0])?;
            *end = start.checked_add(pair[1])?;
            Some(start..*end)
        });
        let mut mark = Self { partition, offsets, handled: handled.collect() };
        mark.advance(mark.offsets.start);
        mark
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
        let at = self.handled.partition_point(|it| it.start < offset);
        self.handled.insert(at, offset..offset + 1);
        self.handled.dedup_by(|next, kept| {
            let touches = kept.end == next.start;
            kept.end = if touches { next.end } else { kept.end };
            touches
        });
        self.advance(self.offsets.start);
    }

    /// Whether a commit can hold it.
    pub(super) fn fits(&self) -> bool {
        self.metadata().len() <= METADATA_BYTES_MAX
    }

    fn metadata(&self) -> String {
        let (mut text, mut end) = (String::from(if self.handled.is_empty() { "" } else { HANDLED }), 0);
        for range in &self.handled {
            let _ = write!(text, " {} {}", range.start - end, range.end - range.start);
            end = range.end;
        }
        text
    }
}

impl Delivery {
    /// The marks of a queue in the partitions that this broker leads.
    pub(super) async fn marks(&self, group: &str, topic: &Topic) -> Result<Vec<Mark>, StateStoreError> {
        let is_led = |partition: &usize| self.env.ownership.leads(&topic.partitions[*partition]);
        let led = Vec::from_iter((0..topic.partitions.len()).filter(is_led));
        let keys = led.iter().map(|partition| topic.offset_key(*partition as i32)).collect();
        let rows = self.env.storage.groups().read_offsets(&[MARK_PREFIX, group].concat(), keys).await?;
        let mark = |partition: usize| {
            let bounds = topic.partitions[partition].bounds();
            let row = rows
                .binary_search_by_key(&(partition as i32), |it| it.key.partition.0)
                .ok()
                .map(|at| &rows[at]);
            let start = row.map_or(bounds.log_start, |it| it.offset.max(bounds.log_start));
            let metadata = row.map_or("", |it| &it.metadata);
            (bounds.high_watermark.0 >= 0)
                .then(|| Mark::new(partition, start.0..bounds.last_stable.0, metadata))
        };
        Ok(led.into_iter().filter(is_led).filter_map(mark).collect())
    }

    pub(super) async fn store_mark(
        &self,
        group: &str,
        topic: &Topic,
        mark: &Mark,
    ) -> Result<(), StateStoreError> {
        let row = OffsetRow {
            key: topic.offset_key(mark.partition as i32),
            topic_name: (*topic.name).into(),
            offset: Offset(mark.offsets.start),
            leader_epoch: LeaderEpoch::NONE,
            metadata: mark.metadata(),
            committed_at: self.env.clock.wall(),
            // A broker of release 0.4 would let the mark expire otherwise.
            expires_at: Some(TimestampMs(i64::MAX)),
        };
        self.env.storage.groups().commit_offsets(&[MARK_PREFIX, group].concat(), vec![row]).await
    }
}

/// Reads the metadata of a mark, handles one more letter, and returns the new metadata.
#[cfg(feature = "fuzzing")]
pub fn rewritten_mark(metadata: &str, letter: i64) -> String {
    let mut mark = Mark::new(0, 0..i64::MAX, metadata);
    if mark.is_open(letter) {
        mark.add(letter);
    }
    assert!(!mark.is_open(letter));
    assert_eq!(Mark::new(0, mark.offsets.clone(), &mark.metadata()), mark);
    mark.metadata()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_letters_are_remembered_until_the_mark_passes_them() {
        let mut mark = Mark::new(0, 10..30, "");
        [14, 20, 12, 13].into_iter().for_each(|offset| mark.add(offset));
        assert_eq!(mark.metadata(), "handled 12 3 5 1");
        assert_eq!(Mark::new(0, 10..30, &mark.metadata()), mark);
        assert_eq!(Vec::from_iter((9..22).filter(|it| mark.is_open(*it))), [10, 11, 15, 16, 17, 18, 19, 21]);
        [11, 10].into_iter().for_each(|offset| mark.add(offset));
        assert_eq!((mark.offsets.start, &*mark.metadata()), (15, "handled 20 1"));
        mark.advance(20);
        assert_eq!((mark.offsets.start, &*mark.metadata()), (21, ""));
    }

    #[test]
    fn the_metadata_of_a_client_handles_nothing() {
        for metadata in ["5 1", "handled -3 9", "handled 9223372036854775807 1", "handled 4 0", "handled 4"] {
            assert_eq!(Mark::new(0, 0..9, metadata).handled, [], "{metadata}");
        }
    }
}
