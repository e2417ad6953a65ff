//! An expired tombstone that is the last record of its log.

use std::{path::Path, sync::Arc};

use ottla_records::{BatchBuilder, NewRecord};
use ottla_storage::{Clock, Compaction, Log, ManualClock};
use ottla_testing_internal::SimDisk;

use super::{
    files,
    model::{EAGER, HOUR, ROOT, Running},
    settle, simulated,
};

/// Only tombstones cause rounds.
const LAZY: Compaction = Compaction { dirty_ratio: 1.0, max_lag: None, ..EAGER };

fn open(disk: &SimDisk, clock: &Arc<ManualClock>) -> Running {
    let it = Running::open(disk.clone(), clock);
    it.compact(LAZY);
    it
}

async fn write(it: &mut Running, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new();
    let record = NewRecord {
        timestamp: it.clock.wall(),
        key: Some(key.as_bytes()),
        value: value.map(str::as_bytes),
        headers: &[],
    };
    builder.push(&record).unwrap();
    it.store.append(&it.log, builder.build().unwrap()).await.unwrap();
}

/// Returns the offsets of the records that are left after this time.
async fn pass_hours(it: &Running, hours: u32) -> Vec<i64> {
    for _ in 0..hours {
        settle().await;
        it.clock.advance(HOUR);
    }
    settle().await;
    it.read().await.0.keys().map(|offset| offset.0).collect()
}

#[test]
fn it_goes_if_nothing_else_is_left() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut it = open(&disk, &Arc::new(ManualClock::at(1_700_000_000_000)));
        write(&mut it, "a", Some("1")).await;
        write(&mut it, "a", None).await;
        assert_eq!(pass_hours(&it, 26).await, [0; 0]);
        assert_eq!((it.log.bounds().log_start.0, files(&disk, "cleaned")), (2, 0));
        it.store.close();
        let mut it = open(&disk, &it.clock);
        write(&mut it, "a", Some("2")).await;
        assert_eq!(pass_hours(&it, 0).await, [2]);
        it.store.close();
    });
}

#[test]
fn behind_a_value_it_goes_when_any_record_follows() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut it = open(&disk, &Arc::new(ManualClock::at(1_700_000_000_000)));
        write(&mut it, "a", Some("1")).await;
        write(&mut it, "b", None).await;
        assert_eq!(pass_hours(&it, 26).await, [0, 1]);
        it.store.close();
        let mut it = open(&disk, &it.clock);
        assert_eq!(pass_hours(&it, 2).await, [0, 1]);
        assert_eq!(it.store.store.metrics().compacted_bytes, 0);
        write(&mut it, "c", Some("2")).await;
        assert_eq!(pass_hours(&it, 1).await, [0, 2]);
        it.store.close();
    });
}
