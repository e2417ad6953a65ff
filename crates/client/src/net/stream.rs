//! The byte stream of a connection.

use tokio::net::TcpStream;

use crate::config::security::dialer::Transport;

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
