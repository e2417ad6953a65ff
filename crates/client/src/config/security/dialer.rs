//! [`Dialer`]: opens connections in place of the client.

use std::{io, sync::Arc};

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Hidden;

type Dial = dyn Fn(String, u16) -> BoxFuture<'static, io::Result<Box<dyn Transport>>> + Send + Sync;

/// Opens the connections of a client: through a proxy or a tunnel, or to a stream of a test.
///
/// ```
/// use ottla_client::config::Dialer;
/// use tokio::net::TcpStream;
///
/// // The port of each broker is forwarded to this machine.
/// let dialer = Dialer::new(|_host, port| async move {
///     let stream = TcpStream::connect(("127.0.0.1", port)).await?;
///     stream.set_nodelay(true)?;
///     Ok(stream)
/// });
/// ```
#[derive(Clone, Debug)]
pub struct Dialer(Hidden<Arc<Dial>>);

// The client catches the panics of callbacks. Builders that hold this stay usable in `catch_unwind`.
impl std::panic::UnwindSafe for Dialer {}
impl std::panic::RefUnwindSafe for Dialer {}

impl Dialer {
    /// `dial` gets the unresolved host and the port of a broker, and returns a stream of tokio 1. The client
    /// adds TLS and SASL to it.
    ///
    /// `dial` runs on the client's tokio runtime and must not block. `connect_timeout` limits it. After an
    /// error, the client tries again with a backoff.
    pub fn new<F, S>(dial: impl Fn(String, u16) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        Self(Hidden(Arc::new(move |host, port| {
            dial(host, port).map_ok(|stream| Box::new(stream) as Box<dyn Transport>).boxed()
        })))
    }

    pub(crate) async fn dial(&self, host: &str, port: u16) -> io::Result<Box<dyn Transport>> {
        (self.0.0)(host.to_owned(), port).await
    }
}

/// Any stream in both directions.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Transport for S {}
