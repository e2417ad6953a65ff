//! Damage that a storage has found in its files.

use std::ops::Range;

use ottla_records::{LogId, Offset, TimestampMs};

/// A damaged part of a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Damage {
    /// The path of the file, relative to the data directory.
    pub file: String,
    /// The log and the offsets that cannot be read. `None` for a file without records.
    pub records: Option<(LogId, Range<Offset>)>,
    /// Describes the fault.
    pub what: String,
}

/// The known damage of a storage, and the progress of the scrubber, which searches for more.
#[derive(Clone, Debug, Default)]
pub struct DamageReport {
    pub damage: Vec<Damage>,
    /// How many bytes the scrubber has read since the broker started.
    pub scrubbed_bytes: u64,
    /// When the scrubber last finished a round. `None` if that is not known.
    pub scrubbed_at: Option<TimestampMs>,
}
