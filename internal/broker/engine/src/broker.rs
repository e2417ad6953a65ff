//! The broker's state that all threads share: its settings, its identity, and the current snapshot of its
//! topics.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use ottla_lean::{SortedMap, boxed};
use ottla_records::{LeaderEpoch, ProducerId, TimestampMs, TopicId};
use ottla_registry::Registry;
use ottla_storage::{
    Budget, Capabilities, Clock, ClusterView, Random, StateStoreError, Storage, StorageError, StoredSettings,
    TimeJudge, TopicRow, TopicState, Versions,
    clock_numbers::{lowest_epoch, lowest_producer_id},
    conditions::Conditions,
};
use parking_lot::{Mutex, RwLock};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    client_settings::{ClientSettings, configure_storage},
    cluster::view_of_one,
    conditions::Measurements,
    failures::Streak,
    internal,
    log_levels::LogLevels,
    metrics::Metrics,
    notices::Notices,
    offsets_topic::OffsetsLog,
    operator::MqttCall,
    ordered::prepare_stored_views,
    queues::Queues,
    refused::RefusedRecords,
    security::Security,
    settings::{
        BrokerSettings, Configurations, SettingError, TopicSettings, configurations, unknown_configuration,
    },
    topics::{Topic, Topics, fresh_id},
    transactions::Transactions,
};

/// How many producer ids are reserved at a time.
const PRODUCER_ID_BLOCK: u32 = 1000;
/// If the stored producer ids are ahead of the clock by more than this many milliseconds, the clock was set back.
const CLOCK_BEHIND_MS: i64 = 60_000;

/// The reasons why a broker cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The stored state cannot be read.
    #[error(transparent)]
    Store(#[from] StateStoreError),
    /// The log of a deleted topic cannot be removed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A stored setting is no longer valid.
    #[error("topic '{0}' has an invalid stored setting: {1}")]
    Setting(String, SettingError),
}

pub struct Broker {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) client_settings: ClientSettings,
    pub(crate) security: Security,
    pub(crate) transactions: Transactions,
    pub(crate) queues: Queues,
    pub(crate) offsets_log: Arc<OffsetsLog>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    registry: Arc<Registry>,
    cluster_id: String,
    started_at: TimestampMs,
    /// See [`kept_settings`](Self::kept_settings).
    kept_settings: Option<StoredSettings>,
    topics: RwLock<Arc<Topics>>,
    /// Counts the changes to topics.
    topic_changes: watch::Sender<u64>,
    /// The topics that the broker itself writes to.
    pub(crate) own_topics: Mutex<Vec<TopicId>>,
    memory: Budget,
    /// Held while topics are changed.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    /// In a cluster, the versions of the stored state that the broker has adopted.
    pub(crate) followed: Mutex<Versions>,
    /// The view while there is no cluster.
    pub(crate) view_of_one: Arc<ClusterView>,
    /// The reserved producer ids: the next one, and how many are left.
    producer_ids: tokio::sync::Mutex<(i64, u32)>,
    time: Arc<TimeJudge>,
    conditions: Conditions,
    pub(crate) measurements: Measurements,
    notices: Notices,
    /// The recent failures of each kind of work.
    pub(crate) streaks: Mutex<SortedMap<&'static str, Streak>>,
    pub(crate) refused: Mutex<RefusedRecords>,
    metrics: Metrics,
    /// Reaches each thread that has a handle.
    pub(crate) threads: Mutex<Vec<mpsc::Sender<oneshot::Sender<()>>>>,
    log_levels: OnceLock<Arc<dyn LogLevels>>,
    /// The bytes that the host leaves beside the budget and the program.
    pub(crate) spare_memory: OnceLock<usize>,
    /// Reaches the MQTT server, if there is one.
    pub(crate) mqtt_calls: OnceLock<mpsc::Sender<MqttCall>>,
    /// The MQTT routes of this broker, in words.
    pub(crate) mqtt_routes: OnceLock<String>,
}

impl Broker {
    /// Starts a broker: loads its topics and opens their logs.
    #[boxed]
    pub async fn start(
        storage: Arc<dyn Storage>,
        mut settings: BrokerSettings,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Result<Self, StartError> {
        let conditions = storage.conditions().unwrap_or_else(|| Conditions::new(clock.clone()));
        let time = storage
            .time()
            .filter(|time| time.watches(&clock))
            .unwrap_or_else(|| TimeJudge::new(clock, conditions.clone()));
        let clock: Arc<dyn Clock> = time.clone();
        // Whatever changes from here on is read again.
        let followed = match storage.cluster() {
            Some(cluster) => cluster.versions().await?,
            None => Versions::default(),
        };
        let kept_settings = remember_configured(&*storage, &mut settings).await?;
        let client_settings = ClientSettings::load(&*storage, settings).await?;
        let settings = client_settings.broker();
        configure_storage(&*storage, &time, &settings);
        let security = Security::load(&*storage, &settings, &*random).await?;
        let cluster_id = storage.topics().cluster_id(&fresh_id(&*random).to_string()).await?;
        let rows = storage.topics().load().await?.into_iter().filter(|row| row.state == TopicState::Live);
        let open = |row| Ok(Arc::new(open(&*storage, &settings, row)?));
        let stored = rows.map(open).collect::<Result<Vec<_>, StartError>>()?;
        let offsets_log = Arc::new(OffsetsLog::new(&storage));
        let built_in = internal::open(&*storage, &settings, &offsets_log)
            .map_err(|error| StartError::Setting("an internal topic".into(), error))?;
        let topics = Topics::new(stored, built_in);
        let transactions =
            Transactions::load(&*storage, &topics, &*clock, settings.memory_shares().stored).await?;
        let registry = Registry::new(storage.clone(), settings.memory_shares().schemas);
        registry.follow().await?;
        let notices = Notices::new(clock.clone());
        let memory = Budget::new(settings.memory_shares().responses);
        let broker = Self {
            started_at: time.now_for_numbers(),
            time,
            kept_settings,
            queues: Queues::new(settings.memory_shares().queues),
            view_of_one: Arc::new(view_of_one(&settings, storage.leader_epoch())),
            storage,
            client_settings,
            security,
            transactions,
            offsets_log,
            clock,
            random,
            registry,
            cluster_id,
            topics: RwLock::new(Arc::new(topics)),
            topic_changes: watch::Sender::new(0),
            own_topics: Mutex::default(),
            memory,
            changing: Arc::default(),
            followed: Mutex::new(followed),
            producer_ids: tokio::sync::Mutex::new((0, 0)),
            conditions,
            notices,
            measurements: Measurements::default(),
            streaks: Mutex::default(),
            refused: Mutex::default(),
            metrics: Metrics::default(),
            log_levels: OnceLock::new(),
            spare_memory: OnceLock::new(),
            mqtt_calls: OnceLock::new(),
            mqtt_routes: OnceLock::new(),
            threads: Mutex::default(),
        };
        broker.report_acls();
        broker.store_configurations(&[]).await;
        if broker.owns_all_shards() {
            broker.rewind_queues().await?;
            broker.review_hanging_transactions();
        }
        Ok(broker)
    }

    pub fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// The limits and abilities of the storage.
    pub fn capabilities(&self) -> &'static Capabilities {
        self.storage.capabilities()
    }

    pub fn settings(&self) -> Arc<BrokerSettings> {
        self.client_settings.broker()
    }

    /// The settings that the start took from an earlier one, because the configuration lacks them. `None` if no earlier start has
    /// stored its settings.
    pub fn kept_settings(&self) -> Option<&StoredSettings> {
        self.kept_settings.as_ref()
    }

    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    pub fn random(&self) -> &Arc<dyn Random> {
        &self.random
    }

    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// The table in which the parts raise their faults. Readers use [`health`](Self::health).
    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    /// Rate-limited log lines for events that clients could repeat endlessly.
    pub fn notices(&self) -> &Notices {
        &self.notices
    }

    /// The counters of requests and connections.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The levels of the log, if they can change.
    pub fn log_levels(&self) -> Option<&Arc<dyn LogLevels>> {
        self.log_levels.get()
    }

    /// Lets clients change the levels of the log. Only the first call has an effect.
    pub fn set_log_levels(&self, levels: Arc<dyn LogLevels>) {
        let _ = self.log_levels.set(levels);
    }

    /// The cluster's id. It is created once and stored.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The leader epoch. It rises with each start. In a cluster, only [`leader_epoch_of`](Self::leader_epoch_of) has a meaning.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.storage.leader_epoch()
    }

    /// Waits until each thread with a handle has answered. Returns `false` if one has ended.
    #[boxed]
    pub async fn ping_threads(&self) -> bool {
        let threads = self.threads.lock().clone();
        for thread in threads {
            let (ping, answer) = oneshot::channel();
            if thread.send(ping).await.is_err() || answer.await.is_err() {
                return false;
            }
        }
        true
    }

    pub fn topics(&self) -> Arc<Topics> {
        self.topics.read().clone()
    }

    /// Notifies the receiver when topics change, or the permissions that decide who may see them.
    pub fn topic_changes(&self) -> watch::Receiver<u64> {
        self.topic_changes.subscribe()
    }

    /// The memory for responses until they are written, and for groups.
    pub fn memory(&self) -> &Budget {
        &self.memory
    }

    /// Runs something short while no topic can be created or deleted.
    pub(crate) fn while_topics_stay<T>(&self, work: impl FnOnce(&Topics) -> T) -> T {
        work(&self.topics.read())
    }

    /// Changes the topics that clients see. They are copied only if a reader still holds the snapshot. The
    /// caller must hold [`changing`](Self::changing).
    pub(crate) fn publish(&self, change: impl FnOnce(&mut Topics)) {
        let mut current = self.topics.write();
        if let Some(topics) = Arc::get_mut(&mut current) {
            change(topics);
            drop(current);
        } else {
            // Readers must not wait for the copy.
            drop(current);
            let old = self.topics();
            let mut next = Topics::clone(&old);
            change(&mut next);
            *self.topics.write() = Arc::new(next);
        }
        self.report_topic_memory();
        self.announce_topic_change();
    }

    /// Notifies the receivers of [`topic_changes`](Self::topic_changes).
    pub(crate) fn announce_topic_change(&self) {
        self.topic_changes.send_modify(|changes| *changes += 1);
    }

    /// The lowest generation or epoch that a group may begin. The stored ones may come from a copy whose original has gone on.
    pub(crate) fn lowest_group_epoch(&self) -> i32 {
        if self.cluster().is_some() { lowest_epoch(self.started_at) } else { self.leader_epoch().0 }
    }

    /// Decides how old stored data is, even if the clock is wrong.
    pub fn time(&self) -> &Arc<TimeJudge> {
        &self.time
    }

    /// Whether a producer id was given out before this start. If so, an original of the stored state may have raised its epoch.
    pub(crate) fn is_inherited(&self, id: ProducerId) -> bool {
        id < lowest_producer_id(self.started_at)
    }

    /// A new producer id, unique forever. Even a restored copy does not give it out again.
    #[boxed]
    pub async fn next_producer_id(&self) -> Result<ProducerId, StateStoreError> {
        let mut ids = self.producer_ids.lock().await;
        if ids.1 == 0 {
            let (store, now) = (self.storage.topics(), self.time.now_for_numbers().max(self.started_at));
            let mut block = store.reserve_producer_ids(PRODUCER_ID_BLOCK, lowest_producer_id(now)).await?;
            // Without a clock to rely on, a random leap makes it unlikely that a copy meets the ids of its original.
            if ids.0 == 0
                && block.first > lowest_producer_id(TimestampMs(now.0.saturating_add(CLOCK_BEHIND_MS)))
            {
                let leap = i64::from(self.random.next_u64() as u32);
                block = store
                    .reserve_producer_ids(PRODUCER_ID_BLOCK, ProducerId(block.first.0.saturating_add(leap)))
                    .await?;
            }
            *ids = (block.first.0, block.count);
        }
        let id = ids.0;
        *ids = (id + 1, ids.1 - 1);
        Ok(ProducerId(id))
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

/// Adds the settings of an earlier start that must not get lost, and stores those of this one. Returns the added ones.
async fn remember_configured(
    storage: &dyn Storage,
    settings: &mut BrokerSettings,
) -> Result<Option<StoredSettings>, StateStoreError> {
    let earlier = storage.settings().load_configured().await?;
    let brokers = match storage.cluster() {
        Some(_) => configurations(storage.settings().load_settings().await?),
        None => Configurations::new(),
    };
    // In a cluster, the last start may be that of a broker with an outdated file. So this broker's own last start comes first.
    let own = brokers.get(&settings.node_id);
    let kept = earlier.as_ref().map(|earlier| {
        own.into_iter().chain([earlier]).flat_map(|it| settings.keep_remembered(it)).collect()
    });
    // A cluster warns when its brokers agree on the shorter value.
    for [before, now] in
        earlier.iter().filter(|_| brokers.is_empty()).flat_map(|earlier| settings.shortened(earlier))
    {
        // No condition: the operator has asked for the shorter retention.
        tracing::warn!(
            "this broker has {now}, so it deletes data that the previous start has kept with {before}"
        );
    }
    let configured = settings.to_remember();
    if earlier.as_ref() != Some(&configured) || (own.is_none() && !brokers.is_empty()) {
        let storing = async {
            // Each stored configuration leads to the settings on which the brokers have agreed so far.
            if let Some(earlier) =
                brokers.values().find(|it| **it != unknown_configuration()).or(earlier.as_ref())
            {
                while !prepare_stored_views(storage, earlier, settings).await? {}
            }
            storage.settings().store_configured(configured).await
        };
        match storing.await {
            // The broker must start, so that somebody can delete topics.
            Err(error @ StateStoreError::DiskFull) => {
                // No condition: the full disk has its own, and the next start stores the retention.
                tracing::warn!("the configured retention is not stored: {error}")
            }
            stored => stored?,
        }
    }
    Ok(kept)
}

fn open(storage: &dyn Storage, settings: &BrokerSettings, row: TopicRow) -> Result<Topic, StartError> {
    let given = TopicSettings::of_stored(&row.settings)
        .map_err(|error| StartError::Setting(row.name.clone(), error))?;
    Ok(Topic::open(storage, settings, row, given))
}

#[cfg(test)]
mod tests {
    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;

    #[tokio::test]
    async fn producer_ids_continue_across_blocks() {
        let storage = MemoryStorage::new(MemoryOptions::default());
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        let broker =
            Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap();
        for expected in 0..i64::from(PRODUCER_ID_BLOCK) + 5 {
            assert_eq!(broker.next_producer_id().await.unwrap(), ProducerId(expected));
        }
    }
}
