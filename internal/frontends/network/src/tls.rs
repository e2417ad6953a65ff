//! TLS on a listener.

use std::{
    fmt,
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use ottla_engine::{
    metrics::ListenerCertificate,
    rules::{NameRules, distinguished_name},
};
use ottla_lean::boxed;
use parking_lot::RwLock;
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsAcceptor;

use crate::{probation::Probation, stream::Stream};

/// How much is read from the socket at a time. By itself, rustls makes a system call for every 4 KiB.
const READ_BYTES: usize = 64 << 10;

/// The TLS of a listener. Its configuration can be replaced while clients are connected; new connections use it.
pub struct Tls {
    config: RwLock<Arc<ServerConfig>>,
    certificate: RwLock<Option<ListenerCertificate>>,
    names: NameRules,
}

impl Tls {
    /// TLS with this configuration. `names` turns the names in certificates of clients into names of users.
    pub fn new(config: Arc<ServerConfig>, names: NameRules) -> Self {
        Self { config: RwLock::new(config), certificate: RwLock::default(), names }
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

    /// Does the handshake. Returns the stream, and the user if the client has a certificate.
    #[boxed(?Send)]
    pub async fn accept(
        &self,
        stream: TcpStream,
        probation: Arc<Probation>,
    ) -> Result<(Stream, Option<String>), HandshakeError> {
        let acceptor = TlsAcceptor::from(self.config());
        let stream =
            Box::new(acceptor.accept(TlsSocket { stream, probation, ahead: BytesMut::new() }).await?);
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let Some(certificate) = certificates.first() else { return Ok((Stream::tls(stream), None)) };
        let subject = distinguished_name(certificate);
        match subject.as_ref().and_then(|subject| self.names.apply(subject)) {
            Some(name) => Ok((Stream::tls(stream), Some(name))),
            None => Err(HandshakeError::Refused(format!(
                "no rule of ssl.principal.mapping.rules fits the subject {:?}",
                subject.unwrap_or_default()
            ))),
        }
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

/// The socket under TLS. It charges received bytes to the probation, because rustls keeps those of a handshake.
#[derive(Debug)]
pub(crate) struct TlsSocket {
    pub(crate) stream: TcpStream,
    probation: Arc<Probation>,
    /// Received bytes that rustls has not taken yet. An idle connection has no buffer.
    ahead: BytesMut,
}

impl AsyncRead for TlsSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, probation, ahead } = &mut *self;
        if ahead.is_empty() {
            ready!(stream.poll_read_ready(context))?;
            let size = if probation.has_passed() { READ_BYTES } else { buffer.remaining() };
            let mut received = BytesMut::with_capacity(size);
            probation.charge(ready!(pin!(stream.read_buf(&mut received)).poll(context))?);
            *ahead = received;
        }
        let len = ahead.len().min(buffer.remaining());
        buffer.put_slice(&ahead[..len]);
        ahead.advance(len);
        if ahead.is_empty() {
            *ahead = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TlsSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
