//! Describes a stored group for `__consumer_offsets`. Lag monitors know only classic groups, so every group looks like one.

use std::collections::BTreeMap;

use ottla_coordinator::{classic, consumer};
use ottla_storage::{GroupKind, StoredGroup};

use super::format::{GroupMetadata, MemberMetadata, assignment, subscription};
use crate::{
    Topics,
    groups::{UnreadableGroup, read_classic, read_consumer},
};

impl GroupMetadata {
    pub(crate) fn read(group: &StoredGroup, topics: &Topics) -> Result<Self, UnreadableGroup> {
        Ok(match group.row.kind {
            GroupKind::Classic => Self::of_classic(&read_classic(group)?),
            GroupKind::Consumer => Self::of_consumer(&read_consumer(group)?, topics),
            _ => Self::default(),
        })
    }

    fn of_classic(group: &classic::Stored) -> Self {
        let members = group.members.iter().map(|member| {
            let chosen = member.protocols.iter().find(|it| Some(&it.name) == group.protocol.as_ref());
            let metadata = MemberMetadata {
                rebalance_timeout: Some(member.rebalance_timeout),
                session_timeout: Some(member.session_timeout),
                subscription: chosen.map(|it| it.metadata.clone()).unwrap_or_default(),
                assignment: member.assignment.clone(),
            };
            (member.member_id.as_str().into(), metadata)
        });
        let leader = group.leader.as_ref().map(|leader| leader.as_str().into());
        Self { protocol: group.protocol.clone(), leader, members: members.collect() }
    }

    fn of_consumer(group: &consumer::Stored, topics: &Topics) -> Self {
        let members = group.members.iter().map(|(id, member)| {
            let mut assigned = BTreeMap::<&str, Vec<i32>>::new();
            for (at, _) in group.currents.get(id).into_iter().flat_map(|it| it.assigned.entries()) {
                if let Some(topic) = topics.with_id(at.topic) {
                    assigned.entry(&topic.name).or_default().push(at.partition.0);
                }
            }
            let metadata = MemberMetadata {
                rebalance_timeout: Some(member.rebalance_timeout),
                session_timeout: member.classic.as_ref().map(|it| it.session_timeout),
                subscription: subscription(&member.topics),
                assignment: assignment(&assigned),
            };
            (id.as_str().into(), metadata)
        });
        Self { members: members.collect(), ..Self::default() }
    }
}
