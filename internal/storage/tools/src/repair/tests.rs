//! Interrupts a repair at every disk operation, by a power cut and by a kill. Afterwards either the repair can
//! begin again, or it is finished, and the files are the same as without the interruption.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fs,
    io::IoSlice,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::{BatchBuilder, BatchHeader, LogId, NewRecord, TimestampMs};
use ottla_storage::{
    Access, Appender, BLOCK, Disk, FileKind, Log, LogSettings, Produced, SeededRandom, Stamp, SystemClock,
};
use ottla_storage_files::{checkpoint::Checkpoints, repair_swap, wal};
use ottla_storage_local::{Environment, KnownLogs, LogStore, Options};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{FailingDisk, Failure, Image, NOTHING, PowerCut, SimDisk};

use super::{Partition, RepairError, StorePlan, Topics, unusable};
use crate::inspect::ReadOnlyDisk;

const ROOT: &str = "/data";
const LOGS: u64 = 3;

fn topics() -> Topics<'static> {
    let live: HashSet<LogId> = (1..=LOGS).map(LogId).collect();
    let logs = live.iter().map(|id| (*id, Partition { name: format!("t-{id}"), index_interval: 1024 }));
    Topics {
        logs: logs.collect(),
        known: KnownLogs { live, deleting: HashSet::new(), next: None },
        committed: HashMap::new(),
        ordered: Vec::new(),
        transactions: Vec::new(),
        remote: Default::default(),
        salvage: None,
    }
}

/// A disk on which the write-ahead log, the checkpoint and a closed segment are damaged.
fn damaged() -> Image {
    let mut image = filled(30, Duration::ZERO);
    let flips = [("logs/1/00000000000000000000.log", 1500), ("checkpoint/", 40), ("wal/", 4096 + 20)];
    for (begin, at) in flips {
        let is_hit = |path: &Path| path.to_str().unwrap().starts_with(&format!("{ROOT}/{begin}"));
        for inode in image.names.iter().filter(|(path, _)| is_hit(path)).filter_map(|(_, inode)| *inode) {
            image.contents.get_mut(&inode).unwrap()[at] ^= 1;
        }
    }
    image
}

/// A disk with sealed files, one of which has a damaged batch.
fn damaged_unsorted() -> Image {
    let disk = SimDisk::recording(Path::new(ROOT));
    let root = Path::new(ROOT);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../local/tests/golden/unsorted");
    let saved = Checkpoints::load(Arc::new(ReadOnlyDisk::new()), golden.join("checkpoint")).unwrap();
    let damaged = wal::path(&golden.join("wal"), saved.current().sealed[2].number);
    for dir in ["wal", "checkpoint", "logs", "logs/1", "logs/2", "logs/3"] {
        disk.create_dir(&root.join(dir)).unwrap();
        for path in
            fs::read_dir(golden.join(dir)).unwrap().map(|it| it.unwrap().path()).filter(|it| it.is_file())
        {
            let mut bytes = fs::read(&path).unwrap();
            if path == damaged {
                bytes[BLOCK + 150] ^= 1;
            }
            let file = disk.open(
                &root.join(path.strip_prefix(&golden).unwrap()),
                Access::CreateNew,
                FileKind::Cached,
            );
            file.unwrap().write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
        }
    }
    disk.image()
}

/// A disk with this many batches in each log, of one record each. A checkpoint allows the write-ahead log to reuse
/// its files.
fn filled(batches: u64, checkpoint_interval: Duration) -> Image {
    let disk = SimDisk::recording(Path::new(ROOT));
    let options = Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 64 << 10,
        run_bytes: 4 << 10,
        wal_max: Some(512 << 10),
        checkpoint_interval,
        readers: 1,
        ..Options::default()
    };
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let known = topics().known;
    let store = LogStore::open(environment, Path::new(ROOT), &known, &options, Box::new(|_| {})).unwrap();
    let (appender, _deliveries) = store.appender();
    let settings =
        LogSettings { segment_bytes: 8 << 10, index_interval_bytes: 1024, ..LogSettings::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for number in 0..batches * LOGS {
        let log = store.open_log(LogId(number % LOGS + 1), settings.clone());
        let value = vec![b'v'; 900];
        let record = NewRecord { timestamp: TimestampMs(1), key: None, value: Some(&value), headers: &[] };
        let mut builder = BatchBuilder::new();
        builder.push(&record).unwrap();
        let bytes = builder.build().unwrap();
        runtime.block_on(appender.ready(bytes.len()));
        let header = BatchHeader::parse(&bytes).unwrap();
        drop(appender.append(log.clone(), Produced { bytes, header, stamp: Stamp::Keep, order_view: None }));
        // Each batch gets a record of its own.
        while log.bounds().high_watermark.0 <= i64::try_from(number / LOGS).unwrap() {
            std::thread::yield_now();
        }
    }
    // The stop does not wait for the flusher to begin a second segment.
    while disk.list(&Path::new(ROOT).join("logs/1")).unwrap_or_default().len() <= 4 {
        std::thread::yield_now();
    }
    store.close();
    disk.image()
}

/// The bytes of each file.
fn files(image: &Image) -> BTreeMap<PathBuf, Vec<u8>> {
    let content =
        |(path, node): (&PathBuf, &Option<usize>)| Some((path.clone(), image.contents[&(*node)?].clone()));
    image.names.iter().filter_map(content).collect()
}

/// Repairs the disk, unless an interrupted repair only has to be finished.
fn try_repair(disk: &Arc<dyn Disk>) -> Result<(), RepairError> {
    let root = Path::new(ROOT);
    if repair_swap::finish(disk.as_ref(), root).map_err(unusable)?.is_none()
        && let Some(mut plan) = StorePlan::find(disk, root, &topics(), TimestampMs(1))?
    {
        plan.wal_file_bytes = 32 << 10;
        plan.write(disk, root, Arc::new(SeededRandom::new(7)))?;
        repair_swap::finish(disk.as_ref(), root).map_err(unusable)?;
    }
    Ok(())
}

fn repair(disk: &SimDisk) {
    try_repair(&(Arc::new(disk.clone()) as Arc<dyn Disk>)).unwrap();
}

/// After any failure, the next attempt on a healthy disk writes the same files.
#[test]
fn a_repair_can_fail_and_be_repeated() {
    check_failures(&damaged());
    check_failures(&damaged_unsorted());
}

fn check_failures(damaged: &Image) {
    let disk = SimDisk::from_image(damaged.clone());
    repair(&disk);
    let expected = files(&disk.image());
    for failure in [Failure::Full(1), Failure::Broken, Failure::Unreadable(1), Failure::UnsyncedAsFull] {
        for at in (0..).step_by(sample_or_full(7, 1)) {
            let disk = SimDisk::from_image(damaged.clone());
            let failing = FailingDisk::new(Arc::new(disk.clone()), failure, at);
            let result = try_repair(&(Arc::new(failing.clone()) as Arc<dyn Disk>));
            assert!(result.is_ok() || failing.has_failed(), "{failure:?} {at}: {result:?}");
            repair(&disk);
            // After a full disk, the second attempt to create a file of the write-ahead log has another number.
            let is_compared = |path: &Path| result.is_err() || !path.starts_with("/data/wal");
            let compared = |files: &BTreeMap<PathBuf, Vec<u8>>| -> Vec<_> {
                files.clone().into_iter().filter(|(path, _)| is_compared(path)).collect()
            };
            let found = files(&disk.image());
            assert!(compared(&found) == compared(&expected), "{failure:?} at operation {at}");
            if !failing.has_failed() {
                assert!(at > 10, "{failure:?}: only {at} operations");
                break;
            }
        }
    }
}

#[test]
fn an_interrupted_repair_is_either_undone_or_finished() {
    check_interruptions(damaged(), "/data/before-repair-1/logs/1");
    check_interruptions(damaged_unsorted(), "/data/before-repair-1/wal");
}

fn check_interruptions(damaged: Image, replaced: &str) {
    let disk = SimDisk::recording_on(damaged);
    repair(&disk);
    let expected = files(&disk.image());
    let record = disk.record();
    assert!(expected.keys().any(|path| path.starts_with(replaced)));
    assert!(record.ops().len() > 50);
    for at in (0..record.ops().len()).step_by(sample_or_full(7, 1)) {
        for seed in 0..4 {
            let image = PowerCut::new(&record, at, NOTHING).image(Path::new(ROOT), seed);
            let after_cut = SimDisk::from_image(image);
            repair(&after_cut);
            assert!(files(&after_cut.image()) == expected, "power cut at operation {at}, seed {seed}");
        }
        let killed = SimDisk::after_kill(&record, at, at as u64);
        repair(&killed);
        assert!(files(&killed.image()) == expected, "kill at operation {at}");
    }
}

#[test]
fn lost_segments_are_written_again_from_the_write_ahead_log() {
    let whole = filled(16, Duration::from_secs(3600));
    let dir = Path::new(ROOT).join("logs/1");
    let first = dir.join("00000000000000000000.log");
    assert!(
        whole.names.keys().filter(|path| path.starts_with(&dir)).count() > 4,
        "there is only one segment"
    );
    let is_first = |path: &Path| path.with_extension("log") == first;
    let is_any = |path: &Path| path.starts_with(&dir);
    for is_lost in [&is_first as &dyn Fn(&Path) -> bool, &is_any] {
        let mut image = whole.clone();
        image.names.retain(|path, _| !is_lost(path));
        let disk = SimDisk::from_image(image);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let find = || StorePlan::find(&shared, Path::new(ROOT), &topics(), TimestampMs(1)).unwrap();
        let plan = find().unwrap();
        assert!(plan.logs.iter().all(|log| log.missing_start.is_none() && log.lost.is_empty()), "{plan:?}");
        repair(&disk);
        let plan = find();
        assert!(plan.is_none(), "{plan:?}");
    }
}
