//! Batches without records, which take the place of lost ones.

use std::io;

use ottla_records::{BatchHeader, LeaderEpoch, batch::HEADER_SIZE};

use super::log::{EMPTY_MAX, LogPlan, LostRange};

/// Covers lost offsets of a log with the restored markers, and with empty batches between them.
pub(super) fn cover(
    log: &LogPlan,
    LostRange { mut from, next }: LostRange,
    epoch: LeaderEpoch,
    write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    for (&at, marker) in log.transactions.markers.range(from..next) {
        empty_batches(LostRange { from, next: at }, epoch).try_for_each(|batch| write(&batch))?;
        write(&marker.to_batch(at, epoch))?;
        from = at.plus(1);
    }
    empty_batches(LostRange { from, next }, epoch).try_for_each(|batch| write(&batch))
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
    use ottla_records::Offset;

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
