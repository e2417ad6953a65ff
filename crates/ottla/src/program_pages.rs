//! Takes the code that has only run at the start out of the resident memory.
//!
//! The start touches small parts all over the binary, and Linux maps the pages around each of them. That makes 22 MiB resident, of
//! which a running broker uses about half. Unmapped pages stay in the page cache until the system needs the space.

use std::time::Duration;

/// Clients that have waited for the start get their first answers within this time. Unmapping would delay them by milliseconds.
const DELAY: Duration = Duration::from_millis(100);

/// Unmaps the pages of the binary. Those that the broker still uses return at their next use. A debug build keeps them, because they
/// may hold the breakpoints of a debugger.
pub async fn unmap_soon() {
    tokio::time::sleep(DELAY).await;
    #[cfg(target_os = "linux")]
    if !cfg!(debug_assertions) {
        // SAFETY: the callback has the required signature, and ignores the data pointer.
        unsafe { libc::dl_iterate_phdr(Some(unmap_read_only), std::ptr::null_mut()) };
    }
}

/// The first object is the program itself. The result 1 ends the iteration there.
#[cfg(target_os = "linux")]
unsafe extern "C" fn unmap_read_only(
    object: *mut libc::dl_phdr_info,
    _: usize,
    _: *mut libc::c_void,
) -> libc::c_int {
    /// A multiple of every page size. Rounding inwards spares pages that a segment shares with its neighbours.
    const PAGE: usize = 64 << 10;
    // SAFETY: the C library passes a valid description, with this many program headers.
    let (base, headers) = unsafe {
        let object = &*object;
        (object.dlpi_addr as usize, std::slice::from_raw_parts(object.dlpi_phdr, object.dlpi_phnum.into()))
    };
    for header in headers.iter().filter(|it| it.p_type == libc::PT_LOAD && it.p_flags & libc::PF_W == 0) {
        let start = base + header.p_vaddr as usize;
        let (start, end) = (start.next_multiple_of(PAGE), (start + header.p_filesz as usize) / PAGE * PAGE);
        // SAFETY: the segment was never writable, so the system reads the same bytes from the file again.
        unsafe { libc::madvise(start as *mut libc::c_void, end.saturating_sub(start), libc::MADV_DONTNEED) };
    }
    1
}
