//! The record of a connect or a disconnect.

use serde_json::json;

use super::{Link, split_key};

/// A connect or a disconnect.
pub(crate) struct Event {
    pub(crate) client_id: Box<str>,
    pub(crate) json: String,
}

impl Event {
    /// The event of a session with this key. A disconnect has a reason.
    pub(crate) fn new(key: &str, Link { connection, .. }: &Link, reason: Option<&str>) -> Self {
        let (user, client_id) = split_key(key);
        let json = json!({
            "event": if reason.is_some() { "disconnected" } else { "connected" },
            "client_id": client_id,
            "user": user,
            "address": connection.peer.to_string(),
            "version": connection.names.lock().version,
            "connected_at": connection.opened.0,
            "reason": reason,
        });
        Self { client_id: client_id.into(), json: json.to_string() }
    }
}
