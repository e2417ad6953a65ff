//! Reads the batches that are in no segment, for the tools. No store is running.

use std::{io, iter};

use bytes::Bytes;
use ottla_records::{LogId, Offset};
use ottla_storage_files::sealed::SealedBatch;

use super::{
    tail::read_batch,
    wal_run::{COPY_MAX, fill_run, open_run},
};
use crate::{log::view::LogView, segment::SegmentFiles};

/// Reads and checks an unsorted batch. Fails with `InvalidData` if it is damaged.
pub fn read_sealed(files: &SegmentFiles, batch: SealedBatch) -> io::Result<Bytes> {
    read_batch(open_run(files, &mut iter::once(Ok(batch)), 0)?.first().ok_or(io::ErrorKind::NotFound)?)
}

impl LogView {
    /// Reads the unsorted batches from the log start and from `from` on, and then the tail. The caller must stop at the first error.
    pub fn read_unflushed(
        &self,
        files: &SegmentFiles,
        log: LogId,
        from: Offset,
    ) -> impl Iterator<Item = io::Result<Bytes>> {
        let from = from.max(self.flushed_end).max(self.log_start);
        let mut offset = from;
        let mut run = Vec::new();
        let unsorted = iter::from_fn(move || {
            if run.is_empty() {
                run = match open_run(files, &mut files.sealed.batches(log, self.unsorted?, offset), COPY_MAX)
                {
                    Ok(run) => fill_run(files, run),
                    Err(error) => return Some(Err(error)),
                };
                run.reverse();
            }
            let entry = run.pop()?;
            offset = entry.next;
            Some(entry.bytes.clone().map_or_else(|| read_batch(&entry), Ok))
        });
        unsorted.chain(self.tail.iter().filter(move |it| it.next > from).map(read_batch))
    }

    /// The first offset and the length of those batches up to `end`, without reading them. `None` if no batch ends there.
    pub fn measure_unflushed(
        &self,
        files: &SegmentFiles,
        log: LogId,
        end: Offset,
    ) -> io::Result<Option<(Offset, u64)>> {
        let from = self.flushed_end.max(self.log_start);
        let unsorted = self.unsorted.into_iter().flat_map(|it| files.sealed.batches(log, it, from));
        let tail = self.tail.iter().filter(|it| it.next > from).map(|it| Ok(it.to_sealed(log)));
        let mut measured = None;
        for batch in unsorted.chain(tail) {
            let batch = batch?;
            measured.get_or_insert((batch.base, 0)).1 += u64::from(batch.len);
            if batch.next >= end {
                return Ok(measured.filter(|_| batch.next == end));
            }
        }
        Ok(None)
    }
}
