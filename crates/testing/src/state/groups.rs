//! The group coordinators.

use ottla_protocol::ErrorCode;
use tokio::time::Instant;

use super::ClusterState;
use crate::groups::{Group, PartitionId, require};

/// The maximum number of groups in a cluster.
const GROUPS_MAX: usize = 10_000;

impl ClusterState {
    /// The node that coordinates a group, or would if the group existed.
    pub(crate) fn coordinator(&self, group: &str) -> Option<i32> {
        self.groups.get(group).map_or_else(|| self.controller(), |group| group.coordinator)
    }

    /// Finds or creates a group for a client's request. The node must be its coordinator.
    pub(crate) fn coordinated(&mut self, node: i32, name: &str) -> Result<&mut Group, ErrorCode> {
        require(!name.is_empty(), ErrorCode::INVALID_GROUP_ID)?;
        require(self.coordinator(name) == Some(node), ErrorCode::NOT_COORDINATOR)?;
        require(
            self.groups.len() < GROUPS_MAX || self.groups.contains_key(name),
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
        )?;
        let group = self.group(name);
        group.advance(Instant::now());
        Ok(group)
    }

    /// Gives each group without a live coordinator the first live node.
    pub(crate) fn elect_coordinators(&mut self) {
        let live: Vec<i32> = self.live_nodes().map(|node| node.id).collect();
        let orphans =
            self.groups.values_mut().filter(|it| it.coordinator.is_none_or(|id| !live.contains(&id)));
        orphans.for_each(|group| group.move_to(live.first().copied(), Instant::now()));
    }

    pub(crate) fn partition_id(&self, topic: &str, index: i32) -> Option<PartitionId> {
        self.partition(topic, index)?;
        Some((self.topics.get(topic)?.id, index))
    }

    pub(crate) fn group(&mut self, name: &str) -> &mut Group {
        let coordinator = self.controller();
        self.groups.entry(name.into()).or_insert_with(|| Group { coordinator, ..Group::default() })
    }
}
