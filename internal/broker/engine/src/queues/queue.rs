//! One share group in one partition: its window in memory, and the changes of its row.
//!
//! Each change starts to store the whole row while the window is locked, so the writes have the order of the changes. If one fails,
//! so do all later ones, and the window is dropped and read again.

use std::{
    fmt,
    future::ready,
    ops::RangeInclusive,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{FutureExt, future::Shared};
use ottla_coordinator::share::{Acknowledgement, Holder, State, Window};
use ottla_lean::boxed;
use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    BoxFuture, Log, QueueChange, ReadError, Reservation, ShareKey, ShareRow, StateStoreError,
    conditions::{Case, Named},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Pressure, QueueError, rows, survivors::Survivors};
use crate::{Broker, Topic, failures::UNDELIVERED_RECORDS, settings::QueueSettings};

/// About the memory of a queue with its first runs and without its names, and how much the memory for further runs grows at a time.
const QUEUE_BYTES: usize = 640 + FIRST_RUNS_BYTES;
const FIRST_RUNS_BYTES: usize = 192;
const GROWTH_BYTES: usize = 512;
/// How long a queue must be unchanged before it rests, unless others lack memory.
const REST_AFTER: Duration = Duration::from_secs(5);

/// The outcome of the last write of a row.
pub(super) type Written = Shared<BoxFuture<Result<(), StateStoreError>>>;

pub struct Queue {
    pub(super) key: ShareKey,
    pub(super) topic_name: Arc<str>,
    pub(super) log: Arc<dyn Log>,
    /// Held while the row or the log is read, so that members do not read the same records. It also guards the decoded
    /// offsets that the last fetch has left for the next one.
    pub(super) turn: tokio::sync::Mutex<Option<Box<Survivors>>>,
    state: Mutex<Option<Loaded>>,
    /// Of the sessions that fetch from it.
    waiters: Mutex<Vec<Weak<Notify>>>,
    _memory: Reservation,
}

pub(super) struct Loaded {
    pub(super) window: Window,
    pub(super) settings: QueueSettings,
    /// Whether the window has changes that nobody waits for, and that are not stored yet.
    pub(super) is_dirty: bool,
    settings_version: u64,
    leader_epoch: LeaderEpoch,
    /// From that of the claim to that of the last write.
    pub(super) versions: RangeInclusive<i64>,
    origin: rows::Origin,
    written: Written,
    written_at: Duration,
    memory: Reservation,
}

impl Broker {
    /// The queue of a group in a partition that exists. `waiter` is notified whenever it may have records again, except for new ones.
    pub fn open_queue(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        partition: i32,
        waiter: &Arc<Notify>,
    ) -> Result<Arc<Queue>, QueueError> {
        let log = topic.partition(partition).ok_or(ReadError::Deleted)?.clone();
        self.leader_epoch_of(&log).ok_or(ReadError::Moved)?;
        let key = ShareKey { group: group.clone(), partition: topic.offset_key(partition) };
        let mut table = self.queues.table.lock();
        if !table.contains_key(&key) {
            if self.queues.pressure() == Pressure::Full {
                return Err(QueueError::NoMemory);
            }
            let _memory = self.reserve_for_queues(QUEUE_BYTES + group.len())?;
            let (topic_name, turn, state, waiters) =
                (topic.name.clone(), Default::default(), Mutex::default(), Mutex::default());
            table.insert(
                key.clone(),
                Arc::new(Queue { key: key.clone(), topic_name, log, turn, state, waiters, _memory }),
            );
            self.queues.opened.notify_one();
        }
        let (queue, waiter) = (&table[&key], Arc::downgrade(waiter));
        let mut waiters = queue.waiters.lock();
        waiters.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&waiter));
        waiters.push(waiter);
        Ok(queue.clone())
    }

    pub fn reserve_for_queues(&self, bytes: usize) -> Result<Reservation, QueueError> {
        let mut reserved = self.queues.memory.try_reserve(bytes).ok_or(QueueError::NoMemory)?;
        reserved.hand_over();
        Ok(reserved)
    }
}

impl Queue {
    pub fn log(&self) -> &Arc<dyn Log> {
        &self.log
    }

    /// Reads the row, or notices that it was reset or deleted. A session calls this before its first fetch.
    #[boxed]
    pub async fn refresh(&self, broker: &Broker) -> Result<(), QueueError> {
        let _turn = self.turn.lock().await;
        if self.state.lock().is_some() {
            let row =
                broker.storage().groups().shares(&self.key.group, Some(self.key.partition)).await?.pop();
            self.state.lock().take_if(|it| !row.is_some_and(|row| it.versions.contains(&row.version)));
        }
        self.load(broker).await
    }

    /// Applies all acknowledgements or none. The future ends when they are durable, and need not be polled for that.
    pub async fn acknowledge(
        &self,
        broker: &Broker,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), StateStoreError>> + use<>, QueueError> {
        if self.with(broker, |_| ()).is_err() {
            let _turn = self.turn.lock().await;
            self.load(broker).await?;
        }
        self.with(broker, |it| {
            it.window.acknowledge(
                holder,
                acknowledgements,
                &it.settings.rules,
                broker.clock().monotonic(),
            )?;
            Ok(self.store(broker, it, None))
        })?
    }

    /// Releases the records of a session.
    pub fn give_back(&self, broker: &Broker, holder: Holder) {
        let now = broker.clock().monotonic();
        let _ = self.with(broker, |it| it.is_dirty |= it.window.give_back(holder, &it.settings.rules, now));
    }

    pub fn is_held_by(&self, holder: Holder) -> bool {
        let state = self.state.lock();
        state
            .iter()
            .flat_map(|it| it.window.runs())
            .any(|(_, run)| matches!(run.state, State::Held(it, _) if it == holder))
    }

    /// The end of the log, if sessions should drop the queue to save memory. It has nothing for them until the log grows.
    pub fn may_rest(&self, broker: &Broker) -> Option<Offset> {
        let wait = match broker.queues.pressure() {
            Pressure::Low => return None,
            Pressure::Medium | Pressure::High | Pressure::Severe => REST_AFTER,
            Pressure::Full => Duration::ZERO,
        };
        let (end, state) = (self.log.bounds().high_watermark, self.state.lock());
        let it = state.as_ref().filter(|it| it.window.start() == end.0 && it.window.end() == end.0)?;
        let is_stored = !it.is_dirty && matches!(it.written.clone().now_or_never(), Some(Ok(())));
        (is_stored && broker.clock().monotonic() >= it.written_at + wait).then_some(end)
    }

    /// Whether records in back-off keep new ones from the members.
    pub(super) fn is_stalled(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|it| {
            it.window.is_stalled(&it.settings.rules) && it.window.end() < self.log.bounds().high_watermark.0
        })
    }

    /// Ends the locks and waits that are due, and stores what has changed.
    pub(super) fn tick(&self, broker: &Broker) {
        // Nobody else may be waiting for the last write, and only a poll shows its failure.
        let written = self.state.lock().as_ref().map(|it| it.written.clone());
        written.and_then(FutureExt::now_or_never);
        let _ = self.with(broker, |it| {
            it.is_dirty |= it.window.tick(&it.settings.rules, broker.clock().monotonic());
            if it.is_dirty {
                drop(self.store(broker, it, None));
            }
            it.count_memory(broker)
        });
    }

    /// A case about this queue.
    pub(super) fn case(&self, detail: &dyn fmt::Display) -> Case {
        Case::new(&format!("{} in group {:?}", self.log.name(), self.key.group), detail)
            .naming(Named::Topic(self.topic_name.to_string()))
            .naming(Named::Group(self.key.group.to_string()))
    }

    /// Whether the window has something that must reach the store before it is dropped.
    pub(super) fn has_work(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|it| it.is_dirty || it.has_dead_records())
    }

    /// Runs work on the window if that is current. Then it wakes those who can go on.
    pub(super) fn with<T>(
        &self,
        broker: &Broker,
        work: impl FnOnce(&mut Loaded) -> T,
    ) -> Result<T, QueueError> {
        let (leader_epoch, mut state) = (broker.leader_epoch_of(&self.log), self.state.lock());
        let is_outdated = |it: &mut Loaded| {
            Some(it.leader_epoch) != leader_epoch
                || matches!(it.written.peek(), Some(Err(_)))
                || self.log.is_deleted()
        };
        if state.take_if(is_outdated).is_some() {
            self.wake();
        }
        let Some(it) = state.as_mut() else {
            return Err(if leader_epoch.is_some() { QueueError::Outdated } else { ReadError::Moved.into() });
        };
        if it.settings_version != broker.settings_version() {
            (it.settings_version, it.settings) =
                (broker.settings_version(), broker.queue_settings(&self.key.group));
        }
        let before = it.window.next_available(&it.settings.rules);
        broker.queues.pressure().limit(&mut it.settings);
        let done = work(it);
        if it.window.next_available(&it.settings.rules).is_some_and(|next| before.is_none_or(|it| next < it))
        {
            self.wake();
        }
        Ok(done)
    }

    pub(super) fn wake(&self) {
        self.waiters.lock().iter().filter_map(Weak::upgrade).for_each(|it| it.notify_one());
    }

    /// Starts to store the row, together with another change.
    pub(super) fn store(&self, broker: &Broker, it: &mut Loaded, other: Option<QueueChange>) -> Written {
        let (version, bounds) = (it.versions.end() + 1, self.log.bounds());
        let row = ShareRow {
            key: self.key.clone(),
            version,
            start: Offset(it.window.start()),
            finished: it.window.finished(),
            log: (bounds.log_start, bounds.high_watermark),
            state: rows::encode(&it.window, it.origin, &**broker.clock()).into(),
        };
        let changes = [QueueChange::Advance(row)].into_iter().chain(other).collect();
        it.written = broker.storage().groups().change_queues(changes).shared();
        it.written_at = broker.clock().monotonic();
        (it.versions, it.is_dirty) = (*it.versions.start()..=version, false);
        if it.has_dead_records() {
            broker.queues.has_dead_records.notify_one();
        }
        if it.window.take_dropped() {
            let why =
                "records have reached share.delivery.count.limit, and the group has no dead-letter topic";
            broker.conditions().raise(&UNDELIVERED_RECORDS, self.case(&why));
        }
        it.written.clone()
    }

    /// Claims the row, unless the window is current. The caller must hold the turn.
    #[boxed]
    pub(super) async fn load(&self, broker: &Broker) -> Result<(), QueueError> {
        match self.with(broker, |_| ()) {
            Err(QueueError::Outdated) if self.log.is_deleted() => return Err(ReadError::Deleted.into()),
            Err(QueueError::Outdated) => {}
            done => return done,
        }
        let leader_epoch = broker.leader_epoch_of(&self.log).ok_or(ReadError::Moved)?;
        let (settings_version, settings) =
            (broker.settings_version(), broker.queue_settings(&self.key.group));
        let (store, version) = (broker.storage().groups(), rows::new_version(&**broker.random()));
        let row = match store.claim_share(self.key.clone(), version, None).await? {
            Some(row) => row,
            None => {
                let new = broker.first_row(&self.key, &self.log).await?;
                store.claim_share(self.key.clone(), version, Some(new)).await?.ok_or(QueueError::NoGroup)?
            }
        };
        let window = rows::decode(&row, settings.rules.backoff_max, &**broker.clock());
        let (mut window, mut origin) = window.zip(rows::origin_of(&row)).ok_or(QueueError::Unreadable)?;
        if origin.time == TimestampMs::NONE {
            origin.time = broker.clock().wall();
        }
        // A reset can leave the row ahead of the log. The records that come next must not count as finished.
        let end = self.log.bounds().high_watermark.0;
        let is_dirty = window.end() > end;
        if is_dirty {
            window = window.cut(end).ok_or(ReadError::Moved)?;
        }
        let written = ready(Ok(())).boxed().shared();
        let (versions, memory) = (version..=version, broker.reserve_for_queues(0)?);
        let loaded = Loaded {
            window,
            settings,
            is_dirty,
            settings_version,
            leader_epoch,
            versions,
            origin,
            written,
            written_at: broker.clock().monotonic(),
            memory,
        };
        *self.state.lock() = Some(loaded);
        broker.queues.has_dead_records.notify_one();
        Ok(())
    }
}

impl Loaded {
    fn has_dead_records(&self) -> bool {
        self.window.runs().any(|(_, run)| matches!(run.state, State::Dead(_)))
    }

    /// Adapts the reservation to the window. If that fails, the window must take no new records.
    pub(super) fn count_memory(&mut self, broker: &Broker) -> Result<(), QueueError> {
        let wanted = self.window.held_bytes().saturating_sub(FIRST_RUNS_BYTES).next_multiple_of(GROWTH_BYTES);
        self.memory.shrink(wanted);
        if wanted > self.memory.bytes() {
            self.memory.merge(broker.reserve_for_queues(wanted - self.memory.bytes())?);
        }
        Ok(())
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("key", &self.key).finish_non_exhaustive()
    }
}
