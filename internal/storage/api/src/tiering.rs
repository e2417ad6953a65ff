//! Tiered storage: a single broker with a bucket removes old segments from its disk, and reads them from the bucket.

use std::time::Duration;

use ottla_records::Offset;

/// How much of a tiered log stays on the disk. Less stays if the disk is short of space.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Tiering {
    /// `local.retention.bytes`. `None` means no limit.
    pub local_bytes: Option<u64>,
    /// `local.retention.ms`. `None` means no limit.
    pub local_age: Option<Duration>,
    /// `remote.log.copy.disable`: no further segment leaves the disk.
    pub is_paused: bool,
}

/// Where the records of a log are.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tiers {
    /// The offset after the last segment that is only in the bucket. Never before the log start.
    pub local_start: Offset,
    /// The offset after the closed segments that the bucket has, or else the log start. `None` unless the log is tiered.
    pub copied_end: Option<Offset>,
    /// The length of the segments that are only in the bucket.
    pub remote_bytes: u64,
}
