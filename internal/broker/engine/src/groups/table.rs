//! The groups in memory, divided by shard. All tasks reach a group through this table.
//!
//! Each shard has a lock, and each group has a queue. A lock is held only for a moment: for one short request, or to
//! change an entry. For all other work, the owner takes the group out of its entry and releases the lock. So a long
//! step blocks no other thread.
//!
//! A request runs only when the queue before it is empty. So the requests to one group keep their order.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_storage::{Shard, Tenure};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use super::{
    error::GroupError,
    group::{Group, GroupOverview},
    parts::GroupParts,
    patterns::Resolved,
    step::Step,
};

/// Work that the owner runs on a group. If the group cannot be loaded, it gets the error instead.
pub(super) type Work = Box<dyn FnOnce(Result<(&mut Group, &mut Step<'_>), GroupError>) + Send>;

/// A message to the owner.
pub(super) enum Message {
    /// This group has queued work, or an earlier deadline.
    Visit(Arc<str>),
    /// Only shows that the owner runs.
    Ping(oneshot::Sender<()>),
    /// Lists the groups in memory.
    List(oneshot::Sender<Vec<GroupOverview>>),
    /// All handles are gone.
    Stop,
}

pub(super) struct Table {
    pub(super) parts: Arc<GroupParts>,
    /// Ordered maps, so that the owner visits groups in the same order in every run.
    shards: Vec<Mutex<BTreeMap<Arc<str>, Entry>>>,
    to_owner: mpsc::UnboundedSender<Message>,
}

#[derive(Default)]
pub(super) struct Entry {
    /// `None` until the group is loaded, and while the owner works on it.
    pub(super) group: Option<Box<Group>>,
    pub(super) tenure: Tenure,
    pub(super) queue: VecDeque<Work>,
    /// Whether its rows are being read or its changes are being stored. The queue waits for that.
    pub(super) is_busy: bool,
    /// Whether the owner has been asked to visit it.
    pub(super) expects_visit: bool,
    /// When the owner visits it for its timeouts.
    pub(super) deadline: Option<Duration>,
    /// Set if topics have changed: the newly resolved regular expressions, if any.
    pub(super) topic_change: Option<Arc<Resolved>>,
    /// Whether its last write has failed.
    pub(super) has_failed_write: bool,
    /// Whether it is in the owner's list of groups without members.
    pub(super) is_listed_as_memberless: bool,
    /// Whether it was used since it last was at the front of that list.
    pub(super) is_used: bool,
}

impl Entry {
    /// Whether no work on the group is pending.
    pub(super) fn is_free(&self) -> bool {
        !self.is_busy && self.queue.is_empty() && self.topic_change.is_none() && !self.tenure.is_over()
    }
}

impl Table {
    pub(super) fn new(parts: Arc<GroupParts>, to_owner: mpsc::UnboundedSender<Message>) -> Self {
        Self { parts, shards: Shard::all().map(|_| Mutex::default()).collect(), to_owner }
    }

    /// Locks the shard of a group.
    pub(super) fn lock(&self, id: &str) -> MutexGuard<'_, BTreeMap<Arc<str>, Entry>> {
        self.shards[Shard::of_name(id).index()].lock()
    }

    /// Runs short work on the caller's thread if the group is in its entry and free. Otherwise returns the work.
    pub(super) fn run_if_free<T, W>(&self, id: &str, work: W) -> Result<T, W>
    where
        W: FnOnce(&mut Group, &GroupParts) -> T,
    {
        let mut shard = self.lock(id);
        let Some(entry) = shard.get_mut(id).filter(|entry| entry.is_free()) else { return Err(work) };
        let Some(group) = &mut entry.group else { return Err(work) };
        let done = work(group, &self.parts);
        entry.is_used = true;
        // The owner notices a later deadline by itself, when it visits the group too early.
        let next = group.machine.next_deadline();
        if next.is_some_and(|next| entry.deadline.is_none_or(|known| next < known))
            && !mem::replace(&mut entry.expects_visit, true)
        {
            self.send(Message::Visit(group.id.clone()));
        }
        Ok(done)
    }

    /// Appends work to the queue of a group.
    ///
    /// # Errors
    /// If the broker does not coordinate the group, or the owner has ended.
    pub(super) fn enqueue(&self, id: &str, work: Work) -> Result<(), GroupError> {
        let mut shard = self.lock(id);
        // The owner closes the channel before it clears the shards, so no work stays behind.
        if self.to_owner.is_closed() {
            return Err(GroupError::Stopping);
        }
        let entry = match shard.get_mut(id) {
            Some(entry) => entry,
            None => {
                let tenure = self.parts.env.ownership.tenure(id).ok_or(GroupError::Moved)?;
                shard.entry(id.into()).or_insert(Entry { tenure, ..Entry::default() })
            }
        };
        entry.queue.push_back(work);
        entry.is_used = true;
        if !mem::replace(&mut entry.expects_visit, true) {
            let id = entry.group.as_ref().map_or_else(|| id.into(), |group| group.id.clone());
            drop(shard);
            self.send(Message::Visit(id));
        }
        Ok(())
    }

    /// Sends a message to the owner, or drops it if the owner has ended.
    pub(super) fn send(&self, message: Message) {
        let _ = self.to_owner.send(message);
    }

    /// Calls `visit` for each entry. Locks one shard at a time.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&Arc<str>, &mut Entry)) {
        for shard in &self.shards {
            shard.lock().iter_mut().for_each(|(id, entry)| visit(id, entry));
        }
    }

    /// Drops all groups and their queued work.
    pub(super) fn clear(&self) {
        for shard in &self.shards {
            let entries = mem::take(&mut *shard.lock());
            drop(entries);
        }
    }
}
