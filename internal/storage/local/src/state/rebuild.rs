//! Writes the rows of a database into a new file whose pages have seals. The pages of an older format have no space for them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rusqlite::{Connection, OpenFlags};

use super::{
    beside,
    error::StateError,
    files::{self, connect},
    pages::{self, Depth, seal::PAGE, vfs},
    schema,
};

/// Writes a durable, single file in the newest format. It counts its commits from `commits` on.
pub(super) fn write_sealed(from: &Connection, target: &Path, commits: u64) -> Result<(), StateError> {
    let failed = |error| StateError::of(target, &error);
    files::hide(target).map_err(|error| StateError::Io { path: target.into(), error })?;
    let layout = format!("PRAGMA page_size = {PAGE}; PRAGMA auto_vacuum = NONE; {}", files::WRITE_FREE_PAGES);
    from.execute_batch(&layout).map_err(failed)?;
    vfs::reserve_seals(from);
    let name = files::uri(target, &format!("vfs={}", vfs::name().to_string_lossy()));
    let copied = from.execute("VACUUM INTO ?1", [name.to_str()]);
    copied.and(from.execute_batch("PRAGMA secure_delete = OFF")).map_err(failed)?;

    let db = connect(target, target, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    if let Some(guard) = vfs::guard(&db) {
        guard.count_from(commits);
    }
    let version = schema::set_version(schema::NEWEST);
    db.execute_batch(&format!("PRAGMA fullfsync = ON; BEGIN; {version}; COMMIT")).map_err(failed)?;

    let db = connect(target, target, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let snapshot = db.unchecked_transaction().map_err(failed)?;
    pages::verify(&snapshot, target, commits.max(1), Depth::Full).map(drop)
}

/// A copy with seals that is about to replace a database. One rename decides that; until then, the database is unchanged.
pub(super) struct Replacement {
    /// The database, without symbolic links.
    original: PathBuf,
    copy: PathBuf,
}

impl Replacement {
    pub(super) fn write(db: &Connection, path: &Path) -> Result<Self, StateError> {
        let name = |suffix| beside(path, suffix).map_err(|error| StateError::Io { path: path.into(), error });
        let replacement = Self { original: name("")?, copy: name(".migrating")? };
        // An interrupted start may have left one.
        replacement.remove_copy();
        write_sealed(db, &replacement.copy, 1)?;
        files::copy_owner(path, &replacement.copy);
        Ok(replacement)
    }

    /// Replaces the database, which this process must have closed. The caller syncs the directory.
    pub(super) fn install(self) -> Result<(), StateError> {
        let io = |error| StateError::Io { path: self.original.clone(), error };
        // The last connection removes the journal. It must never meet the new file, not even after a power cut.
        if beside(&self.original, "-wal").and_then(fs::exists).map_err(io)? {
            return Err(StateError::Locked { path: self.original.clone() });
        }
        files::sync_parent(&self.original).and_then(|()| fs::rename(&self.copy, &self.original)).map_err(io)
    }

    fn remove_copy(&self) {
        for suffix in ["-journal", ""] {
            // SQLite refuses to write into a file that remains.
            let _ = beside(&self.copy, suffix).and_then(fs::remove_file);
        }
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        self.remove_copy();
    }
}
