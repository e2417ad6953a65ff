//! Writes runs of batches into active segments, through the page cache or past it.
//!
//! A large run goes past the page cache. That takes only a third of the CPU time, and data that no consumer
//! reads does not evict data that is read. Such a write consists of whole blocks, and each block is written
//! once. So a batch that crosses the end of the last whole block stays in the tail, and its remaining part is
//! written with the next run. If consumers read the log's segments, runs go through the page cache instead,
//! so that readers near the end find the data there.
//!
//! Bytes after a segment's published length are invalid. Recovery cuts them off, and so does closing the
//! segment.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    sync::Arc,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{BLOCK, DiskFile, LogSettings};

use crate::{
    arena::Piece,
    segment::{
        ActiveSegment,
        files::{Part, SegmentFiles},
        index_writer::{append_index, finish_time_index},
        rolling::{UnflushedBatch, count_fitting},
    },
};

/// The most bytes in one write past the page cache.
const DIRECT_BYTES: usize = 1 << 20;
/// How many bytes may be on their way from the page cache to the disk before the writer waits for them.
const UNWRITTEN_BYTES: u64 = 8 << 20;

/// The system is told at once to write runs of this length.
const WRITEBACK_BYTES: u64 = 64 << 10;

/// How to write a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteMode {
    /// Whether to write past the page cache, if the run is large and the disk supports it.
    pub(crate) direct: bool,
    /// Whether to write all batches, not only those that fill whole blocks.
    pub(crate) whole: bool,
}

/// How far the first batch of a log's tail is already in the active segment. The lock of the log's files guards it.
#[derive(Debug, Default)]
pub(crate) struct WriteProgress {
    /// A position beyond the published length, or 0.
    pub(crate) written: u64,
}

/// Writes to active segments. The caller holds the lock of the log's files.
pub(crate) struct SegmentWriter {
    files: Arc<SegmentFiles>,
    /// Only runs of at least this many bytes go past the page cache.
    direct_min: u64,
    /// A buffer in which batches are aligned to blocks.
    staging: Option<Piece>,
    /// Ranges on their way to the disk: log, segment, position, length. This holds no open files, because
    /// those would keep the space of removed segments occupied.
    unwritten: VecDeque<(LogId, Offset, u64, u64)>,
    unwritten_bytes: u64,
}

impl SegmentWriter {
    /// Creates a writer of these files. Runs of at least `direct_min` bytes may go past the page cache.
    pub(crate) fn new(files: Arc<SegmentFiles>, direct_min: u64) -> Self {
        Self { files, direct_min, staging: None, unwritten: VecDeque::new(), unwritten_bytes: 0 }
    }

    /// Writes `batches` to the segment at `active`, as far as they fit and `mode` wants them written now.
    /// Returns their number and the new state of the segment. The caller must publish that state. If this
    /// fails, the next call writes the same bytes to the same places.
    pub(crate) fn append(
        &mut self,
        log: LogId,
        active: &ActiveSegment,
        settings: &LogSettings,
        batches: &[UnflushedBatch<'_>],
        mode: WriteMode,
        progress: &mut WriteProgress,
    ) -> io::Result<(usize, ActiveSegment)> {
        let fitting = count_fitting(active, settings, batches);
        // The remaining batches need a new segment, so this one will be closed.
        let whole = mode.whole || fitting < batches.len();
        let bytes: u64 = batches[..fitting].iter().map(|batch| batch.bytes.len() as u64).sum();
        let end = active.len + bytes;
        let from = progress.written.clamp(active.len, end);
        let direct = if mode.direct && end - from >= self.direct_min {
            self.files.direct(log, active.base)?
        } else {
            None
        };
        let blocks = (from.next_multiple_of(BLOCK as u64), end / BLOCK as u64 * BLOCK as u64);
        let source = Source { batches: &batches[..fitting], start: active.len };
        let mut count = fitting;
        if let Some(file) = direct {
            self.write_cached(log, active, &source, from, blocks.0.min(end), false)?;
            self.write_blocks(file.as_ref(), &source, blocks)?;
            let complete = source.complete(blocks.1);
            if complete > 0 && !whole {
                count = complete;
            } else {
                self.write_cached(log, active, &source, blocks.1, end, false)?;
            }
        } else {
            // Short runs are left to the checkpoint, which writes several of them at once.
            self.write_cached(
                log,
                active,
                &source,
                from,
                end,
                end - from >= WRITEBACK_BYTES.min(self.direct_min / 8),
            )?;
        }
        progress.written = if count < fitting { blocks.1 } else { 0 };
        let reached = append_index(&self.files, log, active, settings, &batches[..count])?;
        Ok((count, reached))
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

    /// Writes a range of the segment through the page cache.
    fn write_cached(
        &mut self,
        log: LogId,
        active: &ActiveSegment,
        source: &Source<'_>,
        from: u64,
        to: u64,
        write_back: bool,
    ) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        let slices: Vec<IoSlice<'_>> = source.range(from, to).map(IoSlice::new).collect();
        let file = self.files.get(log, active.base, Part::Log)?;
        file.write_all_at(&slices, from)?;
        if write_back {
            self.files.writeback().run(log, || file.start_writeback(from, to - from))?;
            self.wait_for_older((log, active.base, from, to - from))?;
        }
        Ok(())
    }

    /// Writes whole blocks past the page cache.
    fn write_blocks(
        &mut self,
        file: &dyn DiskFile,
        source: &Source<'_>,
        (from, to): (u64, u64),
    ) -> io::Result<()> {
        let staging = self.staging.get_or_insert_with(|| Piece::standalone(DIRECT_BYTES));
        let mut at = from;
        while at < to {
            let end = to.min(at + DIRECT_BYTES as u64);
            let mut filled = 0;
            let bytes = staging.as_mut_slice();
            for part in source.range(at, end) {
                bytes[filled..filled + part.len()].copy_from_slice(part);
                filled += part.len();
            }
            file.write_all_at(&[IoSlice::new(&bytes[..filled])], at)?;
            at = end;
        }
        Ok(())
    }

    /// Records a range that was sent to the disk, and waits for ranges that were sent long before. So a sync
    /// never has much left to write.
    fn wait_for_older(&mut self, sent: (LogId, Offset, u64, u64)) -> io::Result<()> {
        self.unwritten_bytes += sent.3;
        self.unwritten.push_back(sent);
        while self.unwritten_bytes > UNWRITTEN_BYTES {
            let Some((log, base, at, len)) = self.unwritten.pop_front() else { break };
            self.unwritten_bytes -= len;
            match self.files.get(log, base, Part::Log) {
                // The segment was removed meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => {
                    let file = file?;
                    self.files.writeback().run(log, || file.wait_writeback(at, len))?;
                }
            }
        }
        Ok(())
    }
}

/// Consecutive batches of a segment. `start` is the position of the first one.
struct Source<'a> {
    batches: &'a [UnflushedBatch<'a>],
    start: u64,
}

impl Source<'_> {
    /// The bytes of a range, one part for each batch.
    fn range(&self, from: u64, to: u64) -> impl Iterator<Item = &[u8]> {
        let mut at = self.start;
        self.batches.iter().filter_map(move |batch| {
            let (begin, end) = (at, at + batch.bytes.len() as u64);
            at = end;
            let within =
                |position: u64| usize::try_from(position.clamp(begin, end) - begin).unwrap_or(usize::MAX);
            let part = &batch.bytes[within(from)..within(to.max(from))];
            (!part.is_empty()).then_some(part)
        })
    }

    /// How many batches end at or before `position`.
    fn complete(&self, position: u64) -> usize {
        let mut at = self.start;
        let ends = self.batches.iter().map(|batch| {
            at += batch.bytes.len() as u64;
            at
        });
        ends.take_while(|end| *end <= position).count()
    }
}
