//! Members that use the classic protocol in a group of KIP-848.
//!
//! They join, sync and send heartbeats as in a classic group. But their requests never wait, and there is no
//! leader: the broker assigns the partitions, and a member's epoch is its generation. The answer to a
//! heartbeat tells a member to join again if it has a new target, or if the partitions it waits for have
//! become free. A joining member reports the partitions it still owns. An eager member owns none. A
//! cooperative member joins again after it has revoked the partitions it loses.

use std::{collections::HashSet, sync::Arc, time::Duration};

use super::{
    embedded::{EmbeddedProtocol, Subscription, identified},
    group::{ConsumerGroup, Member},
    heartbeat::Membership,
    request::{Heartbeat, Pattern},
    stored::{Change, ClassicMember, MemberState},
    topics::Topics,
};
use crate::{
    Effects, Generation, InstanceId, MemberEpoch, MemberId, Token,
    classic::{
        Answer, Claim, ClassicSettings, Joined, Joining, Leaving, Protocol, Refusal, Synced, Syncing, kept,
    },
};

/// The protocol type of classic groups of consumers.
pub const PROTOCOL_TYPE: &str = "consumer";

impl ConsumerGroup {
    /// Handles a JoinGroup request. It is answered at once.
    pub fn join(
        &mut self,
        token: Token,
        joining: Joining,
        settings: &ClassicSettings,
        embedded: &EmbeddedProtocol,
        topics: &dyn Topics,
        now: Duration,
    ) -> Effects<Change, Answer> {
        let mut effects = Effects::default();
        let answer = match self.admit(&joining, settings, embedded) {
            Ok((id, membership, subscription)) => {
                let heartbeat = heartbeat_of(&id, joining, subscription, topics);
                self.enter_classic(&id, &membership, &heartbeat, topics, now, &mut effects.changes)
            }
            Err(refusal) => Answer::Refused(refusal),
        };
        effects.answer(token, answer);
        effects
    }

    /// Checks a join before anything is changed.
    fn admit(
        &self,
        joining: &Joining,
        settings: &ClassicSettings,
        embedded: &EmbeddedProtocol,
    ) -> Result<(MemberId, Membership, Subscription), Refusal> {
        if !(settings.session_timeout_min..=settings.session_timeout_max).contains(&joining.session_timeout) {
            return Err(Refusal::InvalidSessionTimeout);
        }
        if self.dead {
            return Err(Refusal::CoordinatorNotAvailable);
        }
        let named = joining.member_id.as_ref();
        let id = named.unwrap_or(&joining.fresh_id);
        let membership = self.classic_membership(id, named.is_some(), joining.instance_id.as_ref())?;
        if matches!(membership, Membership::New) && self.members.len() >= self.settings.max_size {
            return Err(Refusal::GroupMaxSizeReached);
        }
        if joining.protocol_type.as_ref() != PROTOCOL_TYPE || !self.shares_one_of(&joining.protocols, id) {
            return Err(Refusal::InconsistentProtocol);
        }
        let metadata = joining.protocols.first().map(|protocol| &protocol.metadata);
        let subscription = metadata.and_then(|metadata| (embedded.subscription)(metadata));
        let subscription = subscription.ok_or(Refusal::InconsistentProtocol)?;
        if named.is_none() && joining.instance_id.is_none() && joining.requires_member_id {
            return Err(Refusal::MemberIdRequired(id.clone()));
        }
        Ok((id.clone(), membership, subscription))
    }

    /// Whether a joining member is new, known or restarted. A dynamic member with an unknown id is new,
    /// because the group does not remember the ids it gives out. A static member without a member id takes
    /// over its old place, whichever protocol it used before.
    fn classic_membership(
        &self,
        id: &MemberId,
        is_named: bool,
        instance: Option<&InstanceId>,
    ) -> Result<Membership, Refusal> {
        let Some(instance) = instance else {
            return Ok(if self.members.contains_key(id) { Membership::Known } else { Membership::New });
        };
        match self.instances.get(instance) {
            None if is_named => Err(Refusal::UnknownMember),
            None => Ok(Membership::New),
            Some(owner) if !is_named => Ok(Membership::Back(owner.clone())),
            Some(owner) if owner == id => Ok(Membership::Known),
            Some(_) => Err(Refusal::FencedInstance),
        }
    }

    /// Whether all other classic members support one of these protocols. They need a common one if the group
    /// becomes a classic group.
    fn shares_one_of(&self, protocols: &[Protocol], id: &MemberId) -> bool {
        let mut shared: HashSet<&str> = protocols.iter().map(|own| &*own.name).collect();
        let others = self.members.iter().filter(|(other, _)| *other != id);
        for classic in others.filter_map(|(_, member)| member.row.classic.as_ref()) {
            let theirs: HashSet<&str> = classic.protocols.iter().map(|own| &*own.name).collect();
            shared.retain(|name| theirs.contains(name));
        }
        !shared.is_empty()
    }

    fn enter_classic(
        &mut self,
        id: &MemberId,
        membership: &Membership,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> Answer {
        self.advance(id, membership, heartbeat, topics, now, changes);
        self.owe_answer(id, now, true);
        let Some((member, protocol)) =
            self.members.get(id).and_then(|member| Some((member, member.row.classic.as_ref()?.protocol()?)))
        else {
            return Answer::Refused(Refusal::UnknownMember);
        };
        Answer::Joined(Joined {
            member_id: id.clone(),
            generation: Generation(member.current.epoch.0),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol: Some(protocol.name.clone()),
            leader: None,
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Handles a classic member's SyncGroup request. Assignments in the request are ignored.
    ///
    /// # Errors
    /// If the request does not come from a classic member in its current epoch, or if there is a new target
    /// and the member must join again.
    pub fn sync(
        &mut self,
        syncing: &Syncing<'_>,
        embedded: &EmbeddedProtocol,
        topics: &dyn Topics,
        now: Duration,
    ) -> Result<Synced, Refusal> {
        let (id, member) = self.classic_member(&syncing.claim)?;
        let protocol = member.row.classic.as_ref().and_then(ClassicMember::protocol);
        let protocol = protocol.ok_or(Refusal::UnknownMember)?;
        let differs = |named: Option<&str>, own: &str| named.is_some_and(|named| named != own);
        if differs(syncing.protocol_type, PROTOCOL_TYPE) || differs(syncing.protocol, &protocol.name) {
            return Err(Refusal::InconsistentProtocol);
        }
        let revokes = member.current.state == MemberState::UnrevokedPartitions;
        if !revokes && member.current.epoch.0 != self.assignment_epoch.0 {
            return Err(Refusal::RebalanceInProgress);
        }
        let synced = Synced {
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol: Some(protocol.name.clone()),
            assignment: embedded.assignment(&protocol.metadata, &member.current.assigned.keys(), topics),
        };
        if let Some(member) = self.members.get_mut(&id) {
            member.answer_by = None;
        }
        self.begin_session(&id, now);
        Ok(synced)
    }

    /// Handles a classic member's heartbeat.
    ///
    /// # Errors
    /// [`Refusal::RebalanceInProgress`] tells the member to join again. It still counts as a heartbeat.
    pub fn classic_heartbeat(&mut self, claim: &Claim<'_>, now: Duration) -> Result<(), Refusal> {
        let (id, member) = self.classic_member(claim)?;
        let must_join = self.must_join_again(member);
        self.begin_session(&id, now);
        if !must_join {
            return Ok(());
        }
        self.owe_answer(&id, now, false);
        Err(Refusal::RebalanceInProgress)
    }

    /// Whether a classic member has partitions to revoke or to receive, which it only learns by joining
    /// again.
    fn must_join_again(&self, member: &Member) -> bool {
        let current = &member.current;
        let is_free = |partition| current.assigned.contains(partition) || !self.held.contains(&partition);
        current.epoch.0 != self.assignment_epoch.0
            || match current.state {
                MemberState::Stable => false,
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => member.target.iter().all(is_free),
            }
    }

    /// Gives a classic member its rebalance timeout to send the next join or sync. If a deadline is already
    /// running, it is kept unless `restart` is set.
    fn owe_answer(&mut self, id: &MemberId, now: Duration, restart: bool) {
        let Some(member) = self.members.get_mut(id) else { return };
        if restart || member.answer_by.is_none() {
            member.answer_by = Some(now.saturating_add(member.row.rebalance_timeout));
            self.deadlines.watch(id, member.ends());
        }
    }

    /// Handles a LeaveGroup request, in which classic members leave, or an administrator removes members of either
    /// protocol. The answer has one outcome for each, in the same order.
    pub fn remove_members(
        &mut self,
        token: Token,
        leaving: &[Leaving<'_>],
        topics: &dyn Topics,
        now: Duration,
    ) -> Effects<Change, Answer> {
        let mut effects = Effects::default();
        let mut leave = |leaving: &Leaving<'_>| {
            let id = self.leaving_member(leaving)?;
            self.remove(&id, &mut effects.changes);
            Ok(())
        };
        let outcomes: Vec<_> = leaving.iter().map(&mut leave).collect();
        if !effects.changes.is_empty() {
            self.bump(topics, &mut effects.changes);
            self.assign_if_due(topics, now, &mut effects.changes);
        }
        effects.answer(token, Answer::Left(outcomes));
        effects
    }

    fn leaving_member(&self, leaving: &Leaving<'_>) -> Result<MemberId, Refusal> {
        let id = match leaving.instance_id {
            Some(instance) if leaving.member_id.is_empty() => {
                self.instances.get(instance).cloned().ok_or(Refusal::UnknownMember)?
            }
            instance => self.check_classic_instance(leaving.member_id, instance)?,
        };
        if self.members.contains_key(&id) { Ok(id) } else { Err(Refusal::UnknownMember) }
    }

    fn check_classic_instance(&self, id: &str, instance: Option<&str>) -> Result<MemberId, Refusal> {
        if let Some(instance) = instance {
            let owner = self.instances.get(instance).ok_or(Refusal::UnknownMember)?;
            if owner.as_str() != id {
                return Err(Refusal::FencedInstance);
            }
        }
        Ok(MemberId::from(id))
    }

    /// The classic member that sent a request.
    fn classic_member(&self, claim: &Claim<'_>) -> Result<(MemberId, &Member), Refusal> {
        if self.dead {
            return Err(Refusal::CoordinatorNotAvailable);
        }
        let id = self.check_classic_instance(claim.member_id, claim.instance_id)?;
        let member = self.members.get(&id).filter(|member| member.row.classic.is_some());
        let member = member.ok_or(Refusal::UnknownMember)?;
        match claim.generation.0 == member.current.epoch.0 {
            true => Ok((id, member)),
            false => Err(Refusal::IllegalGeneration),
        }
    }
}

/// Translates a join to a heartbeat of KIP-848.
fn heartbeat_of(
    id: &MemberId,
    joining: Joining,
    subscription: Subscription,
    topics: &dyn Topics,
) -> Heartbeat {
    Heartbeat {
        member_id: id.clone(),
        fresh_member_id: None,
        member_epoch: MemberEpoch::JOINS,
        instance_id: joining.instance_id,
        rack: subscription.rack,
        rebalance_timeout: Some(joining.rebalance_timeout),
        topics: Some(subscription.topics),
        pattern: Some(Pattern::None),
        assignor: None,
        owned: Some(identified(&subscription.owned, topics)),
        client_id: joining.client_id,
        client_host: joining.client_host,
        classic: Some(ClassicMember {
            session_timeout: joining.session_timeout,
            protocols: kept(joining.protocols, Arc::clone),
        }),
    }
}
