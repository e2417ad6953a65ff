//! Chooses the partitions that scheduled records get in their target.

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage::{Destination, PendingRecord, QueueChange, Route};

use super::context::Delivery;
use crate::partition_for;

#[derive(Clone, Copy)]
pub(super) enum Partitioner {
    /// All records get this partition.
    Kept(i32),
    /// The target has this many partitions.
    ByKey(usize),
    /// The records get their partitions when the target exists.
    NoTarget,
}

impl Delivery {
    /// Whether the records of a schedule get the partitions of their producers in this target.
    pub(super) fn keeps_partitions(&self, source: &str, target: &str) -> bool {
        let topics = self.catalog.topics();
        topics.named(source).is_some_and(|source| {
            let is_equal =
                topics.named(target).is_some_and(|it| it.partitions.len() == source.partitions.len());
            source.given.schedule_keeps_partitions_in(is_equal)
        })
    }

    /// `partition` is the one that the producer of the records has chosen, if that is known.
    pub(super) fn partitioner(&self, source: &str, partition: Option<i32>, target: &str) -> Partitioner {
        let kept = partition.filter(|_| self.keeps_partitions(source, target));
        match (kept, self.catalog.topics().named(target)) {
            (Some(partition), _) => Partitioner::Kept(partition),
            (None, Some(target)) => Partitioner::ByKey(target.partitions.len()),
            (None, None) => Partitioner::NoTarget,
        }
    }
}

impl Partitioner {
    /// `None` if the record needs no particular partition.
    pub(super) fn choose(self, key: Option<&[u8]>) -> Option<i32> {
        match self {
            Self::Kept(partition) => Some(partition),
            Self::ByKey(count) => key.map(|key| partition_for(key, count) as i32),
            Self::NoTarget => None,
        }
    }

    /// The changes that store records, each of which comes with the result of [`choose`](Self::choose). Records without a
    /// partition take turns, and `turn` counts them. Offsets cannot serve for that, because markers and other records lie between them.
    pub(super) fn add(
        self,
        source: &Arc<str>,
        target: &Arc<str>,
        records: Vec<(Option<i32>, PendingRecord)>,
        turn: &mut usize,
    ) -> Vec<QueueChange> {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for (mut partition, record) in records {
            if let (None, Self::ByKey(count)) = (partition, self) {
                partition = Some((*turn % count) as i32);
                *turn = turn.wrapping_add(1);
            }
            by_partition.entry(partition).or_default().push(record);
        }
        let add = |(partition, records)| {
            let destination = match partition {
                Some(partition) => Destination::Scheduled { topic: target.clone(), partition },
                None => Destination::Unpartitioned { topic: target.clone() },
            };
            QueueChange::Add(Route { source: source.clone(), destination }.to_row(), records)
        };
        by_partition.into_iter().map(add).collect()
    }
}
