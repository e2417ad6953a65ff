//! TLS on a listener.

use std::{fmt, io, sync::Arc};

use bytes::BytesMut;
use ottla_budget::Headroom;
use ottla_engine::{
    diagnostics::metrics::ListenerCertificate,
    rules::{NameRules, distinguished_name},
};
use parking_lot::RwLock;
use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::{
    probation::Probation,
    socket_memory::SocketMemory,
    stream::{Stream, TlsSocket},
};

/// The TLS of a listener. Its configuration can be replaced while clients are connected; new connections use it.
pub struct Tls {
    config: RwLock<Arc<ServerConfig>>,
    certificate: RwLock<Option<ListenerCertificate>>,
    names: NameRules,
    shares_names: bool,
}

/// The user that a client's certificate names. [`Passwords::check_certificate`](crate::Passwords::check_certificate) decides whether
/// it may log in.
pub struct CertificateUser {
    pub(crate) name: String,
    /// Whether a password with this name belongs to the same user.
    pub(crate) shares_name: bool,
    /// Whether the mapping rule has begun the name with a fixed text.
    pub(crate) has_prefix: bool,
}

impl Tls {
    /// TLS with this configuration. `names` turns the names in certificates of clients into names of users.
    pub fn new(config: Arc<ServerConfig>, names: NameRules) -> Self {
        Self { config: RwLock::new(config), certificate: RwLock::default(), names, shares_names: false }
    }

    /// Says whether a certificate and a password with the same name belong to the same user.
    #[must_use]
    pub fn sharing_names(self, shares_names: bool) -> Self {
        Self { shares_names, ..self }
    }

    /// Replaces the configuration, for example after a certificate was renewed.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        *self.config.write() = config;
    }

    /// The current configuration.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.config.read().clone()
    }

    /// Records when the current certificate expires.
    pub fn set_certificate(&self, certificate: Option<ListenerCertificate>) {
        *self.certificate.write() = certificate;
    }

    /// When the current certificate expires.
    pub fn certificate(&self) -> Option<ListenerCertificate> {
        self.certificate.read().clone()
    }
}

/// Does the handshake. Returns the stream, and the user if the client has a certificate.
pub async fn accept_tls(
    tls: &Tls,
    stream: TcpStream,
    probation: Arc<Probation>,
    headroom: &Headroom,
) -> Result<(Stream, Option<CertificateUser>), HandshakeError> {
    let acceptor = TlsAcceptor::from(tls.config());
    let memory = SocketMemory::new(&stream, headroom);
    let stream =
        Box::new(acceptor.accept(TlsSocket { stream, memory, probation, ahead: BytesMut::new() }).await?);
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let Some(certificate) = certificates.first() else { return Ok((Stream::tls(stream), None)) };
    let subject = distinguished_name(certificate);
    match subject.as_ref().and_then(|subject| tls.names.apply(subject)) {
        Some(name) => {
            // Nobody gives a user with a password a whole subject as its name by chance.
            let shares_name = tls.shares_names || subject.as_ref() == Some(&name);
            let has_prefix = subject.is_some_and(|it| tls.names.gives_prefix(&it));
            Ok((Stream::tls(stream), Some(CertificateUser { name, shares_name, has_prefix })))
        }
        None => Err(HandshakeError::Refused(format!(
            "no rule of ssl.principal.mapping.rules fits the subject {:?}",
            subject.unwrap_or_default()
        ))),
    }
}

/// The reasons why a handshake fails.
#[derive(Debug)]
pub enum HandshakeError {
    /// The connection has ended. Health checks connect and close without a word.
    Io(io::Error),
    /// The client does not speak TLS.
    NoTls,
    /// One side does not accept the other.
    Refused(String),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        use rustls::{CertificateError, Error, InvalidMessage};
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Self::NoTls,
            // rustls would print the reason in its form for debugging.
            Some(Error::InvalidCertificate(CertificateError::Other(why))) => {
                Self::Refused(format!("invalid peer certificate: {why}"))
            }
            Some(_) => Self::Refused(error.to_string()),
            None => Self::Io(error),
        }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("names", &self.names).finish_non_exhaustive()
    }
}
