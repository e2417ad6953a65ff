//! The reply of a handler. It consists of bytes, records in memory, and file ranges that go directly from the
//! page cache to the socket.

use std::{cell::RefCell, fmt, future::Future, ops::RangeInclusive, pin::Pin, rc::Rc, sync::Arc};

use bytes::{Buf, Bytes, BytesMut};
use ottla_budget::Reservation;
use ottla_protocol::{ApiKey, DecodeError, EncodeError, Encoder, Piece, Response, encode_response};

use ottla_storage::{FileRange, Log, ReadError, ReadOrigin};
use thiserror::Error;

use crate::{
    memory::{ResponseMemory, UNCOUNTED_BYTES},
    metrics,
};

/// An error that closes the connection.
#[derive(Debug, Error)]
pub(crate) enum RequestError {
    #[error("this broker does not support this API. Disable the feature that needs it in the client")]
    UnknownApi,
    /// The broker does not support the version.
    #[error(
        "this broker supports versions {} to {}. Upgrade the broker, or set the client's protocol version to {} or older",
        .0.start(), .0.end(), NEWEST_KAFKA
    )]
    UnknownVersion(RangeInclusive<i16>),
    #[error("invalid request: {0}")]
    Decode(#[from] DecodeError),
    #[error("the response cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    /// The client requested no response, so closing the connection is the only way to report the error.
    #[error("the request failed, and the client expects no response: {0}")]
    Unanswered(String),
    /// A request that was appended in parts turned out to consist of copies.
    #[error(
        "a request whose batches keep their offsets must have one partition, or at most 4 MiB of batches"
    )]
    WideCopy,
    /// The broker's leaders, topics and permissions may be outdated.
    #[error(
        "this broker has lost its cluster's database, or is still catching up with it, so the client must ask another one"
    )]
    OutOfTouch,
    #[error("another broker has vanished, so the client must renew its metadata")]
    Departure,
    /// A batch must be sent again, and the batches behind it must not overtake it.
    #[error("the client must send its batch again, because {0}")]
    Resend(String),
}

/// The newest release of Apache Kafka whose versions are all supported.
const NEWEST_KAFKA: &str = "4.4";
/// The first size of a response's buffer. The response to a produce request for one partition fits.
const SMALL_RESPONSE_BYTES: usize = 128;

thread_local! {
    /// An empty part of the buffer in which the last response began.
    static LAST_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// A part of a response frame.
#[derive(Debug)]
pub(crate) enum Part {
    /// Bytes of the response itself.
    Bytes(Bytes),
    /// Records in memory. They can be dropped and read again if memory becomes short.
    Records {
        bytes: Bytes,
        /// Where to read them again.
        origin: Origin,
        /// The memory that they hold.
        _reservation: Rc<Reservation>,
    },
    /// Records that were converted for an old client, or cut for a share group. They cannot be read again.
    Converted {
        bytes: Bytes,
        /// The memory that they hold.
        _memory: Box<[Reservation; 2]>,
    },
    /// Records in a file, and where to read them again.
    File(FileRange, Origin),
    /// Records that are read when it is their turn to be written.
    Reread {
        /// Where to read them.
        origin: Origin,
        /// The number of bytes.
        len: usize,
    },
    /// No bytes. It keeps the memory of the response that ends here.
    Counted(Box<ResponseMemory>),
}

impl Part {
    /// The length in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) | Self::Records { bytes, .. } | Self::Converted { bytes, .. } => bytes.len(),
            Self::File(range, _) => range.len as usize,
            Self::Reread { len, .. } => *len,
            Self::Counted(_) => 0,
        }
    }

    /// Whether the part consists of converted records.
    pub(crate) fn is_converted(&self) -> bool {
        matches!(self, Self::Converted { .. })
    }

    /// The bytes, if they are in memory.
    pub(crate) fn in_memory(&self) -> Option<&Bytes> {
        match self {
            Self::Bytes(bytes) | Self::Records { bytes, .. } | Self::Converted { bytes, .. } => Some(bytes),
            Self::File(..) | Self::Reread { .. } | Self::Counted(_) => None,
        }
    }

    /// Removes the first `written` bytes.
    pub(crate) fn advance(&mut self, written: usize) {
        match self {
            Self::Bytes(bytes) | Self::Converted { bytes, .. } => bytes.advance(written),
            Self::Records { bytes, origin, .. } => {
                bytes.advance(written);
                origin.skip += written as u64;
            }
            Self::File(range, origin) => {
                origin.skip += written as u64;
                (range.at, range.len) = (range.at + written as u64, range.len - written as u32)
            }
            Self::Reread { origin, len } => {
                (origin.skip, *len) = (origin.skip + written as u64, *len - written)
            }
            Self::Counted(_) => {}
        }
    }

    /// Drops everything after the first `len` bytes.
    pub(crate) fn truncate(&mut self, len: usize) {
        match self {
            Self::Bytes(bytes) | Self::Records { bytes, .. } | Self::Converted { bytes, .. } => {
                bytes.truncate(len);
            }
            Self::File(range, _) => range.len = range.len.min(u32::try_from(len).unwrap_or(u32::MAX)),
            Self::Reread { len: old, .. } => *old = len.min(*old),
            Self::Counted(_) => {}
        }
    }

    /// Drops a range of a file. The log reads and checks its records again when it is their turn to be written.
    pub(crate) fn forget_file(&mut self) {
        if let Self::File(range, origin) = self {
            *self = Self::Reread { origin: origin.clone(), len: range.len as usize };
        }
    }

    /// Drops records in memory. They are read again when it is their turn to be written.
    pub(crate) fn forget(&mut self) {
        if let Self::Records { bytes, origin, .. } = self {
            *self = Self::Reread { origin: origin.clone(), len: bytes.len() };
        }
    }

    /// Lets the storage free the files of the records if it deletes them. The records can then no longer be written.
    pub(crate) fn release_files(&mut self) {
        self.forget_file();
        if let Self::Records { origin, .. } | Self::Reread { origin, .. } = self {
            origin.log.release_files(&mut origin.read);
        }
    }
}

/// Where the records of a response can be read again.
#[derive(Clone)]
pub(crate) struct Origin {
    log: Arc<dyn Log>,
    read: ReadOrigin,
    /// The number of bytes after the start of the read.
    skip: u64,
}

impl Origin {
    /// The position `bytes` bytes after this one.
    pub(crate) fn behind(&self, bytes: usize) -> Self {
        Self { skip: self.skip + bytes as u64, ..self.clone() }
    }

    /// Reads up to `len` bytes from this position.
    ///
    /// # Errors
    /// The records no longer exist, or the disk cannot be read.
    pub(crate) async fn read(&self, len: usize) -> Result<Bytes, ReadError> {
        self.log.clone().read_again(self.read.clone(), self.skip, len).await
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Origin")
            .field("offset", &self.read.offset)
            .field("skip", &self.skip)
            .finish_non_exhaustive()
    }
}

/// The position at which a read began.
pub(crate) fn origin(log: &Arc<dyn Log>, read: ReadOrigin) -> Origin {
    Origin { log: log.clone(), read, skip: 0 }
}

/// A response frame, in parts.
pub(crate) type Frame = Vec<Part>;

/// A response frame that will be ready later.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Result<Frame, EncodeError>>>>;

/// How a request is answered.
pub(crate) enum Reply {
    /// No response, for a Produce request with acks=0.
    Nothing,
    /// A frame that is ready.
    Now(Frame),
    /// A frame that will be ready later. The bytes of the request are needed until then. The future starts
    /// when all earlier responses are written, and is then polled to its end, so it may use locks.
    Later(Answer),
    /// A frame that will be ready later. The bytes of the request are no longer needed. The connection
    /// stops polling the future while its client does not read, so it must not hold or await a lock or semaphore.
    Detached(Answer),
    /// A reply that is not known yet. The connection's next request starts only after it is known, so appends
    /// keep their order.
    First(Pin<Box<dyn Future<Output = Result<Reply, RequestError>>>>),
}

/// Encodes a response.
pub(crate) fn frame<R: Response>(
    correlation_id: i32,
    version: i16,
    response: &R,
) -> Result<Frame, EncodeError> {
    frame_with(correlation_id, version, response, Vec::new())
}

/// Encodes a response. `externals` has the parts for its external records, indexed by their ids.
pub(crate) fn frame_with<R: Response>(
    correlation_id: i32,
    version: i16,
    response: &R,
    externals: Vec<Vec<Part>>,
) -> Result<Frame, EncodeError> {
    encode(R::API_KEY, &|out| encode_response(out, correlation_id, version, response), externals)
}

#[inline(never)]
fn encode(
    api: ApiKey,
    write: &dyn Fn(&mut Encoder) -> Result<(), EncodeError>,
    externals: Vec<Vec<Part>>,
) -> Result<Frame, EncodeError> {
    let mut encoder = Encoder::with_buffer(small_buffer());
    write(&mut encoder)?;
    Ok(finish(api, encoder, externals))
}

/// The buffer in which a response begins. It is that of the last response, unless that one still waits to be written.
fn small_buffer() -> BytesMut {
    LAST_BUFFER.with_borrow_mut(|last| {
        if !last.try_reclaim(SMALL_RESPONSE_BYTES) {
            *last = BytesMut::with_capacity(SMALL_RESPONSE_BYTES);
        }
        last.split_off(0)
    })
}

/// Counts the errors of an encoded response, and puts its records in their places.
fn finish(api: ApiKey, mut encoder: Encoder, mut externals: Vec<Vec<Part>>) -> Frame {
    metrics::errors(api, encoder.errors());
    let mut parts = Vec::with_capacity(1);
    for piece in encoder.finish() {
        match piece {
            Piece::Bytes(bytes) => parts.push(Part::Bytes(bytes)),
            Piece::External { id, .. } => {
                parts.append(externals.get_mut(id as usize).map(std::mem::take).unwrap_or_default().as_mut());
            }
        }
    }
    parts
}

/// The size of these parts without their records.
pub(crate) fn own_bytes<'a>(parts: impl IntoIterator<Item = &'a Part>) -> usize {
    parts.into_iter().filter(|part| matches!(part, Part::Bytes(_))).map(Part::len).sum()
}

impl ResponseMemory {
    /// Makes an encoded response keep the memory that it needs, until it is written.
    pub(crate) fn attach(mut self, mut frame: Frame) -> Frame {
        let bytes = own_bytes(&frame);
        if bytes > UNCOUNTED_BYTES {
            self.shrink(bytes);
            frame.push(Part::Counted(Box::new(self)));
        }
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(text: &[u8]) -> Bytes {
        let mut buffer = small_buffer();
        buffer.extend_from_slice(text);
        buffer.split().freeze()
    }

    #[test]
    fn a_response_reuses_the_last_buffer_only_when_it_is_free() {
        let first = response(b"first");
        let second = response(b"second");
        assert_eq!((&first[..], &second[..]), (&b"first"[..], &b"second"[..]));
        let place = second.as_ptr();
        drop(second);
        assert_eq!(response(b"third").as_ptr(), place);
    }

    #[test]
    fn the_thread_keeps_no_large_buffer() {
        drop(response(&[0; 100 * SMALL_RESPONSE_BYTES]));
        assert!(!LAST_BUFFER.with_borrow_mut(|last| last.try_reclaim(2 * SMALL_RESPONSE_BYTES)));
    }
}
