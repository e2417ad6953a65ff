//! The replaced segments that rounds leave for the deletion delay.

use ottla_records::{BatchBuilder, BatchHeader, LogId, NewRecord};
use ottla_storage::{Compaction, Produced, Stamp};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use tokio::time::sleep;

use super::{
    super::broker::{Broker, CREATED, cluster, options, seconds},
    EAGER, compact, offsets, write,
};

const LOG_BYTES: usize = 4 << 20;

/// A clean log of about [`LOG_BYTES`], with the keys below 32.
async fn clean_log(compaction: Compaction) -> (SimCluster, Broker, LogId) {
    let (cluster, topic) = cluster(1).await;
    let broker =
        Broker::start(&cluster, &topic, Options { deletion_delay: seconds(3600), ..options(1) }).await;
    let mut builder = BatchBuilder::new();
    let value = vec![0; LOG_BYTES];
    builder
        .push(&NewRecord { timestamp: CREATED, key: Some(&[0; 4]), value: Some(&value), headers: &[] })
        .unwrap();
    let bytes = builder.build().unwrap();
    let large =
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None };
    broker.write(topic.logs[0], large).await.unwrap();
    write(&broker, topic.logs[0], 1..32).await;
    compact(&broker, compaction);
    sleep(seconds(4)).await;
    (cluster, broker, topic.logs[0])
}

/// Writes each key for a round of its own. Returns how many copies of the log that adds to the bucket.
async fn copies_after(
    cluster: &SimCluster,
    broker: &Broker,
    log: LogId,
    keys: impl IntoIterator<Item = u32>,
) -> usize {
    let before = cluster.bucket_bytes();
    let backup = cluster.backup();
    for key in keys {
        write(broker, log, [key]).await;
        sleep(seconds(3)).await;
    }
    assert_eq!(cluster.with_database(backup).check().await.unwrap().problems, [].into());
    (cluster.bucket_bytes() - before) / LOG_BYTES
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_loses_nothing_is_not_copied() {
    let (cluster, broker, log) =
        clean_log(Compaction { dirty_ratio: 1.0, max_lag: Some(seconds(1)), ..EAGER }).await;
    assert_eq!(copies_after(&cluster, &broker, log, [99; 8]).await, 0);
    assert_eq!((offsets(&broker, log).await, cluster.rows().segments), ((0..32).chain([39]).collect(), 2));
}

#[tokio::test(start_paused = true)]
async fn rounds_that_mostly_copy_wait_for_the_allowance_or_the_maximum_lag() {
    for has_max_lag in [false, true] {
        let (cluster, broker, log) = clean_log(EAGER).await;
        assert_eq!(copies_after(&cluster, &broker, log, 1..11).await, 3);
        assert_eq!(offsets(&broker, log).await.len(), 39);
        if has_max_lag {
            compact(&broker, Compaction { max_lag: Some(seconds(1)), ..EAGER });
        } else {
            broker.cluster().set_deletion_delay(seconds(4));
        }
        sleep(seconds(4)).await;
        assert_eq!(offsets(&broker, log).await.len(), 32);
    }
}
