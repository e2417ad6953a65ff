//! InitProducerId (key 22), versions 0 to 5.
//!
//! A producer requests its id and epoch. With a transactional id, this also ends an open transaction of the
//! previous producer.
//!
//! * 2: flexible.
//! * 3: a producer can request a new epoch for its existing id (KIP-360).
//! * 4: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH (KIP-588).
//! * 5: the response may be TRANSACTION_ABORTABLE (KIP-890).
//!
//! Version 6 (two-phase commit, KIP-939) is not stable in Kafka 4.3, and this crate does not support it.

use bytes::{Buf, BufMut, Bytes};
use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// Requests a producer id.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = INIT_PRODUCER_ID, response = InitProducerIdResponse, versions = "0-5")]
pub struct InitProducerIdRequest {
    /// The transactional id; null if the producer is only idempotent.
    pub transactional_id: Option<Str>,
    /// The maximum duration of a transaction in milliseconds. After that, the broker aborts it.
    pub transaction_timeout_ms: i32,
    /// The current producer id; -1 if there is none.
    #[kafka(versions = "3+", default = -1)]
    pub producer_id: i64,
    /// The epoch of that id; -1 if there is none.
    #[kafka(versions = "3+", default = -1)]
    pub producer_epoch: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The producer id.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = InitProducerIdRequest)]
pub struct InitProducerIdResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// The producer id; -1 on an error.
    #[kafka(default = -1)]
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Ottla's own tag, with which `ottla mirror` copies transactional ids. `docs/internals/mirror.md` describes its values.
#[doc(hidden)]
pub const COPIED_IDS: u32 = 20_310;

/// A transactional id of another cluster.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq)]
pub struct CopiedId {
    pub id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    /// `None` unless its latest transaction is decided.
    pub is_committed: Option<bool>,
}

impl CopiedId {
    /// The most ids in one value.
    pub const COUNT_MAX: usize = 100;

    /// The value of the tag [`COPIED_IDS`].
    pub fn encode<'a>(ids: impl IntoIterator<Item = &'a Self>) -> Bytes {
        let mut out = Vec::new();
        for it in ids {
            out.put_u32(u32::try_from(it.id.len()).unwrap_or(u32::MAX));
            out.put_slice(it.id.as_bytes());
            out.put_i64(it.producer_id);
            out.put_i16(it.producer_epoch);
            out.put_i32(it.timeout_ms);
            out.put_i8(it.is_committed.map_or(-1, i8::from));
        }
        out.into()
    }

    /// Reads the result of [`encode`](Self::encode). `None` if it is invalid.
    pub fn decode(mut bytes: &[u8]) -> Option<Vec<Self>> {
        let mut ids = Vec::new();
        while !bytes.is_empty() && ids.len() < Self::COUNT_MAX {
            // Other requests could not name a longer id.
            let length = i16::try_from(bytes.try_get_u32().ok()?).ok()?;
            let (id, rest) = bytes.split_at_checked(length.try_into().ok()?)?;
            bytes = rest;
            ids.push(Self {
                id: std::str::from_utf8(id).ok()?.into(),
                producer_id: bytes.try_get_i64().ok().filter(|it| *it >= 0)?,
                producer_epoch: bytes.try_get_i16().ok()?,
                timeout_ms: bytes.try_get_i32().ok()?,
                is_committed: match bytes.try_get_i8().ok()? {
                    -1 => None,
                    outcome @ (0 | 1) => Some(outcome == 1),
                    _ => return None,
                },
            });
        }
        bytes.is_empty().then_some(ids)
    }
}
