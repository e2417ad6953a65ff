//! Reads a range of a segment for a consumer, once its first batch is known.
//!
//! A long range is [loaded](super::loader) unless it is still [trusted](super::log_file), and returned as a range of the file. The rest
//! is copied: short ranges, remote segments, batches with a corrected epoch, and everything if the system cannot tell what is cached,
//! or if responses hold too many files.

use std::io;

use ottla_records::{BatchHeader, Offset};
use ottla_storage::{ReadPiece, ReadRequest};
use ottla_storage_files::segment::whole_batches;

use super::{
    content::{SegmentError, check_crc, require},
    loader::IfBusy,
    log_file::LogFile,
    readers::Readers,
    seek::FoundBatch,
};
use crate::{log::LocalLog, segment::BatchStart};

/// Ranges of at least this many bytes are sent from the file. For shorter ones a copy is cheaper.
const SEND_FILE_MIN: u64 = 64 << 10;
/// One read loads about this many bytes at most, before other readers get their turn.
const LOAD_MAX: u64 = 4 << 20;
/// The most bytes to copy at once, except for a single batch.
pub(super) const COPY_MAX: u64 = 1 << 20;
/// The CRC of a batch longer than this is checked before memory is allocated for it.
pub(super) const LARGE_BATCH: usize = 1 << 20;

pub(super) struct RangeRead {
    pub(super) piece: Option<ReadPiece>,
    /// Whether the segment has more for this request.
    pub(super) more: bool,
    /// The offset after the piece, if that is shorter than requested.
    pub(super) continues_at: Option<Offset>,
}

impl Readers {
    /// Reads from the given batch on, up to position `segment_len`.
    pub(super) fn read_from(
        &self,
        log: &LocalLog,
        file: &LogFile,
        FoundBatch { at, header, .. }: FoundBatch,
        segment_len: u64,
        request: ReadRequest,
        may_wait: bool,
    ) -> Result<RangeRead, SegmentError> {
        // If a damaged header claims the offset at which the request ends, the consumer would wait for ever.
        if at >= segment_len && header.base_offset < request.end {
            require(may_wait)?;
            check_crc(file, at, &header)?;
        }
        if at >= segment_len || (header.length > request.max_bytes && !request.at_least_one) {
            return Ok(RangeRead { piece: None, more: true, continues_at: None });
        }
        // The caller skips an empty batch, and reads again.
        let wanted =
            if header.record_count == 0 { header.length } else { request.max_bytes.max(header.length) };
        let end = segment_len.min(at.saturating_add(wanted as u64));
        let first = BatchStart { at, offset: header.base_offset };
        // A network thread must never get a handle that waits for the bucket.
        let is_long = end - at >= SEND_FILE_MIN && !self.may_wait_for_bucket();
        let in_file = if is_long { self.file_range(log, file, first, end, may_wait)? } else { None };
        let (piece, continues_at) = match in_file {
            Some(read) => {
                self.request_read_ahead(log, &file.segment, (first, at + read.0.len() as u64), wanted);
                read
            }
            None => {
                let mut bytes = self.copied_range(log, file, (at, &header), end, request, may_wait)?;
                // More bytes may follow in the same response. They must not complete a batch whose length is damaged.
                let is_partial = at + (bytes.len() as u64) < end;
                let next =
                    if is_partial || end == segment_len { keep_whole_batches(&mut bytes) } else { None };
                (ReadPiece::Memory(bytes.into()), next.filter(|_| is_partial))
            }
        };
        Ok(RangeRead { more: at + (piece.len() as u64) < segment_len, piece: Some(piece), continues_at })
    }

    /// The checked bytes from a batch up to position `end`. Also returns the next offset if they end earlier. `None` if the
    /// batch must be copied.
    fn file_range(
        &self,
        log: &LocalLog,
        file: &LogFile,
        first: BatchStart,
        end: u64,
        may_wait: bool,
    ) -> io::Result<Option<(ReadPiece, Option<Offset>)>> {
        let (at, Some(permit)) = (first.at, self.files.range_permit()) else { return Ok(None) };
        let up_to = |end| ReadPiece::File(self.trusted_range(file, at..end, permit));
        if file.is_trusted(at, end) {
            return Ok(Some((up_to(end), None)));
        }
        // The search has just read this page. If it seems to be missing, the system cannot tell what is cached.
        if !may_wait || !file.is_cached(at..at + 1) {
            return Ok(None);
        }
        let epochs = log.view(|view| view.epochs.since(first.offset));
        let reached = self.load(file, &epochs, first, end, LOAD_MAX, IfBusy::Wait)?;
        let checked_end = end.min(reached.at);
        // The load may have taken long enough for an eviction.
        if !file.is_cached(at..checked_end) {
            file.segment.checked().forget(at, checked_end);
        }
        let is_trusted = at < checked_end && file.is_trusted(at, checked_end);
        Ok(is_trusted.then(|| (up_to(checked_end), (reached.at < end).then_some(reached.offset))))
    }

    /// Copies from a batch up to position `end`, or less. All whole batches in the copy are checked.
    fn copied_range(
        &self,
        log: &LocalLog,
        file: &LogFile,
        (at, first): (u64, &BatchHeader),
        end: u64,
        request: ReadRequest,
        may_wait: bool,
    ) -> Result<Vec<u8>, SegmentError> {
        let copy_end = end.min(at.saturating_add(COPY_MAX.max(first.length as u64)));
        require(copy_end - at <= file.read_max as u64)?;
        // A long range is better sent from the file, which only a reader thread can prepare.
        require(may_wait || copy_end == end)?;
        if let Some(bytes) = file.read_trusted(at, copy_end, may_wait)? {
            return Ok(bytes);
        }
        require(may_wait)?;
        if first.length > request.max_bytes.max(LARGE_BATCH) {
            check_crc(file, at, first)?;
        }
        Ok(self.read_checked(log, file, (at, first), copy_end)?.0)
    }
}

/// Removes an incomplete last batch, and returns the offset after the whole batches.
fn keep_whole_batches(bytes: &mut Vec<u8>) -> Option<Offset> {
    let mut len = 0;
    let mut next = None;
    for (header, _) in whole_batches(bytes) {
        len += header.length;
        next = Some(header.next_offset());
    }
    bytes.truncate(len);
    next
}
