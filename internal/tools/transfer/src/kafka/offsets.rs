//! The committed offsets in `__consumer_offsets`: `OffsetCommitKey` and `OffsetCommitValue`, versions 0 to 4.

use std::{collections::BTreeMap, path::Path};

use ottla_records::{LeaderEpoch, Offset, Outcome, ProducerId, Record, RecordBatch, TopicId};
use ottla_storage::OffsetRow;

use super::{
    fields::{Field, Fields, encode},
    log::records,
};
use crate::Result;

/// The name of the topic.
pub(crate) const TOPIC: &str = "__consumer_offsets";
/// Its number of partitions in an export, which is Kafka's default.
pub(crate) const PARTITIONS: usize = 50;

/// Commits by group, topic and partition.
type Commits = BTreeMap<(String, String, i32), Commit>;

/// A committed offset.
pub struct Commit {
    pub(crate) offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) metadata: String,
    /// Zero if Kafka has not recorded it.
    pub(crate) topic_id: TopicId,
    /// The offset of its own record. The later record counts, in whatever order transactions end.
    position: Offset,
}

/// The state of one partition of the topic.
#[derive(Default)]
pub struct Offsets {
    pub committed: Commits,
    pending: BTreeMap<ProducerId, Commits>,
}

impl Offsets {
    /// Applies the next batch of the log in `dir`.
    pub fn apply(&mut self, dir: &Path, batch: &RecordBatch) -> Result<()> {
        let header = batch.header();
        if !header.is_control() {
            let transaction = header.is_transactional().then_some(header.producer_id);
            return records(dir, batch, &mut |record| self.apply_record(record, transaction));
        }
        if let Some(outcome) = Outcome::of(header, batch.bytes()) {
            self.end_transaction(header.producer_id, outcome == Outcome::Commit);
        }
        Ok(())
    }

    /// A producer whose transaction has no marker.
    pub(crate) fn open_transaction(&self) -> Option<ProducerId> {
        self.pending.keys().next().copied()
    }

    pub(crate) fn end_transaction(&mut self, producer: ProducerId, is_committed: bool) {
        for (key, commit) in self.pending.remove(&producer).filter(|_| is_committed).unwrap_or_default() {
            if self.committed.get(&key).is_none_or(|old| old.position < commit.position) {
                self.committed.insert(key, commit);
            }
        }
    }

    fn apply_record(&mut self, record: &Record<'_>, transaction: Option<ProducerId>) -> Option<()> {
        let mut key = Fields(record.key?);
        // The other records describe groups and their members.
        if !matches!(key.i16()?, 0 | 1) {
            return Some(());
        }
        let key = (key.string()?, key.string()?, key.i32()?);
        if let Some(value) = record.value {
            let commits = transaction.map_or(&mut self.committed, |id| self.pending.entry(id).or_default());
            commits.insert(key, read_commit(&mut Fields(value), record.offset)?);
        } else {
            for commits in self.pending.values_mut().chain([&mut self.committed]) {
                commits.remove(&key);
            }
        }
        Some(())
    }
}

fn read_commit(fields: &mut Fields<'_>, position: Offset) -> Option<Commit> {
    let version = fields.i16().filter(|version| (0..=4).contains(version))?;
    let offset = Offset(fields.i64()?);
    let leader_epoch = LeaderEpoch(if version >= 3 { fields.i32()?.max(-1) } else { -1 });
    let metadata = if version >= 4 { fields.compact_string()? } else { fields.string()? };
    let _committed_at = fields.i64()?;
    let mut topic_id = TopicId::ZERO;
    if version >= 4 {
        fields.tagged(&mut |tag, mut field| {
            if tag == 0 {
                topic_id = TopicId(field.array()?);
            }
            Some(())
        })?;
    }
    Some(Commit { offset, leader_epoch, metadata, topic_id, position })
}

/// The key and the value of the record for an offset.
pub(crate) fn record(group: &str, row: &OffsetRow) -> (Vec<u8>, Vec<u8>) {
    use Field::{I16, I32, I64, String};
    let key = [I16(1), String(group), String(&row.topic_name), I32(row.key.partition.0)];
    let value =
        [I16(3), I64(row.offset.0), I32(row.leader_epoch.0), String(&row.metadata), I64(row.committed_at.0)];
    (encode(&key), encode(&value))
}

/// The partition in which Kafka looks for a group. It follows from Java's `String.hashCode`.
pub(crate) fn partition_of(group: &str) -> usize {
    let hash = group.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    hash.checked_abs().unwrap_or(0) as usize % PARTITIONS
}

#[cfg(test)]
mod tests {
    use super::partition_of;

    #[test]
    fn groups_are_placed_by_javas_hash() {
        // The hashes are 99,162,322, the least integer, and 1,772,899 from two surrogates.
        assert_eq!(["hello", "polygenelubricants", "😀"].map(partition_of), [22, 0, 49]);
    }
}
