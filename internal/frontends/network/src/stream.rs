//! The two halves of a connection's stream, with or without TLS.

use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    io::{self, IoSlice},
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use ottla_budget::Headroom;
use ottla_storage::FileRange;
use rustix::buffer::spare_capacity;
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};
use tokio_rustls::server::TlsStream;

use crate::{probation::Probation, socket_memory::SocketMemory};

/// How much is read from the socket at a time. By itself, rustls makes a system call for every 4 KiB.
const READ_BYTES: usize = 64 << 10;
/// How much is encrypted and sent at a time. With the overhead of TLS, it fills two of the largest TCP segments.
const TLS_BYTES: usize = 126 << 10;

/// The stream of a connection. Both halves belong to one task.
#[derive(Debug)]
pub struct Stream {
    /// The half that reads.
    pub reader: Reader,
    /// The half that writes.
    pub writer: Writer,
}

/// The half of a stream that reads.
#[derive(Debug)]
pub struct Reader(Half<(OwnedReadHalf, SocketMemory)>);

/// The half of a stream that writes.
#[derive(Debug)]
pub struct Writer(Half<OwnedWriteHalf>);

#[derive(Debug)]
enum Half<T> {
    Plain(T),
    Tls(Shared),
}

/// The halves never borrow the stream at the same time.
type Shared = Rc<RefCell<Box<TlsStream<TlsSocket>>>>;

impl Stream {
    /// A stream without TLS.
    pub fn plain(socket: TcpStream, headroom: &Headroom) -> Self {
        let memory = SocketMemory::new(&socket, headroom);
        let (reader, writer) = socket.into_split();
        Self { reader: Reader(Half::Plain((reader, memory))), writer: Writer(Half::Plain(writer)) }
    }

    pub(crate) fn tls(mut stream: Box<TlsStream<TlsSocket>>) -> Self {
        stream.get_mut().1.set_buffer_limit(Some(TLS_BYTES));
        let shared = Rc::new(RefCell::new(stream));
        Self { reader: Reader(Half::Tls(shared.clone())), writer: Writer(Half::Tls(shared)) }
    }
}

impl Reader {
    /// Waits until there is something to read, or the end.
    pub async fn readable(&mut self) -> io::Result<()> {
        match &self.0 {
            Half::Plain((reader, _)) => reader.readable().await,
            Half::Tls(_) => poll_fn(|context| self.poll_readable(context)).await,
        }
    }

    /// Polls [`readable`](Self::readable).
    pub fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Half::Plain((reader, _)) => reader.as_ref().poll_read_ready(context),
            Half::Tls(stream) => poll_decrypted(stream, context, None).map_ok(|_| ()),
        }
    }

    /// Whether the client has closed its side. There may still be something to read.
    pub async fn has_closed(&self) -> bool {
        poll_fn(|context| {
            let polled = match &self.0 {
                Half::Plain((reader, _)) => pin!(reader.ready(Interest::READABLE)).poll(context),
                Half::Tls(stream) => {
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
    pub async fn read_now(&mut self, buffer: &mut BytesMut) -> io::Result<Option<usize>> {
        match poll_fn(|context| Poll::Ready(self.poll_read(context, buffer))).await {
            Poll::Ready(read) => read.map(Some),
            Poll::Pending => Ok(None),
        }
    }

    /// Reads into the free capacity of a buffer. Returns 0 at the end.
    pub fn poll_read(&mut self, context: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Half::Plain((reader, memory)) => {
                let read = ready!(pin!(reader.read_buf(buffer)).poll(context))?;
                memory.note_read(reader.as_ref(), read);
                Poll::Ready(Ok(read))
            }
            Half::Tls(stream) => poll_decrypted(stream, context, Some(buffer)),
        }
    }
}

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
fn unsent_bytes(socket: &TcpStream) -> Option<i32> {
    use rustix::ioctl::{Getter, Opcode, ioctl};
    const SIOCOUTQ: Opcode = 0x5411;
    // SAFETY: on these systems, this request writes one C integer.
    unsafe { ioctl(socket, Getter::<SIOCOUTQ, i32>::new()) }.ok()
}

#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
fn unsent_bytes(_: &TcpStream) -> Option<i32> {
    None
}

/// Waits for decrypted bytes, and moves as many to the buffer as fit into its capacity.
fn poll_decrypted(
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
    /// Writes some of these bytes, and returns how many.
    pub async fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        poll_fn(|context| self.poll_write(context, slices)).await
    }

    /// Polls [`write_vectored`](Self::write_vectored).
    pub fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            // `send` is cheaper than `writev`, which passes through the kernel's code for files.
            Half::Plain(writer) if slices.len() == 1 => Pin::new(writer).poll_write(context, &slices[0]),
            Half::Plain(writer) => Pin::new(writer).poll_write_vectored(context, slices),
            Half::Tls(stream) => Pin::new(&mut **stream.borrow_mut()).poll_write_vectored(context, slices),
        }
    }

    /// Sends the bytes that TLS still holds.
    pub fn poll_flush(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &self.0 {
            Half::Plain(_) => Poll::Ready(Ok(())),
            Half::Tls(stream) => Pin::new(&mut **stream.borrow_mut()).poll_flush(context),
        }
    }

    /// Writes some of these bytes, and returns how many.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)]).await
    }

    /// Waits until the client accepts more. With TLS, everything that was written before has then been sent.
    pub async fn writable(&self) -> io::Result<()> {
        match &self.0 {
            Half::Plain(writer) => writer.writable().await,
            Half::Tls(_) => poll_fn(|context| self.poll_flush(context)).await,
        }
    }

    /// How many bytes the client has not taken from the socket yet, if the system tells. A socket has space for megabytes, so it
    /// becomes writable only seldom for a slow client.
    pub fn unsent_bytes(&self) -> Option<i32> {
        match &self.0 {
            Half::Plain(writer) => unsent_bytes(writer.as_ref()),
            Half::Tls(stream) => unsent_bytes(&stream.borrow().get_ref().0.stream),
        }
    }

    /// Whether the client has taken bytes from the socket since the last call. `unsent` keeps the count between calls.
    pub fn is_draining(&self, unsent: &mut Option<i32>) -> bool {
        let before = std::mem::replace(unsent, self.unsent_bytes());
        before.is_some() && before != *unsent
    }

    /// Whether written bytes may still wait to be sent.
    pub fn needs_flush(&self) -> bool {
        matches!(self.0, Half::Tls(_))
    }

    /// Sends some bytes of a file, beginning at `at`. Returns how many.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if the file no longer gives its descriptor. The caller must then read the bytes again.
    pub async fn send_file(&mut self, range: &FileRange, at: u64, len: usize) -> io::Result<usize> {
        // Pages can be evicted during a wait, so each attempt asks for the descriptor again.
        let file = || range.file.as_fd().ok_or(io::Error::from(io::ErrorKind::Unsupported));
        match &self.0 {
            #[cfg(target_os = "linux")]
            Half::Plain(writer) => {
                let stream: &TcpStream = writer.as_ref();
                let mut at: u64 = at;
                let sending = stream.async_io(Interest::WRITABLE, || {
                    Ok(rustix::fs::sendfile(stream, file()?, Some(&mut at), len)?)
                });
                sending.await
            }
            _ => {
                // Once TLS has sent everything, it takes the bytes at once. So a slow client holds them only once.
                self.writable().await?;
                let mut bytes = Vec::with_capacity(len.min(TLS_BYTES));
                rustix::io::pread(file()?, spare_capacity(&mut bytes), at)?;
                bytes.truncate(len);
                self.write(&bytes).await
            }
        }
    }

    /// Has the connection end with a reset when both halves are dropped. Unsent bytes are lost.
    pub fn reset(self) -> io::Result<()> {
        match self.0 {
            Half::Plain(writer) => writer.as_ref().set_zero_linger().map(|()| writer.forget()),
            Half::Tls(stream) => stream.borrow().get_ref().0.stream.set_zero_linger(),
        }
    }

    /// Tells the client that nothing follows.
    pub async fn finish(&mut self) {
        let shut_down = poll_fn(|context| match &mut self.0 {
            Half::Plain(writer) => Pin::new(writer).poll_shutdown(context),
            Half::Tls(stream) => Pin::new(&mut **stream.borrow_mut()).poll_shutdown(context),
        });
        let _ = shut_down.await;
    }
}

/// The socket under TLS. It charges received bytes to the probation, because rustls keeps those of a handshake.
#[derive(Debug)]
pub(crate) struct TlsSocket {
    pub(crate) stream: TcpStream,
    pub(crate) memory: SocketMemory,
    pub(crate) probation: Arc<Probation>,
    /// Received bytes that rustls has not taken yet. An idle connection has no buffer.
    pub(crate) ahead: BytesMut,
}

impl AsyncRead for TlsSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, memory, probation, ahead } = &mut *self;
        if ahead.is_empty() {
            ready!(stream.poll_read_ready(context))?;
            let size = if probation.has_passed() { READ_BYTES } else { buffer.remaining() };
            let mut received = BytesMut::with_capacity(size);
            probation.charge(ready!(pin!(stream.read_buf(&mut received)).poll(context))?);
            memory.note_read(stream, received.len());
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{io::Write, net, thread};

    use ottla_budget::{Host, HostUsage};
    use rustix::net::sockopt::socket_recv_buffer_size;
    use tokio::net::TcpListener;

    use super::*;

    const MIB: usize = 1 << 20;
    const CLIENTS: usize = 24;

    struct Mib(usize);

    impl Host for Mib {
        fn usage(&self) -> Option<HostUsage> {
            Some(HostUsage { limit: self.0 * MIB, ..HostUsage::default() })
        }

        fn report_shortage(&self, _: HostUsage) {}
    }

    /// Reads from quick clients, one after another. Returns the sizes of their receive buffers.
    async fn buffers_on(host: Mib) -> Vec<usize> {
        let headroom = Headroom::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        headroom.watch(Box::new(host));
        headroom.measure();
        let mut open = Vec::new();
        let mut buffer = BytesMut::with_capacity(MIB);
        for _ in 0..CLIENTS {
            let mut client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let sending = thread::spawn(move || client.write_all(&vec![0; 8 * MIB]).unwrap());
            let socket = listener.accept().await.unwrap().0;
            let same = rustix::io::dup(&socket).unwrap();
            let mut stream = Stream::plain(socket, &headroom);
            while poll_fn(|context| stream.reader.poll_read(context, &mut buffer)).await.unwrap() > 0 {
                buffer.clear();
            }
            sending.join().unwrap();
            open.push((stream, same));
        }
        open.iter().map(|(_, socket)| socket_recv_buffer_size(socket).unwrap()).collect()
    }

    #[tokio::test]
    async fn the_receive_buffers_of_quick_clients_grow_only_as_far_as_the_host_allows() {
        let most = 2 * MIB + CLIENTS * (128 << 10);
        let small = buffers_on(Mib(32)).await;
        let large = buffers_on(Mib(4096)).await;
        assert!(small.iter().sum::<usize>() <= most, "{small:?}");
        assert!(large.iter().sum::<usize>() > most, "{large:?}");
    }
}
