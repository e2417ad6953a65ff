//! The rules. This is a pure function of a history, and knows neither the protocol nor the broker.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    events::{Batch, COMPACTED, Event, Isolation, Partition, Poll, RecordId, TxnId, VIEW},
    order,
};

/// `docs/internals/history-checker.md` defines each rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    LostWrite,
    Duplicate,
    AbortedRead,
    OpenRead,
    NonMonotonicPoll,
    SkippedOffset,
    TornTransaction,
    UncommittedOffset,
    LostOffset,
    HangingTransaction,
    WrongAnswer,
    RevivedValue,
    OvertakenWrite,
    ReorderedPartition,
    MissingViewBatch,
    LateViewBatch,
}

/// The violations of each rule that was violated.
pub type Anomalies = BTreeMap<Rule, Vec<String>>;

/// Checks a history that ends with a final read.
pub fn check(events: &[Event]) -> Anomalies {
    let is_of_view = |event: &Event| matches!(event, Event::Polled(poll) if poll.partition == VIEW);
    let mut anomalies = check_logs(events.iter().enumerate().filter(|(_, event)| !is_of_view(event)));
    let of_view = order::as_one_log(events);
    let more =
        check_logs(of_view.iter().map(|(at, event)| (*at, event))).into_iter().chain(order::check(events));
    more.for_each(|(rule, cases)| anomalies.entry(rule).or_default().extend(cases));
    anomalies
}

/// Applies the rules for every log to these numbered events.
fn check_logs<'a>(events: impl Iterator<Item = (usize, &'a Event)>) -> Anomalies {
    let mut checker = Checker::default();
    for (at, event) in events {
        checker.apply(at, event);
    }
    checker.check_skips();
    checker.check_final_read();
    checker.check_early_reads();
    checker.anomalies
}

#[derive(Default)]
struct Checker<'a> {
    sent: BTreeMap<RecordId, &'a Batch>,
    /// The first event that sends each record.
    sent_at: BTreeMap<RecordId, usize>,
    /// For each key, the last committed tombstone that a consumer has passed without getting it.
    expired: BTreeMap<(Isolation, [u8; 1]), i64>,
    txns: BTreeMap<TxnId, Txn>,
    /// The highest offset of a DeleteRecords request.
    deleted: BTreeMap<Partition, i64>,
    logs: Logs<'a>,
    /// Records that were read as committed before anybody asked to commit them.
    early_reads: BTreeSet<(TxnId, Location)>,
    /// The number of the event at which the last backup began, and the records that had places then.
    backup: (usize, BTreeSet<RecordId>),
    /// The records that a restore may have lost, with their locations before it.
    after_backup: BTreeMap<RecordId, Location>,
    final_read: Option<BTreeSet<(Isolation, RecordId)>>,
    anomalies: Anomalies,
}

type Location = (Partition, i64);

/// The contents of the logs, as acknowledgements and polls have shown them.
#[derive(Default)]
struct Logs<'a> {
    records: BTreeMap<Location, RecordId>,
    locations: BTreeMap<RecordId, Location>,
    /// The polls, each with the number of its event.
    polls: Vec<(usize, &'a Poll)>,
}

#[derive(Default)]
struct Txn {
    may_commit: bool,
    has_offsets: bool,
    /// The first event that proves the commit: its acknowledgement, or a visible part.
    committed_at: Option<usize>,
    /// Whether one of its records or offsets was read as committed.
    is_visible: bool,
}

impl<'a> Checker<'a> {
    fn apply(&mut self, at: usize, event: &'a Event) {
        match event {
            Event::Sending(batch) => {
                for record in &batch.records {
                    self.sent.insert(*record, batch);
                    self.sent_at.entry(*record).or_insert(at);
                }
            }
            Event::Written { batch, offset } => {
                for (record, offset) in batch.records.iter().zip(*offset..) {
                    self.location(*record, (batch.partition, offset));
                }
            }
            Event::OffsetsAdded(txn) => self.txn(*txn).has_offsets = true,
            Event::Committing(txn) => self.txn(*txn).may_commit = true,
            Event::Committed(txn) => _ = self.txn(*txn).committed_at.get_or_insert(at),
            Event::Aborted(txn) => self.txn(*txn).may_commit = false,
            Event::Polled(poll) => self.check_poll(at, poll),
            Event::OffsetFetched { offset, stable_since } => self.check_offset(at, *offset, *stable_since),
            Event::Deleting { partition, before } => {
                let deleted = self.deleted.entry(*partition).or_default();
                *deleted = (*deleted).max(*before);
            }
            Event::WrongAnswer(what) => self.report(Rule::WrongAnswer, what.clone()),
            Event::StillOpen(what) => self.report(Rule::HangingTransaction, what.clone()),
            Event::Crashed { may_lose: true } => {
                // Other records can get the offsets of lost ones. Later polls show which ones are left.
                self.check_skips();
                self.logs.records.retain(|_, record| self.sent[record].txn.is_some());
                self.logs.locations.retain(|record, _| self.sent[record].txn.is_some());
            }
            Event::BackingUp => self.backup = (at, self.logs.locations.keys().copied().collect()),
            Event::Restored => self.restore(),
            Event::FinalRead => self.final_read = Some(BTreeSet::new()),
            Event::Crashed { may_lose: false }
            | Event::Gap
            | Event::Refused
            | Event::Saved(_)
            | Event::ViewEnds { .. } => {}
        }
    }

    /// Forgets what the backup may lack. Later polls show what it has.
    fn restore(&mut self) {
        self.check_skips();
        let (begun_at, kept) = &self.backup;
        self.after_backup.extend(self.logs.locations.extract_if(.., |record, _| !kept.contains(record)));
        self.logs.records.retain(|_, record| kept.contains(record));
        for txn in self.txns.values_mut().filter(|txn| txn.committed_at > Some(*begun_at)) {
            txn.committed_at = None;
            txn.is_visible = false;
        }
        self.expired.clear();
    }

    /// Notes where a record is. It has one place, and keeps it.
    fn location(&mut self, record: RecordId, location: Location) {
        if let Some(other) = self.logs.locations.insert(record, location).filter(|other| *other != location) {
            self.report(Rule::Duplicate, format!("{record:?} is at {other:?} and at {location:?}"));
        }
        if let Some(other) = self.logs.records.insert(location, record).filter(|other| *other != record) {
            self.report(Rule::LostWrite, format!("{record:?} has replaced {other:?} at {location:?}"));
        }
    }

    fn check_poll(&mut self, at: usize, poll: &'a Poll) {
        self.logs.polls.push((at, poll));
        if poll.partition == COMPACTED {
            self.check_tombstones(poll);
        }
        let mut position = poll.passed.start;
        for &(offset, record) in &poll.records {
            let location = (poll.partition, offset);
            if offset < position {
                self.report(Rule::NonMonotonicPoll, format!("a consumer at {position} got {location:?}"));
            }
            position = offset + 1;
            let Some(&batch) = self.sent.get(&record).filter(|batch| batch.partition == poll.partition)
            else {
                self.report(Rule::WrongAnswer, format!("nobody sent {record:?} to {location:?}"));
                continue;
            };
            self.location(record, location);
            if let Some(read) = &mut self.final_read {
                read.insert((poll.isolation, record));
            }
            if let (Some(txn), Isolation::Committed) = (batch.txn, poll.isolation)
                && !self.observe_commit(at, txn)
            {
                self.early_reads.insert((txn, location));
            }
        }
    }

    /// A tombstone goes only after the earlier records of its key. The polls of one isolation never overlap in time.
    fn check_tombstones(&mut self, Poll { isolation, passed, records, .. }: &Poll) {
        for (offset, record) in records {
            if let Some(&gone) = self.expired.get(&(*isolation, record.key())).filter(|gone| offset < *gone) {
                self.report(
                    Rule::RevivedValue,
                    format!("offset {offset} has outlived its tombstone at {gone}"),
                );
            }
        }
        for (&(_, offset), &record) in
            self.logs.records.range((COMPACTED, passed.start)..(COMPACTED, passed.end))
        {
            if self.sent[&record].is_tombstone(record)
                && self.is_committed(record)
                && !records.contains(&(offset, record))
            {
                let gone = self.expired.entry((*isolation, record.key())).or_default();
                *gone = offset.max(*gone);
            }
        }
    }

    fn check_offset(&mut self, at: usize, offset: TxnId, stable_since: Option<usize>) {
        if offset.number > 0 && !(self.txn(offset).has_offsets && self.observe_commit(at, offset)) {
            self.report(Rule::UncommittedOffset, format!("event {at} shows the offset of {offset:?}"));
        }
        let Some(asked_at) = stable_since else { return };
        let later = TxnId { number: offset.number + 1, ..offset }..TxnId { number: u32::MAX, ..offset };
        let is_due = |txn: &Txn| txn.has_offsets && txn.committed_at.is_some_and(|at| at < asked_at);
        if let Some((&due, _)) = self.txns.range(later).find(|(_, txn)| is_due(txn)) {
            self.report(Rule::LostOffset, format!("event {at} shows {} after {due:?}", offset.number));
        }
    }

    /// Notes that a part of a transaction is visible. Returns whether it may be.
    fn observe_commit(&mut self, at: usize, txn: TxnId) -> bool {
        let txn = self.txn(txn);
        if txn.may_commit {
            txn.is_visible = true;
            txn.committed_at.get_or_insert(at);
        }
        txn.may_commit
    }

    fn check_early_reads(&mut self) {
        for (txn, location) in std::mem::take(&mut self.early_reads) {
            let rule = if self.txn(txn).may_commit { Rule::OpenRead } else { Rule::AbortedRead };
            self.report(rule, format!("{location:?} of {txn:?} was read as committed"));
        }
    }

    fn check_skips(&mut self) {
        for (at, poll) in std::mem::take(&mut self.logs.polls) {
            let Poll { partition, isolation, passed, records } = poll;
            let got: BTreeSet<_> = records.iter().map(|(offset, _)| *offset).collect();
            let mut known = self.logs.records.range((*partition, passed.start)..(*partition, passed.end));
            let skipped = known.find(|(location, record)| {
                !got.contains(&location.1) && self.is_due(**record, *isolation, Some(at))
            });
            if let Some(skipped) = skipped {
                self.report(
                    Rule::SkippedOffset,
                    format!("{isolation:?} poll of {passed:?} lacks {skipped:?}"),
                );
            }
        }
    }

    fn check_final_read(&mut self) {
        let read = self.final_read.take().expect("the history ends with a final read");
        // A restore may lose a transaction only as a whole.
        let is_of_commit = |record: &RecordId| {
            let batch = self.sent[record];
            batch.txn.is_some() && batch.partition != COMPACTED && self.is_committed(*record)
        };
        let mut due = self.after_backup.clone();
        due.retain(|record, _| is_of_commit(record));
        due.extend(&self.logs.locations);
        for (record, location) in due {
            let is_deleted = self.deleted.get(&location.0).is_some_and(|before| location.1 < *before);
            for isolation in [Isolation::Uncommitted, Isolation::Committed] {
                if is_deleted || read.contains(&(isolation, record)) || !self.is_due(record, isolation, None)
                {
                    continue;
                }
                let txn = self.sent[&record].txn;
                let is_torn =
                    isolation == Isolation::Committed && txn.is_some_and(|txn| self.txn(txn).is_visible);
                let rule = if is_torn { Rule::TornTransaction } else { Rule::LostWrite };
                self.report(rule, format!("the final {isolation:?} read lacks {location:?} of {txn:?}"));
            }
        }
    }

    /// Whether a consumer that passes the offset of a record must get it. All rules about missing records ask
    /// here. `polled_at` is the event of the poll, or `None` for the final read as a whole.
    fn is_due(&self, record: RecordId, isolation: Isolation, polled_at: Option<usize>) -> bool {
        let batch = self.sent[&record];
        if batch.partition == COMPACTED {
            self.is_committed(record)
                && !batch.is_tombstone(record)
                && !self.may_be_replaced(record, polled_at)
        } else {
            // The erasure of deleted records also removes the aborted ones of their segment.
            let keeps_aborted = !self.deleted.contains_key(&batch.partition);
            (isolation == Isolation::Uncommitted && keeps_aborted) || self.is_committed(record)
        }
    }

    fn is_committed(&self, record: RecordId) -> bool {
        self.sent[&record]
            .txn
            .is_none_or(|txn| self.txns.get(&txn).is_some_and(|txn| txn.committed_at.is_some()))
    }

    /// Whether a later record with the same key was sent in time, and may be committed.
    fn may_be_replaced(&self, record: RecordId, polled_at: Option<usize>) -> bool {
        let replaces = |other: &RecordId| {
            other.key() == record.key()
                && polled_at.is_none_or(|at| self.sent_at[other] < at)
                && self.sent[other]
                    .txn
                    .is_none_or(|txn| self.txns.get(&txn).is_some_and(|txn| txn.may_commit))
        };
        // After a crash that may lose records, the offsets of those outside transactions are unknown.
        let is_unplaced = |other, batch: &Batch| {
            batch.partition == COMPACTED && batch.txn.is_none() && !self.logs.locations.contains_key(other)
        };
        let later = (COMPACTED, self.logs.locations[&record].1 + 1)..(COMPACTED, i64::MAX);
        let is_unconfirmed = |other: &RecordId| {
            self.sent[other].partition == COMPACTED && !self.logs.locations.contains_key(other)
        };
        self.logs.records.range(later).any(|(_, other)| replaces(other))
            || self.after_backup.keys().any(|other| is_unconfirmed(other) && replaces(other))
            || (polled_at.is_some()
                && self.sent.iter().any(|(other, batch)| is_unplaced(other, batch) && replaces(other)))
    }

    fn txn(&mut self, id: TxnId) -> &mut Txn {
        self.txns.entry(id).or_default()
    }

    fn report(&mut self, rule: Rule, what: String) {
        self.anomalies.entry(rule).or_default().push(what);
    }
}
