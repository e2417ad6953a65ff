//! The table of groups, as the handles and the owner share it.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::{
    group::GroupOverview,
    operation::Operation,
    patterns::Resolver,
    table::{Table, Work},
};
use crate::broker::Broker;

/// A request to the owner.
pub(super) enum Job {
    /// Only shows that the owner runs.
    Ping(oneshot::Sender<()>),
    /// Work on one group.
    One(Arc<str>, Work),
    /// A list of all groups in memory.
    All(oneshot::Sender<Vec<GroupOverview>>),
}

/// The table of groups behind its lock, the number of queued requests, and other things that both sides need.
pub(super) struct SharedTable {
    pub(super) broker: Arc<Broker>,
    pub(super) resolver: Resolver,
    table: Mutex<Table>,
    queued: AtomicUsize,
}

impl SharedTable {
    pub(super) fn new(broker: Arc<Broker>, table: Table) -> Self {
        let (table, queued) = (Mutex::new(table), AtomicUsize::new(0));
        Self { broker, resolver: Resolver::new(), table, queued }
    }

    /// Locks the groups, for their owner.
    pub(super) fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Runs short work on a group directly, if no other task holds the lock and no earlier request is queued.
    /// Otherwise returns the work.
    pub(super) fn at_once<T, W>(&self, group: &str, work: W) -> Result<T, W>
    where
        W: FnOnce(&mut Operation<'_>) -> T,
    {
        match self.table.try_lock() {
            Some(mut table) if self.queued.load(Ordering::Acquire) == 0 => table.at_once(group, work),
            _ => Err(work),
        }
    }

    /// Counts a request that is about to be sent to the owner.
    pub(super) fn queue(&self) {
        self.queued.fetch_add(1, Ordering::AcqRel);
    }

    /// Runs a request that was sent to the owner.
    pub(super) fn take(&self, job: Job) {
        let mut table = self.table.lock();
        match job {
            Job::One(group, work) => table.take(&group, work),
            // The receiver may be gone.
            Job::Ping(answer) => _ = answer.send(()),
            Job::All(answer) => drop(answer.send(table.overview())),
        }
        self.queued.fetch_sub(1, Ordering::AcqRel);
    }
}
