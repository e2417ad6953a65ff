//! The `.txnindex` of a segment: the aborted transactions whose markers are in it, sorted by marker.
//!
//! An entry has Kafka's format: version (i16, 0), producer id, first offset, offset of the marker, and last stable offset
//! (i64 each), big-endian. Only segments with aborted transactions have the file.
//!
//! Unlike the other indexes, it is no hint: without an entry, consumers would see aborted records. So the checkpoint
//! records its length and CRC.

use std::{
    io::{self, ErrorKind, IoSlice},
    ops::ControlFlow,
    time::Duration,
};

use bytes::{Buf, BufMut};
use ottla_records::{Offset, ProducerId};
use ottla_storage::{Aborted, AbortedSearch, DiskFile};

/// Bytes of an entry.
pub const TXN_ENTRY: usize = 34;
/// No marker has more bytes than this.
pub const MARKER_MAX: usize = 128;
/// How many entries to read at a time.
const PAGE: u32 = 512;

/// The valid part of a `.txnindex`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TxnIndex {
    /// The base offset of the segment.
    pub base: Offset,
    pub entries: u32,
    /// The CRC-32C of all entries.
    pub crc: u32,
    /// The first offset of any of the transactions. It may lie in an earlier segment.
    pub first: Offset,
    /// The offset of the last marker.
    pub last: Offset,
    /// Until when its last check counts, by the monotonic clock, if the file stays in the page cache.
    pub trusted_until: Duration,
}

impl TxnIndex {
    /// An index without entries.
    pub fn empty(base: Offset) -> Self {
        Self { base, entries: 0, crc: 0, first: Offset(i64::MAX), last: base, trusted_until: Duration::ZERO }
    }

    /// Its length in bytes.
    #[expect(clippy::len_without_is_empty, reason = "this is the length of a file")]
    pub fn len(&self) -> u64 {
        position(self.entries)
    }

    /// Writes more entries, and returns the longer index.
    pub fn append(self, file: &dyn DiskFile, aborted: &[Aborted]) -> io::Result<Self> {
        let mut longer = self;
        let mut bytes = Vec::with_capacity(aborted.len() * TXN_ENTRY);
        for it in aborted {
            put_entry(it, &mut bytes);
            longer.entries += 1;
            longer.first = longer.first.min(it.first);
            longer.last = it.last;
        }
        file.write_all_at(&[IoSlice::new(&bytes)], self.len())?;
        Ok(Self { crc: crc32c::crc32c_append(self.crc, &bytes), ..longer })
    }

    /// Fails with `InvalidData` unless the file has the entries that were written.
    pub fn check(&self, file: &dyn DiskFile) -> io::Result<()> {
        let mut crc = 0;
        for at in (0..self.entries).step_by(PAGE as usize) {
            crc = crc32c::crc32c_append(crc, &self.read(file, at, PAGE)?);
        }
        if crc == self.crc {
            Ok(())
        } else {
            Err(io::Error::new(ErrorKind::InvalidData, "it does not match its CRC"))
        }
    }

    /// Whether the search may need any of the entries.
    pub fn matters_to(&self, search: &AbortedSearch) -> bool {
        self.last >= search.range().start && self.first < search.range().end
    }

    /// Gives the search the entries that it needs.
    pub fn search(&self, file: &dyn DiskFile, search: &mut AbortedSearch) -> io::Result<()> {
        let (mut low, mut high) = (0, self.entries);
        while high - low > PAGE {
            let middle = low.midpoint(high);
            if entries(&self.read(file, middle, 1)?).all(|it| it.last < search.range().start) {
                low = middle;
            } else {
                high = middle;
            }
        }
        for at in (low..self.entries).step_by(PAGE as usize) {
            if search.consider(entries(&self.read(file, at, PAGE)?)) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }

    /// Reads up to `count` entries, from entry number `at` on.
    fn read(&self, file: &dyn DiskFile, at: u32, count: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count.min(self.entries - at) as usize * TXN_ENTRY];
        if file.read_at(&mut bytes, position(at))? < bytes.len() {
            return Err(io::Error::new(ErrorKind::InvalidData, "it is too short"));
        }
        Ok(bytes)
    }
}

fn position(entry: u32) -> u64 {
    u64::from(entry) * TXN_ENTRY as u64
}

/// Encodes an entry.
pub(crate) fn put_entry(aborted: &Aborted, out: &mut impl BufMut) {
    out.put_i16(0);
    for number in [aborted.producer_id.0, aborted.first.0, aborted.last.0, aborted.last_stable.0] {
        out.put_i64(number);
    }
}

/// Decodes the whole entries in `bytes`.
pub fn entries(bytes: &[u8]) -> impl Iterator<Item = Aborted> {
    bytes.as_chunks::<TXN_ENTRY>().0.iter().map(|entry| {
        let mut numbers = &entry[2..];
        Aborted {
            producer_id: ProducerId(numbers.get_i64()),
            first: Offset(numbers.get_i64()),
            last: Offset(numbers.get_i64()),
            last_stable: Offset(numbers.get_i64()),
        }
    })
}
