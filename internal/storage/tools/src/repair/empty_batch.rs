//! Writes the batches that take the place of lost ones.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, Offset};
use ottla_storage::gaps::{empty_batches, gap_batches};

use super::{
    log::{LogPlan, LostRange},
    transaction_plan::RestoredMarker,
};

/// Covers lost offsets of a log with the restored batches and markers, and with empty batches between them.
pub(super) fn cover(
    log: &LogPlan,
    range: LostRange,
    epoch: LeaderEpoch,
    write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let LostRange { mut from, next } = range;
    for (at, batch) in restored(log, &log.transactions.markers, range, epoch) {
        empty_batches(from..at, epoch).try_for_each(|batch| write(&batch))?;
        write(&batch)?;
        from = BatchHeader::parse(&batch).map_err(io::Error::other)?.next_offset();
    }
    if next == log.end {
        return gap_batches(from..next, epoch).try_for_each(|batch| write(&batch));
    }
    empty_batches(from..next, epoch).try_for_each(|batch| write(&batch))
}

/// The restored batches of a log and these markers, as far as they lie in a range.
pub(super) fn restored(
    log: &LogPlan,
    markers: &BTreeMap<Offset, RestoredMarker>,
    LostRange { from, next }: LostRange,
    epoch: LeaderEpoch,
) -> BTreeMap<Offset, Bytes> {
    let lost = from..next.max(from);
    let markers = markers.range(lost.clone()).map(|(at, marker)| (*at, marker.to_batch(*at, epoch)));
    log.restored.range(lost).map(|(at, batch)| (*at, batch.to_batch(epoch))).chain(markers).collect()
}
