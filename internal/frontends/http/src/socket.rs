//! A socket that gives up on a client that does not read. Its response would hold memory for ever.

use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use ottla_network::SocketMemory;
use rustix::io::{Errno, writev};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};

use crate::peer::{Peer, Shortage};

/// How long a client may read nothing during a [`Shortage`], and otherwise.
const SHORTAGE_STALL_MAX: Duration = Duration::from_secs(15);
const STALL_MAX: Duration = Duration::from_secs(600);
/// How often a write that waits tries again.
const STALL_CHECK: Duration = Duration::from_secs(1);

/// The socket of a client.
pub(crate) struct Socket {
    stream: TcpStream,
    memory: SocketMemory,
    peer: Rc<Peer>,
    shortage: Shortage,
    /// While the system reports no space: since when no write has succeeded, and the next attempt.
    stall: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Socket {
    pub(crate) fn new(stream: TcpStream, memory: SocketMemory, peer: Rc<Peer>, shortage: Shortage) -> Self {
        Self { stream, memory, peer, shortage, stall: None }
    }

    pub(crate) async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        self.stream.peek(bytes).await
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, memory, .. } = &mut *self;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *stream).poll_read(context, buffer))?;
        memory.note_read(stream, buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, peer, shortage, stall, .. } = self.get_mut();
        let mut written = Pin::new(&mut *stream).poll_write_vectored(context, slices);
        if written.is_ready() {
            *stall = None;
        }
        while written.is_pending() {
            let (since, check) = stall.get_or_insert_with(|| (Instant::now(), Box::pin(sleep(STALL_CHECK))));
            ready!(check.as_mut().poll(context));
            // The system reports space only when a third of its buffer is free, which can take a slow client minutes.
            match writev(&*stream, slices) {
                Err(Errno::AGAIN)
                    if since.elapsed() >= if shortage() { SHORTAGE_STALL_MAX } else { STALL_MAX } =>
                {
                    return Poll::Ready(Err(ErrorKind::TimedOut.into()));
                }
                Err(Errno::AGAIN) => check.as_mut().reset(Instant::now() + STALL_CHECK),
                // The check stays due, so the next writes fill the remaining space at once.
                result => (written, *since) = (Poll::Ready(result.map_err(io::Error::from)), Instant::now()),
            }
        }
        peer.mark_active();
        written
    }

    /// Otherwise, hyper would copy each response into a buffer that the budget does not count.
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

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn, io::Read};

    use tokio::net::TcpListener;

    use super::*;
    use crate::peer::Port;

    async fn write(socket: &mut Socket) -> io::Result<usize> {
        let bytes = vec![0; 64 << 10];
        poll_fn(|context| Pin::new(&mut *socket).poll_write(context, &bytes)).await
    }

    /// Writes until the socket gives up, and returns how long the last write has waited.
    async fn fill(socket: &mut Socket) -> Duration {
        loop {
            let start = Instant::now();
            if let Err(error) = write(socket).await {
                assert_eq!(error.kind(), ErrorKind::TimedOut);
                return start.elapsed();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_stays_and_one_that_pauses_goes_early_only_in_a_shortage() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, address) = listener.accept().await.unwrap();
        let is_short = Rc::new(Cell::new(false));
        let shared = is_short.clone();
        let memory = SocketMemory::new(&stream, &ottla_budget::Headroom::default());
        let mut socket = Socket::new(
            stream,
            memory,
            Rc::new(Peer::new(address, Port::Main)),
            Rc::new(move || shared.get()),
        );
        assert_eq!(fill(&mut socket).await.as_secs(), STALL_MAX.as_secs());

        is_short.set(true);
        client.read_exact(&mut vec![0; 512 << 10]).unwrap();
        let start = Instant::now();
        write(&mut socket).await.unwrap();
        assert_eq!(fill(&mut socket).await.as_secs(), SHORTAGE_STALL_MAX.as_secs());
        // The space that the client has made takes many writes. They must not each wait for a check.
        assert!(start.elapsed() < 2 * SHORTAGE_STALL_MAX);
    }
}
