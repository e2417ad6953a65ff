//! Keeps the kernel's buffers of a socket within its [share](SocketShare) of the host's memory.
//!
//! The kernel enlarges a receive buffer when the broker reads. So the broker checks the size after reading, before the client can
//! fill the new space. A buffer whose size is set never grows again, so the broker sets it only if the memory for sockets is short.

use ottla_budget::{Headroom, SocketShare};
use rustix::net::sockopt::{set_socket_recv_buffer_size, socket_recv_buffer_size};
use tokio::net::TcpStream;

/// The broker checks the size after this many bytes. Fewer cause little growth.
const CHECK_BYTES: usize = 16 << 10;

/// The memory of one socket. Its owner must [report](Self::note_read) each read.
#[derive(Debug)]
pub struct SocketMemory {
    share: SocketShare,
    /// The bytes that were read since the last check. `None` once the size is set.
    unchecked: Option<usize>,
}

impl SocketMemory {
    /// Counts a new socket, and limits its unsent bytes.
    pub fn new(socket: &TcpStream, headroom: &Headroom) -> Self {
        let share = SocketShare::new(headroom);
        if let Some(bytes) = share.own_bytes() {
            limit_unsent(socket, bytes);
        }
        let mut memory = Self { share, unchecked: None };
        memory.check(socket);
        memory
    }

    /// Notes that this many bytes were read from the socket.
    #[inline]
    pub fn note_read(&mut self, socket: &TcpStream, bytes: usize) {
        if let Some(unchecked) = &mut self.unchecked {
            *unchecked += bytes;
            if *unchecked >= CHECK_BYTES {
                self.check(socket);
            }
        }
    }

    fn check(&mut self, socket: &TcpStream) {
        self.unchecked = Some(0);
        let Ok(size) = socket_recv_buffer_size(socket) else { return };
        let Some(allowed) = self.share.resize(size) else { return };
        // Linux doubles the value, after it has lowered it to `net.core.rmem_max`.
        if set_socket_recv_buffer_size(socket, allowed / 2).is_ok() {
            self.share.resize(socket_recv_buffer_size(socket).unwrap_or(allowed));
            self.unchecked = None;
        }
    }
}

/// Limits the unsent bytes of a socket. By default, each slow client holds up to 4 MiB of
/// buffers or of page cache, which the kernel cannot reclaim. Bytes in flight do not count, so distant clients stay fast.
#[cfg(target_os = "linux")]
fn limit_unsent(socket: &TcpStream, bytes: usize) {
    use std::{
        ffi::{c_int, c_void},
        os::fd::AsRawFd,
    };
    const IPPROTO_TCP: c_int = 6;
    const TCP_NOTSENT_LOWAT: c_int = 25;
    // rustix lacks this option.
    unsafe extern "C" {
        fn setsockopt(socket: c_int, level: c_int, name: c_int, value: *const c_void, len: u32) -> c_int;
    }
    let Ok(bytes @ ..0x40_0000) = c_int::try_from(bytes) else { return };
    let value = (&raw const bytes).cast();
    let len = size_of_val(&bytes) as u32;
    // SAFETY: the socket is open, and the option reads one C integer. After a failure, the socket keeps the default.
    unsafe { setsockopt(socket.as_raw_fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, value, len) };
}

#[cfg(not(target_os = "linux"))]
fn limit_unsent(_: &TcpStream, _: usize) {}
