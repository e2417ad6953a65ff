//! The appender of a thread. It leaves batches in its append queue, and wakes the WAL thread.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use ottla_storage::{AppendError, Appender, BoxFuture, DeliveryReceiver, Log, Produced, Sender, Ticket};
use tokio::{sync::Notify, time::timeout};

use super::{append_queue::AppendQueue, arrivals::Arrivals, inbox::WalInbox};
use crate::{log::LocalLog, space::Space, wal::Arena};

/// How often a producer that waits for an upload checks whether the broker has begun to refuse records.
const DEADLINE_CHECK: Duration = Duration::from_millis(250);

/// The appender of one network thread.
pub struct LocalAppender {
    pub(crate) queue: Arc<AppendQueue>,
    arena: Arena,
    inbox: Arc<WalInbox>,
    task: Arc<TaskSignals>,
    /// The largest accepted batch in bytes.
    max_batch: usize,
    /// Tells whether the disk is full. `None` in a store without a reserve.
    space: Option<Arc<Space>>,
}

#[derive(Default)]
struct TaskSignals {
    is_running: AtomicBool,
    appended: Notify,
}

/// See [`Appender::wake_task`]. It runs after the tasks that were ready before it, so their batches form one group.
struct WakeTask {
    queue: Arc<AppendQueue>,
    inbox: Arc<WalInbox>,
    signals: Arc<TaskSignals>,
}

impl WakeTask {
    async fn run(self) {
        self.signals.is_running.store(true, Ordering::SeqCst);
        loop {
            self.signals.appended.notified().await;
            let group = self.queue.end_group();
            if group.batches > 0 {
                self.inbox.announce(group);
            }
        }
    }
}

impl Drop for WakeTask {
    fn drop(&mut self) {
        self.signals.is_running.store(false, Ordering::SeqCst);
        self.inbox.announce(Arrivals::UNGROUPED);
    }
}

impl LocalAppender {
    /// Creates an appender, and the receiver of its responses.
    pub(crate) fn new(arena: Arena, inbox: Arc<WalInbox>, max_batch: usize) -> (Self, DeliveryReceiver) {
        arena.add_writer();
        let (queue, receiver) = inbox.add_queue();
        (Self { queue, arena, inbox, task: Arc::default(), max_batch, space: None }, receiver)
    }

    /// Makes the appender refuse batches while the disk is full, and after the [deadline](super::deadline).
    pub(crate) fn watching(self, space: Arc<Space>) -> Self {
        Self { space: Some(space), ..self }
    }

    async fn wait_for_space(&self, bytes: usize) {
        while self.inbox.upload_room.is_full() && !self.inbox.deadline.has_passed() {
            let _ = timeout(DEADLINE_CHECK, self.inbox.upload_room.wait()).await;
        }
        let Some(space) = &self.space else { return self.arena.wait_for_space(bytes).await };
        // On a full disk, no memory of the arena becomes free. `append` then refuses the batch.
        tokio::select! {
            biased;
            () = self.arena.wait_for_space(bytes) => {}
            () = space.full() => {}
        }
    }

    fn announce(&self, group: Arrivals) {
        if group.are_urgent() || !self.task.is_running.load(Ordering::SeqCst) {
            self.inbox.announce(Arrivals::UNGROUPED);
        } else {
            self.task.appended.notify_one();
        }
    }

    /// Why a batch is not accepted at the moment. The appender of markers watches no space, and refuses nothing.
    fn refusal(&self, log: &dyn Log, batch: &Produced) -> Option<AppendError> {
        if self.space.as_ref()?.is_full() {
            return Some(AppendError::DiskFull);
        }
        if ottla_storage::deletion_notes(log).is_closed() {
            return Some(AppendError::Closed);
        }
        let is_refused = |log: &dyn Log| ottla_storage::deletion_notes(log).is_refused();
        if is_refused(log) || batch.order_view.as_deref().is_some_and(is_refused) {
            return Some(AppendError::Backlog);
        }
        self.inbox.deadline.has_passed().then_some(AppendError::Unavailable)
    }
}

#[async_trait]
impl Appender for LocalAppender {
    fn number(&self) -> usize {
        self.queue.number
    }

    fn is_ready(&self, bytes: usize) -> bool {
        self.arena.has_space(bytes) && !self.inbox.upload_room.is_full()
    }

    async fn ready(&self, bytes: usize) {
        if !self.is_ready(bytes) {
            self.wait_for_space(bytes).await;
        }
    }

    fn append(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        let (sender, ticket) = Ticket::new();
        let refused = if log.is_deleted() {
            Some(AppendError::Deleted)
        } else if let Err(error) = batch.check_size(self.max_batch) {
            Some(error)
        } else if let Some(error) = self.refusal(&*log, &batch) {
            self.inbox.refusals.lock().note(log.id(), Sender::of(&batch.header), &error);
            Some(error)
        } else {
            let log: Arc<LocalLog> = log.downcast();
            let left = self.queue.add(&self.arena, log.clone(), batch, sender);
            // A batch behind a run must wait for its end, and that wakes the WAL thread anyway.
            if let Ok(group) = left
                && !log.is_bypassing()
            {
                self.announce(group);
            }
            left.err()
        };
        refused.map_or(ticket, |error| Ticket::done(Err(error)))
    }

    fn wake_task(&self) -> Option<BoxFuture<()>> {
        let task =
            WakeTask { queue: self.queue.clone(), inbox: self.inbox.clone(), signals: self.task.clone() };
        Some(Box::pin(task.run()))
    }
}
