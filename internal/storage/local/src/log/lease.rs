//! The locks that protect the segments of a log. The table shows which locks each change needs.
//! A segment's *names* are a mutex that keeps its file names from passing to another segment. A *swap* replaces old segments by a new one.
//!
//! | change | who makes it | what it needs |
//! |---|---|---|
//! | replace closed segments | a cleaner, to compact them; retention, to shorten one | the [`Lease`]; for a moment also their names and the [`WriteLock`] |
//! | evict closed segments to the bucket | retention | the [`Lease`] and their names |
//! | append, close or begin a segment | the flusher, a bypass thread, a cleaner, retention | the [`WriteLock`] |
//! | publish a run that has bypassed the WAL | the WAL thread | [`LocalLog::is_bypassing`] |
//! | heal bytes in place | the scrubber, the bucket's copier | the segment's names to open it, and the [`WriteLock`] to write |
//! | rebuild the indexes of a closed segment | a reader thread, the bucket's copier | its names |
//! | bring back evicted files | the downloader | nothing, because no other thread changes a remote segment |
//! | remove segments before the log start | retention | no swap in progress |
//! | remove the files of a deleted log | the remover | a wait for the [`WriteLock`] |
//!
//! Only segments before the active one of the last checkpoint may be replaced or evicted, because recovery could still cut later ones.
//! A replaced segment must also end before the last stable offset. Recovery needs no lock, because no other thread runs yet.
//! A cleaner holds the lease for a whole round, which can take hours. So the other changes do not need it, and retention never waits for it.
//!
//! A thread takes locks in this order, and may skip any:
//!
//! 1. the [`Lease`] of one log
//! 2. the names of segments (`Segment::hold_names`), from the oldest segment on
//! 3. `SealedFiles::sealing`
//! 4. the [`WriteLock`] of one log
//! 5. the changes that the bucket lacks (`Uncopied`), and then the table of all logs
//! 6. the [state](super::state) of one log
//! 7. the queues of the threads, and the caches of open files
//!
//! The first four are held during I/O, so a network thread never takes them.
//! That also applies to the lock for appends to `segment.times`, which may follow them.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::{Mutex, MutexGuard};

use super::LocalLog;

#[derive(Default)]
pub(super) struct SegmentLocks {
    lease: Mutex<()>,
    writing: Mutex<Option<Padding>>,
    is_bypassing: AtomicBool,
}

/// A log, with the sole right to replace or evict its closed segments.
pub(crate) struct Lease<'a> {
    log: &'a Arc<LocalLog>,
    _held: MutexGuard<'a, ()>,
}

/// The sole right to write into the files of a log. It guards the padding of the active segment.
///
/// The holder must check whether the log is deleted, because nothing would remove files that are written after the deletion.
pub(crate) type WriteLock<'a> = MutexGuard<'a, Option<Padding>>;

impl LocalLog {
    pub(crate) fn lease(self: &Arc<Self>) -> Lease<'_> {
        Lease { log: self, _held: self.locks.lease.lock() }
    }

    pub(crate) fn try_lease(self: &Arc<Self>) -> Option<Lease<'_>> {
        Some(Lease { log: self, _held: self.locks.lease.try_lock()? })
    }

    pub(crate) fn write_lock(&self) -> WriteLock<'_> {
        self.locks.writing.lock()
    }

    pub(crate) fn try_write_lock(&self) -> Option<WriteLock<'_>> {
        self.locks.writing.try_lock()
    }

    /// Whether a run is on its way past the WAL. Until it is published, no other holder of the write lock may close the active segment.
    pub(crate) fn is_bypassing(&self) -> bool {
        self.locks.is_bypassing.load(Ordering::Acquire)
    }

    /// Only the WAL thread calls this.
    pub(crate) fn set_bypassing(&self, is_bypassing: bool) {
        self.locks.is_bypassing.store(is_bypassing, Ordering::Release);
    }
}

impl Lease<'_> {
    pub(crate) fn log(&self) -> &Arc<LocalLog> {
        self.log
    }
}

/// The end of a padded segment. The log's write lock guards it.
#[derive(Debug, Default)]
pub(crate) struct Padding {
    /// Where the batches of the latest write end. They may not be published yet.
    pub(crate) start: u64,
    /// The bytes between the last whole block and `start`, unless the latest write went through the page cache.
    pub(crate) last_block: Option<Vec<u8>>,
    /// Whether the segment was written past the page cache since the flusher last looked.
    pub(crate) is_in_use: bool,
}
