//! Starts the parts of a broker, and hands them to the protocol adapters. No part knows the [`Broker`].
//!
//! | module | contents |
//! |---|---|
//! | `handle` | a network thread's handle on the broker |
//! | `operator` | passes an operator's calls about users, MQTT, hanging transactions and alerts to the part or the broker that answers them |

mod handle;
pub mod operator;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock},
};

use ottla_budget::{Budget, Headroom, RecordWorkers};
use ottla_records::{LogId, TopicId};
use ottla_registry::Registry;
use ottla_storage::{
    AppendError, Capabilities, Clock, Random, StateStoreError, Storage, StorageError, StoredSettings,
    TimeJudge, TopicRow, TopicState, Versions, conditions::Conditions,
};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

pub use self::handle::BrokerHandle;
use crate::{
    Catalog, Controller, Env, LiveSettings, LogLevels, LossyRestore, Notices, OffsetsTopic, Ownership,
    RefusedRecords, Security, Topic, Topics, WaitingRecords,
    broker::operator::Operator,
    conditions::ConditionChecks,
    consumers::{history::ConsumerHistory, review_state::Reviews, start_positions::ConsumerWatch},
    controller::remember_configured,
    diagnostics::metrics::Metrics,
    groups::{GroupParts, offsets_topic::OffsetsLog},
    metadata::{
        internal_topics::{INTERNAL, OFFSETS_LOG},
        live_settings::configure_storage,
        notes::Notes,
        topics::fresh_id,
    },
    queues::{Queues, delivery::Delivery},
    records::{RecordReader, RecordWriter},
    services::failures::Failures,
    settings::{BrokerSettings, SettingError, TopicSettings},
    topics::restore_gaps,
    transactions::Transactions,
};

/// The reasons why a broker cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The stored state cannot be read.
    #[error(transparent)]
    Store(#[from] StateStoreError),
    /// The log of a deleted topic cannot be removed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The offsets of lost records cannot be skipped.
    #[error("cannot skip the offsets that the restored data may lack: {0}")]
    Gap(AppendError),
    /// A stored setting is no longer valid.
    #[error("topic '{0}' has an invalid stored setting: {1}")]
    Setting(String, SettingError),
}

pub struct Broker {
    env: Arc<Env>,
    catalog: Arc<Catalog>,
    refused: Arc<RefusedRecords>,
    security: Arc<Security>,
    controller: Arc<Controller>,
    offsets_topic: Arc<OffsetsTopic>,
    transactions: Arc<Transactions>,
    registry: Arc<Registry>,
    writer: Arc<RecordWriter>,
    workers: RecordWorkers,
    reader: RecordReader,
    pub(crate) queues: Arc<Queues>,
    delivery: Arc<Delivery>,
    condition_checks: Arc<ConditionChecks>,
    operator: Arc<Operator>,
    cluster_id: String,
    kept_settings: Option<StoredSettings>,
    /// Reaches each thread that has a handle.
    pub(crate) threads: Mutex<Vec<mpsc::Sender<oneshot::Sender<()>>>>,
    log_levels: OnceLock<Arc<dyn LogLevels>>,
}

impl Broker {
    /// Starts a broker: loads its topics and opens their logs.
    pub async fn start(
        storage: Arc<dyn Storage>,
        settings: BrokerSettings,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Result<Self, StartError> {
        Self::start_after(storage, settings, clock, random, None).await
    }

    /// The same for a single broker. After a `restore`, its logs first skip the offsets that the lost records may have had.
    pub async fn start_after(
        storage: Arc<dyn Storage>,
        settings: BrokerSettings,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        restore: Option<LossyRestore>,
    ) -> Result<Self, StartError> {
        let (env, kept_settings) = open_env(storage, settings, clock, random).await?;
        let settings = env.settings();
        let workers =
            RecordWorkers::shared(env.storage.workers(), settings.memory.workers, env.headroom.clone());
        let reader = RecordReader::new(workers.clone(), env.conditions.clone());
        let catalog = Arc::new(Catalog::new(env.clone()));
        let security = Arc::new(Security::load(&env, catalog.clone()).await?);
        let cluster_id = env.storage.topics().cluster_id(&fresh_id(&*env.random).to_string()).await?;
        // Open logs apply their retention, so a start with invalid permissions must end before this.
        let log = Arc::new(OffsetsLog::new(&env));
        catalog.open(open_topics(&*env.storage, &settings, &log).await?);
        // The markers of aborted transactions must follow the gaps.
        open_gaps(&env, &catalog, restore).await?;
        let transactions = Arc::new(Transactions::load(&env, catalog.clone()).await?);
        let registry = Registry::new(env.storage.clone(), env.time.clone(), settings.memory.schemas);
        registry.follow().await?;
        if has_new_data(&env, &registry).await {
            registry.skip_no_ids();
        }
        let refused = Arc::new(RefusedRecords::new(env.clone(), catalog.clone()));
        let waiting = Arc::new(WaitingRecords::new(env.clone(), catalog.clone()));
        let controller = Arc::new(Controller {
            env: env.clone(),
            catalog: catalog.clone(),
            security: security.clone(),
            registry: registry.clone(),
            refused: refused.clone(),
            waiting: waiting.clone(),
            revocations: Default::default(),
            changing: Arc::default(),
        });
        let writer = Arc::new(RecordWriter {
            undeleting: Default::default(),
            env: env.clone(),
            catalog: catalog.clone(),
            controller: controller.clone(),
            registry: registry.clone(),
            waiting: waiting.clone(),
            workers: workers.clone(),
        });
        controller.store_configurations(&[]).await;
        let offsets_topic = Arc::new(OffsetsTopic {
            env: env.clone(),
            catalog: catalog.clone(),
            controller: controller.clone(),
            log,
        });
        let queues = Arc::new(Queues::new(env.clone(), catalog.clone(), reader.clone(), waiting.clone()));
        let delivery = Arc::new(Delivery::new(
            controller.clone(),
            queues.clone(),
            reader.clone(),
            writer.clone(),
            transactions.clone(),
        ));
        if env.ownership.owns_all_shards() {
            queues.rewind().await?;
        }
        let condition_checks = Arc::new(ConditionChecks::new(
            &controller,
            transactions.clone(),
            queues.clone(),
            delivery.clone(),
        ));
        let operator = Arc::new(Operator::new(controller.clone(), condition_checks.clone()));
        Ok(Self {
            queues,
            delivery,
            env,
            catalog,
            refused,
            security,
            controller,
            offsets_topic,
            transactions,
            registry,
            workers,
            reader,
            writer,
            cluster_id,
            kept_settings,
            condition_checks,
            operator,
            log_levels: OnceLock::new(),
            threads: Mutex::default(),
        })
    }

    pub fn env(&self) -> &Arc<Env> {
        &self.env
    }

    pub fn workers(&self) -> &RecordWorkers {
        &self.workers
    }

    pub fn reader(&self) -> &RecordReader {
        &self.reader
    }

    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    pub fn refused(&self) -> &Arc<RefusedRecords> {
        &self.refused
    }

    pub fn security(&self) -> &Arc<Security> {
        &self.security
    }

    pub fn controller(&self) -> &Arc<Controller> {
        &self.controller
    }

    pub fn offsets_topic(&self) -> &Arc<OffsetsTopic> {
        &self.offsets_topic
    }

    pub fn writer(&self) -> &Arc<RecordWriter> {
        &self.writer
    }

    pub fn transactions(&self) -> &Arc<Transactions> {
        &self.transactions
    }

    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    pub fn delivery(&self) -> &Delivery {
        &self.delivery
    }

    pub fn condition_checks(&self) -> &Arc<ConditionChecks> {
        &self.condition_checks
    }

    pub fn operator(&self) -> &Operator {
        &self.operator
    }

    pub fn live_settings(&self) -> &LiveSettings {
        &self.env.live_settings
    }

    pub fn ownership(&self) -> &Arc<Ownership> {
        &self.env.ownership
    }

    pub fn failures(&self) -> &Failures {
        &self.env.failures
    }

    /// The argument for [`Owner::load`](crate::groups::Owner::load).
    pub fn group_parts(&self) -> Arc<GroupParts> {
        let env = self.env.clone();
        let catalog = self.catalog.clone();
        Arc::new(GroupParts {
            env,
            catalog,
            security: self.security.clone(),
            controller: self.controller.clone(),
        })
    }

    pub fn topics(&self) -> Arc<Topics> {
        self.catalog.topics()
    }

    pub fn storage(&self) -> &dyn Storage {
        &*self.env.storage
    }

    /// The limits and abilities of the storage.
    pub fn capabilities(&self) -> &'static Capabilities {
        self.env.storage.capabilities()
    }

    pub fn settings(&self) -> Arc<BrokerSettings> {
        self.env.settings()
    }

    /// The settings that the start took from an earlier one, because the configuration lacks them. `None` if no earlier start has
    /// stored its settings.
    pub fn kept_settings(&self) -> Option<&StoredSettings> {
        self.kept_settings.as_ref()
    }

    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.env.clock
    }

    pub fn random(&self) -> &Arc<dyn Random> {
        &self.env.random
    }

    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// The table in which the parts raise their faults. Readers use [`health`](ConditionChecks::health).
    pub fn conditions(&self) -> &Conditions {
        &self.env.conditions
    }

    /// Rate-limited log lines for events that clients could repeat endlessly.
    pub fn notices(&self) -> &Notices {
        &self.env.notices
    }

    /// The counters of requests and connections.
    pub fn metrics(&self) -> &Metrics {
        &self.env.metrics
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

    /// Waits until each thread with a handle has answered. Returns `false` if one has ended.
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

    /// The memory for responses until they are written, and for groups.
    pub fn memory(&self) -> &Budget {
        &self.env.memory
    }

    /// Decides how old stored data is, even if the clock is wrong.
    pub fn time(&self) -> &Arc<TimeJudge> {
        &self.env.time
    }

    /// Tells the broker how much memory the host leaves beside the budget and the program. Call it once.
    pub fn set_spare_memory(&self, bytes: usize) {
        let plan = self.settings().memory.on_host(bytes);
        self.catalog.limit_memory(plan.topics);
        self.registry.limit_parsing(plan.schema_parsing);
    }

    /// Keeps the broker in step with its cluster. It must run as long as the broker serves clients, and never returns.
    pub async fn follow_cluster(self: Arc<Self>) {
        tokio::join!(
            self.controller.keep_following(),
            self.transactions.follow_transactions(),
            self.operator.answer_peers()
        );
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

/// Whether this is the broker's first start on its data. If so, the data cannot be a snapshot of an earlier run. A cluster notes the starts
/// of its brokers only until it has a schema.
async fn has_new_data(env: &Env, registry: &Registry) -> bool {
    if env.storage.cluster().is_none() {
        return env.ownership.leader_epoch().0 == 0;
    }
    let name = format!("started.{}", env.settings().node_id);
    let mut is_first = false;
    let note_start = |known: Option<&str>| {
        is_first = known.is_none();
        Some("true".into())
    };
    registry.size().schemas == 0 && env.notes.update(&name, note_start).await.is_ok() && is_first
}

/// Also returns the [kept settings](Broker::kept_settings).
async fn open_env(
    storage: Arc<dyn Storage>,
    mut settings: BrokerSettings,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
) -> Result<(Arc<Env>, Option<StoredSettings>), StateStoreError> {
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
    let live_settings = Arc::new(LiveSettings::load(&*storage, settings).await?);
    let settings = live_settings.broker();
    configure_storage(&*storage, &time, &settings);
    let ownership = Arc::new(Ownership::new(storage.clone(), live_settings.clone(), followed));
    let notices = Arc::new(Notices::new(clock.clone()));
    let failures = Failures {
        ownership: ownership.clone(),
        clock: clock.clone(),
        conditions: conditions.clone(),
        notices: notices.clone(),
        streaks: Mutex::default(),
    };
    let notes = Notes { storage: storage.clone(), ownership: ownership.clone() };
    let env = Env {
        started_at: time.now_for_numbers(),
        memory: Budget::new(settings.memory.responses).with_headroom(settings.memory.responses_headroom),
        headroom: Headroom::default(),
        metrics: Metrics::default(),
        timer: Default::default(),
        consumer_history: ConsumerHistory::new(notes.clone()),
        notes,
        reviews: Reviews::new(settings.memory.lag),
        fetch_positions: Default::default(),
        consumer_watch: ConsumerWatch::new(settings.memory.consumer_watch),
        reader_holds: Default::default(),
        mqtt_backlogs: Default::default(),
        storage,
        clock,
        time,
        random,
        live_settings,
        ownership,
        conditions,
        failures,
        notices,
    };
    Ok((Arc::new(env), kept_settings))
}

async fn open_gaps(env: &Env, catalog: &Catalog, restore: Option<LossyRestore>) -> Result<(), StartError> {
    if let Some(restore) = restore {
        restore_gaps::add(env, catalog, restore).await?;
    }
    let topics = catalog.topics();
    restore_gaps::load(&*env.storage, &topics).await?;
    if env.ownership.owns_all_shards() {
        restore_gaps::complete(&*env.storage, &topics).await.map_err(StartError::Gap)?;
    }
    Ok(())
}

async fn open_topics(
    storage: &dyn Storage,
    settings: &BrokerSettings,
    offsets: &Arc<OffsetsLog>,
) -> Result<Topics, StartError> {
    let mut stored = Vec::new();
    for row in storage.topics().load().await?.into_iter().filter(|row| row.state == TopicState::Live) {
        let given = TopicSettings::of_stored(&row.settings)
            .map_err(|error| StartError::Setting(row.name.clone(), error))?;
        stored.push(Arc::new(Topic::open(storage, settings, row, given)));
    }
    let built_in = open_built_in(storage, settings, offsets)
        .map_err(|error| StartError::Setting("an internal topic".into(), error))?;
    Ok(Topics::new(stored, built_in))
}

/// Opens the internal topics that have no rows.
fn open_built_in(
    storage: &dyn Storage,
    broker: &BrokerSettings,
    offsets: &Arc<OffsetsLog>,
) -> Result<Vec<Arc<Topic>>, SettingError> {
    let open = |(name, id, log): (&str, TopicId, LogId)| {
        let settings = TopicSettings::validate([("cleanup.policy", Some("compact"))])?;
        let logs = Vec::from_iter((log != OFFSETS_LOG).then_some(log));
        let state = TopicState::Live;
        let row = TopicRow { id, name: name.into(), logs, settings: BTreeMap::new(), replicas: None, state };
        let mut topic = Topic::open(storage, broker, row, settings);
        if log == OFFSETS_LOG {
            topic.partitions.push(offsets.clone());
        }
        Ok(Arc::new(topic))
    };
    INTERNAL.into_iter().map(open).collect()
}
