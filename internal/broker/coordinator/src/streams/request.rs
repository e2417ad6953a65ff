//! The heartbeats of members and their answers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use thiserror::Error;

use super::{Client, Endpoint, InternalTopics, Role, Tasks, Topology, topology::NamedTask};
use crate::{MemberEpoch, MemberId, consumer};

/// The id of a subtopology, and the partitions of it that a member runs in one role.
pub type OwnedTasks = (Arc<str>, Role, Vec<i32>);

/// `None` in an optional field means that the value has not changed.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    pub member_id: MemberId,
    pub member_epoch: MemberEpoch,
    pub client: Client,
    pub rack: Option<Arc<str>>,
    pub rebalance_timeout_ms: Option<u32>,
    pub topology: Option<Arc<Topology>>,
    pub owned: Option<Vec<OwnedTasks>>,
    pub process: Option<Arc<str>>,
    pub endpoint: Option<Endpoint>,
    /// The value of the last answer.
    pub endpoints_version: i32,
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    pub offsets: Option<Vec<(NamedTask, i64)>>,
    pub end_offsets: Option<Vec<(NamedTask, i64)>>,
    /// Whether the member asks all others to stop.
    pub shuts_down: bool,
}

#[derive(Debug, Default)]
pub struct Accepted {
    pub member_epoch: MemberEpoch,
    pub heartbeat_interval: Duration,
    pub statuses: Vec<Status>,
    /// The topology that the tasks refer to.
    pub topology: Arc<Topology>,
    /// `None` if the member knows its tasks.
    pub assignment: Option<Tasks>,
    pub endpoints_version: i32,
    /// `None` if the member knows this version.
    pub endpoints: Option<BTreeMap<Endpoint, EndpointPartitions>>,
}

/// The input partitions of some tasks, by topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EndpointPartitions {
    pub active: BTreeMap<Arc<str>, Vec<i32>>,
    pub standby: BTreeMap<Arc<str>, Vec<i32>>,
}

/// A condition of the group that members learn from accepted heartbeats. Kafka Streams processes no record while it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    MissingSources(Vec<Arc<str>>),
    WronglyPartitioned(String),
    /// The caller creates these topics, with the permissions of the member.
    MissingInternal(InternalTopics),
    /// The group cannot get its first tasks yet.
    NoMemory,
    /// The member has no tasks, and an assignment is due. Without this status, an application would report that it is running.
    Delayed,
    /// This member has asked all others to stop.
    Shutdown(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// A reason that consumer groups have too.
    #[error(transparent)]
    Member(#[from] consumer::Refusal),
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the topology is invalid: {0}")]
    InvalidTopology(String),
    #[error(
        "the group has members with another topology: stop all instances, and wait until the group is empty"
    )]
    OtherTopology,
}

impl Heartbeat {
    pub fn joins(&self) -> bool {
        self.member_epoch == MemberEpoch::JOINS
    }

    /// Runs the checks that need no group.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        let joins = self.joins();
        let instance = self.client.instance_id.as_ref();
        let faults = [
            (self.member_id.as_str().trim().is_empty(), "the member id must not be empty"),
            (instance.is_some_and(|it| it.as_str().trim().is_empty()), "the instance id must not be empty"),
            (self.member_epoch < MemberEpoch::LEAVES_FOR_NOW, "the member epoch is invalid"),
            (
                self.member_epoch == MemberEpoch::LEAVES_FOR_NOW && instance.is_none(),
                "a member that leaves temporarily must send its instance id",
            ),
            (
                joins != self.topology.is_some(),
                "a member must send its topology when it joins, and only then",
            ),
            (
                joins && self.rebalance_timeout_ms.is_none(),
                "a joining member must send its rebalance timeout",
            ),
            (joins && self.process.is_none(), "a joining member must send its process id"),
            (
                joins && self.owned.as_ref().is_none_or(|it| !it.is_empty()),
                "a joining member must send empty lists of tasks",
            ),
        ];
        match faults.into_iter().find(|(applies, _)| *applies) {
            Some((_, reason)) => Err(Refusal::Invalid(reason)),
            None => {
                self.topology.as_deref().map_or(Ok(()), Topology::check).map_err(Refusal::InvalidTopology)
            }
        }
    }
}
