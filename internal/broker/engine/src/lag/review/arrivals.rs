//! Tells from a log's stored arrivals which records have expired, and keeps those arrivals few.
//!
//! A record counts as arrived when a review has first noted a later end of its log. So a missing arrival only delays a deletion.

use std::time::Duration;

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Arrival, LogBounds};

/// The arrivals of one log, sorted by their ends.
pub(super) struct Arrivals(pub(super) Vec<Arrival>);

impl Arrivals {
    /// A repair can shorten a log, and an upgrade stores an arrival without an end. Later records must not count as arrived then.
    pub(super) fn new(stored: &[Arrival], end: Offset) -> Self {
        let mut all = Vec::from_iter(stored.iter().map(|it| Arrival { end: it.end.min(end), ..*it }));
        all.dedup_by_key(|it| it.end);
        Self(all)
    }

    /// The records before this offset had arrived by that time.
    pub(super) fn end_at(&self, time: TimestampMs) -> Offset {
        self.0.iter().rfind(|it| it.at <= time).map_or(Offset::ZERO, |it| it.end)
    }

    /// The time by which a record had arrived.
    pub(super) fn time_of(&self, offset: Offset) -> Option<TimestampMs> {
        self.0.iter().filter(|it| offset < it.end).map(|it| it.at).min()
    }

    /// Notes the end of a log that has grown, at most once in each `interval`. No rule asks about the records before `needed_from`.
    pub(super) fn renew(
        &mut self,
        log: LogId,
        bounds: LogBounds,
        needed_from: Offset,
        now: TimestampMs,
        interval: Duration,
    ) {
        self.0.retain(|it| it.end > bounds.log_start && it.end >= needed_from);
        let is_due = |last: &Arrival| {
            last.end < bounds.high_watermark && Duration::from_millis(now.0.abs_diff(last.at.0)) >= interval
        };
        if bounds.log_start < bounds.high_watermark && self.0.last().is_none_or(is_due) {
            self.0.push(Arrival { log, end: bounds.high_watermark, at: now });
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::LeaderEpoch;

    use super::*;

    fn arrivals(pairs: &[(i64, i64)]) -> Vec<Arrival> {
        pairs
            .iter()
            .map(|(end, at)| Arrival { log: LogId(1), end: Offset(*end), at: TimestampMs(*at) })
            .collect()
    }

    #[test]
    fn no_record_beyond_the_end_of_a_log_counts_as_arrived() {
        let found = Arrivals::new(&arrivals(&[(5, 10), (20, 20), (i64::MAX, 30)]), Offset(8));
        assert_eq!(found.0, arrivals(&[(5, 10), (8, 20)]));
        assert_eq!([9, 10, 99].map(|at| found.end_at(TimestampMs(at)).0), [0, 5, 8]);
        assert_eq!(
            [4, 5, 8].map(|offset| found.time_of(Offset(offset)).map(|it| it.0)),
            [Some(10), Some(20), None]
        );
    }

    #[test]
    fn a_log_keeps_only_the_arrivals_that_a_rule_can_need() {
        for (start, end, needed_from, now, expected) in [
            (0, 8, 0, 99, &[(5, 10), (8, 20)][..]),
            (0, 9, 0, 29, &[(5, 10), (8, 20)]),
            (0, 9, 0, 30, &[(5, 10), (8, 20), (9, 30)]),
            (5, 8, 0, 99, &[(8, 20)]),
            (0, 8, 8, 99, &[(8, 20)]),
            (8, 8, 0, 99, &[]),
            (8, 9, 0, 21, &[(9, 21)]),
            // The clock was set back.
            (0, 9, 0, 3, &[(5, 10), (8, 20), (9, 3)]),
        ] {
            let mut found = Arrivals(arrivals(&[(5, 10), (8, 20)]));
            let bounds = LogBounds {
                log_start: Offset(start),
                high_watermark: Offset(end),
                last_stable: Offset(end),
                leader_epoch: LeaderEpoch::NONE,
            };
            found.renew(LogId(1), bounds, Offset(needed_from), TimestampMs(now), Duration::from_millis(10));
            assert_eq!(found.0, arrivals(expected), "{start}..{end} at {now}");
        }
    }
}
