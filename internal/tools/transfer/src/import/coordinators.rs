//! The state of Kafka's coordinators: committed offsets, transactional ids and share groups.

use std::{cell::OnceCell, collections::BTreeSet};

use ottla_records::{PartitionIndex, ProducerId};
use ottla_storage::{OffsetKey, OffsetRow};
use ottla_storage_tools::offline::GroupOffsets;

use super::cluster::Cluster;
use crate::{
    Result, TransferError, counted,
    kafka::{
        SHARE_STATE_TOPIC,
        log::{Event, records},
        offsets::{self, Offsets},
        share_state::SharePartitions,
        transactions::{self, TransactionalIds},
    },
};

/// Reads the internal topics of a cluster.
pub(super) struct Coordinators<'a> {
    cluster: &'a Cluster<'a>,
    ids: OnceCell<TransactionalIds>,
}

impl<'a> Coordinators<'a> {
    pub(super) fn new(cluster: &'a Cluster<'a>) -> Self {
        Self { cluster, ids: OnceCell::new() }
    }

    /// Whether Kafka has decided to commit the open transaction of this producer.
    pub(super) fn is_committed(&self, producer: ProducerId) -> Result<bool> {
        Ok(self.transactional_ids()?.is_committing(producer))
    }

    pub(super) fn transactional_ids(&self) -> Result<&TransactionalIds> {
        if let Some(ids) = self.ids.get() {
            return Ok(ids);
        }
        let mut ids = TransactionalIds::default();
        for log in self.cluster.logs(transactions::TOPIC)?.iter().flatten() {
            log.read(&mut |event| match event {
                Event::Batch(batch) => records(&log.dir, batch, &mut |record| ids.apply(record)),
                other => self.cluster.report(other),
            })?;
        }
        Ok(self.ids.get_or_init(|| ids))
    }

    /// Fails if share groups read the wanted topics, unless the user accepts that they stay behind.
    pub(super) fn lose_share_groups(&self) -> Result<()> {
        let Cluster { job, metadata, .. } = self.cluster;
        let mut shares = SharePartitions::default();
        for log in self.cluster.logs(SHARE_STATE_TOPIC)?.iter().flatten() {
            let read = log.read(&mut |event| match event {
                Event::Batch(batch) => records(&log.dir, batch, &mut |record| shares.apply(record)),
                other => self.cluster.report(other),
            });
            match read {
                Err(error @ TransferError::Invalid { .. }) => self.cluster.lose(error.to_string())?,
                read => read?,
            }
        }
        let wanted =
            shares.0.iter().filter(|it| metadata.topics.get(&it.1).is_some_and(|it| job.wants(&it.name)));
        let groups = BTreeSet::from_iter(wanted.map(|it| &it.0));
        let Some(first) = groups.iter().next() else { return Ok(()) };
        self.cluster.lose(format!(
            "the import cannot copy {}, such as {first:?}. A share group skips its waiting jobs unless you set its offsets \
             before its members start, so save them and its settings while Kafka runs",
            counted(groups.len(), "share group")
        ))
    }

    /// The committed offsets of the wanted topics.
    pub(super) fn offsets(&self) -> Result<GroupOffsets> {
        let Cluster { job, ids, .. } = self.cluster;
        let mut groups = GroupOffsets::new();
        for log in self.cluster.logs(offsets::TOPIC)?.iter().flatten() {
            let mut offsets = Offsets::default();
            log.read(&mut |event| match event {
                Event::Batch(batch) => offsets.apply(&log.dir, batch),
                other => self.cluster.report(other),
            })?;
            while let Some(producer) = offsets.open_transaction() {
                offsets.end_transaction(producer, self.is_committed(producer)?);
            }
            for ((group, name, index), commit) in offsets.committed {
                if let Some(&topic) = ids.get(&name)
                    && job.wants(&name)
                    && (commit.topic_id.is_zero() || commit.topic_id == topic)
                {
                    groups.entry(group).or_default().push(OffsetRow {
                        key: OffsetKey { topic, partition: PartitionIndex(index) },
                        topic_name: name.into(),
                        offset: commit.offset,
                        leader_epoch: commit.leader_epoch,
                        metadata: commit.metadata,
                        committed_at: job.now,
                        expires_at: None,
                    });
                }
            }
        }
        Ok(groups)
    }
}
