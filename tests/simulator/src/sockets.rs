//! The C library's functions for sockets.
//!
//! TCP has timers and random ports in the kernel. So in a simulation, each IPv4 socket is a local socket whose name has the process
//! and the port. Every address is 127.0.0.1, and a simulation can reach nothing but its own listeners.

use std::{
    ffi::{c_int, c_short, c_void},
    io, mem,
    net::Ipv4Addr,
    process, ptr,
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use libc::{epoll_event, nfds_t, pollfd, sockaddr, sockaddr_in, socklen_t};

use crate::{
    calls::{fail_with, sometimes_yield},
    scheduler::{self, Wait},
};

const NAME_BYTES: socklen_t = size_of::<LocalName>() as socklen_t;

static NEXT_PORT: AtomicU16 = AtomicU16::new(10_000);

/// The address of a local socket. A name that begins with zero is not in the file system.
#[derive(Default)]
#[repr(C)]
struct LocalName {
    family: u16,
    zero: u16,
    process: u32,
    /// In the network's byte order.
    port: u32,
}

replace! {
    fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int {
        match family {
            libc::AF_INET => socket::real(libc::AF_UNIX, kind, 0),
            libc::AF_UNIX => socket::real(family, kind, protocol),
            _ => fail_with(libc::EAFNOSUPPORT),
        }
    }

    fn bind(file: c_int, address: *const sockaddr, len: socklen_t) -> c_int {
        match port_of(address) {
            None => bind::real(file, address, len),
            Some(0) => bind_free_port(file),
            Some(port) => bind::real(file, LocalName::of(port).as_ptr(), NAME_BYTES),
        }
    }

    fn connect(file: c_int, address: *const sockaddr, len: socklen_t) -> c_int {
        let Some(port) = port_of(address) else { return connect::real(file, address, len) };
        sometimes_yield();
        bind_free_port(file);
        connect::real(file, LocalName::of(port).as_ptr(), NAME_BYTES)
    }

    fn accept4(file: c_int, address: *mut sockaddr, len: *mut socklen_t, flags: c_int) -> c_int {
        if blocks(file) {
            await_file(file, libc::POLLIN, None);
        }
        as_ipv4(address, len, |name, len| accept4::real(file, name, len, flags))
    }

    fn getsockname(file: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
        as_ipv4(address, len, |name, len| getsockname::real(file, name, len))
    }

    fn getpeername(file: c_int, address: *mut sockaddr, len: *mut socklen_t) -> c_int {
        as_ipv4(address, len, |name, len| getpeername::real(file, name, len))
    }

    fn setsockopt(file: c_int, level: c_int, name: c_int, value: *const c_void, len: socklen_t) -> c_int {
        if level == libc::IPPROTO_TCP { 0 } else { setsockopt::real(file, level, name, value, len) }
    }

    fn recv(file: c_int, bytes: *mut c_void, len: usize, flags: c_int) -> isize {
        transfer(file, flags, libc::POLLIN, libc::SO_RCVTIMEO, |flags| recv::real(file, bytes, len, flags))
    }

    fn send(file: c_int, bytes: *const c_void, len: usize, flags: c_int) -> isize {
        transfer(file, flags, libc::POLLOUT, libc::SO_SNDTIMEO, |flags| send::real(file, bytes, len, flags))
    }

    fn poll(files: *mut pollfd, count: nfds_t, timeout_ms: c_int) -> c_int {
        let files = std::slice::from_raw_parts_mut(files, count as usize);
        scheduler::wait(Wait::Files(files.to_vec()), after_ms(timeout_ms));
        poll_now(files)
    }

    fn epoll_wait(file: c_int, events: *mut epoll_event, most: c_int, timeout_ms: c_int) -> c_int {
        await_file(file, libc::POLLIN, after_ms(timeout_ms));
        epoll_wait::real(file, events, most, 0)
    }
}

/// Polls files without waiting, and without the scheduler.
pub(crate) fn poll_now(files: &mut [pollfd]) -> c_int {
    // SAFETY: the pointer and the count are those of the slice.
    unsafe { poll::real(files.as_mut_ptr(), files.len() as nfds_t, 0) }
}

impl LocalName {
    fn of(port: u16) -> Self {
        Self { family: libc::AF_UNIX as u16, zero: 0, process: process::id(), port: port.into() }
    }

    fn as_ptr(&self) -> *const sockaddr {
        ptr::from_ref(self).cast()
    }
}

/// `None` for an address of another family.
unsafe fn port_of(address: *const sockaddr) -> Option<u16> {
    // SAFETY: the caller gives a whole address of its family.
    unsafe {
        (c_int::from((*address).sa_family) == libc::AF_INET)
            .then(|| (*address.cast::<sockaddr_in>()).sin_port)
    }
}

fn bind_free_port(file: c_int) -> c_int {
    loop {
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed).max(1).to_be();
        // SAFETY: the name has this length.
        let result = unsafe { bind::real(file, LocalName::of(port).as_ptr(), NAME_BYTES) };
        if result == 0 || io::Error::last_os_error().kind() != io::ErrorKind::AddrInUse {
            return result;
        }
    }
}

/// Makes a call that returns a local name, and writes the IPv4 address of that name.
unsafe fn as_ipv4(
    address: *mut sockaddr,
    len: *mut socklen_t,
    call: impl FnOnce(*mut sockaddr, *mut socklen_t) -> c_int,
) -> c_int {
    let mut name = LocalName::default();
    let mut name_bytes = NAME_BYTES;
    let result = call((&raw mut name).cast(), &mut name_bytes);
    // SAFETY: the caller gives space for `len` bytes, or no address at all.
    unsafe {
        if result >= 0 && !address.is_null() && *len as usize >= size_of::<sockaddr_in>() {
            let sin_addr = libc::in_addr { s_addr: Ipv4Addr::LOCALHOST.to_bits().to_be() };
            let ipv4 = sockaddr_in {
                sin_family: libc::AF_INET as u16,
                sin_port: name.port as u16,
                sin_addr,
                sin_zero: [0; 8],
            };
            address.cast::<sockaddr_in>().write_unaligned(ipv4);
            *len = size_of::<sockaddr_in>() as socklen_t;
        }
    }
    result
}

/// Sends or receives. A blocking socket waits in the scheduler, for as long as its `timeout_option` allows.
fn transfer(
    file: c_int,
    flags: c_int,
    event: c_short,
    timeout_option: c_int,
    call: impl Fn(c_int) -> isize,
) -> isize {
    sometimes_yield();
    loop {
        let result = call(flags | libc::MSG_DONTWAIT);
        if result >= 0 || io::Error::last_os_error().kind() != io::ErrorKind::WouldBlock {
            return result;
        }
        if flags & libc::MSG_DONTWAIT != 0
            || !blocks(file)
            || !await_file(file, event, deadline(file, timeout_option))
        {
            return fail_with(libc::EAGAIN) as isize;
        }
    }
}

fn blocks(file: c_int) -> bool {
    // SAFETY: the call takes no pointers.
    unsafe { libc::fcntl(file, libc::F_GETFL) & libc::O_NONBLOCK == 0 }
}

fn deadline(file: c_int, timeout_option: c_int) -> Option<Duration> {
    // SAFETY: a time is valid when it is zero, and has the given size.
    let time = unsafe {
        let mut time = mem::zeroed::<libc::timeval>();
        let mut len = size_of::<libc::timeval>() as socklen_t;
        libc::getsockopt(file, libc::SOL_SOCKET, timeout_option, (&raw mut time).cast(), &mut len);
        Duration::new(time.tv_sec.unsigned_abs(), time.tv_usec as u32 * 1000)
    };
    (!time.is_zero()).then(|| scheduler::now() + time)
}

/// A negative time-out means none.
fn after_ms(timeout_ms: c_int) -> Option<Duration> {
    u64::try_from(timeout_ms).ok().map(|ms| scheduler::now() + Duration::from_millis(ms))
}

fn await_file(fd: c_int, events: c_short, deadline: Option<Duration>) -> bool {
    scheduler::wait(Wait::Files(vec![pollfd { fd, events, revents: 0 }]), deadline)
}
