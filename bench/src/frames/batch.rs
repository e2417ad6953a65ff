//! Builds and checks record batches.

use super::wire::{Writer, field, put_varint, varint_len};

/// The positions, in a batch, of its length, its CRC, and the bytes that the CRC covers.
pub(super) const BATCH_LENGTH_AT: usize = 8;
pub(super) const BATCH_CRC_AT: usize = 17;
pub(super) const BATCH_CRC_FROM: usize = 21;
pub(super) const BATCH_HEADER: usize = 61;

/// A record batch of format 2 without a producer id.
#[derive(Clone)]
pub struct Batch {
    /// The encoded batch, with base offset 0.
    pub bytes: Vec<u8>,
    /// The number of records.
    pub records: i32,
}

impl Batch {
    /// A batch with one record whose value has `value_len` bytes. `now_ms` is the time in milliseconds since
    /// 1970.
    pub fn single(value_len: usize, now_ms: i64) -> Batch {
        Batch::equal(1, value_len, now_ms)
    }

    /// A batch with `count` records whose values have `value_len` bytes each.
    pub fn equal(count: i32, value_len: usize, now_ms: i64) -> Batch {
        let mut noise = Noise::new();
        let mut records = Vec::new();
        for index in 0..count {
            put_record(&mut records, index, value_len, &mut noise);
        }
        Batch { bytes: seal(&records, count, now_ms), records: count }
    }

    /// A batch of exactly `total` bytes, filled with records whose values have `value_len` bytes (64 to
    /// 4,000). The last record is as large as necessary.
    ///
    /// # Panics
    /// If there is no space for a record.
    pub fn filled(total: usize, value_len: usize, now_ms: i64) -> Batch {
        assert!((64..=4000).contains(&value_len), "value length {value_len} is out of range");
        let space = total - BATCH_HEADER;
        let mut noise = Noise::new();
        let mut records = Vec::with_capacity(space);
        let mut count = 0;
        // The fixed fields of a record take at most 16 bytes, so this leaves space for one or two records.
        while records.len() + 2 * (value_len + 16) <= space {
            put_record(&mut records, count, value_len, &mut noise);
            count += 1;
        }
        let last = (1..=space - records.len())
            .rev()
            .find(|&len| records.len() + record_len(count, len) == space)
            .expect("a last record that fills the batch");
        put_record(&mut records, count, last, &mut noise);
        Batch { bytes: seal(&records, count + 1, now_ms), records: count + 1 }
    }
}

/// Checks all complete batches in `records`: their CRC-32C, and that their offsets continue from
/// `base_offset` without gaps. Returns the number of batches.
pub fn verify(mut records: &[u8], mut base_offset: i64) -> Result<usize, String> {
    let mut batches = 0;
    while records.len() >= BATCH_HEADER {
        let length = i32::from_be_bytes(field(records, BATCH_LENGTH_AT)) as usize;
        let whole = BATCH_LENGTH_AT + 4 + length;
        if length < BATCH_HEADER - 12 {
            return Err(format!("the batch at offset {base_offset} says it is {length} bytes long"));
        }
        if whole > records.len() {
            break; // the broker truncated the last batch at `max_bytes`
        }
        let found = i64::from_be_bytes(field(records, 0));
        if found != base_offset {
            return Err(format!("offset {found} where {base_offset} belongs"));
        }
        let stored = u32::from_be_bytes(field(records, BATCH_CRC_AT));
        let computed = crc32c::crc32c(&records[BATCH_CRC_FROM..whole]);
        if stored != computed {
            return Err(format!("the batch at offset {base_offset} fails its CRC"));
        }
        base_offset += i64::from(i32::from_be_bytes(field(records, 23))) + 1;
        records = &records[whole..];
        batches += 1;
    }
    Ok(batches)
}

/// The base offset of the first batch in `records`.
pub fn first_base_offset(records: &[u8]) -> Option<i64> {
    records.first_chunk::<8>().map(|bytes| i64::from_be_bytes(*bytes))
}

/// The complete batches in `records`.
pub(super) fn batches(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(field(records.get(..BATCH_HEADER)?, BATCH_LENGTH_AT)) as usize;
        records.split_off(..BATCH_LENGTH_AT + 4 + length).filter(|batch| batch.len() >= BATCH_HEADER)
    })
}

fn put_record(out: &mut Vec<u8>, offset_delta: i32, value_len: usize, noise: &mut Noise) {
    put_varint(out, body_len(offset_delta, value_len) as i32);
    out.push(0); // attributes
    put_varint(out, 0); // timestamp delta
    put_varint(out, offset_delta);
    put_varint(out, -1); // no key
    put_varint(out, value_len as i32);
    out.extend((0..value_len).map(|_| noise.next()));
    put_varint(out, 0); // no headers
}

pub(super) fn body_len(offset_delta: i32, value_len: usize) -> usize {
    1 + 1 + varint_len(offset_delta) + 1 + varint_len(value_len as i32) + value_len + 1
}

fn record_len(offset_delta: i32, value_len: usize) -> usize {
    let body = body_len(offset_delta, value_len);
    varint_len(body as i32) + body
}

pub(super) fn seal(records: &[u8], count: i32, now_ms: i64) -> Vec<u8> {
    let mut w = Writer { out: Vec::with_capacity(BATCH_HEADER + records.len()) };
    w.i64(0);
    w.i32((BATCH_HEADER - 12 + records.len()) as i32);
    w.i32(-1); // partition leader epoch, which the broker sets
    w.i8(2);
    w.i32(0); // the CRC, which is set below
    w.i16(0);
    w.i32(count - 1);
    w.i64(now_ms);
    w.i64(now_ms);
    w.i64(-1); // no producer id, epoch or sequence number
    w.i16(-1);
    w.i32(-1);
    w.i32(count);
    w.out.extend_from_slice(records);
    let crc = crc32c::crc32c(&w.out[BATCH_CRC_FROM..]);
    w.out[BATCH_CRC_AT..BATCH_CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    w.out
}

/// Generates incompressible payload bytes, which are the same in every run.
pub(super) struct Noise(u64);

impl Noise {
    pub(super) fn new() -> Noise {
        Noise(0x9e37_79b9_7f4a_7c15)
    }

    pub(super) fn next(&mut self) -> u8 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::Reader;

    #[test]
    fn filled_batches_have_exactly_the_requested_size() {
        for (total, value) in [(1024, 100), (16_384, 100), (262_144, 1024), (1_000_000, 1024)] {
            let batch = Batch::filled(total, value, 1_700_000_000_000);
            assert_eq!(batch.bytes.len(), total);
            assert_eq!(verify(&batch.bytes, 0), Ok(1));
            assert!(batch.records as usize >= total / (value + 20), "{} records", batch.records);
        }
    }

    #[test]
    fn a_batch_contains_complete_records_up_to_its_end() {
        let batch = Batch::filled(16_384, 100, 0);
        let mut rest = &batch.bytes[BATCH_HEADER..];
        for _ in 0..batch.records {
            let mut r = Reader { bytes: rest, at: 0 };
            let length = (r.uvarint().unwrap() >> 1) as usize;
            rest = &rest[r.at + length..];
        }
        assert!(rest.is_empty());
    }

    #[test]
    fn verify_detects_a_flipped_bit_a_wrong_offset_and_a_truncated_batch() {
        let mut bytes = Batch::single(100, 0).bytes;
        assert!(verify(&bytes, 1).unwrap_err().contains("offset 0 where 1 belongs"));
        assert_eq!(verify(&bytes[..bytes.len() - 1], 0), Ok(0));
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        assert!(verify(&bytes, 0).unwrap_err().contains("fails its CRC"));
    }
}
