//! A receipt names one delivery of one job, so that any broker can find the lock.
//!
//! The leader's signature protects the job. The checksum only tells a wrong receipt from a stale one.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::{Buf, BufMut};
use ottla_records::crc::{crc32c, crc32c_append};

use super::calls::{JobLock, Source, WorkError};

const FORMAT: u8 = 1;

#[derive(Debug, PartialEq)]
pub struct Receipt {
    pub(super) source: Source,
    pub(super) lock: JobLock,
}

impl Receipt {
    pub fn parse(group: &str, text: &str) -> Result<Self, WorkError> {
        let read = || {
            let decoded = URL_SAFE_NO_PAD.decode(text).ok()?;
            let mut bytes = decoded.strip_prefix(&[FORMAT])?;
            let source = Source { group: group.into(), topic_id: bytes.try_get_u128().ok()? };
            let lock = JobLock {
                partition: bytes.try_get_i32().ok()?,
                offset: bytes.try_get_i64().ok()?,
                holder: bytes.try_get_u64().ok()?,
                signature: bytes.try_get_u64().ok()?,
            };
            Some(Self { source, lock })
        };
        read().filter(|it| it.text() == text).ok_or_else(|| {
            WorkError::Invalid(format!(
                "the receipt is not valid for queue {group:?}; send it exactly as `receive` returned it"
            ))
        })
    }

    pub fn text(&self) -> String {
        let mut bytes = vec![FORMAT];
        bytes.put_u128(self.source.topic_id);
        bytes.put_i32(self.lock.partition);
        bytes.put_i64(self.lock.offset);
        bytes.put_u64(self.lock.holder);
        bytes.put_u64(self.lock.signature);
        bytes.put_u32(crc32c_append(crc32c(&bytes), self.source.group.as_bytes()));
        URL_SAFE_NO_PAD.encode(bytes)
    }
}
