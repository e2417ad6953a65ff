//! Tests that replayed batches are read as efficiently as those in memory.

use std::{path::Path, sync::Arc};

use ottla_conformance as conformance;
use ottla_records::{Batches, LogId, Offset};
use ottla_storage::{Log, ReadRequest};
use ottla_storage_local::{KnownLogs, Options};
use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

use crate::harness::{Store, batch};

const ROOT: &str = "/data";

/// After a start, one fetch must return many small batches, and not need a disk read for each.
#[tokio::test]
async fn many_small_batches_are_read_at_once_after_a_start() {
    const COUNT: usize = 500;
    let known = KnownLogs { live: [LogId(1), LogId(2)].into(), ..KnownLogs::default() };
    let disk = Arc::new(SimDisk::recording(Path::new(ROOT)));
    let mut store = Store::on(disk.clone(), Path::new(ROOT), &known, &Options::default()).unwrap();
    let log = store.log(1);
    let other = store.log(2);
    for i in 0..COUNT {
        store.append(&log, batch(&i.to_string(), 1)).await.unwrap();
        if i % 10 == 0 {
            store.append(&other, batch("elsewhere", 1)).await.unwrap();
        }
    }
    store.close();

    // This disk counts the reads.
    let counting = FailingDisk::new(disk, Failure::Unreadable(0), u64::MAX);
    let mut store =
        Store::on(Arc::new(counting.clone()), Path::new(ROOT), &known, &Options::default()).unwrap();
    let log = store.log(1);
    store.append(&log, batch("new", 1)).await.unwrap();
    let before = counting.operations();
    let request = ReadRequest::new(Offset(1), 1 << 20);
    assert!(log.read_now(request).unwrap().is_none(), "it would have to be read from the disk");
    let read = log.clone().read(request).await.unwrap();
    let offsets: Vec<_> =
        Batches::new(conformance::bytes(&read)).map(|batch| batch.unwrap().header().base_offset.0).collect();
    assert_eq!(offsets, (1..=COUNT as i64).collect::<Vec<_>>(), "the new one lies in memory");
    let reads = counting.operations() - before;
    assert!(reads < COUNT as u64 / 10, "{reads} reads for {COUNT} batches");

    // Returns no more than requested, except for a single complete batch.
    let small = log.clone().read(ReadRequest { max_bytes: 200, ..request }).await.unwrap();
    assert_eq!(Batches::new(conformance::bytes(&small)).count(), 2);
    let one = log.clone().read(ReadRequest { max_bytes: 1, ..request }).await.unwrap();
    assert_eq!(Batches::new(conformance::bytes(&one)).count(), 1);
    let none = log.clone().read(ReadRequest { max_bytes: 1, at_least_one: false, ..request }).await.unwrap();
    assert_eq!(none.bytes(), 0);
    store.close();
}
