//! Why a connection ends, or a part of a request fails.

use std::io;

use ottla_budget::LONG_WAIT;
use ottla_protocol::{ApiKey, DecodeError, DecodeErrorKind, EncodeError};
use ottla_records::ConvertError;

pub(crate) type Result<T = (), E = Error> = std::result::Result<T, E>;

/// The log limits each variant by itself, so a frequent one hides no other.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An ordinary end, which the log leaves out.
    #[error("the connection has ended")]
    Ended,
    #[error("cannot accept a connection: {0}")]
    Accept(io::Error),
    #[error("the TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("{0}")]
    Connect(#[from] ottla_client::Error),
    #[error(
        "the broker closed the connection during a request: it has stopped, needs a login, or refuses the request"
    )]
    BrokerClosed,
    #[error("the name servers are down, and the last known address of {0} does not lead to a known cluster")]
    OtherCluster(String),
    #[error("{0}")]
    Protocol(&'static str),
    #[error(
        "refused a login, because the password would cross the network in clear text: add --set ssl.keystore.location=FILE for TLS, or --allow-clear-text"
    )]
    ClearText,
    #[error("the gateway does not support {0} version {1}")]
    Unsupported(ApiKey, i16),
    #[error("invalid message: {0}")]
    Decode(DecodeError),
    #[error("cannot translate a message: {0}")]
    Encode(#[from] EncodeError),
    #[error("cannot convert records of {topic:?}, partition {partition}: {error}")]
    Records { topic: String, partition: i32, error: ConvertError },
    #[error("a message is too large for the memory budget: raise --memory")]
    Memory,
    #[error("the memory budget allows no more connections: raise --memory")]
    Full,
    #[error("a client has waited {LONG_WAIT:?} for memory, because {0} hold {1} KiB: raise --memory")]
    LongWait(&'static str, usize),
    #[error("closed a slow connection, because others wait for its memory")]
    Slow,
    #[error("no port is left for broker {0}, so clients cannot reach it: raise --broker-ports")]
    NoPort(i32),
    #[error("{0}")]
    State(io::Error),
}

impl Error {
    pub(crate) fn records(topic: &str, partition: i32, error: ConvertError) -> Self {
        Self::Records { topic: shortened(topic), partition, error }
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        match error.kind() {
            DecodeErrorKind::TooManyElements { .. } => Self::Memory,
            _ => Self::Decode(error),
        }
    }
}

/// As much of a peer's text as the log quotes.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(100).collect()
}
