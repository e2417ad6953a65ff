//! `cleanup.policy=compact,delete`.

use ottla_records::{BatchBuilder, Compression, Offset, TimestampMs};
use ottla_storage::{CleanerPace, LogSettings, Storage};
use ottla_storage_cluster::Options;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{EAGER, PACE, assert_tidy, build_at, offsets, write};
use crate::simulation::{
    broker::{Broker, CREATED, cluster, options, seconds, tiny},
    upkeep::assert_becomes_empty,
};

const MINUTE_MS: i64 = 60_000;

fn compacted() -> LogSettings {
    LogSettings { compaction: Some(EAGER), ..LogSettings::default() }
}

#[tokio::test(start_paused = true)]
async fn last_values_expire_on_time_and_segments_of_different_ages_stay_apart() {
    let (cluster, topic) = cluster(1).await;
    let options = Options { retention_interval: seconds(1), ..options(1) };
    let broker = Broker::start(&cluster, &topic, options).await;
    let log = topic.logs[0];
    broker.logs[&log].set_settings(LogSettings { retention_age: Some(seconds(3600)), ..compacted() });
    broker.storage.set_cleaner_pace(PACE);
    for (minutes, keys) in [(0, [1, 2, 1]), (30, [2, 3, 3])] {
        broker.host.set_skipped_time(minutes * MINUTE_MS);
        let time = TimestampMs(CREATED.0 + minutes * MINUTE_MS);
        let entries = keys.map(|key| (key, Some(0)));
        broker.write(log, build_at(time, BatchBuilder::new(), &entries, Compression::None)).await.unwrap();
        sleep(seconds(2)).await;
    }
    assert_eq!((offsets(&broker, log).await, cluster.rows().segments), (vec![2, 3, 5], 2));
    broker.host.set_skipped_time(61 * MINUTE_MS);
    sleep(seconds(2)).await;
    assert_eq!(offsets(&broker, log).await, [3, 5]);
    broker.host.set_skipped_time(91 * MINUTE_MS);
    assert_becomes_empty(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_has_lost_all_records_does_not_hold_up_retention() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    // As after an import, the segments are much younger than their records.
    broker.host.set_skipped_time(50 * MINUTE_MS);
    for _ in 0..2 {
        write(&broker, log, 0..40).await;
    }
    sleep(seconds(1)).await;
    broker.logs[&log].set_settings(LogSettings { retention_age: Some(seconds(3600)), ..compacted() });
    broker.storage.set_cleaner_pace(PACE);
    sleep(seconds(2)).await;
    assert_eq!((offsets(&broker, log).await, cluster.rows().segments), (Vec::from_iter(40..80), 2));
    broker.host.set_skipped_time(61 * MINUTE_MS);
    sleep(seconds(2)).await;
    assert_eq!(broker.logs[&log].bounds().log_start, Offset(80));
}

#[tokio::test(start_paused = true)]
async fn a_long_round_passes_the_segments_that_retention_has_deleted_meanwhile() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    for _ in 0..10 {
        write(&broker, log, 0..40).await;
    }
    sleep(seconds(6)).await;
    assert_eq!(cluster.rows().segments, 10);
    // Each download takes 20 s. So a deleted segment leaves the bucket before the round reaches it.
    let size = broker.logs[&log].size();
    broker.logs[&log].set_settings(compacted());
    broker.storage.set_cleaner_pace(CleanerPace { bytes_per_second: size as f64 / 200.0, ..PACE });
    assert!(within(seconds(1), async || broker.storage.metrics().memory.compaction > 0).await);
    sleep(seconds(21)).await;
    broker.logs[&log].set_settings(LogSettings { retention_bytes: Some(size / 10 * 3), ..compacted() });

    let has_failed = || broker.storage.metrics().compaction_failure.is_some();
    let has_ended = || broker.storage.metrics().compacted_bytes > 0;
    for _ in 0..400 {
        assert!(!has_failed(), "{:?}", broker.storage.metrics().compaction_failure);
        if has_ended() {
            break;
        }
        sleep(seconds(1)).await;
    }
    assert_eq!(broker.logs[&log].bounds().log_start, Offset(280));
    assert_eq!(offsets(&broker, log).await, Vec::from_iter(360..400));
    assert_tidy(&cluster).await;
}
