//! Gives the copier of a bucket the data of a running storage. There is no network here, and all calls block.
//!
//! | module | contents |
//! |---|---|
//! | `cut` | takes a consistent moment, and sends the changes up to it |
//! | `backlog` | keeps earlier moments while the copy is behind |
//! | [`files`] | the segments and sealed files of a base |
//! | `pages` | the changed pages of the state database |
//! | `steps` | the moments between two cuts, and what readers see, with `durability = "bucket"` |
//!
//! The WAL thread lists the changed logs in `uncopied`.

mod backlog;
mod cut;
pub mod files;
mod pages;
mod steps;

use std::{mem, ops::Range, path::Path, sync::Arc, time::Duration};

use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::Log;
use ottla_storage_files::data_dir::read_access;
pub use ottla_storage_state::StateCopy;
use ottla_storage_state::{PAGE, StateDb};
use parking_lot::Mutex;
use thiserror::Error;

use self::backlog::Backlog;
pub use self::cut::{Moment, Since};
use super::LogStore;
pub use crate::work_queues::TailHold;
use crate::{log::LocalLog, work_queues::LogChanges};

/// The changes of a storage since the last confirmed moment.
#[derive(Clone)]
pub struct Capture {
    logs: Arc<LogStore>,
    state: Arc<StateDb>,
    dir: Arc<Path>,
    changes: Arc<Mutex<LogChanges>>,
    confirmed: Arc<Mutex<Option<Moment>>>,
    last_step: Arc<Mutex<Option<Arc<Moment>>>>,
    backlog: Arc<Mutex<Backlog>>,
}

/// A part of a cut. A restore applies the parts in their order, and ignores the logs that are not live in the end.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Captured<'a> {
    /// At most 256 KiB for [`StateCopy::apply`].
    Pages(&'a [u8]),
    /// It follows the batches before `offset`.
    LogStart { log: LogId, offset: Offset },
    /// Verified batches that continue the log, even before its start: at most 256 KiB, or a single batch.
    Batches { log: LogId, bytes: &'a [u8] },
    /// These offsets continue the log, but are damaged on the disk.
    Hole { log: LogId, offsets: Range<Offset> },
    /// The content of the file `clock`.
    Clock(&'a [u8]),
    /// The content of the file `access.state`.
    Access(&'a [u8]),
}

/// Receives the parts of a cut. An error ends the cut.
pub type Sink<'a, E> = &'a mut dyn FnMut(Captured<'_>) -> Result<(), E>;

#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum CaptureError {
    /// Only a new base can continue the copy.
    #[error("records were deleted or compacted before their upload")]
    Gap,
    /// A later attempt may succeed.
    #[error("{0}")]
    Failed(String),
}

/// A commit of the state database.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct StateVersion(u64);

impl Capture {
    pub(crate) fn start(logs: Arc<LogStore>, state: Arc<StateDb>) -> Self {
        let files = &logs.readers.files;
        let changes = logs.queues.uncopied.track(logs.time().clone(), files.clone());
        let dir = files.root().parent().unwrap_or(files.root()).into();
        Self {
            logs,
            state,
            dir,
            changes,
            confirmed: Arc::default(),
            last_step: Arc::default(),
            backlog: Arc::default(),
        }
    }

    /// Whether a cut is needed. Call this regularly, even during an outage, because it also frees the batches whose hold has ended.
    pub fn has_changes(&self) -> bool {
        self.prune();
        let access = self.access();
        self.has_commits() || self.confirmed.lock().as_ref().is_none_or(|it| it.access != access)
    }

    /// Whether a log or the database has changed since the confirmed moment. This does no I/O.
    pub fn has_commits(&self) -> bool {
        let has_changed_logs = !self.changes.lock().is_empty();
        let commit = self.state.page_versions().map_or(u64::MAX, |versions| versions.last_to_copy());
        has_changed_logs || self.confirmed.lock().as_ref().is_none_or(|it| it.commit < commit)
    }

    /// Whether the database has changed since a version, apart from the catalog.
    pub fn has_commits_after(&self, version: StateVersion) -> bool {
        self.state.page_versions().is_ok_and(|versions| versions.last_to_copy() > version.0)
    }

    /// The length of the batches since the confirmed moment.
    pub fn uncopied_bytes(&self) -> u64 {
        let copied = self.confirmed.lock().as_ref().map_or(0, |moment| moment.appended_bytes);
        self.changes.lock().appended_bytes - copied
    }

    /// About how many bytes the logs have beyond the `ends` of a moment that an earlier run has taken in `epoch`. `None` if a log
    /// has lost records of that moment, or has others at their offsets.
    pub fn bytes_after(&self, ends: &dyn Fn(LogId) -> Offset, epoch: LeaderEpoch) -> Option<u64> {
        let of_log = |log: &Arc<LocalLog>| {
            let end = ends(log.id());
            log.view(|view| {
                let is_same = end <= view.high_watermark && view.epochs.at(end.plus(-1)) <= Some(epoch);
                let [later, all] = [end, view.log_start].map(|from| (view.high_watermark.0 - from.0) as f64);
                is_same.then(|| (view.size() as f64 * (later / all.max(1.0)).min(1.0)) as u64)
            })
        };
        self.live_logs().iter().map(of_log).sum()
    }

    /// The leader epoch of this run.
    pub fn epoch(&self) -> LeaderEpoch {
        self.logs.epoch()
    }

    /// Records that the cut of this moment is stored, so that the next one continues there.
    pub fn confirm(&self, mut moment: Moment) {
        self.reveal(&mut moment);
        *self.last_step.lock() = None;
        for (log, copied) in mem::take(&mut moment.logs) {
            self.changes.lock().confirm(log, copied, moment.at);
        }
        *self.confirmed.lock() = Some(moment);
        self.moments();
        self.prune();
    }

    /// See [`LogStore::erase_before_backup`]. Call it only while no cut can be continued, because no batch is held meanwhile.
    pub fn erase_deleted(&self, patience: Duration) -> Result<(), String> {
        // A new data directory has no deleted records yet.
        if self.epoch() == LeaderEpoch(0) {
            return Ok(());
        }
        self.changes.lock().is_erasing = true;
        let outcome = self.logs.erase_before_backup(patience);
        self.changes.lock().is_erasing = false;
        outcome
    }

    /// Sends the pages of the state database, except for those that change meanwhile. A later [base](Since::Base) adds them.
    /// Cuts may run beside this.
    pub fn whole_state<E: From<CaptureError>>(&self, each: Sink<'_, E>) -> Result<StateVersion, E> {
        let commit = self.send_pass(0, each)?;
        self.state.page_versions().and_then(|versions| versions.check_sum()).map_err(pages::failed)?;
        Ok(StateVersion(commit))
    }

    /// The length of the pages that have changed since a version, or of all pages.
    pub fn state_bytes(&self, since: Option<StateVersion>) -> u64 {
        let first = since.map_or(0, |version| version.0 + 1);
        self.state.page_versions().map_or(0, |versions| versions.count_from(first) as u64 * PAGE as u64)
    }

    pub fn files(&self) -> files::Files {
        files::Files::new(self.logs.clone())
    }

    /// Call this before the checkpoint of a base, and keep the result until its cut is taken.
    pub fn hold_tails(&self) -> TailHold {
        let starts =
            self.live_logs().iter().map(|log| (log.id(), log.view(|view| view.tail_start()))).collect();
        self.changes.lock().hold_tails(starts)
    }

    /// Refuses new batches from this time of the monotonic clock on, until the next call. Transactions can still end.
    pub fn refuse_writes_after(&self, deadline: Duration) {
        self.logs.inbox.deadline.set(self.logs.time().clone(), deadline);
    }

    /// Makes the storage [lack its lease](ottla_storage::Storage::lacks_lease), and refuse new batches, while this holds.
    pub fn require_lease(&self, has_ended: Box<dyn Fn() -> bool + Send + Sync>) {
        self.logs.inbox.deadline.lease.get_or_init(|| has_ended);
    }

    fn prune(&self) {
        let delayed = self.changes.lock().prune();
        delayed.into_values().for_each(|log| self.logs.queues.retention.remove_segments(log));
    }

    fn live_logs(&self) -> Vec<Arc<LocalLog>> {
        self.logs.logs.lock().values().filter(|log| !log.is_deleted()).cloned().collect()
    }

    /// `ottla init` can write this file while the broker runs. If it disappears, the copy keeps it.
    fn access(&self) -> Option<Vec<u8>> {
        let mark = read_access(self.logs.readers.files.disk().as_ref(), &self.dir);
        mark.map(|mark| mark.encode().into()).or_else(|| self.confirmed.lock().as_ref()?.access.clone())
    }
}
