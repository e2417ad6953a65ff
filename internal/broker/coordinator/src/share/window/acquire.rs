//! Decides which records a fetch gets, and locks them.

use std::{ops::Range, time::Duration};

use super::{
    offsets::Window,
    rules::Rules,
    runs::{Holder, Run, State},
};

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
    /// Its records are locked for this much longer than the rules say, except for one that must come alone.
    pub extension: Duration,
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

impl Window {
    /// The first offset that a fetch could take. It may not be in the log yet.
    pub fn next_available(&self, rules: &Rules) -> Option<i64> {
        let gives_new = self.gives(0, rules);
        let gives_retries = self.gives(1, rules);
        let is_given = |run: &Run| {
            run.state == State::Available && if run.deliveries == 0 { gives_new } else { gives_retries }
        };
        let index = self.runs.list().iter().position(is_given);
        let next = index.map(|it| self.runs.start_of(it)).or(gives_new.then(|| self.end()));
        next.into_iter().chain(self.probe()).min()
    }

    /// Whether failed records keep the new ones before `log_end` from the members.
    pub fn is_stalled(&self, log_end: i64, rules: &Rules) -> bool {
        let is_full_of_failed = self.is_full(rules) && self.counted_failed(rules) >= rules.unfinished_max / 2;
        (self.pause(rules).stops(0) || is_full_of_failed)
            && (self.runs.totals().new > 0 || self.end() < log_end)
    }

    /// Whether this holder has, or would get next, the last delivery of a record that may have crashed a worker.
    pub fn isolates(&self, holder: Holder, rules: &Rules) -> bool {
        if self.runs.totals().unanswered == 0 {
            return false;
        }
        let is_held =
            |it: &Run| it.is_unanswered && it.is_held_by(holder) && rules.is_next_last(it.deliveries - 1);
        let next = self.next_available(rules).map(|it| self.runs.at(it));
        next.is_some_and(|it| it.is_unanswered && rules.is_next_last(it.deliveries))
            || self.runs.list().iter().any(is_held)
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
        let mut at = batch.start;
        let mut took = Took::Nothing;
        let mut wants_more = taking.wanted > 0;
        while at < batch.end && at <= self.end() && wants_more {
            let run = self.runs.at(at);
            let offsets = at..run.end.min(batch.end);
            let probe = self.probe();
            let is_given = run.state == State::Available && self.gives(run.deliveries, rules);
            if !is_given && probe != Some(at) {
                at = probe.filter(|it| offsets.contains(it)).unwrap_or(offsets.end);
                continue;
            }
            let first = records.nth(&offsets, 0);
            if first > at {
                self.skip(at..first);
                at = first;
                continue;
            }
            let available = records.count(&offsets);
            let separate = if is_given { separate_count(&run, available, rules) } else { Some(1) };
            if separate.is_some() && taking.has_records {
                taking.wanted = 0;
                break;
            }
            let mut count = separate.unwrap_or(available).min(rules.unfinished_max);
            if taking.is_exact {
                count = count.min(taking.wanted);
            }
            let end = records.nth(&offsets, count - 1) + 1;
            let next = records.nth(&offsets, count);
            if records == BatchRecords::Unknown && (at..end) != batch {
                return Took::NeedsOffsets;
            }
            let lock = if separate == Some(1) { rules.lock } else { rules.lock + taking.extension };
            let state = State::Held(taking.holder, now + lock);
            let deliveries = run.deliveries.saturating_add(1);
            self.runs.set(at, Run { end, state, deliveries, ..run });
            self.probes.offset.take_if(|it| (at..end).contains(it));
            self.skip(end..next);
            taking.add(at..end, deliveries);
            taking.wanted = if separate.is_some() { 0 } else { taking.wanted - count };
            wants_more = taking.wanted > 0 || !(taking.is_exact || separate.is_some());
            at = next;
            took = Took::Records;
        }
        took
    }

    /// Whether a fetch gets available records that have had this many deliveries.
    fn gives(&self, deliveries: u16, rules: &Rules) -> bool {
        !self.pause(rules).stops(deliveries) && (deliveries > 0 || !self.is_full(rules))
    }

    fn is_full(&self, rules: &Rules) -> bool {
        let totals = self.runs.totals();
        let retries = if self.is_paused(rules) { 0 } else { totals.retries };
        rules.counted_locks(totals.held) + totals.dead + retries + self.counted_failed(rules)
            >= rules.unfinished_max
    }

    /// The number of failed records that no fetch gets now, and that count against the limit.
    fn counted_failed(&self, rules: &Rules) -> i64 {
        let paused = if self.is_paused(rules) { self.runs.totals().retries } else { 0 };
        (self.runs.totals().waiting + paused - rules.overtaken_max).max(self.waiting_in_outage(rules))
    }
}

/// How many records of a run a fetch gets, if it must have no others. One bad record must not use up the deliveries of its neighbours.
fn separate_count(run: &Run, available: i64, rules: &Rules) -> Option<i64> {
    // Kafka separates records from here on, so never at a limit of 2.
    let is_suspect = run.deliveries >= rules.deliveries_max.div_ceil(2).max(2);
    let is_alone = match rules.is_next_last(run.deliveries) {
        true => is_suspect || run.is_unanswered || rules.is_work_queue,
        false => run.is_unanswered && rules.is_work_queue,
    };
    if is_alone { Some(1) } else { is_suspect.then_some((available / 2).max(1)) }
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
