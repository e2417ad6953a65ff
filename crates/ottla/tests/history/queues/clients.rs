//! The producer and the members of a queue. They connect again after every failure.

use std::{
    net::SocketAddr,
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

use super::check::{Answer, Event, Job, check};
use crate::history::{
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
}

#[derive(Default)]
struct State {
    brokers: Vec<SocketAddr>,
    /// Grows when the brokers are replaced. The history ignores answers on older connections.
    era: usize,
    events: Vec<Event>,
    confirmed: usize,
}

/// A connection, and the era in which it was opened.
struct Visit<'a> {
    world: &'a World,
    connection: Connection<'static>,
    era: usize,
}

impl World {
    /// Runs the clients during `faults`, lets them finish all records, and checks the history.
    pub fn run(brokers: &[SocketAddr], dice: &Dice, faults: impl FnOnce(&Self)) {
        let world = &Self::default();
        prepare(&mut Target { cluster: brokers, ..Target::new(brokers[0]) }.connect()).unwrap();
        world.set_brokers(brokers);
        thread::scope(|scope| {
            let _end = End(world);
            let clients = [Visit::produce as fn(_, &_) -> _].into_iter().chain([Visit::work as _; MEMBERS]);
            for (client, dice) in clients.map(|it| (it, Dice::new(dice.seed()))) {
                scope.spawn(move || {
                    while !world.is_over.load(Ordering::Relaxed) {
                        if world.visit(&dice).and_then(|visit| client(visit, &dice)).is_err() {
                            thread::park_timeout(Duration::from_millis(5));
                        }
                    }
                });
            }
            faults(world);
            world.await_progress(dice);
            world.is_ending.store(true, Ordering::Relaxed);
            let mut position = 0;
            let is_sound = eventually(|| {
                let _ = world.visit(dice).and_then(|mut visit| visit.read_letters(&mut position));
                check(&world.state.lock().events).is_empty()
            });
            assert!(is_sound, "{:?}", check(&world.state.lock().events));
        });
        let events = &world.state.lock().events;
        assert_eq!(check(events), []);
        assert!(events.iter().any(|event| matches!(event, Event::Dead(_))), "no record has died");
    }

    /// Without brokers, the clients wait.
    pub fn set_brokers(&self, brokers: &[SocketAddr]) {
        let mut state = self.state.lock();
        (state.brokers, state.era) = (brokers.to_vec(), state.era + 1);
    }

    pub fn await_progress(&self, dice: &Dice) {
        let goal = self.state.lock().confirmed + 100 + dice.below(300);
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
        let (count, timestamp, mut builder) =
            (1 + dice.below(20), SystemClock::new().wall(), BatchBuilder::new());
        let first = last_id.fetch_add(count as u64, Ordering::Relaxed);
        let ids = first..first + count as u64;
        for id in ids.clone() {
            let due = (timestamp.0 + dice.below(100) as i64).to_string();
            let headers = &[NewHeader { key: "deliver-at", value: Some(due.as_bytes()) }];
            builder
                .push(&NewRecord { timestamp, key: None, value: Some(&id.to_be_bytes()), headers })
                .unwrap();
        }
        let (index, records) = (dice.below(PARTITIONS) as i32, builder.build().unwrap().into());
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
        jobs.iter()
            .for_each(|job| _ = self.visit.world.newest_delivered.fetch_max(job.id, Ordering::Relaxed));
        self.visit.record(jobs.iter().map(|&job| Event::Delivered { job, asked_at }))?;
        Ok(jobs)
    }

    fn answer(&mut self, partition_index: i32, jobs: &[Job], dice: &Dice) -> Outcome {
        use Answer::{Accept, Reject, Release};
        if jobs.is_empty() {
            return Ok(());
        }
        let is_ending = self.visit.world.is_ending.load(Ordering::Relaxed);
        let choose =
            || if is_ending { Accept } else { dice.pick(&[Accept, Accept, Accept, Release, Reject]) };
        let answers = Vec::from_iter(jobs.iter().map(|job| (*job, choose())));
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
