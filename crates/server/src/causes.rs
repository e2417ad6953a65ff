//! The faults of a server's listeners.

pub use ottla_health::catalogue::{
    HTTP_DEFAULT_PORT_TAKEN, HTTP_NOT_LISTENING, TOKEN_KEYS_MISSING, TOKEN_KEYS_OUTDATED,
};
