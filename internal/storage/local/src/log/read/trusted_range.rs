//! A range of a segment on its way to a consumer. Its pages can be evicted before a slow consumer has taken them, and `sendfile`
//! would then load them again without a check. So the range gives its descriptor only while it is still [trusted](super::log_file).

use std::{fmt, io, ops::Range, os::fd::BorrowedFd, sync::Arc, time::Duration};

use ottla_storage::{Clock, DiskFile, FileRange};
use ottla_storage_files::disk::is_cached;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::{log_file::LogFile, readers::Readers};
use crate::segment::Segment;

/// The range counts as cached for this long after a lookup, so a quick consumer causes no further system call.
const ANSWER_TIME: Duration = Duration::from_millis(10);

struct TrustedRange {
    segment: Arc<Segment>,
    file: Arc<dyn DiskFile>,
    range: Range<u64>,
    clock: Arc<dyn Clock>,
    /// When the range was last found in the page cache.
    cached_at: Mutex<Duration>,
    _permit: OwnedSemaphorePermit,
}

impl Readers {
    /// The caller has just found that the range is trusted.
    pub(super) fn trusted_range(
        &self,
        file: &LogFile,
        range: Range<u64>,
        permit: OwnedSemaphorePermit,
    ) -> FileRange {
        let at = range.start;
        let len = u32::try_from(range.end - range.start).unwrap_or(u32::MAX);
        let trusted = TrustedRange {
            segment: file.segment.clone(),
            file: file.inner.clone(),
            range,
            clock: self.clock.clone(),
            cached_at: Mutex::new(self.clock.monotonic()),
            _permit: permit,
        };
        FileRange { file: Arc::new(trusted), at, len }
    }
}

impl fmt::Debug for TrustedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrustedRange").field("range", &self.range).finish_non_exhaustive()
    }
}

impl DiskFile for TrustedRange {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.read_at(buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.file.read_at_nowait(buf, at)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        let now = self.clock.monotonic();
        let mut cached_at = self.cached_at.lock();
        if now >= *cached_at + ANSWER_TIME {
            // Another reader forgets the check before it loads evicted pages, so the cache is asked first.
            let is_trusted = is_cached(self.file.as_ref(), self.range.clone())
                && self.segment.checked().contains(self.range.start, self.range.end);
            *cached_at = is_trusted.then_some(now)?;
        }
        self.file.as_fd()
    }
}
