//! A disk in memory that records all operations in order.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    fs::File,
    io::{self, IoSlice},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt,
    },
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind, Random, SeededRandom, SyncError};
use parking_lot::{Condvar, Mutex};

use crate::{allowance::Allowance, power_cut::Recording};

/// Only writes of at least this many bytes can be slowed down.
const LONG_WRITE: usize = 16 << 10;

/// The identity of a file, independent of its name.
pub type Inode = usize;

/// Written bytes. For long runs of zeros, only the length is stored.
#[derive(Clone, Debug)]
pub enum Data {
    /// This many zeros.
    Zeros(usize),
    /// These bytes.
    Bytes(Arc<[u8]>),
}

impl Data {
    /// The number of bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Zeros(len) => *len,
            Self::Bytes(bytes) => bytes.len(),
        }
    }

    /// Whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// An operation on the disk.
#[derive(Clone, Debug)]
pub enum Op {
    /// Bytes were written.
    Write {
        inode: Inode,
        /// The position.
        at: u64,
        /// The bytes.
        data: Data,
        /// Whether the bytes are durable when the call returns.
        durable: bool,
    },
    /// A file was truncated or extended.
    SetLen {
        inode: Inode,
        /// The new length.
        len: u64,
    },
    /// A file's data was synced.
    Sync { inode: Inode },
    /// A file was created.
    Create {
        path: PathBuf,
        /// The new file.
        inode: Inode,
    },
    /// A directory was created.
    CreateDir(PathBuf),
    /// A file or directory was renamed.
    Rename(PathBuf, PathBuf),
    /// A file was removed.
    Remove(PathBuf),
    /// A directory was removed.
    RemoveDir(PathBuf),
    /// The entries of a directory were synced.
    SyncDir(PathBuf),
    /// Everything was synced.
    SyncFs,
    /// Set by the test to mark an event, such as an acknowledgement.
    Mark(u64),
}

/// The contents of a disk.
#[derive(Clone, Debug, Default)]
pub struct Image {
    /// Directories (`None`) and files, by path.
    pub names: BTreeMap<PathBuf, Option<Inode>>,
    /// The contents of the files.
    pub contents: HashMap<Inode, Vec<u8>>,
}

/// The size of a disk in bytes.
const SIZE: u64 = 1 << 40;

struct State {
    image: Image,
    next_inode: Inode,
    record: Option<Record>,
    /// Writes to files in this directory are held.
    held: Option<PathBuf>,
    /// Whether opening files is held.
    holds_opens: bool,
    /// Whether removals of `.log` files are held.
    holds_removals: bool,
    /// The duration of long writes to files in this directory.
    slow: Option<(PathBuf, Duration)>,
    allowance: Option<Allowance>,
    /// The number of held operations.
    waiting: usize,
    /// The free space that the disk reports, in bytes.
    free: u64,
    /// If set, the named files cannot grow beyond this many bytes together.
    size: Option<u64>,
    is_full: bool,
    /// The time of the last change that every file reports.
    modified: TimestampMs,
    /// Writes to files whose names begin like this are discarded.
    discarded: Option<&'static str>,
    /// The real directory for copies of `.log` files.
    copies: Option<PathBuf>,
    /// Each open file has a clone of it.
    handles: Arc<()>,
    most_open: usize,
    /// Returns the marks to set before the next operation.
    probe: Option<Box<dyn FnMut() -> Vec<u64> + Send>>,
}

#[derive(Debug)]
struct Record {
    base: Image,
    ops: Vec<Op>,
}

/// A disk in memory.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    released: Arc<Condvar>,
}

impl SimDisk {
    /// An empty disk with the directory `root`. It records all operations.
    pub fn recording(root: &Path) -> Self {
        let mut image = Image::default();
        image.names.insert(root.to_path_buf(), None);
        Self::recording_on(image)
    }

    /// A disk with these durable contents. It records all operations from now on.
    pub fn recording_on(image: Image) -> Self {
        let record = Record { base: image.clone(), ops: Vec::new() };
        Self::new(image, Some(record))
    }

    /// A disk with these contents that records nothing.
    pub fn from_image(image: Image) -> Self {
        Self::new(image, None)
    }

    /// The disk as a program finds it after another one was killed during operation `at` of `record`. It
    /// contains all earlier operations and perhaps a part of this one, selected by `seed`. A kill makes
    /// nothing durable. So the record continues, and a later power failure can still remove unsynced changes.
    pub fn after_kill(record: &Recording, at: usize, seed: u64) -> Self {
        let (before, rest) = record.ops().split_at(at);
        let mut ops = before.to_vec();
        ops.extend(rest.first().and_then(|op| in_part(op, &SeededRandom::new(seed))));
        let mut image = record.base().clone();
        ops.iter().for_each(|op| image.apply(op));
        Self::new(image, Some(Record { base: record.base().clone(), ops }))
    }

    fn new(image: Image, record: Option<Record>) -> Self {
        let next_inode = image.contents.keys().max().map_or(0, |inode| inode + 1);
        let state = State {
            image,
            next_inode,
            record,
            held: None,
            holds_opens: false,
            holds_removals: false,
            slow: None,
            allowance: None,
            waiting: 0,
            free: SIZE,
            size: None,
            is_full: false,
            modified: TimestampMs(i64::MAX),
            discarded: None,
            copies: None,
            handles: Arc::default(),
            most_open: 0,
            probe: None,
        };
        Self { state: Arc::new(Mutex::new(state)), released: Arc::default() }
    }

    /// Adds a mark to the record.
    pub fn mark(&self, what: u64) {
        self.state.lock().note(Op::Mark(what));
    }

    /// Calls `probe` before each operation and mark, and records the marks that it returns. This puts changes
    /// outside this disk in order with those on it.
    pub(crate) fn mark_with(&self, probe: impl FnMut() -> Vec<u64> + Send + 'static) {
        self.state.lock().probe = Some(Box::new(probe));
    }

    /// Gives `.log` files a descriptor, which a server needs to send them. It belongs to a copy in the real
    /// directory `dir`.
    pub(crate) fn copy_segments_to(&self, dir: &Path) {
        self.state.lock().copies = Some(dir.to_path_buf());
    }

    /// Discards writes to files that are opened from now on, if their names begin with `prefix`.
    pub(crate) fn discard_writes(&self, prefix: &'static str) {
        self.state.lock().discarded = Some(prefix);
    }

    /// Sets the time of the last change that every file reports. Without this call, it lies in the far future.
    pub fn report_modified(&self, time: TimestampMs) {
        self.state.lock().modified = time;
    }

    /// Lets all writes fail for lack of space, as on a file system that never overwrites in place, or ends that.
    pub fn set_full(&self, is_full: bool) {
        self.state.lock().is_full = is_full;
    }

    /// Gives the disk a size. It then reports its real free space, and refuses writes that do not fit.
    pub fn set_size(&self, bytes: u64) {
        self.state.lock().size = Some(bytes);
    }

    /// Sets the free space that the disk reports. Writes succeed regardless.
    pub fn report_free(&self, bytes: u64) {
        self.state.lock().free = bytes;
    }

    /// Holds writes to files in `dir` from now on. Releases all others.
    pub fn hold_writes(&self, dir: &Path) {
        self.state.lock().held = Some(dir.to_path_buf());
        self.released.notify_all();
    }

    /// Makes writes of at least 16 KiB to files in `dir` take this long, so that other threads can run in the
    /// meantime.
    pub fn slow_down(&self, dir: &Path, time: Duration) {
        self.state.lock().slow = Some((dir.to_path_buf(), time));
    }

    /// Limits the writes per second, as on a rented disk. Reads and changes of directories still take no time.
    pub fn limit_writes(&self, operations: usize, bytes: usize) {
        self.state.lock().allowance = Some(Allowance::per_second(operations, bytes));
    }

    /// Waits for as long as the allowance demands, if there is one.
    fn charge(&self, time: impl FnOnce(&mut Allowance) -> Duration) {
        let mut state = self.state.lock();
        if let Some(time) = state.allowance.as_mut().map(time).filter(|time| !time.is_zero()) {
            self.released.wait_for(&mut state, time);
        }
    }

    /// Holds the opening of files from now on, as if their directory had to be read first.
    pub fn hold_opens(&self) {
        self.state.lock().holds_opens = true;
    }

    /// Continues the held operations.
    pub fn release_opens(&self) {
        self.state.lock().holds_opens = false;
        self.released.notify_all();
    }

    /// Holds removals of `.log` files from now on, as on a disk that frees space slowly.
    pub fn hold_removals(&self) {
        self.state.lock().holds_removals = true;
    }

    /// Continues the held removals.
    pub fn release_removals(&self) {
        self.state.lock().holds_removals = false;
        self.released.notify_all();
    }

    /// Whether any held operation is waiting.
    pub fn holds_a_write(&self) -> bool {
        self.state.lock().waiting > 0
    }

    /// Continues the held writes.
    pub fn release_writes(&self) {
        self.state.lock().held = None;
        self.released.notify_all();
    }

    /// The record so far. Empty if the disk does not record.
    pub fn record(&self) -> Recording {
        let state = self.state.lock();
        let (base, ops) = match &state.record {
            Some(record) => (record.base.clone(), record.ops.clone()),
            None => (state.image.clone(), Vec::new()),
        };
        Recording::new(base, ops)
    }

    /// The most files that were open at the same time.
    pub fn most_open_files(&self) -> usize {
        self.state.lock().most_open
    }

    /// The current contents of the disk.
    pub fn image(&self) -> Image {
        self.state.lock().image.clone()
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimDisk").finish_non_exhaustive()
    }
}

impl State {
    fn len_of(&self, inode: Inode) -> u64 {
        self.image.contents.get(&inode).map_or(0, |content| content.len() as u64)
    }

    /// The free bytes and the size, if the disk has a size.
    fn limited_space(&self) -> Option<(u64, u64)> {
        let used = || self.image.names.values().flatten().map(|inode| self.len_of(*inode)).sum();
        self.size.map(|size| (size.saturating_sub(used()), size))
    }

    fn is_below(&self, inode: Inode, dir: &Path) -> bool {
        self.image.names.iter().any(|(path, node)| *node == Some(inode) && path.starts_with(dir))
    }

    fn holds(&self, inode: Inode) -> bool {
        self.held.as_ref().is_some_and(|dir| self.is_below(inode, dir))
    }

    /// The duration of a write.
    fn pace(&self, inode: Inode, len: usize) -> Duration {
        match &self.slow {
            Some((dir, time)) if len >= LONG_WRITE && self.is_below(inode, dir) => *time,
            _ => Duration::ZERO,
        }
    }

    fn note(&mut self, op: Op) {
        if let Some(record) = &mut self.record {
            if let Some(probe) = &mut self.probe {
                record.ops.extend(probe().into_iter().map(Op::Mark));
            }
            record.ops.push(op);
        }
    }
}

impl Image {
    /// Applies an operation. Does nothing if the operation is not possible, for example if the file to rename
    /// does not exist.
    pub fn apply(&mut self, op: &Op) {
        match op {
            Op::Write { inode, at, data, .. } => self.write(*inode, *at, data),
            Op::SetLen { inode, len } => {
                if let Some(content) = self.contents.get_mut(inode) {
                    let len = usize::try_from(*len).expect("a test's file fits memory");
                    resize(content, len);
                }
            }
            Op::Create { path, inode } => {
                self.contents.entry(*inode).or_default();
                self.names.insert(path.clone(), Some(*inode));
            }
            Op::CreateDir(path) => {
                self.names.insert(path.clone(), None);
            }
            Op::Rename(from, to) => self.rename(from, to),
            Op::Remove(path) | Op::RemoveDir(path) => {
                self.names.remove(path);
            }
            Op::Sync { .. } | Op::SyncDir(_) | Op::SyncFs | Op::Mark(_) => {}
        }
    }

    fn write(&mut self, inode: Inode, at: u64, data: &Data) {
        let content = self.contents.entry(inode).or_default();
        let at = usize::try_from(at).expect("a test's file fits memory");
        let end = at + data.len();
        resize(content, end.max(content.len()));
        match data {
            Data::Zeros(_) => content[at..end].fill(0),
            Data::Bytes(bytes) => content[at..end].copy_from_slice(bytes),
        }
    }

    fn rename(&mut self, from: &Path, to: &Path) {
        let moved: Vec<_> = self.names.keys().filter(|path| path.starts_with(from)).cloned().collect();
        for path in moved {
            if let (Some(node), Ok(rest)) = (self.names.remove(&path), path.strip_prefix(from)) {
                let path = if rest.as_os_str().is_empty() { to.to_path_buf() } else { to.join(rest) };
                self.names.insert(path, node);
            }
        }
    }
}

/// The possible effect of an operation that was interrupted.
fn in_part(op: &Op, random: &SeededRandom) -> Option<Op> {
    let is_done = !random.next_u64().is_multiple_of(4);
    match op {
        Op::Write { inode, at, data, .. } => {
            let kept = random.next_u64() as usize % (data.len() + 1) / BLOCK * BLOCK;
            let data = match data {
                data if is_done => data.clone(),
                Data::Zeros(_) => Data::Zeros(kept),
                Data::Bytes(bytes) => Data::Bytes(bytes[..kept].into()),
            };
            Some(Op::Write { inode: *inode, at: *at, data, durable: false })
        }
        Op::Sync { .. } | Op::SyncDir(_) | Op::SyncFs | Op::Mark(_) => None,
        other => is_done.then(|| other.clone()),
    }
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        while state.holds_opens {
            state.waiting += 1;
            self.released.wait(&mut state);
            state.waiting -= 1;
        }
        let inode = match (state.image.names.get(path), access) {
            (Some(_), Access::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Some(Some(inode)), _) => *inode,
            (Some(None), _) => return Err(io::ErrorKind::IsADirectory.into()),
            (None, Access::CreateNew) => {
                let parent = path.parent().and_then(|parent| state.image.names.get(parent));
                if parent != Some(&None) {
                    return Err(not_found());
                }
                let inode = state.next_inode;
                state.next_inode += 1;
                let op = Op::Create { path: path.to_path_buf(), inode };
                state.image.apply(&op);
                state.note(op);
                inode
            }
            (None, _) => return Err(not_found()),
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let discards = state.discarded.is_some_and(|prefix| name.starts_with(prefix));
        let copy = state.copies.clone().filter(|_| name.ends_with(".log")).map(|dir| (dir, OnceLock::new()));
        state.most_open = state.most_open.max(Arc::strong_count(&state.handles));
        Ok(Arc::new(SimFile {
            disk: self.clone(),
            inode,
            kind,
            discards,
            copy,
            _handle: state.handles.clone(),
        }))
    }

    fn writes_direct(&self) -> bool {
        true
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.image.names.get(path) {
            Some(None) => Ok(()),
            Some(Some(_)) => Err(io::ErrorKind::AlreadyExists.into()),
            None => {
                let op = Op::CreateDir(path.to_path_buf());
                state.image.apply(&op);
                state.note(op);
                Ok(())
            }
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.image.names.contains_key(from) {
            return Err(not_found());
        }
        let op = Op::Rename(from.to_path_buf(), to.to_path_buf());
        state.image.apply(&op);
        state.note(op);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        while state.holds_removals && path.extension().is_some_and(|of| of == "log") {
            state.waiting += 1;
            self.released.wait(&mut state);
            state.waiting -= 1;
        }
        if !matches!(state.image.names.get(path), Some(Some(_))) {
            return Err(not_found());
        }
        let op = Op::Remove(path.to_path_buf());
        state.image.apply(&op);
        state.note(op);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let children = state.image.names.keys().filter(|name| name.parent() == Some(path)).count();
        match state.image.names.get(path) {
            Some(None) if children == 0 => {}
            Some(None) => return Err(io::ErrorKind::DirectoryNotEmpty.into()),
            _ => return Err(not_found()),
        }
        let op = Op::RemoveDir(path.to_path_buf());
        state.image.apply(&op);
        state.note(op);
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.state.lock();
        if state.image.names.get(path) != Some(&None) {
            return Err(not_found());
        }
        let children = state.image.names.keys().filter(|name| name.parent() == Some(path));
        Ok(children.filter_map(|name| name.file_name().map(PathBuf::from)).collect())
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        let state = self.state.lock();
        let inode = state.image.names.get(path).copied().flatten().ok_or_else(not_found)?;
        Ok(state.image.contents.get(&inode).map_or(0, |content| content.len() as u64))
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.file_len(path)?;
        Ok(self.state.lock().modified)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        let mut state = self.state.lock();
        if state.image.names.get(path) != Some(&None) {
            return Err(SyncError::new(not_found()));
        }
        state.note(Op::SyncDir(path.to_path_buf()));
        Ok(())
    }

    fn sync_fs(&self, _path: &Path) -> Result<bool, SyncError> {
        self.charge(|it| it.write_back(None));
        self.state.lock().note(Op::SyncFs);
        Ok(true)
    }

    fn space(&self, _path: &Path) -> io::Result<(u64, u64)> {
        let state = self.state.lock();
        Ok(state.limited_space().unwrap_or((state.free, SIZE)))
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    inode: Inode,
    kind: FileKind,
    discards: bool,
    /// The directory for a real copy, and the copy once it is needed.
    copy: Option<(PathBuf, OnceLock<File>)>,
    _handle: Arc<()>,
}

impl DiskFile for SimFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let state = self.disk.state.lock();
        let content = state.image.contents.get(&self.inode).map_or(&[][..], Vec::as_slice);
        let rest = usize::try_from(at).ok().and_then(|at| content.get(at..)).unwrap_or(&[]);
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at(buf, at)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        if self.disk.state.lock().is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if self.discards {
            return Ok(());
        }
        let durable = self.kind == FileKind::Durable;
        if self.kind != FileKind::Cached {
            let aligned = |buf: &IoSlice<'_>| {
                buf.as_ptr().addr().is_multiple_of(BLOCK) && buf.len().is_multiple_of(BLOCK)
            };
            assert!(
                at.is_multiple_of(BLOCK as u64) && bufs.iter().all(aligned),
                "a durable or direct write is aligned"
            );
        }
        let bytes = bufs.iter().map(|buf| &**buf).collect::<Vec<_>>().concat();
        let zeros = bytes.len() > BLOCK && bytes.chunks(BLOCK).all(|block| [0; BLOCK].starts_with(block));
        let data = if zeros { Data::Zeros(bytes.len()) } else { Data::Bytes(bytes.into()) };
        let len = data.len();
        self.disk.charge(|allowance| {
            if self.kind != FileKind::Cached {
                return allowance.write(len);
            }
            *allowance.dirty.entry(self.inode).or_default() += len;
            Duration::ZERO
        });
        let op = Op::Write { inode: self.inode, at, data, durable };
        let mut state = self.disk.state.lock();
        if state.limited_space().is_some_and(|(free, _)| at + len as u64 > state.len_of(self.inode) + free) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let pace = state.pace(self.inode, len);
        if !pace.is_zero() {
            self.disk.released.wait_for(&mut state, pace);
        }
        while state.holds(self.inode) {
            state.waiting += 1;
            self.disk.released.wait(&mut state);
            state.waiting -= 1;
        }
        state.image.apply(&op);
        state.note(op);
        Ok(())
    }

    fn sync(&self) -> Result<(), SyncError> {
        self.disk.charge(|it| it.write_back(Some(self.inode)));
        self.disk.state.lock().note(Op::Sync { inode: self.inode });
        Ok(())
    }

    fn start_reading(&self, _at: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn start_writeback(&self, _at: u64, _len: u64) -> Result<(), SyncError> {
        Ok(())
    }

    fn wait_writeback(&self, _at: u64, _len: u64) -> Result<(), SyncError> {
        self.disk.charge(|it| it.write_back(Some(self.inode)));
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.state.lock().image.contents.get(&self.inode).map_or(0, |content| content.len() as u64))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let op = Op::SetLen { inode: self.inode, len };
        let mut state = self.disk.state.lock();
        state.image.apply(&op);
        state.note(op);
        Ok(())
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        let (dir, copy) = self.copy.as_ref()?;
        let copy = copy.get_or_init(|| tempfile::tempfile_in(dir).expect("the directory is writable"));
        let state = self.disk.state.lock();
        copy.write_all_at(state.image.contents.get(&self.inode)?, 0).expect("the copy is writable");
        Some(copy.as_fd())
    }
}

/// Works like `content.resize(len, 0)`, which writes byte by byte in a debug build.
fn resize(content: &mut Vec<u8>, len: usize) {
    content.truncate(len);
    content.extend_from_slice(&vec![0; len - content.len()]);
}
