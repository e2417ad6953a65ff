//! The tools on a data directory with evicted segments.

use std::{collections::HashMap, fs, path::PathBuf};

use ottla_records::{
    BatchBuilder, BatchHeader, LeaderEpoch, LogId, NewRecord, Offset, ProducerInstance, Sequence,
    TimestampMs,
    control::{abort_batch, commit_batch},
};
use ottla_storage::{AbortedSearch, LogSettings, Produced, Stamp, Storage, Tiering};
use ottla_storage_bucket::cuts::Target;
use ottla_storage_tools::{
    backup, inspect,
    offline::StoredData,
    repair::{Repair, RepairError},
};
use ottla_testing_internal::eventually;

use super::{NOTHING_LOCAL, fill, local_start, machine, tiered};
use crate::harness::{Machine, Store, block_on, change};

const PAUSED: Tiering = Tiering { is_paused: true, ..NOTHING_LOCAL };

/// A stopped broker whose log has the offsets before 30 only in the bucket.
fn evicted() -> (Machine, LogId, Vec<String>) {
    let machine = Machine { settings: tiered(PAUSED), ..machine(1) };
    let store = machine.open();
    let (log, values) = fill(&store, 1, tiered(NOTHING_LOCAL));
    store.base();
    assert!(eventually(|| local_start(&store, log) == 30));
    store.close();
    (machine, log, values)
}

fn file(machine: &Machine, log: LogId, base: i64, suffix: &str) -> PathBuf {
    machine.path().join(format!("logs/{log}/{base:020}.{suffix}"))
}

fn damage_first_batch(machine: &Machine, log: LogId, base: i64) {
    change(&file(machine, log, base, "log"), |bytes| bytes[65] ^= 1);
}

fn check(machine: &Machine) -> inspect::Summary {
    assert!(!Repair::plan(machine.path()).unwrap().is_needed());
    inspect::check(machine.path(), &mut |problem| panic!("{problem}")).unwrap()
}

fn repair(machine: &Machine) {
    let repair = Repair::plan(machine.path()).unwrap();
    assert!(repair.to_string().contains("has a copy in a bucket"), "{repair}");
    repair.apply().unwrap();
    check(machine);
}

fn assert_needs_bucket(machine: &Machine) {
    let planned = Repair::plan(machine.path());
    assert!(matches!(planned, Err(RepairError::NeedsBucket { .. })), "{planned:?}");
}

#[test]
fn no_tool_takes_remote_files_for_lost() {
    let (machine, ..) = evicted();
    let summary = check(&machine);
    assert_eq!((summary.remote_files, summary.batches, summary.unknown_files), (9, 5, 0));
    assert!(!summary.to_string().contains("all is well"), "{summary}");
    let mut dump = Vec::new();
    inspect::dump(machine.path(), &mut dump).unwrap();
    assert_eq!(String::from_utf8(dump).unwrap().matches("remote file=logs/").count(), 9);
    let other = machine.other();
    let refusals = [
        backup(machine.path(), other.path()).unwrap_err().to_string(),
        StoredData::open(machine.path()).err().unwrap().to_string(),
    ];
    assert!(refusals.iter().all(|it| it.contains("ottla storage restore URL")), "{refusals:?}");
    other.take_over(Target::Newest).close();
    assert_eq!(check(&other).remote_files, 12);
}

#[test]
fn a_backup_without_remote_files_can_get_its_own_bucket() {
    let original = machine(1);
    let copy = machine(2);
    let store = original.open();
    let (log, values) = fill(&store, 1, tiered(PAUSED));
    store.base();
    backup(original.path(), copy.path()).unwrap();
    copy.open().close();
    assert_eq!(copy.restore(Target::Newest).unwrap().values(log), values);
}

#[test]
fn a_repair_keeps_the_remote_segments() {
    for is_cut in [false, true] {
        let (machine, log, mut values) = evicted();
        if is_cut {
            let segment = fs::File::options().write(true).open(file(&machine, log, 30, "log"));
            segment.unwrap().set_len(4500).unwrap();
        } else {
            damage_first_batch(&machine, log, 30);
        }
        values.remove(if is_cut { 34 } else { 30 });
        repair(&machine);
        // The start must not take the shorter file for a damaged one.
        machine.sim.set_down(true);
        drop(machine.try_open(None).unwrap());
        machine.sim.set_down(false);
        assert_eq!(machine.open().values(log), values);
        assert_eq!(machine.restore(Target::Newest).unwrap().values(log), values);
    }
}

#[test]
fn a_repair_without_the_catalog_or_the_checkpoint_is_refused() {
    for lost in ["state.db", "checkpoint"] {
        let (machine, log, values) = evicted();
        fs::rename(machine.path().join(lost), machine.path().join("moved")).unwrap();
        assert_needs_bucket(&machine);
        assert_eq!(machine.other().take_over(Target::Newest).values(log), values);
    }
}

#[test]
fn a_repair_of_a_truncated_database_keeps_the_remote_segments() {
    let (machine, ..) = evicted();
    let state = fs::File::options().write(true).open(machine.path().join("state.db")).unwrap();
    for pages in (0..state.metadata().unwrap().len() / 4096).rev().step_by(3) {
        state.set_len(pages * 4096).unwrap();
        match Repair::plan(machine.path()) {
            Ok(repair) => assert!(repair.to_string().contains("No lost record"), "{pages}: {repair}"),
            Err(error) => assert!(matches!(error, RepairError::NeedsBucket { .. }), "{pages}: {error}"),
        }
    }
}

#[test]
fn a_repair_does_not_take_a_wholly_remote_log_for_empty() {
    let machine = evicted().0.other();
    machine.take_over(Target::Newest).close();
    fs::remove_file(machine.path().join("state.db")).unwrap();
    fs::remove_dir_all(machine.path().join("checkpoint")).unwrap();
    assert_needs_bucket(&machine);
}

/// Writes a batch for each word: a producer, and `r` for a record, `c` for a commit or `a` for an abort.
fn write(store: &Store, log: LogId, script: &str, sequences: &mut HashMap<i64, i32>) {
    for word in script.split(' ') {
        let ProducerInstance { id, epoch } = ProducerInstance::new(word[..1].parse().unwrap(), 0);
        let timestamp = TimestampMs(1);
        if word.ends_with('r') {
            let sequence = Sequence(*sequences.entry(id.0).and_modify(|it| *it += 1).or_default());
            let mut builder = BatchBuilder::new().producer(id, epoch, sequence).transactional();
            builder.push(&NewRecord { timestamp, key: None, value: Some(b"value"), headers: &[] }).unwrap();
            store.try_append(log, builder.build().unwrap()).unwrap();
        } else {
            let marker = if word.ends_with('c') { commit_batch } else { abort_batch };
            let bytes = marker(Offset::ZERO, LeaderEpoch(0), timestamp, (id, epoch), 0);
            let marker = Produced {
                header: BatchHeader::parse(&bytes).unwrap(),
                bytes,
                stamp: Stamp::Keep,
                order_view: None,
            };
            block_on(store.storage.append_marker(store.log(log), marker)).unwrap();
        }
    }
}

#[test]
fn a_repair_keeps_transactions_that_begin_in_remote_segments() {
    let machine = Machine { settings: tiered(PAUSED), ..machine(1) };
    let store = machine.open();
    let sequences = &mut HashMap::new();
    let log = store.create(1);
    let (other, _) = fill(&store, 2, tiered(PAUSED));
    write(&store, log, "1r 1a 2r 3r 4r 5r", sequences);
    store.log(log).set_settings(LogSettings { segment_bytes: 1, ..tiered(NOTHING_LOCAL) });
    assert!(eventually(|| {
        store.base();
        local_start(&store, log) == 6
    }));
    store.log(log).set_settings(tiered(PAUSED));
    write(&store, log, "2r 2a 3c 5a 3r 3a 1r", sequences);
    store.base();
    store.close();
    damage_first_batch(&machine, other, 0);
    repair(&machine);

    let store = machine.open();
    let open = Vec::from_iter(store.log(log).open_transactions().iter().map(|it| it.first.0));
    let search =
        block_on(store.log(log).find_aborted(AbortedSearch::new(Offset(0)..Offset(12), 99))).unwrap();
    let aborted = Vec::from_iter(search.into_found().iter().map(|(first, _)| first.0));
    assert_eq!((open, aborted), (vec![12, 4], vec![0, 2, 5, 10]));
    store.close();

    let index = file(&machine, log, 0, "txnindex");
    let intact = fs::read(&index).unwrap();
    fs::write(&index, []).unwrap();
    assert_needs_bucket(&machine);
    fs::write(&index, intact).unwrap();
    damage_first_batch(&machine, log, 6);
    assert_needs_bucket(&machine);
}
