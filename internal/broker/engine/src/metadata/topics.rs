//! A topic, and an immutable snapshot of all topics. The [catalog](crate::Catalog) publishes the snapshots.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::{Arc, OnceLock},
};

use ottla_records::{LogId, TopicId};
use ottla_storage::{Log, Random, Storage, TopicRow};
use thiserror::Error;

use crate::{
    diagnostics::metrics::TopicFailures,
    metadata::internal_topics,
    names,
    settings::{BrokerSettings, EffectiveTopicSettings, TopicSettings, awaited_groups},
};

/// The maximum number of partitions of all topics together. Their memory has a limit too.
pub const PARTITIONS_MAX: usize = 200_000;
/// The peak of a partition with records. `docs/internals/memory.md` has the measurements.
const PARTITION_BYTES: usize = 2560;
/// The same for a topic without its partitions.
const TOPIC_BYTES: usize = 1280;

/// The reasons why clients cannot delete the oldest records of a topic.
#[derive(Debug, Error)]
pub enum TrimError {
    #[error("the records of an internal topic cannot be deleted")]
    Internal,
    #[error("records can be deleted only if the topic's cleanup.policy includes delete")]
    OnlyCompacted,
    #[error(transparent)]
    Protected(#[from] DeletionProtected),
}

/// The topic with this name has `deletion.protection.enable`.
#[derive(Debug, Error)]
#[error("topic '{0}' is protected against deletion: set its deletion.protection.enable to false first")]
pub struct DeletionProtected(Arc<str>);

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
    pub(crate) order: Order,
}

impl Topic {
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
        let is_internal = internal_topics::is_internal(&row.name);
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

    /// Whether its settings name readers for which any retention waits.
    pub(crate) fn waits_for_readers(&self) -> bool {
        self.settings.waits_for_queues || awaited_groups(&self.given).next().is_some()
    }

    /// A partition as the stores name it.
    pub fn offset_key(&self, index: i32) -> ottla_storage::OffsetKey {
        ottla_storage::OffsetKey { topic: self.id, partition: ottla_records::PartitionIndex(index) }
    }

    /// Whether it is the view of an ordered topic.
    pub fn is_view(&self) -> bool {
        matches!(self.order, Order::View)
    }

    /// The log that gets a view batch for each of the topic's batches.
    pub(crate) fn order_view(&self) -> Option<Arc<dyn Log>> {
        match &self.order {
            Order::Topic(view) => view.get().cloned(),
            Order::None | Order::View => None,
        }
    }

    fn held_bytes(&self) -> usize {
        topic_bytes(&self.name, self.partitions.len()) + self.given.held_bytes()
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
    by_name: BTreeMap<Arc<str>, Arc<Topic>>,
    by_id: HashMap<TopicId, Arc<Topic>>,
    /// The topics with a dot in their name, by their [metric name](names::metric_name).
    dotted: HashMap<String, Arc<Topic>>,
    /// The sum over all stored topics.
    partitions: usize,
    /// The sum over all stored topics.
    throttled_bytes: usize,
    /// The sum over all stored topics.
    held_bytes: usize,
    /// The number of default dead-letter topics.
    letter_topics: usize,
    /// The number of topics with `schedule.target`.
    schedules: usize,
    /// The highest id of a log that a stored topic has had. Later logs have higher ids.
    newest_log: LogId,
    /// The internal topics that have no rows. See [`internal`].
    built_in: Arc<[Arc<Topic>]>,
}

impl Topics {
    /// Checks that clients can delete the oldest records of a topic. The caller must have caught up with the other brokers,
    /// because one of them may just have protected the topic.
    pub fn check_trimmable(&self, topic: &Topic) -> Result<(), TrimError> {
        if topic.is_internal {
            Err(TrimError::Internal)
        } else if topic.settings.deletes_old_records || topic.is_view() {
            // The view of a compacted topic has no policy, and nothing else removes its replaced values.
            Ok(self.check_deletion_protection(topic)?)
        } else {
            Err(TrimError::OnlyCompacted)
        }
    }

    /// The protection of an ordered topic or of its view covers both.
    pub(crate) fn check_deletion_protection(&self, topic: &Topic) -> Result<(), DeletionProtected> {
        let other = self.view_of(topic).or_else(|| self.viewed_by(topic)).map(|it| &**it);
        let protected = [topic].into_iter().chain(other).find(|it| it.given.forbids_deletion());
        protected.map_or(Ok(()), |it| Err(DeletionProtected(it.name.clone())))
    }

    pub(crate) fn new(topics: impl IntoIterator<Item = Arc<Topic>>, built_in: Vec<Arc<Topic>>) -> Self {
        let mut all = Self {
            by_name: BTreeMap::new(),
            by_id: HashMap::new(),
            dotted: HashMap::new(),
            partitions: 0,
            throttled_bytes: 0,
            held_bytes: 0,
            letter_topics: 0,
            schedules: 0,
            newest_log: LogId(0),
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

    /// The [estimated memory](topic_bytes) of all topics together.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(crate) fn letter_topics(&self) -> usize {
        self.letter_topics
    }

    /// The topics with `schedule.target`, sorted by name. If there are none, it looks at no topic.
    pub(crate) fn schedules(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.all().filter(|topic| topic.settings.schedule_target.is_some()).take(self.schedules)
    }

    /// Each later log has a larger id.
    pub fn newest_log(&self) -> LogId {
        self.newest_log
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
            self.letter_topics += usize::from(topic.given.letter_group().is_some());
            self.schedules += usize::from(topic.settings.schedule_target.is_some());
            self.newest_log = topic.partitions.iter().map(|log| log.id()).fold(self.newest_log, LogId::max);
            if topic.name.contains('.') {
                self.dotted.insert(names::metric_name(&topic.name), topic.clone());
            }
            self.by_id.insert(topic.id, topic.clone());
            self.by_name.insert(topic.name.clone(), topic.clone());
            self.link_view(&topic);
            let has_retention =
                topic.settings.retention_age.is_some() || topic.settings.retention_bytes.is_some();
            let is_protected = !has_retention || self.check_deletion_protection(&topic).is_err();
            topic
                .partitions
                .iter()
                .for_each(|log| ottla_storage::deletion_notes(&**log).set_protected(is_protected));
        }
    }

    pub(crate) fn remove(&mut self, id: TopicId) {
        let Some(topic) = self.by_id.remove(&id) else { return };
        self.partitions -= topic.partitions.len();
        self.throttled_bytes -= topic.given.throttled_bytes();
        self.held_bytes -= topic.held_bytes();
        self.letter_topics -= usize::from(topic.given.letter_group().is_some());
        self.schedules -= usize::from(topic.settings.schedule_target.is_some());
        self.dotted.remove(&names::metric_name(&topic.name));
        self.by_name.remove(&topic.name);
    }

    /// The view of an ordered topic.
    pub fn view_of(&self, topic: &Topic) -> Option<&Arc<Topic>> {
        self.named(topic.given.view_name()?).filter(|view| view.given.viewed_name() == Some(&topic.name))
    }

    /// The ordered topic of a view.
    pub fn viewed_by(&self, view: &Topic) -> Option<&Arc<Topic>> {
        self.named(view.given.viewed_name()?).filter(|topic| topic.given.view_name() == Some(&view.name))
    }

    /// Gives an ordered topic the log of its view, and lets that log apply the topic's tombstones. `added` is either of the two.
    fn link_view(&self, added: &Topic) {
        let topic = self.viewed_by(added).map_or(added, |topic| topic);
        if let Order::Topic(link) = &topic.order
            && let Some(view) = self.view_of(topic)
            && let Some(log) = view.partition(0)
        {
            link.get_or_init(|| log.clone());
            let own = view.settings.log_settings(&view.name, 0, log.id());
            log.set_settings(own.for_view(topic.settings.compaction));
        }
    }
}

/// Tells whether a topic is plain, ordered, or a view.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    None,
    /// An ordered topic. It has the log of its view once both are in a snapshot.
    Topic(OnceLock<Arc<dyn Log>>),
    View,
}

impl Order {
    pub(crate) fn of(settings: &TopicSettings) -> Self {
        match (settings.view_name(), settings.viewed_name()) {
            (Some(_), _) => Self::Topic(OnceLock::new()),
            (None, Some(_)) => Self::View,
            (None, None) => Self::None,
        }
    }
}

/// An estimate of the most memory that a topic takes, without its settings and its records.
pub fn topic_bytes(name: &str, partitions: usize) -> usize {
    TOPIC_BYTES + 4 * name.len() + partitions * partition_bytes(name)
}

pub(crate) fn partition_bytes(topic: &str) -> usize {
    PARTITION_BYTES + 4 * topic.len()
}

/// A new random id. Its text does not begin with `-`, because command-line tools would take it for an option.
pub(crate) fn fresh_id(random: &dyn Random) -> TopicId {
    loop {
        let id = TopicId(random.next_16());
        if !id.to_string().starts_with('-') {
            return id;
        }
    }
}
