//! A member's requests to its coordinator, in both group protocols. No function waits for another member.

use std::{collections::BTreeSet, io::ErrorKind, net::SocketAddr, time::Duration};

use ottla_protocol::{
    ErrorCode, Request, Str, Uuid,
    messages::{
        consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, TopicPartitions},
        consumer_protocol::{
            ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
        },
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponseMember},
        leave_group::LeaveGroupRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics},
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
};
use ottla_testing_internal::{PATIENCE, Sent, TestClient};

use super::connections::{Connections, Partition, Topic, local_address, succeeded};

/// The defaults of Java's consumer.
const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
/// How long a poll waits for the answer to a join or a sync.
const ANSWER_TIME: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Protocol {
    Classic,
    /// KIP-848.
    Consumer,
}

/// The outcome of a heartbeat.
pub enum Change {
    None,
    /// The member must commit, give up its partitions, and [join again](Membership::rejoin).
    Rebalance,
    /// The member is no longer in the group, and has lost its partitions.
    Lost,
    Assigned(BTreeSet<Partition>),
}

enum Phase {
    Outside,
    Joining(Sent<JoinGroupRequest>),
    Syncing(Sent<SyncGroupRequest>),
    Inside,
}

pub struct Membership {
    group: &'static str,
    protocol: Protocol,
    coordinator: Option<TestClient>,
    phase: Phase,
    id: Str,
    /// The generation, in a classic group.
    epoch: i32,
    /// In a classic group, the topics and their partition counts at the last join.
    joined_with: Vec<(&'static str, usize)>,
    /// In the other protocol, the last assignment, and the part of it whose topics the member knows.
    target: Vec<(Uuid, Vec<i32>)>,
    owned: Vec<TopicPartitions>,
}

impl Membership {
    pub fn new(group: &'static str, protocol: Protocol, seed: u64) -> Self {
        Self {
            group,
            protocol,
            coordinator: None,
            phase: Phase::Outside,
            id: if protocol == Protocol::Classic { Str::EMPTY } else { format!("{seed:x}").into() },
            epoch: 0,
            joined_with: Vec::new(),
            target: Vec::new(),
            owned: Vec::new(),
        }
    }

    pub fn is_inside(&self) -> bool {
        matches!(self.phase, Phase::Inside)
    }

    pub fn find_coordinator(&mut self, connections: &mut Connections, bootstrap: SocketAddr) -> Option<()> {
        if self.coordinator.is_none() {
            let request = FindCoordinatorRequest { key: self.group.into(), ..Default::default() };
            let answer = connections.call(bootstrap, 3, &request)?;
            succeeded(answer.error_code)?;
            self.coordinator = Some(connections.connect(local_address(answer.port))?);
        }
        Some(())
    }

    /// Sends a heartbeat, or goes on with a join. `topics` are those of the `subscription` that exist.
    pub fn heartbeat(&mut self, subscription: &[&'static str], topics: &[Topic]) -> Option<Change> {
        match self.protocol {
            Protocol::Classic if self.is_inside() => self.classic_heartbeat(topics),
            Protocol::Classic => self.join(subscription, topics),
            Protocol::Consumer => self.consumer_heartbeat(subscription, topics),
        }
    }

    pub fn rejoin(&mut self) {
        self.phase = Phase::Outside;
    }

    pub fn leave(&mut self) {
        let group_id = Str::from(self.group);
        let member_id = self.id.clone();
        match (self.protocol, &self.phase) {
            (_, Phase::Joining(_) | Phase::Syncing(_)) => {}
            (Protocol::Classic, _) => {
                self.call(1, &LeaveGroupRequest { group_id, member_id, ..Default::default() });
                self.id = Str::EMPTY;
            }
            (Protocol::Consumer, _) => {
                self.call(
                    1,
                    &ConsumerGroupHeartbeatRequest {
                        group_id,
                        member_id,
                        member_epoch: -1,
                        ..Default::default()
                    },
                );
            }
        }
    }

    pub fn commit(&mut self, offsets: &[(Partition, i64)]) -> Option<()> {
        let topic = |&((name, partition_index), committed_offset): &(Partition, i64)| {
            let partitions = vec![OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                ..Default::default()
            }];
            OffsetCommitRequestTopic { name: name.into(), partitions, ..Default::default() }
        };
        let request = OffsetCommitRequest {
            group_id: self.group.into(),
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            topics: offsets.iter().map(topic).collect(),
            ..Default::default()
        };
        let answer = self.call(9, &request)?;
        answer.topics.iter().flat_map(|it| &it.partitions).try_for_each(|it| succeeded(it.error_code))
    }

    /// The group's offset for each partition, or -1.
    pub fn fetch_offsets(&mut self, partitions: &[Partition]) -> Option<Vec<i64>> {
        let topic = |&(name, index): &Partition| OffsetFetchRequestTopics {
            name: name.into(),
            partition_indexes: vec![index],
            ..Default::default()
        };
        let topics = Some(partitions.iter().map(topic).collect());
        let mut group = OffsetFetchRequestGroup { group_id: self.group.into(), topics, ..Default::default() };
        if self.protocol == Protocol::Consumer {
            group.member_id = Some(self.id.clone());
            group.member_epoch = self.epoch;
        }
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let answer = self.call(9, &request)?.groups.remove(0);
        succeeded(answer.error_code)?;
        let all = answer.topics.iter().flat_map(|it| &it.partitions);
        all.map(|it| succeeded(it.error_code).map(|()| it.committed_offset)).collect()
    }

    fn classic_heartbeat(&mut self, topics: &[Topic]) -> Option<Change> {
        let group_id = self.group.into();
        let member_id = self.id.clone();
        let request =
            HeartbeatRequest { group_id, member_id, generation_id: self.epoch, ..Default::default() };
        match self.call(3, &request)?.error_code {
            ErrorCode::NONE if self.joined_with == sizes(topics) => Some(Change::None),
            ErrorCode::NONE | ErrorCode::REBALANCE_IN_PROGRESS => Some(Change::Rebalance),
            code => self.handle_error(code),
        }
    }

    fn join(&mut self, subscription: &[&'static str], topics: &[Topic]) -> Option<Change> {
        loop {
            if !matches!(self.phase, Phase::Outside) && self.awaits_answer() {
                return Some(Change::None);
            }
            match std::mem::replace(&mut self.phase, Phase::Outside) {
                Phase::Outside | Phase::Inside => {
                    let names = subscription.iter().map(|it| Str::from(*it)).collect();
                    let metadata = ConsumerProtocolSubscription { topics: names, ..Default::default() };
                    let metadata = metadata.to_versioned_bytes(0).unwrap();
                    let request = JoinGroupRequest {
                        group_id: self.group.into(),
                        member_id: self.id.clone(),
                        session_timeout_ms: SESSION_TIMEOUT_MS,
                        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                        protocol_type: "consumer".into(),
                        protocols: vec![JoinGroupRequestProtocol {
                            name: "roundrobin".into(),
                            metadata,
                            ..Default::default()
                        }],
                        ..Default::default()
                    };
                    self.phase = Phase::Joining(self.on_connection(|it| it.try_send(5, &request))?);
                }
                Phase::Joining(sent) => {
                    let answer = self.on_connection(|it| it.try_receive(sent))?;
                    if answer.error_code == ErrorCode::MEMBER_ID_REQUIRED {
                        self.id = answer.member_id;
                        continue;
                    } else if !answer.error_code.is_none() {
                        return self.handle_error(answer.error_code);
                    }
                    self.id = answer.member_id;
                    self.epoch = answer.generation_id;
                    self.joined_with = sizes(topics);
                    let request = SyncGroupRequest {
                        group_id: self.group.into(),
                        member_id: self.id.clone(),
                        generation_id: self.epoch,
                        assignments: assign(&answer.members, topics),
                        ..Default::default()
                    };
                    self.phase = Phase::Syncing(self.on_connection(|it| it.try_send(3, &request))?);
                }
                Phase::Syncing(sent) => {
                    let answer = self.on_connection(|it| it.try_receive(sent))?;
                    if !answer.error_code.is_none() {
                        return self.handle_error(answer.error_code);
                    }
                    self.phase = Phase::Inside;
                    let (_, assignment) =
                        ConsumerProtocolAssignment::from_versioned_bytes(&answer.assignment).unwrap();
                    let mut assigned = BTreeSet::new();
                    for TopicPartition { topic, partitions, .. } in assignment.assigned_partitions {
                        let name = subscription.iter().find(|name| ***name == *topic);
                        assigned.extend(partitions.iter().filter_map(|index| Some((*name?, *index))));
                    }
                    return Some(Change::Assigned(assigned));
                }
            }
        }
    }

    fn consumer_heartbeat(&mut self, subscription: &[&'static str], topics: &[Topic]) -> Option<Change> {
        if !self.is_inside() {
            (self.epoch, self.target, self.owned) = Default::default();
        }
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(subscription.iter().map(|it| Str::from(*it)).collect()),
            topic_partitions: Some(self.owned.clone()),
            ..Default::default()
        };
        let answer = self.call(1, &request)?;
        if !answer.error_code.is_none() {
            return self.handle_error(answer.error_code);
        }
        self.phase = Phase::Inside;
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            self.target =
                assignment.topic_partitions.into_iter().map(|it| (it.topic_id, it.partitions)).collect();
        }
        let mut assigned = BTreeSet::new();
        self.owned.clear();
        for (topic_id, partitions) in self.target.iter().cloned() {
            if let Some(topic) = topics.iter().find(|it| it.id == topic_id) {
                assigned.extend(partitions.iter().map(|index| (topic.name, *index)));
                self.owned.push(TopicPartitions { topic_id, partitions, ..Default::default() });
            }
        }
        Some(Change::Assigned(assigned))
    }

    fn handle_error(&mut self, code: ErrorCode) -> Option<Change> {
        match code {
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                self.coordinator = None;
                return None;
            }
            ErrorCode::UNKNOWN_MEMBER_ID if self.protocol == Protocol::Classic => self.id = Str::EMPTY,
            ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::FENCED_MEMBER_EPOCH => {}
            _ => panic!("a member of group {} gets {code:?}", self.group),
        }
        self.phase = Phase::Outside;
        Some(Change::Lost)
    }

    /// Whether the connection has neither an answer nor an error.
    fn awaits_answer(&self) -> bool {
        self.coordinator.as_ref().map(TestClient::stream).is_some_and(|stream| {
            stream.set_read_timeout(Some(ANSWER_TIME)).unwrap();
            let peeked = stream.peek(&mut [0]);
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            peeked.is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
        })
    }

    fn call<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.on_connection(|it| it.try_call(version, request))
    }

    fn on_connection<T>(&mut self, run: impl FnOnce(&mut TestClient) -> std::io::Result<T>) -> Option<T> {
        let outcome = run(self.coordinator.as_mut()?).ok();
        self.coordinator.take_if(|_| outcome.is_none());
        outcome
    }
}

fn sizes(topics: &[Topic]) -> Vec<(&'static str, usize)> {
    topics.iter().map(|it| (it.name, it.leaders.len())).collect()
}

/// Deals the partitions of each topic to its subscribers. Only the leader gets the list of members.
fn assign(members: &[JoinGroupResponseMember], topics: &[Topic]) -> Vec<SyncGroupRequestAssignment> {
    let share = |member: &JoinGroupResponseMember, topic: &Topic| {
        let subscribes = |it: &&JoinGroupResponseMember| {
            let (_, subscription) = ConsumerProtocolSubscription::from_versioned_bytes(&it.metadata).unwrap();
            subscription.topics.iter().any(|name| **name == *topic.name)
        };
        let turns = members.iter().filter(subscribes).cycle().zip(0..topic.leaders.len() as i32);
        let partitions = turns.filter(|(it, _)| it.member_id == member.member_id).map(|it| it.1).collect();
        TopicPartition { topic: topic.name.into(), partitions, ..Default::default() }
    };
    let assignment = |member: &JoinGroupResponseMember| {
        let assigned_partitions = topics.iter().map(|topic| share(member, topic)).collect();
        let assignment = ConsumerProtocolAssignment { assigned_partitions, ..Default::default() };
        let assignment = assignment.to_versioned_bytes(0).unwrap();
        SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment, ..Default::default() }
    };
    members.iter().map(assignment).collect()
}
