//! Frames of clients from before Kafka 0.11. They carry messages of format 1 instead of record batches.
//!
//! Versions: Produce 2, Fetch 3. A message has these fields:
//!
//! | field | bytes | |
//! |---|---|---|
//! | offset | 8 | |
//! | size | 4 | counts the bytes after it |
//! | CRC-32 | 4 | of the bytes after it |
//! | magic | 1 | 1 |
//! | attributes | 1 | the codec: 0 is none, 1 is gzip |
//! | timestamp | 8 | |
//! | key, value | 4 + n each | a length, -1 for none, and the bytes |
//!
//! Compressed messages are the value of another message, the wrapper. Their offsets start at 0, and the
//! wrapper has the offset of the last one.

use std::io::{Read, Write};

use flate2::{Compression, Crc, read::GzDecoder, write::GzEncoder};

use super::{Fetched, INLINE_LIMIT, Malformed, Noise, Reader, Template, Writer, field};

const PRODUCE: (i16, i16) = (0, 2);
const FETCH: (i16, i16) = (1, 3);

/// The length of a value: a line of JSON that contains 40 random hexadecimal digits.
pub const VALUE_LEN: usize = 100;
const LINE: &[u8; VALUE_LEN] =
    br#"{"order":"????????????????????","customer":"????????????????????","state":"packed","currency":"EUR"}"#;

const HEAD: usize = 12;
const CRC_AT: usize = HEAD;
const CRC_FROM: usize = 16;
const ATTRIBUTES_AT: usize = 17;
const VALUE_AT: usize = 34;
/// The length of each message that is not a wrapper.
pub const MESSAGE_LEN: usize = VALUE_AT + VALUE_LEN;
const MAGIC: u8 = 1;
const PLAIN: u8 = 0;
const GZIP: u8 = 1;
/// The maximum size of the messages in a wrapper, in bytes.
const UNZIPPED_MAX: u64 = 16 << 20;

/// The messages of one request.
#[derive(Clone)]
pub struct MessageSet {
    /// The encoded messages, or the wrapper.
    pub bytes: Vec<u8>,
    /// The number of messages, without the wrapper.
    pub messages: i64,
}

impl MessageSet {
    /// As many messages as fit into `space` bytes, with values of [`VALUE_LEN`] bytes.
    pub fn filled(space: usize, now_ms: i64) -> MessageSet {
        let messages = (space / MESSAGE_LEN) as i64;
        let mut noise = Noise::new();
        let mut digit = || b"0123456789abcdef"[usize::from(noise.next() % 16)];
        let mut w = Writer { out: Vec::with_capacity(space) };
        for offset in 0..messages {
            let value = LINE.map(|byte| if byte == b'?' { digit() } else { byte });
            put_message(&mut w, offset, PLAIN, now_ms, &value);
        }
        MessageSet { bytes: w.out, messages }
    }

    /// The same messages in a wrapper, compressed with gzip at its default level.
    pub fn gzipped(&self, now_ms: i64) -> MessageSet {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let value = encoder.write_all(&self.bytes).and_then(|()| encoder.finish());
        let mut w = Writer { out: Vec::new() };
        put_message(&mut w, self.messages - 1, GZIP, now_ms, &value.expect("memory takes every write"));
        MessageSet { bytes: w.out, messages: self.messages }
    }
}

/// A Produce request with acks=all and one message set for one partition. The partition changes with each
/// request.
pub fn produce(topic: &str, set: &MessageSet) -> Template {
    let mut w = Writer::old_request(PRODUCE);
    w.i16(-1); // acks: all in-sync replicas
    w.i32(30_000);
    w.i32(1);
    w.old_string(topic);
    w.i32(1);
    let partition_at = w.out.len();
    w.i32(0);
    w.i32(set.bytes.len() as i32);
    let messages_at = w.out.len();
    w.out.extend_from_slice(&set.bytes);
    let mut head = w.finish();
    let tail = if head.len() > INLINE_LIMIT { head.split_off(messages_at) } else { Vec::new() };
    let batch_bytes = set.messages as usize * MESSAGE_LEN;
    Template { head, tail: tail.into(), partition_at, offset_at: None, batch_bytes }
}

/// A Fetch request for one partition. Partition and offset change with each request.
pub fn fetch(topic: &str, max_bytes: i32, max_wait_ms: i32) -> Template {
    let mut w = Writer::old_request(FETCH);
    w.i32(-1); // replica id: a consumer
    w.i32(max_wait_ms);
    w.i32(1); // min bytes
    w.i32(max_bytes);
    w.i32(1);
    w.old_string(topic);
    w.i32(1);
    let partition_at = w.out.len();
    w.i32(0);
    let offset_at = w.out.len();
    w.i64(0);
    w.i32(max_bytes);
    let tail = Vec::new().into();
    Template { head: w.finish(), tail, partition_at, offset_at: Some(offset_at), batch_bytes: 0 }
}

/// Decodes the response to [`produce`]: partition, error code, base offset.
pub fn read_produced(response: &[u8]) -> Result<(i32, i16, i64), Malformed> {
    let mut r = one_partition(response, 0)?;
    Ok((r.i32()?, r.i16()?, r.i64()?))
}

/// Decodes the fields before the messages in a response to [`fetch`].
pub fn read_fetched(response: &[u8]) -> Result<Fetched, Malformed> {
    let mut r = one_partition(response, 4)?;
    let partition = r.i32()?;
    let error_code = r.i16()?;
    let high_watermark = r.i64()?;
    let records_len = r.i32()?.max(0) as usize; // null counts as empty
    Ok(Fetched { partition, error_code, high_watermark, records_len, records_at: r.at })
}

/// Checks all complete messages in `bytes`. Their offsets must continue from `offset` without gaps. Returns
/// the offset after the last one. If `wrapped` is set, each message must be a wrapper with this many
/// messages. With `verify`, it also checks each CRC and the contents of the wrappers.
pub fn walk(mut bytes: &[u8], mut offset: i64, wrapped: Option<i64>, verify: bool) -> Result<i64, String> {
    let (codec, each) = wrapped.map_or((PLAIN, 1), |messages| (GZIP, messages));
    while bytes.len() >= VALUE_AT {
        let size = i32::from_be_bytes(field(bytes, 8));
        let whole = HEAD + usize::try_from(size).unwrap_or(0);
        if whole < VALUE_AT {
            return Err(format!("the message at offset {offset} says that its size is {size}"));
        }
        if whole > bytes.len() {
            break; // the broker truncated the last message at `max_bytes`, or padded the response
        }
        let (message, rest) = bytes.split_at(whole);
        let found = i64::from_be_bytes(field(message, 0));
        let last = offset + each - 1;
        if found != last {
            return Err(format!("a message has offset {found} where {last} belongs"));
        }
        if message[CRC_FROM..=ATTRIBUTES_AT] != [MAGIC, codec] {
            let [magic, attributes] = field(message, CRC_FROM);
            return Err(format!(
                "the message at offset {last} has magic {magic} and attributes {attributes}"
            ));
        }
        if verify {
            check_message(message, wrapped).map_err(|what| format!("the message at offset {last} {what}"))?;
        }
        offset = last + 1;
        bytes = rest;
    }
    Ok(offset)
}

fn check_message(message: &[u8], wrapped: Option<i64>) -> Result<(), String> {
    if u32::from_be_bytes(field(message, CRC_AT)) != crc(&message[CRC_FROM..]) {
        return Err("fails its CRC".to_owned());
    }
    let Some(messages) = wrapped else { return Ok(()) };
    let mut inside = Vec::new();
    let decoder = GzDecoder::new(&message[VALUE_AT..]);
    decoder.take(UNZIPPED_MAX).read_to_end(&mut inside).map_err(|error| format!("is no gzip: {error}"))?;
    match walk(&inside, 0, None, true)? {
        found if found == messages => Ok(()),
        found => Err(format!("holds {found} messages where {messages} belong")),
    }
}

fn put_message(w: &mut Writer, offset: i64, codec: u8, now_ms: i64, value: &[u8]) {
    let start = w.out.len();
    w.i64(offset);
    w.i32((VALUE_AT - HEAD + value.len()) as i32);
    w.i32(0); // the CRC, which is set below
    w.out.extend([MAGIC, codec]);
    w.i64(now_ms);
    w.i32(-1); // no key
    w.i32(value.len() as i32);
    w.out.extend_from_slice(value);
    let crc = crc(&w.out[start + CRC_FROM..]);
    w.out[start + CRC_AT..start + CRC_FROM].copy_from_slice(&crc.to_be_bytes());
}

fn crc(bytes: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(bytes);
    crc.sum()
}

/// Skips everything before the only partition. `before` is the number of bytes before the list of topics.
fn one_partition(response: &[u8], before: usize) -> Result<Reader<'_>, Malformed> {
    let mut r = Reader { bytes: response, at: 0 };
    r.skip(8 + before)?; // length, correlation id
    let topics = r.i32()?;
    let name = r.i16()?;
    r.skip(usize::try_from(name).map_err(|_| Malformed)?)?;
    if (topics, r.i32()?) == (1, 1) { Ok(r) } else { Err(Malformed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    #[test]
    fn a_message_has_the_format_of_kafka() {
        let mut w = Writer { out: Vec::new() };
        put_message(&mut w, 5, PLAIN, 7, b"hi");
        let expected = [
            &[0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 24][..],
            &crc(&w.out[16..]).to_be_bytes(),
            &[1, 0, 0, 0, 0, 0, 0, 0, 0, 7],
            &[255, 255, 255, 255, 0, 0, 0, 2, b'h', b'i'],
        ];
        assert_eq!(w.out, expected.concat());
        assert_eq!(crc(b"123456789"), 0xcbf4_3926); // the check value of CRC-32
    }

    #[test]
    fn sets_hold_equal_messages_and_gzip_makes_them_smaller() {
        let set = MessageSet::filled(16 << 10, NOW);
        assert_eq!((set.messages, set.bytes.len()), (122, 122 * MESSAGE_LEN));
        assert_eq!(walk(&set.bytes, 0, None, true), Ok(122));
        let gzipped = set.gzipped(NOW);
        assert_eq!(gzipped.messages, 122);
        assert_eq!(walk(&gzipped.bytes, 0, Some(122), true), Ok(122));
        let smaller = set.bytes.len() / gzipped.bytes.len();
        assert!((2..8).contains(&smaller), "{} bytes", gzipped.bytes.len());
    }

    #[test]
    fn an_incomplete_last_message_is_ignored() {
        let set = MessageSet::filled(1 << 10, NOW);
        for cut in 1..=MESSAGE_LEN {
            assert_eq!(walk(&set.bytes[..set.bytes.len() - cut], 0, None, true), Ok(set.messages - 1));
        }
        // Kafka pads a response with a message whose size exceeds the remaining bytes.
        let filling = [&[0xff; 8][..], &100_i32.to_be_bytes(), &[0; 50]].concat();
        assert_eq!(walk(&[set.bytes.clone(), filling].concat(), 0, None, true), Ok(set.messages));
    }

    #[test]
    fn invalid_messages_are_errors() {
        let check = |bytes: &[u8], offset, wrapped, expected: &str| {
            let error = walk(bytes, offset, wrapped, true).unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        let set = MessageSet::filled(1 << 10, NOW);
        let gzipped = set.gzipped(NOW).bytes;
        check(&set.bytes, 1, None, "offset 0 where 1 belongs");
        check(&set.bytes, 0, Some(1), "magic 1 and attributes 0");
        check(&gzipped, 0, Some(8), "offset 6 where 7 belongs");
        check(&gzipped, 6, None, "magic 1 and attributes 1");
        // A wrapper whose offset claims one message more than it contains.
        let more = MessageSet { messages: 8, bytes: set.bytes.clone() }.gzipped(NOW).bytes;
        check(&more, 0, Some(8), "holds 7 messages where 8 belong");
        let mut flipped = set.bytes;
        flipped[MESSAGE_LEN - 1] ^= 1;
        check(&flipped, 0, None, "offset 0 fails its CRC");
        assert_eq!(walk(&flipped, 0, None, false), Ok(7));
        flipped[8..12].copy_from_slice(&(-1_i32).to_be_bytes());
        check(&flipped, 0, None, "its size is -1");
    }

    #[test]
    fn frames_have_the_format_of_kafka() {
        let set = MessageSet::filled(MESSAGE_LEN, NOW);
        let produce = produce("t", &set);
        let mut head = produce.head.clone();
        produce.patch(&mut head, 9, 3);
        let length = (head.len() - 4) as i32;
        let header = |key, version| [0, key, 0, version, 0, 0, 0, 9, 0, 11];
        let expected = [
            &length.to_be_bytes()[..],
            &header(0, 2),
            b"ottla-bench",
            &[255, 255, 0, 0, 117, 48, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3, 0, 0, 0, 134],
            &set.bytes,
        ];
        assert_eq!(head, expected.concat());

        let fetch = fetch("t", 1 << 20, 500);
        let mut head = fetch.head.clone();
        fetch.patch(&mut head, 9, 3);
        fetch.patch_offset(&mut head, 4);
        let expected = [
            &[0, 0, 0, 64][..],
            &header(1, 3),
            b"ottla-bench",
            &[255, 255, 255, 255, 0, 0, 1, 244, 0, 0, 0, 1, 0, 16, 0, 0],
            &[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 16, 0, 0],
        ];
        assert_eq!(head, expected.concat());
    }

    #[test]
    fn responses_are_decoded_and_truncated_ones_are_errors() {
        let partition = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 3, 0, 56, 0, 0, 0, 0, 0, 0, 0, 9];
        let produced = [&[0; 8][..], &partition].concat();
        assert_eq!(read_produced(&produced), Ok((3, 56, 9)));
        let fetched = [&[0; 12][..], &partition, &[0, 0, 0, 5]].concat();
        let expected =
            Fetched { partition: 3, error_code: 56, high_watermark: 9, records_len: 5, records_at: 41 };
        assert_eq!(read_fetched(&fetched), Ok(expected));
        for end in 0..produced.len() {
            assert_eq!(read_produced(&produced[..end]), Err(Malformed));
        }
        for end in 0..fetched.len() {
            assert_eq!(read_fetched(&fetched[..end]), Err(Malformed));
        }
        assert_eq!(read_fetched(&[0xff; 64]), Err(Malformed));
    }
}
