//! Holds back new work before the host runs out of memory.
//!
//! The pools limit each use by an estimate, and their sum can exceed the host's memory. [`Headroom`] asks the kernel instead:
//!
//! | the work would leave | outcome |
//! |---|---|
//! | the [reserve](HostUsage::reserve) | it starts at once |
//! | half of the reserve | it starts in its turn, after a pause |
//! | less | it waits for up to [`WAIT_MAX`]. Then it is refused, or starts if it cannot be refused |
//!
//! Reads and other work wait in two lines, which get their turns alternately. So consumers cannot starve producers.
//!
//! Invariant: every wait ends, whatever others hold. So a caller may hold memory of any pool. It should take
//! that memory first, because a measurement is outdated after another wait.

mod sockets;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::RwLock;
use thiserror::Error;
use tokio::{
    sync::Mutex,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

pub use self::sockets::SocketShare;
use self::sockets::Sockets;

/// A request or a response of up to this size needs no admission. So heartbeats, probes and deletions always work.
pub const SMALL_WORK_BYTES: usize = 64 << 10;

const MIB: usize = 1 << 20;
/// A request may wait several times, and clients give it 30 s.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The time for the work of one turn to take its memory, so that the next measurement includes it.
const PAUSE: Duration = Duration::from_millis(10);
/// Work above this size takes longer, so later turns count it for [`SETTLING_TIME`].
const SLOW_WORK_BYTES: usize = 2 * MIB;
const SETTLING_TIME: Duration = Duration::from_millis(500);
/// A line leaves memory to the other for at most this long at a time, because the other's work may never fit.
const YIELD_MAX: Duration = Duration::from_secs(2);
/// This much other work may follow each turn. Otherwise only 100 small batches would pass in a second.
const TURN_BYTES: usize = 256 << 10;
/// The most work between two measurements.
const UNMEASURED_BYTES_MAX: usize = 256 * MIB;
/// The allocator returns its free memory at most this often, because that locks its heaps.
const TRIM_INTERVAL: Duration = Duration::from_millis(200);

/// The use of a limited memory by all processes that share it, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HostUsage {
    pub limit: usize,
    /// The memory that the kernel cannot reclaim.
    pub used: usize,
    /// The part of `used` in socket buffers, if the kernel tells.
    pub sockets: usize,
    /// The page cache that waits for the disk. It is not part of `used`.
    pub dirty: usize,
}

/// The container or the machine of a broker.
pub trait Host: Send + Sync {
    /// The usage of the limit that has the least [room](HostUsage::room). This must not wait for a disk.
    fn usage(&self) -> Option<HostUsage>;
    /// The kernel's memory for each socket that counts against the limit, but is missing from the usage.
    fn hidden_socket_bytes(&self) -> usize {
        0
    }
    /// Reports that work is held back.
    fn report_shortage(&self, usage: HostUsage);
}

/// The work was refused, and the client should repeat it.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the broker's container or machine is almost out of memory; try again")]
pub struct NoHeadroom;

/// Admits work by the free memory of the host. Without a [`Host`], it admits everything. A clone shares the state.
#[derive(Clone, Default)]
pub struct Headroom(Arc<Admission>);

#[derive(Default)]
struct Admission {
    host: RwLock<Option<Arc<dyn Host>>>,
    trim: OnceLock<fn()>,
    /// The bytes of work until the next measurement.
    unmeasured: AtomicI64,
    /// The rest of [`TURN_BYTES`].
    following: AtomicI64,
    is_short: AtomicBool,
    /// The sum of all [`Claim`]s.
    claimed: AtomicUsize,
    sockets: Sockets,
    /// For each [`Line`], the queue of waiting work. Only the first of each waits for the turn.
    lines: [Mutex<()>; 2],
    turn: Mutex<Turns>,
}

#[derive(Clone, Copy)]
enum Line {
    Reads,
    Others,
}

/// The work of one line that exceeds [`SLOW_WORK_BYTES`].
#[derive(Clone, Copy, Default)]
struct SlowWork {
    started_at: Option<Instant>,
    /// The time and the size of the last that did not fit.
    waiting: Option<(Instant, usize)>,
}

impl SlowWork {
    /// The memory that this line must leave to the other. Otherwise smaller work would take each byte that becomes free.
    fn owed_to(self, other: Self) -> usize {
        let was_last =
            self.started_at.is_some_and(|at| Some(at) > other.started_at && at.elapsed() < YIELD_MAX);
        other.waiting.filter(|(at, _)| was_last && at.elapsed() < SETTLING_TIME).map_or(0, |(_, bytes)| bytes)
    }
}

#[derive(Default)]
struct Turns {
    trimmed_at: Option<Instant>,
    /// The start and the size of work that may not have taken its memory yet.
    settling: Vec<(Instant, usize)>,
    slow: [SlowWork; 2],
}

/// Bytes that other large work must leave free until this is dropped.
pub(crate) struct Claim(Headroom, usize);

impl Drop for Claim {
    fn drop(&mut self) {
        let Self(headroom, bytes) = self;
        headroom.0.claimed.fetch_sub(*bytes, Relaxed);
    }
}

impl HostUsage {
    /// The memory to keep free for the program's code, the page cache, and work that has already started.
    pub fn reserve(self) -> usize {
        (self.limit / 8).clamp(40 * MIB, 128 * MIB).min(self.limit / 3)
    }

    /// The free memory beyond the reserve. Dirty pages count only in part: they can fill any limit, and the kernel may
    /// write them only after half a minute.
    pub fn room(self) -> usize {
        self.limit.saturating_sub(self.used + self.reserve() + self.dirty.min(self.reserve() / 2))
    }

    fn fits(self, bytes: usize) -> bool {
        bytes <= self.limit.saturating_sub(self.used + self.reserve() / 2)
    }
}

impl Headroom {
    /// Sets or replaces the host.
    pub fn watch(&self, host: Box<dyn Host>) {
        *self.0.host.write() = Some(host.into());
        self.0.unmeasured.store(0, Relaxed);
    }

    /// Sets the function that makes the allocator return its free memory to the system.
    pub fn trim_with(&self, trim: fn()) {
        let _ = self.0.trim.set(trim);
    }

    /// Whether the last measurement found no room. Holders of memory should then release what they can.
    pub fn is_short(&self) -> bool {
        self.0.is_short.load(Relaxed)
    }

    /// Measures now. Work does that by itself when it may have taken half of the room.
    pub fn measure(&self) -> Option<HostUsage> {
        let usage = self.host().and_then(|host| Some(self.0.sockets.complete(host.usage()?, &*host)));
        let room = usage.map_or(usize::MAX, |usage| self.room(usage));
        self.0.unmeasured.store((room / 2).clamp(TURN_BYTES, UNMEASURED_BYTES_MAX) as i64, Relaxed);
        self.0.is_short.store(room == 0, Relaxed);
        usage
    }

    /// Counts work of this size, and tells whether it leaves the reserve free.
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        if take(&self.0.unmeasured, bytes) {
            return !self.is_short();
        }
        self.measure().is_none_or(|usage| bytes < self.room(usage))
    }

    /// Admits work that cannot wait.
    pub fn try_admit(&self, bytes: usize) -> Result<(), NoHeadroom> {
        if self.has_room(bytes) || self.fits(bytes) { Ok(()) } else { Err(NoHeadroom) }
    }

    /// Waits until work of this size may start, or refuses it.
    pub async fn admit(&self, bytes: usize) -> Result<(), NoHeadroom> {
        self.admit_from(Line::Others, bytes).await
    }

    /// The same for a request without records, and for a response.
    pub async fn admit_read(&self, bytes: usize) -> Result<(), NoHeadroom> {
        self.admit_from(Line::Reads, bytes).await
    }

    /// Waits like [`admit`](Self::admit), for work that cannot be refused. Small work waits too.
    pub async fn delay(&self, bytes: usize) {
        if !self.has_room(bytes) && self.queue(Line::Others, bytes).await.is_err() {
            self.0.following.store(TURN_BYTES as i64, Relaxed);
        }
    }

    /// Like [`delay`](Self::delay), for work that could exceed the reserve. Other work makes room for it while it waits and runs.
    pub(crate) async fn claim(&self, bytes: usize) -> Claim {
        self.0.claimed.fetch_add(bytes, Relaxed);
        let claim = Claim(self.clone(), bytes);
        self.measure();
        // The claim already counts, but smaller work could follow the turn of another.
        self.delay(TURN_BYTES).await;
        claim
    }

    async fn admit_from(&self, line: Line, bytes: usize) -> Result<(), NoHeadroom> {
        if bytes <= SMALL_WORK_BYTES || self.has_room(bytes) { Ok(()) } else { self.queue(line, bytes).await }
    }

    async fn queue(&self, line: Line, bytes: usize) -> Result<(), NoHeadroom> {
        if self.follows_turn(bytes) {
            return Ok(());
        }
        // Work that does not fit queues again, so that it does not stop smaller work.
        let turns = async { while !self.take_turn(line, bytes).await {} };
        timeout(WAIT_MAX, turns).await.map_err(|_| NoHeadroom)
    }

    /// Returns whether the work may start.
    async fn take_turn(&self, line: Line, bytes: usize) -> bool {
        let _first = self.0.lines[line as usize].lock().await;
        let Turns { trimmed_at, settling, slow } = &mut *self.0.turn.lock().await;
        if self.follows_turn(bytes) || self.has_room(bytes) {
            return true;
        }
        if let Some(&trim) = self.0.trim.get()
            && trimmed_at.is_none_or(|at| at.elapsed() >= TRIM_INTERVAL)
        {
            *trimmed_at = Some(Instant::now());
            let _ = spawn_blocking(trim).await;
        }
        sleep(PAUSE).await;
        settling.retain(|(start, _)| start.elapsed() < SETTLING_TIME);
        let is_slow = bytes > SLOW_WORK_BYTES;
        let other = slow[1 - line as usize];
        let now = Instant::now();
        let own = &mut slow[line as usize];
        let owed = if is_slow { own.owed_to(other) } else { 0 };
        let fits = self.fits(bytes + owed + settling.iter().map(|(_, bytes)| bytes).sum::<usize>());
        if is_slow && fits {
            settling.push((now, bytes));
            *own = SlowWork { started_at: Some(now), waiting: None };
        } else if is_slow {
            own.waiting = Some((now, bytes));
        }
        if fits {
            self.0.following.store(TURN_BYTES as i64, Relaxed);
        }
        fits
    }

    fn room(&self, usage: HostUsage) -> usize {
        usage.room().saturating_sub(self.0.claimed.load(Relaxed))
    }

    fn host(&self) -> Option<Arc<dyn Host>> {
        self.0.host.read().clone()
    }

    fn follows_turn(&self, bytes: usize) -> bool {
        bytes <= SMALL_WORK_BYTES && take(&self.0.following, bytes)
    }

    /// Whether the work leaves half of the reserve. Reports a shortage unless it leaves all of it.
    fn fits(&self, bytes: usize) -> bool {
        let Some((host, usage)) = self.host().zip(self.measure()) else { return true };
        if bytes >= self.room(usage) {
            host.report_shortage(usage);
        }
        // On a small host, one claim can exceed the free memory. It must not stop small work.
        let claimed = if bytes <= SMALL_WORK_BYTES { 0 } else { self.0.claimed.load(Relaxed) };
        usage.fits(bytes + claimed)
    }
}

impl fmt::Debug for Headroom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Headroom").field("is_short", &self.is_short()).finish_non_exhaustive()
    }
}

/// Subtracts `bytes`, and returns whether there were enough.
#[inline]
fn take(left: &AtomicI64, bytes: usize) -> bool {
    left.fetch_sub(bytes as i64, Relaxed) >= bytes as i64
}
