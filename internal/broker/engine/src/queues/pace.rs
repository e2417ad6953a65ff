//! Decides how many jobs a fetch of a member may take, and for how long.
//!
//! In a work queue, the broker measures each session in *rounds*. A round ends when the member has answered as many jobs as it held
//! at the start. The speed of the last round decides how many jobs the member may hold.

use std::time::Duration;

use super::{fetch::QueueRequest, queue::Queue};

/// A member gets work for this part of its lock, because its next jobs may be slower.
const ROUNDS_PER_LOCK: u32 = 3;
/// A round has at most this many times the jobs of the last one, because a few quick jobs say little about the others.
const GROWTH_MAX: i64 = 4;
/// An extended lock lasts at most this many locks, and at most the clients' default `max.poll.interval.ms`.
const EXTENDED_LOCKS_MAX: u32 = 10;
const EXTENDED_LOCK_MAX: Duration = Duration::from_secs(300);
/// The shortest and the longest wait of a fetch whose member holds jobs. Between these, it waits for an eighth of the round's age.
const BUSY_WAITS: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(250));

/// The speed of one session of a work queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// The most jobs that the member may hold. It may always hold one.
    held_max: i64,
    held: i64,
    lock: Duration,
    round_start: Duration,
    /// The jobs that the member held at the start of the round, and those that it has answered since.
    round_jobs: i64,
    answered: i64,
}

/// The limits of one fetch, besides those of its request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Allowance {
    pub jobs: i64,
    /// The most partitions that may give jobs.
    pub partitions: usize,
    /// How much longer than the group's lock the member may hold the jobs.
    pub extension: Duration,
}

impl Allowance {
    /// Leaves other members their part of these queues. Only the sessions of a work queue have a pace.
    pub fn of(pace: Option<Pace>, asked: &QueueRequest, queues: &[&Queue]) -> Self {
        let members = queues.first().map_or(1, |it| it.member_count().max(1));
        let Some(pace) = pace else {
            return Self {
                jobs: i64::MAX,
                partitions: queues.len().div_ceil(members),
                extension: Duration::ZERO,
            };
        };
        let mut backlog = 0_i64;
        let enough = pace.held_max.saturating_mul(members as i64);
        for queue in queues {
            if backlog >= enough {
                break;
            }
            backlog = backlog.saturating_add(queue.offsets_ahead());
        }
        let jobs = pace.jobs_for(asked, backlog / members as i64);
        Self { jobs, partitions: usize::MAX, extension: pace.extension_for(asked, jobs) }
    }
}

impl Queue {
    /// Whether the backlog has about two fetches of this size for each member.
    pub fn has_plenty(&self, records: i64) -> bool {
        self.offsets_ahead() / self.member_count().max(1) as i64 / 2 >= records
    }
}

impl Pace {
    /// Notes how many jobs the member still holds. It has answered the others, or their locks have expired.
    pub fn note_held(&mut self, held: i64, lock: Duration, now: Duration) {
        self.lock = lock;
        // The count of a window includes the gaps of compaction.
        let held = held.min(self.held);
        self.answered = self.answered + self.held - held;
        self.held = held;
        if self.answered < self.round_jobs.max(1) {
            return;
        }
        let each = (now.saturating_sub(self.round_start).as_micros() as u64 / self.answered as u64).max(1);
        let in_time = ((lock / ROUNDS_PER_LOCK).as_micros() as u64).div_ceil(each) as i64;
        self.held_max = in_time.min((self.answered * GROWTH_MAX).max(self.held_max / 2));
        self.round_start = now;
        self.round_jobs = held;
        self.answered = 0;
    }

    /// Notes the result of a fetch. An idle member starts again with one job, because the next jobs may be of another kind.
    pub fn note_fetched(&mut self, jobs: i64, now: Duration) {
        if self.held == 0 {
            let held_max = if jobs == 0 { 0 } else { self.held_max };
            *self = Self { held_max, round_start: now, round_jobs: jobs, answered: 0, ..*self };
        }
        self.held += jobs;
    }

    /// The longest wait of a fetch, if the member holds jobs. Its client cannot answer them while the fetch waits.
    pub fn wait_max(&self, now: Duration) -> Option<Duration> {
        (self.held > 0).then(|| (now.saturating_sub(self.round_start) / 8).clamp(BUSY_WAITS.0, BUSY_WAITS.1))
    }

    /// The broker only guesses that the jobs are as quick as the last ones. They must not run twice if that is wrong, so each gets
    /// the time of a whole lock. A member that asks for an exact number has made its own choice.
    fn extension_for(&self, asked: &QueueRequest, jobs: i64) -> Duration {
        let jobs = if asked.is_exact { 0 } else { self.held + jobs };
        let locks = jobs.min(EXTENDED_LOCKS_MAX.into()) as u32;
        (self.lock * locks).min(EXTENDED_LOCK_MAX).saturating_sub(self.lock)
    }

    fn jobs_for(&self, asked: &QueueRequest, part_of_backlog: i64) -> i64 {
        let jobs = (self.held_max - self.held).min(part_of_backlog);
        // Some clients fetch ahead while their program works. Such jobs would wait there, so they must be quick and plentiful.
        // But a member that asks for an exact number may run its jobs in parallel.
        if self.held > 0 && !asked.is_exact && jobs < asked.records { 0 } else { jobs.max(1) }
    }
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::share::Holder;

    use super::*;

    const LOCK: Duration = Duration::from_secs(30);
    const ASKED: QueueRequest = QueueRequest {
        holder: Holder(0),
        records: 500,
        is_exact: false,
        has_records: false,
        bytes: 1,
        at_least_one: true,
    };

    /// The size of each round, if its jobs take these times.
    fn rounds<const N: usize>(pace: &mut Pace, job_ms: [u64; N]) -> [i64; N] {
        job_ms.map(|ms| {
            let jobs = pace.jobs_for(&ASKED, i64::MAX).min(ASKED.records);
            let start = pace.round_start;
            pace.note_fetched(jobs, start);
            pace.note_held(0, LOCK, start + Duration::from_millis(ms * jobs as u64));
            jobs
        })
    }

    #[test]
    fn rounds_grow_until_they_take_a_third_of_the_lock() {
        assert_eq!(rounds(&mut Pace::default(), [0; 7]), [1, 4, 16, 64, 256, 500, 500]);
        assert_eq!(rounds(&mut Pace::default(), [1000; 4]), [1, 4, 10, 10]);
        assert_eq!(rounds(&mut Pace::default(), [20_000; 3]), [1, 1, 1]);
        assert_eq!(rounds(&mut Pace::default(), [0, 0, 5000, 5000]), [1, 4, 16, 2]);
    }

    #[test]
    fn the_lock_grows_with_the_jobs_up_to_a_limit() {
        let seconds = |lock, is_exact| {
            let pace = Pace { lock, ..Pace::default() };
            let asked = QueueRequest { is_exact, ..ASKED };
            [1, 3, 6, 500].map(|jobs| (lock + pace.extension_for(&asked, jobs)).as_secs())
        };
        assert_eq!(seconds(LOCK, false), [30, 90, 180, 300]);
        assert_eq!(seconds(LOCK / 10, false), [3, 9, 18, 30]);
        assert_eq!([seconds(LOCK * 20, false), seconds(LOCK, true)], [[600; 4], [30; 4]]);
    }

    #[test]
    fn an_idle_member_starts_again_with_one_job() {
        let mut pace = Pace::default();
        rounds(&mut pace, [0; 6]);
        pace.note_fetched(0, LOCK);
        assert_eq!(rounds(&mut pace, [0; 2]), [1, 4]);
    }

    #[test]
    fn a_member_fetches_ahead_only_if_its_jobs_are_quick_and_plentiful() {
        let ahead = |job_ms, part_of_backlog| {
            let mut pace = Pace::default();
            rounds(&mut pace, [job_ms; 6]);
            pace.note_fetched(10, pace.round_start);
            [false, true].map(|is_exact| pace.jobs_for(&QueueRequest { is_exact, ..ASKED }, part_of_backlog))
        };
        assert_eq!([ahead(0, 600), ahead(0, 30), ahead(1000, 600)], [[600, 600], [0, 30], [0, 1]]);
    }
}
