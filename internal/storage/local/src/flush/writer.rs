//! Writes runs of batches into active segments, through the page cache or [past it](super::direct).
//!
//! Past the page cache, a run takes only a third of the CPU time, and evicts nothing. But consumers must then read it from the disk.
//! [`LocalLog::caches_write`] decides.
//!
//! Bytes after a segment's published length are invalid. Recovery cuts them off, and so does closing the segment.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, IoSlice},
    sync::Arc,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{BLOCK, DiskFile, Log, LogSettings};
use ottla_storage_files::{
    disk::unless_missing,
    segment::{ActiveSegment, Part},
};

use super::{
    direct::DirectWriter,
    index_writer::{append_index, finish_time_index},
    padded_logs::PaddedLogs,
};
use crate::{
    log::{LocalLog, Padding},
    segment::{SegmentFiles, UnflushedBatch, count_fitting},
};

/// How many bytes may be on their way from the page cache to the disk before the writer waits for them.
const UNWRITTEN_BYTES: u64 = 8 << 20;
/// The system is told at once to write runs of this length.
const WRITEBACK_BYTES: u64 = 64 << 10;

/// Writes to active segments. The caller holds the log's write lock.
pub(crate) struct SegmentWriter {
    pub(super) files: Arc<SegmentFiles>,
    pub(super) padded: Arc<PaddedLogs>,
    /// Unless the writer is paced, only runs of at least this many bytes go past the page cache.
    direct_min: u64,
    direct: DirectWriter,
    /// Ranges on their way to the disk: log, segment, position, length. This holds no open files, because
    /// those would keep the space of removed segments occupied.
    unwritten: VecDeque<(LogId, Offset, u64, u64)>,
    unwritten_bytes: u64,
}

/// The batches of a run, and their place.
struct Run<'a> {
    log: LogId,
    active: &'a ActiveSegment,
    batches: &'a [UnflushedBatch<'a>],
    /// The position after them.
    end: u64,
}

impl SegmentWriter {
    /// Creates a writer of these files. Runs of at least `direct_min` bytes may go past the page cache.
    pub(crate) fn new(files: Arc<SegmentFiles>, padded: Arc<PaddedLogs>, direct_min: u64) -> Self {
        let direct = DirectWriter::default();
        Self { files, padded, direct_min, direct, unwritten: VecDeque::new(), unwritten_bytes: 0 }
    }

    /// Writes `batches` to the segment at `active`, as far as they fit.
    /// Returns the number of batches and the new state of the segment, which the caller must publish. If this
    /// fails, the next call writes the same bytes to the same places.
    ///
    /// If the writer `is_paced`, the run must reach the disk before the next one begins.
    pub(crate) fn append(
        &mut self,
        log: &Arc<LocalLog>,
        active: &ActiveSegment,
        settings: &LogSettings,
        batches: &[UnflushedBatch<'_>],
        is_paced: bool,
        padding: &mut Option<Padding>,
    ) -> io::Result<(usize, ActiveSegment)> {
        let batches = &batches[..count_fitting(active, settings, batches)];
        log.note_timestamps(active.base, batches);
        let bytes: u64 = batches.iter().map(|batch| batch.bytes.len() as u64).sum();
        let run = Run { log: log.id(), active, batches, end: active.len + bytes };
        // The sync of a checkpoint would write cached runs all at once.
        let direct_min = if is_paced { self.direct_min / 4 } else { self.direct_min };
        log.forget_evicted_end();
        let is_direct = !log.caches_write(bytes)
            && bytes >= direct_min
            && self.files.disk().writes_direct()
            && (padding.is_some() || self.padded.add(log));
        if is_direct {
            self.write_direct(&run, padding.get_or_insert_default())?;
        } else {
            if let Some(padding) = padding {
                padding.start = run.end;
                padding.last_block = None;
            }
            // Short runs are left to the next sync, which writes several of them at once.
            let writes_back = bytes >= WRITEBACK_BYTES.min(self.direct_min / 2).min(direct_min);
            self.write_cached(&run, is_paced, writes_back)?;
        }
        Ok((batches.len(), append_index(&self.files, run.log, active, settings, batches)?))
    }

    /// Closes a segment: completes the time index, and cuts off what failed or unfinished writes have left.
    pub(crate) fn close(&self, log: LogId, active: &mut ActiveSegment) -> io::Result<()> {
        finish_time_index(&self.files, log, active)?;
        for (part, len) in Part::ALWAYS.into_iter().zip([active.len, active.index_len, active.time_index_len])
        {
            let file = self.files.get(log, active.base, part)?;
            if file.len()? > len {
                file.set_len(len)?;
            }
        }
        Ok(())
    }

    /// Writes a run through the page cache.
    fn write_cached(&mut self, run: &Run<'_>, is_paced: bool, writes_back: bool) -> io::Result<()> {
        let &Run { log, active: &ActiveSegment { base, len: at, .. }, batches, end } = run;
        let file = self.files.get(log, base, Part::Log)?;
        file.write_all_at(&Vec::from_iter(batches.iter().map(|batch| IoSlice::new(batch.bytes))), at)?;
        if writes_back {
            self.files.writeback().run(log, || file.start_writeback(at, end - at))?;
            self.wait_for_older((log, base, at, end - at), if is_paced { 0 } else { UNWRITTEN_BYTES })?;
        }
        Ok(())
    }

    /// Writes a run past the page cache.
    fn write_direct(&mut self, run: &Run<'_>, padding: &mut Padding) -> io::Result<()> {
        let known = padding.last_block.take().filter(|_| padding.start == run.active.len);
        padding.start = run.end;
        padding.is_in_use = true;
        let at = run.active.len / BLOCK as u64 * BLOCK as u64;
        let last_block = match known {
            Some(known) => known,
            None => {
                read_end(self.files.get(run.log, run.active.base, Part::Log)?.as_ref(), at, run.active.len)?
            }
        };
        let file = self.files.direct(run.log, run.active.base)?;
        let parts = [&last_block[..]].into_iter().chain(run.batches.iter().map(|batch| batch.bytes));
        padding.last_block = Some(self.direct.write(file.as_ref(), at, parts)?.to_vec());
        Ok(())
    }

    /// Records a range that was sent to the disk, and waits until at most `bytes_max` are pending. So a sync
    /// never has much left to write.
    fn wait_for_older(&mut self, sent: (LogId, Offset, u64, u64), bytes_max: u64) -> io::Result<()> {
        self.unwritten_bytes += sent.3;
        self.unwritten.push_back(sent);
        while self.unwritten_bytes > bytes_max {
            let Some((log, base, at, len)) = self.unwritten.pop_front() else { break };
            self.unwritten_bytes -= len;
            // The segment may have been removed meanwhile.
            if let Some(file) = unless_missing(self.files.get(log, base, Part::Log))? {
                self.files.writeback().run(log, || file.wait_writeback(at, len))?;
            }
        }
        Ok(())
    }
}

/// Reads the bytes of a segment from `at` to its length.
fn read_end(file: &dyn DiskFile, at: u64, len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (len - at) as usize];
    if file.read_at(&mut bytes, at)? < bytes.len() {
        return Err(io::Error::new(ErrorKind::UnexpectedEof, "the segment is shorter than its records"));
    }
    Ok(bytes)
}
