//! Finds and copies the files of the write-ahead log that a broker may still write or reuse.

use std::{
    collections::{BTreeMap, HashSet},
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use ottla_storage_files::{
    checkpoint::Checkpoint,
    wal::{
        Entry, FileHeader, LONGEST_FILE, RecordHeader, find_later, keep_mark, number_of, path, read_aligned,
        read_blocks, read_header, read_record,
    },
};
use ottla_storage_local::RealDisk;

use super::{
    BackupError,
    error::{Finding, failed},
    names,
};

/// The most bytes to read at a time, unless a record is longer.
const STEP: usize = 4 << 20;

/// Why an attempt ends.
pub(super) enum Stop {
    /// The file with this sequence is missing, or does not continue the previous one.
    Missing(u64),
    TooBusy,
    Failed(BackupError),
}

impl From<BackupError> for Stop {
    fn from(error: BackupError) -> Self {
        Self::Failed(error)
    }
}

/// The copy of a file that may still grow.
pub(super) struct FileCopy {
    pub(super) from: PathBuf,
    to: PathBuf,
    source: Arc<dyn DiskFile>,
    copy: File,
    pub(super) header: FileHeader,
    /// The position of the next record.
    pub(super) at: u64,
    /// The number of the next record.
    pub(super) lsn: u64,
}

impl FileCopy {
    /// Writes the header. `None` if the broker has removed the file.
    fn begin(from: PathBuf, to: PathBuf, header: FileHeader) -> Result<Option<Self>, BackupError> {
        let source = match open(&from) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed(&from))?,
        };
        let mut copy = crate::private_file().create_new(true).open(&to).map_err(failed(&to))?;
        let mut block = [0; BLOCK];
        header.encode(&mut block);
        copy.write_all(&block).map_err(failed(&to))?;
        Ok(Some(Self { from, to, source, copy, header, at: BLOCK as u64, lsn: header.first_lsn }))
    }

    /// Copies the new complete records. If there are none, this reads a single block.
    pub(super) fn follow(
        &mut self,
        each: &mut dyn FnMut(&Entry, Option<&BatchHeader>),
    ) -> Result<(), BackupError> {
        let mut len = BLOCK;
        loop {
            let bytes = read_aligned(self.source.as_ref(), self.at, len).map_err(failed(&self.from))?;
            let read = bytes.len();
            let mut end = 0;
            while let Some(record) = read_record(&bytes[end..read], &self.header, self.lsn) {
                record.entries.iter().for_each(|(entry, batch)| each(entry, batch.as_ref()));
                end += record.len;
                self.lsn += 1;
            }
            self.copy.write_all(&bytes[..end]).map_err(failed(&self.to))?;
            self.at += end as u64;
            let next = RecordHeader::peek(&bytes[end..read]).filter(|next| next.lsn == self.lsn);
            let needed = next.map_or(BLOCK, |next| next.len as usize);
            if read < len || end + needed <= read {
                return Ok(());
            }
            len = (len * 8).min(STEP).max(needed + BLOCK);
        }
    }

    /// Whether a complete record follows the copied ones.
    pub(super) fn has_next_record(&self) -> Result<bool, BackupError> {
        let read = |len| read_aligned(self.source.as_ref(), self.at, len).map_err(failed(&self.from));
        let Some(next) = RecordHeader::peek(&read(BLOCK)?).filter(|next| next.lsn == self.lsn) else {
            return Ok(false);
        };
        Ok(read_record(&read(self.header.file_len.min(next.len.into()) as usize)?, &self.header, self.lsn)
            .is_some())
    }

    /// Checks that the copy has not ended at a damaged record. Only the last record can be incomplete.
    pub(super) fn check_end(&self) -> Result<(), BackupError> {
        match find_later(&self.read()?, self.at as usize, &self.header, self.lsn) {
            Some(_) => self.check_next_record(),
            None => Ok(()),
        }
    }

    /// Checks the record after the copied ones, which must be complete because a later one exists.
    fn check_next_record(&self) -> Result<(), BackupError> {
        if !self.has_next_record()? && self.is_unchanged()? {
            let what = format!("record {} is damaged, but later ones exist", self.lsn);
            return Err(Finding::new(&self.from, Some(self.at), &what).into());
        }
        Ok(())
    }

    fn read(&self) -> Result<Bytes, BackupError> {
        let len = self.source.len().map_err(failed(&self.from))?;
        read_blocks(self.source.as_ref(), len.min(LONGEST_FILE)).map_err(failed(&self.from))
    }

    /// Whether the broker has neither reused nor removed the file. Such a file looks as if it ended early.
    pub(super) fn is_unchanged(&self) -> Result<bool, BackupError> {
        Ok(read_header(self.source.as_ref()).map_err(failed(&self.from))? == Ok(self.header)
            && self.from.exists())
    }
}

/// The files that follow the checkpoint.
pub(super) struct LiveFiles {
    /// The original directory, and its copy.
    dirs: [PathBuf; 2],
    /// The sequence of the first file.
    pub(super) first: u64,
    /// Their numbers and headers, by sequence.
    found: BTreeMap<u64, (u64, FileHeader)>,
    /// The numbers of these files and of the sealed ones. A search skips them, so that it is quick even on a saturated disk.
    known: HashSet<u64>,
}

impl LiveFiles {
    pub(super) fn new(dirs: [PathBuf; 2], checkpoint: &Checkpoint) -> Self {
        let known = checkpoint.sealed.iter().map(|file| file.number).collect();
        Self { dirs, first: checkpoint.replay_from.max(1), found: BTreeMap::new(), known }
    }

    /// The highest sequence that was found, or 0.
    pub(super) fn newest(&self) -> u64 {
        self.found.last_key_value().map_or(0, |(sequence, _)| *sequence)
    }

    /// Searches for new files. It misses a found file that the broker has reused since.
    pub(super) fn find_newest(&mut self) -> Result<u64, BackupError> {
        for number in names(&self.dirs[0])?.iter().filter_map(|name| number_of(name)) {
            if !self.known.contains(&number)
                && let Some(header) = self.header(number)?.filter(|it| it.sequence >= self.first)
            {
                self.known.insert(number);
                self.found.insert(header.sequence, (number, header));
            }
        }
        Ok(self.newest())
    }

    pub(super) fn is_any_reused(&self) -> Result<bool, BackupError> {
        for (number, header) in self.found.values() {
            if self.header(*number)?.is_some_and(|now| now != *header) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn begin(&mut self, sequence: u64) -> Result<FileCopy, Stop> {
        let (number, header) = self.get(sequence)?;
        let [from, to] = self.dirs.each_ref().map(|dir| path(dir, number));
        FileCopy::begin(from, to, header)?.ok_or(Stop::Missing(sequence))
    }

    /// Checks that the next file begins where this copy ends.
    pub(super) fn check_continued(&mut self, file: &FileCopy) -> Result<(), Stop> {
        let next = file.header.sequence + 1;
        if self.get(next)?.1.first_lsn != file.lsn {
            file.check_next_record()?;
            return Err(Stop::Missing(next));
        }
        Ok(())
    }

    fn get(&mut self, sequence: u64) -> Result<(u64, FileHeader), Stop> {
        // Files are used in any order, so a search can pass one just before its use.
        if !self.found.contains_key(&sequence) {
            self.find_newest()?;
        }
        self.found.get(&sequence).copied().ok_or(Stop::Missing(sequence))
    }

    /// `None` if the file is unused or removed, or if its header is being written.
    fn header(&self, number: u64) -> Result<Option<FileHeader>, BackupError> {
        let path = path(&self.dirs[0], number);
        match open(&path).and_then(|file| read_header(file.as_ref())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound || keep_mark(&path).exists() => Ok(None),
            header => Ok(header.map_err(failed(&path))?.ok()),
        }
    }
}

/// Opens a file of the log past the page cache, like the broker, which never fills the cache with its writes.
fn open(path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    RealDisk::new(true).open(path, Access::Read, FileKind::Durable)
}
