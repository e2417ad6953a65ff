//! Compaction keeps the last record of each key. These are its settings, and the parts that all storages share.
//!
//! | module | contents |
//! |---|---|
//! | `key_map` | the last offset of each key |
//! | `filter` | reads and removes the records of a batch, within the memory budget |
//! | `rules` | which records and markers stay |

mod filter;
mod key_map;
mod rules;

use std::time::Duration;

pub use self::{
    filter::RecordFilter,
    key_map::KeyMap,
    rules::{CompactionRules, KeptBatch},
};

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
}

/// How often and how fast logs are cleaned.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerPace {
    /// `log.cleaner.backoff.ms`: the pause when no log needs cleaning.
    pub backoff: Duration,
    /// `log.cleaner.io.max.bytes.per.second`: the limit for reads and writes together.
    pub bytes_per_second: f64,
}
