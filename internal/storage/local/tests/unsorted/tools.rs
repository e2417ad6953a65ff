//! The storage tools on unsorted records: check, export, repair, backup and restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, LogId, Offset, Outcome, ProducerInstance};
use ottla_storage::{BLOCK, Log, LogSettings, Storage};
use ottla_storage_files::{
    checkpoint::{Checkpoint, Checkpoints},
    data_dir::DirLock,
    sealed::{SealedBatch, directory_path},
    wal,
};
use ottla_storage_local::{LocalStorage, Options, RealDisk, Sorting, formats::SealedFiles};
use ottla_storage_tools::{
    backup,
    inspect::{self, Impact, Problem},
    offline::StoredData,
    repair::Repair,
    restore,
};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{eventually, scratch_dir};
use tempfile::TempDir;

use crate::fixture::{self, Writer, plain, transactions};

const LOGS: [LogId; 3] = [LogId(1), LogId(2), LogId(3)];
/// The committed offsets of the third log.
const COMMITTED: [i64; 4] = [2, 4, 10, 14];

/// The batches with records, by log and base offset.
type Content = BTreeMap<(LogId, i64), Bytes>;

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

fn open(dir: &Path, sorting: Sorting) -> (LocalStorage, [Arc<dyn Log>; 3]) {
    let store = fixture::try_open_with(dir, &Options { wal_file_bytes: 32 << 10, ..super::options(sorting) })
        .unwrap();
    let logs = LOGS.map(|id| store.open_log(id, LogSettings::default()));
    (store, logs)
}

fn checkpoint(dir: &Path) -> Option<Checkpoint> {
    Some(Checkpoints::load(Arc::new(RealDisk::new(false)), dir.join("checkpoint")).ok()?.current().clone())
}

fn problems(dir: &Path) -> Vec<Problem> {
    let mut problems = Vec::new();
    inspect::check(dir, &mut |problem| problems.push(problem.clone())).unwrap();
    problems
}

fn dumped(dir: &Path) -> String {
    let mut shown = Vec::new();
    inspect::dump(dir, &mut shown).unwrap();
    String::from_utf8(shown).unwrap().replace(dir.to_str().unwrap(), "/unsorted")
}

/// The content for an export or for `cluster import`.
fn exported(dir: &Path) -> Content {
    let stored = StoredData::open(dir).unwrap();
    let mut content = Content::new();
    for id in LOGS {
        let read = stored.read_log(id, &mut |batch| {
            if batch.header.record_count > 0 && !batch.header.is_control() {
                content.insert((id, batch.header.base_offset.0), Bytes::copy_from_slice(batch.bytes));
            }
            Ok(())
        });
        read.unwrap();
    }
    content
}

/// Checks that the tools and a broker find this content, both before and after it is sorted.
async fn assert_content(dir: &Path, expected: &Content) {
    for sorting in [Sorting::Never, Sorting::ByLoad] {
        assert_eq!(problems(dir), []);
        assert!(!Repair::plan(dir).unwrap().is_needed());
        assert_eq!(Vec::from_iter(exported(dir).keys()), Vec::from_iter(expected.keys()));
        let (store, logs) = open(dir, sorting);
        assert!(
            sorting == Sorting::Never || eventually(|| store.sorting_metrics().unwrap().unsorted_bytes == 0)
        );
        assert_eq!(logs.each_ref().map(|log| log.bounds().high_watermark.0), [100, 100, 16]);
        for ((id, offset), bytes) in expected {
            assert_eq!(fixture::read_bytes(&logs[id.0 as usize - 1], *offset, 1).await.unwrap(), bytes);
        }
        let committed =
            Vec::from_iter(transactions::committed(&logs[2]).await.iter().map(|it| it.base_offset.0));
        assert_eq!(
            committed,
            Vec::from_iter(COMMITTED.into_iter().filter(|it| expected.contains_key(&(LOGS[2], *it))))
        );
        store.close().await.unwrap();
    }
    assert_eq!(problems(dir), []);
    assert_eq!(exported(dir), *expected);
}

/// A copy of the golden directory.
struct Trial {
    dir: TempDir,
    content: Content,
}

impl Trial {
    fn new() -> Self {
        let dir = scratch_dir();
        fixture::copy(&golden("unsorted"), dir.path());
        Self { content: exported(dir.path()), dir }
    }

    /// The unsorted batches, each with the paths of its file and of its directory.
    fn batches(&self) -> Vec<(SealedBatch, PathBuf, PathBuf)> {
        let saved = checkpoint(self.dir.path()).unwrap();
        let dir = self.dir.path().join("wal");
        let sealed = SealedFiles::new(Arc::new(RealDisk::new(false)), dir.clone(), 4);
        sealed.set_list(&saved.sealed);
        let all = saved
            .logs
            .iter()
            .flat_map(|(id, log)| sealed.batches(*id, log.unsorted.unwrap(), log.flushed_end));
        Vec::from_iter(all.map(Result::unwrap).map(|batch| {
            let file = saved.sealed.iter().find(|it| it.sequence == batch.file).unwrap();
            (batch, wal::path(&dir, file.number), directory_path(&dir, file.directory))
        }))
    }

    fn find(&self, log: u64, offset: i64) -> (SealedBatch, PathBuf, PathBuf) {
        self.batches().into_iter().find(|(it, ..)| (it.log.0, it.base.0) == (log, offset)).unwrap()
    }

    /// Repairs the directory, which must lose exactly these batches, and may write at most `new_files` sealed files.
    fn repair(&mut self, lost: &[SealedBatch], new_files: usize) {
        let dir = self.dir.path();
        let wal_dir = self.dir.path().join("wal");
        let inode = |path: &PathBuf| fs::metadata(path).unwrap().ino();
        let old = Vec::from_iter(fixture::contents(&wal_dir).keys().map(inode));
        let repair = Repair::plan(dir).unwrap();
        let text = repair.to_string();
        let mut listed = BTreeSet::new();
        for line in text.lines().filter(|line| line.contains(" lost (")) {
            let numbers = Vec::from_iter(
                line.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<i64>().ok()),
            );
            listed.extend(
                (numbers[1]..=numbers[numbers.len() - 2]).map(|offset| (LOGS[numbers[0] as usize], offset)),
            );
        }
        let expected = lost.iter().flat_map(|it| (it.base.0..it.next.0).map(|offset| (it.log, offset)));
        assert_eq!(listed, BTreeSet::from_iter(expected), "{text}");
        self.content.retain(|key, _| !listed.contains(key));
        repair.apply().unwrap().unwrap();
        let sealed = checkpoint(dir).unwrap().sealed;
        let written =
            sealed.iter().filter(|it| !old.contains(&inode(&wal::path(&wal_dir, it.number)))).count();
        assert!(written <= new_files && sealed.len() > 3, "{written} new files in {sealed:?}");
        let summary = inspect::check(dir, &mut |problem| panic!("{problem}")).unwrap();
        assert!(summary.replayed <= lost.len() as u64, "{summary}");
    }

    async fn finish(self) {
        assert_content(self.dir.path(), &self.content).await;
    }
}

fn flip(path: &Path, at: u32) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at as usize] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn the_golden_directory_is_shown_read_copied_and_sorted() {
    assert_eq!(dumped(&golden("unsorted")), fs::read_to_string(golden("unsorted.txt")).unwrap());
    let trial = Trial::new();
    let copies = scratch_dir();
    let summary = inspect::check(trial.dir.path(), &mut |_| {}).unwrap();
    assert_eq!((summary.unsorted, summary.unknown_files), (trial.batches().len() as u64, 0));
    (88..100).for_each(|offset| assert_eq!(trial.content[&(LOGS[1], offset)][16..], plain(offset)[16..]));
    let [copy, restored] = ["copy", "restored"].map(|name| copies.path().join(name));
    backup(trial.dir.path(), &copy).unwrap();
    restore(&copy, &restored).unwrap();
    assert_content(&restored, &trial.content).await;
}

#[tokio::test]
async fn a_damaged_batch_is_found_and_is_the_only_loss() {
    // The first, a middle and the last batch of a log, an abort marker, and a commit marker.
    for (log, offset) in
        [(1, 88), (2, 93), (2, 99), (3, 9), (3, 11)].into_iter().step_by(sample_or_full(2, 1))
    {
        let mut trial = Trial::new();
        let (batch, file, _) = trial.find(log, offset);
        flip(&file, batch.at + batch.len - 1);
        let what = format!("offsets {offset} to {offset} of orders-{} are damaged", log - 1);
        let refused = backup(trial.dir.path(), scratch_dir().path()).unwrap_err().to_string();
        assert!(refused.contains(&what), "{refused}");
        let problem = Problem { path: file, at: Some(batch.at.into()), what, impact: Impact::Unreadable };
        assert_eq!(problems(trial.dir.path()), [problem]);
        StoredData::open(trial.dir.path()).unwrap().read_log(batch.log, &mut |_| Ok(())).unwrap_err();
        trial.repair(&[batch], 1);
        trial.finish().await;
    }
}

#[tokio::test]
async fn a_missing_file_loses_only_its_batches_and_a_second_repair_nothing() {
    let mut trial = Trial::new();
    let (_, file, _) = trial.find(1, 94);
    let lost = Vec::from_iter(trial.batches().into_iter().filter(|it| it.1 == file).map(|it| it.0));
    fs::remove_file(&file).unwrap();
    assert_eq!(problems(trial.dir.path())[0].impact, Impact::RefusesStart);
    let refused = backup(trial.dir.path(), scratch_dir().path()).unwrap_err().to_string();
    assert!(refused.contains(&format!("{}: it is missing", file.display())), "{refused}");
    trial.repair(&lost, 1);
    fs::remove_dir_all(trial.dir.path().join("checkpoint")).unwrap();
    trial.repair(&[], 0);
    trial.finish().await;
}

#[tokio::test]
async fn a_directory_saves_the_batches_behind_damaged_headers() {
    let mut trial = Trial::new();
    let (_, file, _) = trial.find(1, 90);
    let (batch, other, _) = trial.find(1, 97);
    flip(&file, 0);
    flip(&file, BLOCK as u32);
    assert_eq!(problems(trial.dir.path()), []);
    assert!(!Repair::plan(trial.dir.path()).unwrap().is_needed());
    flip(&other, batch.at + 100);
    trial.repair(&[batch], 2);
    trial.finish().await;
}

#[tokio::test]
async fn lost_directories_and_a_lost_checkpoint_cost_no_record_and_no_copy() {
    let mut trial = Trial::new();
    let (_, _, directory) = trial.find(1, 94);
    flip(&directory, 30);
    assert_eq!(
        Vec::from_iter(problems(trial.dir.path()).into_iter().map(|it| (it.path, it.impact))),
        [(directory, Impact::Rebuilt)]
    );
    assert_eq!(exported(trial.dir.path()), trial.content);
    trial.repair(&[], 0);
    flip(&trial.find(1, 94).2, 30);
    fs::remove_dir_all(trial.dir.path().join("checkpoint")).unwrap();
    trial.repair(&[], 0);
    let epoch = BatchHeader::parse(&trial.content[&(LOGS[0], 99)]).unwrap().leader_epoch;
    assert_eq!(
        checkpoint(trial.dir.path()).unwrap().logs[&LOGS[0]].epochs.last(),
        Some(&(epoch, Offset(88)))
    );
    trial.finish().await;
}

#[tokio::test]
async fn a_backup_is_whole_while_the_broker_seals_and_sorts() {
    for sorting in [Sorting::Never, Sorting::Random] {
        let trial = Trial::new();
        let (store, [log, ..]) = open(trial.dir.path(), sorting);
        let mut writer = Writer::new(&store);
        let mut end = 100;
        for _ in 0..sample_or_full(1, 4) {
            let copy = scratch_dir();
            let acknowledged = end;
            let [from, to] = [&trial.dir, &copy].map(|dir| dir.path().to_path_buf());
            let copying = thread::spawn(move || backup(&from, &to));
            while !copying.is_finished() {
                end = writer.write(&log, plain(end)).await.0 + 1;
            }
            copying.join().unwrap().unwrap();
            assert_eq!(problems(copy.path()), []);
            let content = exported(copy.path());
            (88..acknowledged)
                .for_each(|offset| assert_eq!(content[&(LOGS[0], offset)][16..], plain(offset)[16..]));
        }
        store.close().await.unwrap();
    }
}

fn lock_as_backup(dir: &Path) -> DirLock {
    DirLock::share(fs::File::open(dir.join("wal")).unwrap()).unwrap()
}

#[tokio::test]
async fn the_files_of_the_log_stay_until_a_slow_backup_ends() {
    let trial = Trial::new();
    let dir = trial.dir.path();
    let lock = lock_as_backup(trial.dir.path());
    let sealed = Vec::from_iter(trial.batches().into_iter().flat_map(|it| [it.1, it.2]));
    let (store, [log, ..]) = open(dir, Sorting::ByLoad);
    let mut writer = Writer::new(&store);
    assert!(eventually(|| checkpoint(dir).is_some_and(|it| it.sealed.is_empty())));
    let text = "the first record during the backup";
    writer.write(&log, crate::harness::batch(text, 1)).await;
    for _ in 0..8 {
        let before = checkpoint(dir).map_or(0, |it| it.replay_from);
        for time in 0..20 {
            writer.write(&log, plain(time)).await;
        }
        assert!(eventually(|| checkpoint(dir).is_some_and(|it| it.replay_from > before)));
    }
    assert!(sealed.iter().all(|path| path.exists()));
    let files = fixture::contents(&dir.join("wal"));
    assert!(files.into_iter().any(|(_, bytes)| bytes.windows(text.len()).any(|it| it == text.as_bytes())));
    drop(lock);
    assert!(eventually(|| !sealed.iter().any(|path| path.exists())));
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_frozen_backup_stops_no_producer() {
    let trial = Trial::new();
    let _lock = lock_as_backup(trial.dir.path());
    let options = Options { wal_max: Some(512 << 10), ..super::options(Sorting::ByLoad) };
    let store = fixture::try_open_with(trial.dir.path(), &options).unwrap();
    let log = store.open_log(LOGS[0], LogSettings::default());
    let mut writer = Writer::new(&store);
    for offset in 100..500 {
        assert_eq!(writer.write(&log, plain(offset)).await, Offset(offset));
    }
    store.close().await.unwrap();
}

#[tokio::test]
#[ignore = "writes a new directory"]
async fn write_another_unsorted_directory() {
    let dir =
        PathBuf::from(env::var("OTTLA_GOLDEN").expect("OTTLA_GOLDEN names a directory that is not there"));
    fs::create_dir(&dir).unwrap();
    fixture::copy(&golden("v6"), &dir);
    let (store, logs) = open(&dir, Sorting::Never);
    let mut writer = Writer::new(&store);
    let producer = ProducerInstance::new(14, 0);
    transactions::mark(&store, &logs[2], ProducerInstance::new(13, 0), Outcome::Commit).await;
    for (round, outcome) in (0..4).zip([Outcome::Abort, Outcome::Commit].repeat(2)) {
        writer.write(&logs[2], transactions::batch(producer, round)).await;
        for log in logs[..2].iter().cycle().take(6) {
            writer.write(log, plain(log.bounds().high_watermark.0)).await;
        }
        transactions::mark(&store, &logs[2], producer, outcome).await;
    }
    assert!(eventually(|| checkpoint(&dir)
        .and_then(|it| it.logs[&LOGS[2]].unsorted)
        .is_some_and(|it| it.end.0 == 16)));
    store.close().await.unwrap();
    fs::write(dir.join("state.db-reserve"), []).unwrap();
    fs::write(dir.with_extension("txt"), dumped(&dir)).unwrap();
}
