//! Errors of the state database: those of opening it, and those of a single request.

use std::{
    io,
    path::{Path, PathBuf},
};

use ottla_storage::StateStoreError;
use rusqlite::{
    ErrorCode,
    ffi::{SQLITE_IOERR_CORRUPTFS, SQLITE_IOERR_DATA, SQLITE_IOERR_SHMSIZE, SQLITE_IOERR_WRITE},
};
use thiserror::Error;

/// Why the state database cannot be opened. The file is unchanged.
#[derive(Debug, Error)]
pub enum StateError {
    /// A newer version of Ottla wrote it.
    #[error(
        "{} was written by a newer version of ottla (format {version}; this version supports up to \
         {newest}): start that version again, or restore the data directory from a backup made before the \
         upgrade",
        path.display()
    )]
    Newer {
        path: PathBuf,
        /// Its format version.
        version: usize,
        /// The newest format version that this program knows.
        newest: usize,
    },
    /// It is an SQLite database, but not one of Ottla's.
    #[error(
        "{} is not a state database of ottla: use another data directory, or move the file away if it was \
         put there by mistake; if it has replaced the right file, run `ottla storage repair`",
        path.display()
    )]
    Foreign { path: PathBuf },
    /// The content is invalid.
    #[error("{} is damaged ({what}): restore a backup into a new, empty directory, or run `ottla storage repair`", path.display())]
    Damaged {
        path: PathBuf,
        /// Describes the fault.
        what: String,
    },
    /// The file system does not support durable commits.
    #[error(
        "{} cannot be written durably: SQLite set {setting} to {value}; put the data directory on a local file \
         system",
        path.display()
    )]
    NotDurable {
        path: PathBuf,
        /// The SQLite setting that has the wrong value.
        setting: &'static str,
        /// The value that SQLite set instead of the requested one.
        value: String,
    },
    /// Another program holds a lock on it.
    #[error(
        "another program holds a lock on {}: end its transaction or close it (it may be an SQLite shell or \
         a backup), then start again",
        path.display()
    )]
    Locked { path: PathBuf },
    /// SQLite reported another error.
    #[error(
        "{} cannot be opened: {error}; check that it exists, its permissions and the disk",
        path.display()
    )]
    Database {
        path: PathBuf,
        /// SQLite's message.
        error: String,
    },
    /// The operating system reported an error.
    #[error("cannot use {}: {error}; check the disk and the permissions, then start again", path.display())]
    Io { path: PathBuf, error: io::Error },
}

impl StateError {
    pub(crate) fn io(path: &Path, error: io::Error) -> Self {
        Self::Io { path: path.into(), error }
    }

    /// Converts an SQLite error on this file.
    pub(super) fn of(path: &Path, error: &rusqlite::Error) -> Self {
        let path = path.to_path_buf();
        let extended = error.sqlite_error().map(|error| error.extended_code.get());
        match error.sqlite_error_code() {
            _ if extended == Some(SQLITE_IOERR_DATA) => Self::of_request(&path, RequestError::BadPage),
            Some(code) if is_damage(code) || extended == Some(SQLITE_IOERR_CORRUPTFS) => {
                Self::Damaged { path, what: error.to_string() }
            }
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => Self::Locked { path },
            _ => Self::Database { path, error: error.to_string() },
        }
    }

    /// Converts a failed read of this file.
    pub(super) fn of_request(path: &Path, failure: RequestError) -> Self {
        let path = path.to_path_buf();
        match failure {
            RequestError::Fatal(what) => Self::Damaged { path, what },
            RequestError::BadPage => Self::Damaged { path, what: failure.to_string() },
            other => Self::Database { path, error: other.to_string() },
        }
    }
}

/// Why a request failed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub(crate) enum RequestError {
    /// The disk is full. The request was rolled back, and the next one may succeed.
    #[error("the disk is full")]
    Full,
    /// This request is impossible; others may succeed.
    #[error("{0}")]
    Refused(String),
    /// The request needs a damaged page. SQLite may have rolled the whole transaction back. Other requests may succeed.
    #[error("a page has a wrong checksum")]
    BadPage,
    /// The database cannot be trusted any more.
    #[error("{0}")]
    Fatal(String),
}

impl RequestError {
    /// The database contains something that it must not contain.
    pub(crate) fn damage(what: impl Into<String>) -> Self {
        Self::Fatal(what.into())
    }

    /// The error for the caller of the store.
    pub(super) fn answer(&self) -> StateStoreError {
        match self {
            Self::Full => StateStoreError::DiskFull,
            Self::Refused(why) => StateStoreError::Refused(why.as_str().into()),
            Self::BadPage => StateStoreError::Refused(
                "it needs a damaged page of state.db; stop the broker, and run `ottla storage repair`".into(),
            ),
            Self::Fatal(why) => StateStoreError::Failed(why.as_str().into()),
        }
    }
}

impl From<rusqlite::Error> for RequestError {
    /// An error is fatal unless it is known to leave the database unchanged. After a failed sync, nobody
    /// knows what the disk holds.
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error().map(|error| error.extended_code.get()) {
            // The connections share memory through a file. If that file cannot grow, nothing was written yet.
            Some(SQLITE_IOERR_SHMSIZE) => return Self::Full,
            Some(SQLITE_IOERR_WRITE) if is_over_quota() => return Self::Full,
            Some(SQLITE_IOERR_DATA) => return Self::BadPage,
            _ => {}
        }
        match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => Self::Full,
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => Self::Refused(
                "another program has held a lock on the state database for 5 s; close that program".into(),
            ),
            Some(ErrorCode::ConstraintViolation | ErrorCode::TooBig) => Self::Refused(error.to_string()),
            _ => Self::Fatal(error.to_string()),
        }
    }
}

/// Whether the write that just failed on this thread exceeded a quota. SQLite reports a full disk (ENOSPC) as
/// such, but an exceeded quota (EDQUOT) like any other write error. Only `errno` tells them apart.
fn is_over_quota() -> bool {
    io::Error::last_os_error().kind() == io::ErrorKind::QuotaExceeded
}

/// Whether the error means that the file exists but is not an intact database.
fn is_damage(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{cell::Cell, ffi::c_void, mem, ptr};

    use rusqlite::{
        Connection,
        ffi::{self, SQLITE_IOERR_FSYNC},
    };

    use super::*;

    thread_local! {
        /// The error with which SQLite's writes fail on this thread; 0 if they succeed.
        static WRITE_ERROR: Cell<i32> = const { Cell::new(0) };
    }

    fn set_errno(error: i32) {
        // SAFETY: the pointer is valid for the lifetime of the thread, and no other thread uses it.
        unsafe { *libc::__errno_location() = error };
    }

    unsafe extern "C" fn pwrite(fd: i32, bytes: *const c_void, len: usize, at: i64) -> isize {
        match WRITE_ERROR.get() {
            // SAFETY: SQLite passes the arguments that `pwrite` expects.
            0 => unsafe { libc::pwrite(fd, bytes, len, at) },
            error => {
                set_errno(error);
                -1
            }
        }
    }

    /// Makes SQLite write through [`pwrite`].
    fn replace_pwrite() {
        type Pwrite = unsafe extern "C" fn(i32, *const c_void, usize, i64) -> isize;
        // SAFETY: SQLite casts the pointer back to the type of `pwrite` before it calls it. The default file
        // system module lives as long as the process.
        let replaced = unsafe {
            let vfs = ffi::sqlite3_vfs_find(ptr::null());
            let set = (*vfs).xSetSystemCall.unwrap();
            set(vfs, c"pwrite".as_ptr(), Some(mem::transmute::<Pwrite, unsafe extern "C" fn()>(pwrite)))
        };
        assert_eq!(replaced, ffi::SQLITE_OK);
    }

    /// An exceeded quota must refuse an offset commit like a full disk, and not stop the broker.
    #[test]
    fn an_exceeded_quota_is_a_full_disk() {
        replace_pwrite();
        let dir = tempfile::tempdir().unwrap();
        let db = Connection::open(dir.path().join("db")).unwrap();
        db.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE t (x)").unwrap();
        let insert = || db.execute("INSERT INTO t VALUES (1)", []).map(drop).map_err(RequestError::from);
        for (error, expected) in [(libc::EDQUOT, RequestError::Full), (libc::ENOSPC, RequestError::Full)] {
            WRITE_ERROR.set(error);
            assert_eq!(insert(), Err(expected));
            WRITE_ERROR.set(0);
            insert().unwrap();
        }
        WRITE_ERROR.set(libc::EIO);
        assert!(matches!(insert(), Err(RequestError::Fatal(_))));
        WRITE_ERROR.set(0);
    }

    #[test]
    fn a_sync_that_reports_an_exceeded_quota_is_fatal() {
        set_errno(libc::EDQUOT);
        let error = rusqlite::Error::SqliteFailure(ffi::Error::new(SQLITE_IOERR_FSYNC), None);
        assert!(matches!(RequestError::from(error), RequestError::Fatal(_)));
    }
}
