//! Proves the offsets of the batches in a cleaned segment.
//!
//! No CRC covers the base offset of a batch, and in a cleaned segment a wrong one looks like a gap. So the `.index` of such a
//! segment lists every batch, and the digest in its `.cleaned` file has the CRC of that index. If a batch and the index disagree,
//! the CRC decides which of them is damaged.

use std::{io, sync::Arc};

use ottla_records::{BatchHeader, Offset};
use ottla_storage::DiskFile;

use super::index::{OFFSET_ENTRY, PAGE_ENTRIES, entries_before, offset_entry, read_offset_entry};
use crate::disk::read_around_bad_blocks;

/// Describes a batch that [`BatchList::has`] refuses.
pub const UNLISTED: &str = "a batch differs in its offsets or its length from the one that compaction wrote";

/// A digest of the positions and offsets of a segment's batches.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Digest {
    /// Length of the `.log` file in bytes.
    pub len: u64,
    /// The last offset of the first batch, which has no index entry.
    pub first_batch: Offset,
    /// The number of index entries.
    pub entries: u32,
    /// Their CRC-32C.
    pub index_crc: u32,
}

impl Digest {
    /// The digest of no batches.
    pub const EMPTY: Self = Self { len: 0, first_batch: Offset::ZERO, entries: 0, index_crc: 0 };

    /// Adds the batch at position `at` of the segment at `base`. Returns its index entry.
    pub fn add(&mut self, base: Offset, at: u64, header: &BatchHeader) -> Option<[u8; OFFSET_ENTRY]> {
        self.len = at + header.length as u64;
        if at == 0 {
            self.first_batch = header.last_offset();
            return None;
        }
        let entry = offset_entry(base, header.last_offset(), at)?;
        self.entries += 1;
        self.index_crc = crc32c::crc32c_append(self.index_crc, &entry);
        Some(entry)
    }

    /// Length of the `.index` file in bytes.
    pub fn index_len(&self) -> u64 {
        u64::from(self.entries) * OFFSET_ENTRY as u64
    }
}

/// A batch according to the index.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ListedBatch {
    pub at: u64,
    end: u64,
    pub last_offset: Offset,
}

impl ListedBatch {
    pub fn of(at: u64, header: &BatchHeader) -> Self {
        Self { at, end: at + header.length as u64, last_offset: header.last_offset() }
    }
}

/// The batches that compaction has written into a segment. Without a digest, the list knows nothing.
pub struct BatchList {
    base: Offset,
    digest: Digest,
    index: Option<Arc<dyn DiskFile>>,
    /// Whether the index matches the digest, once that is known.
    is_intact: Option<bool>,
    /// The number of the batch after the one that was last looked up.
    next: u64,
    /// A part of the index, and its position.
    page: Vec<u8>,
    page_at: Option<u64>,
}

impl BatchList {
    /// `index` is the `.index` of the segment at `base`, unless it is missing.
    pub fn new(base: Offset, digest: Option<Digest>, index: Option<Arc<dyn DiskFile>>) -> Self {
        let is_intact = digest.is_none().then_some(false);
        Self {
            base,
            digest: digest.unwrap_or(Digest::EMPTY),
            index,
            is_intact,
            next: 0,
            page: Vec::new(),
            page_at: None,
        }
    }

    /// Whether compaction has written a batch with these offsets and this length here. `None` if the index cannot tell.
    pub fn has(&mut self, at: u64, header: &BatchHeader) -> io::Result<Option<bool>> {
        if self.is_intact == Some(false) {
            return Ok(None);
        }
        let batch = Some(ListedBatch::of(at, header));
        let last = header.last_offset();
        if self.batch(self.next)? == batch || self.find(last)? == batch {
            return Ok(Some(true));
        }
        // A rebuild may have corrected the index meanwhile, so the entry is read again.
        Ok(if self.is_intact()? { Some(self.find(last)? == batch) } else { None })
    }

    /// Whether the index matches the digest. The first call reads all of it.
    pub fn is_intact(&mut self) -> io::Result<bool> {
        if let Some(known) = self.is_intact {
            return Ok(known);
        }
        let mut at = 0;
        let mut crc = 0;
        while at < self.digest.index_len() && self.load(at)? > 0 {
            crc = crc32c::crc32c_append(crc, &self.page);
            at += self.page.len() as u64;
        }
        Ok(*self.is_intact.insert((at, crc) == (self.digest.index_len(), self.digest.index_crc)))
    }

    /// Whether the index has turned out not to match the digest.
    pub fn is_wrong(&self) -> bool {
        self.is_intact == Some(false) && self.digest != Digest::EMPTY
    }

    /// The first batch that ends at `offset` or later.
    pub fn find(&mut self, offset: Offset) -> io::Result<Option<ListedBatch>> {
        if offset <= self.digest.first_batch {
            return self.batch(0);
        }
        let read = |buf: &mut [u8], at| read_index(self.index.as_deref(), buf, at);
        let before = entries_before(read, self.digest.index_len(), self.base, offset.plus(-1), u64::MAX)?;
        self.batch(before + 1)
    }

    fn batch(&mut self, number: u64) -> io::Result<Option<ListedBatch>> {
        self.next = number + 1;
        let start = match number.checked_sub(1) {
            None => Some((self.digest.first_batch, 0)),
            Some(entry) => self.entry(entry)?,
        };
        let end = self.entry(number)?.map_or(self.digest.len, |(_, at)| at);
        Ok(start.map(|(last_offset, at)| ListedBatch { at, end, last_offset }))
    }

    fn entry(&mut self, number: u64) -> io::Result<Option<(Offset, u64)>> {
        let in_page = number % PAGE_ENTRIES as u64;
        let page_at = (number - in_page) * OFFSET_ENTRY as u64;
        if self.page_at != Some(page_at) {
            self.load(page_at)?;
        }
        Ok(self.page.as_chunks().0.get(in_page as usize).map(|entry| read_offset_entry(self.base, *entry)))
    }

    /// Reads the page at a position, and returns its length.
    fn load(&mut self, at: u64) -> io::Result<usize> {
        let len = self.digest.index_len().saturating_sub(at).min((PAGE_ENTRIES * OFFSET_ENTRY) as u64);
        self.page.resize(len as usize, 0);
        let read = read_index(self.index.as_deref(), &mut self.page, at)?;
        self.page.truncate(read);
        self.page_at = Some(at);
        Ok(read)
    }
}

fn read_index(index: Option<&dyn DiskFile>, buf: &mut [u8], at: u64) -> io::Result<usize> {
    index.map_or(Ok(0), |index| read_around_bad_blocks(index, buf, at))
}
