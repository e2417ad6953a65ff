//! Remote files: closed segments and sealed files that are only in the bucket.
//!
//! | module | contents |
//! |---|---|
//! | `disk` | shows them beside the local files |
//! | `file`, `cache` | read them |
//! | `turns` | limits the requests on a slow link |
//! | `outages` | lets reads fail at once while the bucket fails |
//! | `evict`, `download` | make files remote, and local again |
//! | `heal` | replaces damaged local bytes by those of the bucket |
//!
//! A file is remote if the catalog says so and the disk lacks it. So the catalog changes before an eviction, and after a download.

mod cache;
mod disk;
mod download;
mod evict;
mod file;
mod heal;
mod outages;
mod turns;

use std::{
    collections::HashSet,
    fs::File,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::{
    Access, Capabilities, Clock, Disk, DiskFile, FileKind, IoPermission, conditions::Conditions,
};
pub use ottla_storage_files::disk::RemoteError;
use ottla_storage_files::{disk::PIECE, segment::Part};
use ottla_storage_state::catalog::{Catalog, CatalogFile, FileName};

pub(crate) use self::download::Downloader;
use self::{
    cache::ExtentCache,
    disk::RemoteDisk,
    file::{RemoteFile, RemoteReads},
    outages::Outages,
};
pub use self::{
    cache::{ObjectSource, PendingRead, Probe},
    disk::{disk_with_bucket, disk_without_bucket},
    heal::{Healed, Healer, IfUnhealed},
};
use crate::{
    log::{Readers, RemoteLink},
    schedule::Signal,
    segment::Segment,
};

/// How a store reads from its bucket.
#[derive(Clone)]
pub struct RemoteOptions {
    pub source: Arc<dyn ObjectSource>,
    /// Half is for the cache, a quarter for downloads and healing, and a quarter for the buffers of the reader threads.
    pub memory_bytes: usize,
}

/// The remote files of a store.
pub struct RemoteFiles {
    disk: Arc<RemoteDisk>,
    pub(crate) catalog: Catalog,
    reads: Arc<RemoteReads>,
    /// Downloads and healing have their own cache, so that they never take the memory of consumers.
    copies: ExtentCache,
    /// The memory of the threads that read for consumers.
    pub(crate) reader_bytes: usize,
    download_bytes: AtomicU64,
    /// Stops downloads and healing.
    pub(crate) signal: Signal,
}

impl RemoteFiles {
    /// The length of the files that the broker has yet to download.
    pub fn download_bytes(&self) -> u64 {
        self.download_bytes.load(Ordering::Relaxed)
    }

    pub fn cached_bytes(&self) -> usize {
        self.reads.cache.bytes() + self.copies.bytes()
    }

    pub fn contains(&self, name: FileName) -> bool {
        self.disk.get(name).is_some()
    }

    /// Loads the remote files of the `live` logs, and the sealed ones. Makes no request.
    pub(crate) fn open(
        RemoteOptions { source, memory_bytes }: RemoteOptions,
        catalog: Catalog,
        (local, root): (Arc<dyn Disk>, &Path),
        live: &HashSet<LogId>,
        clock: Arc<dyn Clock>,
        conditions: Conditions,
    ) -> io::Result<Arc<Self>> {
        let cache = |bytes| ExtentCache::new(source.clone(), catalog.clone(), clock.clone(), bytes);
        let (cache, copies) = (cache(memory_bytes / 2), cache(memory_bytes / 4));
        let outages = Outages::new(source, clock.clone());
        let reads = Arc::new(RemoteReads { cache, clock, conditions, outages });
        let disk = Arc::new(RemoteDisk::new(local, root));
        let mut outdated = Vec::new();
        let mut bytes = 0;
        for row in catalog.files().filter(|row| row.as_ref().map_or(true, |row| row.is_remote)) {
            let row = row?;
            if row.name.log().is_none_or(|log| live.contains(&log)) && disk.local_len(row.name)?.is_none() {
                bytes += row.len;
                disk.add(RemoteFile::new(row, Some(reads.clone())));
            } else {
                outdated.push(row);
            }
        }
        let reader_bytes = memory_bytes / 4;
        let download_bytes = AtomicU64::new(bytes);
        let remote =
            Self { disk, catalog, reads, copies, reader_bytes, download_bytes, signal: Signal::default() };
        for log in remote.disk.folders().into_iter().flatten() {
            remote.disk.create_dir(&root.join("logs").join(log.0.to_string()))?;
        }
        remote.record_local(&outdated)?;
        Ok(Arc::new(remote))
    }

    /// The disk with the local and the remote files.
    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// While any file is remote, a read may cost requests.
    pub(crate) fn capabilities(&self) -> &'static Capabilities {
        const REMOTE: Capabilities = Capabilities {
            reads_at_once: 16,
            reads_time_max: Some(Duration::from_secs(1)),
            ..Capabilities::LOCAL
        };
        if self.disk.is_all_local() { &Capabilities::LOCAL } else { &REMOTE }
    }

    /// Tells a segment whether it is remote, and the facts that retention needs about it then.
    pub(crate) fn update(&self, segment: &Segment) {
        let name = |part| FileName::Segment(segment.log(), segment.base(), part);
        let batches = self.disk.get(name(Part::Log));
        batches.iter().for_each(|file| segment.set_newest_timestamp(file.row.newest));
        segment.set_untimed(batches.is_none_or(|file| file.row.has_untimed));
        segment.set_remote(Part::ALL.into_iter().any(|part| self.contains(name(part))));
    }

    /// Opens the bucket's copy of any file. Its reads wait for the bucket.
    pub(crate) fn open_copy(&self, row: CatalogFile) -> Arc<dyn DiskFile> {
        <dyn DiskFile>::permit(RemoteFile::new(row, Some(self.reads.clone())), Some(IoPermission::ReadBucket))
    }

    fn path(&self, name: FileName) -> PathBuf {
        name.path(&self.disk.root)
    }

    /// Makes the name of a file durable, unless its log is deleted.
    fn sync_folder(&self, name: FileName) -> io::Result<()> {
        let synced = self.path(name).parent().map_or(Ok(()), |dir| self.disk.sync_dir(dir));
        Ok(synced
            .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?)
    }

    /// Durably records that these files are no longer remote. Otherwise a start could bring back one that compaction has replaced.
    fn record_local(&self, rows: &[CatalogFile]) -> io::Result<()> {
        for folder in rows.chunk_by(|one, next| one.name.log() == next.name.log()) {
            self.sync_folder(folder[0].name)?;
        }
        if rows.is_empty() {
            Ok(())
        } else {
            self.catalog.set_local(&Vec::from_iter(rows.iter().map(|row| row.id)))
        }
    }

    /// Passes a range of the bucket's copy to `write`, in pieces with their positions.
    fn copy(
        &self,
        row: &CatalogFile,
        mut range: Range<u64>,
        write: &mut dyn FnMut(&[u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(content) = &row.content {
            return write(content, 0);
        }
        while !range.is_empty() {
            self.signal.sleep(Duration::ZERO)?;
            let bytes = self.copies.read(row.id, range.clone()).0.inspect_err(|_| self.copies.clear())?;
            for piece in bytes.chunks(PIECE) {
                write(piece, range.start)?;
                range.start += piece.len() as u64;
            }
        }
        Ok(())
    }
}

impl RemoteLink for RemoteFiles {
    fn announce(&self, segment: &Segment, range: Range<u64>) {
        if let Some(file) = self.disk.get(FileName::Segment(segment.log(), segment.base(), Part::Log))
            && self.reads.outages.check(file.row.id, range.start).is_ok()
        {
            self.reads.cache.announce(file.row.id, range);
        }
    }
}

/// Retention judges records without timestamps by this time. If it cannot be set, they only stay longer.
fn set_modified(file: &dyn DiskFile, time: TimestampMs) {
    let time = u64::try_from(time.0).ok().and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
    if let Some((descriptor, time)) = file.as_fd().zip(time) {
        let _ = descriptor.try_clone_to_owned().and_then(|owned| File::from(owned).set_modified(time));
    }
}

/// Opens by the name, which a pinned file keeps after its release. A file that somebody has removed may still be open.
pub(crate) fn open_sealed(readers: &Readers, name: FileName) -> io::Result<Arc<dyn DiskFile>> {
    let sealed = &readers.files.sealed;
    readers.files.disk().open(&name.path(&readers.files.data_dir()), Access::Read, FileKind::Cached).or_else(
        |error| match name {
            FileName::Sealed(number) => {
                Ok(sealed.wal_file(sealed.by_number(number).ok_or(error)?.sequence)?.file.clone())
            }
            FileName::Directory(number) => Ok(sealed.directory(number)?.file),
            FileName::Segment(..) => Err(error),
        },
    )
}
