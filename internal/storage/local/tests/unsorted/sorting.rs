//! The load decides when records are postponed and sorted.

use std::{path::Path, sync::Arc, time::Duration};

use ottla_storage::{Appender, Disk, Log};
use ottla_storage_local::{LocalLog, Options, Sorting};
use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

use super::{ROOT, count_files, open, options};
use crate::harness::{Store, batch, settle, simulated};

const LOGS: u64 = 16;
const VALUE_BYTES: usize = 16 << 10;

/// Appends one batch to each log in each round. A round is one commit.
async fn produce(store: &mut Store, logs: &[Arc<LocalLog>], rounds: usize) {
    let bytes = batch(&"v".repeat(VALUE_BYTES), 1);
    for _ in 0..rounds {
        store.appender.ready(logs.len() * bytes.len()).await;
        for ticket in Vec::from_iter(logs.iter().map(|log| store.start(log, bytes.clone()))) {
            store.finish(ticket).await.unwrap();
        }
    }
}

/// A store whose disk needs 2 ms for a commit, after producers have kept it busy for a while.
async fn saturated(wal_max: Option<u64>) -> (SimDisk, Store, Vec<Arc<LocalLog>>) {
    let disk = SimDisk::from_image(SimDisk::recording(Path::new(ROOT)).image());
    disk.slow_down(&Path::new(ROOT).join("wal"), Duration::from_millis(2));
    let mut store =
        open(&disk, LOGS, &Options { wal_max, wal_file_bytes: 1 << 20, ..options(Sorting::ByLoad) });
    let logs = Vec::from_iter((1..=LOGS).map(|id| store.log(id)));
    produce(&mut store, &logs, 350).await;
    (disk, store, logs)
}

#[test]
fn a_saturated_disk_writes_no_segments_and_a_lighter_load_lets_sorting_finish() {
    simulated(async || {
        let (disk, mut store, logs) = saturated(None).await;
        let segment_len = || disk.file_len(&Path::new(ROOT).join("logs/1/00000000000000000000.log")).unwrap();
        let before = segment_len();
        produce(&mut store, &logs, 50).await;
        assert!(segment_len() <= before);
        assert!(store.store.sorting_metrics().unsorted_bytes > 50 * LOGS * VALUE_BYTES as u64);
        assert_eq!(store.read_all(&logs[0]).await.len(), 400);

        // Sorting speeds up slowly, and takes several seconds.
        produce(&mut store, &logs[..1], 4000).await;
        let left = store.store.sorting_metrics();
        assert_eq!((left.unsorted_bytes, left.sealed_bytes, count_files(&disk, "directory")), (0, 0, 0));
        assert_eq!(store.read_all(&logs[0]).await.len(), 4400);
        store.close();
    });
}

#[test]
fn slow_checkpoints_do_not_let_the_ring_use_up_the_open_files() {
    simulated(async || {
        let disk = SimDisk::from_image(SimDisk::recording(Path::new(ROOT)).image());
        let options =
            Options { max_open_files: 16.try_into().unwrap(), arena_bytes: 256 << 20, ..Options::default() };
        let mut store = open(&disk, 1, &Options { bypass_bytes: None, ..options });
        disk.slow_down(&Path::new(ROOT).join("checkpoint"), Duration::from_secs(5));
        let logs = [store.log(1)];
        produce(&mut store, &logs, 3000).await;
        assert_eq!(count_files(&disk, "wal"), 4);
        store.close();
    });
}

#[test]
fn a_small_wal_max_leaves_no_space_for_sealed_files() {
    simulated(async || {
        let (disk, store, _) = saturated(Some(16 << 20)).await;
        assert_eq!(store.store.sorting_metrics().sealed_bytes, 0);
        assert!(count_files(&disk, "wal") <= 16);
        store.close();
    });
}

#[test]
fn ten_times_the_unsorted_records_cost_a_start_no_more_reads_and_a_log_no_more_memory() {
    simulated(async || {
        let mut costs = Vec::new();
        for files in [3, 30] {
            let disk = SimDisk::recording(Path::new(ROOT));
            let options = options(Sorting::Never);
            let mut store = open(&disk, 1, &options);
            let logs = [store.log(1)];
            for _ in 0..files {
                produce(&mut store, &logs, 1).await;
                settle().await;
            }
            store.close();
            assert_eq!(count_files(&disk, "directory"), files);

            let counting = FailingDisk::new(Arc::new(disk), Failure::Unreadable(0), u64::MAX);
            let known = ottla_storage_local::KnownLogs { live: [logs[0].id()].into(), ..Default::default() };
            let store = Store::on(Arc::new(counting.clone()), Path::new(ROOT), &known, &options).unwrap();
            costs.push((counting.operations(), store.store.replayed(), store.log(1).memory().state));
            assert_eq!(store.read_all(&store.log(1)).await.len(), files);
            store.close();
        }
        // The checkpoint has more frames, so it takes a few more reads.
        assert!(costs[1].0 <= costs[0].0 + 6, "{costs:?}");
        assert_eq!((costs[1].1, costs[1].2), (0, costs[0].2));
    });
}
