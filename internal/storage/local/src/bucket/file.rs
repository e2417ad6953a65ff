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
};

use ottla_storage::{
    Clock, DiskFile, SyncError,
    conditions::{Case, Cause, Conditions},
};
use ottla_storage_files::{
    causes::{REMOTE_READS_FAIL, REMOTE_UNREADABLE},
    disk::RemoteError,
};
use ottla_storage_state::catalog::{CatalogFile, FileName};
use parking_lot::Mutex;

use super::{cache::ExtentCache, outages::Outages};
use crate::remote_access;

/// The state that all remote files of a broker share.
pub(super) struct RemoteReads {
    pub(super) cache: ExtentCache,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) conditions: Conditions,
    pub(super) outages: Outages,
}

pub(super) struct RemoteFile {
    pub(super) row: CatalogFile,
    /// `None` in a tool.
    reads: Option<Arc<RemoteReads>>,
    /// The conditions that this file has raised, each with the position of its last failure.
    failures: Mutex<Vec<(&'static Cause, u64)>>,
    is_removed: AtomicBool,
}

impl RemoteFile {
    pub(super) fn new(row: CatalogFile, reads: Option<Arc<RemoteReads>>) -> Self {
        Self { row, reads, failures: Mutex::default(), is_removed: AtomicBool::new(false) }
    }

    pub(super) fn set_removed(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    fn read_from_bucket(&self, reads: &RemoteReads, buf: &mut [u8], start: u64) -> Result<(), RemoteError> {
        let (mut at, end) = (start, start + buf.len() as u64);
        while at < end {
            reads
                .outages
                .check(self.row.id, at)
                .inspect_err(|error| self.raise(reads, &REMOTE_READS_FAIL, at, error))?;
            let began = reads.clock.monotonic();
            let (answer, until) = reads.cache.read(self.row.id, at..end);
            let part = &mut buf[(at - start) as usize..(until - start) as usize];
            match answer {
                Ok(bytes) => {
                    part.copy_from_slice(&bytes);
                    remote_access::add_verified(bytes.len());
                    for (cause, _) in
                        self.failures.lock().extract_if(.., |(_, failed)| (at..until).contains(failed))
                    {
                        reads.conditions.clear(cause, &self.row.name.to_string());
                    }
                }
                Err(error @ RemoteError::Damaged(_)) => {
                    self.raise(reads, &REMOTE_UNREADABLE, at, &error);
                    if !matches!(self.row.name, FileName::Segment(..)) {
                        return Err(error);
                    }
                    part.fill(0);
                }
                Err(error) => {
                    if let Ok(piece) = reads.cache.piece_at(self.row.id, at) {
                        reads.outages.add(self.row.id, &piece, &error, began);
                        self.raise(reads, &REMOTE_READS_FAIL, at, &error);
                    }
                    return Err(error);
                }
            }
            at = until;
        }
        Ok(())
    }

    fn raise(&self, reads: &RemoteReads, cause: &'static Cause, at: u64, error: &RemoteError) {
        let mut failures = self.failures.lock();
        failures.retain(|(raised, _)| raised.code != cause.code);
        failures.push((cause, at));
        reads.conditions.raise(cause, Case::new(&self.row.name.to_string(), error));
    }
}

impl DiskFile for RemoteFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if let Some(content) = &self.row.content {
            return io::Read::read(&mut content.get(at as usize..).unwrap_or_default(), buf);
        }
        remote_access::require()?;
        let reads = self.reads.as_ref().ok_or(RemoteError::NotLocal)?;
        let len = self.row.len.saturating_sub(at).min(buf.len() as u64) as usize;
        self.read_from_bucket(reads, &mut buf[..len], at)?;
        Ok(len)
    }

    fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        remote_access::require()?;
        let RemoteReads { cache, outages, .. } = self.reads.as_deref().ok_or(RemoteError::NotLocal)?;
        if outages.check(self.row.id, at).is_err() {
            return Ok(());
        }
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

/// The conditions end when the file is deleted or downloaded, and its last reader has finished.
impl Drop for RemoteFile {
    fn drop(&mut self) {
        let Some(reads) = &self.reads else { return };
        for (cause, _) in self.failures.get_mut() {
            reads.conditions.clear(cause, &self.row.name.to_string());
        }
    }
}

impl fmt::Debug for RemoteFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "remote {}", self.row.name)
    }
}
