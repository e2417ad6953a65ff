//! Brokers find damage without a reader, at a bounded price, and remember it.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::Offset;
use ottla_storage::{Counter, ReadError, ReadRequest, Storage, TopicRow};
use ottla_storage_cluster::{
    Environment, Options,
    objects::{ObjectError, Objects, Revision},
};
use ottla_storage_sim::{SimCluster, SimHost};
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::broker::{Broker, batch, cluster, millis, options, seconds};

/// A stopped cluster with one log, whose segments have one batch of this length each.
async fn with_segments(count: usize, len: usize) -> (SimCluster, TopicRow) {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, scrubbing(1, None)).await;
    for number in 0..count {
        broker.write(topic.logs[0], batch(number, len)).await.unwrap();
    }
    sleep(seconds(15)).await;
    broker.storage.close().await.unwrap();
    assert_eq!((cluster.rows().segments, cluster.keys().len()), (count, count));
    (cluster, topic)
}

fn scrubbing(id: i32, scrub_interval: Option<Duration>) -> Options {
    Options { segment_bytes: 1000, scrub_interval, ..options(id) }
}

/// A bucket that counts the listings and the downloads of objects with records.
#[derive(Debug)]
struct Counting {
    host: SimHost,
    lists: Counter,
    gets: Counter,
}

#[async_trait]
impl Objects for Counting {
    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        self.host.put(key, pieces).await
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.gets.add(key.starts_with("o/").into());
        self.host.get(key, range).await
    }

    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError> {
        self.host.revision(key).await
    }

    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError> {
        self.host.replace(key, bytes, seen).await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        self.host.delete(keys).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        self.lists.add(1);
        self.host.list(prefix, after).await
    }
}

async fn start_counting(cluster: &SimCluster, topic: &TopicRow, options: Options) -> (Broker, Arc<Counting>) {
    let host = cluster.host();
    let counts = Arc::new(Counting { host: host.clone(), lists: Counter::new(), gets: Counter::new() });
    let environment = Environment { objects: counts.clone(), ..host.environment() };
    (Broker::with(host, environment, topic, options).await.unwrap(), counts)
}

fn flip(cluster: &SimCluster, key: &str) {
    let mut bytes = cluster.replace_object(key, None).unwrap().to_vec();
    bytes[100] ^= 1;
    cluster.replace_object(key, Some(bytes.into()));
}

#[tokio::test(start_paused = true)]
async fn listings_find_a_lost_segment_without_downloading_the_others() {
    let (cluster, topic) = with_segments(40, 1000).await;
    let key = &cluster.keys()[25];
    let bytes = cluster.replace_object(key, None);
    let (broker, counts) = start_counting(&cluster, &topic, scrubbing(1, None)).await;
    sleep(seconds(14)).await;
    let before = [counts.lists.get(), counts.gets.get()];
    sleep(seconds(4)).await;
    let after = [counts.lists.get(), counts.gets.get()];
    assert!(broker.storage.conditions().unwrap().cases("objects-damaged")[0].detail.contains(key));
    // A page has 16 keys. The second download confirms the loss.
    assert_eq!([after[0] - before[0], after[1] - before[1]], [3, 2]);
    cluster.replace_object(key, bytes);
    broker.await_conditions("").await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_says_that_it_has_not_searched_until_it_reports_the_result() {
    for (count, is_lost) in [(0, false), (3, false), (3, true)] {
        let (cluster, topic) = with_segments(count, 1000).await;
        if is_lost {
            cluster.replace_object(&cluster.keys()[1], None);
        }
        let broker = Broker::start(&cluster, &topic, scrubbing(1, None)).await;
        let is_pending = || !broker.storage.conditions().unwrap().cases("bucket-not-scrubbed").is_empty();
        sleep(millis(1)).await;
        assert_eq!(is_pending(), count > 0);
        assert!(within(seconds(30), async || !is_pending()).await);
        assert_eq!(broker.conditions(), if is_lost { "objects-damaged" } else { "" });
    }
}

#[tokio::test(start_paused = true)]
async fn downloads_find_changed_and_short_segments_within_the_interval() {
    for is_short in [false, true] {
        let (cluster, topic) = with_segments(3, 1000).await;
        let key = &cluster.keys()[1];
        let bytes = cluster.replace_object(key, None).unwrap();
        cluster.replace_object(key, Some(if is_short { bytes.slice(..500) } else { bytes.clone() }));
        flip(&cluster, key);
        let broker = Broker::start(&cluster, &topic, scrubbing(1, Some(seconds(84)))).await;
        sleep(seconds(15 + 84 + 4)).await;
        assert_eq!(broker.conditions(), "objects-damaged");
        cluster.replace_object(key, Some(bytes));
        broker.await_conditions("").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_scrub_spends_no_more_than_its_allowance() {
    let (cluster, topic) = with_segments(40, 1000).await;
    let (_broker, counts) = start_counting(&cluster, &topic, scrubbing(1, Some(millis(1)))).await;
    let mut dollars = Vec::new();
    for _ in 0..2 {
        sleep(seconds(300)).await;
        let [lists, gets] = [counts.lists.get() as f64, counts.gets.get() as f64];
        dollars.push((lists * 0.005 + gets * 0.0004) / 1000.0);
    }
    // A broker with less data counts as having a tenth of a TB.
    let monthly = (dollars[1] - dollars[0]) / 300.0 * 30.0 * 86_400.0 * 10.0;
    println!("dollars a month for each TB: {monthly:.2}");
    assert!((0.8..1.0).contains(&monthly), "{monthly}");
}

#[tokio::test(start_paused = true)]
async fn known_damage_outlasts_its_broker_and_is_not_downloaded_at_each_retry() {
    for is_missing in [false, true] {
        let (cluster, topic) = with_segments(3, 1000).await;
        let key = &cluster.keys()[1];
        let log = topic.logs[0];
        flip(&cluster, key);
        if is_missing {
            cluster.replace_object(key, None);
        }
        let first = Broker::start(&cluster, &topic, scrubbing(1, None)).await;
        first.read(log, ReadRequest::new(Offset(1), 1)).await.unwrap_err();
        first.await_conditions("objects-damaged").await;
        first.storage.close().await.unwrap();

        let (next, counts) = start_counting(&cluster, &topic, scrubbing(2, None)).await;
        sleep(seconds(2)).await;
        assert_eq!(next.conditions(), "objects-damaged");
        let before = counts.gets.get();
        for _ in 0..100 {
            let read = next.read(log, ReadRequest::new(Offset(1), 1 << 20)).await;
            assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
            sleep(millis(100)).await;
        }
        // The broker itself looks once in 10 s whether the damage has ended.
        assert_eq!(counts.gets.get() - before, if is_missing { 1 } else { 2 });
        assert_eq!(next.read(log, ReadRequest::new(Offset(2), 1)).await.unwrap().len(), 1);
    }
}
