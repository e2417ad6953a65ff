//! The lock of one transactional id, and the steps of a change: store it, apply it, write its markers.

use std::{collections::BTreeSet, sync::Arc};

use ottla_coordinator::transaction::{Change, Now, Refusal, State, Transaction};
use ottla_health::catalogue::ABORTED_TRANSACTIONS;
use ottla_records::{BatchHeader, Marker, ProducerInstance};
use ottla_storage::{
    AppendError, Log, Produced, Refusals, Stamp, StateStoreError, Ticket,
    conditions::{Case, Named},
};
use tokio::{sync::OwnedMutexGuard, task::yield_now};

use super::{
    TransactionError, Transactions, now, rows,
    table::{PartitionMemory, Slot},
};
use crate::Topic;

/// How many markers are appended before other tasks get the thread.
const MARKERS_AT_ONCE: usize = 500;

/// The lock of one transactional id. Its other requests wait until this is dropped.
pub struct TransactionLock {
    pub(super) coordinator: Arc<Transactions>,
    pub(super) id: Arc<str>,
    pub(super) slot: OwnedMutexGuard<Slot>,
}

impl Transactions {
    /// Runs `work` with the lock of an id. It runs to its end even if the caller stops waiting.
    pub(super) async fn with_lock<T: Send + 'static, F>(
        self: &Arc<Self>,
        id: &str,
        work: impl FnOnce(TransactionLock) -> F + Send + 'static,
    ) -> Result<T, TransactionError>
    where
        F: Future<Output = Result<T, TransactionError>> + Send,
    {
        let coordinator = self.clone();
        let id = id.into();
        let task = tokio::spawn(async move { work(TransactionLock::take(coordinator, id).await?).await });
        task.await
            .unwrap_or(Err(TransactionError::Stopping))
            .inspect_err(|error| self.report_transaction_error(error))
    }

    fn report_transaction_error(&self, error: &TransactionError) {
        let what = "changing a transaction";
        match error {
            TransactionError::Store(_) | TransactionError::NoMemory => self.env.failures.failed(what, error),
            TransactionError::TooLarge(_) => self.env.failures.refused_request(what, error),
            _ => {}
        }
    }

    pub(super) fn append_marker(&self, topic: &Topic, log: &Arc<dyn Log>, marker: Marker) -> Ticket {
        let bytes = marker.to_batch(self.env.clock.wall(), self.env.ownership.leader_epoch().0);
        let header = BatchHeader::parse(&bytes).expect("a marker is a batch");
        self.env.storage.append_marker(
            log.clone(),
            Produced { bytes, header, stamp: Stamp::Keep, order_view: topic.order_view() },
        )
    }
}

impl TransactionLock {
    /// Waits for the lock, and then runs the overdue steps.
    async fn take(coordinator: Arc<Transactions>, id: Arc<str>) -> Result<Self, TransactionError> {
        if id.is_empty() {
            return Err(TransactionError::EmptyId);
        }
        let tenure = coordinator.env.ownership.tenure(&id).ok_or(TransactionError::Moved)?;
        let slot = coordinator.get_or_add(&id, tenure)?.lock_owned().await;
        let mut lock = Self { coordinator, id, slot };
        if lock.slot.tenure.is_over() {
            // The slot may have been added just after those of its shard were dropped.
            lock.coordinator.retain(|id| *id != *lock.id);
            return Err(TransactionError::Moved);
        }
        if lock.slot.is_unsure {
            return Err(TransactionError::Stopping);
        }
        let now = lock.now();
        lock.slot.used_at = now.monotonic;
        if lock.slot.transaction.is_none() {
            lock.slot.transaction =
                rows::restore(lock.coordinator.env.storage.groups(), &lock.id, now).await?;
            let env = &lock.coordinator.env;
            let is_older = lock.transaction().is_ok_and(|it| it.record().updated_at < env.started_at);
            lock.slot.awaits_markers = !env.ownership.owns_all_shards();
            lock.slot.inherited = (is_older && env.ownership.owns_all_shards()).then(BTreeSet::new);
        }
        lock.write_markers().await;
        if lock.slot.awaits_markers {
            return Err(Refusal::Ending.into());
        }
        if lock.transaction().is_ok_and(|it| it.is_timed_out(now)) {
            lock.abort().await?;
            lock.report_abort(Vec::new(), "it was open for longer than its transaction.timeout.ms");
        }
        let change = lock.transaction().ok().and_then(|it| it.overdue_store(now));
        lock.make(change).await?;
        Ok(lock)
    }

    pub(super) fn transaction(&self) -> Result<&Transaction, Refusal> {
        self.slot.transaction.as_ref().ok_or(Refusal::UnknownProducer)
    }

    pub(super) fn now(&self) -> Now {
        now(&*self.coordinator.env.clock)
    }

    /// The producer in its next epoch, or one with a new id. After a start it gets a new id, because epochs are too short to
    /// leave a gap for those that the original of a copy may have used.
    pub(super) async fn next_producer(&self) -> Result<ProducerInstance, StateStoreError> {
        match self.transaction().ok().and_then(|it| it.record().next_producer()) {
            Some(next) if !self.coordinator.is_inherited(next.id) => Ok(next),
            _ => Ok(ProducerInstance::new(self.coordinator.next_producer_id().await?.0, 0)),
        }
    }

    /// Aborts an open transaction without its producer.
    pub(super) async fn abort(&mut self) -> Result<(), TransactionError> {
        let change = self.transaction()?.abort(self.next_producer().await?, self.now())?;
        self.make(change).await
    }

    /// Reports an abort that nobody has asked for. `why` has the `names` in it.
    pub(super) fn report_abort(&self, names: Vec<Named>, why: &str) {
        let case =
            names.into_iter().fold(Case::new(&format!("transactional id {:?}", self.id), &why), Case::naming);
        self.coordinator
            .env
            .conditions
            .raise(&ABORTED_TRANSACTIONS, case.naming(Named::TransactionalId(self.id.to_string())));
    }

    /// Makes a change, if there is one.
    pub(super) async fn make(&mut self, change: Option<Change>) -> Result<(), TransactionError> {
        let Some(change) = change else { return Ok(()) };
        let stored =
            change.must_store.then(|| (self.coordinator.clone(), rows::to_stored(&self.id, &change)));
        let store = async {
            let Some((coordinator, stored)) = stored else { return Ok(()) };
            Ok(coordinator.env.storage.groups().change_transaction(stored).await?)
        };
        self.make_with(change, store).await
    }

    /// Makes a change that `store` makes durable.
    pub(super) async fn make_with(
        &mut self,
        change: Change,
        store: impl Future<Output = Result<(), TransactionError>>,
    ) -> Result<(), TransactionError> {
        let memory = self.coordinator.reserve_partitions(&self.slot, &change.partitions)?;
        if change.record.marker().is_some() {
            self.slot.appending.closed().await;
        }
        self.slot.is_unsure = true;
        let stored = store.await;
        self.slot.is_unsure = matches!(stored, Err(TransactionError::Store(StateStoreError::Failed(_))));
        stored?;
        if change.record.marker().is_some() {
            self.slot.refusals = Refusals::default();
        }
        if change.record.state() != State::Ongoing {
            self.slot.inherited = None;
        }
        let now = self.now();
        self.slot.partitions.merge(memory);
        match &mut self.slot.transaction {
            Some(transaction) => transaction.apply(change, now),
            new => *new = Some(Transaction::restore(change.record, change.partitions, now)),
        }
        self.write_markers().await;
        Ok(())
    }

    /// Writes the missing markers. The next holder of the lock repeats those that fail; the decision holds anyway.
    async fn write_markers(&mut self) {
        if !self.coordinator.env.ownership.owns_all_shards() {
            if let Some(transaction) = self.slot.transaction.as_mut().filter(|it| !it.markers().is_empty()) {
                transaction.markers_left(Vec::new());
                (self.slot.awaits_markers, self.slot.partitions) = (true, PartitionMemory::default());
            }
            return self.await_markers().await;
        }
        let Self { coordinator, slot, .. } = self;
        let Some(transaction) = slot.transaction.as_mut().filter(|it| !it.markers().is_empty()) else {
            return;
        };
        let mut tickets = Vec::with_capacity(transaction.markers().len());
        for markers in transaction.markers().chunks(MARKERS_AT_ONCE) {
            if !tickets.is_empty() {
                yield_now().await;
            }
            let topics = coordinator.catalog.topics();
            tickets.extend(markers.iter().filter_map(|&(partition, marker)| {
                let topic = topics.with_id(partition.topic).filter(|topic| !topic.is_internal)?;
                Some((
                    coordinator.append_marker(topic, topic.partition(partition.partition.0)?, marker),
                    (partition, marker),
                ))
            }));
        }
        let mut left = Vec::new();
        for (ticket, marker) in tickets {
            if let Some(error) = ticket.await.err().filter(|error| *error != AppendError::Deleted) {
                coordinator.env.failures.failed("writing the marker of a transaction", &error);
                left.push(marker);
            }
        }
        transaction.markers_left(left);
        if slot.is_idle() {
            slot.partitions = PartitionMemory::default();
        }
    }
}
