//! Reading and downloading the files that are only in the bucket.

mod many_partitions;

use std::{fs, ops::Range, thread, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{Batches, LogId, Offset, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::{
    BucketCall, CleanerPace, Clock, Compaction, CompactionScope, LogSettings, ReadError, ReadRequest,
    Storage, Tiering, TimeQuery,
};
use ottla_storage_bucket::cuts::Target;
use ottla_storage_local::{LocalStorage, LocalStorageError, Sorting};

use crate::harness::{Machine, Store, batch, block_on, pass_seconds};

pub const EAGER: Compaction = Compaction {
    dirty_ratio: 0.0,
    min_lag: Duration::ZERO,
    max_lag: None,
    delete_retention: Duration::ZERO,
    scope: CompactionScope::AllRecords,
};
pub const PACE: CleanerPace = CleanerPace { backoff: Duration::from_secs(1), bytes_per_second: 1e12 };

/// Each has 10 kB.
pub fn values(numbers: Range<i64>) -> Vec<String> {
    numbers.map(|number| format!("{number:10}").repeat(1000)).collect()
}

/// All records have the same key, and their number as the timestamp.
pub fn fill(store: &Store, log: LogId, numbers: Range<i64>) {
    for (number, value) in numbers.clone().zip(values(numbers)) {
        store.try_append(log, batch(TimestampMs(number), Some("key"), &value)).unwrap();
    }
}

/// Returns the offset after the whole batches of one read.
pub fn read(store: &Store, log: LogId, offset: i64, max_bytes: usize) -> Result<i64, ReadError> {
    let read = block_on(conformance::read(store.log(log), ReadRequest::new(Offset(offset), max_bytes)))?;
    let batches = Batches::new(conformance::bytes(&read)).map_while(Result::ok);
    Ok(batches.fold(offset, |next, batch| {
        batch.check_crc().unwrap();
        assert_eq!(batch.header().base_offset.0, next);
        next + 1
    }))
}

pub fn assert_no_conditions(machine: &Machine, store: &Store) {
    for code in ["file-read-fails", "backup-download-fails", "backup-object-unreadable"] {
        assert_eq!(store.cases(code), [""; 0], "{code}");
    }
    assert_eq!(store.storage.damage().unwrap().damage.len(), 0);
    assert_eq!(*machine.faults.lock(), [""; 0]);
}

/// Writes logs, and takes their bucket over. They are tiered then, so their segments stay remote.
fn restored(first: &Machine, logs: u8, records: i64) -> (Machine, Store, Vec<LogId>) {
    let store = first.open();
    let logs = Vec::from_iter((1..=logs).map(|number| store.create(number)));
    logs.iter().for_each(|log| fill(&store, *log, 0..records));
    store.base();
    store.close();
    let mut machine = first.other();
    machine.settings.tiering = Some(Tiering::default());
    machine.options.sorting = Sorting::ByLoad;
    machine.options.scrub_interval = Some(Duration::from_secs(20));
    let store = machine.take_over(Target::Newest);
    (machine, store, logs)
}

fn stop_tiering(machine: &Machine, store: &Store, log: LogId) {
    store.log(log).set_settings(LogSettings { tiering: None, ..machine.settings.clone() });
}

fn download_bytes(store: &Store) -> u64 {
    store.storage.backup().unwrap().download_bytes
}

/// The objects with the pieces of the files whose names end with this.
fn objects_of(store: &Store, suffix: &str) -> Vec<String> {
    let catalog = store.storage.catalog();
    let files = catalog.files().map(Result::unwrap).filter(|file| file.name.to_string().ends_with(suffix));
    let pieces = files.flat_map(|file| catalog.pieces(file.id, 0, 100).unwrap());
    pieces.map(|piece| piece.object.key()).collect()
}

#[test]
fn remote_segments_serve_reads_and_searches() {
    simulate(2, |seed| {
        let (machine, store, logs) = restored(&Machine::new(seed), 1, 40);
        assert!(store.values(logs[0]) == values(0..40));
        for offset in (0..40).rev() {
            assert_eq!(read(&store, logs[0], offset, 1).unwrap(), offset + 1);
            let found = block_on(store.log(logs[0]).find_by_time(TimeQuery::AtOrAfter(TimestampMs(offset))));
            assert_eq!(found.unwrap().unwrap().offset.0, offset);
        }
        pass_seconds(30);
        assert_eq!((download_bytes(&store), store.log(logs[0]).local_size()), (0, 0));
        assert_no_conditions(&machine, &store);
        store.close();
        let refused = LocalStorage::open(machine.environment(), machine.path(), &machine.options);
        assert!(matches!(refused, Err(LocalStorageError::BucketMissing { .. })));
    });
}

#[test]
fn a_hanging_bucket_delays_no_start_no_local_read_and_no_retention() {
    simulate(2, |seed| {
        let (mut machine, store, logs) = restored(&Machine::new(seed), 1, 40);
        fill(&store, logs[0], 40..60);
        store.close();
        machine.sim.stall(Some(""));
        let store = machine.try_open(None).unwrap();
        let log = logs[0];
        let began = machine.clock.monotonic();
        thread::scope(|scope| {
            for _ in 0..6 {
                scope.spawn(|| assert!(matches!(read(&store, log, 3, 1), Err(ReadError::Failed(_)))));
            }
            pass_seconds(1);
            fill(&store, log, 60..70);
            assert_eq!(
                block_on(store.log(log).read(ReadRequest::new(Offset(40), 1))).unwrap().pieces.len(),
                1
            );
            let nothing = ReadRequest { at_least_one: false, ..ReadRequest::new(Offset(3), 0) };
            assert!(store.log(log).read_now(nothing).unwrap().unwrap().more);
            assert!(machine.clock.monotonic() - began < Duration::from_secs(3));
        });
        assert!(machine.clock.monotonic() - began < Duration::from_secs(15));
        machine.settings.retention_age = Some(Duration::from_secs(3600));
        store.log(log).set_settings(machine.settings.clone());
        pass_seconds(70);
        assert_eq!(store.log(log).bounds().log_start, Offset(70));
        assert!(!store.storage.catalog().has_remote_files().unwrap());
        assert_no_conditions(&machine, &store);
    });
}

#[test]
fn a_deletion_during_a_remote_read_is_no_failure() {
    simulate(2, |seed| {
        let (machine, store, logs) = restored(&Machine::new(seed), 1, 40);
        let log = logs[0];
        fill(&store, log, 40..60);
        store.close();
        machine.sim.stall(Some(""));
        let store = machine.try_open(None).unwrap();
        thread::scope(|scope| {
            let fetch = scope.spawn(|| read(&store, log, 3, 1));
            let search =
                scope.spawn(|| block_on(store.log(log).find_by_time(TimeQuery::AtOrAfter(TimestampMs(3)))));
            pass_seconds(1);
            store.delete_records(log, Offset(50));
            let fetched = fetch.join().unwrap();
            assert!(matches!(fetched, Err(ReadError::OutOfRange { .. })), "{fetched:?}");
            assert_eq!(search.join().unwrap().unwrap().unwrap().offset, Offset(50));
        });
    });
}

#[test]
fn only_the_first_read_waits_for_a_failing_bucket_or_object_and_a_condition_names_it() {
    simulate(1, |seed| {
        for (is_whole, hangs) in [(true, true), (true, false), (false, true), (false, false)] {
            let (machine, store, logs) = restored(&Machine::new(seed), 2, 40);
            let prefix = if is_whole { String::new() } else { objects_of(&store, ".log").remove(0) };
            let fail = |prefix| if hangs { machine.sim.stall(prefix) } else { machine.sim.refuse(prefix) };
            fail(Some(&prefix));
            read(&store, logs[0], 0, 1).unwrap_err();
            for _ in 0..3 {
                pass_seconds(11);
                let began = machine.clock.monotonic();
                assert!(matches!(read(&store, logs[0], 0, 1), Err(ReadError::Failed(_))));
                assert_eq!(read(&store, logs[1], 0, 1).is_err(), is_whole);
                assert!(machine.clock.monotonic() - began < Duration::from_millis(400));
            }
            assert_eq!(store.cases("backup-reads-fail").len(), 1 + usize::from(is_whole));
            fail(None);
            pass_seconds(3);
            assert!(logs.iter().all(|log| store.values(*log) == values(0..40)));
            assert_eq!(store.cases("backup-reads-fail"), [""; 0]);
        }
    });
}

#[test]
fn consumers_that_exceed_the_cache_download_each_byte_about_once() {
    simulate(1, |seed| {
        let mut first = Machine::new(seed);
        first.settings.segment_bytes = 8 << 20;
        let (machine, store, logs) = restored(&first, 12, 100);
        let before = machine.sim.requests(BucketCall::Get);
        let mut offsets = [0; 12];
        while offsets != [100; 12] {
            for (log, offset) in logs.iter().zip(&mut offsets) {
                *offset = read(&store, *log, *offset, 256 << 10).unwrap();
            }
        }
        let requests = machine.sim.requests(BucketCall::Get) - before;
        let pieces = objects_of(&store, ".log").len();
        assert!(requests <= 2 * pieces as u64, "{requests} requests for {pieces} pieces");
    });
}

#[test]
fn a_lost_object_costs_only_its_offsets_and_nothing_once_it_is_back() {
    simulate(2, |seed| {
        let mut first = Machine::new(seed);
        first.settings.segment_bytes = 8 << 20;
        let (machine, store, logs) = restored(&first, 1, 80);
        let key = objects_of(&store, ".log").remove(2);
        let object = machine.sim.replace_object(&key, None);
        stop_tiering(&machine, &store, logs[0]);
        let errors =
            Vec::from_iter((0..80).filter_map(|offset| read(&store, logs[0], offset, 1 << 20).err()));
        assert!((13..=15).contains(&errors.len()), "{errors:?}");
        assert!(errors.iter().all(|error| matches!(error, ReadError::Damaged { .. })), "{errors:?}");
        pass_seconds(10);
        assert_eq!(
            ["backup-object-unreadable", "backup-download-fails"].map(|code| store.cases(code).len()),
            [1, 1]
        );
        assert!(store.storage.damage().unwrap().damage.is_empty());
        machine.sim.replace_object(&key, object);
        pass_seconds(30);
        machine.sim.set_down(true);
        assert!(store.values(logs[0]) == values(0..80));
        assert_no_conditions(&machine, &store);
    });
}

#[test]
fn the_sorter_gives_up_no_records_while_their_files_are_remote() {
    simulate(2, |seed| {
        let mut first = Machine::new(seed);
        first.options.sorting = Sorting::Never;
        let (machine, store, logs) = restored(&first, 2, 60);
        assert!(store.values(logs[0]) == values(0..60));
        assert!(download_bytes(&store) > 0 && !objects_of(&store, ".wal").is_empty());
        machine.sim.set_down(true);
        for _ in 0..15 {
            machine.clock.shift.advance(Duration::from_secs(100));
            pass_seconds(1);
        }
        fill(&store, logs[1], 60..100);
        assert!(matches!(read(&store, logs[1], 0, 1), Err(ReadError::Failed(_))));
        assert_eq!(["backup-download-fails", "file-read-fails"].map(|code| store.cases(code).len()), [1, 0]);
        machine.sim.set_down(false);
        pass_seconds(90);
        assert_eq!(store.storage.sorting_metrics().unwrap().sealed_bytes, 0);
        assert!(store.values(logs[1]) == values(0..100));
        assert_no_conditions(&machine, &store);
    });
}

#[test]
fn a_download_survives_faults_restarts_and_deletions_and_compaction_follows() {
    simulate(4, |seed| {
        let (mut machine, mut store, logs) = restored(&Machine::new(seed), 2, 60);
        machine.settings.tiering = None;
        machine.sim.set_delay(Duration::from_millis(300));
        machine.sim.set_faults(30);
        for round in 0..4 {
            drop(store);
            store = machine.try_open(None).unwrap();
            store.storage.set_cleaner_pace(PACE);
            store
                .log(logs[0])
                .set_settings(LogSettings { compaction: Some(EAGER), ..machine.settings.clone() });
            store.log(logs[1]);
            pass_seconds(2 + seed % 7);
            store.delete_records(logs[1], Offset(10 * round));
        }
        machine.sim.set_faults(0);
        pass_seconds(120);
        assert_eq!(download_bytes(&store), 0);
        assert_no_conditions(&machine, &store);
        drop(store);
        let names = fs::read_dir(machine.path().join(format!("logs/{}", logs[1]))).unwrap();
        assert_eq!(names.count(), 3 * 6, "five closed segments, and the active one");
        machine.sim.set_down(true);
        let store = machine.try_open(None).unwrap();
        assert!(store.values(logs[0]) == values(59..60));
        assert!(store.values(logs[1]) == values(30..60));
    });
}

#[test]
fn a_download_uses_most_of_a_slow_link() {
    simulate(1, |seed| {
        let mut first = Machine::new(seed);
        first.settings.segment_bytes = 8 << 20;
        let (machine, store, logs) = restored(&first, 1, 300);
        machine.sim.set_download_rate(60_000);
        stop_tiering(&machine, &store, logs[0]);
        pass_seconds(80);
        assert!(!store.storage.catalog().has_remote_files().unwrap());
        assert_no_conditions(&machine, &store);
    });
}

#[test]
fn a_download_stays_below_the_disk_limit() {
    simulate(1, |seed| {
        let (mut machine, store, logs) = restored(&Machine::new(seed), 1, 20);
        store.close();
        machine.options.retention_disk_percent = Some(1);
        machine.settings.tiering = None;
        let store = machine.open();
        store.log(logs[0]);
        pass_seconds(5);
        assert_eq!(store.cases("backup-download-fails"), ["the disk has no room for another 1 MiB"]);
        assert!(store.values(logs[0]) == values(0..20));
    });
}

#[test]
fn a_start_completes_a_segment_whose_eviction_a_power_cut_has_partly_undone() {
    simulate(1, |seed| {
        let first = Machine::new(seed);
        let (machine, store, logs) = restored(&first, 1, 5);
        store.close();
        let name = format!("logs/{}/{:020}.log", logs[0], 0);
        fs::copy(first.path().join(&name), machine.path().join(&name)).unwrap();
        let store = machine.open();
        assert!(store.values(logs[0]) == values(0..5));
        pass_seconds(3);
        assert!(!store.storage.catalog().has_remote_files().unwrap());
    });
}

#[test]
fn a_large_batch_is_not_downloaded_again_for_each_part() {
    simulate(1, |seed| {
        const LEN: usize = 2_000_000;
        let mut first = Machine::new(seed);
        first.options.bypass_bytes = Some(0);
        first.settings.tiering = Some(Tiering::default());
        let store = first.open();
        let log = store.create(1);
        store.append(log, &"x".repeat(LEN));
        store.base();
        store.close();
        let machine = first.other();
        let store = machine.take_over(Target::Newest);
        let read = block_on(store.log(log).read(ReadRequest::new(Offset(0), 1))).unwrap();
        let again =
            |skip: usize| block_on(store.log(log).read_again(read.origin.clone(), skip as u64, 64 << 10));
        let whole = conformance::bytes(&read);
        let mut parts = Vec::new();
        while parts.len() < whole.len() {
            parts.extend(again(parts.len()).unwrap());
        }
        assert!(parts.len() > LEN && parts == whole);
        let status = store.storage.backup().unwrap();
        let downloaded = status.calls[BucketCall::Get as usize].bytes;
        assert!(downloaded < 8 * LEN as u64, "{downloaded}");
        assert!(status.memory_bytes > 0);

        machine.sim.replace_object(objects_of(&store, ".log").last().unwrap(), None);
        pass_seconds(40);
        assert!(again(whole.len() - 10).is_err());
    });
}
