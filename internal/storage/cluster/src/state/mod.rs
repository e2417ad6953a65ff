//! The state in memory. One lock guards its four owners, because an acknowledgement changes them together.
//!
//! | owner | holds |
//! |---|---|
//! | [`Shards`] | the incarnation, and the shards that it holds and serves |
//! | [`Logs`] | the offsets, runs and producers of their logs, and the objects that those need |
//! | [`PendingBatches`] | the batches that are not acknowledged yet, and their answers |
//! | [`OpenLogs`] | the engine's handles, and the channels to its threads |
//!
//! Other modules can only [read](State::read) the owners. Each change is a *transition*: a method of [`State`] that does no I/O,
//! checks the invariants, and sends the answers and wake-ups that it causes.
//!
//! | module | transitions |
//! |---|---|
//! | `serve` | joining, and taking shards with their logs |
//! | `sequence` | giving batches their offsets, or relaying them |
//! | `acknowledge` | taking batches for their objects, and answering their producers |
//! | `upkeep` | merging, deleting records, and giving up objects |
//! | `forget` | dropping a log, a shard, or everything |
//!
//! # Lock order
//!
//! 1. `Cleaning::logs`, and then `Incarnation::moving`
//! 2. the turn of `write::transactions`, `Incarnation::commits`, or `Incarnation::swapping`
//! 3. one shard in `Moves`
//! 4. the state
//! 5. a log's settings, the cache, the bucket's statistics, the conditions, the heads of `upkeep::erase`
//!
//! Only the first two may be held during I/O. The follower's table, the peers and the view of the cluster have their own locks.
//! Nothing takes the state while it holds one of them.

mod acknowledge;
mod append;
mod forget;
mod gauge;
mod invariants;
mod logs;
mod open_logs;
mod pending;
mod sequence;
mod serve;
mod shards;
mod upkeep;

use std::{
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

use ottla_budget::ClusterPlan;
use ottla_records::{LeaderEpoch, LogId};
use ottla_storage::{Counter, FaultHandler, Histogram, Shard, panic_message};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) use self::{
    acknowledge::Sealed,
    append::{APPEND_BYTES, Append, Terms},
    gauge::{Counted, Gauge},
    logs::{Content, EPOCHS_MAX, FoundLog, Logs, Stored, Withheld},
    open_logs::{OpenLogs, Opened},
    pending::{BatchKey, Draft, Pending, PendingBatches, SMALL_BYTES_MAX, Unsent},
    sequence::Capacity,
    shards::Shards,
    upkeep::Snapshot,
};
use crate::{cache::Cache, incarnation::Incarnation, options::Options, status::Status};

pub(crate) struct State {
    owners: Mutex<Owners>,
    pub(crate) signals: Arc<Signals>,
    pub(crate) counters: Counters,
    /// The memory of the batches that other brokers have relayed, or that wait for a moving shard, until they are appended.
    pub(crate) received: Gauge,
    status: Arc<Status>,
    cache: Arc<Cache>,
    faults: FaultHandler,
    recounts: bool,
}

pub(crate) struct Owners {
    pub(crate) shards: Shards,
    pub(crate) logs: Logs,
    pub(crate) pending: PendingBatches,
    pub(crate) open: OpenLogs,
}

/// The tasks wait for these, and the owners send them.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    pub(crate) to_upload: Notify,
    pub(crate) to_commit: Notify,
    pub(crate) to_relay: Notify,
    /// For the task that verifies transactions and writes markers.
    pub(crate) to_verify: Notify,
    /// For [`State::wait_for`].
    progress: Notify,
}

/// The numbers that only metrics need.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) inline_bytes: Counter,
    pub(crate) uploaded_bytes: Counter,
    pub(crate) merged_bytes: Counter,
    pub(crate) failed_merges: Counter,
    pub(crate) deleted_objects: Counter,
    pub(crate) forgotten_producers: Counter,
    pub(crate) commit_times: Mutex<Histogram>,
}

impl State {
    pub(crate) fn new(
        options: &Options,
        limits: ClusterPlan,
        status: Arc<Status>,
        cache: Arc<Cache>,
        faults: FaultHandler,
    ) -> Self {
        let signals = Arc::<Signals>::default();
        let received = Gauge::new(&signals);
        let owners = Mutex::new(Owners {
            shards: Shards::new(),
            logs: Logs::new(options, &limits),
            pending: PendingBatches::new(options.inline_bytes_per_second, limits, &signals, &received),
            open: OpenLogs::default(),
        });
        let counters = Counters::default();
        let recounts = options.recounts;
        Self { owners, signals, counters, received, status, cache, faults, recounts }
    }

    pub(crate) fn read(&self) -> impl Deref<Target = Owners> {
        self.owners.lock()
    }

    pub(crate) fn incarnation(&self) -> Option<Arc<Incarnation>> {
        self.read().shards.incarnation().cloned()
    }

    /// Waits until the state fulfils a condition. It may also look at a [`Gauge`] with these signals.
    pub(crate) async fn wait_for(&self, mut condition: impl FnMut(&Owners) -> bool) {
        loop {
            let progress = self.signals.progress.notified();
            if condition(&self.read()) {
                return;
            }
            progress.await;
        }
    }

    /// Makes a transition.
    fn change<T>(&self, name: &str, transition: impl FnOnce(&mut Owners) -> T) -> T {
        let result = self.change_quietly(name, transition);
        self.signals.progress.notify_waiters();
        result
    }

    /// Makes a transition that ends no [wait](Self::wait_for). Otherwise each batch would wake all waiting producers.
    ///
    /// After a failed check, the connections close before anybody else sees the state. So it changes no row and deletes nothing.
    fn change_quietly<T>(&self, name: &str, transition: impl FnOnce(&mut Owners) -> T) -> T {
        let mut owners = self.owners.lock();
        let checked = catch_unwind(AssertUnwindSafe(|| {
            let result = transition(&mut owners);
            if self.recounts {
                owners.recount();
            }
            owners.open.deliver();
            result
        }));
        checked.unwrap_or_else(|panic| {
            owners.shards.incarnation().inspect(|incarnation| incarnation.meta.close());
            drop(owners);
            (self.faults)(&format!("the state is invalid after `{name}`: {}", panic_message(&*panic)));
            resume_unwind(panic)
        })
    }
}

impl Owners {
    /// The leader epoch of a log that this broker serves.
    pub(crate) fn epoch(&self, log: LogId) -> Option<LeaderEpoch> {
        self.shards.epoch(Shard::of_log(log)).filter(|_| !self.logs.withheld().contains_key(&log))
    }

    /// Whether this broker does the work that one does for the whole cluster: it serves the first shard.
    pub(crate) fn is_keeper(&self) -> bool {
        self.epoch(LogId(0)).is_some()
    }
}
