//! The server's side of MQTT 3.1, 3.1.1 and 5.0.
//!
//! | module | contents |
//! |---|---|
//! | `types` | versions, levels of QoS, reason codes and options |
//! | `decode` | the packets that clients send |
//! | [`encode`] | the packets that servers send |
//! | `properties` | the properties of MQTT 5 |
//! | `cursor` | the numbers and strings of which packets consist |
//! | [`names`] | the rules for topic names and filters |
//! | `tree` | [`FilterTree`]: finds the filters that match a name |
//! | `shape` | the positions of the wildcards in a filter |
//! | [`websocket`] | the frames that carry packets over WebSocket |
//!
//! Architecture invariants: this crate does no I/O and reads no clock. Decoding allocates nothing; its results borrow from
//! the packet.

mod cursor;
mod decode;
pub mod encode;
pub mod names;
mod properties;
mod shape;
mod tree;
mod types;
pub mod websocket;

pub use cursor::DecodeError;
pub use decode::{Connect, Filters, Packet, Publish, Will, packet_len};
pub use properties::{Properties, Property};
pub use shape::Shape;
pub use tree::FilterTree;
pub use types::{Ack, Options, QoS, Reason, RetainHandling, Version};
