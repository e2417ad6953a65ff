//! After a takeover, older objects stay until somebody confirms it.

use std::time::Duration;

use ottla_records::LogId;
use ottla_storage::{Storage, TopicRow};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use tokio::time::{advance, sleep};

use super::{
    broker::{Broker, LARGE, batch, cluster, options, seconds},
    identity::code,
};

const MONTH: Duration = Duration::from_hours(30 * 24);

/// Writes a large batch, and returns the key of its object.
async fn upload(cluster: &SimCluster, broker: &Broker, log: LogId) -> String {
    let before = cluster.keys();
    broker.write(log, batch(1, LARGE)).await.unwrap();
    cluster.keys().into_iter().find(|key| !before.contains(key)).unwrap()
}

/// Deletes all records, and waits for much longer than the deletion delay.
async fn empty(broker: &Broker, log: LogId) {
    let log = &broker.logs[&log];
    broker.storage.delete_records(log, log.bounds().high_watermark).await.unwrap();
    sleep(seconds(90)).await;
}

/// Stops the broker, and starts the next one after a pause. With `rewinds`, that one gets a snapshot from before the stop.
async fn restart(
    cluster: &SimCluster,
    topic: &TopicRow,
    broker: Broker,
    pause: Duration,
    rewinds: bool,
) -> Broker {
    let snapshot = cluster.snapshot();
    broker.storage.close().await.unwrap();
    if rewinds {
        cluster.restore(snapshot);
    }
    advance(pause).await;
    let next = Broker::start(cluster, topic, options(1)).await;
    sleep(seconds(30)).await;
    next
}

/// A broker that has taken over on a snapshot, and has deleted the record in an older object.
async fn on_snapshot() -> (SimCluster, TopicRow, Broker, String) {
    let (cluster, topic) = cluster(1).await;
    let original = Broker::start(&cluster, &topic, options(1)).await;
    let older = upload(&cluster, &original, topic.logs[0]).await;
    let broker = restart(&cluster, &topic, original, Duration::ZERO, true).await;
    empty(&broker, topic.logs[0]).await;
    (cluster, topic, broker, older)
}

#[tokio::test(start_paused = true)]
async fn only_older_objects_stay_and_neither_time_nor_a_restart_ends_the_hold() {
    let (cluster, topic, broker, older) = on_snapshot().await;
    let first_code = code(&broker).unwrap();
    let newer = upload(&cluster, &broker, topic.logs[0]).await;
    let broker = restart(&cluster, &topic, broker, MONTH, false).await;
    empty(&broker, topic.logs[0]).await;
    assert!(cluster.keys().contains(&older) && !cluster.keys().contains(&newer));
    assert_eq!(code(&broker), Some(first_code));
}

#[tokio::test(start_paused = true)]
async fn a_live_code_ends_one_hold() {
    let (cluster, topic, broker, older) = on_snapshot().await;
    broker.cluster().set_takeover_code(Some("database-00000000"));
    sleep(seconds(30)).await;
    assert!(cluster.keys().contains(&older));
    let takeover_code = code(&broker);
    broker.cluster().set_takeover_code(takeover_code.as_deref());
    sleep(seconds(30)).await;
    assert_eq!((code(&broker), cluster.keys()), (None, Vec::new()));

    let broker = restart(&cluster, &topic, broker, Duration::ZERO, true).await;
    broker.cluster().set_takeover_code(takeover_code.as_deref());
    let other = Broker::start(&cluster, &topic, Options { takeover_code, ..options(2) }).await;
    sleep(seconds(30)).await;
    assert!(code(&broker).is_some() && code(&other).is_some());
}

#[tokio::test(start_paused = true)]
async fn repeated_takeovers_free_no_object() {
    let (cluster, topic, mut broker, older) = on_snapshot().await;
    for _ in 0..2 {
        broker = restart(&cluster, &topic, broker, MONTH, true).await;
        assert!(code(&broker).is_some() && cluster.keys().contains(&older));
    }
}
