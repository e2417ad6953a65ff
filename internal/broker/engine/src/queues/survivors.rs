//! Finds the records that compaction has left in a batch, so that a fetch can deliver a part of that batch.

use std::ops::Range;

use ottla_lean::task::spawn_blocking;
use ottla_records::{BatchHeader, RecordBatch, convert::BatchFilter};
use ottla_storage::{Read, ReadError, ReadPiece, Reservation};

use super::Pressure;
use crate::Broker;

/// The most records that one search lists.
const RECORDS_MAX: usize = 2048;
/// Compaction may take this much to decompress a batch, beyond its share of the budget.
const EXTRA_CODEC_BYTES: usize = 8 << 20;

/// The records in a part of one batch.
pub(super) struct Survivors {
    pub(super) part: Range<i64>,
    pub(super) offsets: Vec<i64>,
    /// The number of records in the whole batch. It falls if compaction changes the batch again.
    record_count: i32,
    memory: Option<Reservation>,
}

impl Survivors {
    /// Decodes the batch at a position of a read, and lists its records from the offset `start` on.
    pub(super) async fn find(
        broker: &Broker,
        read: Read,
        (position, header): (usize, BatchHeader),
        start: i64,
    ) -> Result<Self, ReadError> {
        let rest = start.max(header.base_offset.0)..header.next_offset().0;
        let codec_bytes = broker.settings().memory_shares().cleaner + EXTRA_CODEC_BYTES;
        let turn = broker.queues.finding_survivors.clone().lock_owned().await;
        let work = move || -> Result<Self, ReadError> {
            let (_turn, mut batch) = (turn, vec![0; header.length]);
            ReadPiece::copy(&read.pieces, position, &mut batch)?;
            // If the batch cannot be decoded, any offset may have a record.
            let mut offsets = decode(batch, rest.start, codec_bytes)
                .unwrap_or_else(|| rest.clone().take(RECORDS_MAX).collect());
            // The last record of a full list begins the next part.
            let next = if offsets.len() == RECORDS_MAX { offsets.pop() } else { None };
            let part = rest.start..next.unwrap_or(rest.end);
            Ok(Self { part, offsets, record_count: header.record_count, memory: None })
        };
        spawn_blocking(work).await.map_err(|_| ReadError::Moved)?
    }

    /// Whether these are the next records of a batch, for a read from the offset `start`.
    pub(super) fn are_next_in(&self, header: &BatchHeader, start: i64) -> bool {
        self.record_count == header.record_count && self.part.contains(&start.max(header.base_offset.0))
    }

    /// Keeps the list for the next fetch, if the queues have memory to spare.
    pub(super) fn kept(mut self: Box<Self>, broker: &Broker) -> Option<Box<Self>> {
        (broker.queues.pressure() == Pressure::Low).then_some(())?;
        if self.memory.is_none() {
            self.memory = Some(broker.reserve_for_queues(self.offsets.capacity() * size_of::<i64>()).ok()?);
        }
        Some(self)
    }
}

/// The offsets of the first records from `start` on.
fn decode(batch: Vec<u8>, start: i64, codec_bytes: usize) -> Option<Vec<i64>> {
    let batch = RecordBatch::parse(batch.into()).ok().filter(|it| it.check_crc().is_ok())?;
    let mut offsets = Vec::new();
    let decoded = BatchFilter::new(codec_bytes).for_each_key(&batch, &mut |record| {
        if record.offset.0 >= start && offsets.len() < RECORDS_MAX {
            offsets.push(record.offset.0);
        }
    });
    decoded.is_ok().then_some(offsets)
}
