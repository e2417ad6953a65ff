//! The small files at the top of a data directory, and its lock.

mod access;
mod backup_marks;
mod clock;
mod lock;
mod parts;

pub use self::{
    access::{ACCESS_FILE, read_access, write_access},
    backup_marks::{CUT, DELETE_INCOMPLETE, LENGTHS_FILE, UNFINISHED_STATE, cut_file, is_incomplete},
    clock::{CLOCK_FILE, ClockFile, last_change, last_running},
    lock::DirLock,
    parts::{DataDirParts, is_unused},
};
