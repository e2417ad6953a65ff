//! Random faults, which the storage must survive, and flaws, which it cannot.

use std::time::Duration;

use ottla_storage::{Counter, Random, SeededRandom};
use parking_lot::Mutex;

/// The random faults of calls. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// The longest time of a call without a fault.
    pub latency: Duration,
    /// The longest delay of a late call or answer.
    pub lateness: Duration,
    /// The share of the calls to the database that are lost or late, or whose answers are.
    pub database: f64,
    /// The same for the bucket. A PUT may also be stored twice, or after it has failed.
    pub bucket: f64,
    /// The share of the uploads that are damaged on their way.
    pub damage: f64,
}

/// A promise that the database or the bucket breaks, to show that a checker notices.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// An incarnation can go on writing after it was fenced.
    NoFence,
    /// A commit is answered before its rows are stored.
    EarlyAnswer,
    /// Objects count as dead while rows name them.
    EarlyDeletion,
    /// The row of a marker returns once, when the producer's next transaction has begun.
    MarkerTwice,
    /// The next transaction does not wait for the markers of the previous one.
    MarkerLate,
    /// An abort leaves no rows for its markers.
    MarkerLost,
    /// The bucket stores a damaged upload.
    NoChecksum,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum CallOutcome {
    /// It takes effect after the first time, and is answered after the second.
    Answered(Duration, Duration),
    /// It takes effect after this time, even if the caller has given up.
    Late(Duration),
    /// It fails without an effect.
    Refused,
    /// It fails at once, but takes effect after this time.
    Unanswered(Duration),
    /// It has no effect and no answer.
    Dropped,
    /// It succeeds, and a copy arrives after this time.
    Repeated(Duration),
}

/// Decides the fates of calls.
#[derive(Debug)]
pub(crate) struct Chance {
    pub(crate) random: SeededRandom,
    pub(crate) faults: Mutex<Faults>,
    pub(crate) faulty_calls: Counter,
}

impl Chance {
    pub(crate) fn new(random: SeededRandom) -> Self {
        Self { random, faults: Mutex::default(), faulty_calls: Counter::default() }
    }

    /// Whether a call meets the fault that has this share.
    pub(crate) fn happens(&self, share: fn(&Faults) -> f64) -> bool {
        let happens = (self.random.next_u64() as f64) < share(&self.faults.lock()) * u64::MAX as f64;
        self.faulty_calls.add(happens.into());
        happens
    }

    pub(crate) fn outcome(&self, share: fn(&Faults) -> f64) -> CallOutcome {
        let faults = *self.faults.lock();
        let up_to =
            |most: Duration| Duration::from_millis(self.random.next_u64() % (most.as_millis() as u64 + 1));
        if !self.happens(share) {
            // One wait is enough to let other tasks come in between, and costs half as much as two.
            let time = up_to(faults.latency);
            let none = Duration::ZERO;
            let is_before = self.random.next_u64().is_multiple_of(2);
            return if is_before {
                CallOutcome::Answered(time, none)
            } else {
                CallOutcome::Answered(none, time)
            };
        }
        let delay = up_to(faults.lateness / (1 << (self.random.next_u64() % 4)));
        match self.random.next_u64() % 12 {
            0..3 => CallOutcome::Late(delay),
            3..6 => CallOutcome::Answered(Duration::ZERO, delay),
            6 | 7 => CallOutcome::Refused,
            8 => CallOutcome::Unanswered(Duration::ZERO),
            9 => CallOutcome::Unanswered(delay),
            10 => CallOutcome::Dropped,
            _ => CallOutcome::Repeated(delay),
        }
    }
}

/// Waits without a timer if the time is zero.
pub(crate) async fn pause(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
