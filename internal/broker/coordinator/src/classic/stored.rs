//! The state of a classic group that survives a restart.
//!
//! The group is stored when Kafka would write its group metadata record: when the leader's assignments
//! arrive, when the group becomes empty, and when a static member is replaced. Joins and sessions are not
//! stored, so a restart loses a rebalance that is in progress. Members that have entered a generation that
//! was not stored get an error and join again. The other members notice nothing.

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use thiserror::Error;

use super::{
    Cause, ClassicEffects, ClassicGroup, ClassicSettings, Phase, Rebalance,
    change::{Stored, StoredMember},
    member::{Expiry, Member},
    requests,
};
use crate::{Generation, InstanceId, MemberId};

/// The reasons why stored data is not a valid group.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidStored {
    /// The generation is negative.
    #[error("a stored group has generation {0}")]
    Generation(Generation),
    /// There are members, but no protocol type or no protocol.
    #[error("a stored group has members but no protocol type or no protocol")]
    NoProtocol,
    /// There are members, but the leader is missing or is not one of them.
    #[error("the leader of a stored group is not one of its members")]
    Leader,
    /// Two members have the same id.
    #[error("a stored group has two members with the id {0}")]
    Member(MemberId),
    /// Two members have the same instance id.
    #[error("a stored group has two members with the instance id {0}")]
    Instance(InstanceId),
    #[error("member {0} of a stored group does not support its protocol")]
    Unsupported(MemberId),
}

/// A protocol that all members support. Of several, the one that the first member prefers.
pub(crate) fn shared_protocol(members: &[StoredMember]) -> Option<Arc<str>> {
    let (first, others) = members.split_first()?;
    let mut shared: HashSet<&str> = first.protocols.iter().map(|own| &*own.name).collect();
    for other in others {
        let theirs: HashSet<&str> = other.protocols.iter().map(|own| &*own.name).collect();
        shared.retain(|name| theirs.contains(name));
    }
    first.protocols.iter().find(|own| shared.contains(&*own.name)).map(|own| own.name.clone())
}

impl ClassicGroup {
    /// Restores a stored group. The sessions of all members start again, and the members continue with their
    /// next heartbeats. If there are more members than allowed, they must join again. Returns the group and
    /// the effects of these steps.
    ///
    /// # Errors
    /// If the stored data is not a valid group.
    pub fn restore(
        stored: Stored,
        settings: Arc<ClassicSettings>,
        now: Duration,
    ) -> Result<(Self, ClassicEffects), InvalidStored> {
        let mut group = Self::new(settings);
        if stored.generation < Generation(0) {
            return Err(InvalidStored::Generation(stored.generation));
        }
        group.generation = stored.generation;
        group.protocol_type = stored.protocol_type;
        let mut effects = ClassicEffects::default();
        if stored.members.is_empty() {
            return Ok((group, effects));
        }
        group.phase = Phase::Stable { syncs_end: None };
        group.protocol = stored.protocol;
        group.leader = stored.leader;
        stored.members.into_iter().try_for_each(|member| group.restore_member(member, now))?;
        if !group.leader.as_ref().is_some_and(|leader| group.members.contains(leader.as_str())) {
            return Err(InvalidStored::Leader);
        }
        if stored.rebalance_due {
            // The members may use different protocols. If the group had one, syncs with another protocol would
            // be refused as inconsistent. Without one, their members learn that they must join again.
            group.protocol = None;
            group.prepare_rebalance(Rebalance::new(Cause::ProtocolChanged, None), now, &mut effects);
        } else if group.members.len() > group.settings.group_size_max {
            group.prepare_rebalance(Rebalance::new(Cause::OverCapacity, None), now, &mut effects);
        }
        Ok((group, effects))
    }

    fn restore_member(&mut self, stored: StoredMember, now: Duration) -> Result<(), InvalidStored> {
        let id = stored.member_id;
        let (Some(protocol), Some(_)) = (&self.protocol, &self.protocol_type) else {
            return Err(InvalidStored::NoProtocol);
        };
        if self.members.contains(id.as_str()) {
            return Err(InvalidStored::Member(id));
        }
        if let Some(instance) =
            stored.instance_id.as_ref().filter(|it| self.members.static_id(it.as_str()).is_some())
        {
            return Err(InvalidStored::Instance(instance.clone()));
        }
        if !stored.protocols.iter().any(|own| own.name == *protocol) {
            return Err(InvalidStored::Unsupported(id));
        }
        let member = Member {
            instance_id: stored.instance_id,
            client_id: stored.client_id,
            client_host: stored.client_host,
            session_timeout: stored.session_timeout,
            rebalance_timeout: stored.rebalance_timeout,
            protocols: requests::kept(stored.protocols.to_vec(), |name| self.members.name_of(name)),
            assignment: Bytes::copy_from_slice(&stored.assignment),
            awaiting_join: None,
            awaiting_sync: None,
            owes_sync: false,
            is_new: false,
            expiry: Expiry::default(),
        };
        self.members.add(id.clone(), member);
        self.renew_session(id.as_str(), now);
        Ok(())
    }

    /// The group in the form in which it is stored.
    pub(super) fn snapshot(&self) -> Stored {
        let member = |(id, member): (&MemberId, &Member)| StoredMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout: member.session_timeout,
            rebalance_timeout: member.rebalance_timeout,
            protocols: member.protocols.clone(),
            assignment: member.assignment.clone(),
        };
        Stored {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members.iter().map(member).collect(),
            rebalance_due: false,
        }
    }

    /// The members to convert to the protocol of KIP-848: those that have been in a generation. The others
    /// join again, because they may not even know their ids. Before the first generation no member is
    /// converted, not even a replaced static member, which does not count as new.
    pub fn members_to_convert(&self) -> Stored {
        let mut stored = self.snapshot();
        stored.members.retain(|member| {
            self.generation > Generation(0)
                && self.members.get(member.member_id.as_str()).is_some_and(|member| !member.is_new)
        });
        stored
    }
}
