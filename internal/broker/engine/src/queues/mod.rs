//! Queues: the records of share groups in the partitions that this broker leads.
//!
//! | module | contents |
//! |---|---|
//! | `delivery` | passes dead letters and scheduled records on to their topics |
//! | `workers` | serves the workers that have no session, such as those of HTTP |
//! | `table` | [`Queues`]: the open queues, and the timer that ends their locks |
//! | `queue` | [`Queue`]: one group in one partition, with its row |
//! | `fetch` | reads records, and acquires them; `remaining_offsets` finds the records of a compacted batch |
//! | `pace` | how many jobs a fetch may take |
//! | `isolation` | lets a job that may have crashed a worker run alone |
//! | `cut` | removes the records that a fetch has not acquired from its batches |
//! | `kept` | keeps the next records of a large batch between fetches; `excerpt` holds them |
//! | `jobs` | acquires decoded records |
//! | `failure_notes` | why attempts have failed, for dead letters |
//! | `last_errors` | the last such error of each queue, for an outage |
//! | `pages` | moves parts of large windows to the store and back |
//! | `finished_jobs` | reads and sets the finished jobs for an undelete |
//! | `start` | where a group begins |
//! | `dead_rows` | finds the dead records that a stop has left without letters |
//! | `rewind` | moves rows back after a log was cut |
//! | `progress` | how far a group has come, for any broker; `empty_offsets` counts the offsets without jobs |
//! | `outcomes` | the counts of outcomes, and the conditions for lost jobs |
//! | `retention` | counts the jobs that retention has deleted |
//! | `awaited` | the positions of the readers that a topic's settings name |
//! | `context` | the parts and the memory that all queues share |
//! | `pressure` | how queues save memory when it is short |
//!
//! A failed job becomes a dead letter in `delivery/dead_letters.rs`. The members are in `groups/share_group.rs`, and the format of
//! the rows is in `groups/share_rows.rs`. `admin/queues/` purges and deletes queues. `docs/internals/queues.md` explains the whole.

mod awaited;
mod context;
mod cut;
mod dead_rows;
pub mod delivery;
mod empty_offsets;
mod excerpt;
mod failure_notes;
mod fetch;
mod finished_jobs;
mod isolation;
mod jobs;
mod kept;
mod last_errors;
mod outcomes;
mod pace;
mod pages;
mod pressure;
mod progress;
mod queue;
mod remaining_offsets;
mod retention;
mod rewind;
mod start;
mod table;
pub mod workers;

pub(crate) use self::fetch::headers;
pub(crate) use self::isolation::{ISOLATION_CALL, RIVALS_CALL};
pub(crate) use self::progress::PROGRESS_CALL;
pub(crate) use self::queue::DeadRecords;
pub use self::{
    context::QueueError,
    cut::Cut,
    failure_notes::{FailureNote, explain_failure, follow_notes},
    fetch::{QueueRequest, Taken, prepare_fetches},
    isolation::{Admission, Isolation},
    jobs::Job,
    outcomes::{named_outcomes, sum_outcomes},
    pace::{Allowance, Pace},
    progress::{Progress, last_error},
    queue::Queue,
    table::Queues,
};
pub use crate::groups::share_rows::start_at;
