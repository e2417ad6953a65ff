//! The built-in retention, which applies if nobody has set one. It counts from a record's arrival, and waits for readers.
//!
//! A storage judges records by their timestamps, as for any other retention. The broker adds two offsets for each log, from which
//! the storage must keep the records anyway. Both are 0 until the broker has read the arrivals and the readers.

use std::time::Duration;

use ottla_records::{LogId, Offset, TimestampMs};

/// The broker notes the end of a growing log this many times within the built-in retention: every four hours.
pub const ARRIVALS_PER_RETENTION: u32 = 42;

/// Which settings of a log have their built-in values.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BuiltIn {
    /// `retention.ms`.
    pub retention: bool,
    /// `delete.retention.ms`.
    pub tombstones: bool,
}

/// The offsets from which a log keeps its records in spite of their timestamps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BuiltInHolds {
    /// The first record that may have arrived within the retention.
    pub young: Offset,
    /// The first record that a reader waits for.
    pub awaited: Offset,
}

/// The records of a log before `end` had arrived by the time `at`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Arrival {
    pub log: LogId,
    pub end: Offset,
    pub at: TimestampMs,
}

impl BuiltInHolds {
    pub const KEEP_ALL: Self = Self { young: Offset::ZERO, awaited: Offset::ZERO };
}

impl Arrival {
    /// When a store adds its table of arrivals, each log gets one with this age and with no end. So older records expire by their
    /// timestamps, and an upgrade needs no space for another week of them.
    pub const AGE_AT_UPGRADE: Duration = Duration::from_hours(7 * 24);
}
