//! Transactions. This module runs the state machine of `ottla-coordinator`: it stores its changes and writes its markers.
//!
//! | module | contents |
//! |---|---|
//! | `table` | the transactional ids in memory, and their recovery |
//! | `lock` | [`TransactionLock`], and the steps of a change |
//! | `requests` | the requests of producers |
//! | `batches` | admits the batches of a transaction |
//! | `inherited` | the signs that a snapshot lacks a part of a transaction |
//! | `admin` | the requests of operators |
//! | `import` | the ids of another cluster |
//! | `open` | the open transactions of partitions, and the ids that they belong to |
//! | `upkeep` | time-outs, missing markers and expired ids |
//! | `cluster` | the steps that differ when other brokers lead the partitions |
//! | `joins` | in a cluster, adds the partitions of producers that do not add them in advance |
//! | `producer_ids` | gives out producer ids, also to producers without transactions |
//! | `rows` | records as rows of the store, and back |
//!
//! Invariants:
//! - Each request holds the lock of its id. A batch is appended under that lock, and a decision waits until all batches are
//!   durable. So no batch follows the marker of its transaction.
//! - A change runs in a task of its own, so a closed connection does not interrupt it.
//! - Ids with an unfinished transaction are in memory. Others may exist only as rows.

mod admin;
mod batches;
mod cluster;
mod import;
mod inherited;
mod joins;
mod lock;
mod open;
mod producer_ids;
mod requests;
mod rows;
mod table;
mod upkeep;

use std::{sync::Arc, time::Duration};

use ottla_budget::RAISE_BUDGET;
use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Now, Refusal},
};
use ottla_records::PartitionIndex;
use ottla_storage::{AppendError, Clock, StateStoreError};
use thiserror::Error;

pub(crate) use self::joins::JOIN_CALL;
pub use self::{
    admin::TransactionOverview,
    batches::BatchesError,
    import::imported_row,
    lock::TransactionLock,
    open::OpenInPartition,
    requests::TransactionalOffsets,
    table::{TransactionMetrics, Transactions},
};
use crate::{Topic, groups::GroupError, metadata::internal_topics::OFFSETS_TOPIC};

/// Stands for the offsets of all groups among the partitions of a transaction. It gets no markers.
pub const OFFSETS_PARTITION: TopicPartition = TopicPartition::new(OFFSETS_TOPIC, PartitionIndex(0));

/// The reasons why a request about a transaction fails.
#[derive(Clone, Debug, Error)]
pub enum TransactionError {
    /// The state of the transactional id does not allow it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the transactional id is empty")]
    EmptyId,
    /// The time-out is not between 1 ms and this maximum.
    #[error("transaction.timeout.ms must be between 1 and {}, the broker's transaction.max.timeout.ms", .0.as_millis())]
    Timeout(Duration),
    #[error("the regular expression is invalid: {0}")]
    Pattern(Arc<str>),
    /// The request can succeed when other transactions have ended.
    #[error("open transactions have reached their memory limit (a sixteenth of memory.budget)")]
    NoMemory,
    /// The transaction would have more partitions than this.
    #[error("a transaction may have at most {0} partitions; for more, {RAISE_BUDGET}")]
    TooLarge(usize),
    /// The group refuses the offsets.
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
    /// An operator's marker was not written.
    #[error(transparent)]
    Marker(#[from] AppendError),
    /// Another broker coordinates the id, or none does at the moment.
    #[error("this broker does not coordinate the transactional id")]
    Moved,
    #[error("the broker is stopping")]
    Stopping,
}

/// A partition as transactions name it.
pub fn partition_of(topic: &Topic, index: i32) -> TopicPartition {
    TopicPartition::new(topic.id, PartitionIndex(index))
}

fn now(clock: &dyn Clock) -> Now {
    Now { wall: clock.wall(), monotonic: clock.monotonic() }
}
