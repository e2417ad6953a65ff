//! Builds the record that is sent for a letter: the letter's copy, or else the original record.

use std::sync::Arc;

use bytes::Bytes;
use ottla_engine::{Broker, Topic, read::Isolation, schemas::ValidationError};
use ottla_records::{
    BatchBuilder, Compression, NewHeader, NewRecord, ProduceLimits, Record, RecordBatch, TimestampMs,
    convert::recompress,
};
use ottla_storage::Budget;

use super::letter::{Letter, Source};
use crate::{
    api::{partitions, peers::Peers, records::reader::Reader, reserve},
    reply::Error,
};

/// How many offsets at the start of a partition tell its age. The first ones may have no record.
const FIRST_OFFSETS: i64 = 16;
/// The memory for the state of a codec.
const CODEC_BYTES: usize = 4 << 20;

/// The topic that a letter came from, and its rules.
pub(super) struct Destination {
    pub(super) topic: Arc<Topic>,
    /// A time at which it certainly existed.
    pub(super) existed_at: Option<TimestampMs>,
    pub(super) limits: ProduceLimits,
}

/// A batch with the letter's record. `None` if the record is gone, or lacks a key that the topic needs. This blocks.
pub(super) fn batch(
    letter: &Letter,
    Destination { topic, existed_at, limits }: &Destination,
    now: TimestampMs,
    peers: &Peers,
    memory: &Budget,
) -> Result<Option<Bytes>, Error> {
    let (Source { partition, offset, .. }, timestamp) = (&letter.source, now.max(limits.earliest));
    if letter.has_copy() {
        let (key, value) = (letter.key.as_deref(), letter.value.as_deref());
        let headers = Vec::from_iter(
            letter.headers.iter().map(|(key, value)| NewHeader { key, value: value.as_deref() }),
        );
        return Ok(build(&NewRecord { timestamp, key, value, headers: &headers }, limits));
    }
    let bounds =
        partitions::readable_bounds(topic, *partition).ok_or_else(|| unreadable(peers, topic, *partition))?;
    let start = bounds.log_start.0;
    if !(start..bounds.high_watermark.0).contains(offset) {
        return Ok(None);
    }
    // A topic that was created again after the letter has an unrelated record at this offset. If the group cannot rule that out,
    // timestamps tell its age.
    let (mut original, mut predates_letter) = (None, existed_at.is_some_and(|it| it <= letter.time));
    let mut reader = Reader::new(topic, Isolation::Uncommitted, memory)?;
    // Each read also decodes the rest of its batches. A failure there matters only while the answer is missing.
    let read = reader.read(*partition, *offset..offset + 1, &mut |record, _, _| {
        if record.offset.0 == *offset {
            original = renewed(record, timestamp, limits);
            predates_letter |= record.timestamp <= letter.time;
        }
    });
    if original.is_none() {
        read?;
    } else if !predates_letter && start < *offset {
        // The clock of the record's producer may be ahead.
        let first = start..start.saturating_add(FIRST_OFFSETS).min(*offset);
        let read = reader
            .read(*partition, first, &mut |record, _, _| predates_letter |= record.timestamp <= letter.time);
        if !predates_letter {
            read?;
        }
    }
    Ok(original.filter(|_| predates_letter))
}

/// The error for an original record whose leader gives no answer.
pub(super) fn unreadable(peers: &Peers, topic: &Topic, partition: usize) -> Error {
    let error = peers.not_leader(topic, partition);
    Error::new(error.status, format!("a letter has no copy of its record, and {}", error.message))
}

/// Drops the result of [`batch`] if the topic refuses its schemas. This blocks.
pub(super) fn validated(
    broker: &Arc<Broker>,
    letter: &Letter,
    topic: &Topic,
    batch: Option<Bytes>,
) -> Result<Option<Bytes>, Error> {
    let Some((mut validator, bytes)) = broker.validator(topic).zip(batch.clone()) else { return Ok(batch) };
    let parsed = RecordBatch::parse(bytes).map_err(Error::invalid)?;
    match parsed.records().map_err(Error::invalid)?.flatten().try_for_each(|record| validator.check(&record))
    {
        Ok(()) => Ok(batch),
        Err(ValidationError::Invalid(why)) => {
            // No condition: the letter stays in its topic, and the answer tells the user that it was skipped.
            broker
                .notices()
                .failed("sending a dead letter again", &format!("offset {}: {why}", letter.offset));
            Ok(None)
        }
        Err(error) => Err(Error::unavailable(error)),
    }
}

/// Compresses a batch that is too large for its topic, as its producer must have done. `None` if that does not help. This blocks.
pub(super) fn fitted(
    batch: Option<Bytes>,
    limits: &ProduceLimits,
    memory: &Budget,
) -> Result<Option<Bytes>, Error> {
    let Some(large) = batch.clone().filter(|it| it.len() > limits.size_max) else { return Ok(batch) };
    let (large, room) = (RecordBatch::parse(large).map_err(Error::invalid)?, limits.size_max + CODEC_BYTES);
    let _memory = reserve(memory, room)?;
    // More consumers can read gzip.
    let mut compressed =
        [Compression::Gzip, Compression::Zstd].into_iter().flat_map(|it| recompress(&large, it, room));
    Ok(compressed.find(|it| it.len() <= limits.size_max))
}

fn renewed(record: &Record<'_>, timestamp: TimestampMs, limits: &ProduceLimits) -> Option<Bytes> {
    let owned = Vec::from_iter(record.headers.clone().map(|it| (String::from_utf8_lossy(it.key), it.value)));
    let headers = Vec::from_iter(owned.iter().map(|(key, value)| NewHeader { key, value: *value }));
    build(&NewRecord { timestamp, key: record.key, value: record.value, headers: &headers }, limits)
}

fn build(record: &NewRecord<'_>, limits: &ProduceLimits) -> Option<Bytes> {
    let mut batch = BatchBuilder::new();
    if limits.key_required && record.key.is_none() {
        return None;
    }
    batch.push(record).ok()?;
    batch.build().ok()
}
