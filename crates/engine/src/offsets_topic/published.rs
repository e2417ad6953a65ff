//! The records of `__consumer_offsets` in one leader epoch: a compacted log in memory.
//!
//! Invariants:
//! - A key's current value stays. Replaced values make room first, and then tombstones, so no value outlives its tombstone.
//! - The last record stays, so a reader always reaches the end.
//! - Timestamps never decrease.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::{Bound, Range},
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::{BatchBuilder, BuildError, LeaderEpoch, NewRecord, Offset, TimestampMs};
use ottla_storage::{FoundRecord, LogBounds, TimeQuery};

/// Epochs [count seconds](ottla_storage::clock_numbers), and no leader appends this many records in a second. So each leader
/// begins beyond the positions of all readers, without any stored state. All offsets fit into the numbers of JSON.
const OFFSETS_PER_EPOCH: i64 = 1 << 22;
/// The memory of a record besides its key and value.
const RECORD_BYTES: usize = 200;
/// How long a replaced value stays if there is room. A reader that stops at an earlier end of the log still needs it.
const REPLACED_KEPT_MS: i64 = 5 * 60_000;
/// An upper limit for the bytes of a batch with one record, besides its key and value.
const FRAMING_BYTES: usize = 96;

pub(super) type Key = Arc<[u8]>;

pub(super) struct Published {
    pub epoch: LeaderEpoch,
    offsets: Range<Offset>,
    records: BTreeMap<Offset, Record>,
    /// The offset of each key's current value, and the last scan that has seen the key.
    current: BTreeMap<Key, (Offset, u64)>,
    /// The replaced values, with the time of their replacement.
    replaced: VecDeque<(Offset, TimestampMs)>,
    tombstones: VecDeque<Offset>,
    scan: u64,
    now: TimestampMs,
    bytes: usize,
    /// The part of `bytes` for current values.
    current_bytes: usize,
    bytes_max: usize,
}

struct Record {
    key: Key,
    value: Option<Box<[u8]>>,
    time: TimestampMs,
}

impl Record {
    fn payload_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }

    fn bytes(&self) -> usize {
        RECORD_BYTES + self.payload_bytes()
    }
}

impl Published {
    pub fn new(epoch: LeaderEpoch, bytes_max: usize) -> Self {
        let start = Offset(i64::from(epoch.0) * OFFSETS_PER_EPOCH);
        Self {
            epoch,
            offsets: start..start,
            records: BTreeMap::new(),
            current: BTreeMap::new(),
            replaced: VecDeque::new(),
            tombstones: VecDeque::new(),
            scan: 0,
            now: TimestampMs(0),
            bytes: 0,
            current_bytes: 0,
            bytes_max,
        }
    }

    pub fn bounds(&self) -> LogBounds {
        let Range { start, end } = self.offsets;
        let leader_epoch = if start == end { LeaderEpoch::NONE } else { self.epoch };
        LogBounds { log_start: start, high_watermark: end, last_stable: end, leader_epoch }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn begin_scan(&mut self, now: TimestampMs) {
        self.scan += 1;
        self.now = self.now.max(now);
    }

    /// Appends a value unless it is the current one. Returns `false` if there is no room for it.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> bool {
        let old = self.current.get_mut(key).and_then(|(offset, seen)| {
            *seen = self.scan;
            self.records.get(offset)
        });
        if old.is_some_and(|old| old.value.as_deref() == Some(value)) {
            return true;
        }
        let record = Record { key: key.into(), value: Some(value.into()), time: self.now };
        let fits = self.current_bytes - old.map_or(0, Record::bytes) + record.bytes() <= self.bytes_max;
        if fits {
            self.append(record);
        }
        fits
    }

    /// Checks up to `max` keys that follow `after`, and deletes those that this scan has not seen. Returns the last checked key.
    pub fn delete_unseen(&mut self, after: &[u8], max: usize) -> Option<Key> {
        let keys = self.current.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded)).take(max);
        let last = keys.clone().last().map(|(key, _)| key.clone());
        let unseen = keys.filter(|(_, (_, seen))| *seen != self.scan).map(|(key, _)| key.clone());
        for key in Vec::from_iter(unseen) {
            self.append(Record { key, value: None, time: self.now });
        }
        last
    }

    /// The first part of `offsets` whose batches fit into `room` bytes.
    pub fn select(&self, offsets: Range<Offset>, room: usize, at_least_one: bool) -> Range<Offset> {
        let mut bytes = 0;
        for (index, (offset, record)) in self.records.range(offsets.clone()).enumerate() {
            bytes += FRAMING_BYTES + record.payload_bytes();
            if bytes > room && (index > 0 || !at_least_one) {
                return offsets.start..*offset;
            }
        }
        offsets
    }

    /// The batches at these offsets, and the number of their records.
    pub fn batches(&self, offsets: Range<Offset>) -> Result<(Bytes, usize), BuildError> {
        let records = Vec::from_iter(self.records.range(offsets));
        let mut bytes = Vec::new();
        for run in records.chunk_by(|(one, _), (next, _)| one.0 + 1 == next.0) {
            let mut batch = BatchBuilder::new().base_offset(*run[0].0).leader_epoch(self.epoch);
            for (_, Record { key, value, time }) in run {
                batch.push(&NewRecord {
                    timestamp: *time,
                    key: Some(key),
                    value: value.as_deref(),
                    headers: &[],
                })?;
            }
            bytes.extend_from_slice(&batch.build()?);
        }
        Ok((bytes.into_boxed_slice().into(), records.len()))
    }

    pub fn find(&self, wanted: TimeQuery) -> Option<FoundRecord> {
        let time = match wanted {
            TimeQuery::AtOrAfter(time) => time,
            TimeQuery::Greatest => self.records.last_key_value()?.1.time,
        };
        let first_from = |offset| self.records.range(Offset(offset)..).next();
        let (mut low, mut high) = (self.offsets.start.0, self.offsets.end.0);
        while low < high {
            let middle = low.midpoint(high);
            match first_from(middle) {
                Some((_, record)) if record.time < time => low = middle + 1,
                _ => high = middle,
            }
        }
        let (offset, record) = first_from(low)?;
        Some(FoundRecord { offset: *offset, timestamp: record.time, leader_epoch: self.epoch })
    }

    fn append(&mut self, record: Record) {
        let offset = self.offsets.end;
        self.offsets.end.0 += 1;
        if let Some((old, _)) = self.current.remove(&record.key) {
            self.current_bytes -= self.records.get(&old).map_or(0, Record::bytes);
            self.replaced.push_back((old, self.now));
        }
        self.bytes += record.bytes();
        self.compact();
        if record.value.is_some() {
            self.current_bytes += record.bytes();
            self.current.insert(record.key.clone(), (offset, self.scan));
        } else {
            self.tombstones.push_back(offset);
        }
        self.records.insert(offset, record);
    }

    fn compact(&mut self) {
        // An append replaces at most one value, so two removals catch up without a long step.
        let cutoff = self.now.0 - REPLACED_KEPT_MS;
        for _ in 0..2 {
            if let Some((offset, _)) = self.replaced.pop_front_if(|(_, since)| since.0 < cutoff) {
                self.remove(offset);
            }
        }
        while self.bytes > self.bytes_max
            && let Some(offset) =
                self.replaced.pop_front().map(|it| it.0).or_else(|| self.tombstones.pop_front())
        {
            self.remove(offset);
        }
    }

    fn remove(&mut self, offset: Offset) {
        self.bytes -= self.records.remove(&offset).map_or(0, |record| record.bytes());
    }
}
