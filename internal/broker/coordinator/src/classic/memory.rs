//! Estimates how much memory a classic group holds.

use super::{
    ClassicGroup, Joining, Protocol, Syncing,
    member::{Expiry, Member},
    members::Members,
};
use crate::{
    InstanceId, MemberId,
    memory::{COUNTS_BYTES, shared_bytes, sorted_bytes},
};

impl ClassicGroup {
    /// Approximately how many bytes the group holds, for the memory budget. Takes time proportional to the
    /// number of members.
    pub fn held_bytes(&self) -> usize {
        let pending = self.pending.keys().map(|id| shared_bytes(id.as_str())).sum::<usize>();
        size_of::<Self>()
            + self.members.held_bytes()
            + sorted_bytes::<MemberId, Expiry>(self.pending.len())
            + pending
            + self.sessions.held_bytes()
    }

    /// Approximately how many bytes a member grows by when it joins again. `None` if the join comes from no
    /// member.
    pub fn growth_by_rejoin(&self, joining: &Joining) -> Option<usize> {
        let by_instance = || self.members.static_id(joining.instance_id.as_ref()?.as_str());
        let id = joining.member_id.as_ref().or_else(by_instance)?;
        let member = self.members.get(id.as_str())?;
        Some(protocols_bytes(&joining.protocols).saturating_sub(protocols_bytes(&member.protocols)))
    }

    /// Approximately how many bytes the members grow by with the leader's assignments. Other members assign
    /// nothing.
    pub fn growth_by_sync(&self, syncing: &Syncing<'_>) -> usize {
        if self.leader.as_ref().is_none_or(|leader| leader.as_str() != syncing.claim.member_id) {
            return 0;
        }
        let assigned = self.members.iter().map(|(_, member)| member.assignment.len()).sum();
        let received: usize = syncing.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        received.saturating_sub(assigned)
    }
}

impl Members {
    fn held_bytes(&self) -> usize {
        let statics = self.iter().filter(|(_, member)| member.instance_id.is_some()).count();
        let members = self.iter().map(|(id, member)| shared_bytes(id.as_str()) + member.held_bytes());
        members.sum::<usize>()
            + sorted_bytes::<MemberId, Box<Member>>(self.len())
            + sorted_bytes::<InstanceId, MemberId>(statics)
            + sorted_bytes::<Box<str>, usize>(self.protocol_names())
    }
}

impl Member {
    fn held_bytes(&self) -> usize {
        size_of::<Self>()
            + self.instance_id.as_ref().map_or(0, |instance| shared_bytes(instance.as_str()))
            + shared_bytes(&self.client_id)
            + shared_bytes(&self.client_host)
            + COUNTS_BYTES
            + protocols_bytes(&self.protocols)
            + self.assignment.len()
    }
}

/// The size of a member's protocols. Their names are counted for each member, although the members share
/// them.
pub(crate) fn protocols_bytes(protocols: &[Protocol]) -> usize {
    let protocol = |own: &Protocol| size_of::<Protocol>() + shared_bytes(&own.name) + own.metadata.len();
    protocols.iter().map(protocol).sum()
}
