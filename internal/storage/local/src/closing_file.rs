//! A file for tests that observe what happens while a file is being closed.

use std::{
    fmt,
    io::{self, IoSlice},
    os::fd::BorrowedFd,
};

use ottla_storage::{DiskFile, SyncError};

/// An empty file that calls the function when it is closed.
pub(crate) struct ClosingFile<F: Fn()>(pub(crate) F);

impl<F: Fn()> Drop for ClosingFile<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl<F: Fn()> fmt::Debug for ClosingFile<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClosingFile").finish_non_exhaustive()
    }
}

impl<F: Fn() + Send + Sync + 'static> DiskFile for ClosingFile<F> {
    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(0)
    }

    fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(0)
    }

    fn start_reading(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> Result<(), SyncError> {
        Ok(())
    }

    fn start_writeback(&self, _: u64, _: u64) -> Result<(), SyncError> {
        Ok(())
    }

    fn wait_writeback(&self, _: u64, _: u64) -> Result<(), SyncError> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
