//! The changes that a classic group asks its caller to store.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::Protocol;
use crate::{Generation, InstanceId, MemberId};

/// A change that the caller must store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The current state of the group, which replaces the stored one.
    Store(Stored),
}

/// A group as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub generation: Generation,
    pub protocol_type: Option<Arc<str>>,
    /// The protocol of the generation. `None` if there are no members.
    pub protocol: Option<Arc<str>>,
    /// The leader. `None` if there are no members.
    pub leader: Option<MemberId>,
    pub members: Vec<StoredMember>,
    /// Whether the members must join again, because the assignments do not cover all partitions.
    pub rebalance_due: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMember {
    pub member_id: MemberId,
    /// Its instance id, for a static member.
    pub instance_id: Option<InstanceId>,
    pub client_id: Arc<str>,
    /// The address its client connected from.
    pub client_host: Arc<str>,
    pub session_timeout: Duration,
    /// How long a rebalance waits for it.
    pub rebalance_timeout: Duration,
    /// The protocols it supports, in its order of preference.
    pub protocols: Arc<[Protocol]>,
    pub assignment: Bytes,
}
