//! Limits the memory of all frames that arrive.
//!
//! A frame takes memory as its bytes arrive, not by its announced length. If the pool for frames is
//! exhausted, one frame at a time may use the reserve: the one that has waited longest. The reserve is as
//! large as the largest allowed frame, so that frame can always be completed, whatever the others hold. If it
//! then makes no progress, its connection is closed; see [`FrameMemory::is_short`].

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use ottla_storage::{Budget, Reservation};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory of request frames.
#[derive(Clone, Debug)]
pub struct FrameMemory {
    pool: Budget,
    frame_bytes_max: usize,
    /// Held by the frame that may use the reserve.
    turn: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
    /// How much of the reserve the latest holder of the turn took.
    reserve_used: Arc<AtomicUsize>,
}

/// The memory that a frame, or a buffer with several frames, holds.
#[derive(Debug, Default)]
pub struct Held {
    reservation: Option<Reservation>,
    turn: Option<OwnedSemaphorePermit>,
    bytes: usize,
}

impl Held {
    /// Its size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it uses the reserve.
    pub fn has_turn(&self) -> bool {
        self.turn.is_some()
    }

    /// Returns all memory above `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        if let Some(reservation) = &mut self.reservation {
            reservation.shrink(bytes);
        }
        self.bytes = self.bytes.min(bytes);
    }

    fn add(&mut self, more: Reservation) {
        self.bytes += more.bytes();
        match &mut self.reservation {
            Some(reservation) => reservation.merge(more),
            None => self.reservation = Some(more),
        }
    }
}

impl FrameMemory {
    /// A pool of `pool_bytes`, and a reserve for one frame of `frame_bytes_max`.
    pub(crate) fn new(pool_bytes: usize, frame_bytes_max: usize) -> Self {
        Self {
            pool: Budget::new(pool_bytes),
            frame_bytes_max,
            turn: Arc::new(Semaphore::new(1)),
            waiting: Arc::default(),
            reserve_used: Arc::default(),
        }
    }

    /// Whether any connection waits for memory.
    pub fn is_short(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// The memory of all frames, in bytes.
    pub fn used(&self) -> usize {
        let is_reserve_used = self.turn.available_permits() == 0;
        self.pool.used() + if is_reserve_used { self.reserve_used.load(Ordering::Relaxed) } else { 0 }
    }

    /// The maximum size of a frame, in bytes.
    pub fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    /// Grows `held` to `bytes` if that much memory is free now.
    pub fn try_grow(&self, held: &mut Held, bytes: usize) -> bool {
        let more = bytes.saturating_sub(held.bytes);
        if more == 0 {
            return true;
        }
        if held.has_turn() {
            self.reserve_used.fetch_add(more, Ordering::Relaxed);
            held.bytes = bytes;
            return true;
        }
        let Some(reservation) = self.pool.try_reserve(more) else { return false };
        held.add(reservation);
        true
    }

    /// Grows `held` to `bytes`, and waits for the memory if necessary. `bytes` must not exceed the size of
    /// the largest frame. Returns whether it had to wait.
    pub async fn grow(&self, held: &mut Held, bytes: usize) -> bool {
        if self.try_grow(held, bytes) {
            return false;
        }
        let _waiting = Waiting::new(&self.waiting);
        let more = bytes - held.bytes;
        tokio::select! {
            biased;
            Some(reservation) = self.pool.reserve(more) => held.add(reservation),
            // The semaphore is never closed.
            Ok(turn) = self.turn.clone().acquire_owned() => {
                held.turn = Some(turn);
                self.reserve_used.store(more, Ordering::Relaxed);
                held.bytes = bytes;
            }
            else => {}
        }
        true
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The size of the read buffer, which adapts to how much data arrives.
#[derive(Debug)]
pub struct ReadSize(usize);

impl Default for ReadSize {
    fn default() -> Self {
        Self(Self::MIN)
    }
}

impl ReadSize {
    const MIN: usize = 4 << 10;
    const MAX: usize = 256 << 10;

    /// How many bytes to make room for.
    pub fn get(&self) -> usize {
        self.0
    }

    /// Adapts the size after `read` bytes were read into a buffer with `room` bytes.
    pub fn note(&mut self, read: usize, room: usize) {
        if read == room {
            self.0 = (self.0 * 2).min(Self::MAX);
        } else if read < self.0 / 8 {
            self.0 = (self.0 / 2).max(Self::MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::Future,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    const MIB: usize = 1 << 20;

    fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn one_frame_can_always_be_completed() {
        let memory = FrameMemory::new(4 * MIB, 8 * MIB);
        let (mut liar, mut honest, mut third) = (Held::default(), Held::default(), Held::default());
        assert!(memory.try_grow(&mut liar, 4 * MIB));
        assert!(!memory.try_grow(&mut honest, 1));
        assert!(!memory.is_short());
        assert!(poll(pin!(memory.grow(&mut honest, MIB))).is_ready());
        assert!(honest.has_turn());
        assert!(memory.try_grow(&mut honest, 8 * MIB));
        {
            let mut waits = pin!(memory.grow(&mut third, MIB));
            assert!(poll(waits.as_mut()).is_pending());
            assert!(memory.is_short());
            drop(honest);
            assert!(poll(waits.as_mut()).is_ready());
        }
        assert!(!memory.is_short());
        assert!(third.has_turn());
        drop((liar, third));
        assert_eq!(memory.pool.free(), 4 * MIB);
    }

    #[test]
    fn freed_memory_goes_to_the_waiting_frame() {
        let memory = FrameMemory::new(4 * MIB, 8 * MIB);
        let (mut first, mut second, mut third) = (Held::default(), Held::default(), Held::default());
        assert!(memory.try_grow(&mut first, 4 * MIB));
        assert!(poll(pin!(memory.grow(&mut second, MIB))).is_ready());
        {
            let mut waits = pin!(memory.grow(&mut third, 2 * MIB));
            assert!(poll(waits.as_mut()).is_pending());
            drop(first);
            assert!(poll(waits.as_mut()).is_ready());
        }
        assert!(!third.has_turn() && third.bytes == 2 * MIB);
    }

    #[test]
    fn the_read_size_follows_the_amount_of_data() {
        let mut size = ReadSize::default();
        for _ in 0..20 {
            size.note(size.get(), size.get());
        }
        assert_eq!(size.get(), ReadSize::MAX);
        for _ in 0..20 {
            size.note(1, size.get());
        }
        assert_eq!(size.get(), ReadSize::MIN);
    }
}
