//! The inbox of the WAL thread: the append queues of the network threads, and requests from the other threads.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use ottla_records::{LogId, Offset, ProducerId};
use ottla_storage::{AppendError, DeliveryReceiver, Refusals};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{
    append_queue::{AppendQueue, Chunk},
    arrivals::Arrivals,
    deadline::WriteDeadline,
    deliveries::{deliver, deliveries_for, notify_watchers, refuse},
    sequencer::{ProducerStates, Sequencer},
    spacing::Pause,
};
use crate::{log::LocalLog, upload_room::UploadRoom, wal::Wakeup};

/// Requests to the WAL thread, other than appends.
pub(crate) enum Control {
    /// Make a later log start durable, then publish it.
    LogStart { log: Arc<LocalLog>, offset: Offset, done: oneshot::Sender<Result<(), AppendError>> },
    /// Remove the state of a deleted log, and notify its watchers. After the answer, nothing is appended to
    /// the log.
    Forget { log: Arc<LocalLog>, done: oneshot::Sender<()> },
    /// Return the state of some of these logs, see [`Sequencer::states`]. It contains exactly what is
    /// durable.
    States { logs: Vec<LogId>, after: Option<ProducerId>, answer: oneshot::Sender<Vec<ProducerStates>> },
    /// Forget producers that were silent for longer than this.
    ExpireProducers { max_age_ms: i64 },
    /// Continue in the next file, so that the current one can be freed without further appends.
    NextFile,
    /// Make the records of a buffered file durable, so that the watermark covers them.
    Sync,
    /// Commit the waiting batches, then stop.
    Stop,
}

#[derive(Default)]
struct Controls {
    waiting: Vec<Control>,
    /// Whether the WAL thread has ended. Later requests are dropped.
    closed: bool,
    /// The final state of the sequencer; `None` if the thread panicked.
    left: Option<Sequencer>,
}

/// The inbox of the WAL thread.
#[derive(Default)]
pub(crate) struct WalInbox {
    append_queues: Mutex<Arc<[Arc<AppendQueue>]>>,
    controls: Mutex<Controls>,
    /// Counts the batches that have arrived since the WAL thread last emptied the append queues.
    pub(super) arrivals: Mutex<Arrivals>,
    /// How many batches end the WAL thread's pause. It is 0 outside a pause.
    awaited: AtomicUsize,
    pub(crate) wakeup: Arc<Wakeup>,
    /// The batches that an appender or the WAL thread has refused, because the disk was full or the deadline had passed.
    pub(crate) refusals: Arc<Mutex<Refusals>>,
    pub(crate) deadline: WriteDeadline,
    pub(crate) upload_room: Arc<UploadRoom>,
}

impl WalInbox {
    /// Adds the append queue of a network thread. Also returns the receiver of its responses.
    pub(super) fn add_queue(&self) -> (Arc<AppendQueue>, DeliveryReceiver) {
        let mut append_queues = self.append_queues.lock();
        let (queue, receiver) = AppendQueue::new(append_queues.len());
        *append_queues = append_queues.iter().chain([&queue]).cloned().collect();
        (queue, receiver)
    }

    /// The append queues of all network threads.
    pub(super) fn append_queues(&self) -> Arc<[Arc<AppendQueue>]> {
        self.append_queues.lock().clone()
    }

    /// Tells the appenders that watch these logs that they have changed.
    pub(crate) fn notify_watchers<'a>(&self, logs: impl IntoIterator<Item = &'a Arc<LocalLog>>) {
        let append_queues = self.append_queues();
        let mut deliveries = deliveries_for(&append_queues);
        logs.into_iter().for_each(|log| notify_watchers(log, &mut deliveries));
        deliver(&append_queues, deliveries);
    }

    /// Wakes the WAL thread for new batches, unless it pauses for more of them.
    pub(super) fn announce(&self, new: Arrivals) {
        let mut arrivals = self.arrivals.lock();
        arrivals.add(new);
        if arrivals.end_pause(self.awaited.load(Ordering::SeqCst)) {
            drop(arrivals);
            self.wakeup.wake();
        }
    }

    /// Lets the WAL thread wait for more batches. A request also ends the pause.
    pub(super) fn pause(&self, Pause { batches, time_max }: Pause) {
        self.awaited.store(batches, Ordering::SeqCst);
        self.wakeup.pause_unless(time_max, || self.has_controls() || self.arrivals.lock().end_pause(batches));
        self.awaited.store(0, Ordering::SeqCst);
    }

    /// Takes the waiting requests.
    pub(super) fn take_controls(&self) -> Vec<Control> {
        std::mem::take(&mut self.controls.lock().waiting)
    }

    /// Sends a request.
    pub(crate) fn send(&self, control: Control) {
        let mut controls = self.controls.lock();
        if !controls.closed {
            controls.waiting.push(control);
            self.wakeup.wake();
        }
    }

    /// Returns the state of some of these logs, see [`Sequencer::states`]. Works even after the WAL thread
    /// has ended.
    pub(crate) fn states(&self, logs: Vec<LogId>, after: Option<ProducerId>) -> Vec<ProducerStates> {
        let (answer, states) = oneshot::channel();
        self.send(Control::States { logs: logs.clone(), after, answer });
        states.blocking_recv().unwrap_or_else(|_| {
            let controls = self.controls.lock();
            controls.left.as_ref().map_or_else(Vec::new, |sequencer| sequencer.states(&logs, after))
        })
    }

    /// Whether any requests are waiting.
    pub(super) fn has_controls(&self) -> bool {
        !self.controls.lock().waiting.is_empty()
    }

    /// Answers all waiting requests after the WAL thread has panicked.
    pub(crate) fn abandon(&self) {
        self.refuse_all(
            Vec::new(),
            &AppendError::Failed("the thread of the write-ahead log has panicked".into()),
        );
        self.close(None);
    }

    /// Refuses these chunks, all waiting appends, and all later ones.
    pub(super) fn refuse_all(&self, mut chunks: Vec<Chunk>, why: &AppendError) {
        let append_queues = self.append_queues();
        for queue in append_queues.iter() {
            queue.close(why.clone());
            queue.take(&mut chunks);
        }
        refuse(&append_queues, chunks, why);
    }

    /// Drops all waiting and later requests. Keeps the final state of the sequencer for
    /// [`states`](Self::states).
    pub(super) fn close(&self, left: Option<Sequencer>) {
        let mut controls = self.controls.lock();
        controls.closed = true;
        controls.left = left;
        let unanswered = std::mem::take(&mut controls.waiting);
        drop((controls, unanswered));
    }

    /// Whether any requests or appends are waiting.
    pub(super) fn has_work(&self) -> bool {
        self.has_controls() || self.append_queues.lock().iter().any(|queue| queue.has_batches())
    }
}
