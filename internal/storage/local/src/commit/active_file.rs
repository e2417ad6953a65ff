//! The WAL file that is being written.
//!
//! Each write is durable: it goes past the page cache, or a sync follows it at once.
//!
//! The exception is a buffered file (`durability = "os"`). The WAL thread syncs that before anything builds on it: the next file, a
//! checkpoint, the removal of segments, or the end of a transaction. So a power cut only shortens the log.

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use ottla_storage::DiskFile;
use ottla_storage_files::wal::{VERSION, WalFile};

use crate::wal::Ring;

/// After this many buffered bytes, the system starts to write them. The next sync is then short.
const WRITEBACK_BYTES: u64 = 1 << 20;

/// The file, and the position of its next record.
pub(crate) struct ActiveFile {
    pub(super) file: Arc<WalFile>,
    position: u64,
    /// The same file, once a write has gone through the page cache.
    cached: Option<Arc<dyn DiskFile>>,
    is_buffered: bool,
    /// The position up to which the system was told to write.
    sent: u64,
    is_synced: bool,
}

impl ActiveFile {
    /// Continues at `position`. Everything before it must be durable.
    pub(crate) fn new(ring: &Ring, file: Arc<WalFile>, position: u64) -> Self {
        let cached = ring.is_buffered(&file).then(|| ring.open_cached(&file)).flatten();
        Self { is_buffered: cached.is_some(), cached, file, position, sent: position, is_synced: true }
    }

    /// Whether the file takes a record of this length. A file of an older version takes none.
    pub(super) fn fits(&self, len: u64) -> bool {
        self.file.header.version == VERSION && self.position + len <= self.file.header.file_len
    }

    /// Whether all records are durable.
    pub(super) fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Whether records are acknowledged before they are durable.
    pub(super) fn is_buffered(&self) -> bool {
        self.is_buffered
    }

    /// Writes a record, and returns its position. With a ring, the record goes through the page cache, if a descriptor is left.
    pub(super) fn append(&mut self, record: &[IoSlice<'_>], caching: Option<&Ring>) -> io::Result<u64> {
        if let Some(ring) = caching.filter(|_| self.cached.is_none()) {
            self.cached = ring.open_cached(&self.file);
        }
        let cached = self.cached.as_ref().filter(|_| self.is_buffered || caching.is_some());
        let at = self.position;
        cached.unwrap_or(&self.file.file).write_all_at(record, at)?;
        self.position += record.iter().map(|part| part.len() as u64).sum::<u64>();
        if let Some(file) = cached {
            self.is_synced = false;
            if !self.is_buffered {
                self.sync()?;
            } else if self.position - self.sent >= WRITEBACK_BYTES {
                file.start_writeback(self.sent, self.position - self.sent)?;
                self.sent = self.position;
            }
        }
        Ok(at)
    }

    /// Makes all records durable. After an error, the store must stop.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if let Some(file) = self.cached.as_ref().filter(|_| !self.is_synced) {
            file.sync()?;
            self.sent = self.position;
            self.is_synced = true;
        }
        Ok(())
    }
}
