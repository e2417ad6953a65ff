//! One share group in one partition: its window in memory, and the changes of its row.
//!
//! Each change starts to store the whole row while the window is locked, so the writes have the order of the changes. If one fails,
//! so do all later ones, and the window is dropped and read again.

use std::{
    collections::BTreeMap,
    fmt,
    future::ready,
    ops::{Range, RangeInclusive},
    sync::{Arc, Weak, atomic::AtomicU8},
    time::Duration,
};

use futures_util::{FutureExt, future::Shared};
use ottla_budget::Reservation;
use ottla_coordinator::share::{Acknowledgement, Cause, Holder, State, Window};
use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    BoxFuture, Log, PENDING_RECORDS_MAX, QueueChange, ReadError, ShareKey, ShareRow, StateStoreError,
    conditions::{Case, Named},
    gaps::gaps_of,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    context::{QueueContext, QueueError},
    failure_notes::{FailureNote, Notes},
    kept::KeptExcerpts,
    outcomes::ReportedLosses,
    pressure::Pressure,
    remaining_offsets::RemainingOffsets,
};
use crate::{groups::share_rows, settings::QueueSettings};

/// About the memory of a queue with its first runs and without its names, and how much the memory for further runs grows at a time.
const QUEUE_BYTES: usize = 960 + FIRST_RUNS_BYTES;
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
    /// Held while an excerpt is made, so that members do not open the same batch.
    pub(super) kept: tokio::sync::Mutex<KeptExcerpts>,
    /// How many more calls of [`take_jobs`](Self::take_jobs) expect a small batch.
    pub(super) small_takes: AtomicU8,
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
    /// Whether the sessions must be woken when the broker has its lease again.
    pub(super) awaits_lease: bool,
    settings_version: u64,
    leader_epoch: LeaderEpoch,
    /// The versions of the row, from the claim to the last write.
    versions: RangeInclusive<i64>,
    pub(super) origin: share_rows::Origin,
    losses: ReportedLosses,
    pub(super) notes: Notes,
    pub(super) written: Written,
    written_at: Duration,
    memory: Reservation,
}

/// The first records of a queue that await their dead letters.
pub(crate) struct DeadRecords {
    /// Each with its cause and its number of deliveries.
    pub(crate) offsets: BTreeMap<i64, (Cause, u16)>,
    pub(crate) notes: BTreeMap<i64, FailureNote>,
    pub(crate) settings: QueueSettings,
    /// How many of them get no letter although the group has a topic for letters.
    pub(crate) dropped: usize,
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
        let (turn, kept, small_takes, state, waiters) = Default::default();
        Ok(Self { context, key, topic_name, log, turn, kept, small_takes, state, waiters, _memory })
    }

    pub fn log(&self) -> &Arc<dyn Log> {
        &self.log
    }

    /// Reads the row, or notices that it was reset or deleted. A session calls this before its first fetch.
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

    /// Applies all acknowledgements or none; a work queue treats them like [`answer`](Self::answer). The future ends when they are
    /// durable, and need not be polled for that.
    pub async fn acknowledge(
        &self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
    ) -> Result<impl Future<Output = Result<(), StateStoreError>> + use<>, QueueError> {
        self.ensure_loaded().await?;
        let now = self.context.env.clock.monotonic();
        let written = self.with(|it| {
            (!it.settings.is_work_queue).then(|| {
                it.window.acknowledge(holder, acknowledgements, &it.settings.rules, now)?;
                Ok(self.store(it, None))
            })
        })?;
        match written {
            Some(written) => written,
            None => self.answer(holder, acknowledgements, None).await,
        }
    }

    /// See [`Window::answer`]. The other acknowledgements take effect even if one is refused.
    pub async fn answer(
        &self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        time: Option<Duration>,
    ) -> Result<Written, QueueError> {
        self.ensure_loaded().await?;
        if self.with(|it| it.origin.pages_id != 0)? {
            self.page_in_for(acknowledgements).await?;
        }
        let now = self.context.env.clock.monotonic();
        self.with(|it| {
            it.is_dirty = true;
            it.window.answer(holder, acknowledgements, time, &it.settings.rules, now)?;
            Ok(self.store(it, None))
        })?
    }

    async fn ensure_loaded(&self) -> Result<(), QueueError> {
        if self.with(|_| ()).is_err() {
            let _turn = self.turn.lock().await;
            self.load().await?;
        }
        Ok(())
    }

    /// Undoes the delivery of records that never reached their worker.
    pub(crate) fn put_back(&self, holder: Holder, offsets: Range<i64>) {
        let _ = self.with(|it| it.window.put_back(holder, offsets));
    }

    /// Whether the window belongs to the row with this version.
    pub(crate) fn has_row_version(&self, version: i64) -> bool {
        self.state.lock().as_ref().is_some_and(|it| it.versions.contains(&version))
    }

    /// Whether a session must answer its jobs before it gets more. After a crash, a job's last delivery must be the only one of its
    /// worker, even if that prefetches. `queues` are all open queues of the session.
    pub fn must_finish_first(holder: Holder, queues: &[&Self]) -> bool {
        queues.iter().any(|queue| queue.isolates(holder))
            && queues.iter().any(|queue| queue.is_held_by(holder))
    }

    /// See [`Window::isolates`].
    pub(super) fn isolates(&self, holder: Holder) -> bool {
        self.state.lock().as_ref().is_some_and(|it| it.window.isolates(holder, &it.settings.rules))
    }

    /// Releases the records of a session.
    pub fn give_back(&self, holder: Holder) {
        let now = self.context.env.clock.monotonic();
        let _ = self.with(|it| it.is_dirty |= it.window.give_back(holder, &it.settings.rules, now));
    }

    pub fn is_held_by(&self, holder: Holder) -> bool {
        self.held_by(holder) > 0
    }

    /// The number of offsets that a session holds.
    pub fn held_by(&self, holder: Holder) -> i64 {
        let state = self.state.lock();
        let runs = state.iter().flat_map(|it| it.window.runs());
        runs.filter(|(_, run)| run.is_held_by(holder)).map(|(offsets, _)| offsets.end - offsets.start).sum()
    }

    /// The number of sessions that have opened the queue.
    pub(super) fn member_count(&self) -> usize {
        self.waiters.lock().iter().filter(|it| it.strong_count() > 0).count()
    }

    /// The end of the log, if sessions should drop the queue to save memory. It has nothing for them until the log grows.
    pub fn may_rest(&self) -> Option<Offset> {
        let wait = match self.context.pressure() {
            Pressure::Low => return None,
            Pressure::Medium | Pressure::High | Pressure::Severe => REST_AFTER,
            Pressure::Full => Duration::ZERO,
        };
        let end = self.log.bounds().high_watermark;
        let state = self.state.lock();
        let it = state.as_ref().filter(|it| it.window.start() == end.0 && it.window.end() == end.0)?;
        let is_stored = !it.is_dirty && matches!(it.written.clone().now_or_never(), Some(Ok(())));
        (is_stored && self.context.env.clock.monotonic() >= it.written_at + wait).then_some(end)
    }

    pub(crate) fn dead_records(&self) -> Option<DeadRecords> {
        let found = self.with(|it| {
            let mut offsets = BTreeMap::new();
            let mut notes = BTreeMap::new();
            for (range, run) in it.window.runs() {
                let State::Dead(cause) = run.state else { continue };
                let was_silent = run.is_unanswered && it.settings.is_work_queue;
                for offset in range.take(PENDING_RECORDS_MAX - offsets.len()) {
                    offsets.insert(offset, (cause, run.deliveries));
                    let note = it.notes.get(offset).or_else(|| was_silent.then(FailureNote::of_silence));
                    notes.extend(note.map(|it| (offset, it)));
                }
            }
            DeadRecords { offsets, notes, settings: it.settings.clone(), dropped: 0, claim: it.claim() }
        });
        found.ok().filter(|it| !it.offsets.is_empty())
    }

    /// Finishes dead records and stores their letters in one commit. `None` if the window was dropped meanwhile.
    pub(crate) fn finish(&self, dead: DeadRecords, letters: Option<QueueChange>) -> Option<Written> {
        let written = self.with(|it| {
            (it.claim() == dead.claim).then(|| {
                let (count, dropped) = match &letters {
                    Some(QueueChange::Add(_, letters)) => (letters.len(), dead.dropped),
                    _ => (0, dead.offsets.len()),
                };
                it.window.finish(dead.offsets.into_keys(), count, dropped);
                self.store(it, letters)
            })
        });
        written.ok().flatten()
    }

    /// Finishes the jobs before `end` that no worker holds, and returns the number of their offsets when that is durable.
    pub(crate) async fn purge(&self, end: i64) -> Result<u64, QueueError> {
        self.refresh().await?;
        let bounds = self.log.bounds();
        let (purged, written) = self.with(|it| {
            share_rows::delete_before(&mut it.window, bounds.log_start, &gaps_of(&*self.log));
            (it.window.purge(it.settings.isolation.end(bounds).0.min(end)), self.store(it, None))
        })?;
        written.await?;
        Ok(purged)
    }

    /// Whether records in back-off keep new ones from the members.
    pub(super) fn is_stalled(&self) -> bool {
        self.state
            .lock()
            .as_ref()
            .is_some_and(|it| it.window.is_stalled(self.log.bounds().high_watermark.0, &it.settings.rules))
    }

    /// Ends the locks and waits that are due, and stores what has changed.
    pub(super) fn tick(&self) {
        if let Ok(mut kept) = self.kept.try_lock() {
            kept.tick(&self.context);
        }
        // Nobody else may be waiting for the last write, and only a poll shows its failure.
        let written = self.state.lock().as_ref().map(|it| it.written.clone());
        written.and_then(FutureExt::now_or_never);
        let _ = self.with(|it| {
            let rules = &it.settings.rules;
            let now = self.context.env.clock.monotonic();
            it.is_dirty |= it.window.tick(rules, now);
            if it.awaits_lease && self.has_lease() {
                it.awaits_lease = false;
                self.wake();
            }
            if it.window.is_paused(rules) {
                it.window.choose_probe(it.settings.isolation.end(self.log.bounds()).0, rules, now);
            }
            if it.window.should_page_out(now) || it.window.wanted_page(rules, now).is_some() {
                self.context.has_pages_to_move.notify_one();
            }
            if it.is_dirty {
                drop(self.store(it, None));
            }
            it.count_memory(&self.context)
        });
    }

    /// Tells an outage from bad jobs across the queues of one group. No other code locks several windows at once.
    pub(super) fn judge_together(group: &[Arc<Self>]) {
        let mut locked = Vec::new();
        for queue in group {
            let mut state = queue.state.lock();
            match state.as_mut() {
                Some(it) if it.settings.is_work_queue => {
                    let before = (it.window.history().failures, it.window.is_failing());
                    locked.push((queue, before, state));
                }
                // The group may have been a work queue until now.
                Some(it) => Window::judge_together(&mut [&mut it.window]),
                None => {}
            }
        }
        let windows = locked.iter_mut().filter_map(|(.., state)| state.as_mut()).map(|it| &mut it.window);
        Window::judge_together(&mut Vec::from_iter(windows));
        for (queue, (failures, was_failing), mut state) in locked {
            let Some(it) = state.as_mut() else { continue };
            let has_fewer_failures = it.window.history().failures != failures;
            it.is_dirty |= has_fewer_failures;
            if has_fewer_failures || was_failing != it.window.is_failing() {
                queue.wake();
            }
        }
    }

    /// A case about this queue.
    pub(crate) fn case(&self, detail: &dyn fmt::Display) -> Case {
        case(&self.log, &self.key.group, detail)
    }

    /// Whether the window has something that must reach the store before it is dropped.
    pub(crate) fn has_work(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|it| it.is_dirty || it.window.has_dead_records())
    }

    /// Whether records are locked. A lock needs no session.
    pub(super) fn has_locks(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|it| it.window.held() > 0)
    }

    pub(super) fn has_lease(&self) -> bool {
        self.context.env.ownership.peers().has_lease()
    }

    /// Runs work on the window if that is current. Then it wakes the sessions if records have become available.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Loaded) -> T) -> Result<T, QueueError> {
        let leader_epoch = self.context.env.ownership.leader_epoch_of(&self.log);
        let mut state = self.state.lock();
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
        let was_paused = it.settings.is_paused;
        if it.settings_version != self.context.env.live_settings.settings_version() {
            it.settings_version = self.context.env.live_settings.settings_version();
            it.settings = self.context.env.live_settings.queue_settings(&self.key.group);
        }
        let before = it.window.next_available(&it.settings.rules);
        self.context.pressure().limit(&mut it.settings);
        let done = work(it);
        let after = it.window.next_available(&it.settings.rules);
        if after.is_some_and(|next| before.is_none_or(|it| next < it))
            || (was_paused && !it.settings.is_paused)
        {
            self.wake();
        }
        Ok(done)
    }

    pub(super) fn add_waiter(&self, waiter: &Arc<Notify>) {
        let mut waiters = self.waiters.lock();
        let waiter = Arc::downgrade(waiter);
        waiters.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&waiter));
        waiters.push(waiter);
    }

    pub(super) fn wake(&self) {
        self.waiters.lock().iter().filter_map(Weak::upgrade).for_each(|it| it.notify_one());
    }

    /// Starts to store the row, together with another change.
    pub(super) fn store(&self, it: &mut Loaded, other: Option<QueueChange>) -> Written {
        let version = it.versions.end() + 1;
        let bounds = self.log.bounds();
        it.notes.follow(&mut it.window, self.context.env.clock.monotonic());
        if it.origin.pages_id != 0 && !it.window.has_pages() {
            it.origin.pages_id = 0;
        }
        if it.losses.has_new_deletions(&it.window) {
            it.origin.deleted_at = self.context.env.clock.wall();
        }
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
        it.versions = it.claim()..=version;
        it.is_dirty = false;
        if it.window.has_dead_records() {
            self.context.has_dead_records.notify_one();
        }
        it.losses.update(&mut it.window, &self.topic_name, &*self.log, &self.context.env.conditions, &|it| {
            self.case(&it)
        });
        it.written.clone()
    }

    /// Claims the row, unless the window is current. The caller must hold the turn.
    pub(super) async fn load(&self) -> Result<(), QueueError> {
        match self.with(|_| ()) {
            Err(QueueError::Outdated) if self.log.is_deleted() => return Err(ReadError::Deleted.into()),
            Err(QueueError::Outdated) => {}
            done => return done,
        }
        let leader_epoch = self.context.env.ownership.leader_epoch_of(&self.log).ok_or(ReadError::Moved)?;
        let settings_version = self.context.env.live_settings.settings_version();
        let settings = self.context.env.live_settings.queue_settings(&self.key.group);
        let store = self.context.env.storage.groups();
        let version = share_rows::new_version(&*self.context.env.random);
        let row = match store.claim_share(self.key.clone(), version, None).await? {
            Some(row) => row,
            None => self.context.claim_first_row(&self.key, version, &self.log).await?,
        };
        let window = share_rows::decode(&row, &*self.context.env.clock);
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
        window.tick(&settings.rules, self.context.env.clock.monotonic());
        let written = ready(Ok(())).boxed().shared();
        let versions = version..=version;
        let memory = self.context.reserve(0)?;
        let loaded = Loaded {
            losses: ReportedLosses::of(&window),
            notes: Notes::default(),
            window,
            settings,
            is_dirty,
            awaits_lease: false,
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
    /// The version with which the queue has claimed its row.
    pub(super) fn claim(&self) -> i64 {
        *self.versions.start()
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

/// A case about a group in a partition.
pub(super) fn case(log: &Arc<dyn Log>, group: &str, detail: &dyn fmt::Display) -> Case {
    let name = log.name();
    let of_log = Case::of_log(&log.name(), &"");
    let case = Case::new(&format!("{name} in group {group:?}"), detail);
    of_log.names.into_iter().fold(case, Case::naming).naming(Named::Group(group.into()))
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("key", &self.key).finish_non_exhaustive()
    }
}
