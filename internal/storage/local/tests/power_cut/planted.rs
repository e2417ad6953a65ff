//! Plants bugs: if any sync of the store is left out, the test must notice it.

use std::path::Path;

use ottla_simulator::simulate;
use ottla_storage_local::Sorting;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Forgets, NOTHING, Op, Recording};

use super::{
    ROOT,
    load::{
        Load, buffered, bypassing, in_cached_commits, load, load_with, load_without_checkpoints, sealing,
    },
    try_images,
    verify::try_cut,
};

/// How many images are tried before a planted bug counts as unnoticed.
const IMAGES: usize = 4000;

/// The part of the data directory that contains a path, such as `wal`, and whether the path is that part
/// itself.
fn place(path: &Path) -> (&str, bool) {
    let mut parts = path.strip_prefix(ROOT).unwrap_or(Path::new("")).iter();
    let first = parts.next().and_then(|name| name.to_str()).unwrap_or("");
    (first, parts.next().is_none())
}

fn is_sync_of(op: &Op, path: &Path, extension: &str) -> bool {
    matches!(op, Op::Sync { .. }) && path.extension().is_some_and(|of| of == extension)
}

fn is_sync_dir(op: &Op, path: &Path, dir: &str, itself: bool) -> bool {
    matches!(op, Op::SyncDir(_)) && place(path) == (dir, itself)
}

/// Every sync of the store, named by what it protects. One is missing on purpose:
/// - The zeros of a new WAL file are synced only so that later writes change no metadata, which makes them
///   fast. Without that sync, each record would still be durable.
const PLANTED: [(&str, Forgets<'static>); 12] = [
    ("the data of a segment", &|op, path| is_sync_of(op, path, "log")),
    ("an offset index", &|op, path| is_sync_of(op, path, "index")),
    ("a time index", &|op, path| is_sync_of(op, path, "timeindex")),
    ("a new checkpoint file", &|op, path| is_sync_of(op, path, "tmp")),
    ("an increment of a checkpoint", &|op, path| is_sync_of(op, path, "checkpoint")),
    ("the data directory", &|op, path| is_sync_dir(op, path, "", true)),
    ("the entry of a log", &|op, path| is_sync_dir(op, path, "logs", true)),
    ("the entries of segments", &|op, path| is_sync_dir(op, path, "logs", false)),
    ("the entry of a WAL file", &|op, path| is_sync_dir(op, path, "wal", true)),
    ("the entry of a checkpoint file", &|op, path| is_sync_dir(op, path, "checkpoint", true)),
    ("a record of the WAL", &|op, _| matches!(op, Op::Write { durable: true, at: 1.., .. })),
    ("the header of a WAL file", &|op, _| matches!(op, Op::Write { durable: true, at: 0, .. })),
];

#[test]
fn each_forgotten_sync_is_noticed() {
    let loads = load(100, 4, 360);
    for (what, forgets) in PLANTED {
        let asked = loads.iter().flat_map(|load| load.record.iter()).any(|(op, path)| forgets(op, path));
        assert!(asked, "the load never syncs {what}");
        let failures = try_images(&loads, IMAGES, 7, forgets, true);
        assert!(!failures.is_empty(), "it went unnoticed that {what} was not synced");
    }
}

#[test]
fn each_forgotten_sync_of_a_run_is_noticed() {
    let loads = [load_without_checkpoints(bypassing())];
    assert_eq!(try_images(&loads, sample_or_full(20, 200), 7, NOTHING, true), [""; 0]);
    let of_runs = ["segment", "index", "of a log", "a record"];
    for (what, forgets) in PLANTED.iter().filter(|(what, _)| of_runs.iter().any(|it| what.contains(it))) {
        let failures = try_images(&loads, IMAGES, 7, forgets, true);
        assert!(!failures.is_empty(), "it went unnoticed that a run did not sync {what}");
    }
}

#[test]
fn each_forgotten_sync_of_sealing_and_sorting_is_noticed() {
    simulate(1, |_| {
        let loads = load_with(&sealing(Sorting::Random), 105, 4, 120);
        for extension in ["directory", "log", "checkpoint"] {
            let failures = try_images(&loads, IMAGES, 7, &|op, path| is_sync_of(op, path, extension), true);
            assert!(!failures.is_empty(), "it went unnoticed that a .{extension} file was not synced");
        }
    });
}

#[test]
fn a_forgotten_sync_of_a_cached_commit_is_noticed() {
    simulate(1, |_| {
        let loads = load_with(&in_cached_commits(), 107, 4, 120);
        let failures = try_images(&loads, IMAGES, 7, &|op, path| is_sync_of(op, path, "wal"), true);
        assert!(!failures.is_empty(), "it went unnoticed that a cached commit was not synced");
    });
}

#[test]
fn a_sealed_file_removed_before_its_checkpoint_is_noticed() {
    simulate(1, |_| {
        let load = load_with(&sealing(Sorting::Random), 106, 4, 120).remove(0);
        let mut ops = load.record.ops().to_vec();
        let mut moved = Vec::new();
        let mut checkpoint_at = 0;
        for (at, (op, path)) in load.record.iter().enumerate() {
            match op {
                Op::Write { .. } if place(path).0 == "checkpoint" => checkpoint_at = at,
                Op::Remove(path) if path.extension().is_some_and(|it| it == "wal") => {
                    ops[checkpoint_at..=at].rotate_right(1);
                    moved.push(checkpoint_at + 1);
                }
                _ => {}
            }
        }
        let load = Load { record: Recording::new(load.record.base().clone(), ops), ..load };
        let mut images = (0..40).flat_map(|choice| moved.iter().map(move |at| (*at, choice)));
        let is_missed = |what: String| what.contains("the file is missing");
        assert!(images.any(|(at, choice)| try_cut(&load, at, choice, NOTHING).is_err_and(is_missed)));
    });
}

#[test]
fn a_forgotten_sync_of_a_buffered_wal_is_noticed() {
    let loads = load_with(&buffered(), 104, 4, 120);
    assert!(!try_images(&loads, IMAGES, 7, &|op, path| is_sync_of(op, path, "wal"), true).is_empty());
}

#[test]
fn a_start_that_does_not_make_the_wal_it_found_durable_is_noticed() {
    // Only a write that was complete when the broker was killed is built on. So this tries several kills.
    let noticed = (110..130).any(|seed| {
        let after_kill =
            load(seed, 4, 120).split_off(2).into_iter().map(without_what_the_start_does_to_the_wal);
        !try_images(&after_kill.collect::<Vec<_>>(), 200, 7, NOTHING, true).is_empty()
    });
    assert!(noticed, "it went unnoticed that a start did not make the write-ahead log durable that it found");
}

/// Returns the load without the writes and syncs by which the start makes the write-ahead log durable. These
/// come before the sync of the directory.
fn without_what_the_start_does_to_the_wal(load: Load) -> Load {
    let is_over = |(op, path): (&Op, &Path)| is_sync_dir(op, path, "wal", true);
    let end = load.from + load.record.iter().skip(load.from).position(is_over).unwrap();
    // The first of these operations is the write that was in flight when the broker was killed.
    let is_left_out = |at: usize, path: &Path| (load.from + 1..end).contains(&at) && place(path).0 == "wal";
    let ops = load.record.iter().enumerate().filter(|(at, (_, path))| !is_left_out(*at, path));
    let ops = ops.map(|(_, (op, _))| op.clone()).collect();
    Load { record: Recording::new(load.record.base().clone(), ops), ..load }
}

#[test]
fn a_forgotten_sync_of_the_whole_file_system_is_noticed() {
    let loads = load(101, 24, 360);
    let failures = try_images(&loads, IMAGES, 7, &|op, _| matches!(op, Op::SyncFs), true);
    assert!(!failures.is_empty(), "it went unnoticed that the file system was not synced");
}

#[test]
fn a_checkpoint_renamed_before_it_is_synced_is_noticed() {
    let noticed = load(102, 4, 60).into_iter().any(|load| {
        let (record, windows) = sync_after_rename(&load.record);
        let load = Load { record, ..load };
        // The bug shows only during the delayed sync.
        let mut images = (0..40).flat_map(|choice| windows.iter().map(move |at| (*at, choice)));
        images.any(|(at, choice)| try_cut(&load, at, choice, NOTHING).is_err())
    });
    assert!(noticed, "it went unnoticed that checkpoints were renamed before they were synced");
}

/// Returns the record with the syncs of new checkpoint files delayed until after their renames, and the
/// positions of these syncs.
fn sync_after_rename(record: &Recording) -> (Recording, Vec<usize>) {
    let mut ops = Vec::new();
    let mut windows = Vec::new();
    let mut late = None;
    for (op, path) in record.iter() {
        if is_sync_of(op, path, "tmp") {
            late = Some(op.clone());
            continue;
        }
        ops.push(op.clone());
        if matches!(op, Op::Rename(from, _) if from.extension().is_some_and(|of| of == "tmp")) {
            windows.push(ops.len());
            ops.extend(late.take());
        }
    }
    (Recording::new(record.base().clone(), ops), windows)
}

#[test]
fn a_deletion_that_is_not_synced_is_noticed() {
    // A load may end before it has removed the row of a deleted log. So this tries several loads.
    let noticed = (103..123).flat_map(|seed| load(seed, 6, 240)).any(|load| {
        let (record, drops) = without_syncs_of_deletions(&load);
        let load = Load { record, ..load };
        let mut images = drops.into_iter().flat_map(|at| (0..8).map(move |choice| (at, choice)));
        let wrong = |what: String| what.contains("of a log that is gone");
        images.any(|(at, choice)| try_cut(&load, at, choice, NOTHING).is_err_and(wrong))
    });
    assert!(noticed, "it went unnoticed that a deletion was not synced");
}

/// Returns the record with each removal of a log's directory delayed until a log's row is removed, and the positions
/// of those moments. So neither the sync of the deletion nor that of a checkpoint covers the removal.
fn without_syncs_of_deletions(load: &Load) -> (Recording, Vec<usize>) {
    let mut ops = Vec::new();
    let mut delayed = Vec::new();
    let mut drops = Vec::new();
    for op in load.record.ops() {
        match op {
            Op::RemoveDir(_) => delayed.push(op.clone()),
            Op::Mark(mark) if load.history.is_drop(*mark) && !delayed.is_empty() => {
                ops.append(&mut delayed);
                ops.push(op.clone());
                drops.push(ops.len());
            }
            _ => ops.push(op.clone()),
        }
    }
    (Recording::new(load.record.base().clone(), ops), drops)
}
