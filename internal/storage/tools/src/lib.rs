//! The tools that work on the files of a data directory. A running broker needs none of them.
//!
//! | module | job |
//! |---|---|
//! | [`inspect`] | prints files, and checks a directory for damage |
//! | [`repair`] | keeps everything that is intact, so that a broker can start |
//! | `backup` | copies a directory while a broker uses it |
//! | [`offline`] | adds whole logs for an import, and reads them for an export |
//! | `idle_state` | changes users and deletes topics while no broker runs |
//! | `new_files` | makes the files of a backup, an import or an export durable |
//!
//! They read and write through the broker's own code. Most of their tests need a running store too, and are in
//! `internal/storage/local/tests`.

mod backup;
mod idle_state;
pub mod inspect;
mod new_files;
pub mod offline;
pub mod repair;

use std::{fs::OpenOptions, num::NonZeroUsize, os::unix::fs::OpenOptionsExt};

pub use backup::{
    BackupError, BackupSummary, PartitionSettings, RESTORE_NOTE, RestoreNote, backup, backup_with,
    is_copied_directory, mark_running, restore, restore_in_place, restore_locked, show_time, target,
    unmark_running,
};
pub use idle_state::{IdleState, IdleStateError};
use ottla_storage::Counter;

/// The most segments and sealed files of one directory that a tool keeps open.
const OPEN_FILES: NonZeroUsize = NonZeroUsize::new(64).unwrap();

/// The bytes of segments and sealed files that this process has checked or converted. A command shows its progress with it.
pub static SEGMENT_BYTES_DONE: Counter = Counter::new();

/// The options for writing a file of a copy. Like the broker's own files, a new one is hidden from other users.
pub fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o640);
    options
}
