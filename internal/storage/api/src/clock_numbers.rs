//! Lower limits for ids and epochs, which follow from the clock.
//!
//! Clients outlive a restore, so a copy of the stored state must not give out numbers that the original has given out since.
//! A snapshot looks like a crash, and its counters are behind by an unknown amount. Only the clock has kept running. So numbers
//! start from the clock, and must be used more slowly than it advances.

use ottla_records::{LeaderEpoch, ProducerId, TimestampMs};

/// Epochs count the seconds since the start of 2026.
const EPOCH_ZERO_MS: i64 = 1_767_225_600_000;
/// A clock that is far ahead must leave epochs for later.
const EPOCH_MAX: i64 = (i32::MAX - (1 << 26)) as i64;
/// Old data has epochs that were counted from 0, and never got this far.
const FROM_CLOCK_MIN: i32 = 1 << 24;
/// With this rate, ids fit into the numbers of JSON for two centuries.
const PRODUCER_IDS_PER_MS: i64 = 1024;
const PRODUCER_ID_MAX: i64 = 1 << 62;
/// Schema ids have only 31 bits, so they follow the clock in a cycle: the milliseconds for each id, and the ids in a cycle.
/// This one has 250 ids a second, and lasts for 35 hours.
const SCHEMA_ID_CYCLE: (i64, i64) = (4, 32_000_000);
/// A restore can skip a whole cycle. So the upper half of the ids has a smaller one, which leaves ids for thousands of restores.
const HIGH_SCHEMA_ID_CYCLE: (i64, i64) = (1000, 100_000);
const HIGH_SCHEMA_ID_MIN: i32 = 1 << 30;
/// Starts are far more frequent than restores, so they have a small cycle. The clock's seconds pass that many ids in 28 hours.
const START_SCHEMA_ID_CYCLE: (i64, i64) = (4, 100_000);
/// A start skips at least this many schema ids. The cycle passes them in four seconds, so most crash loops skip no whole cycle.
const START_SCHEMA_IDS_SKIPPED: i32 = 1000;

/// The lowest epoch that a leader or a group may begin at this time.
pub fn lowest_epoch(now: TimestampMs) -> i32 {
    (now.0.saturating_sub(EPOCH_ZERO_MS) / 1000).clamp(0, EPOCH_MAX) as i32
}

/// Whether a leader epoch was taken from the clock. In old data, epochs are counted from 0.
pub fn is_from_clock(epoch: LeaderEpoch) -> bool {
    epoch.0 >= FROM_CLOCK_MIN
}

/// The lowest producer id that may be reserved at this time.
pub fn lowest_producer_id(now: TimestampMs) -> ProducerId {
    ProducerId(now.0.saturating_mul(PRODUCER_IDS_PER_MS).clamp(0, PRODUCER_ID_MAX))
}

/// The highest schema id that a restore at this time counts as taken. The original may have given out the ids up to `used`, and an
/// earlier restore of the same backup those after its own result.
///
/// The result is the next id at the clock's position in the cycle. So the time between two restores decides how far apart their ids
/// are, whatever their restore points.
pub fn taken_schema_id(used: i32, now: TimestampMs) -> i32 {
    let seconds = lowest_epoch(now);
    if seconds == 0 {
        return used;
    }
    // Older restores have continued from the seconds.
    let lowest = used.max(seconds);
    next_in_cycle(
        lowest,
        if lowest < HIGH_SCHEMA_ID_MIN { SCHEMA_ID_CYCLE } else { HIGH_SCHEMA_ID_CYCLE },
        now,
    )
}

/// Like [`taken_schema_id`], for any start: its data may be a snapshot. `highest` is the highest stored id. Starts never skip the
/// last 67 million ids, so they cannot use the ids up.
pub fn taken_schema_id_at_start(highest: i32, now: TimestampMs) -> i32 {
    let lowest = highest.saturating_add(START_SCHEMA_IDS_SKIPPED).max(lowest_epoch(now));
    let taken = next_in_cycle(lowest, START_SCHEMA_ID_CYCLE, now);
    if i64::from(taken) < EPOCH_MAX { taken } else { highest }
}

/// The first id from `lowest` on that is at the clock's position in the cycle.
fn next_in_cycle(lowest: i32, (step_ms, ids): (i64, i64), now: TimestampMs) -> i32 {
    let position = now.0.saturating_sub(EPOCH_ZERO_MS) / step_ms;
    lowest.saturating_add((position - i64::from(lowest)).rem_euclid(ids) as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken_at(used: i32, seconds: i64) -> i32 {
        taken_schema_id(used, TimestampMs(EPOCH_ZERO_MS + seconds * 1000))
    }

    #[test]
    fn two_restores_leave_each_other_room_for_a_burst_of_schemas() {
        // The second restore may have another restore point, and the backup may have the ids of an earlier restore.
        for (first, second) in
            [(10_000, 10_000), (10_500, 10_000), (50_012_345, 50_012_345), (50_012_345, 10_000)]
        {
            for start in (30_000_000..30_200_000).step_by(997) {
                for pause in [4, 60, 3600, 86_400, 126_000] {
                    let (one, other) = (taken_at(first, start), taken_at(second, start + pause));
                    assert!(one >= first && other >= second && i64::from(one) >= start);
                    assert!(one.abs_diff(other) >= 1000, "{first}, {second} at {start} + {pause}");
                }
            }
        }
    }

    #[test]
    fn a_loop_of_restores_leaves_ids_for_later() {
        let last = (0..5000).fold(0, |highest, it| taken_at(highest + 10_000, 30_000_000 + it * 5));
        assert!(last < 1_700_000_000, "{last}");
        assert_eq!(taken_at(last, 31_000_060) - taken_at(last, 31_000_000), 60);
        assert_eq!([taken_at(10_000, -5), taken_at(i32::MAX, 7)], [10_000, i32::MAX]);
    }

    fn taken_at_start(highest: i32, ms: i64) -> i32 {
        taken_schema_id_at_start(highest, TimestampMs(EPOCH_ZERO_MS + ms))
    }

    #[test]
    fn a_start_on_a_snapshot_leaves_room_for_the_schemas_of_the_original() {
        for start in (30_000_000_000..30_200_000_000).step_by(999_983) {
            let original = taken_at_start(7, start);
            for pause in [400, 60_000, 399_000, 101_000_000, 3_000_000_000] {
                assert!(taken_at_start(7, start + pause).abs_diff(original) >= 100, "{start} + {pause}");
                assert!(taken_at_start(original, start + pause) >= original + 1000);
            }
        }
    }

    #[test]
    fn starts_with_new_schemas_do_not_use_up_the_ids() {
        let last = |starts: i64, pause_ms: i64| {
            (0..starts).fold(0, |highest, it| taken_at_start(highest, 30_000_000_000 + it * pause_ms) + 1)
        };
        assert!(last(100_000, 5000) < 160_000_000);
        assert!(last(3650, 86_400_000) < 400_000_000);
        assert!(last(100_000, 100) < i32::MAX - 60_000_000);
    }

    #[test]
    fn a_wrong_clock_leaves_numbers_for_later() {
        for now in [i64::MIN, 0, i64::MAX].map(TimestampMs) {
            assert!((0..i32::MAX - 1_000_000).contains(&lowest_epoch(now)));
            assert!((0..=i64::MAX / 2 + 1).contains(&lowest_producer_id(now).0));
        }
        let now = TimestampMs(1_800_000_000_000);
        assert_eq!(lowest_epoch(TimestampMs(now.0 + 1000)), lowest_epoch(now) + 1);
        assert!(is_from_clock(LeaderEpoch(lowest_epoch(now))) && lowest_producer_id(now).0 < 1 << 53);
    }
}
