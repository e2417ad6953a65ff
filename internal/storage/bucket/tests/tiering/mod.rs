//! Tiered storage: which segments leave the disk, and the conformance suite on evicted records.

pub mod small_disk;
mod tools;

use std::time::Duration;

use ottla_conformance as conformance;
use ottla_records::{LogId, Offset};
use ottla_simulator::simulate;
use ottla_storage::{Log, LogSettings, Tiering};
use ottla_storage_bucket::cuts::Target;

use crate::harness::{Machine, Store, block_on, pass_seconds};

const NOTHING_LOCAL: Tiering = Tiering { local_bytes: Some(0), local_age: None, is_paused: false };

/// A segment has ten records of 1000 bytes.
fn tiered(tiering: Tiering) -> LogSettings {
    LogSettings { segment_bytes: 11_000, tiering: Some(tiering), ..LogSettings::default() }
}

/// Writes three closed segments, and half of a fourth.
fn fill(store: &Store, topic: u8, settings: LogSettings) -> (LogId, Vec<String>) {
    let log = store.create(topic);
    let values = Vec::from_iter((0..35).map(|number| format!("{number:1000}")));
    store.log(log).set_settings(settings);
    for value in &values {
        store.append(log, value);
    }
    (log, values)
}

fn local_start(store: &Store, log: LogId) -> i64 {
    store.log(log).tiers().unwrap().local_start.0
}

/// Its batches go straight into segments.
fn machine(seed: u64) -> Machine {
    let mut machine = Machine::new(seed);
    machine.options.bypass_bytes = Some(0);
    machine
}

#[test]
fn local_retention_evicts_by_size_and_by_age() {
    simulate(1, |seed| {
        let store = small_disk::with_size(machine(seed), 1 << 30).open();
        let logs = [
            tiered(Tiering { local_bytes: Some(15_000), ..Tiering::default() }),
            tiered(Tiering { local_age: Some(Duration::from_secs(100)), ..Tiering::default() }),
            tiered(Tiering::default()),
            tiered(Tiering { is_paused: true, ..NOTHING_LOCAL }),
            LogSettings { tiering: None, ..tiered(NOTHING_LOCAL) },
        ];
        let logs = Vec::from_iter((1..).zip(logs).map(|(topic, settings)| fill(&store, topic, settings)));
        for expected in [[20, 0, 0, 0, 0], [20, 30, 0, 0, 0]] {
            pass_seconds(70);
            assert_eq!(Vec::from_iter(logs.iter().map(|(log, _)| local_start(&store, *log))), expected);
        }
        for (log, values) in &logs {
            assert_eq!(store.values(*log), *values);
        }
        let copied_ends =
            logs.iter().map(|(log, _)| store.log(*log).tiers().unwrap().copied_end.map(|it| it.0));
        assert_eq!(Vec::from_iter(copied_ends), [Some(30), Some(30), Some(30), Some(30), None]);
        let first = store.log(logs[0].0);
        assert_eq!(first.local_size() * 35, first.size() * 15);
    });
}

#[test]
fn an_outage_stops_eviction_but_not_retention() {
    simulate(1, |seed| {
        let machine = machine(seed);
        let store = machine.open();
        machine.sim.set_down(true);
        let (log, values) = fill(&store, 1, tiered(NOTHING_LOCAL));
        pass_seconds(70);
        assert_eq!(local_start(&store, log), 0);
        machine.sim.set_down(false);
        store.base();
        pass_seconds(1);
        assert_eq!(local_start(&store, log), 30);

        machine.sim.set_down(true);
        store.log(log).set_settings(LogSettings { retention_bytes: Some(15_000), ..tiered(NOTHING_LOCAL) });
        pass_seconds(2);
        assert_eq!(store.log(log).bounds().log_start, Offset(20));
        machine.sim.set_down(false);
        store.log(log).set_settings(LogSettings::default());
        pass_seconds(70);
        assert_eq!(store.log(log).tiers().unwrap().remote_bytes, 0, "an untiered log is downloaded");
        assert_eq!(store.values(log), values[20..]);
    });
}

#[test]
fn a_deleted_head_leaves_the_bucket_too() {
    for settings in [tiered(NOTHING_LOCAL), LogSettings { tiering: None, ..tiered(NOTHING_LOCAL) }] {
        simulate(1, |seed| {
            let mut machine = machine(seed);
            machine.copy.base_interval = Duration::from_mins(15);
            let store = machine.open();
            let (log, values) = fill(&store, 1, settings.clone());
            pass_seconds(70);
            let size = store.log(log).size();
            let evicted_end = local_start(&store, log);
            store.delete_records(log, Offset(5));
            store.base();
            pass_seconds(5);
            machine.clock.shift.advance(Duration::from_hours(23));
            pass_seconds(70);
            machine.clock.shift.advance(Duration::from_mins(30));
            pass_seconds(70);
            assert_eq!(store.log(log).size() * 35, size * 30);
            assert_eq!(local_start(&store, log), evicted_end.max(5));
            let restored = machine.other().take_over(Target::Newest);
            assert_eq!(restored.log(log).size() * 35, size * 30);
            assert_eq!(restored.values(log), values[5..]);
        });
    }
}

/// Waits until all records of a log are only in the bucket.
fn evict_all(log: &dyn Log) {
    log.set_settings(LogSettings { segment_bytes: 1, ..tiered(NOTHING_LOCAL) });
    let is_evicted = || log.is_deleted() || log.tiers().unwrap().local_start == log.bounds().high_watermark;
    for seconds in (0..).take_while(|_| !is_evicted()) {
        assert!(seconds < 200, "{:?} of {:?}", log.tiers(), log.bounds());
        pass_seconds(1);
    }
    log.set_settings(LogSettings { index_interval_bytes: 300, ..tiered(NOTHING_LOCAL) });
}

#[test]
fn evicted_records_conform() {
    simulate(1, |seed| {
        conformance::before_each_read(evict_all);
        let [logs, times, reopening] = [seed; 3].map(machine).map(|mut machine| {
            (machine.copy.interval, machine.copy.base_interval) =
                (Duration::from_secs(1), Duration::from_secs(1));
            machine
        });
        let store = logs.open();
        block_on(conformance::logs(&store.storage));
        store.close();
        let store = times.open();
        block_on(conformance::times(&store.storage));
        store.close();
        let open = || {
            let Machine { options, copy, .. } = &reopening;
            ottla_storage_bucket::open(
                reopening.environment(),
                reopening.path(),
                options,
                reopening.bucket(),
                copy,
                None,
            )
        };
        // Opening blocks, which a task must not.
        block_on(conformance::reopening(async || {
            std::thread::scope(|it| it.spawn(open).join()).unwrap().unwrap().0
        }));
    });
}
