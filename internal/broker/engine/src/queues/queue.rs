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
use ottla_budget::Reservation;
use ottla_coordinator::share::{Acknowledgement, Cause, Holder, State, Window};
use ottla_lean::{SortedMap, boxed};
use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    BoxFuture, Log, PENDING_RECORDS_MAX, QueueChange, ReadError, ShareKey, ShareRow, StateStoreError,
    conditions::{Case, Named},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    context::{QueueContext, QueueError},
    pressure::Pressure,
    remaining_offsets::RemainingOffsets,
};
use crate::{failures::UNDELIVERED_RECORDS, settings::QueueSettings, share_rows};

/// About the memory of a queue with its first runs and without its names, and how much the memory for further runs grows at a time.
const QUEUE_BYTES: usize = 640 + FIRST_RUNS_BYTES;
const FIRST_RUNS_BYTES: usize = 192;
const GROWTH_BYTES: usize = 512;
/// How long a queue must be unchanged before it rests, unless others lack memory.
const REST_AFTER: Duration = Duration::from_secs(5);

/// The outcome of the last write of a row.
type Written = Shared<BoxFuture<Result<(), StateStoreError>>>;

pub struct Queue {
    pub(super) context: Arc<QueueContext>,
    pub(crate) key: ShareKey,
    pub(crate) topic_name: Arc<str>,
    pub(super) log: Arc<dyn Log>,
    /// Held while the row or the log is read, so that members do not read the same records. It also guards the decoded
    /// offsets that the last fetch has left for the next one.
    pub(super) turn: tokio::sync::Mutex<Option<Box<RemainingOffsets>>>,
    state: Mutex<Option<Loaded>>,
    /// One for each session that fetches from the queue.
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
    /// The versions of the row, from the claim to the last write.
    versions: RangeInclusive<i64>,
    origin: share_rows::Origin,
    written: Written,
    written_at: Duration,
    memory: Reservation,
}

/// The first records of a queue that await their dead letters.
pub(crate) struct DeadRecords {
    /// Each with its cause and its number of deliveries.
    pub(crate) offsets: SortedMap<i64, (Cause, u16)>,
    pub(crate) settings: QueueSettings,
    /// The version with which the queue has claimed its row.
    claim: i64,
}

impl Queue {
    pub(super) fn new(
        context: Arc<QueueContext>,
        key: ShareKey,
        topic_name: Arc<str>,
        log: Arc<dyn Log>,
    ) -> Result<Self, QueueError> {
        if context.pressure() == Pressure::Full {
            return Err(QueueError::NoMemory);
        }
        let _memory = context.reserve(QUEUE_BYTES + key.group.len())?;
        let (turn, state, waiters) = Default::default();
        Ok(Self { context, key, topic_name, log, turn, state, waiters, _memory })
    }

    pub fn log(&self) -> &Arc<dyn Log> {
        &self.log
    }

    /// Reads the row, or notices that it was reset or deleted. A session calls this before its first fetch.
    #[boxed]
    pub async fn refresh(&self) -> Result<(), QueueError> {
        let _turn = self.turn.lock().await;
        if self.state.lock().is_some() {
            let row = self
                .context
                .env
                .storage
                .groups()
                .shares(&self.key.group, Some(self.key.partition))
                .await?
                .pop();
            self.state.lock().take_if(|it| !row.is_some_and(|row| it.versions.contains(&row.version)));
        }
        self.load().await
    }

    /// Applies all acknowledgements or none. The future ends when they are durable, and need not be polled for that.
    pub async fn acknowledge(
        &self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), StateStoreError>> + use<>, QueueError> {
        if self.with(|_| ()).is_err() {
            let _turn = self.turn.lock().await;
            self.load().await?;
        }
        self.with(|it| {
            it.window.acknowledge(
                holder,
                acknowledgements,
                &it.settings.rules,
                self.context.env.clock.monotonic(),
            )?;
            Ok(self.store(it, None))
        })?
    }

    /// Releases the records of a session.
    pub fn give_back(&self, holder: Holder) {
        let now = self.context.env.clock.monotonic();
        let _ = self.with(|it| it.is_dirty |= it.window.give_back(holder, &it.settings.rules, now));
    }

    pub fn is_held_by(&self, holder: Holder) -> bool {
        let state = self.state.lock();
        state
            .iter()
            .flat_map(|it| it.window.runs())
            .any(|(_, run)| matches!(run.state, State::Held(it, _) if it == holder))
    }

    /// The end of the log, if sessions should drop the queue to save memory. It has nothing for them until the log grows.
    pub fn may_rest(&self) -> Option<Offset> {
        let wait = match self.context.pressure() {
            Pressure::Low => return None,
            Pressure::Medium | Pressure::High | Pressure::Severe => REST_AFTER,
            Pressure::Full => Duration::ZERO,
        };
        let (end, state) = (self.log.bounds().high_watermark, self.state.lock());
        let it = state.as_ref().filter(|it| it.window.start() == end.0 && it.window.end() == end.0)?;
        let is_stored = !it.is_dirty && matches!(it.written.clone().now_or_never(), Some(Ok(())));
        (is_stored && self.context.env.clock.monotonic() >= it.written_at + wait).then_some(end)
    }

    pub(crate) fn dead_records(&self) -> Option<DeadRecords> {
        let found = self.with(|it| {
            let mut offsets = SortedMap::new();
            for (range, run) in it.window.runs() {
                if let State::Dead(cause) = run.state {
                    let first = range.take(PENDING_RECORDS_MAX - offsets.len());
                    offsets.extend(first.map(|offset| (offset, (cause, run.deliveries))));
                }
            }
            DeadRecords { offsets, settings: it.settings.clone(), claim: *it.versions.start() }
        });
        found.ok().filter(|it| !it.offsets.is_empty())
    }

    /// Finishes dead records and stores their letters in one commit. `None` if the window was dropped meanwhile.
    pub(crate) fn finish(&self, dead: DeadRecords, letters: Option<QueueChange>) -> Option<Written> {
        let written = self.with(|it| {
            (*it.versions.start() == dead.claim).then(|| {
                it.window.finish(dead.offsets.into_keys());
                self.store(it, letters)
            })
        });
        written.ok().flatten()
    }

    /// Whether records in back-off keep new ones from the members.
    pub(super) fn is_stalled(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|it| {
            it.window.is_stalled(&it.settings.rules) && it.window.end() < self.log.bounds().high_watermark.0
        })
    }

    /// Ends the locks and waits that are due, and stores what has changed.
    pub(super) fn tick(&self) {
        // Nobody else may be waiting for the last write, and only a poll shows its failure.
        let written = self.state.lock().as_ref().map(|it| it.written.clone());
        written.and_then(FutureExt::now_or_never);
        let _ = self.with(|it| {
            it.is_dirty |= it.window.tick(&it.settings.rules, self.context.env.clock.monotonic());
            if it.is_dirty {
                drop(self.store(it, None));
            }
            it.count_memory(&self.context)
        });
    }

    /// A case about this queue.
    pub(crate) fn case(&self, detail: &dyn fmt::Display) -> Case {
        Case::new(&format!("{} in group {:?}", self.log.name(), self.key.group), detail)
            .naming(Named::Topic(self.topic_name.to_string()))
            .naming(Named::Group(self.key.group.to_string()))
    }

    /// Whether the window has something that must reach the store before it is dropped.
    pub(crate) fn has_work(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|it| it.is_dirty || it.has_dead_records())
    }

    /// Runs work on the window if that is current. Then it wakes the sessions if records have become available.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Loaded) -> T) -> Result<T, QueueError> {
        let (leader_epoch, mut state) =
            (self.context.env.ownership.leader_epoch_of(&self.log), self.state.lock());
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
        if it.settings_version != self.context.env.live_settings.settings_version() {
            (it.settings_version, it.settings) = (
                self.context.env.live_settings.settings_version(),
                self.context.env.live_settings.queue_settings(&self.key.group),
            );
        }
        let before = it.window.next_available(&it.settings.rules);
        self.context.pressure().limit(&mut it.settings);
        let done = work(it);
        if it.window.next_available(&it.settings.rules).is_some_and(|next| before.is_none_or(|it| next < it))
        {
            self.wake();
        }
        Ok(done)
    }

    pub(super) fn add_waiter(&self, waiter: &Arc<Notify>) {
        let (mut waiters, waiter) = (self.waiters.lock(), Arc::downgrade(waiter));
        waiters.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&waiter));
        waiters.push(waiter);
    }

    pub(super) fn wake(&self) {
        self.waiters.lock().iter().filter_map(Weak::upgrade).for_each(|it| it.notify_one());
    }

    /// Starts to store the row, together with another change.
    fn store(&self, it: &mut Loaded, other: Option<QueueChange>) -> Written {
        let (version, bounds) = (it.versions.end() + 1, self.log.bounds());
        let row = ShareRow {
            key: self.key.clone(),
            version,
            start: Offset(it.window.start()),
            finished: it.window.finished(),
            log: (bounds.log_start, bounds.high_watermark),
            state: share_rows::encode(&it.window, it.origin, &*self.context.env.clock).into(),
        };
        let changes = [QueueChange::Advance(row)].into_iter().chain(other).collect();
        it.written = self.context.env.storage.groups().change_queues(changes).shared();
        it.written_at = self.context.env.clock.monotonic();
        (it.versions, it.is_dirty) = (*it.versions.start()..=version, false);
        if it.has_dead_records() {
            self.context.has_dead_records.notify_one();
        }
        if it.window.take_dropped() {
            let why =
                "records have reached share.delivery.count.limit, and the group has no dead-letter topic";
            self.context.env.conditions.raise(&UNDELIVERED_RECORDS, self.case(&why));
        }
        it.written.clone()
    }

    /// Claims the row, unless the window is current. The caller must hold the turn.
    #[boxed]
    pub(super) async fn load(&self) -> Result<(), QueueError> {
        match self.with(|_| ()) {
            Err(QueueError::Outdated) if self.log.is_deleted() => return Err(ReadError::Deleted.into()),
            Err(QueueError::Outdated) => {}
            done => return done,
        }
        let leader_epoch = self.context.env.ownership.leader_epoch_of(&self.log).ok_or(ReadError::Moved)?;
        let (settings_version, settings) = (
            self.context.env.live_settings.settings_version(),
            self.context.env.live_settings.queue_settings(&self.key.group),
        );
        let (store, version) =
            (self.context.env.storage.groups(), share_rows::new_version(&*self.context.env.random));
        let row = match store.claim_share(self.key.clone(), version, None).await? {
            Some(row) => row,
            None => {
                let new = self.context.first_row(&self.key, &self.log).await?;
                store.claim_share(self.key.clone(), version, Some(new)).await?.ok_or(QueueError::NoGroup)?
            }
        };
        let window = share_rows::decode(&row, settings.rules.backoff_max, &*self.context.env.clock);
        let (mut window, mut origin) =
            window.zip(share_rows::origin_of(&row)).ok_or(QueueError::Unreadable)?;
        if origin.time == TimestampMs::NONE {
            origin.time = self.context.env.clock.wall();
        }
        // A reset can leave the row ahead of the log. The records that come next must not count as finished.
        let end = self.log.bounds().high_watermark.0;
        let is_dirty = window.end() > end;
        if is_dirty {
            window = window.cut(end).ok_or(ReadError::Moved)?;
        }
        let written = ready(Ok(())).boxed().shared();
        let (versions, memory) = (version..=version, self.context.reserve(0)?);
        let loaded = Loaded {
            window,
            settings,
            is_dirty,
            settings_version,
            leader_epoch,
            versions,
            origin,
            written,
            written_at: self.context.env.clock.monotonic(),
            memory,
        };
        *self.state.lock() = Some(loaded);
        self.context.has_dead_records.notify_one();
        Ok(())
    }
}

impl Loaded {
    fn has_dead_records(&self) -> bool {
        self.window.runs().any(|(_, run)| matches!(run.state, State::Dead(_)))
    }

    /// Adapts the reservation to the window. If that fails, the window must take no new records.
    pub(super) fn count_memory(&mut self, context: &QueueContext) -> Result<(), QueueError> {
        let wanted = self.window.held_bytes().saturating_sub(FIRST_RUNS_BYTES).next_multiple_of(GROWTH_BYTES);
        self.memory.shrink(wanted);
        if wanted > self.memory.bytes() {
            self.memory.merge(context.reserve(wanted - self.memory.bytes())?);
        }
        Ok(())
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("key", &self.key).finish_non_exhaustive()
    }
}
