//! The Kafka protocol server: turns the bytes of a socket into calls of the engine, and back.
//!
//! `socket ─ frame ─ request ─ handler ─ engine`: [`serve`] runs the protocol on the network
//! threads. A connection reads frames and keeps the responses in order. `dispatch` finds the handler
//! of a request. `handlers/<api>.rs` decodes requests into domain types and encodes the engine's results.
//!
//! Architecture invariants: a handler returns a response and never touches the socket. Wire types and Kafka's
//! error codes exist only in this crate.
//!
//! Modules:
//! - `connection` reads and writes frames, within the limits of `memory` and `throttle`.
//! - `session` and `sasl` authenticate, and `permissions` checks each request.
//! - `fetch_session`, `share_session`, `missing_topics` and `waiting_consumers` remember consumers. `placement`, `zone` and `one_leader` tell clients where to go.
//! - `errors` maps the engine's errors to Kafka's codes.

mod audit;
mod connection;
mod context;
mod departures;
mod dispatch;
mod errors;
mod fetch_session;
mod followers;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handlers;
mod libraries;
mod memory;
mod metrics;
mod missing_topics;
mod one_leader;
mod out_of_touch;
#[cfg(test)]
mod page;
mod permissions;
mod placement;
mod reply;
mod sasl;
mod server;
mod session;
mod share_session;
mod subscription;
mod throttle;
mod waiting_consumers;
mod zone;

pub use connection::Patience;
pub use context::Identity;
pub use dispatch::Api;
pub use ottla_network::{TokenCheck, TokenUser};
pub use sasl::SaslMechanism;
pub use server::{Listener, ServerConfig, serve};
pub use session::ListenerSecurity;
pub use subscription::{EMBEDDED_PROTOCOL, subscription_topics};
