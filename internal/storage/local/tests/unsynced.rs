//! Tests a start after a failed sync. The system treats the pages as written, so the start finds data in
//! memory that never reached the disk. A power cut then removes it.

use std::{collections::HashSet, path::Path, sync::Arc};

use ottla_records::LogId;
use ottla_storage_local::{KnownLogs, Options};
use ottla_testing_internal::SimDisk;

use crate::harness::{Store, batch};

const ROOT: &str = "/data";

fn open(disk: &SimDisk) -> Store {
    let known = KnownLogs { live: HashSet::from([LogId(1)]), deleting: HashSet::new(), next: None };
    let options = Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 32 << 10,
        wal_max: Some(1 << 20),
        readers: 1,
        ..Options::default()
    };
    Store::on(Arc::new(disk.clone()), Path::new(ROOT), &known, &options).unwrap()
}

/// Otherwise later records are written after the missing ones, and the start after the power cut finds a gap.
#[tokio::test]
async fn nothing_is_built_on_a_record_that_never_reached_the_disk() {
    // Some of these records are the first of their file, so the file's header is missing too.
    for count in 1..=8 {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut store = open(&disk);
        let log = store.log(1);
        let mut values: Vec<String> = (0..count).map(|i| format!("{i}:{}", "v".repeat(9000))).collect();
        let mut before = disk.image();
        for value in &values {
            before = disk.image();
            store.append(&log, batch(value, 1)).await.unwrap();
        }
        let in_memory = disk.image();
        store.close();
        let mut on_disk = in_memory.clone();
        for (path, inode) in &in_memory.names {
            if let Some(inode) = inode.filter(|_| path.starts_with("/data/wal"))
                && let Some(bytes) = before.contents.get(&inode)
            {
                on_disk.contents.insert(inode, bytes.clone());
            }
        }

        let disk = SimDisk::recording_on(in_memory);
        let mut store = open(&disk);
        let log = store.log(1);
        values.push("later".into());
        store.append(&log, batch("later", 1)).await.unwrap();
        disk.record().ops().iter().for_each(|op| on_disk.apply(op));
        store.close();

        let store = open(&SimDisk::from_image(on_disk));
        let found = store.read_all(&store.log(1)).await;
        assert!(found.into_iter().map(|(_, value, _)| value).eq(values), "after {count} records");
        store.close();
    }
}
