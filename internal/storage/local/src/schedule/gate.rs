//! The gate that background work passes before it uses the disk, so that no commit waits for a burst of it.
//!
//! While small commits run, background threads take turns in the order of their arrival. Each turn does one piece of work. After
//! a [`SLICE`] of such work, the disk belongs to commits for a multiple of that time. A [`Backlog`] shortens this pause.
//!
//! The gate is open if no commits run, or if the load is so heavy that only throughput counts. Commits never wait here, and take no
//! lock. Other threads wait for at most [`WAIT_MAX`], even if a turn hangs. They must hold no lock that producers need.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use ottla_storage::{Clock, SystemClock};
use ottla_storage_files::disk::PIECE;
use parking_lot::{Condvar, Mutex};

/// A pause follows when turns have taken this long. So very short turns share one pause.
const SLICE: Duration = Duration::from_micros(300);
/// Without a backlog, a pause is this many times as long as the turns before it.
const PAUSE_FACTOR: u32 = 3;
/// The longest wait for a turn.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// The gate opens this long after the last commit.
const IDLE_AFTER: Duration = Duration::from_millis(10);
/// After this time without commits, the producers have probably stopped.
const LONG_IDLE: Duration = Duration::from_millis(500);
/// A turn needs no pause if the last commit ended this long before it.
const NEAR_COMMIT: Duration = Duration::from_millis(1);
/// The gate is open while the average commit has this many bytes. A piece then adds little to the wait of producers.
const LARGE_COMMIT: u64 = 192 << 10;
/// Producers must also write this many bytes a second. Otherwise background work could make commits large, and keep the gate open.
const HEAVY_RATE: u64 = 80 << 20;
/// Producers saturate the disk if commits of this average length run for most of the time.
const SATURATING_COMMIT: u64 = 96 << 10;
/// The disk counts as saturated for this much longer, so that a short pause starts no sorting.
const SATURATED_FOR: Duration = Duration::from_millis(500);
/// The averages cover about this many commits.
const AVERAGED: u64 = 128;
/// A longer time between two commits counts as this.
const INTERVAL_MAX: Duration = Duration::from_millis(100);

/// One for each store.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// Not the store's clock: the disk works in real time, even if a test has stopped that clock.
    clock: SystemClock,
    commits: Commits,
    is_stopped: AtomicBool,
    turns: Mutex<Turns>,
    changed: Condvar,
}

/// How far a kind of background work is behind, in percent. At 100, it does not wait at all.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Backlog(u32);

/// A write that producers wait for. Dropping this ends it, on any thread.
#[derive(Debug)]
pub(crate) struct RunningCommit {
    gate: Arc<Gate>,
    bytes: u64,
    began: Duration,
}

/// The right to do one piece of work, until this is dropped.
pub(crate) struct Turn<'a> {
    gate: &'a Gate,
    number: u64,
    began: Duration,
    /// The work lasts at least until then.
    earliest_end: Duration,
}

impl Gate {
    /// Records that a commit of `bytes` begins. Never waits.
    pub(crate) fn begin_commit(self: &Arc<Self>, bytes: usize) -> RunningCommit {
        self.commits.running.fetch_add(1, Relaxed);
        RunningCommit { gate: self.clone(), bytes: bytes as u64, began: self.clock.monotonic() }
    }

    /// Whether work with this backlog may run at full speed now.
    pub(crate) fn is_open(&self, backlog: Backlog) -> bool {
        backlog == Backlog::URGENT
            || self.is_stopped.load(Relaxed)
            || self.commits.are_heavy()
            || !self.commits.ran_after(self.clock.monotonic().saturating_sub(IDLE_AFTER))
    }

    /// Whether the gate is open for another reason than a short pause between commits.
    pub(crate) fn stays_open(&self) -> bool {
        self.commits.are_heavy() || !self.commits.ran_after(self.clock.monotonic().saturating_sub(LONG_IDLE))
    }

    /// Waits for a turn. `None` if the gate is open: the caller may then do more than a piece.
    #[must_use]
    pub(crate) fn turn(&self, backlog: Backlog) -> Option<Turn<'_>> {
        if self.is_open(backlog) {
            return None;
        }
        let mut turns = self.turns.lock();
        let (number, mut now) = (turns.next_number, self.clock.monotonic());
        let latest = now + backlog.shorten(backlog.shorten(WAIT_MAX));
        turns.next_number += 1;
        turns.waiting.push(number);
        while !self.is_open(backlog) {
            let is_next = turns.running.is_none() && turns.waiting.first() == Some(&number);
            let due =
                if is_next { latest.min(turns.ended + self.pause(turns.used, backlog)) } else { latest };
            if now >= due {
                break;
            }
            self.changed.wait_for(&mut turns, due - now);
            now = self.clock.monotonic();
        }
        turns.waiting.retain(|waiting| *waiting != number);
        turns.running = Some(number);
        if turns.used >= SLICE {
            turns.used = Duration::ZERO;
        }
        Some(Turn { gate: self, number, began: now, earliest_end: now })
    }

    /// Like [`turn`](Self::turn), for work that goes on after the turn is dropped. It counts as at least a [`SLICE`].
    pub(crate) fn untimed_turn(&self, backlog: Backlog) -> Option<Turn<'_>> {
        let mut turn = self.turn(backlog)?;
        turn.earliest_end += SLICE;
        Some(turn)
    }

    /// Whether a second write of each byte would slow the producers down.
    pub(crate) fn is_saturated(&self) -> bool {
        self.clock.monotonic() < Duration::from_nanos(self.commits.saturated_until_ns.load(Relaxed))
    }

    /// The average length of the recent commits.
    pub(crate) fn commit_bytes(&self) -> u64 {
        self.commits.average_bytes.load(Relaxed)
    }

    /// How long producers need to write this many bytes.
    pub(super) fn time_for(&self, bytes: u64) -> Duration {
        self.commits.time_for(bytes)
    }

    /// Returns the present time. The stop ends the wait.
    pub(super) fn sleep_until(&self, time: Duration) -> Duration {
        let mut turns = self.turns.lock();
        self.changed.wait_while_for(
            &mut turns,
            |_| !self.is_stopped.load(Relaxed),
            time.saturating_sub(self.clock.monotonic()),
        );
        self.clock.monotonic()
    }

    /// Opens the gate for good.
    pub(crate) fn stop(&self) {
        let _turns = self.turns.lock();
        self.is_stopped.store(true, Relaxed);
        self.changed.notify_all();
    }

    /// The pause after turns that have taken the time `used`.
    fn pause(&self, used: Duration, backlog: Backlog) -> Duration {
        if used < SLICE {
            return Duration::ZERO;
        }
        // Flushing, cleaning and catching up must be faster than the producers.
        backlog.shorten((used * PAUSE_FACTOR).min(self.commits.time_for(PIECE as u64 / 2)))
    }
}

impl Turn<'_> {
    /// How many bytes to read or write. Beside large commits, a mere [`PIECE`] would fall behind the producers.
    pub(crate) fn bytes(&self) -> usize {
        (self.gate.commit_bytes() as usize + 1).next_multiple_of(PIECE)
    }
}

impl Backlog {
    pub(crate) const NONE: Self = Self(0);
    /// For work that somebody waits for, or soon will.
    pub(crate) const HALF: Self = Self(50);
    /// Hardly waits, but still works in pieces.
    pub(crate) const HIGH: Self = Self(85);
    pub(crate) const URGENT: Self = Self(100);

    /// Grows from none to urgent while `amount` crosses the range.
    pub(crate) fn of(amount: u64, range: Range<u64>) -> Self {
        match amount {
            _ if amount >= range.end => Self::URGENT,
            _ if amount <= range.start => Self::NONE,
            _ => Self(((amount - range.start).saturating_mul(100) / (range.end - range.start)) as u32),
        }
    }

    fn shorten(self, time: Duration) -> Duration {
        time * (100 - self.0) / 100
    }
}

impl Drop for RunningCommit {
    fn drop(&mut self) {
        let Commits {
            running,
            ended_ns,
            average_bytes,
            average_interval_ns,
            average_write_ns,
            saturated_until_ns,
        } = &self.gate.commits;
        let now = self.gate.clock.monotonic().as_nanos() as u64;
        let interval = now.saturating_sub(ended_ns.swap(now, Relaxed)).min(INTERVAL_MAX.as_nanos() as u64);
        // A single huge commit must not open the gate.
        let bytes = add_to_average(average_bytes, self.bytes.min(8 * LARGE_COMMIT));
        let writing =
            add_to_average(average_write_ns, interval.min(now.saturating_sub(self.began.as_nanos() as u64)));
        let interval = add_to_average(average_interval_ns, interval);
        if bytes >= SATURATING_COMMIT && writing > interval / 2 {
            saturated_until_ns.store(now + SATURATED_FOR.as_nanos() as u64, Relaxed);
        }
        running.fetch_sub(1, Relaxed);
    }
}

/// Returns the new average.
fn add_to_average(average: &AtomicU64, value: u64) -> u64 {
    let new = (average.load(Relaxed) * (AVERAGED - 1) + value) / AVERAGED;
    average.store(new, Relaxed);
    new
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let Gate { clock, commits, turns, changed, .. } = self.gate;
        let mut turns = turns.lock();
        if turns.running.take_if(|running| *running == self.number).is_none() {
            return;
        }
        if commits.ran_after(self.began.saturating_sub(NEAR_COMMIT)) {
            let ended = clock.monotonic().max(self.earliest_end);
            (turns.ended, turns.used) = (ended, turns.used + (ended - self.began));
        }
        changed.notify_all();
    }
}

/// The recent commits. If two end at the same moment, the averages may miss one.
#[derive(Debug, Default)]
struct Commits {
    running: AtomicU64,
    /// When the last one ended; 0 if none has.
    ended_ns: AtomicU64,
    average_bytes: AtomicU64,
    average_interval_ns: AtomicU64,
    average_write_ns: AtomicU64,
    saturated_until_ns: AtomicU64,
}

impl Commits {
    fn ran_after(&self, time: Duration) -> bool {
        self.running.load(Relaxed) > 0 || Duration::from_nanos(self.ended_ns.load(Relaxed)) > time
    }

    fn are_heavy(&self) -> bool {
        self.average_bytes.load(Relaxed) >= LARGE_COMMIT
            && self.time_for(HEAVY_RATE) <= Duration::from_secs(1)
    }

    /// How long producers need to write this many bytes.
    fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_nanos(
            self.average_interval_ns.load(Relaxed) * bytes / self.average_bytes.load(Relaxed).max(1),
        )
    }
}

#[derive(Debug, Default)]
struct Turns {
    next_number: u64,
    /// Oldest first.
    waiting: Vec<u64>,
    /// A thread that has waited long enough replaces this turn. So a hanging turn delays the others only once.
    running: Option<u64>,
    /// The time that turns have taken since the last pause, and the end of the latest one.
    used: Duration,
    ended: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy_gate() -> (Arc<Gate>, RunningCommit) {
        let gate = Arc::<Gate>::default();
        let commit = gate.begin_commit(1);
        (gate, commit)
    }

    #[test]
    fn only_small_commits_close_the_gate() {
        assert!(Gate::default().turn(Backlog::NONE).is_none());
        let (gate, _commit) = busy_gate();
        assert!(gate.turn(Backlog::URGENT).is_none());
        for (count, bytes, is_open) in [(1, 64 << 20, false), (1000, 1 << 20, true), (500, 32 << 10, false)] {
            (0..count).for_each(|_| drop(gate.begin_commit(bytes)));
            assert_eq!(gate.turn(Backlog::NONE).is_none(), is_open, "{count} commits of {bytes} bytes");
        }
        gate.stop();
        assert!(gate.turn(Backlog::NONE).is_none());
    }

    #[test]
    fn a_backlog_and_fast_producers_shorten_the_pause() {
        let (gate, used) = (Gate::default(), Duration::from_millis(1));
        gate.commits.average_interval_ns.store(1_000_000, Relaxed);
        assert_eq!(gate.pause(SLICE / 2, Backlog::NONE), Duration::ZERO);
        let pauses =
            [0, 10, 15, 20, 99].map(|amount| gate.pause(used, Backlog::of(amount, 10..20)).as_micros());
        assert_eq!(pauses, [3000, 3000, 1500, 0, 0]);
        gate.commits.average_bytes.store(PIECE as u64 / 2, Relaxed);
        assert_eq!(gate.pause(used, Backlog::NONE), used);
    }

    #[test]
    fn a_hanging_turn_delays_the_others_once() {
        let (gate, _commit) = busy_gate();
        let hanging = gate.turn(Backlog::NONE).unwrap();
        assert!(gate.turn(Backlog::NONE).unwrap().began >= hanging.began + WAIT_MAX);
        assert_eq!(gate.turns.lock().running, None);
        let next = gate.turn(Backlog::NONE).unwrap();
        drop(hanging);
        assert_eq!(gate.turns.lock().running, Some(next.number));
    }

    #[test]
    fn the_next_turn_waits_for_the_pause() {
        let (gate, _commit) = busy_gate();
        gate.commits.average_interval_ns.store(1_000_000, Relaxed);
        let [first, second] = [(); 2].map(|()| gate.untimed_turn(Backlog::NONE).unwrap().began);
        assert!(second >= first + SLICE * (1 + PAUSE_FACTOR));
    }
}
