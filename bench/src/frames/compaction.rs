//! Records with keys, for compaction.

use super::{BATCH_HEADER, Batch, Noise, body_len, put_varint, seal};

const KEY_LEN: usize = 16;

/// Generates batches of equal length with random keys, which are the same in every run.
pub struct Keyed {
    value: Vec<u8>,
    records: i32,
    keys: u64,
    noise: Noise,
    now_ms: i64,
}

impl Keyed {
    /// Batches of almost 16 KiB. On average, a key occurs once in `bytes_per_turn` bytes.
    pub fn new(value_len: usize, bytes_per_turn: u64, now_ms: i64) -> Keyed {
        let mut noise = Noise::new();
        let value = (0..value_len).map(|_| noise.next()).collect();
        // The other fields of a record take at most ten bytes.
        let record_len = KEY_LEN + value_len + 10;
        let records = (((16 << 10) - BATCH_HEADER) / record_len) as i32;
        Keyed { value, records, keys: bytes_per_turn / record_len as u64, noise, now_ms }
    }

    /// The next batch.
    pub fn batch(&mut self) -> Batch {
        let mut out = Vec::with_capacity(16 << 10);
        for index in 0..self.records {
            let key = u64::from_be_bytes([0; 8].map(|_| self.noise.next())) % self.keys;
            put_varint(&mut out, (body_len(index, self.value.len()) + KEY_LEN) as i32);
            out.extend([0, 0]); // attributes, timestamp delta
            put_varint(&mut out, index);
            put_varint(&mut out, KEY_LEN as i32);
            out.extend(u128::from(key).to_be_bytes());
            put_varint(&mut out, self.value.len() as i32);
            out.extend_from_slice(&self.value);
            out.push(0); // no headers
        }
        Batch { bytes: seal(&out, self.records, self.now_ms), records: self.records }
    }
}
