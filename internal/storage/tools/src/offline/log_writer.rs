//! Writes a whole log as segments with their indexes. Batches keep their bytes.

use std::{
    fs::{self, File},
    io::{self, BufWriter, ErrorKind, Write},
    mem,
    path::{Path, PathBuf},
};

use ottla_records::{BatchHeader, LeaderEpoch, Marker, Offset, Outcome, ProducerInstance, TimestampMs};
use ottla_storage::{Access, Disk, FileKind, LogSettings};
use ottla_storage_files::{
    checkpoint::{LogCheckpoint, LogTransactions},
    segment::{ActiveSegment, Part, TxnIndex, add_batch, add_time_entry, file_name},
};
use ottla_storage_local::{RealDisk, formats::Epochs};

use super::{OfflineError, failed};

/// The most bytes and the most offsets of a segment. Its indexes have 31 bits for each.
const SEGMENT_MAX: i64 = i32::MAX as i64;
/// A segment is closed when this many aborted transactions wait in memory for its index.
const ABORTED_MAX: usize = 1 << 18;
/// The write buffer of each file, in bytes.
const BUFFER: usize = 256 << 10;

/// A log that is being written.
#[derive(Debug)]
pub struct LogWriter {
    dir: PathBuf,
    settings: LogSettings,
    pub(super) log: WrittenLog,
    segment: Option<NewSegment>,
    /// Whether the next batch begins a segment.
    must_roll: bool,
}

/// A complete log. It ends with an empty segment.
#[derive(Debug)]
pub struct WrittenLog {
    pub start: Offset,
    /// The offset of the next record.
    pub end: Offset,
    /// The length of all batches.
    pub bytes: u64,
    pub(super) epochs: Epochs,
    transactions: LogTransactions,
}

#[derive(Debug)]
struct NewSegment {
    reached: ActiveSegment,
    /// In the order of [`Part::ALWAYS`].
    files: Vec<BufWriter<File>>,
}

impl LogWriter {
    /// Creates the directory of a log that begins at `start`. `index_interval_bytes` is the topic's setting, if it has one.
    ///
    /// # Errors
    /// If the directory exists, or cannot be created.
    pub fn create(
        dir: PathBuf,
        start: Offset,
        index_interval_bytes: Option<u32>,
    ) -> Result<Self, OfflineError> {
        fs::create_dir(&dir).map_err(failed(&dir))?;
        let mut settings = LogSettings::default();
        settings.index_interval_bytes = index_interval_bytes.unwrap_or(settings.index_interval_bytes);
        let (epochs, transactions) = Default::default();
        let log = WrittenLog { start, end: start, bytes: 0, epochs, transactions };
        Ok(Self { dir, settings, log, segment: None, must_roll: false })
    }

    /// The offset of the next record.
    pub fn end(&self) -> Offset {
        self.log.end
    }

    /// Makes the next batch begin a segment, even an empty one. So a fetch in a gap also gets the records after it: some
    /// consumers fail on a response without any.
    pub fn roll(&mut self) {
        self.must_roll = self.segment.is_some();
    }

    /// Appends an intact batch, unless it lies before the log start.
    ///
    /// # Errors
    /// If it overlaps the previous one, or the disk fails.
    pub fn append(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), OfflineError> {
        self.append_committed(header, batch)?;
        // Kafka's compaction leaves the last batch of a producer, without records.
        if header.record_count > 0 && header.next_offset() > self.log.start {
            self.log.transactions.apply(header, Outcome::of(header, batch));
        }
        Ok(())
    }

    /// Like [`append`](Self::append), for a batch that needs no marker.
    pub(super) fn append_committed(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<(), OfflineError> {
        crate::SEGMENT_BYTES_DONE.add(batch.len() as u64);
        if header.next_offset() <= self.log.start {
            return Ok(());
        }
        self.write(header, batch).map_err(failed(&self.dir))
    }

    /// Covers the offsets before `next` with empty batches. Ottla allows gaps only in segments that it has cleaned itself.
    pub fn fill_to(&mut self, next: Offset) -> Result<(), OfflineError> {
        while self.log.end < next {
            let offsets = (next.0 - self.log.end.0).min(SEGMENT_MAX) as i32;
            let empty = BatchHeader::empty(self.log.end, offsets, self.log.last_epoch());
            self.write(&empty, &empty.to_bytes()).map_err(failed(&self.dir))?;
        }
        Ok(())
    }

    /// The producers whose transactions have no marker yet.
    pub fn open_transactions(&self) -> Vec<ProducerInstance> {
        self.log.transactions.open.iter().map(|open| open.producer).collect()
    }

    /// Appends a marker.
    pub fn end_transaction(&mut self, marker: Marker, now: TimestampMs) -> Result<(), OfflineError> {
        let mut batch = marker.to_batch(now, 0).to_vec();
        let header = BatchHeader::parse(&batch).map_err(io::Error::other).map_err(failed(&self.dir))?;
        // The CRC covers neither field.
        let header = BatchHeader { base_offset: self.log.end, leader_epoch: self.log.last_epoch(), ..header };
        let head = header.to_bytes();
        batch[..head.len()].copy_from_slice(&head);
        self.append(&header, &batch)
    }

    /// Writes the rest of the log. It is durable only after [`sync_trees`](super::sync_trees).
    pub fn finish(mut self) -> Result<WrittenLog, OfflineError> {
        self.close_segment()
            .and_then(|()| NewSegment::create(&self.dir, self.log.end))
            .map_err(failed(&self.dir))?;
        self.log.epochs.start_at(self.log.start);
        Ok(self.log)
    }

    fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        if self.log.bytes > 0 && header.base_offset < self.log.end {
            let what = format!("offset {} would occur twice", header.base_offset);
            return Err(io::Error::new(ErrorKind::InvalidData, what));
        }
        if let Some(NewSegment { reached, .. }) = &self.segment
            && (header.next_offset().0 - reached.base.0).max(reached.len as i64 + batch.len() as i64)
                > SEGMENT_MAX
        {
            self.close_segment()?;
        }
        if mem::take(&mut self.must_roll) || self.log.transactions.unindexed.len() >= ABORTED_MAX {
            self.close_segment()?;
        }
        let segment = match &mut self.segment {
            Some(segment) => segment,
            none => none.insert(NewSegment::create(&self.dir, header.base_offset.min(self.log.end))?),
        };
        let mut offsets = Vec::new();
        let mut times = Vec::new();
        add_batch(&mut segment.reached, &self.settings, &header.into(), &mut offsets, &mut times);
        segment.write([batch, &offsets, &times])?;
        self.log.epochs.note(header.leader_epoch, header.base_offset);
        self.log.end = header.next_offset();
        self.log.bytes += batch.len() as u64;
        Ok(())
    }

    fn close_segment(&mut self) -> io::Result<()> {
        let Some(mut segment) = self.segment.take() else { return Ok(()) };
        let mut times = Vec::new();
        add_time_entry(&mut segment.reached, &mut times);
        segment.write([&[], &[], &times])?;
        segment.files.iter_mut().try_for_each(Write::flush)?;
        let base = segment.reached.base;
        let aborted = mem::take(&mut self.log.transactions.unindexed);
        if !aborted.is_empty() {
            let path = self.dir.join(file_name(base, Part::TxnIndex));
            let file = RealDisk::new(false).open(&path, Access::CreateNew, FileKind::Cached)?;
            self.log.transactions.indexes.push(TxnIndex::empty(base).append(file.as_ref(), &aborted)?);
        }
        Ok(())
    }
}

impl NewSegment {
    fn create(dir: &Path, base: Offset) -> io::Result<Self> {
        let mut files = Vec::new();
        for part in Part::ALWAYS {
            files.push(BufWriter::with_capacity(
                BUFFER,
                crate::private_file().create_new(true).open(dir.join(file_name(base, part)))?,
            ));
        }
        Ok(Self { reached: ActiveSegment::empty(base), files })
    }

    fn write(&mut self, parts: [&[u8]; 3]) -> io::Result<()> {
        self.files.iter_mut().zip(parts).try_for_each(|(file, bytes)| file.write_all(bytes))
    }
}

impl WrittenLog {
    /// The leader epochs, with the offsets at which they begin.
    pub fn epochs(&self) -> &[(LeaderEpoch, Offset)] {
        self.epochs.entries()
    }

    /// The greatest leader epoch, at least 0.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().max(LeaderEpoch(0))
    }

    /// Whether a consumer at `offset` whose last record had this epoch finds no truncation (KIP-320).
    pub fn confirms(&self, epoch: LeaderEpoch, offset: Offset) -> bool {
        self.epochs.end_of(epoch, self.end).is_some_and(|end| offset <= end.end_offset)
    }

    /// It lists no producers: their ids may mean other producers in this data directory.
    pub(super) fn to_checkpoint(&self) -> LogCheckpoint {
        LogCheckpoint {
            unsorted: None,
            log_start: self.start,
            flushed_end: self.end,
            active: Some(ActiveSegment::empty(self.end)),
            epochs: self.epochs().to_vec(),
            state_end: self.end,
            producers: Vec::new(),
            transactions: self.transactions.clone(),
        }
    }
}
