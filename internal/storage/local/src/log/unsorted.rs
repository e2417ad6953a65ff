//! Opens the unsorted batches of a log, so that they can be read like those of the tail.

use std::io::{self, ErrorKind};

use super::view::TailEntry;
use crate::{sealed::directory::SealedBatch, segment::files::SegmentFiles};

/// Opens the first of these batches: at most `max_bytes` in total, but at least one batch. Fails only if the first one does.
pub(crate) fn open_run(
    files: &SegmentFiles,
    batches: &mut dyn Iterator<Item = io::Result<SealedBatch>>,
    max_bytes: usize,
) -> io::Result<Vec<TailEntry>> {
    let (mut run, mut bytes, mut files_left) = (Vec::<TailEntry>::new(), 0, files.at_once_max());
    while files_left > 0
        && let Some(batch) = batches.next()
    {
        let entry = batch.and_then(|batch| {
            let wal = match run.last().filter(|last| last.wal.header.sequence == batch.file) {
                Some(last) => last.wal.clone(),
                None => files.sealed.wal_file(batch.file).inspect(|_| files_left -= 1)?,
            };
            TailEntry::from_sealed(&batch, wal).ok_or(ErrorKind::InvalidData.into())
        });
        bytes += entry.as_ref().map_or(0, |entry| entry.len as usize);
        if !run.is_empty() && (entry.is_err() || bytes > max_bytes) {
            break;
        }
        run.push(entry?);
    }
    Ok(run)
}
