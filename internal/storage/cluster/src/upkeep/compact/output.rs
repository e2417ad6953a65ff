//! A cleaned segment in memory. Its runs cover all its offsets: each includes the gaps before its batches, and an empty batch
//! covers a gap at the end.

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, TimestampMs};

use crate::format::{Directory, Run};

/// A segment that is being written.
pub(super) struct Output {
    log: LogId,
    pub(super) base: Offset,
    /// The offset after its last batch.
    pub(super) next: Offset,
    pub(super) directory: Directory,
    /// When the first of its tombstones or markers may go.
    pub(super) horizon: Option<TimestampMs>,
    /// The batches. One growing buffer would need twice their memory.
    pieces: Vec<Bytes>,
    pending: Vec<u8>,
}

impl Output {
    pub(super) fn new(log: LogId, base: Offset) -> Self {
        let directory = Directory::default();
        Self { log, base, next: base, directory, horizon: None, pieces: Vec::new(), pending: Vec::new() }
    }

    /// The length of its batches.
    pub(super) fn size(&self) -> usize {
        self.directory.size() as usize
    }

    pub(super) fn append(&mut self, header: &BatchHeader, batch: &[u8], horizon: Option<TimestampMs>) {
        let next = header.next_offset();
        let max_time = header.max_timestamp;
        let epoch = header.leader_epoch;
        let run = Run { base: self.next, next, max_time, epoch, at: 0, len: batch.len() as u32, crc: 0 };
        self.directory.push(self.log, run, batch);
        self.next = next;
        self.horizon = self.horizon.into_iter().chain(horizon).min();
        self.pending.extend_from_slice(batch);
        if self.pending.len() >= Run::LEN_MAX as usize / 2 {
            self.close_piece();
        }
    }

    /// Makes it end at this offset. Without a batch there, a consumer could not get past the removed records.
    pub(super) fn extend_to(&mut self, end: Offset, epoch: LeaderEpoch) {
        if self.next < end {
            let offsets = i32::try_from(end.0 - self.next.0).unwrap_or(i32::MAX);
            let empty = BatchHeader::empty(Offset(end.0 - i64::from(offsets)), offsets, epoch);
            self.append(&empty, &empty.to_bytes(), None);
        }
    }

    /// The segment that follows it.
    pub(super) fn successor(&self) -> Self {
        Self::new(self.log, self.next)
    }

    pub(super) fn into_batches(mut self) -> Vec<Bytes> {
        self.close_piece();
        self.pieces
    }

    fn close_piece(&mut self) {
        self.pieces.extend((!self.pending.is_empty()).then(|| Bytes::copy_from_slice(&self.pending)));
        self.pending.clear();
    }
}
