//! Background work finishes although commits never pause.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use ottla_records::LogId;
use ottla_storage::Disk;
use ottla_storage_local::{KnownLogs, Options};
use ottla_testing_internal::SimDisk;

use crate::harness::{Store, batch, simulated};

#[test]
fn flushes_checkpoints_deletions_and_scrubbing_go_on_under_full_load() {
    simulated(async || {
        let root = Path::new("/data");
        let disk = SimDisk::recording(root);
        disk.slow_down(root, Duration::from_millis(2));
        let known = KnownLogs { live: (1..=21).map(LogId).collect(), deleting: HashSet::new(), next: None };
        let options = Options {
            arena_bytes: 4 << 20,
            wal_file_bytes: 512 << 10,
            wal_max: Some(4 << 20),
            scrub_interval: Some(Duration::from_millis(400)),
            ..Options::default()
        };
        let mut store = Store::on(Arc::new(disk.clone()), root, &known, &options).unwrap();
        let mut logs = Vec::from_iter((1..=21).map(|id| store.log(id)));
        let bytes = batch(&"v".repeat(16 << 10), 1);
        let directories = || disk.list(&root.join("logs")).unwrap().len();
        // The records are several times as large as the arena and the WAL.
        for round in 0..50 {
            for log in &logs {
                store.append(log, bytes.clone()).await.unwrap();
            }
            if round == 25 {
                assert_eq!(directories(), 21);
                store.delete(&logs.pop().unwrap()).await;
            }
        }
        assert_eq!(directories(), 20);
        assert!(store.store.damage().scrubbed_bytes > 1 << 20);
        assert_eq!(store.read_all(&logs[0]).await.len(), 50);
        store.close();
    });
}
