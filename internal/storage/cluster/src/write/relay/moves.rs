//! Remembers when each shard has changed its owner, and which batches wait for it. `detour` delivers them.

use std::sync::Arc;

use ottla_records::LeaderEpoch;
use ottla_storage::{ClusterView, Produced, Relaying, Shard, TicketSender};
use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::mpsc, time::Instant};

use crate::state::{Counted, Opened};

/// A batch that this broker keeps until an owner has taken it.
pub(crate) struct KeptBatch {
    pub(crate) log: Arc<Opened>,
    pub(crate) batch: Produced,
    pub(crate) relaying: Relaying,
    pub(crate) arrived_at: Instant,
    pub(crate) ticket: TicketSender,
    pub(crate) _memory: Counted,
}

/// The latest move of one shard.
#[derive(Default)]
pub(crate) struct ShardMove {
    epoch: Option<LeaderEpoch>,
    /// When this broker first saw the present epoch. Its own start counts, because clients may remember its previous process.
    pub(crate) moved_at: Option<Instant>,
    /// Since when no owner has taken the shard's batches.
    pub(crate) stalled_since: Option<Instant>,
    /// The epoch whose owner is known to have loaded the shard.
    pub(crate) loaded_epoch: Option<LeaderEpoch>,
    /// Set while batches are kept. Later ones must follow them.
    pub(crate) detour: Option<mpsc::UnboundedSender<KeptBatch>>,
}

/// The moves of all shards.
pub(crate) struct Moves(Vec<Mutex<ShardMove>>);

impl Default for Moves {
    fn default() -> Self {
        Self(Shard::all().map(|_| Mutex::default()).collect())
    }
}

impl Moves {
    pub(crate) fn of(&self, shard: Shard) -> MutexGuard<'_, ShardMove> {
        self.0[shard.index()].lock()
    }

    /// Call this before the view is published.
    pub(crate) fn note_leaders(&self, view: &ClusterView) {
        let now = Instant::now();
        for (mut shard, leader) in self.0.iter().map(Mutex::lock).zip(&view.leaders) {
            if shard.epoch.replace(leader.epoch) != Some(leader.epoch) {
                shard.moved_at = Some(now);
                shard.stalled_since = None;
            }
        }
    }

    pub(crate) fn have_kept_batches(&self) -> bool {
        self.0.iter().any(|shard| shard.lock().detour.is_some())
    }
}
