//! Tests dump and check: what they print and find, that they change nothing, and that no file content makes
//! them fail.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ottla_storage::{LogSettings, Random, SeededRandom, Storage};
use ottla_storage_local::LocalStorageError;
use ottla_storage_tools::inspect::{Impact, InspectError, Problem, Summary, check, dump};
use ottla_sweep::amount;
use ottla_testing_internal::scratch_dir;

use crate::fixture::{FIRST, build, build_with, contents, copy, files_of, open, settings, try_open};

fn checked(dir: &Path) -> (Summary, Vec<Problem>) {
    let mut problems = Vec::new();
    let summary = check(dir, &mut |problem| problems.push(problem.clone())).unwrap();
    assert_eq!(summary.problems, problems.len() as u64);
    (summary, problems)
}

fn dumped(path: &Path) -> String {
    let mut out = Vec::new();
    dump(path, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

fn newest(dir: &Path) -> PathBuf {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.pop().unwrap()
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// No file records the broker's `log.index.interval.bytes`.
#[tokio::test]
async fn a_sparse_index_is_no_problem() {
    for index_interval_bytes in [30_000, 1 << 20] {
        let dir = scratch_dir();
        build_with(dir.path(), LogSettings { index_interval_bytes, ..settings() }).await;
        assert_eq!(checked(dir.path()).1, [], "{index_interval_bytes}");
    }
}

#[tokio::test]
async fn a_whole_directory_passes_and_nothing_is_changed() {
    let dir = scratch_dir();
    build(dir.path()).await;
    let before = contents(dir.path());
    let (summary, problems) = checked(dir.path());
    assert_eq!(problems, []);
    assert!(
        summary.topics == 1 && summary.groups == 2 && summary.segments >= 4 && summary.replayed > 0,
        "{summary:?}"
    );
    let shown = dumped(dir.path());
    for part in [
        "data directory, not in use",
        "cluster_id=a-cluster",
        "topic name=\"orders\" id=CQkJCQkJCQkJCQkJCQkJCQ state=live logs=1,2 segment.bytes=\"65536\"",
        "  group id=\"simple\" kind=none\n    offset topic=\"orders\" topic_id=CQkJCQkJCQkJCQkJCQkJCQ partition=1 \
         offset=2 leader_epoch=0 committed_at=1700000000000 expires_at=none metadata=\"a remark\"\n",
        "  group id=\"workers\" kind=consumer epoch=5 protocol_type=\"consumer\" empty_since=none state_size=5\n",
        "    member id=\"member-1\" instance_id=\"instance-1\" client_id=\"client\" client_host=\"/127.0.0.1\" \
         state_size=10\n",
        "log=1 log_start=0 flushed_end=300 active=",
        "producer_id=7 producer_epoch=0",
        "/00000000000000000000.log: segment, ",
        "  batch position=0 base_offset=0 last_offset=2 count=3 leader_epoch=0 producer_id=7 producer_epoch=0 \
         base_sequence=0 timestamps=1700000000000..1700000000002 create_time codec=none size=3",
        "crc=ok",
        ".index: offset index, ",
        "  entry offset=",
        ".timeindex: time index, ",
        "  entry timestamp=17000000000",
        "write-ahead log, sequence=",
        "    append log=2 position=",
    ] {
        assert!(shown.contains(part), "{part} is missing in {shown}");
    }
    for part in ["damaged", "crc=bad", "unreadable", "unknown kind"] {
        assert!(!shown.contains(part), "{part} in {shown}");
    }
    assert_eq!(contents(dir.path()), before);
}

#[tokio::test]
async fn a_running_broker_is_shown_and_not_checked() {
    let dir = scratch_dir();
    build(dir.path()).await;
    let store = open(dir.path());
    let refused = check(dir.path(), &mut |problem| panic!("{problem}")).unwrap_err();
    assert!(matches!(&refused, InspectError::InUse { .. }), "{refused}");
    let shown = dumped(dir.path());
    assert!(shown.contains("in use by a broker") && shown.contains("topic name=\"orders\""), "{shown}");

    let segments = files_of(dir.path(), FIRST, "log");
    let with_part_of_a_batch = |path: &Path| {
        fs::write(path, [fs::read(path).unwrap(), vec![1; 100]].concat()).unwrap();
        dumped(path).lines().last().unwrap().split_whitespace().next().unwrap().to_owned()
    };
    assert_eq!(with_part_of_a_batch(&segments[0]), "damaged");
    assert_eq!(with_part_of_a_batch(segments.last().unwrap()), "unfinished");
    store.close().await.unwrap();
    assert_eq!(with_part_of_a_batch(segments.last().unwrap()), "damaged");
}

#[tokio::test]
async fn a_killed_broker_has_a_whole_directory() {
    let dir = scratch_dir();
    build(dir.path()).await;
    let store = open(dir.path());
    let copied = scratch_dir();
    crate::fixture::copy_running(dir.path(), copied.path());
    let before = contents(copied.path());
    assert_eq!(checked(copied.path()).1, []);
    // The shared index of the -wal file may be lost in a power cut.
    let index = copied.path().join("state.db-shm");
    fs::remove_file(&index).unwrap();
    assert_eq!(checked(copied.path()).1, []);
    assert!(dumped(copied.path()).contains("topic name=\"orders\""));
    let mut expected = before;
    expected.remove(&index);
    assert_eq!(contents(copied.path()), expected);
    store.close().await.unwrap();
}

#[test]
fn zeros_at_the_end_of_a_segment_are_shown_as_such() {
    let dir = scratch_dir();
    let path = dir.path().join("00000000000000000000.log");
    let batch = crate::harness::batch("value", 1);
    for (last, shown) in [(0, "zeros"), (1, "damaged")] {
        fs::write(&path, [&batch[..], &[0; 9999], &[last]].concat()).unwrap();
        let line = format!("  {shown} position={} size=10000: ", batch.len());
        assert!(dumped(&path).lines().last().unwrap().starts_with(&line));
    }
}

#[tokio::test]
async fn what_people_and_systems_put_there_is_no_problem() {
    let dir = scratch_dir();
    build(dir.path()).await;
    for name in ["lost+found", ".snapshot", "logs/lost+found", "wal/lost+found"] {
        fs::create_dir(dir.path().join(name)).unwrap();
    }
    for name in [".DS_Store", "ottla.toml.bak", "logs/1/.nfs0001", "checkpoint/notes.txt"] {
        fs::write(dir.path().join(name), "x").unwrap();
    }
    let (summary, problems) = checked(dir.path());
    assert_eq!((problems, summary.unknown_files), (vec![], 8));
    assert!(summary.to_string().contains("all is well; ignored 8 files"), "{summary}");
    open(dir.path()).close().await.unwrap();
}

/// Tests the directories that an interrupted first start can leave.
#[tokio::test]
async fn an_interrupted_first_start_is_whole() {
    let journal: fn(&Path) = |dir| {
        fs::write(dir.join("state.db"), "").unwrap();
        fs::write(dir.join("state.db-journal"), "").unwrap();
    };
    let wal: fn(&Path) = |dir| {
        let db = rusqlite::Connection::open(dir.join("state.db")).unwrap();
        db.pragma_update(None, "journal_mode", "wal").unwrap();
        drop(db);
        fs::write(dir.join("state.db-wal"), "").unwrap();
        fs::write(dir.join("state.db-shm"), "").unwrap();
    };
    let directories: fn(&Path) = |dir| {
        fs::write(dir.join("state.db"), "").unwrap();
        fs::create_dir(dir.join("logs")).unwrap();
        fs::create_dir(dir.join("wal")).unwrap();
    };
    for interrupted in [journal, wal, directories] {
        let dir = scratch_dir();
        fs::write(dir.path().join("lock"), "").unwrap();
        interrupted(dir.path());
        let before = contents(dir.path());
        assert_eq!(checked(dir.path()), (Summary::default(), vec![]));
        assert_eq!(contents(dir.path()), before);
        open(dir.path()).close().await.unwrap();
    }
}

/// A first start creates a checkpoint before there can be topics. So if the checkpoint is missing, this must
/// not count as a first start: recovery would remove all segments.
#[tokio::test]
async fn a_directory_that_lost_its_parts_is_refused_and_left_alone() {
    let whole = scratch_dir();
    build(whole.path()).await;
    for (lost, emptied, missing) in [
        (&["checkpoint", "wal"][..], &[][..], &["checkpoint", "wal"][..]),
        (&["checkpoint", "wal", "logs"], &[], &["checkpoint", "wal"]),
        (&["checkpoint"], &[], &["checkpoint"]),
        (&["wal"], &[], &["wal"]),
        (&[], &["checkpoint"], &["checkpoint"]),
        (&[], &["checkpoint", "wal", "logs"], &["checkpoint"]),
    ] {
        let dir = scratch_dir();
        copy(whole.path(), dir.path());
        for part in lost.iter().chain(emptied) {
            fs::remove_dir_all(dir.path().join(part)).unwrap();
        }
        for part in emptied {
            fs::create_dir(dir.path().join(part)).unwrap();
        }
        let before = contents(dir.path());
        let missing: Vec<PathBuf> = missing.iter().map(|part| dir.path().join(part)).collect();
        let (summary, problems) = checked(dir.path());
        let named: Vec<PathBuf> = problems
            .iter()
            .filter(|problem| problem.impact == Impact::RefusesStart)
            .map(|problem| problem.path.clone())
            .collect();
        assert_eq!((summary.refuses_start, &named), (true, &missing), "{lost:?} {emptied:?}");
        let refused = try_open(dir.path()).unwrap_err();
        let told =
            matches!(&refused, LocalStorageError::PartsMissing { missing: told, .. } if *told == missing);
        assert!(told, "{lost:?} {emptied:?}: {refused}");
        assert_eq!(contents(dir.path()), before, "{lost:?} {emptied:?}");
        assert!(lost.iter().all(|part| !dir.path().join(part).exists()), "{lost:?}");
    }
}

type Damage = fn(&Path);

/// The kinds of damage, each with the impact that the check must report.
fn damages() -> Vec<(&'static str, Damage, Impact)> {
    fn segment(dir: &Path, suffix: &str) -> PathBuf {
        files_of(dir, FIRST, suffix).remove(0)
    }
    fn active(dir: &Path, suffix: &str) -> PathBuf {
        files_of(dir, FIRST, suffix).pop().unwrap()
    }
    fn shell(dir: &Path, sql: &str) {
        ottla_storage_state::edit(&dir.join("state.db"), sql).unwrap();
    }
    fn cut(path: &Path, by: u64) {
        let file = fs::OpenOptions::new().write(true).open(path).unwrap();
        let len = file.metadata().unwrap().len();
        file.set_len(len - by).unwrap();
    }
    vec![
        ("a flipped bit in a batch", |dir| flip(&segment(dir, "log"), 5000), Impact::Unreadable),
        ("a flipped bit in a batch header", |dir| flip(&segment(dir, "log"), 10), Impact::Unreadable),
        ("a cut segment", |dir| cut(&segment(dir, "log"), 100), Impact::Unreadable),
        ("a cut active segment", |dir| cut(&active(dir, "log"), 1), Impact::RefusesStart),
        ("a missing segment", |dir| fs::remove_file(segment(dir, "log")).unwrap(), Impact::RefusesStart),
        (
            "a missing active segment",
            |dir| fs::remove_file(active(dir, "log")).unwrap(),
            Impact::RefusesStart,
        ),
        ("a missing index", |dir| fs::remove_file(segment(dir, "index")).unwrap(), Impact::Rebuilt),
        ("a missing active index", |dir| fs::remove_file(active(dir, "index")).unwrap(), Impact::Rebuilt),
        ("a cut index", |dir| cut(&segment(dir, "index"), 8), Impact::Rebuilt),
        ("an index that ends within an entry", |dir| cut(&segment(dir, "index"), 3), Impact::Rebuilt),
        ("a flipped bit in an index offset", |dir| flip(&segment(dir, "index"), 3), Impact::Rebuilt),
        ("a flipped bit in an index position", |dir| flip(&segment(dir, "index"), 6), Impact::Rebuilt),
        ("a missing time index", |dir| fs::remove_file(segment(dir, "timeindex")).unwrap(), Impact::Rebuilt),
        ("a flipped bit in a time index", |dir| flip(&segment(dir, "timeindex"), 5), Impact::Rebuilt),
        (
            "a flipped bit in the checkpoint",
            |dir| flip(&newest(&dir.join("checkpoint")), 40),
            Impact::RefusesStart,
        ),
        (
            "no write-ahead log",
            |dir| {
                for path in contents(&dir.join("wal")).keys() {
                    fs::remove_file(path).unwrap();
                }
            },
            Impact::RefusesStart,
        ),
        ("no logs", |dir| fs::remove_dir_all(dir.join("logs")).unwrap(), Impact::RefusesStart),
        ("no state database", |dir| fs::remove_file(dir.join("state.db")).unwrap(), Impact::RefusesStart),
        (
            "a zeroed state database",
            |dir| fs::write(dir.join("state.db"), [0; 8192]).unwrap(),
            Impact::RefusesStart,
        ),
        (
            "a member of no group",
            |dir| {
                shell(dir, "DELETE FROM groups WHERE id = 'workers'");
                shell(dir, "DELETE FROM group_offsets WHERE group_number NOT IN (SELECT number FROM groups)");
            },
            Impact::Unused,
        ),
        (
            "offsets of a topic that is gone",
            |dir| shell(dir, "UPDATE offset_topics SET id = randomblob(16)"),
            Impact::Unused,
        ),
        (
            "an offset of no partition",
            |dir| shell(dir, "UPDATE group_offsets SET partition_index = 2"),
            Impact::Unused,
        ),
        (
            "an unknown log",
            |dir| {
                shell(dir, "UPDATE meta SET value = 78 WHERE key = 'next_log_id'");
                fs::create_dir(dir.join("logs/77")).unwrap();
            },
            Impact::Unused,
        ),
        (
            "a log that is newer than the state database",
            |dir| fs::create_dir(dir.join("logs/77")).unwrap(),
            Impact::RefusesStart,
        ),
    ]
}

#[tokio::test]
async fn each_damage_is_found_and_its_impact_is_the_brokers() {
    let whole = scratch_dir();
    build(whole.path()).await;
    for (name, damage, impact) in damages() {
        let dir = scratch_dir();
        copy(whole.path(), dir.path());
        damage(dir.path());
        let before = contents(dir.path());
        let (summary, problems) = checked(dir.path());
        assert!(problems.iter().any(|problem| problem.impact == impact), "{name}: {problems:#?}");
        let worst = if impact == Impact::RefusesStart { 3 } else { 1 };
        assert!(problems.len() <= worst, "{name}: {problems:#?}");
        assert_eq!(summary.refuses_start, impact == Impact::RefusesStart, "{name}");
        dumped(dir.path());
        assert_eq!(contents(dir.path()), before, "{name}");
        let opened = try_open(dir.path());
        assert_eq!(opened.is_err(), summary.refuses_start, "{name}: {opened:?} {problems:#?}");
        if let Ok(store) = opened {
            store.close().await.unwrap();
        }
    }
}

#[tokio::test]
async fn no_bytes_make_them_fail() {
    let whole = scratch_dir();
    build(whole.path()).await;
    let random = SeededRandom::new(42);
    let below = |bound: usize| usize::try_from(random.next_u64() % bound.max(1) as u64).unwrap();
    let files: Vec<PathBuf> = contents(whole.path())
        .into_iter()
        .filter(|(_, bytes)| !bytes.is_empty())
        .map(|(path, _)| path)
        .collect();
    let rounds: usize = amount("OTTLA_INSPECTIONS", 4, 12);
    for round in 0..rounds {
        let dir = scratch_dir();
        copy(whole.path(), dir.path());
        let path = &files[below(files.len())];
        let path = dir.path().join(path.strip_prefix(whole.path()).unwrap());
        let mut bytes = fs::read(&path).unwrap();
        match round % 4 {
            0 => bytes.truncate(below(bytes.len())),
            1 => (0..8).for_each(|_| {
                let at = below(bytes.len());
                bytes[at] = random.next_u64() as u8;
            }),
            2 => {
                let from = below(bytes.len());
                let to = (from + 4096).min(bytes.len());
                bytes[from..to].fill(0xff);
            }
            _ => bytes.iter_mut().for_each(|byte| *byte = random.next_u64() as u8),
        }
        fs::write(&path, bytes).unwrap();
        let mut out = Vec::new();
        let _ = dump(&path, &mut out);
        dump(dir.path(), &mut out).unwrap();
        // It may report anything, but never an empty message.
        if let Err(error) = check(dir.path(), &mut |problem| assert!(!problem.what.is_empty())) {
            assert!(!error.to_string().is_empty());
        }
    }
}

#[test]
fn what_is_no_data_directory_is_said_so() {
    let dir = scratch_dir();
    let none = check(dir.path(), &mut |_| {}).unwrap_err();
    assert!(matches!(none, InspectError::NoDataDirectory { .. }), "{none}");
    let missing = check(&dir.path().join("none"), &mut |_| {}).unwrap_err();
    assert!(matches!(missing, InspectError::Io { .. }), "{missing}");
    let file = dir.path().join("notes.txt");
    fs::write(&file, "nothing of ours").unwrap();
    let unknown = dump(&file, &mut Vec::new()).unwrap_err();
    assert!(matches!(unknown, InspectError::Unknown { .. }), "{unknown}");
    assert!(dumped(dir.path()).contains("unknown kind of file, 15 bytes"));
}
