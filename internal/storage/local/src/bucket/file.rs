//! A remote file. An ordinary handle refuses to wait for the bucket, so an outage cannot hold up local reads, flushing or retention.
//!
//! In a segment, the damaged blocks of an object read as zeros, like bad blocks of a disk. So readers refuse only the batches there,
//! and name the next readable offset. Nothing stores these zeros, because only the threads for consumers may read.

use std::{
    fmt,
    io::{self, IoSlice},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_storage::{
    Clock, DiskFile, IoPermission, SyncError,
    conditions::{
        Case, Cause, Conditions,
        catalogue::{BACKUP_OBJECT_UNREADABLE, BACKUP_READS_FAIL},
    },
};
use ottla_storage_files::disk::RemoteError;
use ottla_storage_state::catalog::{CatalogFile, FileName};
use parking_lot::Mutex;

use super::{cache::ExtentCache, outages::Outages};

/// The state that all remote files of a broker share.
pub(super) struct RemoteReads {
    pub(super) cache: ExtentCache,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) conditions: Conditions,
    pub(super) outages: Outages,
}

pub(super) struct RemoteFile {
    this: Weak<Self>,
    pub(super) row: CatalogFile,
    /// `None` in a tool.
    reads: Option<Arc<RemoteReads>>,
    /// The conditions that this file has raised, each with the position of its last failure.
    failures: Mutex<Vec<(&'static Cause, u64)>>,
    is_removed: AtomicBool,
}

impl RemoteFile {
    pub(super) fn new(row: CatalogFile, reads: Option<Arc<RemoteReads>>) -> Arc<Self> {
        let (failures, is_removed) = Default::default();
        Arc::new_cyclic(|this| Self { this: this.clone(), row, reads, failures, is_removed })
    }

    pub(super) fn set_removed(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
    }

    fn read_from_bucket(&self, buf: &mut [u8], start: u64, is_strict: bool) -> Result<(), RemoteError> {
        let reads = self.reads.as_ref().ok_or(RemoteError::NotLocal)?;
        let mut at = start;
        let end = start + buf.len() as u64;
        while at < end {
            reads
                .outages
                .check(self.row.id, at)
                .inspect_err(|error| self.raise(reads, &BACKUP_READS_FAIL, at, error))?;
            let began = reads.clock.monotonic();
            let (answer, until) = reads.cache.read(self.row.id, at..end);
            let part = &mut buf[(at - start) as usize..(until - start) as usize];
            match answer {
                Ok(bytes) => {
                    part.copy_from_slice(&bytes);
                    for (cause, _) in
                        self.failures.lock().extract_if(.., |(_, failed)| (at..until).contains(failed))
                    {
                        reads.conditions.clear(cause, &self.row.name.to_string());
                    }
                }
                Err(error @ RemoteError::Damaged(_)) => {
                    self.raise(reads, &BACKUP_OBJECT_UNREADABLE, at, &error);
                    if is_strict || !matches!(self.row.name, FileName::Segment(..)) {
                        return Err(error);
                    }
                    part.fill(0);
                }
                Err(error) => {
                    if let Ok(piece) = reads.cache.piece_at(self.row.id, at) {
                        reads.outages.add(self.row.id, &piece, &error, began);
                        self.raise(reads, &BACKUP_READS_FAIL, at, &error);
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

/// A handle that waits for the bucket.
#[derive(Debug)]
struct WaitingFile {
    file: Arc<RemoteFile>,
    is_strict: bool,
}

impl DiskFile for WaitingFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let len = self.file.row.len.saturating_sub(at).min(buf.len() as u64) as usize;
        self.file.read_from_bucket(&mut buf[..len], at, self.is_strict)?;
        Ok(len)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        let RemoteFile { row, reads, .. } = &*self.file;
        let RemoteReads { cache, outages, .. } = reads.as_deref().ok_or(RemoteError::NotLocal)?;
        if outages.check(row.id, at).is_ok() {
            // One consumer must leave memory for others.
            cache.guess_ahead(row.id, at..row.len.min(at + len.min(4 * cache.extent_max())));
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn with_permission(&self, permission: IoPermission) -> Option<Arc<dyn DiskFile>> {
        self.file.with_permission(permission)
    }
}

impl DiskFile for RemoteFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let content = self.row.content.as_ref().ok_or(RemoteError::NotLocal)?;
        io::Read::read(&mut content.get(at as usize..).unwrap_or_default(), buf)
    }

    fn start_reading(&self, _: u64, _: u64) -> io::Result<()> {
        Err(RemoteError::NotLocal.into())
    }

    fn with_permission(&self, permission: IoPermission) -> Option<Arc<dyn DiskFile>> {
        let is_strict = permission == IoPermission::ReadBucketStrictly;
        let waits = (is_strict || permission == IoPermission::ReadBucket) && self.row.content.is_none();
        Some(Arc::new(WaitingFile { file: self.this.upgrade().filter(|_| waits)?, is_strict }))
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
