//! A remote file as consumers read it.
//!
//! In a segment, the damaged blocks of an object read as zeros, like bad blocks of a disk. So readers refuse only the batches there,
//! and name the next readable offset. Nothing stores these zeros, because only the threads for consumers may read.

use std::{
    fmt,
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_storage::{
    Clock, DiskFile, SyncError,
    conditions::{Case, Conditions},
};
use parking_lot::Mutex;

use super::cache::ExtentCache;
use crate::{
    causes::REMOTE_UNREADABLE,
    remote_access::{self, RemoteError},
    state::catalog::{CatalogFile, FileName},
};

/// After a read has failed this slowly, reads fail at once for as long as it took. A consumer then still gets its local partitions.
const SLOW_FAILURE: Duration = Duration::from_secs(2);

/// The state that all remote files of a broker share.
pub(super) struct RemoteReads {
    pub(super) cache: ExtentCache,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) conditions: Conditions,
    /// The last slow failure, and until when reads repeat it.
    pub(super) outage: Mutex<Option<(RemoteError, Duration)>>,
}

pub(super) struct RemoteFile {
    pub(super) row: CatalogFile,
    /// `None` in a tool.
    reads: Option<Arc<RemoteReads>>,
    /// Where a read has failed, if that is reported.
    failed_at: Mutex<Option<u64>>,
    is_removed: AtomicBool,
}

impl RemoteFile {
    pub(super) fn new(row: CatalogFile, reads: Option<Arc<RemoteReads>>) -> Self {
        Self { row, reads, failed_at: Mutex::default(), is_removed: AtomicBool::new(false) }
    }

    pub(super) fn set_removed(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    fn read_from_bucket(&self, reads: &RemoteReads, buf: &mut [u8], start: u64) -> Result<(), RemoteError> {
        let (mut at, end) = (start, start + buf.len() as u64);
        while at < end {
            let (answer, until) = reads.cache.read(self.row.id, at..end);
            let part = &mut buf[(at - start) as usize..(until - start) as usize];
            match answer {
                Ok(bytes) => {
                    part.copy_from_slice(&bytes);
                    if self.failed_at.lock().take_if(|failed| (at..until).contains(failed)).is_some() {
                        reads.conditions.clear(&REMOTE_UNREADABLE, &self.row.name.to_string());
                    }
                }
                Err(error @ RemoteError::Damaged(_)) => {
                    *self.failed_at.lock() = Some(at);
                    reads.conditions.raise(&REMOTE_UNREADABLE, Case::new(&self.row.name.to_string(), &error));
                    if !matches!(self.row.name, FileName::Segment(..)) {
                        return Err(error);
                    }
                    part.fill(0);
                }
                Err(error) => return Err(error),
            }
            at = until;
        }
        Ok(())
    }
}

impl DiskFile for RemoteFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if let Some(content) = &self.row.content {
            return io::Read::read(&mut content.get(at as usize..).unwrap_or_default(), buf);
        }
        remote_access::require()?;
        let reads = self.reads.as_ref().ok_or(RemoteError::NotLocal)?;
        let began = reads.clock.monotonic();
        if let Some((error, _)) = reads.outage.lock().as_ref().filter(|(_, until)| began < *until) {
            return Err(error.clone().into());
        }
        let len = self.row.len.saturating_sub(at).min(buf.len() as u64) as usize;
        let read = self.read_from_bucket(reads, &mut buf[..len], at);
        let now = reads.clock.monotonic();
        if let Err(error @ RemoteError::Unavailable(_)) = &read
            && now >= began + SLOW_FAILURE
        {
            *reads.outage.lock() = Some((error.clone(), now + (now - began)));
        }
        Ok(read.map(|()| len)?)
    }

    fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        remote_access::require()?;
        let cache = &self.reads.as_ref().ok_or(RemoteError::NotLocal)?.cache;
        // One consumer must leave memory for others.
        cache.read_ahead(self.row.id, at..self.row.len.min(at + len.min(4 * cache.extent_max())));
        Ok(())
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(RemoteError::NotLocal.into())
    }

    fn sync(&self) -> Result<(), SyncError> {
        Ok(())
    }

    fn start_writeback(&self, _: u64, _: u64) -> Result<(), SyncError> {
        Ok(())
    }

    fn wait_writeback(&self, _: u64, _: u64) -> Result<(), SyncError> {
        Ok(())
    }

    /// The remover must not expect a removed file to free any space.
    fn len(&self) -> io::Result<u64> {
        Ok(if self.is_removed.load(Ordering::Relaxed) { 0 } else { self.row.len })
    }

    /// Recovery cuts off the entries of a `.txnindex` that no reader needs. They may as well stay.
    fn set_len(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// The condition ends when the file is deleted or downloaded, and its last reader has finished.
impl Drop for RemoteFile {
    fn drop(&mut self) {
        if let (Some(reads), Some(_)) = (&self.reads, self.failed_at.get_mut()) {
            reads.conditions.clear(&REMOTE_UNREADABLE, &self.row.name.to_string());
        }
    }
}

impl fmt::Debug for RemoteFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "remote {}", self.row.name)
    }
}
