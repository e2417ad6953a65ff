//! Extends the logs of a checkpoint by later batches, for a restore from a bucket.
//!
//! The batches become unsorted records, and a new checkpoint covers them. So they need no segment, memory does not grow with their
//! number, and the first start replays nothing. The caller syncs the directory afterwards.

use std::{
    io::{self, ErrorKind, IoSlice},
    mem,
    num::NonZeroUsize,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, Outcome, ProducerInstance, TimestampMs};
use ottla_storage::{Access, BLOCK, Disk, FileKind, Producers, Random};
use ottla_storage_files::{
    checkpoint::{Checkpoint, Checkpoints, LogCheckpoint, decode_frames},
    sealed::{Directory, SealedBatch, SealedFile, Unsorted, directory_path},
    segment::{ActiveSegment, Part},
    wal::{self, AppendEntry, Entry, FileHeader, RecordHeader, VERSION},
};

use super::log::follow_producer;
use crate::{log::Epochs, segment::SegmentFiles, wal::NewWal};

/// A sealed file ends with the batch that reaches this many bytes. Memory holds one file.
const SEALED_BYTES: usize = 4 << 20;
/// The length of the empty file with which the ring begins.
const FIRST_FILE_BYTES: u64 = 64 << 10;

/// The logs of a new data directory. Input that does not fit together fails with `InvalidData`.
pub struct RestoredLogs {
    disk: Arc<dyn Disk>,
    random: Arc<dyn Random>,
    root: PathBuf,
    now: TimestampMs,
    /// Its `replay_from` is the sequence of the next file.
    checkpoint: Checkpoint,
    producers: Producers,
    /// The highest number in the name of a sealed file.
    last_number: u64,
    /// The batches of the next file, with their positions in `bytes`.
    batches: Vec<SealedBatch>,
    bytes: Vec<u8>,
}

impl RestoredLogs {
    /// Begins with the content of a checkpoint file. `root` must have its three directories.
    pub fn new(
        (disk, random): (Arc<dyn Disk>, Arc<dyn Random>),
        root: &Path,
        checkpoint_file: &[u8],
        max_producers: usize,
        now: TimestampMs,
    ) -> io::Result<Self> {
        let mut checkpoint = Checkpoint::default();
        let end = decode_frames(checkpoint_file, Path::new("checkpoint"), |_, frame| checkpoint.apply(frame));
        if end.map_err(|error| invalid(error.to_string()))? < checkpoint_file.len() {
            return Err(invalid("the checkpoint is cut off".into()));
        }
        checkpoint.replay_from = checkpoint.replay_from.max(1);
        let mut entries = Vec::new();
        let mut pinned = Vec::new();
        for (id, log) in checkpoint.logs.iter_mut() {
            entries.extend(mem::take(&mut log.producers).into_iter().map(|producer| (*id, producer)));
            pinned.extend(log.transactions.open.iter().map(|open| (*id, open.producer.id)));
        }
        let producers = Producers::from_entries(entries, pinned, max_producers);
        let last_number = checkpoint.sealed.iter().map(|file| file.number).max().unwrap_or(0);
        let (batches, bytes) = Default::default();
        Ok(Self { disk, random, root: root.into(), now, checkpoint, producers, last_number, batches, bytes })
    }

    pub fn log_start(&self, id: LogId) -> Offset {
        self.checkpoint.logs.get(&id).map_or(Offset::ZERO, |log| log.log_start)
    }

    /// The end of each log.
    pub fn ends(&self) -> impl Iterator<Item = (LogId, Offset)> {
        self.checkpoint.logs.iter().map(|(id, log)| (*id, end_of(log)))
    }

    /// No batch has a later leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        let last = self.checkpoint.logs.values().filter_map(|log| Some(log.epochs.last()?.0));
        last.max().unwrap_or(LeaderEpoch::NONE)
    }

    /// Whether a log has segments with records that are not deleted.
    pub fn has_segments(&self, id: LogId) -> bool {
        self.checkpoint.logs.get(&id).is_some_and(|log| log.active.is_some())
    }

    pub fn raise_log_start(&mut self, id: LogId, offset: Offset) {
        let log = self.checkpoint.logs.entry(id).or_insert_with(LogCheckpoint::empty);
        log.log_start = log.log_start.max(offset);
        log.active.take_if(|_| log.log_start >= log.flushed_end);
    }

    /// Adds whole batches to the end of a log.
    pub fn append(&mut self, id: LogId, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let is_intact = |it: &BatchHeader| bytes.get(..it.length).is_some_and(|all| it.crc_matches(all));
            let header = BatchHeader::parse(bytes).ok().filter(is_intact);
            let header = header.ok_or_else(|| invalid(format!("a batch of log {id} is damaged")))?;
            self.add(id, &header, &bytes[..header.length])?;
            bytes = &bytes[header.length..];
        }
        Ok(())
    }

    /// Adds a batch with a wrong CRC, so that readers get CORRUPT_MESSAGE for these offsets.
    pub fn append_hole(&mut self, id: LogId, offsets: Range<Offset>) -> io::Result<()> {
        let count = i32::try_from(offsets.end.0.saturating_sub(offsets.start.0)).unwrap_or(0).max(0);
        let epoch = self.checkpoint.logs.get(&id).and_then(|log| log.epochs.last());
        let empty = BatchHeader::empty(offsets.start, count, epoch.map_or(LeaderEpoch(0), |it| it.0));
        let header = BatchHeader { crc: !empty.crc, ..empty };
        // It gets a file of its own, because the rebuild of a directory leaves out a damaged last record.
        self.seal()?;
        self.add(id, &header, &header.to_bytes())?;
        self.seal()
    }

    /// Forgets the logs of deleted topics.
    pub fn retain(&mut self, is_live: &dyn Fn(LogId) -> bool) {
        self.checkpoint.logs.retain(|id, _| is_live(*id));
    }

    /// The producers that have an open transaction in a log.
    pub fn open_transactions(&self) -> Vec<ProducerInstance> {
        let logs = self.checkpoint.logs.values();
        logs.flat_map(|log| log.transactions.open.iter().map(|open| open.producer)).collect()
    }

    /// Begins a new segment in each log, so that the earlier ones can stay in the bucket.
    pub fn close_segments(&mut self) -> io::Result<()> {
        let files = SegmentFiles::new(self.disk.clone(), self.root.join("logs"), NonZeroUsize::MIN);
        for (id, log) in self.checkpoint.logs.iter_mut().filter(|(_, log)| log.active.is_some()) {
            files.create(*id, log.flushed_end)?;
            log.active = Some(ActiveSegment::empty(log.flushed_end));
        }
        Ok(())
    }

    /// Whether a broker will append to this file.
    pub fn will_grow(&self, id: LogId, base: Offset, part: Part) -> bool {
        self.checkpoint.logs.get(&id).is_some_and(|log| {
            // A checkpoint can lie between the write of a marker and that of its index entry.
            let lacks_entries = part == Part::TxnIndex
                && log.transactions.unindexed.first().is_some_and(|it| it.last < log.flushed_end)
                && log.transactions.indexes.last().is_some_and(|index| index.base == base);
            lacks_entries || log.active.is_some_and(|active| active.base == base)
        })
    }

    /// Writes the last batches, the first file of the ring, and the checkpoint.
    pub fn finish(mut self) -> io::Result<()> {
        self.seal()?;
        for (id, log) in self.checkpoint.logs.iter_mut() {
            log.state_end = end_of(log).max(log.state_end).max(log.log_start);
            check_end(*id, log, log.state_end)?;
            log.producers = self.producers.entries(*id, None, usize::MAX);
        }
        NewWal::new(self.disk.clone(), self.root.join("wal"), FIRST_FILE_BYTES, self.random)
            .numbered_after(self.last_number)
            .begin_after(self.checkpoint.replay_from - 1, 0)?;
        self.checkpoint.clean = true;
        let checkpoints = Checkpoints::load(self.disk, self.root.join("checkpoint"));
        checkpoints.map_err(io::Error::other)?.write(self.checkpoint.to_increment())
    }

    fn add(&mut self, id: LogId, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        let &BatchHeader { base_offset: base, leader_epoch: epoch, max_timestamp, crc, .. } = header;
        let next = base.0.checked_add(i64::from(header.last_offset_delta) + 1).filter(|next| *next > base.0);
        let next = Offset(next.ok_or_else(|| invalid(format!("a batch of log {id} has invalid offsets")))?);
        let log = self.checkpoint.logs.entry(id).or_insert_with(LogCheckpoint::empty);
        check_end(id, log, base)?;
        let known = (&mut log.transactions, log.state_end);
        follow_producer(id, known, &mut self.producers, header, Outcome::of(header, batch), self.now);
        if log.epochs.last().is_none_or(|last| last.0 < epoch) {
            log.epochs = Epochs::from_entries(log.epochs.drain(..).chain([(epoch, base)])).entries().into();
        }
        let file = self.checkpoint.replay_from;
        let at = self.bytes.len() as u32;
        let len = batch.len() as u32;
        let time = if max_timestamp == TimestampMs::NONE { self.now } else { max_timestamp };
        log.unsorted = Some(Unsorted::with_batch(log.unsorted, next, len.into(), file, time));
        self.batches.push(SealedBatch { log: id, base, next, epoch, max_timestamp, file, at, len, crc });
        self.bytes.extend_from_slice(batch);
        if self.bytes.len() >= SEALED_BYTES { self.seal() } else { Ok(()) }
    }

    /// Writes the waiting batches as a file with a single record, and its directory.
    fn seal(&mut self) -> io::Result<()> {
        if self.batches.is_empty() {
            return Ok(());
        }
        let sequence = self.checkpoint.replay_from;
        let number = self.last_number.saturating_add(1);
        let mut head = vec![0; BLOCK + RecordHeader::padded_len(self.batches.len())];
        self.batches.iter_mut().for_each(|batch| batch.at += head.len() as u32);
        self.bytes.resize(self.bytes.len().next_multiple_of(BLOCK), 0);
        let file_len = (head.len() + self.bytes.len()) as u64;
        let salt = self.random.next_u64();
        FileHeader { version: VERSION, sequence, salt, file_len, ..FileHeader::default() }
            .encode(&mut head[..BLOCK]);
        let entries = Vec::from_iter(self.batches.iter().map(entry_of));
        let len = (file_len - BLOCK as u64) as u32;
        let record = RecordHeader { lsn: 0, file_sequence: sequence, len, entries: entries.len() as u32 };
        record.encode(salt, entries.iter(), &mut head[BLOCK..]);

        let wal = self.root.join("wal");
        let create = |path: PathBuf| self.disk.open(&path, Access::CreateNew, FileKind::Cached);
        self.batches.sort_by_key(|batch| (batch.log, batch.base));
        Directory { file: create(directory_path(&wal, sequence))?, number: sequence }
            .write(&mut self.batches.drain(..))?;
        let file = create(wal::path(&wal, number))?;
        file.write_all_at(&[IoSlice::new(&head), IoSlice::new(&self.bytes)], 0)?;
        file.start_writeback(0, file_len)?;
        self.bytes.clear();
        self.checkpoint.sealed.push(SealedFile { sequence, number, len: file_len, directory: sequence });
        self.checkpoint.replay_from = sequence.saturating_add(1);
        self.last_number = number;
        Ok(())
    }
}

/// The entry for a batch in the first record of its file.
fn entry_of(batch: &SealedBatch) -> Entry {
    let &SealedBatch { log, base, next, epoch, at, len, crc, .. } = batch;
    let count = (next.0 - base.0) as u32;
    let position = at - BLOCK as u32;
    Entry::Append(AppendEntry { log, base_offset: base, count, epoch, position, len, crc, bypassed: None })
}

fn end_of(log: &LogCheckpoint) -> Offset {
    log.unsorted.map_or(log.flushed_end, |unsorted| unsorted.end)
}

fn check_end(id: LogId, log: &LogCheckpoint, offset: Offset) -> io::Result<()> {
    let end = end_of(log);
    if end != offset {
        return Err(invalid(format!("log {id} ends at offset {end}, but continues at {offset}")));
    }
    Ok(())
}

fn invalid(what: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}
