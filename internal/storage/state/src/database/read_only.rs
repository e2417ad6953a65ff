//! Read-only access to a state database. Changes neither the file nor the journal beside it.
//!
//! SQLite writes even for a reader: it creates missing files, and it creates an index of the `-wal` file if
//! no other process shares one. How to prevent that depends on which files exist.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, ErrorKind},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use ottla_records::{Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{
    GroupRow, MemberRow, OffsetKey, OffsetRow, PendingRecord, Route, RouteSummary, SchemaKey, SchemaRow,
    SecurityRows, SettingsOwner, ShareRow, StoredSettings, TopicRow, TransactionRow,
};
use ottla_storage_files::disk::unless_missing;
use rusqlite::{
    Connection, OpenFlags, OptionalExtension,
    backup::{Backup, StepResult},
};

use super::{
    beside,
    check::{self, StateProblem},
    error::{RequestError, StateError},
    files::{self, connect, uri},
    groups,
    mark::CommitMark,
    offsets,
    open::WritableDb,
    pages::{self, Depth, vfs},
    queues,
    rebuild::drop_deleted_rows,
    registry,
    repeats::Repeats,
    schema, security, settings, topics, transactions,
};

/// The content of a state database, except for groups.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Contents {
    /// Its format version.
    pub version: usize,
    /// The cluster id; `None` until the first request for it.
    pub cluster_id: Option<String>,
    pub next_log_id: i64,
    /// The first producer id that no block contains yet.
    pub next_producer_id: i64,
    /// All topics, sorted by name.
    pub topics: Vec<TopicRow>,
}

/// The parts of the groups, in this order: each group, then its members, then its offsets.
pub enum GroupPart<'a> {
    /// The next group. It has no row if it has only committed offsets.
    Group(&'a str, Option<&'a GroupRow>),
    Member(&'a MemberRow),
    Offset(&'a OffsetRow),
}

/// The parts of the transactions, in this order: each id, then its partitions, then its pending offsets.
pub enum TransactionPart<'a> {
    /// The next transactional id.
    Id(&'a TransactionRow),
    /// A partition of its open transaction.
    Partition(OffsetKey),
    /// An offset that its open transaction has sent for a group.
    Offset(&'a str, OffsetKey, Offset),
}

/// How many producer ids a copy leaves to the broker that it was copied from.
const LATER_PRODUCERS: i64 = 1 << 32;
/// How many groups, offsets of one group, or rows of the registry are read at a time.
const PAGE: usize = 1000;

/// A state database that is open for reading only.
pub struct ReadOnlyStateDb {
    path: PathBuf,
    pub(crate) db: Connection,
    version: usize,
    _copy: Option<TemporaryCopy>,
}

impl ReadOnlyStateDb {
    /// Whether a broker could open this database and would find no topics, as after an interrupted first
    /// start. Tests this on a copy.
    pub fn is_unused(path: &Path) -> bool {
        let (Ok(mark), Ok(copy)) = (CommitMark::read(path), TemporaryCopy::of(path)) else { return false };
        if mark.found() > 0 && Self::open(path).is_err() {
            return false;
        }
        let Ok(opened) = WritableDb::open_in_place(&copy.file) else { return false };
        topics::load(&opened.db).is_ok_and(|topics| topics.is_empty())
    }

    /// Reads a temporary database with the newest tables. Errors name the file `path`.
    pub(crate) fn of_connection(db: Connection, path: &Path) -> Self {
        Self { path: path.into(), db, version: schema::NEWEST, _copy: None }
    }

    /// Opens the database, and verifies as much as a start does. A broker may be using it.
    pub fn open(path: &Path) -> Result<Self, StateError> {
        let durable = CommitMark::read(path)?.found();
        files::refuse_emptied(path, durable)?;
        let io = |error| StateError::io(path, error);
        let exists = |suffix| beside(path, suffix).and_then(fs::exists).map_err(io);
        // Without a -wal file, no process has the database open, and the main file is complete. If both files
        // exist, the -shm file is the index of a running broker. Otherwise SQLite creates an index in memory.
        let (way, copy) = match (exists("-wal")?, exists("-shm")?) {
            (false, _) => ("immutable=1", None),
            (true, true) => ("readonly_shm=1", None),
            (true, false) => ("readonly_shm=0", Some(TemporaryCopy::of(path).map_err(io)?)),
        };
        let opened = copy.as_ref().map_or(path, |copy| &copy.file);
        let access =
            if copy.is_some() { OpenFlags::SQLITE_OPEN_READ_WRITE } else { OpenFlags::SQLITE_OPEN_READ_ONLY };
        let db = connect(&uri(opened, way), path, access | OpenFlags::SQLITE_OPEN_URI)?;
        let snapshot = db.unchecked_transaction().map_err(|error| StateError::of(path, &error))?;
        let version = schema::version(&snapshot, path)?;
        pages::verify(&snapshot, path, durable, Depth::Quick)?;
        drop(snapshot);
        match version {
            0 => Err(StateError::Foreign { path: path.to_path_buf() }),
            version => Ok(Self { path: path.to_path_buf(), db, version, _copy: copy }),
        }
    }

    /// Fixes the present moment for [`copy_to`](Self::copy_to), in place of an earlier one. A broker can go on writing.
    pub fn take_snapshot(&self) -> Result<(), StateError> {
        let begin = if self.db.is_autocommit() { "BEGIN" } else { "ROLLBACK; BEGIN" };
        // The snapshot begins with the first read.
        let read = |()| self.db.query_row("SELECT count(*) FROM meta", [], |_| Ok(()));
        self.db.execute_batch(begin).and_then(read).map_err(|error| StateError::of(&self.path, &error))
    }

    /// Verifies the snapshot, and writes it into a new file that contains no deleted rows.
    pub fn copy_to(self, path: &Path) -> Result<(), StateError> {
        let io = |error| StateError::io(path, error);
        if self.db.is_autocommit() {
            self.take_snapshot()?;
        }
        let commits = pages::verify(&self.db, &self.path, 0, Depth::Full)?.map(|ledger| ledger.commits());
        let has_trailers = commits.is_some();
        if !has_trailers {
            check::refuse_malformed(&self.db, &self.path)?;
        }
        files::hide(path).map_err(io)?;
        let mut copy = connect(path, path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        if !has_trailers && let Some(guard) = vfs::guard(&copy) {
            guard.omit_trailers();
        }
        let copied = Backup::new(&self.db, &mut copy).and_then(|backup| backup.step(-1));
        if copied.map_err(|error| StateError::of(path, &error))? != StepResult::Done {
            return Err(io(ErrorKind::ResourceBusy.into()));
        }
        drop((self, copy));
        let copy = WritableDb::of_copy(path)?.db;
        // With this journal, the copy is a single file after each commit.
        copy.pragma_update(None, "journal_mode", "DELETE").map_err(|error| StateError::of(path, &error))?;
        // An old database counts ids from 0. Larger ids come from the clock.
        let later = "UPDATE meta SET value = value + ?1 WHERE key = 'next_producer_id' AND value < ?1 << 8";
        copy.execute(later, [LATER_PRODUCERS]).map_err(|error| StateError::of(path, &error))?;
        drop_deleted_rows(copy, path, commits)
    }

    /// Reads everything except groups.
    pub fn contents(&self) -> Result<Contents, StateError> {
        // A single transaction, so that each change by a running broker is either fully visible or not at
        // all.
        let read = self.db.unchecked_transaction().map_err(RequestError::from);
        let read = read.and_then(|db| {
            let mut topics = topics::load(&db)?;
            topics.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
            Ok(Contents {
                version: self.version,
                cluster_id: stored_cluster_id(&db)?,
                next_log_id: topics::next_log_id(&db)?,
                next_producer_id: topics::next_producer_id(&db)?,
                topics,
            })
        });
        read.map_err(|failure| self.failed(failure))
    }

    /// Reads the settings of brokers, groups and client metrics.
    pub fn settings(&self) -> Result<BTreeMap<SettingsOwner, StoredSettings>, StateError> {
        if self.version < 4 {
            return Ok(BTreeMap::new());
        }
        settings::load(&self.db).map_err(|failure| self.failed(failure))
    }

    /// Reads the configured settings that a start has stored.
    pub fn configured(&self) -> Result<Option<StoredSettings>, StateError> {
        settings::load_configured(&self.db).map_err(|failure| self.failed(failure))
    }

    /// Reads users, permissions and quotas.
    pub fn security(&self) -> Result<SecurityRows, StateError> {
        if self.version < 5 {
            return Ok(SecurityRows::default());
        }
        security::load(&self.db).map_err(|failure| self.failed(failure))
    }

    /// Reads the secret from which the broker derives the salts of unknown users, if it has chosen one.
    pub fn decoy_secret(&self) -> Result<Option<Vec<u8>>, StateError> {
        let read =
            self.db.query_row("SELECT value FROM meta WHERE key = 'decoy_secret'", [], |row| row.get(0));
        read.optional().map_err(|error| self.failed(error.into()))
    }

    /// Calls `show` with all groups and their parts, until it fails.
    pub fn groups<E: From<StateError>>(
        &self,
        mut show: impl FnMut(GroupPart<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.version < 2 {
            return Ok(());
        }
        let db = self.db.unchecked_transaction().map_err(|error| self.failed(error.into()))?;
        let mut after: Option<Arc<str>> = None;
        loop {
            let page = groups::list(&db, after.as_deref(), PAGE).map_err(|failure| self.failed(failure))?;
            for listing in &page {
                self.group(&db, &listing.id, &mut show)?;
            }
            let Some(last) = page.last() else { return Ok(()) };
            if Some(&last.id) <= after.as_ref() {
                return Err(self.out_of_order("groups").into());
            }
            after = Some(last.id.clone());
        }
    }

    /// Calls `show` with all transactional ids and their parts, until it fails.
    pub fn transactions<E: From<StateError>>(
        &self,
        mut show: impl FnMut(TransactionPart<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.version < 6 {
            return Ok(());
        }
        let failed = |failure| self.failed(failure);
        let db = self.db.unchecked_transaction().map_err(|error| failed(error.into()))?;
        let mut first = String::new();
        loop {
            let page = transactions::load(&db, &first, PAGE + 1).map_err(failed)?;
            for row in page.iter().take(PAGE) {
                show(TransactionPart::Id(row))?;
                for key in transactions::partitions(&db, &row.id).map_err(failed)? {
                    show(TransactionPart::Partition(key))?;
                }
                for (group, key, offset) in pending_offsets(&db, &row.id).map_err(failed)? {
                    show(TransactionPart::Offset(&group, key, offset))?;
                }
            }
            let Some(next) = page.get(PAGE).filter(|next| *next.id > *first) else { return Ok(()) };
            first = next.id.to_string();
        }
    }

    /// The stored partitions of an open transaction.
    pub fn transaction_partitions(&self, id: &str) -> Result<Vec<OffsetKey>, StateError> {
        transactions::partitions(&self.db, id).map_err(|failure| self.failed(failure))
    }

    /// Calls `show` with the transactional id, the group and the row of each pending offset, in the order of their arrival.
    pub fn pending_offsets<E: From<StateError>>(
        &self,
        mut show: impl FnMut(&str, &str, OffsetRow) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.version < 6 {
            return Ok(());
        }
        let failed = |error: rusqlite::Error| self.failed(error.into());
        let mut select = self.db.prepare(transactions::ALL_PENDING).map_err(failed)?;
        for pending in select.query_map([], transactions::pending_offset).map_err(failed)? {
            let (id, group, row) = pending.map_err(failed)?;
            show(&id, &group, row)?;
        }
        Ok(())
    }

    /// Calls `show` with the rows of each share group, until it fails. Those of the empty group are the positions of schedules.
    pub fn shares<E: From<StateError>>(
        &self,
        mut show: impl FnMut(&str, Vec<ShareRow>) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.has_queues()? {
            return Ok(());
        }
        let failed = |error: rusqlite::Error| self.failed(error.into());
        let mut select =
            self.db.prepare("SELECT DISTINCT group_id FROM shares ORDER BY 1").map_err(failed)?;
        for group in select.query_map([], |row| row.get::<_, String>(0)).map_err(failed)? {
            let group = group.map_err(failed)?;
            show(&group, queues::shares(&self.db, &group, None).map_err(|failure| self.failed(failure))?)?;
        }
        Ok(())
    }

    /// Reads the routes of the pending scheduled records and dead letters.
    pub fn routes(&self) -> Result<Vec<RouteSummary>, StateError> {
        if !self.has_queues()? {
            return Ok(Vec::new());
        }
        queues::routes(&self.db).map_err(|failure| self.failed(failure))
    }

    /// Calls `show` with the records of one of the [`routes`](Self::routes) in the order of their delivery, until it fails.
    pub fn pending_records<E: From<StateError>>(
        &self,
        route: &Route,
        mut show: impl FnMut(PendingRecord) -> Result<(), E>,
    ) -> Result<(), E> {
        let failed = |error: rusqlite::Error| self.failed(error.into());
        let number = queues::number_of(&self.db, &route.to_row()).map_err(failed)?;
        let select = "SELECT due, batch FROM forwards WHERE lane = ?1 ORDER BY due, number";
        let mut select = self.db.prepare_cached(select).map_err(failed)?;
        let records = select.query_map([number], |row| {
            Ok(PendingRecord { due: TimestampMs(row.get(0)?), batch: row.get::<_, Vec<u8>>(1)?.into() })
        });
        for record in records.map_err(failed)? {
            show(record.map_err(failed)?)?;
        }
        Ok(())
    }

    /// Calls `show` with the rows of the schema registry in the order of their revisions, until it fails.
    pub fn schema_rows<E: From<StateError>>(
        &self,
        mut show: impl FnMut(SchemaRow) -> Result<(), E>,
    ) -> Result<(), E> {
        let has_table = schema::has_registry(&self.db).map_err(|error| self.failed(error.into()))?;
        let mut next = has_table.then_some(0);
        while let Some(after) = next {
            let page = registry::rows(&self.db, after, PAGE).map_err(|failure| self.failed(failure))?;
            next = page.last().map(|row| row.revision).filter(|last| *last > after);
            page.into_iter().try_for_each(&mut show)?;
        }
        Ok(())
    }

    /// Reads the body of one of the [`schema_rows`](Self::schema_rows).
    pub fn schema_body(&self, key: &SchemaKey) -> Result<Option<String>, StateError> {
        let SchemaKey::Schema(id) = key else { return Ok(None) };
        registry::body(&self.db, *id).map_err(|failure| self.failed(failure))
    }

    fn has_queues(&self) -> Result<bool, StateError> {
        schema::has_queues(&self.db).map_err(|error| self.failed(error.into()))
    }

    /// Counts the groups. This reads all of them.
    pub fn count_groups(&self) -> Result<u64, StateError> {
        let mut count = 0;
        self.groups(|part| -> Result<(), StateError> {
            count += u64::from(matches!(part, GroupPart::Group(..)));
            Ok(())
        })?;
        Ok(count)
    }

    fn group<E: From<StateError>>(
        &self,
        db: &Connection,
        id: &str,
        show: &mut impl FnMut(GroupPart<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let group = groups::load_one(db, id).map_err(|failure| self.failed(failure))?;
        show(GroupPart::Group(id, group.as_ref().map(|group| &group.row)))?;
        for member in group.iter().flat_map(|group| &group.members) {
            show(GroupPart::Member(member))?;
        }
        let mut from = None;
        loop {
            let page = offsets::page(db, &Repeats::default(), id, from, PAGE)
                .map_err(|failure| self.failed(failure))?;
            for row in &page.rows {
                show(GroupPart::Offset(row))?;
            }
            let Some(next) = page.next else { return Ok(()) };
            if from.is_some_and(|from| (next.topic, next.partition) <= (from.topic, from.partition)) {
                return Err(self.out_of_order("group_offsets").into());
            }
            from = Some(next);
        }
    }

    /// A damaged index could repeat its rows for ever.
    fn out_of_order(&self, table: &str) -> StateError {
        self.failed(RequestError::damage(format!("the rows of table {table} are out of order")))
    }

    pub(crate) fn failed(&self, failure: RequestError) -> StateError {
        StateError::of_request(&self.path, failure)
    }

    /// Finds the problems of the database.
    pub fn problems(&self) -> Vec<StateProblem> {
        // This fails if a snapshot is open already.
        let snapshot = self.db.unchecked_transaction();
        if let Err(error) = pages::verify(&self.db, &self.path, 0, Depth::Full) {
            let what = if let StateError::Damaged { what, .. } = error { what } else { error.to_string() };
            return vec![StateProblem { what, is_unused: false }];
        }
        drop(snapshot);
        let mut problems = check::problems(&self.db, self.version);
        // Reading all groups, transactions, queues and schemas finds rows with invalid values.
        if let Err(StateError::Damaged { what, .. }) = self
            .count_groups()
            .and_then(|_| self.transactions(|_| Ok(())))
            .and_then(|()| self.shares(|_, _| Ok(())))
            .and_then(|()| self.routes())
            .and_then(|_| self.schema_rows(|row| self.schema_body(&row.key).map(drop)))
            && problems.iter().all(|problem| problem.is_unused)
        {
            problems.push(StateProblem { what, is_unused: false });
        }
        problems
    }
}

/// The offsets that the open transaction of an id has sent, each with its group.
fn pending_offsets(db: &Connection, id: &str) -> Result<Vec<(String, OffsetKey, Offset)>, RequestError> {
    let mut select = db.prepare_cached(
        "SELECT groups.id, offset_topics.id, partition_index, offset FROM transactions
         JOIN pending_offsets ON transaction_number = transactions.number JOIN groups ON groups.number = group_number
         JOIN offset_topics ON offset_topics.number = topic_number WHERE transactions.id = ?1 ORDER BY arrival",
    )?;
    let rows = select.query_map([id], |row| {
        let key = OffsetKey { topic: TopicId(row.get(1)?), partition: PartitionIndex(row.get(2)?) };
        Ok((row.get(0)?, key, Offset(row.get(3)?)))
    })?;
    Ok(rows.collect::<Result<_, _>>()?)
}

fn stored_cluster_id(db: &Connection) -> Result<Option<String>, RequestError> {
    let mut select = db.prepare("SELECT value FROM meta WHERE key = ?1")?;
    Ok(select.query_row([topics::CLUSTER_ID], |row| row.get(0)).optional()?)
}

/// A copy of the database in its own directory, which is removed with it.
struct TemporaryCopy {
    dir: PathBuf,
    file: PathBuf,
}

impl TemporaryCopy {
    fn of(path: &Path) -> io::Result<Self> {
        static COPIES: AtomicU64 = AtomicU64::new(0);
        let dir = loop {
            let number = COPIES.fetch_add(1, Ordering::Relaxed);
            let dir = env::temp_dir().join(format!("ottla-state-{}-{number}", process::id()));
            match fs::DirBuilder::new().mode(0o700).create(&dir) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                made => break made.map(|()| dir)?,
            }
        };
        let copy = Self { file: dir.join("state.db"), dir };
        fs::copy(path, &copy.file)?;
        for suffix in ["-wal", "-journal"] {
            unless_missing(fs::copy(beside(path, suffix)?, beside(&copy.file, suffix)?))?;
        }
        Ok(copy)
    }
}

impl Drop for TemporaryCopy {
    fn drop(&mut self) {
        // If this fails, the system's cleanup of temporary files removes the directory.
        let _ = fs::remove_dir_all(&self.dir);
    }
}
