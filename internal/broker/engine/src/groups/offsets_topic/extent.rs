//! The offsets of `__consumer_offsets` in one leader epoch.
//!
//! Exporters ask for the end of every topic, and must not cause a scan. But a reader that stops at that end must get all current
//! records. So the leader *reserves* offsets: it moves the end far ahead, and the next scan puts its records before that end. The
//! unused offsets look like a gap of compaction.

use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::LogBounds;

/// Epochs [count seconds](ottla_storage::clock_numbers), and no leader uses this many offsets in a second. So each leader
/// begins beyond the positions of all readers, without any stored state. All offsets fit into the numbers of JSON.
const OFFSETS_PER_EPOCH: i64 = 1 << 22;
const RESERVED_OFFSETS: i64 = 4_000_000;
/// This many records of a scan follow the gap, for tools that show the last records of a topic.
const RECORDS_AFTER_GAP: i64 = 1000;

#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub epoch: LeaderEpoch,
    pub start: Offset,
    /// Readers get the records before this offset. The offsets from here to `end` are reserved.
    pub readable: Offset,
    pub end: Offset,
    /// Whether a scan has finished in this epoch.
    pub is_scanned: bool,
}

impl Extent {
    pub fn new(epoch: LeaderEpoch) -> Self {
        let start = Offset(i64::from(epoch.0) * OFFSETS_PER_EPOCH);
        Self { epoch, start, readable: start, end: start, is_scanned: false }
    }

    pub fn bounds(&self) -> LogBounds {
        let leader_epoch = if self.start == self.end { LeaderEpoch::NONE } else { self.epoch };
        LogBounds { log_start: self.start, high_watermark: self.end, last_stable: self.end, leader_epoch }
    }

    pub fn has_reserved(&self) -> bool {
        self.readable < self.end
    }

    pub fn reserve(&mut self) {
        if !self.has_reserved() {
            self.end.0 += RESERVED_OFFSETS;
        }
    }

    /// Notes that the records before `next` are written.
    pub fn advance(&mut self, next: Offset) {
        let held_back = if next < self.end { RECORDS_AFTER_GAP } else { 0 };
        self.readable = self.readable.max(Offset(next.0 - held_back));
        self.end = self.end.max(next);
    }
}
