//! The cost of records that are spread over many partitions. `bench/cluster/counts.md` has the figures.

use std::collections::VecDeque;

use futures_util::future::try_join_all;
use ottla_records::{LogId, Offset, ProducerInstance};
use ottla_storage::{BucketCall, Produced, Storage};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use tokio::time::{Instant, sleep, sleep_until};

use super::broker::{Broker, batch, build, builder, cluster, millis, options, seconds, tiny};

fn sequenced(producer: i64, sequence: i32) -> Produced {
    build(builder(ProducerInstance::new(producer, 0), sequence), 0, 200, 1)
}

/// Chooses partitions as the keys of records do.
struct Keys(u64);

impl Keys {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % count
    }
}

/// One broker, and a producer that sends batches of 270 bytes to random partitions. Memory and load are divided by `scale`.
struct WideLoad {
    cluster: SimCluster,
    broker: Broker,
    /// Each log with the number of its batches.
    logs: Vec<(LogId, i32)>,
    keys: Keys,
    scale: usize,
    is_idempotent: bool,
}

/// The cost of a minute, multiplied by the scale.
#[derive(Debug)]
struct Cost {
    moved_mb: usize,
    updates: usize,
}

impl WideLoad {
    /// Begins with a burst of 300,000 batches.
    async fn start(partitions: usize, scale: usize, is_idempotent: bool) -> Self {
        let (cluster, topic) = cluster((partitions / scale) as u32).await;
        let defaults = Options::new(options(1).node);
        let options = Options { memory_bytes: defaults.memory_bytes / scale, ..defaults };
        let broker = Broker::start(&cluster, &topic, options).await;
        let logs = topic.logs.iter().map(|log| (*log, 0)).collect();
        let mut load = Self { cluster, broker, logs, keys: Keys(1), scale, is_idempotent };
        for _ in 0..150 {
            load.send(2000).await;
        }
        sleep(seconds(6)).await;
        load.broker.host.set_object_delay(millis(40));
        load
    }

    async fn send(&mut self, batches: usize) {
        let plain = batch(0, 200);
        let mut tickets = Vec::new();
        self.broker.appender.ready(plain.bytes.len()).await;
        for _ in 0..batches / self.scale {
            let at = self.keys.below(self.logs.len());
            let (log, count) = &mut self.logs[at];
            let batch = if self.is_idempotent { sequenced(1, *count) } else { plain.clone() };
            tickets.push(self.broker.append(*log, batch));
            *count += 1;
        }
        try_join_all(tickets).await.unwrap();
        let index = self.broker.storage.metrics().bucket.unwrap();
        assert!(index.runs < index.runs_max + batches / self.scale, "{} runs", index.runs);
    }

    fn moved_bytes(&self) -> u64 {
        let calls = self.broker.storage.metrics().bucket.unwrap().calls;
        calls[BucketCall::Put as usize].bytes + calls[BucketCall::Get as usize].bytes
    }

    /// Sends 2,000 batches a second, which are 32 MB a minute. Returns the average.
    async fn run(&mut self, minutes: usize) -> Cost {
        let (began, before, _) = (Instant::now(), self.moved_bytes(), self.cluster.take_work());
        for request in 1..=600 * minutes as u64 {
            self.send(200).await;
            sleep_until(began + millis(100 * request)).await;
        }
        assert!(began.elapsed() < seconds(61 * minutes as u64), "the producer has fallen behind");
        Cost {
            moved_mb: (self.moved_bytes() - before) as usize * self.scale / minutes / 1_000_000,
            updates: self.cluster.take_work().log_updates * self.scale / minutes,
        }
    }

    async fn assert_complete(&self) {
        for (log, count) in self.logs.iter().step_by(50) {
            assert_eq!(self.broker.numbers(*log).await.len(), *count as usize);
        }
        assert_eq!(self.cluster.check().await.unwrap().problems, [].into());
    }
}

async fn assert_cheap(scale: usize) {
    for is_idempotent in [false, true] {
        let mut load = WideLoad::start(8000, scale, is_idempotent).await;
        let cost = load.run(1).await;
        println!("idempotent {is_idempotent}: {cost:?}");
        assert!(cost.moved_mb <= 100 && cost.updates <= 30_000, "{cost:?}");
        load.assert_complete().await;
    }
}

#[tokio::test(start_paused = true)]
async fn merging_for_many_partitions_is_cheap() {
    assert_cheap(20).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement that takes a minute"]
async fn merging_at_full_size() {
    assert_cheap(1).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement that takes a minute"]
async fn merging_for_half_an_hour() {
    for partitions in [2000, 8000, 16_000] {
        let cost = WideLoad::start(partitions, 20, false).await.run(30).await;
        println!("{partitions} partitions: {cost:?}");
    }
}

/// The index has about five entries for each partition, two, and less than one.
#[tokio::test(start_paused = true)]
async fn a_producer_keeps_its_pace_with_few_entries_for_each_partition() {
    for partitions in [16_000, 40_000, 100_000] {
        let mut load = WideLoad::start(partitions, 100, false).await;
        load.run(1).await;
        load.assert_complete().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_stores_a_row_only_for_a_new_epoch_or_producer() {
    let (cluster, topic) = cluster(1).await;
    let options = || Options { inline_bytes_per_second: 0, segment_bytes: 1 << 20, ..tiny(1) };
    let broker = Broker::start(&cluster, &topic, options()).await;
    let log = topic.logs[0];
    let updates = async |broker: &Broker, first: Produced| {
        cluster.take_work();
        broker.write(log, first).await.unwrap();
        broker.write(log, batch(0, 10)).await.unwrap();
        sleep(seconds(4)).await;
        assert_eq!(cluster.rows().uploaded, 0);
        cluster.take_work().log_updates
    };
    for (first, expected) in [(batch(0, 10), 1), (batch(0, 10), 0), (sequenced(7, 0), 1), (batch(0, 10), 0)] {
        assert_eq!(updates(&broker, first).await, expected);
    }
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options()).await;
    let retry = broker.write(log, sequenced(7, 0)).await.unwrap();
    assert_eq!((retry.duplicate, retry.base_offset), (true, Offset(4)));
    assert_eq!(broker.logs[&log].bounds().high_watermark, Offset(8));
    assert_eq!(updates(&broker, batch(0, 10)).await, 1);
}

/// Sends 1,000 records a second for 10 s as idempotent librdkafka does: five requests at a time, each with the waiting records of
/// one partition. Returns the median wait in milliseconds, and the number of commits.
async fn send_as_librdkafka(partitions: usize) -> (u128, usize) {
    let (cluster, topic) = cluster(partitions as u32).await;
    let broker = Broker::start(&cluster, &topic, Options { recounts: false, ..options(1) }).await;
    broker.host.set_answer_delay(millis(1));
    let (began, _) = (Instant::now(), cluster.take_work());
    let mut waiting = vec![Vec::new(); partitions];
    let mut sequences = vec![0; partitions];
    let mut turns = VecDeque::new();
    let mut window = VecDeque::new();
    let mut waits = Vec::new();
    let mut made = 0;
    while waits.len() < 10_000 {
        while made < 10_000 && began + millis(made) <= Instant::now() {
            let at = made as usize % partitions;
            turns.extend(waiting[at].is_empty().then_some(at));
            waiting[at].push(began + millis(made));
            made += 1;
        }
        while window.len() < 5
            && let Some(at) = turns.pop_front()
        {
            let ticket = broker.append(topic.logs[at], sequenced(1, sequences[at]));
            window.push_back((ticket, std::mem::take(&mut waiting[at])));
            sequences[at] += 1;
        }
        let Some((ticket, records)) = window.pop_front() else {
            sleep(millis(1)).await;
            continue;
        };
        ticket.await.unwrap();
        waits.extend(records.iter().map(|made_at| made_at.elapsed().as_millis()));
    }
    waits.sort_unstable();
    (waits[waits.len() / 2], cluster.take_work().commits)
}

#[tokio::test(start_paused = true)]
async fn only_a_producer_that_is_held_back_gets_more_commits() {
    let (wait_ms, commits) = send_as_librdkafka(1000).await;
    println!("1,000 partitions: {wait_ms} ms, {commits} commits");
    assert!(wait_ms <= 200 && commits <= 5050, "{wait_ms} ms, {commits} commits");
    let (wait_ms, commits) = send_as_librdkafka(24).await;
    println!("24 partitions: {wait_ms} ms, {commits} commits");
    assert!(wait_ms <= 200 && commits <= 1020, "{wait_ms} ms, {commits} commits");
}

/// Such a producer puts several partitions into a request, so it does not wait for answers.
#[tokio::test(start_paused = true)]
async fn about_five_batches_in_each_commit_cause_no_more_commits() {
    let (cluster, topic) = cluster(200).await;
    let broker = Broker::start(&cluster, &topic, Options { recounts: false, ..options(1) }).await;
    let (mut keys, mut sequences, _) = (Keys(1), [0; 200], cluster.take_work());
    let began = Instant::now();
    for ms in 0..10_000 {
        if keys.below(2) == 0 {
            let at = keys.below(200);
            drop(broker.append(topic.logs[at], sequenced(1, sequences[at])));
            sequences[at] += 1;
        }
        sleep_until(began + millis(ms)).await;
    }
    let commits = cluster.take_work().commits;
    assert!(commits <= 1020, "{commits}");
}
