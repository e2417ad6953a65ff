//! The files of the state database: their disk, their names, their permissions, and connections to them.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use ottla_storage_files::disk::{RealDisk, unless_missing};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rusqlite::{Connection, OpenFlags, config::DbConfig};

use super::{beside, error::StateError, pages::vfs};

/// Zeroes deleted rows and free pages. Without it, SQLite may also skip the write of a free page outside WAL mode, which then has no trailer.
pub(super) const ZERO_DELETED: &str = "PRAGMA secure_delete = ON";
/// How long to wait for a lock that another program holds, such as a shell that was left open.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// How many prepared statements a connection caches. There are fewer than this.
const STATEMENTS: usize = 128;

/// The disk that has the database and the files beside it. SQLite reaches the real disk by itself, so an injected `Disk`
/// cannot serve here.
pub(crate) fn real_disk() -> RealDisk {
    RealDisk::new(false)
}

/// Like [`real_disk`], for reads that bypass the page cache.
pub(super) fn direct_disk() -> RealDisk {
    RealDisk::new(true)
}

/// Opens a connection to `name`, which is an SQLite name for the file `path`.
pub(super) fn connect(name: &Path, path: &Path, flags: OpenFlags) -> Result<Connection, StateError> {
    // Only one thread uses each connection, so SQLite needs no mutex.
    let connection =
        Connection::open_with_flags_and_vfs(name, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX, vfs::name());
    let db = connection.map_err(|error| StateError::of(path, &error))?;
    db.busy_timeout(BUSY_TIMEOUT).map_err(|error| StateError::of(path, &error))?;
    db.set_prepared_statement_cache_capacity(STATEMENTS);
    // Otherwise SQLite plans for the bound value of a `LIMIT ?`, and so compiles a cached statement again for each use.
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)
        .map_err(|error| StateError::of(path, &error))?;
    Ok(db)
}

/// Refuses a database that has lost all its bytes. SQLite would take it for a new one, and remove its journal.
pub(super) fn refuse_emptied(path: &Path, durable_commits: u64) -> Result<(), StateError> {
    let io = |error| StateError::io(path, error);
    // To SQLite, a file of one byte is empty too.
    if len(path, "").map_err(io)? <= 1 && (durable_commits > 0 || len(path, "-wal").map_err(io)? > 0) {
        return Err(StateError::Damaged { path: path.into(), what: "it is empty or missing".into() });
    }
    Ok(())
}

/// The length of a file [`beside`] the database; 0 if it is missing.
pub(super) fn len(path: &Path, suffix: &str) -> io::Result<u64> {
    Ok(unless_missing(fs::metadata(beside(path, suffix)?))?.map_or(0, |found| found.len()))
}

/// Lets only the owner and the group read the database, because it has the keys of users. Creates an empty file if it
/// is missing. SQLite gives new files beside it the same permissions. Call this before the first connection is opened:
/// closing a file releases SQLite's locks on it.
pub(super) fn hide(path: &Path) -> io::Result<()> {
    match File::options().write(true).create_new(true).mode(0o640).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => return created.map(drop),
    }
    for suffix in ["", "-wal", "-shm"] {
        let file = beside(path, suffix)?;
        let Ok(found) = fs::metadata(&file) else { continue };
        let mode = found.permissions().mode();
        if mode & 0o007 != 0 {
            // Only the owner can do this. Others must not fail to start because of it.
            let _ = fs::set_permissions(&file, Permissions::from_mode(mode & 0o770));
        }
    }
    Ok(())
}

/// Gives a new file the owner, the group and the permissions of the database, as far as this process may. Otherwise a command
/// that root runs would lock the broker's user out.
pub(super) fn copy_owner(database: &Path, file: &Path) {
    if let Ok(found) = fs::metadata(database) {
        let _ = fs::set_permissions(file, found.permissions());
        let _ = chown(file, None, Some(found.gid()));
        let _ = chown(file, Some(found.uid()), None);
    }
}

/// Makes the directory entry of the file durable. SQLite does that only for its journals.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    let path = beside(path, "")?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Converts a path to an SQLite URI with a parameter.
pub(super) fn uri(path: &Path, parameter: &str) -> PathBuf {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');
    format!("file:{}?{parameter}", percent_encode(path.as_os_str().as_bytes(), ESCAPED)).into()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use rusqlite::StatementStatus;

    use super::*;

    #[test]
    fn a_statement_with_a_bound_limit_is_compiled_once() {
        let name = Path::new(":memory:");
        let db = connect(name, name, OpenFlags::SQLITE_OPEN_READ_WRITE).unwrap();
        db.execute_batch("CREATE TABLE t (x); INSERT INTO t VALUES (1), (2), (3)").unwrap();
        for limit in [1_u8, 2, 2] {
            let mut select = db.prepare_cached("SELECT x FROM t LIMIT ?1").unwrap();
            assert_eq!(select.query_map([limit], |_| Ok(())).unwrap().count(), usize::from(limit));
            assert_eq!(select.get_status(StatementStatus::RePrepare), 0);
        }
    }

    #[test]
    fn any_path_fits_into_a_uri() {
        let path = Path::new(OsStr::from_bytes(b"/a b/%?#\xff/state-1_.db"));
        assert_eq!(uri(path, "mode=ro"), Path::new("file:/a%20b/%25%3F%23%FF/state-1_.db?mode=ro"));
    }
}
