//! Settings of glibc. With another C library, these functions do nothing. Change the settings before any thread starts.

/// Returns large buffers to the system when they are freed. By default, glibc keeps those of up to 32 MiB in its heap,
/// which then grows far beyond the memory budget.
pub fn release_large_buffers() {
    // SAFETY: the calls take no pointers, and no other thread runs yet.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 2 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 8 << 20);
    }
}

/// Returns the free pages within the heaps to the system. Any thread may call this at any time.
pub fn trim_heaps() {
    // SAFETY: the call takes no pointers, and locks each heap.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Keeps the heaps within a limit of the address space (`ulimit -v`). glibc gives each thread a heap, and reserves 64 MiB of
/// addresses for each. With a limit, these leave none for buffers.
pub fn limit_heaps() {
    #[cfg(target_env = "gnu")]
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::As).current {
        // SAFETY: the call takes no pointers, and no other thread runs yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, (limit >> 30).clamp(1, 64) as libc::c_int) };
    }
}

/// Makes all threads share one heap, if the budget is small. Each heap keeps the memory of its own peak: with a budget of 32 MiB,
/// three heaps kept 12 MiB each.
pub fn share_heap_if_small(budget_bytes: u64) {
    const SEPARATE_FROM: u64 = 256 << 20;
    if budget_bytes < SEPARATE_FROM {
        // SAFETY: the call takes no pointers, and no other thread runs yet.
        #[cfg(target_env = "gnu")]
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1);
        }
    }
}

/// Like [`release_large_buffers`], for the gateway, from a smaller size. Its frames move between threads, and in glibc's heaps they took more than
/// the whole budget.
pub fn release_frames() {
    // SAFETY: the call takes no pointers, and no other thread runs yet.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 128 << 10);
    }
}

/// Makes a static binary use only `/etc/hosts` and DNS. Otherwise glibc loads the plugins in the host's
/// `nsswitch.conf`, which can crash it if they belong to another version.
pub fn resolve_names_without_plugins() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: both arguments are C strings, and no other thread runs yet.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
