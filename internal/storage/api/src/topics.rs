//! The store of topics: their ids, partitions, settings and arrivals, and the blocks of producer ids.
//!
//! Every change is durable when its call returns. A topic's row is committed before its first record is
//! written. A deletion first marks the row ([`TopicState::Deleting`]). The row is removed only after no file
//! on disk refers to the topic's logs any more.

use std::collections::BTreeMap;

use async_trait::async_trait;
use ottla_records::{LogId, ProducerId, TopicId};
use thiserror::Error;

use crate::{Arrival, StateStoreError};

/// The setting of an ordered topic that names its view.
pub const ORDER_VIEW: &str = "order.view";
/// The setting of a view that names its ordered topic.
pub const ORDER_TOPIC: &str = "order.topic";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TopicState {
    /// Clients can see it.
    Live,
    /// It is deleted for clients, but its files are still being removed.
    Deleting,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TopicRow {
    /// Its id. A later topic with the same name has another id (KIP-516).
    pub id: TopicId,
    /// Its name, unique among the live topics.
    pub name: String,
    /// The log of each partition, by partition index. For a topic that is being deleted, the logs that may
    /// still have files. Log ids start at 1 and are never reused.
    pub logs: Vec<LogId>,
    /// The topic's own settings, by Kafka's names, with the values as given.
    pub settings: BTreeMap<String, String>,
    /// The replication factor, if one was given at its creation. Only the store of a cluster needs to keep it.
    pub replicas: Option<i16>,
    /// Whether clients can see it.
    pub state: TopicState,
}

#[derive(Clone, Debug)]
pub struct NewTopic {
    pub id: TopicId,
    /// Its name, already checked.
    pub name: String,
    /// The number of partitions, at least one.
    pub partitions: u32,
    /// The topic's own settings, already checked.
    pub settings: BTreeMap<String, String>,
    /// See [`TopicRow::replicas`].
    pub replicas: Option<i16>,
}

impl NewTopic {
    /// Its row, once it has these logs.
    pub fn into_row(self, logs: Vec<LogId>) -> TopicRow {
        let Self { id, name, settings, replicas, .. } = self;
        TopicRow { id, name, logs, settings, replicas, state: TopicState::Live }
    }
}

/// The reasons why a topic is not created.
#[derive(Clone, Debug, Error)]
pub enum CreateTopicError {
    /// A live topic with this name exists.
    #[error("topic {0} already exists")]
    Exists(String),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// A reserved block of producer ids. The reservation is durable.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    /// The number of consecutive ids in the block.
    pub count: u32,
}

#[async_trait]
pub trait TopicStore: Send + Sync + 'static {
    /// All topics in any state, in no particular order.
    async fn load(&self) -> Result<Vec<TopicRow>, StateStoreError>;

    /// The topics in any state that have changed after this [version](crate::Versions::topics). There may be others too.
    async fn changed_since(&self, _version: u64) -> Result<Vec<TopicRow>, StateStoreError> {
        self.load().await
    }

    /// Stores a new topic, and assigns new log ids to its partitions.
    async fn create(&self, topic: NewTopic) -> Result<TopicRow, CreateTopicError>;

    /// Stores an ordered topic and its view in one change, or neither. Their settings name each other. All their logs, also
    /// later ones, are in one [shard](crate::Shard) if the store is a cluster's.
    ///
    /// This raises the version of the store's format, so that an Ottla that knows no view batches refuses to start.
    async fn create_ordered(
        &self,
        topic: NewTopic,
        view: NewTopic,
    ) -> Result<[TopicRow; 2], CreateTopicError>;

    /// Replaces the settings of a live topic. Returns `false` if it does not exist.
    ///
    /// `seen` is the [version](crate::Versions::topics) at which the caller has read the old settings. The store of a
    /// cluster also returns `false`, and keeps the settings, if the topic may have changed since. Other stores ignore it.
    async fn set_settings(
        &self,
        id: TopicId,
        settings: BTreeMap<String, String>,
        seen: u64,
    ) -> Result<bool, StateStoreError>;

    /// Adds partitions to a live topic until it has `count`. Returns the new logs; `None` if the topic does not
    /// exist.
    async fn add_partitions(&self, id: TopicId, count: u32) -> Result<Option<Vec<LogId>>, StateStoreError>;

    /// Marks a live topic as deleted, so that its name can be used again. Returns whether it was live.
    async fn mark_deleting(&self, id: TopicId) -> Result<bool, StateStoreError> {
        self.mark_all_deleting(vec![id]).await
    }

    /// Marks several topics in one change. Returns whether any was live.
    async fn mark_all_deleting(&self, ids: Vec<TopicId>) -> Result<bool, StateStoreError>;

    /// Removes the row of a topic that was marked as deleted. The storage of the logs does this by itself
    /// once no file refers to them. To delete a topic, call [`mark_deleting`](Self::mark_deleting) and then
    /// [`Storage::delete_log`](crate::Storage::delete_log) for each log.
    async fn drop_deleted(&self, id: TopicId) -> Result<(), StateStoreError>;

    /// The arrivals of these logs, sorted.
    async fn arrivals(&self, logs: Vec<LogId>) -> Result<Vec<Arrival>, StateStoreError>;

    /// Removes arrivals, and then adds others. It ignores a new one if its log has one with that end, or belongs to no live topic.
    /// The deletion of a topic removes its arrivals.
    async fn change_arrivals(
        &self,
        removed: Vec<Arrival>,
        added: Vec<Arrival>,
    ) -> Result<(), StateStoreError>;

    /// Reserves `count` producer ids, none of which is below `lowest`.
    async fn reserve_producer_ids(
        &self,
        count: u32,
        lowest: ProducerId,
    ) -> Result<ProducerIdBlock, StateStoreError>;

    /// The stored cluster id. If there is none, `proposed` is stored and returned.
    async fn cluster_id(&self, proposed: &str) -> Result<String, StateStoreError>;
}
