//! The pauses that are usual for a group in a topic, such as the day between two runs of a nightly job.
//!
//! A pause is usual only when it has recurred. A single one may have been an outage, and must not hide the next outage.

use serde::{Deserialize, Serialize};

use super::{DAY_MS, WARNING_MS};

/// A job that pauses on weekends shows its longest pause within this time.
const WEEK_AND_A_DAY: i64 = 8 * DAY_MS;

/// The recent pauses from which a group has returned. Version 0.6.0 stores only the first two fields.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UsualPause {
    /// The longest pause, and its end.
    pause_ms: i64,
    returned_at: i64,
    /// The latest pause, unless it is the longest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    latest: Option<Pause>,
    /// The longest pause that has recurred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    usual: Option<Pause>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct Pause {
    ms: i64,
    returned_at: i64,
}

impl UsualPause {
    /// The pauses after a return.
    pub fn after_return(known: Option<Self>, pause_ms: i64, now: i64) -> Self {
        let new = Pause { ms: pause_ms, returned_at: now };
        let Some(known) = known else {
            return Self { pause_ms, returned_at: now, latest: None, usual: None };
        };
        let latest = known.latest.unwrap_or(known.longest());
        // The group returns from one pause in each of its partitions, and each return can come in another review.
        if !new.follows(latest) && pause_ms / 5 * 4 <= latest.ms {
            return known;
        }
        let usual = known.usual.filter(|it| now < it.outdated_at());
        let earlier = [Some(known.longest()), Some(latest), usual].into_iter().flatten();
        let recurred_ms = earlier.filter(|it| new.repeats(*it)).map(|it| it.ms.min(pause_ms)).max();
        let longest = new.or_longer(Some(known.longest()));
        Self {
            pause_ms: longest.ms,
            returned_at: longest.returned_at,
            latest: Some(new).filter(|it| *it != longest),
            usual: recurred_ms.map(|ms| Pause { ms, ..new }.or_longer(usual)).or(usual),
        }
    }

    /// `None` until a pause has recurred.
    pub fn usual_ms(self) -> Option<i64> {
        self.usual.map(|it| it.ms)
    }

    /// How long records may wait for a group before that is a fault.
    pub fn tolerance_ms(usual_pause: Option<Self>, stuck_after_ms: i64) -> i64 {
        usual_pause
            .and_then(Self::usual_ms)
            .map_or(0, |ms| ms.saturating_add(ms / 4))
            .saturating_add(stuck_after_ms)
    }

    /// Whether the pauses were outages after all, because the group has run without one since `running_since`, or has not returned again.
    pub fn is_over(self, running_since: Option<i64>, now: i64) -> bool {
        running_since.is_some_and(|since| now - since > WARNING_MS)
            || now
                >= self.longest().outdated_at().saturating_add(self.pause_ms).saturating_add(WEEK_AND_A_DAY)
    }

    fn longest(self) -> Pause {
        Pause { ms: self.pause_ms, returned_at: self.returned_at }
    }
}

impl Pause {
    /// Whether it began after the other one had ended. The reviews see both times only roughly.
    fn follows(self, earlier: Self) -> bool {
        let overlap_ms = earlier.returned_at.saturating_sub(self.returned_at.saturating_sub(self.ms));
        overlap_ms <= self.ms.min(earlier.ms) / 4
    }

    /// Whether it is a second pause, and neither is more than twice as long as the other.
    fn repeats(self, earlier: Self) -> bool {
        self.follows(earlier) && self.ms.min(earlier.ms) >= self.ms.max(earlier.ms) / 2
    }

    /// The longer of the two. A pause of almost its length renews the earlier one, and without that it gives way in the end.
    fn or_longer(self, earlier: Option<Self>) -> Self {
        match earlier.filter(|it| self.returned_at < it.outdated_at()) {
            Some(it) if self.ms < it.ms / 5 * 4 => it,
            Some(it) => Self { ms: it.ms.max(self.ms), ..self },
            None => self,
        }
    }

    fn outdated_at(self) -> i64 {
        self.returned_at.saturating_add(self.ms).saturating_add(WEEK_AND_A_DAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumers::MINUTE;

    /// Each return is the length of a pause and its end, in minutes.
    fn usual_minutes(returns: impl IntoIterator<Item = (i64, i64)>) -> Option<i64> {
        let add = |usual_pause, (pause, at)| {
            Some(UsualPause::after_return(usual_pause, pause * MINUTE, at * MINUTE))
        };
        returns.into_iter().fold(None, add)?.usual_ms().map(|it| it / MINUTE)
    }

    #[test]
    fn a_pause_is_usual_only_when_it_has_recurred() {
        assert_eq!(usual_minutes([(10, 10)]), None);
        assert_eq!(usual_minutes([(10, 10), (12, 100)]), Some(10));
        assert_eq!(usual_minutes([(10, 10), (600, 1000)]), None);
        assert_eq!(usual_minutes([(600, 600), (10, 1000)]), None);
        assert_eq!(usual_minutes([(60, 60), (60, 120), (100, 220)]), Some(60));
    }

    #[test]
    fn returns_in_several_partitions_are_one_pause() {
        assert_eq!(usual_minutes([(10, 10), (11, 11), (18, 18), (30, 30)]), None);
        // An hourly job that takes 20 minutes to reach its last partition.
        assert_eq!(usual_minutes([(60, 60), (60, 80), (60, 120)]), Some(60));
        // Records reach one of its partitions only late.
        assert_eq!(usual_minutes([(6, 60), (61, 61), (6, 120), (60, 121)]), Some(60));
    }

    #[test]
    fn weekends_are_remembered_and_one_long_outage_is_never_usual() {
        let usual_days = |pauses: &[i64]| {
            let returns = pauses.iter().scan(0, |now, days| {
                *now += days * 1440;
                Some((days * 1440, *now))
            });
            usual_minutes(returns).map(|it| it / 1440)
        };
        assert_eq!(usual_days(&[3, 1, 1, 1, 1]), Some(1));
        assert_eq!(usual_days(&[3, 1, 1, 1, 1].repeat(10)), Some(3));
        assert_eq!(usual_days(&[1, 1, 5]), Some(1));
        assert_eq!(usual_days(&[&[3, 3][..], &[1; 30]].concat()), Some(1));
    }

    #[test]
    fn a_service_that_runs_for_a_day_has_no_usual_pause() {
        let usual_pause = UsualPause::after_return(None, 600_000, 0);
        let is_over = |running_since| usual_pause.is_over(running_since, 2 * DAY_MS);
        assert_eq!([None, Some(DAY_MS), Some(0)].map(is_over), [false, false, true]);
    }
}
