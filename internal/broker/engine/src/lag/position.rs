//! The position of a group in one partition.

use std::sync::Arc;

use ottla_coordinator::share::Counts;
use ottla_health::lag::records_behind;
use ottla_records::{BatchHeader, Offset, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::{
    Log, OffsetRow, ReadRequest,
    gaps::{Gaps, gaps_of},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::{
    Broker, Topic, Topics, consumers::visit_offsets, groups::GroupError, queues::Progress,
    topics::read::look_up_all,
};

/// How many batches are read to find an unread record. Transactions leave markers, and a repair leaves empty batches too.
const SEARCHED_BATCHES_MAX: usize = 16;

/// A committed offset or the start of a share group, and the end of its partition.
pub struct Position {
    pub topic: Arc<str>,
    pub partition: usize,
    /// Negative without a commit.
    pub offset: Offset,
    /// The start of the log, once the end is known.
    pub(super) start: Offset,
    /// For another broker's partition, `None` until that broker has told it.
    pub end: Option<Offset>,
    pub(super) gaps: Gaps,
    /// Whether this broker leads the partition.
    pub is_led: bool,
    /// Only for a share group.
    pub backlog: Option<Backlog>,
    /// Only for a share group, and only if they are known.
    pub outcomes: Option<Counts>,
    /// Only for a share group: how many records after its start are finished.
    pub finished_ahead: Option<i64>,
}

/// The unfinished records of a share group in a partition. See [`Progress`].
#[derive(Clone, Copy, Deserialize, Serialize)]
pub struct Backlog {
    records: Option<i64>,
    pub in_flight: Option<i64>,
}

impl Backlog {
    pub fn of(progress: &Progress) -> Self {
        Self { records: progress.lag, in_flight: progress.in_flight }
    }
}

impl Position {
    pub fn is_committed(&self) -> bool {
        self.offset.0 >= 0
    }

    pub fn lag(&self) -> Option<i64> {
        let end = self.end.filter(|_| self.is_committed());
        let behind = || end.map(|end| records_behind(self.offset.0, self.start.0..end.0, &self.gaps));
        self.backlog.map_or_else(behind, |it| it.records)
    }

    /// How many offsets the group has dealt with. A share group also finishes records after its start.
    pub(super) fn done(&self) -> i64 {
        let finished = self.backlog.and_then(|it| Some(self.gaps.rank(self.end?.0) - it.records?));
        finished.unwrap_or(self.gaps.rank(self.offset.0))
    }

    /// `None` if the topic has no such partition.
    pub fn new(broker: &Broker, topic: &Topic, partition: i32, offset: Offset) -> Option<Self> {
        let log = topic.partition(partition)?;
        let bounds =
            Some(log.bounds()).filter(|it| it.high_watermark.0 >= 0 && broker.ownership().leads(log));
        let topic = topic.name.clone();
        let partition = partition as usize;
        let is_led = bounds.is_some();
        let mut position = Self {
            topic,
            partition,
            offset,
            start: Offset::ZERO,
            end: None,
            gaps: gaps_of(&**log),
            is_led,
            backlog: None,
            outcomes: None,
            finished_ahead: None,
        };
        bounds.iter().for_each(|it| position.set_bounds(it.log_start.0, it.high_watermark.0));
        Some(position)
    }

    pub fn set_bounds(&mut self, start: i64, end: i64) {
        self.start = Offset(start);
        self.end = Some(Offset(end));
    }

    fn of_queue(broker: &Broker, progress: &Progress) -> Option<Self> {
        let position = Self::new(broker, &progress.topic, progress.partition, progress.start)?;
        Some(Self {
            backlog: Some(Backlog::of(progress)),
            outcomes: progress.outcomes,
            finished_ahead: Some(progress.finished_ahead),
            ..position
        })
    }

    /// A negative offset stands for none.
    fn of(broker: &Broker, row: &OffsetRow, topics: &Topics) -> Option<Self> {
        let topic = topics.with_id(row.key.topic).filter(|_| row.offset.0 >= 0)?;
        Self::new(broker, topic, row.key.partition.0, row.offset)
    }

    pub(super) fn log<'a>(&self, topics: &'a Topics) -> Option<&'a Arc<dyn Log>> {
        topics.named(&self.topic)?.partitions.get(self.partition)
    }
}

/// The time of the next batch with records for a group, from its header. The time is negative if there is none.
/// `None` if the log cannot be read, or if too many markers and empty batches come first.
pub async fn first_unread_time(log: &Arc<dyn Log>, offset: Offset) -> Option<TimestampMs> {
    let mut offset = offset.max(log.bounds().log_start);
    for _ in 0..SEARCHED_BATCHES_MAX {
        if offset >= log.bounds().high_watermark {
            return Some(TimestampMs::NONE);
        }
        let read = log.read_now_or_later(ReadRequest::new(offset, HEADER_SIZE)).await.ok()?;
        let Ok(header) = BatchHeader::parse(&read.load(HEADER_SIZE).ok()?) else {
            return Some(TimestampMs::NONE);
        };
        if !header.is_control() && header.record_count > 0 {
            return Some(header.max_timestamp);
        }
        offset = header.next_offset();
    }
    None
}

/// The current offsets of a group. Those of a topic follow each other.
pub async fn positions(
    broker: &Broker,
    group: &str,
    is_share_group: bool,
) -> Result<Vec<Position>, GroupError> {
    if is_share_group {
        return Ok(broker
            .queues()
            .progress(group)
            .await?
            .iter()
            .filter_map(|it| Position::of_queue(broker, it))
            .collect());
    }
    let mut positions = Vec::new();
    let add = |page: Vec<OffsetRow>| {
        let topics = broker.topics();
        positions.extend(page.iter().filter_map(|row| Position::of(broker, row, &topics)));
    };
    visit_offsets(broker.storage().groups(), group, add).await?;
    Ok(positions)
}

/// The age of the oldest unread record in milliseconds, or 0. `None` if it is unknown, or was not found by the deadline.
pub async fn oldest_ms<'a>(
    broker: &Broker,
    positions: impl Iterator<Item = &'a Position>,
    deadline: Instant,
) -> Option<i64> {
    let topics = broker.topics();
    let now = broker.clock().wall();
    let age = async |position: &Position| {
        let log = position.log(&topics).filter(|_| position.is_led && Instant::now() < deadline)?;
        let time = timeout_at(deadline, first_unread_time(log, position.offset)).await.ok()??;
        Some(if time.0 >= 0 { now.0.saturating_sub(time.0) } else { 0 })
    };
    let ages = look_up_all(broker.capabilities(), positions.filter(|it| it.lag() != Some(0)).map(&age)).await;
    ages.into_iter().try_fold(0, |oldest: i64, age| Some(oldest.max(age?)))
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use ottla_records::{
        BatchBuilder, LogId, NewRecord,
        copied::{gap, gap_marker},
    };
    use ottla_storage::{LogSettings, Produced, Stamp, Storage};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;

    #[tokio::test]
    async fn markers_and_the_gap_of_a_repair_hide_no_unread_record() {
        let none = TimestampMs::NONE;
        let mut builder = BatchBuilder::new();
        builder.push(&NewRecord { timestamp: TimestampMs(7), ..NewRecord::default() }).unwrap();
        let record = builder.build().unwrap();
        let cases = [(1, 1, Some(TimestampMs(7))), (1, 0, Some(none)), (SEARCHED_BATCHES_MAX, 1, None)];
        for (markers, records, expected) in cases {
            let storage = MemoryStorage::new(MemoryOptions::default());
            let log = storage.open_log(LogId(1), LogSettings::default());
            let batches = [gap(Offset::ZERO, 1000, none)]
                .into_iter()
                .chain(repeat_n(gap_marker(Offset::ZERO, none), markers))
                .chain(repeat_n(record.clone(), records));
            for bytes in batches {
                let header = BatchHeader::parse(&bytes).unwrap();
                let batch = Produced { bytes, header, stamp: Stamp::Keep, order_view: None };
                storage.append_marker(log.clone(), batch).await.unwrap();
            }
            assert_eq!(first_unread_time(&log, Offset::ZERO).await, expected, "{markers} {records}");
        }
    }
}
