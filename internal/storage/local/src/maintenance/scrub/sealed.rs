//! Verifies the unsorted batches in a sealed file, and its directory. Damage in the file's other bytes costs no record.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use ottla_storage_files::{
    disk::UncachedFile,
    faults::Stopping,
    sealed::{Directory, SealedBatch, SealedFile, files_from},
    wal::WalFile,
};

use super::{is_unflushed, scrubber::Scrubber};
use crate::{
    log::{DamagedFile, DamagedRange, TailEntry, read_batch},
    wal::FileName,
};

impl Scrubber {
    /// Brings the entries of the sealed file with this number in the list of damage up to date.
    pub(super) fn examine_sealed(&self, number: u64, rate: f64) -> io::Result<()> {
        let sealed = &self.files.sealed;
        let Some(file) = sealed.by_number(number) else { return Ok(()) };
        let verified = self.verify_sealed(file, rate);
        // The checkpointer may have released the file meanwhile.
        sealed.get(file.sequence).map_or(Ok(()), |_| verified)
    }

    fn verify_sealed(&self, file: SealedFile, rate: f64) -> io::Result<()> {
        let number = file.number;
        let batches = self.listed_batches(file, rate)?;
        let wal = match self.open_uncached(FileName::Wal(number), rate) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            opened => opened.map(|it| WalFile::sealed(it, file)),
        };
        let what = if wal.is_ok() { "a batch differs from what was written" } else { "the file is missing" };
        let mut damaged = Vec::new();
        for batch in batches.iter().filter(|batch| is_unflushed(&self.logs, batch.log, batch.next)) {
            if let Some(entry) = wal.as_ref().ok().and_then(|wal| TailEntry::from_sealed(batch, wal.clone()))
            {
                let _loan = self.arena.loan(entry.len as usize);
                match read_batch(&entry) {
                    Ok(_) => continue,
                    Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
                    Err(_) => {}
                }
            }
            let offsets = batch.base..batch.next;
            damaged.push(DamagedRange::new(batch.log, DamagedFile::Wal(number), offsets, what));
        }
        damaged.retain(|range| is_unflushed(&self.logs, range.log, range.offsets.end));
        let is_intact = damaged.is_empty();
        self.record(&|range| range.file == DamagedFile::Wal(number), damaged);
        if is_intact {
            // A start needs the file even if it has no unsorted batch.
            wal?;
            // Somebody may have replaced a damaged file that is still open.
            self.files.sealed.close(FileName::Wal(number));
        }
        Ok(())
    }

    /// The batches of a file, by position. For the first file of a directory, it reads the directory from the disk itself.
    fn listed_batches(&self, file: SealedFile, rate: f64) -> io::Result<Vec<SealedBatch>> {
        let sealed = &self.files.sealed;
        let number = file.directory;
        let list = |directory: Directory| {
            let own = directory.entries().filter(|it| !it.as_ref().is_ok_and(|it| it.file != file.sequence));
            let mut batches = own.collect::<io::Result<Vec<_>>>()?;
            batches.sort_by_key(|batch| batch.at);
            io::Result::Ok(batches)
        };
        let directory = if files_from(&sealed.list(), number).first() == Some(&file) {
            self.open_uncached(FileName::Directory(number), rate).map(|file| Directory { file, number })
        } else {
            sealed.directory(number)
        };
        match directory.and_then(list) {
            Err(error) if !Stopping::is_cause_of(&error) => list(sealed.replace_directory(number, &error)?),
            listed => listed,
        }
    }

    fn open_uncached(&self, name: FileName, rate: f64) -> io::Result<Arc<UncachedFile>> {
        UncachedFile::open(self.files.disk().as_ref(), &self.files.sealed.path(name), self.pace(rate))
            .map(Arc::new)
    }
}
