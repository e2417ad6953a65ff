//! Frames, the units that a connection transports: a length of four bytes, a header and a message.
//!
//! The code that reads the socket handles the length field. So decoding functions expect a frame without it,
//! and encoding functions write it.
//!
//! The version of a header depends on the key and the version of the request (see
//! [`ApiKey::request_header_version`] and [`ApiKey::response_header_version`]). It is not part of the frame.

use std::cell::Cell;

use bytes::Bytes;

use crate::{
    ApiKey, DecodeError, EncodeError, Encoder, Message, Reader, Request, Response, Str, TaggedFields,
    error::DecodeErrorKind,
};

/// The header of every request.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(data, versions = "1-2", flexible = "2+")]
pub struct RequestHeader {
    /// The API.
    pub api_key: ApiKey,
    /// The version of the request and its response.
    pub api_version: i16,
    /// A number that the response repeats.
    pub correlation_id: i32,
    /// The name that the client has chosen, for logs and quotas. It keeps its old encoding in flexible
    /// versions, so a broker can read it before it knows the version.
    #[kafka(never_flexible)]
    pub client_id: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The header of every response.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(data, versions = "0-1", flexible = "1+")]
pub struct ResponseHeader {
    /// The number from the request.
    pub correlation_id: i32,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A request of which only the header was decoded.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestFrame {
    /// The header.
    pub header: RequestHeader,
    /// The bytes of the request after the header.
    pub body: Bytes,
    element_bytes_max: usize,
    element_bytes: Cell<usize>,
}

impl RequestFrame {
    /// Decodes the header of a frame. `frame` must not contain the length field.
    ///
    /// This works for every version of a known API, even unsupported ones. The broker can then reject the
    /// version in a response: clients start with an ApiVersions request, which may be newer than the broker
    /// (KIP-511).
    ///
    /// # Errors
    /// The API key is unknown, or the header is invalid. In both cases, no response is possible.
    pub fn decode(frame: &Bytes) -> Result<Self, DecodeError> {
        let mut start = Reader::new(frame);
        let key = ApiKey(start.i16()?);
        let version = start.i16()?;
        let Some(header_version) = key.request_header_version(version) else {
            return Err(DecodeError::new(DecodeErrorKind::UnknownApiKey { key }, 0));
        };
        let mut reader = Reader::new(frame);
        let header = RequestHeader::decode(&mut reader, header_version)?;
        let body = frame.slice(reader.position()..);
        let element_bytes_max = Reader::new(&body).element_bytes_max();
        Ok(Self { header, body, element_bytes_max, element_bytes: Cell::new(0) })
    }

    /// Limits the memory for the elements of the request's arrays to `bytes`, if that is less than the
    /// default limit of [`Reader`].
    #[must_use]
    pub fn with_element_limit(self, bytes: usize) -> Self {
        Self { element_bytes_max: self.element_bytes_max.min(bytes), ..self }
    }

    /// The maximum memory for the elements of the request's arrays, in bytes.
    pub fn element_bytes_max(&self) -> usize {
        self.element_bytes_max
    }

    /// The memory for the elements of the last decoded request, in bytes.
    pub fn element_bytes(&self) -> usize {
        self.element_bytes.get()
    }

    /// Decodes the body as a request of the type in the header. Like Kafka, it ignores additional bytes after
    /// the request. librdkafka sends some: from version 9 on, its Metadata request for all topics has a null
    /// array of four bytes, which decodes as a complete request with three more bytes.
    ///
    /// # Errors
    /// The version is unknown, or the request is invalid.
    ///
    /// # Panics
    /// In debug builds, if the header has another API than `R`.
    pub fn request<R: Request>(&self) -> Result<R, DecodeError> {
        debug_assert_eq!(self.header.api_key, R::API_KEY);
        let mut reader = Reader::with_element_limit(&self.body, self.element_bytes_max);
        let request = R::decode(&mut reader, self.header.api_version)?;
        self.element_bytes.set(reader.element_bytes());
        Ok(request)
    }
}

/// Writes the frame of a response.
///
/// # Errors
/// The response cannot be encoded in this version. Nothing is written in this case.
pub fn encode_response<R: Response>(
    out: &mut Encoder,
    correlation_id: i32,
    version: i16,
    response: &R,
) -> Result<(), EncodeError> {
    response_frame(out, correlation_id, response_header_version::<R>(version), &|out| {
        response.encode(out, version)
    })
}

fn response_frame(
    out: &mut Encoder,
    correlation_id: i32,
    header_version: i16,
    body: &dyn Fn(&mut Encoder) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let header = ResponseHeader { correlation_id, ..ResponseHeader::default() };
    out.frame(&|out| {
        header.encode(out, header_version)?;
        body(out)
    })
}

/// Writes the frame of a request.
///
/// # Errors
/// The request cannot be encoded in this version. Nothing is written in this case.
pub fn encode_request<R: Request>(
    out: &mut Encoder,
    correlation_id: i32,
    client_id: Option<&Str>,
    version: i16,
    request: &R,
) -> Result<(), EncodeError> {
    let header = RequestHeader {
        api_key: R::API_KEY,
        api_version: version,
        correlation_id,
        client_id: client_id.cloned(),
        unknown_tagged_fields: TaggedFields::default(),
    };
    out.frame(&|out| {
        header.encode(out, if version >= R::FLEXIBLE_FROM { 2 } else { 1 })?;
        request.encode(out, version)
    })
}

/// Decodes the correlation id of a response frame. It identifies the request, and with it the type of the
/// response. `frame` must not contain the length field.
///
/// # Errors
/// The frame is too short.
pub fn decode_correlation_id(frame: &Bytes) -> Result<i32, DecodeError> {
    Reader::new(frame).i32().map_err(|error| error.in_field("correlation_id"))
}

/// Decodes a response frame. `frame` must not contain the length field.
///
/// # Errors
/// The version is unknown, the response is invalid, or there are more bytes after it.
pub fn decode_response<R: Response>(frame: &Bytes, version: i16) -> Result<(ResponseHeader, R), DecodeError> {
    let mut reader = Reader::new(frame);
    let header = ResponseHeader::decode(&mut reader, response_header_version::<R>(version))?;
    let response = R::decode(&mut reader, version)?;
    reader.finish().map_err(|error| error.in_message(R::NAME, version))?;
    Ok((header, response))
}

fn response_header_version<R: Response>(version: i16) -> i16 {
    i16::from(R::API_KEY != ApiKey::API_VERSIONS && version >= R::FLEXIBLE_FROM)
}
