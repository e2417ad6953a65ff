//! Damage to batches that a cut has, but no piece yet, never reaches the bucket.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::{LogSettings, Storage};
use ottla_storage_bucket::cuts::{self, Target};
use ottla_storage_local::{STATE_FILE, Sorting};
use ottla_storage_tools::inspect;
use ottla_sweep::sample_or_full;

use crate::{
    harness::{Machine, Store, batch, change, pass_seconds},
    pieces::abort_a_record,
    remote::{EAGER, PACE, assert_no_conditions, fill, read, values},
};

const LOG: LogId = LogId(1);

/// Its segments have six records. It keeps few files open, so a removed file is really gone.
fn machine(seed: u64, sorting: Sorting) -> Machine {
    let mut machine = Machine::new(seed);
    (machine.options.sorting, machine.options.max_open_files) = (sorting, NonZeroUsize::MIN);
    machine
}

/// The pieces have 9 records, and two cuts have the others up to 100.
fn start(machine: &Machine) -> Store {
    let store = machine.open();
    fill(&store, store.create(1), 0..9);
    store.base();
    for numbers in [9..50, 50..100] {
        fill(&store, LOG, numbers);
        store.cut();
    }
    flush(&store);
    store
}

fn flush(store: &Store) {
    store.storage.capture().files().snapshot().unwrap();
}

fn segment(machine: &Machine, base: i64) -> PathBuf {
    machine.path().join(format!("logs/{LOG}/{base:020}.log"))
}

/// The file in `wal/` that has this record, and a position in the record.
fn find_in_wal(machine: &Machine, number: i64) -> (PathBuf, usize) {
    let text = format!("{number:10}").repeat(3);
    let find = |path: PathBuf| {
        let at = fs::read(&path).ok()?.windows(text.len()).position(|it| it == text.as_bytes())?;
        Some((path, at))
    };
    fs::read_dir(machine.path().join("wal")).unwrap().find_map(|it| find(it.unwrap().path())).unwrap()
}

fn assert_whole(machine: &Machine, store: &Store, end: i64) {
    assert!(machine.restore(Target::Newest).unwrap().values(LOG) == values(0..end));
    pass_seconds(25);
    assert!(store.values(LOG) == values(0..end));
    assert_eq!([store.cases("backup-lacks-records"), store.cases("backup-fails")].concat(), [""; 0]);
    assert!(store.cases("disk-unreliable").iter().any(|detail| detail.contains("from the bucket")));
    assert_no_conditions(machine, store);
}

#[test]
fn a_base_heals_damaged_cut_and_missing_segments() {
    simulate(2, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        let store = start(&machine);
        let paths = [6, 18, 24, 30, 48, 96].map(|base| segment(&machine, base));
        pass_seconds(3);
        let intact = paths.each_ref().map(|path| fs::read(path).unwrap());
        // The pieces have half of this one.
        change(&paths[0], |bytes| bytes.fill(0));
        change(&paths[1], |bytes| [7, 25_000, 35_000].into_iter().for_each(|at| bytes[at] ^= 1));
        change(&paths[2], |bytes| bytes.truncate(15_000));
        change(&paths[3], |bytes| bytes[8192..32_768].fill(0xff));
        fs::remove_file(&paths[4]).unwrap();
        if seed % 2 == 0 {
            fs::remove_file(&paths[5]).unwrap();
        } else {
            change(&paths[5], |bytes| bytes[40_000] ^= 1);
        }
        store.base();
        assert!(paths.map(|path| fs::read(path).unwrap()) == intact);
        fill(&store, LOG, 100..110);
        store.base();
        assert_whole(&machine, &store, 110);
    });
}

#[test]
fn the_first_base_of_a_run_heals_from_the_cuts_of_the_previous_one() {
    simulate(2, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        start(&machine).close();
        if seed % 2 == 0 {
            fs::remove_file(segment(&machine, 6)).unwrap();
        } else {
            change(&segment(&machine, 18), |bytes| bytes[25_000] ^= 1);
            change(&segment(&machine, 24), |bytes| bytes.truncate(15_000));
            for suffix in ["log", "index", "timeindex"] {
                fs::remove_file(segment(&machine, 48).with_extension(suffix)).unwrap();
            }
        }
        assert_whole(&machine, &machine.open(), 100);
    });
}

#[test]
fn a_base_heals_damaged_and_missing_sealed_files() {
    simulate(2, |seed| {
        let machine = machine(seed, Sorting::Never);
        let store = start(&machine);
        let (path, at) = find_in_wal(&machine, 70);
        change(&path, |bytes| if seed % 2 == 0 { bytes[at] ^= 1 } else { bytes.truncate(at) });
        fs::remove_file(find_in_wal(&machine, 20).0).unwrap();
        store.base();
        assert_whole(&machine, &store, 100);
        store.close();
        assert!(machine.open().values(LOG) == values(0..100));
    });
}

#[test]
fn a_batch_that_is_damaged_in_the_ring_is_healed_in_its_segment() {
    simulate(1, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        let store = start(&machine);
        fill(&store, LOG, 100..103);
        store.close();
        // After a start, the ring has the only local copy.
        machine.sim.set_down(true);
        let store = machine.try_open(None).unwrap();
        let (path, at) = find_in_wal(&machine, 101);
        change(&path, |bytes| bytes[at] ^= 1);
        assert!(read(&store, LOG, 101, 1).is_err());
        machine.sim.set_down(false);
        store.base();
        assert_whole(&machine, &store, 103);
    });
}

#[test]
fn a_batch_that_was_sorted_since_the_last_base_comes_from_its_sealed_files() {
    simulate(1, |seed| {
        let mut machine = machine(seed, Sorting::Never);
        let store = start(&machine);
        store.base();
        store.close();
        machine.options.sorting = Sorting::ByLoad;
        machine.sim.set_down(true);
        let store = machine.try_open(None).unwrap();
        store.log(LOG);
        pass_seconds(60);
        assert_eq!(store.storage.sorting_metrics().unwrap().sealed_bytes, 0);
        change(&segment(&machine, 0), |bytes| bytes.fill(0));
        machine.sim.set_down(false);
        store.base();
        assert_whole(&machine, &store, 100);
    });
}

#[test]
fn a_reader_causes_a_base_and_only_a_batch_that_no_cut_has_stays_a_hole() {
    simulate(1, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        let store = start(&machine);
        fill(&store, LOG, 100..110);
        flush(&store);
        change(&segment(&machine, 96), |bytes| [35_000, 45_000].into_iter().for_each(|at| bytes[at] ^= 1));
        let bases = || cuts::bases(&machine.bucket()).unwrap().len();
        let before = bases();
        for _ in 0..60 {
            assert!(read(&store, LOG, 100, 1).is_err());
            pass_seconds(5);
        }
        assert!((1..=2).contains(&(bases() - before)), "{} bases after {before}", bases());
        assert_eq!(store.cases("backup-lacks-records").len(), 1);
        for store in [&store, &machine.restore(Target::Newest).unwrap()] {
            assert_eq!(
                Vec::from_iter((0..110).filter(|offset| read(store, LOG, *offset, 1).is_err())),
                [100]
            );
        }
    });
}

#[test]
fn records_that_a_restore_has_undone_heal_nothing() {
    simulate(1, |seed| {
        let first = machine(seed, Sorting::ByLoad);
        let store = start(&first);
        let moment = store.base();
        fill(&store, LOG, 100..103);
        store.close();
        let second = first.other();
        second.sim.stall(Some("state/0000000000000002"));
        let store = second.try_open(Some(Target::Cut(moment))).unwrap();
        store.try_append(LOG, batch(TimestampMs(100), Some("key"), &"x".repeat(10_000))).unwrap();
        flush(&store);
        change(&segment(&second, 100), |bytes| bytes[5000] ^= 1);
        second.sim.stall(None);
        pass_seconds(120);
        store.base();
        assert!(read(&store, LOG, 100, 1).is_err());
    });
}

#[test]
fn bases_wait_for_records_that_cannot_be_healed_unless_they_are_deleted() {
    simulate(1, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        let store = machine.open();
        fill(&store, store.create(1), 0..20);
        flush(&store);
        store.close();
        for suffix in ["log", "index", "timeindex"] {
            fs::remove_file(segment(&machine, 0).with_extension(suffix)).unwrap();
        }
        let store = machine.try_open(None).unwrap();
        pass_seconds(20);
        assert!(store.cases("backup-fails").concat().contains("its segment is missing"));
        assert!(machine.restore(Target::Newest).unwrap().values(LOG) == values(0..20));
        store.delete_records(LOG, Offset(6));
        store.base();
    });
}

/// Bases fail for this long, and then go on without the file. The other log is never behind.
fn assert_gives_up(machine: &Machine, store: &Store, wait: Duration, file: &str) {
    let other = store.create(2);
    fill(store, other, 0..10);
    assert!(store.copier().base_now().unwrap_err().contains(file));
    assert!(store.cases("backup-fails").concat().contains("restore the broker"));
    machine.clock.shift.advance(wait / 2);
    assert!(store.copier().base_now().is_err());
    assert_eq!(store.cases("backup-gave-up-records"), [""; 0]);
    machine.clock.shift.advance(wait / 2);
    store.base();
    let shown = store.cases("backup-gave-up-records").concat();
    assert!(shown.contains(file) && shown.contains("--at"), "{shown}");
    assert_eq!(store.cases("backup-fails"), [""; 0]);
    assert!(machine.restore(Target::Newest).unwrap().values(other) == values(0..10));
    // Such a base releases the files for eviction.
    assert!(store.storage.catalog().files_of(Some(other)).unwrap().iter().all(|it| it.is_confirmed));
}

/// The last cut before the newest base.
fn before_loss(machine: &Machine) -> Store {
    let base = cuts::bases(&machine.bucket()).unwrap().pop().unwrap().cut;
    let earlier = cuts::all_cuts(&machine.bucket()).unwrap().into_iter().rfind(|cut| cut.id < base.id);
    machine.restore(Target::Cut(earlier.unwrap().id)).unwrap()
}

#[test]
fn a_damaged_index_of_transactions_delays_the_bases_only_once() {
    simulate(2, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        let store = machine.open();
        store.create(1);
        abort_a_record(&store);
        fill(&store, LOG, 2..20);
        store.cut();
        flush(&store);
        flush(&store);
        let index = segment(&machine, 0).with_extension("txnindex");
        change(&index, |bytes| if seed % 2 == 0 { bytes[10] ^= 1 } else { bytes.truncate(5) });
        assert_gives_up(&machine, &store, Duration::from_hours(1), ".txnindex");
        assert!(store.cases("backup-lacks-records").concat().contains(".txnindex"));
        assert_eq!(read(&before_loss(&machine), LOG, 0, 1).unwrap(), 1);
        store.close();
        let store = machine.open();
        fill(&store, LOG, 20..25);
        store.base();
        let second = machine.other();
        assert_eq!(read(&second.take_over(Target::Newest), LOG, 24, 1).unwrap(), 25);
    });
}

#[test]
fn the_backup_keeps_the_records_of_a_damaged_newly_compacted_segment_for_an_hour() {
    simulate(2, |seed| {
        let machine = machine(seed, Sorting::ByLoad);
        let store = machine.open();
        store.create(1);
        for (number, value) in (0..20).zip(values(0..20)) {
            store.try_append(LOG, batch(TimestampMs(1), Some(&(number / 2).to_string()), &value)).unwrap();
        }
        store.base();
        store.log(LOG).set_settings(LogSettings { compaction: Some(EAGER), ..machine.settings.clone() });
        store.storage.set_cleaner_pace(PACE);
        pass_seconds(10);
        assert!(store.values(LOG).len() < 20);
        if seed % 2 == 0 {
            change(&segment(&machine, 0), |bytes| bytes[5000] ^= 1);
        } else {
            fs::remove_file(segment(&machine, 0)).unwrap();
        }
        assert_gives_up(&machine, &store, Duration::from_hours(1), "after its compaction");
        assert!(before_loss(&machine).values(LOG) == values(0..20));
        assert_eq!(read(&machine.restore(Target::Newest).unwrap(), LOG, 19, 1).unwrap(), 20);
        store.close();
        machine.open().base();
    });
}

#[test]
fn a_missing_segment_holds_back_the_other_records_only_for_a_minute() {
    simulate(1, |seed| {
        let mut machine = machine(seed, Sorting::ByLoad);
        let store = machine.open();
        fill(&store, store.create(1), 0..20);
        store.cut();
        fill(&store, LOG, 20..30);
        flush(&store);
        drop(store);
        for suffix in ["log", "index", "timeindex"] {
            fs::remove_file(segment(&machine, 0).with_extension(suffix)).unwrap();
        }
        // The start cannot continue the last cut.
        machine.copy.backlog_bytes = 1000;
        let store = machine.try_open(None).unwrap();
        assert_gives_up(&machine, &store, Duration::from_mins(1), "its segment is missing");
        assert!(before_loss(&machine).values(LOG) == values(0..20));
        assert_eq!(read(&machine.restore(Target::Newest).unwrap(), LOG, 29, 1).unwrap(), 30);
    });
}

#[test]
fn removing_the_files_of_a_running_broker_never_harms_the_copy() {
    for removed in ["", "*", "logs", "logs/*", "wal", "wal/*"].into_iter().step_by(sample_or_full(2, 1)) {
        simulate(2, move |seed| {
            let mut machine =
                machine(seed, if removed.starts_with("wal") { Sorting::Never } else { Sorting::ByLoad });
            if seed % 2 == 0 {
                machine.options.max_open_files = NonZeroUsize::new(1024).unwrap();
            }
            let store = start(&machine);
            let dir = machine.path().join(removed.trim_end_matches('*'));
            for path in fs::read_dir(&dir).into_iter().flatten().map(|it| it.unwrap().path()) {
                fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
            }
            if !removed.ends_with('*') {
                fs::remove_dir(dir).unwrap();
            }
            let check = || {
                let restored = machine.restore(Target::Newest).unwrap().try_values(LOG);
                assert!(
                    restored.as_ref().is_ok_and(|it| it.starts_with(&values(0..100))),
                    "{removed}: {:?}",
                    restored.err()
                );
            };
            for _ in 0..2 {
                let outcome = store.copier().base_now();
                assert!(outcome.is_ok() || !store.cases("backup-fails").is_empty(), "{removed}: {outcome:?}");
                check();
                let _ = store.try_append(LOG, batch(TimestampMs(100), None, "later"));
            }
            drop(store);
            let _ = machine.try_open(None).map(|store| store.copier().base_now());
            check();
        });
    }
}

#[test]
fn a_damaged_page_of_the_database_raises_a_condition() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        start(&machine).close();
        machine.sim.set_down(true);
        let store = machine.try_open(None).unwrap();
        pass_seconds(1);
        change(&machine.path().join(STATE_FILE), |bytes| bytes[10 * 4096 + 2000] ^= 1);
        machine.sim.set_down(false);
        assert!(store.copier().base_now().is_err());
        let shown = store.cases("backup-fails").concat();
        assert!(
            shown.contains("state.db") && shown.contains("page 11") && shown.contains("ottla storage repair"),
            "{shown}"
        );
        assert!(machine.restore(Target::Newest).unwrap().values(LOG) == values(0..100));
    });
}

#[test]
fn a_database_that_cannot_be_uploaded_again_raises_a_condition_while_bases_go_on() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        start(&machine).close();
        let store = machine.open();
        let flip = || change(&machine.path().join(STATE_FILE), |bytes| bytes[10 * 4096 + 2000] ^= 1);
        let failures_after = |minutes| {
            machine.clock.shift.advance(Duration::from_mins(minutes));
            store.base();
            store.cases("backup-fails").concat()
        };
        flip();
        for minutes in [25 * 60, 1, 20] {
            let shown = failures_after(minutes);
            assert!(shown.contains("page 11"), "{minutes}: {shown}");
        }
        assert!(machine.restore(Target::Newest).unwrap().values(LOG) == values(0..100));
        flip();
        assert_eq!(failures_after(20), "");
    });
}

#[test]
fn a_check_finds_damage_in_the_sealed_files_after_remote_ones() {
    simulate(2, |seed| {
        let first = machine(seed, Sorting::Never);
        start(&first).close();
        let machine = first.other();
        drop(machine.try_open(Some(Target::Newest)).unwrap());
        let summary = inspect::check(machine.path(), &mut |problem| panic!("{problem}")).unwrap();
        assert!(summary.remote_files > 0 && (91..100).contains(&summary.unsorted), "{summary}");
        let (path, at) = find_in_wal(&machine, 70);
        let mut found = Vec::new();
        change(&path, |bytes| bytes[at] ^= 1);
        inspect::check(machine.path(), &mut |problem| found.push(problem.what.clone())).unwrap();
        assert!(matches!(&found[..], [what] if what.starts_with("offsets 70 to 70 ")), "{found:?}");
    });
}

#[test]
fn a_database_without_checksums_raises_a_condition_until_a_start_adds_them() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        copy_folder(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../local/tests/golden/v1"), machine.path());
        let obstacle = machine.path().join("state.db.migrating");
        fs::create_dir(&obstacle).unwrap();
        let store = machine.try_open(None).unwrap();
        assert!(store.copier().base_now().is_err());
        let shown = store.cases("backup-fails").concat();
        assert!(shown.contains("state.db: its pages have no checksums yet"), "{shown}");
        assert_eq!(store.cases("storage-lacks-checksums").len(), 1);
        drop(store);
        fs::remove_dir(obstacle).unwrap();
        assert_eq!(machine.open().cases("backup-fails"), [""; 0]);
    });
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}
