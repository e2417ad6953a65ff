//! Erases all deleted records at once, so that a new backup does not get them.
//!
//! The steps run in this order, because the first two move deleted batches into segments:
//!
//! 1. The files of the write-ahead log are freed and overwritten. A base uploads a sealed file whole, with the rest of its earlier use.
//! 2. The sealed files are sorted and released. Their directories do not list all their batches, so none is known to be clean.
//! 3. Retention rewrites the segments that have a deleted head.
//! 4. A cleaner removes the values under tombstones.
//!
//! No record and no tombstone expires in these steps.
//!
//! A backup matters more than an erasure. So a step that makes no progress is given up, and the others still run.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::Log;
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;

use super::LogStore;
use crate::maintenance::{Cleaner, Pacer, TombstoneErasure, count_names};

/// The pause between two attempts doubles from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));
/// How long a step waits for the store's own threads, unless they make progress.
const WORK_PATIENCE: Duration = Duration::from_secs(30);
/// How many logs the reason of one step names.
const NAMED_LOGS_MAX: usize = 20;
const STOPPING: &str = "the broker is stopping";

/// The parts of a store that only this erasure uses.
pub(super) struct BackupEraser {
    /// It is not the pacer of the other cleaners, because the backup stops before the store does.
    pub(super) pacer: Arc<Pacer>,
    /// Set when the threads start.
    pub(super) cleaner: Mutex<Option<Cleaner>>,
}

/// The work that an attempt has left.
struct Unfinished {
    /// The amount of work that is left. A lower number than before means progress.
    count: usize,
    /// How long further attempts may make no progress.
    patience: Duration,
    reason: String,
}

type Attempt = Result<(), Unfinished>;

impl LogStore {
    /// Blocks until no file that a backup copies has deleted records. It waits up to `patience` for each kind of obstacle, such as
    /// an open transaction.
    ///
    /// # Errors
    /// Says why some deleted records may be left.
    pub fn erase_before_backup(&self, patience: Duration) -> Result<(), String> {
        let Some(mut cleaner) = self.eraser.cleaner.lock().take() else { return Ok(()) };
        let mut reasons = Vec::new();
        let mut step = |attempt: &mut dyn FnMut() -> Attempt| reasons.extend(self.repeat(attempt).err());
        step(&mut || self.await_settings(patience));
        self.ring.mark_unerased(|file| matches!(count_names(file), Some(0 | 1)));
        step(&mut || self.await_erased_wal());
        let first_clean = self.ring.pressure().active;
        step(&mut || self.sort_before(first_clean));
        step(&mut || self.erase_heads(patience));
        let mut erasures = Vec::from_iter(self.logs.all().into_iter().map(TombstoneErasure::new));
        step(&mut || erase_tombstoned(&mut cleaner, &mut erasures, patience));
        // A store that closes leaves the queued files on the disk.
        let queued = || self.queues.removals.state.lock().segments.len();
        step(&mut || unfinished(queued(), WORK_PATIENCE, "old segments cannot be removed"));
        reasons.dedup();
        if reasons.is_empty() { Ok(()) } else { Err(reasons.join("; ")) }
    }

    fn repeat(&self, attempt: &mut dyn FnMut() -> Attempt) -> Result<(), String> {
        let mut fewest = usize::MAX;
        let mut waited = Duration::ZERO;
        while let Err(Unfinished { count, patience, reason }) = attempt() {
            if count < fewest {
                fewest = count;
                waited = Duration::ZERO;
            }
            // The space may depend on the backup, through tiering.
            if self.readers.files.sealed.space.is_full() {
                return Err("the disk is full".into());
            }
            if waited >= patience || self.faults.first().is_some() {
                return Err(reason);
            }
            let pause = waited.clamp(PAUSES.0, PAUSES.1);
            self.eraser.pacer.sleep(pause).map_err(|_| STOPPING)?;
            waited += pause;
        }
        Ok(())
    }

    /// The broker opens the logs a moment after the store.
    fn await_settings(&self, patience: Duration) -> Attempt {
        unfinished(self.logs_without_settings(), patience, "the broker has not opened all topics")
    }

    fn logs_without_settings(&self) -> usize {
        self.logs.lock().values().filter(|log| !log.has_settings() && !log.is_deleted()).count()
    }

    fn await_erased_wal(&self) -> Attempt {
        self.ring.wake();
        unfinished(self.ring.unerased_files(), WORK_PATIENCE, "the write-ahead log is not erased")
    }

    /// Asks the flusher to sort the sealed files before this sequence.
    fn sort_before(&self, sequence: u64) -> Attempt {
        let sealed = &self.readers.files.sealed;
        let count = sealed.list().partition_point(|file| file.sequence < sequence);
        // Sorting needs the settings.
        let patience = if self.logs_without_settings() > 0 { Duration::ZERO } else { WORK_PATIENCE };
        if count > 0 && !patience.is_zero() {
            sealed.space.is_wanted.store(true, Ordering::Release);
            self.queues.flush.check_now();
        }
        unfinished(count, patience, "some files of the write-ahead log cannot be sorted")
    }

    fn erase_heads(&self, patience: Duration) -> Attempt {
        let mut erased = self.erase_deleted();
        let outcome = loop {
            match erased.try_recv() {
                Ok(outcome) => break outcome,
                Err(TryRecvError::Empty) if self.eraser.pacer.sleep(PAUSES.0).is_ok() => {}
                Err(_) => return unfinished(1, Duration::ZERO, STOPPING),
            }
        };
        outcome.or_else(|obstacles| blocked(obstacles, patience))
    }
}

/// Takes one step in each log, and drops the logs that are done. An obstacle in one log does not shorten the time of the others.
fn erase_tombstoned(
    cleaner: &mut Cleaner,
    erasures: &mut Vec<TombstoneErasure>,
    patience: Duration,
) -> Attempt {
    let mut obstacles = Vec::new();
    erasures.retain_mut(|erasure| match cleaner.erase_tombstoned(erasure) {
        Ok(is_done) => !is_done,
        Err(_) if erasure.log.is_deleted() => false,
        Err(error) => {
            let log = &erasure.log;
            obstacles.push(format!(
                "{}: cannot erase the values under tombstones: {}",
                log.name(),
                error.explain(log)
            ));
            true
        }
    });
    if obstacles.len() < erasures.len() {
        return unfinished(erasures.len(), WORK_PATIENCE, "compaction has not finished");
    }
    blocked(obstacles, patience)
}

/// Each obstacle names a log.
fn blocked(mut obstacles: Vec<String>, patience: Duration) -> Attempt {
    let count = obstacles.len();
    obstacles.sort();
    if count > NAMED_LOGS_MAX {
        obstacles.truncate(NAMED_LOGS_MAX);
        obstacles.push(format!("and {} more partitions", count - NAMED_LOGS_MAX));
    }
    unfinished(count, patience, &obstacles.join("; "))
}

fn unfinished(count: usize, patience: Duration, reason: &str) -> Attempt {
    if count == 0 { Ok(()) } else { Err(Unfinished { count, patience, reason: reason.into() }) }
}
