//! The bounds that a request needs for a call.

/// A request that can move between threads, with its response.
pub(crate) trait Request:
    ottla_protocol::Request<Response: Send + Sync> + Send + Sync + 'static
{
}

impl<R: ottla_protocol::Request<Response: Send + Sync> + Send + Sync + 'static> Request for R {}
