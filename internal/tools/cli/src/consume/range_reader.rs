//! Reads a range of offsets in each of many partitions of a topic, again and again with one consumer.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use ottla_client::{
    Consumer, ErrorKind, Kafka,
    config::{IsolationLevel, OffsetReset},
    consumer::{Event, Record, StartAt},
};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    position,
    slow_transfers::SlowTransfers,
};

/// It can take an empty fetch to find the end of a partition.
const FETCH_WAIT: Duration = Duration::from_millis(20);
/// How often a waiting read looks for signals.
const TICK: Duration = Duration::from_millis(100);

/// The unread offsets of some partitions.
pub type Unread = BTreeMap<usize, Range<i64>>;

pub struct RangeReader {
    kafka: Kafka,
    topic: Arc<str>,
    consumer: Option<Consumer>,
    isolation: IsolationLevel,
    /// Replaces the client's `fetch.max.bytes`.
    pub fetch_bytes: Option<usize>,
    /// How long a read may get no data.
    patience: Duration,
}

impl RangeReader {
    pub fn new(kafka: Kafka, topic: Arc<str>, isolation: IsolationLevel, context: &Context) -> Self {
        Self { kafka, topic, consumer: None, isolation, fetch_bytes: None, patience: context.timeout() }
    }

    /// Reads this topic from now on.
    pub fn turn_to(&mut self, topic: Arc<str>) {
        if topic != self.topic {
            self.topic = topic;
            self.consumer = None;
        }
    }

    /// The offsets of the first `count` partitions. `None` for a partition whose leader does not answer.
    pub async fn logs(&self, count: usize) -> Result<Vec<Option<Range<i64>>>> {
        let partitions = Vec::from_iter((0..count as i32).map(|it| (self.topic.clone(), it)));
        let bounds = position::bounds(&self.kafka.admin(), &partitions).await?;
        Ok(bounds.into_iter().map(|it| it.map(|(start, end)| start..end)).collect())
    }

    /// Calls `each` with the records in `unread`, whose ranges must not be empty. Moves the start of each range past the records
    /// that it has read, even if it fails later. A partition also ends at an open transaction, if it reads only committed records.
    pub async fn read(
        &mut self,
        unread: &mut Unread,
        each: &mut dyn FnMut(Record) -> Result,
        interrupt: &Interrupt,
    ) -> Result {
        // A failure drops the consumer, and with it the assignment.
        let mut consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => self.new_consumer()?,
        };
        consumer.assign(
            unread.iter().map(|(at, it)| (self.topic.clone(), *at as i32, StartAt::Offset(it.start))),
        );
        let mut transfers = SlowTransfers::of(&self.kafka);
        let mut unfinished = unread.len();
        let mut idle = Duration::ZERO;
        while unfinished > 0 {
            if interrupt.has_arrived() {
                return Err(Failure::new(Exit::Interrupted, ""));
            }
            let Ok(event) = tokio::time::timeout(TICK, consumer.next_event()).await else {
                idle = if transfers.have_moved() { Duration::ZERO } else { idle + TICK };
                if let Some(error) = consumer.storage_error() {
                    return Err(error.into());
                } else if idle > self.patience {
                    return Err(Failure::new(Exit::Unreachable, "the records have not arrived in time"));
                }
                continue;
            };
            let (partition, next) = match event? {
                Event::Record(record) => {
                    let (partition, offset) = (record.partition(), record.offset());
                    if unread.get(&(partition as usize)).is_some_and(|it| it.contains(&offset)) {
                        each(record)?;
                    }
                    (partition, offset.saturating_add(1))
                }
                Event::EndOfPartition { partition, .. } => (partition, i64::MAX),
                Event::Retrying(error)
                    if matches!(error.kind(), ErrorKind::Auth | ErrorKind::UnknownTopic) =>
                {
                    return Err(error.into());
                }
                _ => continue,
            };
            idle = Duration::ZERO;
            if let Some(rest) = unread.get_mut(&(partition as usize)).filter(|it| it.start < it.end) {
                rest.start = next.min(rest.end);
                if rest.start == rest.end {
                    consumer.unassign([(&*self.topic, partition)]);
                    unfinished -= 1;
                }
            }
        }
        self.consumer = Some(consumer);
        Ok(())
    }

    fn new_consumer(&self) -> Result<Consumer> {
        let mut builder = self.kafka.consumer().isolation_level(self.isolation).fetch_max_wait(FETCH_WAIT);
        if let Some(bytes) = self.fetch_bytes {
            builder = builder.fetch_min_bytes(1).fetch_max_bytes(bytes);
        }
        Ok(builder.offset_reset(OffsetReset::Earliest).report_partition_ends(true).build()?)
    }
}
