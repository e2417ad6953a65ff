//! The network threads, and everything about connections that does not depend on their protocol.
//!
//! | module | contents |
//! |---|---|
//! | `threads` | [`Network`]: starts the threads, and runs each protocol on them |
//! | `thread` | [`NetworkThread`]: the services that a protocol gets on its thread |
//! | `accept`, `sockets`, `connection_limits` | accept connections, within the limits |
//! | `container_name` | the name under which another container reaches this one |
//! | `gate` | listeners that refuse connections for a while |
//! | `stream`, `tls` | a connection's bytes, with or without TLS |
//! | `frame_memory`, `spare_buffers`, `read_size` | the memory for the bytes that arrive |
//! | `socket_memory` | limits the kernel's buffers of a socket |
//! | `spool` | keeps frames that arrive slowly in a file instead |
//! | `probation`, `passwords`, `turns` | limit what clients cost before they have authenticated |
//! | `configured_users` | the users of one listener that the broker does not store |
//! | `tokens` | the check of signed tokens |
//! | `when_woken` | waits cheaply for rare events |
//! | [`runtime`] | runs the tasks of the other threads |
//!
//! Architecture invariant: this crate knows no protocol.

mod accept;
mod configured_users;
mod connection_limits;
mod container_name;
mod frame_memory;
mod gate;
mod passwords;
mod probation;
mod read_size;
pub mod runtime;
mod socket_memory;
mod sockets;
mod spare_buffers;
mod spool;
mod stream;
mod thread;
mod threads;
mod tls;
mod tokens;
mod turns;
mod when_woken;

pub use accept::{Accepted, Incoming, Listener};
pub use configured_users::ConfiguredUser;
pub use connection_limits::{ConnectionLimits, OpenConnection};
pub use container_name::ContainerName;
pub use frame_memory::{
    Content, FrameBuffer, FrameMemory, ORDINARY_BYTES, PROGRESS_BYTES, Pace, SLOW_ARRIVAL, TINY_BYTES,
};
pub use gate::Gate;
pub use passwords::{Attempt, PasswordHash, Passwords};
pub use probation::{HANDSHAKE_TIME_MAX, Probation, Probations, free_handshake_slots};
pub use read_size::ReadSize;
pub use socket_memory::SocketMemory;
pub use sockets::next_connection;
pub use spool::{SPOOL_AFTER, SPOOL_PIECE_BYTES, Spool, Spooled, Unspooled};
pub use stream::{Reader, Stream, Writer};
pub use thread::NetworkThread;
pub use threads::{Network, NetworkConfig, Server, Threads};
pub use tls::{CertificateUser, HandshakeError, Tls, accept_tls};
pub use tokens::{TokenCheck, TokenUser};
pub use turns::Login;
pub use when_woken::when_woken;
