//! Reads the intact parts of a damaged write-ahead log.
//!
//! Every intact batch counts, wherever it is: after damage, and in files that a start no longer needs. A log
//! never gets another batch at the same offset, so an old copy is as good as a new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    path::Path,
    sync::Arc,
};

use ottla_records::{BatchHeader, LogId, Offset, ProducerId, TimestampMs, TimestampType};
use ottla_storage::{Access, Disk, FileKind, Producers};
use ottla_storage_files::{
    checkpoint::Checkpoint,
    sealed::{Directory, SealedBatch, directory_number, directory_path},
    segment::SegmentEnd,
    wal::{Entry, read_durable_end, salvage_records},
};

use super::{
    error::{RepairError, failed},
    wal_batches::{WalBatch, WalBatches},
    wal_files::{self, FoundFile},
};

/// No ring has more files. So more are sealed ones, even if the checkpoint and all directories are lost.
const RING_FILES_MAX: usize = 132;

/// The intact entries of one log in the write-ahead log.
#[derive(Debug)]
pub(super) struct LogRecords {
    pub(super) batches: WalBatches,
    /// The places of the batches that are damaged in an intact record.
    pub(super) damaged: Vec<WalBatch>,
    /// How many intact batches are in files that a start needs. Other files may still contain deleted logs.
    pub(super) needed: usize,
    /// The log start, if it moved.
    pub(super) log_start: Offset,
    /// The offset after the last record that was written, intact or not.
    pub(super) end: Offset,
    /// The number of the last WAL record with a batch of the log.
    pub(super) last_lsn: u64,
    /// The end of the last batch that has bypassed the WAL, and the offset after it.
    pub(super) bypassed: Option<(SegmentEnd, Offset)>,
}

impl LogRecords {
    /// For a log without entries in the write-ahead log.
    pub(super) fn none() -> Self {
        Self {
            batches: WalBatches::default(),
            damaged: Vec::new(),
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
    pub(super) logs: BTreeMap<LogId, LogRecords>,
    /// The last record, if it is incomplete and not known to be durable. A start takes it for one that was never acknowledged. But it may also
    /// be damaged.
    pub(super) torn: BTreeMap<LogId, LogRecords>,
    /// The producers of the checkpoint, brought up to date.
    pub(super) producers: Producers,
    /// The number of a WAL record, if others before it are missing without a trace of their content. A log without a
    /// later record may have lost its last batches.
    pub(super) gap: Option<u64>,
    /// The markers that are the last transactional batches of their producers, in the files that a start needs.
    pub(super) last_markers: BTreeMap<ProducerId, WalBatch>,
    /// The largest leader epoch.
    pub(super) epoch: i32,
    pub(super) files: OldFiles,
    /// Whether a directory that the checkpoint names is missing or damaged.
    pub(super) lacks_directory: bool,
}

/// The files of the damaged write-ahead log.
#[derive(Debug, Default)]
pub(super) struct OldFiles {
    pub(super) all: Arc<[FoundFile]>,
    /// The indexes of the files with damage, or with a record that does not count.
    pub(super) damaged: BTreeSet<usize>,
    /// The highest number of any record.
    pub(super) last_lsn: u64,
    /// Whether the repair leaves the batches in their files, and seals these.
    pub(super) are_kept: bool,
}

/// A record with an intact header.
struct FoundRecord {
    /// The index of its file, and its position there.
    file: usize,
    at: u32,
    lsn: u64,
    is_torn: bool,
}

/// Reads all files. Producers that wrote count as active at `now`, as after a start.
pub(super) fn read(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    checkpoint: &Checkpoint,
    max_producers: usize,
    now: TimestampMs,
) -> Result<SavedWal, RepairError> {
    let Some(names) = wal_files::names(disk.as_ref(), dir)? else {
        return Ok(SavedWal::new(checkpoint, max_producers, Some(u64::MAX)));
    };
    let files = wal_files::list(disk, dir, &names, &checkpoint.sealed)?;
    let listed = BTreeSet::from_iter(checkpoint.sealed.iter().map(|file| file.directory));
    let directories = BTreeSet::from_iter(
        names.iter().filter_map(|name| directory_number(name)).chain(listed.iter().copied()),
    );
    let is_needed = |file: &FoundFile| file.header.sequence >= checkpoint.replay_from;
    let first = files.iter().find(|file| is_needed(file)).map(|file| file.header);
    let gap = match (checkpoint.replay_from, first) {
        (0, None) => None,
        // Without a checkpoint, nobody knows whether the first files were still needed.
        (0, Some(first)) => (first.sequence != 1).then_some(0),
        (_, None) => Some(u64::MAX),
        (from, Some(first)) => (first.sequence != from).then_some(first.first_lsn),
    };
    let mut saved = SavedWal::new(checkpoint, max_producers, gap);
    saved.files.all = files.clone();
    saved.files.are_kept = !directories.is_empty() || files.len() > RING_FILES_MAX;
    let durable_end = read_durable_end(disk.as_ref(), dir)?;
    let last = last_record(&files)?.filter(|last| *last >= durable_end);
    let mut expected = first.map(|first| first.first_lsn);
    for (index, file) in files.iter().enumerate() {
        // The files that an earlier repair has sealed begin with 0.
        let next_file = files.get(index + 1).map(|next| next.header).filter(|next| next.first_lsn > 0);
        let mut records = Vec::new();
        salvage_records(&file.read()?, &file.header, |at, record, entries| {
            records.push((at, record.lsn, entries))
        });
        let mut is_intact = file.has_intact_header;
        let found = records.len();
        // The write was interrupted, and the next file began with another record of this number.
        records.retain(|(_, lsn, _)| next_file.is_none_or(|next| *lsn < next.first_lsn));
        // The file after a sealed one may be gone. Then only the directory tells an interrupted write from damage.
        if !directories.is_empty()
            && (!is_needed(file) || checkpoint.replay_from == 0 && index + 1 < files.len())
            && next_file.is_none_or(|next| next.sequence - file.header.sequence > 1)
        {
            records.pop_if(|(_, lsn, entries)| *lsn > 0 && !is_whole(entries));
        }
        is_intact &= records.len() == found;
        for (count, (at, lsn, entries)) in (0..).zip(records) {
            is_intact &= is_whole(&entries) && lsn.checked_sub(count) == Some(file.header.first_lsn);
            saved.files.last_lsn = saved.files.last_lsn.max(lsn);
            if is_needed(file) {
                if expected.is_some_and(|expected| expected != lsn) {
                    saved.gap = saved.gap.max(Some(lsn));
                }
                expected = Some(lsn + 1);
            }
            let is_torn = Some(lsn) == last && is_needed(file) && !is_whole(&entries);
            let record = FoundRecord { file: index, at: at as u32, lsn, is_torn };
            for (entry, batch) in entries {
                saved.add(&record, &entry, batch, checkpoint, now);
            }
        }
        saved.files.damaged.extend((!is_intact).then_some(index));
    }
    if expected.unwrap_or(1) < durable_end {
        saved.gap = Some(u64::MAX);
    }
    for number in directories {
        let path = directory_path(dir, number);
        match disk.open(&path, Access::Read, FileKind::Cached).and_then(|file| {
            Directory { file, number }
                .entries()
                .try_for_each(|entry| saved.add_listed(&entry?, checkpoint, now))
        }) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => {
                saved.lacks_directory |= listed.contains(&number);
            }
            read => read.map_err(failed(&path))?,
        }
    }
    Ok(saved)
}

fn is_whole(entries: &[(Entry, Option<BatchHeader>)]) -> bool {
    entries.iter().all(|(entry, batch)| matches!(entry, Entry::LogStart { .. }) || batch.is_some())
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
            logs: BTreeMap::new(),
            torn: BTreeMap::new(),
            producers,
            gap,
            last_markers: BTreeMap::new(),
            epoch: 0,
            files: OldFiles::default(),
            lacks_directory: false,
        }
    }

    fn add(
        &mut self,
        record: &FoundRecord,
        entry: &Entry,
        batch: Option<BatchHeader>,
        checkpoint: &Checkpoint,
        now: TimestampMs,
    ) {
        let file = &self.files.all[record.file];
        if batch.is_none() && !file.is_proven {
            if matches!(entry, Entry::Append(_)) && file.header.sequence >= checkpoint.replay_from {
                self.gap = self.gap.max(Some(record.lsn.saturating_add(1)));
            }
            return;
        }
        let logs = if record.is_torn { &mut self.torn } else { &mut self.logs };
        let log = logs.entry(entry.log()).or_insert_with(LogRecords::none);
        let append = match entry {
            Entry::LogStart { offset, .. } => {
                log.log_start = log.log_start.max(*offset);
                return;
            }
            Entry::Append(append) => append,
        };
        let next = append.base_offset.plus(append.count.into());
        log.end = log.end.max(next);
        log.last_lsn = log.last_lsn.max(record.lsn);
        self.epoch = self.epoch.max(append.epoch.0);
        let place = WalBatch {
            base: append.base_offset,
            next,
            epoch: append.epoch,
            is_transactional: batch.is_some_and(|header| header.is_transactional()),
            files: self.files.all.clone(),
            file: record.file,
            at: record.at.saturating_add(append.position),
            len: append.len,
        };
        let Some(header) = batch else { return log.damaged.push(place) };
        follow_producer(&mut self.producers, append.log, &header, checkpoint, now);
        let is_needed = checkpoint.replay_from > 0 && file.header.sequence >= checkpoint.replay_from;
        let is_unsorted =
            checkpoint.logs.get(&append.log).is_some_and(|it| it.unsorted.is_some() && next > it.flushed_end);
        log.needed += usize::from(is_needed || is_unsorted);
        if header.is_transactional() {
            self.last_markers.remove(&header.producer_id);
        }
        if let Some(end) = append.bypassed {
            log.bypassed = Some((end, next));
            return;
        }
        if is_needed && header.is_control() && header.has_producer_id() {
            self.last_markers.insert(header.producer_id, place.clone());
        }
        log.batches.insert(place);
    }

    /// Adds an entry of a directory. It finds a batch whose record header is damaged, as it does for a broker.
    fn add_listed(
        &mut self,
        listed: &SealedBatch,
        checkpoint: &Checkpoint,
        now: TimestampMs,
    ) -> io::Result<()> {
        let &SealedBatch { base, next, epoch, at, len, .. } = listed;
        let log = self.logs.entry(listed.log).or_insert_with(LogRecords::none);
        let files = &self.files.all;
        log.end = log.end.max(next);
        self.epoch = self.epoch.max(epoch.0);
        if !log.batches.has_any(base..next)
            && let Ok(file) = files.binary_search_by_key(&listed.file, |it| it.header.sequence)
        {
            self.files.damaged.insert(file);
            let len = files[file].header.file_len.min(len.into()) as u32;
            let batch =
                WalBatch { base, next, epoch, is_transactional: false, files: files.clone(), file, at, len };
            match batch.read() {
                Ok((header, _)) if header.crc == listed.crc => {
                    follow_producer(&mut self.producers, listed.log, &header, checkpoint, now);
                    log.batches.insert(WalBatch { is_transactional: header.is_transactional(), ..batch });
                }
                Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Notes a batch, unless the producers in the checkpoint account for it.
fn follow_producer(
    producers: &mut Producers,
    log: LogId,
    header: &BatchHeader,
    checkpoint: &Checkpoint,
    now: TimestampMs,
) {
    let state_end = checkpoint.logs.get(&log).map_or(Offset::ZERO, |saved| saved.state_end);
    if header.base_offset >= state_end && header.has_producer_id() {
        let append_time =
            (header.timestamp_type() == TimestampType::AppendTime).then_some(header.max_timestamp);
        producers.replay(log, header, header.base_offset, append_time, now);
    }
}

/// The highest number of any record.
fn last_record(files: &[FoundFile]) -> Result<Option<u64>, RepairError> {
    let mut last = None;
    // Records are numbered in the order of the files. The last files may have none.
    for file in files.iter().rev() {
        salvage_records(&file.read()?, &file.header, |_, record, _| last = last.max(Some(record.lsn)));
        if last.is_some() {
            break;
        }
    }
    Ok(last)
}
