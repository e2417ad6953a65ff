//! Limits the memory of all frames that arrive.
//!
//! The memory is divided into pools, so that frames of one kind never stop all others:
//!
//! | pool | for |
//! |---|---|
//! | control | requests without records |
//! | small | up to 64 KiB of records, and buffers that read ahead |
//! | ordinary | records up to the default size of a batch, from senders that are not slow |
//! | large | everything; the other kinds use it when their own pool is full |
//!
//! Invariant: a frame takes all its memory at once, and meanwhile its connection holds at most a buffer that reads ahead.
//! Nobody has to wait for such a buffer. So frames cannot block each other, and a connection that stops sending is closed.

use std::{cell::Cell, future::pending, mem, sync::Arc, time::Duration};

use bytes::BytesMut;
use ottla_budget::{Budget, MemoryPlan, Reservation};
use tokio::sync::Mutex;

use crate::{read_size::ReadSize, spare_buffers::SpareBuffers};

/// A buffer of this size is part of its connection's memory. So heartbeats and similar requests never wait.
pub const TINY_BYTES: usize = 512;
/// The size of the largest batch that Kafka accepts by default, and of the request around it.
pub const ORDINARY_BYTES: usize = (1 << 20) + (64 << 10);
const SMALL_BYTES: usize = 64 << 10;

/// While others wait for its memory, a frame must grow by this many bytes within its connection's time limit.
pub const PROGRESS_BYTES: usize = 1 << 10;
/// A sender is slow if an ordinary frame takes longer than this to arrive.
pub const SLOW_ARRIVAL: Duration = Duration::from_secs(1);

thread_local! {
    /// One empty buffer of the smallest read size. Each small request needs one, and glibc's fast cache ends at 1 KiB.
    static RECYCLED: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

/// The memory of request frames.
#[derive(Clone, Debug)]
pub struct FrameMemory(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    control: Budget,
    small: Budget,
    ordinary: Budget,
    large: Budget,
    /// Control frames queue here first. So at most one of them waits for `large` ahead of records.
    control_line: Mutex<()>,
    /// They take memory that is free in `large`.
    spares: SpareBuffers,
    plan: MemoryPlan,
}

/// The content of a frame, which decides the pools that it may use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Content {
    /// A request without records.
    Control {
        /// The memory that the request needs besides its frame, in bytes.
        work: usize,
    },
    Records(Pace),
}

/// Remembers whether the last large frame of a connection arrived slowly.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Pace {
    is_slow: bool,
}

impl Pace {
    /// Whether the last large frame arrived slowly.
    pub fn is_slow(self) -> bool {
        self.is_slow
    }

    /// Notes how long a buffer took to fill.
    pub fn note(&mut self, bytes: usize, time: Duration) {
        if bytes > SMALL_BYTES {
            self.is_slow = time > SLOW_ARRIVAL;
        }
    }
}

/// A buffer, and the memory of the budget that it holds. Drop it after the parts that were split off.
#[derive(Debug, Default)]
pub struct FrameBuffer {
    /// The part that was not split off yet.
    rest: BytesMut,
    capacity: usize,
    held: Option<(Reservation, Budget)>,
    /// Where the buffer goes afterwards, if it is worth keeping.
    spares: Option<SpareBuffers>,
}

impl FrameBuffer {
    /// Splits off an empty part that has space for exactly `len` bytes.
    ///
    /// # Panics
    /// If `len` exceeds [`space`](Self::space).
    pub fn split(&mut self, len: usize) -> BytesMut {
        let rest = self.rest.split_off(len);
        mem::replace(&mut self.rest, rest)
    }

    /// Takes the whole buffer.
    pub fn take(&mut self) -> BytesMut {
        mem::take(&mut self.rest)
    }

    /// Frees the memory. The thread may reuse the buffer from [`take`](Self::take), if no part of it is in use.
    pub fn recycle(self, mut taken: BytesMut) {
        taken.clear();
        if self.capacity == ReadSize::MIN && taken.try_reclaim(self.capacity) {
            RECYCLED.set(Some(taken));
        }
    }

    /// Whether nothing was split off yet.
    pub fn is_unused(&self) -> bool {
        self.space() == self.capacity
    }

    /// How many bytes can still be split off.
    pub fn space(&self) -> usize {
        self.rest.capacity()
    }

    /// The memory that it holds, in bytes.
    pub fn bytes(&self) -> usize {
        self.held.as_ref().map_or(self.capacity, |(reservation, _)| reservation.bytes())
    }

    /// Whether another frame waits for the pool that this memory comes from.
    pub fn is_wanted(&self) -> bool {
        self.held.as_ref().is_some_and(|(_, pool)| pool.is_short())
    }

    /// Shrinks the reservation to the buffer and `work` bytes. The connection may then wait for its next frame.
    pub fn hand_over(&mut self, work: usize) {
        if let Some((reservation, _)) = &mut self.held {
            reservation.shrink(self.capacity.saturating_add(work));
            reservation.hand_over();
        }
    }

    fn new(capacity: usize, held: Option<(Reservation, Budget)>) -> Self {
        let recycled = if capacity == ReadSize::MIN { RECYCLED.take() } else { None };
        Self {
            rest: recycled.unwrap_or_else(|| BytesMut::with_capacity(capacity)),
            capacity,
            held,
            spares: None,
        }
    }
}

impl Drop for FrameBuffer {
    fn drop(&mut self) {
        if let Some(spares) = &self.spares
            && self.rest.try_reclaim(self.capacity)
        {
            spares.put(mem::take(&mut self.rest));
        }
    }
}

impl FrameMemory {
    pub(crate) fn new(plan: MemoryPlan) -> Self {
        let [control, small, ordinary, large] =
            [plan.control_frames, plan.small_frames, plan.ordinary_frames, plan.large_frames]
                .map(Budget::new);
        let (control_line, spares) = Default::default();
        Self(Arc::new(Pools { control, small, ordinary, large, control_line, spares, plan }))
    }

    /// Whether any connection waits for memory. Each of them waits for the large pool too.
    pub fn is_short(&self) -> bool {
        self.0.large.is_short()
    }

    /// The memory of all frames and spare buffers, in bytes.
    pub fn used(&self) -> usize {
        let Pools { control, small, ordinary, large, spares, .. } = &*self.0;
        control.used() + small.used() + ordinary.used() + large.used() + spares.bytes()
    }

    /// A buffer for at least `needed` bytes that may also read ahead, up to `usual` bytes. Returns `None` if those bytes need
    /// a buffer of [their own](Self::take). While frames wait, such buffers leave half of their pool free, because their
    /// connections may have to wait too.
    pub fn try_read_ahead(&self, needed: usize, usual: usize) -> Option<FrameBuffer> {
        let pool = &self.0.small;
        let capacity = needed.max(usual);
        if needed <= usual.max(SMALL_BYTES)
            && (!self.is_short() || pool.used() + capacity <= self.0.plan.frames_read_ahead)
            && let Some(reservation) = pool.try_reserve(capacity)
        {
            return Some(FrameBuffer::new(capacity, Some((reservation, pool.clone()))));
        }
        (needed <= TINY_BYTES).then(|| FrameBuffer::new(TINY_BYTES, None))
    }

    /// Takes memory for data that outlives its frame, if it is free now. This spares the large pool, so every frame still gets
    /// its turn.
    pub fn try_hold(&self, mut bytes: usize) -> Option<Vec<Reservation>> {
        let mut held = Vec::new();
        for pool in [&self.0.small, &self.0.ordinary, &self.0.control] {
            if let Some(mut part) = pool.try_reserve(bytes.min(pool.free())).filter(|part| part.bytes() > 0) {
                bytes -= part.bytes();
                part.hand_over();
                held.push(part);
            }
        }
        (bytes == 0).then_some(held)
    }

    /// Waits for a buffer of at least `len` bytes, which must not exceed the size of the largest batch. The caller may hold
    /// a buffer that reads ahead, but no other.
    pub async fn take(&self, len: usize, content: Content) -> FrameBuffer {
        let Pools { control, small, ordinary, large, control_line, spares, plan } = &*self.0;
        let capacity = SpareBuffers::capacity_for(len).min(large.total()).max(len);
        let (work, first, second) = match content {
            Content::Control { work } if len + work <= plan.control_frame_max => (work, None, Some(control)),
            Content::Control { work } => (work, None, None),
            Content::Records(_) if len <= SMALL_BYTES => (0, Some(small), Some(ordinary)),
            Content::Records(Pace { is_slow: false }) if len <= ORDINARY_BYTES => (0, None, Some(ordinary)),
            Content::Records(_) => (0, None, None),
        };
        let bytes = (capacity + work).min(large.total());
        let mut pools = first.into_iter().chain(second).chain([large]);
        let free = pools.find_map(|pool| Some((pool.try_reserve(bytes)?, pool.clone())));
        let held = match free {
            Some(held) => held,
            None => tokio::select! {
                biased;
                held = reserved(first, |pool| pool.reserve_more(bytes)) => held,
                held = reserved(second, |pool| pool.reserve(bytes)) => held,
                held = async {
                    let is_control = matches!(content, Content::Control { .. });
                    let _first = if is_control { Some(control_line.lock().await) } else { None };
                    reserved(Some(large), |pool| pool.reserve(bytes)).await
                } => held,
            },
        };
        let rest = spares.take(capacity, large.free()).unwrap_or_else(|| BytesMut::with_capacity(capacity));
        let spares = SpareBuffers::keeps(capacity).then(|| spares.clone());
        FrameBuffer { rest, capacity, held: Some(held), spares }
    }
}

/// Completes with memory of this pool. It never completes if there is no pool, or if the pool is too small.
async fn reserved<'a, F: Future<Output = Option<Reservation>>>(
    pool: Option<&'a Budget>,
    reserve: impl FnOnce(&'a Budget) -> F,
) -> (Reservation, Budget) {
    if let Some(pool) = pool
        && let Some(reservation) = reserve(pool).await
    {
        return (reservation, pool.clone());
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use std::{
        pin::{Pin, pin},
        task::{Context, Poll, Waker},
    };

    use super::*;

    const MIB: usize = 1 << 20;
    const RECORDS: Content = Content::Records(Pace { is_slow: false });
    const SLOW: Content = Content::Records(Pace { is_slow: true });

    fn poll<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    /// The smallest budget, with MQTT.
    fn smallest() -> FrameMemory {
        FrameMemory::new(MemoryPlan::of(32 << 20, true))
    }

    fn take_all(memory: &FrameMemory, len: usize, content: Content) -> Vec<FrameBuffer> {
        std::iter::from_fn(|| poll(pin!(memory.take(len, content)))).collect()
    }

    #[test]
    fn each_kind_of_frame_has_space_that_larger_ones_cannot_take() {
        let memory = smallest();
        let control = Content::Control { work: 200_000 };
        let kinds = [(MIB, SLOW), (ORDINARY_BYTES, RECORDS), (SMALL_BYTES, RECORDS), (30_000, control)];
        let held = kinds.map(|(len, content)| take_all(&memory, len, content));
        assert_eq!(held.each_ref().map(Vec::len), [6, 1, 13, 3]);
        assert!(memory.used() <= 9 * MIB);
        assert_eq!(memory.try_read_ahead(TINY_BYTES, SMALL_BYTES).unwrap().space(), TINY_BYTES);
        assert!(memory.try_read_ahead(TINY_BYTES + 1, SMALL_BYTES).is_none());
    }

    #[test]
    fn the_largest_frame_gets_its_turn() {
        let memory = smallest();
        let held = take_all(&memory, MIB, SLOW);
        let mut largest = pin!(memory.take(6 * MIB, RECORDS));
        assert!(poll(largest.as_mut()).is_none());
        assert!(memory.is_short() && held[0].is_wanted());
        let ordinary = poll(pin!(memory.take(MIB, RECORDS))).unwrap();
        assert!(!ordinary.is_wanted());
        drop(held);
        assert!(poll(pin!(memory.take(MIB, SLOW))).is_none(), "a later frame does not overtake it");
        assert!(poll(largest.as_mut()).is_some());
        assert!(!memory.is_short());
    }

    #[test]
    fn large_records_wait_behind_only_one_of_many_wide_requests() {
        let memory = smallest();
        let wide = Content::Control { work: 4 * MIB };
        let held = take_all(&memory, 200_000, wide);
        let mut fetches = Vec::from_iter((0..100).map(|_| Box::pin(memory.take(200_000, wide))));
        let mut records = pin!(memory.take(5 * MIB, RECORDS));
        assert!(fetches.iter_mut().all(|it| poll(it.as_mut()).is_none()) && poll(records.as_mut()).is_none());
        drop(held);
        drop(poll(fetches[0].as_mut()).unwrap());
        assert!(poll(fetches[1].as_mut()).is_none());
        drop(poll(records).unwrap());
        assert!(poll(fetches[1].as_mut()).is_some());
    }

    #[test]
    fn a_small_buffer_is_recycled_unless_a_frame_still_uses_it() {
        let memory = smallest();
        for is_in_use in [false, true] {
            let mut buffer = memory.try_read_ahead(1, ReadSize::MIN).unwrap();
            let mut taken = buffer.take();
            taken.extend_from_slice(b"frame");
            let _frame = is_in_use.then_some(taken.split_to(3).freeze());
            buffer.recycle(taken);
            let recycled = RECYCLED.take().map(|it| (it.len(), it.capacity()));
            assert_eq!((recycled, memory.used()), ((!is_in_use).then_some((0, ReadSize::MIN)), 0));
        }
    }

    #[test]
    fn large_buffers_are_reused_within_the_budget() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _inside = runtime.enter();
        let memory = smallest();
        let fill = |len| {
            let mut buffer = poll(pin!(memory.take(len, RECORDS))).unwrap();
            buffer.split(len).freeze().as_ptr()
        };
        let first = fill(4_000_000);
        assert_eq!(memory.used(), 4 * MIB, "the buffer is kept");
        assert_eq!(fill(4_000_100), first);
        let _other = poll(pin!(memory.take(3 * MIB, RECORDS))).unwrap();
        assert_eq!(memory.used(), 3 * MIB, "both would exceed the pool");
    }
}
