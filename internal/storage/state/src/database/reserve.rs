//! The interface to the reserve for a full disk.

use ottla_storage_files::disk::Purpose;

/// The space that the database may use on a full disk.
pub trait DiskReserve: Send + Sync {
    /// Frees space after a write for this purpose has found none. Returns `false` if there is none left.
    fn make_space(&self, purpose: Purpose) -> bool;

    fn is_disk_full(&self) -> bool {
        false
    }

    /// Makes space for a page of a mapped file, or waits a moment for it. Returns `false` if space does not seem to help.
    fn await_space_for_page(&self) -> bool {
        false
    }
}

impl<F: Fn(Purpose) -> bool + Send + Sync> DiskReserve for F {
    fn make_space(&self, purpose: Purpose) -> bool {
        self(purpose)
    }
}
