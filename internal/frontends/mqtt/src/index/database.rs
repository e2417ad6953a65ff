//! The file of the index, and its transactions. Everything here blocks.

use std::path::Path;

use ottla_engine::services::temporary_database;
use ottla_records::TimestampMs;
use rusqlite::{Connection, Params, Result};

use super::IndexError;

/// A transaction ends after this many rows, or this many bytes. SQLite keeps the old form of its pages in memory.
const TRANSACTION_ROWS: usize = 256;
const TRANSACTION_BYTES: usize = 256 << 10;

/// In both tables, the value comes last, so that reading the other columns does not load it.
const SCHEMA: &str = "
    CREATE TABLE state (id INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, expires INTEGER, value BLOB);
    CREATE INDEX state_expires ON state (expires) WHERE expires IS NOT NULL;
    CREATE TABLE sessions (key BLOB NOT NULL, part INTEGER NOT NULL, left_at INTEGER, due INTEGER, value BLOB, UNIQUE (key, part));
    CREATE INDEX sessions_due ON sessions (due) WHERE due IS NOT NULL;
";

/// The database, with what it keeps in memory.
pub(crate) struct Database {
    pub(super) sql: Connection,
    /// The number of retained messages.
    pub(super) retained: usize,
    /// The ids of `state` count its changes. The journal has saved the rows up to `saved`, and has read those up to `taken`.
    pub(super) last_id: i64,
    pub(super) taken: i64,
    pub(super) saved: i64,
    /// The key with which the search for useless matches continues.
    pub(super) swept: String,
    /// The keys of the sessions whose rows must be deleted.
    pub(super) unparked: Vec<String>,
    is_loading: bool,
}

/// Figures that each use of the index returns, so that the network thread needs no query for them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) retained: usize,
    /// When the next retained message expires, by the wall clock.
    pub(crate) next_expiry: Option<TimestampMs>,
    /// When the next parked session needs attention, by [`Hub::now`](crate::hub::Hub::now).
    pub(crate) next_due: Option<TimestampMs>,
}

impl Database {
    /// Creates an empty database that is ready for loading. If loading fails, it is useless.
    pub(crate) fn create(path: &Path) -> Result<Self, IndexError> {
        let sql = temporary_database::create(path)?;
        sql.execute_batch(SCHEMA)?;
        sql.execute_batch("BEGIN")?;
        let (swept, unparked) = Default::default();
        Ok(Self { sql, retained: 0, last_id: 0, taken: 0, saved: 0, swept, unparked, is_loading: true })
    }

    pub(crate) fn set_cache_bytes(&self, bytes: usize) -> Result<()> {
        self.sql.execute_batch(&format!("PRAGMA cache_size = -{}", bytes >> 10))
    }

    /// From now on, the journal has yet to save each change, and a failed one is undone.
    pub(crate) fn finish_loading(&mut self) -> Result<()> {
        self.taken = self.last_id;
        self.saved = self.last_id;
        self.is_loading = false;
        self.sql.execute_batch("COMMIT; PRAGMA journal_mode = MEMORY")
    }

    pub(super) fn is_loading(&self) -> bool {
        self.is_loading
    }

    pub(super) fn summary(&self) -> Result<Summary> {
        const FIRST: &str = "SELECT (SELECT min(expires) FROM state WHERE expires IS NOT NULL),
            (SELECT min(due) FROM sessions WHERE due IS NOT NULL)";
        self.sql.prepare_cached(FIRST)?.query_row([], |row| {
            let time = |column| Ok::<_, rusqlite::Error>(row.get::<_, Option<i64>>(column)?.map(TimestampMs));
            Ok(Summary { retained: self.retained, next_expiry: time(0)?, next_due: time(1)? })
        })
    }

    pub(super) fn execute(&self, statement: &str, parameters: impl Params) -> Result<()> {
        self.sql.prepare_cached(statement)?.execute(parameters).map(drop)
    }

    /// Calls `write` for each item, in small transactions. It returns how many bytes it has written. After a failure, some of
    /// the items may be written.
    pub(super) fn write_all<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<usize>,
    ) -> Result<()> {
        let mut items = items.into_iter().peekable();
        if self.is_loading {
            return items.try_for_each(|item| write(self, item).map(drop));
        }
        while items.peek().is_some() {
            let retained = self.retained;
            let mut transaction = || {
                self.execute("BEGIN", [])?;
                let mut bytes = 0;
                for item in items.by_ref().take(TRANSACTION_ROWS) {
                    bytes += write(self, item)?;
                    if bytes >= TRANSACTION_BYTES {
                        break;
                    }
                }
                self.execute("COMMIT", [])
            };
            if let Err(error) = transaction() {
                // SQLite may have rolled back already.
                let _ = self.execute("ROLLBACK", []);
                self.retained = retained;
                return Err(error);
            }
        }
        Ok(())
    }
}
