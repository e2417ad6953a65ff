//! Reads records of a log, and makes the copies that wait in lanes.

use std::{ops::Range, sync::Arc};

use ottla_records::{
    BatchBuilder, NewHeader, NewRecord, Offset, Record, TimestampMs,
    convert::{BatchFilter, ConvertError},
};
use ottla_storage::{FORWARDS_MAX, Forward, Log, ReadError};

use crate::{
    Broker,
    read::{Isolation, read_visible},
    settings::CONVERSION_BYTES_MIN,
};

/// About the most bytes that are read, and that are copied, at a time.
pub(super) const STEP_BYTES: usize = 512 << 10;

/// How far a [`read`] has come.
pub(super) struct Reached {
    /// The offset at which to go on.
    pub(super) end: i64,
    /// If the records from there on cannot be decoded: the end of their batch, and the reason.
    pub(super) undecodable: Option<(i64, ConvertError)>,
}

impl Broker {
    /// The memory within which a compressed batch must be readable, if its topic has a schedule.
    pub fn schedule_decoding_bytes(&self) -> usize {
        self.settings().memory_shares().stored.max(CONVERSION_BYTES_MIN)
    }
}

/// Calls `each` with some records from the start of `offsets`.
pub(super) async fn read(
    broker: &Broker,
    log: &Arc<dyn Log>,
    offsets: Range<i64>,
    isolation: Isolation,
    mut each: impl FnMut(&Record<'_>),
) -> Result<Reached, ReadError> {
    let mut batches =
        read_visible(log, Offset(offsets.start)..Offset(offsets.end), STEP_BYTES, isolation).await?.load()?;
    // The codecs may keep memory of earlier batches.
    let mut codecs = BatchFilter::new(2 * broker.schedule_decoding_bytes());
    let (mut bytes, mut count, mut left_out) = (0, 0, None);
    while left_out.is_none()
        && let Some(batch) = batches.next()
    {
        let batch = batch.map_err(|error| {
            ReadError::Failed(format!("{}, after offset {}: {error}", log.name(), offsets.start).into())
        })?;
        let mut end = batch.header().base_offset.0.max(offsets.start);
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
                (count, end) = (count + 1, record.offset.0 + 1);
                each(record);
            }
        };
        if let Err(error) = codecs.for_each(&batch, &mut take)
            && left_out.is_none()
        {
            return Ok(Reached { end, undecodable: Some((batch.header().next_offset().0, error)) });
        }
    }
    Ok(Reached { end: left_out.unwrap_or(batches.covered.end.0).min(offsets.end), undecodable: None })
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
