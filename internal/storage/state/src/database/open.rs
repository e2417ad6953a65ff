//! Opens the state database for writing, and commits its transactions.

use std::{
    fs::{self, File},
    io,
    path::Path,
    sync::Arc,
};

use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::disk::{rewrite_range, unless_missing};
use parking_lot::Mutex;
use rusqlite::{Connection, OpenFlags, TransactionBehavior, config::DbConfig};

use super::{
    beside, check,
    erasure::is_zeroed,
    error::{RequestError, StateError},
    files::{self, connect, real_disk},
    mark::CommitMark,
    pages::{self, Depth, FRAME_HEADER, HEADER, PAGES_MAX, SharedLedger, vfs},
    rebuild::{Replacement, create_empty},
    schema,
};

/// Less free space than 16 MiB is not worth a slower start.
const FREE_PAGES_MIN: u32 = 4096;

/// The only connection that changes a database. Each change must go through [`transact`](Self::transact).
#[derive(Debug)]
pub(super) struct WritableDb {
    pub(super) db: Connection,
    /// `None` if the pages have no trailers, or if the file is not in WAL mode.
    pub(super) ledger: Option<SharedLedger>,
    pub(super) mark: Arc<CommitMark>,
    /// The error that has kept this start from adding checksums.
    pub(super) why_no_checksums: Option<String>,
}

impl WritableDb {
    /// Opens and verifies the database. Creates it if it is missing, and migrates an older format. When this returns, the
    /// directory entry of a new file is durable.
    pub(super) fn open(path: &Path) -> Result<Self, StateError> {
        let found = Self::open_in_place(path)?;
        if found.ledger.is_some() {
            return found.rebuilt_if_due(path);
        }
        let replacement = match Replacement::write(&found.db, path, 1) {
            Ok(replacement) => replacement,
            Err(error) => return Ok(Self { why_no_checksums: Some(error.to_string()), ..found }),
        };
        drop(found);
        let why_no_checksums = replacement.install().err().map(|error| error.to_string());
        files::sync_parent(path).map_err(|error| StateError::io(path, error))?;
        Ok(Self { why_no_checksums, ..Self::open_in_place(path)? })
    }

    /// Replaces a file with a copy of its rows if it is mostly free, or if it may contain deleted rows. If the copy fails, the file
    /// stays as it is.
    fn rebuilt_if_due(self, path: &Path) -> Result<Self, StateError> {
        let pages = |name| self.db.pragma_query_value(None, name, |row| row.get::<_, u32>(0)).unwrap_or(0);
        let is_mostly_free = pages("freelist_count") >= (pages("page_count") / 4 * 3).max(FREE_PAGES_MIN);
        if !is_mostly_free && is_zeroed(&self.db) != Ok(false) {
            return Ok(self);
        }
        let Some(replacement) = self.verified_copy(path) else { return Ok(self) };
        drop(self);
        // The next start tries again.
        let _ = replacement.install();
        files::sync_parent(path).map_err(|error| StateError::io(path, error))?;
        Self::open_in_place(path)
    }

    /// The copy gets new trailers, so it would hide an outdated page. Only the ledger counts the commits of this start too.
    fn verified_copy(&self, path: &Path) -> Option<Replacement> {
        let commits = self.ledger.as_ref()?.lock().verified_commits()?;
        Replacement::write(&self.db, path, commits + 1).ok()
    }

    /// Like [`open`](Self::open), but a file without trailers stays without them.
    pub(super) fn open_in_place(path: &Path) -> Result<Self, StateError> {
        let io = |error| StateError::io(path, error);
        let failed = |error| StateError::of(path, &error);
        let mark = Arc::new(CommitMark::read(path)?);
        files::refuse_emptied(path, mark.found())?;
        // An empty file or a link may be a mount, or lead to another disk. Its tables are created in the file itself.
        if fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            create_empty(path)?;
        } else {
            sync_found(path, sync_file).and_then(|()| files::hide(path)).map_err(io)?;
        }
        let has_journal = beside(path, "-wal").and_then(fs::exists).map_err(io)?;
        let db = connect(path, path, OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE)?;
        // A repair needs the files of a refused database as they were.
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, has_journal).map_err(failed)?;
        let version = schema::version(&db, path)?;
        if version == 0 && mark.found() == 0 {
            vfs::reserve_trailers(&db);
            // This writes page 1.
            make_durable(&db, path)?;
        }
        let snapshot = db.unchecked_transaction().map_err(failed)?;
        let ledger = pages::verify(&snapshot, path, mark.found(), Depth::Start)?;
        if ledger.is_none() {
            check::refuse_malformed(&snapshot, path)?;
        }
        snapshot.commit().map_err(failed)?;
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, false).map_err(failed)?;
        make_durable(&db, path)?;

        let mut opened = Self {
            db,
            ledger: ledger.map(|ledger| Arc::new(Mutex::new(ledger))),
            mark,
            why_no_checksums: None,
        };
        opened.share_ledger(&opened.db);
        overwrite_uncommitted(&opened, version, path)?;
        if has_journal {
            rewrite_wal(&mut opened.db, path)?;
        }
        opened.commit(&mut |db| schema::migrate(db, version, opened.ledger.is_some())).map_err(failed)?;
        files::sync_parent(path).map_err(io)?;
        // Only now are the commits of a killed broker known to be durable.
        if let Some(commits) = opened.ledger.as_ref().map(|ledger| ledger.lock().commits()) {
            opened.mark.raise(commits).map_err(io)?;
        }
        Ok(opened)
    }

    /// Opens a copy that is not in use yet. It keeps its version, and stays a single file.
    pub(super) fn of_copy(path: &Path) -> Result<Self, StateError> {
        let db = connect(path, path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        db.execute_batch(files::ZERO_DELETED).map_err(|error| StateError::of(path, &error))?;
        Ok(Self { db, ledger: None, mark: Arc::default(), why_no_checksums: None })
    }

    /// Lets a connection to this database recognise outdated pages and report damage.
    pub(super) fn share_ledger(&self, db: &Connection) {
        if let (Some(guard), Some(ledger)) = (vfs::guard(db), &self.ledger) {
            guard.use_ledger(ledger);
        }
    }

    /// Runs `work` in a transaction, and raises the mark. When this returns without an error, the result is durable. After an
    /// error that is not fatal, the transaction is rolled back.
    pub(super) fn transact(
        &self,
        work: &mut dyn FnMut(&Connection) -> Result<(), RequestError>,
    ) -> Result<(), RequestError> {
        let Some(commit) = self.commit(work)? else { return Ok(()) };
        self.mark.raise(commit).map_err(|error| RequestError::Fatal(error.to_string()))
    }

    pub(super) fn execute(&self, sql: &str) -> rusqlite::Result<()> {
        self.db.prepare_cached(sql)?.execute([]).map(drop)
    }

    /// Returns the number of the commit, if it has one.
    fn commit<E: From<rusqlite::Error>>(
        &self,
        work: &mut dyn FnMut(&Connection) -> Result<(), E>,
    ) -> Result<Option<u64>, E> {
        self.execute("BEGIN IMMEDIATE")?;
        let done = work(&self.db).and_then(|()| {
            if self.ledger.is_some() {
                // This writes all changed pages except page 1. A commit needs a frame, so SQLite then ends it with page 1.
                self.db.cache_flush()?;
            }
            Ok(self.execute("COMMIT")?)
        });
        let commit = self.ledger.as_ref().and_then(|ledger| ledger.lock().end_transaction(done.is_ok()));
        // After some errors, SQLite has already ended the transaction.
        if done.is_err() && !self.db.is_autocommit() {
            self.execute("ROLLBACK")?;
        }
        done.map(|()| commit)
    }
}

/// Runs statements in one transaction on a database that is not in use, and ignores its foreign keys. Tests need this, because
/// a page that plain SQLite has written counts as damaged.
pub fn edit(path: &Path, sql: &str) -> Result<(), StateError> {
    let opened = WritableDb::open_in_place(path)?;
    opened.execute("PRAGMA foreign_keys = OFF").map_err(|error| StateError::of(path, &error))?;
    opened
        .transact(&mut |db| Ok(db.execute_batch(sql)?))
        .map_err(|failure| StateError::of_request(path, failure))
}

/// Opens another connection to a database that is already open. It makes no commits, and the defaults sync its checkpoints. It does
/// not parse the schema yet, because that would delay the start.
pub(super) fn open_second(path: &Path) -> Result<Connection, StateError> {
    let db = connect(path, path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    // The read opens the -wal file, while descriptors are certain to be free.
    db.execute_batch("PRAGMA fullfsync = ON; PRAGMA user_version")
        .map_err(|error| StateError::of(path, &error))?;
    Ok(db)
}

/// Opens another, read-only connection.
pub(super) fn open_reader(path: &Path) -> Result<Connection, StateError> {
    let db = open_second(path)?;
    db.pragma_update(None, "query_only", true).map_err(|error| StateError::of(path, &error))?;
    Ok(db)
}

/// Applies the settings for durable commits, and verifies them: if SQLite cannot apply a setting, it reports
/// the value that it uses instead.
fn make_durable(db: &Connection, path: &Path) -> Result<(), StateError> {
    let failed = |error| StateError::of(path, &error);
    let unsafe_setting = |setting: &'static str, value: String| StateError::NotDurable {
        path: path.to_path_buf(),
        setting,
        value,
    };
    let mode: String =
        db.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0)).map_err(failed)?;
    if mode != "wal" {
        return Err(unsafe_setting("journal_mode", mode));
    }
    // On macOS, a plain fsync leaves the data in the cache of the drive.
    db.pragma_update(None, "fullfsync", true).map_err(failed)?;
    db.pragma_update(None, "synchronous", "FULL").map_err(failed)?;
    let synchronous: i64 = db.pragma_query_value(None, "synchronous", |row| row.get(0)).map_err(failed)?;
    if synchronous != 2 {
        return Err(unsafe_setting("synchronous", synchronous.to_string()));
    }
    // The -wal file keeps its length, so that commits overwrite allocated blocks. Ottla makes the checkpoints
    // that restart the file.
    let set = |pragma: &str, value: i64| {
        db.pragma_update_and_check(None, pragma, value, |row| row.get::<_, i64>(0)).map_err(failed)
    };
    set("journal_size_limit", -1)?;
    set("wal_autocheckpoint", 0)?;
    set("max_page_count", PAGES_MAX.into())?;
    db.execute_batch(files::ZERO_DELETED).map_err(failed)?;
    db.pragma_update(None, "foreign_keys", true).map_err(failed)
}

/// Syncs the files as they were found. A killed broker may have left an unsynced commit in the -wal file.
/// SQLite reads it, but syncs it only with the next commit. Until then, a power cut could remove a topic that
/// already has records. Call this before the first connection is opened: closing a file releases SQLite's
/// locks on it.
///
/// After a disk error, the first sync reports that error, even in a new process. For the -wal file this is
/// ignored: [`rewrite_wal`] writes that file again, and its sync decides.
pub(super) fn sync_found(path: &Path, sync: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let _ = sync(&beside(path, "-wal")?);
    unless_missing(sync(&beside(path, "")?)).map(drop)
}

fn sync_file(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_data()
}

/// Overwrites what follows the last commit in the -wal file. After a failed sync, that can be a whole
/// transaction that SQLite reported as failed. While another program has the database open, SQLite ignores
/// its frames, but after a power cut it would accept them. A new commit replaces the first of these frames,
/// which invalidates the others.
fn overwrite_uncommitted(opened: &WritableDb, version: usize, path: &Path) -> Result<(), StateError> {
    let wal_len = files::len(path, "-wal").map_err(|error| StateError::io(path, error))?;
    let overwrite = || {
        let frames: i64 = opened.db.query_row("PRAGMA wal_checkpoint(NOOP)", [], |row| row.get(1))?;
        let page: u32 = opened.db.pragma_query_value(None, "page_size", |row| row.get(0))?;
        let frame = FRAME_HEADER as u64 + u64::from(page);
        // A start on a full disk must not need space. The commit is one frame, which fits into the existing
        // file.
        if wal_len < HEADER as u64 + (frames.max(0).cast_unsigned() + 1) * frame {
            return Ok(());
        }
        // SQLite writes the page even if the value is unchanged.
        opened.commit(&mut |db| db.execute_batch(&format!("PRAGMA user_version = {version}"))).map(drop)
    };
    overwrite().map_err(|error| StateError::of(path, &error))
}

/// Rewrites the -wal file. If the last sync of the previous broker failed, the file may be complete only in
/// memory, and another sync would not write it. The transaction prevents other programs from writing to the
/// file meanwhile.
fn rewrite_wal(db: &mut Connection, path: &Path) -> Result<(), StateError> {
    let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate);
    let transaction = transaction.map_err(|error| StateError::of(path, &error))?;
    let name = beside(path, "-wal").map_err(|error| StateError::io(path, error))?;
    let written = match real_disk().open(&name, Access::Write, FileKind::Cached) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => file.and_then(|file| {
            rewrite_range(file.as_ref(), 0..file.len()?)?;
            Ok(file.sync()?)
        }),
    };
    written.map_err(|error| StateError::io(&name, error))?;
    transaction.rollback().map_err(|error| StateError::of(path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_embedded_database_is_the_result_of_the_migrations() {
        let dir = tempfile::tempdir().unwrap();
        let [embedded, migrated] = ["embedded", "migrated"].map(|name| dir.path().join(name));
        create_empty(&embedded).unwrap();
        fs::write(&migrated, "").unwrap();
        drop(WritableDb::open(&migrated).unwrap());
        let [found, expected] = [&embedded, &migrated].map(|path| {
            let sql = "SELECT concat_ws(' ', name, rootpage, sql) FROM sqlite_schema
                UNION ALL SELECT key || quote(value) FROM meta UNION ALL SELECT quote(user_version) FROM pragma_user_version";
            let db = Connection::open(path).unwrap();
            Vec::from_iter(db.prepare(sql).unwrap().query_map([], |row| row.get::<_, String>(0)).unwrap().map(Result::unwrap))
        });
        assert_eq!(found, expected, "run `gzip -9n < {}/migrated > empty.db.gz`", dir.keep().display());
    }

    #[test]
    fn a_second_connection_syncs_by_default() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let _first = WritableDb::open(&path).unwrap();
        let second = open_second(&path).unwrap();
        assert_eq!(second.pragma_query_value(None, "synchronous", |row| row.get(0)), Ok(2));
    }
}
