//! A list of runs: offsets with the same state. It knows no rule of delivery.

use std::{mem, ops::Range, time::Duration};

/// An empty list keeps the memory for this many runs.
const SPARE_RUNS: usize = 4;

/// The session or the request that holds a record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Holder(pub u64);

/// Why a record gets a dead letter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cause {
    Rejected,
    Exhausted,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum State {
    Available,
    /// Its back-off ends at this time.
    Waiting(Duration),
    /// A worker has released it until this time. The rules cannot shorten that.
    Delayed(Duration),
    /// It is locked until this time.
    Held(Holder, Duration),
    /// It is finished as soon as `queues/delivery/dead_letters.rs` in the engine has stored its dead letter.
    Dead(Cause),
    Finished,
    /// The runs of these offsets are in the store. Such a run is never split.
    Paged(Page),
}

/// The summary of runs that are in the store.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Page {
    pub number: u32,
    /// One more than the highest level of the pages in it, or 1 if it has none.
    pub level: u8,
    pub unfinished: i64,
    /// When the first of its records becomes available.
    pub due: Duration,
}

/// Offsets with the same state. They begin where the previous run ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Run {
    pub end: i64,
    pub state: State,
    /// For a page, the lowest count among its records in back-off, or `u16::MAX` if it has none.
    pub deliveries: u16,
    /// Whether the last delivery that has ended got no answer. The worker may have crashed, or may still answer.
    pub is_unanswered: bool,
}

/// Numbers of offsets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Totals {
    /// Available without a counted delivery.
    pub(super) new: i64,
    /// Available after a failure.
    pub(super) retries: i64,
    pub(super) waiting: i64,
    pub(super) held: i64,
    pub(super) dead: i64,
    pub(super) paged: i64,
    /// These are in one of the other numbers too.
    pub(super) unanswered: i64,
}

/// After [`tidy`](Self::tidy), neighbours differ, and the first run is not finished. The totals are always right.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Runs {
    start: i64,
    list: Vec<Run>,
    totals: Totals,
}

impl Run {
    pub fn new(end: i64, state: State) -> Self {
        Self { end, state, deliveries: 0, is_unanswered: false }
    }

    pub fn page(&self) -> Option<Page> {
        if let State::Paged(page) = self.state { Some(page) } else { None }
    }

    pub fn is_held_by(&self, holder: Holder) -> bool {
        matches!(self.state, State::Held(owner, _) if owner == holder)
    }

    /// Whether it awaits a delivery, now or later.
    pub(super) fn is_queued(&self) -> bool {
        matches!(self.state, State::Available | State::Waiting(_) | State::Delayed(_))
    }

    /// Takes over the offsets of the next run if the two are alike, and returns whether they are.
    fn extend(&mut self, next: &Self) -> bool {
        let is_alike = *next == Self { end: next.end, ..*self } && self.page().is_none();
        if is_alike {
            self.end = next.end;
        }
        is_alike
    }
}

impl Totals {
    pub(super) fn unfinished(&self) -> i64 {
        self.new + self.retries + self.waiting + self.held + self.dead + self.paged
    }

    /// A negative length subtracts the run.
    fn add(&mut self, run: &Run, length: i64) {
        match run.state {
            State::Available if run.deliveries == 0 => self.new += length,
            State::Available => self.retries += length,
            State::Waiting(_) | State::Delayed(_) => self.waiting += length,
            State::Held(..) => self.held += length,
            State::Dead(_) => self.dead += length,
            State::Finished => {}
            State::Paged(page) => self.paged += page.unfinished.min(length.abs()) * length.signum(),
        }
        self.unanswered += length * i64::from(run.is_unanswered);
    }
}

impl Runs {
    /// `None` unless the runs ascend from the start.
    pub(super) fn new(start: i64, list: Vec<Run>) -> Option<Self> {
        let mut runs = Self { start, list, totals: Totals::default() };
        (start >= 0 && runs.iter().all(|(offsets, _)| !offsets.is_empty())).then_some(())?;
        runs.count(0..runs.list.len(), 1);
        runs.tidy();
        Some(runs)
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.start_of(self.list.len())
    }

    pub(super) fn start_of(&self, index: usize) -> i64 {
        self.list[..index].last().map_or(self.start, |it| it.end)
    }

    pub(super) fn list(&self) -> &[Run] {
        &self.list
    }

    pub(super) fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.list.capacity() * size_of::<Run>()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Range<i64>, Run)> + '_ {
        self.list.iter().scan(self.start, |start, run| Some((mem::replace(start, run.end)..run.end, *run)))
    }

    /// The run of any offset. Offsets before the start are finished, and those behind the end are available.
    pub(super) fn at(&self, offset: i64) -> Run {
        if offset < self.start {
            return Run::new(self.start, State::Finished);
        }
        let found = self.list.get(self.list.partition_point(|run| run.end <= offset));
        found.copied().unwrap_or(Run::new(i64::MAX, State::Available))
    }

    pub(super) fn extend_to(&mut self, end: i64) {
        let known_end = self.end();
        let count = self.list.len();
        if end > known_end {
            self.replace(count..count, &[Run::new(end, State::Available)]);
            self.join(count);
        }
    }

    /// Replaces the offsets from `start` to the end of the run. Neither end may lie inside a page. A fetch may have thousands
    /// of batches, so this joins only the neighbours.
    pub(super) fn set(&mut self, start: i64, run: Run) {
        self.extend_to(run.end);
        let first = self.split(start);
        let end = self.split(run.end);
        self.replace(first..end, &[run]);
        self.join(first + 1);
        self.join(first);
        self.drop_finished();
    }

    /// Replaces runs with others that cover the same offsets, or appends some.
    pub(super) fn replace(&mut self, indexes: Range<usize>, runs: &[Run]) {
        self.count(indexes.clone(), -1);
        // The memory grows in small steps, because all windows share a limit.
        let added = runs.len().saturating_sub(indexes.len());
        if self.list.len() + added > self.list.capacity() {
            self.list.reserve_exact(added.max(self.list.len() / 8 + SPARE_RUNS));
        }
        self.list.splice(indexes.clone(), runs.iter().copied());
        self.count(indexes.start..indexes.start + runs.len(), 1);
    }

    pub(super) fn tidy(&mut self) {
        self.list.dedup_by(|next, kept| kept.extend(next));
        self.drop_finished();
        self.list.shrink_to(self.list.len() + self.list.len() / 4 + SPARE_RUNS);
    }

    fn drop_finished(&mut self) {
        while self.list.first().is_some_and(|it| it.state == State::Finished) {
            self.start = self.list.remove(0).end;
        }
    }

    fn count(&mut self, indexes: Range<usize>, sign: i64) {
        let mut start = self.start_of(indexes.start);
        for run in &self.list[indexes] {
            self.totals.add(run, sign * (run.end - mem::replace(&mut start, run.end)));
        }
    }

    /// Lets a run begin at an offset, and returns its index.
    fn split(&mut self, offset: i64) -> usize {
        let index = self.list.partition_point(|run| run.end <= offset);
        if self.start_of(index) == offset {
            return index;
        }
        let run = self.list[index];
        self.replace(index..index + 1, &[Run { end: offset, ..run }, run]);
        index + 1
    }

    /// Joins a run with the previous one, if they are alike.
    fn join(&mut self, index: usize) {
        if let ([.., previous], [run, ..]) = self.list.split_at_mut(index)
            && previous.extend(run)
        {
            self.list.remove(index);
        }
    }
}

/// Removes the offsets from `end` on, which must lie behind the start of the runs.
pub(super) fn truncate(runs: &mut Vec<Run>, end: i64) {
    runs.truncate(runs.partition_point(|it| it.end < end) + 1);
    if let Some(last) = runs.last_mut().filter(|it| it.end > end) {
        last.end = end;
        if let State::Paged(page) = &mut last.state {
            // Its summary is wrong until the page is read.
            page.due = Duration::ZERO;
        }
    }
}
