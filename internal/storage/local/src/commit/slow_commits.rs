//! Notices a disk that answers, but too slowly for producers. A single slow commit raises nothing.

use std::time::Duration;

use ottla_storage::conditions::{Case, Conditions, catalogue::DISK_SLOW};

/// A request can wait for several commits, and producers usually time out after 30 s.
const SLOW: Duration = Duration::from_secs(2);
/// This many slow commits raise the condition, if each ends within [`GAP_MAX`] after the last one.
const COUNT: u32 = 3;
const GAP_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct SlowCommits {
    count: u32,
    last_end: Duration,
}

impl SlowCommits {
    /// Call this after each commit.
    pub(super) fn note(&mut self, began: Duration, now: Duration, conditions: &Conditions) {
        let time = now.saturating_sub(began);
        if time < SLOW {
            return;
        }
        self.count = if now <= self.last_end + GAP_MAX { self.count.saturating_add(1) } else { 1 };
        self.last_end = now;
        if self.count >= COUNT {
            let detail = format_args!("a write of records took {} s", time.as_secs());
            conditions.raise(&DISK_SLOW, Case::of_broker(&detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_storage::{Clock, ManualClock};

    use super::*;

    #[test]
    fn only_repeated_slow_commits_raise_the_condition() {
        let clock = Arc::new(ManualClock::at(0));
        let conditions = Conditions::new(clock.clone());
        let mut slow = SlowCommits::default();
        let commits = [(0, 3), (61, 3), (0, 1), (0, 3), (0, 3), (59, 0), (2, 0)];
        let cases = commits.map(|(pause_seconds, commit_seconds)| {
            clock.advance(Duration::from_secs(pause_seconds));
            let began = clock.monotonic();
            clock.advance(Duration::from_secs(commit_seconds));
            slow.note(began, clock.monotonic(), &conditions);
            conditions.cases("disk-slow").len()
        });
        assert_eq!(cases, [0, 0, 0, 0, 1, 1, 0]);
    }
}
