//! Lets a thread survive a write to a mapped file on a full disk.
//!
//! SQLite keeps the index of its journal in a mapped file, which backups read too. A file system that copies on write, such as
//! btrfs, needs a new block whenever a clean page of it changes. If it has none, the kernel sends SIGBUS. The handler makes space
//! and returns, and the processor repeats the write.

use std::{cell::RefCell, ffi::c_int, sync::Arc};

use super::reserve::DiskReserve;

thread_local! {
    /// A signal handler has no arguments, so it finds the reserve of its thread here.
    static RESERVE: RefCell<Option<Arc<dyn DiskReserve>>> = const { RefCell::new(None) };
}

/// Installs the handler of SIGBUS for the whole process. Without it, a full disk that copies on write can end the process.
pub fn handle_bus_errors() {
    if cfg!(target_os = "linux") {
        // SAFETY: the handler is a function of the right type that lives as long as the process.
        unsafe { libc::signal(libc::SIGBUS, on_bus_error as extern "C" fn(c_int) as libc::sighandler_t) };
    }
}

/// Runs `work`, which may write to mapped files. On other threads, SIGBUS still ends the process.
pub(crate) fn guard_mapped_pages<T>(reserve: Arc<dyn DiskReserve>, work: impl FnOnce() -> T) -> T {
    let outer = RESERVE.replace(Some(reserve));
    let result = work();
    RESERVE.set(outer);
    result
}

/// The signal interrupts a store of SQLite into its index, and never the allocator or one of our locks. So the handler may call
/// ordinary code.
extern "C" fn on_bus_error(_: c_int) {
    let reserve = RESERVE.try_with(|it| it.try_borrow().ok()?.clone()).ok().flatten();
    if !reserve.is_some_and(|it| it.await_space_for_page()) {
        // SAFETY: these calls take no pointers. The signal arrives when the handler returns, and ends the process.
        unsafe {
            libc::signal(libc::SIGBUS, libc::SIG_DFL);
            libc::raise(libc::SIGBUS);
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{os::fd::AsRawFd, ptr};

    use ottla_storage_files::disk::Purpose;

    use super::*;

    struct Growing(Arc<std::fs::File>);

    impl DiskReserve for Growing {
        fn make_space(&self, _: Purpose) -> bool {
            false
        }

        fn await_space_for_page(&self) -> bool {
            self.0.set_len(1).is_ok()
        }
    }

    /// A page beyond the end of a file raises the same signal as one without space.
    #[test]
    fn a_write_is_repeated_when_its_page_has_space() {
        let file = Arc::new(tempfile::tempfile().unwrap());
        // SAFETY: the kernel chooses the address of the new mapping.
        let page = unsafe {
            libc::mmap(ptr::null_mut(), 1, libc::PROT_WRITE, libc::MAP_SHARED, file.as_raw_fd(), 0)
        };
        assert_ne!(page, libc::MAP_FAILED);
        handle_bus_errors();
        // SAFETY: the page is mapped for writing, and nothing else uses it.
        guard_mapped_pages(Arc::new(Growing(file.clone())), || unsafe {
            page.cast::<u8>().write_volatile(7)
        });
        assert_eq!(std::io::read_to_string(&*file).unwrap(), "\u{7}");
    }
}
