//! The judge's state as bytes. `docs/internals/formats/data-directory.md` describes them.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut};
use ottla_records::TimestampMs;

use super::timeline::{JUMPS_MAX, Jump, STORE_INTERVAL, StoredTime, TIME_MAX, Trust};

/// The magic and the version.
const HEAD: &[u8] = b"OTTLACLK\x01\0\0\0";
/// The length is fixed and within one sector, so that overwriting needs no space and is not torn.
pub const STORED_TIME_BYTES: usize = CONTENT_BYTES + 4;
const CONTENT_BYTES: usize = HEAD.len() + 10 + JUMPS_MAX * 18;

/// The times between which the broker that has stored this state last ran.
pub fn last_running_time(bytes: &[u8]) -> Option<RangeInclusive<TimestampMs>> {
    decode(bytes).map(|stored| TimestampMs(stored.time)..=TimestampMs(stored.time + STORE_INTERVAL))
}

pub(super) fn encode(stored: &StoredTime) -> Vec<u8> {
    let mut bytes = HEAD.to_vec();
    bytes.put_i64_le(stored.time);
    bytes.put_slice(&[stored.was_behind.into(), stored.jumps.len() as u8]);
    for jump in &stored.jumps {
        bytes.put_i64_le(jump.size);
        bytes.put_i64_le(jump.until);
        bytes.put_slice(&[jump.is_downtime.into(), jump.trust as u8]);
    }
    bytes.resize(CONTENT_BYTES, 0);
    bytes.put_u32_le(crc32c::crc32c(&bytes));
    bytes
}

pub(super) fn decode(bytes: &[u8]) -> Option<StoredTime> {
    let (content, crc) = bytes.split_at_checked(CONTENT_BYTES)?;
    let rest = &mut content.strip_prefix(HEAD).filter(|_| crc == crc32c::crc32c(content).to_le_bytes())?;
    let number =
        |rest: &mut &[u8], min| rest.try_get_i64_le().ok().filter(|it| (min..=TIME_MAX).contains(it));
    let time = number(rest, -TIME_MAX)?;
    let was_behind = rest.try_get_u8().ok()? != 0;
    let mut jumps = Vec::new();
    for _ in 0..rest.try_get_u8().ok()? {
        let size = number(rest, 0)?;
        let until = number(rest, -TIME_MAX)?;
        let [is_downtime, trust] = rest.try_get_u16().ok()?.to_be_bytes();
        let trust = *[Trust::Unexplained, Trust::Likely, Trust::Confirmed, Trust::Presumed]
            .get(usize::from(trust))?;
        jumps.push(Jump { size, until, is_downtime: is_downtime != 0, trust });
    }
    Some(StoredTime { time, was_behind, jumps })
}
