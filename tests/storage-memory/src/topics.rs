//! Topics in memory.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use ottla_records::{LogId, ProducerId, TopicId};
use ottla_storage::{
    CreateTopicError, NewTopic, ProducerIdBlock, StateStoreError, TopicRow, TopicState, TopicStore,
};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};

/// A [`TopicStore`] in memory. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct MemoryTopics {
    state: Arc<Mutex<TopicsState>>,
    failure: Arc<Mutex<Option<StateStoreError>>>,
    answering: Arc<RwLock<()>>,
}

#[derive(Debug, Default)]
struct TopicsState {
    topics: BTreeMap<TopicId, TopicRow>,
    /// The highest log id that was ever assigned.
    last_log_id: u64,
    next_producer_id: i64,
    cluster_id: Option<String>,
}

impl MemoryTopics {
    /// Makes every change fail with this error. `None` ends this.
    pub fn fail_changes(&self, error: Option<StateStoreError>) {
        *self.failure.lock() = error;
    }

    /// Delays the results of all changes until the guard is dropped, as on a slow disk. The changes are made
    /// at once.
    pub async fn hold_answers(&self) -> OwnedRwLockWriteGuard<()> {
        self.answering.clone().write_owned().await
    }

    /// Makes a change, unless changes are set to fail.
    async fn change<T, E: From<StateStoreError>>(
        &self,
        change: impl FnOnce(&mut TopicsState) -> Result<T, E> + Send,
    ) -> Result<T, E> {
        let failure = self.failure.lock().clone();
        let changed = match failure {
            Some(error) => Err(error.into()),
            None => change(&mut self.state.lock()),
        };
        let _answering = self.answering.read().await;
        changed
    }

    /// Removes a deleted log from its topic, if the topic is being deleted. The topic is removed with its
    /// last log.
    pub(crate) fn log_is_gone(&self, log: LogId) {
        let topics = &mut self.state.lock().topics;
        for row in topics.values_mut().filter(|row| row.state == TopicState::Deleting) {
            row.logs.retain(|own| *own != log);
        }
        topics.retain(|_, row| row.state == TopicState::Live || !row.logs.is_empty());
    }
}

impl TopicsState {
    fn create(&mut self, topic: NewTopic) -> Result<TopicRow, CreateTopicError> {
        if self.topics.values().any(|row| row.state == TopicState::Live && row.name == topic.name) {
            return Err(CreateTopicError::Exists(topic.name));
        }
        if self.topics.contains_key(&topic.id) {
            let why = format!("topic id {} is taken", topic.id);
            return Err(StateStoreError::Refused(why.into()).into());
        }
        let first = self.last_log_id + 1;
        self.last_log_id += u64::from(topic.partitions);
        let row = TopicRow {
            id: topic.id,
            name: topic.name,
            logs: (first..=self.last_log_id).map(LogId).collect(),
            settings: topic.settings,
            replicas: topic.replicas,
            state: TopicState::Live,
        };
        self.topics.insert(row.id, row.clone());
        Ok(row)
    }

    fn live(&mut self, id: TopicId) -> Option<&mut TopicRow> {
        self.topics.get_mut(&id).filter(|row| row.state == TopicState::Live)
    }

    fn mark_deleting(&mut self, id: TopicId) -> bool {
        self.live(id).map(|row| row.state = TopicState::Deleting).is_some()
    }

    fn add_partitions(&mut self, id: TopicId, count: u32) -> Option<Vec<LogId>> {
        let first = self.last_log_id + 1;
        let row = self.live(id)?;
        let added = u64::from(count).saturating_sub(row.logs.len() as u64);
        let logs: Vec<_> = (first..first + added).map(LogId).collect();
        row.logs.extend(&logs);
        self.last_log_id += added;
        Some(logs)
    }

    fn reserve_producer_ids(
        &mut self,
        count: u32,
        lowest: ProducerId,
    ) -> Result<ProducerIdBlock, StateStoreError> {
        let first = self.next_producer_id.max(lowest.0);
        let next = first.checked_add(count.into());
        self.next_producer_id =
            next.ok_or_else(|| StateStoreError::Refused("all producer ids are used up".into()))?;
        Ok(ProducerIdBlock { first: ProducerId(first), count })
    }
}

#[async_trait]
impl TopicStore for MemoryTopics {
    async fn load(&self) -> Result<Vec<TopicRow>, StateStoreError> {
        Ok(self.state.lock().topics.values().cloned().collect())
    }

    async fn create(&self, topic: NewTopic) -> Result<TopicRow, CreateTopicError> {
        self.change(|state| state.create(topic)).await
    }

    async fn set_settings(
        &self,
        id: TopicId,
        settings: BTreeMap<String, String>,
        _seen: u64,
    ) -> Result<bool, StateStoreError> {
        self.change(|state| Ok(state.live(id).map(|row| row.settings = settings).is_some())).await
    }

    async fn add_partitions(&self, id: TopicId, count: u32) -> Result<Option<Vec<LogId>>, StateStoreError> {
        self.change(|state| Ok(state.add_partitions(id, count))).await
    }

    async fn mark_deleting(&self, id: TopicId) -> Result<bool, StateStoreError> {
        self.change(|state| Ok(state.mark_deleting(id))).await
    }

    async fn drop_deleted(&self, id: TopicId) -> Result<(), StateStoreError> {
        let topics = &mut self.state.lock().topics;
        if topics.get(&id).is_some_and(|row| row.state == TopicState::Deleting) {
            topics.remove(&id);
        }
        Ok(())
    }

    async fn reserve_producer_ids(
        &self,
        count: u32,
        lowest: ProducerId,
    ) -> Result<ProducerIdBlock, StateStoreError> {
        self.change(|state| state.reserve_producer_ids(count, lowest)).await
    }

    async fn cluster_id(&self, proposed: &str) -> Result<String, StateStoreError> {
        Ok(self.state.lock().cluster_id.get_or_insert_with(|| proposed.to_owned()).clone())
    }
}
