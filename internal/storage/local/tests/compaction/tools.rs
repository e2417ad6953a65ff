//! Check, dump, repair and backup on compacted logs.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_conformance as conformance;
use ottla_records::{BatchHeader, Batches, Offset};
use ottla_storage::{
    Access, CleanerPace, Compaction, Disk, FileKind, Log, LogSettings, ManualClock, ReadError, ReadRequest,
    Storage, TimeQuery,
};
use ottla_storage_files::segment::{Cleaned, Digest};
use ottla_storage_local::{KnownLogs, Options, RealDisk};
use ottla_storage_tools::{
    backup,
    inspect::{self, Impact},
    repair::Repair,
};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{PATIENCE, SimDisk, scratch_dir, within};
use tempfile::TempDir;

use super::{
    harness::Store,
    model::{EAGER, Entries, HOUR, Model, ROOT, Running, last, settings, values},
    seeds, written,
};

use crate::fixture::{self, FIRST, files_of};

#[tokio::test]
async fn an_intact_log_is_left_alone_and_shown_as_it_was() {
    let dir = copy_of(&golden());
    assert_eq!((impacts(dir.path()), repair(dir.path())), (vec![], false));
    assert_eq!(dump(dir.path()), fs::read_to_string(golden().with_extension("txt")).unwrap());
    let (_, it, model) = written(5, 40).await;
    it.store.close();
    assert_eq!(read(dir.path()).await, last(&model.committed));
}

#[tokio::test]
async fn a_damaged_batch_costs_only_its_records() {
    let all = read_batches(copy_of(&golden()).path()).await;
    for (segment, state) in files_of(&golden(), FIRST, "cleaned").iter().enumerate().step_by(3) {
        let mut at = 0;
        for (number, header) in headers(&state.with_extension("log")).iter().enumerate() {
            let dir = copy_of(&golden());
            // The base offset, the length, or a byte under the CRC.
            flip(&files_of(dir.path(), FIRST, "log")[segment], at + [5, 9, 40][number % 3]);
            at += header.length;
            assert!(impacts(dir.path()).contains(&Impact::Unreadable) && repair(dir.path()));
            let mut left = all.clone();
            left.retain(|it| it != header);
            assert_eq!(read_batches(dir.path()).await, left, "{header:?}");
        }
    }
}

#[tokio::test]
async fn a_raised_base_offset_is_not_served() {
    let mut cases = 0;
    for state in files_of(&golden(), FIRST, "cleaned") {
        let path = state.with_extension("log");
        let mut at = 0;
        let headers = headers(&path);
        for (number, header) in headers.iter().enumerate().filter(|(_, it)| it.record_count > 0).take(2) {
            // Beyond the end of the segment, and onto the next batch.
            for base in [header.base_offset.plus(1 << 40)]
                .into_iter()
                .chain(headers.get(number + 1).map(|it| it.base_offset))
            {
                let dir = copy_of(&golden());
                let mut bytes = fs::read(&path).unwrap();
                bytes[at..at + 8].copy_from_slice(&base.0.to_be_bytes());
                fs::write(dir.path().join(path.strip_prefix(golden()).unwrap()), bytes).unwrap();
                let it = open(dir.path());
                if number > 0 {
                    let before =
                        fixture::read_bytes(&(it.log.clone() as _), headers[0].base_offset.0, 1 << 20)
                            .await
                            .unwrap();
                    assert_eq!(before.len(), at, "{header:?} at {base}");
                }
                for max_bytes in [1, 1 << 20] {
                    let read =
                        conformance::read(it.log.clone(), ReadRequest::new(header.base_offset, max_bytes))
                            .await;
                    assert!(matches!(read, Err(ReadError::Damaged { .. })), "{header:?} at {base}: {read:?}");
                }
                let found = it.log.clone().find_by_time(TimeQuery::AtOrAfter(header.max_timestamp)).await;
                assert!(
                    !found.as_ref().is_ok_and(|it| it.is_some_and(|it| it.offset >= base)),
                    "{header:?} at {base}: {found:?}"
                );
                it.store.close();
                cases += 1;
            }
            at += header.length;
        }
    }
    assert!(cases > 3);
}

#[tokio::test]
async fn a_seal_shows_every_wrong_offset_and_length() {
    assert_eq!(dump(&sealed()), fs::read_to_string(sealed().with_extension("txt")).unwrap());
    let all = read_batches(copy_of(&sealed()).path()).await;
    let name = longest_sealed();
    let mut at = 0;
    let headers = headers(&sealed().join(&name));
    for (number, header) in
        headers.iter().enumerate().filter(|(_, it)| it.record_count > 0).take(sample_or_full(1, 4))
    {
        let length = header.length + headers.get(number + 1).map_or(1, |next| next.length);
        let moved = |by| BatchHeader { base_offset: header.base_offset.plus(by), ..*header };
        for wrong in [moved(-1), moved(1), BatchHeader { length, ..*header }] {
            let dir = copy_of(&sealed());
            let mut bytes = fs::read(dir.path().join(&name)).unwrap();
            bytes[at..at + 61].copy_from_slice(&wrong.to_bytes());
            fs::write(dir.path().join(&name), bytes).unwrap();
            let it = open(dir.path());
            for batch in &all {
                let read = fixture::read_bytes(&(it.log.clone() as _), batch.last_offset().0, 1).await;
                let expected = (batch != header).then_some(*batch);
                assert_eq!(read.ok().map(|it| BatchHeader::parse(&it).unwrap()), expected, "{wrong:?}");
            }
            it.store.close();
            assert!(impacts(dir.path()).contains(&Impact::Unreadable) && repair(dir.path()));
            assert!(
                read_batches(dir.path()).await.iter().eq(all.iter().filter(|it| *it != header)),
                "{wrong:?}"
            );
        }
        at += header.length;
    }
}

#[tokio::test]
async fn the_cleaner_does_not_seal_a_wrong_offset() {
    let dir = copy_of(&sealed());
    let path = dir.path().join(longest_sealed());
    let headers = headers(&path);
    let mut bytes = fs::read(&path).unwrap();
    let before_gap = headers.windows(2).position(|pair| pair[0].next_offset() < pair[1].base_offset).unwrap();
    let at = headers[..before_gap].iter().map(|it| it.length).sum::<usize>();
    let base = headers[before_gap].base_offset;
    bytes[at..at + 8].copy_from_slice(&base.plus(1).0.to_be_bytes());
    fs::write(&path, &bytes).unwrap();
    let it = open(dir.path());
    // The horizon of the tombstones passes, so a round is due.
    it.clock.advance(48 * HOUR);
    it.compact(EAGER);
    assert!(within(PATIENCE, async || it.store.store.metrics().compaction_failing == 1).await);
    let known = || it.store.store.damage().damage.pop().and_then(|it| it.records);
    assert!(within(PATIENCE, async || known().is_some_and(|(_, offsets)| offsets.contains(&base))).await);
    let failures = || it.store.store.conditions().cases("compaction-fails").len();
    assert_eq!(failures(), 1);
    it.log.set_settings(LogSettings::default());
    assert!(within(PATIENCE, async || failures() == 0).await);
    it.store.close();
    assert_eq!(fs::read(&path).unwrap(), bytes);
}

/// The damaged batch may have values of any key, so no tombstone may go before the repair.
#[tokio::test]
async fn the_cleaner_passes_a_damaged_segment() {
    let dir = copy_of(&sealed());
    let path = dir.path().join(longest_sealed());
    flip(&path, 70);
    let damaged = fs::read(&path).unwrap();
    let mut it = open(dir.path());
    let from = it.log.bounds().high_watermark;
    let mut model = Model::new(1);
    for _ in 0..40 {
        model.append(&mut it, 3).await;
    }
    assert!(last(&model.committed) != values(&model.committed));
    it.compact(EAGER);
    for _ in 0..3 {
        it.reach_from(from, &last(&model.committed)).await;
        assert!(within(PATIENCE, async || it.store.store.metrics().compaction_failing == 1).await);
        it.clock.advance(48 * HOUR);
        model.append(&mut it, 3).await;
    }
    it.store.close();
    assert_eq!(fs::read(&path).unwrap(), damaged);
    assert!(repair(dir.path()));
    let found = read(dir.path()).await;
    assert!(last(&model.committed).iter().all(|(offset, entry)| found.get(offset) == Some(entry)));
}

#[tokio::test]
async fn a_sealed_index_comes_back() {
    let all = read(copy_of(&sealed()).path()).await;
    for at in [Some(3), Some(7), None] {
        let dir = copy_of(&sealed());
        let path = dir.path().join(longest_sealed()).with_extension("index");
        let before = fs::read(&path).unwrap();
        at.map_or_else(|| fs::remove_file(&path).unwrap(), |at| flip(&path, at));
        assert!(impacts(dir.path()).contains(&Impact::Rebuilt) && !repair(dir.path()));
        let it = open(dir.path());
        assert_eq!(it.read().await.0, all);
        assert!(within(PATIENCE, async || fs::read(&path).is_ok_and(|it| it == before)).await);
        it.store.close();
    }
}

#[tokio::test]
async fn files_of_different_cleanings_do_not_pass_for_one_segment() {
    let all = read(copy_of(&sealed()).path()).await;
    // The other version lacks the first batch.
    let dir = copy_of(&sealed());
    let path = dir.path().join(longest_sealed());
    let first = headers(&path)[0];
    fs::write(&path, &fs::read(&path).unwrap()[first.length..]).unwrap();
    let it = open(dir.path());
    fixture::read_bytes(&(it.log.clone() as _), first.base_offset.0, 1).await.unwrap_err();
    it.store.close();
    assert!(impacts(dir.path()).contains(&Impact::Unreadable) && repair(dir.path()));

    let dir = copy_of(&sealed());
    let path = dir.path().join(longest_sealed()).with_extension("cleaned");
    let mut state = Cleaned::read(&RealDisk::new(false), &path).unwrap().unwrap();
    state.digest = state.digest.map(|it| Digest { len: it.len + 100, entries: it.entries + 1, ..it });
    fs::write(&path, state.encode()).unwrap();
    assert_eq!((impacts(dir.path()), repair(dir.path())), (vec![Impact::Unreadable], true));
    assert_eq!(read(dir.path()).await, all);
}

/// Without a watermark, a start uses the earlier checkpoint if the last frame is damaged.
#[tokio::test]
async fn a_checkpoint_from_before_a_cleaning_is_refused_and_repaired() {
    // The old active segment keeps its name, or is merged into an earlier one.
    for (first_bytes, later_bytes, expected) in
        [(1 << 20, 1000, "it was compacted"), (1000, 1 << 20, "it is missing")]
    {
        // The write-ahead log keeps all batches.
        let options = &Options { wal_file_bytes: 1 << 20, wal_max: Some(8 << 20), ..options() };
        let dir = scratch_dir();
        let mut model = Model::new(3);
        let checkpoint = dir.path().join("checkpoint");
        let older = scratch_dir();
        fs::copy(golden().join("state.db"), dir.path().join("state.db")).unwrap();
        let mut it = open_with(dir.path(), options);
        it.log.set_settings(LogSettings { segment_bytes: first_bytes, ..settings(None) });
        model.write(&mut it, 20).await;
        let count = |extension| files_of(dir.path(), FIRST, extension).len();
        assert!(
            within(PATIENCE, async || {
                dir.path().join("logs/1").exists() && count("log") > usize::from(first_bytes == 1000)
            })
            .await
        );
        it.store.close();
        fixture::copy(&checkpoint, older.path());

        let mut it = open_with(dir.path(), options);
        it.log.set_settings(LogSettings { segment_bytes: later_bytes, ..settings(None) });
        model.write(&mut it, 20).await;
        it.log.set_settings(LogSettings { segment_bytes: later_bytes, ..settings(Some(EAGER)) });
        it.reach(&model, &last(&model.committed)).await;
        it.store.close();
        fs::remove_dir_all(&checkpoint).unwrap();
        fs::create_dir(&checkpoint).unwrap();
        fixture::copy(older.path(), &checkpoint);
        // The watermark would refuse the start before the segments do.
        fs::remove_file(dir.path().join("checkpoint.mark")).unwrap();

        let segments =
            || Vec::from_iter(files_of(dir.path(), FIRST, "log").iter().map(|it| fs::read(it).unwrap()));
        let before = segments();
        let known = KnownLogs { live: [FIRST].into(), ..KnownLogs::default() };
        let error = Store::on(Arc::new(RealDisk::new(false)), dir.path(), &known, options).err().unwrap();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(segments(), before);
        assert!(!impacts(dir.path()).is_empty() && repair(dir.path()));
        assert_eq!(read(dir.path()).await, last(&model.committed));
    }
}

#[tokio::test]
async fn a_lost_or_damaged_state_costs_nothing() {
    let all = read(copy_of(&golden()).path()).await;
    let count = files_of(&golden(), FIRST, "cleaned").len();
    for range in [0..1, count - 1..count, 0..count] {
        let dir = copy_of(&golden());
        let states = &files_of(dir.path(), FIRST, "cleaned")[range];
        states.iter().for_each(|path| flip(path, 5));
        assert_eq!(impacts(dir.path()), vec![Impact::Rebuilt; states.len()]);
        assert!(dump(dir.path()).contains("damaged") && !repair(dir.path()));
        assert_eq!(read(dir.path()).await, all);
        states.iter().for_each(|path| fs::remove_file(path).unwrap());
        assert_eq!(impacts(dir.path()), vec![Impact::Unreadable; states.len()]);
        assert!(repair(dir.path()));
        assert_eq!(read(dir.path()).await, all);
    }
}

#[tokio::test]
async fn producers_and_the_cleaner_continue_when_only_cleaned_segments_are_left() {
    for seed in seeds(1) {
        let (disk, it, mut model) = written(seed, 40).await;
        it.compact(EAGER);
        it.reach(&model, &last(&model.committed)).await;
        assert!(
            within(PATIENCE, async || super::files(&disk, "cleaned") + 1 == super::files(&disk, "log")).await
        );
        it.store.close();
        let dir = export(&disk);
        for part in ["checkpoint", "wal"] {
            fs::remove_dir_all(dir.path().join(part)).unwrap();
        }
        for part in ["log", "index", "timeindex"] {
            fs::remove_file(files_of(dir.path(), FIRST, part).pop().unwrap()).unwrap();
        }
        assert!(repair(dir.path()));
        let mut it = open(dir.path());
        model.check(&it.read().await.0);
        model.write(&mut it, 20).await;
        it.compact(EAGER);
        it.reach(&model, &last(&model.committed)).await;
        it.store.close();
    }
}

#[tokio::test]
async fn a_swap_may_be_interrupted_at_any_step() {
    let (disk, it, model) = written(0, 14).await;
    it.compact(EAGER);
    it.reach(&model, &last(&model.committed)).await;
    it.store.close();
    let record = disk.record();
    let mut seen = Vec::new();
    let step = sample_or_full(5, 1);
    for at in 0..record.ops().len() {
        let killed = SimDisk::after_kill(&record, at, 0);
        let mut names = killed.list(Path::new("/data/logs/1")).unwrap_or_default();
        names.sort();
        let is_swapping = names
            .iter()
            .filter_map(|name| name.to_str())
            .any(|name| name.ends_with("swap") || name.ends_with("cleaned.new"));
        if !is_swapping || seen.contains(&names) {
            continue;
        }
        seen.push(names);
        if !seen.len().is_multiple_of(step) {
            continue;
        }
        let dir = export(&killed);
        let copy = scratch_dir();
        assert_eq!((impacts(dir.path()), repair(dir.path())), (vec![], false));
        let shown = dump(dir.path());
        assert!(!shown.contains("unknown") && !shown.contains("expected"), "{shown}");
        backup(dir.path(), copy.path()).unwrap();
        model.check(&read(copy.path()).await);

        files_of(dir.path(), FIRST, "swap").iter().for_each(|path| flip(path, 5));
        model.check(&read(copy_of(dir.path()).path()).await);
        fs::remove_dir_all(dir.path().join("checkpoint")).unwrap();
        assert!(repair(dir.path()));
        model.check(&read(dir.path()).await);
    }
    assert!(seen.len() > 8, "{seen:?}");
}

#[tokio::test]
async fn a_backup_has_the_values_of_one_moment_while_the_cleaner_works() {
    back_up_while_cleaning(None).await;
}

#[tokio::test]
async fn a_backup_follows_batches_that_bypass_the_wal_while_the_cleaner_works() {
    back_up_while_cleaning(Some(1)).await;
}

async fn back_up_while_cleaning(bypass_bytes: Option<usize>) {
    // Smaller files would be reused before they are copied.
    let options = &Options { bypass_bytes, wal_file_bytes: 1 << 20, wal_max: Some(8 << 20), ..options() };
    let dir = scratch_dir();
    let mut model = Model::new(9);
    fs::copy(golden().join("state.db"), dir.path().join("state.db")).unwrap();
    let mut it = open_with(dir.path(), options);
    model.write(&mut it, 40).await;
    it.compact(Compaction { delete_retention: Duration::ZERO, ..EAGER });
    assert!(within(PATIENCE, async || dir.path().join(format!("logs/1/{:020}.cleaned", 0)).exists()).await);
    for _ in seeds(2) {
        model.write(&mut it, 5).await;
        let copy = scratch_dir();
        let before = it.log.bounds().high_watermark;
        let (from, to) = (dir.path().to_owned(), copy.path().to_owned());
        let copying = thread::spawn(move || backup(&from, &to));
        // Without a limit, each backup would make the next one slower.
        for _ in (0..15).take_while(|_| !copying.is_finished()) {
            model.write(&mut it, 3).await;
        }
        copying.join().unwrap().unwrap();
        assert_eq!(impacts(copy.path()), []);
        let restored = open_with(copy.path(), options);
        let mut expected = model.committed.clone();
        let end = restored.log.bounds().last_stable;
        expected.retain(|offset, _| *offset < end);
        assert!(end >= before);
        assert_eq!(values(&restored.read().await.0), values(&expected));
        restored.store.close();
    }
    it.store.close();
}

#[tokio::test]
#[ignore = "writes a new directory"]
async fn write_golden() {
    let dir =
        PathBuf::from(env::var("OTTLA_GOLDEN").expect("OTTLA_GOLDEN names a directory that is not there"));
    fs::create_dir(&dir).unwrap();
    let store = fixture::try_open_with(&dir, &options()).unwrap();
    store.topics().create(conformance::topic(1, 1)).await.unwrap();
    store.close().await.unwrap();
    drop(store);
    let mut it = open(&dir);
    let mut model = Model::new(5);
    model.write(&mut it, 40).await;
    it.compact(EAGER);
    it.reach(&model, &last(&model.committed)).await;
    it.store.close();
    fs::write(dir.join("state.db-reserve"), []).unwrap();
    fs::write(dir.with_extension("txt"), dump(&dir)).unwrap();
}

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/cleaned")
}

/// The same log with `.cleaned` files of version 2.
fn sealed() -> PathBuf {
    golden().with_file_name("sealed")
}

/// The path in [`sealed`] of the cleaned `.log` file with the most batches.
fn longest_sealed() -> PathBuf {
    let logs = files_of(&sealed(), FIRST, "cleaned").into_iter().map(|it| it.with_extension("log"));
    logs.max_by_key(|it| headers(it).len()).unwrap().strip_prefix(sealed()).unwrap().into()
}

fn copy_of(dir: &Path) -> TempDir {
    let copy = scratch_dir();
    fixture::copy(dir, copy.path());
    copy
}

/// A data directory with the files of a simulated disk.
fn export(disk: &SimDisk) -> TempDir {
    let dir = scratch_dir();
    fs::copy(golden().join("state.db"), dir.path().join("state.db")).unwrap();
    for part in ["wal", "checkpoint", "logs/1"] {
        let (from, to) = (Path::new(ROOT).join(part), dir.path().join(part));
        fs::create_dir_all(&to).unwrap();
        for name in disk.list(&from).unwrap_or_default() {
            let file = disk.open(&from.join(&name), Access::Read, FileKind::Cached).unwrap();
            let mut bytes = vec![0; file.len().unwrap() as usize];
            file.read_at(&mut bytes, 0).unwrap();
            fs::write(to.join(name), bytes).unwrap();
        }
    }
    dir
}

fn options() -> Options {
    Options {
        arena_bytes: 4 << 20,
        wal_file_bytes: 32 << 10,
        wal_max: Some(96 << 10),
        run_bytes: 500,
        readers: 1,
        checkpoint_interval: Duration::ZERO,
        ..Options::default()
    }
}

fn open(dir: &Path) -> Running {
    open_with(dir, &options())
}

fn open_with(dir: &Path, options: &Options) -> Running {
    let known = KnownLogs { live: [FIRST].into(), ..KnownLogs::default() };
    let disk = Arc::new(RealDisk::new(false));
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let store = Store::beside(disk, clock.clone(), dir, &known, options, Box::new(|_| {})).unwrap();
    store.store.set_cleaner_pace(CleanerPace { backoff: Duration::ZERO, bytes_per_second: f64::MAX });
    Running { log: store.store.open_log(FIRST, settings(None)), store, clock }
}

/// The committed records after a start.
async fn read(dir: &Path) -> Entries {
    let it = open(dir);
    let found = it.read().await.0;
    it.store.close();
    found
}

/// The batches with records after a start. No transaction may be open.
async fn read_batches(dir: &Path) -> Vec<BatchHeader> {
    let it = open(dir);
    let mut at = Offset::ZERO;
    let mut found = Vec::new();
    let end = it.log.bounds().high_watermark;
    assert_eq!(it.log.bounds().last_stable, end);
    while at < end {
        let header =
            BatchHeader::parse(&fixture::read_bytes(&(it.log.clone() as _), at.0, 1).await.unwrap()).unwrap();
        found.extend((header.record_count > 0).then_some(header));
        at = header.next_offset();
    }
    it.store.close();
    found
}

fn impacts(dir: &Path) -> Vec<Impact> {
    let mut impacts = Vec::new();
    let summary = inspect::check(dir, &mut |problem| {
        println!("{problem}");
        impacts.push(problem.impact);
    });
    assert_eq!(summary.unwrap().unknown_files, 0);
    impacts
}

/// Returns whether there was anything to repair.
fn repair(dir: &Path) -> bool {
    let before = impacts(dir);
    let was_needed = Repair::plan(dir).unwrap().apply().unwrap().is_some();
    assert!(impacts(dir).iter().all(|it| *it == Impact::Rebuilt && before.contains(it)));
    assert!(!Repair::plan(dir).unwrap().is_needed());
    was_needed
}

fn dump(dir: &Path) -> String {
    let mut shown = Vec::new();
    inspect::dump(&dir.join("logs"), &mut shown).unwrap();
    String::from_utf8(shown).unwrap().replace(dir.to_str().unwrap(), "")
}

fn headers(path: &Path) -> Vec<BatchHeader> {
    Batches::new(fs::read(path).unwrap().into()).map(|batch| *batch.unwrap().header()).collect()
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}
