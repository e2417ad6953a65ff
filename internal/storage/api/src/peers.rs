//! Calls from one broker of a [`Cluster`](crate::Cluster) to another.
//!
//! A call arrives at most once, at the incarnation that it was sent to. Calls from one incarnation to another arrive in
//! order, but a later call may arrive although an earlier one has failed. Bodies pass through the database and may
//! appear in its log, so they must never contain a password.

use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;
use tokio::sync::oneshot;

/// The largest body of a call or an answer.
pub const PEER_BYTES_MAX: usize = 8 << 20;

/// The part of a broker that answers a call. Brokers of different releases exchange these numbers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PeerService {
    Reads = 0,
    Writes = 1,
    Engine = 2,
    Http = 3,
    Addresses = 4,
}

/// The reasons why a call has no answer.
#[derive(Clone, Debug, Error, Eq, PartialEq)]
pub enum PeerError {
    /// The call was not carried out: the broker is gone, too old or busy, or the call is too large.
    #[error("the other broker cannot be asked: {0}")]
    Unreachable(Arc<str>),
    /// The call may have been carried out, or may still be.
    #[error("the other broker has not answered")]
    Unanswered,
}

/// A call from another broker.
#[derive(Debug)]
pub struct PeerCall {
    /// The caller's node id.
    pub from: i32,
    pub body: Bytes,
    /// Dropping it gives the caller [`PeerError::Unanswered`] at once. It closes when this broker's incarnation ends.
    pub answer: oneshot::Sender<Bytes>,
}
