//! The record batch, format v2: the positions of its fields, its header, and a view of a batch over
//! [`Bytes`].
//!
//! A batch consists of a header of 61 bytes and the records, which may be compressed as a whole. Parsing a
//! header only checks that it is complete, that its length is possible and that its magic is 2. All other
//! fields are returned as the sender wrote them. Use [`check_produced`] for batches from clients, and
//! [`RecordBatch::check_crc`] for batches from a disk.
//!
//! [`check_produced`]: crate::check_produced

use std::fmt;

use bytes::Bytes;
use thiserror::Error;

use crate::crc;
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

/// The position of the base offset (8 bytes). The CRC does not cover this field, nor the next two.
pub const BASE_OFFSET_AT: usize = 0;
/// The position of the length (4 bytes), which counts the bytes after this field.
pub const LENGTH_AT: usize = 8;
/// The position of the leader epoch (4 bytes).
pub const LEADER_EPOCH_AT: usize = 12;
/// The position of the magic (1 byte). It is the same in every format.
pub const MAGIC_AT: usize = 16;
/// The position of the CRC-32C (4 bytes).
pub const CRC_AT: usize = 17;
/// The position of the attributes (2 bytes). The CRC covers all bytes from here to the end.
pub const ATTRIBUTES_AT: usize = 21;
/// The position of the last offset relative to the base offset (4 bytes).
pub const LAST_OFFSET_DELTA_AT: usize = 23;
/// The position of the base timestamp (8 bytes).
pub const BASE_TIMESTAMP_AT: usize = 27;
/// The position of the greatest timestamp (8 bytes).
pub const MAX_TIMESTAMP_AT: usize = 35;
/// The position of the producer id (8 bytes).
pub const PRODUCER_ID_AT: usize = 43;
/// The position of the producer epoch (2 bytes).
pub const PRODUCER_EPOCH_AT: usize = 51;
/// The position of the sequence number of the first record (4 bytes).
pub const BASE_SEQUENCE_AT: usize = 53;
/// The position of the number of records (4 bytes).
pub const RECORD_COUNT_AT: usize = 57;
/// The size of the header in bytes. The records start here.
pub const HEADER_SIZE: usize = 61;

/// The number of bytes that the length field does not count: the base offset and the length itself.
pub const LENGTH_EXCLUDES: usize = 12;
/// The maximum size of a batch that its length field can express, in bytes.
pub(crate) const SIZE_MAX: usize = i32::MAX as usize + LENGTH_EXCLUDES;
/// The format of record batches. [`convert`](crate::convert) handles the older formats.
pub const MAGIC: i8 = 2;

/// The bits of the attributes that contain the compression codec.
pub const COMPRESSION_MASK: i16 = 0x07;
/// The bit of the attributes that makes the max timestamp the timestamp of every record.
pub const APPEND_TIME_FLAG: i16 = 0x08;
/// The bit of the attributes for batches of a transaction.
pub const TRANSACTIONAL_FLAG: i16 = 0x10;
/// The bit of the attributes for batches with a control record.
pub const CONTROL_FLAG: i16 = 0x20;
/// The bit of the attributes for batches whose base timestamp is a delete horizon (KIP-534).
pub const DELETE_HORIZON_FLAG: i16 = 0x40;

/// The compression codec of a batch. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Compression {
    /// No compression.
    None = 0,
    /// Gzip.
    Gzip = 1,
    /// Snappy, in the framing of the Java library by xerial.
    Snappy = 2,
    /// LZ4 in its frame format.
    Lz4 = 3,
    /// Zstandard (KIP-110, Kafka 2.1).
    Zstd = 4,
}

impl Compression {
    /// The codec in the attributes of a batch.
    ///
    /// # Errors
    ///
    /// [`BatchError::UnknownCompression`] for the codecs 5 to 7, which no version of Kafka defines.
    pub fn from_attributes(attributes: i16) -> Result<Self, BatchError> {
        match attributes & COMPRESSION_MASK {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            id => Err(BatchError::UnknownCompression { id: id as u8 }),
        }
    }

    /// The name in Kafka's settings.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The meaning of the timestamps in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimestampType {
    /// The time when the producer created the record (`CreateTime`).
    CreateTime,
    /// The time when the broker appended the batch (`LogAppendTime`).
    AppendTime,
}

/// The header of a batch. Only size and magic are checked; all fields are as they were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record that the batch was created with.
    pub base_offset: Offset,
    /// The size of the whole batch in bytes, including this header: at least [`HEADER_SIZE`].
    pub length: usize,
    /// The epoch of the leader that appended the batch. In batches from producers, this field has no meaning.
    pub leader_epoch: LeaderEpoch,
    /// The format: always [`MAGIC`].
    pub magic: i8,
    /// The CRC-32C in the header.
    pub crc: u32,
    /// The attributes. The methods of this type decode them.
    pub attributes: i16,
    /// The offset of the last record that the batch was created with, relative to the base offset. It stays
    /// the same if compaction removes that record.
    pub last_offset_delta: i32,
    /// The base of the record timestamps, or the delete horizon.
    pub base_timestamp: TimestampMs,
    /// The greatest timestamp of any record, or the append time.
    pub max_timestamp: TimestampMs,
    /// The idempotent producer that wrote the batch, if any.
    pub producer_id: ProducerId,
    /// The epoch of the producer.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the first record.
    pub base_sequence: Sequence,
    /// The number of records according to the header. Compaction reduces it.
    pub record_count: i32,
}

impl BatchHeader {
    /// A whole batch without records, which stands for `offsets` removed ones. Clients skip it.
    #[must_use]
    pub fn empty(base_offset: Offset, offsets: i32, leader_epoch: LeaderEpoch) -> Self {
        let header = Self {
            base_offset,
            length: HEADER_SIZE,
            leader_epoch,
            magic: MAGIC,
            crc: 0,
            attributes: 0,
            last_offset_delta: offsets - 1,
            base_timestamp: TimestampMs::NONE,
            max_timestamp: TimestampMs::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: Sequence::NONE,
            record_count: 0,
        };
        Self { crc: crc::crc32c(&header.to_bytes()[ATTRIBUTES_AT..]), ..header }
    }

    /// Reads the header at the start of `bytes`, which may end anywhere after it.
    ///
    /// # Errors
    ///
    /// [`BatchError::Torn`] if there are fewer than [`HEADER_SIZE`] bytes, [`BatchError::OldMagic`] and
    /// [`BatchError::UnknownMagic`] for another format, [`BatchError::BadLength`] if the length is too small
    /// for the header.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        // Check the magic first: a message of the old formats can be shorter than this header.
        if let Some(&magic) = bytes.get(MAGIC_AT) {
            check_magic(magic as i8)?;
        }
        let Some(header) = bytes.first_chunk::<HEADER_SIZE>() else {
            return Err(BatchError::Torn { size: bytes.len(), expected: HEADER_SIZE });
        };
        Ok(Self {
            base_offset: Offset(i64::from_be_bytes(field::<BASE_OFFSET_AT, 8>(header))),
            length: size_from_length_field(i32::from_be_bytes(field::<LENGTH_AT, 4>(header)))?,
            leader_epoch: LeaderEpoch(i32::from_be_bytes(field::<LEADER_EPOCH_AT, 4>(header))),
            magic: MAGIC,
            crc: u32::from_be_bytes(field::<CRC_AT, 4>(header)),
            attributes: i16::from_be_bytes(field::<ATTRIBUTES_AT, 2>(header)),
            last_offset_delta: i32::from_be_bytes(field::<LAST_OFFSET_DELTA_AT, 4>(header)),
            base_timestamp: TimestampMs(i64::from_be_bytes(field::<BASE_TIMESTAMP_AT, 8>(header))),
            max_timestamp: TimestampMs(i64::from_be_bytes(field::<MAX_TIMESTAMP_AT, 8>(header))),
            producer_id: ProducerId(i64::from_be_bytes(field::<PRODUCER_ID_AT, 8>(header))),
            producer_epoch: ProducerEpoch(i16::from_be_bytes(field::<PRODUCER_EPOCH_AT, 2>(header))),
            base_sequence: Sequence(i32::from_be_bytes(field::<BASE_SEQUENCE_AT, 4>(header))),
            record_count: i32::from_be_bytes(field::<RECORD_COUNT_AT, 4>(header)),
        })
    }

    /// Encodes the header.
    ///
    /// # Panics
    ///
    /// If `length` does not fit into the length field, or is too small for the header.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; HEADER_SIZE] {
        assert!(self.length >= HEADER_SIZE, "a batch is at least as long as its header");
        let length = i32::try_from(self.length - LENGTH_EXCLUDES).expect("a batch fits its length field");
        let mut bytes = [0; HEADER_SIZE];
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
        put(BASE_OFFSET_AT, &self.base_offset.0.to_be_bytes());
        put(LENGTH_AT, &length.to_be_bytes());
        put(LEADER_EPOCH_AT, &self.leader_epoch.0.to_be_bytes());
        put(MAGIC_AT, &self.magic.to_be_bytes());
        put(CRC_AT, &self.crc.to_be_bytes());
        put(ATTRIBUTES_AT, &self.attributes.to_be_bytes());
        put(LAST_OFFSET_DELTA_AT, &self.last_offset_delta.to_be_bytes());
        put(BASE_TIMESTAMP_AT, &self.base_timestamp.0.to_be_bytes());
        put(MAX_TIMESTAMP_AT, &self.max_timestamp.0.to_be_bytes());
        put(PRODUCER_ID_AT, &self.producer_id.0.to_be_bytes());
        put(PRODUCER_EPOCH_AT, &self.producer_epoch.0.to_be_bytes());
        put(BASE_SEQUENCE_AT, &self.base_sequence.0.to_be_bytes());
        put(RECORD_COUNT_AT, &self.record_count.to_be_bytes());
        bytes
    }

    /// The header of the same batch with another producer identity and base sequence number. It updates the
    /// CRC without reading the records again: a CRC that matched still matches.
    #[must_use]
    pub fn with_producer(&self, id: ProducerId, epoch: ProducerEpoch, base_sequence: Sequence) -> Self {
        let header = Self { producer_id: id, producer_epoch: epoch, base_sequence, ..*self };
        let (old, new) = (self.to_bytes(), header.to_bytes());
        let after = self.length.saturating_sub(HEADER_SIZE);
        let crc = crc::crc32c_with_head(self.crc, &old[ATTRIBUTES_AT..], &new[ATTRIBUTES_AT..], after);
        Self { crc, ..header }
    }

    /// Whether the CRC in this header matches `batch`, which must start with this header and end with the
    /// batch. Returns false if `batch` has another length.
    #[must_use]
    pub fn crc_matches(&self, batch: &[u8]) -> bool {
        batch.len() == self.length && self.crc == crc::crc32c(&batch[ATTRIBUTES_AT..])
    }

    /// The offset of the last record that the batch was created with.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        self.base_offset.plus(i64::from(self.last_offset_delta))
    }

    /// The offset after this batch.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.last_offset().plus(1)
    }

    /// The sequence number of the last record, or [`Sequence::NONE`] if the first has none.
    #[must_use]
    pub fn last_sequence(&self) -> Sequence {
        self.base_sequence.plus(self.last_offset_delta.max(0) as u32)
    }

    /// The compression codec.
    ///
    /// # Errors
    ///
    /// [`BatchError::UnknownCompression`] for a codec that Kafka does not define.
    pub fn compression(&self) -> Result<Compression, BatchError> {
        Compression::from_attributes(self.attributes)
    }

    /// The meaning of the timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        if self.has(APPEND_TIME_FLAG) { TimestampType::AppendTime } else { TimestampType::CreateTime }
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.has(TRANSACTIONAL_FLAG)
    }

    /// Whether the batch contains a control record, which consumers do not return to their users.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.has(CONTROL_FLAG)
    }

    /// Whether the base timestamp is the time after which compaction may remove the tombstones (KIP-534).
    #[must_use]
    pub fn has_delete_horizon(&self) -> bool {
        self.has(DELETE_HORIZON_FLAG)
    }

    /// Whether the greatest timestamp cannot be that of the records, because the first record has a later one. sarama up to
    /// version 1.45.0 leaves it at -1.
    #[must_use]
    pub fn lacks_max_timestamp(&self) -> bool {
        self.max_timestamp < self.base_timestamp
            && self.timestamp_type() == TimestampType::CreateTime
            && !self.has_delete_horizon()
            && self.record_count > 0
    }

    /// Whether an idempotent or transactional producer wrote the batch.
    #[must_use]
    pub fn has_producer_id(&self) -> bool {
        self.producer_id.0 >= 0
    }

    /// Whether a producer has numbered the records. A marker has a producer id but no sequence, and so has a batch in the view
    /// of one of Ottla's ordered topics.
    #[must_use]
    pub fn has_sequence(&self) -> bool {
        self.has_producer_id() && !self.is_control() && self.base_sequence.0 >= 0
    }

    fn has(&self, flag: i16) -> bool {
        self.attributes & flag != 0
    }
}

/// One record batch: a header, and exactly the bytes of its length. Clones share the bytes.
///
/// The CRC is not checked: see [`RecordBatch::check_crc`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    header: BatchHeader,
    bytes: Bytes,
}

impl RecordBatch {
    /// Parses `bytes`, which must be exactly one batch.
    ///
    /// # Errors
    ///
    /// The errors of [`BatchHeader::parse`]; [`BatchError::Torn`] if the batch is longer than `bytes`, and
    /// [`BatchError::MoreThanOneBatch`] if it is shorter.
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        check_exact_size(&header, bytes.len())?;
        Ok(Self { header, bytes })
    }

    /// The header.
    #[must_use]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The whole batch, including the header.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The whole batch, including the header.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The records as they were written, possibly compressed.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.bytes[HEADER_SIZE..]
    }

    /// Checks that the bytes are intact.
    ///
    /// # Errors
    ///
    /// [`BatchError::Crc`] if they do not match the CRC.
    pub fn check_crc(&self) -> Result<(), BatchError> {
        check_crc(&self.header, &self.bytes)
    }
}

/// Why bytes are not a valid record batch, or not one that a client may produce.
///
/// The first group of errors means that the bytes were damaged or truncated. The second group means that the
/// sender has violated Kafka's rules.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the record batch is truncated: it has {size} of at least {expected} bytes")]
    Torn {
        /// The number of bytes that are present.
        size: usize,
        /// The size of the batch; if its header is incomplete, the size of the header.
        expected: usize,
    },
    /// The length field is too small for the header.
    #[error("the length field of the record batch is {length}, but must be at least {}", HEADER_SIZE - LENGTH_EXCLUDES)]
    BadLength {
        /// The length field, which counts the bytes after it.
        length: i32,
    },
    /// The CRC does not match.
    #[error("the record batch is damaged: its CRC is {computed:#010x}, but the header says {stored:#010x}")]
    Crc {
        /// The CRC in the header.
        stored: u32,
        /// The CRC of the bytes.
        computed: u32,
    },

    /// A format from before Kafka 0.11. Kafka 4.0 no longer supports these formats (KIP-724).
    #[error(
        "the record format v{magic} is older than Kafka 0.11 and not supported: use a client that writes v2"
    )]
    OldMagic {
        /// The magic: 0 or 1.
        magic: i8,
    },
    /// The format does not exist.
    #[error("the record format v{magic} is unknown, use v2")]
    UnknownMagic {
        /// The magic.
        magic: i8,
    },
    /// There is no batch.
    #[error("there is no record batch: send exactly one per partition")]
    NoBatch,
    /// More bytes follow the batch.
    #[error("{extra} bytes follow the record batch: send exactly one per partition")]
    MoreThanOneBatch {
        /// The number of bytes after the batch.
        extra: usize,
    },
    /// The batch is larger than the topic allows.
    #[error("the record batch has {size} bytes, but max.message.bytes allows {size_max}")]
    TooLarge {
        /// The size of the batch in bytes.
        size: usize,
        /// The maximum size in bytes.
        size_max: usize,
    },
    /// According to the header, the batch has no records, or a negative number.
    #[error("the number of records in the header of the record batch is {count}")]
    RecordCount {
        /// The number of records in the header.
        count: i32,
    },
    /// The last offset does not match the number of records.
    #[error("the record batch has {count} records, but its last offset delta is {last_offset_delta}")]
    LastOffsetDelta {
        /// The last offset delta in the header.
        last_offset_delta: i32,
        /// The number of records in the header.
        count: i32,
    },
    /// The batch is marked as a control batch. Only brokers may write those.
    #[error("clients must not write control batches")]
    ControlBatch,
    /// The timestamps of the batch are marked as append time. Only brokers may set this.
    #[error("clients must not set the timestamp type to log append time")]
    AppendTime,
    /// The batch has a delete horizon. Only brokers may set one.
    #[error("clients must not set a delete horizon")]
    DeleteHorizon,
    /// The codec does not exist.
    #[error("the compression codec {id} is unknown: use none, gzip, snappy, lz4 or zstd")]
    UnknownCompression {
        /// The codec: 5 to 7.
        id: u8,
    },
    /// The first bytes of the records are not what the codec in the header writes.
    #[error(
        "the batch says that its records are compressed with {compression}, but they are not, or not in a way that every client can read"
    )]
    OtherCompression {
        /// The codec in the header.
        compression: Compression,
    },
    /// The records are compressed, but the operation needs uncompressed ones.
    #[error("the records are compressed with {compression}: decompress them first")]
    Compressed {
        /// The codec.
        compression: Compression,
    },
    /// The producer id, producer epoch and sequence number contradict each other.
    #[error(
        "the producer id {producer_id} contradicts the producer epoch {producer_epoch} or the base sequence {base_sequence}"
    )]
    Producer {
        /// The producer id in the header.
        producer_id: ProducerId,
        /// The producer epoch in the header.
        producer_epoch: ProducerEpoch,
        /// The sequence number of the first record.
        base_sequence: Sequence,
    },
    /// The batch belongs to a transaction, but has no producer.
    #[error("the record batch is transactional, but has no producer id")]
    TransactionalWithoutProducer,
    /// The greatest timestamp of a compressed batch is outside the limits of the topic.
    #[error("the max timestamp {timestamp} of the batch is not between {earliest} and {latest}")]
    Timestamp {
        /// The max timestamp in the header.
        timestamp: TimestampMs,
        /// The earliest allowed timestamp.
        earliest: TimestampMs,
        /// The latest allowed timestamp.
        latest: TimestampMs,
    },
    /// A record of the batch is not valid.
    #[error("the record at index {index} of the batch is invalid: {fault}")]
    Record {
        /// The index of the record, starting with 0.
        index: u32,
        /// The reason.
        fault: RecordFault,
    },
    /// More bytes follow the last record.
    #[error("{extra} bytes follow the last of {count} records in the batch")]
    AfterLastRecord {
        /// The number of bytes after the last record.
        extra: usize,
        /// The number of records in the header.
        count: i32,
    },
}

/// Why a record of a batch is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordFault {
    /// The batch ends before the end of the record.
    #[error("it is longer than the rest of the batch")]
    CutOff,
    /// A field is longer than the record, a number is incomplete, or bytes follow the last field.
    #[error("its fields do not match its length")]
    Layout,
    /// The length of a field that must not be null is negative.
    #[error("it has a field whose length is {length}")]
    NegativeLength {
        /// The length.
        length: i32,
    },
    /// The offset delta is not the index of the record in the batch.
    #[error("its offset delta is {offset_delta}")]
    OffsetDelta {
        /// The offset delta in the record.
        offset_delta: i32,
    },
    /// The record has no key, and the topic is compacted.
    #[error("it has no key, which a compacted topic requires")]
    NoKey,
    /// The timestamp is outside the limits of the topic.
    #[error("its timestamp {timestamp} is not between {earliest} and {latest}")]
    Timestamp {
        /// The timestamp of the record.
        timestamp: TimestampMs,
        /// The earliest allowed timestamp.
        earliest: TimestampMs,
        /// The latest allowed timestamp.
        latest: TimestampMs,
    },
}

/// The size of the batch according to the length field.
pub(crate) fn size_from_length_field(length: i32) -> Result<usize, BatchError> {
    match usize::try_from(length) {
        Ok(after) if after >= HEADER_SIZE - LENGTH_EXCLUDES => Ok(LENGTH_EXCLUDES + after),
        _ => Err(BatchError::BadLength { length }),
    }
}

/// Checks that a batch has exactly `size` bytes.
pub(crate) fn check_exact_size(header: &BatchHeader, size: usize) -> Result<(), BatchError> {
    match size {
        _ if size < header.length => Err(BatchError::Torn { size, expected: header.length }),
        _ if size > header.length => Err(BatchError::MoreThanOneBatch { extra: size - header.length }),
        _ => Ok(()),
    }
}

/// Checks the CRC of a batch without any bytes after it.
pub(crate) fn check_crc(header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
    let computed = crc::crc32c(&batch[ATTRIBUTES_AT..]);
    if computed == header.crc { Ok(()) } else { Err(BatchError::Crc { stored: header.crc, computed }) }
}

/// Writes the header, with its length and CRC, in front of the records, which are already in `batch`.
///
/// # Panics
///
/// If `batch` is too small for a header, or larger than [`SIZE_MAX`].
pub(crate) fn seal(header: BatchHeader, batch: &mut [u8]) {
    let header = BatchHeader { length: batch.len(), ..header };
    batch[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
    let crc = crc::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

fn check_magic(magic: i8) -> Result<(), BatchError> {
    match magic {
        MAGIC => Ok(()),
        0 | 1 => Err(BatchError::OldMagic { magic }),
        _ => Err(BatchError::UnknownMagic { magic }),
    }
}

/// The `SIZE` bytes at `AT`. Both are constants, so the compiler checks the bounds.
fn field<const AT: usize, const SIZE: usize>(header: &[u8; HEADER_SIZE]) -> [u8; SIZE] {
    const { assert!(AT + SIZE <= HEADER_SIZE) };
    let mut field = [0; SIZE];
    field.copy_from_slice(&header[AT..AT + SIZE]);
    field
}
