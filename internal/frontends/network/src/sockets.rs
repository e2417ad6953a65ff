//! Takes the next connection from a listener, with the same socket options for all protocols.

use std::{io, net::SocketAddr, time::Duration};

use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};

/// After this much silence, the operating system checks whether the client is still there.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// The pause after a failure. Most likely the process has no free file descriptors, so an immediate retry would fail too.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// Waits for a connection, and returns it with the client's address. Reports each failure of the listener, and tries again.
pub async fn next_connection(listener: &TcpListener, report: impl Fn(&io::Error)) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((socket, peer)) => match set_options(&socket) {
                Ok(()) => return (socket, peer),
                Err(error) => tracing::debug!("a new connection cannot be served: {error}"),
            },
            // The client has left already, as port scanners do.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                report(&error);
                sleep(FAILURE_PAUSE).await;
            }
        }
    }
}

/// Limits the unsent bytes of a socket to a thousandth of the host's memory. By default, each slow client holds up to 4 MiB of
/// buffers or of page cache, which the kernel cannot reclaim. Bytes in flight do not count, so distant clients stay fast.
#[cfg(target_os = "linux")]
pub(crate) fn limit_unsent(socket: &TcpStream, host_bytes: usize) {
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
    let Ok(bytes @ ..0x40_0000) = c_int::try_from(host_bytes >> 10) else { return };
    let (value, len) = ((&raw const bytes).cast(), size_of_val(&bytes) as u32);
    // SAFETY: the socket is open, and the option reads one C integer. After a failure, the socket keeps the default.
    unsafe { setsockopt(socket.as_raw_fd(), IPPROTO_TCP, TCP_NOTSENT_LOWAT, value, len) };
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn limit_unsent(_: &TcpStream, _: usize) {}

fn set_options(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    // Keepalive detects clients that vanished without closing the connection, even while a response waits for them.
    sockopt::set_socket_keepalive(socket, true)?;
    // A socket that lacks this option keeps the time of the system.
    let _ = sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE);
    Ok(())
}
