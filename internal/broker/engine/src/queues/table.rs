//! The open queues of a broker, and the timer that ends their locks.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_budget::{Budget, Reservation};
use ottla_coordinator::share::Holder;
use ottla_storage::{ReadError, ShareKey};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};

use super::{
    context::{QueueContext, QueueError},
    empty_offsets::EmptyOffsets,
    isolation::Members,
    kept::ExcerptMemory,
    last_errors::LastErrors,
    pressure,
    queue::Queue,
};
use crate::{
    Catalog, Env, Topic, WaitingRecords, groups::share_rows::new_version, records::RecordReader,
    services::periodic,
};

const SWEEP_TICKS: u128 = periodic::QUEUE_PAGE_SWEEP.as_millis() / periodic::QUEUE_LOCKS.as_millis();

pub struct Queues {
    pub(super) context: Arc<QueueContext>,
    /// The queues that sessions use, or that have work left.
    pub(super) table: Mutex<BTreeMap<ShareKey, Arc<Queue>>>,
    pub(super) empty_offsets: EmptyOffsets,
    pub(super) members: Members,
    /// A hash of the log starts before which all deleted jobs are counted.
    pub(super) reviewed_log_starts: AtomicU64,
    /// Until when each group counts as having HTTP workers, on the monotonic clock.
    http_workers: Mutex<BTreeMap<Arc<str>, Duration>>,
    last_holder: AtomicU64,
    opened: Notify,
}

impl Queues {
    pub(crate) fn new(
        env: Arc<Env>,
        catalog: Arc<Catalog>,
        reader: RecordReader,
        waiting: Arc<WaitingRecords>,
    ) -> Self {
        let memory = Budget::new(env.settings().memory.queues);
        let context = Arc::new(QueueContext {
            env,
            catalog,
            reader,
            excerpts: ExcerptMemory::new(memory.total()),
            memory,
            last_errors: LastErrors::default(),
            waiting,
            has_dead_records: Notify::new(),
            has_pages_to_move: Notify::new(),
            should_sweep_pages: Notify::new(),
        });
        Self {
            context,
            table: Mutex::default(),
            empty_offsets: EmptyOffsets::default(),
            members: Members::default(),
            reviewed_log_starts: AtomicU64::new(0),
            http_workers: Mutex::default(),
            last_holder: AtomicU64::new(0),
            opened: Notify::new(),
        }
    }

    /// The memory of queues, and of the sessions that use them.
    pub fn memory(&self) -> &Budget {
        &self.context.memory
    }

    pub fn reserve(&self, bytes: usize) -> Result<Reservation, QueueError> {
        self.context.reserve(bytes)
    }

    /// Whether HTTP workers of any broker use the group in this broker's partitions. They are no members of the group.
    pub fn has_http_workers(&self, group: &str) -> bool {
        self.http_workers.lock().get(group).is_some_and(|until| self.context.env.clock.monotonic() < *until)
    }

    pub(crate) fn note_http_workers(&self, group: &Arc<str>, duration: Duration) {
        let mut groups = self.http_workers.lock();
        let now = self.context.env.clock.monotonic();
        if !groups.contains_key(group) {
            groups.retain(|_, until| now < *until);
        }
        let until = groups.entry(group.clone()).or_default();
        *until = (now + duration).max(*until);
    }

    /// A name for a new session.
    pub fn new_holder(&self) -> Holder {
        Holder(self.last_holder.fetch_add(1, Ordering::Relaxed))
    }

    /// The queue of a group in a partition that exists. `waiter` is notified whenever it may have records again, except for new ones.
    pub fn open(
        &self,
        group: &Arc<str>,
        topic: &Topic,
        partition: i32,
        waiter: &Arc<Notify>,
    ) -> Result<Arc<Queue>, QueueError> {
        let log = topic.partition(partition).ok_or(ReadError::Deleted)?.clone();
        self.context.env.ownership.leader_epoch_of(&log).ok_or(ReadError::Moved)?;
        let key = ShareKey { group: group.clone(), partition: topic.offset_key(partition) };
        let mut table = self.table.lock();
        if !table.contains_key(&key) {
            let queue = Queue::new(self.context.clone(), key.clone(), topic.name.clone(), log)?;
            table.insert(key.clone(), Arc::new(queue));
            self.opened.notify_one();
        }
        let queue = table[&key].clone();
        queue.add_waiter(waiter);
        Ok(queue)
    }

    /// Stores the start of a group whose member cannot be served now. Otherwise a group that starts at the end would skip all
    /// records until then. After a failure, the member's next request tries again.
    pub async fn keep_start(&self, group: &Arc<str>, topic: &Topic, partition: i32) {
        let key = ShareKey { group: group.clone(), partition: topic.offset_key(partition) };
        let store = self.context.env.storage.groups();
        if let Some(log) = topic.partition(partition)
            && store.shares(group, Some(key.partition)).await.is_ok_and(|rows| rows.is_empty())
        {
            let _ = self.context.claim_first_row(&key, new_version(&*self.context.env.random), log).await;
        }
    }

    /// Whether queues use so much of their memory that they will soon slow down.
    pub(crate) fn is_memory_almost_full(&self) -> bool {
        pressure::is_almost_full(self.context.needed_bytes(), self.memory().total())
    }

    /// The share groups whose records in back-off keep new ones from the members, with the number of such partitions on this broker.
    pub(crate) fn stalled_groups(&self) -> BTreeMap<Arc<str>, usize> {
        self.count_partitions(Queue::is_stalled)
    }

    /// The same for the groups whose recent jobs have all failed.
    pub(crate) fn failing_groups(&self) -> BTreeMap<Arc<str>, usize> {
        self.count_partitions(|queue| queue.with(|it| it.window.is_failing()).unwrap_or(false))
    }

    fn count_partitions(&self, counts: fn(&Queue) -> bool) -> BTreeMap<Arc<str>, usize> {
        let mut groups = BTreeMap::new();
        for queue in self.all().iter().filter(|it| counts(it)) {
            *groups.entry(queue.key.group.clone()).or_default() += 1;
        }
        groups
    }

    /// Waits until a queue may have dead records. Only one task may call this.
    pub(crate) async fn wait_for_dead_records(&self) {
        self.context.has_dead_records.notified().await;
    }

    pub(crate) fn all(&self) -> Vec<Arc<Queue>> {
        self.table.lock().values().cloned().collect()
    }

    /// Ends the locks and waits that are due, and closes unused queues. Never returns.
    pub(crate) async fn run_timer(&self) {
        let mut ticks = 0;
        loop {
            if self.table.lock().is_empty() {
                self.opened.notified().await;
            }
            sleep(periodic::QUEUE_LOCKS).await;
            for group in self.all().chunk_by(|one, next| one.key.group == next.key.group) {
                Queue::judge_together(group);
                group.iter().for_each(|queue| queue.tick());
            }
            self.table
                .lock()
                .retain(|_, queue| Arc::strong_count(queue) > 1 || queue.has_work() || queue.has_locks());
            ticks = (ticks + 1) % SWEEP_TICKS;
            if ticks == 0 {
                self.context.should_sweep_pages.notify_one();
            }
        }
    }
}
