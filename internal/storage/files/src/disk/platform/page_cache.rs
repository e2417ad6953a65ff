//! Asks Linux whether pages of a file are in the page cache.
//!
//! A read with `RWF_NOWAIT` cannot tell: it starts to load a missing page, and succeeds if the disk is fast enough.

use std::{
    io,
    ops::Range,
    os::fd::{AsRawFd, BorrowedFd},
    ptr,
    sync::atomic::{AtomicBool, Ordering},
};

use ottla_storage::{OptionalCall, SYS_CACHESTAT};
use rustix::{
    mm::{MapFlags, ProtFlags, mmap, munmap},
    param::page_size,
};

/// The most pages in one call of `mincore`.
const MAPPED_PAGES: usize = 1024;

/// Whether the kernel or a sandbox has refused `cachestat`.
static LACKS_CACHESTAT: AtomicBool = AtomicBool::new(false);

/// Whether the page cache has every page of a range, which must not be empty.
pub(super) fn contains(file: BorrowedFd<'_>, range: Range<u64>) -> bool {
    let page = page_size() as u64;
    let first = range.start / page;
    let end = range.end.div_ceil(page);
    match count_pages(file, first * page, (end - first) * page) {
        // On an overlay, the pages belong to the underlying file, and only a mapping leads to them.
        0 => (first..end)
            .step_by(MAPPED_PAGES)
            .all(|at| are_resident(file, at * page, (end - at).min(MAPPED_PAGES as u64) as usize)),
        cached => cached == end - first,
    }
}

/// The number of cached pages in a range; 0 if the system does not tell.
fn count_pages(file: BorrowedFd<'_>, at: u64, len: u64) -> u64 {
    if !OptionalCall::Cachestat.is_allowed() || LACKS_CACHESTAT.load(Ordering::Relaxed) {
        return 0;
    }
    let range = [at, len];
    let mut counts = [0_u64; 5];
    // SAFETY: the kernel reads two numbers from the first array, and writes five into the second.
    let result =
        unsafe { libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0) };
    if result != 0 && matches!(io::Error::last_os_error().raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) {
        LACKS_CACHESTAT.store(true, Ordering::Relaxed);
    }
    counts[0]
}

/// Asks `mincore`, which costs three calls. It tells the truth only about files that the process may write.
fn are_resident(file: BorrowedFd<'_>, at: u64, pages: usize) -> bool {
    if !OptionalCall::Mincore.is_allowed() {
        return false;
    }
    let states = &mut [0_u8; MAPPED_PAGES][..pages];
    let len = pages * page_size();
    // SAFETY: the kernel chooses the address of the mapping, and nothing accesses it. `states` has a byte for each of its pages.
    let result = unsafe {
        let Ok(address) = mmap(ptr::null_mut(), len, ProtFlags::empty(), MapFlags::SHARED, file, at) else {
            return false;
        };
        let result = libc::mincore(address, len, states.as_mut_ptr());
        let _ = munmap(address, len);
        result
    };
    result == 0 && states.iter().all(|state| state & 1 == 1)
}

#[cfg(test)]
mod tests {
    use std::os::{fd::AsFd, unix::fs::FileExt};

    use super::*;

    #[test]
    fn both_calls_find_a_single_missing_page() {
        let file = tempfile::tempfile().unwrap();
        let page = page_size() as u64;
        for number in [0, 1, 3] {
            file.write_all_at(&[1], number * page).unwrap();
        }
        for (first, pages, expected) in [(0, 2, true), (0, 4, false), (2, 1, false), (3, 1, true)] {
            assert_eq!(contains(file.as_fd(), first * page + 1..(first + pages) * page), expected);
            assert_eq!(are_resident(file.as_fd(), first * page, pages as usize), expected);
        }
    }
}
