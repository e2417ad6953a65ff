//! Why a checkpoint cannot be used.

use std::{io, path::PathBuf};

use thiserror::Error;

use super::content::VERSION;

/// Why a checkpoint cannot be used.
#[derive(Debug, Error)]
pub enum CheckpointError {
    /// The file or directory could not be read.
    #[error("cannot read {}: {error}; nothing was changed; check the disk and the permissions, then start again", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        error: io::Error,
    },
    /// A newer version of Ottla wrote it.
    #[error(
        "{} was written by a newer version of ottla (format {version}; this version supports up to \
         {VERSION}): start that version again, or restore the data directory from a backup made before the \
         upgrade",
        path.display()
    )]
    Newer {
        path: PathBuf,
        /// Its format version.
        version: u32,
    },
    /// The file is damaged.
    #[error(
        "the checkpoint is damaged: {} at byte {at}: {what}; nothing was changed; restore the data directory \
         from a backup; `ottla storage repair` keeps what is intact",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// The byte at which the damage begins.
        at: usize,
        /// The fault at that place.
        what: &'static str,
    },
}
