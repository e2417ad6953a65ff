//! Describes a group to operators, and its endpoints to its members.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::PartitionIndex;

use super::{
    Endpoint, Member, Role, StreamsGroup, Tasks, Topology, group::GroupState, plan::Plan,
    request::EndpointPartitions,
};
use crate::{
    GroupEpoch, MemberEpoch, MemberId,
    consumer::{DescribedTopic, MemberDescription, Topics},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub state: GroupState,
    pub epoch: GroupEpoch,
    pub assignment_epoch: GroupEpoch,
    pub topology: Arc<Topology>,
    /// The number of partitions that each topic needs, if it can be computed.
    pub partitions: BTreeMap<Arc<str>, u32>,
    /// The members as consumers of the partitions of their active tasks, sorted by id.
    pub members: Vec<MemberDescription>,
    /// The same members with their tasks, in the same order.
    pub details: Vec<Member>,
}

impl StreamsGroup {
    pub fn describe(&self, topics: &dyn Topics) -> Description {
        let plan = Plan::of(&self.row.topology, topics);
        let described = |tasks: &Tasks| {
            let mut inputs = EndpointPartitions::default();
            inputs.add(tasks, &self.row.topology, &plan);
            Vec::from_iter(inputs.active.into_iter().filter_map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(PartitionIndex).collect();
                Some(DescribedTopic { id: topics.topic(&name)?.id, name, partitions })
            }))
        };
        let member = |(id, Member { client, row, .. }): (&MemberId, &Member)| MemberDescription {
            member_id: id.clone(),
            instance_id: client.instance_id.clone(),
            rack: row.rack.clone(),
            member_epoch: MemberEpoch(row.epoch),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: Vec::new(),
            pattern: None,
            assignment: described(&row.assigned()),
            target: described(&row.target),
            is_classic: false,
        };
        Description {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: GroupEpoch(self.row.assignment_epoch),
            topology: self.row.topology.clone(),
            members: self.members.iter().map(member).collect(),
            details: self.members.values().cloned().collect(),
            partitions: plan.partitions,
        }
    }

    /// Members only send this value back. So it can be a hash, which is still right after a restart without being stored.
    pub(super) fn endpoints_version(&self) -> i32 {
        let counts = self.plan.iter().flat_map(|it| it.partitions.values());
        counts.fold(self.endpoints_hash, |hash, count| hash.wrapping_add(*count)) as i32 & i32::MAX
    }

    pub(super) fn endpoints(&self) -> BTreeMap<Endpoint, EndpointPartitions> {
        let mut endpoints = BTreeMap::<_, EndpointPartitions>::new();
        for Member { row, .. } in self.members.values() {
            if let (Some(endpoint), Some(plan)) = (&row.endpoint, &self.plan) {
                endpoints.entry(endpoint.clone()).or_default().add(&row.assigned(), &self.row.topology, plan);
            }
        }
        endpoints
    }
}

impl EndpointPartitions {
    fn add(&mut self, tasks: &Tasks, topology: &Topology, plan: &Plan) {
        for (task, role) in tasks {
            let topics = if *role == Role::Active { &mut self.active } else { &mut self.standby };
            for name in topology.subtopology_of(*task).into_iter().flat_map(|it| it.inputs()) {
                if plan.partitions.get(name).is_some_and(|count| task.partition < *count) {
                    topics.entry(name.clone()).or_default().push(task.partition as i32);
                }
            }
        }
    }
}
