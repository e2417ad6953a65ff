//! The notification of Postgres that announces a parcel.

use base64::prelude::{BASE64_STANDARD, Engine};

pub struct Notice {
    pub(super) sender: i64,
    pub(super) backend: i32,
    pub(super) number: i64,
    pub(super) len: usize,
    /// `None` if the parcel is in a row.
    pub(super) enclosed: Option<Vec<u8>>,
}

impl Notice {
    /// Reads the payload that the process `backend` of Postgres has sent.
    pub fn parse(backend: i32, payload: &str) -> Option<Self> {
        let mut words = payload.splitn(4, ' ');
        Some(Self {
            backend,
            sender: words.next()?.parse().ok()?,
            number: words.next()?.parse().ok()?,
            len: words.next()?.parse().ok()?,
            enclosed: words.next().map(|text| BASE64_STANDARD.decode(text)).transpose().ok()?,
        })
    }

    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.enclosed.as_ref().map_or(0, Vec::len)
    }
}
