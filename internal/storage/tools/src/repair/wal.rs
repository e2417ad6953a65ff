//! Reads the intact parts of a damaged write-ahead log.
//!
//! Every intact batch counts, wherever it is: after damage, and in files that a start no longer needs. A log
//! never gets another batch at the same offset, so an old copy is as good as a new one.

use std::{
    io::{self, ErrorKind},
    path::Path,
    sync::Arc,
};

use ottla_lean::{LeanSort, SortedMap};
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, ProducerId, TimestampMs, TimestampType};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind, Producers};
use ottla_storage_local::{
    WalError,
    formats::{
        checkpoint::Checkpoint,
        segment::SegmentEnd,
        wal::{
            Entry, FileHeader, FileHeaderError, LONGEST_FILE, RecordHeader, number_of, read_blocks,
            read_durable_end, read_header, salvage_records,
        },
    },
};

use super::error::{RepairError, failed};

/// An intact batch in the write-ahead log.
#[derive(Clone, Debug)]
pub(super) struct WalBatch {
    pub(super) next: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) is_transactional: bool,
    file: Arc<dyn DiskFile>,
    at: u64,
    len: u32,
}

impl WalBatch {
    /// The bytes of the batch. They are checked again, because the disk may be failing.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len as usize];
        let read = self.file.read_at(&mut bytes, self.at)?;
        if BatchHeader::parse(&bytes[..read]).is_ok_and(|header| header.crc_matches(&bytes)) {
            return Ok(bytes);
        }
        let what = "a batch of the write-ahead log was intact before, and now reads as damaged";
        Err(io::Error::new(ErrorKind::InvalidData, what))
    }
}

/// The intact entries of one log in the write-ahead log.
#[derive(Debug)]
pub(super) struct LogRecords {
    /// The intact batches by base offset.
    pub(super) batches: SortedMap<Offset, WalBatch>,
    /// How many of them are in files that a start needs. Other files may still contain deleted logs.
    pub(super) needed: usize,
    /// The log start, if it moved.
    pub(super) log_start: Offset,
    /// The offset after the last record that was written, intact or not.
    pub(super) end: Offset,
    /// The number of the last WAL record about the log.
    pub(super) last_lsn: u64,
    /// The end of the last batch that has bypassed the WAL, and the offset after it.
    pub(super) bypassed: Option<(SegmentEnd, Offset)>,
}

impl LogRecords {
    /// For a log without entries in the write-ahead log.
    pub(super) fn none() -> Self {
        Self {
            batches: SortedMap::new(),
            needed: 0,
            log_start: Offset::ZERO,
            end: Offset::ZERO,
            last_lsn: 0,
            bypassed: None,
        }
    }
}

/// The intact parts of the write-ahead log.
#[derive(Debug)]
pub(super) struct SavedWal {
    pub(super) logs: SortedMap<LogId, LogRecords>,
    /// The last record, if it is incomplete and not known to be durable. A start takes it for one that was never acknowledged. But it may also
    /// be damaged.
    pub(super) torn: SortedMap<LogId, LogRecords>,
    /// The producers of the checkpoint, brought up to date.
    pub(super) producers: Producers,
    /// The number of a WAL record, if others before it are missing without a trace of their content. A log without a
    /// later record may have lost its last batches.
    pub(super) gap: Option<u64>,
    /// The markers that are the last transactional batches of their producers, in the files that a start needs.
    pub(super) last_markers: SortedMap<ProducerId, WalBatch>,
    /// The largest leader epoch.
    pub(super) epoch: i32,
}

/// A file with its header, which may come from its first record.
struct WalFile {
    header: FileHeader,
    file: Arc<dyn DiskFile>,
    bytes: u64,
    /// Whether the CRCs of record headers can be trusted. They cannot if the file header comes from the only record.
    is_proven: bool,
}

/// A record with an intact header.
struct FoundRecord<'a> {
    file: &'a WalFile,
    /// Its position in the file.
    at: u64,
    lsn: u64,
    is_torn: bool,
}

/// Reads all files. Producers that wrote count as active at `now`, as after a start.
pub(super) fn read(
    disk: &dyn Disk,
    dir: &Path,
    checkpoint: &Checkpoint,
    max_producers: usize,
    now: TimestampMs,
) -> Result<SavedWal, RepairError> {
    let Some(files) = list(disk, dir)? else {
        return Ok(SavedWal::new(checkpoint, max_producers, Some(u64::MAX)));
    };
    let is_needed = |file: &&WalFile| file.header.sequence >= checkpoint.replay_from;
    let first = files.iter().find(is_needed).map(|file| file.header);
    let gap = match (checkpoint.replay_from, first) {
        (0, None) => None,
        // Without a checkpoint, nobody knows whether the first files were still needed.
        (0, Some(first)) => (first.sequence != 1).then_some(0),
        (_, None) => Some(u64::MAX),
        (from, Some(first)) => (first.sequence != from).then_some(first.first_lsn),
    };
    let mut saved = SavedWal::new(checkpoint, max_producers, gap);
    let durable_end = read_durable_end(disk, dir)?;
    let last = last_record(&files, dir)?.filter(|last| *last >= durable_end);
    let mut expected = first.map(|first| first.first_lsn);
    for (index, file) in files.iter().enumerate() {
        let next_file = files.get(index + 1).map(|next| next.header.first_lsn);
        let bytes = read_blocks(file.file.as_ref(), file.bytes).map_err(failed(dir))?;
        salvage_records(&bytes, &file.header, |at, record, entries| {
            // The write was interrupted, and the next file began with another record of this number.
            if next_file.is_some_and(|next| record.lsn >= next) {
                return;
            }
            let is_whole = entries
                .iter()
                .all(|(entry, batch)| matches!(entry, Entry::LogStart { .. }) || batch.is_some());
            let is_torn = Some(record.lsn) == last && !is_whole;
            if file.header.sequence >= checkpoint.replay_from {
                if expected.is_some_and(|expected| expected != record.lsn) {
                    saved.gap = saved.gap.max(Some(record.lsn));
                }
                expected = Some(record.lsn + 1);
            }
            let record = FoundRecord { file, at: at as u64, lsn: record.lsn, is_torn };
            for (entry, batch) in entries {
                saved.add(&record, &entry, batch, checkpoint, now);
            }
        });
    }
    if expected.unwrap_or(1) < durable_end {
        saved.gap = Some(u64::MAX);
    }
    Ok(saved)
}

impl SavedWal {
    fn new(checkpoint: &Checkpoint, max_producers: usize, gap: Option<u64>) -> Self {
        let entries = checkpoint
            .logs
            .iter()
            .flat_map(|(id, log)| log.producers.iter().map(|entry| (*id, entry.clone())));
        let pinned = checkpoint
            .logs
            .iter()
            .flat_map(|(id, log)| log.transactions.open.iter().map(|open| (*id, open.producer.id)));
        let producers = Producers::from_entries(entries, pinned, max_producers);
        Self {
            logs: SortedMap::new(),
            torn: SortedMap::new(),
            producers,
            gap,
            last_markers: SortedMap::new(),
            epoch: 0,
        }
    }

    fn add(
        &mut self,
        record: &FoundRecord<'_>,
        entry: &Entry,
        batch: Option<BatchHeader>,
        checkpoint: &Checkpoint,
        now: TimestampMs,
    ) {
        if batch.is_none() && !record.file.is_proven {
            return;
        }
        let logs = if record.is_torn { &mut self.torn } else { &mut self.logs };
        let log = logs.entry(entry.log()).or_insert_with(LogRecords::none);
        log.last_lsn = log.last_lsn.max(record.lsn);
        let append = match entry {
            Entry::LogStart { offset, .. } => {
                log.log_start = log.log_start.max(*offset);
                return;
            }
            Entry::Append(append) => append,
        };
        let next = append.base_offset.plus(append.count.into());
        log.end = log.end.max(next);
        self.epoch = self.epoch.max(append.epoch.0);
        let Some(header) = batch else { return };
        let state_end = checkpoint.logs.get(&append.log).map_or(Offset::ZERO, |saved| saved.state_end);
        if append.base_offset >= state_end && header.has_producer_id() {
            let append_time =
                (header.timestamp_type() == TimestampType::AppendTime).then_some(header.max_timestamp);
            self.producers.replay(append.log, &header, append.base_offset, append_time, now);
        }
        let is_needed = checkpoint.replay_from > 0 && record.file.header.sequence >= checkpoint.replay_from;
        log.needed += usize::from(is_needed);
        if header.is_transactional() {
            self.last_markers.remove(&header.producer_id);
        }
        if let Some(end) = append.bypassed {
            log.bypassed = Some((end, next));
            return;
        }
        let batch = WalBatch {
            next,
            epoch: append.epoch,
            is_transactional: header.is_transactional(),
            file: record.file.file.clone(),
            at: record.at + u64::from(append.position),
            len: append.len,
        };
        if is_needed && header.is_control() {
            self.last_markers.insert(header.producer_id, batch.clone());
        }
        log.batches.insert(append.base_offset, batch);
    }
}

/// The files in the order of their use. `None` if the directory is missing.
fn list(disk: &dyn Disk, dir: &Path) -> Result<Option<Vec<WalFile>>, RepairError> {
    let names = match disk.list(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        names => names.map_err(failed(dir))?,
    };
    let mut files = Vec::new();
    for name in names.iter().filter(|name| number_of(name).is_some()) {
        let path = dir.join(name);
        let file = disk.open(&path, Access::Read, FileKind::Durable).map_err(failed(&path))?;
        let len = file.len().map_err(failed(&path))?.min(LONGEST_FILE);
        match read_header(file.as_ref()).map_err(failed(&path))? {
            Ok(header) if !is_outdated(&header, file.as_ref()).map_err(failed(&path))? => {
                files.push(WalFile { header, file, bytes: header.file_len.min(len), is_proven: true });
            }
            Err(FileHeaderError::Newer(version)) => return Err(WalError::Newer { path, version }.into()),
            // A header of zeros may be a lost block.
            Ok(_) | Err(FileHeaderError::Unused | FileHeaderError::Damaged) => {
                let bytes = read_blocks(file.as_ref(), len).map_err(failed(&path))?;
                let header = bytes.get(BLOCK..).and_then(|it| FileHeader::from_first_record(it, len));
                let Some(header) = header else { continue };
                let mut records = 0;
                salvage_records(&bytes, &header, |_, _, _| records += 1);
                files.push(WalFile { header, file, bytes: len, is_proven: records > 1 });
            }
        }
    }
    files.lean_sort_by_key(|file| file.header.sequence);
    Ok(Some(files))
}

/// Whether the header is that of an earlier use of the file, because the disk has lost a write. The first record then has both a
/// higher sequence and a higher number, which no flipped bit explains.
fn is_outdated(header: &FileHeader, file: &dyn DiskFile) -> io::Result<bool> {
    let bytes = read_blocks(file, 2 * BLOCK as u64)?;
    let first = bytes.get(BLOCK..).and_then(RecordHeader::peek);
    Ok(first.is_some_and(|first| first.file_sequence > header.sequence && first.lsn > header.first_lsn))
}

/// The highest number of any record.
fn last_record(files: &[WalFile], dir: &Path) -> Result<Option<u64>, RepairError> {
    let mut last = None;
    // Records are numbered in the order of the files. The last files may have none.
    for file in files.iter().rev() {
        let bytes = read_blocks(file.file.as_ref(), file.bytes).map_err(failed(dir))?;
        salvage_records(&bytes, &file.header, |_, record, _| last = last.max(Some(record.lsn)));
        if last.is_some() {
            break;
        }
    }
    Ok(last)
}
