//! Schedules. The leader reads the committed records of a topic with `schedule.target`. One commit puts their copies into lanes and
//! moves its position, which is the row of the empty group.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_records::{Offset, Record, TimestampMs};
use ottla_storage::{Lane, QueueChange, ShareKey, ShareRow};
use tokio::time::sleep;

use super::{QueueError, copies, rows};
use crate::{Broker, BrokerHandle, Topic, cluster::ShardWatch, partition_for, read::Isolation};

/// The header with the due time of a record, in milliseconds since 1970.
pub const DELIVER_AT: &str = "deliver-at";
/// The wait after a failure, and the least time between two looks at all topics while none has a schedule.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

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
            (broker.topic_changes(), ShardWatch::new(broker), BTreeMap::new());
        loop {
            let sources = sources(broker);
            positions.retain(|key, _| sources.binary_search_by_key(&key, |it| &it.0).is_ok());
            if sources.is_empty() {
                sleep(IDLE_INTERVAL).await;
            }
            let watch = self.watch(sources.iter().map(|(_, it)| &it.topic.partitions[it.partition as usize]));
            loop {
                let mut pause = None;
                for (key, source) in &sources {
                    match source.step(broker, key, positions.remove(key)).await {
                        Ok((position, has_more)) => {
                            positions.insert(key.clone(), position);
                            pause = pause.or(has_more.then_some(Duration::ZERO));
                        }
                        Err(error) => {
                            broker.notices().failed("reading scheduled records", &error);
                            pause = Some(PAUSE);
                        }
                    }
                }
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
    sources.sort_by(|one, other| one.0.cmp(&other.0));
    sources
}

impl Source {
    /// Copies the next records. Returns the new position, and whether there are more.
    async fn step(
        &self,
        broker: &Broker,
        key: &ShareKey,
        known: Option<ShareRow>,
    ) -> Result<(ShareRow, bool), QueueError> {
        let (store, log) = (broker.storage().groups(), &self.topic.partitions[self.partition as usize]);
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
        if row.start >= bounds.last_stable && !is_ahead {
            return Ok((row, false));
        }
        let partitions = broker.topics().named(&self.target).map(|it| it.partitions.len());
        let mut lanes = BTreeMap::<i32, Vec<_>>::new();
        let add = |record: &Record<'_>| {
            let partition = record
                .key
                .zip(partitions)
                .map_or(self.partition, |(key, count)| partition_for(key, count) as i32);
            lanes.entry(partition).or_default().push(copies::renewed(
                record,
                self.due(broker, record),
                copies::forward,
            ));
        };
        row.start = match is_ahead {
            true => bounds.high_watermark,
            false => Offset(
                copies::read(broker, log, row.start.0..bounds.last_stable.0, Isolation::Committed, add)
                    .await?,
            ),
        };
        row.version += 1;
        let lane = |partition| Lane { topic: self.target.clone(), partition, has_dead_letters: false };
        let added =
            lanes.into_iter().map(|(partition, forwards)| QueueChange::Add(lane(partition), forwards));
        store.change_queues([QueueChange::Advance(row.clone())].into_iter().chain(added).collect()).await?;
        broker.queues.lanes_changed.notify_one();
        let has_more = row.start < bounds.last_stable;
        Ok((row, has_more))
    }

    /// The header is a decimal number or eight big-endian bytes. Without one, a record is due at once.
    fn due(&self, broker: &Broker, record: &Record<'_>) -> TimestampMs {
        let header = record.headers.clone().filter(|it| it.key == DELIVER_AT.as_bytes()).last();
        let Some(bytes) = header.and_then(|it| it.value) else { return broker.clock().wall() };
        let decimal =
            str::from_utf8(bytes).ok().and_then(|it| it.trim().trim_matches('"').parse::<f64>().ok());
        let binary = || bytes.strip_prefix(&[0]).and(bytes.try_into().ok()).map(i64::from_be_bytes);
        let time = decimal.filter(|it| it.is_finite()).map(|it| it as i64).or_else(binary);
        // Smaller numbers lie before 1974, and are probably seconds.
        time.filter(|it| *it == 0 || *it > 100_000_000_000).map(TimestampMs).unwrap_or_else(|| {
            let why = format!("{DELIVER_AT} at offset {} of {} is not in milliseconds since 1970, so the record is due at once", record.offset, self.topic.name);
            broker.notices().failed("scheduling a record", &why);
            broker.clock().wall()
        })
    }
}
