//! Power cuts for a whole broker: its logs and its state database stop at the same moment.
//!
//! The logs are on a [`SimDisk`]. SQLite needs real files, so an open read transaction prevents its checkpoints.
//! Then the database file stays unchanged, the -wal file only grows, and each earlier state of the database is
//! a prefix of that file. Each commit becomes a mark in the disk's record. SQLite shows a commit to other
//! connections only after its sync, so a marked commit is durable. SQLite's own recovery is trusted.

use std::{
    fs::{self, File},
    net::SocketAddr,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_storage_local::{Environment, LocalStorage, Options, STATE_FILE, StateDb};
use rusqlite::Connection;
use tempfile::TempDir;

use crate::{
    Forgets, Image, Op, PowerCut, Recording, Setup, SimDisk, TestBroker, broker::fresh_random, scratch_dir,
};

const STATE_WAL_FILE: &str = "state.db-wal";
/// The sizes of the headers in SQLite's -wal file, in bytes.
const WAL_HEADER: u64 = 32;
const FRAME_HEADER: u64 = 24;
/// This bit is set in the mark of a commit. The other bits are the length of the -wal file.
const COMMIT: u64 = 1 << 63;

/// The durable data of a machine. The default is that of a new machine.
#[derive(Clone, Debug, Default)]
pub struct MachineImage {
    root: PathBuf,
    logs: Image,
    state: Vec<u8>,
    state_wal: Vec<u8>,
}

/// A running broker whose disk operations and database commits are recorded.
///
/// It is only for tests, so its functions panic if anything fails.
#[derive(Debug)]
pub struct SimMachine {
    /// Prevents checkpoints. It is dropped first, so that the broker can close the database.
    _reader: Connection,
    broker: TestBroker,
    disk: SimDisk,
    /// The database file at the start.
    state: Vec<u8>,
    dir: TempDir,
}

impl SimMachine {
    /// Starts a broker on `image`. The recording includes its recovery.
    pub fn start(image: MachineImage, options: &Options, setup: &Setup<'_>) -> Self {
        let dir = scratch_dir();
        let root = dir.path();
        let disk = SimDisk::recording_on(image.install(root).expect("the directory is writable"));
        // The reserve is tens of megabytes of zeros that nobody reads.
        disk.discard_writes("state.db-reserve");
        disk.copy_segments_to(root);

        let reader = Connection::open(root.join(STATE_FILE)).expect("the database opens");
        for pragma in ["PRAGMA journal_mode = WAL", "PRAGMA wal_checkpoint(TRUNCATE)"] {
            reader.query_row(pragma, [], |_| Ok(())).expect("the database recovers");
        }
        reader.execute_batch("BEGIN").expect("a transaction begins");
        reader.query_row("PRAGMA user_version", [], |_| Ok(())).expect("the database is readable");
        let state = fs::read(root.join(STATE_FILE)).expect("the database is readable");
        disk.mark_with(new_commits(root));

        let environment = Environment {
            disk: Arc::new(disk.clone()),
            clock: setup.clock.clone(),
            random: fresh_random(),
            faults: Arc::new(|fault: &str| eprintln!("storage failed: {fault}")),
        };
        let storage =
            LocalStorage::open(environment, root, options).unwrap_or_else(|error| panic!("{error}"));
        Self { _reader: reader, broker: TestBroker::over(storage, setup), disk, state, dir }
    }

    /// The address of the broker.
    pub fn address(&self) -> SocketAddr {
        self.broker.address()
    }

    pub fn broker(&self) -> &TestBroker {
        &self.broker
    }

    /// The disk of the logs. A test can set marks below 2^63 on it.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Ends the recording, and then the broker.
    pub fn stop(self) -> MachineRecording {
        // This mark stands for the next commit, which never happens. It allows a cut after everything else.
        self.disk.mark(COMMIT);
        let recording = self.disk.record();
        let last = recording.ops().iter().rposition(|op| matches!(op, Op::Mark(COMMIT)));
        let root = self.dir.path().to_path_buf();
        let state_wal = fs::read(root.join(STATE_WAL_FILE)).expect("the -wal file is readable");
        let last = last.expect("the mark was set");
        MachineRecording { root, recording, last, state: self.state.clone(), state_wal }
    }
}

impl Drop for SimMachine {
    /// Closes the connection that watches the commits.
    fn drop(&mut self) {
        self.disk.mark_with(Vec::new);
    }
}

/// Everything that a [`SimMachine`] has written, in order.
#[derive(Debug)]
pub struct MachineRecording {
    root: PathBuf,
    recording: Recording,
    /// The last step.
    last: usize,
    state: Vec<u8>,
    state_wal: Vec<u8>,
}

impl MachineRecording {
    /// The steps at which the power can fail: each disk operation, each commit, and the end.
    pub fn steps(&self) -> Vec<usize> {
        let is_step = |at: &usize| !matches!(self.recording.ops()[*at], Op::Mark(..COMMIT));
        (0..=self.last).filter(is_step).collect()
    }

    /// Whether the broker has written a directory for unsorted records.
    pub fn has_sealed(&self) -> bool {
        let is_directory = |path: &Path| path.extension().is_some_and(|it| it == "directory");
        self.recording.ops().iter().any(|op| matches!(op, Op::Create { path, .. } if is_directory(path)))
    }

    /// The last mark that the test set before `step`.
    pub fn mark_before(&self, step: usize) -> Option<u64> {
        self.recording.ops()[..step].iter().rev().find_map(|op| match op {
            Op::Mark(mark @ ..COMMIT) => Some(*mark),
            _ => None,
        })
    }

    /// One possible image after a power failure during `step`. `seed` selects which.
    pub fn cut(&self, step: usize, seed: u64, forgets: Forgets<'_>) -> MachineImage {
        let cut = PowerCut::new(&self.recording, step, forgets);
        let committed = cut.marks().filter_map(|mark| mark.checked_sub(COMMIT)).last().unwrap_or(0);
        MachineImage {
            root: self.root.clone(),
            logs: cut.image(&self.root, seed),
            state: self.state.clone(),
            state_wal: self.state_wal[..committed as usize].to_vec(),
        }
    }
}

impl MachineImage {
    /// Removes a file of the logs' disk from the data directory.
    pub fn remove(&mut self, name: &str) {
        self.logs.apply(&Op::Remove(self.root.join(name)));
    }

    /// Writes the real files into `root`, and returns the simulated ones with their paths below `root`.
    fn install(self, root: &Path) -> std::io::Result<Image> {
        if self.state.is_empty() {
            // A database that plain SQLite has created would have no space for checksums.
            StateDb::open(&root.join(STATE_FILE), Arc::new(|_| {})).map_err(std::io::Error::other)?;
        } else {
            fs::write(root.join(STATE_FILE), self.state)?;
            fs::write(root.join(STATE_WAL_FILE), self.state_wal)?;
        }
        let mut logs = self.logs;
        logs.apply(&Op::Rename(self.root, root.to_path_buf()));
        logs.apply(&Op::CreateDir(root.to_path_buf()));
        // A start looks for missing parts of the data directory on the real disk, by name only.
        let segments = root.join("logs");
        for (path, inode) in logs.names.iter().filter(|(path, _)| !path.starts_with(&segments)) {
            if inode.is_some() { fs::write(path, [])? } else { fs::create_dir_all(path)? }
        }
        Ok(logs)
    }
}

/// Returns a function that returns a mark for each commit since its last call.
fn new_commits(root: &Path) -> impl FnMut() -> Vec<u64> + use<> {
    let db = Connection::open(root.join(STATE_FILE)).expect("the database opens");
    let wal = File::open(root.join(STATE_WAL_FILE)).expect("the -wal file exists");
    let page: u32 = db.query_row("PRAGMA page_size", [], |row| row.get(0)).expect("pages have a size");
    let start = move |frame: u32| WAL_HEADER + u64::from(frame) * (FRAME_HEADER + u64::from(page));
    let mut seen = 0;
    move || {
        let frames = loop {
            let frames = db.query_row("PRAGMA wal_checkpoint(NOOP)", [], |row| row.get::<_, i64>(1));
            // The count is -1 while the writer publishes a commit.
            if let Ok(frames) = u32::try_from(frames.expect("SQLite counts its frames")) {
                break frames;
            }
        };
        assert!(frames >= seen, "the -wal file was reset");
        // Only the last frame of a commit holds the size of the database.
        let is_commit = |frame: &u32| {
            let mut pages = [0; 4];
            wal.read_exact_at(&mut pages, start(*frame) + 4).expect("a committed frame exists");
            pages != [0; 4]
        };
        let new = std::mem::replace(&mut seen, frames)..frames;
        new.filter(is_commit).map(|frame| COMMIT | start(frame + 1)).collect()
    }
}
