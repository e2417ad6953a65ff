//! Replaces the first segment of a log by a copy of its end, to erase its deleted records or for the limit for the whole disk.

use std::{io, sync::Arc};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::Log;
use ottla_storage_files::segment::{Cleaned, OFFSET_ENTRY, Part, Walk, entries_before, read_offset_entry};

use super::{
    CleanError, Cleaner,
    output::Output,
    plan::Closed,
    source::{Cut, Source},
};
use crate::{
    log::{Lease, LocalLog},
    segment::Segment,
};

impl Cleaner {
    /// Finds the cut that keeps at most this many bytes and no deleted batch, or else the last batch.
    pub(crate) fn find_cut(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        kept_bytes: u64,
    ) -> io::Result<Cut> {
        let cut = self.first_kept(log, segment, kept_bytes)?;
        if cut.at > 0 { Ok(cut) } else { Err(io::Error::other("it has only one batch")) }
    }

    fn first_kept(&self, log: &LocalLog, segment: &Arc<Segment>, kept_bytes: u64) -> io::Result<Cut> {
        let file = self.readers.open_log(segment)?;
        let wanted = segment.len().saturating_sub(kept_bytes);
        let start = log.bounds().log_start;
        let from = self.indexed_before(segment, Offset(i64::MAX), wanted);
        let from = from.max(self.indexed_before(segment, start, segment.len())).unwrap_or(0);
        let mut headers = Walk::headers(&file, from, segment.len()).with_gaps(segment.has_gaps());
        let mut cut = Cut { at: 0, offset: segment.base() };
        while let Some((at, header)) = headers.next_header()? {
            cut = Cut { at, offset: header.base_offset };
            if at >= wanted && header.next_offset() > start {
                break;
            }
        }
        Ok(cut)
    }

    /// The position of the last indexed batch that ends at `offset` or earlier, and begins before `limit`. `None` if the index
    /// is of no use.
    pub(crate) fn indexed_before(&self, segment: &Arc<Segment>, offset: Offset, limit: u64) -> Option<u64> {
        let index = self.files.of(segment, Part::Index).ok()?;
        let mut entry = [0; OFFSET_ENTRY];
        let file = self.readers.open_log(segment).ok()?;
        let read = |buf: &mut [u8], at| index.read_at(buf, at);
        let count = entries_before(read, segment.index_len(), segment.base(), offset, limit).ok()?;
        read(&mut entry, count.checked_sub(1)? * OFFSET_ENTRY as u64).ok()?;
        let (last_offset, at) = read_offset_entry(segment.base(), entry);
        let (_, header) = Walk::headers(&file, at, segment.len()).next_header().ok()??;
        (header.last_offset() == last_offset).then_some(at)
    }

    /// Frees the bytes before the cut. The log start must have reached it durably.
    pub(crate) fn shorten(&self, lease: &Lease<'_>, closed: &Closed, cut: Cut) -> Result<(), CleanError> {
        let log = lease.log();
        let written = self.copy_end(log, closed, cut).map(|new| (vec![closed.segment.clone()], new));
        self.replace(lease, closed.segment.base(), written).map(drop)
    }

    /// Rewrites the segment that has the log start, if it has deleted records. Returns whether it did.
    pub(crate) fn erase_head(&self, lease: &Lease<'_>, closed: &Closed) -> Result<bool, CleanError> {
        let cut = self.first_kept(lease.log(), &closed.segment, u64::MAX)?;
        // If this batch cannot be opened, those before it still go.
        let has_deleted = Source::open(self, lease.log(), closed)?.has_deleted_at(cut);
        if cut.at == 0 && !matches!(has_deleted, Ok(true)) {
            return has_deleted;
        }
        // A copy that does not fit on the disk must not take the producers' space.
        let usage = self.files.usage()?;
        if usage.free < closed.segment.len() - cut.at + usage.plan().compaction_free_min {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no room for a copy").into());
        }
        self.shorten(lease, closed, cut)?;
        has_deleted.map(|_| true)
    }

    fn copy_end(&self, log: &LocalLog, closed: &Closed, cut: Cut) -> Result<Segment, CleanError> {
        let settings = log.settings();
        let base = closed.segment.base();
        let mut cleaned = Cleaned {
            records_end: base,
            time: self.readers.segment_time(log, &closed.segment)?,
            ..closed.segment.cleaned().copied().unwrap_or(Cleaned::unknown(base, closed.end))
        };
        let mut output = Output::create(self, log.id(), base, &settings)?;
        let mut source = Source::open(self, log, closed)?;
        source.skip_to(cut);
        // Retention judges a batch without timestamps by the last write to its first file, which the copy must remember.
        let written_at = match closed.segment.cleaned() {
            None => self.readers.written_at(&closed.segment)?,
            Some(_) => cleaned.time,
        };
        while let Some(batch) = source.next()? {
            if batch.header().max_timestamp == TimestampMs::NONE {
                cleaned.time = cleaned.time.max(written_at);
            }
            output.append(batch.header(), batch.bytes())?;
            cleaned.records_end = batch.header().next_offset();
        }
        output.finish(cleaned, source.epoch)
    }
}
