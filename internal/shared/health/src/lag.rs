//! Counts the lag of a group, and judges the group by a single observation. The broker [follows groups over time](crate::consumers), so its judgement wins.

use std::ops::Range;

use crate::{ExplainsLag, catalogue, gaps::Gaps};

/// A larger lag in records needs an explanation.
pub const LAG_MAX: i64 = 10_000;

/// A consumer group or a queue at one moment.
pub struct Observation<'a> {
    pub is_queue: bool,
    /// Whether it has members, or workers that use HTTP.
    pub is_running: bool,
    /// The lag in the partitions with a commit.
    pub known: i64,
    /// The records in the partitions without a commit.
    pub uncommitted: i64,
    /// The user's replacement for [`LAG_MAX`].
    pub limit: Option<i64>,
    /// Whether a broker reports the condition with this code for it.
    pub is_reported: &'a dyn Fn(&str) -> bool,
    /// Whether a broker has more cases of the condition with this code than it lists.
    pub has_unlisted: &'a dyn Fn(&str) -> bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    Fine,
    /// It runs, and is too far behind.
    Behind,
    /// It does not run, and is too far behind. For a queue, one job is enough.
    Stopped,
    /// The partitions without a commit could take it above the limit. That is no fault, because a healthy consumer that started at the
    /// end looks the same until it gets a record.
    Unknown,
}

/// The lag of a group at `position` in a partition whose log has these offsets. Deleted records and gaps do not count.
pub fn records_behind(position: i64, log: Range<i64>, gaps: &Gaps) -> i64 {
    gaps.records(position.max(log.start)..log.end)
}

pub fn judge(observation: &Observation<'_>) -> Verdict {
    let &Observation { is_queue, is_running, known, uncommitted, limit, is_reported, has_unlisted } =
        observation;
    let lag_max = limit.unwrap_or(LAG_MAX);
    let verdict = match is_running {
        true if known > lag_max => Verdict::Behind,
        false if known > lag_max || (is_queue && known > 0) => Verdict::Stopped,
        _ if known.saturating_add(uncommitted) > lag_max => Verdict::Unknown,
        _ => return Verdict::Fine,
    };
    let is_explained = catalogue::all().any(|it| match (it.explains_lag, limit) {
        (ExplainsLag::Never, _) | (ExplainsLag::IfStopped | ExplainsLag::UnlessUserLimit, Some(_)) => false,
        (ExplainsLag::IfStopped, None) => verdict == Verdict::Stopped && is_reported(it.code),
        (ExplainsLag::Always, Some(_)) => is_reported(it.code),
        // An unlisted case may be this group's. If it is not, the broker reports the fault itself.
        (ExplainsLag::UnlessUserLimit | ExplainsLag::Always, None) => {
            is_reported(it.code) || has_unlisted(it.code)
        }
    });
    if is_explained { Verdict::Fine } else { verdict }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn only_records_that_exist_are_lag() {
        let behind = |position| records_behind(position, 100..150, &Gaps::NONE);
        assert_eq!([1, 100, 130, 150, i64::MAX].map(behind), [50, 50, 20, 0, 0]);
        assert_eq!(records_behind(1, 50_001..50_001, &Gaps::NONE), 0);
        assert_eq!(records_behind(1, 100..150, &Gaps::from_iter([90..110, 120..145])), 15);
    }

    #[test]
    fn the_broker_explains_a_lag_unless_the_user_has_chosen_a_limit() {
        for (is_queue, is_running, known, uncommitted, limit, code, expected) in [
            (false, true, LAG_MAX, 0, None, "", Fine),
            (false, true, LAG_MAX + 1, 1, None, "group-stuck", Behind),
            (false, false, LAG_MAX, 0, None, "", Fine),
            (false, false, LAG_MAX + 1, 0, None, "", Stopped),
            (false, false, LAG_MAX + 1, 0, None, "group-stuck", Fine),
            (false, true, LAG_MAX, 1, None, "", Unknown),
            (false, true, 1, i64::MAX, None, "lag-explained", Fine),
            (false, true, LAG_MAX + 1, 0, None, "lag-explained", Fine),
            (false, false, LAG_MAX + 1, 0, None, "group-stopped", Fine),
            (false, true, LAG_MAX + 1, 0, Some(LAG_MAX), "lag-explained", Behind),
            (false, false, 1, 0, Some(0), "group-stopped", Stopped),
            (false, true, LAG_MAX + 1, 0, None, "more lag-explained", Fine),
            (true, true, 1, 0, Some(0), "more queue-paused", Behind),
            (true, false, 0, 0, None, "", Fine),
            (true, false, 1, 0, None, "", Stopped),
            (true, false, 1, 0, Some(0), "queue-paused", Fine),
            (true, true, 1, 0, Some(0), "queue-failing", Fine),
            (true, true, 1, 0, Some(0), "queue-stalled", Fine),
        ] {
            let is_reported = &|it: &str| it == code;
            let has_unlisted = &|it: &str| code.strip_prefix("more ") == Some(it);
            let observation =
                Observation { is_queue, is_running, known, uncommitted, limit, is_reported, has_unlisted };
            assert_eq!(
                judge(&observation),
                expected,
                "{is_queue} {is_running} {known} {uncommitted} {limit:?} {code}"
            );
        }
    }
}
