//! The session with one leader: ShareFetch and ShareAcknowledge, one request at a time.
//!
//! A session has its own connection. After any failure of a whole request it drops that connection, which makes the broker
//! take back all of the session's records.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::future::maybe_done;
use ottla_protocol::{
    ErrorCode, Records, Request, Str, Uuid,
    messages::{
        share_acknowledge::{self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest},
        share_fetch::{self, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest},
    },
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    acquired::Acquired,
    ledger::{Leader, Origin, PartitionId, Span},
    member::Member,
    slots::FetchSlots,
};
use crate::{
    budget::Reservation,
    consumer::{driver::UnderWay, partition::Key, reader::next_number},
    error::{Error, ErrorKind},
    kafka::ANSWER_MAX,
    logging::FailureLog,
    net::{
        connection::Connection,
        pool::{Peer, Purpose},
        window::Window,
        wire::{TooLong, read_answer},
    },
};

/// The first version with renewals (KIP-1222) and an exact limit of records (KIP-1206).
const VERSION_MIN: i16 = 2;
const RECORD_LIMIT: i8 = 1;
/// The epochs that open and close a session.
const OPENS: i32 = 0;
const CLOSES: i32 = -1;
/// How long an acknowledgement waits for others, or for a fetch that carries it.
const LINGER: Duration = Duration::from_millis(5);
/// The longest wait of a fetch while the program has records, because their acknowledgements queue behind it.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(100);
/// The pause after an empty fetch that could not wait at the broker, because the other sessions need its slots.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A broker that is silent for this much longer than its wait may have lost its partitions.
const SILENCE: Duration = Duration::from_secs(2);
/// The least memory for a fetch, unless the consumer's part of the budget is smaller.
const SPACE_MIN: usize = 1 << 20;
/// The maximum size of a response without its records: a fixed part, and one for each partition and acquired record.
const FRAMING: usize = 64 << 10;
const FRAMING_OF_PARTITION: usize = 512;
const FRAMING_OF_RECORD: usize = 20;

type Spans = BTreeMap<PartitionId, Vec<Span>>;

pub(super) struct Session<'a> {
    member: &'a Member,
    broker: i32,
    purpose: Purpose,
    connection: Option<Connection>,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker fetches from in this session.
    named: BTreeSet<PartitionId>,
    failures: u32,
    /// No fetch starts before this time.
    rests_until: Instant,
    log: FailureLog,
}

/// Acknowledgements, divided into requests. A broker that refuses a renewal or a late accept would refuse the outcomes with it.
#[derive(Default)]
struct Outgoing {
    renewals: Spans,
    late_accepts: Spans,
    outcomes: Spans,
}

enum Step {
    Fetch {
        space: Reservation,
        records_max: i32,
        slots: Option<FetchSlots>,
        may_wait: bool,
    },
    Acknowledge,
    Close,
    /// The broker has left the cluster.
    Vanish,
}

impl<'a> Session<'a> {
    pub(super) fn new(member: &'a Member, broker: i32) -> Self {
        Self {
            member,
            broker,
            purpose: Purpose::Fetch(next_number()),
            connection: None,
            epoch: OPENS,
            named: BTreeSet::new(),
            failures: 0,
            rests_until: Instant::now(),
            log: FailureLog::default(),
        }
    }

    /// Runs until the consumer closes, or the broker leaves the cluster.
    pub(super) async fn run(mut self) {
        loop {
            let done = match self.next_step().await {
                Step::Fetch { space, records_max, slots, may_wait } => {
                    self.fetch(space, records_max, slots, may_wait).await
                }
                Step::Acknowledge => self.acknowledge(false).await,
                Step::Close if self.epoch != OPENS => {
                    return self.acknowledge(true).await.unwrap_or_else(|error| self.fail(error));
                }
                Step::Close | Step::Vanish => return,
            };
            done.unwrap_or_else(|error| self.fail(error));
        }
    }

    async fn next_step(&self) -> Step {
        let shared = &self.member.shared;
        let consuming = &self.member.consuming;
        let mut changes = shared.to_driver.subscribe();
        let new_turn = || {
            maybe_done(async {
                until(self.rests_until).await;
                self.member.slots.as_ref()?.first().await
            })
        };
        // It outlives the loop's rounds, so that other sessions do not overtake this one.
        let mut turn = pin!(new_turn());
        loop {
            let (may_fetch, acks_due, leaders) = {
                let mut ledger = shared.ledger.lock();
                let Some(leader) = ledger.leaders.get(&self.broker).filter(|it| !it.is_gone) else {
                    let what = format!("broker {} has left the cluster", self.broker);
                    ledger.end_session(self.broker, &Error::new(ErrorKind::Retriable, what));
                    ledger.leaders.remove(&self.broker);
                    shared.to_reader.send_replace(());
                    return Step::Vanish;
                };
                if ledger.is_closing {
                    return Step::Close;
                }
                if leader.partitions.is_empty() {
                    turn.set(new_turn());
                }
                let linger = if ledger.is_committing { Duration::ZERO } else { LINGER };
                let may_fetch = ledger.wants_records && !leader.partitions.is_empty();
                (may_fetch, leader.waiting.first.map(|(_, at)| at + linger), ledger.leaders.len())
            };
            // Half of the consumer's memory remains for decompression.
            let most = (consuming.share() / (2 * leaders)).min(self.member.config.fetch_max_bytes).max(1);
            let space = async {
                turn.as_mut().await;
                consuming.reserve_for_fetch(most.min(SPACE_MIN), most).await
            };
            let space = tokio::select! {
                biased;
                _ = changes.changed() => continue,
                space = space, if may_fetch => space,
                () = until(acks_due.unwrap_or(self.rests_until)), if acks_due.is_some() => return Step::Acknowledge,
            };
            let mut ledger = shared.ledger.lock();
            if ledger.wants_records {
                ledger.leaders.entry(self.broker).or_default().is_fetching = true;
                let leaders = ledger.leaders.values().filter(|it| !it.partitions.is_empty()).count();
                let records_max = ledger.records_max;
                let slots = self.member.slots.as_ref().zip(turn.as_mut().take_output().flatten());
                let slots = slots.map(|(all, first)| all.fill(first, leaders, records_max as usize));
                return Step::Fetch { space, records_max, may_wait: slots.is_none() || leaders == 1, slots };
            }
        }
    }

    async fn fetch(
        &mut self,
        mut space: Reservation,
        records_max: i32,
        slots: Option<FetchSlots>,
        may_wait: bool,
    ) -> Result<(), Error> {
        let member = self.member;
        let config = &self.member.config;
        let mut acks = self.take_acks();
        if !acks.renewals.is_empty() || !acks.late_accepts.is_empty() {
            self.send_acks(mem::take(&mut acks), false).await?;
        }
        let outcomes = acks.outcomes;
        let (assigned, session) = self.leader(|it| (it.partitions.clone(), it.session.clone()));
        // The ledger and this function have one each.
        let is_busy = Arc::strong_count(&session) > 2;
        let wait = if is_busy { config.fetch_max_wait.min(BUSY_WAIT_MAX) } else { config.fetch_max_wait };
        let wait = if may_wait { wait } else { Duration::ZERO };
        let records = slots.as_ref().map_or(records_max, |it| it.count() as i32);
        let request = self.fetch_request(&assigned, &outcomes, wait, space.bytes(), records);
        let framing = FRAMING
            + (assigned.len() + outcomes.len()) * FRAMING_OF_PARTITION
            + (records_max as usize).saturating_mul(FRAMING_OF_RECORD).min(SPACE_MIN);
        let mut under_way = UnderWay::begin(member.kafka.counters());
        let metrics = member.kafka.counters().brokers.row(&self.broker);
        metrics.lock().fetch_requests += 1;
        // A broker returns the first batch whatever its size. Refusing it, to ask again with more memory, would use up a delivery.
        let answered = self.call(&request, member.consuming.most() + framing, wait).await;
        let (answer, bytes) = answered.inspect_err(|_| metrics.lock().requests_failed += 1)?;
        under_way.brought = Some(bytes as u64);
        metrics.lock().bytes_fetched += bytes as u64;
        self.check::<ShareFetchRequest>(answer.error_code, answer.error_message)?;
        space.resize(bytes);

        let lock = Duration::from_millis(answer.acquisition_lock_timeout_ms.max(0).unsigned_abs().into());
        let space = Arc::new(space);
        let expires_at = Instant::now() + lock;
        let mut arrived = Vec::new();
        let mut refusals = Vec::new();
        let mut trouble = None;
        let mut storage_error = None;
        let partitions = answer.responses.iter().flat_map(|it| &it.partitions);
        let is_redelivery = partitions.flat_map(|it| &it.acquired_records).any(|it| it.delivery_count > 1);
        let redeliveries = self.leader(|leader| {
            leader.redeliveries += u64::from(is_redelivery);
            leader.redeliveries
        });
        for topic in answer.responses {
            for data in topic.partitions {
                let id = (topic.topic_id.into(), data.partition_index);
                refusals.push((id, data.acknowledge_error_code, data.acknowledge_error_message));
                let Some(key) = assigned.get(&id).cloned() else { continue };
                if !data.error_code.is_none() {
                    let doing = format!("fetching {key} for group {}", member.coordinator.group());
                    let error = Error::refused(data.error_code, &doing, data.error_message.as_deref());
                    trouble = Some(error.about(&key.topic, Some(key.partition)));
                    if [ErrorCode::CORRUPT_MESSAGE, ErrorCode::KAFKA_STORAGE_ERROR].contains(&data.error_code)
                    {
                        storage_error.clone_from(&trouble);
                    }
                } else if let Records::Bytes(batches) = data.records {
                    // A renewal may wait behind a fetch.
                    let session = session.clone();
                    let renewal = lock + config.fetch_max_wait;
                    let origin = Origin { broker: self.broker, session, id, key, renewal, redeliveries };
                    arrived.extend(Acquired::new(
                        origin,
                        batches,
                        data.acquired_records,
                        expires_at,
                        space.clone(),
                        slots.clone(),
                    ));
                }
            }
        }
        self.note_results(&outcomes, refusals);
        match trouble {
            Some(error) => {
                // The other partitions need not wait while they have records.
                self.back_off(arrived.is_empty());
                member.report(error, &mut self.log);
            }
            None => {
                self.failures = 0;
                if !may_wait && arrived.is_empty() {
                    self.rests_until = Instant::now() + POLL_INTERVAL;
                }
                self.log.is_over(|| tracing::info!(broker = self.broker, "a share consumer fetches again"));
            }
        }
        member.shared.change(|ledger| {
            let leader = ledger.leaders.entry(self.broker).or_default();
            leader.sent = Default::default();
            leader.is_fetching = false;
            leader.storage_error = storage_error;
            if !arrived.is_empty() && !ledger.is_closing {
                ledger.stop_fetching();
                ledger.arrived.extend(arrived);
            }
        });
        Ok(())
    }

    fn fetch_request(
        &mut self,
        assigned: &BTreeMap<PartitionId, Key>,
        outcomes: &Spans,
        wait: Duration,
        bytes: usize,
        records: i32,
    ) -> ShareFetchRequest {
        let shared = self.member.shared.clone();
        let broker = self.broker;
        let batch = |span: &Span| share_fetch::AcknowledgementBatch {
            first_offset: span.first,
            last_offset: span.last,
            acknowledge_types: vec![span.outcome as i8],
            ..Default::default()
        };
        let partition = |id: &PartitionId| FetchPartition {
            partition_index: id.1,
            acknowledgement_batches: outcomes.get(id).into_iter().flatten().map(batch).collect(),
            unknown_tagged_fields: shared.tagged_fields(broker, id),
        };
        let topic = |(topic_id, partitions)| FetchTopic { topic_id, partitions, ..Default::default() };
        let forget = |(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..Default::default() };
        // The broker remembers the partitions of a session.
        let new = assigned.keys().filter(|id| !self.named.contains(id));
        let named: BTreeSet<_> = new.chain(outcomes.keys()).collect();
        // An acknowledgement adds its partition to the session, even if that is no longer assigned.
        let mut forgotten = mem::replace(&mut self.named, assigned.keys().copied().collect());
        forgotten.extend(outcomes.keys());
        forgotten.retain(|id| !assigned.contains_key(id));
        let member = self.member;
        let config = &self.member.config;
        let of_link =
            self.connection.as_ref().map_or(Window::default().bytes(), |it| it.traffic().response_bytes());
        let max_bytes = bytes.min(config.fetch_max_bytes).min(of_link.max(config.fetch_min_bytes));
        ShareFetchRequest {
            group_id: Some(member.coordinator.group()),
            member_id: Some(member.id.lock().clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: config.fetch_min_bytes.min(max_bytes).try_into().unwrap_or(i32::MAX),
            max_bytes: max_bytes.try_into().unwrap_or(i32::MAX),
            max_records: records,
            batch_size: records,
            share_acquire_mode: RECORD_LIMIT,
            topics: by_topic(named.into_iter().map(|id| (id, partition(id)))).map(topic).collect(),
            forgotten_topics_data: by_topic(forgotten.iter().map(|id| (id, id.1))).map(forget).collect(),
            ..Default::default()
        }
    }

    async fn acknowledge(&mut self, closes: bool) -> Result<(), Error> {
        let mut acks = self.take_acks();
        if closes {
            acks.renewals.clear();
        }
        self.send_acks(acks, closes).await
    }

    async fn send_acks(&mut self, acks: Outgoing, closes: bool) -> Result<(), Error> {
        let shared = self.member.shared.clone();
        let broker = self.broker;
        let batch = |span: &Span| share_acknowledge::AcknowledgementBatch {
            first_offset: span.first,
            last_offset: span.last,
            acknowledge_types: vec![span.outcome as i8],
            ..Default::default()
        };
        let requests =
            [(acks.renewals, true, false), (acks.late_accepts, false, false), (acks.outcomes, false, closes)];
        for (spans, is_renew_ack, closes) in requests {
            if spans.is_empty() && !closes {
                continue;
            }
            let partitions = spans.iter().map(|(id, spans)| {
                let acknowledgement_batches = spans.iter().map(batch).collect();
                (
                    id,
                    AcknowledgePartition {
                        partition_index: id.1,
                        acknowledgement_batches,
                        unknown_tagged_fields: shared.tagged_fields(broker, id),
                    },
                )
            });
            let topic =
                |(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions, ..Default::default() };
            let request = ShareAcknowledgeRequest {
                group_id: Some(self.member.coordinator.group()),
                member_id: Some(self.member.id.lock().clone()),
                share_session_epoch: if closes { CLOSES } else { self.next_epoch() },
                is_renew_ack,
                topics: by_topic(partitions).map(topic).collect(),
                ..Default::default()
            };
            let (answer, _) = self.call(&request, ANSWER_MAX, Duration::ZERO).await?;
            self.check::<ShareAcknowledgeRequest>(answer.error_code, answer.error_message)?;
            let results = answer.responses.into_iter().flat_map(|topic| {
                let id = topic.topic_id.into();
                topic
                    .partitions
                    .into_iter()
                    .map(move |it| ((id, it.partition_index), it.error_code, it.error_message))
            });
            self.note_results(&spans, results.collect());
        }
        self.member.shared.change(|it| it.leaders.entry(self.broker).or_default().sent = Default::default());
        Ok(())
    }

    /// Marks the waiting acknowledgements as sent, and returns them.
    fn take_acks(&self) -> Outgoing {
        self.leader(|leader| {
            leader.sent = mem::take(&mut leader.waiting);
            let sent = &leader.sent;
            Outgoing {
                renewals: sent.renewals(),
                late_accepts: sent.late_accepts(),
                outcomes: sent.outcomes(),
            }
        })
    }

    fn note_results(&self, sent: &Spans, told: Vec<(PartitionId, ErrorCode, Option<Str>)>) {
        let told: BTreeMap<_, _> = told.into_iter().map(|(id, code, reason)| (id, (code, reason))).collect();
        for (id, spans) in sent {
            let Some(key) = self.leader(|it| Some(it.sent.partitions.get(id)?.key.clone())) else { continue };
            let doing = || format!("acknowledging records of {key}");
            let result = match told.get(id) {
                Some((ErrorCode::NONE, _)) => Ok(()),
                Some((code @ ErrorCode::INVALID_RECORD_STATE, reason)) => {
                    Err(Error::refused(*code, &doing(), reason.as_deref()).with_kind(ErrorKind::Fenced))
                }
                Some((code, reason)) => Err(Error::refused(*code, &doing(), reason.as_deref())),
                None => Err(Error::new(ErrorKind::Retriable, format!("{} got no answer", doing()))),
            };
            let mut ledger = self.member.shared.ledger.lock();
            if result.is_ok() {
                ledger.count_confirmed(spans);
            }
            ledger.finish(&key, result);
        }
    }

    /// Returns the response and its size.
    async fn call<R: Request>(
        &mut self,
        request: &R,
        answer_max: usize,
        wait: Duration,
    ) -> Result<(R::Response, usize), Error> {
        let kafka = &self.member.kafka;
        let incarnation = self.leader(|it| it.incarnation);
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let pool = &kafka.running()?.pool;
                none.insert(pool.connection(&Peer::Broker(self.broker), self.purpose, Instant::now())?)
            }
        };
        if connection.incarnation() != incarnation {
            return Err(Error::new(ErrorKind::Retriable, "the broker belongs to another cluster"));
        }
        let traffic = connection.traffic();
        traffic.count_in(kafka.counters());
        let mut calling = pin!(async {
            let version = connection.versions().await?.from::<R>(VERSION_MIN)?;
            let answered = connection.send(version, request, &[], Some(answer_max), None)?.await;
            let closed = |_| Error::new(ErrorKind::Closed, "the client was closed");
            let frame = answered.map_err(closed)?.map_err(|failure| failure.error)?;
            Ok((read_answer::<R>(&frame, version)?, frame.len()))
        });
        loop {
            let steps = traffic.slow_steps();
            tokio::select! {
                answer = &mut calling => return answer,
                () = sleep(wait + SILENCE) => if steps == traffic.slow_steps() {
                    self.member.reroute.notify_one();
                },
            }
        }
    }

    fn check<R: Request>(&self, code: ErrorCode, reason: Option<Str>) -> Result<(), Error> {
        if code.is_none() {
            Ok(())
        } else {
            Err(self.member.coordinator.refusal::<R>(code, reason.as_deref()))
        }
    }

    /// Ends the session. The next fetch opens a new one.
    fn fail(&mut self, error: Error) {
        let member = self.member;
        let too_long = TooLong::find(&error);
        self.disconnect();
        self.epoch = OPENS;
        self.named = BTreeSet::new();
        self.back_off(true);
        let Some(bytes) = too_long.and_then(|it| usize::try_from(it.length).ok()) else {
            member.shared.change(|ledger| ledger.end_session(self.broker, &error));
            return member.report(error, &mut self.log);
        };
        let what = format!("a batch of broker {} needs a response of {bytes} bytes", self.broker);
        member.shared.change(|ledger| {
            ledger.end_session(self.broker, &Error::new(ErrorKind::Retriable, what.as_str()));
            let what =
                format!("{what}, which is more than memory_budget (buffer.memory) allows for consumers");
            ledger.error = Some(Error::new(ErrorKind::Config, what));
            ledger.is_closing = true;
        });
    }

    /// Asks for new metadata after a failure.
    fn back_off(&mut self, rests: bool) {
        self.failures = self.failures.saturating_add(1);
        self.member.reroute.notify_one();
        if rests {
            self.rests_until = Instant::now() + self.member.coordinator.backoff(self.failures);
        }
    }

    fn next_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        mem::replace(&mut self.epoch, next)
    }

    /// Only this session removes its leader from the ledger.
    fn leader<T>(&self, with: impl FnOnce(&mut Leader) -> T) -> T {
        with(self.member.shared.ledger.lock().leaders.entry(self.broker).or_default())
    }

    fn disconnect(&mut self) {
        self.connection = None;
        if let Ok(running) = self.member.kafka.running() {
            running.pool.forget(self.purpose);
        }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.disconnect();
    }
}

/// Unlike a timer, this is ready at once if the time has come.
async fn until(time: Instant) {
    if Instant::now() < time {
        sleep_until(time).await;
    }
}

fn by_topic<'a, T>(all: impl Iterator<Item = (&'a PartitionId, T)>) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics = BTreeMap::<_, Vec<T>>::new();
    for ((topic, _), value) in all {
        topics.entry(*topic).or_default().push(value);
    }
    topics.into_iter().map(|(topic, values)| (topic.into(), values))
}
