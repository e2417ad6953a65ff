//! The store in memory: its logs, the appends that wait for a commit, and the threads that receive the
//! results.

#[cfg(test)]
mod tests;

use std::{
    any::Any,
    collections::{BTreeMap, HashMap},
    fmt, io,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use ottla_records::{BatchMut, LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    AppendError, Appender, BoxFuture, CleanerPace, DataDir, Delivery, DeliveryReceiver, GroupStore, Log,
    LogSettings, Produced, ProducerEntry, SchemaStore, SecurityStore, SettingStore, Storage, StorageError,
    StorageMetrics, Ticket, TicketSender, TopicStore,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::{
    groups::MemoryGroups,
    log::{Content, MemoryLog},
    schemas::MemorySchemas,
    security::MemorySecurity,
    settings::MemorySettings,
    topics::MemoryTopics,
};

/// When appends become durable.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Commits {
    /// Each one immediately.
    #[default]
    AtOnce,
    /// All waiting ones, when [`MemoryStorage::commit`] is called.
    Manual,
}

/// The options of a store in memory.
#[derive(Clone, Debug)]
pub struct MemoryOptions {
    /// The leader epoch of its batches.
    pub leader_epoch: LeaderEpoch,
    /// When appends become durable.
    pub commits: Commits,
    /// The maximum size of a batch, in bytes.
    pub max_batch: usize,
    /// The maximum number of idempotent producers remembered for each log.
    pub max_producers: usize,
}

impl Default for MemoryOptions {
    fn default() -> Self {
        Self {
            leader_epoch: LeaderEpoch(0),
            commits: Commits::AtOnce,
            max_batch: 64 << 20,
            max_producers: 1000,
        }
    }
}

#[derive(Debug)]
pub struct MemoryStorage {
    shared: Arc<SharedStore>,
    topics: MemoryTopics,
    groups: MemoryGroups,
    settings: MemorySettings,
    security: MemorySecurity,
    schemas: MemorySchemas,
}

#[derive(Debug)]
struct SharedStore {
    options: MemoryOptions,
    state: Mutex<StoreState>,
}

#[derive(Default)]
struct StoreState {
    logs: HashMap<LogId, Arc<MemoryLog>>,
    appenders: Vec<mpsc::UnboundedSender<Delivery>>,
    waiting: Vec<Waiting>,
    /// The number of appended batches. It serves as the time when producers are dropped.
    appends: i64,
    /// The error for all appends after the store has stopped.
    closed: Option<AppendError>,
}

/// An append that waits for a commit.
struct Waiting {
    appender: usize,
    log: Arc<MemoryLog>,
    batch: Produced,
    ticket: TicketSender,
}

impl MemoryStorage {
    /// Converts a broker's storage to this type, for tests.
    ///
    /// # Panics
    /// If the storage is of another kind.
    pub fn of(storage: &dyn Storage) -> &Self {
        (storage as &dyn Any).downcast_ref().expect("the storage is in memory")
    }

    /// The store of topics, with its faults.
    pub fn topics(&self) -> &MemoryTopics {
        &self.topics
    }

    /// The store of schemas, with its faults.
    pub fn schemas(&self) -> &MemorySchemas {
        &self.schemas
    }

    /// The store of groups, with its faults.
    pub fn groups(&self) -> &MemoryGroups {
        &self.groups
    }

    /// An empty store.
    pub fn new(options: MemoryOptions) -> Self {
        let shared = SharedStore { options, state: Mutex::default() };
        Self {
            shared: Arc::new(shared),
            topics: MemoryTopics::default(),
            groups: MemoryGroups::default(),
            settings: MemorySettings::default(),
            security: MemorySecurity::default(),
            schemas: MemorySchemas::default(),
        }
    }

    /// Commits all waiting appends and delivers the results.
    pub fn commit(&self) {
        self.shared.state.lock().commit(self.shared.options.leader_epoch);
    }

    /// Fails all waiting appends with `error`, as after a failed commit. Their batches are in no log.
    pub fn fail(&self, error: &AppendError) {
        self.shared.state.lock().fail(error);
    }

    /// The number of appends that wait for a commit.
    pub fn waiting(&self) -> usize {
        self.shared.state.lock().waiting.len()
    }

    /// Stops this store as a crash would, and returns a new one with the durable data and the next leader
    /// epoch. Waiting appends fail with [`AppendError::Failed`], and their batches are lost.
    pub fn restart(&self) -> Self {
        let mut state = self.shared.state.lock();
        let crashed = AppendError::Failed("it was restarted".into());
        state.fail(&crashed);
        state.closed = Some(crashed);
        let kept = |log: &Arc<MemoryLog>| {
            let log = MemoryLog::new(log.id(), log.content(), log.settings());
            (log.id(), Arc::new(log))
        };
        let logs = state.logs.values().map(kept).collect();
        let LeaderEpoch(epoch) = self.shared.options.leader_epoch;
        let options = MemoryOptions {
            leader_epoch: LeaderEpoch(epoch.saturating_add(1)),
            ..self.shared.options.clone()
        };
        let state = StoreState { logs, appends: state.appends, ..StoreState::default() };
        let shared = SharedStore { options, state: Mutex::new(state) };
        Self {
            shared: Arc::new(shared),
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            settings: self.settings.clone(),
            security: self.security.clone(),
            schemas: self.schemas.clone(),
        }
    }
}

impl StoreState {
    fn commit(&mut self, epoch: LeaderEpoch) {
        let mut deliveries: BTreeMap<usize, Delivery> = BTreeMap::new();
        let mut written: BTreeMap<LogId, Arc<MemoryLog>> = BTreeMap::new();
        for Waiting { appender, log, batch, ticket } in self.waiting.drain(..) {
            self.appends += 1;
            let answer = log.append(&batch, epoch, TimestampMs(self.appends));
            if matches!(answer, Ok(appended) if !appended.duplicate) {
                written.insert(log.id(), log);
                if let Some(view) = batch.order_view.clone().map(<dyn Log>::downcast::<MemoryLog>) {
                    // Only a deleted view refuses a view batch.
                    let _ = view.append(&view_batch_of(&batch), epoch, TimestampMs(self.appends));
                    written.insert(view.id(), view);
                }
            }
            deliveries.entry(appender).or_default().answers.push((ticket, answer));
        }
        for log in written.values() {
            self.tell_watchers(log, &mut deliveries);
        }
        self.deliver(deliveries);
    }

    fn tell_watchers(&self, log: &MemoryLog, deliveries: &mut BTreeMap<usize, Delivery>) {
        let watchers = log.watchers();
        for appender in (0..self.appenders.len()).filter(|appender| watchers & 1 << (appender % 64) != 0) {
            deliveries.entry(appender).or_default().advanced.push(log.id());
        }
    }

    fn fail(&mut self, error: &AppendError) {
        let mut deliveries: BTreeMap<usize, Delivery> = BTreeMap::new();
        for Waiting { appender, ticket, .. } in self.waiting.drain(..) {
            deliveries.entry(appender).or_default().answers.push((ticket, Err(error.clone())));
        }
        self.deliver(deliveries);
    }

    fn deliver(&self, deliveries: BTreeMap<usize, Delivery>) {
        for (appender, delivery) in deliveries {
            if let Some(thread) = self.appenders.get(appender) {
                // The thread may have ended.
                let _ = thread.send(delivery);
            } else {
                // Markers come from no appender.
                delivery.answers.into_iter().for_each(|(ticket, answer)| drop(ticket.send(answer)));
            }
        }
    }
}

#[async_trait]
impl Storage for MemoryStorage {
    fn topics(&self) -> &dyn TopicStore {
        &self.topics
    }

    fn groups(&self) -> &dyn GroupStore {
        &self.groups
    }

    fn settings(&self) -> &dyn SettingStore {
        &self.settings
    }

    fn schemas(&self) -> &dyn SchemaStore {
        &self.schemas
    }

    fn security(&self) -> &dyn SecurityStore {
        &self.security
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.shared.options.leader_epoch
    }

    fn metrics(&self) -> StorageMetrics {
        StorageMetrics::default()
    }

    fn data_dir(&self) -> io::Result<DataDir> {
        Ok(DataDir { path: "/memory".into(), free_bytes: u64::MAX, total_bytes: u64::MAX })
    }

    fn appender(&self) -> (Box<dyn Appender>, DeliveryReceiver) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut state = self.shared.state.lock();
        let appender = MemoryAppender { number: state.appenders.len(), shared: self.shared.clone() };
        state.appenders.push(sender);
        (Box::new(appender), receiver)
    }

    fn append_marker(&self, log: Arc<dyn Log>, marker: Produced) -> Ticket {
        MemoryAppender { number: usize::MAX, shared: self.shared.clone() }.append(log, marker)
    }

    fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<dyn Log> {
        let mut state = self.shared.state.lock();
        let new = || {
            let content = Content::new(self.shared.options.max_producers);
            Arc::new(MemoryLog::new(id, content, settings.clone()))
        };
        let log = state.logs.entry(id).or_insert_with(new).clone();
        log.set_settings(settings);
        log
    }

    fn delete_log(&self, log: &Arc<dyn Log>) -> BoxFuture<Result<(), StorageError>> {
        let log = log.clone().downcast::<MemoryLog>();
        log.delete();
        let mut state = self.shared.state.lock();
        state.logs.remove(&log.id());
        let mut deliveries = BTreeMap::new();
        state.tell_watchers(&log, &mut deliveries);
        state.deliver(deliveries);
        drop(state);
        self.topics.log_is_gone(log.id());
        Box::pin(async { Ok(()) })
    }

    fn producers(&self, log: &Arc<dyn Log>) -> BoxFuture<Vec<ProducerEntry>> {
        // The engine also asks about a log of its own.
        let own = (&**log as &dyn Any).downcast_ref::<MemoryLog>();
        let producers = own.map(MemoryLog::producers).unwrap_or_default();
        Box::pin(async { producers })
    }

    /// Logs are never compacted here.
    fn set_cleaner_pace(&self, _pace: CleanerPace) {}

    /// Producers never expire here.
    fn set_producer_expiration(&self, _age: Duration) {}

    fn delete_records(&self, log: &Arc<dyn Log>, offset: Offset) -> BoxFuture<Result<Offset, AppendError>> {
        let log = log.clone().downcast::<MemoryLog>();
        let moved = if log.is_deleted() {
            Err(AppendError::Deleted)
        } else {
            ottla_storage::deletion_notes(&*log)
                .begin(offset.min(log.bounds().high_watermark), ottla_storage::DeletedBy::Request);
            log.set_log_start(offset);
            Ok(log.bounds().log_start)
        };
        Box::pin(async { moved })
    }

    async fn close(&self) -> Result<(), StorageError> {
        let mut state = self.shared.state.lock();
        state.commit(self.shared.options.leader_epoch);
        state.closed.get_or_insert_with(|| AppendError::Failed("it was shut down".into()));
        Ok(())
    }
}

/// The interface through which a thread appends to a [`MemoryStorage`].
#[derive(Debug)]
pub struct MemoryAppender {
    number: usize,
    shared: Arc<SharedStore>,
}

#[async_trait]
impl Appender for MemoryAppender {
    fn number(&self) -> usize {
        self.number
    }

    async fn ready(&self, _bytes: usize) {}

    fn append(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        let log = log.downcast::<MemoryLog>();
        let (ticket, answer) = Ticket::new();
        let SharedStore { options, state } = &*self.shared;
        let mut state = state.lock();
        match self.refusal(&state, &log, &batch) {
            Some(error) => {
                let _ = ticket.send(Err(error));
            }
            None => {
                state.waiting.push(Waiting { appender: self.number, log, batch, ticket });
                if options.commits == Commits::AtOnce {
                    state.commit(options.leader_epoch);
                }
            }
        }
        answer
    }
}

impl MemoryAppender {
    fn refusal(&self, state: &StoreState, log: &MemoryLog, batch: &Produced) -> Option<AppendError> {
        if state.closed.is_some() {
            state.closed.clone()
        } else if log.is_deleted() || batch.order_view.as_ref().is_some_and(|view| view.is_deleted()) {
            Some(AppendError::Deleted)
        } else {
            batch.check_size(self.shared.options.max_batch).err()
        }
    }
}

fn view_batch_of(batch: &Produced) -> Produced {
    let mut bytes = batch.bytes.to_vec();
    let mut view_batch = BatchMut::parse(&mut bytes).expect("the batch was checked");
    view_batch.remove_sequence();
    Produced { header: *view_batch.header(), bytes: bytes.into(), stamp: batch.stamp, order_view: None }
}

impl fmt::Debug for StoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreState")
            .field("logs", &self.logs.len())
            .field("waiting", &self.waiting.len())
            .field("closed", &self.closed)
            .finish_non_exhaustive()
    }
}
