//! The format of the write-ahead log: file headers, and record headers with their directories.
//!
//! `docs/internals/formats/wal.md` describes it for users of the files. The main points:
//! - All integers are little-endian. Records begin at multiples of [`BLOCK`].
//! - Each use of a file writes a new random salt into its header. The CRC-32C of a record header covers the
//!   salt first. So neither a record from an earlier use nor bytes chosen by a producer can pass for a
//!   record.
//! - A record header contains the CRC-32C of each batch, copied from the batch header. So a reader can tell
//!   whether a record is complete, and the writer never has to read the batches.
//!
//! There is no I/O here. Nothing from a file is trusted before its check.

use std::borrow::Borrow;

use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::BLOCK;
use thiserror::Error;

use crate::segment::SegmentEnd;

/// The WAL format version that this code writes, and the newest that it reads.
pub const VERSION: u32 = 3;

const FILE_MAGIC: [u8; 8] = *b"OTTLAWAL";
const RECORD_MAGIC: [u8; 8] = *b"OTTLAREC";
/// Length of a record header without its directory, in bytes.
const RECORD_FIXED: usize = 48;
/// Length of a directory entry in bytes.
const ENTRY_LEN: usize = 48;
/// Length of the file header in bytes. The rest of its block is zero.
const FILE_HEADER_LEN: usize = 56;
/// The longest record in bytes. This bounds how much a damaged header can make a reader load.
pub const MAX_RECORD_LEN: usize = 1 << 30;

/// The header of a WAL file.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct FileHeader {
    /// The format of the file.
    pub version: u32,
    /// Whether records go through the page cache, so that a power cut can leave gaps between them.
    pub is_buffered: bool,
    /// Increases by one with each use of any file, and so gives the order of the files.
    pub sequence: u64,
    /// A new random number for each use.
    pub salt: u64,
    /// Length of the file in bytes, including the header.
    pub file_len: u64,
    /// The log sequence number (LSN) of the first record.
    pub first_lsn: u64,
}

/// Why a file header is invalid.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum FileHeaderError {
    /// The block is all zero: the file was prepared but never used.
    #[error("the file was never used")]
    Unused,
    /// This is not a WAL file, or it is damaged.
    #[error("the header is damaged")]
    Damaged,
    /// A newer version of Ottla wrote it.
    #[error("it has format version {0}, and this program reads up to {VERSION}")]
    Newer(u32),
}

impl FileHeader {
    /// Writes the header into the first block of a file.
    pub fn encode(&self, block: &mut [u8]) {
        block.fill(0);
        block[..8].copy_from_slice(&FILE_MAGIC);
        block[12..16].copy_from_slice(&self.version.to_le_bytes());
        block[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        block[24..32].copy_from_slice(&self.salt.to_le_bytes());
        block[32..40].copy_from_slice(&self.file_len.to_le_bytes());
        block[40..48].copy_from_slice(&self.first_lsn.to_le_bytes());
        block[48] = self.is_buffered.into();
        let crc = crc32c::crc32c(&block[12..FILE_HEADER_LEN]);
        block[8..12].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads the header from the first block of a file. A shorter file is damaged.
    pub fn decode(block: &[u8]) -> Result<Self, FileHeaderError> {
        let Some(header) = block.get(..FILE_HEADER_LEN).filter(|_| block.len() >= BLOCK) else {
            return Err(FileHeaderError::Damaged);
        };
        if block.iter().all(|&byte| byte == 0) {
            return Err(FileHeaderError::Unused);
        }
        if header[..8] != FILE_MAGIC || u32_at(header, 8) != crc32c::crc32c(&header[12..]) {
            return Err(FileHeaderError::Damaged);
        }
        let version = u32_at(header, 12);
        if version > VERSION {
            return Err(FileHeaderError::Newer(version));
        }
        Ok(Self {
            version,
            is_buffered: header[48] == 1,
            sequence: u64_at(header, 16),
            salt: u64_at(header, 24),
            file_len: u64_at(header, 32),
            first_lsn: u64_at(header, 40),
        })
    }

    /// Finds a header for a file of `file_len` bytes whose own header is damaged, from its first record. The
    /// salt may differ from the original one, but it gives the same CRCs. `None` if no record begins here.
    pub fn from_first_record(record: &[u8], file_len: u64) -> Option<Self> {
        let header = RecordHeader::peek(record)?;
        let covered = record.get(12..RecordHeader::unpadded_len(header.entries as usize))?;
        let after_salt = covered.iter().rev().fold(!u32_at(record, 8), |state, byte| unwind(state, *byte));
        // Four zeros, followed by the four bytes that lead to this state.
        let after_zeros = !crc32c::crc32c(&[0; 4]);
        let rest = [0; 4].iter().fold(after_salt, |state, byte| unwind(state, *byte)) ^ after_zeros;
        let salt = u64::from(rest) << 32;
        Some(Self {
            version: VERSION,
            is_buffered: false,
            sequence: header.file_sequence,
            salt,
            file_len,
            first_lsn: header.lsn,
        })
    }
}

/// The state of a CRC-32C before it processed `byte`.
fn unwind(mut state: u32, byte: u8) -> u32 {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    for _ in 0..8 {
        state = if state >> 31 == 1 { (state ^ POLYNOMIAL) << 1 | 1 } else { state << 1 };
    }
    state ^ u32::from(byte)
}

/// A change of a log, as an entry of a record's directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Entry {
    /// A batch was appended.
    Append(AppendEntry),
    /// The log start offset moved forward.
    LogStart {
        log: LogId,
        /// The new log start offset.
        offset: Offset,
    },
}

impl Entry {
    /// The log that has changed.
    pub fn log(&self) -> LogId {
        match self {
            Self::Append(append) => append.log,
            Self::LogStart { log, .. } => *log,
        }
    }
}

/// A batch in a record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AppendEntry {
    pub log: LogId,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// Number of offsets in the batch.
    pub count: u32,
    /// The leader epoch of the batch.
    pub epoch: LeaderEpoch,
    /// Position of the batch in the record, in bytes.
    pub position: u32,
    /// Its length in bytes.
    pub len: u32,
    /// The CRC-32C from the batch header.
    pub crc: u32,
    /// Set if the batch has bypassed the WAL: its segment is durable up to here. The record then holds only the
    /// batch's header, and `len` and `crc` are those of that header.
    pub bypassed: Option<SegmentEnd>,
}

/// A record header without its directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RecordHeader {
    /// The log sequence number. The next record has the next number.
    pub lsn: u64,
    /// The sequence of the file that contains the record.
    pub file_sequence: u64,
    /// Length of the record in bytes, a multiple of [`BLOCK`].
    pub len: u32,
    /// Number of entries in the directory.
    pub entries: u32,
}

impl RecordHeader {
    /// Length of the header with its directory.
    pub fn unpadded_len(entries: usize) -> usize {
        RECORD_FIXED + entries * ENTRY_LEN
    }

    /// The same, rounded up to whole blocks.
    pub fn padded_len(entries: usize) -> usize {
        Self::unpadded_len(entries).next_multiple_of(BLOCK)
    }

    /// Encodes the header and the directory into the start of `out`, and fills the rest with zeros.
    pub fn encode(&self, salt: u64, entries: impl Iterator<Item = impl Borrow<Entry>>, out: &mut [u8]) {
        let end = Self::unpadded_len(self.entries as usize);
        out[..8].copy_from_slice(&RECORD_MAGIC);
        out[12..16].copy_from_slice(&self.len.to_le_bytes());
        out[16..24].copy_from_slice(&self.file_sequence.to_le_bytes());
        out[24..32].copy_from_slice(&self.lsn.to_le_bytes());
        out[32..36].copy_from_slice(&self.entries.to_le_bytes());
        out[36..RECORD_FIXED].fill(0);
        for (slot, entry) in out[RECORD_FIXED..end].as_chunks_mut::<ENTRY_LEN>().0.iter_mut().zip(entries) {
            encode_entry(entry.borrow(), slot);
        }
        out[end..].fill(0);
        let crc = seeded_crc(salt, &out[12..end]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes the first block of a record, without the directory. `None` if no record begins here.
    pub fn peek(block: &[u8]) -> Option<Self> {
        let fixed = block.get(..RECORD_FIXED)?;
        if fixed[..8] != RECORD_MAGIC {
            return None;
        }
        let header = Self {
            len: u32_at(fixed, 12),
            file_sequence: u64_at(fixed, 16),
            lsn: u64_at(fixed, 24),
            entries: u32_at(fixed, 32),
        };
        let len = header.len as usize;
        let directory = (header.entries as usize).checked_mul(ENTRY_LEN)?.checked_add(RECORD_FIXED)?;
        (len.is_multiple_of(BLOCK) && len <= MAX_RECORD_LEN && directory <= len).then_some(header)
    }

    /// Whether the block has a trace of this record. Two of its three names are enough, because one may be damaged.
    pub(crate) fn has_begun(block: &[u8], file_sequence: u64, lsn: u64) -> bool {
        let Some(fixed) = block.get(..RECORD_FIXED) else { return false };
        let matches =
            [fixed[..8] == RECORD_MAGIC, u64_at(fixed, 16) == file_sequence, u64_at(fixed, 24) == lsn];
        matches.into_iter().filter(|it| *it).count() >= 2
    }

    /// Decodes the directory from [`padded_len`](Self::padded_len) bytes. `None` if the CRC does not match or
    /// an entry is invalid.
    pub(crate) fn directory(&self, salt: u64, bytes: &[u8]) -> Option<Vec<Entry>> {
        let end = Self::unpadded_len(self.entries as usize);
        let header = bytes.get(..end)?;
        if u32_at(header, 8) != seeded_crc(salt, &header[12..]) {
            return None;
        }
        let data_start = end as u64;
        let sensible = |entry: &Entry| match entry {
            Entry::Append(append) => {
                let end = u64::from(append.position) + u64::from(append.len);
                u64::from(append.position) >= data_start && end <= u64::from(self.len)
            }
            Entry::LogStart { .. } => true,
        };
        header[RECORD_FIXED..]
            .as_chunks::<ENTRY_LEN>()
            .0
            .iter()
            .map(|slot| decode_entry(slot).filter(sensible))
            .collect()
    }
}

const KIND_APPEND: u8 = 1;
const KIND_LOG_START: u8 = 2;
const KIND_BYPASSED: u8 = 3;

fn encode_entry(entry: &Entry, slot: &mut [u8]) {
    slot.fill(0);
    slot[8..16].copy_from_slice(&entry.log().0.to_le_bytes());
    match entry {
        Entry::Append(append) => {
            slot[0] = KIND_APPEND;
            slot[4..8].copy_from_slice(&append.crc.to_le_bytes());
            slot[16..24].copy_from_slice(&append.base_offset.0.to_le_bytes());
            slot[24..28].copy_from_slice(&append.position.to_le_bytes());
            slot[28..32].copy_from_slice(&append.len.to_le_bytes());
            slot[32..36].copy_from_slice(&append.epoch.0.to_le_bytes());
            slot[36..40].copy_from_slice(&append.count.to_le_bytes());
            if let Some(end) = append.bypassed {
                // A segment has fewer than 2^32 offsets and bytes.
                slot[0] = KIND_BYPASSED;
                slot[40..44].copy_from_slice(&((append.base_offset.0 - end.base.0) as u32).to_le_bytes());
                slot[44..48].copy_from_slice(&(end.len as u32).to_le_bytes());
            }
        }
        Entry::LogStart { offset, .. } => {
            slot[0] = KIND_LOG_START;
            slot[16..24].copy_from_slice(&offset.0.to_le_bytes());
        }
    }
}

fn decode_entry(slot: &[u8]) -> Option<Entry> {
    let log = LogId(u64_at(slot, 8));
    let offset = Offset(i64::from_le_bytes(slot[16..24].try_into().ok()?));
    match slot[0] {
        KIND_APPEND | KIND_BYPASSED => Some(Entry::Append(AppendEntry {
            log,
            base_offset: offset,
            position: u32_at(slot, 24),
            len: u32_at(slot, 28),
            epoch: LeaderEpoch(u32_at(slot, 32).cast_signed()),
            count: u32_at(slot, 36),
            crc: u32_at(slot, 4),
            bypassed: (slot[0] == KIND_BYPASSED).then(|| SegmentEnd {
                base: Offset(offset.0.saturating_sub(u32_at(slot, 40).into())),
                len: u32_at(slot, 44).into(),
            }),
        })),
        KIND_LOG_START => Some(Entry::LogStart { log, offset }),
        _ => None,
    }
}

fn seeded_crc(salt: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut value = [0; 4];
    value.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(value)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut value = [0; 8];
    value.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(value)
}

/// The length of a record with this many entries and `data` bytes of batches, which are padded to whole
/// blocks.
pub fn record_len(entries: usize, data: usize) -> usize {
    RecordHeader::padded_len(entries) + data
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries() -> Vec<Entry> {
        vec![
            Entry::Append(AppendEntry {
                bypassed: None,
                log: LogId(7),
                base_offset: Offset(100),
                count: 3,
                epoch: LeaderEpoch(2),
                position: 4096,
                len: 200,
                crc: 0xdead_beef,
            }),
            Entry::LogStart { log: LogId(8), offset: Offset(55) },
        ]
    }

    fn encoded(salt: u64) -> (RecordHeader, Vec<u8>) {
        let header = RecordHeader { lsn: 5, file_sequence: 3, len: 8192, entries: 2 };
        let mut bytes = vec![0xff; RecordHeader::padded_len(2)];
        header.encode(salt, entries().iter(), &mut bytes);
        (header, bytes)
    }

    #[test]
    fn a_record_header_reads_back() {
        let (header, bytes) = encoded(42);
        assert_eq!(RecordHeader::peek(&bytes), Some(header));
        assert_eq!(header.directory(42, &bytes), Some(entries()));
    }

    #[test]
    fn another_salt_is_another_file() {
        let (header, bytes) = encoded(42);
        assert_eq!(header.directory(43, &bytes), None);
    }

    #[test]
    fn a_record_gives_the_header_of_its_file() {
        for salt in [0, 42, u64::MAX, 0x0123_4567_89ab_cdef] {
            let (record, bytes) = encoded(salt);
            let found = FileHeader::from_first_record(&bytes, 1 << 23).unwrap();
            assert_eq!((found.sequence, found.file_len, found.first_lsn), (3, 1 << 23, 5));
            assert_eq!(record.directory(found.salt, &bytes), Some(entries()));
        }
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let (header, bytes) = encoded(42);
        for bit in 0..(RECORD_FIXED + 2 * ENTRY_LEN) * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let read = RecordHeader::peek(&damaged).and_then(|header| header.directory(42, &damaged));
            assert_eq!(read, None, "bit {bit} of {header:?}");
        }
    }

    #[test]
    fn an_entry_outside_its_record_is_refused() {
        let header = RecordHeader { lsn: 5, file_sequence: 3, len: 4096, entries: 2 };
        let mut bytes = vec![0; RecordHeader::padded_len(2)];
        header.encode(1, entries().iter(), &mut bytes);
        assert_eq!(header.directory(1, &bytes), None);
    }

    #[test]
    fn a_file_header_reads_back_and_tells_what_is_wrong() {
        let header = FileHeader {
            sequence: 9,
            salt: 77,
            file_len: 1 << 23,
            first_lsn: 1000,
            version: VERSION,
            is_buffered: true,
        };
        let mut block = vec![0; BLOCK];
        assert_eq!(FileHeader::decode(&block), Err(FileHeaderError::Unused));
        header.encode(&mut block);
        assert_eq!(FileHeader::decode(&block), Ok(header));
        assert_eq!(FileHeader::decode(&block[..BLOCK - 1]), Err(FileHeaderError::Damaged));
        for bit in 0..FILE_HEADER_LEN * 8 {
            let mut damaged = block.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FileHeader::decode(&damaged), Err(FileHeaderError::Damaged));
        }
        block[12..16].copy_from_slice(&(VERSION + 1).to_le_bytes());
        let crc = crc32c::crc32c(&block[12..FILE_HEADER_LEN]);
        block[8..12].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(FileHeader::decode(&block), Err(FileHeaderError::Newer(VERSION + 1)));
    }
}
