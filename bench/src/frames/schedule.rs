//! Numbered records with Ottla's header `deliver-at`.

use super::{BATCH_HEADER, Batch, Malformed, Noise, Reader, batches, put_varint, seal};

const VALUE_LEN: usize = 100;

/// A batch with a record for each number and due time. The value starts with the number.
pub fn batch(records: impl IntoIterator<Item = (i64, i64)>, now_ms: i64) -> Batch {
    let mut out = Vec::new();
    let mut count = 0;
    let mut noise = Noise::new();
    for (number, due_ms) in records {
        let mut body = vec![0, 0]; // attributes, timestamp delta
        put_varint(&mut body, count);
        put_varint(&mut body, -1); // no key
        put_varint(&mut body, VALUE_LEN as i32);
        body.extend(number.to_be_bytes());
        body.extend((8..VALUE_LEN).map(|_| noise.next()));
        put_varint(&mut body, 1); // one header
        put_bytes(&mut body, b"deliver-at");
        put_bytes(&mut body, due_ms.to_string().as_bytes());
        put_bytes(&mut out, &body);
        count += 1;
    }
    Batch { bytes: seal(&out, count, now_ms), records: count }
}

/// The numbers of the records in all complete batches.
pub fn read_numbers(records: &[u8]) -> Result<Vec<i64>, Malformed> {
    let mut numbers = Vec::new();
    for batch in batches(records) {
        let mut r = Reader { bytes: batch, at: BATCH_HEADER };
        while r.at < batch.len() {
            let length = (r.uvarint()? >> 1) as usize;
            let mut record = Reader { bytes: r.slice(length)?, at: 1 };
            // The two deltas, the null key, and the length of the value.
            for _ in 0..4 {
                record.uvarint()?;
            }
            numbers.push(record.i64()?);
        }
    }
    Ok(numbers)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as i32);
    out.extend_from_slice(bytes);
}
