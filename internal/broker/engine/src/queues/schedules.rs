//! Schedules. The leader reads the committed records of a topic with `schedule.target`. One commit puts their copies into lanes and
//! moves its position, which is the row of the empty group. Retention and compaction stop at that position.

use std::{ops::Range, sync::Arc, time::Duration};

use ottla_lean::{LeanSort, SortedMap};
use ottla_records::{Offset, Record, TimestampMs, convert::ConvertError};
use ottla_storage::{Log, QueueChange, ShareKey, ShareRow, conditions::Case};
use tokio::time::sleep;

use super::{QueueError, copies, due_time, health::Oversized, rows, targets::Sorter};
use crate::{Broker, BrokerHandle, Topic, failures::SKIPPED_RECORDS, ownership::ShardWatch, read::Isolation};

/// The wait after a failure, and the least time between two looks at all topics while none has a schedule.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_millis(50);
/// The broker reports an oversized batch for this long after its last attempt to read it.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
const READING: &str = "reading scheduled records";

/// A partition with scheduled records that this broker leads.
struct Source {
    topic: Arc<Topic>,
    partition: i32,
    target: Arc<str>,
}

impl BrokerHandle {
    /// Never returns.
    pub(super) async fn read_schedules(&self) {
        let broker = &self.broker;
        let (mut topics, mut shards, mut positions) =
            (broker.topic_changes(), ShardWatch::new(broker.ownership()), SortedMap::new());
        loop {
            let sources = sources(broker);
            positions.retain(|key, _| sources.binary_search_by_key(&key, |it| &it.0).is_ok());
            if sources.is_empty() {
                sleep(IDLE_INTERVAL).await;
            }
            let watch = self.watch(sources.iter().map(|(_, it)| it.log()));
            let mut paused = SortedMap::new();
            loop {
                let mut has_more = false;
                paused.retain(|_, until| *until > broker.clock().monotonic());
                for (key, source) in &sources {
                    if paused.contains_key(key) {
                        continue;
                    }
                    match source.step(broker, key, positions.remove(key)).await {
                        Ok(position) => {
                            has_more |= position.start < source.log().bounds().last_stable;
                            positions.insert(key.clone(), position);
                        }
                        Err(error) => {
                            // These two have their own conditions.
                            if !matches!(error, QueueError::LanesFull | QueueError::NoMemory) {
                                broker.failed_in(&source.log().name(), READING, &error);
                            }
                            paused.insert(key, broker.clock().monotonic() + PAUSE);
                        }
                    }
                }
                let pause = has_more.then_some(Duration::ZERO).or((!paused.is_empty()).then_some(PAUSE));
                tokio::select! {
                    biased;
                    _ = topics.changed() => break,
                    () = shards.changed() => break,
                    _ = watch.advanced() => {}
                    () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                }
            }
        }
    }
}

/// Sorted by their keys.
fn sources(broker: &Broker) -> Vec<(ShareKey, Source)> {
    let mut sources = Vec::new();
    for topic in broker.topics().all() {
        let Some(target) = &topic.settings.schedule_target else { continue };
        for (partition, _) in (0..).zip(&topic.partitions).filter(|(_, log)| broker.leads(log)) {
            let key = ShareKey { group: Arc::default(), partition: topic.offset_key(partition) };
            sources.push((key, Source { topic: topic.clone(), partition, target: target.clone() }));
        }
    }
    sources.lean_sort_by(|one, other| one.0.cmp(&other.0));
    sources
}

impl Source {
    fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.partition as usize]
    }

    /// Copies the next records. Returns the new position.
    async fn step(
        &self,
        broker: &Broker,
        key: &ShareKey,
        known: Option<ShareRow>,
    ) -> Result<ShareRow, QueueError> {
        let (store, log) = (broker.storage().groups(), self.log());
        let mut row = match known {
            Some(row) => row,
            None => {
                let new =
                    rows::start_at(key.clone(), Offset(0), self.topic.partitions.len(), &**broker.random());
                store.claim_share(key.clone(), new.version, Some(new)).await?.ok_or(QueueError::NoGroup)?
            }
        };
        let bounds = log.bounds();
        // A repair may have cut the log. The records that come next must not count as copied.
        let is_ahead = (0..row.start.0).contains(&bounds.high_watermark.0);
        let mut sorter = Sorter::new(broker, &self.topic.name, &self.target);
        if is_ahead {
            row.start = bounds.high_watermark;
        } else {
            log.release_before(row.start);
            if row.start >= bounds.last_stable {
                return Ok(row);
            }
            row.start = Offset(self.copy(broker, row.start.0..bounds.last_stable.0, &mut sorter).await?);
        }
        row.version += 1;
        store
            .change_queues([QueueChange::Advance(row.clone())].into_iter().chain(sorter.changes()).collect())
            .await?;
        log.release_before(row.start);
        broker.waiting.changed.notify_one();
        Ok(row)
    }

    /// Returns the offset at which to go on.
    async fn copy(
        &self,
        broker: &Broker,
        offsets: Range<i64>,
        sorter: &mut Sorter,
    ) -> Result<i64, QueueError> {
        if broker.waiting.is_full() {
            return Err(QueueError::LanesFull);
        }
        let add = |record: &Record<'_>| {
            let forward = copies::renewed(record, self.due(broker, record), copies::forward);
            sorter.add(record.key, record.offset.0 + i64::from(self.partition), forward);
        };
        let reached = copies::read(broker, self.log(), offsets.clone(), Isolation::Committed, add).await?;
        // Producers cannot write such batches to a topic with a schedule, but the topic may have had them before.
        match reached.undecodable.filter(|_| reached.end == offsets.start) {
            None => Ok(reached.end),
            Some((end, ConvertError::Memory)) => {
                let batch = Oversized::Batch { partition: self.partition, end };
                broker.note_oversized(&self.topic.name, batch, REPORT_LIFETIME);
                Err(QueueError::NoMemory)
            }
            Some((end, error)) => {
                let why = format!("the schedule has skipped the invalid batch before offset {end}: {error}");
                broker.conditions().raise(&SKIPPED_RECORDS, Case::of_log(&self.log().name(), &why));
                Ok(end)
            }
        }
    }

    /// Without a valid header, a record is due at once. Only a record from before the schedule can have an invalid one.
    fn due(&self, broker: &Broker, record: &Record<'_>) -> TimestampMs {
        let time = due_time(record).unwrap_or_else(|error| {
            let why = format!("offset {} of {} is due at once: {error}", record.offset, self.log().name());
            // No condition: the record is delivered, and newer ones with this mistake are refused.
            broker.notices().failed("scheduling a record", &why);
            None
        });
        time.unwrap_or_else(|| broker.clock().wall())
    }
}
