//! The options of the copier, and the state that its threads share.

use std::{
    fmt::Display,
    io,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_health::catalogue::BACKUP_FAILS;
use ottla_records::TimestampMs;
use ottla_storage::{
    BackupError, Clock, FaultHandler, TimeJudge,
    conditions::{Case, Conditions},
};
use ottla_storage_local::capture::{Capture, CaptureError, StateVersion};
use parking_lot::{Condvar, Mutex, MutexGuard};
use thiserror::Error;
use tokio::sync::{oneshot, watch};

use crate::{
    bucket::{Bucket, BucketError},
    claims::{Claim, ClaimError},
    cuts::{Base, CutId},
    failover::Wait,
    pieces::{Pieces, PiecesError, PreparedBase},
    restore::RestoreOptions,
};

#[derive(Clone, Debug)]
pub struct CopyOptions {
    /// The time between two cuts (`bucket.interval.ms`).
    pub interval: Duration,
    /// Whether a change is acknowledged only when the bucket has it (`durability = "bucket"`).
    pub is_awaited: bool,
    /// How far a restore can go back (`bucket.history.ms`).
    pub history: Duration,
    /// Writes are refused if the copy is older than this (`bucket.max.lag.ms`).
    pub max_lag: Option<Duration>,
    /// A base is due after this time, if anything has changed.
    pub base_interval: Duration,
    /// A base is due when the cuts since the last one have this length.
    pub base_bytes: u64,
    /// With more uncopied bytes, the copy is far behind. Cuts and bases then no longer share the link.
    pub backlog_bytes: u64,
    /// The longest time that a stop waits for its last cut (`bucket.stop.timeout.ms`).
    pub stop_limit: Duration,
    /// Whether a restore, or a start after a crash, gives a running broker the time to keep the bucket.
    pub waits_for_clones: bool,
    /// How long a new backup waits for an obstacle to the erasure of deleted records.
    pub erasure_patience: Duration,
    /// Whether a new backup in clear text may follow an encrypted one.
    pub is_key_off: bool,
    pub key_file: Option<Arc<dyn KeyFile>>,
    /// With `bucket.failover`: how an empty directory is restored.
    pub failover: Option<RestoreOptions>,
    /// With `bucket.failover`: shows why the start waits.
    pub waits: watch::Sender<Option<Wait>>,
}

/// How long an acknowledgement waits for the bucket. Clients' time-outs are at least 20 s.
pub(super) const DURABLE_WAIT_MAX: Duration = Duration::from_secs(15);

/// The file from which the broker has read the bucket's keys.
pub trait KeyFile: std::fmt::Debug + Send + Sync {
    /// Reads the file again, and describes the fault if it no longer has these keys.
    fn fault(&self) -> Option<String>;
}

impl Default for CopyOptions {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(5),
            is_awaited: false,
            history: Duration::from_hours(24),
            max_lag: None,
            base_interval: Duration::from_mins(15),
            base_bytes: 256 << 20,
            backlog_bytes: 256 << 20,
            stop_limit: Duration::from_secs(100),
            waits_for_clones: true,
            erasure_patience: Duration::from_secs(30),
            is_key_off: false,
            key_file: None,
            failover: None,
            waits: watch::Sender::new(None),
        }
    }
}

impl CopyOptions {
    /// A backlog is not divided into shorter cuts.
    pub(super) fn part_bytes_min(&self) -> u64 {
        self.backlog_bytes / 64
    }
}

#[derive(Debug, Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Capture(#[from] CaptureError),
    #[error(transparent)]
    Pieces(#[from] PiecesError),
    #[error("cannot use the list of uploaded files: {0}")]
    Catalog(#[from] io::Error),
}

pub(super) struct Shared {
    pub(super) options: CopyOptions,
    /// A stop cancels it.
    pub(super) bucket: Bucket,
    /// The handle for bases. A stop pauses it, so that the last cut has the whole link.
    pub(super) bases_bucket: Bucket,
    /// Empty until the bucket has answered.
    pub(super) claim: OnceLock<Arc<Claim>>,
    pub(super) capture: Capture,
    pub(super) pieces: Pieces,
    pub(super) time: Arc<TimeJudge>,
    /// The milliseconds by which the judge doubted the clock at the start.
    pub(super) doubt_at_start: i64,
    pub(super) conditions: Conditions,
    pub(super) faults: FaultHandler,
    pub(super) state: Mutex<CopierState>,
    pub(super) changed: Condvar,
}

#[derive(Default)]
pub(super) struct CopierState {
    pub(super) history: Duration,
    /// `None` while only a base can continue the copy.
    pub(super) chain: Option<ChainSize>,
    /// Whether the chain begins with a base of the present claim.
    pub(super) has_base: bool,
    pub(super) handover: Handover,
    /// The last confirmed cut of this run.
    pub(super) last: Option<(CutId, TimestampMs)>,
    /// The monotonic time at which the bucket last had everything. Before the first base, that of the start.
    pub(super) complete_at: Duration,
    /// Whether the cutter's last requests have succeeded.
    pub(super) is_reachable: bool,
    /// Whether the bucket has lost objects that the next base replaces.
    pub(super) lacks_objects: bool,
    /// See [`BackupStatus::checked_at`](ottla_storage::BackupStatus::checked_at).
    pub(super) checked_at: Option<TimestampMs>,
    /// Whether the cutter has missed an object since the last survey began.
    pub(super) is_survey_wanted: bool,
    /// Whether the next cut must not wait for the end of the interval.
    pub(super) is_cut_due: bool,
    pub(super) is_base_running: bool,
    /// Why the last attempt of the cutter has failed.
    pub(super) cut_failure: Option<BackupError>,
    pub(super) do_bases_fail: bool,
    /// The callers that wait until the bucket has all earlier changes. The cutter takes them before each upload.
    pub(super) waiters: Vec<Waiter>,
    /// The last cut that may have steps.
    pub(super) last_with_steps: Option<CutId>,
    /// The monotonic time from which `bucket.max.lag.ms` refuses records.
    pub(super) lag_deadline: Option<Duration>,
    /// The monotonic time from which `durability = "bucket"` refuses records. It is set while an upload runs or fails.
    pub(super) upload_deadline: Option<Duration>,
    pub(super) cuts: Requests,
    pub(super) bases: Requests,
    pub(super) is_stopped: bool,
    pub(super) is_replaced: bool,
    pub(super) refuses_writes: bool,
    /// Why the stop has left the copy incomplete.
    pub(super) stop_failure: Option<String>,
}

pub(super) type Waiter = oneshot::Sender<Result<(), BackupError>>;

/// The cuts since the last base.
#[derive(Clone, Copy, Default)]
pub(super) struct ChainSize {
    pub(super) cuts: u64,
    pub(super) bytes: u64,
}

/// Passes a base to the cutter, and its outcome back.
#[derive(Default)]
pub(super) enum Handover {
    #[default]
    None,
    Offered(Box<PreparedBase>, WholeState),
    Taken,
    Done(Result<Base, String>),
}

/// A state database in the bucket.
#[derive(Clone)]
pub(super) struct WholeState {
    pub(super) claim: u64,
    pub(super) version: StateVersion,
    pub(super) parts: Range<u64>,
}

/// Numbered requests to a thread. Only an attempt that begins after a request answers it.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) asked: u64,
    pub(super) answered: u64,
    pub(super) failure: Option<String>,
}

impl CopierState {
    pub(super) fn do_cuts_fail(&self) -> bool {
        self.cut_failure.is_some()
    }
}

impl Requests {
    /// Returns the number of the new request.
    pub(super) fn ask(&mut self) -> u64 {
        self.asked += 1;
        self.asked
    }

    pub(super) fn is_pending(&self) -> bool {
        self.answered < self.asked
    }

    pub(super) fn answer(&mut self, number: u64, failure: Option<String>) {
        if number > self.answered {
            self.answered = number;
            self.failure = failure;
        }
    }
}

impl Shared {
    pub(super) fn now(&self) -> Duration {
        self.time.monotonic()
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut CopierState) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        drop(state);
        self.changed.notify_all();
        result
    }

    /// Waits until `is_ready` holds, or for at most `limit`. Returns `None` after a stop.
    pub(super) fn wait(
        &self,
        limit: Duration,
        is_ready: &dyn Fn(&mut CopierState) -> bool,
    ) -> Option<MutexGuard<'_, CopierState>> {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| !state.is_stopped && !is_ready(state), limit);
        Some(state).filter(|state| !state.is_stopped)
    }

    pub(super) fn is_far_behind(&self) -> bool {
        self.capture.uncopied_bytes() > self.options.backlog_bytes
    }

    /// Whether cuts must pause. A link that cannot carry each record twice would otherwise never finish the running base.
    pub(super) fn waits_for_base(&self) -> bool {
        let is_far_behind = self.is_far_behind();
        let state = self.state.lock();
        let yields = state.is_base_running && !state.do_bases_fail && !state.cuts.is_pending();
        state.chain.is_none() || is_far_behind && yields
    }

    /// Notes that the bucket has all changes up to this monotonic time.
    pub(super) fn set_complete_at(&self, at: Duration) {
        self.state.lock().complete_at = at;
        self.refuse_writes_behind(at);
    }

    /// Lets `bucket.max.lag.ms` count from this monotonic time.
    pub(super) fn refuse_writes_behind(&self, at: Duration) {
        if let Some(lag) = self.options.max_lag {
            self.change_deadline(|state| state.lag_deadline = Some(at.saturating_add(lag)));
        }
    }

    /// The earliest deadline counts. This never ends a [final refusal](Self::refuse_writes).
    pub(super) fn change_deadline(&self, change: impl FnOnce(&mut CopierState)) {
        let mut state = self.state.lock();
        change(&mut state);
        if !state.refuses_writes {
            let earliest = state.lag_deadline.into_iter().chain(state.upload_deadline).min();
            self.capture.refuse_writes_after(earliest.unwrap_or(Duration::MAX));
        }
    }

    /// Asks the cutter to copy all changes so far. It fails at once while cuts fail, because their next attempt comes soon anyway.
    pub(super) fn add_waiter(&self, needs_cut: bool) -> oneshot::Receiver<Result<(), BackupError>> {
        let (waiter, outcome) = oneshot::channel();
        let mut state = self.state.lock();
        if let Some(failure) = &state.cut_failure {
            let _ = waiter.send(Err(failure.clone()));
        } else if !state.is_stopped {
            if needs_cut {
                state.cuts.ask();
            }
            state.waiters.push(waiter);
            // Under load, each commit adds a waiter.
            if needs_cut || state.waiters.len() == 1 {
                self.changed.notify_all();
            }
        }
        outcome
    }

    /// Refuses all further records.
    pub(super) fn refuse_writes(&self) {
        self.state.lock().refuses_writes = true;
        self.capture.refuse_writes_after(Duration::ZERO);
    }

    /// Shows the outcome of one kind of work as a condition.
    pub(super) fn report(&self, work: &str, failure: Option<&impl Display>) {
        match failure {
            None => self.conditions.clear(&BACKUP_FAILS, work),
            Some(_) if self.bucket.is_cancelled() => {}
            Some(failure) => self.conditions.raise(&BACKUP_FAILS, Case::new(work, failure)),
        }
    }

    /// Makes all threads end soon.
    pub(super) fn stop(&self) {
        self.change(|state| {
            state.is_stopped = true;
            state.waiters.clear();
        });
        if self.options.is_awaited {
            self.refuse_writes();
        }
        self.bucket.cancel();
        self.pieces.stop();
    }
}
