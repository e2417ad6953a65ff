//! The cleaner: removes the records of compacted logs that have a later record with the same key.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | closes the segments that are due, and hands the closed ones to the planner |
//! | `tombstones` | searches for tombstones, which make a round due, and applies them before a backup |
//! | `round` | one round: maps the keys of the new records, then rewrites the segments in order |
//! | `source`, `output` | read the old segments, and write a new one |
//! | `replace` | puts the new segment in the place of the old ones |
//! | `shorten` | copies the end of a segment, for retention |
//! | `team` | divides the logs and the memory among several threads |
//! | `pacer` | pauses, the limit of bytes per second, and the stop |
//!
//! [`ottla_storage::compaction`] decides when a round is due, and which records and markers stay.
//!
//! An error before a [swap](crate::segment::swap) changes nothing, and the log is tried again later. So does a full disk at
//! its commit. Any other error during a swap stops the store.

mod output;
mod pacer;
mod plan;
mod replace;
mod round;
mod shorten;
mod source;
mod team;
mod tombstones;

use std::{
    collections::HashMap,
    io::{self, ErrorKind},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{
    Clock, Log, Random, StorageMetrics, SyncError, TimeJudge, TombstoneSearch, WallTime,
    compaction::CompactionNeed,
    conditions::{Case, Conditions, catalogue::COMPACTION_FAILS},
};
use ottla_storage_files::{disk::system, faults::Faults};
use parking_lot::Mutex;
use thiserror::Error;

pub(crate) use self::{
    pacer::Pacer, plan::Closed, source::Cut, team::CleanerTeam, tombstones::TombstoneErasure,
};
use self::{plan::RoundKind, team::Failure};
use crate::{
    commit::WalInbox,
    flush::RunWriter,
    log::{Lease, LocalLog, Logs, Readers},
    schedule::{Cost, Urgency},
    segment::SegmentFiles,
    wal::Arena,
    work_queues::WorkQueues,
};

/// The longest pause while a log waits for a checkpoint.
const CHECKPOINT_PAUSE: Duration = Duration::from_millis(500);
/// Passes grow longer if the cleaner falls behind. After each such interval, its minimum rate grows by the rate of the producers.
const SPEED_UP_INTERVAL: Duration = Duration::from_secs(5);

/// Why a round, or the shortening of a segment, ended early.
#[derive(Debug, Error)]
pub(crate) enum CleanError {
    #[error("the store is stopping")]
    Stopping,
    /// The log is deleted, or its segments or its start are not as planned.
    #[error("the log has changed")]
    LogChanged,
    #[error("the log is no longer compacted")]
    NotCompacted,
    /// Another thread has the lease, or a transaction is open. Only an erasure or a shortening ends this way.
    #[error("resource busy")]
    Busy,
    /// A setting keeps the values under the tombstone at this offset. Only the erasure before a backup ends this way.
    #[error("{reason} the tombstone at offset {tombstone}")]
    Kept { reason: &'static str, tombstone: Offset },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl CleanError {
    /// The text for an operator. It names the oldest open transaction of a busy log.
    pub(crate) fn explain(&self, log: &LocalLog) -> String {
        match (self, log.open_transactions().iter().min_by_key(|open| open.first)) {
            (Self::Busy, Some(open)) => {
                format!("producer {} has an open transaction from offset {}", open.producer.id.0, open.first)
            }
            _ => self.to_string(),
        }
    }

    /// Whether a segment is damaged, or a batch cannot be opened.
    fn is_unreadable(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == ErrorKind::InvalidData)
    }
}

impl From<SyncError> for CleanError {
    fn from(error: SyncError) -> Self {
        Self::Io(error.into())
    }
}

/// A cleaner thread, or the cleaner of the retention thread.
pub(crate) struct Cleaner {
    /// Its number in the team; `None` in the retention thread.
    pub(crate) number: Option<usize>,
    /// Whether it copies because the disk is nearly full. It then does not wait, and may use more of the free space.
    pub(crate) is_urgent: bool,
    pub(crate) team: Arc<CleanerTeam>,
    pub(crate) logs: Logs,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) readers: Arc<Readers>,
    /// Moves the records of quiet logs into segments.
    pub(crate) writer: RunWriter,
    pub(crate) inbox: Arc<WalInbox>,
    pub(crate) queues: Arc<WorkQueues>,
    /// Lends the memory of a round.
    pub(crate) arena: Arena,
    /// When `max.compaction.lag.ms` last closed a segment of each log.
    pub(crate) closed_at: HashMap<LogId, Duration>,
    pub(crate) tombstones: HashMap<LogId, TombstoneSearch>,
    pub(crate) pass_began: Duration,
    pub(crate) pacer: Arc<Pacer>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) faults: Faults,
    pub(crate) conditions: Conditions,
    pub(crate) metrics: Arc<Mutex<StorageMetrics>>,
}

impl Cleaner {
    /// Runs until it is told to stop, or until the store fails. Each pass gives each of its logs one round.
    pub(crate) fn run(mut self) {
        system().lower_priority();
        let mut pause = Duration::MAX;
        let team = self.team.clone();
        while let Some(pace) = self.pacer.pause(pause) {
            pause = Duration::MAX;
            self.pass_began = self.time.monotonic();
            let mut logs =
                Vec::from_iter(self.logs.lock().values().filter(|log| log.is_compacted()).cloned());
            self.tombstones = logs.iter().filter_map(|log| self.tombstones.remove_entry(&log.id())).collect();
            let mut failed = team.failed.lock();
            *failed = logs.iter().filter_map(|log| failed.remove_entry(&log.id())).collect();
            let is_recent = |failure: &Failure| self.time.monotonic() - failure.at < pace.pause_after_error();
            logs.retain(|log| {
                Some(team.cleaner_of(log.id())) == self.number
                    && !failed.get(&log.id()).is_some_and(is_recent)
            });
            drop(failed);
            self.closed_at = logs.iter().filter_map(|log| self.closed_at.remove_entry(&log.id())).collect();
            for log in logs {
                if self.pacer.is_stopped() || self.faults.first().is_some() {
                    return;
                }
                let first_segment = || log.view(|view| view.segments.first().map(|first| first.base()));
                let first_before = first_segment();
                let visited = self.visit(&log.lease());
                let mut failed = team.failed.lock();
                failed.remove(&log.id());
                match visited {
                    Ok(until_next) => pause = pause.min(until_next),
                    Err(CleanError::Stopping | CleanError::LogChanged | CleanError::NotCompacted) => {}
                    Err(_) if log.is_deleted() => {}
                    // Retention has removed a segment. The log start may have moved long before that.
                    Err(CleanError::Io(error))
                        if error.kind() == ErrorKind::NotFound && first_segment() != first_before => {}
                    Err(error) => {
                        let case = Case::of_log(&log.name(), &error);
                        self.conditions.raise(&COMPACTION_FAILS, case.clone());
                        failed.insert(log.id(), Failure { at: self.time.monotonic(), case });
                    }
                }
            }
            let failed = team.failed.lock();
            let cases = Vec::from_iter(failed.values().map(|failure| failure.case.clone()));
            self.metrics.lock().set_compaction_failures(&cases);
            self.conditions.set(&COMPACTION_FAILS, cases);
        }
    }

    /// Waits until this many bytes may be read or written. Retention must keep up with producers, so only the stop affects it.
    fn allow(&self, bytes: usize) -> Result<(), CleanError> {
        if self.number.is_some() { self.pacer.allow(bytes) } else { self.pacer.sleep(Duration::ZERO) }
    }

    /// Waits for the scheduler. Returns `false` if the work is not paced.
    fn pace(&self, cost: impl Into<Cost>) -> bool {
        self.files.scheduler.pace(cost, self.urgency())
    }

    fn urgency(&self) -> Urgency {
        if self.is_urgent {
            return Urgency::Now;
        }
        let elapsed = self.time.monotonic().saturating_sub(self.pass_began);
        Urgency::TimesProducers(1 + elapsed.as_secs() / SPEED_UP_INTERVAL.as_secs())
    }

    /// Runs a round if one is due, and returns the time until the next visit.
    fn visit(&mut self, lease: &Lease<'_>) -> Result<Duration, CleanError> {
        let log = lease.log();
        let Some(compaction) = log.settings().compaction else { return Ok(Duration::MAX) };
        // A round needs all segments, so it waits for their download.
        if log.view(|view| view.segments.iter().any(|segment| segment.is_remote())) {
            return Ok(Duration::MAX);
        }
        let now = self.time.now_for_compaction(&compaction);
        let Some(plan) = self.plan(log, RoundKind::Full, now.earliest)? else { return Ok(Duration::MAX) };
        if self.search_tombstones(log, plan.clean_end)? {
            return Ok(Duration::ZERO);
        }
        let pending_end = self.pending_tombstones(log).map(|it| it.end);
        Ok(match plan.need.clone() {
            CompactionNeed::Nothing => Duration::MAX,
            CompactionNeed::MoreSegments => {
                self.queues.checkpoint.want_with(log);
                CHECKPOINT_PAUSE
            }
            CompactionNeed::Round(dirty) => match self.clean(lease, plan, dirty.clone(), now) {
                Ok(mapped_end) if mapped_end < dirty.end => Duration::ZERO,
                Ok(_) if !dirty.is_empty() && pending_end > Some(dirty.end) => Duration::ZERO,
                Ok(_) => Duration::MAX,
                Err(error) if error.is_unreadable() => {
                    return self.clean_around_unreadable(lease, log, now).and(Err(error));
                }
                Err(error) => return Err(error),
            },
        })
    }

    /// Keeps a log with unreadable records from growing. Runs rounds until all new keys are mapped, if enough of them are new.
    fn clean_around_unreadable(
        &mut self,
        lease: &Lease<'_>,
        log: &Arc<LocalLog>,
        now: WallTime,
    ) -> Result<(), CleanError> {
        let mut rest = None;
        while let Some(plan) = self.plan(log, RoundKind::AroundUnreadable, now.earliest)? {
            let dirty = match (rest, plan.need.clone()) {
                (Some(dirty), _) | (None, CompactionNeed::Round(dirty)) => dirty,
                (None, CompactionNeed::Nothing) => break,
                (None, CompactionNeed::MoreSegments) => {
                    self.queues.checkpoint.want_with(log);
                    break;
                }
            };
            let mapped_end = self.clean(lease, plan, dirty.clone(), now)?;
            if mapped_end >= dirty.end {
                break;
            }
            rest = Some(mapped_end..dirty.end);
        }
        Ok(())
    }
}
