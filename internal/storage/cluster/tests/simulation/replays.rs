//! The cost of replays on a cold broker with the default memory. `bench/cluster/counts.md` has the figures.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_conformance::bytes;
use ottla_records::{Batches, Offset};
use ottla_storage::{BucketCall, Log, LogSettings, PartialRead, ReadRequest, Storage, TopicRow};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::{Instant, sleep};

use super::broker::{Broker, batch, cluster, millis, options, seconds};

const MIB: usize = 1 << 20;
/// The cache of a broker with the default memory.
const CACHE_BYTES: usize = 24 * MIB;
/// The speed at which a consumer takes its responses.
const CONSUMER_BYTES_PER_SECOND: f64 = 100e6;
/// No fetch leaves a partition out after it has waited this long.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// How a client orders the partitions of its next fetch.
#[derive(Clone, Copy, Debug)]
enum Order {
    /// It begins one partition later, as librdkafka does.
    Rotating,
    /// Partitions that had records come last, as in a fetch session.
    Session,
    Fixed,
}

const ORDERS: [Order; 3] = [Order::Rotating, Order::Session, Order::Fixed];

/// Fetches with the default sizes of Kafka's clients, and reads as the handler of Fetch does.
struct Consumer {
    positions: Vec<Position>,
    order: Order,
    partition_bytes: usize,
    bytes_per_second: f64,
    /// The longest time during which all fetches have left a partition out.
    longest_wait: Duration,
}

struct Position {
    log: Arc<dyn Log>,
    next: Offset,
    /// Whether the last response had records of it.
    has_records: bool,
    waits_since: Option<Instant>,
}

impl Consumer {
    fn new<'a>(logs: impl IntoIterator<Item = &'a Arc<dyn Log>>, order: Order) -> Self {
        let start = |log: &Arc<dyn Log>| Position {
            log: log.clone(),
            next: Offset::ZERO,
            has_records: false,
            waits_since: None,
        };
        let positions = logs.into_iter().map(start).collect();
        let bytes_per_second = CONSUMER_BYTES_PER_SECOND;
        Self { positions, order, partition_bytes: MIB, bytes_per_second, longest_wait: Duration::ZERO }
    }

    /// Returns the size of the response.
    async fn fetch(&mut self) -> usize {
        let mut total = 0;
        let mut announced = 1;
        for index in 0..self.positions.len() {
            let max_bytes = self.partition_bytes.min(50 * MIB - total);
            for Position { log, next, .. } in self.positions.iter().take(index + 16).skip(announced) {
                log.prepare_read(ReadRequest { at_least_one: false, ..ReadRequest::new(*next, max_bytes) });
                announced += 1;
            }
            let Position { log, next, has_records, waits_since } = &mut self.positions[index];
            let mut got = 0;
            loop {
                let request = ReadRequest::new(*next, max_bytes - got);
                let read = log.read_now_or_later(ReadRequest { at_least_one: total + got == 0, ..request });
                let read = read.await.unwrap();
                for batch in Batches::new(bytes(&read)).map(Result::unwrap) {
                    assert_eq!(batch.header().base_offset, *next);
                    *next = batch.header().next_offset();
                }
                got += read.bytes();
                assert!(read.more || *next == read.bounds.high_watermark);
                match read.continues_at() {
                    Some(offset) => assert_eq!(offset, *next),
                    None => break,
                }
            }
            total += got;
            *has_records = got > 0;
            let is_left_out = got == 0 && *next < log.bounds().high_watermark;
            *waits_since = is_left_out.then(|| waits_since.unwrap_or_else(Instant::now));
            self.longest_wait = self.longest_wait.max(waits_since.map_or(Duration::ZERO, |it| it.elapsed()));
        }
        match self.order {
            Order::Rotating => self.positions.rotate_left(1),
            Order::Session => {
                let (last, mut first): (Vec<_>, Vec<_>) =
                    self.positions.drain(..).partition(|it| it.has_records);
                first.extend(last);
                self.positions = first;
            }
            Order::Fixed => {}
        }
        total
    }

    /// Reads to the end, and returns the bytes.
    async fn replay(&mut self, broker: &Broker) -> usize {
        self.read(broker, usize::MAX).await
    }

    /// The same, but with at most this many fetches.
    async fn read(&mut self, broker: &Broker, fetches: usize) -> usize {
        let mut total = 0;
        for _ in 0..fetches {
            let bytes @ 1.. = self.fetch().await else { break };
            total += bytes;
            assert!(broker.storage.metrics().bucket.unwrap().cache_bytes <= CACHE_BYTES);
            sleep(Duration::from_secs_f64(bytes as f64 / self.bytes_per_second)).await;
        }
        total
    }
}

fn defaults() -> Options {
    Options { recounts: false, ..options(1) }
}

/// Replaces the broker by one with an empty cache.
async fn cold(cluster: &SimCluster, topic: &TopicRow, broker: Broker, delay: Duration) -> Broker {
    broker.host.kill();
    let broker = Broker::start(cluster, topic, defaults()).await;
    // A start has downloads of its own.
    sleep(seconds(1)).await;
    broker.host.set_object_delay(delay);
    broker
}

/// The requests and bytes of a broker's downloads, without these earlier ones.
fn downloads(broker: &Broker, earlier: (u64, u64)) -> (u64, u64) {
    let calls = &broker.storage.metrics().bucket.unwrap().calls[BucketCall::Get as usize];
    (calls.requests - earlier.0, calls.bytes - earlier.1)
}

/// The bytes downloaded for each of these bytes, and the GETs for 4 MiB of them.
fn cost(broker: &Broker, earlier: (u64, u64), bytes: usize) -> (f64, f64) {
    let (requests, downloaded) = downloads(broker, earlier);
    (downloaded as f64 / bytes as f64, (requests * (4 << 20)) as f64 / bytes as f64)
}

/// A cluster whose first `filled` logs each have this many batches of this size in segments.
async fn in_segments(logs: u32, filled: usize, batches: usize, len: usize) -> (SimCluster, TopicRow, Broker) {
    let (cluster, topic) = cluster(logs).await;
    let broker = Broker::start(&cluster, &topic, defaults()).await;
    let full = batch(0, len);
    for log in &topic.logs[..filled] {
        let writes = join_all((0..batches).map(|_| broker.write(*log, full.clone()))).await;
        assert!(writes.iter().all(Result::is_ok));
    }
    let cut = LogSettings {
        segment_age: millis(1),
        retention_age: Some(seconds(1 << 30)),
        ..LogSettings::default()
    };
    broker.logs.values().for_each(|log| log.set_settings(cut.clone()));
    let is_cut = async || cluster.rows().inline + cluster.rows().uploaded + cluster.rows().merged == 0;
    assert!(within(seconds(60), is_cut).await);
    assert_eq!(cluster.rows().segments, filled);
    (cluster, topic, broker)
}

async fn check_replay_of_48_partitions(batches: usize, len: usize, orders: &[Order]) {
    let (cluster, topic, mut broker) = in_segments(48, 48, batches, len).await;
    for order in orders {
        let mut times = Vec::new();
        for delay in [0, 40] {
            broker = cold(&cluster, &topic, broker, millis(delay)).await;
            let began = Instant::now();
            let at_start = downloads(&broker, (0, 0));
            let bytes = Consumer::new(broker.logs.values(), *order).replay(&broker).await;
            times.push(began.elapsed());
            assert_eq!(bytes, 48 * batches * batch(0, len).bytes.len());
            let (factor, gets) = cost(&broker, at_start, bytes);
            println!(
                "{order:?} at {delay} ms: {factor:.2} times the bytes, {gets:.2} GETs for 4 MiB, {times:?}"
            );
            assert!(factor <= 1.2 && gets <= 4.0);
        }
        assert!(times[1] <= 2 * times[0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_of_48_partitions_downloads_each_byte_once() {
    check_replay_of_48_partitions(12, 250_000, &[Order::Rotating]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement with 600 MB"]
async fn full_replays_of_48_partitions() {
    for (batches, len) in [(12, 250_000), (170, 70_000)] {
        check_replay_of_48_partitions(batches, len, &ORDERS).await;
    }
}

/// Three members read 16 partitions each. The first one makes a pause after each of these numbers of fetches, in a replay of its own.
/// A member that dies costs the same, because its successor goes on at its offsets.
async fn check_group_with_a_pause(batches: usize, len: usize, orders: &[Order], pauses_after: &[usize]) {
    let (cluster, topic, mut broker) = in_segments(48, 48, batches, len).await;
    for order in orders {
        for fetches in pauses_after {
            broker = cold(&cluster, &topic, broker, millis(40)).await;
            let at_start = downloads(&broker, (0, 0));
            let broker = &broker;
            let member = |number: usize| async move {
                let mut consumer = Consumer::new(broker.logs.values().skip(16 * number).take(16), *order);
                if number > 0 {
                    let bytes = consumer.replay(broker).await;
                    assert!(consumer.longest_wait <= WAIT_MAX);
                    return bytes;
                }
                let bytes = consumer.read(broker, *fetches).await;
                sleep(seconds(15)).await;
                bytes + consumer.replay(broker).await
            };
            let bytes: usize = join_all((0..3).map(member)).await.into_iter().sum();
            assert_eq!(bytes, 48 * batches * batch(0, len).bytes.len());
            let (factor, gets) = cost(broker, at_start, bytes);
            println!(
                "{order:?}, pause after {fetches}: {factor:.2} times the bytes, {gets:.2} GETs for 4 MiB"
            );
            assert!(factor <= 1.2 && gets <= 4.0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_pauses_leaves_its_windows_to_the_others() {
    check_group_with_a_pause(12, 250_000, &[Order::Rotating], &[1]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement with 600 MB"]
async fn full_replays_of_a_group_with_a_pause() {
    for (batches, len) in [(12, 250_000), (170, 70_000)] {
        check_group_with_a_pause(batches, len, &ORDERS, &[1, 4]).await;
    }
}

/// Each member falls behind in each of its pauses.
#[tokio::test(start_paused = true)]
#[ignore = "a measurement with 600 MB"]
async fn members_that_pause_in_turn_evict_few_windows_of_one_another() {
    let (cluster, topic, broker) = in_segments(48, 48, 170, 70_000).await;
    let broker = &cold(&cluster, &topic, broker, millis(40)).await;
    let at_start = downloads(broker, (0, 0));
    let member = |number: usize| async move {
        let mut consumer = Consumer::new(broker.logs.values().skip(16 * number).take(16), Order::Rotating);
        let mut total = 0;
        sleep(millis(300) * number as u32).await;
        while let bytes @ 1.. = consumer.read(broker, 6).await {
            total += bytes;
            sleep(seconds(1)).await;
        }
        total
    };
    let (factor, gets) = cost(broker, at_start, join_all((0..3).map(member)).await.into_iter().sum());
    println!("{factor:.2} times the bytes, {gets:.2} GETs for 4 MiB");
    assert!(factor <= 1.2 && gets <= 4.0);
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement with 600 MB"]
async fn full_replays_of_slow_consumers() {
    for (batches, len) in [(12, 250_000), (170, 70_000)] {
        let (cluster, topic, mut broker) = in_segments(48, 48, batches, len).await;
        for bytes_per_second in [20e6, 10e6] {
            broker = cold(&cluster, &topic, broker, millis(40)).await;
            let at_start = downloads(&broker, (0, 0));
            let mut consumer =
                Consumer { bytes_per_second, ..Consumer::new(broker.logs.values(), Order::Rotating) };
            let (factor, gets) = cost(&broker, at_start, consumer.replay(&broker).await);
            println!(
                "{bytes_per_second} bytes a second: {factor:.2} times the bytes, {gets:.2} GETs for 4 MiB"
            );
            assert!(factor <= 1.2 && consumer.longest_wait <= WAIT_MAX);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_partition_waits_long_beside_a_slow_replay() {
    let (cluster, topic, broker) = in_segments(28, 28, 12, 250_000).await;
    let broker = cold(&cluster, &topic, broker, millis(40)).await;
    let mut slow =
        Consumer { bytes_per_second: 5e6, ..Consumer::new(broker.logs.values().take(24), Order::Session) };
    let mut quick = Consumer::new(broker.logs.values().skip(24), Order::Fixed);
    let later = async {
        sleep(millis(500)).await;
        quick.replay(&broker).await
    };
    tokio::join!(slow.replay(&broker), later);
    assert!((seconds(1)..=WAIT_MAX).contains(&slow.longest_wait), "{:?}", slow.longest_wait);
    assert!(quick.longest_wait < millis(500), "{:?}", quick.longest_wait);
}

#[tokio::test(start_paused = true)]
async fn windows_of_a_consumer_that_has_gone_hold_no_partition_back() {
    let (cluster, topic, broker) = in_segments(16, 16, 16, 250_000).await;
    let broker = cold(&cluster, &topic, broker, millis(1)).await;
    Consumer::new(broker.logs.values().take(8), Order::Fixed).read(&broker, 1).await;
    let mut consumer = Consumer::new(broker.logs.values().skip(8), Order::Fixed);
    consumer.fetch().await;
    assert_eq!(
        consumer.positions.iter().filter(|it| it.has_records).count(),
        1,
        "the others wait for a window"
    );
    consumer.read(&broker, 5).await;
    assert!(consumer.positions.iter().filter(|it| it.has_records).count() >= 4);
    consumer.replay(&broker).await;
    assert!(consumer.longest_wait < millis(500), "{:?}", consumer.longest_wait);
}

#[tokio::test(start_paused = true)]
async fn a_large_fetch_gets_all_that_it_asks_for() {
    let (cluster, topic, broker) = in_segments(1, 1, 40, 250_000).await;
    for _ in 0..40 {
        broker.write(topic.logs[0], batch(0, 70_000)).await.unwrap();
    }
    let broker = cold(&cluster, &topic, broker, millis(40)).await;
    let mut consumer =
        Consumer { partition_bytes: 20 * MIB, ..Consumer::new(broker.logs.values(), Order::Fixed) };
    consumer.fetch().await;
    assert_eq!(consumer.positions[0].next, Offset(80));
}

/// Twelve members read 1,200 partitions, which have a run in each of this many objects.
async fn check_twelfths(objects: usize, gets_max: u64) {
    let (cluster, topic) = cluster(1200).await;
    let uploads_only = Options { inline_bytes_per_second: 0, ..defaults() };
    let mut broker = Broker::start(&cluster, &topic, uploads_only).await;
    let small = batch(0, 3000);
    for _ in 0..objects {
        let writes = join_all(topic.logs.iter().map(|log| broker.append(*log, small.clone()))).await;
        assert!(writes.iter().all(Result::is_ok));
    }
    for (is_scattered, members) in [(false, 1), (false, 12), (true, 1), (true, 12)] {
        broker = cold(&cluster, &topic, broker, millis(40)).await;
        let at_start = downloads(&broker, (0, 0));
        let member = |number: usize| {
            let is_own = |index: usize| number == if is_scattered { index % 12 } else { index / 100 };
            let logs = broker.logs.values().enumerate().filter(|(index, _)| is_own(*index));
            let mut consumer = Consumer::new(logs.map(|(_, log)| log), Order::Rotating);
            let broker = &broker;
            async move { consumer.replay(broker).await }
        };
        let bytes: usize = join_all((0..members).map(member)).await.into_iter().sum();
        assert_eq!(bytes, members * 100 * objects * small.bytes.len());
        assert_eq!(cluster.rows().merged, 0);
        let (requests, downloaded) = downloads(&broker, at_start);
        let factor = downloaded as f64 / bytes as f64;
        println!(
            "{members} members, scattered {is_scattered}: {factor:.2} times {bytes} bytes, {requests} GETs"
        );
        assert!(factor <= 3.0 && requests <= gets_max);
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_read_a_twelfth_of_unmerged_partitions_download_little_else() {
    check_twelfths(10, 1100).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "a measurement with 110 MB"]
async fn full_replays_of_twelfths() {
    check_twelfths(30, 20_000).await;
}

#[tokio::test(start_paused = true)]
async fn live_records_stay_in_memory_beside_a_replay() {
    let (cluster, topic, broker) = in_segments(28, 16, 20, 250_000).await;
    let broker = cold(&cluster, &topic, broker, millis(40)).await;
    let live = &topic.logs[16..];
    let small = batch(0, 4000);
    for round in 0..2 {
        // The consumer of these 2.4 MB comes after five seconds.
        let write = async {
            for _ in 0..50 {
                let writes = join_all(live.iter().map(|log| broker.append(*log, small.clone()))).await;
                assert!(writes.iter().all(Result::is_ok));
                sleep(millis(100)).await;
            }
        };
        let replay = async {
            sleep(seconds(3)).await;
            Consumer::new(broker.logs.values().take(16), Order::Rotating).replay(&broker).await
        };
        assert!(tokio::join!(write, replay).1 > 3 * CACHE_BYTES);
        assert!(cluster.rows().inline > 0);
        for log in live {
            let read = broker.logs[log].read_now(ReadRequest::new(Offset(round * 50), MIB)).unwrap();
            assert_eq!(read.map(|it| it.bytes()), Some(50 * small.bytes.len()));
        }
    }
}

/// A merge takes rows when they have 8 MiB, however old they are.
#[tokio::test(start_paused = true)]
async fn older_fresh_objects_keep_more_memory_than_a_merge_of_rows_needs() {
    let (cluster, topic, broker) = in_segments(9, 8, 20, 250_000).await;
    let broker = cold(&cluster, &topic, broker, millis(40)).await;
    let live = topic.logs[8];
    for _ in 0..10 {
        broker.write(live, batch(0, 1_000_000)).await.unwrap();
    }
    sleep(seconds(15)).await;
    assert!(Consumer::new(broker.logs.values().take(8), Order::Rotating).replay(&broker).await > CACHE_BYTES);
    assert!(broker.logs[&live].read_now(ReadRequest::new(Offset::ZERO, 1)).unwrap().is_some());
}
