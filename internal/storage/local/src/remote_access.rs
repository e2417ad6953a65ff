//! Which threads may wait for the bucket, and the errors of files that are only there.
//!
//! On all other threads, a read of a remote file fails at once. So an outage cannot hold up local reads, flushing or retention.

use std::{cell::Cell, io, ops::Range};

use ottla_storage::DiskFile;
use ottla_storage_files::disk::RemoteError;

thread_local! {
    static IS_ALLOWED: Cell<bool> = const { Cell::new(false) };
    static WAS_REFUSED: Cell<bool> = const { Cell::new(false) };
    static VERIFIED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work` with or without the permission to wait for the bucket.
pub(crate) fn with<T>(is_allowed: bool, work: impl FnOnce() -> T) -> T {
    let before = IS_ALLOWED.replace(is_allowed);
    let result = work();
    IS_ALLOWED.set(before);
    result
}

pub(crate) fn is_allowed() -> bool {
    IS_ALLOWED.get()
}

/// Fails unless this thread may wait for the bucket.
pub(crate) fn require() -> io::Result<()> {
    if is_allowed() {
        return Ok(());
    }
    WAS_REFUSED.set(true);
    Err(RemoteError::NotLocal.into())
}

/// Returns `None` if `work` has needed the bucket on a thread that must not wait, even if it has ignored that error.
pub(crate) fn unless_refused<T>(work: impl FnOnce() -> T) -> Option<T> {
    WAS_REFUSED.set(false);
    Some(work()).filter(|_| !was_refused())
}

/// Whether [`unless_refused`] will drop the result of the present work.
pub(crate) fn was_refused() -> bool {
    !is_allowed() && WAS_REFUSED.get()
}

/// Notes that a remote file has returned bytes that match the checksums of their object.
pub(crate) fn add_verified(bytes: usize) {
    VERIFIED_BYTES.set(VERIFIED_BYTES.get().saturating_add(bytes));
}

/// Reads a range. Returns `None` if the file is local, or if zeros have replaced a damaged block.
pub(crate) fn read_verified(file: &dyn DiskFile, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    VERIFIED_BYTES.set(0);
    file.read_at(&mut bytes, range.start)?;
    Ok((VERIFIED_BYTES.get() == bytes.len()).then_some(bytes))
}
