//! Topics in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use async_trait::async_trait;
use ottla_records::{LogId, ProducerId, TopicId};
use ottla_storage::{
    Arrival, CreateTopicError, NewTopic, ORDER_VIEW, ProducerIdBlock, Shard, StateStoreError, TopicRow,
    TopicState, TopicStore,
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
    arrivals: BTreeMap<LogId, Vec<Arrival>>,
    /// The highest log id that was ever assigned.
    last_log_id: u64,
    /// The broker that owns each shard. Without owners, new logs get consecutive ids.
    owners: Vec<Option<i32>>,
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

    /// Makes new logs go to the owners of the shards in turn.
    pub fn spread_over(&self, owners: Vec<Option<i32>>) {
        self.state.lock().owners = owners;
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
    fn check_new(&self, topic: &NewTopic) -> Result<(), CreateTopicError> {
        if self.topics.values().any(|row| row.state == TopicState::Live && row.name == topic.name) {
            return Err(CreateTopicError::Exists(topic.name.clone()));
        }
        if self.topics.contains_key(&topic.id) {
            let why = format!("topic id {} is taken", topic.id);
            return Err(StateStoreError::Refused(why.into()).into());
        }
        Ok(())
    }

    /// `shard` is set if all logs must be in that one.
    fn insert(&mut self, topic: NewTopic, shard: Option<Shard>) -> TopicRow {
        let logs = self.new_logs(topic.partitions as usize, shard);
        let row = topic.into_row(logs);
        self.topics.insert(row.id, row.clone());
        row
    }

    fn new_logs(&mut self, count: usize, shard: Option<Shard>) -> Vec<LogId> {
        (0..count).map(|_| self.new_log(shard)).collect()
    }

    fn new_log(&mut self, shard: Option<Shard>) -> LogId {
        let owner = |id| self.owners.get(Shard::of_log(LogId(id)).index()).copied().flatten();
        let last = owner(self.last_log_id).filter(|_| self.last_log_id > 0);
        // The broker with the next higher id, or else the first one.
        let next = self.owners.iter().flatten().copied().min_by_key(|node| (Some(*node) <= last, *node));
        let mut id = self.last_log_id + 1;
        while shard.map_or(owner(id) != next, |it| it != Shard::of_log(LogId(id))) {
            id += 1;
        }
        self.last_log_id = id;
        LogId(id)
    }

    fn live(&mut self, id: TopicId) -> Option<&mut TopicRow> {
        self.topics.get_mut(&id).filter(|row| row.state == TopicState::Live)
    }

    fn mark_deleting(&mut self, id: TopicId) -> bool {
        let Some(row) = self.live(id) else { return false };
        row.state = TopicState::Deleting;
        for log in row.logs.clone() {
            self.arrivals.remove(&log);
        }
        true
    }

    fn add_partitions(&mut self, id: TopicId, count: u32) -> Option<Vec<LogId>> {
        let row = self.live(id)?;
        let shard = row.settings.contains_key(ORDER_VIEW).then(|| Shard::of_log(row.logs[0]));
        let missing = (count as usize).saturating_sub(row.logs.len());
        let logs = self.new_logs(missing, shard);
        self.live(id)?.logs.extend(&logs);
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
        self.change(|state| state.check_new(&topic).map(|()| state.insert(topic, None))).await
    }

    async fn create_ordered(
        &self,
        topic: NewTopic,
        view: NewTopic,
    ) -> Result<[TopicRow; 2], CreateTopicError> {
        self.change(|state| {
            state.check_new(&topic)?;
            state.check_new(&view)?;
            let shard = Some(Shard::of_log(LogId(state.last_log_id + 1)));
            Ok([topic, view].map(|new| state.insert(new, shard)))
        })
        .await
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

    async fn mark_all_deleting(&self, ids: Vec<TopicId>) -> Result<bool, StateStoreError> {
        self.change(|state| Ok(ids.into_iter().filter(|id| state.mark_deleting(*id)).count() > 0)).await
    }

    async fn drop_deleted(&self, id: TopicId) -> Result<(), StateStoreError> {
        let topics = &mut self.state.lock().topics;
        if topics.get(&id).is_some_and(|row| row.state == TopicState::Deleting) {
            topics.remove(&id);
        }
        Ok(())
    }

    async fn arrivals(&self, logs: Vec<LogId>) -> Result<Vec<Arrival>, StateStoreError> {
        let state = self.state.lock();
        let mut found =
            Vec::from_iter(logs.iter().filter_map(|log| state.arrivals.get(log)).flatten().copied());
        found.sort();
        Ok(found)
    }

    async fn change_arrivals(
        &self,
        removed: Vec<Arrival>,
        added: Vec<Arrival>,
    ) -> Result<(), StateStoreError> {
        let TopicsState { topics, arrivals, .. } = &mut *self.state.lock();
        for arrival in removed {
            arrivals.entry(arrival.log).and_modify(|all| all.retain(|it| it.end != arrival.end));
        }
        let live = topics.values().filter(|it| it.state == TopicState::Live);
        let logs = BTreeSet::from_iter(live.flat_map(|it| &it.logs));
        for arrival in added.into_iter().filter(|it| logs.contains(&it.log)) {
            let all = arrivals.entry(arrival.log).or_default();
            if all.iter().all(|it| it.end != arrival.end) {
                all.push(arrival);
            }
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
