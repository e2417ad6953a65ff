//! Heartbeats: members join, stay and leave.

use std::{mem, sync::Arc, time::Duration};

use super::{
    Accepted, GroupRow, Heartbeat, Member, Refusal, Status, StreamsGroup, Task, Tasks, Topology, plan::Plan,
    topology::entry_bytes,
};
use crate::{
    MemberEpoch, MemberId,
    consumer::{self, Invalid, Topics},
};

/// The longest heartbeat interval of a member that is waiting for tasks.
const WAITING_INTERVAL: Duration = Duration::from_millis(500);

impl StreamsGroup {
    /// Approximately how many bytes a heartbeat would add to the group.
    pub fn growth_by(&self, heartbeat: &Heartbeat, topics: &dyn Topics) -> usize {
        if heartbeat.member_epoch < MemberEpoch::JOINS {
            return 0;
        }
        let known = self.members.get(&heartbeat.member_id);
        let mut member = known.cloned().unwrap_or_default();
        update(&mut member, heartbeat, heartbeat.topology.as_ref().unwrap_or(&self.row.topology));
        if let Some(known) = known {
            return member.held_bytes().saturating_sub(known.held_bytes());
        }
        let topology = heartbeat
            .topology
            .as_ref()
            .filter(|_| self.members.is_empty())
            .map_or(0, |it| it.held_bytes() + Self::assigned_bytes(&Plan::of(it, topics).tasks));
        topology + entry_bytes(heartbeat.member_id.as_str()) + member.held_bytes()
    }

    /// # Errors
    /// If the heartbeat is invalid, or its sender may not join or is no current member.
    pub fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        topics: &dyn Topics,
        now: Duration,
    ) -> Result<Accepted, Refusal> {
        heartbeat.check()?;
        let id = &heartbeat.member_id;
        let owned = self.owned(heartbeat);
        self.check_sender(heartbeat, owned.as_ref())?;
        if let Some(topology) = &heartbeat.topology {
            self.join(heartbeat, topology, now)?;
        }
        if heartbeat.shuts_down && self.row.shutdown_by.is_none() {
            self.row.shutdown_by = Some(id.as_str().into());
            self.changed.group = true;
        }
        let session_ends = now + self.settings.session_timeout;
        if heartbeat.member_epoch < MemberEpoch::JOINS {
            self.leave(heartbeat, session_ends);
            self.update_targets(topics, now);
            return Ok(Accepted { member_epoch: heartbeat.member_epoch, ..Accepted::default() });
        }
        self.update_targets(topics, now);
        let epoch = self.row.assignment_epoch;
        let mut answer = Accepted { topology: self.row.topology.clone(), ..Accepted::default() };
        self.change_member(id, |member, others| {
            let before = member.row.assigned();
            update(member, heartbeat, &answer.topology);
            member.reconcile(epoch, owned.as_ref(), others, now);
            let assigned = member.row.assigned();
            answer.member_epoch = MemberEpoch(member.row.epoch);
            // After a lost answer, a member sends its previous epoch or its previous tasks.
            let is_known = member.was_answered
                && answer.member_epoch == heartbeat.member_epoch
                && !member.row.is_revoking()
                && assigned == before
                && owned.is_none_or(|owned| owned == assigned);
            answer.assignment = (!is_known).then_some(assigned);
            member.session_ends = session_ends;
            member.was_answered = true;
        });
        Ok(self.complete(answer, heartbeat))
    }

    /// Adds the state of the whole group to an answer.
    fn complete(&self, mut answer: Accepted, heartbeat: &Heartbeat) -> Accepted {
        let obstacle = self.plan.as_ref().and_then(|it| it.obstacle.clone());
        let obstacle = obstacle.or_else(|| self.delay(&heartbeat.member_id));
        let is_waiting = matches!(obstacle, None | Some(Status::MissingInternal(_) | Status::Delayed))
            && (heartbeat.joins()
                || self.assignment_due().is_some()
                || self.unsettled.contains(&heartbeat.member_id));
        let interval = self.settings.heartbeat_interval;
        answer.heartbeat_interval = if is_waiting { interval.min(WAITING_INTERVAL) } else { interval };
        answer.statuses =
            obstacle.into_iter().chain(self.row.shutdown_by.clone().map(Status::Shutdown)).collect();
        answer.endpoints_version = self.endpoints_version();
        answer.endpoints =
            (answer.endpoints_version != heartbeat.endpoints_version).then(|| self.endpoints());
        answer
    }

    /// Why a member has no tasks, although the topics are ready. A member with tasks gets no reason, because it would pause them.
    fn delay(&self, id: &MemberId) -> Option<Status> {
        if self.lacks_memory && self.row.tasks.is_none() {
            return Some(Status::NoMemory);
        }
        self.assignment_due()?;
        self.members.get(id)?.row.held.is_empty().then_some(Status::Delayed)
    }

    /// The reported tasks. Tasks that the topology lacks are left out, and one stands for all that the member was never given.
    pub(super) fn owned(&self, heartbeat: &Heartbeat) -> Option<Tasks> {
        let mut tasks = Tasks::new();
        let mut has_foreign = false;
        let row = self.members.get(&heartbeat.member_id).map(|it| &it.row);
        for (id, role, partitions) in heartbeat.owned.as_ref()? {
            let Some(first) = self.row.topology.task(&(id.clone(), 0)) else { continue };
            let partitions = partitions.iter().filter_map(|it| u32::try_from(*it).ok());
            for task in partitions.map(|partition| Task { partition, ..first }) {
                let is_own =
                    row.is_some_and(|it| it.held.contains_key(&task) || it.target.contains_key(&task));
                if is_own || !mem::replace(&mut has_foreign, true) {
                    tasks.insert(task, *role);
                }
            }
        }
        Some(tasks)
    }

    fn check_sender(&self, heartbeat: &Heartbeat, owned: Option<&Tasks>) -> Result<(), consumer::Refusal> {
        use consumer::Refusal;
        let id = &heartbeat.member_id;
        let received = heartbeat.member_epoch;
        let instance = &heartbeat.client.instance_id;
        if self.is_dead {
            return Err(Refusal::Dead);
        }
        let other_owner = instance
            .as_ref()
            .and_then(|it| self.instances.get_key_value(it))
            .filter(|(_, owner)| *owner != id);
        if let Some((instance_id, owner)) = other_owner {
            let instance_id = instance_id.clone();
            let owner = owner.clone();
            if !heartbeat.joins() {
                return Err(Refusal::FencedInstance { instance_id, owner });
            }
            if self.members.get(&owner).is_some_and(|it| !it.row.is_away()) {
                return Err(Refusal::UnreleasedInstance { instance_id, owner });
            }
        }
        let max_size = self.settings.max_size;
        let Member { client, row, .. } = match self.members.get(id) {
            Some(member) => member,
            None if !heartbeat.joins() => return Err(Refusal::UnknownMember { member_id: id.clone() }),
            None if other_owner.is_none() && self.members.len() >= max_size => {
                return Err(Refusal::GroupFull { max_size });
            }
            None => return Ok(()),
        };
        if instance.is_some() && *instance != client.instance_id {
            return Err(Refusal::Invalid(Invalid::OtherInstanceId));
        }
        let missed_answer = received.0 == row.previous_epoch
            && !row.is_away()
            && owned.is_some_and(|owned| owned.keys().all(|task| row.held.contains_key(task)));
        if received <= MemberEpoch::JOINS || received.0 == row.epoch || missed_answer {
            Ok(())
        } else {
            Err(Refusal::FencedEpoch { received, current: MemberEpoch(row.epoch) })
        }
    }

    /// A member that returns holds nothing, but keeps its target.
    fn join(
        &mut self,
        heartbeat: &Heartbeat,
        topology: &Arc<Topology>,
        now: Duration,
    ) -> Result<(), Refusal> {
        if self.members.is_empty() {
            // Members wait for their first tasks in an epoch of its own.
            self.raise_epoch();
            self.row = GroupRow {
                topology: topology.clone(),
                assignment_epoch: self.epoch.0,
                ..GroupRow::default()
            };
            self.plan = None;
            self.assign_from = now + self.settings.initial_delay;
        } else if *topology != self.row.topology {
            return Err(Refusal::OtherTopology);
        } else if self.row.shutdown_by.is_some() && self.members.values().all(|it| it.row.is_away()) {
            // Static members that restart within their sessions would otherwise stop again and again.
            self.row.shutdown_by = None;
            self.changed.group = true;
        }
        let of_instance =
            heartbeat.client.instance_id.as_ref().and_then(|it| self.instances.get(it)).cloned();
        let earlier = self.remove(of_instance.as_ref().unwrap_or(&heartbeat.member_id));
        let mut member = Member::default();
        update(&mut member, heartbeat, topology);
        if earlier.as_ref().is_none_or(|it| it.row.process != member.row.process) {
            self.raise_epoch();
        }
        member.row.target = earlier.map(|it| it.row.target).unwrap_or_default();
        self.insert(heartbeat.member_id.clone(), member);
        Ok(())
    }

    fn leave(&mut self, heartbeat: &Heartbeat, session_ends: Duration) {
        if heartbeat.member_epoch == MemberEpoch::LEAVES_FOR_NOW {
            self.change_member(&heartbeat.member_id, |member, _| {
                member.row.held.clear();
                member.row.epoch = heartbeat.member_epoch.0;
                member.session_ends = session_ends;
                member.revoke_by = None;
            });
        } else {
            self.remove(&heartbeat.member_id);
            self.raise_epoch();
        }
    }
}

/// Copies the values that a member sends about itself. Its process and instance count only when it joins.
fn update(member: &mut Member, heartbeat: &Heartbeat, topology: &Topology) {
    let row = &mut member.row;
    if heartbeat.joins() {
        member.client = heartbeat.client.clone();
        row.process = heartbeat.process.clone().unwrap_or_default();
    }
    row.rack = heartbeat.rack.clone().or(row.rack.take());
    row.endpoint = heartbeat.endpoint.clone().or(row.endpoint.take());
    row.rebalance_timeout_ms = heartbeat.rebalance_timeout_ms.unwrap_or(row.rebalance_timeout_ms);
    if let Some(tags) = &heartbeat.tags {
        row.tags.clone_from(tags);
    }
    for (known, sent) in
        [(&mut member.offsets, &heartbeat.offsets), (&mut member.end_offsets, &heartbeat.end_offsets)]
    {
        if let Some(sent) = sent {
            *known = sent.iter().filter_map(|(task, offset)| Some((topology.task(task)?, *offset))).collect();
        }
    }
}
