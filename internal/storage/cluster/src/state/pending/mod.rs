//! The batches that are not acknowledged yet. A *draft* collects those of the next object.
//!
//! Invariant: the pending batches of a log are, in order, in the small draft, in uploads or large drafts, and held. In an ordered
//! topic, this holds for its view, and each view batch directly follows its batch in the same draft.
//!
//! This file has the drafts. `answers` has the producers that wait, and `relayed` the batches for the logs of other brokers.

mod allowance;
mod answers;
mod first_batches;
mod relayed;
mod windows;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_budget::ClusterPlan;
use ottla_records::{BatchHeader, LogId};
use ottla_storage::{AppendError, Refusals};
use tokio::time::Instant;

pub(super) use self::relayed::Relayed;
pub(crate) use self::relayed::{BatchKey, Unsent};
use self::{
    allowance::Allowance,
    answers::Unacknowledged,
    first_batches::FirstBatches,
    relayed::RelayQueue,
    windows::{Awaited, Sent, Windows},
};
use super::{APPEND_BYTES, Append, Capacity, Content, Counted, Gauge, Logs, Sealed, Signals};

/// The most bytes of a small batch.
pub(crate) const SMALL_BYTES_MAX: usize = 64 << 10;
/// A producer that has waited for an upload has gathered records meanwhile. For this long, its batches count as small up to this
/// size. Otherwise each upload would cause the next.
const CATCH_UP_TIME: Duration = Duration::from_millis(100);
const CATCH_UP_BYTES_MAX: usize = 1 << 20;

/// A batch that has its offsets.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) log: LogId,
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
    /// Whether it must be in the same object as the batch before it.
    is_view_batch: bool,
    pub(crate) memory: Counted,
}

/// Where a batch waits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Way {
    /// For the next commit.
    Small,
    /// It is small, but must not overtake an upload of its log.
    Held,
    /// For an upload.
    Large,
}

/// The batches for the next object of one kind.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    pub(crate) batches: Vec<Pending>,
    pub(crate) bytes: usize,
    /// When the first one came, and when the last.
    pub(crate) times: Option<(Instant, Instant)>,
    /// Whether a producer probably sends nothing more until it gets an answer.
    pub(crate) has_full_window: bool,
    /// Since when a producer can send nothing until this draft is uploaded.
    pub(crate) awaited_since: Option<Instant>,
    /// The part of `bytes` with which producers catch up. It has its own limit, so it displaces no small batches.
    catch_up_bytes: usize,
}

impl Draft {
    /// The memory of its batches.
    pub(crate) fn memory(&self) -> usize {
        self.bytes + self.batches.len() * APPEND_BYTES
    }

    pub(crate) fn push(&mut self, batch: Pending) {
        self.bytes += batch.bytes.len();
        self.batches.push(batch);
    }
}

pub(crate) struct PendingBatches {
    limits: ClusterPlan,
    signals: Arc<Signals>,
    /// The memory of the batches for this broker's own logs, wherever they are.
    own: Gauge,
    /// See [`State::received`](super::State::received).
    received: Gauge,
    /// The logs with batches that have their offsets.
    unacknowledged: BTreeMap<LogId, Unacknowledged>,
    /// The appends that wait until the transaction of the first one is verified.
    parked: BTreeMap<LogId, VecDeque<(Append, Counted)>>,
    /// Whether a handover waits for the large draft.
    is_hurried: bool,
    small: Draft,
    held: BTreeMap<LogId, Draft>,
    held_bytes: usize,
    /// Only the last draft is still filling.
    large: VecDeque<Draft>,
    /// The objects that are in the bucket, and wait for their rows.
    uploaded: Vec<Sealed>,
    allowance: Allowance,
    refusals: Refusals,
    first_batches: FirstBatches,
    windows: Windows,
    relay: RelayQueue,
}

impl PendingBatches {
    pub(super) fn new(
        inline_bytes_per_second: usize,
        limits: ClusterPlan,
        signals: &Arc<Signals>,
        received: &Gauge,
    ) -> Self {
        Self {
            limits,
            signals: signals.clone(),
            own: Gauge::new(signals),
            received: received.clone(),
            unacknowledged: BTreeMap::new(),
            parked: BTreeMap::new(),
            is_hurried: false,
            small: Draft::default(),
            held: BTreeMap::new(),
            held_bytes: 0,
            large: VecDeque::new(),
            uploaded: Vec::new(),
            allowance: Allowance::new(inline_bytes_per_second),
            refusals: Refusals::default(),
            first_batches: FirstBatches::default(),
            windows: Windows::default(),
            relay: RelayQueue::default(),
        }
    }

    /// Drops all batches, at the end of an incarnation.
    pub(super) fn clear(&mut self) {
        self.fail_relayed();
        let new = Self::new(0, self.limits, &self.signals, &self.received);
        let own = self.own.clone();
        let Self { allowance, refusals, .. } = { mem::replace(self, new) };
        self.allowance = allowance;
        self.refusals = refusals;
        assert_eq!(own.bytes(), 0, "pending batches have outlived their incarnation");
    }

    pub(crate) fn own_memory(&self) -> usize {
        self.own.bytes()
    }

    /// The memory of all batches, also the relayed ones.
    pub(crate) fn memory(&self) -> usize {
        self.own.bytes() + self.relay.memory() + self.received.bytes()
    }

    /// Whether a producer may add this many bytes. Staged batches need no memory here, but their owners must keep up.
    pub(crate) fn has_space(&self, bytes: usize) -> bool {
        let memory = self.memory();
        let limit = self.limits.pending;
        (memory == 0 || memory + bytes <= limit) && self.relay.staged_bytes < limit.saturating_mul(2)
    }

    /// How many bytes of small batches may go into the database each second.
    pub(crate) fn allowance(&self, is_bucket_failing: bool) -> usize {
        self.allowance.per_second(is_bucket_failing)
    }

    /// The oldest large draft, and whether it must go at once.
    pub(crate) fn next_upload(&self) -> Option<(&Draft, bool)> {
        let draft = self.large.front()?;
        Some((draft, self.is_hurried || self.large.len() > 1 || draft.memory() >= self.limits.upload))
    }

    /// Chooses the way of a batch behind those of `queue`, and takes from the allowance for it. The index has this many `runs`.
    pub(super) fn choose_way(
        &mut self,
        append: &Append,
        queue: &Content,
        runs: usize,
        capacity: &Capacity,
    ) -> Result<Way, AppendError> {
        let way =
            if append.terms.must_upload { Way::Large } else { self.shortest_way(append, queue, capacity) };
        let lacks_bucket = capacity.is_bucket_failing && (way != Way::Small || runs >= self.limits.runs);
        let is_too_large = way == Way::Large && append.memory() > capacity.upload_max;
        if lacks_bucket || is_too_large { Err(AppendError::Unavailable) } else { Ok(way) }
    }

    fn shortest_way(&mut self, append: &Append, queue: &Content, capacity: &Capacity) -> Way {
        let header = &append.header;
        let inline_max = self.limits.inline;
        let is_failing = capacity.is_bucket_failing;
        let catches_up =
            header.record_count > 1 && queue.released_at.is_some_and(|at| at.elapsed() < CATCH_UP_TIME);
        let is_small = header.length <= if catches_up { CATCH_UP_BYTES_MAX } else { SMALL_BYTES_MAX };
        let bytes = header.length * append.copies();
        let (way, waiting) = match queue.awaits_upload() {
            false => (Way::Small, self.small.bytes.saturating_sub(self.small.catch_up_bytes)),
            true if is_failing => return Way::Large,
            true => (Way::Held, self.held_bytes),
        };
        if is_small && waiting + bytes <= inline_max && self.allowance.take(bytes, is_failing) {
            self.windows.earn(header);
            return way;
        }
        // Without a bucket, an upload is about as quick as a commit.
        if !is_small
            && way == Way::Small
            && capacity.has_bucket
            && !is_failing
            && self.small.catch_up_bytes + bytes <= inline_max
            && self.windows.catch_up(header, || self.allowance.take_spare(bytes))
        {
            self.small.catch_up_bytes += bytes;
            return way;
        }
        Way::Large
    }

    pub(super) fn watch_own_window(&mut self, logs: &Logs, log: LogId, header: &BatchHeader, way: Way) {
        self.watch_window(
            logs,
            header,
            Sent::new(log, Awaited::End(header.next_offset()), way != Way::Small),
        );
    }

    /// Notes a batch that was added or relayed. If its producer now needs an upload to go on, that begins early.
    fn watch_window(&mut self, logs: &Logs, header: &BatchHeader, sent: Sent) {
        let is_pending = |sent: &Sent| match sent.awaited {
            Awaited::End(end) => logs.get(sent.log).is_some_and(|content| content.end < end),
            Awaited::Owner(key) => self.relay.unanswered.contains_key(&key),
        };
        let Some(Sent { awaited, gathered_at: Some(at), .. }) = self.windows.add(header, sent, &is_pending)
        else {
            return;
        };
        let contains_it = |times: Option<(Instant, Instant)>| times.is_some_and(|(first, _)| first <= at);
        match (awaited, self.large.back_mut(), self.relay.stages.back_mut()) {
            (Awaited::End(_), Some(draft), _) if contains_it(draft.times) => {
                draft.has_full_window = true;
                draft.awaited_since.get_or_insert_with(Instant::now);
                self.signals.to_upload.notify_one();
            }
            (Awaited::Owner(_), _, Some(stage)) if contains_it(stage.times) => {
                stage.has_full_window = true;
                self.signals.to_relay.notify_one();
            }
            _ => {}
        }
    }

    /// Adds a batch behind those of `queue`, which is its log or its topic's view.
    pub(super) fn add(
        &mut self,
        way: Way,
        queue: LogId,
        batch: Pending,
        is_window_full: bool,
        upload_max: usize,
    ) {
        match way {
            Way::Small => return self.add_small(batch),
            Way::Held => {
                self.held_bytes += batch.bytes.len();
                self.held.entry(queue).or_default().push(batch);
            }
            Way::Large => {
                for batch in self.take_held(queue).into_iter().chain([batch]) {
                    let copies = if batch.log == queue { 1 } else { 2 };
                    let others_max = upload_max.saturating_sub((batch.bytes.len() + APPEND_BYTES) * copies);
                    self.add_large(batch, others_max);
                }
            }
        }
        if let Some(draft) = self.large.back_mut().filter(|draft| is_window_full && !draft.has_full_window) {
            draft.has_full_window = true;
            self.signals.to_upload.notify_one();
        }
    }

    fn add_small(&mut self, batch: Pending) {
        self.small.push(batch);
        if self.small.batches.len() == 1 {
            self.signals.to_commit.notify_one();
        }
    }

    /// The batch begins a new draft if the last one has more memory than `others_max`.
    fn add_large(&mut self, batch: Pending, others_max: usize) {
        let is_full = |draft: &Draft| draft.memory() >= self.limits.upload;
        let has_room = |draft: &Draft| !is_full(draft) && draft.memory() <= others_max;
        let mut draft =
            self.large.pop_back_if(|draft| batch.is_view_batch || has_room(draft)).unwrap_or_default();
        let now = Instant::now();
        draft.times = Some((draft.times.map_or(now, |(first, _)| first), now));
        draft.push(batch);
        if draft.batches.len() == 1 || is_full(&draft) {
            self.signals.to_upload.notify_one();
        }
        self.large.push_back(draft);
    }

    fn take_held(&mut self, queue: LogId) -> Vec<Pending> {
        let held = self.held.remove(&queue).unwrap_or_default();
        self.held_bytes = self.held_bytes.strict_sub(held.bytes);
        held.batches
    }

    pub(super) fn set_hurried(&mut self, is_hurried: bool) {
        self.is_hurried = is_hurried;
        self.signals.to_upload.notify_one();
    }

    pub(super) fn begin_upload(&mut self) -> Option<Draft> {
        self.large.pop_front()
    }

    pub(super) fn finish_upload(&mut self, sealed: Sealed) {
        self.uploaded.push(sealed);
        self.signals.to_commit.notify_one();
    }

    pub(super) fn begin_commit(&mut self) -> (Draft, Vec<Sealed>) {
        (mem::take(&mut self.small), mem::take(&mut self.uploaded))
    }

    /// Moves the batches into the small draft whose logs no longer wait for an upload.
    pub(super) fn finish_commit(&mut self, time: Duration, has_uploads: bool, logs: &mut Logs) {
        self.allowance.note_commit(time);
        let held = self.held.keys().copied().take_while(|_| has_uploads);
        for log in Vec::from_iter(held.filter(|log| !logs.get(*log).is_some_and(Content::awaits_upload))) {
            logs.note_released(log, Instant::now());
            self.take_held(log).into_iter().for_each(|batch| self.add_small(batch));
        }
    }

    pub(super) fn note_backlog(&mut self, bytes: u64) {
        self.allowance.note_backlog(bytes);
    }

    /// The batches of an upload or a commit under way are not here, so the totals may be greater than the sums.
    pub(super) fn recount(&self) {
        let held: usize = self.held.values().map(|draft| draft.bytes).sum();
        assert_eq!(self.held_bytes, held, "the length of the held batches is wrong");
        let drafts = || self.large.iter().chain(self.held.values()).chain([&self.small]);
        let parked: usize = self.parked.values().flatten().map(|(append, _)| append.memory()).sum();
        let memory = parked + drafts().map(Draft::memory).sum::<usize>();
        assert!(self.own.bytes() >= memory, "the memory of a pending batch is not counted");
        let are_known =
            drafts().flat_map(|it| &it.batches).all(|it| self.unacknowledged.contains_key(&it.log));
        assert!(are_known, "a pending batch is not counted for its log");
    }
}
