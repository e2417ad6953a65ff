//! Frames on the socket of a client or a broker. An idle socket has no buffer.

use std::future::pending;

use ottla_client::link::{Link, ReachedBy, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    error::{Error, Result},
    memory::{Frame, LENGTH_BYTES, Memory, Pool, SMALL_BYTES, hurry},
};

/// How much is copied or encrypted at a time. While others wait for memory, each piece must move within the patience.
const PIECE_BYTES: usize = 32 << 10;
/// The maximum length of a request. The first bytes of TLS and of HTTP read as greater lengths.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// The socket of a peer.
pub(crate) enum Socket {
    Client(Box<dyn Transport>),
    Broker(Box<Link>),
}

impl Socket {
    fn stream(&mut self) -> &mut dyn Transport {
        match self {
            Self::Client(stream) => stream,
            Self::Broker(link) => link.stream(),
        }
    }

    fn closed(&self) -> Error {
        match self {
            Self::Client(_) => Error::Ended,
            Self::Broker(_) => Error::BrokerClosed,
        }
    }
}

/// The start of a frame. The rest is still in the socket.
pub(crate) struct Head {
    /// Up to [`SMALL_BYTES`], from the length field on.
    pub(crate) bytes: Vec<u8>,
    /// The size of the frame with its length field.
    size: usize,
}

impl Head {
    pub(crate) fn is_whole(&self) -> bool {
        self.bytes.len() == self.size
    }

    /// The bytes after the length field.
    pub(crate) fn content(&self) -> &[u8] {
        &self.bytes[LENGTH_BYTES..]
    }
}

/// One side of a connection.
pub(crate) struct Peer {
    socket: Socket,
    /// The length field of the next frame, of which `arrived` bytes are there.
    length: [u8; LENGTH_BYTES],
    arrived: usize,
}

impl Peer {
    pub(crate) fn new(socket: Socket) -> Self {
        Self { socket, length: [0; LENGTH_BYTES], arrived: 0 }
    }

    /// How a broker was found.
    pub(crate) fn reached_by(&self) -> ReachedBy {
        match &self.socket {
            Socket::Broker(link) => link.reached_by,
            Socket::Client(_) => ReachedBy::FixedIdentity,
        }
    }

    /// Waits until the next frame begins. Cancelling this loses nothing.
    pub(crate) async fn ready(&mut self) -> Result {
        while self.arrived < LENGTH_BYTES {
            match self.socket.stream().read(&mut self.length[self.arrived..]).await {
                Ok(0) | Err(_) => return Err(self.socket.closed()),
                Ok(count) => self.arrived += count,
            }
        }
        Ok(())
    }

    /// Returns if the peer closes the connection before it sends another frame.
    pub(crate) async fn gone(&mut self) {
        if self.ready().await.is_ok() {
            pending().await
        }
    }

    /// Reads the start of the next frame.
    pub(crate) async fn head(&mut self) -> Result<Head> {
        self.ready().await?;
        self.arrived = 0;
        let length = usize::try_from(i32::from_be_bytes(self.length)).ok();
        let length = length.filter(|it| *it <= REQUEST_BYTES_MAX || matches!(self.socket, Socket::Broker(_)));
        let size = LENGTH_BYTES
            + length.ok_or(Error::Protocol("a frame has an invalid length: it may be TLS or HTTP"))?;
        let mut bytes = self.length.to_vec();
        self.fill(&mut bytes, size.min(SMALL_BYTES)).await?;
        Ok(Head { bytes, size })
    }

    /// Reads the rest of a request. Unless memory is short, it takes at most twice as much as has arrived.
    pub(crate) async fn request(&mut self, head: Head, memory: &Memory) -> Result<Frame> {
        if head.is_whole() {
            return Ok(Frame::small(head.bytes));
        }
        let Head { mut bytes, size } = head;
        let Memory { arriving, requests, .. } = memory;
        if size > requests.budget.total() {
            return Err(Error::Memory);
        }
        let mut pool = arriving;
        let mut held = arriving.reserve(0).await?;
        while bytes.len() < size {
            tokio::select! {
                biased;
                step = arriving.reserve_more(size.min(2 * bytes.len()) - held.bytes()) => held.merge(step?),
                whole = requests.reserve(size) => (pool, held) = (requests, whole?),
            }
            self.fill_in_time(&mut bytes, held.bytes(), pool).await?;
        }
        Ok(pool.frame(bytes, held))
    }

    /// Reads the rest of a response.
    pub(crate) async fn response(&mut self, mut head: Head, pool: &Pool) -> Result<Frame> {
        if head.is_whole() {
            return Ok(Frame::small(head.bytes));
        }
        let held = pool.reserve(head.size).await?;
        self.fill_in_time(&mut head.bytes, head.size, pool).await?;
        Ok(pool.frame(head.bytes, held))
    }

    /// Copies a frame to the other side, piece by piece. `pool` has the memory of the connection.
    pub(crate) async fn pass(
        &mut self,
        Head { mut bytes, size }: Head,
        to: &mut Self,
        pool: &Pool,
    ) -> Result {
        hurry(Some(pool), to.renew_login()).await?;
        let mut left = size;
        while left > 0 {
            self.fill_in_time(&mut bytes, left.min(PIECE_BYTES), pool).await?;
            to.write(&bytes, Some(pool)).await?;
            left -= bytes.len();
            bytes.clear();
        }
        Ok(())
    }

    /// Writes a frame, and frees its memory.
    pub(crate) async fn send(&mut self, frame: Frame) -> Result {
        hurry(frame.pool(), self.renew_login()).await?;
        self.write(frame.bytes(), frame.pool()).await
    }

    /// Announces the end, and waits for the peer's. An abrupt close could discard bytes that the peer has not read.
    pub(crate) async fn close(&mut self) {
        if self.socket.stream().shutdown().await.is_ok() {
            let _ = self.ready().await;
        }
    }

    async fn renew_login(&mut self) -> Result {
        match &mut self.socket {
            Socket::Broker(link) => Ok(link.renew_if_due().await?),
            Socket::Client(_) => Ok(()),
        }
    }

    /// Like [`fill`](Self::fill), for bytes that hold memory of `pool`.
    async fn fill_in_time(&mut self, bytes: &mut Vec<u8>, size: usize, pool: &Pool) -> Result {
        bytes.reserve_exact(size - bytes.len());
        while bytes.len() < size {
            let end = size.min(bytes.len() + PIECE_BYTES);
            hurry(Some(pool), self.fill(bytes, end)).await?;
        }
        Ok(())
    }

    /// Reads until `bytes` has this size.
    async fn fill(&mut self, bytes: &mut Vec<u8>, size: usize) -> Result {
        bytes.reserve_exact(size - bytes.len());
        while bytes.len() < size {
            let missing = (size - bytes.len()) as u64;
            if let Ok(0) | Err(_) = self.socket.stream().take(missing).read_buf(bytes).await {
                return Err(self.socket.closed());
            }
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8], pool: Option<&Pool>) -> Result {
        for piece in bytes.chunks(PIECE_BYTES) {
            let writing = async {
                let stream = self.socket.stream();
                let has_failed = stream.write_all(piece).await.is_err() || stream.flush().await.is_err();
                if has_failed { Err(self.socket.closed()) } else { Ok(()) }
            };
            hurry(pool, writing).await?;
        }
        Ok(())
    }
}
