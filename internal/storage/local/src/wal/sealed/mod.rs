//! Sealed files: WAL files that keep records until the flusher has time to sort them into segments.
//!
//! A start does not replay them, and nothing changes or reuses them. Only the checkpointer adds and releases them.
//! `docs/internals/unsorted.md` describes their life.

mod kept;
mod lookup;
mod rebuild;
mod scan;
mod space;

use std::{
    fmt,
    io::{self, ErrorKind},
    mem,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use hashlink::LruCache;
use ottla_records::TimestampMs;
use ottla_storage::{Access, Clock, Disk, DiskFile, FileKind, IoPermission, conditions::Conditions};
use ottla_storage_files::{
    disk::unless_missing,
    sealed::{Directory, SealedBatch, SealedFile, directory_path, files_from, has_directory},
    wal::{self, WalFile},
};
use parking_lot::Mutex;

use self::rebuild::Rebuilds;
pub(crate) use self::{
    lookup::SealedBatches,
    space::{SealedSpace, has_several_file_systems},
};

/// The sealed files of a data directory, and their directories. Both are read through the page cache.
#[derive(Clone)]
pub struct SealedFiles {
    permission: Option<IoPermission>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Sorted by sequence.
    list: Arc<Mutex<Arc<[SealedFile]>>>,
    open: Arc<Mutex<LruCache<FileName, Arc<dyn DiskFile>>>>,
    /// Not set in a tool, which must not write.
    broker: Arc<OnceLock<(Conditions, Arc<dyn Clock>)>>,
    rebuilds: Arc<Rebuilds>,
    /// Held while the list has new files that the logs do not count yet, and while released files pass to the remover.
    pub(crate) sealing: Arc<Mutex<()>>,
    /// Whether a checkpoint would probably release files.
    pub(crate) is_release_due: Arc<AtomicBool>,
    pub(crate) space: Arc<SealedSpace>,
    /// All bytes that consumers have read from WAL files.
    pub(crate) consumed_bytes: Arc<AtomicU64>,
}

/// A sealed file or a directory, by the number in its name.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum FileName {
    Wal(u64),
    Directory(u64),
}

impl fmt::Debug for SealedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealedFiles").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl SealedFiles {
    /// Begins with an empty list, and keeps at most `max_open` files of `dir` open.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, max_open: usize) -> Self {
        let (list, broker, rebuilds, sealing, is_release_due, space, consumed_bytes) = Default::default();
        let open = Arc::new(Mutex::new(LruCache::new(max_open.max(1))));
        Self {
            permission: None,
            disk,
            dir,
            list,
            open,
            broker,
            rebuilds,
            sealing,
            is_release_due,
            space,
            consumed_bytes,
        }
    }

    /// Another handle to the same files and caches.
    pub(crate) fn permit(&self, permission: Option<IoPermission>) -> Self {
        Self { permission, disk: self.disk.clone().permit(permission), ..self.clone() }
    }

    pub(crate) fn attach_broker(&self, conditions: Conditions, clock: Arc<dyn Clock>) {
        self.broker.get_or_init(|| (conditions, clock));
    }

    pub(crate) fn conditions(&self) -> Option<&Conditions> {
        self.broker.get().map(|(conditions, _)| conditions)
    }

    /// The broker's monotonic time. It stands still in a tool.
    pub(crate) fn now(&self) -> Duration {
        self.broker.get().map_or(Duration::ZERO, |(_, clock)| clock.monotonic())
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn list(&self) -> Arc<[SealedFile]> {
        self.list.lock().clone()
    }

    /// Takes over the list of a checkpoint.
    pub fn set_list(&self, files: &[SealedFile]) {
        *self.list.lock() = files.into();
    }

    /// The length of all sealed files.
    pub(crate) fn bytes(&self) -> u64 {
        self.list().iter().map(|file| file.len).sum()
    }

    pub(crate) fn get(&self, sequence: u64) -> Option<SealedFile> {
        files_from(&self.list.lock(), sequence).first().filter(|file| file.sequence == sequence).copied()
    }

    /// When the file with this sequence got its last batch.
    pub(crate) fn written_at(&self, sequence: u64) -> io::Result<TimestampMs> {
        self.disk.modified(&wal::path(&self.dir, self.get(sequence).ok_or(ErrorKind::NotFound)?.number))
    }

    /// Reports that records were deleted, which may have been unsorted.
    pub(crate) fn note_deletion(&self) {
        self.is_release_due.store(true, Ordering::Release);
        self.space.has_deletions.store(true, Ordering::Release);
    }

    pub(crate) fn by_number(&self, number: u64) -> Option<SealedFile> {
        self.list().iter().find(|file| file.number == number).copied()
    }

    /// Opens the file with this sequence.
    pub(crate) fn wal_file(&self, sequence: u64) -> io::Result<Arc<WalFile>> {
        let sealed = self.get(sequence).ok_or(ErrorKind::NotFound)?;
        Ok(WalFile::sealed(self.open(FileName::Wal(sealed.number))?, sealed))
    }

    pub fn directory(&self, number: u64) -> io::Result<Directory> {
        Ok(Directory { file: self.open(FileName::Directory(number))?, number })
    }

    /// Durably writes the directory of new files, and adds them to the list.
    pub(crate) fn add(
        &self,
        files: &[SealedFile],
        batches: &mut dyn Iterator<Item = SealedBatch>,
    ) -> io::Result<()> {
        let Some(number) = files.first().map(|file| file.directory) else { return Ok(()) };
        let path = directory_path(&self.dir, number);
        // An earlier attempt may have found the disk full.
        self.remove(FileName::Directory(number))?;
        let mut batch_bytes = 0;
        Directory { file: self.create(&path)?, number }
            .write(&mut batches.inspect(|batch| batch_bytes += u64::from(batch.len)))?;
        self.disk.sync_dir(&self.dir)?;
        self.set_list(&[&self.list(), files].concat());
        let mut added = self.space.added.lock();
        *added = (added.0 + files.iter().map(|file| file.len).sum::<u64>(), added.1 + batch_bytes);
        Ok(())
    }

    /// Keeps only the files of a durable checkpoint. Returns the others, and their directories, with about their lengths.
    pub(crate) fn release(&self, kept: &[SealedFile]) -> Vec<(FileName, u64)> {
        let (before, mut released) = (mem::replace(&mut *self.list.lock(), kept.into()), Vec::new());
        for group in before.chunk_by(|one, other| one.directory == other.directory) {
            let gone = group.iter().filter(|file| files_from(kept, file.sequence).first() != Some(file));
            released.extend(gone.map(|file| (FileName::Wal(file.number), file.len)));
            if !has_directory(kept, group[0].directory) {
                released.push((FileName::Directory(group[0].directory), 0));
            }
        }
        released
    }

    /// Removes a file that is not in the list, unless it is kept. Its space is free when the caller drops the result.
    pub(crate) fn remove(&self, name: FileName) -> io::Result<Option<Arc<dyn DiskFile>>> {
        if matches!(name, FileName::Wal(number) if self.is_kept(number).unwrap_or(true)) {
            self.close(name);
            return Ok(None);
        }
        let file = self.open(name).ok();
        unless_missing(self.disk.remove_file(&self.path(name)))?;
        self.close(name);
        Ok(file)
    }

    /// The next read opens the file again.
    pub(crate) fn close(&self, name: FileName) {
        self.open.lock().remove(&name);
    }

    /// No network thread takes this lock. It stays held, so that the cache never gets a removed file.
    fn open(&self, name: FileName) -> io::Result<Arc<dyn DiskFile>> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(&name) {
            return Ok(file.clone().permit(self.permission));
        }
        let file = self.disk.open(&self.path(name), Access::Write, FileKind::Cached)?;
        open.insert(name, file.clone());
        Ok(file.permit(self.permission))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.disk.open(path, Access::CreateNew, FileKind::Cached)?.permit(self.permission))
    }

    pub(crate) fn path(&self, name: FileName) -> PathBuf {
        match name {
            FileName::Wal(number) => wal::path(&self.dir, number),
            FileName::Directory(number) => directory_path(&self.dir, number),
        }
    }
}
