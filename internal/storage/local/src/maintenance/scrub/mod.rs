//! Scrubbing: a thread reads all stored bytes again from time to time, so that damage shows while a good backup still exists.
//!
//! | module | contents |
//! |---|---|
//! | `scrubber` | the thread: its rounds, its rate, and the segments |
//! | `wal` | its check of the ring |
//! | `sealed` | its check of sealed files and their directories |
//! | `progress` | the file that lets a restart continue the round |

mod progress;
mod scrubber;
mod sealed;
mod wal;

use std::{
    io,
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Counter, Damage, DamageReport, Disk, Log};
use ottla_storage_files::{
    disk::Pace,
    repair_swap::Failure,
    watermark::{CHECKPOINT_MARK, WAL_MARK, Watermark},
};
use parking_lot::Mutex;

pub use self::progress::{Progress, SCRUB_FILE};
pub(crate) use self::scrubber::{Rounds, Scrubber};
use crate::{
    log::{DamagedFile, DamagedRange, KnownDamage, Logs},
    wal::Ring,
};

/// Verifies files that do not belong to the store of logs.
pub(crate) type OtherFiles = Box<dyn Fn(Pace<'_>) -> io::Result<()> + Send + Sync>;

/// The state that the scrubber shares with the store and the checkpointer.
#[derive(Default)]
pub(crate) struct ScrubState {
    pub(crate) damage: Arc<KnownDamage>,
    pub(crate) other_files: OnceLock<OtherFiles>,
    /// Asks the checkpointer to verify the checkpoint. Only the checkpointer knows where that file must end.
    pub(crate) is_checkpoint_due: AtomicBool,
    /// Asks the checkpointer to free the WAL files before this sequence.
    pub(crate) free_wal_before: AtomicU64,
    /// The WAL files that a start would refuse although all records can still be read, with their sequences.
    damaged_wal: Mutex<Vec<(u64, Damage)>>,
    bytes: Counter,
    ended_at: Mutex<Option<TimestampMs>>,
}

impl ScrubState {
    pub(crate) fn report(&self, logs: &Logs, ring: &Ring) -> DamageReport {
        let mut damage = Vec::from_iter(self.remaining(logs, ring).iter().map(DamagedRange::to_damage));
        let damaged_wal = self.damaged_wal.lock().clone();
        damage.extend(damaged_wal.into_iter().filter(|(sequence, _)| ring.is_live(*sequence)).map(|it| it.1));
        DamageReport { damage, scrubbed_bytes: self.bytes.get(), scrubbed_at: *self.ended_at.lock() }
    }

    /// Ends the scrubber's work.
    pub(crate) fn stop(&self) {
        self.damage.signal.stop();
    }

    /// Forgets the damage in records that were deleted or have left their file, and returns the rest.
    fn remaining(&self, logs: &Logs, ring: &Ring) -> Vec<DamagedRange> {
        let mut ranges = self.damage.ranges();
        let in_ring = ring.live_files();
        let deleted = Vec::from_iter(ranges.extract_if(.., |range| match range.file {
            DamagedFile::Segment(..) => {
                logs.live(range.log).is_none_or(|log| range.offsets.end <= log.bounds().log_start)
            }
            // A start reads the ring even if its records are deleted.
            DamagedFile::Wal(number) => {
                in_ring.iter().all(|it| it.0 != number) && !is_unflushed(logs, range.log, range.offsets.end)
            }
        }));
        self.damage.replace(&|range| deleted.contains(range), Vec::new());
        ranges
    }
}

/// Whether the record before `end` is neither in a segment nor deleted.
fn is_unflushed(logs: &Logs, log: LogId, end: Offset) -> bool {
    logs.live(log).is_some_and(|log| log.view(|view| end > view.flushed_end.max(view.log_start)))
}

/// Adds the watermarks of the logs and the scrubber's file to the new files of a repair. The old ones describe the replaced files.
pub fn reset_progress(disk: &dyn Disk, new: &Path) -> Result<(), Failure> {
    for path in [WAL_MARK, CHECKPOINT_MARK].map(|name| new.join(name)) {
        Watermark::store(disk, &path, 0).map_err(|error| (path, error))?;
    }
    Progress::default().write(disk, new).map_err(|error| (new.join(SCRUB_FILE), error))
}
