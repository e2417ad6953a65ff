//! The private formats, for the fuzz targets. A function that returns bytes decodes a value and encodes it again.

use ottla_records::{LogId, Record};

pub use crate::connection::upgrade::upgrade;
use crate::{format, journal::load, memory::Memory, record::Message, session_format};

pub fn session(bytes: &[u8]) -> Option<Vec<u8>> {
    let saved = session_format::decode_session("client", bytes, &Memory::new(0))?;
    let entries = Vec::from_iter(saved.session.queue.entries.iter());
    Some(session_format::encode_session(&saved.session, saved.session.left_at, &entries, &saved.seen))
}

pub fn matches(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(format::encode_matches(&format::decode_matches(bytes)?))
}

pub fn retained(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(format::encode_retained(&format::decode_retained("topic", bytes)?))
}

pub fn checkpoint(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(format::encode_checkpoint(&format::decode_checkpoint(bytes)?))
}

pub fn imported(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(format::encode_imported(&format::decode_imported(bytes)?))
}

pub fn routes(bytes: &[u8]) -> Option<Vec<u8>> {
    let history = format::decode_routes(bytes)?;
    for route in &history.current.routes {
        assert!(history.current.has_topic(history.current.topic_and_key(&route.given_filter).0));
    }
    Some(format::encode_routes(&history))
}

pub fn is_state(key: &str, value: &[u8]) -> bool {
    load::is_valid(key, value)
}

pub fn is_message(record: &Record<'_>) -> bool {
    let message = Message::of(LogId(1), record);
    message.inspect(|it| assert_eq!(it.payload(), record.value.unwrap_or_default())).is_some()
}
