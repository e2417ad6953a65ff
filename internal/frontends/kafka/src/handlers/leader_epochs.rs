//! Relates the leader epochs of a log to its offsets (KIP-320).

use std::sync::Arc;

use ottla_protocol::{ErrorCode, messages::fetch::FetchPartition};
use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::{EpochEnd, Log, gaps::gaps_of};

/// The end of a leader epoch for a client that looks for truncation. It includes a gap that follows the epoch, because the client may
/// have read the lost records there, and continues behind the gap without a reset.
pub(super) fn end_with_gap(log: &Arc<dyn Log>, current: LeaderEpoch, epoch: LeaderEpoch) -> Option<EpochEnd> {
    let end = end_of_epoch(log, current, epoch)?;
    Some(EpochEnd { end_offset: Offset(gaps_of(&**log).pass(end.end_offset.0)), ..end })
}

/// The end of a leader epoch, like [`Log::end_of_epoch`], but including the `current` epoch. The log
/// itself learns of an epoch only when its first record is written.
fn end_of_epoch(log: &Arc<dyn Log>, current: LeaderEpoch, epoch: LeaderEpoch) -> Option<EpochEnd> {
    if epoch < LeaderEpoch(0) || epoch > current {
        return None;
    }
    // Records that are appended after this line do not matter: the bounds were correct when they were read.
    let bounds = log.bounds();
    let unwritten = || {
        let last = bounds.leader_epoch;
        let found = if epoch == current || last == LeaderEpoch::NONE { epoch } else { last };
        EpochEnd { epoch: found, end_offset: bounds.high_watermark }
    };
    Some(log.end_of_epoch(epoch).unwrap_or_else(unwritten))
}

/// Finds out whether the client has fetched records that this log does not have (KIP-595). That is so if the
/// client's last epoch ended earlier here. Returns the end of that epoch in this log.
///
/// # Errors
/// OFFSET_OUT_OF_RANGE if the epoch is unknown. The client then has to find a new position.
pub(super) fn diverging(
    log: &Arc<dyn Log>,
    current: LeaderEpoch,
    from: &FetchPartition,
) -> Result<Option<EpochEnd>, ErrorCode> {
    if from.last_fetched_epoch < 0 {
        return Ok(None);
    }
    let end = end_with_gap(log, current, LeaderEpoch(from.last_fetched_epoch))
        .ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
    let behind = end.epoch.0 < from.last_fetched_epoch || end.end_offset.0 < from.fetch_offset;
    Ok(behind.then_some(end))
}

/// The leader epoch of the record at `offset`. At the end of the log, it is the epoch of the next record.
/// `offset` must not be past the end.
pub(super) fn epoch_at(log: &Arc<dyn Log>, current: LeaderEpoch, offset: Offset) -> LeaderEpoch {
    first_epoch_past(offset, current, |epoch| end_of_epoch(log, current, epoch))
}

/// The lowest epoch that ends after `offset`, or else `current`. It is 0 for a record from before all epochs that the log knows.
fn first_epoch_past(
    offset: Offset,
    current: LeaderEpoch,
    mut end_of: impl FnMut(LeaderEpoch) -> Option<EpochEnd>,
) -> LeaderEpoch {
    // Most logs have few epochs, so a step back finds the answer soonest. But epochs follow the clock, and millions may lie
    // before the first known one. So every second step halves the range.
    let mut low = 0;
    let mut high = current.0;
    let mut halves = false;
    while low < high {
        let asked = if halves { low.midpoint(high) } else { high - 1 };
        match end_of(LeaderEpoch(asked)) {
            Some(end) if end.end_offset > offset && end.epoch.0 <= asked => high = end.epoch.0,
            _ => low = asked + 1,
        }
        halves = !halves;
    }
    LeaderEpoch(high)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_of_any_offset_takes_few_steps() {
        let current = LeaderEpoch(i32::MAX);
        for (first, distance, count) in [(0, 1, 0), (1, 1, 3), (30_000_000, 1, 1), (30_000_000, 86_400, 256)]
        {
            // Offset 0 has no known epoch, as after an import of old messages. Each epoch then has one offset.
            let known = Vec::from_iter((0..count).map(|it| LeaderEpoch(first + it * distance)));
            for (offset, expected) in (0..).zip([&[LeaderEpoch(0)], &known[..], &[current]].concat()) {
                let mut steps = 0;
                let found = first_epoch_past(Offset(offset), current, |asked| {
                    steps += 1;
                    assert!(steps <= 64, "offset {offset} of {count} epochs");
                    let begun = &known[..known.partition_point(|it| *it <= asked)];
                    let end_offset = Offset(1 + begun.len() as i64);
                    Some(EpochEnd { epoch: *begun.last().unwrap_or(&asked), end_offset })
                });
                assert_eq!(found, expected, "offset {offset} of {count} epochs");
            }
        }
    }
}
