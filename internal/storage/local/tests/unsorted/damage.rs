//! Damage in a sealed file costs only its own batches, and damage in a directory costs nothing.

use std::{
    io::IoSlice,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind, Log, ReadRequest};
use ottla_storage_local::{KnownLogs, Options, Sorting};
use ottla_testing_internal::{FailingDisk, Failure, Op, SimDisk};
use tokio::time::sleep;

use super::{ROOT, count_files, open, options, reader_disk::ReaderDisk};
use crate::{
    conditions::codes,
    harness::{Store, batch, settle, simulated},
};

/// Each of two logs has this many batches.
const BATCHES: i64 = 6;
const VICTIM: &str = "batch 2 of log 1";
/// After this time, the flusher has given up a lost batch.
const LONG: Duration = Duration::from_secs(700);

/// Each batch gets a sealed file and a directory of its own.
async fn sealed_disk() -> SimDisk {
    let disk = SimDisk::recording(Path::new(ROOT));
    let mut store = open(&disk, 2, &options(Sorting::Never));
    for (offset, log) in (0..BATCHES).flat_map(|offset| [(offset, 1), (offset, 2)]) {
        store.append(&store.log(log), batch(&format!("batch {offset} of log {log}"), 1)).await.unwrap();
        settle().await;
    }
    store.close();
    assert_eq!(count_files(&disk, "directory"), 2 * BATCHES as usize);
    disk
}

/// A value in a WAL file.
struct Victim {
    file: PathBuf,
    at: usize,
    directory: PathBuf,
}

impl Victim {
    fn on(disk: &SimDisk) -> Self {
        Self::find(disk, VICTIM)
    }

    fn find(disk: &SimDisk, value: &str) -> Self {
        let image = disk.image();
        let found = image.names.iter().find_map(|(path, inode)| {
            let bytes = &image.contents[inode.as_ref()?];
            let at = bytes.windows(value.len()).position(|it| it == value.as_bytes())?;
            let sequence = u64::from_le_bytes(bytes[16..24].try_into().unwrap());
            Some(Self {
                file: path.clone(),
                at,
                directory: path.with_file_name(format!("{sequence:010}.directory")),
            })
        });
        found.unwrap()
    }

    fn name(&self) -> String {
        self.file.strip_prefix(ROOT).unwrap().display().to_string()
    }
}

fn file(disk: &SimDisk, path: &Path) -> Arc<dyn DiskFile> {
    disk.open(path, Access::Write, FileKind::Cached).unwrap()
}

fn bytes(disk: &SimDisk, path: &Path) -> Vec<u8> {
    let mut bytes = vec![0; disk.file_len(path).unwrap() as usize];
    file(disk, path).read_at(&mut bytes, 0).unwrap();
    bytes
}

fn flip(disk: &SimDisk, path: &Path, at: usize) {
    file(disk, path).write_all_at(&[IoSlice::new(&[bytes(disk, path)[at] ^ 1])], at as u64).unwrap();
}

fn open_on(disk: Arc<dyn Disk>, options: &Options) -> Store {
    let known = KnownLogs { live: [1, 2].map(LogId).into(), ..KnownLogs::default() };
    Store::on(disk, Path::new(ROOT), &known, options).unwrap()
}

/// Opens a store. All later reads of this file fail.
fn open_unreadable(disk: &SimDisk, path: &Path, options: &Options) -> (Store, FailingDisk) {
    let failing =
        FailingDisk::new(Arc::new(disk.clone()), Failure::Unreadable(u64::MAX), u64::MAX).only_below(path);
    let store = open_on(Arc::new(failing.clone()), options);
    failing.fail_from_now();
    (store, failing)
}

/// The logs and offsets at which a read fails. Sorting begins with this call, because it opens the logs.
async fn unreadable(store: &Store) -> Vec<(u64, i64)> {
    let mut failed = Vec::new();
    for id in [1, 2] {
        for offset in 0..store.log(id).bounds().high_watermark.0 {
            let read = store.log(id).read(ReadRequest::new(Offset(offset), 1)).await;
            failed.extend(read.is_err().then_some((id, offset)));
        }
    }
    failed
}

/// The files in the list of damage. Each entry must name exactly the victim's offset.
fn listed(store: &Store) -> Vec<String> {
    let damage = store.store.damage().damage;
    assert!(damage.iter().all(|it| it.records == Some((LogId(1), Offset(2)..Offset(3)))), "{damage:?}");
    damage.into_iter().map(|it| it.file).collect()
}

fn unsortable(store: &Store) -> Vec<String> {
    let cases = store.store.conditions().cases("file-read-fails");
    cases.iter().filter_map(|it| it.subject.strip_prefix("unsorted records in ")).map(String::from).collect()
}

/// All records are sorted, and only the victim is damaged.
async fn check_moved(store: &Store) {
    assert_eq!(store.store.sorting_metrics().sealed_bytes, 0);
    assert_eq!(listed(store), ["logs/1/00000000000000000000.log"]);
    assert_eq!(unreadable(store).await, [(1, 2)]);
    assert_eq!(unsortable(store), [""; 0]);
}

fn scrubbing() -> Options {
    Options { scrub_interval: Some(Duration::from_millis(100)), ..options(Sorting::Never) }
}

#[test]
fn a_reader_or_the_scrubber_rebuilds_a_directory() {
    simulated(async || {
        let disk = sealed_disk().await;
        let path = Victim::on(&disk).directory;
        let intact = bytes(&disk, &path);
        let harms: [&dyn Fn(); 3] =
            [&|| disk.remove_file(&path).unwrap(), &|| file(&disk, &path).set_len(100).unwrap(), &|| {
                flip(&disk, &path, 30)
            }];
        for (harm, scrubs) in harms.into_iter().flat_map(|harm| [(harm, false), (harm, true)]) {
            harm();
            let store = open(&disk, 2, &if scrubs { scrubbing() } else { options(Sorting::Never) });
            assert!(scrubs || unreadable(&store).await.is_empty());
            sleep(Duration::from_secs(1)).await;
            assert_eq!(bytes(&disk, &path), intact);
            assert_eq!(codes(store.store.conditions()), "disk-unreliable");
            store.close();
        }
    });
}

#[test]
fn a_directory_that_stays_unreadable_is_not_rebuilt_for_each_read() {
    simulated(async || {
        let disk = sealed_disk().await;
        let path = Victim::on(&disk).directory;
        let (store, _) = open_unreadable(&disk, &path, &options(Sorting::Never));
        for _ in 0..5 {
            assert_eq!(unreadable(&store).await, []);
        }
        assert_eq!(
            disk.record().ops().iter().filter(|op| matches!(op, Op::Rename(_, to) if *to == path)).count(),
            1
        );
        store.close();
    });
}

#[test]
fn a_full_disk_needs_no_directory() {
    simulated(async || {
        let disk = sealed_disk().await;
        let store = open(&disk, 2, &options(Sorting::Never));
        let path = Victim::on(&disk).directory;
        disk.remove_file(&path).unwrap();
        disk.set_full(true);
        assert_eq!(unreadable(&store).await, []);
        assert!(disk.file_len(&path).is_err());
        store.close();
    });
}

#[test]
fn a_long_directory_is_rebuilt_in_several_passes() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let large = Options { wal_file_bytes: 8 << 20, arena_bytes: 96 << 20, ..options(Sorting::Never) };
        let mut store = open(
            &disk,
            2,
            &Options { sorting: Sorting::WhenNeeded, bypass_bytes: Some(usize::MAX), ..large.clone() },
        );
        let logs = [store.log(1), store.log(2)];
        let small = batch("small", 1);
        for ticket in Vec::from_iter((0..34_000).map(|at| store.start(&logs[at % 2], small.clone()))) {
            store.finish(ticket).await.unwrap();
        }
        store.close();
        let store = open(&disk, 2, &large);
        settle().await;
        let paths = disk.image().names.into_iter().map(|it| it.0);
        let directories = paths.filter(|path| path.extension().is_some_and(|it| it == "directory"));
        let path = directories.max_by_key(|path| disk.file_len(path).unwrap()).unwrap();
        let intact = bytes(&disk, &path);
        assert!(intact.len() / BLOCK * 85 > 1 << 15, "{}", intact.len());
        file(&disk, &path).set_len(0).unwrap();
        store.log(2).read(ReadRequest::new(Offset(16_000), 1)).await.unwrap();
        assert!(bytes(&disk, &path) == intact);
        store.close();
    });
}

#[test]
fn a_rebuilt_directory_leaves_out_a_torn_record() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut store = open(&disk, 2, &options(Sorting::ByLoad));
        for value in ["first", "torn by a power cut"] {
            store.append(&store.log(1), batch(value, 1)).await.unwrap();
        }
        let disk = SimDisk::recording_on(disk.image());
        store.close();
        let torn = Victim::find(&disk, "torn by a power cut");
        flip(&disk, &torn.file, torn.at);
        let mut store = open(&disk, 2, &options(Sorting::Never));
        settle().await;
        store.append(&store.log(1), batch("second", 1)).await.unwrap();
        settle().await;
        flip(&disk, &torn.directory, 30);
        assert_eq!(store.read_all(&store.log(1)).await, [(0, "first".into(), 1), (1, "second".into(), 1)]);
        store.close();
    });
}

#[test]
fn the_scrubber_lists_a_batch_until_it_is_intact_or_deleted() {
    simulated(async || {
        let disk = sealed_disk().await;
        let store = open(&disk, 2, &scrubbing());
        let victim = Victim::on(&disk);
        for expected in [vec![victim.name()], vec![], vec![victim.name()]] {
            flip(&disk, &victim.file, victim.at);
            sleep(Duration::from_secs(1)).await;
            assert_eq!(listed(&store), expected);
        }
        store.close();
        let store = open(&disk, 2, &options(Sorting::Never));
        assert_eq!(listed(&store), [victim.name()]);
        store.store.delete_records(&store.log(1), Offset(3)).await.unwrap();
        assert_eq!(listed(&store), [""; 0]);
        store.close();
    });
}

#[test]
fn the_scrubber_has_no_false_alarms_while_files_are_sealed_and_sorted() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut store = open(&disk, 2, &Options { sorting: Sorting::Random, ..scrubbing() });
        for number in 0..200 {
            store.append(&store.log(1 + number % 2), batch("value", 1)).await.unwrap();
            sleep(Duration::from_millis(17)).await;
            assert_eq!((listed(&store), codes(store.store.conditions())), (vec![], String::new()));
        }
        assert!(store.store.damage().scrubbed_at.is_some());
        store.close();
    });
}

#[test]
fn sorting_moves_the_damage_of_a_flipped_or_cut_file_into_a_segment() {
    simulated(async || {
        for cuts in [false, true] {
            let disk = sealed_disk().await;
            let victim = Victim::on(&disk);
            flip(&disk, &victim.file, victim.at);
            if cuts {
                file(&disk, &victim.file).set_len(0).unwrap();
            }
            let store = open(&disk, 2, &options(Sorting::ByLoad));
            assert_eq!(unreadable(&store).await, [(1, 2)]);
            sleep(Duration::from_secs(2)).await;
            check_moved(&store).await;
            store.close();
        }
    });
}

#[test]
fn an_unreadable_file_stops_only_its_own_log_and_loses_nothing() {
    simulated(async || {
        let disk = sealed_disk().await;
        let victim = Victim::on(&disk);
        let (store, failing) = open_unreadable(&disk, &victim.file, &options(Sorting::ByLoad));
        assert_eq!(unreadable(&store).await, [(1, 2)]);
        sleep(LONG).await;
        assert_eq!(unsortable(&store), [victim.name()]);
        assert_eq!(store.store.sorting_metrics().unsorted_bytes, 4 * batch(VICTIM, 1).len() as u64);
        assert!(failing.operations() < 100, "the attempts have no pauses");
        failing.mend();
        sleep(Duration::from_secs(65)).await;
        assert_eq!(store.store.sorting_metrics().sealed_bytes, 0);
        assert_eq!((unreadable(&store).await, codes(store.store.conditions())), (vec![], String::new()));
        store.close();
    });
}

#[test]
fn an_unreadable_file_of_the_ring_is_sealed_and_producers_go_on() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let options = Options { wal_max: Some(256 << 10), ..options(Sorting::ByLoad) };
        let mut store = open(&disk, 2, &options);
        store.append(&store.log(1), batch("replayed", 1)).await.unwrap();
        store.close();
        let victim = Victim::find(&disk, "replayed");
        let (mut store, _) = open_unreadable(&disk, &victim.file, &options);
        for number in 0..40 {
            // Each of these needs a new file.
            store.append(&store.log(1 + number % 2), batch(&"v".repeat(58_000), 1)).await.unwrap();
        }
        settle().await;
        assert_eq!((unreadable(&store).await, unsortable(&store)), (vec![(1, 0)], vec![victim.name()]));
        store.close();
        let store = open(&disk, 2, &options);
        assert_eq!(store.read_all(&store.log(1)).await.len(), 21);
        store.close();
    });
}

#[test]
fn a_vanished_file_is_given_up_after_ten_minutes() {
    simulated(async || {
        let disk = sealed_disk().await;
        let store = open(&disk, 2, &options(Sorting::ByLoad));
        let victim = Victim::on(&disk);
        disk.remove_file(&victim.file).unwrap();
        assert_eq!(unreadable(&store).await, [(1, 2)]);
        sleep(LONG / 2).await;
        assert_eq!(unsortable(&store), [victim.name()]);
        sleep(LONG / 2).await;
        check_moved(&store).await;
        store.close();
        open(&disk, 2, &options(Sorting::ByLoad)).close();
    });
}

#[test]
fn a_bad_block_loses_nothing_if_it_passes_and_keeps_its_file_if_it_stays() {
    simulated(async || {
        for passes in [true, false] {
            let disk = sealed_disk().await;
            let victim = Victim::on(&disk);
            let bad = Arc::new(ReaderDisk(disk.clone(), Arc::default()));
            bad.1.lock().in_bad_block = Some(VICTIM);
            if passes {
                // A rebuild must not make the gap permanent.
                disk.remove_file(&victim.directory).unwrap();
            }
            let store = open_on(bad.clone(), &options(Sorting::ByLoad));
            assert_eq!(unreadable(&store).await, [(1, 2)]);
            sleep(if passes { Duration::from_secs(10) } else { LONG }).await;
            bad.1.lock().in_bad_block = None;
            sleep(Duration::from_secs(20)).await;
            if passes {
                assert_eq!(unreadable(&store).await, []);
            } else {
                check_moved(&store).await;
            }
            assert_eq!(disk.file_len(&victim.file).is_err(), passes);
            store.close();
        }
    });
}

#[test]
fn a_file_with_a_batch_that_nothing_lists_is_kept() {
    simulated(async || {
        let disk = sealed_disk().await;
        let victim = Victim::on(&disk);
        flip(&disk, &victim.file, BLOCK);
        disk.remove_file(&victim.directory).unwrap();
        let store = open(&disk, 2, &options(Sorting::ByLoad));
        let before = bytes(&disk, &victim.file);
        assert_eq!(unreadable(&store).await, [(1, 2)]);
        sleep(LONG).await;
        check_moved(&store).await;
        store.close();
        let mut store = open(&disk, 2, &options(Sorting::Never));
        for _ in 0..300 {
            store.append(&store.log(2), batch("later", 1)).await.unwrap();
        }
        store.close();
        assert!(bytes(&disk, &victim.file) == before);
    });
}
