//! Finds the records that compaction has left in a batch, so that a fetch can deliver a part of that batch.

use std::ops::Range;

use ottla_budget::Reservation;
use ottla_records::{BatchHeader, Offset};
use ottla_storage::{Read, ReadError};

use super::{context::QueueContext, pressure::Pressure};

/// The most records that one search lists.
const RECORDS_MAX: usize = 2048;

/// The records in a part of one batch.
pub(super) struct RemainingOffsets {
    pub(super) part: Range<i64>,
    pub(super) offsets: Vec<i64>,
    /// The number of records in the whole batch. It falls if compaction changes the batch again.
    record_count: i32,
    memory: Option<Reservation>,
}

impl RemainingOffsets {
    /// Decodes the batch at a position of a read, and lists its records from the offset `start` on.
    pub(super) async fn find(
        context: &QueueContext,
        read: Read,
        (position, header): (usize, BatchHeader),
        start: i64,
    ) -> Result<Self, ReadError> {
        let rest = start.max(header.base_offset.0)..header.next_offset().0;
        let found =
            context.reader.offsets_in(read, position, header, Offset(rest.start), RECORDS_MAX).await?;
        // If the batch cannot be decoded, any offset may have a record.
        let mut offsets = found.unwrap_or_else(|| rest.clone().take(RECORDS_MAX).collect());
        // The last record of a full list begins the next part.
        let next = if offsets.len() == RECORDS_MAX { offsets.pop() } else { None };
        let part = rest.start..next.unwrap_or(rest.end);
        Ok(Self { part, offsets, record_count: header.record_count, memory: None })
    }

    /// Whether these are the next records of a batch, for a read from the offset `start`.
    pub(super) fn are_next_in(&self, header: &BatchHeader, start: i64) -> bool {
        self.record_count == header.record_count && self.part.contains(&start.max(header.base_offset.0))
    }

    /// Keeps the list for the next fetch, if the queues have memory to spare.
    pub(super) fn kept(mut self: Box<Self>, context: &QueueContext) -> Option<Box<Self>> {
        (context.pressure() == Pressure::Low).then_some(())?;
        if self.memory.is_none() {
            self.memory = Some(context.reserve(self.offsets.capacity() * size_of::<i64>()).ok()?);
        }
        Some(self)
    }
}
