//! Tells whether a group will soon lose records. Each limit warns when the backlog has used three quarters of it.

use std::fmt;

use super::{MINUTE, Observation, UsualPause, Wait, time_span};

/// The limits that apply to a partition. `None` stands for no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<u64>,
    /// The size of the partition, if the disk is near its limit and will take from this topic.
    pub disk_bytes: Option<u64>,
}

/// The unread records of a group in a partition.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// By the timestamp of the oldest one, as retention sees it. `None` if that is unknown.
    pub age_ms: Option<i64>,
    /// The least such age since the group last kept up. A group that reads too slowly lets it grow, although its lag falls.
    pub least_age_ms: Option<i64>,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Risk {
    DiskLimit,
    Size,
    Age { left_ms: i64 },
}

impl Limits {
    /// How long a group must lose ground before its records can be at risk.
    pub fn grace_ms(&self, stuck_after_ms: i64) -> i64 {
        self.retention_ms.map_or(MINUTE, |it| it / 4).min(stuck_after_ms).min(MINUTE)
    }

    pub fn risk(
        &self,
        wait: &Wait,
        observation: Observation,
        backlog: Backlog,
        usual_pause: Option<UsualPause>,
        stuck_after_ms: i64,
    ) -> Option<Risk> {
        let grace_ms = self.grace_ms(stuck_after_ms);
        let loses_ground = wait.loses_ground(observation, grace_ms);
        let is_aging = backlog
            .age_ms
            .zip(backlog.least_age_ms)
            .is_some_and(|(age, least)| age.saturating_sub(least) >= grace_ms);
        let usual_ms = UsualPause::tolerance_ms(usual_pause, 0);
        let returns_in_time = |limit_ms: i64| wait.age_ms(observation.at) < usual_ms && usual_ms < limit_ms;
        let by_age = self.retention_ms.filter(|it| !returns_in_time(*it)).zip(backlog.age_ms);
        let by_age = by_age.filter(|(limit_ms, age_ms)| *age_ms >= limit_ms / 4 * 3);
        let is_filled = |limit: Option<u64>| limit.is_some_and(|it| backlog.bytes >= it / 4 * 3);
        let risks = [
            is_filled(self.disk_bytes).then_some(Risk::DiskLimit),
            is_filled(self.retention_bytes).then_some(Risk::Size),
            by_age.map(|(limit_ms, age_ms)| Risk::Age { left_ms: limit_ms.saturating_sub(age_ms) }),
        ];
        risks.into_iter().flatten().find(|it| loses_ground || (is_aging && matches!(it, Risk::Age { .. })))
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = |left_ms: i64| match left_ms {
            ..1000 => "at any moment".into(),
            _ => format!("in {}", time_span(left_ms)),
        };
        match *self {
            Self::DiskLimit => f.write_str("the disk is near log.retention.disk.percent"),
            Self::Size => f.write_str("they fill most of retention.bytes"),
            Self::Age { left_ms } => write!(f, "retention.ms can delete the oldest {}", when(left_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumers::{DAY_MS, HOUR};

    fn risk(limits: Limits, hours: i64, position: i64, usual_pause: Option<UsualPause>) -> Option<Risk> {
        let first = Observation { work: 0, position: 0, end: 1000, at: 0 };
        let observation = Observation { work: position, position, at: hours * HOUR, ..first };
        let mut wait = Wait::new(first, 0);
        wait.observe(observation, 5 * MINUTE);
        let age_ms = Some(observation.at);
        let backlog = Backlog { age_ms, least_age_ms: age_ms, bytes: observation.lag() as u64 };
        limits.risk(&wait, observation, backlog, usual_pause, 5 * MINUTE)
    }

    #[test]
    fn the_warning_leaves_a_quarter_of_each_limit() {
        let by_age = Limits { retention_ms: Some(DAY_MS), ..Limits::default() };
        assert_eq!(
            [17, 18].map(|it| risk(by_age, it, 0, None)),
            [None, Some(Risk::Age { left_ms: 6 * HOUR })]
        );
        let by_size = |bytes| risk(Limits { retention_bytes: Some(bytes), ..Limits::default() }, 1, 0, None);
        assert_eq!([1300, 1400].map(by_size), [Some(Risk::Size), None]);
    }

    #[test]
    fn a_group_that_catches_up_or_usually_returns_in_time_is_not_at_risk() {
        let limits = Limits { retention_ms: Some(DAY_MS), ..Limits::default() };
        assert_eq!(risk(limits, 20, 10, None), None);
        let usual_pause = |hours: i64| {
            let first = UsualPause::after_return(None, hours * HOUR, -hours * HOUR);
            Some(UsualPause::after_return(Some(first), hours * HOUR, 0))
        };
        assert_eq!([18, 24].map(|it| risk(limits, 19, 0, usual_pause(it)).is_some()), [false, true]);
    }
}
