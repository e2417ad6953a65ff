//! The state database, in embedded SQLite: topics with their settings and partitions, groups with their
//! members and committed offsets, transactions, queues, the schema registry, and counters.
//!
//! One thread writes. It answers a request after the commit is durable. Another thread reads what groups
//! need, in parallel. After a disk error or an invalid row, the database stops permanently and reports it to the
//! fault handler. It does not retry, because nobody knows what a failed sync has left on the disk. A full
//! disk and a damaged page are different: the request fails, and the next one may succeed.
//!
//! Any SQLite shell can read the file while the broker runs.
//!
//! Architecture invariant: this module reads no wall clock, and knows only the ids of logs.

mod adoption;
mod arrivals;
mod bucket_wait;
pub(crate) mod catalog_tables;
mod check;
mod erasure;
mod error;
mod expiry;
mod files;
mod groups;
pub(crate) mod listing;
mod mapped_pages;
mod mark;
mod offsets;
mod one_topic;
mod open;
mod pages;
mod queues;
mod read_only;
mod reader;
mod rebuild;
mod registry;
mod repeats;
mod reserve;
mod revocations;
pub(crate) mod schema;
pub(crate) mod security;
mod settings;
mod statements;
mod stores;
#[cfg(test)]
mod tests;
pub(crate) mod topics;
pub(crate) mod transactions;
mod writer;

use std::{
    collections::HashMap,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        mpsc::{self, Sender},
    },
    thread::JoinHandle,
};

use ottla_budget::block_thread_on;
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Clock, Damage, FaultHandler, StateStoreError, TopicRow};
use ottla_storage_files::{
    disk::{Pace, PendingWrites, Purpose, unless_missing},
    faults::Faults,
};
use parking_lot::Mutex;
use rusqlite::Connection;
use tokio::sync::oneshot;

pub use self::{
    adoption::{AdoptedState, AdoptingDb, GroupOffsets, PLACEHOLDER},
    bucket_wait::BucketWait,
    check::StateProblem,
    error::StateError,
    listing::{check_database, unusable, write_topic_list},
    mapped_pages::handle_bus_errors,
    open::edit,
    pages::{CommittedPages, FRAME, FRAME_HEADER, HEADER, PAGE, StateCopy, Trailer, checksum, number},
    read_only::{GroupPart, ReadOnlyStateDb, TransactionPart},
    repeats::move_to_repeat,
    reserve::DiskReserve,
    revocations::LaterSecurity,
};
use self::{
    bucket_wait::UncopiedCommits,
    erasure::{JournalErasure, SharedClock},
    mapped_pages::guard_mapped_pages,
    open::{WritableDb, open_reader, open_second},
    pages::{PageScrubber, PageVersions},
    reader::run_reader,
    repeats::Repeats,
    writer::{Job, SharedPendingWrites, Work, Writer, run_checkpointer},
};
pub(crate) use self::{
    catalog_tables::HAS_PIECES,
    error::RequestError,
    files::real_disk,
    pages::{APPLICATION_ID, Journal, LOCK_PAGE, TRAILER, term},
    rebuild::write_with_trailer,
    statements::run,
    topics::{next_log_id, next_producer_id},
};

/// The state database of a data directory.
pub struct StateDb {
    /// `None` once it is closed.
    queues: Mutex<Option<Queues>>,
    /// `None` once it is closed.
    threads: Mutex<Option<Threads>>,
    faults: Faults,
    pending: SharedPendingWrites,
    clock: SharedClock,
    repeats: Arc<Repeats>,
    /// Empty unless the broker waits for its bucket.
    uncopied_commits: OnceLock<Arc<UncopiedCommits>>,
    /// `None` if the pages have no trailers yet.
    scrubber: Option<PageScrubber>,
    versions: Option<PageVersions>,
    /// The error that has kept this start from adding checksums.
    pub why_no_checksums: Option<String>,
}

/// The topics and ids that a database had when it was opened.
pub struct FoundTopics {
    pub topics: Vec<TopicRow>,
    pub next_log: LogId,
    pub cluster_id: Option<String>,
}

impl FoundTopics {
    fn read(db: &Connection) -> Result<Self, RequestError> {
        let db = db.unchecked_transaction()?;
        let next_log = LogId(topics::next_log_id(&db)?.cast_unsigned());
        Ok(Self { topics: topics::load(&db)?, next_log, cluster_id: listing::stored_cluster_id(&db)? })
    }
}

struct Threads {
    reader: JoinHandle<()>,
    /// The writer, and the thread that makes checkpoints. The second one ends after the first.
    writing: [JoinHandle<()>; 2],
}

/// The queues of the writer and the reader.
struct Queues {
    writer: Sender<Job>,
    reader: Sender<Job>,
}

/// The statements of a request. They may run again after a rollback.
pub(crate) trait Request<T>: FnMut(&Connection) -> Result<T, RequestError> + Send + 'static {}
impl<T, W: FnMut(&Connection) -> Result<T, RequestError> + Send + 'static> Request<T> for W {}

/// The pending result of a request. Dropping it does not cancel the request.
#[must_use]
pub(crate) trait Answer<T>: Future<Output = Result<T, StateStoreError>> + Send + 'static {}
impl<T, F: Future<Output = Result<T, StateStoreError>> + Send + 'static> Answer<T> for F {}

impl StateDb {
    /// Opens the database in the file `path`. Creates it if it is missing, and migrates an older format. The
    /// directory must exist. When this returns, the directory entry of a new file is durable.
    ///
    /// `faults` is called at most once, from a thread of the database. After that, nothing is written any
    /// more, and all requests fail with [`StateStoreError::Failed`].
    pub fn open(path: &Path, faults: FaultHandler) -> Result<Self, StateError> {
        Self::start(WritableDb::open(path)?, path, faults, Arc::new(|_| false))
    }

    /// Like [`open`](Self::open), but adds no checksums to an older file. The release that wrote it can then still use it.
    pub fn open_in_place(path: &Path, faults: FaultHandler) -> Result<Self, StateError> {
        Self::start(WritableDb::open_in_place(path)?, path, faults, Arc::new(|_| false))
    }

    /// Like [`open`](Self::open), with a reserve for a full disk. Also returns the facts that recovery needs.
    pub fn open_with(
        path: &Path,
        faults: FaultHandler,
        space: Arc<dyn DiskReserve>,
    ) -> Result<(Self, FoundTopics), StateError> {
        guard_mapped_pages(space.clone(), || {
            let file = WritableDb::open(path)?;
            let found =
                FoundTopics::read(&file.db).map_err(|failure| StateError::of_request(path, failure))?;
            Ok((Self::start(file, path, faults, space)?, found))
        })
    }

    fn start(
        file: WritableDb,
        path: &Path,
        faults: FaultHandler,
        space: Arc<dyn DiskReserve>,
    ) -> Result<Self, StateError> {
        let second = open_second(path)?;
        let third = open_reader(path)?;
        file.share_ledger(&second);
        file.share_ledger(&third);
        let scrubber = file.ledger.clone().map(|ledger| PageScrubber::new(path, ledger)).transpose();
        let scrubber = scrubber.map_err(|error| StateError::io(path, error))?;
        let versions = file.ledger.clone().map(|ledger| PageVersions { path: path.into(), ledger });
        let mark = file.mark.clone();
        let why_no_checksums = file.why_no_checksums.clone();
        let faults = Faults::new(faults);
        let (jobs, queue) = mpsc::channel();
        let (reads, read_queue) = mpsc::channel();
        let (checkpointer, signals) = mpsc::channel();
        let pending = SharedPendingWrites::default();
        let clock = SharedClock::default();
        let writer = Writer {
            file,
            jobs: queue,
            checkpointer,
            faults: faults.clone(),
            space: space.clone(),
            pending: pending.clone(),
            erasure: JournalErasure::new(clock.clone()),
        };
        let spawn = |name: &str, body: Box<dyn FnOnce() + Send>| {
            let space = space.clone();
            // If the thread ends, its queue drops the waiting requests, which answers them.
            let thread = faults.spawn(name, Box::new(move || guard_mapped_pages(space, body)), || {});
            thread.map_err(|error| StateError::io(path, error))
        };
        let writer = spawn("state", Box::new(move || writer.run()))?;
        let beside = faults.clone();
        let checkpointer =
            spawn("state-checkpoint", Box::new(move || run_checkpointer(second, &mark, &signals, &beside)))?;
        let beside = faults.clone();
        let reader = spawn("state-reader", Box::new(move || run_reader(third, &read_queue, &beside)))?;
        let threads = Mutex::new(Some(Threads { reader, writing: [writer, checkpointer] }));
        let queues = Mutex::new(Some(Queues { writer: jobs, reader: reads }));
        Ok(Self {
            queues,
            threads,
            faults,
            pending,
            clock,
            repeats: Arc::default(),
            uncopied_commits: OnceLock::new(),
            scrubber,
            versions,
            why_no_checksums,
        })
    }

    /// Keeps the times of repeated commits in memory, and erases the journal once an hour. A broker must call this before its first
    /// request, because its expiry must allow for the repeats of earlier runs.
    pub fn with_clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock.get_or_init(|| clock.clone());
        let repeats = Arc::new(Repeats::new(clock));
        self.repeats = repeats.clone();
        drop(self.request(move |db| {
            if !db.prepare("SELECT 1 FROM group_offsets")?.exists([])? {
                repeats.note_none_lost();
            }
            Ok(())
        }));
        self
    }

    /// Makes a hanging commit visible. SQLite does not write through the watched disk.
    pub fn count_writes_in(&self, pending: Arc<PendingWrites>) {
        self.pending.get_or_init(|| pending);
    }

    /// The damage that requests and the scrubber have found.
    pub fn damage(&self) -> Vec<Damage> {
        self.scrubber.as_ref().map_or_else(Vec::new, PageScrubber::damage)
    }

    /// Verifies the database and its journal on the disk, and updates the known [`damage`](Self::damage).
    pub fn scrub(&self, pace: Pace<'_>) -> io::Result<()> {
        self.scrubber.as_ref().map_or(Ok(()), |scrubber| scrubber.scrub(pace))
    }

    /// Checks the database for damage without changing it. A broker may be using it.
    ///
    /// # Errors
    /// If the file cannot be opened as a state database; see [`StateError`].
    pub fn check(path: &Path) -> Result<Vec<StateProblem>, StateError> {
        Ok(ReadOnlyStateDb::open(path)?.problems())
    }

    /// Reads all topics without changing the database. A broker may be using it.
    pub fn read_topics(path: &Path) -> Result<Vec<TopicRow>, StateError> {
        Ok(ReadOnlyStateDb::open(path)?.contents()?.topics)
    }

    /// Completes the pending requests and closes the file. Later requests fail. Waits for the threads, so a
    /// network thread must not call this.
    pub fn close(&self) {
        // A thread that panicked has already reported that.
        let wait = |thread: JoinHandle<()>| drop(thread.join());
        let writer = self.queues.lock().take().map(|queues| queues.writer);
        let mut threads = self.threads.lock();
        if let Some(Threads { reader, writing }) = threads.take() {
            // SQLite removes its files with the last connection, but not if another connection is being
            // closed at the same time.
            wait(reader);
            drop(writer);
            writing.into_iter().for_each(wait);
        }
        if let Some(scrubber) = &self.scrubber {
            scrubber.close();
        }
    }

    /// Records that nothing on the disk refers to this log any more. Does not wait. The row of a deleted
    /// topic is removed with the last of its logs. If this fails, the next start does it again.
    pub fn log_is_gone(&self, log: LogId) {
        drop(self.delete(move |db| topics::log_is_gone(db, log)));
    }

    /// Moves committed offsets back to the `ends` of their logs, and returns their number. This blocks.
    ///
    /// If there are any, the members of all groups must join again, because their own positions may be ahead too. Otherwise the
    /// members stay: most crashes lose nothing, and a member that joins again can start at the end of a partition without a commit.
    pub fn rewind_offsets(
        &self,
        ends: HashMap<LogId, Offset>,
        now: TimestampMs,
    ) -> Result<usize, StateStoreError> {
        block_thread_on(self.request(move |db| {
            let moved = offsets::rewind(db, &ends)?;
            if moved > 0 {
                groups::remove_all_members(db, now)?;
            }
            Ok(moved)
        }))
    }

    /// Runs a test for space on the writer, because it briefly takes the space that a commit could need.
    pub async fn test_for_space(&self, test: impl Fn() -> bool + Send + 'static) -> bool {
        self.request(move |_| Ok(test())).await.unwrap_or(false)
    }

    pub fn page_versions(&self) -> io::Result<&PageVersions> {
        self.versions.as_ref().ok_or_else(|| {
            io::Error::other("its pages have no checksums yet; a start adds them if it can replace the file")
        })
    }

    /// Calls `read` on the writer's thread, perhaps several times, and waits for the last result.
    pub fn between_commits<T: Send + Sync + 'static>(
        &self,
        read: impl Fn(&CommittedPages<'_>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let versions = self.page_versions()?.clone();
        let done =
            self.quietly(move |db| Ok(CommittedPages::open(db, &versions).and_then(|pages| read(&pages))));
        block_thread_on(done).map_err(io::Error::other)?
    }

    /// Sends work to the writer. Requests take effect in the order of these calls. The returned future
    /// completes when the result is durable.
    fn request<T: Send + Sync + 'static, W: Request<T>>(&self, work: W) -> impl Answer<T> + use<T, W> {
        self.ask(|queues| &queues.writer, Purpose::Groups, work)
    }

    /// Sends work that frees space to the writer. On a full disk, it may use the whole reserve.
    fn delete<T: Send + Sync + 'static, W: Request<T>>(&self, work: W) -> impl Answer<T> + use<T, W> {
        self.ask(|queues| &queues.writer, Purpose::Deletion, work)
    }

    /// Like [`delete`](Self::delete), for the copier's own work. Its changes cause no cut, or an idle broker would never stop cutting.
    pub(crate) fn quietly<T: Send + Sync + 'static, W: Request<T>>(
        &self,
        work: W,
    ) -> impl Answer<T> + use<T, W> {
        self.send(|queues| &queues.writer, Purpose::Deletion, true, work)
    }

    /// Sends work that adds data to the writer. It fails on a full disk.
    fn add<T: Send + Sync + 'static, W: Request<T>>(&self, work: W) -> impl Answer<T> + use<T, W> {
        self.ask(|queues| &queues.writer, Purpose::Growth, work)
    }

    /// Sends work to the reader. It sees everything that is durable by now.
    pub(crate) fn read<T: Send + Sync + 'static, W: Request<T>>(
        &self,
        work: W,
    ) -> impl Answer<T> + use<T, W> {
        self.ask(|queues| &queues.reader, Purpose::Growth, work)
    }

    fn ask<T: Send + Sync + 'static, W: Request<T>>(
        &self,
        of: fn(&Queues) -> &Sender<Job>,
        purpose: Purpose,
        work: W,
    ) -> impl Answer<T> + use<T, W> {
        self.send(of, purpose, false, work)
    }

    fn send<T: Send + Sync + 'static, W: Request<T>>(
        &self,
        of: fn(&Queues) -> &Sender<Job>,
        purpose: Purpose,
        is_quiet: bool,
        mut work: W,
    ) -> impl Answer<T> + use<T, W> {
        let work: Work = Box::new(move |db| Ok(Box::new(work(db)?)));
        let (answer, answered) = oneshot::channel();
        if let Some(queues) = self.queues.lock().as_ref() {
            // If the thread has ended, the request is dropped, which answers it.
            let _ = of(queues).send(Job { purpose, is_quiet, work, result: None, answer });
        }
        let faults = self.faults.clone();
        async move {
            let result = answered.await.unwrap_or_else(|_| {
                let why = faults.first().unwrap_or_else(|| Arc::from("the state database was shut down"));
                Err(StateStoreError::Failed(why))
            })?;
            Ok(*result.downcast().expect("a job returns the result of its own work"))
        }
    }
}

impl Drop for StateDb {
    /// A start that fails after this database was opened must leave no thread that still uses the files.
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for StateDb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateDb").field("fault", &self.faults.first()).finish_non_exhaustive()
    }
}

/// The path of the file that SQLite keeps beside the database under this suffix. SQLite follows symbolic
/// links first, so the file is beside the link's target.
pub(crate) fn beside(path: &Path, suffix: &str) -> io::Result<PathBuf> {
    let mut name = unless_missing(fs::canonicalize(path))?.unwrap_or_else(|| path.into()).into_os_string();
    name.push(suffix);
    Ok(name.into())
}
