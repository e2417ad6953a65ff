//! The window: its ends, its counts, and the offsets that need no delivery.
//!
//! It reaches from the first unfinished record to the last one that it knows. Unlike in Kafka, finished records take no space, so
//! one slow record stalls nothing.

use std::{ops::Range, time::Duration};

use super::runs::{Run, Runs, State, truncate};

/// The outcomes of a group's jobs in one partition. A finished job is in exactly one count other than `retried`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Deserialize, serde::Serialize)]
pub struct Counts {
    pub accepted: u64,
    /// Failed deliveries after which the job stayed in the queue.
    pub retried: u64,
    pub dead: u64,
    /// Rejected or given up without a dead letter.
    pub dropped: u64,
    /// Unfinished offsets that the log has deleted.
    pub deleted: u64,
}

/// The durable state of a window apart from its runs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct History {
    pub counts: Counts,
    /// The offset behind the highest one that a member has accepted outside an outage. An accept in another partition moves it to the end.
    pub accepted_end: i64,
    /// Each failure that suggests an outage adds one, and each success halves it.
    pub failures: i64,
}

/// The single deliveries that test whether an outage is over.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Probes {
    /// The record that a fetch may take despite the pause.
    pub(super) offset: Option<i64>,
    pub(super) next_at: Duration,
    pub(super) count: u32,
    /// How many probes have gone out since the last success.
    pub(super) fruitless: u32,
    /// When a tick first saw the current pause.
    pub(super) paused_at: Option<Duration>,
}

/// The figures that a work queue's window exchanges with the others of its group, in [`Window::judge_together`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Exchange {
    /// The sums of the other windows.
    pub(super) other_failures: i64,
    pub(super) other_suspects: i64,
    /// Its own successes since the last exchange, and whether one was an accept.
    pub(super) successes: i64,
    pub(super) has_accepted: bool,
    pub(super) succeeded_at: Duration,
    pub(super) failed_at: Duration,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Window {
    pub(super) runs: Runs,
    pub(super) history: History,
    pub(super) probes: Probes,
    pub(super) exchange: Exchange,
    pub(super) log_start: i64,
    /// See [`take_dropped`](Self::take_dropped).
    pub(super) has_dropped: bool,
}

impl Window {
    /// `None` unless the runs ascend from the start.
    pub fn new(start: i64, history: History, runs: Vec<Run>) -> Option<Self> {
        let runs = Runs::new(start, runs)?;
        let (probes, exchange) = Default::default();
        Some(Self { runs, history, probes, exchange, log_start: 0, has_dropped: false })
    }

    /// The window without the offsets from `end` on. `None` if it does not reach beyond `end`, or if that is negative.
    pub fn cut(&self, end: i64) -> Option<Self> {
        (self.end() > end).then_some(())?;
        let mut runs = if end > self.start() { self.runs.list().to_vec() } else { Vec::new() };
        truncate(&mut runs, end);
        let history = History { accepted_end: self.history.accepted_end.min(end), ..self.history };
        Self::new(self.start().min(end), history, runs)
    }

    /// All records before this offset are finished.
    pub fn start(&self) -> i64 {
        self.runs.start()
    }

    pub fn end(&self) -> i64 {
        self.runs.end()
    }

    pub fn history(&self) -> History {
        self.history
    }

    pub fn counts(&self) -> Counts {
        self.history.counts
    }

    /// The number of finished offsets behind the start.
    pub fn finished(&self) -> i64 {
        self.end() - self.start() - self.runs.totals().unfinished()
    }

    /// The number of records that members hold.
    pub fn held(&self) -> i64 {
        self.runs.totals().held
    }

    /// The number of records in back-off, with all unfinished records in pages.
    pub fn waiting(&self) -> i64 {
        self.runs.totals().waiting + self.runs.totals().paged
    }

    pub fn has_dead_records(&self) -> bool {
        self.runs.totals().dead > 0
    }

    pub fn runs(&self) -> impl Iterator<Item = (Range<i64>, Run)> + '_ {
        self.runs.iter()
    }

    /// The run that has this offset.
    pub fn run_at(&self, offset: i64) -> Run {
        self.runs.at(offset)
    }

    pub fn held_bytes(&self) -> usize {
        self.runs.held_bytes()
    }

    /// Whether a record has run out of deliveries without a dead letter since the last call.
    pub fn take_dropped(&mut self) -> bool {
        std::mem::take(&mut self.has_dropped)
    }

    /// Finishes dead offsets. Those that have no letter and are not dropped were gaps.
    pub fn finish(&mut self, offsets: impl IntoIterator<Item = i64>, letters: usize, dropped: usize) {
        for offset in offsets {
            if let State::Dead(_) = self.runs.at(offset).state {
                self.runs.set(offset, Run::new(offset + 1, State::Finished));
            }
        }
        self.history.counts.dead += letters as u64;
        self.history.counts.dropped += dropped as u64;
        self.runs.tidy();
    }

    /// Finishes offsets that have no record for the group, unless they are held, dead or in a page. They must not begin behind
    /// the end. Returns whether that has changed anything.
    pub fn skip(&mut self, offsets: Range<i64>) -> bool {
        offsets.start <= self.end() && self.finish_queued(offsets) > 0
    }

    /// Like [`skip`](Self::skip), but the offsets may begin behind the end. Those before them stay available. Returns `false` if it has
    /// stopped because the window has `runs_max` runs.
    pub fn finish_ahead(&mut self, mut ranges: impl Iterator<Item = Range<i64>>, runs_max: usize) -> bool {
        let is_complete = ranges.all(|offsets| {
            let has_space = self.runs.list().len() < runs_max;
            if has_space {
                self.finish_queued(offsets);
            }
            has_space
        });
        self.runs.tidy();
        is_complete
    }

    /// Like [`skip`](Self::skip) for the offsets that the log has deleted, and counts them.
    pub fn delete_before(&mut self, log_start: i64) -> bool {
        let deleted = self.finish_queued(self.start()..log_start);
        self.log_start = log_start;
        self.history.counts.deleted += deleted;
        if deleted > 0 {
            self.runs.tidy();
        }
        deleted > 0
    }

    /// Finishes the offsets before `end`, unless they are held or dead, and returns their number. No count includes them.
    /// A page that reaches beyond `end` stays whole.
    pub fn purge(&mut self, end: i64) -> u64 {
        let mut purged = 0;
        for index in 0..self.runs.list().len() {
            let run = self.runs.list()[index];
            if let Some(page) = run.page().filter(|_| run.end <= end) {
                purged += page.unfinished.unsigned_abs();
                self.runs.replace(index..index + 1, &[Run::new(run.end, State::Finished)]);
            }
        }
        self.runs.tidy();
        purged += self.finish_queued(self.start()..end);
        self.runs.tidy();
        // The jobs that have failed are gone, so they must not pause the next ones.
        self.history.failures = 0;
        self.probes = Probes::default();
        purged
    }

    fn finish_queued(&mut self, offsets: Range<i64>) -> u64 {
        let mut at = offsets.start;
        let mut count = 0;
        while at < offsets.end {
            let run = self.runs.at(at);
            let end = run.end.min(offsets.end);
            if run.is_queued() {
                self.runs.set(at, Run::new(end, State::Finished));
                count += end.abs_diff(at);
            }
            at = end;
        }
        if let Some(probe) = self.probes.offset.as_mut().filter(|it| offsets.contains(&**it)) {
            *probe = offsets.end;
        }
        count
    }
}
