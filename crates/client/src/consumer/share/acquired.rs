//! The records of one partition in one response. The response has whole batches, of which the member may hold only parts.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use ottla_protocol::messages::share_fetch::AcquiredRecords;
use tokio::time::Instant;

use super::{
    ledger::{Origin, Outcome, SharedLedger, Span},
    record::ShareRecord,
    slots::FetchSlots,
};
use crate::{
    budget::Reservation,
    consumer::{
        chunk::{Chunk, OpenError, Opener, complete, damaged},
        partition::Position,
    },
    error::Error,
};

pub(super) struct Acquired {
    pub(super) origin: Arc<Origin>,
    /// The locks have certainly expired at this time.
    pub(super) expires_at: Instant,
    chunk: Chunk,
    /// The member's offsets that the reader has not passed yet, ascending.
    ranges: VecDeque<AcquiredRecords>,
    /// The offset after the complete batches.
    end: i64,
    /// The error, if invalid data follows them.
    fault: Option<Error>,
    slots: Option<FetchSlots>,
}

impl Acquired {
    /// `None` if the member has acquired nothing.
    pub(super) fn new(
        origin: Origin,
        batches: Bytes,
        mut ranges: Vec<AcquiredRecords>,
        expires_at: Instant,
        charge: Arc<Reservation>,
        slots: Option<FetchSlots>,
    ) -> Option<Self> {
        ranges.retain(|it| (0..=it.last_offset).contains(&it.first_offset));
        ranges.sort_by_key(|it| it.first_offset);
        let start = Position::at(ranges.first()?.first_offset);
        let batches = complete(batches, start);
        let end = batches.next.offset;
        let fault = batches.fault.map(|fault| damaged(&origin.key, end, fault));
        let chunk = Chunk::new(origin.key.clone(), 0, start, batches.bytes, None, charge);
        Some(Self { origin: Arc::new(origin), expires_at, chunk, ranges: ranges.into(), end, fault, slots })
    }

    /// The member's next record. Offsets without a record, such as the ends of transactions, are acknowledged as gaps.
    pub(super) fn next(
        &mut self,
        shared: &Arc<SharedLedger>,
        opener: &mut Opener,
        granted: &mut Option<Reservation>,
    ) -> Result<Option<ShareRecord>, OpenError> {
        while !self.ranges.is_empty() {
            let Some(record) = self.chunk.next_record() else {
                if self.chunk.open_next(opener, granted)? {
                    continue;
                }
                self.pass(shared, self.end, Outcome::Gap);
                // Later offsets may have records that the response lacks.
                self.release(shared);
                return self.fault.take().map_or(Ok(None), |fault| Err(OpenError::Bad(fault)));
            };
            let offset = record.offset();
            self.pass(shared, offset, Outcome::Gap);
            let Some(range) = self.ranges.front_mut().filter(|it| it.first_offset == offset) else {
                continue;
            };
            let delivery_count = range.delivery_count.max(1).unsigned_abs();
            if offset == range.last_offset {
                self.ranges.pop_front();
            } else {
                range.first_offset += 1;
            }
            let origin = self.origin.clone();
            let shared = shared.clone();
            let expires_at = self.expires_at;
            let outcome = Outcome::Release;
            let _slot = self.slots.as_ref().and_then(FetchSlots::take);
            return Ok(Some(ShareRecord {
                record,
                delivery_count,
                origin,
                shared,
                expires_at,
                outcome,
                note: Box::default(),
                _slot,
            }));
        }
        Ok(None)
    }

    /// Releases the records that the reader has not got.
    pub(super) fn release(&mut self, shared: &SharedLedger) {
        self.pass(shared, i64::MAX, Outcome::Release);
    }

    /// Acknowledges the remaining offsets before `end`.
    fn pass(&mut self, shared: &SharedLedger, end: i64, outcome: Outcome) {
        while let Some(range) = self.ranges.front_mut().filter(|it| it.first_offset < end) {
            let span = Span { first: range.first_offset, last: range.last_offset.min(end - 1), outcome };
            shared.acknowledge(&self.origin, span, self.expires_at, &[]);
            if range.last_offset < end {
                self.ranges.pop_front();
            } else {
                range.first_offset = end;
            }
        }
    }
}
