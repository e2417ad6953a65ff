//! The settings of a group that its windows follow.

use std::time::Duration;

/// The longest delay or lock that a worker can choose.
pub const CHOSEN_TIME_MAX: Duration = Duration::from_secs(12 * 3600);
const DEFAULT_UNFINISHED_MAX: i64 = 2000;

/// The group's settings for its records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rules {
    pub lock: Duration,
    pub deliveries_max: u16,
    /// No new batch begins while this many delivered records are unfinished.
    pub unfinished_max: i64,
    /// Up to this many failed records in memory do not count for that, so new records overtake them.
    pub overtaken_max: i64,
    /// The wait after the first failed delivery. It doubles with each further one.
    pub backoff: Duration,
    pub backoff_max: Duration,
    pub has_dead_letters: bool,
    /// Whether the window may differ from Kafka's in ways that a client can notice.
    pub is_work_queue: bool,
}

impl Rules {
    /// How many of these locks count against `unfinished_max`. Four quick workers would reach the default, and a work queue already
    /// limits the jobs of each worker. A limit that the user or a lack of memory has lowered stays exact.
    pub(super) fn counted_locks(&self, held: i64) -> i64 {
        if self.is_work_queue && self.unfinished_max >= DEFAULT_UNFINISHED_MAX { held / 8 } else { held }
    }

    pub(super) fn wait_after(&self, deliveries: u16) -> Duration {
        self.backoff.saturating_mul(1 << deliveries.saturating_sub(1).min(30)).min(self.backoff_max)
    }

    /// Whether a record has failed, and has only one delivery left.
    pub(super) fn is_next_last(&self, deliveries: u16) -> bool {
        deliveries > 0 && deliveries >= self.deliveries_max.saturating_sub(1)
    }
}
