//! How far a share group has come. Any broker can tell, because the leaders note the ends of their logs in the rows.

use std::{sync::Arc, time::Duration};

use ottla_lean::{SortedMap, boxed};
use ottla_records::{Offset, TimestampMs, TopicId};
use ottla_storage::{OffsetKey, QueueChange, ShareRow, StateStoreError};
use tokio::time::sleep;

use super::table::Queues;
use crate::{Controller, Topic, share_rows};

/// How often a broker of a cluster notes its logs, and after how many such rounds it looks for new groups and deleted topics.
const NOTE_INTERVAL: Duration = Duration::from_secs(1);
const ROUNDS: usize = 5;

/// A share group in one partition.
#[derive(Clone, Debug)]
pub struct Progress {
    pub topic: Arc<Topic>,
    pub partition: i32,
    /// All records before this offset are finished.
    pub start: Offset,
    /// The number of offsets that are not finished. `None` until the leader has noted its log.
    pub lag: Option<i64>,
    /// How many of them members hold. `None` if another broker leads the partition.
    pub in_flight: Option<i64>,
    /// Since when the group has read the partition without a reset, by the clock of a broker.
    pub since: Option<TimestampMs>,
}

impl Queues {
    /// The partitions that a share group has begun, sorted by the ids of their topics.
    #[boxed]
    pub async fn progress(&self, group: &str) -> Result<Vec<Progress>, StateStoreError> {
        // The empty name belongs to schedules.
        let rows = if group.is_empty() {
            Vec::new()
        } else {
            self.context.env.storage.groups().shares(group, None).await?
        };
        Ok(rows.iter().filter_map(|row| self.progress_of(row)).collect())
    }

    fn progress_of(&self, row: &ShareRow) -> Option<Progress> {
        let (topic, partition) = (
            self.context.catalog.topics().with_id(row.key.partition.topic)?.clone(),
            row.key.partition.partition.0,
        );
        let log = topic.partition(partition)?;
        let bounds = log.bounds();
        let is_led = bounds.high_watermark.0 >= 0 && self.context.env.ownership.leads(log);
        let (first, end) = if is_led { (bounds.log_start, bounds.high_watermark) } else { row.log };
        let queue = self.table.lock().get(&row.key).cloned();
        let held = queue.and_then(|queue| queue.with(|it| it.window.held()).ok());
        // Where retention has passed the start, it is not known which of the finished records are gone.
        let unfinished = (end.0 - row.start.0 - row.finished).min(end.0 - first.0);
        let lag = (end.0 >= 0).then_some(unfinished.max(0));
        Some(Progress {
            topic,
            partition,
            start: row.start.max(first),
            lag,
            since: share_rows::origin_of(row).map(|it| it.time).filter(|it| *it != TimestampMs::NONE),
            in_flight: is_led.then(|| held.unwrap_or(0)),
        })
    }

    /// Deletes the rows of deleted topics. In a cluster, it also notes how the logs grow. Never returns.
    pub(crate) async fn follow_shared_topics(&self, controller: &Arc<Controller>) {
        let (mut changes, mut noted) = (self.context.catalog.topic_changes(), SortedMap::new());
        let is_alone = self.context.env.ownership.owns_all_shards();
        loop {
            let topics = self.shared_topics(controller).await.unwrap_or_default();
            for _ in 0..ROUNDS {
                sleep(NOTE_INTERVAL).await;
                if !is_alone {
                    self.note_logs(&topics, &mut noted).await;
                }
            }
            noted.clear();
            if is_alone {
                let _ = changes.changed().await;
            }
        }
    }

    async fn shared_topics(&self, controller: &Arc<Controller>) -> Result<Vec<TopicId>, StateStoreError> {
        let store = self.context.env.storage.groups();
        let found = store.shared_topics().await?;
        let gone = || {
            Vec::from_iter(found.iter().filter(|id| self.context.catalog.topics().with_id(**id).is_none()))
        };
        if !gone().is_empty() {
            // A topic exists before it has rows. So if it is still missing after this, it has been deleted.
            controller.catch_up().await?;
            let forget = |id: &TopicId| QueueChange::Forget { group: None, topic: Some(*id) };
            store.change_queues(gone().into_iter().map(forget).collect()).await?;
        }
        Ok(found)
    }

    async fn note_logs(&self, ids: &[TopicId], noted: &mut SortedMap<OffsetKey, (Offset, Offset)>) {
        let (topics, mut changes) = (self.context.catalog.topics(), Vec::new());
        for topic in ids.iter().filter_map(|id| topics.with_id(*id)) {
            for (index, log) in
                (0..).zip(&topic.partitions).filter(|(_, log)| self.context.env.ownership.leads(log))
            {
                let bounds = log.bounds();
                let (at, log) = (topic.offset_key(index), (bounds.log_start, bounds.high_watermark));
                if log.1.0 >= 0 && noted.insert(at, log) != Some(log) {
                    changes.push(QueueChange::NoteLog(at, log));
                }
            }
        }
        if !changes.is_empty() && self.context.env.storage.groups().change_queues(changes).await.is_err() {
            noted.clear();
        }
    }
}
