//! Why recovery fails.

use std::{
    io,
    path::{Path, PathBuf},
};

use ottla_records::LogId;
use ottla_storage_files::{checkpoint::CheckpointError, wal::WalError};
use thiserror::Error;

/// Why the store cannot be opened.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The write-ahead log cannot be replayed.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The checkpoint cannot be used.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A segment file does not match the checkpoint.
    #[error(
        "{} is damaged: {what}; nothing acknowledged was changed; restore the data directory from a backup, or \
         the file from the disk's redundancy; `ottla storage repair` keeps what is intact",
        path.display()
    )]
    Segment {
        path: PathBuf,
        /// Describes the fault.
        what: String,
    },
    /// The files do not match, and the last frame of the checkpoint is unreadable. Either may be the damaged
    /// part.
    #[error(
        "{error}; or the checkpoint is damaged instead: its last frame, at byte {at} of {}, cannot be read",
        path.display()
    )]
    BesideCheckpoint {
        /// Describes the mismatch.
        error: Box<RecoveryError>,
        /// The checkpoint file.
        path: PathBuf,
        /// The byte at which the frame begins.
        at: usize,
    },
    /// The checkpoint lists a log whose id a new topic would get.
    #[error(
        "the state database does not list log {log} of the checkpoint, and would give its id to a new topic: the \
         database is older than the logs, or belongs to another broker; restore the whole data directory from \
         one backup; `ottla storage repair` brings the topics back"
    )]
    StateOutdated { log: LogId },
    /// There is a directory with an id that a new topic would get. The checkpoint does not list it.
    #[error(
        "the state database does not list {}, and would give its id to a new topic: the database is older than the \
         logs, or belongs to another broker; restore the whole data directory from one backup, or, if nobody needs \
         the records in it, move this directory away; `ottla storage repair` brings the topics back",
        dir.display()
    )]
    LogNotListed { dir: PathBuf },
    /// The disk failed.
    #[error(
        "cannot use {}: {error}; check the disk, its free space and the permissions, then start again",
        path.display()
    )]
    Io {
        /// File or directory.
        path: PathBuf,
        error: io::Error,
    },
}

impl RecoveryError {
    /// Adds the path to an I/O error, for `map_err`.
    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::Io { path: path.into(), error }
    }
}
