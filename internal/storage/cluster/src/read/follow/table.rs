//! The state of a broker as a follower.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::LogId;
use ottla_storage::Following;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::Instant,
};

use super::followed::Followed;
use crate::{meta::ShardSet, objects::IncarnationId};

/// How many questions of a follower are pending at a time.
const QUERIES_MAX: usize = 32;

/// Nothing takes the storage's lock while it holds `table`.
pub(crate) struct Follower {
    pub(crate) table: Mutex<Table>,
    /// Signals an entry in [`Table::new_links`].
    pub(crate) to_link: Notify,
    pub(crate) queries: Semaphore,
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) logs: BTreeMap<LogId, Followed>,
    /// One entry for each leader whose link runs or is about to.
    pub(crate) queues: BTreeMap<i32, Queue>,
    pub(crate) new_links: Vec<(i32, Arc<Notify>)>,
    /// When this broker last failed to read a log of each leader.
    pub(crate) failed_at: BTreeMap<i32, Instant>,
    /// Whether each other broker takes this one's readers, and until when that counts.
    pub(crate) consents: BTreeMap<i32, (bool, Instant)>,
    /// The shards that need a new epoch when each follower leaves.
    pub(crate) recalls: BTreeMap<IncarnationId, ShardSet>,
}

/// The callers of `Reader::follow_log` whose poll has not been sent.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) waiters: Waiters,
    pub(crate) wake: Arc<Notify>,
}

pub(crate) type Waiters = BTreeMap<LogId, Vec<oneshot::Sender<Following>>>;

impl Default for Follower {
    fn default() -> Self {
        Self { table: Mutex::default(), to_link: Notify::new(), queries: Semaphore::new(QUERIES_MAX) }
    }
}
