//! Writes the write-ahead log of a repaired data directory.

use std::{
    io::{self, IoSlice},
    path::PathBuf,
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, LogId};
use ottla_storage::{BLOCK, Disk, Random};
use ottla_storage_files::{
    disk::AlignedBuffer,
    sealed::SealedFile,
    wal::{AppendEntry, Entry, RecordHeader, WalFile, record_len},
};

use super::{
    ring::{NoSpace, Ring, RingLengths},
    wakeup::Wakeup,
};

/// About how many bytes of batches go into one record.
const RECORD_BYTES: usize = 1 << 20;

/// A write-ahead log that begins anew.
pub struct NewWal {
    ring: Ring,
    /// The file being written, and the position of its next record.
    file: Option<(Arc<WalFile>, u64)>,
    /// The sequences of the first file that a start replays, and of the last file.
    first_sequence: u64,
    sequence: u64,
    lsn: u64,
    /// The next record. The positions do not count its header yet.
    entries: Vec<AppendEntry>,
    data: Vec<u8>,
}

impl NewWal {
    /// Creates files of `file_len` bytes in the existing directory `dir`.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, file_len: u64, random: Arc<dyn Random>) -> Self {
        let lengths = RingLengths { file_len, max_bytes: u64::MAX };
        let ring = Ring::new(disk, dir, random, lengths, Arc::<Wakeup>::default(), (Vec::new(), Vec::new()));
        Self {
            ring,
            file: None,
            first_sequence: 1,
            sequence: 0,
            lsn: 1,
            entries: Vec::new(),
            data: Vec::new(),
        }
    }

    /// Keeps new files from getting this number or a lower one.
    #[must_use]
    pub fn numbered_after(self, number: u64) -> Self {
        Self { ring: self.ring.numbered_after(number), ..self }
    }

    /// Writes a sealed file with a single record, which has the number 0. Returns the file, and the position of the first batch.
    /// [`begin_after`](Self::begin_after) must follow the last such file.
    pub fn write_sealed(
        &mut self,
        sequence: u64,
        directory: u64,
        batches: &[(LogId, BatchHeader, Bytes)],
    ) -> io::Result<(SealedFile, u32)> {
        self.file = None;
        self.sequence = sequence.saturating_sub(1);
        self.lsn = 0;
        batches.iter().for_each(|(log, header, batch)| self.add(*log, header, batch));
        self.write_record()?;
        self.ring.remove_sealed(|_| true);
        let (file, _) = self.file.take().ok_or(io::ErrorKind::InvalidInput)?;
        let sealed = SealedFile { sequence, number: file.number, len: file.header.file_len, directory };
        Ok((sealed, (BLOCK + RecordHeader::padded_len(batches.len())) as u32))
    }

    /// Begins the file that follows the sealed ones. A start needs it even if it gets no record.
    pub fn begin_after(&mut self, sequence: u64, lsn: u64) -> io::Result<()> {
        self.first_sequence = sequence + 1;
        self.sequence = sequence;
        self.lsn = lsn + 1;
        self.file = Some(self.space_for(0)?);
        Ok(())
    }

    /// Adds a batch of a log.
    pub fn append(&mut self, log: LogId, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        if !self.data.is_empty() && self.data.len() + batch.len() > RECORD_BYTES {
            self.write_record()?;
        }
        self.add(log, header, batch);
        Ok(())
    }

    fn add(&mut self, log: LogId, header: &BatchHeader, batch: &[u8]) {
        self.entries.push(AppendEntry {
            log,
            base_offset: header.base_offset,
            count: (header.last_offset_delta + 1).cast_unsigned(),
            epoch: header.leader_epoch,
            position: self.data.len() as u32,
            len: batch.len() as u32,
            crc: header.crc,
            bypassed: None,
        });
        self.data.extend_from_slice(batch);
    }

    /// Writes the last record. Returns the sequence of the first file to replay, or 0 if there is none.
    pub fn finish(mut self) -> io::Result<u64> {
        self.write_record()?;
        Ok(self.sequence.min(self.first_sequence))
    }

    fn write_record(&mut self) -> io::Result<()> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let head = RecordHeader::padded_len(self.entries.len());
        let len = record_len(self.entries.len(), self.data.len().next_multiple_of(BLOCK));
        let (file, at) = self.space_for(len as u64)?;
        let entries = self
            .entries
            .drain(..)
            .map(|entry| Entry::Append(AppendEntry { position: entry.position + head as u32, ..entry }));
        let entries: Vec<Entry> = entries.collect();
        let header = RecordHeader {
            lsn: self.lsn,
            file_sequence: file.header.sequence,
            len: u32::try_from(len).map_err(io::Error::other)?,
            entries: entries.len() as u32,
        };
        let mut record = AlignedBuffer::new(len);
        let bytes = &mut record[..len];
        header.encode(file.header.salt, entries.iter(), &mut bytes[..head]);
        let end = head + self.data.len();
        bytes[head..end].copy_from_slice(&self.data);
        bytes[end..].fill(0);
        file.file.write_all_at(&[IoSlice::new(bytes)], at)?;
        self.file = Some((file, at + len as u64));
        self.lsn += 1;
        self.data.clear();
        Ok(())
    }

    /// The file and the position for a record of `len` bytes.
    fn space_for(&mut self, len: u64) -> io::Result<(Arc<WalFile>, u64)> {
        if let Some((file, at)) = &self.file
            && at + len <= file.header.file_len
        {
            return Ok((file.clone(), *at));
        }
        // Otherwise the ring would wait for the checkpointer of a running store.
        self.ring.grow(None)?;
        let file = self.ring.activate(len, self.sequence + 1, self.lsn).map_err(|why| match why {
            NoSpace::Failed(error) => error,
            NoSpace::DiskFull | NoSpace::Later => io::ErrorKind::StorageFull.into(),
        })?;
        self.sequence += 1;
        Ok((file, BLOCK as u64))
    }
}
