//! A plan tells the relay how to handle one request and its answer. All frames here include their length fields.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_protocol::{
    DecodeError, EncodeError, Encoder, Piece, Request, RequestHeader, Response, decode_response,
    encode_request, encode_response,
};
use thiserror::Error;
use tokio::{sync::watch, time::timeout};

/// The size of a frame's length field.
pub(crate) const LENGTH_BYTES: usize = 4;

pub(crate) struct Plan {
    /// The request waits for this before anything else happens.
    pub(crate) delay: Option<Delay>,
    /// The request that the broker gets, if any.
    pub(crate) forward: Option<Bytes>,
    pub(crate) answer: Answer,
}

pub(crate) struct Delay {
    pub(crate) time: Duration,
    /// Closes when the rule is removed.
    pub(crate) rule: watch::Receiver<()>,
}

impl Delay {
    pub(crate) async fn wait(mut self) {
        let _ = timeout(self.time, self.rule.changed()).await;
    }
}

/// The answer that the relay sends to the client.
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
        Self { delay: None, forward: None, answer }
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
        let correlation_id = header.correlation_id;
        let version = header.api_version;
        let mut out = Encoder::new();
        encode_request(&mut out, correlation_id, header.client_id.as_ref(), version, request)?;
        let edit = move |frame: Bytes| {
            let (_, mut response) = decode_response::<R::Response>(&frame.slice(LENGTH_BYTES..), version)?;
            edit(&mut response);
            response_frame(correlation_id, version, &response)
        };
        Ok(Self::pass(joined(out), Answer::Edited(Box::new(edit))))
    }

    /// Calls `cause` when the broker's answer arrives, and edits the answer if that returns a value.
    pub(crate) fn edit_answer_if<R: Response, C>(
        self,
        header: &RequestHeader,
        cause: impl FnOnce() -> Option<C> + Send + 'static,
        edit: impl FnOnce(C, &mut R) + Send + 'static,
    ) -> Self {
        let correlation_id = header.correlation_id;
        let version = header.api_version;
        let earlier = match self.answer {
            Answer::FromBroker => Box::new(Ok),
            Answer::Edited(edit) => edit,
            answer => return Self { answer, ..self },
        };
        let edit = move |frame: Bytes| {
            let frame = earlier(frame)?;
            let Some(cause) = cause() else { return Ok(frame) };
            let (_, mut response) = decode_response::<R>(&frame.slice(LENGTH_BYTES..), version)?;
            edit(cause, &mut response);
            response_frame(correlation_id, version, &response)
        };
        Self { answer: Answer::Edited(Box::new(edit)), ..self }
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
