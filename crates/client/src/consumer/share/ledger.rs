//! The state that the reader, its records and the driver share.
//!
//! An acknowledgement belongs to the session that has acquired its record. It is sent at most once, and fails if that
//! session has ended. A session fetches only after it has sent its acknowledgements, so they cannot pile up.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_protocol::{FAILURE_NOTES, TaggedFields};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::acquired::Acquired;
use crate::{
    consumer::partition::Key,
    error::{Error, ErrorKind},
    logging::OncePerMinute,
    net::cluster_id::Incarnation,
};

/// A partition as requests name it: topic id and number.
pub(super) type PartitionId = ([u8; 16], i32);

/// The types of acknowledgements, with their numbers in the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// Consecutive offsets with one outcome.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Span {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) outcome: Outcome,
}

/// Where the records of one partition in one response came from.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) broker: i32,
    /// The [`Leader::session`] of that time.
    pub(super) session: Arc<()>,
    pub(super) id: PartitionId,
    pub(super) key: Key,
    /// How long a renewal keeps a record at most.
    pub(super) renewal: Duration,
    /// The [`Leader::redeliveries`] of that time.
    pub(super) redeliveries: u64,
}

pub(super) struct SharedLedger {
    pub(super) ledger: Mutex<Ledger>,
    /// Wakes the driver.
    pub(super) to_driver: watch::Sender<()>,
    /// Wakes the reader.
    pub(super) to_reader: watch::Sender<()>,
}

pub(super) struct Ledger {
    pub(super) leaders: BTreeMap<i32, Leader>,
    /// The records that wait for the reader, from at most one response of each leader.
    pub(super) arrived: VecDeque<Acquired>,
    /// The error that the reader gets next.
    pub(super) error: Option<Error>,
    /// Whether the reader has run out of records. Nothing is fetched earlier, because locks run from the fetch on.
    pub(super) wants_records: bool,
    /// The most records that a new fetch asks for.
    pub(super) records_max: i32,
    /// When the reader last took a response, or waited for one.
    pub(super) asked_at: Instant,
    /// Whether a commit waits, so that acknowledgements must not linger.
    pub(super) is_committing: bool,
    pub(super) is_closing: bool,
    pub(super) has_ended: bool,
    /// The number of acknowledgements so far.
    pub(super) count: u64,
    /// For each partition with finished acknowledgements since the last commit: the first failure, if any.
    pub(super) results: BTreeMap<Key, Result<(), Error>>,
    /// The numbers of records whose outcomes the brokers have confirmed.
    pub(super) accepted: u64,
    pub(super) rejected: u64,
    log: OncePerMinute,
}

/// The member's dealings with one broker.
#[derive(Default)]
pub(super) struct Leader {
    /// The cluster that it belongs to.
    pub(super) incarnation: Incarnation,
    /// The assigned partitions that it leads.
    pub(super) partitions: BTreeMap<PartitionId, Key>,
    /// Identifies the current session. It has clones while the member holds records of that session.
    pub(super) session: Arc<()>,
    /// The acknowledgements that are not sent yet, and those without a response.
    pub(super) waiting: Acks,
    pub(super) sent: Acks,
    /// The number of responses with a record that the group has had before.
    pub(super) redeliveries: u64,
    pub(super) is_fetching: bool,
    /// The storage error of a partition in the last answered fetch.
    pub(super) storage_error: Option<Error>,
    /// Whether the broker has left the cluster.
    pub(super) is_gone: bool,
}

impl Leader {
    pub(super) fn of(incarnation: Incarnation) -> Self {
        Self { incarnation, ..Self::default() }
    }
}

/// Acknowledgements for one broker.
#[derive(Default)]
pub(super) struct Acks {
    /// The number and the time of the first one.
    pub(super) first: Option<(u64, Instant)>,
    pub(super) partitions: BTreeMap<PartitionId, PartitionAcks>,
}

pub(super) struct PartitionAcks {
    pub(super) key: Key,
    outcomes: Vec<Span>,
    renewals: BTreeSet<i64>,
    /// The accepts whose locks have expired.
    late: BTreeSet<i64>,
    /// The value of the field `FAILURE_NOTES`.
    notes: Vec<u8>,
}

impl SharedLedger {
    pub(super) fn new(records_max: i32) -> Arc<Self> {
        let ledger = Ledger {
            leaders: BTreeMap::new(),
            arrived: VecDeque::new(),
            error: None,
            wants_records: false,
            records_max,
            asked_at: Instant::now(),
            is_committing: false,
            is_closing: false,
            has_ended: false,
            count: 0,
            results: BTreeMap::new(),
            accepted: 0,
            rejected: 0,
            log: OncePerMinute::default(),
        };
        let to_driver = watch::Sender::new(());
        let to_reader = watch::Sender::new(());
        Arc::new(Self { ledger: Mutex::new(ledger), to_driver, to_reader })
    }

    /// Applies a change, and wakes the driver and the reader.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let result = change(&mut self.ledger.lock());
        self.to_driver.send_replace(());
        self.to_reader.send_replace(());
        result
    }

    /// Waits in the driver until a condition holds.
    pub(super) async fn until(&self, holds: impl Fn(&Ledger) -> bool) {
        let mut changes = self.to_driver.subscribe();
        while !holds(&self.ledger.lock()) {
            let _ = changes.changed().await;
        }
    }

    /// The tagged fields that go with the outcomes of a partition, while those are being sent.
    pub(super) fn tagged_fields(&self, broker: i32, id: &PartitionId) -> TaggedFields {
        let ledger = self.ledger.lock();
        let mut fields = TaggedFields::default();
        let sent = ledger.leaders.get(&broker).and_then(|it| it.sent.partitions.get(id));
        if let Some(partition) = sent.filter(|it| !it.notes.is_empty()) {
            fields.insert(FAILURE_NOTES, partition.notes.clone().into());
        }
        fields
    }

    /// Queues an acknowledgement. If its lock has expired, only an accept can still count. That fails here too if the member may
    /// have got the record again: the broker would refuse the second outcome, and the others of its partition with it.
    pub(super) fn acknowledge(&self, origin: &Origin, span: Span, expires_at: Instant, note: &[u8]) {
        let now = Instant::now();
        let mut guard = self.ledger.lock();
        let ledger = &mut *guard;
        if ledger.is_closing {
            return;
        }
        let leader = ledger.leaders.get_mut(&origin.broker);
        let (kind, why) = match leader.filter(|it| Arc::ptr_eq(&it.session, &origin.session)) {
            None => (ErrorKind::Retriable, "its session has ended"),
            Some(leader)
                if now >= expires_at
                    && (span.outcome != Outcome::Accept || leader.redeliveries != origin.redeliveries) =>
            {
                (ErrorKind::Fenced, "its lock has expired")
            }
            Some(Leader { waiting, .. }) => {
                ledger.count += 1;
                waiting.add(origin, span, now >= expires_at, note);
                if waiting.first.is_none() {
                    waiting.first = Some((ledger.count, now));
                    drop(guard);
                    self.to_driver.send_replace(());
                }
                return;
            }
        };
        // The broker has released the record itself, and a gap is of no interest to the program.
        if !matches!(span.outcome, Outcome::Release | Outcome::Gap) {
            let what = format!("offset {} of {} was not acknowledged, because {why}", span.first, origin.key);
            ledger.finish(&origin.key, Err(Error::new(kind, what)));
        }
    }
}

impl Ledger {
    /// Lets no further fetch start until the reader runs out of records again.
    pub(super) fn stop_fetching(&mut self) {
        if mem::take(&mut self.wants_records) {
            self.asked_at = Instant::now();
        }
    }

    pub(super) fn count_confirmed(&mut self, spans: &[Span]) {
        for span in spans {
            let count = match span.outcome {
                Outcome::Accept => &mut self.accepted,
                Outcome::Reject => &mut self.rejected,
                _ => continue,
            };
            *count += span.last.abs_diff(span.first) + 1;
        }
    }

    /// Notes the result of acknowledgements for the next commit.
    pub(super) fn finish(&mut self, key: &Key, result: Result<(), Error>) {
        if let Err(error) = &result {
            self.log
                .say(Instant::now(), || tracing::warn!(%error, "a share group may deliver records again"));
        }
        let known = self.results.entry(key.clone()).or_insert(Ok(()));
        if known.is_ok() {
            *known = result.map_err(|error| error.about(&key.topic, Some(key.partition)));
        }
    }

    /// Drops the unread records of a broker's session, and fails its acknowledgements.
    pub(super) fn end_session(&mut self, broker: i32, cause: &Error) {
        self.arrived.retain(|it| it.origin.broker != broker);
        let Some(leader) = self.leaders.get_mut(&broker) else { return };
        leader.session = Arc::default();
        leader.is_fetching = false;
        let all = [mem::take(&mut leader.sent), mem::take(&mut leader.waiting)];
        for PartitionAcks { key, .. } in all.into_iter().flat_map(|it| it.partitions.into_values()) {
            let what = format!("the acknowledgements for {key} were not confirmed");
            self.finish(&key, Err(Error::because(cause.kind(), what, cause.clone())));
        }
    }

    /// Whether the session of these records still exists.
    pub(super) fn is_current(&self, origin: &Origin) -> bool {
        self.leaders.get(&origin.broker).is_some_and(|it| Arc::ptr_eq(&it.session, &origin.session))
    }

    /// The partitions that may have unfinished acknowledgements among the first `count`.
    pub(super) fn unfinished(&self, count: u64) -> impl Iterator<Item = &Key> {
        let all = self.leaders.values().flat_map(|it| [&it.sent, &it.waiting]);
        all.filter(move |it| it.first.is_some_and(|(number, _)| number <= count))
            .flat_map(|it| it.partitions.values().map(|it| &it.key))
    }
}

impl Acks {
    fn add(&mut self, origin: &Origin, span: Span, is_late: bool, note: &[u8]) {
        let new = || PartitionAcks {
            key: origin.key.clone(),
            outcomes: Vec::new(),
            renewals: BTreeSet::new(),
            late: BTreeSet::new(),
            notes: Vec::new(),
        };
        let partition = self.partitions.entry(origin.id).or_insert_with(new);
        if span.outcome == Outcome::Renew {
            partition.renewals.insert(span.first);
            return;
        }
        partition.renewals.remove(&span.first);
        if is_late {
            partition.late.insert(span.first);
            return;
        }
        partition.notes.extend_from_slice(note);
        match partition.outcomes.last_mut() {
            Some(last) if last.outcome == span.outcome && last.last.checked_add(1) == Some(span.first) => {
                last.last = span.last;
            }
            _ => partition.outcomes.push(span),
        }
    }

    /// The outcomes of each partition, as brokers demand them: ascending, and each offset once.
    pub(super) fn outcomes(&self) -> BTreeMap<PartitionId, Vec<Span>> {
        self.spans(|partition| {
            let mut spans = partition.outcomes.clone();
            let mut next = 0;
            spans.sort_by_key(|it| it.first);
            // The member can get a record again while the program still has the earlier delivery.
            spans.retain_mut(|span| {
                span.first = span.first.max(next);
                next = next.max(span.last.saturating_add(1));
                span.first <= span.last
            });
            spans
        })
    }

    /// The renewals of each partition.
    pub(super) fn renewals(&self) -> BTreeMap<PartitionId, Vec<Span>> {
        let span = |offset| Span { first: offset, last: offset, outcome: Outcome::Renew };
        self.spans(|partition| partition.renewals.iter().copied().map(span).collect())
    }

    /// The late accepts of each partition.
    pub(super) fn late_accepts(&self) -> BTreeMap<PartitionId, Vec<Span>> {
        let span = |offset| Span { first: offset, last: offset, outcome: Outcome::Accept };
        self.spans(|partition| partition.late.iter().copied().map(span).collect())
    }

    fn spans(&self, of: impl Fn(&PartitionAcks) -> Vec<Span>) -> BTreeMap<PartitionId, Vec<Span>> {
        self.partitions.iter().map(|(id, it)| (*id, of(it))).filter(|(_, it)| !it.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Outcome::*, *};

    #[test]
    fn acknowledgements_are_joined_and_sorted_and_name_each_offset_once() {
        let id = ([1; 16], 0);
        let key = Key { topic: "jobs".into(), partition: 0 };
        let origin =
            Origin { broker: 1, session: Arc::default(), id, key, renewal: Duration::ZERO, redeliveries: 0 };
        let span = |(first, last, outcome)| Span { first, last, outcome };
        let mut acks = Acks::default();
        let given =
            [(7, Renew), (9, Renew), (7, Reject), (2, Accept), (3, Accept), (0, Release), (3, Reject)];
        for (offset, outcome) in given {
            acks.add(&origin, span((offset, offset, outcome)), false, &[]);
        }
        assert_eq!(acks.outcomes()[&id], [(0, 0, Release), (2, 3, Accept), (7, 7, Reject)].map(span));
        assert_eq!(acks.renewals()[&id], [span((9, 9, Renew))]);
    }
}
