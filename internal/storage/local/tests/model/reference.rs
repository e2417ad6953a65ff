//! The model: a log is a list of batches, and a producer is its epoch and its last batches.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_records::{
    BatchBuilder, BatchHeader, BatchMut, LeaderEpoch, NewRecord, Offset, ProducerEpoch, ProducerId,
    RecordBatch, Sequence, TimestampMs,
};
use ottla_storage::EpochEnd;

use super::events::{Append, Kind, PRODUCERS, Sends};

/// A batch in the log, with the bytes that a reader gets.
#[derive(Clone, Debug)]
pub struct Stored {
    pub base: i64,
    pub next: i64,
    pub epoch: i32,
    /// The timestamp of all its records.
    pub time: i64,
    pub bytes: Bytes,
}

impl Stored {
    /// The batch that `bytes` begins with, if it is this one without some records before `start`.
    pub fn erased_in(&self, bytes: &[u8], start: i64) -> Option<Bytes> {
        let bytes = Bytes::copy_from_slice(bytes.get(..BatchHeader::parse(bytes).ok()?.length)?);
        let found = RecordBatch::parse(bytes.clone()).ok()?;
        let kept = |batch: &RecordBatch| {
            let records = batch.records().unwrap().map(Result::unwrap).filter(|it| it.offset.0 >= start);
            Vec::from_iter(records.map(|it| (it.offset, it.timestamp, it.value.map(|value| value.to_vec()))))
        };
        let whole = RecordBatch::parse(self.bytes.clone()).unwrap();
        let without_records =
            |it: &RecordBatch| BatchHeader { length: 0, crc: 0, record_count: 0, ..*it.header() };
        let is_same = without_records(&found) == without_records(&whole) && kept(&found) == kept(&whole);
        (is_same && found.check_crc().is_ok()).then_some(bytes)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Log {
    pub start: i64,
    pub batches: Vec<Stored>,
    producers: [Producer; PRODUCERS],
}

#[derive(Clone, Debug, Default)]
struct Producer {
    known: bool,
    epoch: i16,
    next_sequence: i32,
    /// For each batch: first sequence, number of records, base offset. Newest last.
    last: VecDeque<(i32, i32, i64)>,
}

/// The expected result of an append.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    Stored(i64),
    Duplicate(i64),
    OutOfOrder,
    StaleEpoch,
}

impl Log {
    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.next)
    }

    /// Creates the batch of an append, adds it to the model, and returns it with the expected result.
    pub fn append(&mut self, append: &Append, time: i64, epoch: i32) -> (Bytes, Outcome) {
        match append.kind {
            Kind::Plain => {
                let bytes = build(append, time, append.records, None);
                let base = self.store(&bytes, append.records, epoch);
                (bytes, Outcome::Stored(base))
            }
            Kind::Idempotent { producer, sends } => self.send(append, time, epoch, producer, sends),
        }
    }

    fn send(
        &mut self,
        append: &Append,
        time: i64,
        leader_epoch: i32,
        number: usize,
        sends: Sends,
    ) -> (Bytes, Outcome) {
        let producer = &self.producers[number];
        let known = producer.known;
        let next = producer.next_sequence;
        let mut epoch = producer.epoch;
        let mut sequence = next;
        let mut records = append.records as i32;
        match sends {
            Sends::Next => {}
            Sends::Again(back) => {
                let at = producer.last.len().checked_sub(back + 1);
                if let Some((first, count, _)) = at.map(|at| producer.last[at]) {
                    sequence = first;
                    records = count;
                }
            }
            Sends::Gap(records) => sequence += records,
            Sends::OldEpoch => epoch -= 1,
            Sends::NewEpoch => (epoch, sequence) = (epoch + 1, 0),
            Sends::NewEpochMidway => (epoch, sequence) = (epoch + 1, 3),
        }
        // Epochs below 0 do not exist.
        epoch = epoch.max(0);
        let id = (ProducerId(number as i64 + 100), ProducerEpoch(epoch), Sequence(sequence));
        let bytes = build(append, time, records as usize, Some(id));
        let remembered = producer.last.iter().rev().take(5);
        let again = remembered.clone().find(|last| (last.0, last.1) == (sequence, records));
        let outcome = if !known {
            None
        } else if epoch < producer.epoch {
            Some(Outcome::StaleEpoch)
        } else if epoch > producer.epoch {
            (sequence != 0).then_some(Outcome::OutOfOrder)
        } else if let Some((_, _, base)) = again {
            Some(Outcome::Duplicate(*base))
        } else {
            (sequence != next).then_some(Outcome::OutOfOrder)
        };
        if let Some(outcome) = outcome {
            return (bytes, outcome);
        }
        let base = self.store(&bytes, records as usize, leader_epoch);
        let producer = &mut self.producers[number];
        if epoch != producer.epoch {
            producer.last.clear();
        }
        producer.known = true;
        producer.epoch = epoch;
        producer.next_sequence = sequence + records;
        producer.last.push_back((sequence, records, base));
        (bytes, Outcome::Stored(base))
    }

    fn store(&mut self, bytes: &Bytes, records: usize, epoch: i32) -> i64 {
        let base = self.end();
        let mut stored = bytes.to_vec();
        let mut batch = BatchMut::parse(&mut stored).unwrap();
        batch.set_base_offset(Offset(base));
        batch.set_leader_epoch(LeaderEpoch(epoch));
        let time = batch.header().max_timestamp.0;
        self.batches.push(Stored { base, next: base + records as i64, epoch, time, bytes: stored.into() });
        base
    }

    /// The end of an epoch according to KIP-320: the end of the largest epoch up to `wanted`.
    pub fn end_of_epoch(&self, wanted: i32) -> Option<EpochEnd> {
        // The last epoch is known even if all its records were deleted.
        let end_of_all = self.end();
        let is_there = |batch: &&Stored| batch.next > self.start || batch.next == end_of_all;
        let there: Vec<&Stored> = self.batches.iter().filter(is_there).collect();
        let end = |epoch, offset| Some(EpochEnd { epoch: LeaderEpoch(epoch), end_offset: Offset(offset) });
        if there.last().is_none_or(|last| wanted > last.epoch) {
            return None;
        }
        let after = there.iter().find(|batch| batch.epoch > wanted);
        let before = there.iter().rfind(|batch| batch.epoch <= wanted);
        let end_offset = after.map_or(self.end(), |after| after.base.max(self.start));
        end(before.map_or(wanted, |before| before.epoch), end_offset)
    }

    /// Returns the bytes from an offset on, and the length of the first batch in them. That batch lacks earlier records if `got` does.
    pub fn from(&self, offset: i64, got: &[u8]) -> (Vec<u8>, usize) {
        let mut batches = self.batches.iter().filter(|batch| batch.next > offset);
        let first = batches
            .next()
            .map_or_else(Bytes::new, |it| it.erased_in(got, offset).unwrap_or(it.bytes.clone()));
        (first.iter().chain(batches.flat_map(|batch| &batch.bytes[..])).copied().collect(), first.len())
    }

    /// The offset and timestamp of the first record with this timestamp or a later one.
    pub fn find(&self, time: i64) -> Option<(i64, i64)> {
        let left = self.batches.iter().filter(|batch| batch.next > self.start);
        let found = left.into_iter().find(|batch| batch.time >= time)?;
        Some((found.base.max(self.start), found.time))
    }

    pub fn is_boundary(&self, offset: i64) -> bool {
        offset == 0 || self.batches.iter().any(|batch| batch.next == offset)
    }
}

fn build(
    append: &Append,
    time: i64,
    records: usize,
    producer: Option<(ProducerId, ProducerEpoch, Sequence)>,
) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some((id, epoch, sequence)) = producer {
        builder = builder.producer(id, epoch, sequence);
    }
    let value = vec![b'a' + (time % 26) as u8; append.size];
    for number in 0..records {
        let value = (number == 0).then_some(value.as_slice());
        builder.push(&NewRecord { timestamp: TimestampMs(time), key: None, value, headers: &[] }).unwrap();
    }
    builder.build().unwrap()
}
