//! The state of a transactional id.

use std::collections::{BTreeMap, BTreeSet};

use crate::groups::{Committed, PartitionId};

/// A producer id and its epoch.
pub(crate) type Producer = (i64, i16);

/// A transactional id, and its open transaction.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) producer: Producer,
    /// The producer that has asked for the current epoch. It may repeat that request.
    pub(crate) previous: Option<Producer>,
    /// Whether the last transaction of this epoch was committed.
    pub(crate) outcome: Option<bool>,
    pub(crate) partitions: BTreeSet<PartitionId>,
    /// The pending offsets of each group.
    pub(crate) offsets: BTreeMap<String, BTreeMap<PartitionId, Committed>>,
}

impl Transaction {
    pub(crate) fn is_open(&self) -> bool {
        !self.partitions.is_empty() || !self.offsets.is_empty()
    }

    /// Whether a request to end the transaction is valid. It can be a repetition.
    pub(crate) fn can_end(&self, commit: bool) -> bool {
        self.is_open() || self.outcome == Some(commit)
    }
}
