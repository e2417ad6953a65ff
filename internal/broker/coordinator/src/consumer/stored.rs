//! The stored rows of a group, and their changes.
//!
//! The rows are small, so that a heartbeat only writes rows of its own member. Sessions and other deadlines
//! are not stored: they start again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    GroupEpoch, InstanceId, MemberEpoch, MemberId,
    assignor::{Assignment, Assignor, Partitions, TopicPartition},
    classic::Protocol,
};

/// A row that a step has changed. After the step, the group has its new content: see
/// the methods `stored_group`, `stored_member` and `stored_patterns` of [`ConsumerGroup`](super::ConsumerGroup).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The row of the group itself.
    Group,
    /// The epoch of the target assignment.
    AssignmentEpoch,
    /// A member's data and subscription.
    Member(MemberId),
    /// A member's target assignment.
    Target(MemberId),
    /// A member's current assignment.
    Current(MemberId),
    /// The three rows of a removed member.
    MemberRemoved(MemberId),
    /// The topics that a regular expression matches.
    Pattern(Arc<str>),
    /// A regular expression that no member subscribes to any more.
    PatternRemoved(Arc<str>),
    /// All rows of a deleted group.
    GroupRemoved,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupRow {
    /// The group epoch. 0 until the first member has joined.
    pub epoch: GroupEpoch,
    /// A hash of the subscribed topics at this epoch, with their ids and partition counts. It shows whether
    /// topics have changed, even after a restart.
    pub topics_hash: u64,
}

/// A member's data and subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRow {
    /// The instance id of a static member. It never changes.
    pub instance_id: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    /// The address its client connects from.
    pub client_host: Arc<str>,
    /// The topics it subscribes to by name, sorted, without duplicates.
    pub topics: Vec<Arc<str>>,
    /// The regular expression it also subscribes to.
    pub pattern: Option<Arc<str>>,
    /// The assignor it requests.
    pub assignor: Option<Assignor>,
    /// How long it may take to revoke partitions.
    pub rebalance_timeout: Duration,
    /// Additional data of a member that uses the classic protocol.
    pub classic: Option<ClassicMember>,
}

/// Additional data of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    pub session_timeout: Duration,
    /// The protocols it supports, in its order of preference. There is at least one.
    pub protocols: Arc<[Protocol]>,
}

impl ClassicMember {
    /// The protocol to return to the member. Any of its protocols will do, because no member assigns
    /// partitions.
    pub(super) fn protocol(&self) -> Option<&Protocol> {
        self.protocols.first()
    }
}

/// A member's progress toward its target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberState {
    /// It owns all partitions of its target.
    #[default]
    Stable,
    /// It owns partitions that it must revoke, and has not confirmed that it did.
    UnrevokedPartitions,
    /// It has revoked all partitions that it had to, and waits for partitions that others still own.
    UnreleasedPartitions,
}

/// A member's current assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrentRow {
    /// Its epoch. 0 until it gets its first, and [`MemberEpoch::LEAVES_FOR_NOW`] while a static member is
    /// away.
    pub epoch: MemberEpoch,
    /// The epoch before that. The member may still send it, if the answer with the new epoch got lost.
    pub previous_epoch: MemberEpoch,
    /// The member's progress toward its target.
    pub state: MemberState,
    /// The partitions it may use, each with the epoch in which it got it (KIP-1251).
    pub assigned: Partitions<MemberEpoch>,
    /// The partitions it must revoke. No other member gets them until it confirms that it has.
    pub pending: Partitions<MemberEpoch>,
}

impl Default for CurrentRow {
    fn default() -> Self {
        Self {
            epoch: MemberEpoch::JOINS,
            previous_epoch: MemberEpoch(-1),
            state: MemberState::Stable,
            assigned: Partitions::new(),
            pending: Partitions::new(),
        }
    }
}

impl CurrentRow {
    /// The partitions that no other member may get: those it may use, and those it has not revoked yet.
    pub(super) fn held(&self) -> impl Iterator<Item = TopicPartition> {
        self.assigned.iter().chain(self.pending.iter())
    }

    /// Whether the member owns all partitions of its target for `epoch`.
    pub(super) fn is_at(&self, epoch: GroupEpoch) -> bool {
        self.state == MemberState::Stable && self.epoch.0 == epoch.0
    }
}

/// All rows of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The row of the group itself.
    pub group: GroupRow,
    /// The epoch of the target assignment.
    pub assigned: GroupEpoch,
    pub members: BTreeMap<MemberId, MemberRow>,
    pub targets: BTreeMap<MemberId, Assignment>,
    pub currents: BTreeMap<MemberId, CurrentRow>,
    /// The topics that each regular expression matches.
    pub patterns: BTreeMap<Arc<str>, Vec<Arc<str>>>,
}

/// The current rows of a member.
#[derive(Clone, Copy, Debug)]
pub struct StoredMember<'a> {
    /// The member's data and subscription.
    pub row: &'a MemberRow,
    pub target: &'a Assignment,
    pub current: &'a CurrentRow,
}
