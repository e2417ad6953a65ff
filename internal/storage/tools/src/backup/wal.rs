//! Copies the write-ahead log up to an end that fits a snapshot of the state database.
//!
//! The end is read after the snapshot began, so the log has everything that the database refers to. But the log must
//! not be ahead in transactions. A later marker would lack its decision and its offsets. The first batch of a later
//! transaction would get the decision of the previous one, if both have the same epoch. So the snapshot is taken between
//! two reads of the end, and is taken again until no transaction began or ended in between.
//!
//! A broker under full load may write faster than its files can be copied. So a copy that is far behind finds its end first, and
//! then fills in the files before it.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, Write},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{BatchHeader, LogId, ProducerId};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use ottla_storage_local::{
    RealDisk,
    formats::{
        checkpoint::{Checkpoint, LogCheckpoint},
        wal::{
            AppendEntry, Entry, FileHeader, LONGEST_FILE, RecordHeader, find_later, number_of, path,
            read_aligned, read_blocks, read_header, read_record,
        },
        watermark::WAL_MARK,
    },
};

use super::{
    Backup, BackupError,
    error::{Finding, failed},
    names,
};

/// How many snapshots one attempt may discard because of transactions.
const SNAPSHOTS: u32 = 5000;
/// How many files the broker may begin meanwhile. A start from the copy replays all of them.
const CHASED_FILES_MAX: u64 = 128;
/// A copy that is more files behind skips to the newest one.
const LAG_FILES_MAX: u64 = 4;
/// The most bytes to read at a time, unless a record is longer.
const STEP: usize = 4 << 20;

/// The summary of the copied records.
pub(super) struct CopiedWal {
    /// The checkpoint, with the log starts and the lengths of segments that the records set.
    pub(super) checkpoint: Checkpoint,
    /// The logs that the records name.
    pub(super) logs: HashSet<LogId>,
    /// The number after that of the last record; 0 if there is no file.
    pub(super) end: u64,
    /// The producers that have written a transactional batch since their last marker.
    writing: HashSet<ProducerId>,
    /// How many batches began or ended a transaction.
    boundaries: u64,
}

impl Backup<'_> {
    /// Copies the files that follow the checkpoint. The copy fits the state database at the last call of `snapshot`.
    /// `None` if the broker reused a file too early, or if no snapshot fitted.
    pub(super) fn copy_wal(
        &mut self,
        checkpoint: Checkpoint,
        mut snapshot: impl FnMut() -> Result<(), BackupError>,
    ) -> Result<Option<CopiedWal>, BackupError> {
        self.keep_only_sealed(&checkpoint.sealed)?;
        let mark = self.read_mark(WAL_MARK)?;
        let (replay_from, has_crashed) = (checkpoint.replay_from, !checkpoint.clean && !self.is_in_use);
        let mut files = LiveFiles::new([self.data, self.target].map(|root| root.join("wal")), &checkpoint);
        let mut wal =
            CopiedWal { checkpoint, logs: HashSet::new(), end: 0, writing: HashSet::new(), boundaries: 0 };
        snapshot()?;
        // A broker that has never written a record has no file.
        if files.find_newest()? == 0 && replay_from == 0 && mark <= 1 {
            return Ok(Some(wal));
        }
        let finding = match wal.copy(&mut files, &mut snapshot, has_crashed) {
            Ok(last) if last.lsn >= mark => return Ok(Some(CopiedWal { end: last.lsn, ..wal })),
            Ok(FileCopy { from, at, lsn, .. }) => {
                Finding::new(&from, Some(at), &format!("record {lsn} was durable, but is damaged or missing"))
            }
            Err(Stop::Missing(sequence)) => {
                let what = format!("the file with sequence {sequence} is missing or its header is damaged");
                Finding::new(&self.data.join("wal"), None, &what)
            }
            Err(Stop::TooBusy) => return Ok(None),
            Err(Stop::Failed(error)) => return Err(error),
        };
        self.suspect(finding, replay_from)
    }
}

/// Why an attempt ends.
enum Stop {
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

impl CopiedWal {
    /// Copies all files, and returns the last one.
    fn copy(
        &mut self,
        files: &mut LiveFiles,
        snapshot: &mut dyn FnMut() -> Result<(), BackupError>,
        has_crashed: bool,
    ) -> Result<FileCopy, Stop> {
        let (mut file, mut skipped) = (files.begin(files.first)?, Vec::new());
        let limit = files.newest().saturating_add(CHASED_FILES_MAX);
        for discarded in 0.. {
            if discarded == SNAPSHOTS || files.newest() > limit {
                return Err(Stop::TooBusy);
            }
            let newest = files.newest();
            if newest - file.header.sequence > LAG_FILES_MAX {
                skipped.push((mem::replace(&mut file, files.begin(newest)?), newest));
                // The skipped files may have the markers of these producers.
                self.writing.clear();
            }
            self.copy_through(files, &mut file, newest)?;
            let before = self.boundaries;
            snapshot()?;
            file.follow(self)?;
            if self.boundaries != before {
                continue;
            }
            // If the file has got another record, it was still the last one after the snapshot.
            if files.find_newest()? > file.header.sequence && !file.has_next_record()? {
                self.copy_through(files, &mut file, files.newest())?;
            }
            if self.boundaries == before {
                break;
            }
            files.find_newest()?;
        }
        if files.is_any_reused()? || !file.is_unchanged()? {
            return Err(Stop::TooBusy);
        }
        for (mut earlier, end) in skipped {
            self.copy_through(files, &mut earlier, end - 1)?;
            files.check_continued(&earlier)?;
        }
        // A power cut leaves gaps in a buffered file, and a start ends at the first one too.
        if !(file.header.is_buffered && has_crashed) {
            file.check_end()?;
        }
        Ok(file)
    }

    /// Goes on to the present end of the file with the sequence `last`.
    fn copy_through(&mut self, files: &mut LiveFiles, file: &mut FileCopy, last: u64) -> Result<(), Stop> {
        file.follow(self)?;
        while file.header.sequence < last {
            files.check_continued(file)?;
            *file = files.begin(file.header.sequence + 1)?;
            file.follow(self)?;
        }
        Ok(())
    }

    fn add(&mut self, entry: &Entry, batch: Option<&BatchHeader>) {
        self.logs.insert(entry.log());
        let log = self.checkpoint.logs.entry(entry.log()).or_insert_with(LogCheckpoint::empty);
        match *entry {
            Entry::LogStart { offset, .. } => log.log_start = log.log_start.max(offset),
            Entry::Append(AppendEntry { bypassed: Some(end), base_offset, count, .. }) => {
                log.extend(end, base_offset.plus(count.into()));
            }
            Entry::Append(_) => {}
        }
        let Some(batch) = batch.filter(|batch| batch.is_transactional()) else { return };
        if batch.is_control() {
            self.writing.remove(&batch.producer_id);
        }
        self.boundaries += u64::from(batch.is_control() || self.writing.insert(batch.producer_id));
    }
}

/// The copy of a file that may still grow.
struct FileCopy {
    from: PathBuf,
    to: PathBuf,
    source: Arc<dyn DiskFile>,
    copy: File,
    header: FileHeader,
    /// The position of the next record.
    at: u64,
    /// The number of the next record.
    lsn: u64,
}

impl FileCopy {
    /// Writes the header. `None` if the broker has removed the file.
    fn begin(from: PathBuf, to: PathBuf, header: FileHeader) -> Result<Option<Self>, BackupError> {
        let source = match open(&from) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed(&from))?,
        };
        let mut copy = File::create_new(&to).map_err(failed(&to))?;
        let mut block = [0; BLOCK];
        header.encode(&mut block);
        copy.write_all(&block).map_err(failed(&to))?;
        Ok(Some(Self { from, to, source, copy, header, at: BLOCK as u64, lsn: header.first_lsn }))
    }

    /// Copies the new complete records. If there are none, this reads a single block.
    fn follow(&mut self, wal: &mut CopiedWal) -> Result<(), BackupError> {
        let mut len = BLOCK;
        loop {
            let bytes = read_aligned(self.source.as_ref(), self.at, len).map_err(failed(&self.from))?;
            let read = bytes.len();
            let mut end = 0;
            while let Some(record) = read_record(&bytes[end..read], &self.header, self.lsn) {
                record.entries.iter().for_each(|(entry, batch)| wal.add(entry, batch.as_ref()));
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
    fn has_next_record(&self) -> Result<bool, BackupError> {
        let read = |len| read_aligned(self.source.as_ref(), self.at, len).map_err(failed(&self.from));
        let Some(next) = RecordHeader::peek(&read(BLOCK)?).filter(|next| next.lsn == self.lsn) else {
            return Ok(false);
        };
        Ok(read_record(&read(self.header.file_len.min(next.len.into()) as usize)?, &self.header, self.lsn)
            .is_some())
    }

    /// Checks that the copy has not ended at a damaged record. Only the last record can be incomplete.
    fn check_end(&self) -> Result<(), BackupError> {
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
    fn is_unchanged(&self) -> Result<bool, BackupError> {
        Ok(read_header(self.source.as_ref()).map_err(failed(&self.from))? == Ok(self.header)
            && self.from.exists())
    }
}

/// The files that follow the checkpoint.
struct LiveFiles {
    /// The original directory, and its copy.
    dirs: [PathBuf; 2],
    /// The sequence of the first file.
    first: u64,
    /// Their numbers and headers, by sequence.
    found: SortedMap<u64, (u64, FileHeader)>,
    /// The numbers of these files and of the sealed ones. A search skips them, so that it is quick even on a saturated disk.
    known: HashSet<u64>,
}

impl LiveFiles {
    fn new(dirs: [PathBuf; 2], checkpoint: &Checkpoint) -> Self {
        let known = checkpoint.sealed.iter().map(|file| file.number).collect();
        Self { dirs, first: checkpoint.replay_from.max(1), found: SortedMap::new(), known }
    }

    /// The highest sequence that was found, or 0.
    fn newest(&self) -> u64 {
        self.found.last_key_value().map_or(0, |(sequence, _)| *sequence)
    }

    /// Searches for new files. It misses a found file that the broker has reused since.
    fn find_newest(&mut self) -> Result<u64, BackupError> {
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

    fn is_any_reused(&self) -> Result<bool, BackupError> {
        for (number, header) in self.found.values() {
            if self.header(*number)?.is_some_and(|now| now != *header) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn begin(&mut self, sequence: u64) -> Result<FileCopy, Stop> {
        let (number, header) = self.get(sequence)?;
        let [from, to] = self.dirs.each_ref().map(|dir| path(dir, number));
        FileCopy::begin(from, to, header)?.ok_or(Stop::Missing(sequence))
    }

    /// Checks that the next file begins where this copy ends.
    fn check_continued(&mut self, file: &FileCopy) -> Result<(), Stop> {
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
            Err(error) if error.kind() == io::ErrorKind::NotFound || path.with_extension("keep").exists() => {
                Ok(None)
            }
            header => Ok(header.map_err(failed(&path))?.ok()),
        }
    }
}

/// Opens a file of the log past the page cache, like the broker, which never fills the cache with its writes.
fn open(path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    RealDisk::new(true).open(path, Access::Read, FileKind::Durable)
}
