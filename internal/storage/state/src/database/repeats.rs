//! The times of repeated offset commits, which the database does not write.
//!
//! An idle consumer commits the same offsets every few seconds. Such a commit is a *repeat* if it only moves the times of
//! its rows, by at most [`REPEAT_DELAY_MAX_MS`]. Its time stays in memory, for expiry and for lag monitors.
//!
//! A restart loses these times. A lost repeat came before the restart, and at most that delay after the stored time. So an
//! offset expires only when one of these two bounds proves that its retention time is over.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_records::{PartitionIndex, TimestampMs};
use ottla_storage::{Clock, Expiry, OffsetRow};
use parking_lot::Mutex;

/// The last commit of an offset is at most this much later than its stored time. This is part of the stored format.
pub(super) const REPEAT_DELAY_MAX_MS: i64 = 3_600_000;
/// The most times in memory. Each takes 32 bytes.
pub(super) const TIMES_MAX: usize = 100_000;

/// The primary key of `group_offsets`: the numbers of the group and the topic, and the partition.
pub(super) type RowKey = (i64, i64, PartitionIndex);

/// The default has no clock, and accepts no repeats.
#[derive(Default)]
pub(super) struct Repeats {
    clock: Option<Arc<dyn Clock>>,
    known: Mutex<KnownRepeats>,
}

#[derive(Default)]
struct KnownRepeats {
    /// An entry outlives a change or deletion of its row, because that transaction may be rolled back.
    times: BTreeMap<RowKey, TimestampMs>,
    /// The monotonic time at which the times of repeats were last lost.
    lost_at: Option<Duration>,
}

impl Repeats {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let known = KnownRepeats { times: BTreeMap::new(), lost_at: Some(clock.monotonic()) };
        Self { clock: Some(clock), known: Mutex::new(known) }
    }

    /// Notes that the database had no offsets when it was opened.
    pub(super) fn note_none_lost(&self) {
        self.known.lock().lost_at = None;
    }

    /// Remembers the time of a repeat. Returns `false` if the caller must write it instead.
    pub(super) fn remember(&self, key: RowKey, time: TimestampMs) -> bool {
        let Some(clock) = &self.clock else { return false };
        let mut known = self.known.lock();
        if known.times.len() >= TIMES_MAX && !known.times.contains_key(&key) {
            if self.has_lost_within(known.lost_at, REPEAT_DELAY_MAX_MS) {
                return false;
            }
            // This removes the entries of consumers that are gone. The others return with their next commit.
            *known = KnownRepeats { times: BTreeMap::new(), lost_at: Some(clock.monotonic()) };
        }
        known.times.insert(key, time);
        true
    }

    /// Notes a commit that is written. Its time replaces that of a repeat even if the clock has gone back.
    pub(super) fn note_written(&self, key: RowKey, time: TimestampMs) {
        if let Some(repeated_at) = self.known.lock().times.get_mut(&key) {
            *repeated_at = time.min(*repeated_at);
        }
    }

    /// Gives a stored row the times of its last known repeat.
    pub(super) fn apply(&self, key: RowKey, row: OffsetRow) -> OffsetRow {
        let time = self.known.lock().times.get(&key).copied();
        move_to_repeat(row, time.unwrap_or(TimestampMs(i64::MIN)))
    }

    /// Whether a row with these stored times has expired, if its retention time starts with its last commit.
    pub(super) fn has_expired(
        &self,
        key: RowKey,
        committed_at: TimestampMs,
        expires_at: Option<TimestampMs>,
        expiry: Expiry,
    ) -> bool {
        let retention_ms = expires_at.map_or(expiry.retention_ms, |at| at.0.saturating_sub(committed_at.0));
        let known = self.known.lock();
        let delay_ms = if self.has_lost_within(known.lost_at, retention_ms) {
            REPEAT_DELAY_MAX_MS
        } else {
            known.times.get(&key).map_or(0, |time| delay_ms(committed_at, *time))
        };
        expiry.is_over(later(committed_at, delay_ms), expires_at.map(|at| later(at, delay_ms)))
    }

    fn has_lost_within(&self, lost_at: Option<Duration>, ms: i64) -> bool {
        let (Some(clock), Some(lost_at)) = (&self.clock, lost_at) else { return false };
        clock.monotonic().saturating_sub(lost_at) < Duration::from_millis(ms.max(0).cast_unsigned())
    }
}

/// Moves the times of a stored row to those of the last repeat that was possible until `time`.
pub fn move_to_repeat(mut row: OffsetRow, time: TimestampMs) -> OffsetRow {
    let delay_ms = delay_ms(row.committed_at, time);
    row.committed_at = later(row.committed_at, delay_ms);
    row.expires_at = row.expires_at.map(|at| later(at, delay_ms));
    row
}

fn delay_ms(stored: TimestampMs, repeated_at: TimestampMs) -> i64 {
    repeated_at.0.saturating_sub(stored.0).clamp(0, REPEAT_DELAY_MAX_MS)
}

fn later(time: TimestampMs, ms: i64) -> TimestampMs {
    TimestampMs(time.0.saturating_add(ms))
}
