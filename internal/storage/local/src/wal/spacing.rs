//! Spaces commits when many independent requests arrive. There is no I/O here.
//!
//! A commit for each such request would use up the operations of a cloud disk, or the CPU quota of a virtual machine.
//! All requests would then wait for many milliseconds.
//!
//! A pause ends early when as many batches wait as were unanswered at the end of the last commit. Clients that wait for their
//! answers reach that number as soon as each has sent its next request, so they never wait for the timer.

use std::time::Duration;

/// The time between two spaced commits.
const INTERVAL: Duration = Duration::from_micros(600);
/// After a quiet time, this many commits need no pause.
const BURST: u32 = 16;
/// Spacing ends when requests have not overlapped for this many commits.
const OVERLAP_COMMITS: u32 = 16;

#[derive(Debug, Default)]
pub(super) struct Spacing {
    /// When the next commit may begin in any case.
    due: Duration,
    /// The batches of the last commit, and those that arrived during it.
    expected: usize,
    /// How many batches waited when the pause began.
    before_pause: Option<usize>,
    /// How many more commits are spaced if no requests overlap.
    commits_left: u32,
}

impl Spacing {
    /// The time until which these batches should wait for more. After `None`, their commit counts as begun.
    pub(super) fn pause_until(&mut self, waiting: usize, now: Duration) -> Option<Duration> {
        if self.commits_left > 0 && waiting < self.expected && now < self.due {
            self.before_pause.get_or_insert(waiting);
            return Some(self.due);
        }
        let has_overlap = self.before_pause.take().is_some_and(|before| before < waiting);
        self.commits_left = if has_overlap { OVERLAP_COMMITS } else { self.commits_left.saturating_sub(1) };
        self.due = self.due.clamp(now.saturating_sub(INTERVAL * BURST), now) + INTERVAL;
        self.expected = waiting;
        None
    }

    /// Notes the end of a commit, during which this many batches have arrived.
    pub(super) fn commit_ended(&mut self, arrived: usize) {
        self.expected += arrived;
        if arrived > 0 {
            self.commits_left = OVERLAP_COMMITS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE_US: u64 = 150;

    /// Simulates 100 ms in which batches arrive at these microseconds. With a `round_trip`, each answer causes another batch.
    /// Returns the numbers of commits and of their batches, and the longest wait for a commit.
    fn simulate(mut arrivals: Vec<u64>, round_trip: Option<u64>) -> (usize, usize, u64) {
        let (mut spacing, mut now, mut seen) = (Spacing::default(), 0, (0, 0, 0));
        while now < 100_000 {
            let waiting = arrivals.partition_point(|at| *at <= now);
            if waiting == 0 || spacing.pause_until(waiting, Duration::from_micros(now)).is_some() {
                now += 10;
                continue;
            }
            seen = (seen.0 + 1, seen.1 + waiting, seen.2.max(now - arrivals[0]));
            now += WRITE_US;
            arrivals.drain(..waiting);
            spacing.commit_ended(arrivals.partition_point(|at| *at <= now));
            arrivals.extend((0..waiting).filter_map(|_| Some(now + round_trip?)));
        }
        seen
    }

    #[test]
    fn independent_requests_share_commits() {
        let (commits, _, longest) = simulate((0..1000).map(|it| it * 100).collect(), None);
        assert!((166..175).contains(&commits) && longest <= 600, "{commits} commits, {longest} us");
    }

    #[test]
    fn synchronous_clients_are_as_fast_together_as_alone() {
        for clients in [1, 2, 8] {
            let (_, batches, _) = simulate((0..clients).map(|it| it * 20).collect(), Some(50));
            assert!(
                batches as u64 >= clients * (100_000 / (WRITE_US + 50) - 2),
                "{clients} clients: {batches}"
            );
        }
    }

    #[test]
    fn a_lone_client_never_waits_whatever_its_number_of_partitions() {
        let arrivals = (0..500).flat_map(|request| vec![request * 200; 5 - request as usize % 5]);
        assert_eq!(simulate(arrivals.collect(), None), (500, 1500, 0));
    }

    #[test]
    fn rare_overlaps_cause_no_pause() {
        let arrivals = (1..=19).flat_map(|pair| [pair * 5000, pair * 5000 + 100]);
        assert_eq!(simulate(arrivals.collect(), None), (38, 38, WRITE_US - 100));
    }
}
