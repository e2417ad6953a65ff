//! The records that one share group has begun in one partition.
//!
//! The window reaches from the first unfinished record to the first one that nobody has fetched yet. It consists of runs of
//! offsets with the same state. Unlike in Kafka, finished records take no room, so one slow record stalls nothing.

use std::{ops::Range, time::Duration};

use thiserror::Error;

/// The group's settings for its records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rules {
    pub lock: Duration,
    pub deliveries_max: u16,
    /// No new batch begins while this many records are unfinished.
    pub unfinished_max: i64,
    /// The wait after the first failed delivery. It doubles with each further one.
    pub backoff: Duration,
    pub backoff_max: Duration,
    pub has_dead_letters: bool,
}

/// The session that holds a record.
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
    /// It becomes available at this time.
    Waiting(Duration),
    /// It is locked until this time.
    Held(Holder, Duration),
    /// It is finished as soon as its dead letter is stored.
    Dead(Cause),
    Finished,
}

/// Offsets with the same state. They begin where the previous run ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Run {
    pub end: i64,
    pub state: State,
    pub deliveries: u16,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Acknowledgement {
    pub offsets: Range<i64>,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the member does not hold the record at offset {0}; its lock may have expired")]
pub struct NotHeld(pub i64);

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Acquired {
    pub offsets: Range<i64>,
    pub deliveries: u16,
}

/// The records that one fetch has acquired in one partition, and how many it still wants.
#[derive(Debug)]
pub struct Taking {
    pub holder: Holder,
    /// How many more records it wants. Without `is_exact`, it also takes the rest of a batch.
    pub wanted: i64,
    pub is_exact: bool,
    /// Whether the fetch has records of any partition.
    pub has_records: bool,
    pub acquired: Vec<Acquired>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Window {
    start: i64,
    /// Neighbours differ, and the first is not finished.
    runs: Vec<Run>,
    /// The number of offsets in runs that are not finished.
    unfinished: i64,
}

impl Window {
    /// `None` unless the runs ascend from the start.
    pub fn new(start: i64, runs: Vec<Run>) -> Option<Self> {
        let mut window = Self { start, runs, unfinished: 0 };
        (start >= 0 && window.runs().all(|(offsets, _)| !offsets.is_empty())).then_some(())?;
        window.tidy();
        Some(window)
    }

    /// All records before this offset are finished.
    pub fn start(&self) -> i64 {
        self.start
    }

    pub fn end(&self) -> i64 {
        self.runs.last().map_or(self.start, |it| it.end)
    }

    /// The number of finished offsets behind the start.
    pub fn finished(&self) -> i64 {
        self.end() - self.start - self.unfinished
    }

    /// The number of records that members hold.
    pub fn held(&self) -> i64 {
        self.runs()
            .filter(|(_, run)| matches!(run.state, State::Held(..)))
            .map(|(it, _)| it.end - it.start)
            .sum()
    }

    pub fn runs(&self) -> impl Iterator<Item = (Range<i64>, Run)> + '_ {
        self.runs
            .iter()
            .scan(self.start, |start, run| Some((std::mem::replace(start, run.end)..run.end, *run)))
    }

    pub fn held_bytes(&self) -> usize {
        self.runs.capacity() * size_of::<Run>()
    }

    /// The first offset that a fetch could take. It may not be in the log yet.
    pub fn next_available(&self, rules: &Rules) -> Option<i64> {
        let again =
            self.runs().find(|(_, run)| run.state == State::Available).map(|(offsets, _)| offsets.start);
        again.or((self.unfinished < rules.unfinished_max).then(|| self.end()))
    }

    /// Acquires available records of one batch. Batches must follow each other, with [`skip`](Self::skip) for what lies between.
    /// Returns whether there were any.
    pub fn acquire(&mut self, batch: Range<i64>, taking: &mut Taking, rules: &Rules, now: Duration) -> bool {
        let (mut at, mut has_taken) = (batch.start.max(self.start), false);
        let mut wants_more = taking.wanted > 0;
        while at < batch.end && wants_more {
            let index = self.runs.partition_point(|run| run.end <= at);
            let Run { end, state, deliveries } = match self.runs.get(index) {
                Some(run) => *run,
                None if at > self.end() || self.unfinished >= rules.unfinished_max => break,
                None => Run {
                    end: at.saturating_add(rules.unfinished_max),
                    state: State::Available,
                    deliveries: 0,
                },
            };
            let (mut end, known_end) = (end.min(batch.end), self.end());
            if state == State::Available {
                let is_suspect = deliveries >= rules.deliveries_max.div_ceil(2).max(2);
                if is_suspect && taking.has_records {
                    taking.wanted = 0;
                    break;
                } else if is_suspect {
                    // One bad record must not take its neighbours with it. So each attempt has half of them, and the last has none.
                    let is_last = deliveries + 1 >= rules.deliveries_max;
                    end = at + if is_last { 1 } else { ((end - at) / 2).max(1) };
                }
                if taking.is_exact {
                    end = end.min(at + taking.wanted);
                }
                let deliveries = deliveries.saturating_add(1);
                self.set(at..end, |_| (State::Held(taking.holder, now + rules.lock), deliveries));
                self.unfinished += (end - known_end).max(0);
                taking.add(at..end, deliveries);
                has_taken = true;
                taking.wanted *= i64::from(!is_suspect);
                wants_more = taking.wanted > 0 || !(taking.is_exact || is_suspect);
            }
            at = end;
        }
        if has_taken {
            self.tidy();
        }
        has_taken
    }

    /// Finishes offsets whose dead letters are stored. Returns whether that has changed anything.
    pub fn finish(&mut self, offsets: Range<i64>) -> bool {
        self.finish_if(offsets, |_| true)
    }

    /// The same for offsets that have no record for the group, unless a member holds them or they await a dead letter. They must
    /// not begin behind the end.
    pub fn skip(&mut self, offsets: Range<i64>) -> bool {
        self.finish_if(offsets, |state| matches!(state, State::Available | State::Waiting(_)))
    }

    fn finish_if(&mut self, offsets: Range<i64>, is_meant: fn(State) -> bool) -> bool {
        if offsets.is_empty() || offsets.start > self.end() {
            return false;
        }
        let before = (self.start, self.finished());
        self.set(offsets, |run| {
            (if is_meant(run.state) { State::Finished } else { run.state }, run.deliveries)
        });
        self.tidy();
        before != (self.start, self.finished())
    }

    /// Applies all acknowledgements or none. They must ascend. Offsets before the start are ignored.
    pub fn acknowledge(
        &mut self,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        now: Duration,
    ) -> Result<(), NotHeld> {
        for Acknowledgement { offsets, .. } in acknowledgements {
            let mut at = offsets.start.max(self.start);
            while at < offsets.end {
                match self.runs.get(self.runs.partition_point(|run| run.end <= at)) {
                    Some(Run { end, state: State::Held(owner, _), .. }) if *owner == holder => at = *end,
                    _ => return Err(NotHeld(at)),
                }
            }
        }
        for Acknowledgement { offsets, outcome } in acknowledgements {
            self.set(offsets.clone(), |run| match outcome {
                Outcome::Gap | Outcome::Accept => (State::Finished, 0),
                Outcome::Release => (rules.after_failure(run.deliveries, now), run.deliveries),
                Outcome::Reject => (rules.given_up(Cause::Rejected), run.deliveries),
                Outcome::Renew => (State::Held(holder, now + rules.lock), run.deliveries),
            });
        }
        self.tidy();
        Ok(())
    }

    /// Releases the records of a closed session. The delivery counts, because a record may be what ends its members.
    pub fn give_back(&mut self, holder: Holder, rules: &Rules, now: Duration) -> bool {
        self.change(|run| {
            let is_own = matches!(run.state, State::Held(owner, _) if owner == holder);
            is_own.then(|| (rules.after_failure(run.deliveries, now), run.deliveries))
        })
    }

    /// Ends the locks and the waits that are due. Returns whether there were any.
    pub fn tick(&mut self, rules: &Rules, now: Duration) -> bool {
        self.change(|run| match run.state {
            State::Held(_, until) if until <= now => {
                Some((rules.after_failure(run.deliveries, now), run.deliveries))
            }
            State::Waiting(until) if until <= now => Some((State::Available, run.deliveries)),
            _ => None,
        })
    }

    fn change(&mut self, next: impl Fn(&Run) -> Option<(State, u16)>) -> bool {
        let mut is_changed = false;
        for run in &mut self.runs {
            if let Some(next) = next(run) {
                ((run.state, run.deliveries), is_changed) = (next, true);
            }
        }
        if is_changed {
            self.tidy();
        }
        is_changed
    }

    /// Changes some offsets, and extends the window to them. [`tidy`](Self::tidy) must follow.
    fn set(&mut self, offsets: Range<i64>, next: impl Fn(&Run) -> (State, u16)) {
        if offsets.end > self.end() {
            self.runs.push(Run { end: offsets.end, state: State::Available, deliveries: 0 });
        }
        let (first, end) = (self.split(offsets.start), self.split(offsets.end));
        for run in &mut self.runs[first..end] {
            (run.state, run.deliveries) = next(run);
        }
    }

    /// Lets a run begin at an offset, and returns its index.
    fn split(&mut self, offset: i64) -> usize {
        let index = self.runs.partition_point(|run| run.end < offset);
        match self.runs.get(index).copied() {
            _ if offset <= self.start => return 0,
            Some(run) if run.end > offset => self.runs.insert(index, Run { end: offset, ..run }),
            _ => {}
        }
        index + 1
    }

    fn tidy(&mut self) {
        self.runs.dedup_by(|next, kept| {
            let is_same = next.state == kept.state
                && (next.state == State::Finished || next.deliveries == kept.deliveries);
            kept.end = if is_same { next.end } else { kept.end };
            is_same
        });
        if self.runs.first().is_some_and(|it| it.state == State::Finished) {
            self.start = self.runs.remove(0).end;
        }
        if self.runs.capacity() > 4 * self.runs.len().max(8) {
            self.runs.shrink_to(2 * self.runs.len());
        }
        self.unfinished =
            self.runs().filter(|it| it.1.state != State::Finished).map(|(it, _)| it.end - it.start).sum();
    }
}

impl Taking {
    fn add(&mut self, offsets: Range<i64>, deliveries: u16) {
        self.has_records = true;
        self.wanted -= offsets.end - offsets.start;
        match self.acquired.last_mut() {
            Some(last) if last.offsets.end == offsets.start && last.deliveries == deliveries => {
                last.offsets.end = offsets.end
            }
            _ => self.acquired.push(Acquired { offsets, deliveries }),
        }
    }
}

impl Rules {
    fn after_failure(&self, deliveries: u16, now: Duration) -> State {
        let wait =
            self.backoff.saturating_mul(1 << deliveries.saturating_sub(1).min(30)).min(self.backoff_max);
        match wait {
            _ if deliveries >= self.deliveries_max => self.given_up(Cause::Exhausted),
            Duration::ZERO => State::Available,
            wait => State::Waiting(now + wait),
        }
    }

    fn given_up(&self, cause: Cause) -> State {
        if self.has_dead_letters { State::Dead(cause) } else { State::Finished }
    }
}
