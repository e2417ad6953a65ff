//! Chooses the partitions that scheduled records get in their target.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_budget::as_own_holder;
use ottla_search::{KeyHash, KeyIndex, Placement};
use ottla_storage::{Destination, PENDING_RECORDS_MAX, PendingRecord, QueueChange, Route};
use tokio::sync::OwnedMutexGuard;

use super::{
    context::Delivery,
    copies::{STEP_BYTES, open},
};
use crate::{
    Topic,
    records::{CountedIndex, TopicKeys},
};

/// How long a step reads the target for the keys of its tombstones. Other schedules wait meanwhile.
const INDEX_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) enum Partitioner {
    /// All records get this partition.
    Kept(i32),
    /// A record goes where the target has its key.
    ByKey(Placement, Copies),
    /// The records get their partitions when the target exists.
    NoTarget,
}

/// The other partitions that a tombstone goes to.
pub(super) enum Copies {
    Nowhere,
    WithKey(OwnedMutexGuard<CountedIndex>),
    Everywhere,
}

impl Delivery {
    /// The target of a schedule, if each partition of the schedule leads to the same partition there.
    pub fn matching_target(&self, source: &Topic) -> Option<Arc<Topic>> {
        let name = source.settings.schedule_target.as_deref()?;
        let target = self.catalog.topics().named(name)?.clone();
        let is_equal = target.partitions.len() == source.partitions.len();
        (is_equal && source.given.schedule_keeps_partitions_in(true)).then_some(target)
    }

    /// Whether the records of a schedule get the partitions of their producers in this target.
    pub(super) fn keeps_partitions(&self, source: &str, target: &str) -> bool {
        let topics = self.catalog.topics();
        topics.named(source).is_some_and(|source| {
            let is_equal =
                topics.named(target).is_some_and(|it| it.partitions.len() == source.partitions.len());
            source.given.schedule_keeps_partitions_in(is_equal)
        })
    }

    /// Reads the target only as far as these records need. `partition` is the one that their producer has chosen, if that is known.
    pub(super) async fn partitioner(
        &self,
        keys: &TopicKeys,
        source: &Arc<str>,
        partition: Option<i32>,
        target: &Arc<str>,
        records: &[PendingRecord],
    ) -> Partitioner {
        if let Some(partition) = partition.filter(|_| self.keeps_partitions(source, target)) {
            return Partitioner::Kept(partition);
        }
        let Some(topic) = self.catalog.topics().named(target).cloned() else { return Partitioner::NoTarget };
        let has_keys = records.iter().any(|record| open(record, |it| it.key.is_some()) == Some(true));
        let hash = if has_keys { keys.hash(&topic, None).await } else { KeyHash::default() };
        let placement = Placement { hash, partitions: topic.partitions.len() };
        let is_tombstone =
            |record: &PendingRecord| open(record, |it| it.key.is_some() && it.value.is_none()) == Some(true);
        let destination = Destination::Unpartitioned { topic: target.clone() };
        let copies = if topic.settings.compaction.is_none()
            || placement.partitions == 1
            || !records.iter().any(is_tombstone)
        {
            Copies::Nowhere
        } else if self.may_read_target(&Route { source: source.clone(), destination }) {
            // The index keeps its memory after this step.
            let index = as_own_holder(keys.index(&topic, placement, INDEX_TIME_MAX)).await;
            index.map_or(Copies::Everywhere, Copies::WithKey)
        } else {
            // The list of waiting records would show where the target has a key.
            Copies::Everywhere
        };
        Partitioner::ByKey(placement, copies)
    }
}

impl Partitioner {
    /// The changes that store the first records, and the number of those records. It is less than all if the copies of tombstones
    /// fill a step.
    ///
    /// Records without a key take turns, and `turn` counts them. Offsets cannot serve for that, because markers and other records
    /// lie between them.
    pub(super) fn add(
        self,
        source: &Arc<str>,
        target: &Arc<str>,
        records: Vec<PendingRecord>,
        turn: &mut usize,
    ) -> (Vec<QueueChange>, usize) {
        let mut by_partition = BTreeMap::<Option<i32>, Vec<PendingRecord>>::new();
        let (mut added, mut copy_count, mut copy_bytes) = (0, 0, 0);
        for record in records {
            let (partition, copies) = self.choose(&record, turn);
            added += 1;
            copy_count += copies.len();
            copy_bytes += copies.len() * record.batch.len();
            for copy in copies {
                by_partition.entry(Some(copy as i32)).or_default().push(record.clone());
            }
            by_partition.entry(partition).or_default().push(record);
            if copy_count >= PENDING_RECORDS_MAX || copy_bytes >= STEP_BYTES {
                break;
            }
        }
        let add = |(partition, records)| {
            let destination = match partition {
                Some(partition) => Destination::Scheduled { topic: target.clone(), partition },
                None => Destination::Unpartitioned { topic: target.clone() },
            };
            QueueChange::Add(Route { source: source.clone(), destination }.to_row(), records)
        };
        (by_partition.into_iter().map(add).collect(), added)
    }

    /// The partition of a record, and those of its copies.
    fn choose(&self, record: &PendingRecord, turn: &mut usize) -> (Option<i32>, Vec<usize>) {
        let (placement, copies) = match self {
            Self::Kept(partition) => return (Some(*partition), Vec::new()),
            Self::ByKey(placement, copies) => (*placement, copies),
            Self::NoTarget => return (None, Vec::new()),
        };
        let by_key = open(record, |it| {
            let key = it.key?;
            let others = if it.value.is_none() { copies.of(key, placement) } else { Vec::new() };
            Some((placement.partition(key), others))
        });
        let (partition, others) = by_key.flatten().unwrap_or_else(|| {
            let partition = *turn % placement.partitions;
            *turn = turn.wrapping_add(1);
            (partition, Vec::new())
        });
        (Some(partition as i32), others)
    }
}

impl Copies {
    fn of(&self, key: &[u8], placement: Placement) -> Vec<usize> {
        match self {
            Self::Nowhere => Vec::new(),
            Self::WithKey(index) => index.keys.copies(key, placement),
            Self::Everywhere => KeyIndex::new(placement, 0).copies(key, placement),
        }
    }
}
