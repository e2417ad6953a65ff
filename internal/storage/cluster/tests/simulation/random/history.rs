//! The observations of a run's clients, and the rules that they must follow.

use std::collections::{BTreeMap, BTreeSet};

use ottla_records::{LogId, Offset, Outcome, ProducerId, RecordBatch};
use ottla_storage::LogBounds;

use crate::simulation::broker::{is_gap, number_of};

/// A broken rule.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Anomaly {
    /// An acknowledged batch is not at its offset in the end.
    LostWrite,
    /// A batch has two offsets.
    Duplicate,
    /// The batches of a producer are not in its order.
    Reordering,
    /// Two reads returned different batches for one offset.
    Disagreement,
    /// A read returned a batch that is not there in the end.
    Unwritten,
    /// A read left out an offset.
    Gap,
    /// A reader of committed records got a batch of an aborted transaction, or of an open one.
    AbortedRead,
    OpenRead,
    /// Such a reader had to drop a batch of a transaction that was not aborted.
    CommittedDropped,
    /// A transaction holds up the last stable offset after its decision.
    Hanging,
    /// An offset that exists was out of range.
    FalseOutOfRange,
    /// Deleted records have returned.
    Undeleted,
    /// The next batch of a producer was refused for good.
    FalseRefusal,
    /// A broker stopped, or refused to start.
    FalseStop,
    /// A read or the check found damage.
    Damage,
    /// Objects or rows remain after all records were deleted.
    Leftover,
    /// The clients did not finish after the faults had ended.
    Stall,
    /// A write was still slow or refused long after the faults had ended.
    Slow,
}

/// A batch that a producer has made.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sent {
    pub(super) log: LogId,
    pub(super) producer: ProducerId,
    pub(super) transaction: Option<usize>,
}

/// A batch in a log.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Entry {
    Batch(usize),
    Marker(ProducerId, Outcome),
}

#[derive(Debug, Default, PartialEq)]
struct LogHistory {
    acknowledged: Vec<(Offset, usize)>,
    /// The entries that reads have returned, and those from before the last read.
    read: BTreeMap<Offset, Entry>,
    read_earlier: BTreeMap<Offset, Entry>,
    /// The greatest offsets before which records may be deleted, and must be.
    may_start: i64,
    must_start: i64,
}

/// The history of a run.
#[derive(Debug, Default, PartialEq)]
pub(super) struct History {
    /// The first anomaly of each kind.
    pub(super) anomalies: BTreeMap<Anomaly, String>,
    pub(super) operations: u64,
    pub(super) faults: u64,
    /// Each batch, by its number.
    sent: Vec<Sent>,
    offsets: BTreeMap<usize, Offset>,
    decisions: Vec<Option<Outcome>>,
    logs: BTreeMap<LogId, LogHistory>,
}

impl History {
    pub(super) fn report(&mut self, anomaly: Anomaly, detail: String) {
        self.anomalies.entry(anomaly).or_insert(detail);
    }

    pub(super) fn acknowledged(&self) -> usize {
        BTreeSet::from_iter(self.logs.values().flat_map(|log| &log.acknowledged).map(|(_, number)| number))
            .len()
    }

    /// Returns the number of a new batch.
    pub(super) fn send(&mut self, sent: Sent) -> usize {
        self.sent.push(sent);
        self.sent.len() - 1
    }

    pub(super) fn acknowledge(&mut self, number: usize, offset: Offset) {
        self.log(self.sent[number].log).acknowledged.push((offset, number));
        self.place(number, offset);
    }

    /// Returns the number of a new transaction.
    pub(super) fn begin(&mut self) -> usize {
        self.decisions.push(None);
        self.decisions.len() - 1
    }

    pub(super) fn decide(&mut self, transaction: usize, outcome: Outcome) {
        self.decisions[transaction] = Some(outcome);
    }

    /// Chooses the offset of a batch that was read, so many percent into the log.
    pub(super) fn ask_to_delete(&mut self, log: LogId, percent: usize) -> Offset {
        let log = self.log(log);
        let offset = log.read.keys().nth(log.read.len() * percent / 100).copied().unwrap_or(Offset::ZERO);
        log.may_start = log.may_start.max(offset.0);
        offset
    }

    pub(super) fn deleted(&mut self, log: LogId, start: Offset) {
        let log = self.log(log);
        log.must_start = log.must_start.max(start.0);
    }

    /// Clients ask only for offsets that a read has led them to.
    pub(super) fn out_of_range(&mut self, log: LogId, offset: Offset) {
        if offset.0 >= self.log(log).may_start {
            self.report(Anomaly::FalseOutOfRange, format!("log {log} at {offset}"));
        }
    }

    /// Notes a read. A reader of committed records also gets the aborted transactions, and applies them as a consumer does.
    pub(super) fn read(
        &mut self,
        log: LogId,
        mut next: Offset,
        batches: &[RecordBatch],
        mut aborted: Option<Vec<(Offset, ProducerId)>>,
    ) {
        for batch in batches {
            let offset = batch.header().base_offset;
            let producer = batch.header().producer_id;
            // Brokers skip offsets only if the database has lost commits.
            if is_gap(batch.header()) {
                self.report(Anomaly::Gap, format!("log {log} skips offsets at {offset}"));
                next = batch.header().next_offset();
                continue;
            }
            let entry = match Outcome::of(batch.header(), batch.bytes()) {
                Some(outcome) => Entry::Marker(producer, outcome),
                None => Entry::Batch(number_of(batch)),
            };
            let detail = || format!("log {log} at {offset}: {entry:?}");
            if std::mem::replace(&mut next, batch.header().next_offset()) != offset {
                self.report(Anomaly::Gap, detail());
            }
            if self.log(log).read.insert(offset, entry).is_some_and(|earlier| earlier != entry) {
                self.report(Anomaly::Disagreement, detail());
            }
            let has_begun = |(first, id): &(Offset, ProducerId)| *id == producer && *first <= offset;
            let number = match entry {
                Entry::Batch(number) => number,
                Entry::Marker(_, Outcome::Commit) => continue,
                Entry::Marker(_, Outcome::Abort) => {
                    aborted.iter_mut().for_each(|aborted| aborted.retain(|it| !has_begun(it)));
                    continue;
                }
            };
            self.place(number, offset);
            let Some((aborted, transaction)) = aborted.as_ref().zip(self.sent[number].transaction) else {
                continue;
            };
            match (aborted.iter().any(has_begun), self.decisions[transaction]) {
                (false, Some(Outcome::Commit)) | (true, Some(Outcome::Abort)) => {}
                (false, Some(Outcome::Abort)) => self.report(Anomaly::AbortedRead, detail()),
                (false, None) => self.report(Anomaly::OpenRead, detail()),
                (true, _) => self.report(Anomaly::CommittedDropped, detail()),
            }
        }
    }

    pub(super) fn begin_last_read(&mut self, log: LogId) {
        let log = self.log(log);
        log.read_earlier = std::mem::take(&mut log.read);
    }

    /// Compares the history of a log with its last read.
    pub(super) fn judge(&mut self, id: LogId, bounds: LogBounds) {
        let log = std::mem::take(self.log(id));
        let is_kept = |offset: Offset| offset.0 >= bounds.log_start.0.min(log.may_start);
        for (offset, number) in &log.acknowledged {
            if is_kept(*offset) && log.read.get(offset) != Some(&Entry::Batch(*number)) {
                self.report(Anomaly::LostWrite, format!("log {id} at {offset}: batch {number}"));
            }
        }
        for (offset, entry) in &log.read_earlier {
            if is_kept(*offset) && log.read.get(offset) != Some(entry) {
                self.report(Anomaly::Unwritten, format!("log {id} at {offset}: {entry:?}"));
            }
        }
        let mut last_offsets = BTreeMap::new();
        let mut placed = self.offsets.iter().filter(|(number, _)| self.sent[**number].log == id);
        if let Some((number, _)) = placed.find(|(number, offset)| {
            last_offsets.insert(self.sent[**number].producer, **offset).is_some_and(|last| last >= **offset)
        }) {
            self.report(Anomaly::Reordering, format!("log {id}: batch {number}"));
        }
        if bounds.last_stable < bounds.high_watermark {
            self.report(Anomaly::Hanging, format!("log {id}: {bounds:?}"));
        }
        if bounds.log_start.0 < log.must_start {
            self.report(Anomaly::Undeleted, format!("log {id}: {bounds:?}"));
        }
        *self.log(id) = log;
    }

    fn log(&mut self, log: LogId) -> &mut LogHistory {
        self.logs.entry(log).or_default()
    }

    fn place(&mut self, number: usize, offset: Offset) {
        if let Some(other) = self.offsets.insert(number, offset).filter(|other| *other != offset) {
            self.report(Anomaly::Duplicate, format!("batch {number} at {other} and {offset}"));
        }
    }
}
