//! Hides the type of a request, so that the code which sends and repeats requests is compiled once for all APIs.

use bytes::Bytes;
use ottla_lean::Erased;
use ottla_protocol::{EncodeError, Encoder, Str, encode_request};

use super::{versions::Api, wire::read_answer};
use crate::error::Error;

/// A request whose response can be [`Erased`].
pub(crate) trait Request:
    ottla_protocol::Request<Response: Send + Sync> + Send + Sync + 'static
{
}

impl<R: ottla_protocol::Request<Response: Send + Sync> + Send + Sync + 'static> Request for R {}

/// A request of any API. Every function that builds a request for a given version implements this trait.
pub(crate) trait Call: Send + Sync {
    fn api(&self) -> Api;

    /// Writes the request's frame.
    fn encode(
        &self,
        out: &mut Encoder,
        correlation_id: i32,
        client_id: &Str,
        version: i16,
    ) -> Result<(), EncodeError>;

    /// Reads the response from its frame.
    fn decode(&self, frame: &Bytes, version: i16) -> Result<Erased, Error>;
}

impl<R: Request, F: Fn(i16) -> R + Send + Sync> Call for F {
    fn api(&self) -> Api {
        Api::of::<R>()
    }

    fn encode(
        &self,
        out: &mut Encoder,
        correlation_id: i32,
        client_id: &Str,
        version: i16,
    ) -> Result<(), EncodeError> {
        encode_request(out, correlation_id, Some(client_id), version, &self(version))
    }

    fn decode(&self, frame: &Bytes, version: i16) -> Result<Erased, Error> {
        read_answer::<R>(frame, version).map(Erased::new)
    }
}
