//! Compaction keeps the last record of each key. These are its settings and rules. A storage supplies its closed segments,
//! reads their batches, and writes the batches that stay.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | whether a log needs a round, and which offsets the round maps |
//! | `visibility` | leaves out aborted and deleted batches |
//! | `key_map` | the first half of a round: finds the last offset of each key |
//! | `rules` | the second half: which records and markers stay |
//! | `filter` | reads and removes the records of a batch, within the memory budget |

mod filter;
mod key_map;
mod plan;
mod rules;
mod visibility;

use std::time::Duration;

use ottla_records::TimestampMs;

pub(crate) use self::filter::JOB_BYTES;
pub use self::{
    filter::RecordFilter,
    key_map::KeyMap,
    plan::{Cleanable, CompactionNeed, SegmentSummary},
    rules::{CompactionRules, KeptBatch},
    visibility::BatchVisibility,
};

/// Joining segments delays retention by at most `retention.ms` divided by this.
const RETENTION_PERIODS: i64 = 16;
/// The shortest pause without work, so that a setting of 0 does not take a whole core.
pub const CLEANER_PAUSE_MIN: Duration = Duration::from_millis(10);
/// After an error, a log waits for this many times `log.cleaner.backoff.ms`.
const BACKOFFS_AFTER_ERROR: u32 = 20;

/// Stands for the horizon of an expired tombstone that ends its log. It may go as soon as the log has a later record.
const AFTER_NEXT_RECORD: TimestampMs = TimestampMs(i64::MAX);

/// The settings of a compacted topic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Compaction {
    /// `min.cleanable.dirty.ratio`: a log is cleaned when more than this share of its bytes is new.
    pub dirty_ratio: f64,
    /// `min.compaction.lag.ms`: younger records stay.
    pub min_lag: Duration,
    /// `max.compaction.lag.ms`: older records are cleaned, whatever the ratio. `None` means no limit.
    pub max_lag: Option<Duration>,
    /// `delete.retention.ms`: how long a tombstone stays after its first cleaning.
    pub delete_retention: Duration,
    pub scope: CompactionScope,
}

/// Which records replace the earlier ones of their key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CompactionScope {
    AllRecords,
    /// Only tombstones do. The search for them runs at least once in `max_lag`.
    Tombstones {
        max_lag: Option<Duration>,
    },
}

impl Compaction {
    /// The compaction for the view of a topic with these settings. Only tombstones make a round due, because any other round
    /// would copy the view for nothing.
    pub(crate) fn of_view(self) -> Self {
        let scope = CompactionScope::Tombstones { max_lag: self.max_lag };
        Self { dirty_ratio: 1.0, max_lag: None, scope, ..self }
    }

    /// The longest time for which compaction must keep something.
    pub(crate) fn longest_wait(&self) -> Duration {
        self.min_lag.max(self.delete_retention).max(rules::MARKER_RETENTION)
    }

    /// Whether a record of this time may be cleaned.
    pub fn is_old_enough(&self, time: TimestampMs, now: TimestampMs) -> bool {
        self.min_lag.is_zero() || has_age(time, self.min_lag, now)
    }

    /// Whether a record of this time must be cleaned.
    pub fn is_overdue(&self, time: TimestampMs, now: TimestampMs) -> bool {
        self.max_lag.is_some_and(|lag| has_age(time, lag, now))
    }
}

/// How often and how fast logs are cleaned.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerPace {
    /// `log.cleaner.backoff.ms`: the pause when no log needs cleaning.
    pub backoff: Duration,
    /// `log.cleaner.io.max.bytes.per.second`: the limit for reads and writes together.
    pub bytes_per_second: f64,
}

impl CleanerPace {
    /// The pause between two passes over all logs.
    pub fn pause(self) -> Duration {
        self.backoff.max(CLEANER_PAUSE_MIN)
    }

    /// How long the cleaner leaves a log alone after an error.
    pub fn pause_after_error(self) -> Duration {
        self.pause().saturating_mul(BACKOFFS_AFTER_ERROR)
    }

    /// The least time that reading or writing this many bytes must take.
    pub fn time_for(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second.max(1.0))
    }
}

/// A round joins only segments of the same period, because retention goes by the newest record of a segment.
pub fn retention_period(newest: TimestampMs, retention: Duration) -> i64 {
    newest.0 / (millis(retention) / RETENTION_PERIODS).max(1)
}

fn has_age(time: TimestampMs, age: Duration, now: TimestampMs) -> bool {
    now.0.saturating_sub(time.0) >= millis(age)
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
