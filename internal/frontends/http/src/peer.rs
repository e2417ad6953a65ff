//! The client of a connection, and the port that it has reached.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
};

use ottla_network::OpenConnection;
use tokio::time::Instant;

/// Tells whether others may need what a client holds that does not read.
pub(crate) type Shortage = Rc<dyn Fn() -> bool>;

/// The purpose of a listener.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Port {
    /// `http.listen`.
    Main,
    /// `registry.listen`.
    Registry,
}

/// The client of a connection.
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// Whether it has connected to `registry.listen`, which serves only the registry and the health checks.
    pub(crate) is_on_registry_port: bool,
    pub(crate) has_tls: Cell<bool>,
    /// Whether one of its requests has passed authentication.
    pub(crate) is_admitted: Cell<bool>,
    /// The password of its last login, if that has succeeded.
    pub(crate) proven: Cell<Option<ottla_network::PasswordHash>>,
    pub(crate) last_active: Cell<Instant>,
    /// Counts the connection among all connections and among those of workers, once it has asked for jobs.
    pub(crate) worker: RefCell<Option<(OpenConnection, Rc<()>)>>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, port: Port) -> Self {
        Self {
            proven: Cell::new(None),
            address,
            worker: RefCell::default(),
            is_on_registry_port: port == Port::Registry,
            has_tls: false.into(),
            is_admitted: false.into(),
            last_active: Instant::now().into(),
        }
    }

    pub(crate) fn is_worker(&self) -> bool {
        self.worker.borrow().is_some()
    }

    /// Notes a request, or a part of a response.
    pub(crate) fn mark_active(&self) {
        self.last_active.set(Instant::now());
    }
}
