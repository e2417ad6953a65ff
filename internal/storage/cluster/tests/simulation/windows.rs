//! Idempotent producers, which have at most five requests in flight.

use std::{collections::VecDeque, time::Duration};

use futures_util::future::try_join_all;
use ottla_records::{LogId, ProducerInstance};
use ottla_storage::{BucketCall, Produced, Storage, Ticket};
use ottla_storage_cluster::Options;
use tokio::time::{Instant, sleep};

use super::broker::{Broker, LARGE, batch, build, builder, cluster, millis, options};

/// A broker whose uploads take 50 ms, and its logs.
async fn start(partitions: u32) -> (Broker, Vec<LogId>) {
    let (cluster, topic) = cluster(partitions).await;
    let broker = Broker::start(&cluster, &topic, Options { merge_objects: 1000, ..options(1) }).await;
    broker.host.set_object_delay(millis(50));
    (broker, topic.logs.to_vec())
}

fn sequenced(sequence: i32, len: usize, records: i32) -> Produced {
    build(builder(ProducerInstance::new(1, 0), sequence), 0, len, records)
}

/// Sends one batch to each log as librdkafka does, and returns the time for that.
async fn send_each(logs: &[LogId], append: impl Fn(usize, LogId) -> Ticket) -> Duration {
    let began = Instant::now();
    let mut window = VecDeque::new();
    for (index, log) in logs.iter().enumerate() {
        window.push_back(append(index, *log));
        if window.len() == 5 {
            window.pop_front().unwrap().await.unwrap();
        }
    }
    try_join_all(window).await.unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn five_batches_for_different_logs_are_uploaded_early_beside_a_busy_neighbour() {
    for large_every in [1, 5] {
        let (broker, logs) = start(51).await;
        let len = |index: usize| if index.is_multiple_of(large_every) { LARGE } else { 10 };
        let neighbour = async {
            loop {
                drop(broker.append(logs[0], batch(0, LARGE)));
                sleep(millis(20)).await;
            }
        };
        let time = tokio::select! {
            biased;
            time = send_each(&logs[1..], |index, log| broker.append(log, sequenced(0, len(index), 1))) => time,
            never = neighbour => never,
        };
        assert!(time < millis(250 + 90 * 10), "{time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_uploads_five_batches_for_different_logs_early() {
    let (cluster, topic) = cluster(64).await;
    let owner = Broker::start(&cluster, &topic, options(1)).await;
    let relay = Broker::start(&cluster, &topic, options(2)).await;
    let logs = Vec::from_iter(topic.logs.iter().copied().filter(|log| owner.epoch(*log).is_some()));
    let time = send_each(&logs[..20], |_, log| relay.append_anywhere(log, sequenced(0, LARGE, 1))).await;
    assert!(time < millis(2 * 250 + 60 * 4), "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_with_many_batches_cause_no_further_uploads() {
    for partitions in [1, 2, 3, 5, 12] {
        let (broker, logs) = start(partitions).await;
        for request in 0..30 {
            logs.iter().for_each(|log| drop(broker.append(*log, sequenced(request * 2, LARGE, 2))));
            sleep(millis(100)).await;
        }
        let metrics = broker.storage.metrics().bucket.unwrap();
        let uploads = metrics.calls[BucketCall::Put as usize].requests;
        assert!(
            uploads <= 13 && metrics.inline_bytes == 0,
            "{partitions}: {uploads}, {}",
            metrics.inline_bytes
        );
    }
}

#[tokio::test(start_paused = true)]
async fn full_batches_stay_out_of_the_database() {
    let (broker, logs) = start(15).await;
    send_each(&logs, |_, log| broker.append(log, sequenced(0, 990_000, 2))).await;
    assert_eq!(broker.storage.metrics().bucket.unwrap().inline_bytes, 0);
}
