//! Consumer groups: their coordinators, members and committed offsets.
//!
//! Groups have no timers. Each access first runs everything that is due. All members of a group use the same protocol.

mod classic;
mod control;
mod kip848;

use std::time::Duration;

use ottla_lean::SortedMap;
use ottla_protocol::{ErrorCode, Str, Uuid};
use tokio::time::Instant;

pub use self::control::GroupMember;
use self::{classic::ClassicGroup, kip848::ConsumerGroup};
pub(crate) use self::{classic::Reply, kip848::Timing};
use crate::state::ClusterState;

/// The maximum number of groups in a cluster.
const GROUPS_MAX: usize = 10_000;
/// The maximum number of members in a group.
const MEMBERS_MAX: usize = 1000;

/// A topic id and a partition number. A topic that is created again has a new id, and so no offsets.
pub(crate) type PartitionId = (Uuid, i32);

#[derive(Debug, Default)]
pub(crate) struct Group {
    coordinator: Option<i32>,
    pub(crate) classic: ClassicGroup,
    pub(crate) consumer: ConsumerGroup,
    pub(crate) offsets: SortedMap<PartitionId, Committed>,
}

#[derive(Clone, Debug)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Str,
}

impl Committed {
    /// How Kafka reports that there is no offset.
    pub(crate) const NONE: Self = Self { offset: -1, leader_epoch: -1, metadata: Str::EMPTY };
}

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

    fn group(&mut self, name: &str) -> &mut Group {
        let coordinator = self.controller();
        self.groups.entry(name.into()).or_insert_with(|| Group { coordinator, ..Group::default() })
    }
}

impl Group {
    /// Runs everything that is due.
    pub(crate) fn advance(&mut self, now: Instant) {
        self.classic.advance(now);
        self.consumer.advance(now);
    }

    /// Checks that a client may commit. A client that is no member may do so only while the group is empty.
    pub(crate) fn check_commit(
        &mut self,
        id: &str,
        instance: Option<&Str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        if !self.consumer.is_empty() {
            self.consumer.check_epoch(id, generation)
        } else if generation < 0 && self.classic.is_empty() {
            Ok(())
        } else {
            self.classic.check_commit(id, instance, generation, Instant::now())
        }
    }

    fn move_to(&mut self, node: Option<i32>, now: Instant) {
        self.coordinator = node;
        self.classic.reload(now);
        self.consumer.reload(now);
    }
}

/// Returns the error unless the condition holds.
pub(crate) fn require(holds: bool, otherwise: ErrorCode) -> Result<(), ErrorCode> {
    holds.then_some(()).ok_or(otherwise)
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
