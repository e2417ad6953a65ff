//! A consumer group: its data, epochs and target assignment, and the removal of members.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use thiserror::Error;

use super::{
    deadlines::Deadlines,
    request::{Answer, Heartbeat},
    settings::ConsumerSettings,
    stored::{Change, CurrentRow, GroupRow, MemberRow, MemberState, Stored, StoredMember},
    topics::{Subscriptions, Topics, sorted},
};
use crate::{
    Effects, GroupEpoch, InstanceId, MemberEpoch, MemberId,
    assignor::{AssignedGroup, AssignedTopic, Assignment, Assignor, TopicPartition},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// A new target assignment is needed and not computed yet.
    Assigning,
    /// Some members have not reached their target assignments yet.
    Reconciling,
    /// All members have reached their target assignments.
    Stable,
    /// The group was deleted.
    Dead,
}

impl GroupState {
    /// Its name in responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A consumer group. `now` always comes from the same monotonic clock.
#[derive(Debug)]
pub struct ConsumerGroup {
    pub(super) settings: ConsumerSettings,
    pub(super) row: GroupRow,
    pub(super) assignment_epoch: GroupEpoch,
    /// When the target assignment was last computed. `None` after a restart, and after the group was empty.
    assigned_at: Option<Duration>,
    pub(super) members: HashMap<MemberId, Member>,
    pub(super) instances: HashMap<InstanceId, MemberId>,
    pub(super) subscriptions: Subscriptions,
    /// How many members request each assignor.
    assignor_requests: HashMap<Assignor, usize>,
    /// How many members use the classic protocol.
    pub(super) classic_members: usize,
    /// The partitions that members own, including those they have not confirmed as revoked.
    pub(super) held: HashSet<TopicPartition>,
    /// How many members have reached their target assignments.
    reconciled: usize,
    /// Whether the next target assignment waits until all members have reached the current one. A restart ends the wait.
    awaits_revocations: bool,
    pub(super) deadlines: Deadlines,
    pub(super) dead: bool,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) row: MemberRow,
    pub(super) target: Assignment,
    pub(super) current: CurrentRow,
    pub(super) session_ends: Duration,
    /// The deadline for revoking partitions, if the member has to revoke any.
    revoke_by: Option<Duration>,
    /// The deadline for the next join or sync of a member that uses the classic protocol.
    pub(super) answer_by: Option<Duration>,
}

/// The error for deleting a group that has members (NON_EMPTY_GROUP).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the group has members")]
pub struct NotEmpty;

impl ConsumerGroup {
    /// A group without members.
    pub fn new(settings: ConsumerSettings) -> Self {
        Self {
            settings,
            row: GroupRow::default(),
            assignment_epoch: GroupEpoch(0),
            assigned_at: None,
            members: HashMap::new(),
            instances: HashMap::new(),
            subscriptions: Subscriptions::default(),
            assignor_requests: HashMap::new(),
            classic_members: 0,
            held: HashSet::new(),
            reconciled: 0,
            awaits_revocations: false,
            deadlines: Deadlines::default(),
            dead: false,
        }
    }

    /// Replaces the settings. A new session timeout acts from each member's next heartbeat on.
    pub fn set_settings(&mut self, settings: ConsumerSettings) {
        self.settings = settings;
    }

    /// Restores a stored group. All session timeouts and revocation deadlines start again, and the members
    /// continue with their next heartbeats. The topics may have changed in the meantime: call
    /// [`topics_changed`](Self::topics_changed).
    pub fn restore(stored: Stored, settings: ConsumerSettings, now: Duration) -> Self {
        let mut group = Self::new(settings);
        group.row = stored.group;
        group.assignment_epoch = stored.assigned;
        let Stored { members, mut targets, mut currents, mut patterns, .. } = stored;
        for (id, row) in members {
            let target = targets.remove(&id).unwrap_or_default();
            let current = currents.remove(&id).unwrap_or_default();
            group.count_in(&id, &row);
            if let Some(pattern) = &row.pattern {
                group.subscriptions.add_pattern(pattern, patterns.remove(pattern).unwrap_or_default());
            }
            let member = Member { row, target, ..Member::new(now) };
            // `settle` subtracts the member's previous state, which is that of epoch 0. So count that state
            // first.
            group.reconciled += usize::from(member.current.is_at(group.assignment_epoch));
            group.members.insert(id.clone(), member);
            group.begin_session(&id, now);
            group.settle(&id, current, now);
        }
        group
    }

    /// The names of all subscribed topics in order, including topics that do not exist.
    pub fn subscribed_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subscriptions.names()
    }

    /// The regular expressions that members subscribe to, in order.
    pub fn patterns(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subscriptions.patterns()
    }

    /// The regular expression that a member subscribes to.
    pub fn pattern_of(&self, member: &MemberId) -> Option<&Arc<str>> {
        self.members.get(member)?.row.pattern.as_ref()
    }

    /// Whether any member subscribes to a topic. The topic's offsets cannot be deleted in that case.
    pub fn subscribes_to(&self, topic: &str) -> bool {
        self.subscriptions.has(topic)
    }

    /// Whether a heartbeat comes from a member or from a restarted static member.
    pub fn has_member(&self, heartbeat: &Heartbeat) -> bool {
        let is_static = |instance| self.instances.contains_key(instance);
        self.members.contains_key(&heartbeat.member_id)
            || heartbeat.instance_id.as_ref().is_some_and(is_static)
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn member_ids(&self) -> impl Iterator<Item = &MemberId> {
        self.members.keys()
    }

    /// Handles topics that were created or deleted or got more partitions. Does nothing if the group
    /// subscribes to none of them. For a group with [`patterns`](Self::patterns), call
    /// [`patterns_resolved`](Self::patterns_resolved) instead.
    pub fn topics_changed(&mut self, topics: &dyn Topics, now: Duration) -> Effects<Change, Answer> {
        self.patterns_resolved([], topics, now)
    }

    /// Handles newly resolved regular expressions, and changed topics as well. Expressions that no member
    /// subscribes to are ignored.
    pub fn patterns_resolved(
        &mut self,
        resolved: impl IntoIterator<Item = (Arc<str>, Vec<Arc<str>>)>,
        topics: &dyn Topics,
        now: Duration,
    ) -> Effects<Change, Answer> {
        let mut effects = Effects::default();
        let mut changed = false;
        for (pattern, names) in resolved {
            changed |= self.resolve(&pattern, names, &mut effects.changes);
        }
        let members = !self.members.is_empty();
        if changed || members && self.subscriptions.hash(topics) != self.row.topics_hash {
            self.bump(topics, &mut effects.changes);
        }
        self.assign_if_due(topics, now, &mut effects.changes);
        effects
    }

    /// Makes all members revoke their partitions, and then assigns them again. A new epoch alone would move no partition,
    /// because the assignors keep what they can.
    pub fn force_rebalance(&mut self, topics: &dyn Topics) -> Effects<Change, Answer> {
        let mut effects = Effects::default();
        if !self.members.is_empty() {
            let nothing = self.members.keys().map(|id| (id.clone(), Assignment::default())).collect();
            self.bump(topics, &mut effects.changes);
            self.set_targets(nothing, &mut effects.changes);
            self.bump(topics, &mut effects.changes);
            self.awaits_revocations = true;
        }
        effects
    }

    /// The earliest time at which [`tick`](Self::tick) has something to do.
    pub fn next_deadline(&self) -> Option<Duration> {
        [self.deadlines.first(), self.assignment_due()].into_iter().flatten().min()
    }

    /// Removes members whose deadline has passed, and computes a new target assignment if one is due.
    pub fn tick(&mut self, topics: &dyn Topics, now: Duration) -> Effects<Change, Answer> {
        let mut effects = Effects::default();
        let mut gone = false;
        while let Some(id) = self.deadlines.pop(now) {
            let Some(ends) = self.members.get(&id).map(Member::ends) else { continue };
            if ends <= now {
                self.remove(&id, &mut effects.changes);
                gone = true;
            } else {
                self.deadlines.watch(&id, ends);
            }
        }
        if gone {
            self.bump(topics, &mut effects.changes);
        }
        self.assign_if_due(topics, now, &mut effects.changes);
        effects
    }

    /// Deletes the group. It refuses all later requests.
    ///
    /// # Errors
    /// If the group has members.
    pub fn delete(&mut self) -> Result<Effects<Change, Answer>, NotEmpty> {
        if !self.members.is_empty() {
            return Err(NotEmpty);
        }
        let mut effects = Effects::default();
        if !self.dead {
            self.dead = true;
            effects.change(Change::GroupRemoved);
        }
        Ok(effects)
    }

    pub fn state(&self) -> GroupState {
        if self.dead {
            GroupState::Dead
        } else if self.members.is_empty() {
            GroupState::Empty
        } else if self.row.epoch > self.assignment_epoch {
            GroupState::Assigning
        } else if self.reconciled < self.members.len() {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    pub fn epoch(&self) -> GroupEpoch {
        self.row.epoch
    }

    pub fn assignment_epoch(&self) -> GroupEpoch {
        self.assignment_epoch
    }

    /// The assignor that most members request. If several are equally requested or no member requests one,
    /// the first in the settings.
    pub fn assignor(&self) -> Assignor {
        let assignor_requests =
            |assignor: &&Assignor| self.assignor_requests.get(*assignor).copied().unwrap_or(0);
        // `max_by_key` returns the last of equal elements. Reversed, that is the first in the settings.
        let most = self.settings.assignors.iter().rev().max_by_key(assignor_requests);
        most.copied().unwrap_or(self.settings.default_assignor())
    }

    /// Raises the group epoch.
    pub(super) fn bump(&mut self, topics: &dyn Topics, changes: &mut Vec<Change>) {
        let epoch = GroupEpoch(self.row.epoch.0.saturating_add(1).max(self.settings.epoch_min));
        self.row = GroupRow { epoch, topics_hash: self.subscriptions.hash(topics) };
        changes.push(Change::Group);
    }

    /// When the next target assignment is due, if one is needed.
    fn assignment_due(&self) -> Option<Duration> {
        let waits = self.awaits_revocations && self.reconciled < self.members.len();
        let needed = self.row.epoch > self.assignment_epoch && !self.members.is_empty() && !waits;
        let after = |at: Duration| at.saturating_add(self.settings.assignment_interval);
        needed.then(|| self.assigned_at.map_or(Duration::ZERO, after))
    }

    /// Computes a new target assignment if one is due.
    pub(super) fn assign_if_due(&mut self, topics: &dyn Topics, now: Duration, changes: &mut Vec<Change>) {
        if self.assignment_due().is_some_and(|due| due <= now) {
            self.assign(topics, changes);
            self.assigned_at = Some(now);
        }
    }

    fn assign(&mut self, topics: &dyn Topics, changes: &mut Vec<Change>) {
        // Sorted by id, so that the same group always gets the same target assignment.
        let mut ids: Vec<_> = self.members.keys().cloned().collect();
        ids.sort();
        let targets = self.assignor().assign(&self.to_assign(&ids, topics));
        self.awaits_revocations = false;
        self.set_targets(ids.into_iter().zip(targets).collect(), changes);
    }

    /// Makes these the target assignments of the group's epoch.
    fn set_targets(&mut self, targets: Vec<(MemberId, Assignment)>, changes: &mut Vec<Change>) {
        for (id, target) in targets {
            let Some(member) = self.members.get_mut(&id) else { continue };
            if member.target != target {
                member.target = target;
                changes.push(Change::Target(id));
            }
        }
        self.assignment_epoch = self.row.epoch;
        // No member can already be in the new epoch.
        self.reconciled = 0;
        changes.push(Change::AssignmentEpoch);
    }

    /// The input for an assignor, with the members in the order of `ids`.
    fn to_assign<'a>(&'a self, ids: &'a [MemberId], topics: &dyn Topics) -> AssignedGroup<'a> {
        let infos: HashMap<_, _> =
            self.subscriptions.names().filter_map(|name| Some((name, topics.topic(name)?))).collect();
        let assigned = infos.values().map(|info| AssignedTopic { id: info.id, partitions: info.partitions });
        let mut group = AssignedGroup::new(assigned);
        let mut last: Option<&MemberRow> = None;
        for id in ids {
            let Some(Member { row, target, .. }) = self.members.get(id) else { continue };
            // Most groups have one subscription and share one copy of its names, so this usually compares
            // pointers.
            if last.is_some_and(|last| last.topics == row.topics && last.pattern == row.pattern) {
                group.add_alike(id, row.instance_id.as_ref(), target);
            } else {
                let names = self.subscriptions.names_of(row);
                let topics = names.filter_map(|name| infos.get(name)).map(|info| info.id);
                group.add(id, row.instance_id.as_ref(), topics, target);
            }
            last = Some(row);
        }
        group
    }

    /// Removes a member and updates all counters.
    pub(super) fn remove(&mut self, id: &MemberId, changes: &mut Vec<Change>) {
        let Some(member) = self.members.remove(id) else { return };
        self.deadlines.forget(id);
        self.reconciled -= usize::from(member.current.is_at(self.assignment_epoch));
        for partition in member.current.held() {
            self.held.remove(&partition);
        }
        self.count_out(&member.row);
        if let Some(instance) = &member.row.instance_id {
            self.instances.remove(instance);
        }
        changes.push(Change::MemberRemoved(id.clone()));
        self.leave_pattern(member.row.pattern.as_ref(), changes);
        if self.members.is_empty() {
            self.assigned_at = None;
        }
    }

    /// Gives a restarted static member a new id and resets its epochs. The caller must then begin its
    /// session.
    pub(super) fn replace(&mut self, old: &MemberId, id: &MemberId, changes: &mut Vec<Change>) {
        let Some(mut member) = self.members.remove(old) else { return };
        self.deadlines.forget(old);
        self.reconciled -= usize::from(member.current.is_at(self.assignment_epoch));
        member.current.epoch = MemberEpoch::JOINS;
        member.current.previous_epoch = MemberEpoch::JOINS;
        member.answer_by = None;
        if let Some(instance) = &member.row.instance_id {
            self.instances.insert(instance.clone(), id.clone());
        }
        if old != id {
            changes.push(Change::MemberRemoved(old.clone()));
            changes.push(Change::Member(id.clone()));
            changes.push(Change::Target(id.clone()));
        }
        self.members.insert(id.clone(), member);
    }

    /// Adds a member's topics, instance id and assignor to the group's counters. Its regular expression is
    /// counted separately.
    pub(super) fn count_in(&mut self, id: &MemberId, row: &MemberRow) {
        self.subscriptions.add_names(&row.topics);
        self.classic_members += usize::from(row.classic.is_some());
        if let Some(assignor) = row.assignor {
            *self.assignor_requests.entry(assignor).or_default() += 1;
        }
        if let Some(instance) = &row.instance_id {
            self.instances.insert(instance.clone(), id.clone());
        }
    }

    /// Removes a member's topics and assignor from the counters. The instance id stays, because a member
    /// never changes it.
    pub(super) fn count_out(&mut self, row: &MemberRow) {
        self.subscriptions.remove_names(&row.topics);
        self.classic_members -= usize::from(row.classic.is_some());
        if let Some(count) = row.assignor.and_then(|assignor| self.assignor_requests.get_mut(&assignor)) {
            *count -= 1;
        }
    }

    /// Removes a member from a regular expression's counter.
    pub(super) fn leave_pattern(&mut self, pattern: Option<&Arc<str>>, changes: &mut Vec<Change>) {
        if let Some(pattern) = pattern
            && self.subscriptions.remove_pattern(pattern)
        {
            changes.push(Change::PatternRemoved(pattern.clone()));
        }
    }

    /// Stores the topics that a regular expression matches. Returns whether they have changed.
    pub(super) fn resolve(
        &mut self,
        pattern: &Arc<str>,
        names: Vec<Arc<str>>,
        changes: &mut Vec<Change>,
    ) -> bool {
        let changed = self.subscriptions.resolve(pattern, &sorted(names));
        if changed {
            changes.push(Change::Pattern(pattern.clone()));
        }
        changed
    }

    /// Begins or renews a member's session.
    pub(super) fn begin_session(&mut self, id: &MemberId, now: Duration) {
        let Some(member) = self.members.get_mut(id) else { return };
        let own = member.row.classic.as_ref().map(|classic| classic.session_timeout);
        member.session_ends = now.saturating_add(own.unwrap_or(self.settings.session_timeout));
        self.deadlines.watch(id, member.ends());
    }

    /// Sets a member's current state and updates all counters and deadlines that depend on it.
    pub(super) fn settle(&mut self, id: &MemberId, next: CurrentRow, now: Duration) {
        let Some(member) = self.members.get_mut(id) else { return };
        self.reconciled -= usize::from(member.current.is_at(self.assignment_epoch));
        for partition in member.current.held() {
            self.held.remove(&partition);
        }
        member.current = next;
        self.held.extend(member.current.held());
        self.reconciled += usize::from(member.current.is_at(self.assignment_epoch));
        let must_revoke = member.current.state == MemberState::UnrevokedPartitions
            && member.current.epoch != MemberEpoch::LEAVES_FOR_NOW;
        member.revoke_by = must_revoke.then(|| now.saturating_add(member.row.rebalance_timeout));
        self.deadlines.watch(id, member.ends());
    }

    /// The current rows of a member, for a store that keeps them together.
    pub fn stored_member(&self, id: &MemberId) -> Option<StoredMember<'_>> {
        self.members.get(id).map(Member::stored)
    }

    /// The current row of the group, and the epoch of its target assignment.
    pub fn stored_group(&self) -> (GroupRow, GroupEpoch) {
        (self.row, self.assignment_epoch)
    }

    /// The regular expressions that members subscribe to, each with the topics it matches.
    pub fn stored_patterns(&self) -> impl Iterator<Item = (&Arc<str>, &[Arc<str>])> {
        self.patterns().map(|text| (text, self.subscriptions.resolved(text).unwrap_or_default()))
    }
}

impl Member {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            row: MemberRow::default(),
            target: Assignment::new(),
            current: CurrentRow::default(),
            session_ends: now,
            revoke_by: None,
            answer_by: None,
        }
    }

    /// The earliest of the member's deadlines. The member is removed if it does not meet it.
    pub(super) fn ends(&self) -> Duration {
        let sooner = [self.revoke_by, self.answer_by].into_iter().flatten().min();
        sooner.map_or(self.session_ends, |by| by.min(self.session_ends))
    }

    fn stored(&self) -> StoredMember<'_> {
        StoredMember { row: &self.row, target: &self.target, current: &self.current }
    }
}
