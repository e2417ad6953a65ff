//! How long producers wait while the bucket is slow, late or down.

use std::{collections::VecDeque, time::Duration};

use futures_util::future::join_all;
use ottla_records::{BatchBuilder, LogId};
use ottla_storage::{BucketCall, BucketMetrics, Storage};
use ottla_storage_cluster::Options;
use ottla_testing_internal::within;
use tokio::time::{Instant, sleep};

use super::broker::{Broker, LARGE, batch, build, cluster, millis, options, seconds};

fn metrics(broker: &Broker) -> BucketMetrics {
    *broker.storage.metrics().bucket.unwrap()
}

async fn timed(work: impl Future) -> Duration {
    let began = Instant::now();
    work.await;
    began.elapsed()
}

/// Sends this many requests as Java does: five at a time, each with 16 KB for each log.
async fn produce_like_java(broker: &Broker, logs: &[LogId], requests: usize) {
    let mut window = VecDeque::new();
    let full = batch(0, 16_000);
    for request in 0..requests + 5 {
        if request >= 5 {
            assert!(join_all(window.pop_front().unwrap_or(Vec::new())).await.iter().all(Result::is_ok));
        }
        if request < requests {
            window.push_back(Vec::from_iter(logs.iter().map(|log| broker.append(*log, full.clone()))));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_without_an_answer_gets_a_second_one() {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.host.set_object_delay(millis(50));
    broker.write(topic.logs[0], batch(0, LARGE)).await.unwrap();
    broker.host.drop_next_object_call();
    let hung = broker.append(topic.logs[0], batch(1, LARGE));
    sleep(millis(260)).await;
    assert!(timed(broker.write(topic.logs[1], batch(2, LARGE))).await < millis(400));
    hung.await.unwrap();
    assert_eq!(metrics(&broker).calls[BucketCall::Put as usize].second_requests, 1);

    broker.storage.close().await.unwrap();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.host.drop_next_object_call();
    assert!(timed(broker.numbers(topic.logs[1])).await < millis(500));
    assert_eq!(metrics(&broker).cache_misses, 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_has_time_at_its_first_attempt() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.host.set_object_delay(seconds(20));
    assert!(timed(broker.write(topic.logs[0], batch(0, 4 << 20))).await < seconds(21));
    assert_eq!(metrics(&broker).calls[BucketCall::Put as usize].errors, 0);
}

#[tokio::test(start_paused = true)]
async fn small_batches_are_quick_again_after_a_large_one() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    broker.host.set_object_delay(millis(400));
    let mut tickets = Vec::new();
    for number in 0..300 {
        tickets.push(
            broker.append(log, batch(number, if [10, 20, 100].contains(&number) { LARGE } else { 100 })),
        );
        sleep(millis(5)).await;
    }
    assert!(timed(async { assert!(join_all(tickets).await.iter().all(Result::is_ok)) }).await <= millis(10));

    // A producer with a window has gathered a larger batch while it waited.
    let large = broker.append(log, batch(300, LARGE));
    let small = broker.append(log, batch(301, 100));
    large.await.and(small.await).unwrap();
    assert!(timed(broker.write(log, build(BatchBuilder::new(), 302, LARGE, 70))).await <= millis(10));
    broker.host.kill();
    assert_eq!(Broker::start(&cluster, &topic, options(1)).await.numbers(log).await, Vec::from_iter(0..303));
}

#[tokio::test(start_paused = true)]
async fn a_producer_with_a_small_window_does_not_wait_for_the_bucket() {
    for (partitions, required) in [(1, 4e6), (12, 20e6)] {
        let (cluster, topic) = cluster(partitions).await;
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        broker.host.set_object_delay(millis(100));
        let time = timed(produce_like_java(&broker, &topic.logs, 500)).await;
        let rate = f64::from(500 * partitions * 16_000) / time.as_secs_f64();
        assert!(rate >= required, "{partitions} partitions: {rate} bytes a second");
        assert!(within(seconds(5), async || metrics(&broker).inline_backlog < 8 << 20).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_window_is_uploaded_early() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, Options { inline_bytes_per_second: 0, ..options(1) }).await;
    broker.host.set_object_delay(millis(100));
    assert!(timed(produce_like_java(&broker, &topic.logs, 50)).await < millis(140) * 10);
    assert!(timed(broker.write(topic.logs[0], batch(0, 100))).await >= millis(350));
}

#[tokio::test(start_paused = true)]
async fn small_batches_outlast_a_long_outage_of_the_bucket() {
    let (cluster, topic) = cluster(10).await;
    let small = Options { memory_bytes: 600 << 10, ..options(1) };
    let broker = Broker::start(&cluster, &topic, small.clone()).await;
    broker.host.set_reaches_bucket(false);
    let rounds = metrics(&broker).runs_max * 3 / 10 * 2;
    for number in 0..rounds {
        let answers = join_all(topic.logs.iter().map(|log| broker.write(*log, batch(number, 10)))).await;
        assert!(answers.iter().all(Result::is_ok), "round {number} of {rounds}: {answers:?}");
        sleep(millis(100)).await;
    }
    assert!(cluster.keys().is_empty() && metrics(&broker).is_failing);
    assert!(cluster.check().await.unwrap().problems.is_empty());

    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, small).await;
    assert_eq!(broker.numbers(topic.logs[9]).await, Vec::from_iter(0..rounds));
    assert!(within(seconds(700), async || metrics(&broker).inline_backlog == 0).await);
    assert_eq!(broker.numbers(topic.logs[0]).await, Vec::from_iter(0..rounds));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_stops_without_the_bucket_holds_up_no_small_batches() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    [&old, &new].iter().for_each(|broker| broker.host.set_reaches_bucket(false));
    let log = old.own_log();
    let stuck = old.append(log, batch(0, LARGE));
    sleep(seconds(8)).await;
    assert!(timed(old.storage.close()).await < seconds(1) && stuck.await.is_err());
    assert!(within(seconds(1), async || new.epoch(log).is_some()).await);
    new.write(log, batch(1, 10)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_start_outlasts_a_busy_bucket() {
    let host = cluster(1).await.0.host();
    host.set_reaches_bucket(false);
    let recover = async {
        sleep(seconds(5)).await;
        host.set_reaches_bucket(true);
    };
    tokio::join!(host.open(options(1)), recover).0.unwrap();
}
