//! Encodes the Kafka requests of the benchmark, and decodes the fields that it needs from the responses.
//!
//! Each API uses one flexible version that both brokers support: Produce 9, Fetch 12, ListOffsets 6, Metadata
//! 9, CreateTopics 5, DeleteTopics 4. A load encodes its request once, as a [`Template`]. After
//! that, only its correlation id, partition and fetch offset change.
//!
//! This module does not use the project's codec, because a fault in the codec could then hide on both sides.
//! `frames/groups.rs` has the frames of consumer groups, `frames/transactions.rs` those of transactions,
//! `frames/share.rs` those of share groups, and `frames/messages.rs` those of clients from before Kafka 0.11.

pub mod compaction;
pub mod groups;
pub mod messages;
pub mod schedule;
pub mod settings;
pub mod share;
pub mod transactions;

use std::sync::Arc;

/// The error code for success.
pub const NONE: i16 = 0;

const PRODUCE: (i16, i16) = (0, 9);
const FETCH: (i16, i16) = (1, 12);
const LIST_OFFSETS: (i16, i16) = (2, 6);
const METADATA: (i16, i16) = (3, 9);
const CREATE_TOPICS: (i16, i16) = (19, 5);
const DELETE_TOPICS: (i16, i16) = (20, 4);

const CLIENT_ID: &str = "ottla-bench";
/// The position of the API version in a request.
const VERSION_AT: usize = 6;
/// The position of the correlation id in a request: after the length of the frame, the API key and the
/// version.
const CORRELATION_AT: usize = 8;
/// The positions, in a batch, of its length, its CRC, and the bytes that the CRC covers.
const BATCH_LENGTH_AT: usize = 8;
const BATCH_CRC_AT: usize = 17;
const BATCH_CRC_FROM: usize = 21;
const BATCH_HEADER: usize = 61;
/// Requests with up to this length are copied completely for each slot in flight. Longer ones share their
/// record batch, so that the CPU caches hold only one copy.
const INLINE_LIMIT: usize = 4096;

/// A request that is encoded once and sent many times.
///
/// The frame is `head` followed by `tail`. Senders copy and change `head`, and share `tail`.
#[derive(Clone)]
pub struct Template {
    /// The start of the frame, including its length field and everything that changes.
    pub head: Vec<u8>,
    /// The rest of the frame. Empty for short frames.
    pub tail: Arc<[u8]>,
    partition_at: usize,
    offset_at: Option<usize>,
    /// The number of bytes of record batches, or of uncompressed messages, in the request.
    pub batch_bytes: usize,
}

impl Template {
    /// A copy of the whole frame, for partition 0.
    pub fn frame(&self) -> Vec<u8> {
        [&self.head[..], &self.tail].concat()
    }

    /// Sets the correlation id and the partition in a copy of `head`.
    pub fn patch(&self, head: &mut [u8], correlation_id: i32, partition: i32) {
        set_correlation_id(head, correlation_id);
        head[self.partition_at..self.partition_at + 4].copy_from_slice(&partition.to_be_bytes());
    }

    /// Sets the fetch offset in a copy of `head`. Does nothing if the request has none.
    pub fn patch_offset(&self, head: &mut [u8], offset: i64) {
        if let Some(at) = self.offset_at {
            head[at..at + 8].copy_from_slice(&offset.to_be_bytes());
        }
    }

    /// Decodes the response to a Produce request: partition, error code, base offset.
    pub fn read_produced(&self, response: &[u8]) -> Result<(i32, i16, i64), Malformed> {
        let version = i16::from_be_bytes(field(&self.head, VERSION_AT));
        if version == PRODUCE.1 { read_produced(response) } else { messages::read_produced(response) }
    }
}

/// Sets the correlation id of a frame. `head` contains at least the first twelve bytes.
pub fn set_correlation_id(head: &mut [u8], correlation_id: i32) {
    head[CORRELATION_AT..CORRELATION_AT + 4].copy_from_slice(&correlation_id.to_be_bytes());
}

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
        let room = total - BATCH_HEADER;
        let mut noise = Noise::new();
        let mut records = Vec::with_capacity(room);
        let mut count = 0;
        // The fixed fields of a record take at most 16 bytes, so this leaves space for one or two records.
        while records.len() + 2 * (value_len + 16) <= room {
            put_record(&mut records, count, value_len, &mut noise);
            count += 1;
        }
        let last = (1..=room - records.len())
            .rev()
            .find(|&len| records.len() + record_len(count, len) == room)
            .expect("a last record that fills the batch");
        put_record(&mut records, count, last, &mut noise);
        Batch { bytes: seal(&records, count + 1, now_ms), records: count + 1 }
    }
}

/// A Produce request with acks=all and one batch for one partition. The partition changes with each request.
pub fn produce(topic: &str, batch: &Batch) -> Template {
    let mut w = Writer::request(PRODUCE);
    w.null_string(); // transactional id
    w.i16(-1); // acks: all in-sync replicas
    w.i32(30_000);
    w.array(1);
    w.string(topic);
    w.array(1);
    let partition_at = w.out.len();
    w.i32(0);
    w.uvarint(batch.bytes.len() as u32 + 1);
    let records_at = w.out.len();
    w.out.extend_from_slice(&batch.bytes);
    w.tags();
    w.tags();
    w.tags();
    let mut head = w.finish();
    let tail = if head.len() > INLINE_LIMIT { head.split_off(records_at) } else { Vec::new() };
    Template { head, tail: tail.into(), partition_at, offset_at: None, batch_bytes: batch.bytes.len() }
}

/// A Fetch request for one partition, without a session. Partition and offset change with each request.
pub fn fetch(topic: &str, max_bytes: i32, max_wait_ms: i32) -> Template {
    fetch_isolated(topic, max_bytes, max_wait_ms, 0)
}

/// The same with `read_committed`.
pub fn fetch_committed(topic: &str, max_bytes: i32, max_wait_ms: i32) -> Template {
    fetch_isolated(topic, max_bytes, max_wait_ms, 1)
}

fn fetch_isolated(topic: &str, max_bytes: i32, max_wait_ms: i32, isolation_level: i8) -> Template {
    let mut w = Writer::request(FETCH);
    w.i32(-1); // replica id: a consumer
    w.i32(max_wait_ms);
    w.i32(1); // min bytes
    w.i32(max_bytes);
    w.i8(isolation_level);
    w.i32(0);
    w.i32(-1); // session epoch: none
    w.array(1);
    w.string(topic);
    w.array(1);
    let partition_at = w.out.len();
    w.i32(0);
    w.i32(-1); // current leader epoch
    let offset_at = w.out.len();
    w.i64(0);
    w.i32(-1); // last fetched epoch
    w.i64(-1); // log start offset
    w.i32(max_bytes);
    w.tags();
    w.tags();
    w.array(0); // forgotten topics
    w.string(""); // rack
    w.tags();
    let tail = Arc::from(Vec::new());
    Template { head: w.finish(), tail, partition_at, offset_at: Some(offset_at), batch_bytes: 0 }
}

/// A CreateTopics request for topics with replication factor 1 and these settings.
pub fn create_topics(topics: &[impl AsRef<str>], partitions: i32, settings: &[(&str, String)]) -> Vec<u8> {
    let mut w = Writer::request(CREATE_TOPICS);
    w.array(topics.len());
    for topic in topics {
        w.string(topic.as_ref());
        w.i32(partitions);
        w.i16(1);
        w.array(0);
        w.array(settings.len());
        for (name, value) in settings {
            w.string(name);
            w.string(value);
            w.tags();
        }
        w.tags();
    }
    w.i32(60_000);
    w.i8(0); // validate only
    w.tags();
    w.finish()
}

/// A DeleteTopics request.
pub fn delete_topics(topics: &[String]) -> Vec<u8> {
    let mut w = Writer::request(DELETE_TOPICS);
    w.array(topics.len());
    topics.iter().for_each(|topic| w.string(topic));
    w.i32(60_000);
    w.tags();
    w.finish()
}

/// A Metadata request for one topic, which does not create the topic.
pub fn metadata(topic: &str) -> Vec<u8> {
    let mut w = Writer::request(METADATA);
    w.array(1);
    w.string(topic);
    w.tags();
    w.i8(0);
    w.i8(0);
    w.i8(0);
    w.tags();
    w.finish()
}

/// A ListOffsets request for the latest offsets of partitions 0 to `partitions` of one topic.
pub fn latest_offsets(topic: &str, partitions: i32) -> Vec<u8> {
    let mut w = Writer::request(LIST_OFFSETS);
    w.i32(-1);
    w.i8(0);
    w.array(1);
    w.string(topic);
    w.array(partitions as usize);
    for partition in 0..partitions {
        w.i32(partition);
        w.i32(-1);
        w.i64(-1); // the latest offset
        w.tags();
    }
    w.tags();
    w.tags();
    w.finish()
}

/// A response is too short or does not have the expected form.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

impl std::fmt::Display for Malformed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the response does not match its schema")
    }
}

impl std::error::Error for Malformed {}

/// Decodes the response to [`produce`]: partition, error code, base offset.
pub fn read_produced(response: &[u8]) -> Result<(i32, i16, i64), Malformed> {
    let mut r = Reader::response(response)?;
    r.expect_array(1)?;
    r.skip_string()?;
    r.expect_array(1)?;
    Ok((r.i32()?, r.i16()?, r.i64()?))
}

/// The response to [`fetch`], without its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetched {
    /// The partition.
    pub partition: i32,
    /// The first error code of the response or the partition.
    pub error_code: i16,
    /// The high watermark of the partition.
    pub high_watermark: i64,
    /// The number of bytes of records. The last batch may be incomplete.
    pub records_len: usize,
    /// The position of the records in the frame.
    pub records_at: usize,
}

/// Decodes the fields before the records. `response` may end within the records.
pub fn read_fetched(response: &[u8]) -> Result<Fetched, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    let whole = r.i16()?;
    r.skip(4)?; // session id
    if whole != NONE {
        return Ok(Fetched {
            partition: -1,
            error_code: whole,
            high_watermark: -1,
            records_len: 0,
            records_at: 0,
        });
    }
    r.expect_array(1)?;
    r.skip_string()?;
    r.expect_array(1)?;
    let partition = r.i32()?;
    let error_code = r.i16()?;
    let high_watermark = r.i64()?;
    r.skip(16)?; // last stable offset, log start offset
    if r.array()? != 0 {
        return Err(Malformed); // aborted transactions, which cannot exist here
    }
    r.skip(4)?; // preferred read replica
    let records_len = r.array()?;
    Ok(Fetched { partition, error_code, high_watermark, records_len, records_at: r.at })
}

/// Decodes the response to [`create_topics`] for one topic: its error code and message.
pub fn read_created(response: &[u8]) -> Result<(i16, String), Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?;
    r.expect_array(1)?;
    r.skip_string()?;
    Ok((r.i16()?, r.string()?.unwrap_or_default()))
}

/// Decodes the response to [`create_topics`] for `count` topics: the first error code, or [`NONE`].
pub fn read_all_created(response: &[u8], count: usize) -> Result<i16, Malformed> {
    first_topic_error(response, count, |r| {
        r.skip_string()?; // error message
        r.skip(6)?; // partitions, replication factor
        for _ in 0..r.array()? {
            r.skip_string()?;
            r.skip_string()?;
            r.skip(3)?; // read-only, source, sensitive
            r.skip_tags()?;
        }
        Ok(())
    })
}

/// Decodes the response to [`delete_topics`] for `count` topics: the first error code, or [`NONE`].
pub fn read_all_deleted(response: &[u8], count: usize) -> Result<i16, Malformed> {
    first_topic_error(response, count, |_| Ok(()))
}

/// Decodes the response to [`metadata`]: the number of partitions with a leader.
pub fn read_leaders(response: &[u8]) -> Result<i32, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?;
    for _ in 0..r.array()? {
        r.skip(4)?;
        r.skip_string()?;
        r.skip(4)?;
        r.skip_string()?;
        r.skip_tags()?;
    }
    r.skip_string()?; // cluster id
    r.skip(4)?; // controller
    r.expect_array(1)?;
    let topic_error = r.i16()?;
    r.skip_string()?;
    r.skip(1)?; // internal
    let mut led = 0;
    for _ in 0..r.array()? {
        let error = r.i16()?;
        r.skip(4)?;
        let leader = r.i32()?;
        r.skip(4)?; // leader epoch
        for _ in 0..3 {
            let nodes = r.array()?;
            r.skip(nodes.checked_mul(4).ok_or(Malformed)?)?;
        }
        r.skip_tags()?;
        led += i32::from(error == NONE && leader >= 0);
    }
    Ok(if topic_error == NONE { led } else { 0 })
}

/// Decodes the response to [`latest_offsets`]: `(partition, error code, offset)` for each partition.
pub fn read_latest_offsets(response: &[u8]) -> Result<Vec<(i32, i16, i64)>, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?;
    r.expect_array(1)?;
    r.skip_string()?;
    let count = r.array()?;
    let mut offsets = Vec::new();
    for _ in 0..count {
        let partition = r.i32()?;
        let error = r.i16()?;
        r.skip(8)?; // timestamp
        let offset = r.i64()?;
        r.skip(4)?; // leader epoch
        r.skip_tags()?;
        offsets.push((partition, error, offset));
    }
    Ok(offsets)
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

/// Kafka's names for the error codes that a broker may return under load.
pub fn error_name(code: i16) -> &'static str {
    match code {
        -1 => "UNKNOWN_SERVER_ERROR",
        0 => "NONE",
        1 => "OFFSET_OUT_OF_RANGE",
        2 => "CORRUPT_MESSAGE",
        3 => "UNKNOWN_TOPIC_OR_PARTITION",
        5 => "LEADER_NOT_AVAILABLE",
        6 => "NOT_LEADER_OR_FOLLOWER",
        7 => "REQUEST_TIMED_OUT",
        10 => "MESSAGE_TOO_LARGE",
        14 => "COORDINATOR_LOAD_IN_PROGRESS",
        15 => "COORDINATOR_NOT_AVAILABLE",
        16 => "NOT_COORDINATOR",
        17 => "INVALID_TOPIC_EXCEPTION",
        19 => "NOT_ENOUGH_REPLICAS",
        22 => "ILLEGAL_GENERATION",
        23 => "INCONSISTENT_GROUP_PROTOCOL",
        24 => "INVALID_GROUP_ID",
        25 => "UNKNOWN_MEMBER_ID",
        26 => "INVALID_SESSION_TIMEOUT",
        27 => "REBALANCE_IN_PROGRESS",
        32 => "INVALID_TIMESTAMP",
        35 => "UNSUPPORTED_VERSION",
        36 => "TOPIC_ALREADY_EXISTS",
        37 => "INVALID_PARTITIONS",
        40 => "INVALID_CONFIG",
        42 => "INVALID_REQUEST",
        45 => "OUT_OF_ORDER_SEQUENCE_NUMBER",
        47 => "INVALID_PRODUCER_EPOCH",
        48 => "INVALID_TXN_STATE",
        56 => "KAFKA_STORAGE_ERROR",
        69 => "GROUP_ID_NOT_FOUND",
        79 => "MEMBER_ID_REQUIRED",
        81 => "GROUP_MAX_SIZE_REACHED",
        87 => "INVALID_RECORD",
        90 => "PRODUCER_FENCED",
        110 => "FENCED_MEMBER_EPOCH",
        113 => "STALE_MEMBER_EPOCH",
        121 => "INVALID_RECORD_STATE",
        122 => "SHARE_SESSION_NOT_FOUND",
        123 => "INVALID_SHARE_SESSION_EPOCH",
        _ => "another error",
    }
}

/// Reads `count` results that start with a name and an error code. `skip_rest` skips their other fields.
fn first_topic_error(
    response: &[u8],
    count: usize,
    skip_rest: fn(&mut Reader<'_>) -> Result<(), Malformed>,
) -> Result<i16, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    r.expect_array(count)?;
    for _ in 0..count {
        r.skip_string()?;
        let code = r.i16()?;
        if code != NONE {
            return Ok(code);
        }
        skip_rest(&mut r)?;
        r.skip_tags()?;
    }
    Ok(NONE)
}

/// The complete batches in `records`.
fn batches(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(field(records.get(..BATCH_HEADER)?, BATCH_LENGTH_AT)) as usize;
        records.split_off(..BATCH_LENGTH_AT + 4 + length).filter(|batch| batch.len() >= BATCH_HEADER)
    })
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a field inside the slice")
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

fn body_len(offset_delta: i32, value_len: usize) -> usize {
    1 + 1 + varint_len(offset_delta) + 1 + varint_len(value_len as i32) + value_len + 1
}

fn record_len(offset_delta: i32, value_len: usize) -> usize {
    let body = body_len(offset_delta, value_len);
    varint_len(body as i32) + body
}

fn seal(records: &[u8], count: i32, now_ms: i64) -> Vec<u8> {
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

fn zigzag(value: i32) -> u32 {
    ((value << 1) ^ (value >> 31)) as u32
}

fn put_varint(out: &mut Vec<u8>, value: i32) {
    put_uvarint(out, zigzag(value));
}

fn varint_len(value: i32) -> usize {
    let bits = 32 - zigzag(value).leading_zeros();
    bits.div_ceil(7).max(1) as usize
}

fn put_uvarint(out: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Generates incompressible payload bytes, which are the same in every run.
struct Noise(u64);

impl Noise {
    fn new() -> Noise {
        Noise(0x9e37_79b9_7f4a_7c15)
    }

    fn next(&mut self) -> u8 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as u8
    }
}

struct Writer {
    out: Vec<u8>,
}

impl Writer {
    /// Starts a frame with request header version 2. [`Writer::finish`] sets the length.
    fn request(api: (i16, i16)) -> Writer {
        let mut w = Writer::old_request(api);
        w.tags();
        w
    }

    /// Starts a frame with request header version 1, as used before flexible versions.
    fn old_request((key, version): (i16, i16)) -> Writer {
        let mut w = Writer { out: Vec::new() };
        w.i32(0);
        w.i16(key);
        w.i16(version);
        w.i32(0);
        w.old_string(CLIENT_ID);
        w
    }

    fn finish(mut self) -> Vec<u8> {
        let length = (self.out.len() - 4) as i32;
        self.out[..4].copy_from_slice(&length.to_be_bytes());
        self.out
    }

    fn i8(&mut self, value: i8) {
        self.out.push(value as u8);
    }

    fn i16(&mut self, value: i16) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    fn i32(&mut self, value: i32) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    fn i64(&mut self, value: i64) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    fn uvarint(&mut self, value: u32) {
        put_uvarint(&mut self.out, value);
    }

    fn array(&mut self, count: usize) {
        self.uvarint(count as u32 + 1);
    }

    fn string(&mut self, value: &str) {
        self.uvarint(value.len() as u32 + 1);
        self.out.extend_from_slice(value.as_bytes());
    }

    /// A null string, or another null value with a compact length.
    fn null_string(&mut self) {
        self.uvarint(0);
    }

    fn bytes(&mut self, value: &[u8]) {
        self.uvarint(value.len() as u32 + 1);
        self.out.extend_from_slice(value);
    }

    /// A string in the encoding from before flexible versions.
    fn old_string(&mut self, value: &str) {
        self.i16(value.len() as i16);
        self.out.extend_from_slice(value.as_bytes());
    }

    fn tags(&mut self) {
        self.uvarint(0);
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Skips the length of the frame and response header version 1.
    fn response(bytes: &'a [u8]) -> Result<Reader<'a>, Malformed> {
        let mut r = Reader { bytes, at: 0 };
        r.skip(8)?;
        r.skip_tags()?;
        Ok(r)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let chunk = self.bytes.get(self.at..).and_then(|rest| rest.first_chunk::<N>()).ok_or(Malformed)?;
        self.at += N;
        Ok(*chunk)
    }

    fn skip(&mut self, count: usize) -> Result<(), Malformed> {
        let end = self.at.checked_add(count).filter(|&end| end <= self.bytes.len()).ok_or(Malformed)?;
        self.at = end;
        Ok(())
    }

    fn slice(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.skip(count)?;
        Ok(&self.bytes[self.at - count..self.at])
    }

    fn i16(&mut self) -> Result<i16, Malformed> {
        self.take().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> Result<i32, Malformed> {
        self.take().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Result<i64, Malformed> {
        self.take().map(i64::from_be_bytes)
    }

    fn uvarint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let [byte] = self.take()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(value).map_err(|_| Malformed);
            }
        }
        Err(Malformed)
    }

    /// A compact length. A null array counts as empty.
    fn array(&mut self) -> Result<usize, Malformed> {
        Ok(self.uvarint()?.saturating_sub(1) as usize)
    }

    fn expect_array(&mut self, count: usize) -> Result<(), Malformed> {
        if self.array()? == count { Ok(()) } else { Err(Malformed) }
    }

    fn string(&mut self) -> Result<Option<String>, Malformed> {
        let Some(len) = (self.uvarint()? as usize).checked_sub(1) else { return Ok(None) };
        let start = self.at;
        self.skip(len)?;
        Ok(Some(String::from_utf8_lossy(&self.bytes[start..self.at]).into_owned()))
    }

    fn skip_string(&mut self) -> Result<(), Malformed> {
        let len = self.array()?;
        self.skip(len)
    }

    fn skip_tags(&mut self) -> Result<(), Malformed> {
        for _ in 0..self.uvarint()? {
            self.uvarint()?;
            let len = self.uvarint()? as usize;
            self.skip(len)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn short_frames_are_complete_and_long_ones_share_their_batch() {
        let short = produce("t", &Batch::single(100, 0));
        assert!(short.tail.is_empty());
        assert_eq!(i32::from_be_bytes(field(&short.head, 0)) as usize, short.head.len() - 4);
        let long = produce("t", &Batch::filled(16_384, 100, 0));
        assert_eq!(long.tail.len(), 16_384 + 3);
        let frame = i32::from_be_bytes(field(&long.head, 0)) as usize;
        assert_eq!(frame, long.head.len() + long.tail.len() - 4);
        assert_eq!(verify(&long.tail[..16_384], 0), Ok(1));
    }

    #[test]
    fn patching_changes_only_the_given_fields() {
        let template = fetch("topic", 1 << 20, 500);
        let mut head = template.head.clone();
        template.patch(&mut head, 7, 258);
        template.patch_offset(&mut head, 99);
        assert_eq!(head[CORRELATION_AT..CORRELATION_AT + 4], [0, 0, 0, 7]);
        let changed = head.iter().zip(&template.head).filter(|(new, old)| new != old).count();
        assert_eq!(changed, 4); // 7, the two bytes of 258, and 99
    }

    #[test]
    fn truncated_responses_are_errors_and_cause_no_panic() {
        let mut w = Writer { out: Vec::new() };
        w.i32(0);
        w.i32(1);
        w.tags();
        w.array(1);
        w.string("topic");
        w.array(1);
        w.i32(3);
        w.i16(56);
        w.i64(-1);
        assert_eq!(read_produced(&w.out), Ok((3, 56, -1)));
        for end in 0..w.out.len() {
            assert_eq!(read_produced(&w.out[..end]), Err(Malformed));
        }
        for bytes in [&[0xff; 64][..], &[0x01; 64], &[0x00; 64]] {
            let _ = read_fetched(bytes);
            let _ = read_leaders(bytes);
            let _ = read_created(bytes);
            let _ = read_latest_offsets(bytes);
        }
    }
}
