//! Errors of requests to groups.

use ottla_budget::RAISE_BUDGET;
use ottla_coordinator::{classic, consumer, share, streams};
use ottla_storage::StateStoreError;
use thiserror::Error;

use super::documents::UnreadableGroup;

#[derive(Clone, Debug, Error)]
pub enum GroupError {
    /// A classic group refuses the request.
    #[error(transparent)]
    Classic(#[from] classic::Refusal),
    /// A KIP-848 group refuses the request.
    #[error(transparent)]
    Consumer(#[from] consumer::Refusal),
    /// A KIP-848 group refuses to commit or fetch offsets.
    #[error(transparent)]
    Offset(#[from] consumer::OffsetRefusal),
    #[error("the group has members that use the other group protocol")]
    OtherProtocol,
    /// A share group refuses the request.
    #[error(transparent)]
    Share(#[from] share::Refusal),
    /// A streams group refuses the request.
    #[error(transparent)]
    Streams(#[from] streams::Refusal),
    #[error("share groups and consumer groups cannot have the same id, and the group is of the other kind")]
    OtherKind,
    #[error("there is no such group")]
    NotFound,
    #[error("groups have reached their memory limit (three sixteenths of the budget); {RAISE_BUDGET}")]
    NoMemory,
    /// Groups need more memory, which will be free shortly. The same request will then succeed.
    #[error("memory for groups is temporarily short; try again")]
    Busy,
    #[error("a topic was deleted or created again, and this broker is still catching up; try again")]
    TopicReplaced,
    #[error("the leader of a partition does not answer, so a worker may still hold a job; try again")]
    UnknownWorkers,
    #[error("the group is a work queue, whose finished jobs would run again; use `ottla queue delete`")]
    WorkQueue,
    #[error(transparent)]
    Unreadable(#[from] UnreadableGroup),
    /// The store failed. Nothing has changed.
    #[error(transparent)]
    Store(#[from] StateStoreError),
    /// Another broker coordinates the group, or none does at the moment.
    #[error("this broker does not coordinate the group")]
    Moved,
    #[error("the broker is stopping")]
    Stopping,
}
