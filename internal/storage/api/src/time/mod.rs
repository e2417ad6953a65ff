//! The judge of the time. Everything that deletes by age asks it, because the machine's clock can be wrong.
//!
//! A storage owns the judge, and stores its state. `docs/internals/time.md` explains the rules.

mod conditions;
mod format;
#[cfg(test)]
mod tests;
mod timeline;

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_records::TimestampMs;

use self::timeline::{Doubts, Timeline};
pub use self::{
    format::{STORED_TIME_BYTES, last_running_time},
    timeline::IMPLAUSIBLE_JUMP,
};
use crate::{Clock, Compaction, clock::WallTime, conditions::Conditions};

/// Watches a clock for jumps. As a [`Clock`], it shows the same time, unless that was far behind at the start.
pub struct TimeJudge {
    clock: Arc<dyn Clock>,
    conditions: Conditions,
    /// With the doubts that the conditions show.
    timeline: Mutex<(Timeline, Doubts)>,
    /// These two copy the timeline's state, so that the path of a record usually takes no lock.
    ignores_clock: AtomicBool,
    wants_evidence: AtomicBool,
}

impl TimeJudge {
    /// Trusts the time that the clock shows now.
    pub fn new(clock: Arc<dyn Clock>, conditions: Conditions) -> Arc<Self> {
        let timeline = Timeline::new(millis(clock.with_suspensions()), clock.wall().0);
        Arc::new(Self {
            clock,
            conditions,
            timeline: Mutex::new((timeline, Doubts::default())),
            ignores_clock: AtomicBool::new(false),
            wants_evidence: AtomicBool::new(false),
        })
    }

    pub fn watches(&self, clock: &Arc<dyn Clock>) -> bool {
        Arc::ptr_eq(&self.clock, clock)
    }

    /// Continues from the [state](Self::to_stored) of an earlier run. Returns `false` if that is damaged.
    pub fn resume(&self, stored: &[u8]) -> bool {
        format::decode(stored).map(|stored| self.with_kernel(|it| it.resume(stored))).is_some()
    }

    /// Continues from an earlier run that has left no state, but was alive at about this time.
    pub fn resume_from(&self, time: TimestampMs) {
        self.with_kernel(|it| it.resume_from(time.0));
    }

    /// Looks for jumps and evidence. The owner calls it regularly. Returns `true` once each time that the state should be stored.
    pub fn check(&self) -> bool {
        self.with_kernel(|_| ());
        self.with(Timeline::take_store_due)
    }

    pub fn to_stored(&self) -> Vec<u8> {
        format::encode(&self.with(|it| it.to_stored()))
    }

    /// The present time for deciding whether something is older than `age`. It leaves out the jumps during that last period.
    pub fn now_for_age(&self, age: Duration) -> TimestampMs {
        TimestampMs(self.with(|it| it.now_for_age(millis(age))))
    }

    pub fn now_for_compaction(&self, compaction: &Compaction) -> WallTime {
        WallTime { earliest: self.now_for_age(compaction.longest_wait()), latest: self.wall() }
    }

    /// The present time for comparing with a deadline that was set at an unknown time.
    pub fn now_for_deadline(&self, deadline: TimestampMs) -> TimestampMs {
        TimestampMs(self.with(|it| it.now_for_deadline(deadline.0)))
    }

    /// The time up to which all such deadlines have passed.
    pub fn now_for_all_deadlines(&self) -> TimestampMs {
        self.now_for_deadline(TimestampMs(0))
    }

    /// The present time for [ids and epochs](crate::clock_numbers), which can never go back.
    pub fn now_for_numbers(&self) -> TimestampMs {
        TimestampMs(self.with(|it| it.now_for_numbers()))
    }

    /// The milliseconds since the broker has read this time, without the jumps.
    pub fn millis_since(&self, time: TimestampMs) -> i64 {
        self.with(|it| it.since(time.0))
    }

    /// Whether there is a reason to believe the clock, beyond the absence of jumps.
    pub fn is_confirmed(&self) -> bool {
        self.with(|it| it.is_confirmed) || self.clock.is_synchronized()
    }

    /// Whether timestamps can tell the judge anything. It takes no lock.
    #[inline]
    pub fn wants_evidence(&self) -> bool {
        self.wants_evidence.load(Ordering::Relaxed)
    }

    /// Takes the timestamp of a batch before its append. A producer that has not followed a jump must not lose its records.
    #[inline]
    pub fn note_appended(&self, timestamp: TimestampMs) {
        if self.wants_evidence() {
            self.with(|it| it.note_appended(timestamp.0));
        }
    }

    /// Takes the timestamp of a producer that seems to run on another machine.
    pub fn note_remote(&self, timestamp: TimestampMs) {
        self.with(|it| it.note_remote(timestamp.0));
    }

    /// Takes the time of a cluster's database. Returns whether it agrees with the broker's.
    pub fn note_database(&self, time: TimestampMs) -> bool {
        self.with(|it| it.note_database(time.0))
    }

    /// Takes the operator's word that it is this time now. It counts only if the clock agrees.
    pub fn note_operator(&self, time: TimestampMs) {
        self.with(|it| it.note_operator(time.0));
    }

    /// Asks the kernel before any condition is raised, so that a synchronized machine never has one.
    fn with_kernel(&self, change: impl FnOnce(&mut Timeline)) {
        self.with(|it| {
            change(it);
            if it.take_kernel_due() && self.clock.is_synchronized() {
                it.confirm();
            }
        });
    }

    fn with<T>(&self, work: impl FnOnce(&mut Timeline) -> T) -> T {
        let (timeline, reported) = &mut *self.timeline.lock().unwrap_or_else(PoisonError::into_inner);
        timeline.advance(millis(self.clock.with_suspensions()), self.clock.wall().0);
        let result = work(timeline);
        self.publish(timeline, reported);
        result
    }

    fn publish(&self, timeline: &Timeline, reported: &mut Doubts) {
        self.ignores_clock.store(timeline.ignores_clock, Ordering::Relaxed);
        self.wants_evidence.store(timeline.wants_evidence(), Ordering::Relaxed);
        let doubts = timeline.doubts();
        if doubts != *reported {
            conditions::report(&self.conditions, &doubts);
            *reported = doubts;
        }
    }
}

impl Clock for TimeJudge {
    fn wall(&self) -> TimestampMs {
        if self.ignores_clock.load(Ordering::Relaxed) {
            return TimestampMs(self.with(|it| it.now()));
        }
        self.clock.wall()
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    fn with_suspensions(&self) -> Duration {
        self.clock.with_suspensions()
    }
}

impl fmt::Debug for TimeJudge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TimeJudge").finish_non_exhaustive()
    }
}

/// The time before which data counts as older than `age`.
pub fn limit_of_age(time: &TimeJudge, age: Duration) -> TimestampMs {
    TimestampMs(time.now_for_age(age).0.saturating_sub(millis(age)))
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
