//! The data that consumers of classic groups exchange: subscriptions and assignments. The protocol adapter
//! provides the functions that read and write its format.

use std::sync::Arc;

use bytes::Bytes;
use ottla_records::PartitionIndex;

use super::topics::Topics;
use crate::assignor::{Assignment, TopicPartition};

/// Partitions, by topic name.
pub type NamedPartitions = Vec<(Arc<str>, Vec<PartitionIndex>)>;

/// The metadata of a consumer that joins with the classic protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The topics it subscribes to.
    pub topics: Vec<Arc<str>>,
    pub rack: Option<Arc<str>>,
    /// The partitions it still owns.
    pub owned: NamedPartitions,
}

/// The functions that read and write this data.
#[derive(Clone, Copy, Debug)]
pub struct EmbeddedProtocol {
    /// Reads a member's metadata. `None` if it is invalid.
    pub subscription: fn(&[u8]) -> Option<Subscription>,
    /// Reads an assignment. `None` if it is invalid.
    pub read_assignment: fn(&[u8]) -> Option<NamedPartitions>,
    /// Writes an assignment for a member with the given metadata.
    pub write_assignment: fn(&[u8], NamedPartitions) -> Bytes,
}

impl EmbeddedProtocol {
    /// Reads the partitions of an assignment.
    pub(super) fn assigned(&self, assignment: &[u8], topics: &dyn Topics) -> Option<Assignment> {
        (self.read_assignment)(assignment).map(|named| identified(&named, topics))
    }

    /// Writes an assignment for a member with the given `metadata`. Partitions of deleted topics are left
    /// out.
    pub(super) fn assignment(&self, metadata: &[u8], assignment: &Assignment, topics: &dyn Topics) -> Bytes {
        let named =
            assignment.by_topic().filter_map(|(id, indexes)| Some((topics.name(id)?, indexes.collect())));
        (self.write_assignment)(metadata, named.collect())
    }
}

/// The partitions by topic id. Partitions that no longer exist are left out.
pub(super) fn identified(named: &NamedPartitions, topics: &dyn Topics) -> Assignment {
    let there = named.iter().filter_map(|(name, indexes)| Some((topics.topic(name)?, indexes)));
    let partitions = there.flat_map(|(topic, indexes)| {
        let is_there =
            move |index: &&PartitionIndex| u32::try_from(index.0).is_ok_and(|at| at < topic.partitions);
        indexes.iter().filter(is_there).map(move |index| TopicPartition::new(topic.id, *index))
    });
    partitions.collect()
}
