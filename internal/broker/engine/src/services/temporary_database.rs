//! SQLite databases for derived state that must not cost memory. No start reads them, so they are never synced.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use rusqlite::{Connection, OpenFlags, config::DbConfig};

/// Creates an empty database, and removes its name at once. Its file thus ends with the connection or the process.
pub fn create(path: &Path) -> io::Result<Connection> {
    File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let sql = Connection::open_with_flags_and_vfs(path, flags, "unix-none");
    fs::remove_file(path)?;
    let sql = sql.map_err(io::Error::other)?;
    sql.set_prepared_statement_cache_capacity(32);
    // Otherwise SQLite plans for the bound value of a `LIMIT ?`, and so compiles a cached statement again for each use.
    sql.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true).map_err(io::Error::other)?;
    sql.execute_batch(
        "PRAGMA journal_mode = OFF;
         PRAGMA synchronous = OFF;
         PRAGMA locking_mode = EXCLUSIVE;
         PRAGMA temp_store = MEMORY;",
    )
    .map_err(io::Error::other)?;
    Ok(sql)
}
