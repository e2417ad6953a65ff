//! The answers of a classic group to its members' requests.

use std::sync::Arc;

use bytes::Bytes;

use super::Refusal;
use crate::{Effects, Generation, InstanceId, MemberId};

use super::Change;

/// The effects of one step of a classic group.
pub type ClassicEffects = Effects<Change, Answer>;

/// The answer to a request that may have to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To a join: the member is part of a generation.
    Joined(Joined),
    /// To a sync: the member's assignment.
    Synced(Synced),
    /// To a leave: the outcome for each member, in the order of the request.
    Left(Vec<Result<(), Refusal>>),
    /// To any of them: the request is refused.
    Refused(Refusal),
}

/// The outcome of a successful join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    pub member_id: MemberId,
    pub generation: Generation,
    pub protocol_type: Option<Arc<str>>,
    /// The chosen protocol.
    pub protocol: Option<Arc<str>>,
    /// The leader. A static member that replaces the leader gets the leader's old id here if its JoinGroup
    /// request is older than version 9. It then assigns nothing. The other members would not fetch new
    /// assignments.
    pub leader: Option<MemberId>,
    /// The leader need not assign anything, because this generation already has its assignments (KIP-814).
    pub skip_assignment: bool,
    /// All members, for the leader. Empty for the others.
    pub members: Vec<RosterEntry>,
}

/// A member as described to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterEntry {
    pub member_id: MemberId,
    /// Its instance id, for a static member.
    pub instance_id: Option<InstanceId>,
    /// Its metadata for the chosen protocol.
    pub metadata: Bytes,
}

/// A member's assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub protocol_type: Option<Arc<str>>,
    /// The chosen protocol.
    pub protocol: Option<Arc<str>>,
    /// The member's assignment from the leader. Empty if the leader gave it none.
    pub assignment: Bytes,
}
