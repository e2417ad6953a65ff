//! Chooses the runs to merge. Merging has six purposes, and each has a rule.
//!
//! | rule | takes | so that |
//! |---|---|---|
//! | cut | a log's first runs, when they are large or old, or compaction waits for them | its records are in objects of their own, and not in memory's index |
//! | sort | the short runs of the oldest fresh objects | rows with batches leave the database, and readers need few downloads |
//! | join | short runs of one higher level | slow logs need few entries in the index |
//! | relieve | the short runs of the lowest levels, when the index is tight | producers need not wait for the index |
//! | reclaim | the runs of objects that are mostly dead | a quiet log does not keep the expired or merged records of a busy one |
//! | condense | short runs in rows, while the bucket fails | the index has space for more small batches. The new object is a row too |
//!
//! Each join copies its bytes once more. So a merge for the sake of the index begins late, and must free a good part of it.
//! The number of copies then grows slowly, unless the index has only about two entries for each log.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeInclusive,
    time::Duration,
};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::Clock;

use super::{Upkeep, sparse::SparseObjects};
use crate::{
    format::Run,
    objects::ObjectId,
    runs::Placed,
    state::{Content, Owners, Stored},
};

/// A run becomes part of a segment after this long.
pub(super) const CUT_AGE: Duration = Duration::from_secs(6 * 3600);
/// Shorter runs gain from being joined.
const SHORT: u32 = Run::LEN_MAX / 2;
/// Consumers that keep up read younger objects from the cache, where merged ones are not.
const SETTLED: Duration = Duration::from_secs(2);
/// A fresh object is merged after this long.
const SORT_AGE: Duration = Duration::from_secs(600);
/// Rows are merged this early if they would leave the cache otherwise.
const SETTLED_IF_MANY: Duration = Duration::from_millis(250);
/// Without a bucket, a log is cut at this size. The database charges for bytes and not for requests, and an early cut saves
/// a busy log the sorting and the joining.
const EARLY_CUT_BYTES: u64 = 1 << 20;
/// The most bytes of a row that joins other rows.
const CONDENSED_BYTES: usize = 1 << 20;
/// Objects in rows are merged when they have this size together, or are this many times as many as uploads would be.
const INLINE_BYTES: u64 = 8 << 20;
const INLINE_FACTOR: usize = 32;
/// A level is joined when its logs have this many short runs on average.
const JOIN_RUNS: usize = 16;
/// A merge for the sake of the index must free this share of it.
const RELIEF_DIVISOR: usize = 8;
/// With very many logs, a sort waits for up to this many times as many objects.
const PATIENCE_MAX: usize = 3;
/// A log is cut when it has this many aborted transactions, because its row lists them.
const ABORTED_MAX: usize = 1000;
/// The most jobs in a plan, and the most logs in a job. A job's change writes a row for each log.
const JOBS_MAX: usize = 64;
const JOB_LOGS_MAX: usize = 4096;

/// The runs for one new object, sorted by log and offset.
#[derive(Debug, Default)]
pub(super) struct Job {
    pub(super) runs: Vec<(LogId, Placed)>,
    pub(super) bytes: usize,
    /// Whether they are the first runs of one log, and become a segment.
    pub(super) is_segment: bool,
    /// Whether the new object is a row.
    pub(super) is_inline: bool,
}

/// Makes plans. No run is in two jobs of a plan.
#[derive(Default)]
pub(super) struct Planner {
    /// The level that is being joined, and the log at which that continues.
    joining: Option<(u8, LogId)>,
    /// The log at which the search for cuts continues, so that each has its turn.
    cutting: Option<LogId>,
    /// The log at which the next relief begins. The logs before it have had the latest ones.
    relieving: Option<LogId>,
    /// Whether the index was tight at the last plan.
    was_tight: bool,
    /// The rule that had the last turn.
    turn: usize,
    sparse: SparseObjects,
}

/// The input of the rules.
struct MergeInput<'a> {
    upkeep: &'a Upkeep,
    state: &'a Owners,
    now: TimestampMs,
    is_half_full: bool,
}

/// Whether an index with this many runs is almost full.
pub(super) fn is_tight(runs: usize, runs_max: usize) -> bool {
    runs > runs_max - runs_max.div_ceil(16)
}

impl Planner {
    /// The next jobs. The rules take turns.
    pub(super) fn plan(&mut self, upkeep: &Upkeep, state: &Owners) -> Vec<Job> {
        let input = MergeInput {
            upkeep,
            state,
            now: upkeep.time.wall(),
            is_half_full: state.logs.objects().runs() > upkeep.limits.runs / 2,
        };
        if upkeep.bucket.is_failing() {
            return input.condense();
        }
        let is_tight = is_tight(state.logs.objects().runs(), upkeep.limits.runs);
        if !mem::replace(&mut self.was_tight, is_tight)
            && is_tight
            && let jobs = self.relieve(&input, input.relief())
            && !jobs.is_empty()
        {
            return jobs;
        }
        for _ in 0..4 {
            self.turn = (self.turn + 1) % 4;
            let jobs = match self.turn {
                0 => input.sort(false),
                1 => self.cut(&input, &|_| false),
                2 if is_tight => self.relieve(&input, input.relief()),
                2 => self.join(&input),
                _ => input.reclaim(&self.sparse.due(&state.logs, upkeep.limits.merged)),
            };
            if !jobs.is_empty() {
                return jobs;
            }
        }
        let jobs = if input.is_half_full { self.force_cuts(&input, is_tight) } else { Vec::new() };
        if jobs.is_empty() && is_tight { self.relieve(&input, 1) } else { jobs }
    }

    /// Cuts logs early if no join can free the index: each log keeps one run, and all its long ones.
    fn force_cuts(&mut self, input: &MergeInput<'_>, is_tight: bool) -> Vec<Job> {
        let most = input.upkeep.limits.runs;
        let logs = || input.logs(LogId(0));
        if is_tight || logs().count() > most / 2 {
            self.cut(input, &|_| true)
        } else if logs().map(|(_, content)| long_runs(content)).sum::<usize>() > most / RELIEF_DIVISOR {
            self.cut(input, &|content| long_runs(content) > 0)
        } else {
            Vec::new()
        }
    }

    /// Frees this many entries of the index. It takes as few levels as it can, and above the fresh one only as many logs as it needs.
    fn relieve(&mut self, input: &MergeInput<'_>, wanted: usize) -> Vec<Job> {
        let rule = Joining { size: input.merged_bytes(), only_rows: false };
        let mut gains = [0; 1 << u8::BITS];
        for (_, content) in input.logs(LogId(0)) {
            joints(input.state, content, rule).for_each(|level| gains[usize::from(level)] += 1);
        }
        let mut gain = 0;
        let top = (0..=u8::MAX).find(|level| {
            gain += gains[usize::from(*level)];
            gain >= wanted
        });
        let top = match top {
            None => return Vec::new(),
            Some(0) => return input.sort(true),
            Some(top) => top,
        };
        let mut logs = Vec::new();
        let mut gain = 0;
        for (log, content) in input.logs_in_turn(self.relieving.take()) {
            if gain >= wanted.max(input.relief()) {
                self.relieving = Some(log);
                break;
            }
            gain += joints(input.state, content, rule).filter(|level| *level <= top).count();
            logs.push((log, content));
        }
        logs.sort_by_key(|(log, _)| *log);
        let runs = logs.into_iter().flat_map(|(log, content)| {
            joinable(input.state, content, 0..=top, rule).map(move |placed| (log, placed))
        });
        pack(runs, rule.size).0
    }

    /// Cuts the logs that are due, and those for which `may_force` holds if they have many runs.
    fn cut(&mut self, input: &MergeInput<'_>, may_force: &dyn Fn(&Content) -> bool) -> Vec<Job> {
        let from = self.cutting.take();
        let size = input.merged_bytes();
        let average = input.state.logs.objects().runs() / input.state.logs.all().len().max(1);
        let mut jobs = Vec::new();
        for (log, content) in input.logs_in_turn(from) {
            let Some(first) = content.runs.front() else { continue };
            let is_due = content.run_bytes >= size as u64
                || input.is_cut_early(content)
                || content.aborted.len() >= ABORTED_MAX
                || input.is_older(first.object, input.cut_age(log))
                || (content.runs.len() >= average && may_force(content));
            if !(is_due || content.awaits_cut()) || is_stuck(input.state, content) {
                continue;
            }
            if jobs.len() == JOBS_MAX {
                self.cutting = Some(log);
                break;
            }
            let mut job = Job { is_segment: true, ..Job::default() };
            for placed in
                content.runs.iter().take_while(|placed| is_due || placed.run.base < content.wanted_cut)
            {
                let follows = job.runs.last().is_none_or(|(_, last)| last.run.next == placed.run.base);
                if !follows || input.state.logs.is_damaged(placed) || !job.add(log, placed, size) {
                    break;
                }
            }
            jobs.push(job);
        }
        jobs
    }

    fn join(&mut self, input: &MergeInput<'_>) -> Vec<Job> {
        let rule = Joining { size: input.merged_bytes(), only_rows: false };
        let lowest = || input.crowded_levels(rule).next().map(|(level, _)| (level, LogId(0)));
        let Some((level, from)) = self.joining.take().or_else(lowest) else { return Vec::new() };
        let runs = input.logs(from).flat_map(|(log, content)| {
            joinable(input.state, content, level..=level, rule).map(move |placed| (log, placed))
        });
        let (jobs, rest) = pack(runs, rule.size);
        self.joining = rest.map(|log| (level, log));
        jobs
    }
}

impl MergeInput<'_> {
    /// The size of a merged object in the bucket. Under a limit for uploads, it leaves room for the directory.
    fn merged_bytes(&self) -> usize {
        self.upkeep.limits.merged.min(self.upkeep.bucket.upload_max() / 2)
    }

    /// Retention deletes whole runs and segments, so `segment.ms` limits the time that one of them covers.
    fn cut_age(&self, log: LogId) -> Duration {
        let settings = self.state.open.get(log).map(|opened| opened.settings.lock());
        settings.filter(|it| it.retention_age.is_some()).map_or(CUT_AGE, |it| it.segment_age.min(CUT_AGE))
    }

    fn is_cut_early(&self, content: &Content) -> bool {
        content.run_bytes >= EARLY_CUT_BYTES
            && self.upkeep.bucket.is_database()
            && !is_stuck(self.state, content)
    }

    /// The logs that this broker serves, from this one on.
    fn logs(&self, from: LogId) -> impl Iterator<Item = (LogId, &Content)> {
        let logs = self.state.logs.all().range(from..).map(|(log, content)| (*log, content));
        logs.filter(|(log, content)| !content.runs.is_empty() && self.state.epoch(*log).is_some())
    }

    /// All of them, but those before this one come last.
    fn logs_in_turn(&self, from: Option<LogId>) -> impl Iterator<Item = (LogId, &Content)> {
        let from = from.unwrap_or(LogId(0));
        self.logs(from).chain(self.logs(LogId(0)).take_while(move |(log, _)| *log < from))
    }

    /// How many entries a merge for the sake of the index must free.
    fn relief(&self) -> usize {
        self.upkeep.limits.runs.div_ceil(RELIEF_DIVISOR)
    }

    fn is_older(&self, object: ObjectId, age: Duration) -> bool {
        self.state.logs.objects().get(object).is_some_and(|object| self.has_age(object, age))
    }

    /// An object from the future counts as old, because the clock may have been set back.
    fn has_age(&self, object: &Stored, age: Duration) -> bool {
        u128::from(self.now.0.abs_diff(object.written_at.0)) >= age.as_millis()
    }

    /// Sorts the oldest fresh objects if they are due, or all of them if that `is_forced`.
    fn sort(&self, is_forced: bool) -> Vec<Job> {
        let are_rows_many = !self.upkeep.bucket.is_database()
            && self.state.logs.objects().inline_backlog() > self.upkeep.limits.cache as u64 / 3;
        let is_settled = |object: &Stored| {
            self.has_age(object, if object.is_inline && are_rows_many { SETTLED_IF_MANY } else { SETTLED })
        };
        let needs_sort = |placed: &Placed| {
            (placed.is_inline || placed.run.len < SHORT || self.is_older(placed.object, SORT_AGE))
                && !self.state.logs.is_damaged(placed)
        };
        let fresh = || {
            let logs =
                self.logs(LogId(0)).filter(|(_, content)| self.is_half_full || !self.is_cut_early(content));
            let runs = logs.flat_map(|(log, content)| content.runs.iter().map(move |it| (log, it)));
            runs.filter(|(_, placed)| (placed.level == 0 || placed.is_inline) && needs_sort(placed))
        };
        let mut objects: BTreeMap<ObjectId, &Stored> = BTreeMap::new();
        let mut runs = 0;
        let mut logs = 0;
        let mut last_log = None;
        for (log, placed) in fresh() {
            runs += 1;
            logs += usize::from(last_log.replace(log) != Some(log));
            objects.extend(
                self.state
                    .logs
                    .objects()
                    .get(placed.object)
                    .filter(|it| is_settled(it))
                    .map(|it| (placed.object, it)),
            );
        }
        if is_forced || (self.is_half_full && runs >= self.relief().max(logs * JOIN_RUNS)) {
            return pack(fresh(), self.merged_bytes()).0;
        }
        let mut oldest = Vec::from_iter(objects);
        oldest.sort_by_key(|(id, object)| (object.written_at, *id));

        // Each sort leaves a run in each log. If half of the index cannot hold a level of them, sorts must be rarer.
        let patience = (2 * logs * JOIN_RUNS).div_ceil(self.upkeep.limits.runs.max(1)).clamp(1, PATIENCE_MAX);
        let most = self.upkeep.options.merge_objects * patience;
        let most_bytes = INLINE_BYTES * patience as u64;
        let mut uploads = 0;
        let mut rows = 0;
        let mut row_bytes = 0;
        let full_at = oldest.iter().position(|(_, object)| {
            if object.is_inline {
                rows += 1;
                row_bytes += u64::from(object.size);
            } else {
                uploads += 1;
            }
            uploads >= most || rows >= most * INLINE_FACTOR || row_bytes >= most_bytes
        });
        let is_old = oldest.first().is_some_and(|(_, object)| self.has_age(object, SORT_AGE));
        if full_at.is_none() && !is_old {
            return Vec::new();
        }
        // If more rows wait, one object takes as many as it can. Each job costs an upload and a commit.
        let mut space = self.merged_bytes() as u64;
        let fits = |(_, object): &&(ObjectId, &Stored)| {
            space.checked_sub(object.size.into()).map(|left| space = left).is_some()
        };
        let fitting = if row_bytes >= most_bytes { oldest.iter().take_while(fits).count() } else { 0 };
        oldest.truncate(full_at.map_or(usize::MAX, |at| fitting.max(at + 1)));
        let chosen: BTreeMap<_, _> = oldest.into_iter().collect();
        pack(fresh().filter(|(_, placed)| chosen.contains_key(&placed.object)), self.merged_bytes()).0
    }

    fn reclaim(&self, sparse: &BTreeSet<ObjectId>) -> Vec<Job> {
        if sparse.is_empty() {
            return Vec::new();
        }
        // Only runs of one level are joined later, so a job must not mix levels.
        let mut levels: BTreeMap<u8, Vec<(LogId, &Placed)>> = BTreeMap::new();
        for (log, content) in self.logs(LogId(0)).filter(|(_, content)| !self.is_cut_early(content)) {
            for placed in content
                .runs
                .iter()
                .filter(|it| sparse.contains(&it.object) && !self.state.logs.is_damaged(it))
            {
                levels.entry(placed.level).or_default().push((log, placed));
            }
        }
        let jobs = levels.into_values().flat_map(|runs| pack(runs.into_iter(), self.merged_bytes()).0);
        jobs.take(JOBS_MAX).collect()
    }

    fn condense(&self) -> Vec<Job> {
        if self.state.logs.objects().runs() <= self.upkeep.limits.runs / 4 {
            return Vec::new();
        }
        let rule = Joining { size: CONDENSED_BYTES.min(self.upkeep.limits.merged), only_rows: true };
        let Some((level, _)) = self.crowded_levels(rule).max_by_key(|(_, gain)| *gain) else {
            return Vec::new();
        };
        let runs = self.logs(LogId(0)).flat_map(|(log, content)| {
            joinable(self.state, content, level..=level, rule).map(move |placed| (log, placed))
        });
        Vec::from_iter(pack(runs, rule.size).0.into_iter().map(|job| Job { is_inline: true, ..job }))
    }

    /// The levels whose short runs are worth joining, in order. Each comes with the number of runs that this can save.
    fn crowded_levels(&self, rule: Joining) -> impl Iterator<Item = (u8, usize)> {
        // For each level, the number of joinable runs, the number of their logs, and the last of these logs.
        // Each relief can add a level, so this reads each run only once.
        let mut levels: BTreeMap<u8, (usize, usize, Option<LogId>)> = BTreeMap::new();
        for (log, content) in self.logs(LogId(0)) {
            for (at, &Placed { level, .. }) in content.runs.iter().enumerate() {
                // Otherwise fresh runs are sorted, and not joined.
                if (level > 0 || rule.only_rows)
                    && is_joinable(self.state, content, at, &(level..=level), rule)
                {
                    let (runs, logs, last_log) = levels.entry(level).or_default();
                    *runs += 1;
                    *logs += usize::from(last_log.replace(log) != Some(log));
                }
            }
        }
        // While the bucket fails, no other rule frees the index.
        let is_urgent = self.is_half_full && rule.only_rows;
        let least = if is_urgent { 2 } else { JOIN_RUNS.min(self.upkeep.options.merge_objects) };
        levels
            .into_iter()
            .filter(move |(_, (runs, logs, _))| *runs >= logs * least)
            .map(|(level, (runs, logs, _))| (level, runs - logs))
    }
}

/// Whether a log cannot be cut, because its first run is damaged or follows lost rows. A segment would hide that.
fn is_stuck(state: &Owners, content: &Content) -> bool {
    content
        .runs
        .front()
        .is_some_and(|first| first.run.base > content.runs_start() || state.logs.is_damaged(first))
}

/// The largest logs with lost rows, if their runs would fill an index of this size. That would stop all other logs too.
pub(super) fn logs_to_block(state: &Owners, runs_max: usize) -> Vec<LogId> {
    let most = runs_max / 3;
    if state.logs.objects().runs() <= most {
        return Vec::new();
    }
    let has_gap =
        |content: &Content| content.runs.front().is_some_and(|it| it.run.base > content.runs_start());
    let stuck = state.logs.all().iter().filter(|(_, content)| has_gap(content));
    let stuck = Vec::from_iter(stuck.map(|(log, content)| (*log, long_runs(content))));
    let total: usize = stuck.iter().map(|(_, runs)| runs).sum();
    stuck
        .iter()
        .filter(|(_, runs)| total > most && *runs >= most / stuck.len())
        .map(|(log, _)| *log)
        .collect()
}

fn long_runs(content: &Content) -> usize {
    content.runs.iter().filter(|it| it.run.len >= SHORT).count()
}

/// Which runs may be joined.
#[derive(Clone, Copy)]
struct Joining {
    /// The most bytes of a job.
    size: usize,
    only_rows: bool,
}

/// The higher level of a run and the next one, if a job can join them.
fn joint(state: &Owners, content: &Content, at: usize, Joining { size, only_rows }: Joining) -> Option<u8> {
    let short = |at: usize| {
        let placed = content.runs.get(at)?;
        (placed.run.len < SHORT && (placed.is_inline || !only_rows) && !state.logs.is_damaged(placed))
            .then_some(placed)
    };
    let first = short(at)?;
    let second = short(at + 1)?;
    (first.run.next == second.run.base && (first.run.len + second.run.len) as usize <= size)
        .then_some(first.level.max(second.level))
}

/// Each [`joint`] of a log. A join frees one entry of the index for each.
fn joints(state: &Owners, content: &Content, rule: Joining) -> impl Iterator<Item = u8> {
    (0..content.runs.len()).filter_map(move |at| joint(state, content, at, rule))
}

/// The short runs of these levels that a job can join with a neighbour. Others, such as those beside lost rows,
/// would be merged again and again.
fn joinable<'a>(
    state: &'a Owners,
    content: &'a Content,
    levels: RangeInclusive<u8>,
    rule: Joining,
) -> impl Iterator<Item = &'a Placed> {
    (0..content.runs.len())
        .filter(move |at| is_joinable(state, content, *at, &levels, rule))
        .map(|at| &content.runs[at])
}

fn is_joinable(
    state: &Owners,
    content: &Content,
    at: usize,
    levels: &RangeInclusive<u8>,
    rule: Joining,
) -> bool {
    let is_wanted = |at: usize| content.runs.get(at).is_some_and(|it| levels.contains(&it.level));
    let joins_next =
        |at: usize| is_wanted(at) && is_wanted(at + 1) && joint(state, content, at, rule).is_some();
    joins_next(at) || joins_next(at.wrapping_sub(1))
}

/// Divides runs into jobs of this size. Also returns the log of the first run that did not fit into the plan.
fn pack<'a>(runs: impl Iterator<Item = (LogId, &'a Placed)>, size: usize) -> (Vec<Job>, Option<LogId>) {
    let mut jobs = Vec::<Job>::new();
    let mut logs = 0;
    for (log, placed) in runs {
        let is_new_log = jobs.last().and_then(|job| job.runs.last()).is_none_or(|(last, _)| *last != log);
        logs += usize::from(is_new_log);
        if logs > JOB_LOGS_MAX || !jobs.last_mut().is_some_and(|job| job.add(log, placed, size)) {
            if jobs.len() == JOBS_MAX {
                return (jobs, Some(log));
            }
            jobs.push(Job { runs: vec![(log, *placed)], bytes: placed.run.len as usize, ..Job::default() });
            logs = 1;
        }
    }
    (jobs, None)
}

impl Job {
    /// Adds a run if the job is empty, or stays within this size.
    fn add(&mut self, log: LogId, placed: &Placed, size: usize) -> bool {
        let fits = self.runs.is_empty() || self.bytes + placed.run.len as usize <= size;
        if fits {
            self.runs.push((log, *placed));
            self.bytes += placed.run.len as usize;
        }
        fits
    }
}
