//! The state that all connections of a gateway share.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use rustls::ServerConfig;

use crate::{
    cluster::Cluster,
    memory::{CONNECTION_BYTES, Memory},
    notices::Notices,
    translation::Translator,
};

/// Returns the TLS configuration for a new connection, so that certificates can change.
pub type TlsSource = Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

/// Tells whether a client with this address may send a password.
pub type LoginRule = Box<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// The parts of a gateway that all connections use.
pub(crate) struct Shared {
    /// The address of each port.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) advertise: Option<(String, u16)>,
    pub(crate) tls: Option<TlsSource>,
    pub(crate) takes_login_from: LoginRule,
    pub(crate) cluster: Cluster,
    pub(crate) memory: Memory,
    pub(crate) translator: Translator,
    pub(crate) notices: Arc<Notices>,
}

impl Shared {
    pub(crate) fn connection_bytes(&self) -> usize {
        CONNECTION_BYTES * (1 + usize::from(self.tls.is_some()) + usize::from(self.cluster.links.encrypts))
    }
}
