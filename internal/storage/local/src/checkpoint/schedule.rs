//! Decides when the checkpointer writes a checkpoint.

use std::time::Duration;

use crate::wal::Pressure;

/// A checkpoint costs several operations for each changed log. So it waits for one full WAL file per this many of them.
const LOGS_PER_FILE: u64 = 32;
/// It waits for at most this many files, because a start replays them.
const FILES_MAX: u64 = 8;

/// When the next checkpoint is due, and which WAL files it must free.
#[derive(Default)]
pub(crate) struct CheckpointSchedule {
    /// The shortest time between two checkpoints, unless the ring cannot grow.
    interval: Duration,
    /// Length of an ordinary WAL file in bytes.
    wal_file_bytes: u64,
    /// The checkpoint must free the WAL files before this sequence; `None` if no checkpoint is needed.
    target: Option<u64>,
    last: Duration,
    /// How many logs the last checkpoint found changed.
    changed_logs: u64,
    /// Whether the disk had known limits then. A checkpoint takes longer on such a disk.
    is_limited: bool,
    /// No checkpoint is due before this time, unless the ring needs one.
    earliest: Duration,
    /// The time of the last checkpoint if it found the disk full.
    found_full: Option<Duration>,
}

impl CheckpointSchedule {
    /// Creates a schedule without a checkpoint.
    pub(crate) fn new(interval: Duration, wal_file_bytes: u64) -> Self {
        Self { interval, wal_file_bytes, earliest: interval, ..Self::default() }
    }

    /// Requests a checkpoint if the ring needs one, or if `releases_logs` is set.
    pub(super) fn update(&mut self, pressure: &Pressure, releases_logs: bool, now: Duration) {
        let at_limit = pressure.bytes + self.wal_file_bytes > pressure.max_bytes && pressure.spares < 2;
        let files = (self.changed_logs / LOGS_PER_FILE).min(FILES_MAX);
        let bytes = (files * self.wal_file_bytes).min(pressure.max_bytes / 4).max(2 * self.wal_file_bytes);
        let due = pressure.live_bytes > bytes && now >= self.earliest;
        // A large ring must not fill up while the checkpoint is being written.
        let part = if self.is_limited { 4 } else { 2 };
        let is_filling = pressure.live_bytes > (pressure.max_bytes / part).max(32 * self.wal_file_bytes);
        // On a full disk, retention frees space only after it has written a new log start to the WAL. That
        // may need one of the older files.
        let is_wanted = due || is_filling || at_limit || pressure.older_wanted || pressure.disk_full;
        let frees_files = pressure.live_files > 1 && is_wanted;
        if releases_logs || frees_files {
            self.request(pressure.active);
        }
    }

    /// Requests a checkpoint if many bytes have bypassed the WAL. After a crash, a start has to index them.
    pub(super) fn limit_bypassed(&mut self, bytes: u64, pressure: &Pressure, now: Duration) {
        if bytes > 32 * self.wal_file_bytes && now >= self.last + self.interval {
            self.request(pressure.active);
        }
    }

    /// Requests a checkpoint that frees the WAL files before `sequence`. An earlier request takes precedence.
    pub(super) fn request(&mut self, sequence: u64) {
        self.target.get_or_insert(sequence);
    }

    /// Like [`request`](Self::request), but only if the pause after the last checkpoint is over.
    pub(super) fn request_if_due(&mut self, sequence: u64, now: Duration) {
        if now >= self.earliest {
            self.request(sequence);
        }
    }

    /// Returns the sequence before which the next checkpoint must free the WAL files, if it may be written
    /// now.
    pub(super) fn next(&self, now: Duration) -> Option<u64> {
        self.target.filter(|_| self.may_try(now))
    }

    /// After an error, each attempt writes the whole state, so attempts are spaced out.
    pub(super) fn may_try(&self, now: Duration) -> bool {
        self.found_full.is_none_or(|full| now >= full + self.interval)
    }

    /// Records an attempt at `now` and whether it found the disk full.
    pub(super) fn record_attempt(&mut self, now: Duration, is_full: bool) {
        self.found_full = is_full.then_some(now);
    }

    /// Records that a checkpoint for `sequence` was complete at `now`. Each changed log costs several operations, so the pause
    /// grows with their number, and faster if the disk `is_limited`.
    pub(super) fn complete(&mut self, sequence: u64, now: Duration, changed_logs: usize, is_limited: bool) {
        self.last = now;
        self.changed_logs = changed_logs as u64;
        self.is_limited = is_limited;
        self.target.take_if(|target| *target <= sequence);
        let for_limits = if is_limited { (changed_logs / 16).min(16) } else { 0 };
        self.earliest = now + self.interval * (changed_logs / 1000).max(for_limits).clamp(1, 60) as u32;
    }
}
