//! The cleaner: removes the records of compacted logs that have a later record with the same key.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | closes the segments that are due, and hands the closed ones to the planner |
//! | `round` | one round: maps the keys of the new records, then rewrites the segments in order |
//! | `source`, `output` | read the old segments, and write a new one |
//! | `pacer` | pauses, the limit of bytes per second, and the stop |
//!
//! [`ottla_storage::compaction`] decides when a round is due, and which records and markers stay.
//!
//! An error before a [swap](crate::segment::swap) changes nothing, and the log is tried again later. So does a full disk at
//! its commit. Any other error during a swap stops the store.

mod output;
mod pacer;
mod plan;
mod round;
mod source;

use std::{
    collections::HashMap,
    io::{self, ErrorKind},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::{Clock, Log, Random, StorageMetrics, WallClock, compaction::CompactionNeed};
use parking_lot::Mutex;

pub(crate) use self::pacer::Pacer;
use crate::{
    arena::Arena,
    faults::Faults,
    log::{LocalLog, Readers},
    retention::{Logs, RetentionQueue},
    segment::{files::SegmentFiles, remover::Removals, run_writer::RunWriter},
    system::system,
};

/// The longest pause while a log waits for a checkpoint.
const CHECKPOINT_PAUSE: Duration = Duration::from_millis(500);

/// The cleaner thread.
pub(crate) struct Cleaner {
    pub(crate) logs: Logs,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) readers: Arc<Readers>,
    /// Moves the records of quiet logs into segments.
    pub(crate) writer: RunWriter,
    pub(crate) removals: Arc<Removals>,
    pub(crate) retention: Arc<RetentionQueue>,
    /// Lends the memory of a round.
    pub(crate) arena: Arena,
    /// The most memory for keys.
    pub(crate) map_bytes: usize,
    /// When `max.compaction.lag.ms` last closed a segment of each log.
    pub(crate) closed_at: HashMap<LogId, Duration>,
    pub(crate) pacer: Arc<Pacer>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) faults: Faults,
    pub(crate) metrics: Arc<Mutex<StorageMetrics>>,
}

/// The error of the latest visit to a log.
struct Failure {
    at: Duration,
    why: Arc<str>,
}

impl Cleaner {
    /// Runs until it is told to stop, or until the store fails. Each pass gives every log one round.
    pub(crate) fn run(mut self) {
        system().lower_priority();
        let mut wall_clock = WallClock::new(self.clock.clone(), "compaction by time");
        let (mut pause, mut failed) = (Duration::MAX, HashMap::<LogId, Failure>::new());
        while let Some(pace) = self.pacer.pause(pause) {
            pause = Duration::MAX;
            let mut logs =
                Vec::from_iter(self.logs.lock().values().filter(|log| log.is_compacted()).cloned());
            failed = logs.iter().filter_map(|log| failed.remove_entry(&log.id())).collect();
            let wait = pace.pause_after_error();
            logs.retain(|log| {
                failed.get(&log.id()).is_none_or(|failure| self.clock.monotonic() - failure.at >= wait)
            });
            self.closed_at = logs.iter().filter_map(|log| self.closed_at.remove_entry(&log.id())).collect();
            for log in logs {
                if self.pacer.is_stopped() || self.faults.first().is_some() {
                    return;
                }
                let first_segment = || log.with(|view| view.segments.first().map(|first| first.base()));
                let first_before = first_segment();
                failed.remove(&log.id());
                match self.visit(&log, wall_clock.now()) {
                    Ok(until_next) => pause = pause.min(until_next),
                    Err(error) if error.kind() == ErrorKind::Interrupted || log.is_deleted() => {}
                    // Retention has removed a segment. The log start may have moved long before that.
                    Err(error) if error.kind() == ErrorKind::NotFound && first_segment() != first_before => {}
                    Err(error) => {
                        tracing::warn!("{}: compaction failed, and will be tried again: {error}", log.name());
                        let why = format!("{}: {error}", log.name()).into();
                        failed.insert(log.id(), Failure { at: self.clock.monotonic(), why });
                    }
                }
            }
            let latest = failed.values().max_by_key(|failure| failure.at).map(|failure| failure.why.clone());
            let mut metrics = self.metrics.lock();
            (metrics.compaction_failing, metrics.compaction_failure) = (failed.len(), latest);
        }
    }

    /// Runs a round if one is due, and returns the time until the next visit. `now` is `None` while the clock cannot be trusted.
    fn visit(&mut self, log: &Arc<LocalLog>, now: Option<TimestampMs>) -> io::Result<Duration> {
        let Some(plan) = self.plan(log, now)? else { return Ok(Duration::MAX) };
        Ok(match plan.need.clone() {
            CompactionNeed::Nothing => Duration::MAX,
            CompactionNeed::MoreSegments => {
                self.writer.flush_queue.want_checkpoint(log);
                CHECKPOINT_PAUSE
            }
            CompactionNeed::Round(dirty) => {
                let needs_more = self.clean(log, plan, dirty, now)?;
                if needs_more { Duration::ZERO } else { Duration::MAX }
            }
        })
    }
}
