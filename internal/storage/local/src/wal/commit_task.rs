//! Small commits on a network thread, so that no thread must wake another.
//!
//! While the WAL thread sleeps, a task of the network thread orders the waiting batches and starts their write. The thread's
//! own `epoll` reports the end of the write, and the task answers the batches. It leaves all other work to the WAL thread.
//!
//! Between these steps, the commit stays in the writer. So the WAL thread can finish it at any time, and nobody waits for a
//! network thread that is busy or gone.

use std::{
    future::poll_fn,
    io, mem,
    os::fd::{AsFd, OwnedFd},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::BoxFuture;
use rustix::process::{Resource, getrlimit};
use tokio::io::{Interest, unix::AsyncFd};

use super::{
    inbox::{Control, WalInbox},
    intake::{Intake, TASK_BYTES_MAX},
    spacing::Spacing,
    writer::{IdleWriter, WalWriter},
};
use crate::system::system;

/// The task begins a commit only this soon after the last one. On a frozen file system, the start of a write blocks its
/// thread. With rarer commits, the saved time is not worth that risk.
const RECENT: Duration = Duration::from_millis(2);
/// If two starts in a row take this long, the file system waits for the disk in them. One slow start may only mean that the thread was preempted.
const SLOW_START: Duration = Duration::from_millis(1);
/// The WAL thread then makes all commits, for this many times as long.
const PAUSE_FACTOR: u32 = 100;
/// A task has two descriptors. So each task requires this many files in the limit of open files.
const OPEN_FILES_PER_TASK: u64 = 128;

/// Creates the task for an intake. `None` if the system cannot report the end of a write, or lacks descriptors.
pub(super) fn new(
    inbox: Arc<WalInbox>,
    intake: Arc<Intake>,
    writer: Arc<IdleWriter>,
) -> Option<BoxFuture<()>> {
    if getrlimit(Resource::Nofile)
        .current
        .is_some_and(|most| most / OPEN_FILES_PER_TASK < intake.number as u64)
    {
        return None;
    }
    #[allow(deprecated, reason = "it is sound for an owned descriptor, and Tokio 1.47 lacks its successor")]
    let register = |descriptor| AsyncFd::with_interest(descriptor, Interest::READABLE).ok();
    let task = Task {
        ended: register(system().new_event()?)?,
        timer: register(system().new_timer()?)?,
        inbox,
        intake,
        spacing: Spacing::default(),
        writing: None,
        last_start: Duration::ZERO,
        paused_until: Duration::ZERO,
        timer_due: Duration::ZERO,
        timer_reached: Duration::ZERO,
    };
    Some(Box::pin(async move {
        if let Err(error) = task.run(&writer).await {
            tracing::debug!("the WAL thread makes all further commits: {error}");
        }
    }))
}

struct Task {
    inbox: Arc<WalInbox>,
    intake: Arc<Intake>,
    ended: AsyncFd<OwnedFd>,
    timer: AsyncFd<OwnedFd>,
    timer_due: Duration,
    /// When the timer last ended. So a pause also ends if a test has stopped the clock.
    timer_reached: Duration,
    spacing: Spacing,
    /// The number of the record whose write this task has started last.
    writing: Option<u64>,
    /// How long the start of the last write took.
    last_start: Duration,
    paused_until: Duration,
}

/// The event that the task waits for next.
enum Next {
    Batch,
    BatchOrTimer,
    EndOfWrite,
}

impl Task {
    async fn run(mut self, idle: &IdleWriter) -> io::Result<()> {
        self.intake.has_task.store(true, Ordering::SeqCst);
        let mut next = Next::Batch;
        loop {
            // `epoll` reports each new event of these descriptors, so the task never reads them.
            match next {
                Next::Batch => self.intake.arrived.notified().await,
                Next::EndOfWrite => {
                    poll_fn(|context| self.ended.poll_read_ready(context)).await?.clear_ready()
                }
                Next::BatchOrTimer => tokio::select! {
                    biased;
                    ready = poll_fn(|context| self.timer.poll_read_ready(context)) => {
                        ready?.clear_ready();
                        self.timer_reached = self.timer_due;
                    }
                    () = self.intake.arrived.notified() => {}
                },
            }
            // The writer leaves its lock, so that nobody uses it after a panic.
            next = if let Some(mut idle) = idle.try_lock()
                && let Some(mut writer) = idle.take()
            {
                let next = self.step(&mut writer);
                *idle = Some(writer);
                next
            } else if self.writing.is_some() {
                self.hand_over()
            } else {
                self.inbox.doorbell.ring();
                Next::Batch
            };
        }
    }

    /// Finishes this task's commit, and begins the next one.
    fn step(&mut self, writer: &mut WalWriter) -> Next {
        let waiting = self.intake.waiting().batches;
        if self.writing == Some(writer.next_lsn)
            && let Some(write) = &mut writer.unfinished
        {
            if write.is_running() {
                return Next::EndOfWrite;
            }
            writer.finish_if_durable();
            if writer.unfinished.is_some() {
                return self.hand_over();
            }
            self.spacing.commit_ended(waiting);
        }
        self.writing = None;
        if waiting == 0 {
            return Next::Batch;
        }
        let now = writer.clock.monotonic();
        let may_start = (self.paused_until..writer.last_commit + RECENT).contains(&now);
        if !may_start || writer.unfinished.is_some() || self.inbox.has_controls() {
            return self.hand_over();
        }
        let reached = now.max(self.timer_reached);
        if let Some(due) = self.spacing.pause_until(waiting, reached)
            && self.set_timer(due, reached)
        {
            return Next::BatchOrTimer;
        }
        let next = self.begin_commit(writer);
        let took = writer.clock.monotonic() - now;
        let shorter = took.min(mem::replace(&mut self.last_start, took));
        if shorter >= SLOW_START {
            self.paused_until = now + shorter * PAUSE_FACTOR;
        }
        next
    }

    fn begin_commit(&mut self, writer: &mut WalWriter) -> Next {
        writer.take_batches();
        let len = writer.record_len(writer.backlog.len(), 0);
        if len > TASK_BYTES_MAX.min(writer.bypass.least_run_bytes()) || !writer.fits(len) {
            return self.hand_over();
        }
        let parcels = writer.backlog.drain(..).collect();
        match writer.prepare(parcels, Vec::new()).map(|write| writer.start(write, self.ended.as_fd())) {
            Some(true) => {
                self.writing = Some(writer.next_lsn);
                Next::EndOfWrite
            }
            Some(false) => self.hand_over(),
            None => Next::Batch,
        }
    }

    fn set_timer(&mut self, due: Duration, now: Duration) -> bool {
        if self.timer_due != due {
            // Forget the end of an earlier time.
            let _ = self.timer.try_io(Interest::READABLE, |_| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
            if system().set_timer(self.timer.as_fd(), due - now).is_ok() {
                self.timer_due = due;
            }
        }
        self.timer_due == due
    }

    /// Leaves this task's commit and the waiting batches to the WAL thread.
    fn hand_over(&mut self) -> Next {
        self.writing = None;
        self.inbox.send(Control::TakeOver);
        Next::Batch
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.intake.has_task.store(false, Ordering::SeqCst);
        self.inbox.send(Control::TakeOver);
    }
}
