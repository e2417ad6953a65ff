//! Deletes the older part of large segments, such as those from before the limit for the whole disk.
//!
//! The log start moves into the segment, and then a copy of the rest replaces it. After a crash in between, the disk is still
//! above its limit, so the next check makes the copy. If the copy does not fit or has failed, a [hole](super::holes) frees the
//! space first. A segment that allows neither is later deleted as a whole.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use ottla_records::Offset;
use ottla_storage::Log;
use ottla_storage_files::disk::is_full;

use super::{Retention, SETTING, backlog};
use crate::{
    log::{Lease, LocalLog},
    maintenance::compaction::{CleanError, Closed, Cut},
    segment::Segment,
};

pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// Limits the wait for a checkpoint, which may find the disk full.
pub(super) const CHECKPOINT_PAUSES: u32 = 1500;

/// A segment of which only the end stays.
pub(super) struct LargeSegment {
    pub(super) log: Arc<LocalLog>,
    pub(super) segment: Arc<Segment>,
    pub(super) kept_bytes: u64,
    /// Whether the end cannot be copied now.
    pub(super) needs_hole: bool,
}

impl Retention {
    /// Shortens the segments that are not busy. Any change requests the next check of the disk.
    pub(super) fn shorten_all(&mut self, mut segments: Vec<LargeSegment>) {
        // They are all closed first, so that they share a checkpoint.
        segments.retain(|large| self.close(&large.log, &large.segment).is_some());
        // Holes free their space at once.
        segments.sort_by_key(|large| !large.needs_hole);
        let mut pauses = 0..CHECKPOINT_PAUSES;
        for large in segments {
            let done =
                if large.needs_hole { self.punch_hole(&large) } else { self.shorten(&large, &mut pauses) };
            match done {
                Ok(()) => {}
                Err(_) if large.log.is_deleted() => {}
                Err(CleanError::Stopping | CleanError::LogChanged) => continue,
                Err(CleanError::Busy) if large.needs_hole || self.can_wait() => continue,
                Err(error) => {
                    let name = large.log.name();
                    let base = large.segment.base();
                    let action = if large.needs_hole { "free the start" } else { "copy the end" };
                    tracing::info!(
                        "{name}: {SETTING} cannot {action} of the segment at offset {base}: {error}"
                    );
                    if large.needs_hole {
                        large.segment.refuse_holes();
                        // The plan has counted on this space.
                        return self.queues.retention.check_disk();
                    }
                    large.segment.set_uncopyable(true);
                }
            }
            self.queues.retention.check_disk();
        }
    }

    pub(super) fn can_wait(&self) -> bool {
        self.cleaner.files.usage().is_ok_and(|usage| usage.plan().can_wait)
    }

    fn shorten(&self, large: &LargeSegment, pauses: &mut Range<u32>) -> Result<(), CleanError> {
        let LargeSegment { log, segment, kept_bytes, .. } = large;
        let lease = &log.try_lease().ok_or(CleanError::Busy)?;
        let closed = self.await_replaceable(lease, segment, pauses)?;
        match self.keep_end(lease, &closed, *kept_bytes) {
            // Producers have taken the space meanwhile.
            Err(CleanError::Io(error)) if is_full(&error) && !segment.allows_holes() => {
                self.keep_end(lease, &closed, kept_bytes / 4)
            }
            done => done,
        }
    }

    /// Waits until a closed segment may be replaced.
    pub(super) fn await_replaceable(
        &self,
        lease: &Lease<'_>,
        segment: &Arc<Segment>,
        pauses: &mut Range<u32>,
    ) -> Result<Closed, CleanError> {
        let log = lease.log();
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
            self.cleaner.pacer.sleep(PAUSE)?;
        }
        // A cleaned segment must have no records that may still be aborted.
        if log.bounds().last_stable < end {
            return Err(CleanError::Busy);
        }
        Ok(Closed { segment: segment.clone(), end })
    }

    fn keep_end(&self, lease: &Lease<'_>, closed: &Closed, kept_bytes: u64) -> Result<(), CleanError> {
        let cut = self.delete_until_cut(lease.log(), &closed.segment, closed.end, kept_bytes)?;
        self.cleaner.shorten(lease, closed, cut)
    }

    /// Durably moves the log start, so that at most `kept_bytes` of the segment stay. The next segment begins at `end`.
    pub(super) fn delete_until_cut(
        &self,
        log: &Arc<LocalLog>,
        segment: &Arc<Segment>,
        end: Offset,
        kept_bytes: u64,
    ) -> Result<Cut, CleanError> {
        let cut = self.cleaner.find_cut(log, segment, kept_bytes)?;
        if !(segment.base()..end).contains(&cut.offset) {
            return Err(CleanError::Io(ErrorKind::InvalidData.into()));
        }
        self.queues.uncopied.give_up_before(log.id(), cut.offset.min(backlog::hold(log)));
        if log.bounds().log_start < cut.offset {
            self.finish(vec![self.move_log_start(Arc::clone(log), cut.offset, SETTING)]);
        }
        if log.bounds().log_start < cut.offset {
            return Err(CleanError::LogChanged);
        }
        // Cleaned segments and those with holes must come first in their log.
        self.remove_segments(log);
        Ok(cut)
    }
}
