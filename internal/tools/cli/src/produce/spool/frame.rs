//! The stored form of a line, as in `docs/internals/formats/spool.md`.

use bytes::{Buf, BufMut, Bytes};
use memchr::memmem;

/// A record of this size fits Kafka's default `max.message.bytes`.
pub const LINE_BYTES_MAX: usize = 1_000_000;
pub const HEADER_BYTES: usize = 28;
/// Larger numbers count as damage, so that sums cannot overflow.
pub const NUMBER_MAX: u64 = 1 << 62;
/// UTF-8 text never contains this mark, because it begins with 0xFF.
const MARK: &[u8] = b"\xffOSP";

/// A line of the input, without its end.
pub struct Line {
    /// Counts from 0, and includes dropped lines.
    pub number: u64,
    pub read_at_ms: i64,
    pub text: Bytes,
}

impl Line {
    /// Appends the line's frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(MARK);
        out.put_u32(0);
        let start = out.len();
        out.put_u32(self.text.len() as u32);
        out.put_u64(self.number);
        out.put_i64(self.read_at_ms);
        out.put_slice(&self.text);
        let crc = checksum(&out[start..]);
        out[start - 4..start].copy_from_slice(&crc.to_be_bytes());
    }

    /// Takes the next intact line, and any damage before it. If more bytes follow the window, a frame that may continue
    /// there stays in it.
    pub fn decode(window: &mut Bytes, has_more: bool) -> Option<Self> {
        while window.len() >= HEADER_BYTES {
            let mut header = &window[MARK.len()..];
            let crc = header.get_u32();
            let length = header.get_u32() as usize;
            let number = header.get_u64();
            let read_at_ms = header.get_i64();
            if window.starts_with(MARK) && length <= LINE_BYTES_MAX && number < NUMBER_MAX {
                match window.get(MARK.len() + 4..HEADER_BYTES + length) {
                    Some(checked) if checksum(checked) == crc => {
                        window.advance(HEADER_BYTES);
                        return Some(Self { number, read_at_ms, text: window.split_to(length) });
                    }
                    None if has_more => return None,
                    _ => {}
                }
            }
            window.advance(1 + memmem::find(&window[1..], MARK).unwrap_or(window.len() - MARK.len()));
        }
        if !has_more {
            window.clear();
        }
        None
    }
}

pub fn checksum(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}
