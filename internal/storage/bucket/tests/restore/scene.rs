//! Data of every kind, and what clients can see of it. The fixture has the same data, so [`fill`] must not change.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, BatchHeader, LogId, Marker, NewRecord, Offset, Outcome, ProducerId, ProducerInstance,
    Sequence, TimestampMs,
};
use ottla_storage::{AbortedSearch, Produced, ReadError, Stamp, Storage, TopicState};
use ottla_storage_bucket::cuts::CutId;

use crate::harness::{Machine, Store, batch, block_on};

pub const PLAIN: LogId = LogId(1);
pub const TRANSACTIONAL: LogId = LogId(2);
const PURGED: LogId = LogId(3);
pub const TIME: TimestampMs = TimestampMs(1_760_000_000_000);

pub type Seen = BTreeMap<LogId, SeenLog>;

#[derive(Debug, Eq, PartialEq)]
pub struct SeenLog {
    bounds: [Offset; 3],
    values: Vec<String>,
    aborted: Vec<(Offset, ProducerId)>,
    /// Each producer, with the offsets of the batches whose retries are recognised.
    producers: Vec<(ProducerId, Vec<Offset>)>,
}

pub fn machine(seed: u64) -> Machine {
    let mut machine = Machine::new(seed);
    (machine.settings.segment_bytes, machine.settings.retention_age) = (16 << 10, None);
    machine
}

/// Creates the topics, and returns a base and three cuts.
pub fn fill(store: &Store) -> Vec<(CutId, Seen)> {
    let [.., deleted] = [1, 2, 3, 4].map(|topic| store.create(topic));
    store.append(deleted, "deleted");
    let moment = |round| {
        write_round(store, round);
        if round == 2 {
            block_on(store.storage.topics().mark_deleting(conformance::topic(4, 1).id)).unwrap();
            block_on(store.storage.delete_log(&store.log(deleted))).unwrap();
        }
        (if round == 0 { store.base() } else { store.cut() }, seen(store).unwrap())
    };
    (0..4).map(moment).collect()
}

/// Each round leaves a transaction open, which the next one ends.
pub fn write_round(store: &Store, round: i64) {
    for number in round * 20..(round + 1) * 20 {
        store
            .try_append(PLAIN, batch(TimestampMs(TIME.0 + number), None, &format!("{number:1000}")))
            .unwrap();
    }
    store.delete_records(PLAIN, Offset(round * 6));
    for log in [TRANSACTIONAL, PURGED] {
        store.try_append(log, transactional(100 + round)).unwrap();
        mark(store, log, 100 + round, Outcome::Abort);
    }
    if round > 0 {
        mark(store, TRANSACTIONAL, round - 1, if round % 2 == 0 { Outcome::Commit } else { Outcome::Abort });
    }
    store.try_append(TRANSACTIONAL, transactional(round)).unwrap();
    store.delete_records(PURGED, Offset(round / 2 * 4));
}

pub fn seen(store: &Store) -> Result<Seen, ReadError> {
    let topics = block_on(store.storage.topics().load()).unwrap();
    let logs =
        topics.iter().filter(|topic| topic.state == TopicState::Live).map(|topic| store.log(topic.logs[0]));
    logs.map(|log| {
        let bounds = log.bounds();
        let producers = block_on(store.storage.producers(&log));
        let search = AbortedSearch::new(bounds.log_start..bounds.last_stable, 1 << 20);
        let seen = SeenLog {
            bounds: [bounds.log_start, bounds.last_stable, bounds.high_watermark],
            values: store.try_values(log.id())?.iter().map(|value| value.trim().into()).collect(),
            aborted: block_on(log.clone().find_aborted(search))?.into_found(),
            producers: Vec::from_iter(
                producers
                    .iter()
                    .map(|it| (it.producer_id, it.batches.iter().map(|it| it.base_offset).collect())),
            ),
        };
        Ok((log.id(), seen))
    })
    .collect()
}

fn transactional(producer: i64) -> Bytes {
    let ProducerInstance { id, epoch } = ProducerInstance::new(producer, 0);
    let mut builder = BatchBuilder::new().producer(id, epoch, Sequence(0)).transactional();
    builder.push(&NewRecord { timestamp: TIME, value: Some(b"v"), ..NewRecord::default() }).unwrap();
    builder.build().unwrap()
}

fn mark(store: &Store, log: LogId, producer: i64, outcome: Outcome) {
    let bytes = Marker { producer: ProducerInstance::new(producer, 0), outcome }.to_batch(TIME, 0);
    let marker =
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None };
    block_on(store.storage.append_marker(store.log(log), marker)).unwrap();
}
