//! Finds the batches of a log that are in no segment: the unsorted ones, and those of the tail.
//!
//! Readers hold no lock. So a batch may move into a segment or be deleted at any time, and its sealed file may then vanish.
//! Such an error is no damage: [`AttemptError::Moved`] tells the caller to look the offset up again.

use std::{
    io::{self, ErrorKind},
    iter,
};

use ottla_records::Offset;
use ottla_storage::Log;
use ottla_storage_files::sealed::SealedBatch;

use super::{
    readers::Readers,
    retry::{Attempt, AttemptError},
    wal_run::open_run,
};
use crate::{
    log::{
        LocalLog,
        view::{Location, TailEntry},
    },
    wal::SealedBatches,
};

/// The most batches in one run.
const BATCHES_MAX: usize = 4096;

impl LocalLog {
    /// The batches from the one that holds `offset` up to the present high watermark. They end after an error. May wait for the
    /// disk, but reads only directories.
    pub(super) fn unflushed(
        &self,
        readers: &Readers,
        mut offset: Offset,
    ) -> impl Iterator<Item = Attempt<SealedBatch>> {
        let end = self.stored_end();
        let mut sealed = None;
        iter::from_fn(move || {
            let batch = (offset < end).then(|| self.unflushed_at(readers, offset, &mut sealed))?;
            offset = batch.as_ref().map_or(end, |batch| batch.next);
            Some(batch)
        })
    }

    /// Opens the batch that holds `offset`, and those after it within `max_bytes` and the limit of files.
    pub(super) fn unflushed_run(
        &self,
        readers: &Readers,
        offset: Offset,
        max_bytes: usize,
    ) -> Attempt<Vec<TailEntry>> {
        let mut files = 0;
        let mut previous = None;
        let mut fits = |file: u64| {
            files += usize::from(previous.replace(file) != Some(file));
            files <= readers.run_files
        };
        let (mut run, unsorted) = self.view(|view| match view.location(offset) {
            Some(Location::Tail(first)) => Ok((view.run_from(first, max_bytes, BATCHES_MAX), None)),
            Some(Location::Sealed(unsorted)) => Ok((Vec::new(), Some(unsorted))),
            _ => Err(AttemptError::<io::Error>::Moved),
        })?;
        let Some(mut unsorted) = unsorted else {
            run.retain(|entry| fits(entry.wal.header.sequence));
            return Ok(run);
        };
        let (last_base, last_file) = *self.last_sealed.lock();
        if last_base <= offset {
            unsorted.first_file = unsorted.first_file.max(last_file);
        }
        let batches = readers.files.sealed.batches(self.id, unsorted, offset).take(BATCHES_MAX);
        let mut batches = batches.take_while(|batch| batch.as_ref().map_or(true, |it| fits(it.file)));
        run = open_run(&readers.files, &mut batches, max_bytes)
            .map_err(|error| self.moved_or(offset, error))?;
        if let Some(last) = run.last() {
            *self.last_sealed.lock() = (last.base, last.wal.header.sequence);
        }
        Ok(run)
    }

    /// Replaces the error of a read at `offset` if the log no longer needs the file.
    pub(super) fn moved_or(&self, offset: Offset, error: io::Error) -> AttemptError<io::Error> {
        match self.is_deleted() || self.view(|view| offset < view.flushed_end) {
            true => AttemptError::Moved,
            // A search by time would try again after this kind.
            false if error.kind() == ErrorKind::NotFound => {
                io::Error::other(format!("cannot read a sealed file: {error}")).into()
            }
            false => error.into(),
        }
    }

    /// `sealed` keeps the position in the directories for the next offset.
    fn unflushed_at<'a>(
        &self,
        readers: &'a Readers,
        offset: Offset,
        sealed: &mut Option<SealedBatches<'a>>,
    ) -> Attempt<SealedBatch> {
        loop {
            if let Some(batch) = sealed.as_mut().and_then(Iterator::next) {
                return batch.map_err(|error| self.moved_or(offset, error));
            }
            let in_tail: Attempt<_> = self.view(|view| match view.location(offset) {
                Some(Location::Tail(at)) => Ok(Some(view.tail[at].to_sealed(self.id))),
                Some(Location::Sealed(unsorted)) => {
                    *sealed = Some(readers.files.sealed.batches(self.id, unsorted, offset));
                    Ok(None)
                }
                _ => Err(AttemptError::Moved),
            });
            if let Some(batch) = in_tail? {
                return Ok(batch);
            }
        }
    }
}
