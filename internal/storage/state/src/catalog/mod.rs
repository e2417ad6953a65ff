//! The catalog: which objects of the bucket hold the bytes of each file.
//!
//! A row has the number of the first base that has it (`since`), and of the first that does not (`until`). It stays until
//! that base is confirmed. So the database of any cut can be rewound to the cut's base. Reads return the newest rows.
//!
//! Invariants: a piece is recorded only after its object is stored, and a released object never gets a piece again.

mod changes;
mod deletions;
mod queries;
mod rows;

use std::{fmt, io, iter, ops::Range, sync::Arc};

use ottla_budget::block_thread_on;
use ottla_records::{LogId, TimestampMs};
use ottla_storage::StateStoreError;
use parking_lot::Mutex;
use rusqlite::Connection;

use self::queries::key;
pub use self::{
    deletions::DeletedTopic,
    rows::{CatalogChange, CatalogFile, FileId, FileName, Identity, ObjectId, Piece, base_number},
};
use crate::database::{
    AdoptingDb, ReadOnlyStateDb, RequestError, StateDb, StateError, catalog_tables as tables, run,
};

/// How many files are read at a time.
const PAGE: usize = 1000;

/// The catalog in a state database. All methods block. No error has the kind `NotFound`.
#[derive(Clone)]
pub struct Catalog(Database);

#[derive(Clone)]
enum Database {
    Running(Arc<StateDb>),
    Idle(Arc<Mutex<AdoptingDb>>),
    ReadOnly(Arc<Mutex<ReadOnlyStateDb>>),
}

/// The statements of a transaction.
trait Work<T>: Fn(&Connection) -> Result<T, RequestError> + Send + 'static {}
impl<T, W: Fn(&Connection) -> Result<T, RequestError> + Send + 'static> Work<T> for W {}

impl Catalog {
    pub fn of(state: Arc<StateDb>) -> Self {
        Self(Database::Running(state))
    }

    /// The catalog of a database that no broker uses.
    pub fn of_idle(db: AdoptingDb) -> Self {
        Self(Database::Idle(Arc::new(Mutex::new(db))))
    }

    pub fn read_only(db: ReadOnlyStateDb) -> Self {
        Self(Database::ReadOnly(Arc::new(Mutex::new(db))))
    }

    pub fn file(&self, name: FileName) -> io::Result<Option<CatalogFile>> {
        self.read(move |db| {
            Ok(queries::files(db, "log = ? AND number = ? AND suffix = ?", name.columns(), 1)?.pop())
        })
    }

    /// The files of a log, or else the sealed files and their directories.
    pub fn files_of(&self, log: Option<LogId>) -> io::Result<Vec<CatalogFile>> {
        let log = log.map_or(0, |log| log.0.cast_signed());
        self.read(move |db| queries::files(db, "log = ?", [log], usize::MAX))
    }

    /// All files: the sealed ones, and then the segments by log and offset.
    pub fn files(&self) -> impl Iterator<Item = io::Result<CatalogFile>> {
        let mut page = Vec::<CatalogFile>::new().into_iter();
        let mut next = Some((0, 0, ""));
        iter::from_fn(move || {
            if page.len() == 0 {
                let after = next.take()?;
                match self
                    .read(move |db| queries::files(db, "(log, number, suffix) > (?, ?, ?)", after, PAGE))
                {
                    Ok(files) => (next, page) = (files.last().map(|it| it.name.columns()), files.into_iter()),
                    Err(error) => return Some(Err(error)),
                }
            }
            page.next().map(Ok)
        })
    }

    /// The files that have a piece in this object.
    pub fn files_in(&self, object: ObjectId) -> io::Result<Vec<CatalogFile>> {
        let has_piece =
            "id IN (SELECT file FROM bucket_pieces WHERE claim = ? AND object = ? AND until IS NULL)";
        self.read(move |db| queries::files(db, has_piece, key(object), usize::MAX))
    }

    pub fn damaged_files(&self, max: usize) -> io::Result<Vec<CatalogFile>> {
        self.read(move |db| queries::files(db, "is_damaged", [], max))
    }

    pub fn has_remote_files(&self) -> io::Result<bool> {
        self.read(|db| Ok(!queries::files(db, "is_remote", [], 1)?.is_empty()))
    }

    /// The logs that have files.
    pub fn logs(&self) -> io::Result<Vec<LogId>> {
        let select = "SELECT DISTINCT log FROM bucket_files WHERE log > 0";
        Ok(self.read(|db| queries::numbers(db, select))?.into_iter().map(LogId).collect())
    }

    /// No row has a higher id.
    pub fn last_id(&self) -> io::Result<FileId> {
        let select = "SELECT max(coalesce(max(id), 0), coalesce((SELECT max(file) FROM bucket_pieces), 0)) FROM bucket_files";
        self.number(select).map(FileId)
    }

    /// Consecutive pieces of a file. The first contains the position `from`.
    pub fn pieces(&self, file: FileId, from: u64, max: usize) -> io::Result<Vec<Piece>> {
        self.read(move |db| queries::pieces(db, file, from, max))
    }

    /// Allows the removal of these local files. Returns `false`, and changes nothing, unless a confirmed base has them all.
    pub fn set_remote(&self, files: &[FileId]) -> io::Result<bool> {
        let files = files.to_vec();
        self.write(move |db| {
            for id in &files {
                if !queries::files(db, "id = ?", [id.0.cast_signed()], 1)?.iter().any(|it| it.is_confirmed) {
                    return Ok(false);
                }
            }
            changes::set_remote(db, &files, true).map(|()| true)
        })
    }

    /// Records that these remote files were downloaded, replaced or removed.
    pub fn set_local(&self, files: &[FileId]) -> io::Result<()> {
        let files = files.to_vec();
        self.write(move |db| changes::set_remote(db, &files, false))
    }

    /// Records changes for the base with this number, all or none.
    pub fn change(&self, base: u64, changes: Vec<CatalogChange>) -> io::Result<()> {
        let work = move |db: &Connection| {
            tables::create(db)?;
            changes.iter().try_for_each(|it| changes::apply(db, base.cast_signed(), it))
        };
        self.transact(true, work)
    }

    /// Drops the rows that only earlier bases have, and releases the objects that have no pieces left.
    pub fn confirm(&self, base: u64, now: TimestampMs) -> io::Result<()> {
        while self.write(move |db| changes::confirm(db, base.cast_signed(), now))? {}
        Ok(())
    }

    /// The number of the last confirmed base. `None` if the catalog has never had a file.
    pub fn confirmed_base(&self) -> io::Result<Option<u64>> {
        let select = "SELECT coalesce((SELECT value FROM meta WHERE key = 'confirmed_base'), 0)";
        Ok(self.read(move |db| queries::numbers(db, select))?.pop())
    }

    /// Leaves exactly the files of this base, which must be the base of the restored cut.
    pub fn rewind(&self, base: u64) -> io::Result<()> {
        self.write(move |db| changes::rewind(db, base.cast_signed()))
    }

    /// Makes all files remote. Released objects stay until all cuts before this claim have expired.
    pub fn take_over(&self, claim: u64) -> io::Result<()> {
        let base = base_number(claim, 0).cast_signed();
        self.write(move |db| {
            run(db, "UPDATE bucket_files SET is_remote = 1", [])?;
            run(db, "UPDATE bucket_objects SET released = ? WHERE released IS NOT NULL", [base])
        })
    }

    /// Ends the copies of all local files, because another broker may have deleted their objects. Released objects stay as after
    /// [`take_over`](Self::take_over).
    pub fn take_back(&self, claim: u64) -> io::Result<()> {
        let base = base_number(claim, 0).cast_signed();
        self.write(move |db| {
            run(db, "UPDATE bucket_files SET until = ? WHERE until IS NULL AND NOT is_remote", [base])?;
            run(db, "UPDATE bucket_objects SET released = ? WHERE released IS NOT NULL", [base])
        })
    }

    /// Removes the tables.
    pub fn clear(&self) -> io::Result<()> {
        self.write(|db| Ok(tables::remove(db)?))
    }

    /// The next objects that are not released, in order.
    pub fn used_after(&self, object: ObjectId, max: usize) -> io::Result<Vec<ObjectId>> {
        let is_used = "(claim, object) > (?, ?) AND +released IS NULL ORDER BY claim, object";
        self.read(move |db| queries::objects(db, is_used, key(object), max))
    }

    /// Objects that neither this base nor a later one needs.
    pub fn released(&self, oldest_kept_base: u64, max: usize) -> io::Result<Vec<ObjectId>> {
        let base = i64::try_from(oldest_kept_base).unwrap_or(i64::MAX);
        self.read(move |db| queries::objects(db, "released <= ?", [base], max))
    }

    /// Drops the rows of released objects that were deleted.
    pub fn forget(&self, objects: &[ObjectId]) -> io::Result<()> {
        let objects = objects.to_vec();
        let delete = "DELETE FROM bucket_objects WHERE claim = ? AND object = ? AND released IS NOT NULL";
        self.write(move |db| objects.iter().try_for_each(|object| run(db, delete, key(*object))))
    }

    /// Adds those of these objects that the catalog lacks, as released by this base.
    pub fn release_unknown(&self, objects: &[ObjectId], base: u64) -> io::Result<()> {
        self.change(base, objects.iter().copied().map(CatalogChange::Abandoned).collect())
    }

    /// Objects that have lost some of their pieces, the first at a time outside `recent`.
    pub fn partly_used(&self, recent: Range<TimestampMs>, max: usize) -> io::Result<Vec<ObjectId>> {
        let is_due =
            "partly_used_at IS NOT NULL AND partly_used_at NOT BETWEEN ? AND ? ORDER BY partly_used_at";
        self.read(move |db| queries::objects(db, is_due, [recent.start.0, recent.end.0], max))
    }

    /// Lets partly used objects count as recent.
    pub fn postpone(&self, objects: &[ObjectId], now: TimestampMs) -> io::Result<()> {
        let keys = Vec::from_iter(objects.iter().copied().map(key));
        let update = "UPDATE bucket_objects SET partly_used_at = ? WHERE claim = ? AND object = ?";
        self.write(move |db| {
            keys.iter().try_for_each(|&[claim, object]| run(db, update, [now.0, claim, object]))
        })
    }

    /// The length of all objects, including the released ones.
    pub fn stored_bytes(&self) -> io::Result<u64> {
        self.number("SELECT coalesce(sum(len), 0) FROM bucket_objects")
    }

    fn number(&self, select: &'static str) -> io::Result<u64> {
        Ok(self.read(move |db| queries::numbers(db, select))?.pop().unwrap_or(0))
    }

    fn read<T: Default + Send + Sync + 'static>(&self, work: impl Work<T>) -> io::Result<T> {
        self.transact(false, if_tables_exist(work))
    }

    fn write<T: Default + Send + Sync + 'static>(&self, work: impl Work<T>) -> io::Result<T> {
        self.transact(true, if_tables_exist(work))
    }

    fn transact<T: Send + Sync + 'static>(&self, writes: bool, work: impl Work<T>) -> io::Result<T> {
        let failed = |error| match error {
            StateStoreError::DiskFull => io::ErrorKind::StorageFull.into(),
            error => io::Error::other(error),
        };
        match &self.0 {
            Database::Running(state) if writes => block_thread_on(state.quietly(work)).map_err(failed),
            Database::Running(state) => block_thread_on(state.read(work)).map_err(failed),
            Database::Idle(db) => db.lock().transact(&work).map_err(io::Error::other),
            Database::ReadOnly(db) => {
                let db = db.lock();
                work(&db.db).map_err(|failure| io::Error::other(db.failed(failure)))
            }
        }
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog").finish_non_exhaustive()
    }
}

impl ReadOnlyStateDb {
    /// The files that are only in the bucket.
    pub fn remote_files(&self) -> Result<Vec<CatalogFile>, StateError> {
        let read = if_tables_exist(|db| queries::files(db, "is_remote", [], usize::MAX));
        read(&self.db).map_err(|failure| self.failed(failure))
    }
}

fn if_tables_exist<T: Default>(work: impl Work<T>) -> impl Work<T> {
    move |db: &Connection| if tables::exist(db)? { work(db) } else { Ok(T::default()) }
}
