//! Copies records, so that they can be appended to another topic.

use std::ops::Range;

use bytes::Bytes;
use ottla_records::{BatchBuilder, NewHeader, NewRecord, Offset, Record, RecordBatch, TimestampMs};
use ottla_storage::{PENDING_RECORDS_MAX, PendingRecord};

use crate::{records::PageRequest, topics::read::Isolation};

/// About the most bytes that are read, and that are copied, at a time.
pub(super) const STEP_BYTES: usize = 512 << 10;

/// Asks for the records of one step.
pub(super) fn step(offsets: Range<i64>, isolation: Isolation) -> PageRequest {
    let offsets = Offset(offsets.start)..Offset(offsets.end);
    let items_max = PENDING_RECORDS_MAX;
    PageRequest { offsets, isolation, read_bytes: STEP_BYTES, bytes_max: STEP_BYTES, items_max }
}

/// Calls `with` with the key, the value and the headers of a record, and a new timestamp.
pub(super) fn renewed<T>(
    record: &Record<'_>,
    timestamp: TimestampMs,
    with: impl FnOnce(&NewRecord<'_>) -> T,
) -> T {
    let owned = Vec::from_iter(record.headers.clone().map(|it| (String::from_utf8_lossy(it.key), it.value)));
    let headers = Vec::from_iter(owned.iter().map(|(key, value)| NewHeader { key, value: *value }));
    with(&NewRecord { timestamp, key: record.key, value: record.value, headers: &headers })
}

/// Calls `with` with the record in a pending batch. `None` if the batch is damaged.
pub(super) fn open<T>(pending: &PendingRecord, with: impl FnOnce(&Record<'_>) -> T) -> Option<T> {
    let batch = RecordBatch::parse(pending.batch.clone()).ok()?;
    let record = batch.records().ok()?.next()?.ok()?;
    Some(with(&record))
}

/// An uncompressed batch with this record alone.
pub(super) fn batch_of(record: &NewRecord<'_>) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.push(record).and_then(|()| batch.build()).expect("a record that was in a batch fits into one")
}
