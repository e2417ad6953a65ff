//! Describes, deletes and closes a classic group.

use std::sync::Arc;

use bytes::Bytes;

use super::{Answer, ClassicEffects, ClassicGroup, GroupState, Phase, Refusal, member::Member};
use crate::{Generation, InstanceId, MemberId};

/// A group as DescribeGroups reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub state: GroupState,
    pub generation: Generation,
    /// The protocol type of the current or the last members.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol in use, if the group is stable.
    pub protocol: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    /// The members, sorted by id.
    pub members: Vec<DescribedMember>,
}

/// A member as DescribeGroups reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: MemberId,
    /// Its instance id, for a static member.
    pub instance_id: Option<InstanceId>,
    pub client_id: Arc<str>,
    /// The address its client connected from. A static member that restarts keeps both its client id and this
    /// address, as in Kafka.
    pub client_host: Arc<str>,
    /// Its metadata for the chosen protocol, if the group is stable.
    pub metadata: Bytes,
    /// Its last assignment.
    pub assignment: Bytes,
}

impl ClassicGroup {
    pub fn describe(&self) -> Description {
        let protocol = self.protocol.clone().filter(|_| self.state() == GroupState::Stable);
        let member = |(id, member): (&MemberId, &Member)| DescribedMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol.as_deref().map(|name| member.metadata(name)).unwrap_or_default(),
            assignment: member.assignment.clone(),
        };
        Description {
            state: self.state(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            leader: self.leader.clone(),
            members: self.members.iter().map(member).collect(),
            protocol,
        }
    }

    /// Deletes an empty group. The group is then dead, and the caller removes its stored state. No request
    /// can be waiting for an empty group.
    ///
    /// # Errors
    /// [`Refusal::NonEmptyGroup`] if the group has members, [`Refusal::GroupNotFound`] if it is dead.
    pub fn delete(&mut self) -> Result<(), Refusal> {
        match self.state() {
            GroupState::Empty => {
                self.mark_dead();
                Ok(())
            }
            GroupState::PreparingRebalance | GroupState::CompletingRebalance | GroupState::Stable => {
                Err(Refusal::NonEmptyGroup)
            }
            GroupState::Dead => Err(Refusal::GroupNotFound),
        }
    }

    /// Shuts this state machine down and refuses all waiting requests. The group's stored state stays.
    pub fn close(&mut self) -> ClassicEffects {
        self.end(&Refusal::NotCoordinator)
    }

    /// Shuts this state machine down because the group continues with the protocol of KIP-848. Waiting
    /// requests are refused, so that their members join again.
    pub fn hand_over(&mut self) -> ClassicEffects {
        self.end(&Refusal::RebalanceInProgress)
    }

    fn end(&mut self, refusal: &Refusal) -> ClassicEffects {
        let mut effects = ClassicEffects::default();
        let syncs = self.members.take_syncs().into_iter().map(|(_, token)| token);
        for token in self.members.take_joins().into_iter().chain(syncs) {
            effects.answer(token, Answer::Refused(refusal.clone()));
        }
        self.mark_dead();
        effects
    }

    fn mark_dead(&mut self) {
        self.phase = Phase::Dead;
        self.pending.clear();
        self.sessions.clear();
    }
}
