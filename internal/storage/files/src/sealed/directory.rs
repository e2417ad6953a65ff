//! A directory lists the unsorted batches of several sealed files, by log and offset.
//!
//! `docs/internals/formats/wal.md` has the layout. Each page has a CRC, and only the last page is not full.

use std::{
    io::{self, ErrorKind, IoSlice},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::{Buf, BufMut};
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{BLOCK, DiskFile};

use crate::disk::PIECE;

const MAGIC: [u8; 8] = *b"OTTLADIR";
const HEADER_LEN: usize = 16;
const ENTRY_LEN: usize = 48;
const PAGE_ENTRIES: usize = (BLOCK - HEADER_LEN) / ENTRY_LEN;

/// An entry of a directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SealedBatch {
    pub log: LogId,
    pub base: Offset,
    pub next: Offset,
    pub epoch: LeaderEpoch,
    pub max_timestamp: TimestampMs,
    /// The sequence of its file.
    pub file: u64,
    /// Its position in that file.
    pub at: u32,
    pub len: u32,
    /// The CRC-32C in the batch header.
    pub crc: u32,
}

/// The path of the directory with this number.
pub fn directory_path(wal_dir: &Path, number: u64) -> PathBuf {
    wal_dir.join(format!("{number:010}.directory"))
}

/// Parses the number of a directory from its file name.
pub fn directory_number(name: &Path) -> Option<u64> {
    let number = name.to_str()?.strip_suffix(".directory")?.parse().ok()?;
    (directory_path(Path::new(""), number) == name).then_some(number)
}

/// An open directory. Reads fail with `InvalidData` if it is damaged.
#[derive(Clone, Debug)]
pub struct Directory {
    pub file: Arc<dyn DiskFile>,
    pub number: u64,
}

/// Where an offset of a log is, as one directory sees it.
pub enum Found {
    /// The next entry of this cursor holds it.
    Here(Cursor),
    /// Before this batch of the log.
    Earlier(SealedBatch),
    Later,
    /// The directory does not have the log.
    Unknown,
}

/// A position in a directory.
pub struct Cursor {
    directory: Directory,
    page: u64,
    bytes: Vec<u8>,
    /// The number of entries in the page, and the index of the next one.
    entries: usize,
    index: usize,
}

impl Directory {
    /// Fills an empty file with these batches, which are sorted by log and offset, and syncs it.
    pub fn write(&self, batches: &mut dyn Iterator<Item = SealedBatch>) -> io::Result<()> {
        let mut bytes = Vec::new();
        let mut written = 0;
        for page in 0.. {
            let start = bytes.len();
            bytes.put_slice(&MAGIC);
            bytes.resize(start + HEADER_LEN, 0);
            batches.take(PAGE_ENTRIES).for_each(|batch| self.encode(&batch, &mut bytes));
            let entries = (bytes.len() - start - HEADER_LEN) / ENTRY_LEN;
            bytes.resize(start + BLOCK, 0);
            (&mut bytes[start + 12..]).put_u32_le(entries as u32);
            let crc = self.crc(page, &bytes[start..]);
            (&mut bytes[start + 8..]).put_u32_le(crc);
            let is_last = entries < PAGE_ENTRIES;
            if is_last || bytes.len() >= PIECE {
                self.file.write_all_at(&[IoSlice::new(&bytes)], written)?;
                written += bytes.len() as u64;
                bytes.clear();
            }
            if is_last {
                break;
            }
        }
        Ok(self.file.sync()?)
    }

    /// All entries. They end after an error.
    pub fn entries(self) -> impl Iterator<Item = io::Result<SealedBatch>> {
        let mut rest = Some(self.start());
        std::iter::from_fn(move || {
            let cursor = rest.take()?;
            let next = |mut cursor: Cursor| cursor.next_batch().inspect(|_| rest = Some(Ok(cursor)));
            cursor.and_then(next).transpose()
        })
    }

    /// A cursor at the first entry.
    pub fn start(self) -> io::Result<Cursor> {
        let mut cursor = self.cursor();
        cursor.load(0).map(|()| cursor)
    }

    /// Reads all pages.
    pub fn verify(self) -> io::Result<()> {
        self.entries().try_for_each(|batch| batch.map(drop))
    }

    pub fn find(self, log: LogId, offset: Offset) -> io::Result<Found> {
        let is_before = |batch: &SealedBatch| (batch.log, batch.next) <= (log, offset);
        // This finds the last page that begins before the wanted batch, or else the first page.
        let (mut low, mut high) = (0, self.file.len()? / BLOCK as u64);
        let mut cursor = self.cursor();
        while high > low + 1 {
            let middle = low.midpoint(high);
            cursor.load(middle)?;
            if cursor.next_batch()?.as_ref().is_some_and(is_before) { low = middle } else { high = middle }
        }
        cursor.load(low)?;
        let mut has_earlier = false;
        while let Some(batch) = cursor.next_batch()?.filter(|batch| batch.log <= log) {
            if !is_before(&batch) {
                cursor.index -= 1;
                return Ok(if batch.base <= offset { Found::Here(cursor) } else { Found::Earlier(batch) });
            }
            has_earlier = batch.log == log;
        }
        Ok(if has_earlier { Found::Later } else { Found::Unknown })
    }

    fn cursor(self) -> Cursor {
        Cursor { directory: self, page: 0, bytes: vec![0; BLOCK], entries: 0, index: 0 }
    }

    /// The CRC covers both numbers, so a page is valid only where it was written.
    fn crc(&self, page: u64, bytes: &[u8]) -> u32 {
        let numbers = [self.number, page].map(u64::to_le_bytes);
        crc32c::crc32c_append(crc32c::crc32c(numbers.as_flattened()), &bytes[12..])
    }

    fn encode(&self, batch: &SealedBatch, out: &mut Vec<u8>) {
        out.put_u64_le(batch.log.0);
        out.put_i64_le(batch.base.0);
        out.put_u32_le((batch.next.0 - batch.base.0) as u32);
        out.put_i32_le(batch.epoch.0);
        out.put_i64_le(batch.max_timestamp.0);
        for number in [(batch.file - self.number) as u32, batch.at, batch.len, batch.crc] {
            out.put_u32_le(number);
        }
    }

    fn decode(&self, mut entry: &[u8]) -> SealedBatch {
        let log = LogId(entry.get_u64_le());
        let base = Offset(entry.get_i64_le());
        SealedBatch {
            log,
            base,
            next: Offset(base.0.saturating_add(entry.get_u32_le().into())),
            epoch: LeaderEpoch(entry.get_i32_le()),
            max_timestamp: TimestampMs(entry.get_i64_le()),
            file: self.number.saturating_add(entry.get_u32_le().into()),
            at: entry.get_u32_le(),
            len: entry.get_u32_le(),
            crc: entry.get_u32_le(),
        }
    }
}

impl Cursor {
    /// `None` at the end of the directory.
    pub fn next_batch(&mut self) -> io::Result<Option<SealedBatch>> {
        if self.index == PAGE_ENTRIES {
            self.load(self.page + 1)?;
        }
        if self.index == self.entries {
            return Ok(None);
        }
        let batch = self.directory.decode(&self.bytes[HEADER_LEN + self.index * ENTRY_LEN..]);
        self.index += 1;
        Ok(Some(batch))
    }

    fn load(&mut self, page: u64) -> io::Result<()> {
        let read = self.directory.file.read_at(&mut self.bytes, page * BLOCK as u64)?;
        let (magic, mut header) = self.bytes.split_at(MAGIC.len());
        let crc = header.get_u32_le();
        let entries = header.get_u32_le() as usize;
        if read < BLOCK
            || magic != MAGIC
            || entries > PAGE_ENTRIES
            || crc != self.directory.crc(page, &self.bytes)
        {
            let name = directory_path(Path::new("wal"), self.directory.number);
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                format!("page {page} of {} is damaged", name.display()),
            ));
        }
        self.page = page;
        self.entries = entries;
        self.index = 0;
        Ok(())
    }
}
