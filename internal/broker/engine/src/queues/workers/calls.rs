//! The calls from a worker's broker to a leader. Brokers of different versions exchange them, so add variants and optional
//! fields, but change none.

use std::{sync::Arc, time::Duration};

use ottla_records::TopicId;
use ottla_storage::ReadError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    Catalog, Topic,
    queues::{FailureNote, QueueError},
};

/// How long a leader may keep [`Action::Await`] open.
pub(super) const AWAIT_MAX: Duration = Duration::from_secs(5);
/// An [`Action::Take`] ends with the job that reaches this many bytes.
pub(super) const TAKE_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, Deserialize, Error, PartialEq, Serialize)]
pub enum WorkError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error(
        "the receipt is no longer valid: the job was settled or delivered again, or its lock has ended. \
         A restart or a change of the leader also ends locks"
    )]
    Stale,
    /// The same request can succeed later.
    #[error("{0}")]
    Unavailable(String),
}

/// A worker's answer to a job.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub enum Verdict {
    Accept,
    /// With a delay in milliseconds, which replaces the group's back-off.
    Release(Option<u64>),
    Reject,
    /// With the milliseconds from now, which replace the group's lock duration.
    Extend(Option<u64>),
    /// No worker has seen the job, so the delivery does not count.
    Undelivered,
}

/// A share group with one of its topics.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Source {
    pub(super) group: Arc<str>,
    pub(super) topic_id: u128,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct JobLock {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) holder: u64,
    /// Proves that the current leader has made this delivery.
    pub(super) signature: u64,
}

#[derive(Deserialize, Serialize)]
pub struct Job {
    pub(super) lock: JobLock,
    pub deliveries: u16,
    /// The record in the format of the protocol.
    pub text: String,
}

#[derive(Deserialize, Serialize)]
pub struct LeaderCall {
    pub(super) source: Source,
    pub(super) action: Action,
    /// For [`Action::Settle`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) note: Option<FailureNote>,
}

#[derive(Deserialize, Serialize)]
pub(super) enum Action {
    /// Waits until there may be jobs, and takes none.
    Await,
    /// Locks up to this many jobs for each worker, and does not wait.
    Take(Vec<u16>),
    Settle(JobLock, Verdict),
}

#[derive(Default, Deserialize, Serialize)]
pub struct LeaderAnswer {
    /// The jobs of the first workers. No list is empty.
    pub(super) jobs: Vec<Vec<Job>>,
    pub(super) may_have_jobs: bool,
}

impl Verdict {
    pub(super) fn chosen_time(self) -> Option<Duration> {
        let (Self::Release(ms) | Self::Extend(ms)) = self else { return None };
        ms.map(Duration::from_millis)
    }
}

impl Source {
    pub(super) fn call(&self, action: Action) -> LeaderCall {
        LeaderCall { source: self.clone(), action, note: None }
    }

    pub(super) fn topic(&self, catalog: &Catalog) -> Result<Arc<Topic>, WorkError> {
        let found = catalog.topics().with_id(TopicId(self.topic_id.to_be_bytes())).cloned();
        found.ok_or_else(|| QueueError::Read(ReadError::Deleted).into())
    }
}

impl From<QueueError> for WorkError {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::NotHeld(_) => Self::Stale,
            QueueError::NoGroup => Self::NotFound(format!("{error}; `ottla queue create` makes one")),
            QueueError::Read(ReadError::Deleted) => Self::NotFound("the topic was deleted".into()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}
