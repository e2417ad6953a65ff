//! Chooses the lanes of records, and moves those that are in a wrong one.
//!
//! Records whose topic cannot take them follow the topic that their source names now. Only the deletion of a topic cancels any.

use std::{error::Error, sync::Arc};

use ottla_lean::SortedMap;
use ottla_records::{RecordBatch, TimestampMs};
use ottla_storage::{Forward, Lane, QueueChange};

use super::copies::STEP_BYTES;
use crate::{
    Broker, partition_for,
    waiting::{UNDECIDED, undecided},
};

/// Sorts scheduled records into the lanes of a target.
pub(super) struct Sorter {
    undecided: Lane,
    partitions: Option<usize>,
    lanes: SortedMap<i32, Vec<Forward>>,
}

impl Sorter {
    pub(super) fn new(broker: &Broker, source: &Arc<str>, target: &Arc<str>) -> Self {
        let partitions = broker.topics().named(target).map(|it| it.partitions.len());
        Self { undecided: undecided(source.clone(), target.clone()), partitions, lanes: SortedMap::new() }
    }

    /// `number` spreads the records without a key over the partitions.
    pub(super) fn add(&mut self, key: Option<&[u8]>, number: i64, forward: Forward) {
        let choose = |count| key.map_or(number as usize % count, |key| partition_for(key, count)) as i32;
        self.lanes.entry(self.partitions.map_or(UNDECIDED, choose)).or_default().push(forward);
    }

    pub(super) fn changes(self) -> impl Iterator<Item = QueueChange> {
        self.lanes.into_iter().map(move |(partition, forwards)| {
            QueueChange::Add(Lane { partition, ..self.undecided.clone() }, forwards)
        })
    }
}

impl Broker {
    /// The topic to whose lanes the records must move. `None` if they are in the right lane.
    pub(super) fn moves_to(&self, lane: &Lane) -> Option<Arc<str>> {
        match self.target_of(lane) {
            Ok(_) => (lane.partition == UNDECIDED).then(|| lane.topic.clone()),
            Err(_) => self.waiting.named_by_source(lane).filter(|it| *it != lane.topic),
        }
    }

    /// Moves the first records of a wrong lane, or deletes those of a cancelled one.
    pub(super) async fn move_some(self: &Arc<Self>, lane: &Lane) -> Result<(), Box<dyn Error>> {
        let store = self.storage().groups();
        let forwards = store.forwards(lane, TimestampMs(i64::MAX), STEP_BYTES).await?;
        if forwards.is_empty() {
            return Err("their lane is empty".into());
        }
        // The broker that has added them may know newer topics and settings.
        self.catch_up().await?;
        let mut changes = vec![QueueChange::Take(lane.clone(), forwards.iter().map(|it| it.0).collect())];
        match self.moves_to(lane) {
            _ if lane.is_cancelled() => {}
            None => return Ok(()),
            Some(topic) if lane.has_dead_letters => {
                let letters = forwards.into_iter().map(|it| it.1).collect();
                changes.push(QueueChange::Add(Lane { topic, ..lane.clone() }, letters));
            }
            Some(topic) => {
                let mut sorter = Sorter::new(self, &lane.source, &topic);
                for (number, forward) in forwards {
                    let batch = RecordBatch::parse(forward.batch.clone())?;
                    let record = batch.records()?.next().transpose()?;
                    sorter.add(record.and_then(|it| it.key), number, forward);
                }
                changes.extend(sorter.changes());
            }
        }
        Ok(store.change_queues(changes).await?)
    }
}
