//! A port on the loopback interface that can be closed and opened again.
//!
//! On Linux, a closed port stays reserved. A socket is bound to it but does not listen, so connections are refused and
//! no other program gets the port. macOS would drop those connections, and their clients would hang.

use std::{
    future::Future,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{oneshot, watch},
    task::JoinHandle,
};

/// How many connections the operating system may accept before the program does. This is also the number
/// accepted while a broker is frozen.
const BACKLOG: u32 = 1024;

/// How long to wait after accepting a connection has failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(5);

/// A TCP port of 127.0.0.1.
#[derive(Debug)]
pub(crate) struct TcpPort {
    address: SocketAddr,
    state: PortState,
}

#[derive(Debug)]
enum PortState {
    Closed(Option<TcpSocket>),
    Open {
        stop: oneshot::Sender<()>,
        task: JoinHandle<()>,
    },
    /// Temporary state while the port is being opened or closed.
    Moving,
}

impl PortState {
    fn closed(socket: TcpSocket) -> Self {
        Self::Closed(cfg!(target_os = "linux").then_some(socket))
    }
}

impl TcpPort {
    /// Reserves a free port.
    pub(crate) fn new() -> Self {
        let socket = reserve((Ipv4Addr::LOCALHOST, 0).into());
        let address = socket.local_addr().expect("a bound socket has an address");
        Self { address, state: PortState::closed(socket) }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts listening. `serve` runs for each connection, in a separate task. While `paused` is true, only
    /// the operating system accepts connections.
    pub(crate) fn open<F>(
        &mut self,
        paused: watch::Receiver<bool>,
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        match std::mem::replace(&mut self.state, PortState::Moving) {
            PortState::Closed(socket) => {
                let socket = socket.unwrap_or_else(|| reserve(self.address));
                let listener = socket.listen(BACKLOG).expect("a port that is bound can be listened on");
                let (stop, stopped) = oneshot::channel();
                let task = tokio::spawn(async move {
                    tokio::select! {
                        // The sender never sends anything: dropping it is the signal.
                        _ = stopped => {}
                        () = accept(&listener, paused, serve) => {}
                    }
                    stop_listening(listener);
                });
                self.state = PortState::Open { stop, task };
            }
            open => self.state = open,
        }
    }

    /// Stops listening. Existing connections stay open.
    pub(crate) async fn close(&mut self) {
        match std::mem::replace(&mut self.state, PortState::Moving) {
            PortState::Open { stop, task } => {
                drop(stop);
                // The task has no result. Even if it panicked, the listener is closed.
                let _ = task.await;
                self.state = PortState::closed(reserve(self.address));
            }
            closed => self.state = closed,
        }
    }
}

/// A socket that is bound to an address but does not listen.
fn reserve(address: SocketAddr) -> TcpSocket {
    let bind = || {
        let socket = TcpSocket::new_v4()?;
        // Earlier connections in TIME_WAIT must not block the port.
        #[cfg(unix)]
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok::<_, std::io::Error>(socket)
    };
    bind().unwrap_or_else(|error| panic!("cannot bind {address}: {error}"))
}

/// Closing the socket is not enough. A process that another thread is starting has a copy of it for a moment, and
/// the port could not be bound again.
fn stop_listening(listener: TcpListener) {
    #[cfg(target_os = "linux")]
    if let Ok(listener) = listener.into_std() {
        let socket = std::net::TcpStream::from(std::os::fd::OwnedFd::from(listener));
        let _ = socket.shutdown(std::net::Shutdown::Read);
    }
    #[cfg(not(target_os = "linux"))]
    drop(listener);
}

async fn accept<F>(
    listener: &TcpListener,
    mut paused: watch::Receiver<bool>,
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    loop {
        until(&mut paused, false).await;
        tokio::select! {
            biased;
            () = until(&mut paused, true) => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    tokio::spawn(serve(stream));
                }
                // The peer has disconnected, or there are no file descriptors left. Later attempts may
                // succeed.
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }
}

/// Waits until a flag has this value. Waits forever if the sender is gone.
pub(crate) async fn until(flag: &mut watch::Receiver<bool>, wanted: bool) {
    let gone = flag.wait_for(|value| *value == wanted).await.is_err();
    if gone {
        std::future::pending().await
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[tokio::test]
    async fn a_port_opens_without_a_reservation() {
        let mut port = TcpPort::new();
        // The reservation stays, so that no other test gets the port.
        let _reserved = std::mem::replace(&mut port.state, PortState::Closed(None));
        port.open(watch::channel(false).1, async |_| {});
        TcpStream::connect(port.address()).await.unwrap();
    }

    #[tokio::test]
    async fn a_copy_of_the_socket_does_not_keep_the_port_open() {
        let mut port = TcpPort::new();
        let PortState::Closed(Some(socket)) = &port.state else { panic!("a new port is closed") };
        let _copy = socket.as_fd().try_clone_to_owned().unwrap();
        port.open(watch::channel(false).1, async |_| {});
        TcpStream::connect(port.address()).await.unwrap();
        port.close().await;
        let refused = TcpStream::connect(port.address()).await.unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    }
}
