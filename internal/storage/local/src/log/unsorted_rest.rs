//! Finds the oldest unsorted records of a log. They are in no segment, so they go batch by batch.

use std::io;

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage_files::sealed::{SealedBatch, Unsorted};

use super::view::LogView;
use crate::wal::SealedFiles;

/// The unsorted records of a log at one moment, without the first ones, which the caller has chosen to delete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnsortedRest {
    log: LogId,
    pub(crate) start: Offset,
    pub(crate) unsorted: Unsorted,
}

impl UnsortedRest {
    pub(crate) fn of(log: LogId, view: &LogView) -> Option<Self> {
        view.unsorted.map(|unsorted| Self { log, start: view.flushed_end, unsorted })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start >= self.unsorted.end
    }

    /// Chooses the oldest batches, as long as `goes` agrees. After an error, the earlier batches stay chosen.
    pub(crate) fn choose_while(
        &mut self,
        sealed: &SealedFiles,
        goes: &mut dyn FnMut(&SealedBatch) -> io::Result<bool>,
    ) -> io::Result<()> {
        for batch in sealed.batches(self.log, self.unsorted, self.start) {
            let batch = batch?;
            self.unsorted.first_file = batch.file;
            if !goes(&batch)? {
                break;
            }
            self.start = batch.next;
            self.unsorted.bytes = self.unsorted.bytes.saturating_sub(batch.len.into());
        }
        Ok(())
    }

    /// The same, but `goes` also gets the time of each batch. A batch without timestamps, or with one after `latest`, is as old
    /// as its file.
    pub(crate) fn choose_by_time(
        &mut self,
        sealed: &SealedFiles,
        latest: TimestampMs,
        goes: &mut dyn FnMut(&SealedBatch, TimestampMs) -> bool,
    ) -> io::Result<()> {
        let mut written = None;
        self.choose_while(sealed, &mut |batch| {
            let time = match written {
                _ if batch.max_timestamp != TimestampMs::NONE && batch.max_timestamp <= latest => {
                    batch.max_timestamp
                }
                Some((file, time)) if file == batch.file => time,
                _ => written.insert((batch.file, sealed.written_at(batch.file)?)).1,
            };
            Ok(goes(batch, time))
        })
    }
}
