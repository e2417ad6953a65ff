//! Copies a data directory while a broker uses it. A broker can start from the copy, which has the state of one
//! moment.
//!
//! The broker only ever adds to files, or reuses, replaces and removes them in known ways. If it is too fast for the first attempt,
//! a lock on `wal/` asks it to keep the files there.
//!
//! 1. The segments are copied first, which may take long.
//! 2. Then the checkpoint is copied, and the write-ahead log up to an end that fits a snapshot of the state database
//!    (`wal`). This is the moment of the backup. If the broker reused a file of the log meanwhile, or the log names a
//!    topic that the snapshot does not have, this step begins again. The files of compacted logs are opened before the
//!    write-ahead log is read (`pinned`), so they were cleaned only against records that the copy has.
//!    The last records may name schemas that the snapshot lacks, so the registry comes from a second one.
//! 3. The segments are completed up to the lengths in the checkpoint and the write-ahead log. The checkpoint's `sealed` files are
//!    copied only now, because a broker under full load may add them faster than they can be copied.
//! 4. The copy's transactions are ended, and its groups lose their members (`clients`). It keeps the time of its moment (`note`).
//! 5. A backup is checked (`damage`). It has its own watermarks, so that later damage to it shows too.
//! 6. A backup loses the bytes of deleted records (`erasure`), unless a topic keeps them for its readers (`holds`).
//! 7. After everything is durable, the state database gets its name (`target`).

mod clients;
mod damage;
mod erasure;
mod error;
mod files;
mod holds;
mod in_place;
mod note;
mod pinned;
mod running;
mod sealed;
mod segments;
pub mod target;
mod wal;
mod wal_files;

use std::{
    collections::{HashMap, HashSet},
    fmt,
    fs::{self, File},
    io::{self, ErrorKind, Read, Write},
    path::{self, Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Clock, Disk, LogSettings, STORED_TIME_BYTES, SystemClock, TopicState};
use ottla_storage_files::{
    checkpoint::{self, Checkpoint, Checkpoints},
    data_dir::{CLOCK_FILE, DirLock, UNFINISHED_STATE, cut_file, read_access, write_access},
    watermark::{CHECKPOINT_MARK, WAL_MARK, Watermark},
};
use ottla_storage_local::{KnownLogs, RealDisk, STATE_FILE, StateDb, formats::known_logs};
use ottla_storage_state::{AdoptingDb, ReadOnlyStateDb, check_database, write_topic_list};
use ottla_text::amounts::counted;

use self::{
    damage::finding_of,
    error::{Finding, failed},
    files::remove_all_files,
    pinned::{OpenFiles, Version},
};
pub use self::{
    erasure::PartitionSettings,
    error::BackupError,
    in_place::{restore_in_place, restore_locked},
    note::{RESTORE_NOTE, RestoreNote, show_time},
    running::{is_copied_directory, mark_running, unmark_running},
};
use crate::{
    inspect::{
        InspectError, ReadOnlyDisk,
        data_dir::{self, check_no_repair},
        remote::RemoteList,
    },
    private_file,
};

/// How often the second step may begin again.
const ATTEMPTS: u32 = 20;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// The broker may soon remove this many of the oldest sealed files. The others wait for the segments, which retention may remove.
const URGENT_FILES: usize = 32;

/// The size of a backup.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct BackupSummary {
    pub topics: usize,
    /// The length of all files in bytes.
    pub bytes: u64,
    /// Whether the copy keeps all records, because the original has not stored its retention.
    pub keeps_all_records: bool,
    /// Why a backup may contain deleted records.
    pub unerased: Option<String>,
}

impl fmt::Display for BackupSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topics, bytes, .. } = self;
        write!(f, "{}, {bytes} bytes", counted(topics, "topic"))
    }
}

/// Copies the data directory `data` to `target`, which must be missing or empty. A broker may be using `data`.
/// Raises the process's limit of open files.
///
/// # Errors
/// See [`BackupError`]. A broker refuses to start from a copy that is not complete.
pub fn backup_with(
    data: &Path,
    target: &Path,
    settings: PartitionSettings<'_>,
) -> Result<BackupSummary, BackupError> {
    copy(data, target, Purpose::Backup(settings))
}

/// Like [`backup_with`], for a directory without compacted topics. It leaves the values under tombstones in the copy.
pub fn backup(data: &Path, target: &Path) -> Result<BackupSummary, BackupError> {
    backup_with(data, target, &|_, _, _| LogSettings::default())
}

/// Makes a new data directory from a backup, a copy or a snapshot, like [`backup`]. If that has no stored retention, a start
/// without a configured one keeps all records.
///
/// The caller must [check](crate::inspect::check) the result. Damage inside a segment is copied, so that a repair of the new
/// directory can save the rest.
pub fn restore(source: &Path, data: &Path) -> Result<BackupSummary, BackupError> {
    copy(source, data, Purpose::Restore)
}

fn copy(data: &Path, target: &Path, purpose: Purpose<'_>) -> Result<BackupSummary, BackupError> {
    match fs::metadata(data.join(STATE_FILE)) {
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Err(failed(data)(error));
        }
        found if found.as_ref().is_ok_and(fs::Metadata::is_file) => {}
        _ => return Err(BackupError::NoDataDirectory { dir: data.to_path_buf() }),
    }
    if lies_in(target, data).map_err(failed(target))? {
        return Err(BackupError::InsideData { target: target.to_path_buf() });
    }
    check_no_repair(&ReadOnlyDisk::new(), data)?;
    if let Some(path) = cut_file(data) {
        return Err(BackupError::Cut { path });
    }
    require_local(data)?;
    target::check_empty(target, &[])?;
    target::begin(&RealDisk::new(false), target)?;
    let mut backup = Backup {
        disk: Arc::new(ReadOnlyDisk::new()),
        data,
        target,
        open_files: OpenFiles::within_limit(),
        cleaned: HashMap::new(),
        sealed: HashSet::new(),
        obstacles: HashMap::new(),
        is_in_use: matches!(data_dir::lock(data), Err(InspectError::InUse { .. })),
        purpose,
    };
    // A segment that the broker has evicted meanwhile looks like a lost one.
    backup.run().map_err(|error| require_local(data).err().unwrap_or_else(|| backup.in_original(error)))
}

/// Fails if files of the data directory are only in its bucket. The copying reports a database that cannot be read.
fn require_local(data: &Path) -> Result<(), BackupError> {
    let remote = ReadOnlyStateDb::open(&data.join(STATE_FILE)).and_then(|db| RemoteList::read(&db, data));
    Ok(remote.unwrap_or_default().require_none()?)
}

#[expect(clippy::disallowed_methods, reason = "nothing tells when the broker has less to write")]
fn pause() {
    thread::sleep(PAUSE);
}

#[derive(Clone, Copy)]
enum Purpose<'a> {
    Backup(PartitionSettings<'a>),
    Restore,
}

struct Backup<'a> {
    disk: Arc<dyn Disk>,
    data: &'a Path,
    target: &'a Path,
    open_files: OpenFiles,
    /// The logs that are known to be compacted, and the versions of their cleaned segments in the copy.
    cleaned: HashMap<LogId, HashMap<Offset, Version>>,
    /// The sequences of the sealed files in the copy.
    sealed: HashSet<u64>,
    /// How many attempts each obstacle has stopped, by its hash.
    obstacles: HashMap<u64, u32>,
    /// Whether a broker is running in the original.
    is_in_use: bool,
    purpose: Purpose<'a>,
}

impl Backup<'_> {
    fn run(&mut self) -> Result<BackupSummary, BackupError> {
        let known = self.original_logs()?;
        if let Some(checkpoint) = self.copy_checkpoint()? {
            // Segments that are incomplete or missing after this are copied again below.
            self.copy_ahead(&checkpoint, &known)?;
        }
        for attempt in 0..ATTEMPTS {
            let mut hold = None;
            if attempt > 0 {
                pause();
                // This costs the broker space, so the first attempt does without it. The copy is correct either way.
                hold = File::open(self.data.join("wal")).ok().and_then(|dir| DirLock::share(dir).ok());
            }
            if let Some(summary) = self.copy_moment(hold)? {
                return Ok(summary);
            }
        }
        Err(if self.is_in_use {
            BackupError::TooBusy
        } else {
            BackupError::Changing { dir: self.data.into() }
        })
    }

    /// The logs that the original's state database lists. Fails if the topic list shows that the database is outdated.
    fn original_logs(&self) -> Result<KnownLogs, BackupError> {
        let state = self.data.join(STATE_FILE);
        let logs = known(&state)?;
        let cluster_id = ReadOnlyStateDb::open(&state)?.contents()?.cluster_id;
        match logs.next.map(|next| check_database(self.disk.as_ref(), self.data, next, cluster_id.as_deref()))
        {
            // The list is also ahead if the broker has just created a topic.
            Some(Err(error)) if known(&state)?.next == logs.next => Err(error.into()),
            _ => Ok(logs),
        }
    }

    /// Copies the state of the present moment. `None` if the broker changed something meanwhile, so that the
    /// parts do not fit together.
    fn copy_moment(&mut self, hold: Option<DirLock>) -> Result<Option<BackupSummary>, BackupError> {
        let Some(checkpoint) = self.copy_checkpoint()? else { return Ok(None) };
        let mut pinned = self.pin_compacted(&checkpoint)?;
        let state = self.target.join(UNFINISHED_STATE);
        let db = ReadOnlyStateDb::open(&self.data.join(STATE_FILE))?;
        let Some(wal) = self.copy_wal(checkpoint, || Ok(db.take_snapshot()?))? else {
            return Ok(None);
        };
        self.pin_later(&wal.checkpoint, &mut pinned)?;
        let later = ReadOnlyStateDb::open(&self.data.join(STATE_FILE))?;
        later.take_snapshot()?;
        remove_if_exists(&state)?;
        db.copy_to(&state)?;
        let now = SystemClock::new().wall();
        AdoptingDb::of_copy(state.clone())?.complete_registry(later, self.is_restore().then_some(now))?;
        let note = match self.is_in_use {
            true => RestoreNote { point: Some(now), ..RestoreNote::default() },
            false => RestoreNote::of_idle(self.disk.as_ref(), self.data)?,
        };
        AdoptingDb::of_copy(state.clone())?.store_note(RESTORE_NOTE, &note.to_text())?;
        let known = known(&state)?;
        let unknown = wal.logs.iter().filter(|log| !known.contains(**log));
        if let Some(log) = unknown.chain(wal.checkpoint.logs.keys().filter(|log| known.is_free(**log))).min()
        {
            let what = format!("it is older than the other files, and does not list log {log}");
            return self.suspect(Finding::new(&state, None, &what), wal.checkpoint.replay_from);
        }
        self.store_mark(WAL_MARK, wal.end)?;
        self.copy_sealed(&wal.checkpoint.sealed, URGENT_FILES)?;
        let has_segments = self.copy_segments(&wal.checkpoint, &known, pinned)?;
        self.copy_sealed(&wal.checkpoint.sealed, usize::MAX)?;
        drop(hold);
        let is_whole = self.has_sealed(&wal.checkpoint.sealed)? && has_segments;
        RemoteList::read(&ReadOnlyStateDb::open(&state)?, self.target)?.require_none()?;
        require_local(self.data)?;
        is_whole.then(|| self.finish(&state, &known, wal.is_buffered)).transpose()
    }

    /// Copies the newest checkpoint. `None` if the broker replaced it meanwhile.
    fn copy_checkpoint(&mut self) -> Result<Option<Checkpoint>, BackupError> {
        let (from, to) = (self.data.join("checkpoint"), self.target.join("checkpoint"));
        remove_all_files(&to)?;
        let mut newest = self.read_mark(CHECKPOINT_MARK)?;
        for name in names(&from)? {
            let Some(number) = checkpoint::number_of(&name) else { continue };
            newest = newest.max(number);
            let path = from.join(&name);
            let copy =
                |mut file| io::copy(&mut file, &mut private_file().create_new(true).open(to.join(&name))?);
            match File::open(&path).and_then(copy) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                copied => copied.map_err(failed(&path))?,
            };
        }
        self.store_mark(CHECKPOINT_MARK, newest)?;
        let finding = match Checkpoints::load(self.disk.clone(), to) {
            Ok(checkpoints) if checkpoints.is_new() => Finding::new(&from, None, "it is missing or empty"),
            Ok(checkpoints) => return Ok(Some(checkpoints.current().clone())),
            Err(error) => finding_of(error.into())?,
        };
        self.suspect(finding, newest)
    }

    /// Reads a watermark of the original; 0 if it has none. It applies only to files that are read afterwards.
    fn read_mark(&self, name: &str) -> Result<u64, BackupError> {
        let path = self.data.join(name);
        Ok(Watermark::read(self.disk.as_ref(), &path).map_err(failed(&path))?.unwrap_or(0))
    }

    fn store_mark(&self, name: &str, value: u64) -> Result<(), BackupError> {
        let path = self.target.join(name);
        Watermark::store(&RealDisk::new(false), &path, value).map_err(failed(&path))
    }

    /// A start estimates the last known time if the original's cannot be read.
    fn copy_clock_file(&self) -> Result<(), BackupError> {
        let path = self.target.join(CLOCK_FILE);
        let mut bytes = [0; STORED_TIME_BYTES];
        match File::open(self.data.join(CLOCK_FILE)).and_then(|mut file| file.read_exact(&mut bytes)) {
            Ok(()) => private_file()
                .create_new(true)
                .open(&path)
                .and_then(|mut it| it.write_all(&bytes))
                .map_err(failed(&path)),
            Err(_) => Ok(()),
        }
    }

    /// Makes the copy durable, and gives its state database the final name.
    fn finish(
        &self,
        state: &Path,
        known: &KnownLogs,
        is_buffered: bool,
    ) -> Result<BackupSummary, BackupError> {
        target::fence_clients(state, SystemClock::new().wall(), &|| {
            clients::open_transactions(&self.disk, self.target, known)
        })?;
        let keeps_all_records =
            self.is_restore() && AdoptingDb::of_copy(state.into())?.keep_records_if_unknown()?;
        let topics = StateDb::read_topics(state)?.iter().filter(|row| row.state == TopicState::Live).count();
        write_topic_list(state, self.target)?;
        if let Some(mark) = read_access(self.disk.as_ref(), self.data) {
            write_access(&RealDisk::new(false), self.target, &mark, mark.when_copied())
                .map_err(failed(self.target))?;
        }
        self.copy_clock_file()?;
        let unerased = match self.purpose {
            Purpose::Backup(settings) => {
                self.check_copy(&[self.target.into()])?;
                erasure::erase_deleted(self.target, state, known, is_buffered, settings)?
            }
            Purpose::Restore => None,
        };
        let bytes = target::complete(&RealDisk::new(false), self.target)?;
        Ok(BackupSummary { topics, bytes, keeps_all_records, unerased })
    }

    fn is_restore(&self) -> bool {
        matches!(self.purpose, Purpose::Restore)
    }
}

/// The logs that a state database lists.
fn known(state: &Path) -> Result<KnownLogs, BackupError> {
    let contents = ReadOnlyStateDb::open(state)?.contents()?;
    Ok(known_logs(&contents.topics, LogId(contents.next_log_id.cast_unsigned())))
}

/// Whether `path`, which may not exist yet, lies in the directory `dir`.
fn lies_in(path: &Path, dir: &Path) -> io::Result<bool> {
    let path = path::absolute(path)?;
    let dir = fs::canonicalize(dir)?;
    let existing = path.ancestors().find_map(|ancestor| fs::canonicalize(ancestor).ok());
    Ok(existing.is_some_and(|existing| existing.starts_with(dir)))
}

fn remove_if_exists(path: &Path) -> Result<(), BackupError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(path)(error)),
        _ => Ok(()),
    }
}

/// Opens a file for reading; `None` if the broker has removed it.
fn open_if_exists(path: &Path) -> Result<Option<File>, BackupError> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(failed(path)),
    }
}

/// The names in a directory; none if it is missing.
fn names(dir: &Path) -> Result<Vec<PathBuf>, BackupError> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries
            .and_then(|entries| entries.map(|entry| Ok(PathBuf::from(entry?.file_name()))).collect())
            .map_err(failed(dir)),
    }
}
