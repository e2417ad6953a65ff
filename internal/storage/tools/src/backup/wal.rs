//! Copies the write-ahead log up to an end that fits a snapshot of the state database.
//!
//! The end is read after the snapshot began, so the log has everything that the database refers to. But the log must
//! not be ahead in transactions. A later marker would lack its decision and its offsets. The first batch of a later
//! transaction would get the decision of the previous one, if both have the same epoch. So the snapshot is taken between
//! two reads of the end, and is taken again until no transaction began or ended in between.
//!
//! A broker under full load may write faster than its files can be copied. So a copy that is far behind finds its end first, and
//! then fills in the files before it.

use std::{collections::HashSet, mem};

use ottla_records::{BatchHeader, LogId, ProducerId};
use ottla_storage_files::{
    checkpoint::{Checkpoint, LogCheckpoint},
    wal::{AppendEntry, Entry},
    watermark::WAL_MARK,
};

use super::{
    Backup, BackupError,
    error::Finding,
    wal_files::{FileCopy, LiveFiles, Stop},
};

/// How many snapshots one attempt may discard because of transactions.
const SNAPSHOTS: u32 = 5000;
/// How many files the broker may begin meanwhile. A start from the copy replays all of them.
const CHASED_FILES_MAX: u64 = 128;
/// A copy that is more files behind skips to the newest one.
const LAG_FILES_MAX: u64 = 4;

/// The summary of the copied records.
pub(super) struct CopiedWal {
    /// The checkpoint, with the log starts and the lengths of segments that the records set.
    pub(super) checkpoint: Checkpoint,
    /// The logs that the records name.
    pub(super) logs: HashSet<LogId>,
    /// The number after that of the last record; 0 if there is no file.
    pub(super) end: u64,
    /// Whether the last file is buffered.
    pub(super) is_buffered: bool,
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
        let replay_from = checkpoint.replay_from;
        let has_crashed = !checkpoint.clean && !self.is_in_use;
        let mut files = LiveFiles::new([self.data, self.target].map(|root| root.join("wal")), &checkpoint);
        let mut wal = CopiedWal {
            checkpoint,
            logs: HashSet::new(),
            end: 0,
            is_buffered: false,
            writing: HashSet::new(),
            boundaries: 0,
        };
        snapshot()?;
        // A broker that has never written a record has no file.
        if files.find_newest()? == 0 && replay_from == 0 && mark <= 1 {
            return Ok(Some(wal));
        }
        let finding = match wal.copy(&mut files, &mut snapshot, has_crashed) {
            Ok(last) if last.lsn >= mark => {
                return Ok(Some(CopiedWal { end: last.lsn, is_buffered: last.header.is_buffered, ..wal }));
            }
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

impl CopiedWal {
    /// Copies all files, and returns the last one.
    fn copy(
        &mut self,
        files: &mut LiveFiles,
        snapshot: &mut dyn FnMut() -> Result<(), BackupError>,
        has_crashed: bool,
    ) -> Result<FileCopy, Stop> {
        let mut file = files.begin(files.first)?;
        let mut skipped = Vec::new();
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
            self.follow(&mut file)?;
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
        self.follow(file)?;
        while file.header.sequence < last {
            files.check_continued(file)?;
            *file = files.begin(file.header.sequence + 1)?;
            self.follow(file)?;
        }
        Ok(())
    }

    fn follow(&mut self, file: &mut FileCopy) -> Result<(), BackupError> {
        file.follow(&mut |entry, batch| self.add(entry, batch))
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
