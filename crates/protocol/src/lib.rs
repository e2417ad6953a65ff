//! The Kafka wire protocol: encodes and decodes requests and responses, each in all its stable versions.
//!
//! * [`messages`]: one file per API, with its request, its response and their parts.
//! * [`RequestFrame`], [`encode_response`], [`encode_request`], [`decode_response`]: frames and headers.
//! * [`Reader`] and [`Encoder`]: the input and output for messages.
//! * The [`Message`] trait: any message in any of its versions.
//!
//! ```
//! use bytes::Bytes;
//! use ottla_protocol::{Encoder, Piece, RequestFrame, encode_request};
//! use ottla_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
//!
//! let topic = MetadataRequestTopic { name: Some("orders".into()), ..Default::default() };
//! let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
//! let mut out = Encoder::new();
//! encode_request(&mut out, 7, Some(&"shop".into()), 12, &request)?;
//!
//! let Some(Piece::Bytes(mut frame)) = out.finish().next() else { unreachable!("one short frame") };
//! let frame = frame.split_off(4);
//! let received = RequestFrame::decode(&frame)?;
//! assert_eq!(received.header.correlation_id, 7);
//! assert_eq!(received.request::<MetadataRequest>()?, request);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Architecture invariants
//!
//! * No I/O, no clock and no threads: this crate only converts bytes.
//! * Lengths and counts in the input never determine an allocation, and no input causes a panic or recursion.
//!   [`Reader`] describes the limit on memory.
//! * Record batches are opaque. Decoding never copies them; encoding only copies short ones.
//! * The meaning of offsets, epochs and other values is defined in other crates.
//! * Each message is defined once, as a struct. The code that decodes, encodes and measures it is generated.

// Modules:
// - `messages` has one file for each API. `frame` adds the length and the header.
// - The generated code calls `wire`, `field` and `tagged`, which use `reader` and `encoder`.

#![warn(missing_docs)]

// The generated code refers to this crate by name, and some of it is in this crate.
extern crate self as ottla_protocol;

mod api_key;
mod encoder;
mod error;
mod error_code;
#[doc(hidden)]
pub mod field;
mod frame;
mod message;
pub mod messages;
mod reader;
mod records;
mod string;
mod tagged;
mod uuid;
pub mod wire;

pub use ottla_protocol_derive::Message;

pub use crate::{
    api_key::ApiKey,
    encoder::{Encoder, Piece, Pieces, SPLICE_BYTES_MIN},
    error::{DecodeError, DecodeErrorKind, EncodeError, EncodeErrorKind},
    error_code::ErrorCode,
    frame::{
        RequestFrame, RequestHeader, ResponseHeader, decode_correlation_id, decode_response, encode_request,
        encode_response,
    },
    message::{Message, Request, Response},
    reader::{ELEMENT_BYTES_MIN, ELEMENT_BYTES_PER_BYTE, Reader},
    records::Records,
    string::Str,
    tagged::{FAILURE_NOTES, InOrder, KEEP_OFFSETS, OPERATOR_CALL, PROCESS_ID, TaggedFields},
    uuid::{InvalidUuid, Uuid},
};
