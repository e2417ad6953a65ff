//! The changes that a storage gives to the copier of a bucket.

mod copied;

use std::{fs, io::ErrorKind, os::unix::fs::FileExt, thread, time::Duration};

use ottla_budget::block_thread_on as wait;
use ottla_conformance as conformance;
use ottla_records::{BatchBuilder, BatchHeader, NewRecord, TimestampMs};
use ottla_storage::{
    AccessMark, AppendError, CleanerPace, Clock, Compaction, CompactionScope, IfMarked, LogSettings,
    Produced, Stamp, Storage,
};
use ottla_storage_local::{
    Options, Sorting,
    capture::{CaptureError, Captured},
};
use ottla_storage_state::edit;

use self::copied::{Copied, check, pass};
use crate::{
    fixture::{self, FIRST, SECOND, Writer},
    harness,
};

const PAGE: usize = 4096;

fn flushing() -> Options {
    Options { run_bytes: 4096, sorting: Sorting::ByLoad, ..fixture::options() }
}

fn sealing() -> Options {
    Options { sorting: Sorting::Never, ..flushing() }
}

#[test]
fn each_cut_is_one_moment_of_the_logs_and_the_database() {
    let bypassing = Options { bypass_bytes: Some(500), ..flushing() };
    for options in [
        Options { is_buffered: true, ..flushing() },
        Options { sorting: Sorting::Random, ..flushing() },
        bypassing,
    ] {
        check(&options, |it, copy| {
            it.commit(0..1, 0);
            thread::scope(|scope| {
                let load = scope.spawn(|| {
                    let mut writer = Writer::new(&it.store);
                    for number in 1..=150 {
                        it.logs.iter().for_each(|log| _ = wait(writer.write(log, fixture::plain(number))));
                        it.commit(0..1, number);
                        thread::park_timeout(Duration::from_millis(1));
                    }
                });
                while !load.is_finished() || it.capture.has_changes() {
                    let moment = copy.cut_beside(it, &mut |_| thread::park_timeout(Duration::from_millis(2)));
                    it.capture.confirm(moment.unwrap());
                    let [first, second] =
                        [FIRST, SECOND].map(|log| copy.logs.get(&log).map_or(0, |it| it.end));
                    let committed = copy.offsets().unwrap()[0];
                    assert!(
                        [committed, second, first, committed + 1].is_sorted(),
                        "{first} {second} {committed}"
                    );
                }
            });
            assert_eq!((copy.offsets().unwrap(), copy.holes.len()), (vec![150], 0));
        });
    }
}

#[test]
fn kept_moments_are_moments_too_beside_other_cuts() {
    for options in
        [Options { is_buffered: true, ..flushing() }, Options { sorting: Sorting::Random, ..flushing() }]
    {
        check(&options, |it, copy| {
            it.commit(0..1, 0);
            let mut earlier_cuts = 0;
            thread::scope(|scope| {
                let load = scope.spawn(|| {
                    let mut writer = Writer::new(&it.store);
                    for number in 1..=150 {
                        it.logs.iter().for_each(|log| _ = wait(writer.write(log, fixture::plain(number))));
                        it.commit(0..1, number);
                        thread::park_timeout(Duration::from_millis(1));
                    }
                });
                let keeper = scope.spawn(move || {
                    while !load.is_finished() {
                        it.capture.keep_moment(1).unwrap();
                        thread::park_timeout(Duration::from_millis(2));
                    }
                });
                for round in (0..).take_while(|_| !keeper.is_finished() || it.capture.has_changes()) {
                    thread::park_timeout(Duration::from_millis(15));
                    match round % 7 {
                        4 => drop(copy.clone().cut_beside(it, &mut |_| {})),
                        5 => copy.base(&it.capture).unwrap(),
                        _ => earlier_cuts += u32::from(copy.cut_oldest(it, round % 3 * 6000)),
                    }
                    let [first, second] =
                        [FIRST, SECOND].map(|log| copy.logs.get(&log).map_or(0, |it| it.end));
                    let committed = copy.offsets().unwrap()[0];
                    assert!(
                        [committed, second, first, committed + 1].is_sorted(),
                        "{first} {second} {committed}"
                    );
                }
            });
            assert!(earlier_cuts >= 3, "{earlier_cuts}");
            assert_eq!((copy.offsets().unwrap(), copy.holes.len()), (vec![150], 0));
        });
    }
}

#[test]
fn a_long_backlog_has_few_moments_and_none_for_mostly_pages() {
    check(&flushing(), |it, copy| {
        it.append(0, 1);
        it.commit(0..100, 1);
        it.capture.keep_moment(1).unwrap();
        assert!(!copy.cut_oldest(it, 0));
        for _ in 0..400 {
            it.append(0, 1);
            it.capture.keep_moment(1).unwrap();
        }
        let cuts = (0..).take_while(|_| copy.cut_oldest(it, 0)).count();
        assert!((25..45).contains(&cuts) && copy.logs[&FIRST].end == 401, "{cuts}");
    });
}

#[test]
fn only_changes_need_a_cut_and_an_abandoned_one_is_repeated() {
    check(&flushing(), |it, copy| {
        let mark = || wait(it.store.security().mark_access(AccessMark::Open, IfMarked::Keep)).unwrap();
        let changes: [&dyn Fn(); 4] = [&|| it.append(0, 3), &|| it.purge(), &|| it.commit(0..1, 2), &mark];
        for change in changes {
            pass(5);
            assert_eq!((it.capture.has_changes(), it.capture.uncopied_bytes()), (false, 0));
            change();
            copy.clone().cut_beside(it, &mut |_| {}).unwrap();
            assert!(it.capture.has_changes());
            copy.cut(it).unwrap();
        }
        assert_eq!(copy.logs, [(FIRST, 3..3)].into());
        assert_eq!((copy.offsets().unwrap(), &copy.access[..]), (vec![2], &b"open\n"[..]));
    });
}

#[test]
fn a_cut_ends_although_many_pages_change_faster_than_they_are_uploaded() {
    check(&flushing(), |it, copy| {
        let mut last = 0;
        it.commit(0..600, last);
        let moment = copy.cut_beside(it, &mut |_| {
            last += 1;
            it.commit(0..600, last);
        });
        it.capture.confirm(moment.unwrap());
        assert_eq!(copy.offsets().unwrap(), [1; 600]);
        let journal = fs::metadata(it.dir.path().join("state.db-wal")).unwrap().len();
        assert!(last > 10 && journal < 20 << 20, "the journal has restarted meanwhile");
        copy.cut(it).unwrap();
        assert_eq!(copy.offsets().unwrap(), [last; 600]);
    });
}

#[test]
fn a_missing_outdated_or_damaged_page_is_refused() {
    check(&flushing(), |it, copy| {
        let before = copy.pages.len();
        it.commit(0..2, 1);
        copy.cut(it).unwrap();
        assert!((2..12).contains(&((copy.pages.len() - before) / PAGE)));
        for at in (before..copy.pages.len()).step_by(PAGE) {
            let mut short = copy.clone();
            let mut flipped = copy.clone();
            short.pages.drain(at..at + PAGE);
            flipped.pages[at + 200] ^= 1;
            assert_eq!(
                [short, flipped].map(|it| it.offsets().unwrap_err().kind()),
                [ErrorKind::InvalidData; 2]
            );
        }
    });
}

/// The start of a broker does not read the pages of such a database.
#[test]
fn a_large_database_is_copied_unless_it_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state.db");
    let mut copy = Copied::default();
    wait(fixture::open(dir.path()).close()).unwrap();
    edit(&path, "CREATE TABLE filler AS SELECT zeroblob(17000000)").unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    let store = fixture::open(dir.path());
    copy.base(&store.capture()).unwrap();
    assert_eq!(store.capture().state_bytes(None), file.metadata().unwrap().len());
    copy.offsets().unwrap();
    file.write_all_at(&[1], 3000 * PAGE as u64 + 100).unwrap();
    assert!(copy.base(&store.capture()).unwrap_err().to_string().contains("page 3001"));
    assert_eq!(store.damage().unwrap().damage.len(), 1);
    wait(store.close()).unwrap();
}

#[test]
fn deleted_batches_stay_until_they_are_copied_or_for_a_minute() {
    for options in [flushing(), sealing()] {
        check(&options, |it, copy| {
            let is_freed = || {
                pass(2);
                it.logs[0].size() < 100_000
            };
            it.append(0, 300);
            it.purge();
            assert!(!is_freed());
            copy.cut(it).unwrap();
            assert!(copy.logs[&FIRST] == (300..300) && copy.holes.is_empty() && is_freed());

            it.append(0, 300);
            it.purge();
            pass(60);
            assert!(it.capture.has_changes() && is_freed());
            assert_eq!(copy.cut(it), Err(CaptureError::Gap));
        });
    }
}

#[test]
fn a_large_emptied_segment_waits_for_its_cut() {
    check(&flushing(), |it, copy| {
        it.logs[0].set_settings(LogSettings::default());
        it.append(0, 1100);
        it.purge();
        copy.cut(it).unwrap();
        pass(2);
        assert_eq!((&copy.logs[&FIRST], it.logs[0].size()), (&(1100..1100), 0));
    });
}

#[test]
fn a_full_disk_holds_nothing() {
    check(&flushing(), |it, copy| {
        it.append(0, 200);
        it.store.simulate_full_disk(true);
        it.purge();
        assert_eq!(copy.cut(it), Err(CaptureError::Gap));
    });
}

#[test]
fn a_base_gets_the_batches_that_were_cut_and_deleted_after_its_checkpoint() {
    check(&flushing(), |it, copy| {
        let hold = it.capture.hold_tails();
        let mut base = Copied::default();
        it.append(0, 200);
        it.purge();
        copy.cut(it).unwrap();
        pass(2);
        base.base(&it.capture).unwrap();
        assert_eq!(base.logs, [(FIRST, 200..200)].into());
        drop(hold);
        assert!(!it.capture.has_changes());
        pass(2);
        assert!(it.logs[0].size() < 100_000);
    });
}

#[test]
fn the_cleaner_waits_for_a_cut_or_for_a_minute() {
    check(&flushing(), |it, copy| {
        let zero = Duration::ZERO;
        let compaction = Some(Compaction {
            dirty_ratio: 0.0,
            min_lag: zero,
            max_lag: Some(zero),
            delete_retention: zero,
            scope: CompactionScope::AllRecords,
        });
        it.logs[0].set_settings(LogSettings { compaction, ..fixture::settings() });
        it.store
            .set_cleaner_pace(CleanerPace { backoff: Duration::from_secs(1), bytes_per_second: f64::MAX });
        let mut writer = Writer::new(&it.store);
        let mut builder = BatchBuilder::new();
        builder
            .push(&NewRecord { timestamp: TimestampMs(1), key: Some(b"k"), value: Some(b"v"), headers: &[] })
            .unwrap();
        let batch = builder.build().unwrap();
        for (seconds, expected) in [(20, Ok(())), (70, Err(CaptureError::Gap))] {
            (0..20).for_each(|_| _ = wait(writer.write(&it.logs[0], batch.clone())));
            pass(seconds);
            assert_eq!(copy.cut(it), expected);
            pass(5);
            assert!(it.logs[0].size() < 5 * batch.len() as u64);
        }
    });
}

#[test]
fn a_cut_goes_on_past_the_deletion_of_a_topic() {
    check(&flushing(), |it, copy| {
        it.append(0, 3);
        it.append(1, 3);
        let moment = copy.cut_beside(it, &mut |part| {
            if matches!(part, Captured::Batches { .. }) && !it.logs[1].is_deleted() {
                wait(it.store.topics().mark_all_deleting(vec![conformance::topic(2, 1).id])).unwrap();
                wait(it.store.delete_log(&it.logs[1])).unwrap();
                it.append(0, 2);
                it.commit(0..1, 5);
            }
        });
        it.capture.confirm(moment.unwrap());
        assert_eq!((&copy.logs, copy.offsets().unwrap()), (&[(FIRST, 0..5)].into(), vec![5]));
    });
}

#[test]
fn a_damaged_batch_becomes_a_hole() {
    for (options, dir) in [(flushing(), "logs/1"), (sealing(), "wal")] {
        check(&options, |it, copy| {
            it.append(0, 10);
            wait(Writer::new(&it.store).write(&it.logs[0], harness::batch("victim", 2)));
            it.append(0, 300);
            pass(5);
            for (path, bytes) in fixture::contents(&it.dir.path().join(dir)) {
                if let Some(at) = bytes.windows(6).position(|it| it == b"victim") {
                    fs::File::options()
                        .write(true)
                        .open(path)
                        .unwrap()
                        .write_all_at(b"V", at as u64)
                        .unwrap();
                }
            }
            copy.cut(it).unwrap();
            assert_eq!((copy.holes.pop(), copy.holes.len(), copy.logs[&FIRST].end), (Some(10..12), 0, 312));
            assert!(!it.store.damage().unwrap().damage.is_empty());
        });
    }
}

#[test]
fn writes_are_refused_after_the_deadline_until_it_moves() {
    check(&flushing(), |it, _| {
        let (appender, mut deliveries) = it.store.appender();
        let mut append = |number| {
            let bytes = fixture::batch(number);
            let header = BatchHeader::parse(&bytes).unwrap();
            let ticket = appender
                .append(it.logs[0].clone(), Produced { bytes, header, stamp: Stamp::Keep, order_view: None });
            wait(harness::finish(&mut deliveries, ticket)).map(|it| it.base_offset.0)
        };
        for number in 0..2 {
            it.capture.refuse_writes_after(it.store.logs().time().monotonic() + Duration::from_secs(3));
            assert_eq!(append(number), Ok(number * fixture::RECORDS));
            pass(4);
            assert_eq!(append(number + 1), Err(AppendError::Unavailable));
        }
    });
}
