//! Finds the unsorted batches of a log. Memory holds nothing about them, so each lookup searches the directories.

use std::io::{self, ErrorKind};

use ottla_records::{LogId, Offset};
use ottla_storage_files::{
    disk::RemoteError,
    sealed::{Cursor, Found, SealedBatch, Unsorted, files_from},
};

use super::SealedFiles;

/// Consecutive batches of a log. They end after an error.
pub struct SealedBatches<'a> {
    sealed: &'a SealedFiles,
    log: LogId,
    unsorted: Unsorted,
    /// The next batch holds this offset.
    offset: Offset,
    cursor: Option<Cursor>,
}

impl SealedFiles {
    /// The unsorted batches of a log, from the one that holds `offset` on. May wait for the disk.
    ///
    /// If the batches are sorted or deleted meanwhile, their files may vanish. So after an error, a caller without the lock of
    /// the log's files must look the offset up again.
    pub fn batches(&self, log: LogId, unsorted: Unsorted, offset: Offset) -> SealedBatches<'_> {
        SealedBatches { sealed: self, log, unsorted, offset, cursor: None }
    }

    /// The first listed batch of a log that ends after `offset`. Damage can leave gaps in a rebuilt directory.
    pub fn next_listed(
        &self,
        log: LogId,
        unsorted: Unsorted,
        offset: Offset,
    ) -> io::Result<Option<SealedBatch>> {
        let files = self.list();
        let groups =
            files_from(&files, unsorted.first_file).chunk_by(|one, other| one.directory == other.directory);
        for group in groups.take_while(|group| group[0].sequence <= unsorted.last_file) {
            match self.find(group[0].directory, log, offset)? {
                Found::Here(mut cursor) => return cursor.next_batch(),
                Found::Earlier(batch) => return Ok(Some(batch)),
                Found::Later | Found::Unknown => {}
            }
        }
        Ok(None)
    }

    fn find(&self, directory: u64, log: LogId, offset: Offset) -> io::Result<Found> {
        let found = self.directory(directory).and_then(|it| it.find(log, offset));
        found.or_else(|error| self.replace_directory(directory, &error)?.find(log, offset))
    }
}

impl SealedBatches<'_> {
    fn next_batch(&mut self) -> io::Result<SealedBatch> {
        loop {
            // After an error, the search meets the same page again, and rebuilds its directory.
            if let Some(cursor) = &mut self.cursor
                && let Ok(Some(batch)) = cursor.next_batch()
                && batch.log == self.log
                && (batch.base..batch.next).contains(&self.offset)
            {
                if batch.next > self.unsorted.end {
                    let what =
                        format!("a directory in wal/ lists a batch beyond the end of log {}", self.log);
                    return Err(io::Error::new(ErrorKind::InvalidData, what));
                }
                self.unsorted.first_file = batch.file;
                return Ok(batch);
            }
            self.cursor = Some(self.search()?);
        }
    }

    /// A binary search over the directories. It skips those that lack the log, or cannot be read.
    fn search(&self) -> io::Result<Cursor> {
        let files = self.sealed.list();
        let mut left = files_from(&files, self.unsorted.first_file);
        left = &left[..left.partition_point(|file| file.sequence <= self.unsorted.last_file)];
        // Most callers go on where they have stopped, so the first two directories come first.
        let mut first_tries = [0, 0].into_iter();
        let mut failure = None;
        while let Some(middle) = left.get(first_tries.next().unwrap_or(left.len() / 2)) {
            let (earlier, mut later) =
                left.split_at(left.partition_point(|file| file.directory < middle.directory));
            left = loop {
                let Some(number) = later.first().map(|file| file.directory) else { break earlier };
                later = &later[later.partition_point(|file| file.directory == number)..];
                match self.sealed.find(number, self.log, self.offset) {
                    Ok(Found::Here(cursor)) => return Ok(cursor),
                    Ok(Found::Earlier(_)) => break earlier,
                    Ok(Found::Later) => break later,
                    Ok(Found::Unknown) => {}
                    Err(error) => failure = failure.filter(RemoteError::is_not_local).or(Some(error)),
                }
            };
        }
        let what = format!("no directory in wal/ lists offset {} of log {}", self.offset, self.log);
        Err(failure.unwrap_or_else(|| io::Error::new(ErrorKind::InvalidData, what)))
    }
}

impl Iterator for SealedBatches<'_> {
    type Item = io::Result<SealedBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = (self.offset < self.unsorted.end).then(|| self.next_batch())?;
        self.offset = batch.as_ref().map_or(self.unsorted.end, |batch| batch.next);
        Some(batch)
    }
}
