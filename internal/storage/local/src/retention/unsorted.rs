//! Finds the oldest unsorted records of a log. They are in no segment, so they go batch by batch.

use std::io;

use ottla_records::{LogId, Offset, TimestampMs};

use crate::{
    log::view::LogView,
    sealed::{SealedFiles, directory::SealedBatch, list::Unsorted},
};

/// The unsorted records of a log at one moment, without those that retention has chosen.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsortedRest {
    log: LogId,
    pub(super) start: Offset,
    pub(super) unsorted: Unsorted,
}

impl UnsortedRest {
    pub(super) fn of(log: LogId, view: &LogView) -> Option<Self> {
        view.unsorted.map(|unsorted| Self { log, start: view.flushed_end, unsorted })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start >= self.unsorted.end
    }

    /// Chooses the oldest batches, as long as `goes` agrees. It also gets the time of each batch. A batch without timestamps, or
    /// with one after `latest`, is as old as its file. After an error, the earlier batches stay chosen.
    pub(super) fn choose_while(
        &mut self,
        sealed: &SealedFiles,
        latest: TimestampMs,
        goes: &mut dyn FnMut(&SealedBatch, TimestampMs) -> bool,
    ) -> io::Result<()> {
        let mut written = None;
        for batch in sealed.batches(self.log, self.unsorted, self.start) {
            let batch = batch?;
            let time = match written {
                _ if batch.max_timestamp != TimestampMs::NONE && batch.max_timestamp <= latest => {
                    batch.max_timestamp
                }
                Some((file, time)) if file == batch.file => time,
                _ => written.insert((batch.file, sealed.written_at(batch.file)?)).1,
            };
            self.unsorted.first_file = batch.file;
            if !goes(&batch, time) {
                break;
            }
            (self.start, self.unsorted.bytes) =
                (batch.next, self.unsorted.bytes.saturating_sub(batch.len.into()));
        }
        Ok(())
    }
}
