//! A new backup gets no deleted records, and a running one loses them after a day and its history.

use std::{fs, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{BatchBuilder, Batches, LogId, NewRecord, Offset, Outcome, ProducerInstance, Sequence};
use ottla_simulator::simulate;
use ottla_storage::{
    CleanerPace, Clock, Compaction, CompactionScope, LogSettings, NewTopic, ORDER_TOPIC, ORDER_VIEW,
    ReadRequest, SettingsOwner, Storage, StoredSettings, TransactionChange, TransactionRow,
};
use ottla_storage_bucket::{CopyOptions, cuts::Target};
use ottla_storage_local::{Options, Sorting};
use ottla_storage_tools::{backup_with, inspect, restore};

use crate::harness::{Machine, Store, batch, block_on, pass_seconds};

const CUT: LogId = LogId(1);
const EMPTIED: LogId = LogId(2);
const COMPACTED: LogId = LogId(3);
const DELETED: LogId = LogId(4);
const MARKERS: [&str; 6] =
    ["secret-head", "secret-batch", "secret-emptied", "secret-value", "secret-topic", "secret-row"];
const CODE: &str = "backup-has-deleted-records";

fn settings(log: LogId) -> LogSettings {
    let compaction = Compaction {
        dirty_ratio: 0.5,
        min_lag: Duration::ZERO,
        max_lag: None,
        delete_retention: Duration::from_hours(24),
        scope: CompactionScope::AllRecords,
    };
    LogSettings { compaction: (log == COMPACTED).then_some(compaction), ..LogSettings::default() }
}

fn open_logs(store: &Store) {
    for log in [CUT, EMPTIED, COMPACTED] {
        store.log(log).set_settings(settings(log));
    }
}

fn append(store: &Store, log: LogId, key: Option<&str>, values: &[Option<&str>]) {
    let mut builder = BatchBuilder::new();
    let timestamp = store.storage.logs().time().wall();
    for value in values.iter().map(|value| value.map(str::as_bytes)) {
        builder.push(&NewRecord { timestamp, key: key.map(str::as_bytes), value, headers: &[] }).unwrap();
    }
    store.try_append(log, builder.build().unwrap()).unwrap();
}

fn begin_transaction(store: &Store, log: LogId) -> ProducerInstance {
    let producer = ProducerInstance::new(7, 0);
    let mut builder = BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(0)).transactional();
    builder.push(&NewRecord { value: Some(b"open"), ..NewRecord::default() }).unwrap();
    store.try_append(log, builder.build().unwrap()).unwrap();
    producer
}

fn store_transaction(store: &Store, producer: ProducerInstance, outcome: Option<Outcome>) {
    let now = store.storage.logs().time().wall();
    let row = TransactionRow {
        id: "id".into(),
        producer,
        previous: None,
        is_previous_fenced: false,
        timeout_ms: 60_000,
        started_at: Some(now),
        outcome,
        updated_at: now,
    };
    let change = TransactionChange { row, partitions: Vec::new(), offsets: None };
    block_on(store.storage.groups().change_transaction(change)).unwrap();
}

fn set_row(store: &Store, value: Option<String>) {
    let row = StoredSettings::from_iter(value.map(|value| ("name".into(), value)));
    block_on(store.storage.settings().replace_settings(SettingsOwner::Group("g".into()), row, 0)).unwrap();
}

fn plant(store: &Store) {
    assert_eq!([1, 2, 3, 4].map(|number| store.create(number)), [CUT, EMPTIED, COMPACTED, DELETED]);
    open_logs(store);
    store.append(CUT, "secret-head");
    append(store, CUT, None, &[Some("secret-batch"), Some("first")]);
    store.append(EMPTIED, "secret-emptied");
    store.append(DELETED, "secret-topic");
    append(store, COMPACTED, Some("cleared"), &[Some("secret-value")]);
    append(store, COMPACTED, Some("other"), &[Some("stays")]);
    store.append(CUT, "second");
    set_row(store, Some("secret-row".repeat(2000)));
}

fn delete(store: &Store) {
    store.delete_records(CUT, Offset(2));
    store.delete_records(EMPTIED, Offset(1));
    append(store, COMPACTED, Some("cleared"), &[None]);
    block_on(store.storage.topics().mark_deleting(conformance::topic(4, 1).id)).unwrap();
    block_on(store.storage.delete_log(&store.log(DELETED))).unwrap();
    set_row(store, None);
}

/// A broker without a bucket, whose files still have the deleted records.
fn after_deletions(seed: u64, sorting: Sorting) -> (Machine, Store) {
    let mut machine = Machine::new(seed);
    machine.options.sorting = sorting;
    let store = machine.open_without_bucket();
    plant(&store);
    pass_seconds(2);
    delete(&store);
    (machine, store)
}

fn markers_in(files: &[Vec<u8>]) -> Vec<&'static str> {
    let texts = Vec::from_iter(files.iter().map(|bytes| String::from_utf8_lossy(bytes)));
    MARKERS.into_iter().filter(|marker| texts.iter().any(|text| text.contains(marker))).collect()
}

fn objects(machine: &Machine) -> Vec<Vec<u8>> {
    machine.sim.keys().iter().filter_map(|key| machine.sim.object(key)).map(Vec::from).collect()
}

fn files(machine: &Machine) -> Vec<Vec<u8>> {
    let (_, mut paths) = ottla_storage_tools::target::contents(&*machine.disk, machine.path()).unwrap();
    paths.sort();
    paths.iter().filter_map(|path| fs::read(path).ok()).collect()
}

fn check_kept(restored: &Store) {
    assert_eq!(restored.values(CUT), ["first", "second"]);
    assert_eq!(restored.values(COMPACTED), ["stays"]);
    let bounds = [CUT, EMPTIED, COMPACTED].map(|log| restored.log(log).bounds());
    assert_eq!(bounds.map(|it| (it.log_start.0, it.high_watermark.0)), [(2, 4), (1, 1), (0, 3)]);
}

fn back_up(machine: &Machine) -> (Machine, Option<String>) {
    let copy = machine.other();
    let summary = backup_with(machine.path(), copy.path(), &|topic, at, _| settings(topic.logs[at])).unwrap();
    inspect::check(copy.path(), &mut |problem| panic!("{problem}")).unwrap();
    (copy, summary.unerased)
}

#[test]
fn a_new_continuous_backup_has_no_deleted_records() {
    simulate(2, |seed| {
        for sorting in [Sorting::ByLoad, Sorting::Never] {
            let (mut machine, store) = after_deletions(seed, sorting);
            store.close();
            assert!(markers_in(&files(&machine)).ends_with(&MARKERS[1..5]));
            machine.copy = CopyOptions::default();
            let store = machine.try_open(None).unwrap();
            // No cut needs this record, so it must not hold its segment back.
            store.append(store.create(5), "new");
            pass_seconds(1);
            open_logs(&store);
            store.cut();
            assert_eq!(markers_in(&objects(&machine)), [""; 0], "{sorting:?}");
            assert_eq!(store.cases(CODE), [""; 0]);
            check_kept(&machine.restore(Target::Newest).unwrap());
        }
    });
}

#[test]
fn a_one_time_backup_has_no_deleted_records_and_leaves_its_original_alone() {
    simulate(2, |seed| {
        for sorting in [Sorting::ByLoad, Sorting::Never] {
            let (machine, store) = after_deletions(seed, sorting);
            let of_running = back_up(&machine);
            store.close();
            let before = files(&machine);
            assert!(markers_in(&before).ends_with(&MARKERS[1..5]));
            let of_stopped = back_up(&machine);
            assert!(files(&machine) == before);
            for (copy, unerased) in [of_running, of_stopped] {
                assert_eq!((markers_in(&files(&copy)), unerased), (Vec::new(), None), "{sorting:?}");
                let restored = machine.other();
                restore(copy.path(), restored.path()).unwrap();
                check_kept(&restored.open_without_bucket());
            }
        }
    });
}

#[test]
fn a_tombstone_outlasts_a_backup_and_expires_after_the_restore() {
    simulate(1, |seed| {
        let (machine, store) = after_deletions(seed, Sorting::ByLoad);
        append(&store, COMPACTED, Some("last"), &[Some("value")]);
        let (copy, _) = back_up(&machine);
        let has_tombstone = |store: &Store| {
            let read = conformance::read(store.log(COMPACTED), ReadRequest::new(Offset(2), 1 << 20));
            let first = Batches::new(conformance::bytes(&block_on(read).unwrap())).next().unwrap().unwrap();
            first.header().base_offset == Offset(2) && first.header().record_count == 1
        };
        copy.clock.shift.advance(Duration::from_hours(48));
        let restored = copy.open_without_bucket();
        open_logs(&restored);
        let pace = CleanerPace { backoff: Duration::from_secs(1), bytes_per_second: f64::MAX };
        restored.storage.set_cleaner_pace(pace);
        for (hours, is_kept) in [(0, true), (23, true), (2, false)] {
            copy.clock.shift.advance(Duration::from_hours(hours));
            pass_seconds(10);
            assert_eq!(has_tombstone(&restored), is_kept, "{hours}");
        }
    });
}

#[test]
fn a_one_time_backup_ends_the_transactions_of_an_ordered_topic_in_its_view_too() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let store = machine.open_without_bucket();
        let [log, view] =
            [(1, ORDER_VIEW, "topic-2"), (2, ORDER_TOPIC, "topic-1")].map(|(number, name, other)| {
                let settings = [(name.into(), other.into())].into();
                let row = block_on(
                    store.storage.topics().create(NewTopic { settings, ..conformance::topic(number, 1) }),
                );
                row.unwrap().logs[0]
            });
        for id in [log, view] {
            store.append(id, "secret-head");
            store.append(id, "kept");
            store.delete_records(id, Offset(1));
        }
        let producer = begin_transaction(&store, log);
        begin_transaction(&store, view);
        let (_, unerased) = back_up(&machine);
        let reason = "cannot erase the deleted records: producer 7 has an open transaction from offset 2";
        assert_eq!(unerased.unwrap(), format!("log 1: {reason}; log 2: {reason}"));

        store_transaction(&store, producer, None);
        let (copy, unerased) = back_up(&machine);
        assert_eq!((markers_in(&files(&copy)), unerased), (Vec::new(), None));
        let restored = copy.open_without_bucket();
        for id in [log, view] {
            assert_eq!(restored.log(id).bounds().last_stable, Offset(4));
            assert_eq!(restored.values(id)[0], "kept");
        }
    });
}

#[test]
fn a_one_time_backup_ends_the_transactions_that_would_keep_deleted_records() {
    simulate(1, |seed| {
        for outcome in [None, Some(Outcome::Commit)] {
            let (machine, store) = after_deletions(seed, Sorting::ByLoad);
            store_transaction(&store, begin_transaction(&store, CUT), outcome);
            let (copy, unerased) = back_up(&machine);
            assert_eq!((markers_in(&files(&copy)), unerased), (Vec::new(), None));
            let restored = copy.open_without_bucket();
            assert_eq!(restored.log(CUT).bounds().last_stable, Offset(6));
            // The rewrite drops aborted batches.
            assert_eq!(restored.values(CUT).contains(&"open".into()), outcome.is_some());
            assert_eq!(store.log(CUT).open_transactions().len(), 1);
        }
    });
}

#[test]
fn a_backup_begins_despite_an_open_transaction_and_says_what_it_has_kept() {
    simulate(1, |seed| {
        let (mut machine, store) = after_deletions(seed, Sorting::ByLoad);
        // It has no id, so nothing ever ends it.
        begin_transaction(&store, CUT);
        store.close();
        let (copy, unerased) = back_up(&machine);
        assert_eq!(markers_in(&files(&copy)), MARKERS[..2]);
        assert!(unerased.unwrap().starts_with("log 1: "));

        machine.copy = CopyOptions { max_lag: Some(Duration::from_secs(10)), ..CopyOptions::default() };
        let store = machine.try_open(None).unwrap();
        open_logs(&store);
        pass_seconds(25);
        assert_eq!(store.storage.backup().unwrap().copied_at, None);
        store.try_append(EMPTIED, batch(machine.clock.wall(), None, "accepted")).unwrap();
        pass_seconds(15);
        assert_eq!(markers_in(&objects(&machine)), ["secret-batch"]);
        let [case] = &store.cases(CODE)[..] else { panic!() };
        assert!(case.starts_with("log 1: "), "{case}");
        assert_eq!(machine.restore(Target::Newest).unwrap().values(EMPTIED), ["accepted"]);

        // A restart continues the backup, and so erases nothing first.
        store.close();
        let began = machine.clock.monotonic();
        let store = machine.open();
        assert!(machine.clock.monotonic() - began < Duration::from_secs(5));
        assert_eq!(store.cases(CODE), [""; 0]);
    });
}

#[test]
fn an_idle_broker_erases_its_bucket_after_a_day_and_the_history() {
    simulate(1, |seed| {
        let options = Options { retention_interval: Duration::from_secs(5), ..Machine::new(seed).options };
        let machine = Machine { options, copy: CopyOptions::default(), ..Machine::new(seed) };
        let store = machine.open();
        plant(&store);
        // Its piece keeps the shared object alive.
        let other = store.create(5);
        store.append(other, "other");
        store.base();
        store.close();
        // This start uploads the whole database with the row.
        let store = machine.open();
        open_logs(&store);
        store
            .storage
            .set_cleaner_pace(CleanerPace { backoff: Duration::from_secs(5), bytes_per_second: f64::MAX });
        delete(&store);
        let pass_hours = |hours: u32| {
            for _ in 0..hours * 12 {
                machine.clock.shift.advance(Duration::from_secs(294));
                pass_seconds(6);
            }
        };
        pass_hours(23);
        assert_eq!(markers_in(&objects(&machine)), MARKERS);
        pass_hours(25);
        assert_eq!(markers_in(&objects(&machine)), [""; 0]);
        let restored = machine.restore(Target::Newest).unwrap();
        check_kept(&restored);
        assert_eq!(restored.values(other), ["other"]);
    });
}
