//! The broker and its storage share these notes about the deletions in a log. The notes do not survive a restart.

use std::sync::{
    Mutex, PoisonError,
    atomic::{
        AtomicBool, AtomicI64, AtomicU32, AtomicU64,
        Ordering::{Relaxed, SeqCst},
    },
};

use ottla_records::Offset;

use crate::BuiltInHolds;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DeletedBy {
    Retention,
    DiskLimit,
    Request,
    /// Only an expired tombstone was left.
    Compaction,
}

#[derive(Debug, Default)]
pub struct DeletionNotes {
    read_end: AtomicI64,
    hold: Mutex<Option<Offset>>,
    young: AtomicI64,
    awaited: AtomicI64,
    is_refused: AtomicBool,
    /// How many deletions have closed the log.
    closings: AtomicU32,
    is_protected: AtomicBool,
    has_markers: AtomicBool,
    /// The log start that the latest deletion has asked for.
    latest: Mutex<Option<(Offset, DeletedBy)>>,
    taken_by_disk_limit: AtomicU64,
}

/// How far a reader has come in a log that ends at `end`. `None` if that is unknown, and the log must keep everything for it.
pub fn reader_position(committed: Option<Offset>, first_job: Option<Offset>, end: Offset) -> Option<Offset> {
    // An offset beyond the end does not tell which records the group has read.
    committed.filter(|it| (Offset::ZERO..=end).contains(it)).or(first_job)
}

impl DeletedBy {
    pub fn name(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::DiskLimit => "the disk limit",
            Self::Request => "a request",
            Self::Compaction => "compaction",
        }
    }
}

impl DeletionNotes {
    /// Every group of the log has read the records before this offset. It is 0 for a log without groups.
    pub fn read_end(&self) -> Offset {
        Offset(self.read_end.load(Relaxed))
    }

    pub fn set_read_end(&self, end: Offset) {
        self.read_end.store(end.0, Relaxed);
    }

    /// The first offset that a queue or a live group waits for. The disk limit deletes only the records before it. `None` until
    /// the broker has read the groups.
    pub fn hold(&self) -> Option<Offset> {
        *self.hold.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_hold(&self, first: Offset) {
        *self.hold.lock().unwrap_or_else(PoisonError::into_inner) = Some(first);
    }

    pub fn built_in_holds(&self) -> BuiltInHolds {
        BuiltInHolds { young: Offset(self.young.load(Relaxed)), awaited: Offset(self.awaited.load(Relaxed)) }
    }

    pub fn set_built_in_holds(&self, holds: BuiltInHolds) {
        self.young.store(holds.young.0, Relaxed);
        self.awaited.store(holds.awaited.0, Relaxed);
    }

    /// Whether the disk limit refuses new records, because the held records of the topic fill the disk.
    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Relaxed)
    }

    pub fn set_refused(&self, is_refused: bool) {
        self.is_refused.store(is_refused, Relaxed);
    }

    /// Whether a deletion has closed the log to writes.
    pub fn is_closed(&self) -> bool {
        self.closings.load(SeqCst) > 0
    }

    /// Closes the log to writes, until a matching call of [`reopen`](Self::reopen).
    pub fn close(&self) {
        self.closings.fetch_add(1, SeqCst);
    }

    pub fn reopen(&self) {
        self.closings.fetch_sub(1, SeqCst);
    }

    /// Whether the topic is protected against deletion, or has no retention. The disk limit takes its records last, and the broker
    /// always reports that.
    pub fn is_protected(&self) -> bool {
        self.is_protected.load(Relaxed)
    }

    pub fn set_protected(&self, is_protected: bool) {
        self.is_protected.store(is_protected, Relaxed);
    }

    /// Whether a transaction has ended in the log. Then an offset that a group has not committed may be no record.
    pub fn has_markers(&self) -> bool {
        self.has_markers.load(Relaxed)
    }

    pub(crate) fn note_marker(&self) {
        self.has_markers.store(true, Relaxed);
    }

    /// Call it before the start moves, so that nobody sees a deletion without its cause.
    pub fn begin(&self, start: Offset, cause: DeletedBy) {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.is_none_or(|(known, _)| start > known) {
            *latest = Some((start, cause));
        }
    }

    /// The cause of the deletion that has led to this log start. `None` if it happened in an earlier run, or at another broker.
    pub fn cause_of(&self, start: Offset) -> Option<DeletedBy> {
        let latest = *self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.filter(|(known, _)| *known >= start).map(|(_, cause)| cause)
    }

    pub fn count_for_disk_limit(&self, offsets: u64) {
        self.taken_by_disk_limit.fetch_add(offsets, Relaxed);
    }

    /// How many offsets the disk limit has deleted since the last call.
    pub fn take_count_of_disk_limit(&self) -> u64 {
        self.taken_by_disk_limit.swap(0, Relaxed)
    }
}
