//! Heartbeats, with which members join, stay and leave.
//!
//! All checks run before anything is changed.

use std::{cell::Cell, sync::Arc, time::Duration};

use super::{
    group::{ConsumerGroup, Member},
    reconcile::{self, Goal},
    request::{Accepted, Answer, Heartbeat, Invalid, Pattern, Refusal},
    stored::{Change, CurrentRow, MemberRow},
    topics::{Topics, sorted},
};
use crate::{
    Effects, InstanceId, MemberEpoch, MemberId, Token,
    assignor::{Assignment, Partitions, TopicPartition},
};

/// How a heartbeat's sender relates to the group, if it does not leave.
pub(super) enum Membership {
    New,
    Known,
    /// It is a static member that returns, and had this member id before.
    Back(MemberId),
}

#[derive(Clone, Copy, Default)]
struct HeartbeatChange {
    /// The member's topics have changed, or those that its regular expression matches.
    resubscribed: bool,
    /// The group's assignor has changed.
    assignor: bool,
}

impl ConsumerGroup {
    /// Handles a ConsumerGroupHeartbeat request. It is answered at once.
    pub fn heartbeat(
        &mut self,
        token: Token,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
    ) -> Effects<Change, Answer> {
        let mut effects = Effects::default();
        let answer = self.take(heartbeat, topics, now, &mut effects.changes);
        effects.answer(token, answer);
        effects
    }

    fn take(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> Answer {
        heartbeat.check(&self.settings)?;
        if self.dead {
            return Err(Refusal::Dead);
        }
        match heartbeat.member_epoch {
            MemberEpoch::LEAVES => self.leave(heartbeat, topics, now, changes),
            MemberEpoch::LEAVES_FOR_NOW => self.leave_for_now(heartbeat, now, changes),
            _ => self.stay(heartbeat, topics, now, changes),
        }
    }

    fn stay(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> Answer {
        let id = heartbeat.sender();
        let membership = self.membership(&id, heartbeat)?;
        self.check_pattern(&id, &membership, heartbeat)?;

        // A member that sends an older epoch has not seen the assignment of its current epoch.
        let behind = self.members.get(&id).is_some_and(|it| it.current.epoch != heartbeat.member_epoch);
        let reassigned = self.advance(&id, &membership, heartbeat, topics, now, changes);
        let current = self.members.get(&id).map(|member| &member.current);
        let assigned = || current.map(|current| current.assigned.keys()).unwrap_or_default();
        let member_epoch = current.map_or(MemberEpoch::JOINS, |current| current.epoch);
        Ok(Accepted {
            member_epoch,
            heartbeat_interval: self.settings.heartbeat_interval,
            assignment: (reassigned || behind || heartbeat.is_full()).then(assigned),
            member_id: id,
        })
    }

    /// Applies a heartbeat and moves the member one step toward its target. Returns whether its usable
    /// partitions have changed.
    pub(super) fn advance(
        &mut self,
        id: &MemberId,
        membership: &Membership,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> bool {
        let changed = self.enter(id, membership, heartbeat, now, changes);
        // A group must leave epoch 0 even if its first member subscribes to nothing.
        if changed.resubscribed || changed.assignor || self.row.epoch.0 == 0 {
            self.bump(topics, changes);
        }
        self.assign_if_due(topics, now, changes);
        self.reconcile(id, heartbeat.owned.as_ref(), changed.resubscribed, topics, now, changes)
    }

    fn leave(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> Answer {
        let id = self.leaving(heartbeat)?;
        self.remove(&id, changes);
        self.bump(topics, changes);
        self.assign_if_due(topics, now, changes);
        Ok(Accepted::left(id, heartbeat.member_epoch))
    }

    /// A static member keeps its partitions until it returns or its session times out. Partitions that it had
    /// to revoke are free, because it no longer uses them.
    fn leave_for_now(&mut self, heartbeat: &Heartbeat, now: Duration, changes: &mut Vec<Change>) -> Answer {
        let id = self.leaving(heartbeat)?;
        if let Some(member) = self.members.get(&id) {
            let next = CurrentRow {
                epoch: MemberEpoch::LEAVES_FOR_NOW,
                pending: Partitions::new(),
                ..member.current.clone()
            };
            if next != member.current {
                changes.push(Change::Current(id.clone()));
                self.settle(&id, next, now);
            }
        }
        Ok(Accepted::left(id, heartbeat.member_epoch))
    }

    /// The member that leaves.
    fn leaving(&self, heartbeat: &Heartbeat) -> Result<MemberId, Refusal> {
        let id = &heartbeat.member_id;
        self.check_protocol(id)?;
        match &heartbeat.instance_id {
            Some(instance) => self.check_instance(instance, id)?,
            None if self.members.contains_key(id) => {}
            None => return Err(Refusal::UnknownMember { member_id: id.clone() }),
        }
        Ok(id.clone())
    }

    /// Refuses heartbeats of this protocol from a member that uses the classic protocol, unless it joins.
    fn check_protocol(&self, id: &MemberId) -> Result<(), Refusal> {
        match self.members.get(id).is_some_and(|member| member.row.classic.is_some()) {
            true => Err(Refusal::UnknownMember { member_id: id.clone() }),
            false => Ok(()),
        }
    }

    /// How the sender relates to the group. The checks have the same order as in Kafka.
    fn membership(&self, id: &MemberId, heartbeat: &Heartbeat) -> Result<Membership, Refusal> {
        let known = self.members.get(id);
        if known.is_none() && self.members.len() >= self.settings.max_size {
            return Err(Refusal::GroupFull { max_size: self.settings.max_size });
        }
        let joins = heartbeat.member_epoch == MemberEpoch::JOINS;
        if !joins {
            self.check_protocol(id)?;
        }
        let Some(instance) = &heartbeat.instance_id else {
            return match known {
                Some(member) => member.check_epoch(heartbeat).map(|()| Membership::Known),
                None if joins => Ok(Membership::New),
                None => Err(Refusal::UnknownMember { member_id: id.clone() }),
            };
        };
        if joins {
            return self.static_membership(id, instance);
        }
        self.check_instance(instance, id)?;
        known.map_or(Ok(()), |member| member.check_epoch(heartbeat)).map(|()| Membership::Known)
    }

    /// How a joining static member relates to the group.
    fn static_membership(&self, id: &MemberId, instance: &InstanceId) -> Result<Membership, Refusal> {
        let owner = self.instances.get(instance);
        if self.members.contains_key(id) && owner != Some(id) {
            return Err(Refusal::Invalid(Invalid::OtherInstanceId));
        }
        let Some(owner) = owner else { return Ok(Membership::New) };
        // A static member of the classic protocol does not announce that it leaves.
        let left = |member: &Member| {
            member.current.epoch == MemberEpoch::LEAVES_FOR_NOW || member.row.classic.is_some()
        };
        if !self.members.get(owner).is_some_and(left) {
            return Err(Refusal::UnreleasedInstance { instance_id: instance.clone(), owner: owner.clone() });
        }
        Ok(Membership::Back(owner.clone()))
    }

    fn check_instance(&self, instance: &InstanceId, id: &MemberId) -> Result<(), Refusal> {
        match self.instances.get(instance) {
            None => Err(Refusal::UnknownInstance { instance_id: instance.clone() }),
            Some(owner) if owner != id => {
                Err(Refusal::FencedInstance { instance_id: instance.clone(), owner: owner.clone() })
            }
            Some(_) => Ok(()),
        }
    }

    /// Refuses an invalid regular expression, unless the member already uses it: an expression that compiled
    /// once stays valid.
    fn check_pattern(
        &self,
        id: &MemberId,
        membership: &Membership,
        heartbeat: &Heartbeat,
    ) -> Result<(), Refusal> {
        let Some(Pattern::Refused { text, reason }) = &heartbeat.pattern else { return Ok(()) };
        let before = match membership {
            Membership::New => None,
            Membership::Known => self.members.get(id),
            Membership::Back(old) => self.members.get(old),
        };
        match before.is_some_and(|member| member.row.pattern.as_ref() == Some(text)) {
            true => Ok(()),
            false => Err(Refusal::InvalidPattern { text: text.clone(), reason: reason.clone() }),
        }
    }

    /// Adds or updates a member.
    fn enter(
        &mut self,
        id: &MemberId,
        membership: &Membership,
        heartbeat: &Heartbeat,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> HeartbeatChange {
        let assignor = self.assignor();
        match membership {
            Membership::New => drop(self.members.insert(id.clone(), Member::new(now))),
            Membership::Known => {}
            Membership::Back(old) => self.replace(old, id, changes),
        }
        let resubscribed = self.update(id, matches!(membership, Membership::New), heartbeat, changes);
        // After the update, because the heartbeat may contain the session timeout.
        self.begin_session(id, now);
        HeartbeatChange { resubscribed, assignor: assignor != self.assignor() }
    }

    /// Updates a member's data. Returns whether its subscribed topics have changed.
    fn update(&mut self, id: &MemberId, new: bool, heartbeat: &Heartbeat, changes: &mut Vec<Change>) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        let mut row = heartbeat.applied_to(&member.row);
        if let Some(row) = &mut row
            && let Some(assignor) = &heartbeat.assignor
        {
            row.assignor = self.settings.assignor(assignor);
        }
        // An assignor requested through the other protocol no longer counts.
        if let Some(row) = &mut row
            && heartbeat.classic.is_some()
        {
            row.assignor = None;
        }
        let mut resubscribed = false;
        if let Some(row) = row.or_else(|| new.then(|| member.row.clone())) {
            resubscribed = self.put_row(id, row, heartbeat, changes);
        }
        if let Some(Pattern::Resolved { text, topics }) = &heartbeat.pattern {
            resubscribed |= self.resolve(text, topics.clone(), changes);
        }
        resubscribed
    }

    fn put_row(
        &mut self,
        id: &MemberId,
        mut row: MemberRow,
        heartbeat: &Heartbeat,
        changes: &mut Vec<Change>,
    ) -> bool {
        row.topics = self.subscriptions.shared(row.topics);
        let Some(member) = self.members.get_mut(id) else { return false };
        let before = std::mem::replace(&mut member.row, row.clone());
        self.count_in(id, &row);
        // Remove the old row last, so that topics in both rows are not dropped in between.
        self.count_out(&before);
        changes.push(Change::Member(id.clone()));
        if before.pattern != row.pattern {
            if let Some(Pattern::Resolved { text, topics }) = &heartbeat.pattern {
                self.join_pattern(text, topics.clone(), changes);
            }
            self.leave_pattern(before.pattern.as_ref(), changes);
        }
        before.topics != row.topics || before.pattern != row.pattern
    }

    /// Adds a member to a regular expression's counter.
    fn join_pattern(&mut self, text: &Arc<str>, topics: Vec<Arc<str>>, changes: &mut Vec<Change>) {
        if self.subscriptions.resolved(text).is_none() {
            changes.push(Change::Pattern(text.clone()));
        }
        self.subscriptions.add_pattern(text, sorted(topics));
    }

    /// Moves a member one step toward its target. Returns whether its usable partitions have changed.
    fn reconcile(
        &mut self,
        id: &MemberId,
        owned: Option<&Assignment>,
        resubscribed: bool,
        topics: &dyn Topics,
        now: Duration,
        changes: &mut Vec<Change>,
    ) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        let last = Cell::new(None);
        let subscribes = |partition: TopicPartition| match last.get() {
            Some((topic, subscribes)) if topic == partition.topic => subscribes,
            _ => {
                let name = topics.name(partition.topic);
                let subscribes = name.is_some_and(|name| self.subscriptions.subscribes(&member.row, &name));
                last.set(Some((partition.topic, subscribes)));
                subscribes
            }
        };
        let goal = Goal {
            epoch: self.assignment_epoch,
            target: &member.target,
            subscribes,
            resubscribed,
            owned,
            held: &self.held,
        };
        let Some(next) = reconcile::next(&member.current, &goal) else { return false };
        let reassigned = !next.assigned.iter().eq(member.current.assigned.iter());
        changes.push(Change::Current(id.clone()));
        self.settle(id, next, now);
        reassigned
    }
}

impl Member {
    /// Checks the epoch in a heartbeat. A member may join at any time, because it then owns no partitions. It
    /// may also send its previous epoch, if the answer with the current one got lost, but only if it owns no
    /// partitions it had to revoke.
    fn check_epoch(&self, heartbeat: &Heartbeat) -> Result<(), Refusal> {
        let received = heartbeat.member_epoch;
        let current = self.current.epoch;
        let lost_an_answer = || {
            received < current
                && received == self.current.previous_epoch
                && heartbeat.owned.as_ref().is_some_and(|owned| owned.is_subset(&self.current.assigned))
        };
        match received == MemberEpoch::JOINS || received == current || lost_an_answer() {
            true => Ok(()),
            false => Err(Refusal::FencedEpoch { received, current }),
        }
    }
}

impl Heartbeat {
    /// The member's row with the data of this heartbeat, except for the assignor. `None` if nothing has
    /// changed.
    fn applied_to(&self, row: &MemberRow) -> Option<MemberRow> {
        let topics = self.topics.as_ref().filter(|topics| **topics != row.topics).cloned().map(sorted);
        let topics = topics.filter(|topics| *topics != row.topics);
        let pattern = match &self.pattern {
            None => row.pattern.as_ref(),
            Some(Pattern::None) => None,
            Some(Pattern::Resolved { text, .. } | Pattern::Refused { text, .. }) => Some(text),
        };
        let same_assignor = match (&self.assignor, row.assignor) {
            (None, _) => true,
            (Some(name), Some(assignor)) => **name == *assignor.name(),
            (Some(_), None) => false,
        };
        let nothing_new = topics.is_none()
            && pattern == row.pattern.as_ref()
            && same_assignor
            && self.classic == row.classic
            && self.client_id == row.client_id
            && self.client_host == row.client_host
            && self.rack.as_ref().is_none_or(|rack| Some(rack) == row.rack.as_ref())
            && self.rebalance_timeout.is_none_or(|timeout| timeout == row.rebalance_timeout)
            && self.instance_id.as_ref().is_none_or(|instance| Some(instance) == row.instance_id.as_ref());
        (!nothing_new).then(|| MemberRow {
            instance_id: self.instance_id.clone().or_else(|| row.instance_id.clone()),
            rack: self.rack.clone().or_else(|| row.rack.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: topics.unwrap_or_else(|| row.topics.clone()),
            pattern: pattern.cloned(),
            assignor: row.assignor,
            rebalance_timeout: self.rebalance_timeout.unwrap_or(row.rebalance_timeout),
            classic: self.classic.clone(),
        })
    }
}

impl Accepted {
    /// The answer to a member that leaves.
    fn left(member_id: MemberId, member_epoch: MemberEpoch) -> Self {
        Self { member_id, member_epoch, heartbeat_interval: Duration::ZERO, assignment: None }
    }
}
