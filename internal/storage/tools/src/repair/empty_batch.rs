//! Batches without records, which take the place of lost ones.
//!
//! A log ends with a marker instead, because librdkafka commits the offset behind a marker, but not behind an empty batch. Its
//! groups would show a lag for ever.

use std::io;

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{
    BatchHeader, LeaderEpoch, Offset, Outcome, ProducerEpoch, ProducerId, ProducerInstance, TimestampMs,
    batch::HEADER_SIZE,
};

use super::{
    log::{EMPTY_MAX, LogPlan, LostRange},
    transaction_plan::RestoredMarker,
};

/// A marker that ends no transaction.
const LAST_MARKER: RestoredMarker = RestoredMarker {
    producer: ProducerInstance { id: ProducerId::NONE, epoch: ProducerEpoch::NONE },
    outcome: Outcome::Commit,
    timestamp: TimestampMs::NONE,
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
        empty_batches(LostRange { from, next: at }, epoch).try_for_each(|batch| write(&batch))?;
        write(&batch)?;
        from = BatchHeader::parse(&batch).map_err(io::Error::other)?.next_offset();
    }
    let last = (from < next && next == log.end).then(|| next.plus(-1));
    empty_batches(LostRange { from, next: last.unwrap_or(next) }, epoch)
        .try_for_each(|batch| write(&batch))?;
    last.map_or(Ok(()), |at| write(&LAST_MARKER.to_batch(at, epoch)))
}

/// The restored batches of a log and these markers, as far as they lie in a range.
pub(super) fn restored(
    log: &LogPlan,
    markers: &SortedMap<Offset, RestoredMarker>,
    LostRange { from, next }: LostRange,
    epoch: LeaderEpoch,
) -> SortedMap<Offset, Bytes> {
    let markers = markers.range(from..next).map(|(at, marker)| (*at, marker.to_batch(*at, epoch)));
    log.restored.range(from..next).map(|(at, batch)| (*at, batch.to_batch(epoch))).chain(markers).collect()
}

/// Empty batches that cover a range of offsets. Compaction in Kafka leaves such batches too, and clients skip
/// them.
fn empty_batches(range: LostRange, epoch: LeaderEpoch) -> impl Iterator<Item = [u8; HEADER_SIZE]> {
    let mut at = range.from;
    std::iter::from_fn(move || {
        let offsets = (range.next.0 - at.0).min(EMPTY_MAX);
        let batch = (offsets > 0).then(|| BatchHeader::empty(at, offsets as i32, epoch).to_bytes());
        at = at.plus(offsets);
        batch
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_range_gets_several_batches() {
        let next = Offset(10 + EMPTY_MAX + 5);
        let headers: Vec<BatchHeader> = empty_batches(LostRange { from: Offset(10), next }, LeaderEpoch(3))
            .map(|batch| {
                let header = BatchHeader::parse(&batch).unwrap();
                assert!(header.crc_matches(&batch));
                header
            })
            .collect();
        let ranges: Vec<_> = headers.iter().map(|it| (it.base_offset.0, it.next_offset().0)).collect();
        assert_eq!(ranges, [(10, 10 + EMPTY_MAX), (10 + EMPTY_MAX, next.0)]);
        assert!(headers.iter().all(|it| it.record_count == 0 && it.leader_epoch == LeaderEpoch(3)));
    }
}
