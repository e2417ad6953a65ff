//! The byte stream of a connection.

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

/// Any stream in both directions.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Transport for S {}

/// The byte stream of a connection.
pub(crate) enum Stream {
    /// A bare socket. Requests on it need no dynamic call, lock or flush.
    Tcp(TcpStream),
    /// TLS, or a stream of the user's dialer. It may hold written bytes back until it is flushed.
    Buffered(Box<dyn Transport>),
}

impl Stream {
    pub(crate) fn transport(&mut self) -> &mut dyn Transport {
        match self {
            Self::Tcp(stream) => stream,
            Self::Buffered(stream) => stream,
        }
    }
}
