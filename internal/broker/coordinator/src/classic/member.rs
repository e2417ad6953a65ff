//! A member of a classic group.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::Protocol;
use crate::{InstanceId, Token};

/// A member that has joined. Its id is the key under which [`Members`](super::members::Members) holds it.
#[derive(Debug)]
pub(super) struct Member {
    /// The instance id of a static member.
    pub(super) instance_id: Option<InstanceId>,
    pub(super) client_id: Arc<str>,
    /// The address its client connected from.
    pub(super) client_host: Arc<str>,
    pub(super) session_timeout: Duration,
    /// How long a rebalance waits for it.
    pub(super) rebalance_timeout: Duration,
    /// The protocols it supports, in its order of preference, without duplicate names.
    pub(super) protocols: Arc<[Protocol]>,
    /// Its latest assignment from the leader.
    pub(super) assignment: Bytes,
    /// The join that waits for the rebalance to complete.
    pub(super) awaiting_join: Option<Token>,
    /// The sync that waits for the leader's sync.
    pub(super) awaiting_sync: Option<Token>,
    /// The member belongs to the current generation and has not synced yet.
    pub(super) owes_sync: bool,
    /// The member has not been in a generation yet. A waiting join does not keep a new member alive, because
    /// its client may have gone before it learned its member id.
    pub(super) is_new: bool,
    /// When its session ends.
    pub(super) expiry: Expiry,
}

impl Member {
    /// The member's metadata for a protocol. Empty if the member does not support it.
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let mut protocols = self.protocols.iter();
        protocols.find(|own| &*own.name == protocol).map(|own| own.metadata.clone()).unwrap_or_default()
    }

    /// Whether the member waits for an answer from the group. Its silence then does not mean that it is gone.
    pub(super) fn waits_for_group(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }
}

/// When a session ends.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// The end of the session. `None` if it has passed but the member stays because it waits for an answer
    /// (see [`Member::waits_for_group`]).
    pub(super) ends: Option<Duration>,
    /// The time of its entry in the heap.
    pub(super) noted: Option<Duration>,
}
