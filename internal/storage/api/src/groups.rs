//! The store of groups and their members.
//!
//! Data that has no column of its own is a versioned document, which the caller encodes and which is stored
//! as bytes. Committed offsets have a separate store ([`OffsetStore`](crate::OffsetStore)): they outlive the
//! group's row, and clients that only commit offsets have no row.
//!
//! Every change is durable when its call returns, and all changes of one call are one transaction.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{TimestampMs, TopicId};

use crate::{BoxFuture, OffsetStore, QueueStore, StateStoreError, TransactionStore};

/// The protocol that coordinates a group's members.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum GroupKind {
    /// JoinGroup and SyncGroup. A member assigns the partitions.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848). The broker assigns the partitions.
    Consumer,
    /// ShareGroupHeartbeat (KIP-932). Its protocol type is `share`.
    Share,
    /// StreamsGroupHeartbeat (KIP-1071). Its protocol type is `streams`.
    Streams,
}

impl GroupKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];

    /// Its name in stored rows and in output for people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// A stored group, without its members.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GroupRow {
    pub id: Arc<str>,
    pub kind: GroupKind,
    /// The generation of a classic group, or the group epoch of a KIP-848 group.
    pub epoch: i32,
    /// The protocol type, such as `consumer` or `connect`. Empty if none was given.
    pub protocol_type: String,
    /// All other data, encoded by the caller.
    pub state: Bytes,
    /// When the last member left, if the retention time of the group's offsets starts then (KIP-211). As in
    /// Kafka, this applies to classic groups. For a KIP-848 group the time starts with each commit, so its
    /// row has such a time only after a restore.
    pub empty_since: Option<TimestampMs>,
}

/// A stored member of a group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberRow {
    pub member_id: Arc<str>,
    /// The instance id of a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    /// The client id that its client sent.
    pub client_id: String,
    /// The address its client connected from.
    pub client_host: String,
    /// All other data, encoded by the caller.
    pub state: Bytes,
}

/// A group with its members.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StoredGroup {
    pub row: GroupRow,
    /// Its members, sorted by id.
    pub members: Vec<MemberRow>,
}

/// The changes that a restore makes to a group, on one broker and in a cluster.
///
/// A consumer's position may be beyond the restored end of a log, where new records will be. Not all clients notice that. So
/// the group loses its members, also the static ones. Their heartbeats and commits then fail until they have joined again and
/// fetched the restored offsets. Only a share group keeps its members, because they keep no positions.
///
/// The retention of offsets begins again at `now`, or old commits would expire before their members are back. That includes
/// a group that was empty already, because it may have had members since the backup.
pub fn changes_after_restore(group: StoredGroup, now: TimestampMs) -> Vec<GroupChange> {
    let is_unaffected = group.members.is_empty() && group.row.empty_since.is_none_or(|since| since >= now);
    if group.row.kind == GroupKind::Share || is_unaffected {
        return Vec::new();
    }
    vec![
        GroupChange::ReplaceMembers { group: group.row.id.clone(), members: Vec::new() },
        GroupChange::PutGroup(GroupRow { empty_since: Some(now), ..group.row }),
    ]
}

/// A group in a list of groups.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct GroupListing {
    pub id: Arc<str>,
    /// Its protocol. `None` if the group only has committed offsets.
    pub kind: Option<GroupKind>,
    /// The protocol type. Empty if there is none.
    pub protocol_type: String,
    /// Whether the group has stored members.
    pub has_members: bool,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum GroupChange {
    /// Writes the group's row and replaces an existing one. Members are not changed.
    PutGroup(GroupRow),
    /// Deletes the row and all members, if they exist. Committed offsets are kept.
    DeleteGroup { group: Arc<str> },
    /// Writes a member and replaces an existing one with the same id. The group must have a row.
    PutMember { group: Arc<str>, member: MemberRow },
    /// Deletes a member, if it exists.
    DeleteMember { group: Arc<str>, member_id: Arc<str> },
    /// Replaces all members of the group by these. The group must have a row.
    ReplaceMembers {
        group: Arc<str>,
        /// The members, without duplicate ids.
        members: Vec<MemberRow>,
    },
}

/// The store of groups. It also holds their offsets, the transactions that commit offsets, and the state of queues.
///
/// A read sees all changes that returned before it was called. It need not wait for pending changes.
#[async_trait]
pub trait GroupStore: OffsetStore + TransactionStore + QueueStore {
    /// The groups that have members, sorted by id. Returns at most `max` groups that follow `after`, or fewer
    /// if they are large. An empty result is the end.
    async fn load_groups(&self, after: Option<&str>, max: usize)
    -> Result<Vec<StoredGroup>, StateStoreError>;

    /// A group, if it has a row.
    async fn load_group(&self, group: &str) -> Result<Option<StoredGroup>, StateStoreError>;

    /// Makes these changes in order, either all or none. Several calls take effect in the order in which they
    /// were made, no matter when their futures are polled, and even if these are dropped.
    fn change_groups(&self, changes: Vec<GroupChange>) -> BoxFuture<Result<(), StateStoreError>>;

    /// All groups, including those that only have committed offsets, sorted by id. Returns at most `max`
    /// groups that follow `after`.
    async fn list_groups(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError>;

    /// The same for the groups that have committed offsets or the state of a queue in this topic.
    async fn groups_of_topic(
        &self,
        topic: TopicId,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<GroupListing>, StateStoreError>;
}
