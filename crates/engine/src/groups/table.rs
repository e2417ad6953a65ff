//! All groups in memory, with their waiting requests.
//!
//! A request for a group that is not in memory waits until the group's rows have been read. A request for a
//! group whose changes are being stored waits until they are durable.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use ottla_coordinator::{Token, classic};
use ottla_storage::{Reservation, StoredGroup, Tenure};

use super::{
    error::GroupError,
    group::{Answer, Group, GroupOverview, Outcome},
    memory::Share,
    operation::Operation,
    operation_context::OperationContext,
    patterns::{Resolved, SubscribedPattern},
};

/// How many recently used groups without members stay in memory.
const MEMBERLESS_MAX: usize = 4096;
/// How many groups handle changed topics before other work continues.
const TOPIC_CHANGES_AT_ONCE: usize = 64;

/// Work on a group. If the group cannot be loaded, it gets the error instead.
pub(super) type Work = Box<dyn FnOnce(Result<&mut Operation<'_>, GroupError>) + Send>;

/// The entry of a group. The group itself may not be loaded yet.
#[derive(Default)]
struct Entry {
    group: Option<Group>,
    tenure: Tenure,
    /// Whether its rows are being read or its changes are being stored.
    is_busy: bool,
    /// Work that waits for this.
    waiting: VecDeque<Work>,
    /// When to call `tick` on the group.
    deadline: Option<Duration>,
    /// Whether it is in the queue of groups without members.
    is_queued: bool,
    /// Whether it was used since it last was at the front of that queue.
    is_used: bool,
    /// Set if topics have changed: the newly resolved regular expressions, if any.
    topic_change: Option<Arc<Resolved>>,
    /// Approximately how many bytes it holds.
    held: usize,
    /// The number of steps since `held` was last computed.
    uncounted: usize,
}

/// The groups.
pub(super) struct Table {
    groups: HashMap<Arc<str>, Entry>,
    /// Groups that had no members when they were added, the oldest first. Some may have members again.
    memberless: VecDeque<Arc<str>>,
    deadlines: BTreeSet<(Duration, Arc<str>)>,
    /// Groups that must handle changed topics.
    topic_change_queue: VecDeque<Arc<str>>,
    memberless_max: usize,
    context: OperationContext,
}

impl Table {
    pub(super) fn new(context: OperationContext) -> Self {
        Self {
            groups: HashMap::new(),
            memberless: VecDeque::new(),
            deadlines: BTreeSet::new(),
            topic_change_queue: VecDeque::new(),
            memberless_max: MEMBERLESS_MAX,
            context,
        }
    }

    /// Limits how many groups without members stay in memory.
    #[cfg(test)]
    pub(super) fn keep_memberless(&mut self, most: usize) {
        self.memberless_max = most;
    }

    /// Adds a stored group at startup.
    ///
    /// # Errors
    /// If the group cannot be read.
    pub(super) fn restore(&mut self, stored: &StoredGroup) -> Result<(), GroupError> {
        let group = Group::restore(stored, &self.context.settings, self.context.now())?;
        let mut entry = Entry { group: Some(group), ..Entry::default() };
        entry.count(&mut self.context.share);
        self.groups.insert(stored.row.id.clone(), entry);
        self.set_deadline(&stored.row.id);
        Ok(())
    }

    /// When there is something to do if no request comes.
    pub(super) fn next(&self) -> Option<Duration> {
        let first = self.deadlines.first().map(|(at, _)| *at);
        if self.topic_change_queue.is_empty() { first } else { Some(Duration::ZERO) }
    }

    /// Runs work on a group as soon as possible.
    pub(super) fn take(&mut self, group: &Arc<str>, work: Work) {
        let entry = match self.groups.get_mut(group) {
            Some(entry) => entry,
            None => match self.context.broker.tenure(group) {
                Some(tenure) => {
                    self.groups.entry(group.clone()).or_insert(Entry { tenure, ..Entry::default() })
                }
                None => return work(Err(GroupError::Moved)),
            },
        };
        entry.waiting.push_back(work);
        entry.is_used = true;
        if !entry.is_busy {
            self.run_waiting(group);
        }
    }

    /// Runs work on a group if this is possible now: the group is in memory, and no other work waits for it.
    /// Otherwise returns the work.
    pub(super) fn at_once<T, W>(&mut self, id: &str, work: W) -> Result<T, W>
    where
        W: FnOnce(&mut Operation<'_>) -> T,
    {
        let Some(entry) = self.groups.get_mut(id).filter(|entry| entry.is_free()) else { return Err(work) };
        let Some(group) = &mut entry.group else { return Err(work) };
        let id = group.id();
        self.context.configure(group);
        let mut operation = Operation::new(group, &mut self.context);
        let done = work(&mut operation);
        let outcome = operation.into_outcome();
        entry.is_used = true;
        entry.apply_outcome(&id, outcome, &mut self.context);
        self.set_deadline(&id);
        self.evict_memberless(&id);
        Ok(done)
    }

    /// Handles the result of reading a group.
    pub(super) fn loaded(&mut self, id: &Arc<str>, stored: Result<Option<StoredGroup>, GroupError>) {
        match stored.and_then(|stored| self.found(id, stored)) {
            Ok(group) => {
                let Some(entry) = self.groups.get_mut(id) else { return };
                entry.group = Some(group);
                entry.count(&mut self.context.share);
                entry.is_busy = false;
                self.run_waiting(id);
            }
            Err(error) => {
                self.context.broker.notices().failed("reading a group", &error);
                self.remove(id, &error);
            }
        }
    }

    /// Handles the result of storing a group's changes.
    pub(super) fn written(&mut self, id: &Arc<str>, is_durable: bool) {
        let Some(entry) = self.groups.get_mut(id) else { return };
        entry.is_busy = false;
        // If storing failed, drop the group. It is then restored from its rows, which are as before the step.
        if (!is_durable || entry.group.as_ref().is_some_and(Group::is_dead))
            && let Some(mut group) = entry.group.take()
        {
            self.context.answer_all(group.close());
            entry.count(&mut self.context.share);
        }
        self.run_waiting(id);
    }

    /// Drops the groups whose shards the broker has lost. A busy one follows when the store has answered.
    pub(super) fn drop_moved(&mut self) {
        let moved = self.groups.iter().filter(|(_, entry)| entry.tenure.is_over());
        for id in Vec::from_iter(moved.map(|(id, _)| id.clone())) {
            self.run_waiting(&id);
        }
    }

    /// The reserved memory, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.context.share.granted_bytes()
    }

    /// The functions that read the assignments of classic consumers.
    pub(super) fn embedded_protocol(&self) -> ottla_coordinator::consumer::EmbeddedProtocol {
        self.context.settings.embedded
    }

    /// The groups in memory.
    pub(super) fn overview(&self) -> Vec<GroupOverview> {
        let groups = self.groups.values().filter_map(|entry| entry.group.as_ref());
        groups.filter(|group| !group.is_blank()).map(Group::overview).collect()
    }

    /// The regular expressions in the subscriptions of all groups.
    pub(super) fn patterns(&self) -> BTreeSet<SubscribedPattern> {
        let groups = self.groups.values().filter_map(|entry| entry.group.as_ref());
        groups.flat_map(Group::patterns).collect()
    }

    /// Queues groups that must handle changed topics or newly resolved regular expressions.
    pub(super) fn queue_topic_change(&mut self, resolved: &Arc<Resolved>, concerns: impl Fn(&Group) -> bool) {
        for (id, entry) in &mut self.groups {
            if !entry.group.as_ref().is_some_and(&concerns) {
                continue;
            }
            if entry.topic_change.is_none() {
                self.topic_change_queue.push_back(id.clone());
            }
            // Do not replace resolved expressions by an empty set.
            if entry.topic_change.is_none() || !resolved.is_empty() {
                entry.topic_change = Some(resolved.clone());
            }
        }
    }

    /// Lets the next groups in the queue handle changed topics.
    pub(super) fn apply_topic_changes(&mut self) {
        for _ in 0..TOPIC_CHANGES_AT_ONCE {
            let Some(id) = self.topic_change_queue.pop_front() else { return };
            self.run_waiting(&id);
        }
    }

    fn found(&self, id: &Arc<str>, stored: Option<StoredGroup>) -> Result<Group, GroupError> {
        match stored {
            Some(stored) => Ok(Group::restore(&stored, &self.context.settings, self.context.now())?),
            None => Ok(Group::blank(id.clone(), &self.context.settings)),
        }
    }

    /// Removes a group from memory, and refuses all requests that wait for it.
    fn remove(&mut self, id: &Arc<str>, error: &GroupError) {
        let Some(mut entry) = self.groups.remove(id) else { return };
        if let Some(deadline) = entry.deadline {
            self.deadlines.remove(&(deadline, id.clone()));
        }
        if let Some(mut group) = entry.group.take() {
            self.context.answer_all(group.close());
        }
        entry.count(&mut self.context.share);
        for work in entry.waiting {
            work(Err(error.clone()));
        }
    }

    /// Runs the waiting work of a group until it is empty or has to wait for the store.
    fn run_waiting(&mut self, id: &Arc<str>) {
        loop {
            let Some(entry) = self.groups.get_mut(id) else { return };
            if entry.is_busy {
                break;
            }
            if entry.tenure.is_over() {
                return self.remove(id, &GroupError::Moved);
            }
            let Some(group) = &mut entry.group else {
                if entry.waiting.is_empty() {
                    // An entry without a group and without work can be removed.
                    self.groups.remove(id);
                    return;
                }
                entry.is_busy = true;
                self.context.load(id.clone());
                break;
            };
            self.context.configure(group);
            let outcome = if let Some(resolved) = entry.topic_change.take() {
                group.topics_changed(&resolved, &self.context.topics(), self.context.now())
            } else if let Some(work) = entry.waiting.pop_front() {
                let mut operation = Operation::new(group, &mut self.context);
                work(Ok(&mut operation));
                operation.into_outcome()
            } else {
                break;
            };
            entry.apply_outcome(id, outcome, &mut self.context);
        }
        self.set_deadline(id);
        self.evict_memberless(id);
    }

    /// Runs the timeouts of groups that are due, and reserves memory if it is short.
    pub(super) fn run_due(&mut self) {
        let now = self.context.now();
        if self.context.share.is_short() {
            self.context.ask_for_memory(0);
        }
        while let Some((at, _)) = self.deadlines.first()
            && *at <= now
        {
            let Some((_, id)) = self.deadlines.pop_first() else { return };
            let Some(entry) = self.groups.get_mut(&id) else { continue };
            entry.deadline = None;
            if entry.is_busy {
                // The group gets its deadline back when it is no longer busy.
                continue;
            }
            if let Some(group) = &mut entry.group {
                self.context.configure(group);
                let (topics, wall) = (self.context.topics(), self.context.broker.clock().wall());
                let outcome = group.tick(&self.context.settings, &topics, now, wall);
                entry.apply_outcome(&id, outcome, &mut self.context);
            }
            self.set_deadline(&id);
            self.evict_memberless(&id);
        }
    }

    /// Handles the result of a memory reservation.
    pub(super) fn granted(&mut self, piece: Option<Reservation>) {
        self.context.share.grant(piece);
    }

    fn set_deadline(&mut self, id: &Arc<str>) {
        let Some(entry) = self.groups.get_mut(id) else { return };
        let next = entry.group.as_ref().filter(|_| !entry.is_busy).and_then(Group::next_deadline);
        if next != entry.deadline {
            if let Some(before) = entry.deadline.take() {
                self.deadlines.remove(&(before, id.clone()));
            }
            if let Some(next) = next {
                self.deadlines.insert((next, id.clone()));
            }
            entry.deadline = next;
        }
    }

    /// If too many groups without members are in memory, removes the least recently used. Their rows contain
    /// their whole state.
    fn evict_memberless(&mut self, id: &Arc<str>) {
        if let Some(entry) = self.groups.get_mut(id)
            && entry.is_idle()
            && !entry.is_queued
        {
            entry.is_queued = true;
            self.memberless.push_back(id.clone());
        }
        while self.memberless.len() > self.memberless_max {
            let Some(oldest) = self.memberless.pop_front() else { return };
            let Some(entry) = self.groups.get_mut(&oldest) else { continue };
            if !entry.is_idle() {
                entry.is_queued = false;
            } else if entry.is_used {
                entry.is_used = false;
                self.memberless.push_back(oldest);
            } else if let Some(mut entry) = self.groups.remove(&oldest) {
                entry.group = None;
                entry.count(&mut self.context.share);
            }
        }
    }
}

impl Entry {
    /// Whether work may run at once, because nothing else waits.
    fn is_free(&self) -> bool {
        !self.is_busy && self.waiting.is_empty() && self.topic_change.is_none() && !self.tenure.is_over()
    }

    /// Whether the group can be removed from memory: its rows contain its whole state, and no work is
    /// pending.
    fn is_idle(&self) -> bool {
        let memberless = self.group.as_ref().is_some_and(Group::is_memberless);
        memberless && self.is_free()
    }

    /// Carries out the effects of a step.
    fn apply_outcome(&mut self, id: &Arc<str>, outcome: Outcome, context: &mut OperationContext) {
        self.count_step(&outcome, &mut context.share);
        self.is_busy = context.store_and_answer(id, outcome);
    }

    /// Computes how much memory the group holds.
    fn count(&mut self, share: &mut Share) {
        let now = self.group.as_ref().map_or(0, Group::held_bytes);
        share.change(self.held, now);
        (self.held, self.uncounted) = (now, 0);
    }

    /// Updates how much memory the group holds after a step. The exact value takes time proportional to the
    /// number of members, so it is computed only after a number of steps. Until then the request's estimate
    /// is added.
    fn count_step(&mut self, outcome: &Outcome, share: &mut Share) {
        // Joins are answered at the end of a rebalance, which drops the previous assignments.
        let is_join =
            |answer: &&(Token, Answer)| matches!(answer.1, Answer::Classic(classic::Answer::Joined(_)));
        let joined = outcome.answers.iter().filter(is_join).count();
        if outcome.growth == 0 && outcome.changes.is_empty() && joined == 0 {
            return;
        }
        self.uncounted += joined.max(1);
        if self.group.as_ref().is_none_or(|group| group.member_count() <= self.uncounted * 4) {
            self.count(share);
        } else {
            share.change(0, outcome.growth);
            self.held += outcome.growth;
        }
    }
}
