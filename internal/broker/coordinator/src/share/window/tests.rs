//! Late answers, crashes, outages and pages, and a seeded model of the whole window.

use std::{collections::BTreeMap, mem, ops::Range, time::Duration};

use ottla_sweep::sample_or_full;
use proptest::{
    prelude::*,
    test_runner::{RngAlgorithm, TestRng},
};

use super::{Outcome::*, *};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const RULES: Rules = Rules {
    lock: Duration::from_secs(30),
    deliveries_max: 5,
    unfinished_max: 2000,
    overtaken_max: 20_000,
    backoff: SECOND,
    backoff_max: HOUR,
    has_dead_letters: false,
    is_work_queue: true,
};
const ONE: Holder = Holder(1);
const OTHER: Holder = Holder(2);

/// A window with its log, its store and its clock.
struct Partition {
    window: Window,
    rules: Rules,
    log_end: i64,
    now: Duration,
    pages: BTreeMap<u32, Vec<Run>>,
    pages_written: u32,
}

impl Partition {
    fn new(log_end: i64, rules: Rules) -> Self {
        let window = Window::new(0, History::default(), Vec::new()).unwrap();
        Self { window, rules, log_end, now: SECOND, pages: BTreeMap::new(), pages_written: 0 }
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        loop {
            self.window.tick(&self.rules, self.now);
            if let Some((_, runs)) = self.window.page_out(self.pages_written, self.now) {
                self.pages.insert(self.pages_written, runs);
                self.pages_written += 1;
            } else if let Some(page) = self.window.wanted_page(&self.rules, self.now) {
                self.page_in(page);
            } else {
                return self.window.choose_probe(self.log_end, &self.rules, self.now);
            }
        }
    }

    fn page_in(&mut self, page: (i64, u32)) {
        assert!(self.window.page_in(page, self.pages.remove(&page.1).unwrap()));
    }

    fn take(&mut self, holder: Holder, wanted: i64) -> Vec<i64> {
        let mut taking = Taking {
            holder,
            wanted,
            is_exact: true,
            has_records: false,
            extension: Duration::ZERO,
            acquired: Vec::new(),
        };
        if let Some(next) = self.window.next_available(&self.rules).filter(|it| *it < self.log_end) {
            let batch = next / 100 * 100..self.log_end;
            self.window.acquire(batch, BatchRecords::All, &mut taking, &self.rules, self.now);
            assert_eq!(taking.acquired[0].offsets.start, next);
        }
        taking.acquired.into_iter().flat_map(|it| it.offsets).collect()
    }

    fn answer(
        &mut self,
        holder: Holder,
        offsets: Range<i64>,
        outcome: Outcome,
        time: Option<Duration>,
    ) -> Result<(), NotHeld> {
        while let Some(page) = self.window.page_with(&offsets, &self.rules) {
            self.page_in(page);
        }
        self.window.answer(holder, &[Acknowledgement { offsets, outcome }], time, &self.rules, self.now)
    }

    /// Runs a worker that needs no time, and returns the number of its deliveries.
    fn work(&mut self, seconds: u32, is_good: impl Fn(i64) -> bool) -> usize {
        let mut deliveries = 0;
        for _ in 0..seconds {
            self.pass(SECOND);
            while let jobs @ [_, ..] = &self.take(ONE, 500)[..] {
                let outcome = |offset| if is_good(offset) { Accept } else { Release };
                let all = Vec::from_iter(
                    jobs.iter().map(|&it| Acknowledgement { offsets: it..it + 1, outcome: outcome(it) }),
                );
                self.window.acknowledge(ONE, &all, &self.rules, self.now).unwrap();
                deliveries += jobs.len();
                self.pass(Duration::ZERO);
                assert!(self.window.runs().count() < 2500);
            }
        }
        deliveries
    }

    fn accepted_and_dropped(&self) -> (u64, u64) {
        (self.window.counts().accepted, self.window.counts().dropped)
    }
}

#[test]
fn a_late_accept_counts_for_each_job_that_nobody_else_has() {
    let mut it = Partition::new(3, Rules { backoff: Duration::ZERO, ..RULES });
    it.take(ONE, 3);
    it.pass(RULES.lock);
    assert_eq!(it.take(OTHER, 3), [0]);
    assert_eq!(it.answer(ONE, 0..3, Accept, None), Err(NotHeld(0)));
    assert_eq!((it.window.held(), it.window.counts().accepted), (1, 2));
    it.answer(OTHER, 0..1, Reject, None).unwrap();
    let accept = [Acknowledgement { offsets: 0..1, outcome: Accept }];
    assert_eq!(it.window.acknowledge(ONE, &accept, &RULES, it.now), Err(NotHeld(0)));
}

#[test]
fn a_work_queue_serves_many_workers_unless_its_limit_is_lowered() {
    for (is_work_queue, unfinished_max, held) in [(true, 2000, 16_000), (true, 500, 500), (false, 2000, 2000)]
    {
        let mut it = Partition::new(50_000, Rules { is_work_queue, unfinished_max, ..RULES });
        (0..40).for_each(|worker| _ = it.take(Holder(worker), 500));
        assert_eq!(it.window.held(), held);
    }
}

#[test]
fn only_the_job_that_crashes_its_worker_dies() {
    for deliveries_max in 2..=10 {
        for (is_work_queue, backoff) in [(false, Duration::ZERO), (false, SECOND), (true, SECOND)] {
            let mut it = Partition::new(50, Rules { deliveries_max, is_work_queue, backoff, ..RULES });
            for _ in 0..200 {
                let mut jobs = it.take(ONE, 500);
                // The worker prefetches.
                if !it.window.isolates(ONE, &it.rules) {
                    jobs.extend(it.take(ONE, 500));
                }
                if jobs.contains(&17) {
                    it.window.give_back(ONE, &it.rules, it.now);
                } else {
                    jobs.into_iter().for_each(|job| it.answer(ONE, job..job + 1, Accept, None).unwrap());
                }
                it.pass(HOUR);
            }
            assert_eq!(it.accepted_and_dropped(), (49, 1), "{:?}", it.rules);
        }
    }
}

#[test]
fn a_work_queue_repeats_a_last_delivery_that_ended_with_the_crash_of_another_job() {
    let mut it = Partition::new(2, Rules { deliveries_max: 2, backoff: Duration::ZERO, ..RULES });
    it.take(ONE, 1);
    it.answer(ONE, 0..1, Release, None).unwrap();
    assert_eq!([it.take(ONE, 9), it.take(ONE, 9)], [[0], [1]]);
    it.window.give_back(ONE, &it.rules, it.now);
    assert_eq!(it.take(OTHER, 9), [0]);
}

#[test]
fn an_outage_uses_up_no_job_and_ends_by_itself() {
    for jobs in [10, 500, 10_000] {
        let mut it = Partition::new(jobs, RULES);
        assert_eq!(it.work(600, |_| false), jobs.min(2000) as usize + 175);
        assert_eq!(it.window.is_stalled(jobs, &RULES), jobs > 2000);
        it.work(6, |_| true);
        assert_eq!(it.accepted_and_dropped(), (jobs as u64, 0));
    }
}

/// Runs a worker on the partitions of one group. Returns the sums of the accepted and of the dropped jobs.
fn work_on_all(group: &mut [Partition], seconds: u32, is_good: impl Fn(usize, i64) -> bool) -> (u64, u64) {
    for _ in 0..seconds {
        group.iter_mut().enumerate().for_each(|(index, it)| _ = it.work(1, |job| is_good(index, job)));
        Window::judge_together(&mut Vec::from_iter(group.iter_mut().map(|it| &mut it.window)));
    }
    group.iter().map(Partition::accepted_and_dropped).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
}

#[test]
fn an_outage_uses_up_no_job_however_the_jobs_are_spread() {
    for (partitions, seconds_between) in [(12, 0), (60, 0), (12, 1)] {
        let mut group = Vec::from_iter((0..partitions).map(|_| Partition::new(0, RULES)));
        for job in 0..60 {
            group[job % partitions].log_end += 1;
            work_on_all(&mut group, seconds_between, |_, _| false);
        }
        assert_eq!(work_on_all(&mut group, 100, |_, _| false), (0, 0));
        group[0].log_end += 1;
        let lucky = (0, group[0].log_end - 1);
        assert_eq!(work_on_all(&mut group, 100, |index, job| (index, job) == lucky), (1, 0));
        assert_eq!(work_on_all(&mut group, 20, |_, _| true), (61, 0));
        group[1].log_end += 1;
        assert_eq!(work_on_all(&mut group, 60, |_, _| false), (61, 1), "a lone bad job is no outage");
    }
}

#[test]
fn successes_in_another_partition_end_a_pause_unless_they_came_first() {
    let mut group = [20, 5].map(|jobs| Partition::new(jobs, RULES));
    group[0].now += SECOND / 2;
    assert_eq!(work_on_all(&mut group, 60, |index, _| index == 1), (5, 0));
    group[1].log_end += 3;
    assert_eq!(work_on_all(&mut group, 60, |index, _| index == 1), (8, 20));
}

#[test]
fn bad_jobs_at_the_ends_of_many_partitions_are_no_outage() {
    let mut group = [2; 30].map(|jobs| Partition::new(jobs, RULES));
    assert_eq!(work_on_all(&mut group, 60, |_, job| job == 0), (30, 30));
}

#[test]
fn good_jobs_pass_many_bad_ones() {
    for (good, jobs, seconds) in [(2000..2100, 2100, 6), (30_000..30_100, 30_100, 6), (3000..4000, 7000, 20)]
    {
        let mut it = Partition::new(jobs, Rules { backoff: HOUR, ..RULES });
        it.work(seconds, |job| good.contains(&job));
        assert_eq!(it.accepted_and_dropped(), (good.count() as u64, 0));
    }
}

#[test]
fn bad_jobs_die_if_they_are_few_or_others_succeed() {
    for (bad, good) in [(1, 0), (9, 0), (2000, 100)] {
        let mut it = Partition::new(bad + good, RULES);
        it.work(60, |job| job >= bad);
        assert_eq!(it.accepted_and_dropped(), (good as u64, bad as u64));
    }
}

#[test]
fn scattered_failures_that_arrive_last_are_no_outage() {
    let mut it = Partition::new(100, RULES);
    it.take(ONE, 100);
    for (first, outcome) in [(1, Accept), (0, Release)] {
        (first..100).step_by(2).for_each(|job| it.answer(ONE, job..job + 1, outcome, None).unwrap());
    }
    it.work(60, |_| false);
    assert_eq!(it.accepted_and_dropped(), (50, 50));
}

#[test]
fn pages_keep_a_window_small_and_follow_a_shorter_back_off() {
    let mut it = Partition::new(20_000, Rules { backoff: HOUR, ..RULES });
    assert_eq!(it.work(1, |job| job % 2 == 1), 20_000);
    assert_eq!((it.window.start(), it.window.finished(), it.window.waiting()), (0, 10_000, 10_000));
    it.window.delete_before(1000);
    it.rules.backoff = SECOND;
    assert_eq!(it.work(10, |_| true), 9500);
    assert_eq!((it.window.start(), it.window.counts().deleted, it.pages.len()), (20_000, 500, 0));
}

#[test]
fn many_pages_become_part_of_other_pages() {
    let mut it = Partition::new(1500, Rules { backoff: HOUR, ..RULES });
    let run = |number, state| Run { deliveries: 1, ..Run::new(i64::from(number) + 1, state) };
    let summary =
        |number: u32| run(number, State::Paged(Page { number, level: 1, unfinished: 1, due: HOUR }));
    it.window = Window::new(0, History::default(), (0..1500).map(summary).collect()).unwrap();
    it.pages.extend((0..1500).map(|number| (number, vec![run(number, State::Waiting(HOUR))])));
    it.pages_written = 1500;
    it.pass(SECOND);
    assert_eq!((it.window.runs().count(), it.window.waiting()), (990, 1500));
    it.pass(HOUR);
    assert_eq!((it.work(1, |_| true), it.window.start(), it.pages.len()), (1500, 1500, 0));
}

#[test]
fn a_group_that_is_no_work_queue_holds_its_backlog_back_and_gives_bad_jobs_up() {
    let plain = || Partition::new(9000, Rules { is_work_queue: false, ..RULES });
    assert_eq!(plain().work(1, |_| false), 2000);
    assert_eq!(plain().work(1, |job| job % 10 == 9), 2500);
    assert_eq!(plain().work(1, |job| job % 10 > 0 && job < 3000), 5000);
    let mut it = Partition { log_end: 50, ..plain() };
    it.work(60, |_| false);
    assert_eq!(it.accepted_and_dropped(), (0, 50));
}

#[test]
fn a_lost_page_and_a_cut_page_lose_no_job() {
    let mut it = Partition::new(2000, Rules { backoff: HOUR, ..RULES });
    it.work(1, |job| job % 2 == 1);
    it.pages.insert(0, Vec::new());
    it.window = it.window.cut(300).unwrap();
    it.pass(HOUR);
    assert_eq!(
        it.take(ONE, 2000),
        Vec::from_iter((0..2000).filter(|it| !(256..300).contains(it) || it % 2 == 0))
    );
}

/// The state of one job in the model.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Job {
    Queued { not_before: Duration, is_unanswered: bool },
    Held(Holder, Duration),
    Finished,
}

/// No job of the model runs out of deliveries, so it can predict every count without knowing about pauses.
fn check_against_model(seed: u8) -> u32 {
    const JOBS: usize = 4000;
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let mut below = |limit: u32| random.next_u32() % limit;
    let backoff = SECOND * [0, 1, 600][usize::from(seed % 3)];
    let is_work_queue = seed > 2;
    let mut it = Partition::new(JOBS as i64, Rules { deliveries_max: 1000, backoff, is_work_queue, ..RULES });
    let mut jobs = vec![Job::Queued { not_before: Duration::ZERO, is_unanswered: false }; JOBS];
    let mut counts = Counts::default();
    let mut received = [const { Vec::new() }; 3];
    for step in 0..400 {
        let worker = below(3) as usize;
        let mut closed = None;
        let holder = Holder(worker as u64);
        match below(20) {
            0..8 => {
                for offset in it.take(holder, i64::from(1 + below(300))) {
                    let job =
                        mem::replace(&mut jobs[offset as usize], Job::Held(holder, it.now + RULES.lock));
                    assert!(matches!(job, Job::Queued { not_before, .. } if not_before <= it.now), "{job:?}");
                    received[worker].push(offset);
                }
            }
            8..16 => {
                for offset in mem::take(&mut received[worker]) {
                    let usual = [Accept, Accept, Reject, Release, Release, Release, Renew][below(7) as usize];
                    let outcome = if step % 100 < 80 { usual } else { Release };
                    let time = (below(2) == 0).then(|| SECOND * below(900));
                    let job = &mut jobs[offset as usize];
                    let is_own = matches!(job, Job::Held(owner, _) if *owner == holder);
                    let is_valid = is_own || matches!(job, Job::Queued { is_unanswered: true, .. });
                    assert_eq!(
                        it.answer(holder, offset..offset + 1, outcome, time).is_ok(),
                        is_valid,
                        "{job:?}"
                    );
                    let wait = time.unwrap_or(backoff * u32::from(is_own));
                    *job = match outcome {
                        _ if !is_valid => continue,
                        Release => Job::Queued { not_before: it.now + wait, is_unanswered: false },
                        Renew => Job::Held(holder, it.now + time.unwrap_or(RULES.lock)),
                        _ => Job::Finished,
                    };
                    counts.accepted += u64::from(outcome == Accept);
                    counts.dropped += u64::from(outcome == Reject);
                    counts.retried += u64::from(outcome == Release && is_own);
                    received[worker].extend((outcome == Renew).then_some(offset));
                }
            }
            16 => closed = it.window.give_back(holder, &it.rules, it.now).then_some(holder),
            _ => it.now += SECOND * below(25),
        }
        it.pass(Duration::ZERO);
        for job in &mut jobs {
            if matches!(*job, Job::Held(owner, until) if until <= it.now || closed == Some(owner)) {
                *job = Job::Queued { not_before: it.now + backoff, is_unanswered: true };
                counts.retried += 1;
            }
        }
        let window = &it.window;
        let start = jobs.iter().take_while(|it| **it == Job::Finished).count() as i64;
        assert_eq!((window.counts(), window.start()), (counts, start), "seed {seed}, step {step}");
        assert_eq!((start + window.finished()) as u64, counts.accepted + counts.dropped);
        assert_eq!(runs::Runs::new(start, window.runs.list().to_vec()).as_ref(), Some(&window.runs));
    }
    it.pass(HOUR);
    it.pass(HOUR);
    it.work(2, |_| true);
    assert_eq!(it.accepted_and_dropped(), (JOBS as u64 - counts.dropped, counts.dropped), "seed {seed}");
    assert!(it.pages.is_empty());
    it.pages_written
}

#[test]
fn the_window_agrees_with_a_model_of_each_job() {
    let (seeds, least) = sample_or_full((5..6, 0), (0..6, 10));
    assert!(seeds.map(check_against_model).sum::<u32>() > least, "the model must reach pages");
}

#[test]
fn a_purge_finishes_the_jobs_in_pages_but_not_the_held_ones() {
    let mut it = Partition::new(20_000, Rules { backoff: HOUR, ..RULES });
    it.work(1, |offset| offset % 4 != 0);
    it.log_end += 10;
    assert_eq!((it.take(ONE, 2), it.window.has_pages()), (vec![20_000, 20_001], true));
    let counts = it.window.counts();
    assert_eq!((it.window.purge(0), it.window.has_pages()), (0, true));
    assert_eq!((it.window.purge(it.log_end), it.window.has_pages()), (5008, false));
    assert_eq!((it.window.start(), it.window.held(), it.window.counts()), (20_000, 2, counts));
    assert_eq!(it.take(OTHER, 500), [0; 0]);
}

#[test]
fn probes_slow_down_in_a_long_outage() {
    let mut it = Partition::new(10, Rules { backoff_max: SECOND, ..RULES });
    let deliveries = [30, 5 * 3600, 300].map(|seconds| it.work(seconds, |_| false));
    assert_eq!((deliveries[0], deliveries[2]), (10 + 29, 10));
    it.work(40, |_| true);
    assert_eq!(it.accepted_and_dropped(), (10, 0));
}

#[test]
fn offsets_behind_the_end_are_finished_until_the_window_is_full() {
    let mut window = Window::new(0, History::default(), Vec::new()).unwrap();
    assert!(window.finish_ahead([0..2, 5..7].into_iter(), 4));
    assert_eq!((window.start(), window.end(), window.finished()), (2, 7, 2));
    assert_eq!(window.next_available(&RULES), Some(2));
    assert!(!window.finish_ahead([5..7, 8..9, 10..11].into_iter(), 4));
    assert_eq!((window.end(), window.finished()), (9, 3));
}

#[test]
fn hopeless_jobs_become_dead_letters_after_a_long_pause_but_are_never_dropped() {
    for (jobs, has_dead_letters, dead) in [(10, true, 10), (25, true, 25), (10, false, 0)] {
        let mut it = Partition::new(jobs, Rules { has_dead_letters, ..RULES });
        it.work(60, |_| false);
        it.pass(11 * HOUR);
        it.work(600, |_| false);
        assert!(it.window.runs().all(|(_, run)| run.deliveries == 1));
        it.pass(HOUR);
        it.work(3600, |_| false);
        assert_eq!((it.window.runs.totals().dead, it.accepted_and_dropped()), (dead, (0, 0)));
        assert_eq!(it.window.is_paused(&it.rules), !has_dead_letters);
    }
}

#[test]
fn a_last_delivery_is_repeated_once_if_a_job_of_another_partition_may_have_crashed_its_worker() {
    let mut it = Partition::new(1, Rules { deliveries_max: 2, backoff: Duration::ZERO, ..RULES });
    it.take(ONE, 1);
    it.answer(ONE, 0..1, Release, None).unwrap();
    for dropped in [0, 1] {
        assert_eq!(it.take(ONE, 1), [0]);
        it.window.give_back(ONE, &it.rules, it.now);
        assert_eq!(it.accepted_and_dropped(), (0, dropped));
    }
}
