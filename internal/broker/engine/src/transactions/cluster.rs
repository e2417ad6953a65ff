//! The coordinator's part of transactions in a cluster. The leaders of the partitions verify the batches and write the
//! markers, by the stored state alone.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use ottla_coordinator::transaction::State;
use ottla_records::ProducerInstance;
use ottla_storage::{GroupStore, OffsetKey, PendingOffsets};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    OFFSETS_PARTITION, TransactionError, TransactionLock, TransactionalOffsets, Transactions,
    batches::admitted, rows::Pages,
};
use crate::{groups::Groups, metadata::ownership::ShardWatch};

/// How long a request waits for the markers of its transaction. A leader that takes over needs less.
const MARKERS_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between two checks of the markers. It grows with the time that they have taken.
const MARKERS_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));
/// How many checks of markers may begin before their transaction's previous one is answered. Without them, a distant database
/// would cost another round trip. The limit is for all transactions, so that a busy database gets little more work.
pub(super) const EARLY_CHECKS_MAX: usize = 16;
/// The pause before the next attempt to load the open transactions.
const LOAD_PAUSE: Duration = Duration::from_secs(1);

impl Transactions {
    /// Drops the ids of lost shards, and loads the open transactions of gained ones, so that they can time out.
    pub(crate) async fn follow_transactions(self: &Arc<Self>) {
        let dropping = async {
            let mut watch = ShardWatch::new(&self.env.ownership);
            loop {
                watch.changed().await;
                self.retain(|id| self.env.ownership.coordinates(id));
            }
        };
        let loading = async {
            let mut watch = ShardWatch::new(&self.env.ownership);
            let mut topics = self.catalog.topic_changes();
            loop {
                tokio::select! {
                    () = watch.changed() => {}
                    Ok(()) = topics.changed() => {}
                }
                if let Some(is_gained) = watch.gained(&self.env.ownership)
                    && let Err(error) = self.load_open_transactions(is_gained).await
                {
                    self.env.failures.failed("loading transactions", &error);
                    // A transaction that is not in memory would never time out.
                    sleep(LOAD_PAUSE).await;
                    watch = ShardWatch::new(&self.env.ownership);
                }
            }
        };
        tokio::join!(dropping, loading);
    }

    async fn load_open_transactions(
        self: &Arc<Self>,
        is_gained: impl Fn(&str) -> bool,
    ) -> Result<(), TransactionError> {
        let mut pages = Pages::default();
        while let Some(page) = pages.next(self.env.storage.groups()).await? {
            let open = page.iter().filter(|(id, record)| record.state() == State::Ongoing && is_gained(id));
            let loaded = join_all(open.map(|(id, _)| self.with_lock(id, |_| async { Ok(()) }))).await;
            // The next owner loads the transactions of a shard that has moved on.
            loaded
                .into_iter()
                .filter(|it| !matches!(it, Err(TransactionError::Moved)))
                .collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Stores offsets in a transaction that another broker may coordinate. This broker coordinates their group.
    pub(super) async fn commit_in_any_transaction(
        self: &Arc<Self>,
        groups: Groups,
        id: &str,
        sender: ProducerInstance,
        TransactionalOffsets { group, claim, rows, joins }: TransactionalOffsets,
    ) -> Result<(), TransactionError> {
        if joins {
            self.join_at_coordinator(id, sender, &[OFFSETS_PARTITION]).await?;
        }
        let coordinator = self.clone();
        let transaction = id.into();
        let requires = OffsetKey { topic: OFFSETS_PARTITION.topic, partition: OFFSETS_PARTITION.partition };
        let store = move |_: &dyn GroupStore, group: &str, rows| {
            let offsets = PendingOffsets { transaction, sender, requires, group: group.into(), rows };
            coordinator.env.ownership.peers().add_pending_offsets(offsets)
        };
        let stored = groups.begin_commit(&group, claim, rows, store).await?;
        Ok(admitted(stored.await?)?)
    }
}

impl TransactionLock {
    /// Waits a while for the leaders to write the markers. The next transaction must not begin before that: a leader
    /// would take its batches for those of the last one.
    pub(super) async fn await_markers(&mut self) {
        let cluster = self.coordinator.env.ownership.peers();
        let began = Instant::now();
        let mut checks = FuturesUnordered::new();
        let mut due = began;
        while self.slot.awaits_markers && !self.slot.tenure.is_over() && began.elapsed() < MARKERS_WAIT_MAX {
            if due <= Instant::now() {
                let permit = self.coordinator.early_checks.try_acquire().ok();
                if checks.is_empty() || permit.is_some() {
                    checks.push(cluster.has_pending_markers(&self.id).inspect(move |_| drop(permit)));
                }
                due = Instant::now() + (began.elapsed() / 8).clamp(MARKERS_PAUSE.0, MARKERS_PAUSE.1);
            }
            tokio::select! {
                biased;
                Some(answer) = checks.next() => match answer {
                    Ok(are_pending) => self.slot.awaits_markers = are_pending,
                    Err(_) => return,
                },
                () = sleep_until(due) => {}
            }
        }
    }
}
