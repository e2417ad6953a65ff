//! What happens to one request, and to its answer. All frames here have their length fields.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_protocol::{
    DecodeError, EncodeError, Encoder, Piece, Request, RequestHeader, Response, decode_response,
    encode_request, encode_response,
};
use thiserror::Error;

/// The size of a frame's length field.
pub(crate) const LENGTH_BYTES: usize = 4;

pub(crate) struct Plan {
    /// How long the request waits before anything else happens.
    pub(crate) delay: Duration,
    /// The request that the broker gets, if any.
    pub(crate) forward: Option<Bytes>,
    pub(crate) answer: Answer,
}

/// What the client gets for a request.
pub(crate) enum Answer {
    /// Nothing, because it expects nothing.
    Nothing,
    FromBroker,
    /// The broker's answer, after this change.
    Edited(Box<dyn FnOnce(Bytes) -> Result<Bytes, Unreadable> + Send>),
    Own(Bytes),
    /// The connection closes.
    Close,
    /// The connection closes when the broker has answered.
    CloseAfterBroker,
}

/// A message that cannot be read or written.
#[derive(Debug, Error)]
pub(crate) enum Unreadable {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

impl Plan {
    /// Gives a request to the broker.
    pub(crate) fn pass(frame: Bytes, answer: Answer) -> Self {
        Self { forward: Some(frame), ..Self::answer(answer) }
    }

    /// Keeps a request from the broker.
    pub(crate) fn answer(answer: Answer) -> Self {
        Self { delay: Duration::ZERO, forward: None, answer }
    }

    /// Answers with this response, and keeps the request from the broker.
    pub(crate) fn respond(header: &RequestHeader, response: &impl Response) -> Result<Self, Unreadable> {
        Ok(Self::answer(Answer::Own(response_frame(header.correlation_id, header.api_version, response)?)))
    }

    /// Gives the broker this request in place of the client's, and changes its response.
    pub(crate) fn edit<R: Request>(
        header: &RequestHeader,
        request: &R,
        edit: impl FnOnce(&mut R::Response) + Send + 'static,
    ) -> Result<Self, Unreadable> {
        let (correlation_id, version, mut out) = (header.correlation_id, header.api_version, Encoder::new());
        encode_request(&mut out, correlation_id, header.client_id.as_ref(), version, request)?;
        let edit = move |frame: Bytes| {
            let (_, mut response) = decode_response::<R::Response>(&frame.slice(LENGTH_BYTES..), version)?;
            edit(&mut response);
            response_frame(correlation_id, version, &response)
        };
        Ok(Self::pass(joined(out), Answer::Edited(Box::new(edit))))
    }

    /// Closes the connection instead of answering, once the request has taken effect.
    pub(crate) fn without_answer(self) -> Self {
        let answer = match self.answer {
            Answer::FromBroker | Answer::Edited(_) | Answer::CloseAfterBroker => Answer::CloseAfterBroker,
            Answer::Nothing | Answer::Own(_) | Answer::Close => Answer::Close,
        };
        Self { answer, ..self }
    }
}

fn response_frame(correlation_id: i32, version: i16, response: &impl Response) -> Result<Bytes, Unreadable> {
    let mut out = Encoder::new();
    encode_response(&mut out, correlation_id, version, response)?;
    Ok(joined(out))
}

fn joined(mut out: Encoder) -> Bytes {
    let mut frame = BytesMut::new();
    for piece in out.finish() {
        match piece {
            Piece::Bytes(bytes) => frame.extend_from_slice(&bytes),
            Piece::External { .. } => unreachable!("a decoded message has its records in itself"),
        }
    }
    frame.freeze()
}
