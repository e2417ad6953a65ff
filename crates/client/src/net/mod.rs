//! Connections to brokers: one task drives each, and its memory is bounded.
//!
//! | module | contents |
//! |---|---|
//! | `address` | the address of a broker, and connecting to it |
//! | `stream` | the byte stream of a connection |
//! | `connector` | opens streams with the client's security |
//! | `tls` | certificates, and the TLS handshake |
//! | `sasl` | authentication, and the renewal of sessions |
//! | `versions` | the API versions that a broker supports |
//! | `handshake` | the steps from an open socket to a connection that is ready for requests |
//! | `cluster_id` | keeps the state of one cluster out of another |
//! | `given_broker` | the check that a single broker does not advertise the address of another |
//! | `connection` | a handle for requests, and the task that connects and logs in |
//! | `exchange` | the requests in flight, and their responses |
//! | `progress` | tells a slow connection from a silent one |
//! | `throttle` | the pauses that brokers ask for |
//! | `window` | how many bytes to have in flight |
//! | `wire` | frames, and requests during the handshake |
//! | `pool` | the connections of a client, opened on first use |
//! | `link` | connections for the gateway, which writes its own frames |

pub(crate) mod address;
pub(crate) mod cluster_id;
pub(crate) mod connection;
pub(crate) mod connector;
mod exchange;
pub(crate) mod given_broker;
pub(crate) mod handshake;
pub mod link;
pub(crate) mod pool;
pub(crate) mod progress;
pub(crate) mod sasl;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
mod throttle;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub(crate) mod versions;
pub(crate) mod window;
pub(crate) mod wire;
