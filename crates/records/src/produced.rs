//! The checks of a broker before it accepts a batch from a client, like Kafka's `LogValidator`.
//!
//! Uncompressed records are checked one by one: if a consumer received an invalid record, it would be stuck
//! at that offset forever. Compressed records are not decompressed, because that would cost more than the
//! rest of the append. For them, only the header is checked, and that the records start with the bytes that
//! the codec writes.
//!
//! These checks are stricter than Kafka's in three cases:
//!
//! - Kafka accepts records whose offset deltas are not 0, 1, 2, …. Consumers would see offsets twice or
//!   never.
//! - Kafka accepts batches with log append time in topics with create time, and clears the flag. No client
//!   sets this flag, and the timestamps of such records would be ambiguous.
//! - Kafka accepts a delete horizon (KIP-534) from a client. Compaction would then remove tombstones at a
//!   time that the client has chosen.

use crate::batch::{
    self, BatchError, BatchHeader, Compression, HEADER_SIZE, RecordBatch, RecordFault, TimestampType,
};
use crate::compression::head::begins_as;
use crate::ids::TimestampMs;
use crate::walk::{Base, Body, Record};

/// The limits of a topic for its batches. The default allows every well-formed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceLimits {
    /// The maximum size of a batch in bytes, including its header (`max.message.bytes`).
    pub size_max: usize,
    /// Whether every record needs a key. Compacted topics require this.
    pub key_required: bool,
    /// The earliest allowed timestamp. In topics with create time, it is the current time minus
    /// `message.timestamp.before.max.ms`. Records without a timestamp are always allowed.
    pub earliest: TimestampMs,
    /// The latest allowed timestamp. In topics with create time, it is the current time plus
    /// `message.timestamp.after.max.ms`.
    pub latest: TimestampMs,
}

impl Default for ProduceLimits {
    fn default() -> Self {
        Self {
            size_max: usize::MAX,
            key_required: false,
            earliest: TimestampMs(i64::MIN),
            latest: TimestampMs(i64::MAX),
        }
    }
}

/// A batch that passed [`check_produced`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The header, as the client sent it.
    pub header: BatchHeader,
    /// The smallest timestamp of the records, ignoring records without one; [`TimestampMs::NONE`] if no
    /// record has one. For a compressed batch, it is the base timestamp in the header.
    pub min_timestamp: TimestampMs,
    /// The greatest timestamp of the records, or [`TimestampMs::NONE`]. For a compressed batch, it is the
    /// value in the header.
    pub max_timestamp: TimestampMs,
}

impl Checked {
    /// Whether the max timestamp in the header differs from that of the records.
    ///
    /// In this case, Kafka accepts the batch and corrects its header. [`BatchMut::set_max_timestamp`] does
    /// that. Topics with append time need no correction, because [`BatchMut::set_append_time`] overwrites the
    /// field anyway.
    ///
    /// [`BatchMut::set_max_timestamp`]: crate::BatchMut::set_max_timestamp
    /// [`BatchMut::set_append_time`]: crate::BatchMut::set_append_time
    #[must_use]
    pub fn max_timestamp_differs(&self) -> bool {
        self.max_timestamp != self.header.max_timestamp
    }
}

/// Checks the records that a client sent for one partition. They must be exactly one complete, undamaged and
/// well-formed batch within the limits of the topic.
///
/// The offsets and the leader epoch in the header come from the client and have no meaning yet. The caller
/// must check the producer epoch and sequence number against the state of the producer.
///
/// # Errors
///
/// The first error, in this order: size and format of the header, size of the batch, CRC, the other fields of
/// the header, the records.
pub fn check_produced(bytes: &[u8], limits: &ProduceLimits) -> Result<Checked, BatchError> {
    check_produced_with(bytes, limits, |_| ())
}

/// Like [`check_produced`], and calls `each` with every record of an uncompressed batch. This saves a caller with rules of its
/// own a second pass.
///
/// # Errors
///
/// Those of [`check_produced`].
pub fn check_produced_with(
    bytes: &[u8],
    limits: &ProduceLimits,
    each: impl FnMut(Record<'_>),
) -> Result<Checked, BatchError> {
    if bytes.is_empty() {
        return Err(BatchError::NoBatch);
    }
    let header = BatchHeader::parse(bytes)?;
    batch::check_exact_size(&header, bytes.len())?;
    if header.length > limits.size_max {
        return Err(BatchError::TooLarge { size: header.length, size_max: limits.size_max });
    }
    batch::check_crc(&header, bytes)?;
    check_header(&header)?;
    match header.compression()? {
        Compression::None => check_records(header, &bytes[HEADER_SIZE..], limits, each),
        compression if begins_as(compression, &bytes[HEADER_SIZE..]) => check_compressed(header, limits),
        compression => Err(BatchError::OtherCompression { compression }),
    }
}

/// Returns all records that violate the limits of the topic, with their index in the batch. A response can
/// list them all (KIP-467). [`check_produced`] stops at the first one.
///
/// Ends early if a record cannot be read, and returns nothing for a compressed batch.
pub fn invalid_records<'a>(
    batch: &'a RecordBatch,
    limits: &'a ProduceLimits,
) -> impl Iterator<Item = (u32, RecordFault)> + 'a {
    let records = batch.records().into_iter().flatten().map_while(Result::ok);
    (0..).zip(records).filter_map(|(index, record)| {
        limits.fault(record.key.is_some(), record.timestamp).map(|fault| (index, fault))
    })
}

impl ProduceLimits {
    /// Checks the record at `index` of a batch, and returns its timestamp.
    #[inline(always)]
    pub(crate) fn check_record(
        &self,
        index: i32,
        record: &Body<'_>,
        base_timestamp: TimestampMs,
    ) -> Result<TimestampMs, BatchError> {
        let timestamp = record.timestamp(base_timestamp);
        self.check_record_at(index, record, timestamp).map(|()| timestamp)
    }

    /// Checks a record as if it had this timestamp.
    #[inline(always)]
    fn check_record_at(
        &self,
        index: i32,
        record: &Body<'_>,
        timestamp: TimestampMs,
    ) -> Result<(), BatchError> {
        let invalid = |fault| BatchError::Record { index: index as u32, fault };
        if record.offset_delta != index {
            return Err(invalid(RecordFault::OffsetDelta { offset_delta: record.offset_delta }));
        }
        match self.fault(record.key.is_some(), timestamp) {
            None => Ok(()),
            Some(fault) => Err(invalid(fault)),
        }
    }

    /// Why the topic does not allow such a record; `None` if it does.
    #[inline(always)]
    fn fault(&self, has_key: bool, timestamp: TimestampMs) -> Option<RecordFault> {
        if self.key_required && !has_key {
            return Some(RecordFault::NoKey);
        }
        if self.allows(timestamp) {
            return None;
        }
        Some(RecordFault::Timestamp { timestamp, earliest: self.earliest, latest: self.latest })
    }

    #[inline(always)]
    fn allows(&self, timestamp: TimestampMs) -> bool {
        (self.earliest <= timestamp && timestamp <= self.latest) || timestamp == TimestampMs::NONE
    }
}

fn check_header(header: &BatchHeader) -> Result<(), BatchError> {
    let count = header.record_count;
    if count < 1 {
        return Err(BatchError::RecordCount { count });
    }
    if header.last_offset_delta != count - 1 {
        return Err(BatchError::LastOffsetDelta { last_offset_delta: header.last_offset_delta, count });
    }
    if header.is_control() {
        return Err(BatchError::ControlBatch);
    }
    if header.timestamp_type() == TimestampType::AppendTime {
        return Err(BatchError::AppendTime);
    }
    if header.has_delete_horizon() {
        return Err(BatchError::DeleteHorizon);
    }
    check_producer(header)
}

/// Producers that are not idempotent have the id -1, and their epoch and sequence number are ignored.
fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    let &BatchHeader { producer_id, producer_epoch, base_sequence, .. } = header;
    match producer_id.0 {
        -1 if header.is_transactional() => Err(BatchError::TransactionalWithoutProducer),
        -1 => Ok(()),
        0.. if producer_epoch.0 >= 0 && base_sequence.0 >= 0 => Ok(()),
        _ => Err(BatchError::Producer { producer_id, producer_epoch, base_sequence }),
    }
}

fn check_compressed(header: BatchHeader, limits: &ProduceLimits) -> Result<Checked, BatchError> {
    let &ProduceLimits { earliest, latest, .. } = limits;
    if !limits.allows(header.max_timestamp) {
        return Err(BatchError::Timestamp { timestamp: header.max_timestamp, earliest, latest });
    }
    Ok(Checked { header, min_timestamp: header.base_timestamp, max_timestamp: header.max_timestamp })
}

fn check_records(
    header: BatchHeader,
    payload: &[u8],
    limits: &ProduceLimits,
    mut each: impl FnMut(Record<'_>),
) -> Result<Checked, BatchError> {
    let base = Base::of(&header);
    let mut rest = payload;
    let mut min = i64::MAX;
    let mut max = TimestampMs::NONE.0;
    let mut last = TimestampMs::NONE;
    for index in 0..header.record_count {
        let record =
            Body::read(&mut rest).map_err(|fault| BatchError::Record { index: index as u32, fault })?;
        let timestamp = record.timestamp(header.base_timestamp);
        // Under load, most records have the timestamp of the one before.
        if timestamp == last {
            limits.check_record_at(index, &record, TimestampMs::NONE)?;
        } else {
            limits.check_record_at(index, &record, timestamp)?;
            last = timestamp;
            max = max.max(timestamp.0);
            if timestamp != TimestampMs::NONE {
                min = min.min(timestamp.0);
            }
        }
        each(base.record(record));
    }
    if !rest.is_empty() {
        return Err(BatchError::AfterLastRecord { extra: rest.len(), count: header.record_count });
    }
    // If both still have their initial values, no record has a timestamp. Records without one do not change
    // either value.
    let min_timestamp = if min > max { TimestampMs::NONE } else { TimestampMs(min) };
    Ok(Checked { header, min_timestamp, max_timestamp: TimestampMs(max) })
}
