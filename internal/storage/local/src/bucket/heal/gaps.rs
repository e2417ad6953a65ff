//! Finds the places of the damaged batches in a segment that is not compacted.

use std::{io, ops::Range, sync::Arc};

use ottla_records::Offset;
use ottla_storage::DiskFile;
use ottla_storage_files::{
    disk::WithoutBadBlocks,
    segment::{Fault, Found, Walk},
};

/// The most gaps of one file. The last one then grows to cover further damage.
const GAPS_MAX: usize = 64;

/// Bytes that should be the batches with these offsets.
pub(super) struct Gap {
    pub(super) bytes: Range<u64>,
    pub(super) offsets: Range<Offset>,
}

/// The gaps in the first `len` bytes of a file. A gap is divided where a batch is known to begin, such as at `known`, because
/// the bucket may lack the batches before that one.
pub(super) fn find_gaps(
    file: Arc<dyn DiskFile>,
    len: u64,
    offsets: Range<Offset>,
    known: Option<(u64, Offset)>,
) -> io::Result<Vec<Gap>> {
    let file = WithoutBadBlocks(file);
    let mut gaps = Vec::<Gap>::new();
    let mut add = |from: (u64, Offset), to: (u64, Offset)| {
        let middle = known
            .filter(|it| (from.0..=to.0).contains(&it.0) && (from.1..to.1).contains(&it.1))
            .unwrap_or(from);
        for (from, to) in [(from, middle), (middle, to)].into_iter().filter(|(from, to)| from.1 < to.1) {
            match gaps.get_mut(GAPS_MAX - 1) {
                Some(last) => (last.bytes.end, last.offsets.end) = to,
                None => gaps.push(Gap { bytes: from.0..to.0, offsets: from.1..to.1 }),
            }
        }
    };
    let mut walk = Walk::new(&file, len, Some(offsets.start));
    let mut from = (0, offsets.start);
    while let Some(found) = walk.next()? {
        if let Found::Batch { at, header, fault: fault @ (None | Some(Fault::Crc)) } = found
            && (from.1..offsets.end).contains(&header.base_offset)
        {
            add(from, (at, header.base_offset));
            from = if fault.is_none() {
                (at + header.length as u64, header.next_offset())
            } else {
                (at, header.base_offset)
            };
        }
    }
    add(from, (len, offsets.end));
    Ok(gaps)
}
