//! The system's figures for this process. Most are known only on Linux, and only while a file descriptor is free.

use std::fs;

use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

/// The resident memory, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Resident {
    pub(crate) total: usize,
    /// The part that files back: the program, its libraries, and the index of the state database's log.
    pub(crate) files: usize,
}

pub(crate) fn resident() -> Option<Resident> {
    let text = fs::read_to_string("/proc/self/status").ok()?;
    let bytes =
        |field| Some(text.split_once(field)?.1.split_whitespace().next()?.parse::<usize>().ok()? << 10);
    Some(Resident { total: bytes("VmRSS:")?, files: bytes("RssFile:")? })
}

/// About how much freed memory the allocator keeps resident. This locks each heap briefly, so scrapes do not call it.
/// `mapped` is the memory that does not come from the allocator.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) fn freed(resident: Resident, mapped: usize) -> Option<usize> {
    // The numbers of `mallinfo` wrap at 4 GiB, but `mallinfo2` needs glibc 2.33.
    let anonymous = u32::try_from(resident.total.saturating_sub(resident.files + mapped)).ok()?;
    // SAFETY: the call takes no pointers, and the allocator is initialised.
    let heap = unsafe { libc::mallinfo() };
    let used = heap.uordblks.cast_unsigned().saturating_add(heap.hblkhd.cast_unsigned());
    Some(anonymous.saturating_sub(used).min(heap.fordblks.cast_unsigned()) as usize)
}

/// Other allocators do not tell.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn freed(_: Resident, _: usize) -> Option<usize> {
    None
}

/// How many files and sockets the process has open.
pub fn open_files() -> Option<u64> {
    const DIR: &str = "/proc/self/fd";
    // Since Linux 6.2, the size of the directory is the number of its entries.
    match fs::metadata(DIR).ok()?.len() {
        0 => Some(fs::read_dir(DIR).ok()?.count() as u64),
        count => Some(count),
    }
}

/// The bytes that were read from disks and written to them. Reads from the page cache do not count.
pub(crate) fn disk_bytes() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/self/io").ok()?;
    let bytes = |field: &str| text.lines().find_map(|line| line.strip_prefix(field)?.parse().ok());
    bytes("read_bytes: ").zip(bytes("write_bytes: "))
}

/// The open-file limit, if there is one.
pub fn files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

pub(crate) fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
