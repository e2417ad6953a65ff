//! Reads records of a log, and makes the copies that wait in lanes.

use std::{ops::Range, sync::Arc};

use ottla_records::{BatchBuilder, NewHeader, NewRecord, Offset, Record, TimestampMs, convert::BatchFilter};
use ottla_storage::{FORWARDS_MAX, Forward, Log, ReadError};

use crate::{
    Broker,
    read::{Isolation, read_visible},
};

/// About the most bytes that are read, and that are copied, at a time.
pub(super) const STEP_BYTES: usize = 512 << 10;

/// Calls `each` with some records from the start of `offsets`. Returns the offset at which to go on.
pub(super) async fn read(
    broker: &Broker,
    log: &Arc<dyn Log>,
    offsets: Range<i64>,
    isolation: Isolation,
    mut each: impl FnMut(&Record<'_>),
) -> Result<i64, ReadError> {
    let mut batches =
        read_visible(log, Offset(offsets.start)..Offset(offsets.end), STEP_BYTES, isolation).await?.load()?;
    let mut codecs = BatchFilter::new(broker.settings().memory_shares().stored);
    let (mut bytes, mut count, mut left_out) = (0, 0, None);
    while left_out.is_none()
        && let Some(batch) = batches.next()
    {
        let mut take = |record: &Record<'_>| {
            if bytes > STEP_BYTES || count == FORWARDS_MAX {
                left_out = left_out.or(Some(record.offset.0));
            } else if offsets.contains(&record.offset.0) {
                let headers = record.headers.clone().flat_map(|it| [Some(it.key), it.value]);
                bytes += [record.key, record.value]
                    .into_iter()
                    .chain(headers)
                    .flatten()
                    .map(<[u8]>::len)
                    .sum::<usize>();
                count += 1;
                each(record);
            }
        };
        let read = batch.map_err(Into::into).and_then(|batch| codecs.for_each(&batch, &mut take));
        read.map_err(|error| {
            ReadError::Failed(format!("{}, after offset {}: {error}", log.name(), offsets.start).into())
        })?;
    }
    Ok(left_out.unwrap_or(batches.covered.end.0).min(offsets.end))
}

/// Calls `with` with a record that can be appended elsewhere.
pub(super) fn renewed<T>(
    record: &Record<'_>,
    timestamp: TimestampMs,
    with: impl FnOnce(&NewRecord<'_>) -> T,
) -> T {
    let owned = Vec::from_iter(record.headers.clone().map(|it| (String::from_utf8_lossy(it.key), it.value)));
    let headers = Vec::from_iter(owned.iter().map(|(key, value)| NewHeader { key, value: *value }));
    with(&NewRecord { timestamp, key: record.key, value: record.value, headers: &headers })
}

/// The record waits until its timestamp.
pub(super) fn forward(record: &NewRecord<'_>) -> Forward {
    let mut batch = BatchBuilder::new();
    let batch =
        batch.push(record).and_then(|()| batch.build()).expect("a record that was in a batch fits into one");
    Forward { due: record.timestamp, batch }
}
