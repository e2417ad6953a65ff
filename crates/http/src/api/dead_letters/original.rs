//! Builds the record that is sent for a letter. It prefers the original record, because a letter lacks its headers.

use std::sync::Arc;

use bytes::Bytes;
use ottla_engine::{Topic, read::Isolation};
use ottla_records::{BatchBuilder, NewHeader, NewRecord, ProduceLimits, Record, TimestampMs};
use ottla_storage::Budget;

use super::letter::{Letter, Source};
use crate::{
    api::{partitions, peers::Peers, records::reader::Reader},
    reply::Error,
};

/// The topic that a letter came from, and its rules.
pub(super) struct Destination {
    pub(super) topic: Arc<Topic>,
    pub(super) limits: ProduceLimits,
}

/// A batch with the letter's record. `None` if the record is gone, or if the topic would refuse it. This blocks.
pub(super) fn batch(
    letter: &Letter,
    Destination { topic, limits }: &Destination,
    now: TimestampMs,
    peers: &Peers,
    memory: &Budget,
) -> Result<Option<Bytes>, Error> {
    let (Source { partition, offset, .. }, timestamp) = (&letter.source, now.max(limits.earliest));
    let (key, value, mut original) = (letter.key.as_deref(), letter.value.as_deref(), None);
    match partitions::led_bounds(topic, *partition) {
        Some(bounds) if (bounds.log_start.0..bounds.high_watermark.0).contains(offset) => {
            // The topic may have been deleted and created again since.
            let is_original = |it: &Record<'_>| {
                it.offset.0 == *offset && (!letter.has_copy() || (it.key, it.value) == (key, value))
            };
            let mut reader = Reader::new(topic, Isolation::Uncommitted, memory)?;
            reader.read(*partition, *offset..offset + 1, &mut |record, _| {
                if is_original(record) {
                    original = Some(renewed(record, timestamp, limits));
                }
            })?;
        }
        None if !letter.has_copy() => {
            let error = peers.not_leader(topic, *partition);
            let message = format!("a letter has no copy of its record, and {}", error.message);
            return Err(Error::new(error.status, message));
        }
        _ => {}
    }
    let copy =
        || build(&NewRecord { timestamp, key, value, headers: &[] }, limits).filter(|_| letter.has_copy());
    Ok(original.unwrap_or_else(copy))
}

fn renewed(record: &Record<'_>, timestamp: TimestampMs, limits: &ProduceLimits) -> Option<Bytes> {
    let owned = Vec::from_iter(record.headers.clone().map(|it| (String::from_utf8_lossy(it.key), it.value)));
    let headers = Vec::from_iter(owned.iter().map(|(key, value)| NewHeader { key, value: *value }));
    build(&NewRecord { timestamp, key: record.key, value: record.value, headers: &headers }, limits)
}

fn build(record: &NewRecord<'_>, limits: &ProduceLimits) -> Option<Bytes> {
    let mut batch = BatchBuilder::new();
    if batch.would_be_size(record) > limits.size_max || (limits.key_required && record.key.is_none()) {
        return None;
    }
    batch.push(record).ok()?;
    batch.build().ok()
}
