//! Spaces commits when many independent requests arrive. There is no I/O here.
//!
//! A commit for each such request would use up the operations of a cloud disk, or the CPU quota of a virtual machine.
//! All requests would then wait for many milliseconds.
//!
//! A pause ends early when as many batches wait as were unanswered at the end of the last commit. Clients that wait for their
//! answers reach that number as soon as each has sent its next request. They wait for the timer only if they send fewer batches
//! than before. For example, sarama holds a record back while its partition has a batch in flight.
//!
//! Such a wait gains nothing, because every producer already waits for its answer. The broker detects this case when nothing arrives during
//! the following commit. If that keeps happening, the next commits have no pauses.

use std::{mem, ops::Range, time::Duration};

use super::arrivals::Arrivals;

/// The time between two spaced commits.
const INTERVAL: Duration = Duration::from_micros(600);
/// A disk with few operations lengthens that time by at most this.
const EXTRA_MAX: Duration = Duration::from_micros(1400);
/// After a quiet time, this many commits need no pause.
const BURST: u32 = 16;
/// Spacing ends when requests have not overlapped for this many commits.
const OVERLAP_COMMITS: u32 = 16;
/// Pauses count as useless when [`Spacing::silence`] reaches this.
const SILENCE_MAX: Duration = INTERVAL.saturating_mul(4);
/// This many commits then have no pause.
const UNSPACED_COMMITS: u32 = 1024;

#[derive(Debug, Default)]
pub(crate) struct Spacing {
    /// When the next commit may begin in any case.
    due: Duration,
    /// How much longer than [`INTERVAL`] the time between two commits is.
    extra: Duration,
    /// The batches of the last commit, and those that arrived during it.
    expected: usize,
    /// How many more commits are spaced if no requests overlap.
    commits_left: u32,
    is_pausing: bool,
    /// Whether the next commit has waited for batches that did not come.
    has_waited_in_vain: bool,
    /// The total time of the commits that have waited in vain, less an interval for each arrival during them. It stays low if
    /// requests are frequent enough to need spacing.
    silence: Duration,
    unspaced_left: u32,
}

/// The wait after a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// It ends when this many batches wait.
    pub(super) batches: usize,
    pub(super) time_max: Duration,
}

impl Spacing {
    /// Sets the time between two commits that the disk needs.
    pub(super) fn set_interval(&mut self, interval: Duration) {
        self.extra = interval.saturating_sub(INTERVAL).min(EXTRA_MAX);
    }

    /// Notes the batches that the next commit has taken.
    pub(super) fn taken(&mut self, taken: Arrivals) {
        self.has_waited_in_vain = mem::take(&mut self.is_pausing) && !taken.end_pause(self.expected);
        self.expected = taken.batches;
        if taken.groups > 1 {
            self.commits_left = OVERLAP_COMMITS;
        }
    }

    /// Notes the end of a commit's write, and what has arrived during it.
    pub(super) fn written(&mut self, Range { start: began, end }: Range<Duration>, arrived: Arrivals) {
        let interval = INTERVAL + self.extra;
        self.unspaced_left = self.unspaced_left.saturating_sub(1);
        if mem::take(&mut self.has_waited_in_vain) {
            // A single stall of the disk proves nothing.
            let time = (end - began).min(INTERVAL);
            self.silence = (self.silence + time).saturating_sub(interval * arrived.groups as u32);
        }
        if self.silence >= SILENCE_MAX {
            self.silence = Duration::ZERO;
            self.unspaced_left = UNSPACED_COMMITS;
        }
        self.due = self.due.clamp(began.saturating_sub(INTERVAL * BURST), began) + interval;
        self.expected += arrived.batches;
        self.commits_left =
            if arrived.groups > 0 { OVERLAP_COMMITS } else { self.commits_left.saturating_sub(1) };
    }

    /// The pause before the next commit, if it needs one.
    pub(super) fn pause(&mut self, now: Duration) -> Option<Pause> {
        self.is_pausing =
            self.commits_left > 0 && self.unspaced_left == 0 && self.expected > 1 && now < self.due;
        self.is_pausing.then(|| Pause { batches: self.expected, time_max: self.due - now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE_US: u64 = 150;

    fn requests(count: usize) -> Arrivals {
        let mut all = Arrivals::default();
        all.groups = count;
        all.batches = count;
        all
    }

    /// Simulates 100 ms in which batches arrive at these microseconds. With a `round_trip`, each answer causes another batch.
    /// Returns the numbers of commits and of their batches, and the longest wait for a commit.
    fn simulate(mut arrivals: Vec<u64>, round_trip: Option<u64>) -> (usize, usize, u64) {
        let mut spacing = Spacing::default();
        let mut now = 0;
        let mut seen = (0, 0, 0);
        let until = |arrivals: &[u64], now| {
            let mut all = Arrivals::default();
            for group in arrivals.chunk_by(u64::eq).take_while(|group| group[0] <= now) {
                all.groups += 1;
                all.batches += group.len();
            }
            all
        };
        while now < 100_000 {
            let taken = until(&arrivals, now);
            let began = Duration::from_micros(now);
            let waiting = taken.batches;
            if !taken.end_pause(spacing.pause(began).map_or(1, |pause| pause.batches)) {
                now += 10;
                continue;
            }
            seen = (seen.0 + 1, seen.1 + waiting, seen.2.max(now - arrivals[0]));
            now += WRITE_US;
            arrivals.drain(..waiting);
            spacing.taken(taken);
            spacing.written(began..Duration::from_micros(now), until(&arrivals, now));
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
    fn a_client_that_pipelines_fewer_batches_than_before_waits_only_once() {
        let mut spacing = Spacing::default();
        let mut pause_after = |count, began| {
            spacing.taken(requests(count));
            let ended = began + Duration::from_micros(WRITE_US);
            spacing.written(began..ended, requests(0));
            spacing.pause(ended).unwrap()
        };
        let first = pause_after(5, Duration::ZERO);
        assert!(!requests(4).end_pause(first.batches) && first.time_max < INTERVAL);
        assert!(requests(4).end_pause(pause_after(4, INTERVAL).batches));
    }

    /// Every other commit gets fewer batches than the one before it, so its pause runs out.
    #[test]
    fn pauses_end_only_if_nothing_arrives_after_they_have_run_out() {
        for (arrivals_in_100_writes, expected) in [(0, 50..70), (10, 80..140), (50, 1999..2001)] {
            let mut spacing = Spacing::default();
            let mut pauses = 0;
            for commit in 0..2000_usize {
                let began = INTERVAL * commit as u32;
                let batches = 6 - commit % 2 * 2;
                let ended = began + Duration::from_micros(WRITE_US);
                let has_arrival = (commit / 2 * arrivals_in_100_writes) % 100 < arrivals_in_100_writes;
                spacing.taken(requests(batches));
                spacing.written(began..ended, requests(has_arrival.into()));
                pauses += usize::from(spacing.pause(ended).is_some());
            }
            assert!(expected.contains(&pauses), "{arrivals_in_100_writes} arrivals: {pauses} pauses");
        }
    }

    #[test]
    fn rare_overlaps_cause_no_pause() {
        let arrivals = (1..=19).flat_map(|pair| [pair * 5000, pair * 5000 + 100]);
        assert_eq!(simulate(arrivals.collect(), None), (38, 38, WRITE_US - 100));
    }
}
