//! All records that a producer has accepted and whose outcome is pending. They are grouped by partition, and
//! partitions by their leader.
//!
//! | file | contents |
//! |---|---|
//! | `held` | partitions whose leader waits for a replica |
//! | `intake` | accepting records: partition, memory, batch |
//! | `metadata` | applying new metadata |
//! | `refresh_schedule` | when to ask for metadata again |
//! | `stall` | partitions that take no records |
//! | `topic` | a topic, and the records that wait until it is known |
//! | `transaction` | the partitions and the first failure of a transaction |
//! | `broker_queue` | the partitions that have something to send to a broker |
//!
//! This module does no I/O and reads no clock. Times are durations since the producer started. Outcomes are
//! returned as [`News`], so that the caller can report them after releasing its lock.

mod broker_queue;
mod held;
mod intake;
mod metadata;
mod refresh_schedule;
mod stall;
#[cfg(test)]
mod tests;
mod topic;
mod transaction;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_protocol::ErrorCode;
use ottla_records::{BatchHeader, TimestampMs};

pub(crate) use self::held::Route;
use self::{
    broker_queue::BrokerQueue,
    held::Held,
    refresh_schedule::RefreshSchedule,
    stall::Stall,
    topic::{Pending, Topic},
    transaction::Writes,
};
use super::{
    delivery::{Delivery, News, OnFailure, Outcome},
    partition::{Arrival, Fit, Limits, Partition, Sending, Settled, ToDo, alone},
    partitioner::Partitioning,
    record::Record,
    sequencer::{Attempt, BatchNumber, Identity},
};
use crate::{
    accounts::Account,
    budget::{Producing, QueueTicket, Ready},
    error::{Error, ErrorKind, Written},
    jitter::Jitter,
    metadata::cluster::Cluster,
    metrics::Counters,
};

/// The settings of a producer.
pub(crate) struct Settings {
    pub(crate) limits: Limits,
    /// The maximum size, in bytes, of one record, and of all batches in one request.
    pub(crate) request_bytes: usize,
    /// How long a record may wait until its topic is known.
    pub(crate) max_wait: Duration,
    /// Whether each acknowledgement of a broker restarts the delivery timeout of the batches that wait for it.
    pub(crate) extends_delivery_timeout: bool,
    pub(crate) is_idempotent: bool,
    pub(crate) partitioning: Partitioning,
    /// The shortest and the longest time between two attempts.
    pub(crate) backoff: (Duration, Duration),
    pub(crate) on_failure: OnFailure,
}

/// All pending records of a producer. See the module documentation.
pub(crate) struct Accumulator {
    settings: Settings,
    budget: Producing,
    counters: Arc<Counters>,
    jitter: Jitter,
    /// The latest metadata.
    cluster: Arc<Cluster>,
    /// Why fetching metadata has failed since then.
    not_learnt: Option<Error>,
    topics: Vec<Topic>,
    by_name: HashMap<Arc<str>, usize>,
    /// Topics that records wait for: the topic itself is unknown, or a partition that a record names.
    unknown: BTreeSet<usize>,
    /// When brokers were last asked about missing topics that no record waits for any more.
    forgotten: HashMap<Arc<str>, RefreshSchedule>,
    /// Unused indexes in `topics`.
    vacant: Vec<usize>,
    /// The topic of the last record. The next record often has the same.
    last_topic: usize,
    slots: Vec<Slot>,
    queues: BTreeMap<Route, BrokerQueue>,
    /// Slots that wait for a new identity, or until they are part of the transaction.
    parked: Vec<usize>,
    /// Stalled slots that were not logged yet, each with its last error.
    stalls_to_log: BTreeMap<usize, Error>,
    /// When to look at a slot again. There is at most one entry per slot.
    timers: BTreeSet<(Duration, usize)>,
    /// When the driver will call `tick` without being woken.
    looks_at: Duration,
    /// Incremented whenever a broker or a partition may have become reachable or unreachable.
    state: u64,
    /// The producer id and epoch that the brokers assigned.
    identity: Option<Identity>,
    /// `None` if the producer is not transactional.
    transaction: Option<Writes>,
    /// The number of the last batch that was opened.
    last_opening: u64,
    /// Batches up to this number do not wait for more records.
    flushed: u64,
    /// The reason why no more records are accepted.
    closed: Option<Error>,
    /// Whether the metadata is outdated. Unknown topics have their own `RefreshSchedule`.
    refresh: RefreshSchedule,
    /// Whether a new identity is needed: there is none yet, or its sequence numbers cannot continue.
    wants_identity: bool,
    /// The number of pending records.
    unsettled: u64,
    outcomes: OutcomeCounts,
    pub(crate) after_unlock: AfterUnlock,
}

/// Work to do after releasing the lock.
#[derive(Default)]
pub(crate) struct AfterUnlock {
    news: Vec<News>,
    ready: Vec<Ready>,
}

impl AfterUnlock {
    /// Whether there are outcomes to report.
    pub(crate) fn has_news(&self) -> bool {
        !self.news.is_empty()
    }

    /// Reports outcomes, and wakes senders that wait for space.
    pub(crate) fn tell(self) {
        self.news.into_iter().for_each(News::tell);
        self.ready.into_iter().for_each(Ready::wake);
    }
}

/// The numbers of records by outcome.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct OutcomeCounts {
    pub(crate) delivered: u64,
    pub(crate) failed: u64,
    /// Records that were never sent, and failed because the producer was closed.
    pub(crate) unsent: u64,
}

/// A partition that has received records.
struct Slot {
    topic: usize,
    index: i32,
    partition: Partition,
    leader: Option<i32>,
    stall: Option<Stall>,
    held: Option<Held>,
    account: Account,
    bytes: usize,
    /// The slot's entry in `timers`.
    timer: Option<Duration>,
    /// Whether the slot is in its leader's queue, or parked.
    is_queued: bool,
    /// The number of consecutive failed attempts, and the earliest time for the next one.
    failures: u32,
    not_before: Duration,
}

/// The result of accepting a record.
pub(crate) struct Taken {
    pub(crate) delivery: Delivery,
    /// Whether the driver must be woken, because there is work before its next planned look.
    pub(crate) is_urgent: bool,
}

/// Why a record was not accepted.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// It can never be accepted.
    Failed(Error),
    /// Its account has no space for `bytes` at the moment. `fails_alone` says that its partition takes no records,
    /// although others of its topic work.
    NoSpace { account: Account, bytes: usize, fails_alone: bool },
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// A batch to send to a broker.
pub(crate) struct Shipment {
    pub(crate) slot: usize,
    pub(crate) topic: Arc<str>,
    pub(crate) topic_id: [u8; 16],
    pub(crate) partition: i32,
    pub(crate) batch: BatchNumber,
    pub(crate) header: BatchHeader,
    pub(crate) records: bytes::Bytes,
    /// How long the leader should wait for replicas, if the producer is idempotent.
    pub(crate) replica_wait: Duration,
}

/// The result of an attempt to send a batch.
#[derive(Debug)]
pub(crate) enum Ended {
    /// The batch was written, with its first record at this offset, if the broker reported it.
    Written(Option<i64>),
    /// See [`Attempt`].
    Again(Attempt, Error),
    /// Retrying cannot help.
    Failed(Written, Error),
    /// The broker refused the batch because of these records, by index. The other records are valid.
    Invalid { records: BTreeMap<u32, Error>, others: Error },
    /// The batch is too large for the broker.
    TooLarge(Error),
}

impl Accumulator {
    pub(crate) fn new(
        settings: Settings,
        budget: Producing,
        counters: Arc<Counters>,
        jitter: Jitter,
    ) -> Self {
        let identity = (!settings.is_idempotent).then_some(Identity::NONE);
        Self {
            settings,
            budget,
            counters,
            jitter,
            cluster: Arc::default(),
            not_learnt: None,
            topics: Vec::new(),
            by_name: HashMap::new(),
            unknown: BTreeSet::new(),
            forgotten: HashMap::new(),
            vacant: Vec::new(),
            last_topic: usize::MAX,
            slots: Vec::new(),
            queues: BTreeMap::new(),
            parked: Vec::new(),
            stalls_to_log: BTreeMap::new(),
            timers: BTreeSet::new(),
            looks_at: Duration::MAX,
            state: 1,
            identity,
            transaction: None,
            last_opening: 0,
            flushed: 0,
            closed: None,
            refresh: RefreshSchedule::default(),
            wants_identity: false,
            unsettled: 0,
            outcomes: OutcomeCounts::default(),
            after_unlock: AfterUnlock::default(),
        }
    }

    /// Updates the queue and the timer of a slot after a change.
    fn touch(&mut self, at: usize, now: Duration) {
        let slot = &mut self.slots[at];
        let is_ready = slot.partition.is_ready(now, self.flushed, &self.settings.limits);
        if let Some(route) = slot.route().filter(|_| is_ready && !slot.is_queued && slot.not_before <= now) {
            slot.is_queued = true;
            self.queues.entry(route).or_default().push(at, now);
        }
        self.set_timer(at, is_ready, now);
    }

    /// Takes a slot out of its queue, before its route changes.
    fn unqueue(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        if let Some(queue) = slot.route().and_then(|route| self.queues.get_mut(&route)) {
            queue.ready.retain(|queued| *queued != at);
            queue.rest_if_idle();
        }
        self.parked.retain(|parked| *parked != at);
        slot.is_queued = false;
    }

    /// Sets the timer of a slot to its next deadline.
    fn set_timer(&mut self, at: usize, is_ready: bool, now: Duration) {
        let limits = &self.settings.limits;
        let slot = &mut self.slots[at];
        let waits = (is_ready && slot.not_before > now).then_some(slot.not_before);
        let next = slot.partition.next_deadline(now, limits).into_iter().chain(waits).min();
        if slot.timer != next {
            if let Some(timer) = slot.timer.take() {
                self.timers.remove(&(timer, at));
            }
            self.timers.extend(next.map(|next| (next, at)));
            slot.timer = next;
        }
    }

    /// Runs everything that is due, and updates which brokers are silent.
    pub(crate) fn tick(&mut self, now: Duration) {
        while let Some((due, slot)) = self.timers.first().copied().filter(|(due, _)| *due <= now) {
            self.timers.remove(&(due, slot));
            self.slots[slot].timer = None;
            self.extend_deadlines(slot);
            let mut settled = Vec::new();
            self.slots[slot].partition.expire(now, &self.settings.limits, &mut settled);
            settled.into_iter().for_each(|settled| self.settle(slot, settled, now));
            self.touch(slot, now);
        }
        self.return_late(now);
        for queue in self.queues.values_mut() {
            let before = queue.is_reachable();
            queue.listen(now);
            self.state += u64::from(before != queue.is_reachable());
        }
    }

    /// Gives the batches of a slot more time if they only wait behind others. A partition that keeps failing gets none.
    fn extend_deadlines(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        if self.settings.extends_delivery_timeout && (slot.is_queued || slot.failures <= 1) {
            let queue = slot.route().and_then(|route| self.queues.get(&route));
            slot.partition.restart_timeout(queue.map_or(Duration::ZERO, |queue| queue.acknowledged_at));
        }
    }

    /// When to call `tick` next, if nothing else happens before.
    pub(crate) fn looks_at(&mut self, now: Duration) -> Option<Duration> {
        let next = self.next_deadline(now);
        self.looks_at = next.unwrap_or(Duration::MAX);
        next
    }

    /// The next deadline of any slot, queue or waiting record.
    fn next_deadline(&self, now: Duration) -> Option<Duration> {
        let timer = self.timers.first().map(|(due, _)| *due);
        let queues = self.queues.values().filter_map(|queue| queue.next_deadline(now));
        let oldest = self.unknown.iter().filter_map(|topic| self.topics[*topic].pending.front());
        let pending = oldest.map(|pending| pending.since.saturating_add(self.settings.max_wait));
        timer.into_iter().chain(queues).chain(pending).min()
    }

    /// Returns the records whose topic or partition did not become known in time.
    fn return_late(&mut self, now: Duration) {
        let max_wait = self.settings.max_wait;
        let is_late = |pending: &Pending| pending.since.saturating_add(max_wait) <= now;
        for topic in self.unknown_topics() {
            while self.topics[topic].pending.front().is_some_and(is_late) {
                let error = self.why_not_known(topic);
                self.give_back_first(topic, &error);
            }
        }
        self.forget_unknown(now);
    }

    /// Why the oldest record of a topic still waits: no broker responds, the brokers report the topic or
    /// partition as missing, or they have not reported anything yet.
    fn why_not_known(&self, topic: usize) -> Error {
        let what = format!("its partition was not found within max_wait ({:?})", self.settings.max_wait);
        let because = |kind, why: &Error| Error::because(kind, format!("{what}: {why}"), why.clone());
        let topic = &self.topics[topic];
        let missing = topic.pending.front().and_then(|oldest| topic.missing_for(&oldest.record));
        match (&self.not_learnt, missing) {
            (Some(why), _) => because(ErrorKind::Timeout, why),
            (None, Some(why)) => because(why.kind(), &why),
            (None, None) => Error::new(ErrorKind::Timeout, what),
        }
    }

    fn unknown_topics(&self) -> Vec<usize> {
        self.unknown.iter().copied().collect()
    }

    /// Returns all records that wait for a topic.
    fn give_back_all(&mut self, topic: usize, error: &Error) {
        while !self.topics[topic].pending.is_empty() {
            self.give_back_first(topic, error);
        }
    }

    /// Returns the record that has waited longest for a topic.
    fn give_back_first(&mut self, topic: usize, error: &Error) {
        let Some(Pending { record, outcome, bytes, .. }) = self.topics[topic].pending.pop_front() else {
            return;
        };
        self.after_unlock.ready.push(self.budget.give_back(self.topics[topic].pending_account, bytes));
        self.give_back(outcome, record, error.clone());
    }

    /// Returns a record that never became part of a batch.
    fn give_back(&mut self, outcome: Arc<Outcome>, record: Record, error: Error) {
        let what = format!("the record for topic {} was not written: {error}", record.topic);
        let error = error.of_record(Written::No, what).about(&record.topic, record.partition);
        self.counters.topics.update(&record.topic, |topic| topic.records_failed += 1);
        self.count_failed(&error, 1);
        self.after_unlock.news.push(News::Returned(outcome, error, record));
    }

    fn count_failed(&mut self, error: &Error, records: u32) {
        if let Some(writes) = &mut self.transaction {
            writes.fail(error);
        }
        self.unsettled -= u64::from(records);
        let is_unsent = error.kind() == ErrorKind::Closed && error.written() == Some(Written::No);
        let count = if is_unsent { &mut self.outcomes.unsent } else { &mut self.outcomes.failed };
        *count += u64::from(records);
        self.counters.failed(error.kind(), records.into());
    }

    /// Handles a batch whose outcome is known.
    fn settle(&mut self, slot: usize, settled: Settled, now: Duration) {
        let Settled { outcome, result, records, freed, since } = settled;
        let Slot { bytes, account, topic, .. } = &mut self.slots[slot];
        let name = &self.topics[*topic].name;
        *bytes -= freed;
        self.after_unlock.ready.push(self.budget.give_back(*account, freed));
        match result {
            Ok(base_offset) => {
                self.unsettled -= u64::from(records);
                self.outcomes.delivered += u64::from(records);
                self.counters.delivered(records.into(), freed as u64, now.saturating_sub(since));
                self.counters.topics.update(name, |topic| {
                    topic.records_delivered += u64::from(records);
                    topic.bytes_delivered += freed as u64;
                });
                self.after_unlock.news.push(News::Written(outcome, base_offset));
            }
            Err(failed) => {
                self.counters.topics.update(name, |topic| topic.records_failed += u64::from(records));
                failed.invalid.values().for_each(|error| self.count_failed(error, 1));
                let others = records.saturating_sub(u32::try_from(failed.invalid.len()).unwrap_or(u32::MAX));
                self.count_failed(&failed.error, others);
                self.after_unlock.news.push(News::Failed(outcome, failed));
            }
        }
        self.state += u64::from(self.slots[slot].stall.is_some());
        self.choose_account(slot);
    }

    /// The routes that can be sent something now.
    pub(crate) fn recipients(&mut self, now: Duration) -> Vec<Route> {
        self.wants_identity |= self.unsettled > 0 && self.identity.is_none();
        let is_due = |(route, queue): (&Route, &BrokerQueue)| {
            (!queue.ready.is_empty() && queue.is_free(now)).then_some(*route)
        };
        let recipients: Vec<Route> = self.queues.iter().filter_map(is_due).collect();
        if self.identity.is_some() { recipients } else { Vec::new() }
    }

    /// Builds a request for a broker: one batch per partition, as many as fit. Empty if there is nothing to
    /// send, or if the broker must not get another request yet.
    pub(crate) fn ship(&mut self, route: Route, now: Duration) -> Vec<Shipment> {
        let mut shipments = Vec::new();
        let Some(identity) = self.identity else { return shipments };
        let Some(queue) = self.queues.get_mut(&route).filter(|queue| queue.is_free(now)) else {
            return shipments;
        };
        let mut turns = mem::take(&mut queue.ready);
        let mut space = self.settings.request_bytes.min(queue.request_bytes());
        while space > 0 {
            let Some(at) = turns.pop_front() else { break };
            if let Some(shipment) = self.next_of(at, identity, now) {
                space = space.saturating_sub(shipment.header.length);
                shipments.push(shipment);
            }
        }
        let queue = self.queues.entry(route).or_default();
        // Partitions with more to send go behind those that did not get their turn.
        turns.append(&mut queue.ready);
        queue.ready = turns;
        if !shipments.is_empty() {
            queue.sent(shipments.iter().map(|shipment| shipment.header.length).sum(), now);
        }
        queue.rest_if_idle();
        shipments
    }

    /// The next batch of a slot, if it has one to send.
    fn next_of(&mut self, at: usize, identity: Identity, now: Duration) -> Option<Shipment> {
        // A slot can still be queued after an abort has emptied it.
        if self.slots[at].bytes > 0 && self.transaction.as_mut().is_some_and(|writes| !writes.admit(at)) {
            self.parked.push(at);
            return None;
        }
        let slot = &mut self.slots[at];
        let was_open = slot.partition.is_open();
        let to_do = slot.partition.next(now, self.flushed, &self.settings.limits, identity);
        let topic = &mut self.topics[slot.topic];
        if was_open && !slot.partition.is_open() {
            topic.batch_completed(slot.index);
        }
        match to_do {
            ToDo::Send(sending) => {
                let Sending { batch, header, records } = *sending;
                let (topic, topic_id, partition) = (topic.name.clone(), topic.id, slot.index);
                let replica_wait = slot.replica_wait();
                slot.is_queued = false;
                self.touch(at, now);
                Some(Shipment { slot: at, topic, topic_id, partition, batch, header, records, replica_wait })
            }
            ToDo::AnotherIdentity => {
                self.parked.push(at);
                match &mut self.transaction {
                    // Only the coordinator may raise the epoch, and only between transactions.
                    Some(writes) => {
                        writes.fail(&Error::new(ErrorKind::Abortable, "the sequence numbers cannot continue"))
                    }
                    None => self.wants_identity = true,
                }
                None
            }
            ToDo::Nothing => {
                // The slot waits for a response.
                slot.is_queued = false;
                let is_ready = slot.partition.is_ready(now, self.flushed, &self.settings.limits);
                self.set_timer(at, is_ready, now);
                None
            }
        }
    }

    /// A request to a broker has ended without a response.
    pub(crate) fn unanswered(&mut self, route: Route, now: Duration) {
        self.change_queue(route, |queue| queue.unanswered(now));
    }

    /// A request to a broker has its response.
    pub(crate) fn answered(&mut self, route: Route, throttle: Duration, now: Duration) {
        self.change_queue(route, |queue| queue.answered(now, throttle));
    }

    fn change_queue(&mut self, route: Route, change: impl FnOnce(&mut BrokerQueue)) {
        if let Some(queue) = self.queues.get_mut(&route) {
            let before = queue.is_reachable();
            change(queue);
            self.state += u64::from(before != queue.is_reachable());
        }
    }

    /// An attempt to send a batch has ended.
    pub(crate) fn ended(&mut self, at: usize, batch: BatchNumber, ended: Ended, now: Duration) {
        let (least, most) = self.settings.backoff;
        match &ended {
            Ended::Written(_) => {
                self.end_stall(at);
                self.release_if_due(at, now);
            }
            // An error without a code is about the connection, and so about all partitions of the broker.
            Ended::Again(_, error) if error.code().is_some() => {
                self.stall(at, error, true, now);
                if error.code() == Some(ErrorCode::REQUEST_TIMED_OUT) {
                    self.mark_held(at, now);
                }
            }
            Ended::Failed(_, error) if matches!(error.kind(), ErrorKind::Auth | ErrorKind::Broker) => {
                self.stall(at, error, false, now);
            }
            _ => {}
        }
        let slot = &mut self.slots[at];
        let settled = match ended {
            Ended::Written(base_offset) => {
                slot.failures = 0;
                if let Some(queue) = slot.route().and_then(|route| self.queues.get_mut(&route)) {
                    queue.acknowledged_at = now;
                }
                slot.partition.written(batch, base_offset)
            }
            Ended::Again(attempt, error) => {
                self.refresh.want();
                slot.failures += 1;
                slot.not_before = now.saturating_add(self.jitter.backoff(slot.failures, least, most));
                self.counters.retried();
                self.counters.topics.update(&self.topics[slot.topic].name, |topic| topic.retries += 1);
                slot.partition.failed(batch, attempt, &error)
            }
            Ended::Failed(written, error) => {
                // The sequencer treats a batch in flight as possibly written, unless the attempt is reported
                // as failed.
                match written {
                    Written::No => slot.partition.failed(batch, Attempt::Failed, &error),
                    Written::Maybe => slot.partition.abandon(batch, &error),
                }
            }
            Ended::Invalid { records, others } => slot.partition.refused_because_of(batch, records, &others),
            Ended::TooLarge(error) => match slot.partition.split(batch) {
                Some((grown, news)) => {
                    slot.bytes += grown;
                    self.budget.take(slot.account, grown);
                    self.after_unlock.news.push(news);
                    None
                }
                None => slot.partition.failed(batch, Attempt::Failed, &error),
            },
        };
        if let Some(settled) = settled {
            self.settle(at, settled, now);
        }
        self.touch(at, now);
    }

    /// Records whether a connection to the broker is possible.
    pub(crate) fn set_down(&mut self, route: Route, is_down: bool) {
        self.change_queue(route, |queue| queue.set_down(is_down));
        if is_down {
            self.refresh.want();
        }
    }

    /// If a new identity is needed, returns the current one, if any.
    pub(crate) fn identity_wanted(&mut self) -> Option<Option<Identity>> {
        mem::take(&mut self.wants_identity).then_some(self.identity)
    }

    /// Sets a new identity.
    pub(crate) fn set_identity(&mut self, identity: Identity, now: Duration) {
        self.identity = Some(identity);
        self.unpark(now);
    }

    fn unpark(&mut self, now: Duration) {
        for at in mem::take(&mut self.parked) {
            self.slots[at].is_queued = false;
            self.touch(at, now);
        }
    }

    /// Stops accepting records. New ones fail with `error`. Pending ones are still sent.
    pub(crate) fn stop(&mut self, error: Error) {
        self.closed.get_or_insert(error);
        self.after_unlock.ready.push(QueueTicket::try_all_again(&self.budget));
    }

    /// Fails all pending records.
    pub(crate) fn fail_all(&mut self, error: &Error, now: Duration) {
        for at in 0..self.slots.len() {
            let mut settled = Vec::new();
            self.slots[at].partition.end(error, &mut settled);
            settled.into_iter().for_each(|settled| self.settle(at, settled, now));
            self.touch(at, now);
        }
        self.unknown_topics().into_iter().for_each(|topic| self.give_back_all(topic, error));
    }

    /// Stops waiting for more records in all open batches. Returns the number of the last one.
    pub(crate) fn flush(&mut self, now: Duration) -> u64 {
        self.flushed = self.last_opening;
        (0..self.slots.len()).for_each(|at| self.touch(at, now));
        self.flushed
    }

    /// Whether the outcomes of all batches up to this number are known.
    pub(crate) fn is_flushed(&self, number: u64) -> bool {
        let is_older = |opening: u64| opening <= number;
        self.unsettled == 0
            || !(self
                .slots
                .iter()
                .filter(|slot| slot.bytes > 0)
                .filter_map(|slot| slot.partition.oldest())
                .any(is_older)
                || self
                    .unknown
                    .iter()
                    .flat_map(|topic| &self.topics[*topic].pending)
                    .any(|pending| is_older(pending.opening)))
    }

    /// The number of pending records.
    pub(crate) fn unsettled(&self) -> u64 {
        self.unsettled
    }

    pub(crate) fn outcomes(&self) -> OutcomeCounts {
        self.outcomes
    }
}
