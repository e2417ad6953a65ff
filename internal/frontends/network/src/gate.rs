//! Listeners that refuse connections while their protocol is served elsewhere.
//!
//! The refusal comes from TCP, because many clients try the next address of a name only then.

use std::{io, net, time::Duration};

use rustix::net::{Shutdown, sockopt};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::watch,
    time::sleep,
};

/// The number of connections that wait until the broker accepts them.
const BACKLOG: u32 = 4096;
/// The pause before a listener tries its address again.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Opens and closes some listeners. They are closed at first. A clone controls the same listeners.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    is_open: watch::Sender<bool>,
    /// How many of them do not listen.
    closed: watch::Sender<usize>,
}

/// The address of a listener behind a gate.
pub(crate) struct Gated {
    gate: Gate,
    address: net::SocketAddr,
    is_v6_only: bool,
    /// A socket that is bound and does not listen. It keeps other programs from the address.
    reserved: Option<TcpSocket>,
}

impl Gate {
    /// Returns when all listeners take connections.
    pub async fn open(&self) {
        self.is_open.send_replace(true);
        let _ = self.closed.subscribe().wait_for(|closed| *closed == 0).await;
    }

    /// Refuses new connections. Accepted ones stay.
    pub fn close(&self) {
        self.is_open.send_replace(false);
    }

    pub(crate) fn add(&self, socket: net::TcpListener) -> io::Result<Gated> {
        let address = socket.local_addr()?;
        let is_v6_only = address.is_ipv6() && sockopt::ipv6_v6only(&socket)?;
        let mut gated = Gated { gate: self.clone(), address, is_v6_only, reserved: None };
        gated.stop_listening(socket);
        Ok(gated)
    }
}

impl Gated {
    /// Runs `accept` whenever the gate is open, until it returns.
    pub(crate) async fn run(mut self, accept: impl AsyncFn(&TcpListener), report: impl Fn(&str)) {
        let mut is_open = self.gate.is_open.subscribe();
        while is_open.wait_for(|it| *it).await.is_ok() {
            let listener = match self.listen() {
                Ok(listener) => listener,
                Err(error) => {
                    report(&format!("{}: {error}", self.address));
                    sleep(FAILURE_PAUSE).await;
                    continue;
                }
            };
            self.gate.closed.send_modify(|closed| *closed -= 1);
            tokio::select! {
                biased;
                _ = is_open.wait_for(|it| !*it) => {}
                () = accept(&listener) => return,
            }
            self.stop_listening(listener);
        }
    }

    fn listen(&mut self) -> io::Result<TcpListener> {
        let socket = self.reserved.take().map_or_else(|| self.reserve(), Ok)?;
        socket.set_reuseaddr(true)?;
        socket.listen(BACKLOG)
    }

    fn stop_listening(&mut self, listener: impl std::os::fd::AsFd) {
        self.gate.closed.send_modify(|closed| *closed += 1);
        // A child process that is just starting has a copy of the socket, which would go on listening.
        let _ = rustix::net::shutdown(&listener, Shutdown::Read);
        drop(listener);
        // macOS drops the connections to a reserved port, instead of refusing them.
        if cfg!(target_os = "linux") {
            // `listen` tries again, and reports the error.
            self.reserved = self.reserve().ok();
        }
    }

    fn reserve(&self) -> io::Result<TcpSocket> {
        let socket = if self.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if self.is_v6_only {
            sockopt::set_ipv6_v6only(&socket, true)?;
        }
        // Earlier connections may still have the port. But with the option left on, Linux would let others bind it too.
        socket.set_reuseaddr(true)?;
        socket.bind(self.address)?;
        socket.set_reuseaddr(false)?;
        Ok(socket)
    }
}
