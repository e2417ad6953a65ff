//! Reads the next available records of a queue, and acquires them.

use std::ops::Range;

use ottla_coordinator::share::{Acquired, Holder, Taking};
use ottla_records::Offset;
use ottla_storage::{Read, ReadError, ReadRequest};

use super::{
    Queue, QueueError,
    queue::Loaded,
    spans::{self, Span},
};
use crate::{
    Broker,
    read::{AbortedList, Isolation, read_stored},
};

/// The least bytes that a read asks for.
const READ_BYTES_MIN: usize = 4096;
/// The most reads in a row that find only markers and aborted records.
const EMPTY_READS_MAX: usize = 8;

/// A session's request for records. Each queue deducts what it gives.
#[derive(Clone, Copy, Debug)]
pub struct QueueRequest {
    pub holder: Holder,
    /// Without `is_exact`, it also takes the rest of the last batch, up to a gap.
    pub records: i64,
    pub is_exact: bool,
    /// Whether another queue has given records.
    pub has_records: bool,
    pub bytes: usize,
    /// Whether it takes a first batch that is larger than `bytes`.
    pub at_least_one: bool,
}

/// The records that a session holds now. They are in the first `bytes` of the read.
#[derive(Debug)]
pub struct Taken {
    pub read: Read,
    pub bytes: usize,
    pub acquired: Vec<Acquired>,
}

impl Queue {
    /// Does not wait for new records.
    pub async fn fetch(
        &self,
        broker: &Broker,
        asked: &mut QueueRequest,
    ) -> Result<Option<Taken>, QueueError> {
        if let Ok(None) = self.wanted_offsets(broker) {
            return Ok(None);
        }
        let _turn = self.turn.lock().await;
        self.load(broker).await?;
        for _ in 0..EMPTY_READS_MAX {
            let Some((offsets, isolation)) = self.wanted_offsets(broker)? else { return Ok(None) };
            let max_bytes = self.expected_bytes(asked.records).min(asked.bytes);
            let request = ReadRequest {
                at_least_one: asked.at_least_one,
                ..ReadRequest::new(Offset(offsets.start), max_bytes)
            };
            let (read, aborted) = match read_stored(&self.log, request, isolation).await {
                // Retention has just deleted them.
                Err(ReadError::OutOfRange { offset, bounds }) if offset < bounds.log_start => continue,
                read => read?,
            };
            let aborted = aborted.unwrap_or(AbortedList::empty(Offset(offsets.end)));
            let end = offsets.end.min(aborted.end.0);
            let (read, spans) = spans::find(broker, read, offsets.start, aborted).await?;
            if spans.is_empty() && !asked.at_least_one {
                // The next fetch must begin here. If later queues gave records, it would begin behind them, and pass this one again.
                asked.records = 0;
                return Ok(None);
            }
            let now = broker.clock().monotonic();
            let (bytes, acquired) = self.with(broker, |it| {
                if read.pieces.is_empty() {
                    // Compaction has removed them all.
                    it.is_dirty |= it.window.skip(offsets.start..end);
                }
                acquire(it, offsets.start, spans, asked, now)
            })?;
            if !acquired.is_empty() {
                (asked.bytes, asked.at_least_one) = (asked.bytes.saturating_sub(bytes), false);
                return Ok(Some(Taken { read, bytes, acquired }));
            } else if asked.records <= 0 {
                // The next record must be delivered alone.
                return Ok(None);
            }
        }
        self.wake();
        Ok(None)
    }

    /// From the first available record to the end of those that the group may see.
    fn wanted_offsets(&self, broker: &Broker) -> Result<Option<(Range<i64>, Isolation)>, QueueError> {
        let bounds = self.log.bounds();
        self.with(broker, |it| {
            it.is_dirty |= it.window.skip(it.window.start()..bounds.log_start.0);
            let isolation = it.settings.isolation;
            let offsets =
                it.window.next_available(&it.settings.rules).map(|next| next..isolation.end(bounds).0);
            let Some(offsets) = offsets.filter(|it| !it.is_empty()) else { return Ok(None) };
            // Records that come again add no run, and finishing them frees memory.
            it.count_memory(broker)
                .or_else(|error| if offsets.start < it.window.end() { Ok(()) } else { Err(error) })?;
            Ok(Some((offsets, isolation)))
        })?
    }

    fn expected_bytes(&self, records: i64) -> usize {
        let bounds = self.log.bounds();
        let each = self.log.size() / (bounds.high_watermark.0 - bounds.log_start.0).max(1).unsigned_abs() + 1;
        usize::try_from(each.saturating_mul(records.unsigned_abs()))
            .unwrap_or(usize::MAX)
            .saturating_mul(2)
            .max(READ_BYTES_MIN)
    }
}

/// Returns the length of the batches up to the last one with an acquired record, and those records.
fn acquire(
    it: &mut Loaded,
    mut next: i64,
    spans: Vec<Span>,
    asked: &mut QueueRequest,
    now: std::time::Duration,
) -> (usize, Vec<Acquired>) {
    let mut taking = Taking {
        holder: asked.holder,
        wanted: asked.records,
        is_exact: asked.is_exact,
        has_records: asked.has_records,
        acquired: Vec::new(),
    };
    let mut bytes = 0;
    for Span { offsets, batch, .. } in spans {
        it.is_dirty |= it.window.skip(next..offsets.start);
        next = offsets.end;
        if offsets.is_empty() {
            continue;
        }
        if it.window.acquire(offsets, &mut taking, &it.settings.rules, now) {
            bytes = batch.end;
        } else if taking.wanted <= 0 || next > it.window.end() {
            break;
        }
    }
    (asked.records, asked.has_records) = (taking.wanted, taking.has_records);
    (bytes, taking.acquired)
}
