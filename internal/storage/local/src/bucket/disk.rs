//! A disk that also shows the remote files. It makes no request, and never waits for the catalog.

use std::{
    collections::HashMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::{
    Access, Clock, Disk, DiskFile, FileKind, IoPermission, SyncError, SystemClock, conditions::Conditions,
};
use ottla_storage_files::{disk::unless_missing, segment::parse_dir_name};
use ottla_storage_state::catalog::{Catalog, CatalogFile, FileId, FileName};
use parking_lot::Mutex;

use super::{
    RemoteOptions,
    cache::ExtentCache,
    file::{RemoteFile, RemoteReads},
    outages::Outages,
};

/// The directory of a log, or `None` for `wal/`.
pub(super) type Folder = Option<LogId>;

/// Shows these remote files of the data directory `dir` to a tool. Only a `.cleaned` can be read.
pub fn disk_without_bucket(disk: Arc<dyn Disk>, dir: &Path, remote: Vec<CatalogFile>) -> Arc<dyn Disk> {
    let disk = RemoteDisk::new(disk, dir);
    for row in remote.into_iter().filter(|row| matches!(disk.local_len(row.name), Ok(None))) {
        disk.add(RemoteFile::new(row, None));
    }
    Arc::new(disk)
}

/// Lets a tool read these remote files of the data directory `dir`. Reads wait for the bucket, and fail at any damage.
pub fn disk_with_bucket(
    disk: Arc<dyn Disk>,
    dir: &Path,
    remote: Vec<CatalogFile>,
    catalog: Catalog,
    RemoteOptions { source, memory_bytes }: RemoteOptions,
) -> Arc<dyn Disk> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let reads = Arc::new(RemoteReads {
        cache: ExtentCache::new(source.clone(), catalog, clock.clone(), memory_bytes),
        conditions: Conditions::new(clock.clone()),
        outages: Outages::new(source, clock.clone()),
        clock,
    });
    let disk =
        RemoteDisk { permission: Some(IoPermission::ReadBucketStrictly), ..RemoteDisk::new(disk, dir) };
    remote.into_iter().for_each(|row| disk.add(RemoteFile::new(row, Some(reads.clone()))));
    Arc::new(disk)
}

type FilesByName = HashMap<FileName, Arc<RemoteFile>>;

#[derive(Clone)]
pub(super) struct RemoteDisk {
    pub(super) local: Arc<dyn Disk>,
    pub(super) root: PathBuf,
    files: Arc<Mutex<HashMap<Folder, FilesByName>>>,
    /// Removed files that the catalog still has as remote. After a crash, recovery removes them again.
    pub(super) removed: Arc<Mutex<Vec<FileId>>>,
    /// Each opened file gets it.
    permission: Option<IoPermission>,
}

impl RemoteDisk {
    pub(super) fn new(local: Arc<dyn Disk>, root: &Path) -> Self {
        Self { local, root: root.into(), files: Arc::default(), removed: Arc::default(), permission: None }
    }

    pub(super) fn add(&self, file: Arc<RemoteFile>) {
        self.files.lock().entry(file.row.name.log()).or_default().insert(file.row.name, file);
    }

    pub(super) fn get(&self, name: FileName) -> Option<Arc<RemoteFile>> {
        self.files.lock().get(&name.log())?.get(&name).cloned()
    }

    pub(super) fn is_all_local(&self) -> bool {
        self.files.lock().is_empty()
    }

    pub(super) fn folders(&self) -> Vec<Folder> {
        self.files.lock().keys().copied().collect()
    }

    pub(super) fn files_in(&self, folder: Folder) -> Vec<Arc<RemoteFile>> {
        self.files.lock().get(&folder).into_iter().flat_map(HashMap::values).cloned().collect()
    }

    /// Lets the name lead to the local disk again. Open files stay readable.
    pub(super) fn take(&self, name: FileName) -> Option<Arc<RemoteFile>> {
        let mut folders = self.files.lock();
        let files = folders.get_mut(&name.log())?;
        let file = files.remove(&name);
        if files.is_empty() {
            folders.remove(&name.log());
        }
        file
    }

    /// Returns whether the file was remote.
    pub(super) fn remove(&self, name: FileName) -> bool {
        let Some(file) = self.take(name) else { return false };
        file.set_removed();
        self.removed.lock().push(file.row.id);
        true
    }

    pub(super) fn remove_folder(&self, folder: Folder) {
        for file in self.files_in(folder) {
            self.remove(file.row.name);
        }
    }

    /// `None` if the local disk lacks the file.
    pub(super) fn local_len(&self, name: FileName) -> io::Result<Option<u64>> {
        unless_missing(self.local.file_len(&name.path(&self.root)))
    }

    fn name(&self, path: &Path) -> Option<FileName> {
        FileName::parse(path.strip_prefix(&self.root).ok()?)
    }

    fn folder(&self, path: &Path) -> Option<Folder> {
        match path.strip_prefix(&self.root).ok()? {
            wal if wal == Path::new("wal") => Some(None),
            log => parse_dir_name(log.strip_prefix("logs").ok()?).map(Some),
        }
    }

    /// Asks the remote file or the local one. An eviction may come between the two lookups.
    fn either<T>(
        &self,
        path: &Path,
        remote: fn(Arc<RemoteFile>) -> T,
        local: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let find = || self.get(self.name(path)?).map(remote);
        find().map_or_else(|| local().or_else(|error| find().ok_or(error)), Ok)
    }

    fn remove_at(&self, path: &Path) -> bool {
        self.name(path).is_some_and(|name| self.remove(name))
    }
}

impl Disk for RemoteDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        let local = || self.local.open(path, access, kind);
        if access != Access::CreateNew {
            return Ok(self.either(path, |file| file as Arc<dyn DiskFile>, local)?.permit(self.permission));
        }
        let file = local()?;
        self.remove_at(path);
        Ok(file)
    }

    fn with_permission(&self, permission: IoPermission) -> Option<Arc<dyn Disk>> {
        Some(Arc::new(Self { local: self.local.with_permission(permission)?, ..self.clone() }))
    }

    fn writes_direct(&self) -> bool {
        self.local.writes_direct()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.local.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.local.rename(from, to)?;
        self.remove_at(to);
        // The directory of a log is renamed only to delete it.
        self.folder(from).into_iter().for_each(|folder| self.remove_folder(folder));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        // A download may just have given its file this name.
        match (self.remove_at(path), self.local.remove_file(path)) {
            (true, removed) => unless_missing(removed).map(drop),
            (false, removed) => removed,
        }
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.local.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let remote = self.folder(path).map(|folder| self.files_in(folder)).unwrap_or_default();
        if remote.is_empty() {
            return self.local.list(path);
        }
        let mut names = unless_missing(self.local.list(path))?.unwrap_or_default();
        names.extend(
            remote.iter().filter_map(|file| file.row.name.path(&self.root).file_name().map(PathBuf::from)),
        );
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.either(path, |file| file.row.len, || self.local.file_len(path))
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.either(path, |file| file.row.modified, || self.local.modified(path))
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        self.local.sync_dir(path)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        self.local.sync_fs(path)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.local.space(path)
    }

    fn inodes(&self, path: &Path) -> Option<(u64, u64)> {
        self.local.inodes(path)
    }
}

impl fmt::Debug for RemoteDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.local.fmt(f)
    }
}
