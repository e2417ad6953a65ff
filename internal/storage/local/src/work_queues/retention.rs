//! The work queue of the retention thread, and the checkpointer's schedule for it.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_records::LogId;
use ottla_storage::{Log, LogSettings};
use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::{log::LocalLog, space::SegmentSizes};

/// How often the used space is compared with the limit for the whole disk, if the logs grow slowly.
const DISK_INTERVAL: Duration = Duration::from_secs(5);

/// The work queue of the retention thread.
#[derive(Debug, Default)]
pub(crate) struct RetentionQueue {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Whether to check all logs.
    all: bool,
    /// Whether to check the used space.
    disk: bool,
    /// Logs that may have segments without needed records.
    logs: HashMap<LogId, Arc<LocalLog>>,
    /// The callers that wait for the erasure of all deleted records.
    erasures: Vec<oneshot::Sender<Result<(), Vec<String>>>>,
    /// By how many bytes the logs have grown since that last caused a check of the used space.
    grown_bytes: u64,
    /// The growth that causes such a check.
    step_bytes: u64,
    /// `None` without a limit for the whole disk.
    segment_sizes: Option<SegmentSizes>,
    /// `None` without a bucket.
    tiered: Option<TieredGrowth>,
    /// The growth that causes a check while readers keep expired records. `None` while they keep none.
    waiting_step_bytes: Option<u64>,
    /// Whether eviction waits for a base in the bucket.
    base_wanted: bool,
    stopped: bool,
}

/// How logs may grow, so that eviction keeps up with them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TieredGrowth {
    /// The growth that causes a check of the used space.
    pub(crate) step_bytes: u64,
    /// The largest segment of a tiered log.
    pub(crate) segment_bytes: u32,
}

/// The work of the retention thread.
pub(crate) enum Work {
    /// Check all logs.
    All,
    /// Remove the segments of these logs that have no needed records.
    Remove(Vec<Arc<LocalLog>>),
    /// Erase the deleted records of all logs, whatever their age.
    Erase(oneshot::Sender<Result<(), Vec<String>>>),
    /// Check the used space.
    Disk,
}

impl RetentionQueue {
    /// Requests a check of all logs.
    pub(crate) fn check_all(&self) {
        self.state.lock().all = true;
        self.wake.notify_one();
    }

    /// Requests the removal of the segments that lie before the log start. The log start has moved, or the flusher
    /// does not write to the last segment any more.
    pub(crate) fn remove_segments(&self, log: Arc<LocalLog>) {
        self.state.lock().logs.insert(log.id(), log);
        self.wake.notify_one();
    }

    /// Requests the erasure of all deleted records. The channel closes if the thread stops first.
    pub(crate) fn erase_deleted(&self) -> oneshot::Receiver<Result<(), Vec<String>>> {
        let (done, erased) = oneshot::channel();
        let mut state = self.state.lock();
        if !state.stopped {
            state.erasures.push(done);
            self.wake.notify_one();
        }
        erased
    }

    /// Counts appended bytes. Fast producers would fill the disk between two regular checks.
    pub(crate) fn add_growth(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.grown_bytes += bytes;
        let steps = state.tiered.map(|it| it.step_bytes).into_iter().chain(state.waiting_step_bytes);
        if state.grown_bytes > steps.fold(state.step_bytes, u64::min) {
            state.grown_bytes = 0;
            state.disk = true;
            self.wake.notify_one();
        }
    }

    /// Sets the growth that causes a check of the used space, and the sizes of segments.
    pub(crate) fn limit_growth(&self, step_bytes: u64, segment_sizes: Option<SegmentSizes>) {
        let mut state = self.state.lock();
        state.step_bytes = step_bytes;
        state.segment_sizes = segment_sizes;
    }

    pub(crate) fn watch_waiting(&self, step_bytes: Option<u64>) {
        self.state.lock().waiting_step_bytes = step_bytes;
    }

    pub(crate) fn limit_tiered_growth(&self, growth: TieredGrowth) {
        self.state.lock().tiered = Some(growth);
    }

    /// The size at which a log with these settings begins a new segment.
    pub(crate) fn segment_bytes(&self, log: &LocalLog, settings: &LogSettings) -> u32 {
        if settings.tiering.is_some() {
            let tiered = self.state.lock().tiered;
            return tiered.map_or(u32::MAX, |it| it.segment_bytes).min(settings.segment_bytes);
        }
        let sizes = self.state.lock().segment_sizes.filter(|_| is_expendable(settings));
        sizes.map_or(u32::MAX, |sizes| sizes.of_log(log.size())).min(settings.segment_bytes)
    }

    /// Whether a check of the used space was requested. The caller must then do it.
    pub(crate) fn take_disk_check(&self) -> bool {
        std::mem::take(&mut self.state.lock().disk)
    }

    pub(crate) fn check_disk(&self) {
        self.state.lock().disk = true;
        self.wake.notify_one();
    }

    /// Requests a base in the bucket.
    pub(crate) fn want_base(&self) {
        self.state.lock().base_wanted = true;
    }

    pub(crate) fn is_base_wanted(&self) -> bool {
        self.state.lock().base_wanted
    }

    /// Ends the request for a base.
    pub(crate) fn base_confirmed(&self) {
        self.state.lock().base_wanted = false;
        self.check_disk();
    }

    /// Stops the thread after its current work.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.stopped = true;
        state.erasures.clear();
        self.wake.notify_one();
    }

    /// Whether the thread must stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    /// Waits for work. `None` when the thread must stop.
    pub(crate) fn wait(&self) -> Option<Work> {
        let mut state = self.state.lock();
        loop {
            if state.stopped {
                return None;
            }
            if let Some(done) = state.erasures.pop() {
                return Some(Work::Erase(done));
            }
            if !state.logs.is_empty() {
                return Some(Work::Remove(std::mem::take(&mut state.logs).into_values().collect()));
            }
            if std::mem::take(&mut state.all) {
                return Some(Work::All);
            }
            if std::mem::take(&mut state.disk) {
                return Some(Work::Disk);
            }
            self.wake.wait(&mut state);
        }
    }

    /// Whether a check of all logs was requested.
    #[cfg(test)]
    pub(crate) fn has_work(&self) -> bool {
        self.state.lock().all
    }
}

/// Decides when the retention thread has work.
pub(crate) struct RetentionSchedule {
    interval: Duration,
    last: Duration,
    /// Whether there is a limit for the whole disk, or a bucket.
    watches_disk: bool,
    last_disk: Duration,
}

impl RetentionSchedule {
    /// Requests a check of all logs once in each `interval`.
    pub(crate) fn new(interval: Duration, watches_disk: bool) -> Self {
        Self { interval, last: Duration::ZERO, watches_disk, last_disk: Duration::ZERO }
    }

    /// Requests the checks that are due at `now`.
    pub(crate) fn run(&mut self, queue: &RetentionQueue, now: Duration) {
        if now >= self.last + self.interval {
            self.last = now;
            queue.check_all();
        }
        let watches_disk = || self.watches_disk || queue.state.lock().waiting_step_bytes.is_some();
        if now >= self.last_disk + DISK_INTERVAL && watches_disk() {
            self.last_disk = now;
            queue.check_disk();
        }
    }
}

/// Whether the limit may delete records of a log with these settings. In a tiered log, it would free nothing until it had deleted
/// all evicted records.
pub(crate) fn is_expendable(settings: &LogSettings) -> bool {
    settings.is_expendable && settings.kept_from.is_none() && settings.tiering.is_none()
}
