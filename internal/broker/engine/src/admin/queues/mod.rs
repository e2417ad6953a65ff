//! Purges and deletes queues, and plans the handling of their dead letters. HTTP and the command line share these rules.
//!
//! | module | contents |
//! |---|---|
//! | `purge` | skips the jobs of a queue |
//! | `delete` | deletes a queue, with the topics that nothing else needs |
//! | `letters` | plans a retry or a discard of dead letters |

mod delete;
mod letters;
mod purge;

use std::{fmt::Display, sync::Arc};

use ottla_coordinator::classic::Refusal;
use ottla_health::queues::{MARKS_IN_USE, marked_queue};
use ottla_security::{Operation, ResourceKind};
use ottla_storage::GroupKind;
use thiserror::Error;

pub use self::{
    delete::{delete, delete_group, deletion_plan},
    letters::{plan_letters, prepare_letters},
    purge::{plan_purge, purge},
};
use crate::{
    Broker, Topic,
    groups::{GroupError, Groups},
    lag,
    queues::Progress,
};

/// Checks a permission of the user. The error is the message for the user.
pub type Check<'a> = &'a dyn Fn(Operation, ResourceKind, &str) -> Result<(), String>;

#[derive(Debug, Error)]
pub enum QueueAdminError {
    #[error("{0}")]
    Denied(String),
    #[error("there is no such queue")]
    NotFound,
    /// The operator must change something first.
    #[error("{0}")]
    Refused(String),
    /// The same request can succeed later.
    #[error("{0}")]
    Unavailable(String),
}

/// Fails unless a share group has this name. Any broker can tell.
pub async fn check_exists(broker: &Broker, queue: &str) -> Result<(), QueueAdminError> {
    let stored = broker.storage().groups().load_group(queue).await.map_err(unavailable)?;
    let exists = stored.is_some_and(|it| it.row.kind == GroupKind::Share)
        || !broker.queues().progress(queue).await.map_err(unavailable)?.is_empty();
    if exists { Ok(()) } else { Err(QueueAdminError::NotFound) }
}

/// Refuses a reset or a deletion while an HTTP worker holds a job. Such a worker is no member, so the group itself cannot refuse.
pub async fn check_no_job_is_held(broker: &Broker, group: &str) -> Result<(), GroupError> {
    if is_job_held(broker, group).await? { Err(Refusal::NonEmptyGroup.into()) } else { Ok(()) }
}

/// Refuses a reset or a deletion of the group with the marks of an existing queue. Its next retry would run finished jobs again.
pub async fn check_has_no_marks(
    broker: &Broker,
    groups: &Groups,
    group: &str,
) -> Result<(), QueueAdminError> {
    let Some(queue) = marked_queue(group) else { return Ok(()) };
    let all = lag::measure(broker, groups, None).await.map_err(unavailable)?;
    let exists =
        all.groups.iter().any(|it| *it.overview.id == *queue && it.overview.kind == GroupKind::Share);
    if exists || all.is_incomplete { Err(QueueAdminError::Refused(MARKS_IN_USE.into())) } else { Ok(()) }
}

async fn is_job_held(broker: &Broker, group: &str) -> Result<bool, GroupError> {
    let progress = broker.queues().progress_from_leaders(group).await?;
    let is_unknown = |it: &Progress| {
        let log = it.topic.partition(it.partition);
        it.in_flight.is_none() && log.is_some_and(|log| !broker.ownership().leads(log))
    };
    if progress.iter().any(|it| it.has_http_workers && it.in_flight > Some(0)) {
        Ok(true)
    } else if progress.iter().any(is_unknown) {
        Err(GroupError::UnknownWorkers)
    } else {
        Ok(false)
    }
}

fn unavailable(error: impl Display) -> QueueAdminError {
    QueueAdminError::Unavailable(error.to_string())
}

/// The partitions that a queue has begun, and their topics. It first reads the changes of other brokers, because one of them may
/// just have protected a topic.
async fn sources(broker: &Broker, queue: &str) -> Result<(Vec<Progress>, Vec<Arc<Topic>>), QueueAdminError> {
    broker.controller().catch_up().await.map_err(unavailable)?;
    let progress = broker.queues().progress(queue).await.map_err(unavailable)?;
    let mut topics = Vec::from_iter(progress.iter().map(|it| it.topic.clone()));
    topics.dedup_by_key(|it| it.id);
    Ok((progress, topics))
}

fn check_protection(broker: &Broker, topic: &Topic) -> Result<(), QueueAdminError> {
    broker.topics().check_deletion_protection(topic).map_err(|it| QueueAdminError::Refused(it.to_string()))
}
