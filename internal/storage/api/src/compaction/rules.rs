//! Which records and markers stay. The batches of a round come here in order, from the start of the log.
//!
//! - A record goes if a later one has the same key. In a view, only a tombstone counts as such. Records without a key stay.
//! - A tombstone gets a delete horizon once the earlier values of its key are gone, and goes after that time (KIP-534),
//!   unless a reader waits for it.
//! - A marker gets a delete horizon when all records of its transaction are gone.
//! - The last record or marker of the log stays, as in Kafka. Some clients fail if the log ends with an empty batch.
//!   If it is an expired tombstone, it goes when another record follows. If nothing else stays, the log start moves past it.

use std::{collections::HashSet, time::Duration};

use ottla_budget::UnreadableBatch;
use ottla_records::{Offset, ProducerId, RecordBatch, TimestampMs};

use super::{AFTER_NEXT_RECORD, filter::RecordFilter, key_map::KeyMap, millis};
use crate::WallTime;

/// A marker stays at least this long. A fetch that has just listed an aborted transaction must still find its end.
pub(super) const MARKER_RETENTION: Duration = Duration::from_secs(60);

/// A batch that stays.
#[derive(Debug)]
pub struct KeptBatch {
    /// The batch with the records that stay.
    pub batch: RecordBatch,
    /// Its delete horizon.
    pub horizon: Option<TimestampMs>,
}

/// The rules of one round.
#[derive(Debug)]
pub struct CompactionRules {
    keys: KeyMap,
    filter: RecordFilter,
    now: WallTime,
    delete_retention: Duration,
    /// The last offset of the log.
    last: Offset,
    /// Readers wait for the tombstones from this offset on.
    tombstones_end: Offset,
    /// The producers whose current transaction keeps records.
    with_records: HashSet<ProducerId>,
    /// For each record of the current batch, whether it stays.
    kept: Vec<bool>,
    remainder: Remainder,
}

/// The records and markers that a round has kept so far.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Remainder {
    Nothing,
    /// Only the expired tombstone that ends the log.
    LastTombstone,
    More,
}

impl CompactionRules {
    /// `last` is the last offset of the log. The tombstones from `tombstones_end` on stay.
    pub fn new(
        mut keys: KeyMap,
        filter: RecordFilter,
        now: WallTime,
        delete_retention: Duration,
        last: Offset,
        tombstones_end: Offset,
    ) -> Self {
        keys.flush();
        Self {
            keys,
            filter,
            now,
            delete_retention,
            last,
            tombstones_end,
            with_records: HashSet::new(),
            kept: Vec::new(),
            remainder: Remainder::Nothing,
        }
    }

    /// Compacts a batch that is not aborted. Returns `None` if no record stays.
    pub fn apply(&mut self, batch: &RecordBatch) -> Result<Option<KeptBatch>, UnreadableBatch> {
        // A mirrored batch can bring a horizon, although the earlier values of its keys are still here.
        self.compact(batch, batch.header().next_offset() <= self.keys.end())
    }

    /// Like [`apply`](Self::apply), for a log with unreadable records. An unreadable batch stays as it is. All tombstones and
    /// markers stay too, because they may belong to its records.
    pub fn remove_replaced(&mut self, batch: &RecordBatch) -> Option<KeptBatch> {
        self.compact(batch, false).unwrap_or_else(|_| Some(KeptBatch { batch: batch.clone(), horizon: None }))
    }

    /// The offset to which the storage must move the log start after the round, if only an expired tombstone is left.
    pub fn new_log_start(&self) -> Option<Offset> {
        (self.remainder == Remainder::LastTombstone).then_some(self.last.plus(1))
    }

    /// `is_mapped` tells that the round removes all earlier values of the batch's keys.
    fn compact(
        &mut self,
        batch: &RecordBatch,
        is_mapped: bool,
    ) -> Result<Option<KeptBatch>, UnreadableBatch> {
        let header = batch.header();
        let horizon = header.has_delete_horizon().then_some(header.base_timestamp);
        let is_awaited = !header.is_control() && header.next_offset() > self.tombstones_end;
        let is_expired =
            is_mapped && !is_awaited && horizon.is_some_and(|horizon| horizon <= self.now.earliest);
        self.kept.clear();
        let retention = if header.is_control() {
            let is_needed = self.with_records.remove(&header.producer_id);
            self.kept.push(is_needed || !is_expired || header.base_offset == self.last);
            (!is_needed).then_some(self.delete_retention.max(MARKER_RETENTION))
        } else {
            self.choose_records(batch, is_expired)?.then_some(self.delete_retention)
        };
        if !self.kept.contains(&true) {
            return Ok(None);
        }
        let has_last_tombstone = is_expired && retention.is_some() && !header.is_control();
        let is_alone =
            self.remainder == Remainder::Nothing && self.kept.iter().filter(|it| **it).count() == 1;
        self.remainder =
            if has_last_tombstone && is_alone { Remainder::LastTombstone } else { Remainder::More };
        if header.is_transactional() && !header.is_control() {
            self.with_records.insert(header.producer_id);
        }
        let new_horizon = retention
            .filter(|_| horizon.is_none() && is_mapped)
            .map(|retention| TimestampMs(self.now.latest.0.saturating_add(millis(retention))));
        let batch = if new_horizon.is_some() || self.kept.contains(&false) {
            self.filter.retain(batch, &self.kept, new_horizon)?
        } else {
            batch.clone()
        };
        let horizon = match (has_last_tombstone, is_alone) {
            // Rounds stay due until the log start has moved.
            (true, true) => horizon,
            (true, false) => Some(AFTER_NEXT_RECORD),
            (false, _) => retention
                .and(horizon.or(new_horizon))
                .filter(|_| !is_expired)
                .map(|horizon| horizon.min(TimestampMs(AFTER_NEXT_RECORD.0 - 1))),
        };
        Ok(Some(KeptBatch { batch, horizon }))
    }

    /// Fills `kept`. Returns whether a tombstone stays.
    fn choose_records(&mut self, batch: &RecordBatch, is_expired: bool) -> Result<bool, UnreadableBatch> {
        let header = batch.header();
        let mut has_tombstone = false;
        // This saves decompressing most batches of a log with few keys.
        if (header.base_offset.0..header.next_offset().0)
            .all(|offset| self.keys.is_known_replaced(Offset(offset)))
        {
            return Ok(false);
        }
        self.filter.for_each(batch, &mut |record| {
            let is_tombstone = record.key.is_some() && !record.has_value;
            let goes = (is_tombstone && is_expired && record.offset != self.last)
                || record.key.is_some_and(|key| self.keys.is_replaced(key, record.offset));
            has_tombstone |= is_tombstone && !goes;
            self.kept.push(!goes);
        })?;
        Ok(has_tombstone)
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, NewRecord};

    use super::*;

    #[test]
    fn a_mirrored_tombstone_stays_until_its_key_is_mapped() {
        let stays = [5, 6].map(|end| rules(end, 2, 2).apply(&tombstone(Some(1))).unwrap().is_some());
        assert_eq!(stays, [true, false]);
    }

    #[test]
    fn an_expired_tombstone_keeps_its_horizon_while_a_reader_waits_for_it() {
        let horizon = |end| {
            let mut rules = CompactionRules { tombstones_end: Offset(end), ..rules(6, 2, 2) };
            rules.apply(&tombstone(Some(1))).unwrap().map(|kept| kept.horizon)
        };
        assert_eq!([5, 6].map(horizon), [Some(Some(TimestampMs(1))), None]);
    }

    #[test]
    fn a_jump_of_the_clock_removes_no_tombstone_early() {
        let horizon = |batch| rules(6, 10, 20).apply(&batch).unwrap().map(|kept| kept.horizon.unwrap().0);
        assert_eq!(horizon(tombstone(None)), Some(20));
        assert_eq!(horizon(tombstone(Some(11))), Some(11));
        assert_eq!(horizon(tombstone(Some(10))), None);
    }

    #[test]
    fn an_endless_retention_is_not_taken_for_a_wait_for_the_next_record() {
        let kept = rules(6, 10, 10).apply(&tombstone(Some(i64::MAX))).unwrap().unwrap();
        assert!(kept.horizon < Some(AFTER_NEXT_RECORD));
    }

    fn filter() -> RecordFilter {
        RecordFilter::new(&ottla_budget::RecordWorkers::default(), 1 << 20)
    }

    fn rules(mapped_end: i64, earliest: i64, latest: i64) -> CompactionRules {
        let keys =
            KeyMap::new(&(Offset(0)..Offset(mapped_end)), crate::CompactionScope::AllRecords, 1000, &[0; 16]);
        let now = WallTime { earliest: TimestampMs(earliest), latest: TimestampMs(latest) };
        CompactionRules::new(keys, filter(), now, Duration::ZERO, Offset(9), Offset(10))
    }

    /// A batch at offset 5.
    fn tombstone(horizon: Option<i64>) -> RecordBatch {
        let mut builder = BatchBuilder::new().base_offset(Offset(5));
        builder.push(&NewRecord { key: Some(b"k"), ..NewRecord::default() }).unwrap();
        let batch = RecordBatch::parse(builder.build().unwrap()).unwrap();
        filter().retain(&batch, &[true], horizon.map(TimestampMs)).unwrap()
    }
}
