//! A share group whose members accept all their records with their next fetch, like Java's share consumer.
//!
//! A member's number is also that of its connection, and the tag of its requests.

use std::{
    mem,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::Broker,
    failure::{Doing, Result},
};

use super::ledger::Ledger;
use crate::{
    calls::{Answer, Calls},
    client::{Client, Topic, latest_offsets},
    frames::{
        self,
        groups::{self, TopicId, Who},
        settings::{self, Resource},
        share::{self, Offsets},
    },
    rows::Context,
};

/// How long a group may take to form, and to get its next records.
const PATIENCE: Duration = Duration::from_secs(60);
/// The default of both brokers.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const SETTINGS: [(&str, &str); 2] =
    [("share.auto.offset.reset", "earliest"), ("share.assignment.interval.ms", "0")];

/// A group that reads one topic from its start.
pub struct Group<'a> {
    /// The connections of the members, and one more for a producer.
    pub calls: Calls<'a>,
    /// The accepts that the broker has confirmed.
    pub ledger: Ledger,
    /// The members' `fetch.max.bytes`.
    pub fetch_max_bytes: i32,
    context: &'a Context,
    broker: &'a Broker,
    topic: &'a Topic,
    topic_id: TopicId,
    name: String,
    coordinator: Client,
    members: Vec<Member>,
    last_heartbeat: Instant,
    last_records: Instant,
}

#[derive(Default)]
struct Member {
    id: String,
    epoch: i32,
    partitions: Vec<i32>,
    session_epoch: i32,
    is_fetching: bool,
    /// The records whose accept is not confirmed yet.
    held: Vec<Offsets>,
}

impl<'a> Group<'a> {
    /// Creates a group, and waits until its assignment is stable.
    pub fn join(
        context: &'a Context,
        broker: &'a Broker,
        topic: &'a Topic,
        size: usize,
    ) -> Result<Group<'a>> {
        static GROUPS: AtomicU32 = AtomicU32::new(0);
        let name = broker.scoped(&format!("workers-{}", GROUPS.fetch_add(1, Ordering::Relaxed)));
        let mut coordinator = Client::connect(broker.addr(), PATIENCE).doing("connect")?;
        let what = "configure a share group";
        let response = coordinator.call(&settings::alter(Resource::Group, &name, &SETTINGS)).doing(what)?;
        groups::expect_none(what, settings::read_altered(&response).doing(what)?)?;
        // Java's member ids are 16 bytes in Base64.
        let member = |number| Member { id: format!("member{number:015}A"), ..Member::default() };
        let started = Instant::now();
        let mut group = Group {
            calls: Calls::connect(broker.addr(), size + 1, &context.interrupted)?,
            ledger: Ledger::new(topic.partitions),
            fetch_max_bytes: share::FETCH_MAX_BYTES,
            context,
            broker,
            topic,
            topic_id: TopicId::default(),
            name,
            coordinator,
            members: (0..size).map(member).collect(),
            last_heartbeat: started,
            last_records: started,
        };
        while group.send_heartbeats()? || !group.is_assigned() {
            if started.elapsed() > PATIENCE {
                return Err("the share group got no stable assignment".into());
            }
            context.pause(Duration::from_millis(20))?;
        }
        group.last_records = Instant::now();
        Ok(group)
    }

    /// Sends a member's next fetch, which accepts the records that it holds.
    pub fn fetch(&mut self, number: usize) -> Result<()> {
        let member = &mut self.members[number];
        if member.session_epoch == 0 {
            member.held = member.partitions.iter().map(|&partition| (partition, Vec::new())).collect();
        }
        let who = Who { group: &self.name, member: &member.id, generation: member.session_epoch };
        member.session_epoch += 1;
        member.is_fetching = true;
        self.calls.send(
            number,
            number,
            &share::fetch(who, self.fetch_max_bytes, &self.topic_id, &member.held),
        )
    }

    /// Waits for a short time, and returns the responses that have arrived. Keeps the members in the group.
    pub fn wait(&mut self) -> Result<Vec<Answer>> {
        if self.last_records.elapsed() > PATIENCE {
            return Err(format!("the share group got no records for {PATIENCE:?}").into());
        }
        if self.last_heartbeat.elapsed() > HEARTBEAT_INTERVAL && self.send_heartbeats()? {
            return Err("the assignment of the share group changed during a round".into());
        }
        self.calls.wait(Instant::now() + PATIENCE)
    }

    /// Checks the response to a fetch. Returns whether it has records.
    pub fn receive(&mut self, answer: &Answer) -> Result<bool> {
        let (code, all) = share::read_fetched(&answer.frame).doing("fetch and accept")?;
        groups::expect_none("fetch and accept", code)?;
        self.confirm(answer.tag)?;
        let member = &mut self.members[answer.tag];
        member.is_fetching = false;
        for acquired in all {
            let what = || format!("offsets {:?} of partition {}", acquired.offsets, acquired.partition);
            if !acquired.is_first_delivery {
                return Err(format!("{} were delivered again", what()).into());
            }
            if !acquired.is_complete() {
                return Err(format!("{} came without their records", what()).into());
            }
            if self.context.options.verify {
                frames::verify(acquired.records, frames::first_base_offset(acquired.records).unwrap_or(0))?;
            }
            member.held.push((acquired.partition, acquired.offsets));
            self.last_records = answer.at;
        }
        Ok(!member.held.is_empty())
    }

    /// Accepts the remaining records, checks all accepts, and leaves the group.
    pub fn finish(mut self) -> Result<()> {
        let mut open = self.members.len();
        for number in 0..open {
            if !self.members[number].is_fetching {
                self.close(number)?;
            }
        }
        while open > 0 {
            for answer in self.wait()? {
                if self.members[answer.tag].is_fetching {
                    self.receive(&answer)?;
                    self.close(answer.tag)?;
                } else {
                    let what = "close a share session";
                    groups::expect_none(what, share::read_closed(&answer.frame).doing(what)?)?;
                    self.confirm(answer.tag)?;
                    open -= 1;
                }
            }
        }
        self.ledger.check()?;
        self.check_lag()?;
        self.members.iter_mut().for_each(|member| member.epoch = -1);
        self.send_heartbeats().map(drop)
    }

    fn close(&mut self, number: usize) -> Result<()> {
        let member = &self.members[number];
        self.calls.send(number, number, &share::close(&self.name, &member.id, &self.topic_id, &member.held))
    }

    fn confirm(&mut self, number: usize) -> Result<()> {
        for (partition, ranges) in mem::take(&mut self.members[number].held) {
            ranges.into_iter().try_for_each(|range| self.ledger.add(partition, range))?;
        }
        Ok(())
    }

    /// The broker must count exactly the accepted records as finished.
    fn check_lag(&mut self) -> Result<()> {
        let what = "describe a share group";
        let response = self.coordinator.call(&share::lag(&self.name)).doing(what)?;
        let (code, lag) = share::read_lag(&response).doing(what)?;
        groups::expect_none(what, code)?;
        let left = latest_offsets(self.broker.addr(), self.topic)?.iter().sum::<i64>() - self.ledger.records;
        if lag != left {
            return Err(format!("{}: the lag is {lag}, but {left} records are left", self.topic.name).into());
        }
        Ok(())
    }

    /// Sends a heartbeat for each member. Returns whether an epoch has changed.
    fn send_heartbeats(&mut self) -> Result<bool> {
        let what = "send a heartbeat to a share group";
        let mut changed = false;
        for member in &mut self.members {
            let who = Who { group: &self.name, member: &member.id, generation: member.epoch };
            let response = self.coordinator.call(&share::heartbeat(who, &self.topic.name)).doing(what)?;
            let beaten = groups::read_beaten(&response).doing(what)?;
            groups::expect_none(what, beaten.error_code)?;
            changed |= mem::replace(&mut member.epoch, beaten.epoch) != beaten.epoch;
            if let Some(mut topics) = beaten.assignment {
                (self.topic_id, member.partitions) = topics.pop().unwrap_or((self.topic_id, Vec::new()));
            }
        }
        self.last_heartbeat = Instant::now();
        Ok(changed)
    }

    fn is_assigned(&self) -> bool {
        let has_member = |partition| self.members.iter().any(|it| it.partitions.contains(&partition));
        self.members.iter().all(|it| !it.partitions.is_empty()) && (0..self.topic.partitions).all(has_member)
    }
}
