//! The private parsers, for the fuzz target `texts`.

pub fn has_bearer_token(message: &[u8]) -> bool {
    crate::sasl::bearer_token(message).is_some()
}

pub fn has_zone(client_id: &[u8]) -> bool {
    crate::zone::named_zone(&String::from_utf8_lossy(client_id)).is_some()
}
