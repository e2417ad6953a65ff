//! Disk space: detects a full disk, and keeps a reserve for work that must continue on it.
//!
//! The disk counts as full from the first write that finds no space. It stops counting as full when the
//! reserve is complete again and as much space again is free. Meanwhile nothing is written for producers, so
//! that they cannot take the space that groups and deletions need. A thread checks every second whether there
//! is space again.
//!
//! The reserve is a file whose length is allocated on the disk. It is shortened in steps. Groups may use half
//! of it, and dead letters half of that; the rest is for deletions.
//! While there are sealed files, the reserve is longer, because their space becomes free
//! only after sorting has copied their remaining records.
//!
//! A disk without free inodes counts as full too, until several are free again. [`plan`] says what happens earlier.

use std::{
    fmt, io,
    path::{self, Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_storage::{
    Access, BLOCK, Clock, DataDir, Disk, DiskFile, FileKind,
    conditions::{
        Case, Conditions,
        catalogue::{DISK_FULL, INODES_EXHAUSTED},
    },
};
use ottla_storage_files::{
    disk::{Purpose, create_anew, is_full, lacks_inodes, system, write_zeros},
    file_names::RESERVE_FILE,
    watermark::unless_full,
};
use ottla_storage_state::DiskReserve;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::plan::{DiskUsage, RESERVE_STEP, SORTING_MAX};

/// Created and removed to test whether there is space.
const TRIAL_FILE: &str = "state.db-reserve.trial";
/// Empty files that hold the inodes for the two files that SQLite creates at a start.
const SPARE_FILES: [&str; 2] = ["state.db-reserve.1", "state.db-reserve.2"];

/// Fewer bytes of dead letters count as this many, because each commit changes several pages.
const LETTERS_MIN: u64 = 32 << 10;
/// How long to wait before a full disk is tested again.
const PAUSE: Duration = Duration::from_secs(1);

/// If a mapped page fails this often within ten seconds although the disk has space, the cause is another.
const FAULTS_WITH_SPACE_MAX: u32 = 100;

/// The disk space of a data directory.
pub(crate) struct Space {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    clock: Arc<dyn Clock>,
    /// Length of the complete reserve in bytes, without the part for sorting.
    whole: u64,
    sorting_bytes: AtomicU64,
    full: AtomicBool,
    conditions: Conditions,
    /// Notified when the disk becomes full.
    became_full: Notify,
    reserve: Mutex<Reserve>,
    /// Wakes the thread that tests for space.
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct Reserve {
    file: Option<Arc<dyn DiskFile>>,
    /// The allocated length of the file in bytes.
    held: u64,
    /// How often a mapped page has failed lately although the disk had space, and since when.
    faults_with_space: Option<(Duration, u32)>,
    /// Whether the disk counts as full whatever space it has.
    is_simulated_full: bool,
    stopped: bool,
}

impl Space {
    /// The data directory, and the file system of its logs.
    pub(crate) fn data_dir(&self) -> io::Result<DataDir> {
        let (free_bytes, total_bytes) = self.disk.space(&self.root.join("logs"))?;
        Ok(DataDir { path: path::absolute(&self.root)?, free_bytes, total_bytes })
    }

    /// The number of free inodes, and of all inodes, on the file system of the logs.
    pub(crate) fn inodes(&self) -> Option<(u64, u64)> {
        self.disk.inodes(&self.root.join("logs"))
    }

    /// Opens the reserve in `root`, or creates it. If there is no space for it, the whole reserve is released
    /// until [`started`](Self::started) is called, so that the start can use the space.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        root: &Path,
        clock: Arc<dyn Clock>,
        conditions: Conditions,
    ) -> io::Result<Self> {
        let whole = DiskUsage::of(disk.space(root)?).plan().reserve_bytes;
        let space = Self {
            disk,
            root: root.to_path_buf(),
            clock,
            whole,
            sorting_bytes: AtomicU64::new(0),
            full: AtomicBool::new(false),
            conditions,
            became_full: Notify::new(),
            reserve: Mutex::default(),
            changed: Condvar::new(),
            thread: Mutex::default(),
        };
        let path = root.join(RESERVE_FILE);
        let file = match space.disk.open(&path, Access::Write, FileKind::Cached) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                space.disk.open(&path, Access::CreateNew, FileKind::Cached)
            }
            opened => opened,
        };
        let mut reserve = space.reserve.lock();
        match file {
            Ok(file) => {
                let len = file.len()?.min(whole + SORTING_MAX);
                space.sorting_bytes.store(len.saturating_sub(whole), Ordering::Relaxed);
                reserve.file = Some(file);
                // If the file was copied, it may be sparse or lie in one extent. Allocate its blocks again.
                reserve.cut(0)?;
                unless_full(reserve.grow(len))?;
            }
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(error),
        }
        if !space.fill(&mut reserve)? {
            space.full.store(true, Ordering::SeqCst);
            reserve.cut(0)?;
            // The start may succeed without these inodes, and they may be gone already.
            SPARE_FILES.iter().for_each(|name| drop(space.disk.remove_file(&root.join(name))));
        }
        drop(reserve);
        Ok(space)
    }

    /// Reports that the start is complete. On a full disk, the space that the start left over becomes the
    /// reserve. Starts the thread that tests for space.
    pub(crate) fn started(self: &Arc<Self>) -> io::Result<()> {
        let mut reserve = self.reserve.lock();
        while self.is_full() && reserve.held < self.wanted_bytes() && reserve.grow(RESERVE_STEP).is_ok() {}
        drop(reserve);
        if self.is_full() {
            self.report_full(None);
        } else {
            self.clear_conditions();
            self.keep_spare_inodes();
        }
        let space = self.clone();
        *self.thread.lock() = Some(thread::Builder::new().name("space".into()).spawn(move || space.watch())?);
        Ok(())
    }

    /// Whether the disk is full.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Waits until the disk is full.
    pub(crate) async fn full(&self) {
        let became_full = self.became_full.notified();
        if !self.is_full() {
            became_full.await;
        }
    }

    /// Reports a write that found no space.
    pub(crate) fn ran_out(&self) {
        if !self.full.swap(true, Ordering::SeqCst) {
            self.became_full.notify_waiters();
            // Taking the lock ensures that the thread is not between its test and its wait.
            drop(self.reserve.lock());
            self.changed.notify_all();
        }
    }

    /// Makes the disk count as full whatever space it has, or ends that.
    pub(crate) fn simulate_full(&self, is_full: bool) {
        self.reserve.lock().is_simulated_full = is_full;
        if is_full {
            self.ran_out();
        }
        self.changed.notify_all();
    }

    /// Raises the part of the reserve for sorting to `bytes`. `None` gives that part up.
    pub(crate) fn reserve_for_sorting(&self, bytes: Option<u64>) {
        let before = self.sorting_bytes.load(Ordering::Relaxed);
        let after =
            bytes.map_or(0, |bytes| bytes.min(SORTING_MAX).next_multiple_of(RESERVE_STEP).max(before));
        // The flusher must not wait for an allocation. It calls again soon.
        if after != before
            && let Some(_reserve) = self.reserve.try_lock()
        {
            self.sorting_bytes.store(after, Ordering::Relaxed);
            self.changed.notify_all();
        }
    }

    fn wanted_bytes(&self) -> u64 {
        self.whole + self.sorting_bytes.load(Ordering::Relaxed)
    }

    /// Releases a part of the reserve, if one is left for this purpose. Returns whether the failed write may
    /// be tried again.
    pub(crate) fn release_reserve(&self, purpose: Purpose) -> bool {
        let keep = match purpose {
            Purpose::Growth => return false,
            Purpose::Groups => self.whole / 2,
            Purpose::Deletion => 0,
            Purpose::Sorting => self.whole,
        };
        let mut reserve = self.reserve.lock();
        let left = reserve.held.saturating_sub(RESERVE_STEP).max(keep);
        left < reserve.held && reserve.cut(left).is_ok()
    }

    /// Whether a full disk has space for dead letters of this size. They get the free space and a quarter of the reserve, so that
    /// acknowledgements always have another quarter.
    pub(crate) fn make_space_for_letters(&self, bytes: u64) -> bool {
        // Letters are in the database and in its journal, and their pages may be half empty.
        let needed = 4 * bytes.max(LETTERS_MIN);
        let keep = self.wanted_bytes() - self.whole / 4;
        let mut reserve = self.reserve.lock();
        // Letters must not take the space that was released for other work.
        !reserve.is_simulated_full
            && (reserve.held <= keep || reserve.cut(keep).is_ok())
            && self.try_space(&self.root, needed + keep.saturating_sub(reserve.held)).is_ok()
    }

    /// Stops the thread, and waits for its end. The state database must be closed, so that its inodes are free.
    pub(crate) fn stop(&self) {
        self.reserve.lock().stopped = true;
        self.changed.notify_all();
        let thread = self.thread.lock().take();
        // A thread that panicked has already reported that.
        let _ = thread.map(JoinHandle::join);
        if self.is_full() {
            self.keep_spare_inodes();
        }
    }

    /// Creates the spare files that are missing, as far as that is possible.
    fn keep_spare_inodes(&self) {
        for name in SPARE_FILES {
            let _ = self.disk.open(&self.root.join(name), Access::CreateNew, FileKind::Cached);
        }
    }

    /// Finds out whether the inodes are used up. `logs/` and `wal/` may be mounts of their own.
    fn is_out_of_inodes(&self) -> bool {
        ["", "logs", "wal"].iter().any(|part| {
            let dir = self.root.join(part);
            // Some shared file systems always report that no inode is free, and still create files.
            let is_untrue = || {
                matches!(self.disk.inodes(&dir), Some((0, _))) && self.try_space(&dir, BLOCK as u64).is_ok()
            };
            lacks_inodes(self.disk.as_ref(), &dir) && !is_untrue()
        })
    }

    fn watch(&self) {
        let mut reserve = self.reserve.lock();
        let mut failure = None;
        while !reserve.stopped {
            if !self.is_full() {
                // Another error than a lack of space is no reason to refuse records.
                if reserve.held == self.wanted_bytes() || self.fill(&mut reserve).unwrap_or(true) {
                    self.changed.wait(&mut reserve);
                } else {
                    // Producers must not take the space that sorting needs.
                    MutexGuard::unlocked(&mut reserve, || self.ran_out());
                }
                continue;
            }
            self.report_full(failure.take());
            self.changed.wait_for(&mut reserve, PAUSE);
            if reserve.stopped || reserve.is_simulated_full {
                continue;
            }
            match self.fill(&mut reserve) {
                Ok(true) => {
                    self.keep_spare_inodes();
                    self.clear_conditions();
                    self.full.store(false, Ordering::SeqCst);
                }
                filled => failure = filled.err(),
            }
        }
    }

    fn clear_conditions(&self) {
        self.conditions.set(&DISK_FULL, Vec::new());
        self.conditions.set(&INODES_EXHAUSTED, Vec::new());
    }

    /// `failure` is the error of the last test for space, unless it only found none.
    fn report_full(&self, failure: Option<io::Error>) {
        let (present, absent, state) = match self.is_out_of_inodes() {
            true => (&INODES_EXHAUSTED, &DISK_FULL, "has no free inodes"),
            false => (&DISK_FULL, &INODES_EXHAUSTED, "is full"),
        };
        let detail = match failure {
            Some(error) => format!("the test for room fails: {error}"),
            None => format!("records are refused while the disk {state}"),
        };
        self.conditions.raise(present, Case::new(&self.root.to_string_lossy(), &detail));
        self.conditions.set(absent, Vec::new());
    }

    /// Completes the reserve, if as much space again is free besides. Returns `false` if the disk is full.
    fn fill(&self, reserve: &mut Reserve) -> io::Result<bool> {
        if reserve.held > self.wanted_bytes() {
            reserve.cut(self.wanted_bytes())?;
        }
        if self.is_out_of_inodes() {
            return Ok(false);
        }
        let missing = self.wanted_bytes() - reserve.held;
        let filled = self.try_space(&self.root, missing + self.whole).and_then(|()| {
            if reserve.file.is_none() {
                let path = self.root.join(RESERVE_FILE);
                reserve.file = Some(self.disk.open(&path, Access::CreateNew, FileKind::Cached)?);
            }
            reserve.grow(missing)
        });
        Ok(unless_full(filled)?.is_some())
    }

    /// Tests whether a new file of `len` bytes can be created. Does not rely on the free space that the file
    /// system reports, because quotas and blocks reserved for root make it wrong.
    fn try_space(&self, dir: &Path, len: u64) -> io::Result<()> {
        let path = dir.join(TRIAL_FILE);
        let trial = create_anew(self.disk.as_ref(), &path)?;
        let allocated = allocate(trial.as_ref(), 0, len);
        let removed = self.disk.remove_file(&path);
        allocated.and(removed)
    }
}

impl fmt::Debug for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Space").field("full", &self.is_full()).finish_non_exhaustive()
    }
}

impl Reserve {
    /// Extends the reserve, or leaves it unchanged.
    fn grow(&mut self, more: u64) -> io::Result<()> {
        let Some(file) = &self.file else { return Err(io::ErrorKind::NotFound.into()) };
        if more == 0 {
            return Ok(());
        }
        // btrfs frees an extent only as a whole, so each step needs one of its own.
        let mut steps = (0..more).step_by(RESERVE_STEP as usize);
        let grown = steps
            .try_for_each(|done| allocate(file.as_ref(), self.held + done, RESERVE_STEP.min(more - done)));
        match grown {
            Ok(()) => self.held += more,
            // A part may have been allocated.
            Err(_) => file.set_len(self.held)?,
        }
        grown
    }

    fn cut(&mut self, len: u64) -> io::Result<()> {
        if let Some(file) = &self.file {
            file.set_len(len)?;
            self.held = len;
        }
        Ok(())
    }
}

/// Allocates `len` bytes of a file from position `from` on.
fn allocate(file: &dyn DiskFile, from: u64, len: u64) -> io::Result<()> {
    let is_allocated = file.as_fd().map_or(Ok(false), |fd| system().allocate(fd, from, len))?;
    write_zeros(file, from, if is_allocated { BLOCK as u64 } else { len })
}

impl DiskReserve for Space {
    fn make_space(&self, purpose: Purpose) -> bool {
        self.ran_out();
        self.release_reserve(purpose)
    }

    fn is_disk_full(&self) -> bool {
        self.is_full()
    }

    fn await_space_for_page(&self) -> bool {
        let now = self.clock.monotonic();
        let mut reserve = self.reserve.lock();
        match self.try_space(&self.root, RESERVE_STEP) {
            Ok(()) => {
                let (since, faults) = reserve
                    .faults_with_space
                    .filter(|(since, _)| now < *since + PAUSE * 10)
                    .unwrap_or((now, 0));
                reserve.faults_with_space = Some((since, faults + 1));
                faults < FAULTS_WITH_SPACE_MAX
            }
            Err(error) if is_full(&error) => {
                drop(reserve);
                if !self.make_space(Purpose::Deletion) {
                    self.changed.wait_for(&mut self.reserve.lock(), PAUSE / 10);
                }
                true
            }
            Err(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt};

    use ottla_storage::ManualClock;
    use ottla_storage_files::disk::RealDisk;
    use ottla_testing_internal::{FailingDisk, Failure};

    use super::*;

    fn open(disk: &FailingDisk, root: &Path) -> Arc<Space> {
        let clock = Arc::new(ManualClock::at(0));
        Arc::new(Space::open(Arc::new(disk.clone()), root, clock.clone(), Conditions::new(clock)).unwrap())
    }

    fn failing() -> FailingDisk {
        FailingDisk::new(Arc::new(RealDisk::new(false)), Failure::Full(u64::MAX), u64::MAX)
    }

    #[test]
    fn the_reserve_is_on_the_disk_and_given_up_in_steps() {
        let dir = tempfile::tempdir().unwrap();
        let disk = failing();
        let space = open(&disk, dir.path());
        let about = || fs::metadata(dir.path().join(RESERVE_FILE)).unwrap();
        assert!(!space.is_full());
        assert!((crate::space::plan::RESERVE_MIN..=crate::space::plan::RESERVE_MAX).contains(&about().len()));
        assert!(about().blocks() * 512 >= about().len(), "it has holes");

        assert!(!space.release_reserve(Purpose::Growth));
        assert!(space.make_space_for_letters(1));
        assert_eq!(about().len(), space.whole - space.whole / 4);
        while space.release_reserve(Purpose::Groups) {}
        assert_eq!(about().len(), space.whole / 2);
        while space.release_reserve(Purpose::Deletion) {}
        assert_eq!(about().len(), 0);
        let whole = space.whole;
        drop(space);
        // A copy of the file may be sparse.
        fs::File::options().write(true).open(dir.path().join(RESERVE_FILE)).unwrap().set_len(whole).unwrap();
        assert_eq!(about().blocks(), 0);
        assert!(!open(&disk, dir.path()).is_full());
        assert!(about().len() == whole && about().blocks() * 512 >= whole, "the next start makes it whole");
    }

    #[test]
    fn a_start_on_a_full_disk_has_the_reserve_and_a_later_one_makes_it_again() {
        let dir = tempfile::tempdir().unwrap();
        let disk = failing();
        drop(open(&disk, dir.path()));
        disk.fail_from_now();
        let space = open(&disk, dir.path());
        assert!(space.is_full());
        assert_eq!(fs::metadata(dir.path().join(RESERVE_FILE)).unwrap().len(), 0);
        space.started().unwrap();
        disk.mend();
        while space.is_full() {
            thread::yield_now();
        }
        assert_eq!(fs::metadata(dir.path().join(RESERVE_FILE)).unwrap().len(), space.whole);
        space.stop();
    }
}
