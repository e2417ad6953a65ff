//! Runs translations within the memory budget.
//!
//! A translation is a function from frames to a frame. Decoded messages exist only while it runs. If its [`Allowance`] is too
//! small, it fails with [`Error::Memory`] and runs again with more, so its side effects must be repeatable.

use std::{panic::resume_unwind, sync::Arc, thread::available_parallelism};

use bytes::BytesMut;
use ottla_protocol::{
    EncodeError, Encoder, Message, Piece, Reader, Request, RequestHeader, Response, ResponseHeader,
    encode_request, encode_response,
};
use ottla_records::{ConvertError, convert::usual_memory};
use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::{
    error::{Error, Result},
    memory::{Frame, Pool, SMALL_BYTES},
};

/// Frames up to this size are translated on the network thread, unless they need a codec.
const INLINE_BYTES: usize = 64 << 10;
/// The allowance of such a translation. Only one runs at a time, so it needs no reservation.
const INLINE_ALLOWANCE_BYTES: usize = 512 << 10;
/// The maximum size of a length field and a header without its client id.
const HEADER_BYTES: usize = 16;

/// Returns a frame with its length field.
pub(crate) type Translation = Arc<dyn Fn(&mut Allowance) -> Result<Vec<u8>> + Send + Sync>;

/// Shares memory and cores among translations.
pub(crate) struct Translator {
    pool: Pool,
    cores: Arc<Semaphore>,
}

impl Translator {
    pub(crate) fn new(pool: Pool) -> Self {
        Self { pool, cores: Arc::new(Semaphore::new(available_parallelism().map_or(1, usize::from))) }
    }

    /// Runs a translation whose input has `size` bytes.
    pub(crate) async fn run(&self, size: usize, translation: Translation) -> Result<Frame> {
        if size <= INLINE_BYTES {
            match translation(&mut Allowance::inline()) {
                Ok(bytes) if bytes.len() <= SMALL_BYTES => return Ok(Frame::small(bytes)),
                Ok(bytes) => {
                    if let Some(reservation) = self.pool.budget.try_reserve(bytes.capacity()) {
                        return Ok(self.pool.frame(bytes, reservation));
                    }
                }
                Err(Error::Memory) => {}
                Err(error) => return Err(error),
            }
        }
        let mut wanted = usual_memory(size);
        let most = self.pool.budget.total();
        loop {
            let mut allowance =
                Allowance { left: wanted.min(most), is_inline: false, is_largest: wanted >= most };
            let core = self.cores.clone().acquire_owned().await;
            let reservation = self.pool.reserve(allowance.left).await?;
            let translation = translation.clone();
            // The thread keeps the memory and the core until it has finished, even if the connection ends.
            match spawn_blocking(move || (translation(&mut allowance), reservation, core)).await {
                Ok((Err(Error::Memory), ..)) if wanted < most => wanted = wanted.saturating_mul(2),
                Ok((bytes, reservation, _)) => return Ok(self.pool.frame(bytes?, reservation)),
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                Err(_) => return Err(Error::Ended),
            }
        }
    }
}

/// The memory that a translation may still allocate.
pub(crate) struct Allowance {
    left: usize,
    is_inline: bool,
    /// Whether there will be no further attempt with more.
    pub(crate) is_largest: bool,
}

impl Allowance {
    /// The allowance on the network thread.
    pub(crate) fn inline() -> Self {
        Self { left: INLINE_ALLOWANCE_BYTES, is_inline: true, is_largest: false }
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result {
        self.left = self.left.checked_sub(bytes).ok_or(Error::Memory)?;
        Ok(())
    }

    /// The memory for a conversion of records. The network thread has none for codecs, because they can take long.
    pub(crate) fn for_records(&self, are_compressed: bool) -> Result<usize, ConvertError> {
        if are_compressed && self.is_inline { Err(ConvertError::Memory) } else { Ok(self.left) }
    }

    /// Decodes a request of a version that is not flexible. Like Kafka, it ignores bytes after the end.
    pub(crate) fn request<R: Request>(&mut self, frame: &Frame) -> Result<R> {
        let content = frame.content();
        let mut reader = Reader::with_element_limit(&content, self.left);
        let header = RequestHeader::decode(&mut reader, 1)?;
        let request = R::decode(&mut reader, header.api_version)?;
        self.take(reader.element_bytes())?;
        Ok(request)
    }

    /// Decodes a response.
    pub(crate) fn response<R: Response>(&mut self, frame: &Frame, version: i16) -> Result<R> {
        let content = frame.content();
        let mut reader = Reader::with_element_limit(&content, self.left);
        ResponseHeader::decode(&mut reader, R::API_KEY.response_header_version(version).unwrap_or(0))?;
        let response = R::decode(&mut reader, version)?;
        self.take(reader.element_bytes())?;
        Ok(response)
    }

    /// Encodes a request for the broker, with the ids of the client's request.
    pub(crate) fn for_broker<R: Request>(
        &mut self,
        call: &RequestHeader,
        version: i16,
        request: &R,
    ) -> Result<Vec<u8>> {
        let id = call.client_id.as_ref();
        let size = request.encoded_size(version) + id.map_or(0, |id| id.len());
        self.encode(size, &|out| encode_request(out, call.correlation_id, id, version, request))
    }

    /// Encodes the response to the client's request.
    pub(crate) fn for_client<R: Response>(&mut self, call: &RequestHeader, response: &R) -> Result<Vec<u8>> {
        let size = response.encoded_size(call.api_version);
        self.encode(size, &|out| encode_response(out, call.correlation_id, call.api_version, response))
    }

    /// The result is a copy, so the input can be freed before a slow peer has read it.
    fn encode(
        &mut self,
        size: usize,
        write: &dyn Fn(&mut Encoder) -> Result<(), EncodeError>,
    ) -> Result<Vec<u8>> {
        self.take(2 * (size + HEADER_BYTES))?;
        let mut encoder = Encoder::with_buffer(BytesMut::with_capacity(size + HEADER_BYTES));
        write(&mut encoder)?;
        let mut frame = Vec::with_capacity(encoder.len());
        for piece in encoder.finish() {
            if let Piece::Bytes(bytes) = piece {
                frame.extend_from_slice(&bytes);
            }
        }
        Ok(frame)
    }
}
