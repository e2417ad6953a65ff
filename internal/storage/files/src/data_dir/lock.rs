//! The lock that keeps a second broker or tool out of a data directory, and the lock of a backup on `wal/`.

use std::fs::{File, TryLockError};

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub struct DirLock(File);

impl DirLock {
    /// Locks the open lock file of a directory, without waiting.
    pub fn take(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| Self(file))
    }

    /// Like [`take`](Self::take), but several holders can share this lock.
    pub fn share(file: File) -> Result<Self, TryLockError> {
        file.try_lock_shared().map(|()| Self(file))
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // Closing is not enough. A process that another thread is starting has a copy of the descriptor for a moment.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let take = || DirLock::take(file.reopen().unwrap());
        let lock = take().unwrap();
        let _copy = lock.0.try_clone().unwrap();
        assert!(matches!(take(), Err(TryLockError::WouldBlock)));
        drop(lock);
        take().unwrap();
    }
}
