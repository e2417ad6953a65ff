//! The queue between the logging threads and the sink's thread.
//!
//! Events are copied into chunks under a lock, which is held only during the copy. The total size of all
//! chunks is limited. Chunks are reused, most recent first, so that their memory stays in the CPU caches. The
//! sink's thread takes whole chunks. A taken chunk counts as used until the thread has finished with it.
//!
//! Invariants:
//!
//! - A logging thread never waits, except with [`Overflow::Block`].
//! - Each accepted event is taken exactly once, or counted as dropped.
//! - `fill` is the size of all chunks in use, without the free ends of the last chunk and of the taken one.

mod chunk;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use tracing::Level;

use self::chunk::{CHUNK, Chunk, Events, stored};
use crate::{entry::Entry, level::ByLevel};

pub(crate) use chunk::Taken;

/// The minimum size of a queue.
pub(crate) const BYTES_MIN: usize = 4 * CHUNK;
/// How many unused chunks to keep while there is nothing to do.
const SPARE: usize = 4;

/// What to do with an event if the queue is full. This applies to `WARN` and `ERROR`, and to lower levels
/// unless they were refused earlier.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Overflow {
    /// Drop the new event, and keep the waiting ones.
    #[default]
    DropNewest,
    /// Drop the oldest waiting events, up to 64 KiB at a time.
    DropOldest,
    /// Block the logging thread until there is space, but at most for this time. Then drop the event. If the
    /// thread runs async tasks, they are blocked as well.
    Block(Duration),
}

/// See the module documentation.
pub(crate) struct Queue {
    state: Mutex<QueueState>,
    /// Wakes the sink's thread.
    wake: Notify,
    /// Signalled when there is space again.
    space: Condvar,
    /// Signalled when a flush or the sink has ended.
    told: Condvar,
    bytes_max: usize,
    overflow: Overflow,
    /// A recent value of `fill`. It is enough to decide whether encoding an event is worthwhile.
    fill_seen: AtomicUsize,
}

#[derive(Default)]
struct QueueState {
    /// The last chunk is being filled.
    chunks: VecDeque<Chunk>,
    /// The number of the first event in `chunks`, and the number of the next new event. Events are numbered
    /// from the start of the sink.
    first: u64,
    next: u64,
    in_hand: Option<InHand>,
    spare: Vec<BytesMut>,
    /// The total size of all chunks: waiting, taken and spare.
    allocated: usize,
    fill: usize,
    waits: Waits,
    counts: Counts,
    /// Flushes, as event numbers. A flush is requested up to `flush_wanted`, running up to `flush_begun`, and
    /// done up to `flushed`.
    flush_wanted: u64,
    flush_begun: u64,
    flushed: u64,
    /// The deadline for sending the remaining events, if the queue is closed.
    closing: Option<Instant>,
    has_ended: bool,
}

/// The chunk that the sink's thread has taken.
struct InHand {
    first: u64,
    /// Its part of `fill`.
    fill: usize,
    /// Its size.
    capacity: usize,
}

/// The event for which the sink's thread waits.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
enum Waits {
    /// It is not waiting.
    #[default]
    No,
    /// Any event.
    ForAny,
    /// A full chunk.
    ForMany,
}

/// The numbers of events by outcome and level.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Counts {
    /// Accepted by the queue.
    pub(crate) accepted: ByLevel<u64>,
    /// Dropped, because the queue had no space or was closed. `displaced` is the number of these that had
    /// been accepted before.
    pub(crate) dropped: ByLevel<u64>,
    pub(crate) displaced: u64,
    /// Written to the fallback.
    pub(crate) fallback: ByLevel<u64>,
    /// Accepted by neither Kafka nor the fallback.
    pub(crate) lost: ByLevel<u64>,
}

/// The result of a flush.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Flushed {
    /// All events that were accepted before have an outcome. `lost` events were lost in the meantime.
    Yes { lost: u64 },
    /// The time was too short.
    Late,
    /// The sink has ended.
    Ended,
}

/// A chunk that the sink's thread is processing.
pub(crate) struct InUse(Bytes);

impl InUse {
    pub(crate) fn events(&self) -> Events {
        Events::new(self.0.clone())
    }
}

impl Queue {
    pub(crate) fn new(bytes_max: usize, overflow: Overflow) -> Self {
        Self {
            state: Mutex::default(),
            wake: Notify::new(),
            space: Condvar::new(),
            told: Condvar::new(),
            bytes_max: bytes_max.max(BYTES_MIN),
            overflow,
            fill_seen: AtomicUsize::new(0),
        }
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The bytes in use by events.
    pub(crate) fn fill(&self) -> usize {
        self.state.lock().fill
    }

    pub(crate) fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// Whether an event of this level would be refused now. If so, it is counted as dropped, and the caller
    /// can skip the encoding.
    pub(crate) fn sheds(&self, level: Level) -> bool {
        let shed_from = self.shed_from(level);
        if self.fill_seen.load(Ordering::Relaxed) < shed_from {
            return false;
        }
        let mut state = self.state.lock();
        self.fill_seen.store(state.fill, Ordering::Relaxed);
        let is_shed = state.fill >= shed_from;
        if is_shed {
            state.counts.dropped[level] += 1;
        }
        is_shed
    }

    /// Adds an event, or counts it as dropped. `may_wait` says whether the overflow policy may block this
    /// thread.
    pub(crate) fn push(&self, entry: &Entry<'_>, may_wait: bool) {
        let stored = stored(entry);
        let mut state = self.state.lock();
        if state.is_closed() || state.fill >= self.shed_from(entry.level) {
            state.counts.dropped[entry.level] += 1;
            return;
        }
        while !state.make_space(stored, self.bytes_max) {
            let has_space = match self.overflow {
                Overflow::DropNewest => false,
                Overflow::DropOldest => state.drop_oldest(),
                Overflow::Block(at_most) => {
                    may_wait && {
                        let is_full = |state: &mut QueueState| {
                            !state.is_closed() && !state.make_space(stored, self.bytes_max)
                        };
                        !self.space.wait_while_for(&mut state, is_full, at_most).timed_out()
                            && !state.is_closed()
                    }
                }
            };
            if !has_space {
                state.counts.dropped[entry.level] += 1;
                return;
            }
        }
        state.add(entry, stored);
        self.fill_seen.store(state.fill, Ordering::Relaxed);
        let wakes = match state.waits {
            Waits::No => false,
            Waits::ForAny => true,
            Waits::ForMany => state.chunks.len() > 1,
        };
        if wakes {
            state.waits = Waits::No;
            drop(state);
            self.wake.notify_one();
        }
    }

    /// The fill level from which on events of a level are refused.
    fn shed_from(&self, level: Level) -> usize {
        match level {
            Level::TRACE => self.bytes_max / 2,
            Level::DEBUG => self.bytes_max / 10 * 7,
            Level::INFO => self.bytes_max / 20 * 17,
            Level::WARN | Level::ERROR => usize::MAX,
        }
    }

    /// Whether more than half of the queue is in use.
    pub(crate) fn is_half_full(&self) -> bool {
        self.fill() > self.bytes_max / 2
    }

    /// Whether the queue is so full that `INFO` is refused.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.fill() >= self.shed_from(Level::INFO)
    }

    /// Waits for an event, a flush request, or the end.
    pub(crate) async fn something(&self) {
        loop {
            {
                let mut state = self.state.lock();
                if !state.chunks.is_empty() || state.closing.is_some() || state.is_flush_due() {
                    return;
                }
                state.free_spare();
                state.waits = Waits::ForAny;
            }
            self.wake.notified().await;
        }
    }

    /// Waits for a full chunk, a flush request, or the end.
    pub(crate) async fn a_whole_chunk(&self) {
        loop {
            {
                let mut state = self.state.lock();
                if state.chunks.len() > 1 || state.closing.is_some() || state.flush_wanted > state.flush_begun
                {
                    return;
                }
                state.waits = Waits::ForMany;
            }
            self.wake.notified().await;
        }
    }

    /// Takes the oldest chunk. The previous one must be [done](Self::done) before its space becomes free.
    pub(crate) fn take(&self) -> Option<InUse> {
        let mut state = self.state.lock();
        state.waits = Waits::No;
        let chunk = state.chunks.pop_front()?;
        let is_last = state.chunks.is_empty();
        let fill = if is_last { chunk.len() } else { chunk.capacity() };
        state.in_hand = Some(InHand { first: state.first, fill, capacity: chunk.capacity() });
        state.first += chunk.entries.total();
        Some(InUse(chunk.into_bytes()))
    }

    /// Returns a chunk after processing.
    pub(crate) fn done(&self, chunk: InUse) {
        let memory = chunk.0.try_into_mut().ok();
        let mut state = self.state.lock();
        let Some(in_hand) = state.in_hand.take() else { return };
        state.fill -= in_hand.fill;
        self.fill_seen.store(state.fill, Ordering::Relaxed);
        match memory {
            Some(memory) if memory.capacity() == CHUNK => state.keep(memory),
            _ => state.allocated -= in_hand.capacity,
        }
        drop(state);
        self.space.notify_all();
    }

    /// Updates the counters.
    pub(crate) fn count(&self, count: impl FnOnce(&mut Counts)) {
        count(&mut self.state.lock().counts);
    }

    /// Waits until all events that were accepted before this call have an outcome.
    pub(crate) fn flush(&self, within: Duration) -> Flushed {
        let mut state = self.state.lock();
        let wanted = state.next;
        let lost = state.counts.lost.total();
        if state.has_ended {
            return Flushed::Ended;
        }
        state.flush_wanted = state.flush_wanted.max(wanted);
        self.wake.notify_one();
        self.told.wait_while_for(&mut state, |state| state.flushed < wanted && !state.has_ended, within);
        if state.flushed >= wanted {
            // This may include events that were accepted after the call and lost before its end.
            Flushed::Yes { lost: state.counts.lost.total() - lost }
        } else if state.has_ended {
            Flushed::Ended
        } else {
            Flushed::Late
        }
    }

    /// Starts a flush if one is due. Returns the event number up to which it applies. Only one flush runs at
    /// a time.
    pub(crate) fn begin_flush(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let is_due = state.is_flush_due();
        is_due.then(|| {
            state.flush_begun = state.flush_wanted;
            state.flush_wanted
        })
    }

    /// Ends the current flush: all events up to `to` have an outcome.
    pub(crate) fn flushed(&self, to: u64) {
        self.state.lock().flushed = to;
        self.told.notify_all();
        self.wake.notify_one();
    }

    /// Stops accepting events. The remaining ones must have an outcome before the deadline.
    pub(crate) fn close(&self, deadline: Instant) {
        let mut state = self.state.lock();
        // Later calls can only shorten the deadline.
        state.closing = Some(state.closing.map_or(deadline, |earlier| earlier.min(deadline)));
        drop(state);
        self.wake.notify_one();
        self.space.notify_all();
    }

    /// The deadline for the remaining events, if the queue is closed.
    pub(crate) fn closing(&self) -> Option<Instant> {
        self.state.lock().closing
    }

    /// The sink's thread has ended. Counts the remaining events as lost.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        let state = &mut *state;
        for chunk in state.chunks.drain(..) {
            state.counts.lost.add(&chunk.entries);
        }
        state.has_ended = true;
        state.spare = Vec::new();
        self.told.notify_all();
        self.space.notify_all();
    }

    /// Waits until the sink's thread has ended. Returns whether it has.
    pub(crate) fn wait_for_end(&self, until: Instant) -> bool {
        let mut state = self.state.lock();
        while !state.has_ended {
            if self.told.wait_until(&mut state, until).timed_out() {
                break;
            }
        }
        state.has_ended
    }
}

impl QueueState {
    /// Whether new events are refused because the sink is closing or has ended.
    fn is_closed(&self) -> bool {
        self.closing.is_some() || self.has_ended
    }

    /// Whether a requested flush can start now.
    fn is_flush_due(&self) -> bool {
        self.flush_begun == self.flushed
            && self.flush_wanted > self.flushed
            && self.done_to() >= self.flush_wanted
    }

    /// The number of the first event that has not been processed.
    fn done_to(&self) -> u64 {
        self.in_hand.as_ref().map_or(self.first, |in_hand| in_hand.first)
    }

    /// Ensures that the last chunk has space for `stored` bytes. Returns `false` if the queue is full.
    fn make_space(&mut self, stored: usize, bytes_max: usize) -> bool {
        if self.chunks.back().is_some_and(|chunk| chunk.has_space_for(stored)) {
            return true;
        }
        let memory = if stored <= CHUNK { self.spare.pop() } else { None };
        let memory = match memory {
            Some(memory) => memory,
            None => {
                let capacity = stored.max(CHUNK);
                while self.allocated + capacity > bytes_max {
                    // For an event larger than a chunk, free spare chunks.
                    if self.spare.pop().is_none() {
                        return false;
                    }
                    self.allocated -= CHUNK;
                }
                self.allocated += capacity;
                BytesMut::with_capacity(capacity)
            }
        };
        self.fill += self.chunks.back().map_or(0, Chunk::space);
        self.chunks.push_back(Chunk::within(memory));
        true
    }

    fn add(&mut self, entry: &Entry<'_>, stored: usize) {
        if let Some(chunk) = self.chunks.back_mut() {
            chunk.push(entry);
        }
        self.fill += stored;
        self.next += 1;
        self.counts.accepted[entry.level] += 1;
    }

    /// Drops the oldest chunk, unless it is still being filled. Returns whether one was dropped.
    fn drop_oldest(&mut self) -> bool {
        if self.chunks.len() < 2 {
            return false;
        }
        let Some(chunk) = self.chunks.pop_front() else { return false };
        self.counts.dropped.add(&chunk.entries);
        self.counts.displaced += chunk.entries.total();
        self.first += chunk.entries.total();
        self.fill -= chunk.capacity();
        if chunk.capacity() == CHUNK {
            self.keep(chunk.into_memory());
        } else {
            self.allocated -= chunk.capacity();
        }
        true
    }

    /// Keeps the memory of an empty chunk for reuse.
    fn keep(&mut self, mut memory: BytesMut) {
        memory.clear();
        self.spare.push(memory);
    }

    /// Frees spare chunks that are no longer needed.
    fn free_spare(&mut self) {
        while self.spare.len() > SPARE {
            self.spare.pop();
            self.allocated -= CHUNK;
        }
    }
}
