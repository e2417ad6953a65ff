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

fn set_options(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    // Keepalive detects clients that vanished without closing the connection, even while a response waits for them.
    sockopt::set_socket_keepalive(socket, true)?;
    // A socket that lacks this option keeps the time of the system.
    let _ = sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE);
    Ok(())
}
