//! Leaves the batches that are in no segment in their files, and seals these. A copy would need their disk space again, and a start
//! would have to replay it.
//!
//! Readers expect the batches of a log in the order of the files. So the batches that cover lost offsets go into a file between their
//! neighbours, and preferably into a damaged or missing one. Only these files are written again, with their old sequences.

use std::{io, iter::Peekable, path::Path};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::{
    sealed::{Directory, SealedBatch, SealedFile, Unsorted, directory_path},
    wal,
};
use ottla_storage_local::formats::{Epochs, NewWal};

use super::{
    empty_batch::cover,
    error::{RepairError, failed},
    log::{LogPlan, LostRange},
    wal::OldFiles,
    wal_batches::WalBatch,
    wal_files::FoundFile,
};

/// The most files of a directory. Its entries are sorted in memory.
const DIRECTORY_FILES: u64 = 8;

/// The part of a log that is sealed so far. The rest belongs into the new write-ahead log.
pub(super) struct SealedLog<'a> {
    pub(super) log: &'a LogPlan,
    pub(super) unsorted: Option<Unsorted>,
    /// No start sees these batches, so the checkpoint needs their epochs.
    pub(super) epochs: Epochs,
    pub(super) end: Offset,
    last_epoch: Option<LeaderEpoch>,
    rest: Peekable<Box<dyn Iterator<Item = WalBatch> + 'a>>,
}

/// Writes the directories and the replaced files into `dir`, and returns all sealed files.
pub(super) fn seal(
    disk: &dyn Disk,
    dir: &Path,
    old: &OldFiles,
    logs: &mut [SealedLog<'_>],
    wal: &mut NewWal,
    now: TimestampMs,
) -> Result<Vec<SealedFile>, RepairError> {
    let mut sealer = Sealer { disk, dir, wal, files: Vec::new(), entries: Vec::new() };
    let mut previous = 0;
    for (index, file) in old.all.iter().enumerate() {
        // Only damage gives a sequence that has no successor, or one that is taken.
        let sequence = file.header.sequence;
        if sequence == u64::MAX || sequence <= sealer.files.last().map_or(0, |last| last.sequence) {
            continue;
        }
        let is_damaged = old.damaged.contains(&index);
        if previous + 1 < sequence && !is_damaged {
            let mut missing = FileContent::new(sequence - 1, true, now);
            logs.iter_mut().try_for_each(|log| log.cover_lost(index, &mut missing)).map_err(failed(dir))?;
            sealer.add(&missing, file).map_err(failed(dir))?;
        }
        previous = sequence;
        let mut content = FileContent::new(sequence, is_damaged, now);
        let bytes = file.read()?;
        logs.iter_mut()
            .try_for_each(|log| log.take(index, &bytes, &mut content))
            .map_err(failed(&file.path))?;
        sealer.add(&content, file).map_err(failed(dir))?;
    }
    sealer.write_directory().map_err(failed(dir))?;
    if let Some(last) = sealer.files.last() {
        sealer.wal.begin_after(last.sequence, old.last_lsn).map_err(failed(dir))?;
    }
    Ok(sealer.files)
}

/// The batches that the logs need in one file.
struct FileContent {
    sequence: u64,
    /// Whether the file must be written. Otherwise `positions` has an entry for each batch.
    is_new: bool,
    batches: Vec<(LogId, BatchHeader, Bytes)>,
    positions: Vec<u32>,
    /// The time of records without a timestamp.
    time: TimestampMs,
}

impl FileContent {
    fn new(sequence: u64, is_new: bool, time: TimestampMs) -> Self {
        Self { sequence, is_new, batches: Vec::new(), positions: Vec::new(), time }
    }
}

impl<'a> SealedLog<'a> {
    pub(super) fn new(log: &'a LogPlan) -> Self {
        let rest: Box<dyn Iterator<Item = WalBatch>> = Box::new(log.batches.within(log.flushed_end..log.end));
        Self {
            log,
            unsorted: None,
            epochs: log.epochs.clone(),
            end: log.flushed_end,
            last_epoch: None,
            rest: rest.peekable(),
        }
    }

    /// Adds the log's batches in the old file with this index and these bytes.
    fn take(&mut self, file: usize, bytes: &Bytes, content: &mut FileContent) -> io::Result<()> {
        loop {
            self.cover_lost(file, content)?;
            let Some(batch) = self.rest.next_if(|it| it.file == file) else { return Ok(()) };
            let (header, bytes) = if content.is_new {
                batch.read().map(|(header, bytes)| (header, bytes.into()))?
            } else {
                let part =
                    bytes.get(batch.at as usize..batch.at as usize + batch.len as usize).unwrap_or_default();
                (batch.check(part)?, bytes.slice_ref(part))
            };
            content.positions.push(batch.at);
            self.add(header, bytes, content);
        }
    }

    /// Covers the offsets before the next batch, if that batch is in this file, or if the file is written anyway.
    fn cover_lost(&mut self, file: usize, content: &mut FileContent) -> io::Result<()> {
        let is_due = |next: &&WalBatch| self.end < next.base && (content.is_new || next.file == file);
        let Some(next) = self.rest.peek().filter(is_due) else { return Ok(()) };
        let lost = LostRange { from: self.end, next: next.base };
        let epoch = self.last_epoch.unwrap_or(next.epoch);
        content.is_new = true;
        cover(self.log, lost, epoch, &mut |batch| {
            self.add(
                BatchHeader::parse(batch).map_err(io::Error::other)?,
                Bytes::copy_from_slice(batch),
                content,
            );
            Ok(())
        })
    }

    fn add(&mut self, header: BatchHeader, bytes: Bytes, content: &mut FileContent) {
        let lacks_time = header.max_timestamp == TimestampMs::NONE && header.record_count > 0;
        let time = if lacks_time { content.time } else { header.max_timestamp };
        self.end = header.next_offset();
        self.last_epoch = Some(header.leader_epoch);
        self.epochs.note(header.leader_epoch, header.base_offset);
        self.unsorted =
            Some(Unsorted::with_batch(self.unsorted, self.end, bytes.len() as u64, content.sequence, time));
        content.batches.push((self.log.id, header, bytes));
    }
}

/// Writes sealed files and their directories.
struct Sealer<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    wal: &'a mut NewWal,
    files: Vec<SealedFile>,
    /// The entries for the directory of the last file.
    entries: Vec<SealedBatch>,
}

impl Sealer<'_> {
    /// Writes a file, or keeps the old one.
    fn add(&mut self, content: &FileContent, old: &FoundFile) -> io::Result<()> {
        if content.batches.is_empty() {
            return Ok(());
        }
        let sequence = content.sequence;
        let directory = match self.files.last() {
            Some(last) if sequence - last.directory < DIRECTORY_FILES => last.directory,
            _ => self.write_directory().map(|()| sequence)?,
        };
        let (file, mut end) = if content.is_new {
            self.wal.write_sealed(sequence, directory, &content.batches)?
        } else {
            // A killed broker may not have synced the file. The swap replaces the empty one by it.
            self.disk.open(&old.path, Access::Write, FileKind::Cached)?.sync()?;
            self.disk.open(&wal::path(self.dir, old.number), Access::CreateNew, FileKind::Cached)?;
            (SealedFile { sequence, number: old.number, len: old.header.file_len, directory }, 0)
        };
        for (index, (log, header, bytes)) in content.batches.iter().enumerate() {
            self.entries.push(SealedBatch {
                log: *log,
                base: header.base_offset,
                next: header.next_offset(),
                epoch: header.leader_epoch,
                max_timestamp: header.max_timestamp,
                file: sequence,
                at: if content.is_new { end } else { content.positions[index] },
                len: bytes.len() as u32,
                crc: header.crc,
            });
            end += bytes.len() as u32;
        }
        self.files.push(file);
        Ok(())
    }

    fn write_directory(&mut self) -> io::Result<()> {
        let Some(number) = self.files.last().map(|last| last.directory) else { return Ok(()) };
        let file = self.disk.open(&directory_path(self.dir, number), Access::CreateNew, FileKind::Cached)?;
        self.entries.sort_by_key(|batch| (batch.log, batch.base));
        Directory { file, number }.write(&mut self.entries.drain(..))
    }
}
