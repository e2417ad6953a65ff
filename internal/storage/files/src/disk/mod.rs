//! The real disk, and the ways to read and write that all formats share.

mod aligned;
mod bad_blocks;
mod descriptors;
mod full;
mod pending_writes;
mod platform;
mod real;
mod remote_error;
mod rewrite_range;
mod uncached_file;

use std::{
    io::{self, ErrorKind, IoSlice},
    path::Path,
    sync::Arc,
};

use ottla_storage::{Access, Disk, DiskFile, FileKind};

pub use self::{
    aligned::AlignedBuffer,
    bad_blocks::{WithoutBadBlocks, is_bad_block, is_intact, read_around_bad_blocks},
    full::{Purpose, is_full, lacks_inodes},
    pending_writes::PendingWrites,
    platform::{is_cached, lower_priority, mount_id, system},
    real::RealDisk,
    remote_error::RemoteError,
    rewrite_range::rewrite_range,
    uncached_file::{BeforeRead, Pace, UncachedFile},
};

/// How many bytes one turn reads or writes. Cloud disks count up to this length as one operation.
pub const PIECE: usize = 256 << 10;

/// How many zeros to write at a time when preparing a file.
const ZEROS: usize = 1 << 20;

/// Writes `len` zeros at position `at`. Both must be multiples of `BLOCK`.
pub fn write_zeros(file: &dyn DiskFile, mut at: u64, len: u64) -> io::Result<()> {
    let zeros = AlignedBuffer::new(usize::try_from(len).unwrap_or(ZEROS).min(ZEROS));
    let end = at + len;
    while at < end {
        let part = usize::try_from(end - at).unwrap_or(ZEROS).min(zeros.len());
        file.write_all_at(&[IoSlice::new(&zeros[..part])], at)?;
        at += part as u64;
    }
    Ok(())
}

/// Turns the error for a missing file into `None`.
pub fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Durably replaces a file in one step, through `NAME.new`.
pub fn replace_file(disk: &dyn Disk, dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let new = dir.join(name).with_added_extension("new");
    unless_missing(disk.remove_file(&new))?;
    let file = disk.open(&new, Access::CreateNew, FileKind::Cached)?;
    // The remains of a failed write must not hold space on a full disk.
    file.write_all_at(&[IoSlice::new(text.as_bytes())], 0).inspect_err(|_| drop(disk.remove_file(&new)))?;
    file.sync()?;
    disk.rename(&new, &dir.join(name))?;
    Ok(disk.sync_dir(dir)?)
}

/// Reads a whole file in steps, so that a wrong length reported by the file system reserves no memory.
pub fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Access::Read, FileKind::Cached)?;
    let mut bytes = Vec::new();
    loop {
        let at = bytes.len();
        // Most of these files are small, and each step is filled with zeros first.
        let step = at.clamp(4 << 10, 1 << 20);
        bytes.try_reserve(step).map_err(|_| io::Error::from(io::ErrorKind::OutOfMemory))?;
        bytes.resize(at + step, 0);
        let read = file.read_at(&mut bytes[at..], at as u64)?;
        bytes.truncate(at + read);
        if read < step {
            return Ok(bytes);
        }
    }
}

/// Creates an empty file in the place of any that an interrupted attempt has left.
pub fn create_anew(disk: &dyn Disk, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    let create = || disk.open(path, Access::CreateNew, FileKind::Cached);
    match create() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            disk.remove_file(path).and_then(|()| create())
        }
        created => created,
    }
}
