//! Chooses the lanes of scheduled records, and moves or deletes the records when their target appears, changes or goes.

use std::{collections::BTreeMap, error::Error, sync::Arc};

use ottla_records::{RecordBatch, TimestampMs};
use ottla_storage::{Forward, Lane, QueueChange};

use super::copies::STEP_BYTES;
use crate::{Broker, Topic, partition_for};

/// The partition of the lane for a target that does not exist yet.
pub(super) const UNDECIDED: i32 = -1;

/// Sorts records into the lanes of a target.
pub(super) struct Sorter {
    target: Arc<str>,
    partitions: Option<usize>,
    lanes: BTreeMap<i32, Vec<Forward>>,
}

impl Sorter {
    pub(super) fn new(broker: &Broker, target: &Arc<str>) -> Self {
        let partitions = broker.topics().named(target).map(|it| it.partitions.len());
        Self { target: target.clone(), partitions, lanes: BTreeMap::new() }
    }

    /// `number` spreads the records without a key over the partitions.
    pub(super) fn add(&mut self, key: Option<&[u8]>, number: i64, forward: Forward) {
        let choose = |count| key.map_or(number as usize % count, |key| partition_for(key, count)) as i32;
        self.lanes.entry(self.partitions.map_or(UNDECIDED, choose)).or_default().push(forward);
    }

    pub(super) fn changes(self) -> impl Iterator<Item = QueueChange> {
        self.lanes.into_iter().map(move |(partition, forwards)| {
            QueueChange::Add(
                Lane { topic: self.target.clone(), partition, has_dead_letters: false },
                forwards,
            )
        })
    }
}

impl Broker {
    /// After a schedule has changed its target, the new one gets the records that the old one cannot take.
    pub(crate) async fn follow_new_target(&self, before: &Topic) {
        let new = self.topics().with_id(before.id).and_then(|it| it.settings.schedule_target.clone());
        if let Some((old, new)) = before.settings.schedule_target.as_ref().zip(new) {
            self.empty_abandoned_lanes(
                &|lane| lane.topic == *old && self.target_of(lane).is_err(),
                Some(&new),
            )
            .await;
        }
    }

    /// Deletes the scheduled records that have lost both their target and all its sources with these topics.
    pub(crate) async fn delete_scheduled_records(&self, deleted: &[Arc<Topic>]) {
        let is_lost = |Lane { topic, .. }: &Lane| {
            self.topics().named(topic).is_none()
                && deleted
                    .iter()
                    .any(|it| it.name == *topic || it.settings.schedule_target.as_ref() == Some(topic))
        };
        self.empty_abandoned_lanes(&is_lost, None).await;
    }

    /// Empties the chosen lanes of scheduled records, unless a schedule still names their topic. After a failure they stay.
    async fn empty_abandoned_lanes(&self, is_chosen: &(dyn Fn(&Lane) -> bool + Sync), to: Option<&Arc<str>>) {
        let is_named =
            |name| self.topics().all().any(|it| it.settings.schedule_target.as_ref() == Some(&name));
        let emptied = async {
            for lane in self.storage().groups().lanes().await?.into_iter().map(|it| it.lane) {
                if !lane.has_dead_letters && is_chosen(&lane) && !is_named(lane.topic.clone()) {
                    while self.move_some(&lane, to).await? {}
                }
            }
            Ok::<_, Box<dyn Error + Send + Sync>>(())
        };
        if let Err(error) = emptied.await {
            self.notices().failed("moving or deleting scheduled records", &error);
        }
        self.queues.lanes_changed.notify_one();
    }

    /// Moves the first records of a lane to the lanes of a topic. Without a topic, it deletes them. Returns whether there were any.
    pub(super) async fn move_some(
        &self,
        lane: &Lane,
        to: Option<&Arc<str>>,
    ) -> Result<bool, Box<dyn Error + Send + Sync>> {
        // SQLite reuses the numbers of deleted records, so nobody else may be about to delete the same ones.
        let _turn = self.queues.forwarding.acquire().await.map_err(|_| "the broker is stopping")?;
        let store = self.storage().groups();
        let forwards = store.forwards(lane, TimestampMs(i64::MAX), STEP_BYTES).await?;
        if forwards.is_empty() {
            return Ok(false);
        }
        let mut changes = vec![QueueChange::Remove(lane.clone(), forwards.iter().map(|it| it.0).collect())];
        if let Some(mut sorter) = to.map(|to| Sorter::new(self, to)) {
            for (number, forward) in forwards {
                let batch = RecordBatch::parse(forward.batch.clone())?;
                let record = batch.records()?.next().transpose()?;
                sorter.add(record.and_then(|it| it.key), number, forward);
            }
            changes.extend(sorter.changes());
        }
        store.change_queues(changes).await?;
        Ok(true)
    }
}
