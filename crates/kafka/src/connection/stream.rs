//! The two halves of a connection's stream, with or without TLS.

use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    io::{self, IoSlice},
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::BytesMut;
use ottla_storage::FileRange;
use rustix::buffer::spare_capacity;
use tokio::{
    io::{AsyncBufRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};
use tokio_rustls::server::TlsStream;

use crate::tls::TlsSocket;

/// How much is encrypted and sent at a time. With the overhead of TLS, it fills two of the largest TCP segments.
const TLS_BYTES: usize = 126 << 10;

/// The stream of a connection.
pub(super) enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS.
    Tls(Box<TlsStream<TlsSocket>>),
}

/// Both halves belong to one task, so they never borrow the stream at the same time.
type Shared = Rc<RefCell<Box<TlsStream<TlsSocket>>>>;

/// The half that reads.
pub(super) enum Reader {
    Plain(OwnedReadHalf),
    Tls(Shared),
}

/// The half that writes.
pub(super) enum Writer {
    Plain(OwnedWriteHalf),
    Tls(Shared),
}

impl Stream {
    pub(super) fn split(self) -> (Reader, Writer) {
        match self {
            Self::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (Reader::Plain(reader), Writer::Plain(writer))
            }
            Self::Tls(mut stream) => {
                stream.get_mut().1.set_buffer_limit(Some(TLS_BYTES));
                let shared = Rc::new(RefCell::new(stream));
                (Reader::Tls(shared.clone()), Writer::Tls(shared))
            }
        }
    }
}

impl Reader {
    /// Waits until there is something to read, or the end.
    pub(super) async fn readable(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(reader) => reader.readable().await,
            Self::Tls(stream) => poll_fn(|context| poll_read(stream, context, None).map_ok(|_| ())).await,
        }
    }

    /// Whether the client has closed its side. There may still be something to read.
    pub(super) async fn has_closed(&self) -> bool {
        poll_fn(|context| {
            let polled = match self {
                Self::Plain(reader) => pin!(reader.ready(Interest::READABLE)).poll(context),
                Self::Tls(stream) => {
                    pin!(stream.borrow().get_ref().0.stream.ready(Interest::READABLE)).poll(context)
                }
            };
            Poll::Ready(match polled {
                Poll::Pending => false,
                Poll::Ready(ready) => ready.is_ok_and(|ready| ready.is_read_closed()),
            })
        })
        .await
    }

    /// Reads into the free capacity of a buffer, without waiting. Returns 0 at the end, and `None` if nothing has arrived.
    pub(super) async fn read_now(&mut self, buffer: &mut BytesMut) -> io::Result<Option<usize>> {
        let polled = poll_fn(|context| {
            Poll::Ready(match self {
                Self::Plain(reader) => pin!(reader.read_buf(buffer)).poll(context),
                Self::Tls(stream) => poll_read(stream, context, Some(buffer)),
            })
        });
        match polled.await {
            Poll::Ready(read) => read.map(Some),
            Poll::Pending => Ok(None),
        }
    }
}

/// Waits for decrypted bytes, and moves as many to the buffer as fit into its capacity.
fn poll_read(
    stream: &Shared,
    context: &mut Context<'_>,
    buffer: Option<&mut BytesMut>,
) -> Poll<io::Result<usize>> {
    let mut stream = stream.borrow_mut();
    let mut stream = Pin::new(&mut **stream);
    let decrypted = match ready!(stream.as_mut().poll_fill_buf(context)) {
        Ok(decrypted) => decrypted,
        // Many clients close the connection without saying so in TLS.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => &[],
        Err(error) => return Poll::Ready(Err(error)),
    };
    let Some(buffer) = buffer else { return Poll::Ready(Ok(0)) };
    let len = decrypted.len().min(buffer.capacity() - buffer.len());
    buffer.extend_from_slice(&decrypted[..len]);
    stream.consume(len);
    Poll::Ready(Ok(len))
}

impl Writer {
    pub(super) async fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(writer) => writer.write_vectored(slices).await,
            Self::Tls(stream) => {
                poll_fn(|context| Pin::new(&mut **stream.borrow_mut()).poll_write_vectored(context, slices))
                    .await
            }
        }
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)]).await
    }

    /// Waits until the client accepts more. With TLS, everything that was written before has then been sent.
    pub(super) async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Plain(writer) => writer.writable().await,
            Self::Tls(stream) => {
                poll_fn(|context| Pin::new(&mut **stream.borrow_mut()).poll_flush(context)).await
            }
        }
    }

    /// Whether written bytes may still wait to be sent.
    pub(super) fn needs_flush(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// Sends some bytes of a file, beginning at `at`. Returns how many.
    pub(super) async fn send_file(&mut self, range: &FileRange, at: u64, len: usize) -> io::Result<usize> {
        let file = range.file.as_fd().ok_or(io::Error::from(io::ErrorKind::Unsupported))?;
        match self {
            #[cfg(target_os = "linux")]
            Self::Plain(writer) => {
                let (stream, mut at): (&TcpStream, u64) = (writer.as_ref(), at);
                let sending = stream.async_io(Interest::WRITABLE, || {
                    Ok(rustix::fs::sendfile(stream, file, Some(&mut at), len)?)
                });
                sending.await
            }
            _ => {
                // Once TLS has sent everything, it takes the bytes at once. So a slow client holds them only once.
                self.writable().await?;
                let mut bytes = Vec::with_capacity(len.min(TLS_BYTES));
                rustix::io::pread(file, spare_capacity(&mut bytes), at)?;
                bytes.truncate(len);
                self.write(&bytes).await
            }
        }
    }

    /// Tells the client that nothing follows.
    pub(super) async fn finish(&mut self) {
        if let Self::Tls(stream) = self {
            let _ = poll_fn(|context| Pin::new(&mut **stream.borrow_mut()).poll_shutdown(context)).await;
        }
    }
}
