//! The state of a log that readers see: its bounds, the batches that are not in a segment yet, and the
//! segments.
//!
//! Only the transitions in [`state`](super::state) change the view of an open log. There is no I/O here.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::{AbortedSearch, LogBounds, Tiers};
use ottla_storage_files::{
    checkpoint::LogTransactions,
    sealed::{SealedBatch, Unsorted},
    segment::{ActiveSegment, TxnIndex},
    wal::WalFile,
};

use super::epochs::Epochs;
use crate::segment::{Segment, is_too_late};

/// Memory for one unflushed batch, besides its bytes.
pub(crate) const TAIL_ENTRY_COST: usize = size_of::<TailEntry>();

/// A durable batch that is not in a segment yet.
#[derive(Clone, Debug)]
pub(crate) struct TailEntry {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) max_timestamp: TimestampMs,
    /// The bytes, as long as they are in the arena.
    pub(crate) bytes: Option<Bytes>,
    /// The WAL file that holds the batch.
    pub(crate) wal: Arc<WalFile>,
    pub(crate) at: u64,
    pub(crate) len: u32,
    /// The CRC-32C in the batch header.
    pub(crate) crc: u32,
}

impl TailEntry {
    /// Its entry for a directory.
    pub(crate) fn to_sealed(&self, log: LogId) -> SealedBatch {
        let &Self { base, next, epoch, max_timestamp, at, len, crc, .. } = self;
        let file = self.wal.header.sequence;
        SealedBatch { log, base, next, epoch, max_timestamp, file, at: at as u32, len, crc }
    }

    /// An entry of a directory with its open file. `None` if it cannot lie in that file.
    pub(crate) fn from_sealed(batch: &SealedBatch, wal: Arc<WalFile>) -> Option<Self> {
        let &SealedBatch { base, next, epoch, max_timestamp, at, len, crc, .. } = batch;
        let fits = len as usize >= HEADER_SIZE && u64::from(at) + u64::from(len) <= wal.header.file_len;
        fits.then_some(Self { base, next, epoch, max_timestamp, bytes: None, wal, at: at.into(), len, crc })
    }
}

/// The current state of a log.
#[derive(Debug)]
pub struct LogView {
    pub log_start: Offset,
    /// The offset after the last batch on the disk.
    pub(crate) high_watermark: Offset,
    /// Set while readers must not see the newest batches, because the bucket lacks them (`durability = "bucket"`).
    pub(super) readable_end: Option<LogEnd>,
    /// The offset after the last record in a segment.
    pub flushed_end: Offset,
    pub epochs: Epochs,
    pub transactions: LogTransactions,
    /// The records between the segments and the tail.
    pub unsorted: Option<Unsorted>,
    /// The batches before this offset have left the arena without being flushed.
    pub(crate) postponed_end: Offset,
    pub(crate) tail: VecDeque<TailEntry>,
    /// Total length of the batches in `tail`.
    pub(crate) tail_bytes: usize,
    /// When the last batch was appended, or when a start found it in the write-ahead log.
    pub(crate) appended_at: TimestampMs,
    /// Oldest first. If `active` is set, the last segment is still being written.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub active: Option<ActiveSegment>,
    /// The base of the newest segment whose name is known to be durable. All earlier segments are durable in full.
    pub(crate) synced_segment: Option<Offset>,
    /// The base of the active segment in the last durable checkpoint. Only earlier segments may be cleaned.
    pub(crate) checkpointed_segment: Option<Offset>,
    /// Whether compaction is replacing segments. None may be removed meanwhile.
    pub(crate) is_swapping: bool,
    /// Whether a deletion of the log has dropped its unflushed batches.
    pub(super) is_deleted: bool,
}

/// The high watermark and the last stable offset at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEnd {
    pub(crate) high_watermark: Offset,
    last_stable: Offset,
}

/// Where the record at an offset is.
#[derive(Debug)]
pub(crate) enum Location {
    /// In the tail, at this index.
    Tail(usize),
    /// In a sealed file.
    Sealed(Unsorted),
    /// In the segment with this index.
    Segment(usize),
    /// Nowhere: the offset is the high watermark.
    End,
}

impl LogView {
    /// Creates a log without records that begins at `start`.
    pub(crate) fn empty(start: Offset) -> Self {
        Self {
            log_start: start,
            high_watermark: start,
            readable_end: None,
            flushed_end: start,
            epochs: Epochs::default(),
            transactions: LogTransactions::default(),
            unsorted: None,
            postponed_end: start,
            tail: VecDeque::new(),
            tail_bytes: 0,
            appended_at: TimestampMs::NONE,
            segments: Vec::new(),
            active: None,
            synced_segment: None,
            checkpointed_segment: None,
            is_swapping: false,
            is_deleted: false,
        }
    }

    /// The bounds that readers see.
    pub(crate) fn bounds(&self) -> LogBounds {
        let end = self.readable_end.unwrap_or_else(|| self.end());
        LogBounds {
            log_start: self.log_start,
            high_watermark: end.high_watermark,
            last_stable: end.last_stable.max(self.log_start),
            leader_epoch: self.epochs.latest(),
        }
    }

    /// The end of all batches on the disk.
    pub(crate) fn end(&self) -> LogEnd {
        let last_stable = self.transactions.open.last_stable(self.log_start..self.high_watermark);
        LogEnd { high_watermark: self.high_watermark, last_stable }
    }

    /// The length of its records in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.segments.iter().map(|segment| segment.len()).sum::<u64>() + self.unflushed_bytes()
    }

    /// The length of the segments that are not remote.
    pub(crate) fn local_segment_bytes(&self) -> u64 {
        self.segments.iter().filter(|it| !it.is_remote()).map(|it| it.len()).sum()
    }

    pub(crate) fn tiers(&self, is_tiered: bool) -> Tiers {
        let end_of_last = |matches: fn(&Segment) -> bool| {
            let last = self.segments.iter().rposition(|it| matches(it));
            last.map_or(self.log_start, |at| self.segment_end(at).max(self.log_start))
        };
        Tiers {
            local_start: end_of_last(Segment::is_remote),
            copied_end: is_tiered.then(|| end_of_last(|it| it.is_remote() || it.is_copied())),
            remote_bytes: self.segments.iter().filter(|it| it.is_remote()).map(|it| it.len()).sum(),
        }
    }

    /// The length of the batches that are in no segment.
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.unsorted.map_or(0, |unsorted| unsorted.bytes) + self.tail_bytes as u64
    }

    /// The offset at which the tail begins.
    pub fn tail_start(&self) -> Offset {
        self.unsorted.map_or(self.flushed_end, |unsorted| unsorted.end)
    }

    /// Whether older batches must be sorted before new ones can go into a segment.
    pub(crate) fn is_postponed(&self) -> bool {
        self.unsorted.is_some() || self.postponed_end > self.flushed_end
    }

    /// Whether the log is postponed, but this offset is so new that its batch is still in the arena.
    pub(crate) fn follows_postponed(&self, offset: Offset) -> bool {
        self.is_postponed() && offset >= self.postponed_end.max(self.tail_start())
    }

    /// How many batches of the tail lie in the WAL files before this sequence.
    pub(crate) fn count_before(&self, sequence: u64) -> usize {
        self.tail.partition_point(|entry| entry.wal.header.sequence < sequence)
    }

    /// Finds an offset that is within the bounds. `None` if the log has lost it.
    pub(crate) fn location(&self, offset: Offset) -> Option<Location> {
        if offset >= self.high_watermark {
            return Some(Location::End);
        }
        if self.tail.front().is_some_and(|first| first.base <= offset) {
            return Some(Location::Tail(self.tail.partition_point(|entry| entry.next <= offset)));
        }
        if let Some(unsorted) = self.unsorted.filter(|_| offset >= self.flushed_end) {
            return Some(Location::Sealed(unsorted));
        }
        let after = self.segments.partition_point(|segment| segment.base() <= offset);
        after.checked_sub(1).map(Location::Segment)
    }

    /// The segment that holds an offset, if it is in one.
    pub(crate) fn segment_with(&self, offset: Offset) -> Option<&Arc<Segment>> {
        if let Location::Segment(at) = self.location(offset)? { self.segments.get(at) } else { None }
    }

    /// The batches of the tail from index `first` on: at most `max_bytes` in total, but at least one batch.
    pub(crate) fn run_from(&self, first: usize, max_bytes: usize, max_entries: usize) -> Vec<TailEntry> {
        let mut bytes = 0;
        let fits = |entry: &&TailEntry| {
            let first = bytes == 0;
            bytes += entry.len as usize;
            first || bytes <= max_bytes
        };
        self.tail.iter().skip(first).take(max_entries).take_while(fits).cloned().collect()
    }

    /// The offset after the last record of the segment with this index.
    pub(crate) fn segment_end(&self, index: usize) -> Offset {
        self.segments.get(index + 1).map_or(self.flushed_end, |next| next.base())
    }

    /// The offset after the last record of a segment. `None` if it has left the log.
    pub(crate) fn end_of(&self, segment: &Arc<Segment>) -> Option<Offset> {
        let at = self.segments.partition_point(|it| it.base() < segment.base());
        Arc::ptr_eq(self.segments.get(at)?, segment).then(|| self.segment_end(at))
    }

    /// The offset after the segments that were removed or cleaned.
    pub(crate) fn cleaned_end(&self) -> Offset {
        self.segments
            .get(self.segments.partition_point(|segment| segment.has_gaps()))
            .map_or(self.flushed_end, |first| first.base())
    }

    /// Moves an offset past the empty ends of cleaned segments, as long as a batch follows before `end`.
    pub(crate) fn skip_removed(&self, mut offset: Offset, end: Offset) -> Offset {
        while let Some(Location::Segment(at)) = self.location(offset)
            && let Some(cleaned) = self.segments[at].cleaned()
            && (cleaned.records_end..cleaned.end).contains(&offset)
            && cleaned.end < end.min(self.high_watermark)
        {
            offset = cleaned.end;
        }
        offset
    }

    /// Searches the aborted transactions in memory. Returns the indexes that the search needs too.
    pub(crate) fn search_aborted(&self, search: &mut AbortedSearch) -> Vec<TxnIndex> {
        search.reach(self.cleaned_end());
        self.transactions.search(search)
    }

    /// The greatest time of the batches that are in no segment; `None` if there are none.
    pub(crate) fn tail_time(&self) -> Option<TimestampMs> {
        self.tail
            .iter()
            .map(|entry| self.time_of(entry))
            .max()
            .max(self.unsorted.map(|unsorted| unsorted.time))
    }

    /// A batch without timestamps counts by the time of its append.
    pub(super) fn time_of(&self, entry: &TailEntry) -> TimestampMs {
        if entry.max_timestamp == TimestampMs::NONE { self.appended_at } else { entry.max_timestamp }
    }

    /// The time of the first batch in the active segment, or else in the tail.
    pub(crate) fn first_time(&self) -> Option<TimestampMs> {
        let active = self.active.filter(|active| active.len > 0);
        active.map(|it| it.first_timestamp).or(self.tail.front().map(|it| it.max_timestamp))
    }

    /// Whether the tail has a batch that is too late for the segment of the first one.
    pub(crate) fn spans_more_than(&self, age: Duration) -> bool {
        self.first_time().zip(self.tail_time()).is_some_and(|(first, newest)| is_too_late(first, newest, age))
    }

    /// The sequence of the oldest WAL file that holds unflushed batches of this log.
    pub(crate) fn oldest_wal(&self) -> Option<u64> {
        self.tail.front().map(|entry| entry.wal.header.sequence)
    }
}
