//! Frames on a socket, and requests during the handshake.

use std::error;

use bytes::{Buf, Bytes, BytesMut};
use ottla_protocol::{
    ApiKey, DecodeError, ELEMENT_BYTES_PER_BYTE, Encoder, Message, Reader, Request, Response, ResponseHeader,
    Str, decode_correlation_id, decode_response, encode_request,
};
use thiserror::Error as ThisError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{stream::Stream, versions::api_name};
use crate::error::{Error, ErrorKind, Reason};

/// The size of the length field before a frame.
pub(crate) const LENGTH_BYTES: usize = 4;
/// The maximum size of a response during the handshake.
const HANDSHAKE_FRAME_MAX: usize = 1 << 20;
/// The minimum free space for reading.
const READ_BYTES: usize = 4096;
/// A list with short names, such as one of ACLs, needs more memory than the protocol's default allows for its size.
const EXTRA_ELEMENT_BYTES: usize = 16 << 20;

/// Removes the first frame from the received bytes, and returns it without its length field. `None` while it
/// is incomplete.
///
/// # Errors
/// The frame is longer than `max` bytes, or its length is negative.
pub(crate) fn take_frame(received: &mut BytesMut, max: usize) -> Result<Option<Bytes>, Error> {
    let Some((length, _)) = received.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = i32::from_be_bytes(*length);
    let bytes = usize::try_from(length).ok().filter(|bytes| *bytes <= max).ok_or_else(|| {
        Error::because(ErrorKind::DataCorruption, "invalid response", TooLong { length, max })
    })?;
    if received.len() < LENGTH_BYTES + bytes {
        return Ok(None);
    }
    received.advance(LENGTH_BYTES);
    Ok(Some(received.split_to(bytes).freeze()))
}

/// The size of the first frame in the received bytes, including its length field. `None` if the length is not
/// complete yet.
pub(crate) fn announced(received: &[u8]) -> Option<usize> {
    let length = i32::from_be_bytes(*received.first_chunk::<LENGTH_BYTES>()?);
    usize::try_from(length).ok()?.checked_add(LENGTH_BYTES)
}

/// A response is too long, or its length is negative.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ThisError)]
#[error("the broker announced a response of {length} bytes, but the request allows at most {max}")]
pub(crate) struct TooLong {
    /// The announced length.
    pub(crate) length: i32,
    /// The maximum length, in bytes.
    pub(crate) max: usize,
}

impl TooLong {
    /// Searches an error and its causes.
    pub(crate) fn find(error: &Error) -> Option<Self> {
        let mut cause: Option<&(dyn error::Error + 'static)> = Some(error);
        while let Some(this) = cause {
            if let Some(found) = this.downcast_ref::<Self>() {
                return Some(*found);
            }
            cause = this.source();
        }
        None
    }
}

/// A socket that handles one request at a time.
pub(crate) struct Wire {
    pub(super) stream: Stream,
    client_id: Str,
    /// The bytes received after the last response.
    pub(super) received: BytesMut,
    last_correlation_id: i32,
}

impl Wire {
    pub(crate) fn new(stream: Stream, client_id: Str) -> Self {
        Self { stream, client_id, received: BytesMut::new(), last_correlation_id: 0 }
    }

    /// Sends a request and returns the frame of the response.
    ///
    /// # Errors
    /// The connection ends, or the response does not belong to this request.
    pub(crate) async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<Bytes, Error> {
        let failed = |source: std::io::Error| {
            #[cfg(feature = "tls")]
            if let Some(refusal) = super::tls::refusal(&source) {
                return refusal;
            }
            let what = format!("the connection ended during the handshake ({})", api_name::<R>());
            Error::because(ErrorKind::Retriable, what, source)
        };
        self.last_correlation_id += 1;
        let mut encoder = Encoder::new();
        encode_request(&mut encoder, self.last_correlation_id, Some(&self.client_id), version, request)
            .map_err(|error| {
                Error::because(ErrorKind::Config, format!("{} cannot be sent", R::NAME), error)
            })?;
        let stream = self.stream.transport();
        let pieces: Vec<_> = encoder.finish().collect();
        let writing = async {
            for piece in pieces {
                if let ottla_protocol::Piece::Bytes(bytes) = piece {
                    stream.write_all(&bytes).await?;
                }
            }
            stream.flush().await
        };
        if let Err(error) = writing.await {
            // A broker that refuses the client's certificate sends the reason before it closes the connection.
            return Err(failed(stream.read_u8().await.err().unwrap_or(error)));
        }
        let frame = loop {
            // A TLS alert: its record type, and the first byte of its version.
            if self.received.starts_with(&[0x15, 3]) {
                let what = "the broker requires TLS on this port: check the port and security.protocol";
                return Err(Error::new(ErrorKind::Auth, what).with_reason(Reason::TlsRequired));
            }
            if let Some(frame) = take_frame(&mut self.received, HANDSHAKE_FRAME_MAX)? {
                break frame;
            }
            self.received.reserve(READ_BYTES);
            if stream.read_buf(&mut self.received).await.map_err(failed)? == 0 {
                return Err(failed(std::io::Error::from(std::io::ErrorKind::UnexpectedEof)));
            }
        };
        match decode_correlation_id(&frame) {
            Ok(id) if id == self.last_correlation_id => Ok(frame),
            _ => Err(Error::new(ErrorKind::DataCorruption, format!("invalid response to {}", R::NAME))),
        }
    }

    /// Like [`Wire::ask`], but decodes the response.
    ///
    /// # Errors
    /// The same as [`Wire::ask`], or the response cannot be decoded.
    pub(crate) async fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, Error> {
        let frame = self.ask(version, request).await?;
        read_answer::<R>(&frame, version)
    }
}

/// Decodes a response.
///
/// # Errors
/// `DataCorruption`: the bytes are no valid response.
pub(crate) fn read_answer<R: Request>(frame: &Bytes, version: i16) -> Result<R::Response, Error> {
    decode::<R::Response>(frame, version).map_err(|error| {
        let what = format!("the response to {} version {version} cannot be decoded", api_name::<R>());
        Error::because(ErrorKind::DataCorruption, what, error)
    })
}

fn decode<R: Response>(frame: &Bytes, version: i16) -> Result<R, DecodeError> {
    // The memory for fetches is reserved in advance.
    let is_fetch = matches!(R::API_KEY, ApiKey::FETCH | ApiKey::SHARE_FETCH);
    let Some(header_version) = R::API_KEY.response_header_version(version).filter(|_| !is_fetch) else {
        return decode_response(frame, version).map(|(_, response)| response);
    };
    let limit = frame.len().saturating_mul(ELEMENT_BYTES_PER_BYTE).saturating_add(EXTRA_ELEMENT_BYTES);
    let mut reader = Reader::with_element_limit(frame, limit);
    ResponseHeader::decode(&mut reader, header_version)?;
    let response = R::decode(&mut reader, version)?;
    reader.finish().map(|()| response)
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    #[test]
    fn a_frame_is_taken_once_it_is_complete() {
        let mut received = BytesMut::new();
        for byte in [0, 0, 0, 2, 7] {
            received.extend_from_slice(&[byte]);
            assert_eq!(take_frame(&mut received, 2).unwrap(), None);
        }
        received.extend_from_slice(&[8, 0, 0]);
        assert_eq!(take_frame(&mut received, 2).unwrap().unwrap(), [7, 8][..]);
        assert_eq!(received[..], [0, 0]);
    }

    #[test]
    fn an_invalid_frame_length_is_an_error() {
        for length in [3, i32::MAX, -1, i32::MIN] {
            let mut received = BytesMut::from(&length.to_be_bytes()[..]);
            let error = take_frame(&mut received, 2).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DataCorruption);
            assert_eq!(TooLong::find(&error), Some(TooLong { length, max: 2 }));
            let cause = error.source().unwrap().to_string();
            assert!(cause.contains(&length.to_string()), "{cause}");
        }
    }
}
