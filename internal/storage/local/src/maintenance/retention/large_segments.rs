//! Deletes the older part of segments that hold most of their log, such as those from before the limit for the whole disk.
//!
//! The log start moves into the segment, and then a copy of the rest replaces it. After a crash in between, the disk is still
//! above its limit, so the next check makes the copy. A segment that cannot be copied is later deleted as a whole.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use ottla_storage::Log;
use ottla_storage_files::disk::is_full;

use super::{Retention, SETTING};
use crate::{
    log::{Lease, LocalLog},
    maintenance::compaction::{CleanError, Closed},
    segment::Segment,
};

const CHECKPOINT_PAUSE: Duration = Duration::from_millis(20);
/// Limits the wait for a checkpoint, which may find the disk full.
const CHECKPOINT_PAUSES: u32 = 1500;

/// A segment of which only the end stays.
pub(super) struct LargeSegment {
    pub(super) log: Arc<LocalLog>,
    pub(super) segment: Arc<Segment>,
    pub(super) kept_bytes: u64,
}

impl Retention {
    /// Shortens the segments that are not busy. Any change requests the next check of the disk.
    pub(super) fn shorten_all(&mut self, mut segments: Vec<LargeSegment>) {
        // They are all closed first, so that they share a checkpoint.
        segments.retain(|large| self.close(&large.log, &large.segment).is_some());
        let mut pauses = 0..CHECKPOINT_PAUSES;
        for large in segments {
            match self.shorten(&large, &mut pauses) {
                Ok(()) => {}
                Err(_) if large.log.is_deleted() => {}
                Err(CleanError::Stopping | CleanError::LogChanged) => continue,
                Err(CleanError::Busy) if self.can_wait() => continue,
                Err(error) => {
                    let (name, base) = (large.log.name(), large.segment.base());
                    tracing::info!(
                        "{name}: {SETTING} can only delete all of the segment at offset {base}: {error}"
                    );
                    large.segment.set_indivisible();
                }
            }
            self.queues.retention.check_disk();
        }
    }

    fn can_wait(&self) -> bool {
        self.cleaner.files.usage().is_ok_and(|usage| usage.plan().can_wait)
    }

    fn shorten(&self, large: &LargeSegment, pauses: &mut Range<u32>) -> Result<(), CleanError> {
        let LargeSegment { log, segment, kept_bytes } = large;
        let lease = &log.try_lease().ok_or(CleanError::Busy)?;
        let end = log.view(|view| view.end_of(segment)).ok_or(CleanError::LogChanged)?;
        if log.view(|view| view.active.is_none_or(|active| active.base < end)) {
            return Err(io::Error::other("the next segment cannot be created").into());
        }
        // Recovery could still truncate the segments that are newer than the last checkpoint.
        while log.view(|view| view.checkpointed_segment) < Some(end) {
            if log.is_deleted() {
                return Err(CleanError::LogChanged);
            }
            pauses.next().ok_or(io::Error::from(ErrorKind::TimedOut))?;
            self.queues.checkpoint.want_with(log);
            self.cleaner.pacer.sleep(CHECKPOINT_PAUSE)?;
        }
        // A cleaned segment must have no records that may still be aborted.
        if log.bounds().last_stable < end {
            return Err(CleanError::Busy);
        }
        let closed = Closed { segment: segment.clone(), end };
        match self.keep_end(lease, &closed, *kept_bytes) {
            // Producers have taken the space meanwhile.
            Err(CleanError::Io(error)) if is_full(&error) => self.keep_end(lease, &closed, kept_bytes / 4),
            done => done,
        }
    }

    fn keep_end(&self, lease: &Lease<'_>, closed: &Closed, kept_bytes: u64) -> Result<(), CleanError> {
        let log = lease.log();
        let cut = self.cleaner.find_cut(&closed.segment, kept_bytes)?;
        if !(closed.segment.base()..closed.end).contains(&cut.offset) {
            return Err(CleanError::Io(ErrorKind::InvalidData.into()));
        }
        if log.bounds().log_start < cut.offset {
            self.finish(vec![self.move_log_start(Arc::clone(log), cut.offset, SETTING)]);
        }
        if log.bounds().log_start < cut.offset {
            return Err(CleanError::LogChanged);
        }
        // Cleaned segments must come first in their log.
        self.remove_segments(log);
        self.cleaner.shorten(lease, closed, cut)
    }
}
