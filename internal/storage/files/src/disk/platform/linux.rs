//! The calls that only Linux has. If a file system or a sandbox lacks one, it answers like the portable call.

use std::{
    fs::File,
    io::{self, IoSliceMut},
    num::NonZeroU64,
    ops::Range,
    os::fd::{AsRawFd, BorrowedFd},
    path::Path,
};

use ottla_storage::OptionalCall;
use rustix::{
    fs::{Advice, AtFlags, CWD, FallocateFlags, StatxFlags, fadvise, fallocate, fstatfs, statx, syncfs},
    io::{Errno, ReadWriteFlags, preadv2, retry_on_intr},
};

use super::{System, page_cache};

/// The file systems whose `syncfs` is known to sync: ext2 to ext4, XFS, btrfs, F2FS, and tmpfs, which has no disk. FUSE and
/// some versions of ZFS return without syncing, and an overlay may lie on anything.
const SYNCING_FILE_SYSTEMS: [u32; 5] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0x0102_1994];

pub(super) struct Linux;

impl System for Linux {
    fn direct_flag(&self) -> Option<i32> {
        Some(libc::O_DIRECT)
    }

    fn sync_file_system(&self, file: &File) -> io::Result<bool> {
        if !OptionalCall::Syncfs.is_allowed()
            || !fstatfs(file).is_ok_and(|found| SYNCING_FILE_SYSTEMS.contains(&(found.f_type as u32)))
        {
            return Ok(false);
        }
        match syncfs(file) {
            Err(Errno::NOSYS | Errno::PERM) => Ok(false),
            synced => Ok(synced.map(|()| true)?),
        }
    }

    fn read_cached(&self, file: &File, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if !OptionalCall::Preadv2.is_allowed() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        match preadv2(file, &mut [IoSliceMut::new(buf)], at, ReadWriteFlags::NOWAIT) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::WouldBlock.into()),
            read => Ok(read?),
        }
    }

    fn is_cached(&self, file: BorrowedFd<'_>, range: Range<u64>) -> bool {
        page_cache::contains(file, range)
    }

    fn start_reading(&self, file: &File, at: u64, len: u64) -> io::Result<()> {
        let Some(len) = NonZeroU64::new(len).filter(|_| OptionalCall::Fadvise64.is_allowed()) else {
            return Ok(());
        };
        match fadvise(file, at, Some(len), Advice::WillNeed) {
            Err(Errno::NOSYS | Errno::INVAL) => Ok(()),
            started => Ok(started?),
        }
    }

    fn evict(&self, file: BorrowedFd<'_>, at: u64, len: u64) {
        if OptionalCall::Fadvise64.is_allowed() {
            let _ = fadvise(file, at, NonZeroU64::new(len), Advice::DontNeed);
        }
    }

    fn write_back(&self, file: &File, at: u64, len: u64, wait: bool) -> io::Result<()> {
        if !OptionalCall::SyncFileRange.is_allowed() {
            return Ok(());
        }
        let waiting =
            if wait { libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER } else { 0 };
        let flags = libc::SYNC_FILE_RANGE_WRITE | waiting;
        // SAFETY: the call takes no pointers, and the descriptor stays open while `file` is borrowed.
        if unsafe { libc::sync_file_range(file.as_raw_fd(), at.cast_signed(), len.cast_signed(), flags) } == 0
        {
            return Ok(());
        }
        match io::Error::last_os_error() {
            error if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EINVAL | libc::ESPIPE)) => {
                Ok(())
            }
            error => Err(error),
        }
    }

    fn allocate(&self, file: BorrowedFd<'_>, at: u64, len: u64) -> io::Result<bool> {
        if !OptionalCall::Fallocate.is_allowed() {
            return Ok(false);
        }
        match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), at, len)) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            allocated => Ok(allocated.map(|()| true)?),
        }
    }

    fn punch_hole(&self, file: BorrowedFd<'_>, len: u64) -> io::Result<()> {
        if !OptionalCall::Fallocate.is_allowed() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        Ok(retry_on_intr(|| fallocate(file, flags, 0, len))?)
    }

    fn lower_priority(&self) {
        // On Linux, this affects only the calling thread. It still gets a tenth of a busy core.
        if OptionalCall::Setpriority.is_allowed() {
            let _ = rustix::process::nice(10);
        }
    }

    fn mount_id(&self, path: &Path) -> Option<u64> {
        let stat = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
        (stat.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(stat.stx_mnt_id)
    }
}
