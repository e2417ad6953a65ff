//! The changes of logs that the copy in the bucket lacks. A store without a bucket tracks nothing.
//!
//! A restore needs every batch, even a deleted one, to follow transactions. So uncopied batches are *held* for a limited time:
//! the log start may pass them, but nothing removes or compacts their bytes.

use std::{
    collections::HashMap,
    mem,
    ops::Range,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Clock, Log};
use parking_lot::{Mutex, MutexGuard};

use crate::{
    log::{LocalLog, LogEnd},
    segment::SegmentFiles,
    upload_room::UploadRoom,
};

/// How long batches are held for the next cut.
const CUT_HOLD: Duration = Duration::from_secs(60);
/// The same while the disk has room. A backlog can travel in several cuts only if it still has all its batches.
const BACKLOG_HOLD: Duration = Duration::from_hours(1);
/// How long they are held for a base, which must first upload its last pieces.
const BASE_HOLD: Duration = Duration::from_secs(600);
const NOTHING_HELD: Offset = Offset(i64::MAX);

#[derive(Default)]
pub(crate) struct Uncopied(OnceLock<Arc<Mutex<LogChanges>>>);

pub(crate) struct LogChanges {
    clock: Arc<dyn Clock>,
    files: Arc<SegmentFiles>,
    logs: HashMap<LogId, ChangedLog>,
    /// The length of all batches since the tracking began.
    pub(crate) appended_bytes: u64,
    /// The number of these batches, and of new log starts.
    pub(crate) count: u64,
    /// Set if readers see only the batches that the bucket has.
    pub(crate) upload_room: Option<Arc<UploadRoom>>,
    /// How many moments were taken.
    pub(crate) moments: u64,
    /// Whether [`BACKLOG_HOLD`] applies.
    pub(crate) holds_backlog: bool,
    /// Whether deleted records are being erased before the first base. Nothing is held then.
    pub(crate) is_erasing: bool,
    tails: Weak<Mutex<HeldTails>>,
    /// The logs whose deleted batches were not removed because they were held.
    delayed: HashMap<LogId, Arc<LocalLog>>,
}

struct ChangedLog {
    log: Arc<LocalLog>,
    copied: Range<Offset>,
    /// `None` if the disk has needed the space.
    held_since: Option<Duration>,
}

/// The start and the end of a log: in the copy, and at one moment.
pub(crate) struct LogChange {
    pub(crate) log: Arc<LocalLog>,
    pub(crate) copied: Range<Offset>,
    pub(crate) present: Range<Offset>,
    /// The end when this was read.
    pub(crate) end: LogEnd,
}

/// Keeps the batches after the next checkpoint readable for a base, until it is dropped or a newer one exists.
#[must_use]
pub struct TailHold {
    _tails: Arc<Mutex<HeldTails>>,
}

struct HeldTails {
    /// A log that is missing here is new, so all of it is held.
    starts: HashMap<LogId, Offset>,
    until: Duration,
}

impl Uncopied {
    /// Begins the tracking.
    pub(crate) fn track(&self, clock: Arc<dyn Clock>, files: Arc<SegmentFiles>) -> Arc<Mutex<LogChanges>> {
        let (logs, appended_bytes, moments, holds_backlog, is_erasing, tails, delayed) = Default::default();
        let changes = LogChanges {
            clock,
            files,
            logs,
            appended_bytes,
            count: 0,
            upload_room: None,
            moments,
            holds_backlog,
            is_erasing,
            tails,
            delayed,
        };
        self.0.get_or_init(|| Arc::new(Mutex::new(changes))).clone()
    }

    /// The WAL thread holds this lock while it publishes a commit, so other holders see only whole commits.
    pub(crate) fn lock(&self) -> Option<MutexGuard<'_, LogChanges>> {
        self.0.get().map(|changes| changes.lock())
    }

    /// Lowers the offset `end`, which the log has reached, to the first held one.
    pub(crate) fn unheld_end(&self, log: LogId, end: Offset) -> Offset {
        self.lock().map_or(end, |changes| changes.held_from(log).min(end))
    }

    /// The bytes before this offset may be removed. It is the log start, unless earlier batches are held.
    pub(crate) fn removable_end(&self, log: &Arc<LocalLog>) -> Offset {
        let log_start = log.bounds().log_start;
        let end = self.unheld_end(log.id(), log_start);
        if end < log_start
            && let Some(mut changes) = self.lock()
        {
            changes.delayed.insert(log.id(), log.clone());
        }
        end
    }

    /// Ends the holds of a log that reach below `offset`, because the disk needs that space.
    pub(crate) fn give_up_before(&self, log: LogId, offset: Offset) {
        let Some(mut changes) = self.lock() else { return };
        if let Some(changed) = changes.logs.get_mut(&log).filter(|it| it.copied.end < offset) {
            changed.held_since = None;
        }
        if let Some(tails) = changes.tails.upgrade() {
            tails.lock().starts.entry(log).and_modify(|start| *start = offset.max(*start)).or_insert(offset);
        }
    }
}

impl LogChanges {
    /// Call this before a new batch or log start becomes visible.
    pub(crate) fn note(&mut self, log: &Arc<LocalLog>, bytes: usize) {
        self.appended_bytes += bytes as u64;
        self.count += 1;
        if let Some(room) = &self.upload_room {
            room.add(bytes as u64);
            log.state.hide_new_batches();
        }
        self.logs.entry(log.id()).or_insert_with(|| ChangedLog {
            log: log.clone(),
            copied: offsets_of(log),
            held_since: Some(self.clock.monotonic()),
        });
    }

    pub(crate) fn hides_batches(&self) -> bool {
        self.upload_room.is_some()
    }

    /// The changes so far. The state database already has the deletion of each log that this leaves out.
    pub(crate) fn list(&self) -> Vec<LogChange> {
        let live = self.logs.values().filter(|it| !it.log.is_deleted());
        live.map(|it| LogChange::new(it.log.clone(), it.copied.clone())).collect()
    }

    /// The changes of one log, if it has any.
    pub(crate) fn of(&self, log: LogId) -> Option<LogChange> {
        self.logs.get(&log).map(|it| LogChange::new(it.log.clone(), it.copied.clone()))
    }

    /// Records that the copy has these offsets of a log, which it had at the time `at`.
    pub(crate) fn confirm(&mut self, log: LogId, copied: Range<Offset>, at: Duration) {
        if let Some(changed) = self.logs.get_mut(&log) {
            changed.copied = copied;
            changed.held_since = Some(at);
        }
    }

    /// Forgets the logs that need no cut. Returns those whose removal of deleted batches should be tried again.
    pub(crate) fn prune(&mut self) -> HashMap<LogId, Arc<LocalLog>> {
        self.logs.retain(|_, it| !it.log.is_deleted() && it.copied != offsets_of(&it.log));
        mem::take(&mut self.delayed)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    pub(crate) fn hold_tails(&mut self, starts: HashMap<LogId, Offset>) -> TailHold {
        let tails = Arc::new(Mutex::new(HeldTails { starts, until: self.clock.monotonic() + BASE_HOLD }));
        self.tails = Arc::downgrade(&tails);
        TailHold { _tails: tails }
    }

    fn held_from(&self, log: LogId) -> Offset {
        if self.is_erasing || self.files.sealed.space.is_full() {
            return NOTHING_HELD;
        }
        let now = self.clock.monotonic();
        let hold = if self.holds_backlog { BACKLOG_HOLD } else { CUT_HOLD };
        let is_held = |it: &&ChangedLog| it.held_since.is_some_and(|since| now < since + hold);
        let for_cut = self.logs.get(&log).filter(is_held).map(|it| it.copied.end);
        let for_base = self.tails.upgrade().and_then(|tails| {
            let tails = tails.lock();
            (now < tails.until).then(|| tails.starts.get(&log).copied().unwrap_or(Offset::ZERO))
        });
        for_cut.unwrap_or(NOTHING_HELD).min(for_base.unwrap_or(NOTHING_HELD))
    }
}

impl LogChange {
    pub(crate) fn new(log: Arc<LocalLog>, copied: Range<Offset>) -> Self {
        Self { present: offsets_of(&log), end: log.view(|view| view.end()), log, copied }
    }
}

fn offsets_of(log: &LocalLog) -> Range<Offset> {
    log.view(|view| view.log_start..view.high_watermark)
}
