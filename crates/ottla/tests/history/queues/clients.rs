//! The producer, the members and the HTTP workers of a queue. They connect again after every failure.

use std::{
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use ottla_protocol::{
    ErrorCode, Records, Uuid,
    messages::{
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        share_acknowledge::{
            AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
        },
        share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest},
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};
use ottla_records::{BatchBuilder, Batches, NewHeader, NewRecord};
use ottla_storage::{Clock, SystemClock};
use ottla_testing_internal::eventually;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{
    check::{Answer, Event, Job, check},
    http,
};
use crate::history::{
    bucket::Moment,
    connection::{Connection, Failure, Outcome, Target},
    events::Isolation,
    run::Dice,
};

const GROUP: &str = "workers";
const JOBS: &str = "jobs";
const LATER: &str = "later";
const DEAD: &str = "dlq.jobs";
const PARTITIONS: usize = 2;
const MEMBERS: usize = 3;
const HTTP_WORKERS: usize = 2;
/// The producer waits while it is this far ahead of the members.
const BACKLOG_MAX: u64 = 300;

#[derive(Default)]
pub struct World {
    state: Mutex<State>,
    last_id: AtomicU64,
    last_member: AtomicU64,
    newest_delivered: AtomicU64,
    /// From then on, nothing is produced, and members accept all that they get.
    is_ending: AtomicBool,
    is_over: AtomicBool,
    pause_ms: AtomicU64,
}

#[derive(Default)]
struct State {
    brokers: Vec<SocketAddr>,
    http: Vec<SocketAddr>,
    /// Grows when the brokers are replaced. The history ignores answers on older connections.
    era: usize,
    events: Vec<Event>,
    confirmed: usize,
    confirmed_over_http: usize,
}

/// A connection, and the era in which it was opened.
struct Visit<'a> {
    world: &'a World,
    connection: Connection<'static>,
    era: usize,
}

impl World {
    /// Runs the clients during `faults`, lets them finish all records, and checks the history.
    pub fn run(brokers: &[SocketAddr], http: &[SocketAddr], dice: &Dice, faults: impl FnOnce(&Self)) -> Self {
        let world = Self::default();
        prepare(&mut Target { cluster: brokers, ..Target::new(brokers[0]) }.connect()).unwrap();
        world.set_brokers(brokers);
        world.set_http(http);
        world.run_clients(dice, || {
            faults(&world);
            world.await_progress(dice);
        });
        assert!(
            world.state.lock().events.iter().any(|event| matches!(event, Event::Dead(_))),
            "no record has died"
        );
        world
    }

    /// Finishes all records on a broker that was restored from this moment of the history, and checks that history.
    pub fn finish_from(&self, moment: Moment, broker: SocketAddr, dice: &Dice) {
        let mut events = self.state.lock().events[..moment.possible].to_vec();
        // The cut may lack the later writes and confirmations, but it may have any answer that was sent.
        let later = events.split_off(moment.certain);
        events.extend(later.into_iter().filter(|event| matches!(event, Event::Answering(..))));
        let state = Mutex::new(State { brokers: vec![broker], events, ..State::default() });
        let copy = |counter: &AtomicU64| AtomicU64::new(counter.load(Ordering::Relaxed));
        let world = Self {
            state,
            last_id: copy(&self.last_id),
            last_member: copy(&self.last_member),
            ..Self::default()
        };
        world.run_clients(dice, || world.await_confirmations(100));
    }

    pub fn history_len(&self) -> usize {
        self.state.lock().events.len()
    }

    fn run_clients(&self, dice: &Dice, faults: impl FnOnce()) {
        thread::scope(|scope| {
            let _end = End(self);
            let clients = [Visit::produce as fn(_, &_) -> _]
                .into_iter()
                .chain([Visit::work as _; MEMBERS])
                .chain([Visit::work_over_http as _; HTTP_WORKERS]);
            for (client, dice) in clients.map(|it| (it, Dice::new(dice.seed()))) {
                scope.spawn(move || {
                    while !self.is_over.load(Ordering::Relaxed) {
                        if self.visit(&dice).and_then(|visit| client(visit, &dice)).is_err() {
                            thread::park_timeout(Duration::from_millis(5));
                        }
                        self.pause();
                    }
                });
            }
            faults();
            self.is_ending.store(true, Ordering::Relaxed);
            let mut position = 0;
            let is_sound = eventually(|| {
                self.pause();
                let _ = self.visit(dice).and_then(|mut visit| visit.read_letters(&mut position));
                check(&self.state.lock().events).is_empty()
            });
            assert!(is_sound, "{:?}", check(&self.state.lock().events));
        });
        assert_eq!(check(&self.state.lock().events), []);
    }

    /// Without brokers, the clients wait.
    pub fn set_brokers(&self, brokers: &[SocketAddr]) {
        let mut state = self.state.lock();
        state.brokers = brokers.to_vec();
        state.era += 1;
        state.http.clear();
    }

    pub fn set_http(&self, addresses: &[SocketAddr]) {
        self.state.lock().http = addresses.to_vec();
    }

    /// Slows the clients down. In a simulation, each request costs real time, and waiting costs none.
    pub fn set_pause_ms(&self, pause_ms: u64) {
        self.pause_ms.store(pause_ms, Ordering::Relaxed);
    }

    fn pause(&self) {
        thread::park_timeout(Duration::from_millis(self.pause_ms.load(Ordering::Relaxed)));
    }

    pub fn await_progress(&self, dice: &Dice) {
        let over_http = self.state.lock().confirmed_over_http;
        self.await_confirmations(100 + dice.below(300));
        assert!(
            eventually(|| self.state.lock().confirmed_over_http > over_http),
            "the HTTP workers get no further"
        );
    }

    fn await_confirmations(&self, count: usize) {
        let goal = self.state.lock().confirmed + count;
        assert!(eventually(|| self.state.lock().confirmed >= goal), "the members get no further");
    }

    /// The lock keeps the broker alive. After its death, another program may have the port.
    fn visit(&self, dice: &Dice) -> Outcome<Visit<'_>> {
        let state = self.state.lock();
        let address =
            state.brokers.get(dice.below(state.brokers.len().max(1))).ok_or(Failure::Disconnected)?;
        Ok(Visit { world: self, connection: Target::new(*address).try_connect()?, era: state.era })
    }
}

/// Ends the clients, also after a panic.
struct End<'a>(&'a World);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

fn prepare(connection: &mut Connection<'_>) -> Outcome {
    const OF_GROUP: (i8, &str) = (32, GROUP);
    connection.create_topic(JOBS, PARTITIONS as i32, &[])?;
    connection.create_topic(LATER, PARTITIONS as i32, &[("schedule.target", JOBS)])?;
    connection.create_topic(DEAD, 1, &[("errors.deadletterqueue.group.enable", "true")])?;
    [
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", "3"),
        ("share.record.lock.duration.ms", "15000"),
        ("share.retry.backoff.ms", "10"),
        ("errors.deadletterqueue.topic.name", DEAD),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ]
    .into_iter()
    .try_for_each(|(name, value)| connection.set_for(OF_GROUP, name, value))
}

impl Visit<'_> {
    fn record(&self, events: impl IntoIterator<Item = Event>) -> Outcome {
        let mut state = self.world.state.lock();
        if state.era != self.era || self.world.is_over.load(Ordering::Relaxed) {
            return Err(Failure::Disconnected);
        }
        for event in events {
            state.confirmed += usize::from(matches!(event, Event::Confirmed(..)));
            state.events.push(event);
        }
        Ok(())
    }

    /// Writes one batch. One in four is scheduled.
    fn produce(mut self, dice: &Dice) -> Outcome {
        let World { last_id, newest_delivered, is_ending, .. } = self.world;
        let backlog = last_id.load(Ordering::Relaxed) - newest_delivered.load(Ordering::Relaxed);
        // The newest records may have been lost unacknowledged.
        if is_ending.load(Ordering::Relaxed) || (backlog > BACKLOG_MAX && !dice.one_in(10)) {
            return Err(Failure::Disconnected);
        }
        let count = 1 + dice.below(20);
        let timestamp = SystemClock::new().wall();
        let mut builder = BatchBuilder::new();
        let first = last_id.fetch_add(count as u64, Ordering::Relaxed);
        let ids = first..first + count as u64;
        for id in ids.clone() {
            let due = (timestamp.0 + dice.below(100) as i64).to_string();
            let headers = &[NewHeader { key: "deliver-at", value: Some(due.as_bytes()) }];
            builder
                .push(&NewRecord { timestamp, key: None, value: Some(&id.to_be_bytes()), headers })
                .unwrap();
        }
        let index = dice.below(PARTITIONS) as i32;
        let records = builder.build().unwrap().into();
        let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
        let name = dice.pick(&[JOBS, JOBS, JOBS, LATER]).into();
        let topic_data = vec![TopicProduceData { name, partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
        self.connection.call(11, request, |it| (it.responses[0].partition_responses[0].error_code, ()))?;
        self.record(ids.map(Event::Written))
    }

    /// Joins the group, and works on one partition until it dies with records in its hands.
    fn work(mut self, dice: &Dice) -> Outcome {
        let id = self.world.last_member.fetch_add(1, Ordering::Relaxed).to_string();
        let heartbeat = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: id.as_str().into(),
            subscribed_topic_names: Some(vec![JOBS.into()]),
            ..Default::default()
        };
        let joined = self.connection.call(1, heartbeat.clone(), |it| (it.error_code, it.assignment))?;
        // It leaves at once, because a dead member would keep its place in the group for 45 seconds. The leader does not care.
        let leave =
            ShareGroupHeartbeatRequest { member_epoch: -1, subscribed_topic_names: None, ..heartbeat };
        self.connection.call(1, leave, |it| (it.error_code, ()))?;
        let topic =
            joined.and_then(|mut it| it.topic_partitions.pop()).ok_or(Failure::Disconnected)?.topic_id;
        let mut member = Member { visit: self.world.visit(dice)?, id, topic, epoch: 0 };
        let partition = dice.below(PARTITIONS) as i32;
        loop {
            let jobs = member.fetch(partition, dice)?;
            if dice.one_in(10) {
                return Ok(());
            }
            member.answer(partition, &jobs, dice)?;
        }
    }

    /// Receives jobs from any broker, and settles each at any broker. Some locks end before their answers.
    fn work_over_http(self, dice: &Dice) -> Outcome {
        let asked_at = self.world.state.lock().events.len();
        let wanted =
            json!({"topic": JOBS, "max_jobs": dice.pick(&[1, 7]), "wait_ms": dice.pick(&[0, 10, 200])});
        let received = self.post("receive", &wanted, dice)?;
        let received = received["jobs"].as_array().unwrap();
        let jobs = Vec::from_iter(received.iter().map(http::job));
        self.record_delivery(&jobs, asked_at)?;
        for (job, receipt) in jobs.into_iter().zip(received.iter().map(|it| &it["receipt"])) {
            if dice.one_in(10)
                && self.post("extend", &json!({"receipt": receipt, "lock_ms": 0}), dice).is_ok()
            {
                thread::park_timeout(Duration::from_millis(dice.below(80) as u64));
            }
            let answer = self.choose_answer(dice);
            self.record([Event::Answering(job, answer)])?;
            if self.post(&format!("{answer:?}").to_lowercase(), &json!({ "receipt": receipt }), dice).is_ok()
            {
                self.record([Event::Confirmed(job, answer)])?;
                self.world.state.lock().confirmed_over_http += 1;
            }
        }
        Ok(())
    }

    fn post(&self, action: &str, body: &Value, dice: &Dice) -> Outcome<Value> {
        let state = self.world.state.lock();
        let address = state.http.get(dice.below(state.http.len().max(1))).filter(|_| state.era == self.era);
        let socket = address.and_then(|it| TcpStream::connect(it).ok());
        drop(state);
        socket
            .and_then(|it| http::post(it, &format!("/api/v1/queues/{GROUP}/{action}"), body))
            .ok_or(Failure::Disconnected)
    }

    fn record_delivery(&self, jobs: &[Job], asked_at: usize) -> Outcome {
        jobs.iter().for_each(|job| _ = self.world.newest_delivered.fetch_max(job.id, Ordering::Relaxed));
        self.record(jobs.iter().map(|&job| Event::Delivered { job, asked_at }))
    }

    fn choose_answer(&self, dice: &Dice) -> Answer {
        use Answer::{Accept, Reject, Release};
        let is_ending = self.world.is_ending.load(Ordering::Relaxed);
        if is_ending { Accept } else { dice.pick(&[Accept, Accept, Accept, Release, Reject]) }
    }

    fn read_letters(&mut self, position: &mut i64) -> Outcome {
        let found = self.connection.fetch((DEAD, 0), Isolation::Uncommitted, *position, 1 << 20)?;
        let letters = ids(found.records);
        *position = letters.last().map_or(*position, |(offset, _)| offset + 1);
        self.record(letters.into_iter().map(|(_, id)| Event::Dead(id)))
    }
}

struct Member<'a> {
    visit: Visit<'a>,
    id: String,
    topic: Uuid,
    epoch: i32,
}

impl Member<'_> {
    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    fn fetch(&mut self, partition: i32, dice: &Dice) -> Outcome<Vec<Job>> {
        let partitions = vec![FetchPartition { partition_index: partition, ..Default::default() }];
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.next_epoch(),
            max_records: dice.pick(&[1, 7, 500]),
            max_wait_ms: 10,
            share_acquire_mode: dice.pick(&[0, 1]),
            topics: vec![FetchTopic { topic_id: self.topic, partitions, ..Default::default() }],
            ..Default::default()
        };
        let asked_at = self.visit.world.state.lock().events.len();
        let found = self.visit.connection.call(2, request, |mut response| {
            let found = response.responses.pop().and_then(|mut it| it.partitions.pop()).unwrap_or_default();
            (worst(response.error_code, Some(found.error_code)), found)
        })?;
        let is_acquired = |(offset, _): &(i64, u64)| {
            found.acquired_records.iter().any(|it| (it.first_offset..=it.last_offset).contains(offset))
        };
        let acquired = ids(found.records.clone()).into_iter().filter(is_acquired);
        let jobs = Vec::from_iter(acquired.map(|(offset, id)| Job { id, partition, offset }));
        self.visit.record_delivery(&jobs, asked_at)?;
        Ok(jobs)
    }

    fn answer(&mut self, partition_index: i32, jobs: &[Job], dice: &Dice) -> Outcome {
        if jobs.is_empty() {
            return Ok(());
        }
        let answers = Vec::from_iter(jobs.iter().map(|job| (*job, self.visit.choose_answer(dice))));
        let batch = |(job, answer): &(Job, Answer)| AcknowledgementBatch {
            first_offset: job.offset,
            last_offset: job.offset,
            acknowledge_types: vec![*answer as i8],
            ..Default::default()
        };
        let acknowledgement_batches = answers.iter().map(batch).collect();
        let partitions =
            vec![AcknowledgePartition { partition_index, acknowledgement_batches, ..Default::default() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.id.as_str().into()),
            share_session_epoch: self.next_epoch(),
            topics: vec![AcknowledgeTopic { topic_id: self.topic, partitions, ..Default::default() }],
            ..Default::default()
        };
        self.visit.record(answers.iter().map(|&(job, answer)| Event::Answering(job, answer)))?;
        self.visit.connection.call(2, request, |it| {
            (worst(it.error_code, it.responses.first().map(|topic| topic.partitions[0].error_code)), ())
        })?;
        self.visit.record(answers.into_iter().map(|(job, answer)| Event::Confirmed(job, answer)))
    }
}

fn worst(of_request: ErrorCode, of_partition: Option<ErrorCode>) -> ErrorCode {
    if of_request == ErrorCode::NONE {
        of_partition.expect("the partition is in the response")
    } else {
        of_request
    }
}

/// The offsets and ids of records.
fn ids(records: Records) -> Vec<(i64, u64)> {
    let Records::Bytes(bytes) = records else { return Vec::new() };
    let mut found = Vec::new();
    for batch in Batches::new(bytes).map(Result::unwrap) {
        for record in batch.records().unwrap().map(Result::unwrap) {
            found.push((record.offset.0, u64::from_be_bytes(record.value.unwrap().try_into().unwrap())));
        }
    }
    found
}
