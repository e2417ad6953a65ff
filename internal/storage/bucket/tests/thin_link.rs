//! A broker with 64 partitions behind 2 Mbit/s, and 150 ms for each request.

use std::time::Duration;

use ottla_conformance as conformance;
use ottla_records::LogId;
use ottla_simulator::simulate;
use ottla_storage::{BucketCall, Clock, LogSettings, Storage};
use ottla_storage_bucket::{
    BucketOptions, CopyOptions,
    cuts::{self, Target},
};

use crate::harness::{Machine, Store, block_on, pass_seconds};

/// A broker with default settings, whose bucket has everything.
fn start(seed: u64) -> (Machine, Store, Vec<LogId>) {
    let mut machine = Machine::new(seed);
    machine.copy = CopyOptions::default();
    machine.settings = LogSettings::default();
    machine.bucket_options = BucketOptions::new("sim://bucket", 64 << 20);
    let store = machine.open();
    let logs = Vec::from_iter((1..=64).map(|number| store.create(number)));
    store.cut();
    (machine, store, logs)
}

fn slow_down(machine: &Machine) {
    machine.sim.set_delay(Duration::from_millis(150));
    machine.sim.set_upload_rate(250_000);
}

fn fill(store: &Store, logs: &[LogId], megabytes: usize) {
    for log in logs.iter().cycle().take(megabytes * 20) {
        store.append(*log, &"x".repeat(50_000));
    }
}

fn counts(store: &Store, logs: &[LogId]) -> Vec<i64> {
    Vec::from_iter(logs.iter().map(|log| store.log(*log).bounds().high_watermark.0))
}

#[test]
fn the_copy_stays_younger_than_20_seconds_after_a_restart_and_during_its_base() {
    simulate(1, |seed| {
        for is_crash in [false, true] {
            let (machine, store, logs) = start(seed);
            fill(&store, &logs, 20);
            store.cut();
            if is_crash {
                drop(store)
            } else {
                store.close()
            }
            slow_down(&machine);
            let began = machine.clock.monotonic();
            let bases = cuts::bases(&machine.other().bucket()).unwrap();
            let store = machine.try_open(None).unwrap();
            let mut oldest = Duration::ZERO;
            for log in logs.iter().cycle().take(240) {
                store.append(*log, &"y".repeat(50_000));
                pass_seconds(1);
                let lag = store.storage.backup().unwrap().lag;
                oldest = oldest.max(lag.unwrap_or(machine.clock.monotonic() - began));
            }
            println!("after a {}: {oldest:?}", if is_crash { "crash" } else { "stop" });
            assert!(oldest <= Duration::from_secs(20));
            assert_eq!(cuts::bases(&machine.other().bucket()).unwrap().len(), bases.len() + 1);
            assert_eq!(store.storage.backup().unwrap().calls[BucketCall::Put as usize].errors, 0);
            pass_seconds(10);
            assert_eq!(counts(&machine.restore(Target::Newest).unwrap(), &logs), counts(&store, &logs));
        }
    });
}

#[test]
fn a_stop_uploads_while_bytes_move_and_fails_if_the_copy_is_incomplete() {
    simulate(1, |seed| {
        // Without a pause, the broker still takes the link for a fast one, and wastes an attempt.
        for (pause, megabytes, seconds) in [(15, 6, 24..30), (0, 6, 24..45), (15, 30, 100..101)] {
            let (machine, store, logs) = start(seed);
            pass_seconds(pause);
            slow_down(&machine);
            fill(&store, &logs, megabytes);
            let began = machine.clock.monotonic();
            let written = counts(&store, &logs);
            let failure = store.stop();
            let took = (machine.clock.monotonic() - began).as_secs();
            assert!(seconds.contains(&took), "{megabytes} MB took {took} s: {failure:?}");
            let is_complete = counts(&machine.restore(Target::Newest).unwrap(), &logs) == written;
            assert_eq!(is_complete, megabytes == 6);
            assert_eq!(failure.is_some_and(|it| it.contains("bucket.stop.timeout.ms")), !is_complete);
        }
    });
}

#[test]
fn a_stop_outlasts_a_short_outage_and_names_the_error_of_a_long_one() {
    simulate(1, |seed| {
        for (seconds, expected) in [(5, None), (60, Some("cannot use the bucket: 503 Service Unavailable"))] {
            let (machine, store, logs) = start(seed);
            machine.sim.set_down(true);
            store.append(logs[0], "a");
            let failure = std::thread::scope(|scope| {
                scope.spawn(|| {
                    pass_seconds(seconds);
                    machine.sim.set_down(false);
                });
                store.stop()
            });
            assert_eq!(failure.as_deref(), expected);
            assert_eq!(
                machine.restore(Target::Newest).unwrap().values(logs[0]).len(),
                usize::from(seconds == 5)
            );
        }
    });
}

/// Prints the figures of `bench/bucket/README.md`.
#[test]
#[ignore = "measures for minutes"]
fn uploaded_bytes_for_each_stored_byte_of_500_slow_partitions() {
    simulate(1, |seed| {
        for bytes_per_base in [2000, 10_000] {
            let mut machine = Machine::new(seed);
            machine.settings = LogSettings::default();
            machine.options.wal_file_bytes = 4 << 20;
            machine.bucket_options = BucketOptions::new("sim://bucket", 64 << 20);
            let store = machine.open();
            let logs = block_on(store.storage.topics().create(conformance::topic(1, 500))).unwrap().logs;
            for _ in 0..50 {
                logs.iter().for_each(|log| _ = store.append(*log, &"x".repeat(bytes_per_base)));
                store.base();
            }
            let stored = logs.iter().map(|log| store.log(*log).size()).sum::<u64>() as f64;
            let ratio = |folder| {
                let keys = machine.sim.keys().into_iter().filter(|key| key.starts_with(folder));
                keys.map(|key| machine.sim.object(&key).unwrap().len()).sum::<usize>() as f64 / stored
            };
            println!("{bytes_per_base} bytes: {:.2}, of which pieces {:.2}", ratio(""), ratio("data"));
            assert!(ratio("data") < 2.5);
        }
    });
}
