//! The request for a new topic, and the outcomes of changes.

use std::sync::Arc;

use ottla_storage::{ORDER_VIEW, StateStoreError};
use thiserror::Error;

use crate::{DeletionProtected, InvalidName, NoRestorePoint, Topic, settings::SettingError};

#[derive(Clone, Debug, Default)]
pub struct TopicRequest {
    pub name: String,
    /// The number of partitions. `None` means `num.partitions`.
    pub partitions: Option<i32>,
    /// The number of replicas. `None` means `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// The topic's own settings.
    pub settings: Vec<(String, Option<String>)>,
}

impl TopicRequest {
    /// The name of the view that the request would create too. The client needs the permission for both names.
    pub fn view_name(&self) -> Option<&str> {
        self.settings.iter().rfind(|(name, _)| name == ORDER_VIEW)?.1.as_deref().map(str::trim)
    }
}

/// The topic that was created or deleted, or the reason why it was not.
pub type TopicOutcome<E> = Result<Arc<Topic>, E>;

/// The reasons why a topic is not created.
#[derive(Debug, Error)]
pub enum CreateError {
    #[error("{0}")]
    Name(#[from] InvalidName),
    /// Its name collides with another topic's.
    #[error("topic '{0}' collides with topic '{1}': '.' and '_' are treated as equal")]
    Collision(String, String),
    /// It cannot get the view that `order.view` names.
    #[error("{0}")]
    View(String),
    /// A topic with this name exists.
    #[error("topic '{0}' already exists")]
    Exists(String),
    /// The number of partitions is out of range, or the broker has no memory for them.
    #[error("{0}")]
    Partitions(String),
    /// The replication factor is out of range.
    #[error("{0}")]
    ReplicationFactor(String),
    /// Its settings would exceed a limit.
    #[error("{0}")]
    Limit(String),
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The reasons why a topic is not deleted.
#[derive(Debug, Error)]
pub enum DeleteError {
    #[error("there is no such topic")]
    Unknown,
    /// The topic is internal, and is built in or in use.
    #[error("internal topics cannot be deleted")]
    Internal,
    /// The topic is the view of this ordered topic.
    #[error("the topic is the view of the ordered topic '{0}', and is deleted together with it")]
    View(String),
    #[error("deleting topics is disabled (delete.topic.enable)")]
    SwitchedOff,
    #[error(transparent)]
    NoRestorePoint(#[from] NoRestorePoint),
    #[error(transparent)]
    Protected(#[from] DeletionProtected),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The reasons why settings are not changed.
#[derive(Debug, Error)]
pub enum AlterError {
    #[error("there is no such topic")]
    Unknown,
    #[error("the settings of this internal topic cannot change")]
    Internal,
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// The change would exceed a limit.
    #[error("{0}")]
    Limit(String),
    /// The change would delete records.
    #[error(transparent)]
    Protected(#[from] DeletionProtected),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The reasons why a topic gets no more partitions.
#[derive(Debug, Error)]
pub enum AddPartitionsError {
    #[error("there is no such topic")]
    Unknown,
    #[error("internal topics cannot be changed")]
    Internal,
    /// The number of partitions is out of range, or the broker has no memory for them.
    #[error("{0}")]
    Count(String),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}
