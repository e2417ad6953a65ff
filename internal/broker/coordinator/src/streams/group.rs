//! A streams group: its epochs, its deadlines, and when it computes a target assignment.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    Client, Member, MemberRow, Topology,
    assignor::assign,
    member::{Holders, TASK_BYTES},
    plan::Plan,
    topology::entry_bytes,
};
use crate::{
    GroupEpoch, InstanceId, MemberId,
    classic::{self, Leaving},
    consumer::Topics,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsSettings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// How long a group that was empty waits for more members before it assigns tasks.
    pub initial_delay: Duration,
    /// The minimum time between two target assignments.
    pub assignment_interval: Duration,
    pub standbys: usize,
    pub max_size: usize,
    /// No new group epoch is lower.
    pub epoch_min: i32,
}

/// The stored state of a group, besides its epoch and its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRow {
    pub topology: Arc<Topology>,
    pub assignment_epoch: i32,
    /// The number of tasks of each subtopology in the group's epoch. `None` while the topics are not ready.
    pub(super) tasks: Option<Vec<u32>>,
    /// The number of standbys in the group's epoch.
    pub(super) standbys: usize,
    /// The member that has asked all others to stop. The request lasts until all members have left, even if only for now.
    pub(super) shutdown_by: Option<Arc<str>>,
}

/// The rows that the caller must store before it answers.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changed {
    pub group: bool,
    /// These include removed members.
    pub members: BTreeSet<MemberId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    Empty,
    /// A topic is missing or wrongly partitioned, or memory is short, so the members get no tasks.
    NotReady,
    Assigning,
    Reconciling,
    Stable,
    Dead,
}

impl GroupState {
    /// Its name in responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

#[derive(Debug)]
pub struct StreamsGroup {
    pub settings: StreamsSettings,
    pub(super) epoch: GroupEpoch,
    pub(super) row: GroupRow,
    pub(super) members: BTreeMap<MemberId, Member>,
    /// `None` if it must be computed again.
    pub(super) plan: Option<Plan>,
    /// The earliest time of the next target assignment.
    pub(super) assign_from: Duration,
    pub(super) changed: Changed,
    pub(super) is_dead: bool,
    /// Whether the plan has further tasks, for which the caller had no memory.
    pub(super) lacks_memory: bool,
    // `insert` and `take` derive the remaining fields from the members.
    pub(super) holders: Holders,
    pub(super) instances: BTreeMap<InstanceId, MemberId>,
    /// The members that have not reached their targets.
    pub(super) unsettled: BTreeSet<MemberId>,
    pub(super) endpoints_hash: u32,
    deadlines: BTreeSet<(Duration, MemberId)>,
}

impl StreamsGroup {
    pub fn new(settings: StreamsSettings) -> Self {
        Self {
            settings,
            epoch: GroupEpoch(0),
            row: GroupRow::default(),
            members: BTreeMap::new(),
            plan: None,
            assign_from: Duration::ZERO,
            changed: Changed::default(),
            is_dead: false,
            lacks_memory: false,
            holders: Holders::default(),
            instances: BTreeMap::new(),
            unsettled: BTreeSet::new(),
            endpoints_hash: 0,
            deadlines: BTreeSet::new(),
        }
    }

    /// Restores a group, and starts all sessions again.
    pub fn restore(
        epoch: GroupEpoch,
        row: GroupRow,
        members: Vec<(MemberId, Client, MemberRow)>,
        settings: StreamsSettings,
        now: Duration,
    ) -> Self {
        let mut group = Self { epoch, row, ..Self::new(settings) };
        for (id, client, row) in members {
            group.insert(
                id,
                Member { client, row, session_ends: now + settings.session_timeout, ..Member::default() },
            );
        }
        group
    }

    pub fn epoch(&self) -> GroupEpoch {
        self.epoch
    }

    pub fn row(&self) -> &GroupRow {
        &self.row
    }

    pub fn members(&self) -> &BTreeMap<MemberId, Member> {
        &self.members
    }

    /// Returns the rows that have changed since the last call.
    pub fn take_changed(&mut self) -> Changed {
        mem::take(&mut self.changed)
    }

    pub fn state(&self) -> GroupState {
        match self.row.tasks {
            _ if self.is_dead => GroupState::Dead,
            _ if self.members.is_empty() => GroupState::Empty,
            None => GroupState::NotReady,
            _ if self.assignment_due().is_some() => GroupState::Assigning,
            _ if self.unsettled.is_empty() => GroupState::Stable,
            _ => GroupState::Reconciling,
        }
    }

    pub fn held_bytes(&self) -> usize {
        let members = self.members.iter().map(|(id, it)| entry_bytes(id.as_str()) + it.held_bytes());
        // Tasks count before they are assigned, because an assignment cannot be refused.
        let planned =
            self.row.tasks.as_deref().filter(|_| !self.members.is_empty()).map_or(0, Self::assigned_bytes);
        size_of::<Self>() + self.row.topology.held_bytes() + members.sum::<usize>().max(planned)
    }

    /// About the memory that these numbers of tasks take in members.
    pub(super) fn assigned_bytes(counts: &[u32]) -> usize {
        counts.iter().map(|count| *count as usize * 4 * TASK_BYTES).sum()
    }

    pub fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(at, _)| *at).into_iter().chain(self.assignment_due()).min()
    }

    /// Removes the members that have timed out, and computes a target assignment if one is due.
    pub fn tick(&mut self, topics: &dyn Topics, now: Duration) {
        while let Some((_, id)) = self.deadlines.first().filter(|(at, _)| *at <= now).cloned() {
            self.remove(&id);
            self.raise_epoch();
        }
        self.update_targets(topics, now);
    }

    /// Asks `reserve` for the bytes of the tasks that new topics or partitions add. If it refuses, the group gets no further
    /// tasks. Call this before each heartbeat and tick.
    pub fn reserve_tasks(&mut self, topics: &dyn Topics, reserve: impl FnOnce(usize) -> bool) {
        self.lacks_memory = !self.members.is_empty() && {
            let plan = self.plan.get_or_insert_with(|| Plan::of(&self.row.topology, topics));
            let counted = self.row.tasks.as_deref().map_or(0, Self::assigned_bytes);
            let more = Self::assigned_bytes(&plan.tasks).saturating_sub(counted);
            plan.obstacle.is_none() && more > 0 && !reserve(more)
        };
    }

    /// See [`reserve_tasks`](Self::reserve_tasks) for `reserve`.
    pub fn topics_changed(
        &mut self,
        topics: &dyn Topics,
        now: Duration,
        reserve: impl FnOnce(usize) -> bool,
    ) {
        self.plan = None;
        self.reserve_tasks(topics, reserve);
        self.update_targets(topics, now);
    }

    /// Removes a member for an operator. The next tick or heartbeat assigns its tasks.
    ///
    /// # Errors
    /// If the group has no such member, or the instance belongs to another one.
    pub fn remove_member(&mut self, leaving: &Leaving<'_>) -> Result<(), classic::Refusal> {
        let id = match leaving.instance_id {
            Some(instance) => self.instances.get(&InstanceId::from(instance)).cloned(),
            None => Some(MemberId::from(leaving.member_id)).filter(|id| self.members.contains_key(id)),
        };
        let id = id.ok_or(classic::Refusal::UnknownMember)?;
        if !leaving.member_id.is_empty() && leaving.member_id != id.as_str() {
            return Err(classic::Refusal::FencedInstance);
        }
        self.remove(&id);
        self.raise_epoch();
        Ok(())
    }

    /// Makes all members give up their tasks, and assigns them again.
    pub fn force_rebalance(&mut self) {
        if !self.members.is_empty() {
            self.raise_epoch();
            self.change_members(|row| row.held.values_mut().for_each(|it| it.revoking = true));
        }
    }

    /// Marks the group as dead. Returns `false` if it has members.
    pub fn delete(&mut self) -> bool {
        self.is_dead = self.members.is_empty();
        self.is_dead
    }

    pub(super) fn raise_epoch(&mut self) {
        self.epoch = GroupEpoch(self.epoch.0.saturating_add(1).max(self.settings.epoch_min));
        self.changed.group = true;
    }

    pub(super) fn assignment_due(&self) -> Option<Duration> {
        (self.row.assignment_epoch != self.epoch.0 && !self.members.is_empty()).then_some(self.assign_from)
    }

    /// Follows changes of members, topics and settings.
    pub(super) fn update_targets(&mut self, topics: &dyn Topics, now: Duration) {
        if self.members.is_empty() {
            return;
        }
        let plan = self.plan.get_or_insert_with(|| Plan::of(&self.row.topology, topics));
        let tasks = if self.lacks_memory {
            let remaining =
                |counts: &Vec<u32>| counts.iter().zip(&plan.tasks).map(|(old, new)| *old.min(new)).collect();
            self.row.tasks.as_ref().map(remaining)
        } else {
            plan.obstacle.is_none().then(|| plan.tasks.clone())
        };
        if (&tasks, self.settings.standbys) != (&self.row.tasks, self.row.standbys) {
            (self.row.tasks, self.row.standbys) = (tasks, self.settings.standbys);
            self.raise_epoch();
        }
        if self.assignment_due().is_some_and(|at| at <= now) {
            let members = Vec::from_iter(self.members.values());
            let counts = self.row.tasks.as_deref().unwrap_or_default();
            let mut targets = assign(&members, &self.row.topology, counts, self.row.standbys).into_iter();
            self.row.assignment_epoch = self.epoch.0;
            self.changed.group = true;
            self.assign_from = now + self.settings.assignment_interval;
            self.change_members(|row| row.target = targets.next().unwrap_or_default());
        }
    }

    /// Visits the members in the order of their ids.
    fn change_members(&mut self, mut change: impl FnMut(&mut MemberRow)) {
        for id in Vec::from_iter(self.members.keys().cloned()) {
            self.change_member(&id, |member, _| change(&mut member.row));
        }
    }

    /// `change` also gets the tasks of the other members.
    pub(super) fn change_member(&mut self, id: &MemberId, change: impl FnOnce(&mut Member, &Holders)) {
        let Some(mut member) = self.take(id) else { return };
        let before = (member.client.clone(), member.row.clone());
        change(&mut member, &self.holders);
        if before.0 != member.client || before.1 != member.row {
            self.changed.members.insert(id.clone());
        }
        self.insert(id.clone(), member);
    }

    pub(super) fn remove(&mut self, id: &MemberId) -> Option<Member> {
        self.changed.members.insert(id.clone());
        self.take(id)
    }

    pub(super) fn insert(&mut self, id: MemberId, member: Member) {
        let row = &member.row;
        self.holders.add(row);
        self.instances.extend(member.client.instance_id.clone().map(|instance| (instance, id.clone())));
        if row.epoch != self.row.assignment_epoch || row.is_revoking() || row.assigned() != row.target {
            self.unsettled.insert(id.clone());
        }
        self.endpoints_hash = self.endpoints_hash.wrapping_add(row.endpoint_hash());
        self.deadlines.insert((member.deadline(), id.clone()));
        self.members.insert(id, member);
    }

    fn take(&mut self, id: &MemberId) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.holders.remove(&member.row);
        if let Some(instance) = &member.client.instance_id {
            self.instances.remove(instance);
        }
        self.unsettled.remove(id);
        self.endpoints_hash = self.endpoints_hash.wrapping_sub(member.row.endpoint_hash());
        self.deadlines.remove(&(member.deadline(), id.clone()));
        Some(member)
    }
}
