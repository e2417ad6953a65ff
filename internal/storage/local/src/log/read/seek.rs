//! Finds the batch that holds an offset in a segment. In a gap that compaction has left, that is the next batch.
//!
//! The index is only a hint for where to begin. An entry is used only if a matching batch is at its position.
//! From there on, each batch must begin at the offset after the previous one. If the index is wrong, an
//! earlier entry leads to the batch. If the log is damaged, a later entry leads past the damage. Batches are
//! never searched for at positions that no index entry names, because a producer can put bytes there that
//! look like a batch. In a segment with a [digest](ottla_storage_files::segment::Digest), the index leads past any damage.

use std::{io, sync::Arc};

use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::DiskFile;
use ottla_storage_files::{
    disk::read_around_bad_blocks,
    segment::{
        BatchList, ListedBatch, OFFSET_ENTRY, Walk, crc_matches, header_at, index, may_follow,
        read_offset_entry,
    },
};

use super::{
    content::{SegmentError, ends_too_late},
    log_file::LogFile,
};

/// How many later index entries to try after damage.
const LATER_ENTRIES: u64 = 64;

/// The result of a search.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct FoundBatch {
    /// The position of the batch.
    pub(super) at: u64,
    pub(super) header: BatchHeader,
    /// Whether the index has an error and must be rebuilt.
    pub(super) index_is_wrong: bool,
}

/// The files of a segment, and whether reading them may wait for the disk.
pub(super) struct Seek<'a> {
    pub(super) log: &'a LogFile,
    /// The offset index, if it exists.
    pub(super) index: Option<&'a Arc<dyn DiskFile>>,
    pub(super) may_wait: bool,
    /// The topic's `index.interval.bytes`.
    pub(super) interval: u64,
}

/// Where a sequence of batches breaks off before the requested offset.
struct ChainBreak {
    at: u64,
    /// Whether there was no matching batch at the first position.
    at_once: bool,
}

impl<'a> Seek<'a> {
    /// A search that may wait for the disk, and does not judge the distances between index entries.
    pub(super) fn waiting(log: &'a LogFile, index: Option<&'a Arc<dyn DiskFile>>) -> Self {
        Self { log, index, may_wait: true, interval: u64::MAX }
    }

    /// Finds the batch that holds `wanted` in the first `len` bytes of the segment.
    pub(super) fn seek(&self, wanted: Offset, len: u64) -> Result<FoundBatch, SegmentError> {
        let before = if wanted == self.log.segment.base() { 0 } else { self.entries_before(wanted, len)? };
        let found = self.scan(before, wanted, len).and_then(|scanned| match scanned {
            Ok(found) => Ok(found),
            Err(_) if !self.may_wait => Err(SegmentError::WouldWait),
            Err(broken) => self.seek_around(broken, before, wanted, len),
        });
        match found {
            Err(damage @ SegmentError::Damaged { what, .. }) => {
                self.seek_listed(what, wanted, len)?.ok_or(damage)
            }
            found => found,
        }
    }

    /// Like [`seek`](Self::seek), but first tries a position at which a checked batch ends.
    pub(super) fn seek_from(
        &self,
        at: Option<u64>,
        wanted: Offset,
        len: u64,
    ) -> Result<FoundBatch, SegmentError> {
        if let Some(at) = at
            && let Some(header) = self.header(at, len)?
            && header.base_offset == wanted
        {
            return Ok(FoundBatch { at, header, index_is_wrong: false });
        }
        self.seek(wanted, len)
    }

    /// Finds a batch through the index alone, after the damage `what`. `None` unless a digest proves the index.
    fn seek_listed(
        &self,
        what: &'static str,
        wanted: Offset,
        len: u64,
    ) -> Result<Option<FoundBatch>, SegmentError> {
        let mut list = self.list();
        let Some(listed) = (if list.is_intact()? { list.find(wanted)? } else { None }) else {
            return Ok(None);
        };
        let at = listed.at;
        match self.whole_batch(at, len)?.filter(|header| ListedBatch::of(at, header) == listed) {
            Some(header) => Ok(Some(FoundBatch { at, header, index_is_wrong: false })),
            None => Err(SegmentError::Damaged { at, what, readable: Some(listed.last_offset.plus(1)) }),
        }
    }

    /// Checks the batch before a gap that ends at `readable`. If its header is damaged, the gap may hide records.
    fn check_skipped(&self, at: u64, header: &BatchHeader, readable: Offset) -> Result<(), SegmentError> {
        let end = at + header.length as u64;
        if self.log.is_trusted(at, at + HEADER_SIZE as u64) {
            return Ok(());
        }
        if !self.may_wait {
            return Err(SegmentError::WouldWait);
        }
        let is_intact = match self.list().has(at, header)? {
            Some(is_listed) => is_listed,
            None => self.whole_batch(at, end)?.is_some(),
        };
        let what = "the batch before a gap is damaged";
        if is_intact { Ok(()) } else { Err(SegmentError::Damaged { at, what, readable: Some(readable) }) }
    }

    fn list(&self) -> BatchList {
        BatchList::new(self.log.segment.base(), self.log.segment.digest(), self.index.cloned())
    }

    /// Finds a batch after the index entry for it failed.
    fn seek_around(
        &self,
        mut broken: ChainBreak,
        before: u64,
        wanted: Offset,
        len: u64,
    ) -> Result<FoundBatch, SegmentError> {
        // No batch matches this entry. Either the entry is wrong, or the batch is damaged.
        let mut number = before;
        let mut step = 1;
        while broken.at_once && number > 0 {
            number = number.saturating_sub(step);
            step *= 2;
            match self.scan(number, wanted, len)? {
                // If this batch is intact, the index is wrong. Otherwise the batch may only claim to hold the
                // offset.
                Ok(found) if self.whole_batch(found.at, len)?.is_some() => {
                    return Ok(FoundBatch { index_is_wrong: true, ..found });
                }
                Ok(found) => broken = ChainBreak { at: found.at, at_once: false },
                Err(earlier) => broken = earlier,
            }
        }
        self.seek_behind(broken.at, "no batch with the expected offsets begins here", before, wanted, len)
    }

    /// Finds the batch through a later index entry, because the data at `at` is damaged.
    pub(super) fn seek_past(
        &self,
        at: u64,
        what: &'static str,
        wanted: Offset,
    ) -> Result<FoundBatch, SegmentError> {
        let len = self.log.segment.len();
        if let Some(found) = self.seek_listed(what, wanted, len)? {
            return Ok(found);
        }
        let before = self.entries_before(wanted, len)?;
        match self.seek_behind(at, what, before, wanted, len) {
            // If only the records are damaged, the header still tells where the next batch begins.
            Err(SegmentError::Damaged { at, what, readable }) => {
                let readable = self.next_by_header(at, wanted, len)?.or(readable);
                Err(SegmentError::Damaged { at, what, readable })
            }
            other => other,
        }
    }

    fn seek_behind(
        &self,
        at: u64,
        what: &'static str,
        before: u64,
        wanted: Offset,
        len: u64,
    ) -> Result<FoundBatch, SegmentError> {
        let mut readable = None;
        for count in before + 1..=before + LATER_ENTRIES {
            let Some(entry) = self.last_entry_of(count)? else { break };
            let Some(header) = self.named_batch(entry, len)? else { continue };
            if header.base_offset <= wanted && wanted <= header.last_offset() {
                return Ok(FoundBatch { at: entry.1, header, index_is_wrong: false });
            }
            if header.base_offset > wanted {
                readable = Some(header.base_offset);
                break;
            }
        }
        Err(SegmentError::Damaged { at, what, readable })
    }

    /// The offset after the batch at `at`. `None` unless the headers of this batch and the next one agree on
    /// it.
    fn next_by_header(&self, at: u64, wanted: Offset, len: u64) -> Result<Option<Offset>, SegmentError> {
        let Some(damaged) = self.header(at, len)? else { return Ok(None) };
        let next_at = at + damaged.length as u64;
        let next = damaged.next_offset();
        if next_at >= len || next <= wanted {
            return Ok(None);
        }
        let follows = self.header(next_at, len)?;
        Ok(follows.filter(|header| header.base_offset == next).map(|_| next))
    }

    /// The last index entry that is not above `wanted`.
    pub(super) fn entry_before(
        &self,
        wanted: Offset,
        len: u64,
    ) -> Result<Option<(Offset, u64)>, SegmentError> {
        self.last_entry_of(self.entries_before(wanted, len)?)
    }

    /// The number of index entries that are not above `wanted`.
    fn entries_before(&self, wanted: Offset, len: u64) -> Result<u64, SegmentError> {
        let read = |buf: &mut [u8], at| self.read_index(buf, at);
        index::entries_before(read, self.index_len(), self.log.segment.base(), wanted, len)
            .map_err(SegmentError::from)
    }

    /// Follows the batches, starting at the one that index entry `number - 1` names, or at the first batch if
    /// `number` is 0.
    fn scan(
        &self,
        number: u64,
        wanted: Offset,
        len: u64,
    ) -> Result<Result<FoundBatch, ChainBreak>, SegmentError> {
        let first = self.last_entry_of(number)?;
        let start = first.map_or(0, |(_, position)| position);
        let has_gaps = self.log.segment.has_gaps();
        let mut at = start;
        let mut last = start;
        let mut skipped = None;
        let mut walk = Walk::headers(self.log, start, len).waiting(self.may_wait);
        loop {
            let expected = skipped.as_ref().map(BatchHeader::next_offset);
            let header = if at < len { walk.header(at)?.ok() } else { None };
            let fits = |header: &BatchHeader| match (expected, first) {
                (Some(expected), _) => may_follow(expected, header.base_offset, has_gaps),
                // A damaged index can lead to an entry beyond the wanted offset, which would look like a gap.
                (None, Some((offset, position))) => {
                    offset <= wanted && position > 0 && header.last_offset() == offset
                }
                (None, None) => may_follow(self.log.segment.base(), header.base_offset, has_gaps),
            };
            let Some(header) = header.filter(|it| fits(it) && (has_gaps || it.base_offset <= wanted)) else {
                return Ok(Err(ChainBreak { at, at_once: expected.is_none() && first.is_some() }));
            };
            if header.next_offset() > wanted {
                let after = at + header.length as u64;
                let next = || {
                    let is_needed = after < len && !self.log.is_trusted(at, after);
                    if is_needed { walk.header(after).map(Result::ok) } else { Ok(None) }
                };
                if ends_too_late(&self.log.segment, &header, expected, next)? {
                    return Ok(Err(ChainBreak { at, at_once: expected.is_none() && first.is_some() }));
                }
                if let Some(skipped) = skipped.filter(|_| header.base_offset > wanted) {
                    self.check_skipped(last, &skipped, header.base_offset)?;
                }
                let index_is_wrong = last - start > self.interval;
                return Ok(Ok(FoundBatch { at, header, index_is_wrong }));
            }
            last = at;
            // Missing index entries make this search long, so only a caller that may wait continues.
            if !self.may_wait && last - start > self.interval {
                return Err(SegmentError::WouldWait);
            }
            skipped = Some(header);
            at += header.length as u64;
        }
    }

    /// The header at `at`. `None` unless it is valid and the batch ends within `len`. May wait for the disk.
    fn header(&self, at: u64, len: u64) -> io::Result<Option<BatchHeader>> {
        Ok(header_at(self.log, at)?.filter(|header| header.length as u64 <= len.saturating_sub(at)))
    }

    /// The batch that an index entry names, if it is intact.
    fn named_batch(&self, entry: (Offset, u64), len: u64) -> Result<Option<BatchHeader>, SegmentError> {
        let (offset, at) = entry;
        if at == 0 || at >= len {
            return Ok(None);
        }
        let header = self.whole_batch(at, len)?;
        Ok(header.filter(|header| header.last_offset() == offset && header.base_offset <= offset))
    }

    /// The batch at `at`, if its CRC matches.
    fn whole_batch(&self, at: u64, len: u64) -> Result<Option<BatchHeader>, SegmentError> {
        let Some(header) = self.header(at, len)? else { return Ok(None) };
        Ok(crc_matches(self.log, at, &header)?.then_some(header))
    }

    /// The last of the first `count` index entries.
    fn last_entry_of(&self, count: u64) -> Result<Option<(Offset, u64)>, SegmentError> {
        let Some(number) = count.checked_sub(1) else { return Ok(None) };
        let mut entry = [0; OFFSET_ENTRY];
        let at = number.saturating_mul(OFFSET_ENTRY as u64);
        if at + OFFSET_ENTRY as u64 > self.index_len() {
            return Ok(None);
        }
        let read = self.read_index(&mut entry, at)?;
        Ok((read == OFFSET_ENTRY).then(|| read_offset_entry(self.log.segment.base(), entry)))
    }

    fn index_len(&self) -> u64 {
        if self.index.is_some() { self.log.segment.index_len() } else { 0 }
    }

    fn read_index(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let Some(index) = self.index else { return Ok(0) };
        if self.may_wait {
            read_around_bad_blocks(index.as_ref(), buf, at)
        } else {
            index.read_at_nowait(buf, at)
        }
    }
}
