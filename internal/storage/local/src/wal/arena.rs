//! The arena: the pool of aligned memory that every appended batch passes through.
//!
//! A network thread copies batches into a [`Piece`]. The WAL thread writes the assigned offsets into them,
//! writes the piece to the disk without another copy, and freezes it into [`Bytes`], which readers and the
//! segment writer share. The memory returns to the pool when the last of them drops it.
//!
//! Invariants:
//! - Until it is frozen, a [`Piece`] is the only access to its range of a block.
//! - Nothing writes to a frozen range before its block has returned to the pool.
//! - A piece starts at a multiple of [`BLOCK`].
//!
//! The pool counts the bytes of all blocks in use. The limit is soft: [`Arena::wait_for_space`] waits until a batch
//! fits, but a caller that did not wait still gets memory. So the number of threads bounds the excess, not
//! the number of clients. Memory lent to other users lowers the limit.
//!
//! Requests wait for space in the order of their arrival. Smaller requests that fit may pass the first one,
//! but together they get only an eighth of the arena. So the first one is not starved.

use std::{
    ptr::null_mut,
    slice,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use ottla_storage::{BLOCK, StorageMemory};
use ottla_storage_files::disk::AlignedBuffer;
use parking_lot::Mutex;
use tokio::sync::{self, Notify};

/// Size of an ordinary block in the pool, in bytes. A larger batch gets a block of its own.
pub(crate) const ARENA_BLOCK: usize = 1 << 20;
/// Two batches above half of [`ARENA_BLOCK`] do not fit into one block. Each gets a smaller block, whose size
/// is a multiple of this, so that the pool can reuse such blocks.
const SIZE_STEP: usize = ARENA_BLOCK / 16;
/// The requests that pass a waiting one may take one part in this many of the arena.
const PASSING_SHARE: usize = 8;

/// A pool of aligned blocks with a soft limit.
#[derive(Clone)]
pub(crate) struct Arena {
    pool: Arc<Pool>,
}

#[derive(Default)]
struct Pool {
    /// Unused blocks. Their pages are resident.
    free: Mutex<Vec<AlignedBuffer>>,
    /// Bytes of the blocks in use.
    held: AtomicUsize,
    /// Bytes that the first waiting request needs; 0 if none waits.
    wanted: AtomicUsize,
    /// Held by the first waiting request.
    turn: sync::Mutex<()>,
    /// Bytes of the requests that have passed the first one since it began to wait.
    passed: AtomicUsize,
    /// Called with `true` when a request begins to wait, and with `false` when it stops waiting.
    on_waiting: OnceLock<Box<dyn Fn(bool) + Send + Sync>>,
    /// Number of appenders. Each keeps a block of [`ARENA_BLOCK`] open, which does not return to the pool.
    writers: AtomicUsize,
    limit: usize,
    /// Bytes of the limit that other users have borrowed.
    lent: AtomicUsize,
    /// The sum of all [`Loan`]s.
    loans: AtomicUsize,
    /// How many more bytes may be taken while the arena is [throttled](Arena::throttle).
    quota: Mutex<Option<isize>>,
    /// Whether that is used up.
    is_paused: AtomicBool,
    /// Notified when memory returns while a request is waiting.
    returned: Notify,
}

impl Arena {
    /// Creates an arena that makes callers wait once `limit` bytes are in use.
    pub(crate) fn new(limit: usize) -> Self {
        Self { pool: Arc::new(Pool { limit, ..Pool::default() }) }
    }

    /// Bytes in use: being filled, written, read, or waiting for their segment. Includes what the first
    /// waiting request needs, so that the flusher makes space for it.
    pub(crate) fn held(&self) -> usize {
        self.pool.held.load(Ordering::Relaxed) + self.pool.wanted.load(Ordering::Relaxed)
    }

    /// The memory of the blocks, and the memory that is lent.
    pub(crate) fn memory(&self) -> StorageMemory {
        StorageMemory {
            records: self.pool.held.load(Ordering::Relaxed),
            spare: self.pool.free.lock().iter().map(|memory| memory.len()).sum(),
            producers: self.pool.lent.load(Ordering::Relaxed),
            compaction: self.pool.loans.load(Ordering::Relaxed),
        }
    }

    /// Registers an appender, which keeps one block open from now on.
    pub(crate) fn add_writer(&self) {
        self.pool.writers.fetch_add(1, Ordering::Relaxed);
    }

    /// How many bytes may be in use: the configured limit less what is lent.
    pub(crate) fn limit(&self) -> usize {
        self.pool.limit()
    }

    /// Lends `bytes` of the limit to another user. Replaces the amount lent before.
    pub(crate) fn lend(&self, bytes: usize) {
        if self.pool.lent.swap(bytes, Ordering::Relaxed) > bytes {
            self.pool.returned.notify_waiters();
        }
    }

    /// Lends `bytes` more of the limit, until the loan is dropped.
    pub(crate) fn loan(&self, bytes: usize) -> Loan {
        self.pool.loans.fetch_add(bytes, Ordering::Relaxed);
        self.shrink(self.limit().saturating_sub(self.held()));
        Loan { arena: self.clone(), bytes }
    }

    /// Lets callers take only `bytes` more, and then wait for the next call. `None` ends that.
    pub(crate) fn throttle(&self, bytes: Option<usize>) {
        // Unused quota does not add up, because it would allow a burst.
        self.pool
            .change_quota(|left| Some(left.unwrap_or(0).min(ARENA_BLOCK as isize) + bytes?.cast_signed()));
    }

    /// Registers a callback: `tell` gets `true` when a request begins to wait for space, and `false` when it
    /// stops waiting. Only the first call has an effect.
    pub(crate) fn on_waiting(&self, tell: impl Fn(bool) + Send + Sync + 'static) {
        let _ = self.pool.on_waiting.set(Box::new(tell));
    }

    /// Whether a request for `bytes` may go on without waiting.
    pub(crate) fn has_space(&self, bytes: usize) -> bool {
        self.pool.fits(bytes) && self.pool.may_pass(bytes)
    }

    /// Waits until `bytes` more fit within the limit, or until no memory is in use that could return.
    /// Call it after [`has_space`](Self::has_space) has refused the request.
    pub(crate) async fn wait_for_space(&self, bytes: usize) {
        let _turn = self.pool.turn.lock().await;
        if self.pool.fits(bytes) {
            return;
        }
        let _wanted = Wanted::new(&self.pool, bytes);
        loop {
            let returned = self.pool.returned.notified();
            if self.pool.fits(bytes) {
                return;
            }
            returned.await;
        }
    }

    /// Returns a piece of at least `len` bytes: a whole ordinary block, or one that suits the size.
    pub(crate) fn piece(&self, len: usize) -> Piece {
        let len = if len <= ARENA_BLOCK / 2 {
            ARENA_BLOCK
        } else if len <= ARENA_BLOCK {
            len.next_multiple_of(SIZE_STEP)
        } else {
            // Batches of a similar size get the same blocks, which are at most an eighth too large.
            len.next_multiple_of(len.next_power_of_two() / 16)
        };
        self.pool.change_quota(|left| Some(left? - len.cast_signed()));
        let pooled = self.pool.take_free(len);
        if pooled.is_none() {
            // Unused blocks are resident too, so they count.
            self.shrink(self.limit().saturating_sub(self.held() + len));
        }
        let memory = pooled.unwrap_or_else(|| AlignedBuffer::mapped(len));
        self.pool.held.fetch_add(len, Ordering::Relaxed);
        Piece {
            block: Arc::new(Block { memory: Some(memory), pool: Some(self.pool.clone()) }),
            start: 0,
            end: len,
        }
    }

    /// Returns the memory of unused blocks beyond `keep` bytes to the system.
    pub(crate) fn shrink(&self, keep: usize) {
        let excess = {
            let mut free = self.pool.free.lock();
            let mut kept = 0;
            let fits = |memory: &&AlignedBuffer| {
                kept += memory.len();
                kept <= keep
            };
            let at = free.iter().take_while(fits).count();
            free.split_off(at)
        };
        drop(excess);
    }
}

impl Pool {
    /// Takes an unused block of exactly this size.
    fn take_free(&self, len: usize) -> Option<AlignedBuffer> {
        let mut free = self.free.lock();
        let at = free.iter().rposition(|memory| memory.len() == len)?;
        Some(free.remove(at))
    }

    /// Whether a request that fits may pass the first waiting one.
    fn may_pass(&self, bytes: usize) -> bool {
        if self.wanted.load(Ordering::SeqCst) == 0 {
            return true;
        }
        let most = self.limit() / PASSING_SHARE;
        let pass = |passed: usize| passed.checked_add(bytes).filter(|passed| *passed <= most);
        self.passed.try_update(Ordering::SeqCst, Ordering::SeqCst, pass).is_ok()
    }

    fn tell_waiting(&self, is_waiting: bool) {
        if let Some(tell) = self.on_waiting.get() {
            tell(is_waiting);
        }
    }

    fn fits(&self, bytes: usize) -> bool {
        let held = self.held.load(Ordering::SeqCst);
        let stays = self.writers.load(Ordering::Relaxed) * ARENA_BLOCK;
        (held + bytes <= self.limit() || held <= stays) && !self.is_paused.load(Ordering::SeqCst)
    }

    fn change_quota(&self, change: impl FnOnce(Option<isize>) -> Option<isize>) {
        let mut quota = self.quota.lock();
        *quota = change(*quota);
        let is_paused = quota.is_some_and(|left| left < 0);
        if self.is_paused.swap(is_paused, Ordering::SeqCst) && !is_paused {
            self.returned.notify_waiters();
        }
    }

    fn limit(&self) -> usize {
        self.limit.saturating_sub(self.lent.load(Ordering::Relaxed) + self.loans.load(Ordering::Relaxed))
    }
}

/// A part of an arena's limit that is used elsewhere.
pub(crate) struct Loan {
    arena: Arena,
    bytes: usize,
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.arena.pool.loans.fetch_sub(self.bytes, Ordering::Relaxed);
        self.arena.pool.returned.notify_waiters();
    }
}

/// Registers the first waiting request until it is dropped.
struct Wanted<'a>(&'a Pool);

impl<'a> Wanted<'a> {
    fn new(pool: &'a Pool, bytes: usize) -> Self {
        pool.passed.store(0, Ordering::SeqCst);
        pool.wanted.store(bytes.max(1), Ordering::SeqCst);
        pool.tell_waiting(true);
        Self(pool)
    }
}

impl Drop for Wanted<'_> {
    fn drop(&mut self) {
        self.0.wanted.store(0, Ordering::SeqCst);
        self.0.tell_waiting(false);
    }
}

/// A range of a block, writable by its one owner.
pub(crate) struct Piece {
    block: Arc<Block>,
    start: usize,
    end: usize,
}

impl Piece {
    /// Allocates aligned memory of at least `len` bytes outside of any arena.
    pub(crate) fn standalone(len: usize) -> Self {
        let len = len.max(1).next_multiple_of(BLOCK);
        let block = Block { memory: Some(AlignedBuffer::new(len)), pool: None };
        Self { block: Arc::new(block), start: 0, end: len }
    }

    /// Length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.end - self.start
    }

    /// The bytes, for reading.
    pub(crate) fn as_slice(&self) -> &[u8] {
        // SAFETY: `start..end` lies within the block. Its memory is initialised and lives as long as
        // `self.block`. No other `Piece` covers the range (see `split_to`), so nothing writes to it.
        unsafe { slice::from_raw_parts(self.block.base().add(self.start), self.len()) }
    }

    /// The bytes, for writing.
    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: as for `as_slice`. `&mut self` makes this the only reference to the range.
        unsafe { slice::from_raw_parts_mut(self.block.base().add(self.start), self.len()) }
    }

    /// Splits off the first `at` bytes. `at` must be a multiple of [`BLOCK`].
    pub(crate) fn split_to(&mut self, at: usize) -> Piece {
        assert!(at <= self.len() && at.is_multiple_of(BLOCK), "a piece is split inside and at a block");
        let front = Piece { block: self.block.clone(), start: self.start, end: self.start + at };
        self.start += at;
        front
    }

    /// Makes the bytes read-only and shared.
    pub(crate) fn freeze(self) -> Bytes {
        Bytes::from_owner(Frozen(self))
    }
}

struct Frozen(Piece);

impl AsRef<[u8]> for Frozen {
    fn as_ref(&self) -> &[u8] {
        self.0.as_slice()
    }
}

struct Block {
    /// `Some` until the block is dropped.
    memory: Option<AlignedBuffer>,
    /// The pool that the memory returns to.
    pool: Option<Arc<Pool>>,
}

impl Block {
    fn base(&self) -> *mut u8 {
        self.memory.as_ref().map_or(null_mut(), AlignedBuffer::start)
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        let (Some(memory), Some(pool)) = (self.memory.take(), &self.pool) else { return };
        let len = memory.len();
        // The limit is soft, and a large block may have exceeded it.
        if len <= ARENA_BLOCK || pool.held.load(Ordering::Relaxed) <= pool.limit() {
            pool.free.lock().push(memory);
        }
        pool.held.fetch_sub(len, Ordering::SeqCst);
        if pool.wanted.load(Ordering::SeqCst) > 0 {
            pool.returned.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;

    #[test]
    fn pieces_of_a_block_do_not_overlap_and_are_aligned() {
        let arena = Arena::new(8 << 20);
        let mut rest = arena.piece(10);
        let mut front = rest.split_to(BLOCK);
        front.as_mut_slice().fill(1);
        rest.as_mut_slice().fill(2);
        assert!(front.as_slice().iter().all(|&b| b == 1));
        assert!(rest.as_slice().iter().all(|&b| b == 2));
        assert_eq!(rest.as_slice().as_ptr().addr() % BLOCK, 0);
        assert_eq!(front.len() + rest.len(), ARENA_BLOCK);
    }

    #[test]
    fn memory_is_held_until_the_last_reader_lets_go() {
        let arena = Arena::new(8 << 20);
        let mut rest = arena.piece(10);
        let bytes = rest.split_to(BLOCK).freeze();
        let slice = bytes.slice(10..20);
        drop((rest, bytes));
        assert_eq!(arena.held(), ARENA_BLOCK);
        drop(slice);
        assert_eq!(arena.held(), 0);
        assert_eq!(arena.pool.free.lock().len(), 1);
        arena.shrink(0);
        assert_eq!(arena.pool.free.lock().len(), 0);
    }

    fn is_ready(future: std::pin::Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_throttled_arena_admits_only_its_quota() {
        let arena = Arena::new(8 * ARENA_BLOCK);
        for bytes in [Some(ARENA_BLOCK / 2), None] {
            arena.throttle(Some(0));
            assert!(arena.has_space(1));
            drop(arena.piece(1));
            let mut waiting = pin!(arena.wait_for_space(1));
            arena.throttle(Some(ARENA_BLOCK / 2));
            assert!(!arena.has_space(1) && !is_ready(waiting.as_mut()));
            arena.throttle(bytes);
            assert!(is_ready(waiting.as_mut()));
        }
    }

    #[test]
    fn a_large_batch_waits_until_it_fits_and_is_not_overtaken() {
        let arena = Arena::new(8 * ARENA_BLOCK);
        arena.add_writer();
        let open = arena.piece(1);
        let others: Vec<_> = (0..4).map(|_| arena.piece(1)).collect();
        assert!(arena.has_space(3 * ARENA_BLOCK));
        {
            let mut large = pin!(arena.wait_for_space(7 * ARENA_BLOCK + 1));
            assert!(!is_ready(large.as_mut()));
            assert_eq!(arena.held(), 12 * ARENA_BLOCK + 1, "it includes the waiting request");
            assert!(arena.has_space(ARENA_BLOCK), "a small request may pass");
            let mut small = pin!(arena.wait_for_space(1));
            assert!(
                !arena.has_space(1) && !is_ready(small.as_mut()),
                "small requests may not pass without limit"
            );
            drop(others);
            assert!(is_ready(large.as_mut()), "only the appender's open block is in use");
            assert!(is_ready(small.as_mut()));
        }
        assert_eq!(arena.held(), ARENA_BLOCK);
        drop(open);
    }

    #[test]
    fn blocks_that_nobody_uses_make_space_for_a_large_batch() {
        let arena = Arena::new(8 * ARENA_BLOCK);
        drop((0..8).map(|_| arena.piece(1)).collect::<Vec<_>>());
        assert_eq!(arena.pool.free.lock().len(), 8);
        let large = arena.piece(5 * ARENA_BLOCK);
        assert_eq!(arena.pool.free.lock().len(), 3);
        drop(large);
    }

    /// Such a batch must not take a whole ordinary block: that is twice the memory it needs.
    #[test]
    fn batches_above_half_a_block_take_little_more_than_their_size() {
        let arena = Arena::new(96 * ARENA_BLOCK);
        let batch = 530 << 10;
        let pieces: Vec<_> = (0..100).map(|_| arena.piece(batch)).collect();
        assert!(pieces.iter().all(|piece| piece.len() >= batch));
        assert!(arena.held() <= 100 * (batch + SIZE_STEP), "{} bytes are held", arena.held());
        drop(pieces);
        assert_eq!(arena.pool.free.lock().len(), 100);
        let again = arena.piece(batch);
        assert_eq!(arena.pool.free.lock().len(), 99, "their blocks are used again");
        drop(again);
        arena.shrink(10 * ARENA_BLOCK);
        let kept: usize = arena.pool.free.lock().iter().map(|memory| memory.len()).sum();
        assert!((9 * ARENA_BLOCK..=10 * ARENA_BLOCK).contains(&kept), "{kept} bytes are kept");
    }

    #[test]
    fn the_block_of_a_large_batch_is_reused_within_the_limit() {
        let arena = Arena::new(8 << 20);
        let piece = arena.piece(3 * ARENA_BLOCK + 1);
        assert_eq!(arena.held(), 3 * ARENA_BLOCK + ARENA_BLOCK / 4);
        assert!(piece.len() > 3 * ARENA_BLOCK);
        drop(piece);
        assert_eq!(arena.held(), 0);
        let again = arena.piece(3 * ARENA_BLOCK + 100_000);
        assert_eq!(arena.memory().spare, 0, "the block is used again");
        drop(again);
        drop(arena.piece(9 * ARENA_BLOCK));
        assert_eq!(arena.memory().spare, 0, "no block beyond the limit is kept");
    }
}
