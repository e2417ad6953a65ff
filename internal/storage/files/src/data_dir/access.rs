//! The file with the [`AccessMark`]. It is separate from the state database, so that it survives the loss of that database, and so
//! that `ottla init` can write it while a broker runs.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use ottla_storage::{Access, AccessMark, Disk, FileKind, IfMarked};

use crate::disk::replace_file;

pub const ACCESS_FILE: &str = "access.state";
/// A longer file is damaged.
const BYTES_MAX: u64 = 8 << 10;

/// The mark of a data directory. An unreadable one counts as secured.
pub fn read_access(disk: &dyn Disk, dir: &Path) -> Option<AccessMark> {
    let bytes = disk.open(&dir.join(ACCESS_FILE), Access::Read, FileKind::Cached).and_then(|file| {
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        file.read_at(&mut bytes, 0).map(|_| bytes)
    });
    match bytes {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        bytes => Some(AccessMark::decode(&bytes.unwrap_or_default())),
    }
}

/// Durably stores the mark of a data directory.
pub fn write_access(disk: &dyn Disk, dir: &Path, mark: &AccessMark, if_marked: IfMarked) -> io::Result<()> {
    if if_marked == IfMarked::Keep && read_access(disk, dir).is_some() {
        return Ok(());
    }
    replace_file(disk, dir, ACCESS_FILE, &mark.encode())
}
