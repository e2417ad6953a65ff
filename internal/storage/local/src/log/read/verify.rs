//! Verifies all files of a segment for the scrubber, while the log is in use.

use std::{io, ops::Range, sync::Arc, time::Duration};

use ottla_records::Offset;
use ottla_storage::DiskFile;
use ottla_storage_files::{
    disk::unless_missing,
    segment::{Cleaned, LOST_CLEANED, Part, SegmentToVerify},
};

use super::{
    aborted::damage_of,
    content::{SegmentError, WRONG_CRC},
    readers::Readers,
    seek::Seek,
};
use crate::{log::LocalLog, segment::Segment};

/// The most ranges of one file. The last one then grows to cover further damage.
const RANGES_MAX: usize = 8;

/// A damaged file, the offsets that need it, and a description.
type DamagedPart = (Part, Range<Offset>, String);

impl Readers {
    /// Reads the files that `open` returns, and lists the offsets from the log start on that need a repair. Has wrong indexes
    /// rebuilt. The result means nothing if the segment has left the log meanwhile.
    pub(crate) fn verify_segment(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        open: &dyn Fn(Part) -> io::Result<Arc<dyn DiskFile>>,
    ) -> io::Result<Vec<DamagedPart>> {
        let base = segment.base();
        // The lengths must belong to the same moment as the end.
        let (end, mut lens, log_start, is_closed, is_swapping, txn_index) = log.view(|view| {
            let lens = [segment.len(), segment.index_len(), segment.time_index_len()];
            let is_closed = view.active.is_some_and(|active| base < active.base);
            let txn_index = view.transactions.index(base).copied();
            (view.end_of(segment), lens, view.log_start, is_closed, view.is_swapping, txn_index)
        });
        let mut found = Vec::new();
        let Some(end) = end.filter(|end| *end > log_start) else { return Ok(found) };
        let mut note = |part, offsets: Range<Offset>, what| {
            add(&mut found, (part, offsets.start.max(log_start)..offsets.end.min(end), what));
        };
        let Some(batches) = unless_missing(open(Part::Log))? else {
            note(Part::Log, base..end, "it is missing".into());
            return Ok(found);
        };
        lens[0] = lens[0].min(batches.len()?);
        let mut files = [batches.clone(), batches.clone(), batches];
        let mut needs_rebuild = false;
        for (at, part) in [(1, Part::Index), (2, Part::TimeIndex)] {
            match unless_missing(open(part))? {
                Some(index) if index.len()? >= lens[at] => files[at] = index,
                _ => (lens[at], needs_rebuild) = (0, true),
            }
        }
        let mut digest = segment.digest();
        // During a swap, the state of the new segment still has another name.
        if segment.has_gaps() && !is_swapping {
            match unless_missing(open(Part::Cleaned))? {
                Some(file) => {
                    digest =
                        Cleaned::read_from(file.as_ref())?.and_then(|it| it.digest_for(Some(end))).or(digest)
                }
                None => note(Part::Cleaned, base..end, LOST_CLEANED.into()),
            }
        }
        let is_cleaned = segment.has_gaps();
        let interval = log.settings().index_interval_bytes.into();
        let mut is_damaged = false;
        let whole =
            SegmentToVerify { base, end: Some(end), is_closed, is_cleaned, digest, files, lens, interval };
        whole.verify(&mut |finding| match finding.offsets {
            Some(mut offsets) => {
                if !offsets.is_empty()
                    && offsets.end < end
                    && let Ok(reachable) = self.first_reachable(segment, offsets.end)
                {
                    offsets.end = reachable.unwrap_or(end);
                }
                is_damaged = true;
                note(finding.part, offsets, finding.what);
            }
            None => needs_rebuild = true,
        })?;
        if let Some(index) = txn_index
            && let Err(error) = open(Part::TxnIndex).and_then(|file| index.check(file.as_ref()))
        {
            let (offsets, what) = damage_of(&index, &error).ok_or(error)?;
            log.state.trust_index(&index, Duration::ZERO);
            note(Part::TxnIndex, offsets, what);
        }
        // Beside damaged batches the indexes stay, because they tell the offsets and times of those batches.
        if is_damaged {
            segment.checked().forget(0, u64::MAX);
        } else if needs_rebuild {
            segment.allow_rebuild();
            self.want_rebuild(log, segment);
        }
        Ok(found)
    }

    /// The first offset from `offset` on that a consumer can seek to. Behind a damaged header, only an index entry leads to a batch.
    fn first_reachable(&self, segment: &Arc<Segment>, offset: Offset) -> io::Result<Option<Offset>> {
        let file = self.open_log(segment)?;
        let index = self.index(segment, Part::Index)?;
        let seek = Seek::waiting(&file, index.as_ref());
        let found = match seek.seek(offset, segment.len()) {
            // A damaged header may claim the offsets of later batches.
            Ok(found) if found.header.base_offset < offset => seek.seek_past(found.at, WRONG_CRC, offset),
            found => found,
        };
        Ok(if let Err(SegmentError::Damaged { readable, .. }) = found { readable } else { Some(offset) })
    }
}

fn add(found: &mut Vec<DamagedPart>, (part, offsets, what): DamagedPart) {
    let is_full = found.len() >= RANGES_MAX;
    match found.last_mut() {
        _ if offsets.is_empty() => {}
        Some((last, range, _)) if is_full && *last == part => range.end = range.end.max(offsets.end),
        _ => found.push((part, offsets, what)),
    }
}
