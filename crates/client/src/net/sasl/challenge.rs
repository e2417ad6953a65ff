//! The broker's first message in SCRAM.

use base64::{Engine, engine::general_purpose::STANDARD};

pub struct Challenge<'a> {
    pub(super) text: &'a str,
    pub(super) nonce: &'a str,
    pub(super) salt: Vec<u8>,
    pub(super) iterations: u32,
}

impl<'a> Challenge<'a> {
    pub fn parse(message: &'a [u8], own_nonce: &str) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?;
        let mut fields = text.split(',');
        let mut field = |name| fields.next()?.strip_prefix(name);
        let nonce = field("r=").filter(|it| it.len() > own_nonce.len() && it.starts_with(own_nonce))?;
        let salt = STANDARD.decode(field("s=")?).ok().filter(|salt| !salt.is_empty())?;
        Some(Self { text, nonce, salt, iterations: field("i=")?.parse().ok()? })
    }
}
