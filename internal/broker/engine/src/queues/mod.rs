//! Queues: the records of share groups in the partitions that this broker leads.
//!
//! | module | contents |
//! |---|---|
//! | `table` | [`Queues`]: the open queues, and the timer that ends their locks |
//! | `queue` | [`Queue`]: one group in one partition, with its row |
//! | `fetch` | reads records, and acquires them; `remaining_offsets` finds the records of a compacted batch |
//! | `start` | where a group begins |
//! | `rewind` | moves rows back after a log was cut |
//! | `progress` | how far a group has come, for any broker |
//! | `context` | the parts and the memory that all queues share |
//! | `pressure` | how queues save memory when it is short |
//!
//! A failed job becomes a dead letter in `delivery/dead_letters.rs`. The members are in `groups/share_group.rs`.
//! `docs/internals/queues.md` explains the whole.

mod context;
mod fetch;
mod pressure;
mod progress;
mod queue;
mod remaining_offsets;
mod rewind;
mod start;
mod table;

pub(crate) use self::queue::DeadRecords;
pub use self::{
    context::QueueError,
    fetch::{QueueRequest, Taken},
    progress::Progress,
    queue::Queue,
    table::Queues,
};
pub use crate::share_rows::start_at;
