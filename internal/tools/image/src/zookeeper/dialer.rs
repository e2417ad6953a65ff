//! Opens a session as soon as a server exists.
//!
//! Docker knows a service's name only once its container runs. Until then, it asks the host's name servers, which can take ten
//! seconds. So lookups overlap.

use std::{
    net::{SocketAddr, ToSocketAddrs},
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use super::Session;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const LOOKUPS_MAX: usize = 64;

pub struct Dialer {
    /// Each running lookup holds a clone.
    server: Arc<str>,
    pause: Duration,
    has_dialled: bool,
}

impl Dialer {
    pub fn new(server: &str) -> Self {
        Self { server: server.into(), pause: FIRST_PAUSE, has_dialled: false }
    }

    /// Tries until it succeeds. The pauses grow, also from one call to the next. `on_found` runs when the server's name is known.
    pub fn next_session(&mut self, on_found: impl Fn()) -> Session {
        loop {
            if self.has_dialled {
                thread::park_timeout(self.pause);
            }
            self.has_dialled = true;
            let addresses = self.addresses();
            on_found();
            if let Ok(session) = Session::open(&addresses) {
                return session;
            }
        }
    }

    fn addresses(&mut self) -> Vec<SocketAddr> {
        let (sender, found) = mpsc::channel();
        loop {
            self.pause = PAUSE_MAX.min(self.pause + self.pause / 25);
            if Arc::strong_count(&self.server) <= LOOKUPS_MAX {
                let server = self.server.clone();
                let sender = sender.clone();
                // After any failure, the next round tries again.
                let _ = thread::Builder::new().name("zookeeper-name".into()).spawn(move || {
                    if let Ok(addresses) = server.to_socket_addrs() {
                        let _ = sender.send(addresses.collect());
                    }
                });
            }
            if let Ok(addresses) = found.recv_timeout(self.pause) {
                return addresses;
            }
        }
    }
}
