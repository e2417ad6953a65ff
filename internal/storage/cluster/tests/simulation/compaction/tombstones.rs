//! A tombstone removes the earlier values of its key within a day, whatever the dirty ratio.

use ottla_records::{BatchBuilder, Compression};
use ottla_storage::{Clock, Compaction, LogSettings, Storage};
use tokio::time::sleep;

use super::{Broker, EAGER, Entry, build_at, cluster, compact, offsets, options, seconds};

const LAZY: Compaction = Compaction { dirty_ratio: 1.0, delete_retention: seconds(24 * 3600), ..EAGER };

async fn write(broker: &Broker, entries: &[Entry]) {
    let batch = build_at(broker.host.wall(), BatchBuilder::new(), entries, Compression::Lz4);
    broker.write(*broker.logs.keys().next().unwrap(), batch).await.unwrap();
}

async fn pass(broker: &Broker, hours: impl Iterator<Item = i64>) {
    for hour in hours {
        broker.host.set_skipped_time(hour * 3_600_000);
        sleep(seconds(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_tombstone_causes_a_round_and_its_key_goes_from_an_idle_log() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    compact(&broker, LAZY);
    write(&broker, &[(1, Some(1)), (1, Some(2)), (2, Some(3))]).await;
    pass(&broker, 0..=41).await;
    assert_eq!((offsets(&broker, log).await, broker.storage.metrics().compacted_bytes), (vec![0, 1, 2], 0));

    write(&broker, &[(2, None), (3, Some(4))]).await;
    pass(&broker, 42..=58).await;
    assert_eq!(offsets(&broker, log).await, [0, 1, 2, 3, 4]);
    pass(&broker, 59..=62).await;
    assert_eq!(offsets(&broker, log).await, [1, 3, 4]);
    pass(&broker, 63..=86).await;
    assert_eq!(offsets(&broker, log).await, [1, 4]);
    write(&broker, &[(4, Some(5))]).await;
    assert_eq!(offsets(&broker, log).await, [1, 4, 5]);
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
}

#[tokio::test(start_paused = true)]
async fn a_view_loses_only_the_records_before_a_tombstone() {
    for (max_lag, hours) in [(None, 22), (Some(seconds(3600)), 3)] {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        let log = topic.logs[0];
        let of_topic = Compaction { dirty_ratio: 0.0, max_lag, ..LAZY };
        compact(&broker, LogSettings::default().for_view(Some(of_topic)).compaction.unwrap());
        write(&broker, &[(1, Some(1)), (1, Some(2)), (2, Some(3))]).await;
        pass(&broker, 0..=21).await;
        assert_eq!(broker.storage.metrics().compacted_bytes, 0);

        write(&broker, &[(2, Some(4)), (2, None), (2, Some(5)), (2, Some(6))]).await;
        pass(&broker, 22..=21 + hours).await;
        assert_eq!(offsets(&broker, log).await, [0, 1, 4, 5, 6]);
        pass(&broker, 22 + hours..=47 + hours).await;
        assert_eq!(offsets(&broker, log).await, [0, 1, 5, 6]);

        write(&broker, &[(1, None), (3, Some(7))]).await;
        pass(&broker, 48 + hours..=47 + 2 * hours).await;
        assert_eq!(offsets(&broker, log).await, [5, 6, 7, 8]);
        assert_eq!(cluster.check().await.unwrap().problems, [].into());
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_with_only_an_expired_tombstone_becomes_empty() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    compact(&broker, LAZY);
    write(&broker, &[(1, Some(1)), (2, None), (1, None)]).await;
    pass(&broker, 0..=40).await;
    assert_eq!(offsets(&broker, log).await, [1, 2]);
    pass(&broker, 41..=48).await;
    assert_eq!((broker.logs[&log].bounds().log_start.0, cluster.rows().segments), (3, 0));
    write(&broker, &[(1, Some(2))]).await;
    assert_eq!(offsets(&broker, log).await, [3]);
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
}

#[tokio::test(start_paused = true)]
async fn an_expired_tombstone_behind_a_value_goes_when_any_record_follows() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    compact(&broker, LAZY);
    write(&broker, &[(1, Some(1)), (2, None)]).await;
    pass(&broker, 0..=48).await;
    let compacted_bytes = broker.storage.metrics().compacted_bytes;
    pass(&broker, 49..=75).await;
    assert_eq!(offsets(&broker, log).await, [0, 1]);
    assert_eq!(broker.storage.metrics().compacted_bytes, compacted_bytes);
    write(&broker, &[(3, Some(2))]).await;
    pass(&broker, 76..=76).await;
    assert_eq!(offsets(&broker, log).await, [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_minimum_lag_holds_a_tombstone_back() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    compact(&broker, Compaction { min_lag: seconds(30 * 3600), ..LAZY });
    write(&broker, &[(1, Some(1)), (1, None)]).await;
    pass(&broker, 0..=29).await;
    assert_eq!(offsets(&broker, log).await, [0, 1]);
    pass(&broker, 30..=31).await;
    assert_eq!(offsets(&broker, log).await, [1]);
}
