//! Builds a new state database from a damaged, outdated or missing one.
//!
//! | module | step |
//! |---|---|
//! | `pages`, `tree`, `rows` | read the old files without SQLite, and copy the intact rows into a temporary database |
//! | `topics` | gives each log a topic |
//! | `relations` | makes the tables fit together |
//! | `precautions` | keeps lost rows from deleting records, granting access or freeing ids |
//! | `losses` | tells the operator |
//!
//! Invariant: a table counts as complete only if its whole tree was read, and no commit may be lost.

mod losses;
mod pages;
mod precautions;
mod relations;
mod rows;
mod topics;
mod tree;

use std::{collections::BTreeSet, fmt, path::Path};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::{AccessMark, IfMarked, TransactionRow};
use ottla_storage_files::{
    data_dir::{ACCESS_FILE, write_access},
    file_names::STATE_FILE,
    watermark::{STATE_MARK, Watermark},
};
use rusqlite::Connection;

use self::{losses::Losses, pages::Pages};
use crate::{
    database::{
        ReadOnlyStateDb, RequestError, StateError, catalog_tables, listing, next_log_id, real_disk, schema,
        transactions, write_topic_list, write_with_trailer,
    },
    topic_list::TopicList,
};

/// The logs that have a directory, or that the checkpoint or the write-ahead log refers to.
pub type FoundLogs = BTreeSet<LogId>;

/// The content of the new database. Its [`Display`](fmt::Display) lists the losses, and what to do about them.
pub struct Salvage {
    state: ReadOnlyStateDb,
    losses: Losses,
    /// The transactional ids of an outdated database.
    removed_transactions: Vec<TransactionRow>,
    has_found_damage: bool,
    commits: u64,
}

impl Salvage {
    /// Reads the state database and the topic list of a data directory. Changes neither.
    pub fn read(dir: &Path, found: &FoundLogs, now: TimestampMs) -> Result<Self, StateError> {
        let path = dir.join(STATE_FILE);
        let pages = Watermark::read(&real_disk(), &dir.join(STATE_MARK))
            .and_then(|mark| Pages::open(&path, mark.unwrap_or(0)))
            .map_err(|error| StateError::io(&path, error))?;
        Self::build(dir, &pages, &listing::load_file(dir)?, found, now).map_err(temporary)
    }

    /// The new database.
    pub fn state(&self) -> &ReadOnlyStateDb {
        &self.state
    }

    /// Whether the old files show any damage by themselves.
    pub fn has_found_damage(&self) -> bool {
        self.has_found_damage
    }

    /// Whether open transactions may have lost their ids, partitions or offsets.
    pub fn affects_transactions(&self) -> bool {
        self.losses.affects(&["transactions", "transaction_partitions", "pending_offsets"])
    }

    /// Whether the catalog may have lost files, or their places in the bucket.
    pub fn affects_catalog(&self) -> bool {
        self.losses.may_hide_catalog
            || self.losses.lacks_catalog
            || self.losses.affects(&catalog_tables::NAMES)
    }

    /// Whether this is a new, empty log for a partition whose own log is unknown.
    pub fn is_new_log(&self, log: LogId) -> bool {
        self.losses.new_logs.contains(&log)
    }

    /// The rows that the new database leaves out, because their producers may have begun other transactions since.
    pub fn removed_transactions(&self) -> &[TransactionRow] {
        &self.removed_transactions
    }

    /// Writes the database, its watermark and its topic list into the directory `new`, and makes them durable. No new producer
    /// gets one of the ids in `producers`.
    pub fn write(&self, new: &Path, producers: &[i64]) -> Result<(), StateError> {
        if self.losses.affects(&["meta"]) {
            precautions::skip_producers(&self.state.db, producers).map_err(temporary)?;
        }
        // Without a mark, the new ACLs would make the data look like secured data of an older version.
        if self.losses.denies_all && self.losses.seems_open {
            let dir = &self.losses.dir;
            write_access(&real_disk(), dir, &AccessMark::Open, IfMarked::Keep)
                .map_err(|error| StateError::io(&dir.join(ACCESS_FILE), error))?;
        }
        // With a higher number, the old file counts as outdated if somebody puts it back.
        let path = new.join(STATE_FILE);
        let mark = new.join(STATE_MARK);
        let commits = self.commits.saturating_add(1);
        write_with_trailer(&self.state.db, &path, commits)?;
        Watermark::store(&real_disk(), &mark, commits).map_err(|error| StateError::io(&mark, error))?;
        write_topic_list(&path, new)
    }

    fn build(
        dir: &Path,
        pages: &Pages,
        list: &TopicList,
        found: &FoundLogs,
        now: TimestampMs,
    ) -> Result<Self, RequestError> {
        let mut losses = Losses {
            dir: dir.into(),
            is_outdated: pages.is_outdated,
            has_bad_page: pages.has_bad_page,
            has_whole_list: list.complete_below.is_some() && topics::next_log(list, found) == list.next_log(),
            ..Losses::default()
        };
        let mut db = empty_database()?;
        rows::copy(pages, &db, &mut losses)?;
        relations::remove_unusable(&db, &mut losses)?;
        // The rows of another broker say nothing about these logs.
        if listing::facts(&db)?
            .cluster_id
            .zip(list.facts.cluster_id.as_ref())
            .is_some_and(|(own, listed)| own != *listed)
        {
            db = empty_database()?;
            losses.is_outdated = true;
        }
        match crate::database::next_producer_id(&db).and_then(|_| next_log_id(&db)) {
            Ok(next) => losses.is_outdated |= next.cast_unsigned() < topics::next_log(list, found).0,
            Err(_) => losses.add_table("meta"),
        }
        let has_found_damage = losses.is_outdated || losses.has_bad_page || !losses.tables.is_empty();
        // Without checksums, damage that cannot be found may be in any row.
        losses.is_outdated |= !has_found_damage && !pages.has_trailers;
        let mut removed_transactions = Vec::new();
        precautions::keep_ids(&db, list, &mut losses, now)?;
        if losses.is_outdated {
            removed_transactions = transactions::load(&db, "", usize::MAX)?;
            db.execute_batch(
                "DELETE FROM transactions; DELETE FROM transaction_partitions; DELETE FROM pending_offsets",
            )?;
            losses.group_numbers.clear();
        }
        for [first, last] in &losses.group_numbers {
            losses.groups.extend(texts(
                &db,
                &format!("SELECT id FROM groups WHERE number BETWEEN {first} AND {last}"),
            )?);
        }
        losses.groups.dedup();
        topics::restore(&db, list, found, &mut losses)?;
        relations::restore_groups(&db, &losses, now)?;
        relations::restore_catalog(&db, &mut losses)?;
        precautions::keep_records(&db, &mut losses)?;
        precautions::restrict_access(&db, list, &mut losses)?;
        db.execute_batch("COMMIT")?;
        let state = ReadOnlyStateDb::of_connection(db, &dir.join(STATE_FILE));
        Ok(Self { state, losses, removed_transactions, has_found_damage, commits: pages.commits })
    }
}

impl fmt::Display for Salvage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.losses.fmt(f)
    }
}

impl fmt::Debug for Salvage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Salvage").finish_non_exhaustive()
    }
}

/// A database with an open transaction. SQLite moves it into a temporary file when it outgrows the cache.
fn empty_database() -> rusqlite::Result<Connection> {
    let db = Connection::open("")?;
    schema::create_tables(&db)?;
    catalog_tables::create(&db)?;
    db.execute_batch("PRAGMA foreign_keys = OFF; BEGIN; DELETE FROM meta")?;
    Ok(db)
}

fn temporary(failure: RequestError) -> StateError {
    StateError::io(Path::new("a temporary database in $TMPDIR or /var/tmp"), std::io::Error::other(failure))
}

/// The first column of a query.
fn texts(db: &Connection, select: &str) -> rusqlite::Result<Vec<String>> {
    db.prepare(select)?.query_map([], |row| row.get(0))?.collect()
}
