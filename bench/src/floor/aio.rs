//! Writes with Linux's asynchronous I/O, which signals their completion through an eventfd.

use std::{
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
};

use libc::{c_long, c_ulong, syscall};
use rustix::event::{EventfdFlags, eventfd};

/// The most writes in flight.
const CAPACITY: usize = 8;
const IOCB_CMD_PWRITE: u16 = 1;
const IOCB_FLAG_RESFD: u32 = 1;

/// A context of the kernel. Dropping it waits for the writes in flight.
pub struct Aio {
    id: c_ulong,
    completions: OwnedFd,
}

impl Aio {
    /// Creates a context.
    pub fn new() -> io::Result<Aio> {
        let completions = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let mut id: c_ulong = 0;
        // SAFETY: the kernel writes only to `id`.
        checked(unsafe { syscall(libc::SYS_io_setup, CAPACITY, &raw mut id) })?;
        Ok(Aio { id, completions })
    }

    /// The eventfd. Nobody reads it, so epoll must watch it edge-triggered.
    pub fn completions(&self) -> BorrowedFd<'_> {
        self.completions.as_fd()
    }

    /// Starts a write.
    ///
    /// # Safety
    /// `bytes` must stay valid and unchanged until [`Aio::completed`] returns `tag`, or `self` is dropped.
    pub unsafe fn write(&self, file: &File, bytes: &[u8], position: u64, tag: u64) -> io::Result<()> {
        let mut request = Request {
            tag,
            opcode: IOCB_CMD_PWRITE,
            file: file.as_raw_fd(),
            address: bytes.as_ptr() as u64,
            len: bytes.len() as u64,
            position,
            flags: IOCB_FLAG_RESFD,
            eventfd: self.completions.as_raw_fd(),
            ..Request::default()
        };
        let list = [&raw mut request];
        // SAFETY: the kernel copies the request during the call, and the caller keeps the bytes.
        checked(unsafe { syscall(libc::SYS_io_submit, self.id, list.len(), list.as_ptr()) }).map(drop)
    }

    /// The tag and the written length of each write that has completed. It does not wait.
    pub fn completed(&self) -> io::Result<impl Iterator<Item = (u64, io::Result<usize>)> + use<>> {
        // The kernel's `io_event` has the tag, the request's address, and two results.
        let mut events = [[0_i64; 4]; CAPACITY];
        let no_wait = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: `events` has space for `CAPACITY` events.
        let count = checked(unsafe {
            syscall(
                libc::SYS_io_getevents,
                self.id,
                0_usize,
                CAPACITY,
                events.as_mut_ptr(),
                &raw const no_wait,
            )
        })?;
        Ok(events.into_iter().take(count).map(|[tag, _, result, _]| {
            (tag as u64, usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result as i32)))
        }))
    }
}

impl Drop for Aio {
    fn drop(&mut self) {
        // SAFETY: the call has no pointer, and the context is not used again.
        unsafe { syscall(libc::SYS_io_destroy, self.id) };
    }
}

/// The kernel's `iocb`.
#[repr(C)]
#[derive(Default)]
struct Request {
    tag: u64,
    key_and_write_flags: u64,
    opcode: u16,
    priority: i16,
    file: i32,
    address: u64,
    len: u64,
    position: u64,
    reserved: u64,
    flags: u32,
    eventfd: i32,
}

fn checked(result: c_long) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}
