//! Producers on a disk that limits its operations and bytes. The times are simulated.

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_storage::{Appender, Disk};
use ottla_storage_local::{KnownLogs, LocalLog, Options, Sorting};
use ottla_testing_internal::{Image, SimDisk};
use tokio::time::{Instant, sleep};

use crate::harness::{Store, batch, simulated};

const ROOT: &str = "/data";

fn open(options: &Options) -> (SimDisk, Store) {
    let mut image = Image::default();
    image.names.insert(ROOT.into(), None);
    let disk = SimDisk::from_image(image);
    let store = Store::on(Arc::new(disk.clone()), Path::new(ROOT), &KnownLogs::default(), options).unwrap();
    (disk, store)
}

async fn append_to_all(store: &mut Store, logs: &[Arc<LocalLog>], bytes: &Bytes) {
    store.appender.ready(logs.len() * bytes.len()).await;
    for ticket in Vec::from_iter(logs.iter().map(|log| store.start(log, bytes.clone()))) {
        store.finish(ticket).await.unwrap();
    }
}

#[test]
fn checkpoints_of_many_logs_do_not_stall_a_light_load() {
    simulated(async || {
        let (disk, mut store) = open(&Options { wal_file_bytes: 2 << 20, ..Options::default() });
        disk.limit_writes(1500, 125_000_000);
        let logs = Vec::from_iter((1..=128).map(|id| store.log(id)));
        let bytes = batch(&"v".repeat(3000), 1);
        let mut longest = Duration::ZERO;
        for (number, log) in logs.iter().cycle().take(1500).enumerate() {
            let began = Instant::now();
            store.append(log, bytes.clone()).await.unwrap();
            if number > 100 {
                longest = longest.max(began.elapsed());
            }
            sleep(Duration::from_millis(2)).await;
        }
        assert!(longest < Duration::from_millis(10), "{longest:?}");
        assert_eq!(disk.list(&Path::new(ROOT).join("logs")).unwrap().len(), 128);
        assert!(store.store.metrics().wal_bytes < 1500 * 8192, "no checkpoint has freed a file");
        store.close();
    });
}

#[test]
fn a_burst_is_sorted_beside_a_light_load_without_stalling_it() {
    simulated(async || {
        let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 1 << 20, ..Options::default() };
        let (disk, mut store) = open(&options);
        disk.limit_writes(3000, 30_000_000);
        let logs = Vec::from_iter((1..=16).map(|id| store.log(id)));
        let large = batch(&"v".repeat(64_000), 1);
        for _ in 0..150 {
            append_to_all(&mut store, &logs, &large).await;
        }
        assert!(store.store.sorting_metrics().unsorted_bytes > 80 << 20);

        let burst_end = Instant::now();
        let mut waits = Vec::new();
        while store.store.sorting_metrics().unsorted_bytes > 0 {
            assert!(waits.len() < 10_000, "sorting must end");
            let began = Instant::now();
            store.append(&logs[0], batch("v", 1)).await.unwrap();
            waits.push(began.elapsed());
            sleep(Duration::from_millis(2)).await;
        }
        // The scheduler finds the limit of the disk by exceeding it a little.
        let stalled: Duration = waits.iter().filter(|wait| wait.as_millis() > 2).sum();
        assert!(stalled < burst_end.elapsed() / 15, "{stalled:?} of {:?}", burst_end.elapsed());
        store.close();
    });
}

#[test]
fn urgent_sorting_slows_producers_down_without_stopping_them() {
    simulated(async || {
        let options = Options {
            arena_bytes: 16 << 20,
            wal_file_bytes: 1 << 20,
            sorting: Sorting::WhenNeeded,
            ..Options::default()
        };
        let (disk, mut store) = open(&options);
        let logs = Vec::from_iter((1..=16).map(|id| store.log(id)));
        let bytes = batch(&"v".repeat(64_000), 1);
        let mut longest = Duration::ZERO;
        let mut most_unsorted = 0;
        for mib in 0..110 {
            most_unsorted = most_unsorted.max(store.store.sorting_metrics().unsorted_bytes);
            if mib == 70 {
                disk.report_free(100 << 20);
                disk.slow_down(&Path::new(ROOT).join("logs"), Duration::from_millis(200));
            }
            let began = Instant::now();
            append_to_all(&mut store, &logs, &bytes).await;
            longest = longest.max(began.elapsed());
            sleep(Duration::from_millis(20)).await;
        }
        assert!(longest < Duration::from_secs(2), "{longest:?}");
        assert!(
            store.store.sorting_metrics().unsorted_bytes + (10 << 20) < most_unsorted,
            "sorting must be faster than the producers"
        );
        store.close();
    });
}
