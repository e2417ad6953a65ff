//! The disk of the store of logs. Reports writes that find no space.
//!
//! While the disk is full, segments and the write-ahead log may not grow. The remaining space is kept for the
//! state database, checkpoints, deletions and sorting; see [`Space`]. Writes into existing WAL files continue, because
//! these have their full length from the beginning.
//!
//! A WAL file that is longer than an ordinary one belongs to a single large batch. If only such a file finds
//! no space, only that batch is refused, and the disk does not count as full.
//!
//! If the data directory is moved or replaced, its paths no longer lead to the broker's files. The disk then refuses to
//! open or change anything, so that the broker cannot damage a backup that was restored in their place. It also
//! refuses to write to the open WAL file, because the next start would not find those records.

use std::{
    fmt, fs,
    io::{self, IoSlice},
    os::{fd::BorrowedFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, Clock, Disk, DiskFile, FileKind, IoPermission, SyncError};
use ottla_storage_files::{
    disk::{PendingWrites, Purpose, is_full, unless_missing},
    file_names::{STATE_FILE, TIMES_FILE},
};
use ottla_storage_state::DiskReserve;
use parking_lot::Mutex;

use super::reserve::Space;

/// How often writes to the WAL check the location of the data directory at most. That is slow on some shared file systems.
const LOCATION_INTERVAL: Duration = Duration::from_millis(100);

/// A disk that reports to [`Space`] when it is full.
#[derive(Clone, Debug)]
pub(crate) struct WatchedDisk {
    inner: Arc<dyn Disk>,
    watch: Arc<Watch>,
    may_sort: bool,
}

struct Watch {
    pending: Arc<PendingWrites>,
    space: Arc<Space>,
    /// The state database, and its identity at the start. The broker keeps this file open, and never replaces it.
    state: (PathBuf, Option<FileId>),
    clock: Arc<dyn Clock>,
    /// When a write to the WAL must check that identity again.
    place_due: Mutex<Duration>,
    logs: PathBuf,
    wal: PathBuf,
    /// Length of an ordinary WAL file in bytes.
    wal_file_bytes: u64,
    /// Until this is set, recovery may write what it needs even on a full disk.
    started: AtomicBool,
}

/// The device and the inode of a file.
type FileId = (u64, u64);

/// The purpose of a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Role {
    Segment,
    Wal,
    Other,
}

impl WatchedDisk {
    /// Wraps `inner`. `root` is the data directory.
    pub(crate) fn new(
        inner: Arc<dyn Disk>,
        space: Arc<Space>,
        clock: Arc<dyn Clock>,
        root: &Path,
        wal_file_bytes: u64,
    ) -> Self {
        let logs = root.join("logs");
        let wal = root.join("wal");
        let started = AtomicBool::new(false);
        let state = root.join(STATE_FILE);
        let id = file_id(&state).ok().flatten();
        let state = (state, id);
        let place_due = Mutex::default();
        let pending = Arc::new(PendingWrites::new(clock.clone()));
        let watch = Watch { pending, space, state, clock, place_due, logs, wal, wal_file_bytes, started };
        Self { inner, watch: Arc::new(watch), may_sort: false }
    }

    pub(crate) fn pending_writes(&self) -> &Arc<PendingWrites> {
        &self.watch.pending
    }

    /// Call this after recovery, and before any thread starts. From now on, nothing for producers may grow on a full disk.
    pub(crate) fn started(&self) {
        self.watch.started.store(true, Ordering::SeqCst);
    }

    fn create<T>(&self, role: Role, create: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        self.watch.check_growth(role.purpose(self.may_sort))?;
        self.watch.with_space(role.purpose(self.may_sort), create)
    }
}

impl Watch {
    fn role(&self, path: &Path) -> Role {
        // A cache must not use up the reserve.
        if path.starts_with(&self.logs) || path.ends_with(TIMES_FILE) {
            Role::Segment
        } else if path.starts_with(&self.wal) {
            Role::Wal
        } else {
            Role::Other
        }
    }

    /// Fails if the path of the data directory leads to another directory now, or to none.
    fn check_location(&self) -> io::Result<()> {
        let (path, id) = &self.state;
        // A shared file system may fail to answer for a moment. That proves no move.
        if !file_id(path).is_ok_and(|now| now != *id) {
            return Ok(());
        }
        // Callers accept the kind `NotFound` for files that are gone already.
        Err(io::Error::other(format!(
            "{} or its directory was moved, replaced or deleted, so the data directory is no longer at this path",
            path.display()
        )))
    }

    fn check_place_if_due(&self) -> io::Result<()> {
        let now = self.clock.monotonic();
        if now >= *self.place_due.lock() {
            self.check_location()?;
            *self.place_due.lock() = now + LOCATION_INTERVAL;
        }
        Ok(())
    }

    /// Refuses growth of segments and WAL files while the disk is full.
    fn check_growth(&self, purpose: Purpose) -> io::Result<()> {
        let refused = self.space.is_full() && purpose == Purpose::Growth && !self.is_recovering();
        if refused { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn is_recovering(&self) -> bool {
        !self.started.load(Ordering::Relaxed)
    }

    /// Runs an operation that may need space. If it finds none, releases a part of the reserve for this
    /// purpose and tries again.
    fn with_space<T>(&self, purpose: Purpose, mut act: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let done = act();
            if !done.as_ref().is_err_and(is_full) || !self.space.make_space(purpose) {
                return done;
            }
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("space", &self.space).finish_non_exhaustive()
    }
}

/// `None` if there is no such file. Other errors, such as a missing permission, do not show that it has moved.
fn file_id(path: &Path) -> io::Result<Option<FileId>> {
    unless_missing(fs::metadata(path).map(|about| (about.dev(), about.ino())))
}

impl Role {
    fn purpose(self, may_sort: bool) -> Purpose {
        match self {
            Self::Segment | Self::Wal if may_sort => Purpose::Sorting,
            Self::Segment | Self::Wal => Purpose::Growth,
            Self::Other => Purpose::Groups,
        }
    }
}

impl Disk for WatchedDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        self.watch.check_location()?;
        let role = self.watch.role(path);
        let open = || self.inner.open(path, access, kind);
        let inner = if access == Access::CreateNew { self.create(role, open) } else { open() }?;
        let watch = self.watch.clone();
        Ok(Arc::new_cyclic(|this| WatchedFile { this: this.clone(), ordinary: None, inner, role, watch }))
    }

    fn with_permission(&self, permission: IoPermission) -> Option<Arc<dyn Disk>> {
        (permission == IoPermission::UseSortingReserve)
            .then(|| Arc::new(Self { may_sort: true, ..self.clone() }) as _)
    }

    fn writes_direct(&self) -> bool {
        self.inner.writes_direct()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.watch.check_location()?;
        self.create(self.watch.role(path), || self.inner.create_dir(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.watch.check_location()?;
        // A longer name may need another block of the directory.
        self.watch.with_space(Purpose::Deletion, || self.inner.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.watch.check_location()?;
        self.watch.with_space(Purpose::Deletion, || self.inner.remove_file(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.watch.check_location()?;
        self.watch.with_space(Purpose::Deletion, || self.inner.remove_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.inner.file_len(path)
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.inner.modified(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        let _pending = self.watch.pending.begin_write();
        self.inner.sync_dir(path)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        let _pending = self.watch.pending.begin_sync_fs();
        self.inner.sync_fs(path)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.inner.space(path)
    }

    fn inodes(&self, path: &Path) -> Option<(u64, u64)> {
        self.inner.inodes(path)
    }
}

#[derive(Clone, Debug)]
struct WatchedFile {
    this: Weak<Self>,
    /// Set in a handle that may use the reserve for sorting. It keeps the cached handle in use, so that the remover spares the file.
    ordinary: Option<Arc<Self>>,
    inner: Arc<dyn DiskFile>,
    role: Role,
    watch: Arc<Watch>,
}

impl DiskFile for WatchedFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at(buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at_nowait(buf, at)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        self.inner.start_reading(at, len)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        let _pending = self.watch.pending.begin_write();
        match self.role {
            Role::Segment => self.watch.check_growth(self.role.purpose(self.ordinary.is_some()))?,
            Role::Wal => self.watch.check_place_if_due()?,
            Role::Other => {}
        }
        if self.role == Role::Wal && at >= self.watch.wal_file_bytes {
            // An ordinary file would have found space, so the disk does not count as full.
            return self.inner.write_all_at(bufs, at);
        }
        // A start rewrites the end of the WAL. A copy-on-write file system needs space for that.
        let is_rewrite = self.role == Role::Wal && self.watch.is_recovering();
        let purpose = if is_rewrite { Purpose::Deletion } else { self.role.purpose(self.ordinary.is_some()) };
        self.watch.with_space(purpose, || self.inner.write_all_at(bufs, at))
    }

    fn sync(&self) -> Result<(), SyncError> {
        let _pending = self.watch.pending.begin_write();
        self.inner.sync()
    }

    fn start_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        let _pending = self.watch.pending.begin_write();
        self.inner.start_writeback(at, len)
    }

    fn wait_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        let _pending = self.watch.pending.begin_write();
        self.inner.wait_writeback(at, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.inner.as_fd()
    }

    fn with_permission(&self, permission: IoPermission) -> Option<Arc<dyn DiskFile>> {
        (permission == IoPermission::UseSortingReserve)
            .then(|| Arc::new(Self { ordinary: self.this.upgrade(), ..self.clone() }) as _)
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{BLOCK, ManualClock, conditions::Conditions};
    use ottla_storage_files::disk::{RealDisk, write_zeros};
    use ottla_testing_internal::{FailingDisk, Failure};

    use super::*;

    const WAL_FILE_BYTES: u64 = 4 * BLOCK as u64;

    struct Data {
        dir: tempfile::TempDir,
        failing: FailingDisk,
        space: Arc<Space>,
        disk: WatchedDisk,
    }

    /// Creates a data directory on a disk that is full from the beginning or has space.
    fn data(is_full: bool) -> Data {
        let dir = tempfile::tempdir().unwrap();
        let failing = FailingDisk::new(Arc::new(RealDisk::new(false)), Failure::Full(u64::MAX), u64::MAX);
        for part in ["wal", "logs"] {
            failing.create_dir(&dir.path().join(part)).unwrap();
        }
        if is_full {
            failing.fail_from_now();
        }
        let inner: Arc<dyn Disk> = Arc::new(failing.clone());
        let clock = Arc::new(ManualClock::at(0));
        let space = Space::open(inner.clone(), dir.path(), clock.clone(), Conditions::new(clock)).unwrap();
        let space = Arc::new(space);
        failing.mend();
        let disk =
            WatchedDisk::new(inner, space.clone(), Arc::new(ManualClock::at(0)), dir.path(), WAL_FILE_BYTES);
        Data { dir, failing, space, disk }
    }

    /// Its sync takes ten seconds, and then expects the condition.
    #[derive(Debug)]
    struct SlowFile(Arc<ManualClock>, WatchedDisk);

    impl DiskFile for SlowFile {
        fn sync(&self) -> Result<(), SyncError> {
            let conditions = Conditions::new(self.0.clone());
            self.0.advance(Duration::from_secs(10));
            self.1.pending_writes().measure(&conditions);
            assert_eq!(conditions.cases("disk-hangs").len(), 1);
            Ok(())
        }

        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }

        fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }

        fn start_reading(&self, _: u64, _: u64) -> io::Result<()> {
            Ok(())
        }

        fn len(&self) -> io::Result<u64> {
            Ok(0)
        }

        fn as_fd(&self) -> Option<BorrowedFd<'_>> {
            None
        }
    }

    #[test]
    fn a_sync_hangs_after_ten_seconds() {
        let Data { dir, failing, space, .. } = data(false);
        let clock = Arc::new(ManualClock::at(0));
        let disk = WatchedDisk::new(Arc::new(failing), space, clock.clone(), dir.path(), WAL_FILE_BYTES);
        let inner = Arc::new(SlowFile(clock, disk.clone()));
        WatchedFile { inner, role: Role::Segment, watch: disk.watch, this: Weak::new(), ordinary: None }
            .sync()
            .unwrap();
    }

    /// The threads that follow recovery must not use the space that the start needs.
    #[test]
    fn on_a_full_disk_only_recovery_writes_before_the_start_is_over() {
        let Data { dir, space, disk, .. } = data(true);
        assert!(space.is_full());
        let create = |name: &str| disk.open(&dir.path().join(name), Access::CreateNew, FileKind::Cached);
        create("logs/recovered").unwrap();
        disk.started();
        for name in ["wal/2", "logs/2", TIMES_FILE] {
            let refused = create(name).unwrap_err();
            assert!(is_full(&refused), "{refused}");
        }
        create("checkpoint").unwrap();
        assert!(is_full(&create("logs/3").unwrap_err()));
    }

    #[test]
    fn a_directory_in_the_place_of_the_data_directory_stays_untouched() {
        let Data { dir, failing, space, .. } = data(false);
        let [root, old] = ["data", "old"].map(|name| dir.path().join(name));
        let [file, logs, new] = ["file", "logs", "new"].map(|name| root.join(name));
        let fill = || {
            fs::create_dir_all(&logs).unwrap();
            [&root.join(STATE_FILE), &file].into_iter().for_each(|path| fs::write(path, "").unwrap());
        };
        fill();
        let clock = Arc::new(ManualClock::at(0));
        let disk = WatchedDisk::new(Arc::new(failing), space, clock.clone(), &root, WAL_FILE_BYTES);
        disk.create_dir(&root.join("wal")).unwrap();
        let wal = disk.open(&root.join("wal/1"), Access::CreateNew, FileKind::Cached).unwrap();
        let append = || wal.write_all_at(&[IoSlice::new(b"record")], 0);
        append().unwrap();
        disk.open(&file, Access::Write, FileKind::Cached).unwrap();
        fs::rename(&root, old).unwrap();
        fill();
        clock.advance(LOCATION_INTERVAL);
        for done in [
            append(),
            disk.open(&file, Access::Write, FileKind::Cached).map(drop),
            disk.create_dir(&new),
            disk.rename(&file, &new),
            disk.remove_file(&file),
            disk.remove_dir(&logs),
        ] {
            assert!(done.unwrap_err().to_string().contains("was moved, replaced or deleted"));
        }
        assert!(file.exists() && logs.exists() && !new.exists());

        // Another error keeps its own words.
        fs::remove_dir_all(&root).unwrap();
        std::os::unix::fs::symlink(&root, &root).unwrap();
        assert_eq!(disk.create_dir(&new).unwrap_err().raw_os_error(), Some(libc::ELOOP));
    }

    /// A large batch that does not fit must not cause all producers to be refused, again with each retry.
    #[test]
    fn a_disk_without_space_for_a_large_wal_file_is_not_full() {
        for (found_space_for, is_full_then) in [(WAL_FILE_BYTES, false), (WAL_FILE_BYTES / 2, true)] {
            let Data { dir, failing, space, disk } = data(false);
            let file = disk.open(&dir.path().join("wal/1"), Access::CreateNew, FileKind::Cached).unwrap();
            write_zeros(file.as_ref(), 0, found_space_for).unwrap();
            failing.fail_from_now();
            let refused = write_zeros(file.as_ref(), found_space_for, BLOCK as u64).unwrap_err();
            assert!(is_full(&refused), "{refused}");
            assert_eq!(space.is_full(), is_full_then, "after {found_space_for} bytes");
        }
    }
}
