//! The owner's work on single groups: it loads them, runs their steps, stores the changes, and evicts them.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use futures_util::stream::FuturesUnordered;
use ottla_coordinator::classic::ClassicGroup;
use ottla_storage::{BoxFuture, GroupKind, StateStoreError, StoredGroup, conditions::Named};

use super::{
    classic_group, consumer_group,
    description::Subscription,
    documents::{UnreadableGroup, split_interests},
    error::GroupError,
    group::{Group, GroupOverview},
    interests::is_bare,
    patterns::{Resolved, SubscribedPattern},
    settings::GroupSettings,
    share_group,
    step::{Event, Outcome, StateMachine, Step, StepContext},
    streams_group,
    table::{Entry, Table},
};

/// How many recently used groups without members stay in memory.
const MEMBERLESS_MAX: usize = 4096;
/// How many groups handle changed topics before other work continues.
const TOPIC_CHANGES_AT_ONCE: usize = 64;

pub(super) struct Scheduler {
    table: Arc<Table>,
    pub(super) context: StepContext,
    /// The changes that are being stored. Each group has at most one write here.
    pub(super) writes: FuturesUnordered<BoxFuture<Event>>,
    deadlines: BTreeSet<(Duration, Arc<str>)>,
    /// Groups that must handle changed topics.
    topic_change_queue: VecDeque<Arc<str>>,
    /// Groups that had no members when they were added, the oldest first. Some may have members again.
    memberless: VecDeque<Arc<str>>,
    pub(super) memberless_max: usize,
}

impl Scheduler {
    pub(super) fn new(table: Arc<Table>, context: StepContext) -> Self {
        Self {
            table,
            context,
            writes: FuturesUnordered::new(),
            deadlines: BTreeSet::new(),
            topic_change_queue: VecDeque::new(),
            memberless: VecDeque::new(),
            memberless_max: MEMBERLESS_MAX,
        }
    }

    /// Takes a group out of its entry, runs its pending steps until one has changes to store, and puts it back.
    pub(super) fn visit(&mut self, id: &Arc<str>) {
        let mut shard = self.table.lock(id);
        // A busy group is visited again when the store has answered.
        let Some(entry) = shard.get_mut(id).filter(|entry| !entry.is_busy) else { return };
        entry.expects_visit = false;
        if entry.tenure.is_over() || (entry.group.is_none() && entry.queue.is_empty()) {
            let removed = shard.remove(id);
            drop(shard);
            return self.discard(id, removed, &GroupError::Moved);
        }
        let Some(mut group) = entry.group.take() else {
            entry.is_busy = true;
            let parts = self.table.parts.clone();
            let id = id.clone();
            return self.context.start(async move {
                let stored = parts.env.storage.groups().load_group(&id).await;
                Event::Loaded(id, stored)
            });
        };
        // Work that arrives from now on waits for the next visit, so that one group cannot starve the others.
        let mut queue = mem::take(&mut entry.queue);
        let topic_change = entry.topic_change.take();
        drop(shard);

        let mut is_busy = topic_change.is_some_and(|resolved| {
            self.step(&mut group, |group, step| {
                if !group.follow_topics(step) {
                    group.machine.topics_changed(&resolved, step);
                    group.follow_subscription(step);
                }
            })
        });
        while !is_busy && let Some(work) = queue.pop_front() {
            is_busy = self.step(&mut group, |group, step| work(Ok((group, step))));
        }
        if !is_busy && group.machine.next_deadline().is_some_and(|at| at <= self.context.now()) {
            is_busy = self.step(&mut group, |group, step| group.machine.tick(step));
        }

        let deadline = group.machine.next_deadline().filter(|_| !is_busy);
        let mut shard = self.table.lock(id);
        let Some(entry) = shard.get_mut(id) else { return };
        queue.append(&mut entry.queue);
        entry.group = Some(group);
        entry.queue = queue;
        entry.is_busy = is_busy;
        if is_evictable(entry) && !mem::replace(&mut entry.is_listed_as_memberless, true) {
            self.memberless.push_back(id.clone());
        }
        let before = mem::replace(&mut entry.deadline, deadline);
        drop(shard);
        self.move_deadline(id, before, deadline);
        self.evict_memberless();
    }

    /// Runs one step. Starts to store its changes, or replies at once if it has none. Returns whether it has changes.
    fn step(&mut self, group: &mut Group, run: impl FnOnce(&mut Group, &mut Step<'_>)) -> bool {
        let mut step = group.begin_step(&mut self.context);
        let members = group.machine.member_count();
        run(group, &mut step);
        group.finish_step(&mut step, members);
        let Outcome { earlier_write, changes, replies, .. } = step.outcome;
        if changes.is_empty() && earlier_write.is_none() {
            replies.into_iter().for_each(|reply| reply(Ok(())));
            return false;
        }
        let id = group.id.clone();
        let parts = self.table.parts.clone();
        let store = move |changes| parts.env.storage.groups().change_groups(changes);
        let written: BoxFuture<_> = match earlier_write {
            None => store(changes),
            Some(earlier) if changes.is_empty() => earlier,
            Some(earlier) => Box::pin(async move {
                earlier.await?;
                store(changes).await
            }),
        };
        self.writes.push(Box::pin(async move {
            let result = written.await;
            replies.into_iter().for_each(|reply| reply(result.clone()));
            Event::Written { id, is_durable: result.is_ok() }
        }));
        true
    }

    /// Adds a stored group at startup.
    pub(super) fn restore(&mut self, stored: StoredGroup) -> Result<(), GroupError> {
        let id = stored.row.id.clone();
        let mut group = self.build(&id, Some(stored))?;
        group.is_inherited = group.has_members();
        let deadline = group.machine.next_deadline();
        self.table.lock(&id).insert(id.clone(), Entry { group: Some(group), deadline, ..Entry::default() });
        self.move_deadline(&id, None, deadline);
        Ok(())
    }

    /// Handles the result of reading a group.
    pub(super) fn loaded(&mut self, id: &Arc<str>, stored: Result<Option<StoredGroup>, StateStoreError>) {
        match stored.map_err(GroupError::from).and_then(|stored| self.build(id, stored)) {
            Ok(group) => {
                if let Some(entry) = self.table.lock(id).get_mut(id) {
                    // After a failed write, this step would fail again and again, and keep the requests waiting.
                    if !entry.has_failed_write && group.must_follow(&self.table.parts.catalog.topics()) {
                        entry.topic_change.get_or_insert_default();
                    }
                    entry.group = Some(group);
                    entry.is_busy = false;
                }
                self.visit(id);
            }
            Err(error) => {
                self.table.parts.env.failures.failed_for(
                    vec![Named::Group(id.to_string())],
                    "reading a group",
                    &error,
                );
                let removed = self.table.lock(id).remove(id);
                self.discard(id, removed, &error);
            }
        }
    }

    /// Handles the result of storing a group's changes.
    pub(super) fn written(&mut self, id: &Arc<str>, is_durable: bool) {
        // If storing failed, drop the group. It is then restored from its rows, which are as before the step.
        let dropped = self.table.lock(id).get_mut(id).and_then(|entry| {
            entry.is_busy = false;
            entry.has_failed_write = !is_durable;
            entry.group.take_if(|group| !is_durable || group.is_dead())
        });
        if let Some(group) = dropped {
            group.close(&mut self.context);
        }
        self.visit(id);
    }

    /// Drops the groups whose shards the broker has lost. A busy one follows when the store has answered.
    pub(super) fn drop_moved(&mut self) {
        let mut moved = Vec::new();
        self.table.for_each(|id, entry| moved.extend(entry.tenure.is_over().then(|| id.clone())));
        moved.iter().for_each(|id| self.visit(id));
    }

    /// The groups in memory.
    pub(super) fn overview(&self) -> Vec<GroupOverview> {
        let mut groups = Vec::new();
        self.table.for_each(|_, entry| {
            groups.extend(entry.group.as_deref().filter(|group| !group.is_blank()).map(Group::overview));
        });
        groups
    }

    /// The regular expressions in the subscriptions of all groups.
    pub(super) fn patterns(&self) -> BTreeSet<SubscribedPattern> {
        let mut patterns = BTreeSet::new();
        self.table
            .for_each(|_, entry| patterns.extend(entry.group.iter().flat_map(|it| it.machine.patterns())));
        patterns
    }

    /// Queues groups that must handle changed topics or newly resolved regular expressions.
    pub(super) fn queue_topic_change(&mut self, resolved: &Arc<Resolved>, concerns: impl Fn(&Group) -> bool) {
        self.table.for_each(|id, entry| {
            if !entry.group.as_deref().is_some_and(&concerns) {
                return;
            }
            if entry.topic_change.is_none() {
                self.topic_change_queue.push_back(id.clone());
            }
            // Do not replace resolved expressions by an empty set.
            if entry.topic_change.is_none() || !resolved.is_empty() {
                entry.topic_change = Some(resolved.clone());
            }
        });
    }

    /// When [`run_due`](Self::run_due) has something to do.
    pub(super) fn next_due(&self) -> Option<Duration> {
        let first = self.deadlines.first().map(|(at, _)| *at);
        if self.topic_change_queue.is_empty() { first } else { Some(Duration::ZERO) }
    }

    /// Visits the groups whose deadlines have passed, and some of those that must handle changed topics.
    pub(super) fn run_due(&mut self, now: Duration) {
        while self.deadlines.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, id)) = self.deadlines.pop_first()
        {
            if let Some(entry) = self.table.lock(&id).get_mut(&id) {
                entry.deadline = None;
            }
            self.visit(&id);
        }
        for _ in 0..TOPIC_CHANGES_AT_ONCE {
            let Some(id) = self.topic_change_queue.pop_front() else { return };
            self.visit(&id);
        }
    }

    /// Builds a group from its rows, if it has any, and counts its memory.
    fn build(&mut self, id: &Arc<str>, stored: Option<StoredGroup>) -> Result<Box<Group>, GroupError> {
        let mut group = restore(id.clone(), stored.as_ref(), &self.context.settings, self.context.now())?;
        if let Some(stored) = stored.filter(|_| !group.is_share_group()) {
            let (row, interests) = split_interests(&stored.row)?;
            group.row = Some(row).filter(|it| !is_bare(it));
            group.interests = interests;
            if group.row.is_none() {
                group.interests.note_no_subscription();
            }
        }
        let topics = self.table.parts.catalog.topics();
        group.newest_log = topics.newest_log();
        if group.has_members() {
            let read = group.interests.names().filter_map(|name| topics.named(name));
            read.for_each(|topic| group.noted_ends.close_topic(topic.id));
        }
        group.adopt_noted_readers(&self.table.parts);
        group.count_memory(&mut self.context.share);
        group.count_interests(&mut self.context.share);
        Ok(Box::new(group))
    }

    /// Refuses all requests that wait for an entry that was removed from the table.
    fn discard(&mut self, id: &Arc<str>, removed: Option<Entry>, error: &GroupError) {
        let Some(entry) = removed else { return };
        self.move_deadline(id, entry.deadline, None);
        if let Some(group) = entry.group {
            group.close(&mut self.context);
        }
        entry.queue.into_iter().for_each(|work| work(Err(error.clone())));
    }

    fn move_deadline(&mut self, id: &Arc<str>, from: Option<Duration>, to: Option<Duration>) {
        if from != to {
            if let Some(from) = from {
                self.deadlines.remove(&(from, id.clone()));
            }
            self.deadlines.extend(to.map(|to| (to, id.clone())));
        }
    }

    /// If too many groups without members are in memory, or if members may need that memory, removes the least recently used.
    fn evict_memberless(&mut self) {
        while (self.memberless.len() > self.memberless_max || self.context.share.is_half_full())
            && let Some(oldest) = self.memberless.pop_front()
        {
            let mut shard = self.table.lock(&oldest);
            let Some(entry) = shard.get_mut(&oldest) else { continue };
            if !is_evictable(entry) {
                entry.is_listed_as_memberless = false;
            } else if mem::take(&mut entry.is_used) {
                self.memberless.push_back(oldest);
            } else {
                let removed = shard.remove(&oldest);
                drop(shard);
                self.discard(&oldest, removed, &GroupError::Moved);
            }
        }
    }
}

/// Whether the group's rows contain its whole state, and no work is pending.
fn is_evictable(entry: &Entry) -> bool {
    entry.group.as_deref().is_some_and(Group::is_memberless) && entry.is_free()
}

/// Restores a group from its rows, and starts all sessions again. A group without rows is a blank classic one.
///
/// # Errors
/// If the rows are inconsistent.
fn restore(
    id: Arc<str>,
    stored: Option<&StoredGroup>,
    settings: &GroupSettings,
    now: Duration,
) -> Result<Group, UnreadableGroup> {
    let machine: Box<dyn StateMachine> = match stored {
        None => Box::new(ClassicGroup::new(settings.classic.clone())),
        Some(stored) => match stored.row.kind {
            GroupKind::Classic => Box::new(classic_group::restore(stored, settings, now)?),
            GroupKind::Share => Box::new(share_group::restore(stored, settings, now)?),
            GroupKind::Streams => Box::new(streams_group::restore(stored, settings, now)?),
            GroupKind::Consumer => Box::new(consumer_group::restore(stored, settings, now)?),
        },
    };
    Ok(Group::new(id, machine, stored.is_some_and(|it| !is_bare(&it.row))))
}

/// The topics that the stored members of a group read. Any broker of a cluster can tell.
pub(crate) fn stored_subscription(stored: &StoredGroup, settings: &GroupSettings) -> Subscription {
    let group = restore(stored.row.id.clone(), Some(stored), settings, Duration::ZERO);
    group.map_or(Subscription::Unknown, |it| it.machine.subscription(settings))
}
