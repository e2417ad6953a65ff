//! Tests of records that stay in sealed WAL files until they are sorted.

pub mod bounded_disk;
mod cached;
mod damage;
mod reader_disk;
mod reading;
mod sorting;
mod space;
mod tools;

use std::{path::Path, sync::Arc, time::Duration};

use ottla_records::LogId;
use ottla_storage::Disk;
use ottla_storage_local::{KnownLogs, Options, Sorting};
use ottla_testing_internal::SimDisk;

use crate::harness::Store;

const ROOT: &str = "/data";

/// Small files and frequent checkpoints, so that a few records fill many sealed files.
fn options(sorting: Sorting) -> Options {
    Options {
        sorting,
        arena_bytes: 8 << 20,
        wal_file_bytes: 64 << 10,
        checkpoint_interval: Duration::from_millis(10),
        retention_interval: Duration::from_millis(20),
        ..Options::default()
    }
}

/// Opens a store with the logs 1 to `logs`.
fn open(disk: &SimDisk, logs: u64, options: &Options) -> Store {
    let known = KnownLogs { live: (1..=logs).map(LogId).collect(), ..KnownLogs::default() };
    Store::on(Arc::new(disk.clone()), Path::new(ROOT), &known, options).unwrap()
}

/// How many files in `wal/` have this extension.
fn count_files(disk: &dyn Disk, extension: &str) -> usize {
    let names = disk.list(&Path::new(ROOT).join("wal")).unwrap();
    names.iter().filter(|name| name.extension().is_some_and(|it| it == extension)).count()
}
