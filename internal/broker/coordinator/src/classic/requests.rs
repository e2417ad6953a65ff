//! The requests of a classic group's members.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{Generation, InstanceId, MemberId};

/// An assignment protocol that a member supports, with the member's metadata for it. The group only looks at
/// the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// Its name, such as `range`.
    pub name: Arc<str>,
    /// The member's data for the leader, such as its topics.
    pub metadata: Bytes,
}

/// A JoinGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joining {
    /// The member's id. `None` (an empty string in the request) for a new member and for a restarted static
    /// member.
    pub member_id: Option<MemberId>,
    /// An unused member id, in case the group has to assign one. Like Kafka, callers build it from the
    /// instance id, or else the client id, followed by `-` and a random UUID.
    pub fresh_id: MemberId,
    /// The instance id of a static member (KIP-345).
    pub instance_id: Option<InstanceId>,
    pub client_id: Arc<str>,
    /// The address the client connects from.
    pub client_host: Arc<str>,
    /// The protocol type of the group, such as `consumer` or `connect`.
    pub protocol_type: Arc<str>,
    /// The protocols the member supports, in its order of preference. If a name occurs twice, the first one
    /// counts.
    pub protocols: Vec<Protocol>,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout: Duration,
    /// How long a rebalance waits for this member. JoinGroup 0 has no such field: the session timeout is used
    /// instead.
    pub rebalance_timeout: Duration,
    /// Whether a new dynamic member first gets an id and has to join again with it (KIP-394). True from
    /// JoinGroup 4.
    pub requires_member_id: bool,
    /// Whether the client understands that the leader need not assign anything (KIP-814). True from JoinGroup
    /// 9.
    pub skips_assignment: bool,
    /// Why the client joins, in its own words (KIP-800).
    pub reason: Option<Arc<str>>,
}

/// The member that a request claims to come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim<'a> {
    /// The member id. Empty if the request names none.
    pub member_id: &'a str,
    /// The instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's generation. -1 for a commit that comes from no member.
    pub generation: Generation,
}

/// A SyncGroup request: a member fetches its assignment, and the leader sends the assignments of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Syncing<'a> {
    pub claim: Claim<'a>,
    /// The group's protocol type according to the member. Sent from SyncGroup 5.
    pub protocol_type: Option<&'a str>,
    /// The group's protocol according to the member. Sent from SyncGroup 5.
    pub protocol: Option<&'a str>,
    /// The leader's assignments. If a member occurs twice, the last entry counts. Unknown members are
    /// ignored, and so are assignments from members other than the leader.
    pub assignments: &'a [(MemberId, Bytes)],
}

/// A member that leaves or is removed by a LeaveGroup request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaving<'a> {
    /// The member id. Empty if a static member is named only by its instance id.
    pub member_id: &'a str,
    /// Its instance id (KIP-345).
    pub instance_id: Option<&'a str>,
    /// Why it leaves, in the client's own words (KIP-800).
    pub reason: Option<&'a str>,
}

/// The protocols as a group stores them: without duplicate names, and with copied metadata, because the
/// received bytes may keep the whole request in memory.
pub(crate) fn kept(protocols: Vec<Protocol>, name_of: impl Fn(&Arc<str>) -> Arc<str>) -> Arc<[Protocol]> {
    let mut seen = BTreeSet::new();
    protocols
        .into_iter()
        .filter(|protocol| seen.insert(protocol.name.clone()))
        .map(|protocol| Protocol {
            name: name_of(&protocol.name),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        })
        .collect()
}
