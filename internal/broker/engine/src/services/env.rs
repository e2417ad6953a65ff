//! Holds the services that all parts of the engine use, and the state about [consumers](crate::consumers) that several parts share.
//!
//! It holds no part: neither the catalog, nor users, groups, transactions or queues. So each of these can hold the [`Env`].

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_budget::{Budget, Headroom, RAISE_BUDGET};
use ottla_records::TimestampMs;
use ottla_storage::{
    AppendError, Appended, BackupError, BackupStatus, BoxFuture, Clock, DamageReport, Random, SortingMetrics,
    StateStoreError, Storage, StorageMetrics, Ticket, TimeJudge, conditions::Conditions,
};
use tokio::time::sleep;

use crate::{
    LiveSettings, Notices, Ownership, Topic, Topics,
    consumers::{
        fetch_positions::FetchPositions, history::ConsumerHistory, mqtt_backlogs::MqttBacklogs,
        reader_holds::ReaderHolds, review_state::Reviews, start_positions::ConsumerWatch,
    },
    diagnostics::metrics::Metrics,
    metadata::notes::Notes,
    services::{failures::Failures, timer::MeasurementTimer},
    settings::BrokerSettings,
};

/// How often an append looks whether an outage of the bucket has ended.
const OUTAGE_PAUSE: Duration = Duration::from_millis(250);

/// The storage, the clock, the settings, the reports and the knowledge of consumers of one broker.
pub struct Env {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) started_at: TimestampMs,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) live_settings: Arc<LiveSettings>,
    pub(crate) ownership: Arc<Ownership>,
    /// The memory for responses until they are written, and for groups.
    pub(crate) memory: Budget,
    pub(crate) headroom: Headroom,
    pub(crate) conditions: Conditions,
    pub(crate) failures: Failures,
    pub(crate) notices: Arc<Notices>,
    pub(crate) metrics: Metrics,
    pub(crate) timer: MeasurementTimer,
    pub(crate) notes: Notes,
    pub(crate) consumer_history: ConsumerHistory,
    pub(crate) reviews: Reviews,
    pub(crate) fetch_positions: FetchPositions,
    pub(crate) consumer_watch: ConsumerWatch,
    pub(crate) reader_holds: ReaderHolds,
    pub(crate) mqtt_backlogs: MqttBacklogs,
}

/// Reads a text that [`store_note`] has stored.
pub async fn load_note(env: &Env, name: &str) -> Result<Option<String>, StateStoreError> {
    let mut found = None;
    let read = |text: Option<&str>| {
        found = text.map(String::from);
        None
    };
    env.notes.update(name, read).await.map(|()| found)
}

/// Stores a text with the broker's state, so that every backup has it.
pub async fn store_note(env: &Env, name: &str, text: String) -> Result<(), StateStoreError> {
    env.notes.update(name, |_| Some(text.clone())).await
}

impl Env {
    /// Brings the next review of the groups forward, if a disk limit depends on it.
    pub(crate) fn renew_disk_holds(&self) {
        if self.settings().retention_disk_percent.is_some() {
            self.reviews.are_holds_outdated.store(true, Ordering::Release);
            self.timer.review_due.notify_one();
        }
    }

    pub fn consumer_watch(&self) -> &ConsumerWatch {
        &self.consumer_watch
    }

    pub fn mqtt_backlogs(&self) -> &MqttBacklogs {
        &self.mqtt_backlogs
    }

    pub fn storage_metrics(&self) -> StorageMetrics {
        self.storage.metrics()
    }

    pub fn sorting_metrics(&self) -> Option<SortingMetrics> {
        self.storage.sorting_metrics()
    }

    pub fn backup(&self) -> Option<BackupStatus> {
        self.storage.backup()
    }

    /// See [`Storage::waits_for_bucket`].
    pub fn waits_for_bucket(&self) -> bool {
        self.storage.waits_for_bucket()
    }

    /// See [`Storage::wait_until_durable`].
    pub fn wait_until_durable(&self) -> BoxFuture<Result<(), BackupError>> {
        self.storage.wait_until_durable()
    }

    /// Awaits an append, even through an outage of the bucket. A caller that repeats a failed batch without a sequence needs that,
    /// because the first copy stays in the log.
    pub async fn outlast_outage(&self, ticket: Ticket) -> Result<Appended, AppendError> {
        let answer = ticket.await;
        let Err(AppendError::NotCopied(appended)) = answer else { return answer };
        while self.wait_until_durable().await.is_err() {
            sleep(OUTAGE_PAUSE).await;
        }
        Ok(appended)
    }

    /// See [`Storage::lacks_lease`].
    pub fn lacks_lease(&self) -> bool {
        self.storage.lacks_lease()
    }

    /// The damage that the storage knows of. `None` if it does not look for any.
    pub fn damage(&self) -> Option<DamageReport> {
        self.storage.damage()
    }

    pub fn data_dir(&self) -> Option<PathBuf> {
        self.storage.data_dir().ok().map(|dir| dir.path)
    }

    /// The directories for temporary files, in the order in which to try them.
    pub fn temporary_dirs(&self) -> Vec<PathBuf> {
        self.data_dir().into_iter().chain([std::env::temp_dir()]).collect()
    }

    /// Remembers where clients stood in these topics. Call it just before they go from the catalog.
    pub(crate) fn note_deleted(&self, topics: &[Arc<Topic>]) {
        let now = self.clock.monotonic();
        self.fetch_positions.note_deleted(topics, now);
        self.consumer_watch.resets.note_deleted(topics, now);
    }

    /// Finds the new topics that those clients will read. Call it before any client can see `topics`.
    pub(crate) fn note_topics(&self, topics: &Topics) {
        self.fetch_positions.note_topics(topics, self.clock.monotonic());
    }

    pub(crate) fn settings(&self) -> Arc<BrokerSettings> {
        self.live_settings.broker()
    }

    /// Checks that a kind of stored state may change its size from `before` to `after` bytes. The error is a message.
    ///
    /// Each start loads this state into memory. Only growth is refused, so a broker starts with a smaller budget too.
    pub(crate) fn check_growth(&self, kind: &str, before: usize, after: usize) -> Result<(), String> {
        let most = self.settings().memory.stored;
        if after > before && after > most {
            return Err(format!("all {kind} may take at most {most} bytes: remove some, or {RAISE_BUDGET}"));
        }
        Ok(())
    }
}
