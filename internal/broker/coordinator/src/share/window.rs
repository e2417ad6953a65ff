//! The records that one share group has begun in one partition.
//!
//! The window reaches from the first unfinished record to the first one that nobody has fetched yet. It consists of runs of
//! offsets with the same state. Unlike in Kafka, finished records take no space, so one slow record stalls nothing.
//!
//! A waiting record is *overtaken* once a member has accepted a later one. Then the members evidently work, so it takes no space
//! either. In an outage nothing is overtaken, and the full window protects the deliveries of the backlog.

use std::{ops::Range, time::Duration};

use thiserror::Error;

/// An empty window keeps the memory for this many runs.
const SPARE_RUNS: usize = 4;
/// Finished offsets that all had a record. [`Window::tidy`] lowers the count to their number.
const FINISHED_RECORDS: State = State::Finished(u16::MAX);
/// Finished offsets that had no record for the group.
const FINISHED_GAPS: State = State::Finished(0);

/// The group's settings for its records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Rules {
    pub lock: Duration,
    pub deliveries_max: u16,
    /// No new batch begins while this many records are unfinished.
    pub unfinished_max: i64,
    /// Up to this many overtaken records do not count for that.
    pub overtaken_max: i64,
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
    /// It is finished as soon as `delivery/dead_letters.rs` in the engine has stored its dead letter.
    Dead(Cause),
    /// The run had this many records; the count stops at 65,535. Its other offsets were gaps, markers or aborted records.
    Finished(u16),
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

/// The offsets of a batch that have records. The others are gaps, which compaction has left.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BatchRecords<'a> {
    All,
    /// These offsets, which ascend.
    At(&'a [i64]),
    /// The batch has gaps somewhere, so it can only be taken whole.
    Unknown,
}

/// The result of [`Window::acquire`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Took {
    Records,
    Nothing,
    /// The window has acquired nothing. It must divide the batch, and needs the offsets of its records for that.
    NeedsOffsets,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Window {
    start: i64,
    /// Neighbours differ, and the first is not finished.
    runs: Vec<Run>,
    /// The number of offsets in runs that are not finished.
    unfinished: i64,
    /// How many of them are overtaken, and how many wait at all.
    overtaken: i64,
    waiting: i64,
    /// The number of records in finished runs.
    finished_records: i64,
    accepted_end: i64,
    /// See [`take_dropped`](Self::take_dropped).
    has_dropped: bool,
}

impl Window {
    /// `None` unless the runs ascend from the start.
    pub fn new(start: i64, accepted_end: i64, runs: Vec<Run>) -> Option<Self> {
        let mut window = Self {
            start,
            runs,
            unfinished: 0,
            overtaken: 0,
            waiting: 0,
            finished_records: 0,
            accepted_end,
            has_dropped: false,
        };
        (start >= 0 && window.runs().all(|(offsets, _)| !offsets.is_empty())).then_some(())?;
        window.tidy();
        Some(window)
    }

    /// The window without the offsets from `end` on. `None` if it does not reach beyond `end`, or if that is negative.
    pub fn cut(&self, end: i64) -> Option<Self> {
        (self.end() > end).then_some(())?;
        let kept = self.runs().take_while(|(offsets, _)| offsets.start < end);
        let runs = kept.map(|(_, run)| Run { end: run.end.min(end), ..run }).collect();
        Self::new(self.start.min(end), self.accepted_end.min(end), runs)
    }

    /// All records before this offset are finished.
    pub fn start(&self) -> i64 {
        self.start
    }

    pub fn end(&self) -> i64 {
        self.runs.last().map_or(self.start, |it| it.end)
    }

    /// The offset behind the highest one that a member has accepted.
    pub fn accepted_end(&self) -> i64 {
        self.accepted_end
    }

    /// Whether it takes no new records, mostly because of those that wait.
    pub fn is_stalled(&self, rules: &Rules) -> bool {
        self.is_full(rules) && self.waiting - self.uncounted(rules) >= rules.unfinished_max / 2
    }

    fn is_full(&self, rules: &Rules) -> bool {
        self.unfinished - self.uncounted(rules) >= rules.unfinished_max
    }

    /// Each needs a finished record, so that a rare success does not hide an outage.
    fn uncounted(&self, rules: &Rules) -> i64 {
        self.overtaken.min(self.finished_records).min(rules.overtaken_max)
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
        again.or((!self.is_full(rules)).then(|| self.end()))
    }

    /// Acquires available records of one batch. Batches must follow each other, with [`skip`](Self::skip) for what lies between.
    ///
    /// A part of a batch begins and ends with a record, because librdkafka does not acknowledge a response that has only gaps.
    /// It includes the gaps between its records, so it takes only one run.
    pub fn acquire(
        &mut self,
        batch: Range<i64>,
        records: BatchRecords<'_>,
        taking: &mut Taking,
        rules: &Rules,
        now: Duration,
    ) -> Took {
        let (mut at, mut took) = (batch.start.max(self.start), Took::Nothing);
        let mut wants_more = taking.wanted > 0;
        while at < batch.end && wants_more {
            let index = self.runs.partition_point(|run| run.end <= at);
            let Run { end, state, deliveries } = match self.runs.get(index) {
                Some(run) => *run,
                None if at > self.end() || self.is_full(rules) => break,
                None => Run { end: batch.end, state: State::Available, deliveries: 0 },
            };
            let run = at..end.min(batch.end);
            if state != State::Available {
                at = run.end;
                continue;
            }
            let first = records.nth(&run, 0);
            if first > at {
                self.skip(at..first);
                at = first.max(self.start);
                continue;
            }
            let is_suspect = deliveries >= rules.deliveries_max.div_ceil(2).max(2);
            if is_suspect && taking.has_records {
                taking.wanted = 0;
                break;
            }
            let (available, known_end) = (records.count(&run), self.end());
            let mut count = match is_suspect {
                // One bad record must not take its neighbours with it. So each attempt has half of them, and the last has none.
                true if deliveries + 1 >= rules.deliveries_max => 1,
                true => (available / 2).max(1),
                false if at == known_end => available.min(rules.unfinished_max),
                false => available,
            };
            if taking.is_exact {
                count = count.min(taking.wanted);
            }
            let (end, next) = (records.nth(&run, count - 1) + 1, records.nth(&run, count));
            if records == BatchRecords::Unknown && (at..end) != batch {
                return Took::NeedsOffsets;
            }
            let deliveries = deliveries.saturating_add(1);
            self.set(at..end, |_| (State::Held(taking.holder, now + rules.lock), deliveries));
            // A fetch may have thousands of batches, so it must not tidy the whole window for each.
            self.join(at);
            self.join(end);
            self.unfinished += (end - known_end).max(0);
            self.skip(end..next);
            taking.add(at..end, deliveries);
            taking.wanted = if is_suspect { 0 } else { taking.wanted - count };
            wants_more = taking.wanted > 0 || !(taking.is_exact || is_suspect);
            (at, took) = (next, Took::Records);
        }
        took
    }

    /// Finishes offsets whose dead letters are stored.
    pub fn finish(&mut self, offsets: impl IntoIterator<Item = i64>) {
        offsets.into_iter().for_each(|offset| self.set(offset..offset + 1, |_| (FINISHED_RECORDS, 0)));
        self.tidy();
    }

    /// Finishes offsets that have no record for the group, unless a member holds them or they await a dead letter. They must
    /// not begin behind the end. Returns whether that has changed anything.
    pub fn skip(&mut self, offsets: Range<i64>) -> bool {
        let first = self.runs.get(self.runs.partition_point(|run| run.end <= offsets.start));
        let is_finished = first.is_some_and(|run| run.is_finished() && run.end >= offsets.end);
        if offsets.is_empty() || offsets.start > self.end() || is_finished {
            return false;
        }
        let (before, is_new) = ((self.start, self.finished()), first.is_none() && !self.runs.is_empty());
        self.set(offsets.clone(), |run| match run.state {
            State::Available | State::Waiting(_) => (FINISHED_GAPS, 0),
            state => (state, run.deliveries),
        });
        if is_new {
            self.join(offsets.start)
        } else {
            self.tidy()
        }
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
        let mut has_dropped = false;
        for Acknowledgement { offsets, outcome } in acknowledgements {
            if *outcome == Outcome::Accept {
                self.accepted_end = self.accepted_end.max(offsets.end);
            }
            self.set(offsets.clone(), |run| match outcome {
                Outcome::Gap => (FINISHED_GAPS, 0),
                Outcome::Accept => (FINISHED_RECORDS, 0),
                Outcome::Release => {
                    let state = rules.after_failure(run.deliveries, now);
                    has_dropped |= state == FINISHED_RECORDS;
                    (state, run.deliveries)
                }
                Outcome::Reject => (rules.given_up(Cause::Rejected), run.deliveries),
                Outcome::Renew => (State::Held(holder, now + rules.lock), run.deliveries),
            });
        }
        self.has_dropped |= has_dropped;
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

    /// Ends the locks and the waits that are due. Returns whether there were such locks: a stored wait ends by itself.
    pub fn tick(&mut self, rules: &Rules, now: Duration) -> bool {
        self.change(|run| {
            let State::Waiting(until) = run.state else { return None };
            // The rules may have become shorter.
            let due = until.min(now + rules.wait_after(run.deliveries));
            let state = if due <= now { State::Available } else { State::Waiting(due) };
            (state != run.state).then_some((state, run.deliveries))
        });
        self.change(|run| {
            let has_expired = matches!(run.state, State::Held(_, until) if until <= now);
            has_expired.then(|| (rules.after_failure(run.deliveries, now), run.deliveries))
        })
    }

    /// Whether a record has run out of deliveries without a dead letter since the last call.
    pub fn take_dropped(&mut self) -> bool {
        std::mem::take(&mut self.has_dropped)
    }

    fn change(&mut self, next: impl Fn(&Run) -> Option<(State, u16)>) -> bool {
        let mut is_changed = false;
        for run in &mut self.runs {
            if let Some(next) = next(run) {
                ((run.state, run.deliveries), is_changed) = (next, true);
                self.has_dropped |= run.is_finished();
            }
        }
        if is_changed {
            self.tidy();
        }
        is_changed
    }

    /// Changes some offsets, and extends the window to them. The caller must join equal neighbours, and correct the counts.
    fn set(&mut self, offsets: Range<i64>, mut next: impl FnMut(&Run) -> (State, u16)) {
        if offsets.end > self.end() {
            self.insert(self.runs.len(), Run { end: offsets.end, state: State::Available, deliveries: 0 });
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
            Some(run) if run.end > offset => {
                let mut first = Run { end: offset, ..run };
                if let State::Finished(records) = run.state {
                    // The two parts must not count the same records.
                    let later = i64::from(records).min(run.end - offset) as u16;
                    (first.state, self.runs[index].state) =
                        (State::Finished(records - later), State::Finished(later));
                }
                self.insert(index, first);
            }
            _ => {}
        }
        index + 1
    }

    /// The memory grows in small steps, because all windows share a limit.
    fn insert(&mut self, index: usize, run: Run) {
        if self.runs.len() == self.runs.capacity() {
            self.runs.reserve_exact(self.runs.len() / 8 + SPARE_RUNS);
        }
        self.runs.insert(index, run);
    }

    /// Joins the two runs that meet at an offset, if they are alike.
    fn join(&mut self, offset: i64) {
        let index = self.runs.partition_point(|run| run.end < offset);
        if let [one, next, ..] = &mut self.runs[index..]
            && one.extend(next)
        {
            self.runs.remove(index + 1);
        }
    }

    fn tidy(&mut self) {
        let mut start = self.start;
        for run in &mut self.runs {
            if let State::Finished(records) = &mut run.state {
                *records = i64::from(*records).min(run.end - start) as u16;
            }
            start = run.end;
        }
        self.runs.dedup_by(|next, kept| kept.extend(next));
        if self.runs.first().is_some_and(Run::is_finished) {
            self.start = self.runs.remove(0).end;
        }
        self.runs.shrink_to(self.runs.len() + self.runs.len() / 4 + SPARE_RUNS);
        let (mut unfinished, mut waiting, mut overtaken, mut finished_records) = (0, 0, 0, 0);
        for (offsets, run) in self.runs() {
            if let State::Finished(records) = run.state {
                finished_records += i64::from(records);
                continue;
            }
            let count = offsets.end - offsets.start;
            unfinished += count;
            if let State::Waiting(_) = run.state {
                waiting += count;
                overtaken += if offsets.end < self.accepted_end { count } else { 0 };
            }
        }
        (self.unfinished, self.waiting, self.overtaken) = (unfinished, waiting, overtaken);
        self.finished_records = finished_records;
    }
}

impl Run {
    fn is_finished(&self) -> bool {
        matches!(self.state, State::Finished(_))
    }

    /// Takes over the offsets of the next run if the two are alike, and returns whether they are.
    fn extend(&mut self, next: &Self) -> bool {
        match (&mut self.state, next.state) {
            (State::Finished(records), State::Finished(more)) => *records = records.saturating_add(more),
            (state, other) if *state == other && self.deliveries == next.deliveries => {}
            _ => return false,
        }
        self.end = next.end;
        true
    }
}

impl BatchRecords<'_> {
    /// The number of records among some offsets. Unknown gaps count as records.
    fn count(self, offsets: &Range<i64>) -> i64 {
        let Self::At(all) = self else { return offsets.end - offsets.start };
        (all.partition_point(|it| *it < offsets.end) - all.partition_point(|it| *it < offsets.start)) as i64
    }

    /// The offset of the record with this index in a range. After the last record, it is the end of the range.
    fn nth(self, offsets: &Range<i64>, index: i64) -> i64 {
        let Self::At(all) = self else { return offsets.start + index };
        let first = all.partition_point(|it| *it < offsets.start);
        all.get(first + index as usize).map_or(offsets.end, |it| offsets.end.min(*it))
    }
}

impl Taking {
    fn add(&mut self, offsets: Range<i64>, deliveries: u16) {
        self.has_records = true;
        match self.acquired.last_mut() {
            Some(last) if last.offsets.end == offsets.start && last.deliveries == deliveries => {
                last.offsets.end = offsets.end
            }
            _ => self.acquired.push(Acquired { offsets, deliveries }),
        }
    }
}

impl Rules {
    fn wait_after(&self, deliveries: u16) -> Duration {
        self.backoff.saturating_mul(1 << deliveries.saturating_sub(1).min(30)).min(self.backoff_max)
    }

    fn after_failure(&self, deliveries: u16, now: Duration) -> State {
        match self.wait_after(deliveries) {
            _ if deliveries >= self.deliveries_max => self.given_up(Cause::Exhausted),
            Duration::ZERO => State::Available,
            wait => State::Waiting(now + wait),
        }
    }

    fn given_up(&self, cause: Cause) -> State {
        if self.has_dead_letters { State::Dead(cause) } else { FINISHED_RECORDS }
    }
}
