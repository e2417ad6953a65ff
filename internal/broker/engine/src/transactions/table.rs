//! The transactional ids in memory, and how a start finds the unfinished transactions.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use ottla_budget::{Budget, Reservation};
use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{State, Transaction},
};
use ottla_records::{ProducerInstance, TimestampMs};
use ottla_storage::{Refusals, StateStoreError, Tenure};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::{
    OFFSETS_PARTITION, TransactionError,
    cluster::EARLY_CHECKS_MAX,
    now, partition_of,
    rows::{self, Pages},
};
use crate::{Catalog, Env};

/// The memory for an id, besides its text.
const ID_BYTES: usize = 1024;
/// The memory for a partition of a transaction, which includes its marker and its refused sequence.
const PARTITION_BYTES: usize = 320;

/// A [`TransactionLock`](super::TransactionLock) holds this mutex.
pub(super) type SharedSlot = Arc<tokio::sync::Mutex<Slot>>;

/// The state of one id.
pub(super) struct Slot {
    /// `None` if the id is unknown or has not been read yet.
    pub(super) transaction: Option<Transaction>,
    /// Whether the store may have a change that `transaction` lacks. That happens only while the broker stops.
    pub(super) is_unsure: bool,
    /// In a cluster, whether leaders may still have to write markers.
    pub(super) awaits_markers: bool,
    pub(super) tenure: Tenure,
    pub(super) used_at: Duration,
    pub(super) partitions: PartitionMemory,
    /// The batches of the open transaction that were refused and have not been sent again. At most one for each partition.
    pub(super) refusals: Refusals,
    /// On a single broker, set until the id's first transaction after the start ends, or the id gets a new producer. It has the
    /// partitions whose sequences were checked.
    pub(super) inherited: Option<BTreeSet<TopicPartition>>,
    /// Has a receiver for each batch that is not durable yet.
    pub(super) appending: watch::Sender<()>,
    _memory: Option<Reservation>,
}

/// The memory for the partitions of a transaction.
#[derive(Default)]
pub(super) struct PartitionMemory {
    bytes: usize,
    reservation: Option<Reservation>,
    /// The right to grow beyond the limit of all transactions.
    overdraft: Option<OwnedSemaphorePermit>,
}

impl PartitionMemory {
    pub(super) fn merge(&mut self, more: Self) {
        self.bytes += more.bytes;
        self.overdraft = self.overdraft.take().or(more.overdraft);
        match (&mut self.reservation, more.reservation) {
            (Some(held), Some(more)) => held.merge(more),
            (held, more) => *held = held.take().or(more),
        }
    }
}

impl Slot {
    fn shared(
        transaction: Option<Transaction>,
        memory: Option<Reservation>,
        partitions: PartitionMemory,
        tenure: Tenure,
    ) -> SharedSlot {
        let appending = watch::Sender::new(());
        Arc::new(
            Self {
                inherited: transaction.is_some().then(BTreeSet::new),
                transaction,
                is_unsure: false,
                awaits_markers: false,
                tenure,
                used_at: Duration::ZERO,
                appending,
                partitions,
                refusals: Refusals::default(),
                _memory: memory,
            }
            .into(),
        )
    }

    /// Whether all its state is stored.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_unsure && self.transaction.as_ref().is_none_or(Transaction::is_idle)
    }
}

/// A summary of the transactional ids in memory.
#[derive(Clone, Debug, Default)]
pub struct TransactionMetrics {
    pub memory_bytes: usize,
    /// How many have an unfinished transaction, or a request in progress.
    pub open: usize,
    /// The start and the id of the oldest unfinished transaction, among the ids without a request in progress.
    pub oldest: Option<(TimestampMs, Arc<str>)>,
}

/// The transaction coordinator.
pub struct Transactions {
    pub(super) env: Arc<Env>,
    pub(super) catalog: Arc<Catalog>,
    /// The reserved producer ids: the next one, and how many are left.
    pub(super) producer_ids: tokio::sync::Mutex<(i64, u32)>,
    slots: Mutex<HashMap<Arc<str>, SharedSlot>>,
    memory: Budget,
    transaction_bytes_max: usize,
    /// One open transaction at a time may exceed `memory`. Otherwise all of them could wait for each other until they time out.
    overdraft: Arc<Semaphore>,
    /// Held while ids are listed, which can take much time and memory.
    pub(super) listing: tokio::sync::Mutex<()>,
    /// The open transactions that belonged to no id at the start.
    pub(super) hanging: Vec<(TopicPartition, ProducerInstance)>,
    /// See [`EARLY_CHECKS_MAX`].
    pub(super) early_checks: Semaphore,
}

impl Transactions {
    /// Finds the transactions that are open in the store or in a log. They are kept even beyond the memory limit.
    pub(crate) async fn load(env: &Arc<Env>, catalog: Arc<Catalog>) -> Result<Self, StateStoreError> {
        let plan = env.settings().memory;
        let storage = &env.storage;
        let topics = catalog.topics();
        let clock = &*env.clock;
        let mut table = Self {
            env: env.clone(),
            catalog,
            producer_ids: tokio::sync::Mutex::default(),
            slots: Mutex::default(),
            memory: Budget::new(plan.transactions).with_headroom(plan.transactions_headroom),
            transaction_bytes_max: plan.transaction_bytes_max,
            overdraft: Arc::new(Semaphore::new(1)),
            listing: tokio::sync::Mutex::default(),
            hanging: Vec::new(),
            early_checks: Semaphore::new(EARLY_CHECKS_MAX),
        };
        // Transactions then come with their shards.
        if storage.capabilities().moves_shards {
            return Ok(table);
        }
        let mut in_logs: HashMap<_, Vec<_>> = HashMap::new();
        // A view gets its own marker before any view batch. After a repair, its open transaction can differ from those of the partitions.
        let (views, others): (Vec<_>, Vec<_>) = topics.all().partition(|topic| topic.is_view());
        for topic in views.into_iter().chain(others) {
            for (index, log) in (0..).zip(topic.partitions.iter()) {
                for open in log.open_transactions() {
                    in_logs
                        .entry(open.producer.id)
                        .or_default()
                        .push((partition_of(topic, index), open.producer));
                }
            }
        }
        let slots = table.slots.get_mut();
        let memory = &table.memory;
        let mut pages = Pages::default();
        while let Some(page) = pages.next(storage.groups()).await? {
            for (id, record) in page {
                let producers = record.previous.map(|it| it.producer).into_iter().chain([record.producer]);
                let open =
                    Vec::from_iter(producers.filter_map(|producer| in_logs.remove(&producer.id)).flatten());
                if open.is_empty() && record.state() != State::Ongoing {
                    continue;
                }
                let stored = rows::partitions(storage.groups(), &id).await?;
                let mut transaction = Transaction::restore(record, stored, now(clock));
                transaction.adopt(open, now(clock));
                let bytes = transaction.partitions().count() * PARTITION_BYTES;
                let partitions =
                    PartitionMemory { bytes, reservation: memory.try_reserve(bytes), overdraft: None };
                let slot = Slot::shared(
                    Some(transaction),
                    memory.try_reserve(ID_BYTES + id.len()),
                    partitions,
                    Tenure::default(),
                );
                slots.insert(id, slot);
            }
        }
        table.hanging = in_logs.into_values().flatten().collect();
        table.review_hanging_transactions();
        Ok(table)
    }

    /// The slot of an id that is in memory.
    pub(super) fn get(&self, id: &str) -> Option<SharedSlot> {
        self.slots.lock().get(id).cloned()
    }

    /// The slot of an id, or a new one.
    pub(super) fn get_or_add(&self, id: &Arc<str>, tenure: Tenure) -> Result<SharedSlot, TransactionError> {
        if let Some(slot) = self.get(id) {
            return Ok(slot);
        }
        let memory = self.reserve(ID_BYTES + id.len())?;
        Ok(self
            .slots
            .lock()
            .entry(id.clone())
            .or_insert_with(|| Slot::shared(None, Some(memory), PartitionMemory::default(), tenure))
            .clone())
    }

    /// The ids in memory whose slots are `wanted`. A slot that is in use is passed as `None`.
    pub(super) fn ids(&self, wanted: impl Fn(Option<&Slot>) -> bool) -> Vec<Arc<str>> {
        let slots = self.slots.lock();
        slots
            .iter()
            .filter(|(_, slot)| wanted(slot.try_lock().ok().as_deref()))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Sums up the transactions, without waiting for any.
    pub fn transaction_metrics(&self) -> TransactionMetrics {
        let open = self.ids(|slot| !slot.is_some_and(Slot::is_idle));
        let start = |id: &str| self.get(id)?.try_lock().ok()?.transaction.as_ref()?.record().started_at();
        TransactionMetrics {
            memory_bytes: self.memory.used(),
            open: open.len(),
            oldest: open.into_iter().filter_map(|id| Some((start(&id)?, id))).min(),
        }
    }

    /// The transactional id of a producer with an open transaction, if this broker coordinates it.
    pub(crate) fn id_of_open(&self, producer: ottla_records::ProducerId) -> Option<Arc<str>> {
        let producer_of =
            |id: &str| Some(self.get(id)?.try_lock().ok()?.transaction.as_ref()?.record().producer.id);
        self.ids(|slot| !slot.is_some_and(Slot::is_idle))
            .into_iter()
            .find(|id| producer_of(id) == Some(producer))
    }

    /// Reserves memory for more partitions of a transaction.
    pub(super) fn reserve_partitions(
        &self,
        slot: &Slot,
        partitions: &[TopicPartition],
    ) -> Result<PartitionMemory, TransactionError> {
        let held = slot.partitions.bytes;
        let more = partitions.len() * PARTITION_BYTES;
        if more == 0 {
            return Ok(PartitionMemory::default());
        }
        // The requests for offsets have no error code that tells every producer to abort.
        if partitions != [OFFSETS_PARTITION] && held + more > self.transaction_bytes_max {
            return Err(TransactionError::TooLarge(self.transaction_bytes_max / PARTITION_BYTES));
        }
        // New transactions leave the headroom to the open ones, which may need it before they can end.
        let fits = || held > 0 || more <= self.memory.spare();
        if !fits() {
            self.evict(Duration::MAX);
        }
        if !fits() {
            return Err(TransactionError::NoMemory);
        }
        let (reservation, overdraft) = match self.reserve(more) {
            Ok(reservation) => (Some(reservation), None),
            Err(_) if slot.partitions.overdraft.is_some() => (None, None),
            Err(error) => (None, Some(self.overdraft.clone().try_acquire_owned().map_err(|_| error)?)),
        };
        Ok(PartitionMemory { bytes: more, reservation, overdraft })
    }

    /// Reserves memory. It evicts idle ids if necessary.
    fn reserve(&self, bytes: usize) -> Result<Reservation, TransactionError> {
        let after_eviction = || {
            self.evict(Duration::MAX);
            self.memory.try_reserve(bytes)
        };
        self.memory.try_reserve(bytes).or_else(after_eviction).ok_or(TransactionError::NoMemory)
    }

    /// Drops all ids but these, whatever their state.
    pub(super) fn retain(&self, stays: impl Fn(&str) -> bool) {
        self.slots.lock().retain(|id, _| stays(id));
    }

    /// Drops the idle ids that were last used at this time or earlier.
    pub(super) fn evict(&self, used_at: Duration) {
        self.slots.lock().retain(|_, slot| {
            Arc::get_mut(slot)
                .map(tokio::sync::Mutex::get_mut)
                .is_none_or(|slot| !slot.is_idle() || slot.used_at > used_at)
        });
    }
}
