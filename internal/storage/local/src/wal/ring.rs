//! The ring: the files of the write-ahead log, which are reused in turn.
//!
//! A file is prepared once by writing zeros over its whole length. Later durable writes then change only
//! data, not metadata. A file is reused only after a checkpoint no longer needs it and no reader uses it.
//!
//! The WAL thread takes files from the ring, and the checkpointer returns them. If there is none, the WAL thread
//! sleeps, unless the disk is full.
//!
//! A sealed file leaves the ring. Under such a load, new files are only allocated, because zeros would be a second write. The same
//! holds while the disk's limits leave no room for zeros.
//!
//! A reused file keeps its old records until new ones overwrite them. So the checkpointer regularly has all files erased.
//!
//! An empty ring can begin with a short file, so that the first record does not wait for megabytes of zeros. That file is used once.

use std::{
    collections::{HashSet, VecDeque},
    io::{self, IoSlice},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind, IoPermission, Random};
use ottla_storage_files::{
    disk::{AlignedBuffer, is_full, system, write_zeros},
    wal::{FILE_LEN, FileHeader, Spare, VERSION, WalFile, path},
    watermark::unless_full,
};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::wakeup::Wakeup;
use crate::{
    schedule::{Cost, Scheduler, Urgency},
    space::{DiskUsage, Plan},
};

/// With shorter commits, even a file for a single use gets zeros. Such a commit would otherwise take about twice as long.
const APPENDED_COMMIT_MIN: u64 = 16 << 10;
/// A record goes through the page cache only if at most this many would fill a file. That is 32 KiB by default.
const CACHED_RECORDS_MAX: u64 = 256;
/// The length of the short first file in bytes.
const SHORT_LEN: u64 = 256 << 10;
/// The checkpointer prepares an ordinary file this long after the short one, or when a record needs it. Earlier zeros would delay
/// each sync of the start, and the first record.
const SHORT_WAIT: Duration = Duration::from_millis(20);

/// A busy ring keeps this many files prepared, because paced zeros can fall behind for a moment.
const SPARES_MAX: usize = 4;

/// How long the checkpointer waits before it looks again for a file that the WAL thread needs.
const WANTED_WAIT: Duration = Duration::from_millis(1);

/// The lengths of the files and of the whole ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingLengths {
    /// Length of an ordinary file in bytes.
    pub(crate) file_len: u64,
    /// Maximum length of all files together, in bytes.
    pub(crate) max_bytes: u64,
}

/// All WAL files.
#[derive(Debug)]
pub(crate) struct Ring {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    random: Arc<dyn Random>,
    file_len: u64,
    max_bytes: u64,
    is_buffered: bool,
    scheduler: Arc<Scheduler>,
    state: Mutex<RingState>,
    /// Tells the checkpointer that a file was taken or is needed.
    changed: Condvar,
    /// Tells the WAL thread that a file is available, or that none will be.
    wakeup: Arc<Wakeup>,
}

#[derive(Debug, Default)]
struct RingState {
    /// Files in use, oldest first. The last one is being written.
    live: VecDeque<Arc<WalFile>>,
    /// Files that a checkpoint has freed but that readers may still use.
    freed: Vec<Arc<WalFile>>,
    spares: Vec<Spare>,
    /// The numbers of the files that must be erased once they are spares.
    unerased: Vec<u64>,
    /// The numbers of the spares that have no zeros.
    allocated: HashSet<u64>,
    /// Whether the checkpointer must prepare the short file next.
    is_short_due: bool,
    /// Whether an ordinary file was prepared since the last wait. The next one may be due already.
    has_grown: bool,
    /// The short file, until its use. It is not among the spares, because a record may not fit.
    short: Option<Spare>,
    /// Whether the next files will probably be sealed.
    is_single_use: bool,
    /// How many freed files are being removed.
    removing: usize,
    /// Length of all files in bytes.
    bytes: u64,
    next_number: u64,
    /// Whether the WAL thread is waiting for a file.
    wanted: bool,
    /// Whether it is waiting for the older files to be freed, because a large file would exceed the limit of
    /// the ring.
    older_wanted: bool,
    /// Whether the last attempt to create a file found the disk full.
    disk_full: bool,
    stopped: bool,
}

impl RingState {
    /// Whether the WAL thread needs a file and none will become free. The last live file is freed only when
    /// another one follows it. The ring gets into this state after large files, because they are removed
    /// after use.
    fn is_stuck(&self) -> bool {
        let is_needed = self.wanted || self.disk_full;
        is_needed && self.live.len() <= 1 && self.freed.is_empty() && self.spares.is_empty()
    }
}

/// Why no file is available.
#[derive(Debug)]
pub(crate) enum NoSpace {
    DiskFull,
    /// The checkpointer is freeing a file. The WAL thread is woken when it is available.
    Later,
    /// A file could not be prepared.
    Failed(io::Error),
}

impl Ring {
    /// Creates a ring in `dir` from the files that recovery found: those in use, and the spares.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        random: Arc<dyn Random>,
        lengths: RingLengths,
        wakeup: Arc<Wakeup>,
        (live, spares): (Vec<Arc<WalFile>>, Vec<Spare>),
    ) -> Self {
        let RingLengths { file_len, max_bytes } = lengths;
        let next_number =
            live.iter().map(|f| f.number).chain(spares.iter().map(|s| s.number)).max().map_or(1, |n| n + 1);
        let bytes = live.iter().map(|f| f.header.file_len).chain(spares.iter().map(|s| s.len)).sum();
        let state = RingState { live: live.into(), spares, bytes, next_number, ..RingState::default() };
        Self {
            disk,
            dir,
            random,
            file_len,
            max_bytes,
            is_buffered: false,
            scheduler: Arc::default(),
            state: Mutex::new(state),
            changed: Condvar::new(),
            wakeup,
        }
    }

    /// Sets whether the records of new files go through the page cache.
    pub(crate) fn buffered(self, is_buffered: bool) -> Self {
        Self { is_buffered, ..self }
    }

    /// Sets the scheduler that paces the zeros of new files.
    pub(crate) fn paced_by(self, scheduler: Arc<Scheduler>) -> Self {
        Self { scheduler, ..self }
    }

    /// Keeps new files from getting this number or a lower one.
    pub(crate) fn numbered_after(mut self, number: u64) -> Self {
        let next = &mut self.state.get_mut().next_number;
        *next = number.saturating_add(1).max(*next);
        self
    }

    /// Sets whether the next files will probably be sealed.
    pub(crate) fn set_single_use(&self, is_single_use: bool) {
        self.state.lock().is_single_use = is_single_use;
    }

    /// Lets an empty ring begin with a short file, unless ordinary files are short too or may need its space.
    pub(crate) fn beginning_short(mut self) -> Self {
        let fits = || self.max_bytes >= 4 * self.file_len && self.plan().is_ok_and(|it| it.fits_short_file);
        let is_due = self.pressure().bytes == 0 && self.file_len >= FILE_LEN && fits();
        self.state.get_mut().is_short_due = is_due;
        self
    }

    fn plan(&self) -> io::Result<Plan> {
        Ok(DiskUsage { wal_file_len: self.file_len, ..DiskUsage::of(self.disk.space(&self.dir)?) }.plan())
    }

    /// Whether the ring and this file both allow records that are not synced.
    pub(crate) fn is_buffered(&self, file: &WalFile) -> bool {
        self.is_buffered && file.header.is_buffered
    }

    /// Whether a record of this length is worth a copy in the page cache: it is large, and consumers will read it from this file.
    pub(crate) fn is_worth_caching(&self, record_len: u64) -> bool {
        record_len >= self.file_len / CACHED_RECORDS_MAX && self.state.lock().is_single_use
    }

    /// Opens a file for writes through the page cache. `None` if no descriptor is left.
    pub(crate) fn open_cached(&self, file: &WalFile) -> Option<Arc<dyn DiskFile>> {
        self.disk.open(&path(&self.dir, file.number), Access::Write, FileKind::Cached).ok()
    }

    /// Begins a new file with space for a record of `record_len` bytes. When this returns, its header is
    /// durable.
    pub(crate) fn activate(
        &self,
        record_len: u64,
        sequence: u64,
        first_lsn: u64,
    ) -> Result<Arc<WalFile>, NoSpace> {
        let spare = self.take_spare(record_len + BLOCK as u64)?;
        let header = FileHeader {
            sequence,
            salt: self.random.next_u64(),
            file_len: spare.len,
            first_lsn,
            version: VERSION,
            is_buffered: self.is_buffered,
        };
        let mut block = AlignedBuffer::new(BLOCK);
        header.encode(&mut block[..BLOCK]);
        if let Err(error) = spare.file.write_all_at(&[IoSlice::new(&block[..BLOCK])], 0) {
            let full = is_full(&error);
            self.keep(&mut self.state.lock(), spare);
            return Err(if full { NoSpace::DiskFull } else { NoSpace::Failed(error) });
        }
        let file = Arc::new(WalFile { file: spare.file, header, number: spare.number });
        let mut state = self.state.lock();
        self.scheduler.set_appending(state.allocated.remove(&spare.number));
        state.live.push_back(file.clone());
        drop(state);
        if spare.len >= self.file_len {
            // The checkpointer may have to prepare the next file.
            self.changed.notify_all();
        }
        Ok(file)
    }

    fn keep(&self, state: &mut RingState, spare: Spare) {
        if spare.len < self.file_len {
            state.short = Some(spare);
        } else {
            state.spares.push(spare);
        }
    }

    fn take_spare(&self, len: u64) -> Result<Spare, NoSpace> {
        if len > self.file_len {
            return self.create_large(len);
        }
        let mut state = self.state.lock();
        match state.short.take() {
            Some(short) if short.len >= len => return Ok(short),
            Some(short) => self.remove(&mut state, short.number, short.len),
            None => {}
        }
        if let Some(at) = state.spares.iter().position(|spare| spare.len >= len) {
            return Ok(state.spares.swap_remove(at));
        }
        Err(self.wait_for_checkpointer(&mut state))
    }

    /// Tells the checkpointer that a file is needed, unless none can become available.
    fn wait_for_checkpointer(&self, state: &mut RingState) -> NoSpace {
        if state.disk_full {
            return NoSpace::DiskFull;
        }
        if state.stopped {
            return NoSpace::Failed(io::Error::other("the store is stopping"));
        }
        state.wanted = true;
        self.changed.notify_all();
        NoSpace::Later
    }

    /// Whether the next attempt of the WAL thread would return [`NoSpace::Later`] again.
    pub(crate) fn must_wait(&self) -> bool {
        let state = self.state.lock();
        state.wanted && !state.disk_full && !state.stopped
    }

    /// Creates a file for a single large record. Spares and files that are no longer needed are removed
    /// first, so that the ring stays within its limit. A record longer than the limit gets its file when only
    /// the active one is left.
    fn create_large(&self, len: u64) -> Result<Spare, NoSpace> {
        // Do not begin a file that does not fit: until it is removed, no other write would find space. An
        // ordinary file must still fit beside it.
        if self.plan().is_ok_and(|plan| len > plan.large_file_max) {
            return Err(NoSpace::DiskFull);
        }
        let mut state = self.state.lock();
        while state.bytes + len > self.max_bytes
            && let Some(spare) = state.spares.pop()
        {
            self.remove(&mut state, spare.number, spare.len);
        }
        if state.bytes + len > self.max_bytes && (state.live.len() > 1 || state.removing > 0) {
            let why = self.wait_for_checkpointer(&mut state);
            state.older_wanted = matches!(why, NoSpace::Later);
            return Err(why);
        }
        drop(state);
        self.create(len, None)
    }

    /// Creates a file of zeros and makes it durable.
    fn create(&self, len: u64, permission: Option<IoPermission>) -> Result<Spare, NoSpace> {
        let len = len.next_multiple_of(BLOCK as u64);
        let number = {
            let mut state = self.state.lock();
            state.bytes += len;
            state.next_number += 1;
            state.next_number - 1
        };
        let path = path(&self.dir, number);
        let made = (|| {
            let file =
                self.disk.clone().permit(permission).open(&path, Access::CreateNew, FileKind::Durable)?;
            self.fill(&*file.clone().permit(permission), number, len)?;
            self.disk.sync_dir(&self.dir)?;
            Ok(file)
        })();
        match made {
            Ok(file) => Ok(Spare { file, number, len }),
            Err(error) => {
                self.state.lock().bytes -= len;
                self.remove_file(number);
                Err(if is_full(&error) { NoSpace::DiskFull } else { NoSpace::Failed(error) })
            }
        }
    }

    /// Writes the zeros of a new file, or only allocates it.
    fn fill(&self, file: &dyn DiskFile, number: u64, len: u64) -> io::Result<()> {
        let needs_zeros =
            self.scheduler.has_room_for_zeros().unwrap_or_else(|| !self.state.lock().is_single_use)
                || self.scheduler.commit_bytes() < APPENDED_COMMIT_MIN;
        // If the disk is full, the zeros report it.
        if !needs_zeros && file.as_fd().is_some_and(|file| system().allocate(file, 0, len).unwrap_or(false)) {
            self.state.lock().allocated.insert(number);
            return Ok(file.sync()?);
        }
        self.write_zeros(file, 0, len)
    }

    /// Writes zeros from `at` to the end of a file of this length. The pieces are paced, unless a record waits for a file or soon will.
    fn write_zeros(&self, file: &dyn DiskFile, mut at: u64, len: u64) -> io::Result<()> {
        let urgency = || {
            let state = self.state.lock();
            let is_awaited = len != self.file_len || state.wanted || state.disk_full;
            let has_time = state.live.back().is_some_and(|active| active.header.file_len == self.file_len);
            if is_awaited || (state.spares.is_empty() && !has_time) {
                return Urgency::Now;
            }
            let factor = if self.scheduler.is_limited() { 1 } else { SPARES_MAX / (state.spares.len() + 1) };
            Urgency::TimesProducers(factor as u64)
        };
        let piece_bytes = self.scheduler.piece_bytes();
        while at < len && self.scheduler.pace(piece_bytes, urgency()) {
            let piece = (len - at).min(piece_bytes as u64);
            write_zeros(file, at, piece)?;
            at += piece;
        }
        self.scheduler.count(Cost::of((len - at) as usize));
        write_zeros(file, at, len - at)
    }

    /// Prepares a spare if the WAL thread has few left and the ring may still grow. Exceeds the limit by one
    /// file if no write would be possible otherwise. Only the checkpointer calls this.
    ///
    /// # Errors
    /// If the disk fails. A full disk is not an error here; the WAL thread is told about it.
    pub(crate) fn grow(&self, permission: Option<IoPermission>) -> io::Result<()> {
        self.reuse_freed(self.state.lock());
        let is_short = {
            let mut state = self.state.lock();
            // A ring in use needs two ordinary files, so that it can alternate between them on a full disk.
            let ordinary = state.live.iter().filter(|it| it.header.file_len >= self.file_len).count();
            let ahead =
                if state.live.is_empty() || ordinary == 1 { 1 } else { (ordinary / 2).clamp(2, SPARES_MAX) };
            let enough = state.spares.len() >= ahead || state.older_wanted;
            let is_at_limit = state.bytes + self.file_len > self.max_bytes;
            if enough || state.stopped || (is_at_limit && !state.is_stuck()) {
                return Ok(());
            }
            std::mem::take(&mut state.is_short_due)
        };
        match self.create(if is_short { SHORT_LEN } else { self.file_len }, permission) {
            Ok(spare) => {
                let mut state = self.state.lock();
                self.keep(&mut state, spare);
                state.has_grown = !is_short;
                self.satisfied(&mut state);
                Ok(())
            }
            Err(NoSpace::DiskFull) => {
                self.disk_is_full();
                Ok(())
            }
            Err(NoSpace::Later) => Ok(()),
            Err(NoSpace::Failed(error)) => Err(error),
        }
    }

    /// Marks the present files for [`erase_spare`](Self::erase_spare).
    pub(crate) fn mark_unerased(&self, may_erase: impl Fn(&dyn DiskFile) -> bool) {
        let state = self.state.lock();
        let used = state.live.iter().chain(&state.freed).map(|it| (it.number, it.file.clone()));
        let files = Vec::from_iter(used.chain(state.spares.iter().map(|it| (it.number, it.file.clone()))));
        // The WAL thread needs the lock meanwhile.
        drop(state);
        let marked =
            files.into_iter().filter(|(_, file)| may_erase(&**file)).map(|(number, _)| number).collect();
        self.state.lock().unerased = marked;
    }

    /// The sequence of the newest marked file that is in use.
    pub(crate) fn last_unerased(&self) -> Option<u64> {
        let state = self.state.lock();
        state.live.iter().rfind(|file| state.unerased.contains(&file.number)).map(|file| file.header.sequence)
    }

    /// How many files of the ring are still marked.
    pub(crate) fn unerased_files(&self) -> usize {
        let state = self.state.lock();
        let used = state.live.iter().chain(&state.freed).map(|it| it.number);
        used.chain(state.spares.iter().map(|it| it.number)).filter(|it| state.unerased.contains(it)).count()
    }

    /// Overwrites one marked spare with zeros. Returns whether there was one.
    pub(crate) fn erase_spare(&self) -> io::Result<bool> {
        let mut state = self.state.lock();
        let Some(at) = state.spares.iter().position(|it| state.unerased.contains(&it.number)) else {
            return Ok(false);
        };
        let spare = state.spares.swap_remove(at);
        state.unerased.retain(|number| *number != spare.number);
        drop(state);
        // The header goes first, as with a reuse. Under an intact one, a backup or a repair would take the zeros for damage.
        let erased = write_zeros(&*spare.file, 0, BLOCK as u64)
            .and_then(|()| self.write_zeros(&*spare.file, BLOCK as u64, spare.len));
        let mut state = self.state.lock();
        state.spares.push(spare);
        self.satisfied(&mut state);
        // A file system that copies on write needs space for the zeros. A later round marks the file again.
        unless_full(erased).map(|_| true)
    }

    /// Takes the sealed files out of the ring, after a checkpoint has passed them.
    pub(crate) fn remove_sealed(&self, is_sealed: impl Fn(u64) -> bool) {
        let mut state = self.state.lock();
        let sealed: VecDeque<_>;
        (sealed, state.live) = state.live.drain(..).partition(|file| is_sealed(file.header.sequence));
        state.bytes -= sealed.iter().map(|file| file.header.file_len).sum::<u64>();
    }

    /// The files in use before the one with this sequence.
    pub(crate) fn files_before(&self, sequence: u64) -> Vec<Arc<WalFile>> {
        self.state.lock().live.iter().take_while(|file| file.header.sequence < sequence).cloned().collect()
    }

    /// Frees the files before `sequence`, which the checkpoint no longer needs.
    pub(crate) fn free_before(&self, sequence: u64) {
        let mut state = self.state.lock();
        while state.live.len() > 1 && state.live.front().is_some_and(|f| f.header.sequence < sequence) {
            let file = state.live.pop_front();
            state.freed.extend(file);
        }
        self.reuse_freed(state);
        let mut state = self.state.lock();
        if state.older_wanted {
            self.satisfied(&mut state);
        }
    }

    /// Removes one spare if the ring is longer than `bytes`, and has more spares than even a busy ring needs. Returns whether it did.
    pub(crate) fn shrink_towards(&self, bytes: u64) -> bool {
        self.reuse_freed(self.state.lock());
        let mut state = self.state.lock();
        let is_due = state.bytes > bytes && state.spares.len() > SPARES_MAX;
        let Some(spare) = state.spares.pop_if(|_| is_due) else { return false };
        // The WAL thread needs the lock meanwhile.
        drop(state);
        self.remove_file(spare.number);
        self.state.lock().bytes -= spare.len;
        true
    }

    /// Turns freed files without readers into spares. Removes those of unusual length.
    fn reuse_freed(&self, mut state: MutexGuard<'_, RingState>) {
        let mut still_read = Vec::new();
        let mut unusual = Vec::new();
        for file in std::mem::take(&mut state.freed) {
            match Arc::try_unwrap(file) {
                Ok(file) if file.header.file_len == self.file_len => {
                    state.spares.push(Spare { file: file.file, number: file.number, len: self.file_len });
                    self.satisfied(&mut state);
                }
                Ok(file) => unusual.push(file),
                Err(file) => still_read.push(file),
            }
        }
        state.freed = still_read;
        state.removing += unusual.len();
        drop(state);
        // Remove large files without the lock: that takes long, and the WAL thread needs the lock.
        for file in unusual {
            let number = file.number;
            let len = file.header.file_len;
            self.remove_file(number);
            drop(file);
            let mut state = self.state.lock();
            state.bytes -= len;
            state.removing -= 1;
            if state.older_wanted {
                self.satisfied(&mut state);
            }
        }
    }

    fn remove(&self, state: &mut RingState, number: u64, len: u64) {
        state.bytes -= len;
        self.remove_file(number);
    }

    fn remove_file(&self, number: u64) {
        // If this fails, the next start finds a file with an old sequence and reuses or removes it.
        let _ = self.disk.remove_file(&path(&self.dir, number));
    }

    fn satisfied(&self, state: &mut RingState) {
        state.wanted = false;
        state.older_wanted = false;
        state.disk_full = false;
        self.wakeup.wake();
    }

    /// Makes appends fail instead of wait, until a file becomes free.
    pub(crate) fn disk_is_full(&self) {
        let mut state = self.state.lock();
        if state.spares.is_empty() {
            state.disk_full = true;
            state.wanted = false;
            state.older_wanted = false;
            self.wakeup.wake();
        }
    }

    /// The numbers and headers of the files that a start needs, oldest first.
    pub(crate) fn live_files(&self) -> Vec<(u64, FileHeader)> {
        self.state.lock().live.iter().map(|file| (file.number, file.header)).collect()
    }

    /// Whether a start still needs the file with this sequence.
    pub(crate) fn is_live(&self, sequence: u64) -> bool {
        self.state.lock().live.front().is_some_and(|oldest| oldest.header.sequence <= sequence)
    }

    /// How many bytes producers can write before a checkpoint must free files. Many files in use also make the start after a crash long.
    pub(crate) fn headroom(&self) -> u64 {
        let state = self.state.lock();
        if state.wanted || state.disk_full {
            return 0;
        }
        let files = if self.scheduler.is_limited() { 96 } else { 48 };
        let most = self.max_bytes.min(files * self.file_len);
        most.saturating_sub(state.live.iter().map(|f| f.header.file_len).sum())
    }

    /// Returns how full the ring is.
    pub(crate) fn pressure(&self) -> Pressure {
        let state = self.state.lock();
        Pressure {
            live_files: state.live.len(),
            live_bytes: state.live.iter().map(|f| f.header.file_len).sum(),
            bytes: state.bytes,
            max_bytes: self.max_bytes,
            active: state.live.back().map_or(0, |f| f.header.sequence),
            spares: state.spares.len(),
            older_wanted: state.older_wanted,
            disk_full: state.disk_full,
        }
    }

    /// Waits until a file was taken or is needed, but for at most this long. If a file is already needed,
    /// waits only for a moment.
    pub(crate) fn wait(&self, at_most: Duration) {
        let mut state = self.state.lock();
        if !state.stopped {
            let at_most = if std::mem::take(&mut state.has_grown) || state.wanted {
                at_most.min(WANTED_WAIT)
            } else if state.bytes == SHORT_LEN && !state.disk_full {
                at_most.min(SHORT_WAIT)
            } else {
                at_most
            };
            self.changed.wait_for(&mut state, at_most);
        }
    }

    /// Wakes the checkpointer, which may have work.
    pub(crate) fn wake(&self) {
        self.changed.notify_all();
    }

    /// Whether [`stop`](Self::stop) was called.
    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    /// Stops the ring and wakes all threads that wait for it.
    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_all();
        self.wakeup.wake();
    }
}

/// How full the ring is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pressure {
    /// Number of files in use. A checkpoint can free all except the last.
    pub(crate) live_files: usize,
    /// Length of the files in use, in bytes.
    pub(crate) live_bytes: u64,
    /// Length of all files in bytes.
    pub(crate) bytes: u64,
    /// Maximum length of the ring in bytes.
    pub(crate) max_bytes: u64,
    /// Sequence of the file being written; 0 if there is none.
    pub(crate) active: u64,
    /// Number of prepared files.
    pub(crate) spares: usize,
    /// Whether a large record is waiting until the files before the active one are free.
    pub(crate) older_wanted: bool,
    /// Whether there is no prepared file and no space to create one.
    pub(crate) disk_full: bool,
}

#[cfg(test)]
mod tests {
    use std::{
        path::Path,
        sync::{
            OnceLock,
            atomic::{AtomicBool, Ordering},
        },
    };

    use ottla_storage::SeededRandom;
    use ottla_testing_internal::SimDisk;

    use super::*;
    use crate::closing_file::ClosingFile;

    /// While the checkpointer frees a large file, the WAL thread must be able to begin its next file.
    #[test]
    fn a_large_file_is_freed_without_the_lock() {
        let ring: Arc<OnceLock<Ring>> = Arc::default();
        let was_free = Arc::new(AtomicBool::new(false));
        let closed = {
            let ring = ring.clone();
            let was_free = was_free.clone();
            move || was_free.store(ring.get().unwrap().state.try_lock().is_some(), Ordering::SeqCst)
        };
        let file = |sequence, file_len, file| {
            let header =
                FileHeader { sequence, salt: 0, file_len, first_lsn: sequence, ..FileHeader::default() };
            Arc::new(WalFile { file, header, number: sequence })
        };
        let live = vec![
            file(1, 3 * FILE_LEN, Arc::new(ClosingFile(closed))),
            file(2, FILE_LEN, Arc::new(ClosingFile(|| {}))),
        ];
        let lengths = RingLengths { file_len: FILE_LEN, max_bytes: 4 * FILE_LEN };
        let disk = Arc::new(SimDisk::recording(Path::new("/wal")));
        let random = Arc::new(SeededRandom::new(1));
        ring.set(Ring::new(disk, "/wal".into(), random, lengths, Arc::default(), (live, Vec::new())))
            .unwrap();
        let ring = ring.get().unwrap();
        ring.free_before(2);
        assert!(was_free.load(Ordering::SeqCst));
        assert_eq!(ring.pressure().bytes, FILE_LEN);
    }
}
