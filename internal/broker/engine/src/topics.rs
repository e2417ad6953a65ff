//! The broker's topics, and how they are created and deleted.
//!
//! Readers get an immutable snapshot. Changes run one at a time, and each publishes a new snapshot.
//!
//! Invariant: a change that has begun is completed even if its caller is dropped, as happens to the handler
//! of a closed connection. Otherwise the store and the snapshot would differ until the next start.

use std::{collections::HashMap, fmt, panic::resume_unwind, sync::Arc};

use ottla_lean::{
    SortedMap, boxed,
    task::{JoinHandle, spawn},
};
use ottla_records::{LogId, TopicId};
use ottla_storage::{CreateTopicError, Log, NewTopic, Random, StateStoreError, Storage, TopicRow};
use thiserror::Error;

use crate::{
    broker::Broker,
    internal,
    metrics::TopicFailures,
    names::{self, InvalidName},
    ordered::{Order, view_name_taken},
    settings::{BrokerSettings, EffectiveTopicSettings, SettingError, TopicSettings},
    topic_batches::Claimed,
};

/// The maximum number of partitions of all topics together. Their memory has a limit too.
pub const PARTITIONS_MAX: usize = 200_000;

/// A new random id. Its text does not begin with `-`, because command-line tools would take it for an option.
pub(crate) fn fresh_id(random: &dyn Random) -> TopicId {
    loop {
        let id = TopicId(random.next_16());
        if !id.to_string().starts_with('-') {
            return id;
        }
    }
}

/// The reasons why clients cannot delete the oldest records of a topic.
#[derive(Debug, Error)]
pub enum TrimError {
    #[error("the records of an internal topic cannot be deleted")]
    Internal,
    #[error("records can be deleted only if the topic's cleanup.policy includes delete")]
    OnlyCompacted,
}

pub struct Topic {
    pub id: TopicId,
    pub name: Arc<str>,
    /// Whether this is an internal topic. Clients cannot write to it.
    pub is_internal: bool,
    /// The topic's own settings.
    pub given: TopicSettings,
    /// The settings in effect: the topic's own, and the broker's defaults for all others.
    pub settings: EffectiveTopicSettings,
    /// The replication factor, if one was given at its creation. It only decides what the metadata of a cluster shows.
    pub replicas: Option<i16>,
    /// The logs of its partitions, by partition index.
    pub partitions: Vec<Arc<dyn Log>>,
    pub failures: Arc<TopicFailures>,
    /// Whether it is an [ordered topic](crate::ordered), a view, or neither.
    pub(crate) order: Order,
}

impl Topic {
    /// Checks that clients can delete its oldest records.
    ///
    /// # Errors
    /// See [`TrimError`].
    pub fn check_trimmable(&self) -> Result<(), TrimError> {
        if self.is_internal {
            Err(TrimError::Internal)
        } else if self.settings.deletes_old_records {
            Ok(())
        } else {
            Err(TrimError::OnlyCompacted)
        }
    }

    /// Opens a stored topic. `given` are its own settings.
    pub(crate) fn open(
        storage: &dyn Storage,
        broker: &BrokerSettings,
        row: TopicRow,
        given: TopicSettings,
    ) -> Self {
        let settings = given.resolve(broker);
        let open = |(index, log): (usize, &LogId)| {
            storage.open_log(*log, settings.log_settings(&row.name, index, *log))
        };
        let partitions = row.logs.iter().enumerate().map(open).collect();
        let is_internal = internal::is_internal(&row.name);
        Self {
            id: row.id,
            name: row.name.into(),
            is_internal,
            order: Order::of(&given),
            given,
            settings,
            replicas: row.replicas,
            partitions,
            failures: Arc::default(),
        }
    }

    /// A copy, for a change to some of its parts.
    pub(crate) fn clone_parts(&self) -> Self {
        let Self { id, name, is_internal, given, settings, replicas, partitions, failures, order } = self;
        Self {
            id: *id,
            name: name.clone(),
            is_internal: *is_internal,
            given: given.clone(),
            settings: settings.clone(),
            replicas: *replicas,
            partitions: partitions.clone(),
            failures: failures.clone(),
            order: order.clone(),
        }
    }

    /// The log of a partition, if it exists.
    pub fn partition(&self, index: i32) -> Option<&Arc<dyn Log>> {
        self.partitions.get(usize::try_from(index).ok()?)
    }

    /// A partition as the stores name it.
    pub fn offset_key(&self, index: i32) -> ottla_storage::OffsetKey {
        ottla_storage::OffsetKey { topic: self.id, partition: ottla_records::PartitionIndex(index) }
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}

/// A snapshot of all topics.
#[derive(Clone)]
pub struct Topics {
    by_name: SortedMap<Arc<str>, Arc<Topic>>,
    by_id: HashMap<TopicId, Arc<Topic>>,
    /// The topics with a dot in their name, by their [metric name](names::metric_name).
    dotted: HashMap<String, Arc<Topic>>,
    /// The sum over all stored topics.
    partitions: usize,
    /// The sum over all stored topics.
    throttled_bytes: usize,
    /// The sum over all stored topics.
    held_bytes: usize,
    /// The internal topics that have no rows. See [`internal`].
    built_in: Arc<[Arc<Topic>]>,
}

impl Topics {
    pub(crate) fn new(topics: impl IntoIterator<Item = Arc<Topic>>, built_in: Vec<Arc<Topic>>) -> Self {
        let mut all = Self {
            by_name: SortedMap::new(),
            by_id: HashMap::new(),
            dotted: HashMap::new(),
            partitions: 0,
            throttled_bytes: 0,
            held_bytes: 0,
            built_in: built_in.into(),
        };
        all.insert(topics);
        all
    }

    /// The topic with this name.
    pub fn named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name).or_else(|| self.built_in.iter().find(|topic| &*topic.name == name))
    }

    pub fn with_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id).or_else(|| self.built_in(id))
    }

    /// The stored topic with this [metric name](names::metric_name).
    pub(crate) fn with_metric_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(name).or_else(|| self.dotted.get(name))
    }

    pub(crate) fn built_in(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.built_in.iter().find(|topic| topic.id == id)
    }

    /// All stored topics, followed by the internal ones without rows.
    pub fn listed(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.all().chain(self.built_in.iter().filter(|topic| !self.by_name.contains_key(&topic.name)))
    }

    /// All stored topics, sorted by name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_name.values()
    }

    /// The number of partitions of all topics together.
    pub fn partitions(&self) -> usize {
        self.partitions
    }

    /// The size of the lists of throttled replicas of all topics together.
    pub(crate) fn throttled_bytes(&self) -> usize {
        self.throttled_bytes
    }

    /// The [estimated memory](crate::topic_memory) of all topics together.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(crate) fn with_all(&self, topics: impl IntoIterator<Item = Arc<Topic>>) -> Self {
        let mut next = self.clone();
        next.insert(topics);
        next
    }

    /// Adds topics, or replaces those with the same ids.
    pub(crate) fn insert(&mut self, topics: impl IntoIterator<Item = Arc<Topic>>) {
        for topic in topics {
            self.remove(topic.id);
            self.partitions += topic.partitions.len();
            self.throttled_bytes += topic.given.throttled_bytes();
            self.held_bytes += topic.held_bytes();
            if topic.name.contains('.') {
                self.dotted.insert(names::metric_name(&topic.name), topic.clone());
            }
            self.by_id.insert(topic.id, topic.clone());
            self.by_name.insert(topic.name.clone(), topic.clone());
            self.link_view(&topic);
        }
    }

    pub(crate) fn remove(&mut self, id: TopicId) {
        let Some(topic) = self.by_id.remove(&id) else { return };
        self.partitions -= topic.partitions.len();
        self.throttled_bytes -= topic.given.throttled_bytes();
        self.held_bytes -= topic.held_bytes();
        self.dotted.remove(&names::metric_name(&topic.name));
        self.by_name.remove(&topic.name);
    }
}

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
    Store(#[from] StateStoreError),
}

impl Broker {
    /// Checks a request to create a topic. Returns the number of partitions and the settings that the topic
    /// would get.
    pub fn check_create(&self, request: &TopicRequest) -> Result<(u32, TopicSettings), CreateError> {
        self.creation_checker()(request)
    }

    /// The same for several requests. Each is checked as if the earlier ones had created their topics.
    pub fn creation_checker(&self) -> impl FnMut(&TopicRequest) -> Result<(u32, TopicSettings), CreateError> {
        let mut claimed = Claimed::default();
        move |request| self.claim(request, &mut claimed)
    }

    /// Checks everything but the name. `room` is the number of partitions that the broker can still have.
    pub(crate) fn check_new(
        &self,
        request: &TopicRequest,
        room: usize,
    ) -> Result<(u32, TopicSettings), CreateError> {
        let given = request.settings.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let settings = TopicSettings::validate(given)?;
        settings.refuse_own_target(&request.name)?;
        let partitions = match request.partitions {
            None => self.settings().num_partitions,
            Some(wanted) => match u32::try_from(wanted) {
                Ok(wanted) if wanted > 0 => wanted,
                _ => return Err(CreateError::Partitions("a topic has at least one partition".into())),
            },
        };
        if partitions as usize > room {
            let what =
                format!("the broker supports at most {PARTITIONS_MAX} partitions, and {room} are left");
            return Err(CreateError::Partitions(what));
        }
        self.check_replication(request)?;
        Ok((partitions, settings))
    }

    fn check_replication(&self, request: &TopicRequest) -> Result<(), CreateError> {
        let wanted = self.replication_wanted(request);
        if wanted < 1 {
            return Err(CreateError::ReplicationFactor("a replication factor is at least 1".into()));
        }
        let brokers = self.view().nodes.len();
        if usize::from(wanted.unsigned_abs()) > brokers && self.settings().strict_replication {
            let what = format!(
                "replication factor {wanted} is larger than the number of brokers, which is {brokers}"
            );
            return Err(CreateError::ReplicationFactor(what));
        }
        Ok(())
    }

    fn replication_wanted(&self, request: &TopicRequest) -> i16 {
        request.replication_factor.unwrap_or(self.settings().default_replication_factor)
    }

    /// The [replication factor](Topic::replicas) to store for a new topic. `None` if nobody has chosen one.
    pub fn chosen_replicas(&self, asked: Option<i16>) -> Option<i16> {
        let settings = self.settings();
        asked.or(settings.given("default.replication.factor").map(|_| settings.default_replication_factor))
    }

    /// Creates a topic. Clients can write to it when this returns. Once the topic's row is being written, the
    /// creation completes even if the caller is dropped.
    #[boxed]
    pub async fn create(self: &Arc<Self>, request: TopicRequest) -> Result<Arc<Topic>, CreateError> {
        self.begin_creating(vec![request]).await.outcomes().await.remove(0)
    }

    /// Stores a checked topic and opens its logs. Returns it, and its view if it has one. Clients do not see them yet.
    pub(crate) async fn store_new(
        &self,
        request: &TopicRequest,
        partitions: u32,
        settings: TopicSettings,
    ) -> Result<(Arc<Topic>, Option<Arc<Topic>>), CreateError> {
        let new = NewTopic {
            id: fresh_id(&**self.random()),
            name: request.name.clone(),
            partitions,
            settings: settings.to_stored(),
            replicas: self.chosen_replicas(request.replication_factor),
        };
        let (row, view) = match settings.view_name() {
            Some(view) => self.store_ordered(new, &settings, view).await.map(|(row, view)| (row, Some(view))),
            None => self.storage().topics().create(new).await.map(|row| (row, None)),
        }
        .map_err(|error| match error {
            CreateTopicError::Exists(name) if name == request.name => CreateError::Exists(name),
            CreateTopicError::Exists(view) => view_name_taken(&view),
            CreateTopicError::OlderBroker(_) => CreateError::View(error.to_string()),
            CreateTopicError::Store(error) => CreateError::Store(error),
        })?;
        let topic = Arc::new(Topic::open(self.storage(), &self.settings(), row, settings));
        tracing::debug!(topic = &*topic.name, partitions = topic.partitions.len(), "created a topic");
        self.notices().without_effect(&topic.name, &topic.given);
        let wanted = self.replication_wanted(request);
        if wanted > 1 && self.cluster().is_none() {
            self.notices().fewer_replicas(&topic.name, wanted);
        }
        Ok((topic, view))
    }

    /// The topic with this name. It is created with default settings if it does not exist.
    pub async fn get_or_create(self: &Arc<Self>, name: &str) -> Result<Arc<Topic>, CreateError> {
        self.get_or_create_with(name, None).await
    }

    /// The same, with this number of partitions instead of `num.partitions`.
    #[boxed]
    pub async fn get_or_create_with(
        self: &Arc<Self>,
        name: &str,
        partitions: Option<i32>,
    ) -> Result<Arc<Topic>, CreateError> {
        match self.create(TopicRequest { name: name.to_owned(), partitions, ..TopicRequest::default() }).await
        {
            Err(CreateError::Exists(_)) => {
                // Another broker may have created it a moment ago.
                self.catch_up().await?;
                self.topics().named(name).cloned().ok_or_else(|| CreateError::Exists(name.to_owned()))
            }
            other => other,
        }
    }

    /// Deletes a topic. When this returns, clients no longer see the topic, not even after a restart, and its
    /// committed offsets are deleted. Once the topic's row is being marked, the deletion completes even if
    /// the caller is dropped.
    #[boxed]
    pub async fn delete(self: &Arc<Self>, id: TopicId) -> Result<(), DeleteError> {
        self.begin_deleting(vec![id]).await.outcomes().await.remove(0).map(drop)
    }

    /// Runs one change to topics, after all earlier ones. The caller may be dropped at any time: while it
    /// waits for the lock, nothing has changed yet, and after that the change runs in its own task. So there
    /// is at most one such task.
    pub(crate) async fn change_topics<T: Send + 'static, C>(
        self: &Arc<Self>,
        change: impl FnOnce(Arc<Self>) -> C,
    ) -> Result<T, StateStoreError>
    where
        C: Future<Output = T> + Send + 'static,
    {
        finished(self.begin_topic_change(change).await).await
    }

    /// The first half of [`change_topics`](Self::change_topics): waits for the lock, and starts the task.
    pub(crate) async fn begin_topic_change<T: Send + 'static, C>(
        self: &Arc<Self>,
        change: impl FnOnce(Arc<Self>) -> C,
    ) -> JoinHandle<T>
    where
        C: Future<Output = T> + Send + 'static,
    {
        let lock = self.changing.clone().lock_owned().await;
        let (broker, change) = (self.clone(), change(self.clone()));
        spawn(async move {
            let _lock = lock;
            // The change builds on those of other brokers. If the store fails here, it fails for the change too.
            let _ = broker.follow().await;
            change.await
        })
    }

    /// Waits until all changes to topics that have begun are complete.
    #[boxed]
    pub async fn finish_topic_changes(&self) {
        drop(self.changing.lock().await);
    }
}

/// Waits for the task of a change to topics.
pub(crate) async fn finished<T: 'static>(task: JoinHandle<T>) -> Result<T, StateStoreError> {
    task.await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => StateStoreError::Failed("the broker is stopping".into()),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_lean::LeanSort;
    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};
    use tokio::time::timeout;

    use super::*;

    async fn broker(settings: &[(&str, &str)]) -> Arc<Broker> {
        let mut given = BrokerSettings::default();
        for (name, value) in settings {
            given.apply(name, value).unwrap();
        }
        start(MemoryStorage::new(MemoryOptions::default()), given).await
    }

    async fn start(storage: MemoryStorage, settings: BrokerSettings) -> Arc<Broker> {
        let seed = u64::try_from(storage.leader_epoch().0).unwrap();
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(seed)));
        Arc::new(Broker::start(Arc::new(storage), settings, clock, random).await.unwrap())
    }

    fn names(broker: &Broker) -> Vec<Arc<str>> {
        broker.topics().all().map(|topic| topic.name.clone()).collect()
    }

    /// Starts an operation and drops it while the store is working on it.
    async fn begin_and_leave(broker: &Broker, work: impl Future) {
        let held = MemoryStorage::of(broker.storage()).topics().hold_answers().await;
        assert!(timeout(Duration::from_millis(20), work).await.is_err(), "it ended before it was dropped");
        drop(held);
        broker.finish_topic_changes().await;
    }

    #[tokio::test]
    async fn a_creation_completes_if_its_caller_is_dropped() {
        let broker = broker(&[]).await;
        begin_and_leave(&broker, broker.create(request("a", 2))).await;
        let topic = broker.topics().named("a").cloned().expect("it was created");
        assert_eq!(topic.partitions.len(), 2);
        broker.delete(topic.id).await.unwrap();
        broker.create(request("a", 1)).await.unwrap();
    }

    #[tokio::test]
    async fn a_deletion_completes_if_its_caller_is_dropped() {
        let first = broker(&[]).await;
        let topic = first.create(request("a", 2)).await.unwrap();
        begin_and_leave(&first, first.delete(topic.id)).await;
        assert_eq!(names(&first), []);
        assert!(first.storage().topics().load().await.unwrap().is_empty(), "its logs were deleted too");
        let next = start(MemoryStorage::of(first.storage()).restart(), BrokerSettings::default()).await;
        assert_eq!(names(&next), []);
    }

    #[tokio::test]
    async fn a_topic_stays_if_the_store_fails_to_delete_it() {
        let broker = broker(&[]).await;
        let topic = broker.create(request("a", 1)).await.unwrap();
        MemoryStorage::of(broker.storage()).topics().fail_changes(Some(StateStoreError::DiskFull));
        assert!(matches!(broker.delete(topic.id).await, Err(DeleteError::Store(StateStoreError::DiskFull))));
        assert!(matches!(broker.create(request("b", 1)).await, Err(CreateError::Store(_))));
        assert_eq!(names(&broker), ["a".into()]);
        MemoryStorage::of(broker.storage()).topics().fail_changes(None);
        broker.delete(topic.id).await.unwrap();
        assert_eq!(names(&broker), []);
    }

    #[test]
    fn ids_do_not_begin_with_a_dash() {
        let random = SeededRandom::new(3);
        let mut ids: Vec<String> = (0..1000).map(|_| fresh_id(&random).to_string()).collect();
        assert!(ids.iter().all(|id| !id.starts_with('-')));
        ids.lean_sort();
        ids.dedup();
        assert_eq!(ids.len(), 1000);
    }

    fn request(name: &str, partitions: i32) -> TopicRequest {
        TopicRequest { name: name.into(), partitions: Some(partitions), ..TopicRequest::default() }
    }

    #[tokio::test]
    async fn the_total_number_of_partitions_is_limited() {
        let broker = broker(&[]).await;
        let most = PARTITIONS_MAX as i32;
        assert!(broker.check_create(&request("a", most)).is_ok());
        broker.create(request("a", 3)).await.unwrap();
        let refused = broker.check_create(&request("b", most - 2)).unwrap_err();
        assert!(matches!(refused, CreateError::Partitions(_)), "{refused}");
        assert!(refused.to_string().contains(&format!("{} are left", most - 3)), "{refused}");
        assert!(broker.check_create(&request("b", most - 3)).is_ok());
    }

    #[tokio::test]
    async fn earlier_topics_of_a_batch_count_against_the_limit() {
        let requests = vec![request("a", 2), request("b", PARTITIONS_MAX as i32 - 1), request("c", 1)];
        let outcomes = broker(&[]).await.begin_creating(requests).await.outcomes().await;
        assert!(matches!(outcomes[..], [Ok(_), Err(CreateError::Partitions(_)), Ok(_)]), "{outcomes:?}");
    }

    #[tokio::test]
    async fn errors_are_reported_in_kafkas_order() {
        let broker = broker(&[("strict.replication", "true")]).await;
        broker.create(request("a.b", 1)).await.unwrap();
        let wrong = |name: &str, setting: &str, partitions| TopicRequest {
            replication_factor: Some(7),
            settings: vec![(setting.into(), Some("1".into()))],
            ..request(name, partitions)
        };
        let refused = |request: TopicRequest| broker.check_create(&request).unwrap_err();
        assert!(matches!(refused(wrong("a b", "none", 0)), CreateError::Name(_)));
        assert!(matches!(refused(wrong("a.b", "none", 0)), CreateError::Exists(_)));
        assert!(matches!(refused(wrong("a_b", "none", 0)), CreateError::Collision(..)));
        assert!(matches!(refused(wrong("c", "none", 0)), CreateError::Setting(_)));
        assert!(matches!(refused(wrong("c", "retention.ms", 0)), CreateError::Partitions(_)));
        assert!(matches!(refused(wrong("c", "retention.ms", 1)), CreateError::ReplicationFactor(_)));
    }

    #[tokio::test]
    async fn concurrent_requests_create_a_topic_once() {
        let broker = broker(&[("num.partitions", "2")]).await;
        let (one, other) = tokio::join!(broker.get_or_create("a"), broker.get_or_create("a"));
        let (one, other) = (one.unwrap(), other.unwrap());
        assert_eq!((one.id, one.partitions.len()), (other.id, 2));
        assert_eq!(broker.topics().partitions(), 2);
    }

    #[tokio::test]
    async fn a_deleted_topic_stays_deleted_after_a_restart() {
        let first = broker(&[]).await;
        let topic = first.create(request("a", 2)).await.unwrap();
        first.create(request("b", 1)).await.unwrap();
        first.delete(topic.id).await.unwrap();
        assert!(matches!(first.delete(topic.id).await, Err(DeleteError::Unknown)));
        assert!(first.topics().named("a").is_none() && first.topics().with_id(topic.id).is_none());

        let next = start(MemoryStorage::of(first.storage()).restart(), BrokerSettings::default()).await;
        assert_eq!(names(&next), ["b".into()]);
        assert_eq!(next.cluster_id(), first.cluster_id());
    }
}
