//! Tests how many idempotent producers are remembered after checkpoints and restarts.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_conformance::topic;
use ottla_records::{
    BatchBuilder, BatchHeader, LogId, NewRecord, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs,
};
use ottla_storage::{LogSettings, PRODUCER_BYTES, Produced, SeededRandom, Stamp, Storage, SystemClock};
use ottla_storage_local::{Environment, KnownLogs, LocalLog, LocalStorage, Options, RealDisk};
use ottla_storage_tools::offline::StoredData;

use crate::harness::Store;

/// Creates a record of a producer. Its timestamp is from 1970, because timestamps from clients do not say
/// when they wrote.
pub fn batch(producer: i64, sequence: i32, value: &[u8]) -> Bytes {
    let mut builder =
        BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence));
    let record = NewRecord { timestamp: TimestampMs(1), key: None, value: Some(value), headers: &[] };
    builder.push(&record).unwrap();
    builder.build().unwrap()
}

fn open(dir: &Path, producers: usize) -> Store {
    let known = KnownLogs { live: [1, 2].map(LogId).into(), deleting: HashSet::new(), next: None };
    let options = Options {
        arena_bytes: 16 << 20,
        wal_max: Some(1 << 20),
        wal_file_bytes: 128 << 10,
        checkpoint_interval: Duration::ZERO,
        producer_bytes: producers * PRODUCER_BYTES,
        ..Options::default()
    };
    Store::on(Arc::new(RealDisk::probe(dir).unwrap()), dir, &known, &options).unwrap()
}

/// Writes one batch of each producer. Returns the offsets, and whether each batch was a duplicate.
pub async fn write(
    store: &mut Store,
    log: &Arc<LocalLog>,
    producers: impl Iterator<Item = i64>,
) -> Vec<(Offset, bool)> {
    let tickets: Vec<_> = producers.map(|id| store.start(log, batch(id, 0, b"once"))).collect();
    let mut written = Vec::new();
    for ticket in tickets {
        let appended = store.finish(ticket).await.unwrap();
        written.push((appended.base_offset, appended.duplicate));
    }
    written
}

#[tokio::test]
async fn retries_of_thousands_are_recognised_over_checkpoints_and_restarts() {
    const PRODUCERS: i64 = 2500;
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 10_000);
    let first = store.log(1);
    let second = store.log(2);
    let written = write(&mut store, &first, 0..PRODUCERS).await;
    assert!(written.iter().all(|(_, duplicate)| !duplicate));
    let again: Vec<_> = written.iter().map(|(offset, _)| (*offset, true)).collect();
    // Enough to reuse all WAL files several times, so that only the checkpoint knows the producers.
    let value = vec![b'x'; 100_000];
    for sequence in 0..50 {
        store.append(&second, batch(1, sequence, &value)).await.unwrap();
    }
    for incarnation in 0..3 {
        assert_eq!(write(&mut store, &first, 0..PRODUCERS).await, again, "incarnation {incarnation}");
        drop((store.log(1), store.log(2)));
        store.close();
        store = open(dir.path(), 10_000);
        let first = store.log(1);
        let second = store.log(2);
        assert_eq!(write(&mut store, &first, 0..PRODUCERS).await, again, "after life {incarnation}");
        store.append(&second, batch(1, 50 + incarnation, &value)).await.unwrap();
    }
    store.close();
}

#[tokio::test]
async fn the_longest_silent_of_all_logs_goes_when_memory_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), 10);
    let first = store.log(1);
    let second = store.log(2);
    write(&mut store, &first, 0..5).await;
    write(&mut store, &second, 0..6).await;
    assert_eq!(write(&mut store, &first, 1..5).await, [1, 2, 3, 4].map(|at| (Offset(at), true)));
    assert_eq!(write(&mut store, &first, 0..1).await, [(Offset(0), true)], "it was evicted");
    store.close();
    let mut store = open(dir.path(), 10);
    let first = store.log(1);
    let second = store.log(2);
    assert_eq!(write(&mut store, &first, 1..5).await, [1, 2, 3, 4].map(|at| (Offset(at), true)));
    assert_eq!(write(&mut store, &second, 0..6).await, [0, 1, 2, 3, 4, 5].map(|at| (Offset(at), true)));
    write(&mut store, &second, 6..1000).await;
    assert_eq!(write(&mut store, &first, 1..2).await, [(Offset(5), false)], "it was silent longest");
    store.close();
}

#[tokio::test]
async fn an_offline_reader_finds_more_producers_than_the_default_memory_holds() {
    let dir = tempfile::tempdir().unwrap();
    let default = Options::default();
    let count = default.producer_bytes / PRODUCER_BYTES + 1;
    let options = Options { producer_bytes: count * PRODUCER_BYTES, wal_file_bytes: 1 << 20, ..default };
    let environment = Environment {
        disk: Arc::new(RealDisk::new(false)),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let storage = LocalStorage::open(environment, dir.path(), &options).unwrap();
    let id = storage.topics().create(topic(1, 1)).await.unwrap().logs[0];
    let log = storage.open_log(id, LogSettings::default());
    let (appender, mut deliveries) = storage.appender();
    for producer in 0..count {
        let bytes = batch(producer as i64, 0, b"");
        let header = BatchHeader::parse(&bytes).unwrap();
        appender.ready(bytes.len()).await;
        drop(appender.append(log.clone(), Produced { bytes, header, stamp: Stamp::Keep, order_view: None }));
    }
    let mut answered = 0;
    while answered < count {
        answered += deliveries.recv().await.unwrap().answers.len();
    }
    storage.close().await.unwrap();
    drop((log, appender, storage));
    assert_eq!(StoredData::open(dir.path()).unwrap().producers(id, TimestampMs(0)).len(), count);
}
