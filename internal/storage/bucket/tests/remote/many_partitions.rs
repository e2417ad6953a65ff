//! The reads of many remote partitions wait for the bucket together. Time is simulated, so it counts the rounds of requests.

use std::{sync::Arc, thread, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{Batches, LogId, Offset, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::{BucketCall, Clock, Log, ReadRequest, Storage, Tiering, TimeQuery};
use ottla_storage_bucket::{Bucket, BucketOptions, Copier, cuts::Target};
use ottla_storage_local::LocalStorage;

use super::fill;
use crate::harness::{Machine, Store, batch, block_on, pass_seconds};

const ROUND: Duration = Duration::from_millis(150);
/// The bucket's share of the default budget, and of the smallest one.
const DEFAULT_MEMORY: usize = 64 << 20;
const LEAST_MEMORY: usize = 8 << 20;

struct Tiered {
    storage: LocalStorage,
    copier: Arc<Copier>,
    machine: Machine,
    logs: Vec<Arc<dyn Log>>,
    memory_bytes: usize,
}

impl Drop for Tiered {
    fn drop(&mut self) {
        self.copier.abandon();
        let _ = block_on(self.storage.close());
    }
}

impl Tiered {
    /// Each log has one segment, which is only in the bucket.
    fn new(seed: u64, memory_bytes: usize, logs: u8, fill: impl Fn(&Store, LogId)) -> Self {
        let mut first = Machine::new(seed);
        first.settings.segment_bytes = 8 << 20;
        let store = first.open();
        let logs = Vec::from_iter((1..=logs).map(|number| store.create(number)));
        logs.iter().for_each(|log| fill(&store, *log));
        store.base();
        store.close();
        let mut machine = first.other();
        machine.settings.tiering = Some(Tiering::default());
        machine.take_over(Target::Newest).close();
        let bucket =
            Bucket::new(machine.sim.objects(), BucketOptions::new("sim://bucket", memory_bytes)).unwrap();
        let (storage, copier) = ottla_storage_bucket::open(
            machine.environment(),
            machine.path(),
            &machine.options,
            bucket,
            &machine.copy,
            None,
        )
        .unwrap();
        let logs = Vec::from_iter(logs.iter().map(|log| storage.open_log(*log, machine.settings.clone())));
        pass_seconds(5);
        assert!(logs.iter().all(|log| log.local_size() == 0));
        machine.sim.set_delay(ROUND);
        Self { storage, copier, machine, logs, memory_bytes }
    }

    /// Returns the rounds and the downloads of `work`.
    fn count(&self, work: impl FnOnce()) -> (u64, u64) {
        let now = || (self.machine.clock.monotonic(), self.machine.sim.requests(BucketCall::Get));
        let before = now();
        work();
        assert_eq!(self.storage.backup().unwrap().calls[BucketCall::Get as usize].errors, 0);
        ((now().0 - before.0).div_duration_f64(ROUND) as u64, now().1 - before.1)
    }

    fn search_all(&self, time: i64) {
        let search = |log: Arc<dyn Log>| block_on(log.find_by_time(TimeQuery::AtOrAfter(TimestampMs(time))));
        thread::scope(|scope| {
            for log in self.logs.iter().cloned() {
                scope.spawn(move || assert_eq!(search(log).unwrap().unwrap().offset.0, time));
            }
        });
    }

    /// Reads each log once, and announces the reads as a fetch does.
    fn fetch(&self, offsets: &mut [i64], max_bytes: usize) {
        let at_once = self.storage.capabilities().reads_at_once;
        let mut prepared = 1;
        for (at, log) in self.logs.iter().enumerate() {
            while prepared < self.logs.len().min(at + at_once) {
                let request = ReadRequest::new(Offset(offsets[prepared]), max_bytes);
                self.logs[prepared].prepare_read(request);
                prepared += 1;
            }
            let read = block_on(log.clone().read(ReadRequest::new(Offset(offsets[at]), max_bytes))).unwrap();
            for batch in Batches::new(conformance::bytes(&read)).map_while(Result::ok) {
                assert_eq!((batch.header().base_offset.0, batch.check_crc().is_ok()), (offsets[at], true));
                offsets[at] += 1;
            }
            assert!(self.storage.backup().unwrap().memory_bytes <= self.memory_bytes / 4);
        }
    }
}

#[test]
fn searches_by_time_share_their_rounds() {
    simulate(1, |seed| {
        for (memory_bytes, logs, rounds_max) in [(DEFAULT_MEMORY, 64, 12), (LEAST_MEMORY, 20, 20)] {
            let tiered = Tiered::new(seed, memory_bytes, logs, |store, log| fill(store, log, 0..12));
            let (rounds, requests) = tiered.count(|| tiered.search_all(9));
            let logs = u64::from(logs);
            assert!(
                rounds <= rounds_max && (3 * logs..=5 * logs).contains(&requests),
                "{rounds}, {requests}"
            );
        }
    });
}

#[test]
fn searches_in_large_batches_share_their_rounds() {
    simulate(1, |seed| {
        let tiered = Tiered::new(seed, DEFAULT_MEMORY, 12, |store, log| {
            for time in 0..3 {
                store.try_append(log, batch(TimestampMs(time), None, &"x".repeat(200_000))).unwrap();
            }
        });
        let (rounds, requests) = tiered.count(|| tiered.search_all(2));
        assert!(4 * rounds <= requests, "{rounds}, {requests}");
    });
}

#[test]
fn many_searches_do_not_overload_a_slow_link() {
    simulate(1, |seed| {
        let tiered = Tiered::new(seed, DEFAULT_MEMORY, 32, |store, log| fill(store, log, 0..12));
        tiered.machine.sim.set_download_rate(100_000);
        let (_, requests) = tiered.count(|| tiered.search_all(9));
        assert!(requests <= 5 * 32, "{requests}");
    });
}

#[test]
fn the_reads_of_a_fetch_share_their_rounds_also_if_they_exceed_the_cache() {
    simulate(1, |seed| {
        for (memory_bytes, max_bytes) in [(DEFAULT_MEMORY, 300_000), (LEAST_MEMORY, 100_000)] {
            let tiered = Tiered::new(seed, memory_bytes, 40, |store, log| fill(store, log, 0..95));
            let mut offsets = [3; 40];
            // One partition after the other would take at least 120 rounds with the searches of the first fetch, and then 40.
            for (fetch, rounds_max) in [(1, 25), (2, 20), (3, 20)] {
                let (rounds, requests) = tiered.count(|| tiered.fetch(&mut offsets, max_bytes));
                assert!(rounds <= rounds_max && requests <= 6 * 40, "fetch {fetch}: {rounds}, {requests}");
                assert_eq!(offsets, [3 + fetch * (max_bytes as i64 / 10_000 - 1); 40]);
            }
        }
    });
}

#[test]
fn announced_reads_that_never_come_give_way_to_the_next_fetch() {
    simulate(1, |seed| {
        let mut tiered = Tiered::new(seed, LEAST_MEMORY, 40, |store, log| fill(store, log, 0..20));
        for log in tiered.logs.split_off(24) {
            log.prepare_read(ReadRequest::new(Offset::ZERO, 100_000));
        }
        pass_seconds(1);
        let (rounds, _) = tiered.count(|| tiered.fetch(&mut [0; 24], 100_000));
        assert!(rounds <= 16, "{rounds}");
    });
}
