//! Describes a group for ConsumerGroupDescribe and ListGroups.

use std::sync::Arc;

use ottla_records::{PartitionIndex, TopicId};

use super::{
    group::{ConsumerGroup, GroupState, Member},
    topics::Topics,
};
use crate::{
    GroupEpoch, InstanceId, MemberEpoch, MemberId,
    assignor::{Assignor, Partitions},
};

/// The current state of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    pub state: GroupState,
    pub group_epoch: GroupEpoch,
    pub assignment_epoch: GroupEpoch,
    pub assignor: Assignor,
    /// The members, sorted by id.
    pub members: Vec<MemberDescription>,
}

/// The current state of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    pub member_id: MemberId,
    /// Its instance id, for a static member.
    pub instance_id: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    pub member_epoch: MemberEpoch,
    pub client_id: Arc<str>,
    /// The address its client connects from.
    pub client_host: Arc<str>,
    /// The topics it subscribes to by name, in order.
    pub topics: Vec<Arc<str>>,
    /// The regular expression it subscribes to.
    pub pattern: Option<Arc<str>>,
    /// The partitions it may use now, in the order of topic ids.
    pub assignment: Vec<DescribedTopic>,
    /// Its target assignment.
    pub target: Vec<DescribedTopic>,
    /// Whether it uses the classic protocol.
    pub is_classic: bool,
}

/// Partitions of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedTopic {
    pub id: TopicId,
    pub name: Arc<str>,
    /// The partitions, in order.
    pub partitions: Vec<PartitionIndex>,
}

impl ConsumerGroup {
    /// Describes the group. Partitions of deleted topics are left out, because these topics have no name any
    /// more.
    pub fn describe(&self, topics: &dyn Topics) -> GroupDescription {
        let mut members: Vec<_> =
            self.members.iter().map(|(id, member)| member.describe(id, topics)).collect();
        members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
        GroupDescription {
            state: self.state(),
            group_epoch: self.row.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor(),
            members,
        }
    }
}

impl Member {
    fn describe(&self, id: &MemberId, topics: &dyn Topics) -> MemberDescription {
        let row = self.row.clone();
        MemberDescription {
            member_id: id.clone(),
            instance_id: row.instance_id,
            rack: row.rack,
            member_epoch: self.current.epoch,
            client_id: row.client_id,
            client_host: row.client_host,
            topics: row.topics,
            pattern: row.pattern,
            assignment: described(&self.current.assigned, topics),
            target: described(&self.target, topics),
            is_classic: row.classic.is_some(),
        }
    }
}

fn described<V: Copy>(partitions: &Partitions<V>, topics: &dyn Topics) -> Vec<DescribedTopic> {
    let describe = |(id, partitions)| Some((id, topics.name(id)?, partitions));
    let topics = partitions.by_topic().filter_map(describe);
    topics
        .map(|(id, name, partitions)| DescribedTopic { id, name, partitions: partitions.collect() })
        .collect()
}
