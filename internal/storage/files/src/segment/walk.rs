//! Walks over the batches of a `.log` file. It uses one window of memory, whatever lengths the file claims.
//!
//! [`Walk::next`] checks everything: the CRC of each batch, and that offsets have no gaps. If no batch begins at a position, it
//! searches for the next intact one. [`Walk::next_header`] skips the records, and stops at damage.

use std::{
    io::{self, ErrorKind},
    iter,
};

use ottla_records::{
    BatchHeader, Offset,
    batch::{ATTRIBUTES_AT, HEADER_SIZE},
};
use ottla_storage::DiskFile;

use super::digest::{BatchList, UNLISTED};

/// How many bytes to read at first, and for headers alone. A search seldom needs more.
pub const FIRST_WINDOW: usize = 16 << 10;
/// The most bytes to read at a time.
const WINDOW: usize = 256 << 10;
/// The most bytes whose CRC the search for intact batches checks. This bounds the cost of a file that was
/// forged to look like a batch everywhere.
const SEARCH_BYTES: u64 = 256 << 20;

/// An item of the file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Found {
    /// A batch. Without a fault it has the expected offsets.
    Batch {
        /// The position of the batch.
        at: u64,
        header: BatchHeader,
        /// The fault, if there is one.
        fault: Option<Fault>,
    },
    /// Bytes that are not a batch of this segment.
    Gap {
        /// The position of the first byte.
        at: u64,
        /// The position of the next batch, or the end of the file.
        until: u64,
        what: &'static str,
    },
}

/// A fault of a batch whose header can be read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The bytes do not match the CRC.
    Crc,
    /// The batch does not begin at the offset after the previous batch.
    Offset { expected: Offset },
}

/// A walk over a `.log` file.
pub struct Walk<'a> {
    file: &'a dyn DiskFile,
    len: u64,
    at: u64,
    /// The offset of the next batch, if known.
    expected: Option<Offset>,
    /// Whether the next batch must begin at exactly that offset. After damage it may begin later.
    exact: bool,
    has_gaps: bool,
    list: BatchList,
    window: Vec<u8>,
    window_at: u64,
    window_max: usize,
    may_wait: bool,
    searched: u64,
}

impl<'a> Walk<'a> {
    /// Walks over the first `len` bytes of a file. `base` is the offset of its first batch, if known.
    pub fn new(file: &'a dyn DiskFile, len: u64, base: Option<Offset>) -> Self {
        Self {
            file,
            len,
            at: 0,
            expected: base,
            exact: true,
            has_gaps: false,
            list: BatchList::new(Offset::ZERO, None, None),
            window: Vec::new(),
            window_at: 0,
            window_max: WINDOW,
            may_wait: true,
            searched: 0,
        }
    }

    /// A walk from position `at` that will read only headers.
    pub fn headers(file: &'a dyn DiskFile, at: u64, len: u64) -> Self {
        Self { at, window_max: FIRST_WINDOW, ..Self::new(file, len, None) }
    }

    /// Without `may_wait`, a read of headers that are not in the page cache fails with `WouldBlock`.
    pub fn waiting(self, may_wait: bool) -> Self {
        Self { may_wait, ..self }
    }

    /// Sets whether offsets may be missing between batches.
    pub fn with_gaps(self, has_gaps: bool) -> Self {
        Self { has_gaps, ..self }
    }

    /// Takes batches that are not in this list for damage.
    pub fn with_list(self, list: BatchList) -> Self {
        Self { list, ..self }
    }

    /// Begins with the batch at this position.
    pub fn starting_at(self, at: u64) -> Self {
        Self { at, ..self }
    }

    /// Returns the next item of the file; `None` at the end.
    #[expect(clippy::should_implement_trait, reason = "a read can fail")]
    pub fn next(&mut self) -> io::Result<Option<Found>> {
        let at = self.at;
        if at >= self.len {
            return Ok(None);
        }
        let what = match self.header(at)? {
            Ok(header) => {
                let good = self.crc_matches(at, &header)?;
                if good && self.list.has(at, &header)? == Some(false) {
                    self.at += header.length as u64;
                    return Ok(Some(Found::Gap { at, until: self.at, what: UNLISTED }));
                }
                // Without a matching CRC, trust the header's length only if its offset fits and another
                // header follows.
                if good
                    || (self.follows(&header)
                        && self.list.has(at, &header)? != Some(false)
                        && self.begins_batch(at + header.length as u64)?)
                {
                    return Ok(Some(self.batch(at, header, good)));
                }
                BAD_BATCH
            }
            Err(what) => what,
        };
        let until = self.search(at + 1)?;
        self.at = until;
        self.exact = false;
        Ok(Some(Found::Gap { at, until, what }))
    }

    /// The position and the header of the next batch; `None` at the end. Fails with `InvalidData` if none has the expected offset.
    pub fn next_header(&mut self) -> io::Result<Option<(u64, BatchHeader)>> {
        let at = self.at;
        if at >= self.len {
            return Ok(None);
        }
        let header = self.header(at)?.ok().filter(|header| self.follows(header));
        let header = header.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "no batch follows here"))?;
        self.at = at + header.length as u64;
        self.expected = Some(header.next_offset());
        Ok(Some((at, header)))
    }

    /// Whether the batch's offset is allowed after the previous batches.
    fn follows(&self, header: &BatchHeader) -> bool {
        self.expected
            .is_none_or(|expected| may_follow(expected, header.base_offset, self.has_gaps || !self.exact))
    }

    fn batch(&mut self, at: u64, header: BatchHeader, good: bool) -> Found {
        let (fault, next) = match self.expected {
            // Neither the number of records nor the offset can be trusted.
            _ if !good => (Some(Fault::Crc), self.expected.map(|expected| expected.plus(1))),
            Some(expected) if !self.follows(&header) => {
                (Some(Fault::Offset { expected }), Some(expected.plus(1)))
            }
            _ => (None, Some(header.next_offset())),
        };
        self.at = at + header.length as u64;
        self.expected = next;
        self.exact = fault.is_none();
        Found::Batch { at, header, fault }
    }

    /// The header at `at`, or why no batch can begin there and end within the file.
    pub fn header(&mut self, at: u64) -> io::Result<Result<BatchHeader, &'static str>> {
        let rest = self.len.saturating_sub(at);
        let bytes = self.bytes(at, HEADER_SIZE)?;
        if bytes.len() < HEADER_SIZE {
            return Ok(Err("a batch is cut off by the end of the file"));
        }
        Ok(match BatchHeader::parse(bytes) {
            Ok(header) if header.length as u64 > rest => Err("a batch extends beyond the end of the file"),
            Ok(header) if header.last_offset_delta < 0 || header.base_offset < Offset::ZERO => Err(BAD_BATCH),
            Ok(header) => Ok(header),
            Err(_) => Err("no batch begins here"),
        })
    }

    /// Whether the file ends at `at` or a valid header is there.
    fn begins_batch(&mut self, at: u64) -> io::Result<bool> {
        Ok(at == self.len || (at < self.len && self.header(at)?.is_ok()))
    }

    /// The position of the next intact batch from `from` on whose offset is possible, or the end of the file.
    fn search(&mut self, from: u64) -> io::Result<u64> {
        let mut at = from;
        while self.searched < SEARCH_BYTES && self.bytes(at, HEADER_SIZE)?.len() >= HEADER_SIZE {
            if let Ok(header) = self.header(at)? {
                // Compressed data often looks like a header, but not with such an offset.
                let is_possible = self.expected.is_none_or(|expected| {
                    (0..=i64::from(i32::MAX)).contains(&(header.base_offset.0 - expected.0))
                });
                if is_possible {
                    self.searched += header.length as u64;
                    if self.crc_matches(at, &header)? {
                        return Ok(at);
                    }
                }
            }
            at += 1;
        }
        Ok(self.len)
    }

    /// Whether the batch matches its CRC.
    fn crc_matches(&mut self, at: u64, header: &BatchHeader) -> io::Result<bool> {
        // A batch that is in the window is not read again.
        let in_window = self.bytes(at, header.length.min(WINDOW))?;
        if let Some(batch) = in_window.get(..header.length) {
            return Ok(header.crc_matches(batch));
        }
        crc_matches(self.file, at, header)
    }

    /// The bytes from `at` on: at least `wanted`, unless the file ends first. `wanted` must fit into the
    /// window.
    fn bytes(&mut self, at: u64, wanted: usize) -> io::Result<&[u8]> {
        let there = |walk: &Self| {
            let skip = usize::try_from(at.checked_sub(walk.window_at)?).ok()?;
            walk.window.len().checked_sub(skip).filter(|left| *left >= wanted).map(|_| skip)
        };
        if let Some(skip) = there(self) {
            return Ok(&self.window[skip..]);
        }
        let step = (2 * self.window.len()).clamp(FIRST_WINDOW, self.window_max).max(wanted);
        let most = self.len.saturating_sub(at).min(step as u64) as usize;
        self.window.resize(most, 0);
        let read_at = if self.may_wait { DiskFile::read_at } else { DiskFile::read_at_nowait };
        let read = read_at(self.file, &mut self.window, at)?;
        self.window.truncate(read);
        self.window_at = at;
        Ok(&self.window)
    }
}

/// The header at one position, if it can be parsed.
pub fn header_at(file: &dyn DiskFile, at: u64) -> io::Result<Option<BatchHeader>> {
    let mut bytes = [0; HEADER_SIZE];
    let read = file.read_at(&mut bytes, at)?;
    Ok(BatchHeader::parse(&bytes[..read]).ok())
}

/// The whole batches at the start of these bytes. Their CRCs are not checked.
pub fn whole_batches(mut bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    iter::from_fn(move || {
        let header = BatchHeader::parse(bytes).ok()?;
        Some((header, bytes.split_off(..header.length)?))
    })
}

/// Whether the batch at `at` matches its CRC. Reads it in small steps, because its header may claim any
/// length.
pub fn crc_matches(file: &dyn DiskFile, at: u64, header: &BatchHeader) -> io::Result<bool> {
    let end = at + header.length as u64;
    let mut from = at + ATTRIBUTES_AT as u64;
    let mut bytes = vec![0; header.length.min(WINDOW)];
    let mut crc = 0;
    while from < end {
        let left = usize::try_from(end - from).unwrap_or(WINDOW).min(bytes.len());
        let read = file.read_at(&mut bytes[..left], from)?;
        if read == 0 {
            return Ok(false);
        }
        crc = crc32c::crc32c_append(crc, &bytes[..read]);
        from += read as u64;
    }
    Ok(crc == header.crc)
}

const BAD_BATCH: &str = "a batch header is invalid";

/// Whether a batch may begin at `base` if the one before it ended at `expected`.
pub fn may_follow(expected: Offset, base: Offset, has_gaps: bool) -> bool {
    base == expected || (has_gaps && base > expected)
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use bytes::Bytes;
    use ottla_records::{BatchBuilder, NewRecord, TimestampMs};
    use ottla_storage::{Access, Disk, FileKind};

    use super::*;
    use crate::disk::RealDisk;

    fn batches(count: i64) -> Vec<Bytes> {
        let batch = |offset| {
            let mut builder = BatchBuilder::new().base_offset(Offset(offset));
            let value = [b'v'; 100];
            let record =
                NewRecord { timestamp: TimestampMs(1), key: None, value: Some(&value), headers: &[] };
            builder.push(&record).unwrap();
            builder.build().unwrap()
        };
        (0..count).map(batch).collect()
    }

    /// Walks over these bytes. Returns the offsets of intact batches, and the damaged ranges.
    fn walk(bytes: &[u8]) -> (Vec<i64>, Vec<(u64, u64)>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let file = RealDisk::new(false).open(&path, Access::CreateNew, FileKind::Cached).unwrap();
        file.write_all_at(&[IoSlice::new(bytes)], 0).unwrap();
        let mut walk = Walk::new(file.as_ref(), bytes.len() as u64, Some(Offset(0)));
        let mut good = Vec::new();
        let mut bad = Vec::new();
        while let Some(found) = walk.next().unwrap() {
            match found {
                Found::Batch { header, fault: None | Some(Fault::Offset { .. }), .. } => {
                    good.push(header.base_offset.0);
                }
                Found::Batch { at, header, .. } => bad.push((at, at + header.length as u64)),
                Found::Gap { at, until, .. } => bad.push((at, until)),
            }
        }
        (good, bad)
    }

    #[test]
    fn every_byte_that_is_changed_costs_one_batch_at_most() {
        let whole = batches(5).concat();
        let len = (whole.len() / 5) as u64;
        assert_eq!(walk(&whole), ((0..5).collect(), vec![]));
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x41;
            let hit = at as u64 / len;
            let (good, bad) = walk(&damaged);
            let others: Vec<i64> = (0..5).filter(|offset| *offset != hit.cast_signed()).collect();
            let seen: Vec<i64> = good.iter().copied().filter(|offset| others.contains(offset)).collect();
            assert_eq!(seen, others, "byte {at}");
            // The CRC does not cover the base offset and the leader epoch. A wrong base offset is noticed
            // because it does not fit the previous batch.
            let uncovered = matches!(at as u64 % len, 0..8 | 12..16);
            let expected =
                if uncovered && bad.is_empty() { vec![] } else { vec![(hit * len, (hit + 1) * len)] };
            assert_eq!(bad, expected, "byte {at}");
        }
    }

    /// The payload of a batch can look like headers of long batches.
    #[test]
    fn what_looks_like_a_header_hides_no_later_batch() {
        let mut header = batches(1)[0][..HEADER_SIZE].to_vec();
        header[..8].copy_from_slice(&(1_i64 << 40).to_be_bytes());
        header[8..12].copy_from_slice(&2_000_000_i32.to_be_bytes());
        let mut builder = BatchBuilder::new();
        let value = header.repeat(300);
        let record = NewRecord { timestamp: TimestampMs(1), value: Some(&value), ..NewRecord::default() };
        builder.push(&record).unwrap();
        let first = builder.build().unwrap();
        let count = 20_000;
        let mut whole = [vec![first], batches(count).split_off(1)].concat().concat();
        assert!(whole.len() > 3_000_000);
        whole[8] ^= 1;
        assert_eq!(walk(&whole).0, (1..count).collect::<Vec<_>>());
    }

    #[test]
    fn a_zeroed_sector_and_a_torn_end_are_gaps() {
        let whole = batches(100).concat();
        let mut damaged = whole.clone();
        damaged[4096..8192].fill(0);
        let len = whole.len() / 100;
        let (good, bad) = walk(&damaged[..whole.len() - 1]);
        let first = 4096 / len;
        let next = 8192_usize.div_ceil(len);
        assert_eq!(good.len(), 99 - (next - first));
        assert_eq!(bad.last(), Some(&((99 * len) as u64, whole.len() as u64 - 1)));
        assert_eq!(bad.len(), 2, "{bad:?}");
        assert_eq!(bad[0], ((first * len) as u64, (next * len) as u64));
    }
}
