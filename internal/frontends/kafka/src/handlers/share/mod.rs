//! The APIs of share groups (KIP-932), and what they have in common.

pub(crate) mod acknowledge;
pub(crate) mod fetch;
pub(crate) mod members;
pub(crate) mod offsets;

use std::{fmt::Display, sync::Arc};

use ottla_engine::{
    Topic,
    queues::QueueError,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{ErrorCode, Str, Uuid};
use ottla_records::{PartitionIndex, TopicId};
use ottla_storage::{OffsetKey, ReadError};

use super::groups::reason;
use crate::{context::Context, errors, permissions::DENIED, share_session::ShareSession};

/// An error code with its message.
type Refusal = (ErrorCode, Option<Str>);

fn refusal(code: ErrorCode, why: impl Display) -> Refusal {
    (code, reason(&why))
}

fn key_of(topic: Uuid, partition: i32) -> OffsetKey {
    OffsetKey { topic: TopicId(topic.into()), partition: PartitionIndex(partition) }
}

impl Context {
    fn check_for_share(&self, operation: Operation, kind: ResourceKind, name: &str) -> Result<(), Refusal> {
        self.check(operation, kind, name).map_err(|code| refusal(code, DENIED))
    }

    /// The session of a fetch or an acknowledgement.
    fn share_session(
        &self,
        group: Option<&str>,
        member: Option<&str>,
        epoch: i32,
    ) -> Result<Arc<ShareSession>, Refusal> {
        let group = group.unwrap_or_default();
        let member = member.unwrap_or_default();
        self.check_for_share(Operation::Read, ResourceKind::Group, group)?;
        if group.is_empty() || member.is_empty() {
            return Err(refusal(
                ErrorCode::INVALID_REQUEST,
                "the group id and the member id must not be empty",
            ));
        }
        self.session.has_share_sessions.set(true);
        let begun = self.share_sessions.begin(
            self.broker(),
            self.session.connection.id,
            &self.stopping,
            (group.into(), member.into()),
            epoch,
        );
        begun.map_err(|code| (code, None))
    }

    /// The topic of a partition that exists, and that the client may read.
    fn shared_topic(&self, key: OffsetKey) -> Result<Arc<Topic>, Refusal> {
        let topic =
            self.broker().topics().with_id(key.topic).cloned().ok_or((ErrorCode::UNKNOWN_TOPIC_ID, None))?;
        self.check_for_share(Operation::Read, ResourceKind::Topic, &topic.name)?;
        topic.partition(key.partition.0).ok_or((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None))?;
        Ok(topic)
    }

    /// Errors that the client did not cause are also reported.
    fn refusal_of(&self, error: &QueueError) -> Refusal {
        let code = match error {
            QueueError::NotHeld(_) => return refusal(ErrorCode::INVALID_RECORD_STATE, error),
            QueueError::NoGroup => return refusal(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, error),
            QueueError::Outdated | QueueError::Read(ReadError::Moved | ReadError::OutOfRange { .. }) => {
                return refusal(ErrorCode::NOT_LEADER_OR_FOLLOWER, error);
            }
            QueueError::Read(error @ ReadError::Deleted) => return refusal(errors::read(error), error),
            QueueError::Read(error) => errors::read(error),
            // This limit has its own condition.
            QueueError::NoMemory => return refusal(ErrorCode::KAFKA_STORAGE_ERROR, error),
            QueueError::Store(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            QueueError::Unreadable => ErrorCode::UNKNOWN_SERVER_ERROR,
        };
        self.broker().failures().failed("serving a share group", error);
        refusal(code, error)
    }
}

/// Groups the results of partitions by their topics. Those of one topic must follow each other.
fn by_topic<P>(partitions: impl IntoIterator<Item = (OffsetKey, P)>) -> impl Iterator<Item = (Uuid, Vec<P>)> {
    let mut topics: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (key, partition) in partitions {
        match topics.last_mut().filter(|(id, _)| *id == key.topic.0.into()) {
            Some((_, partitions)) => partitions.push(partition),
            None => topics.push((key.topic.0.into(), vec![partition])),
        }
    }
    topics.into_iter()
}
