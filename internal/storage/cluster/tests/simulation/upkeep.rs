//! Merging, retention, the deletion of objects, and the check.

use std::time::Duration;

use bytes::Bytes;
use ottla_records::{
    BatchBuilder, BatchHeader, BatchMut, LogId, NewRecord, Offset, ProducerInstance, TimestampMs,
};
use ottla_storage::{AppendError, LogSettings, Produced, ReadError, ReadRequest, Stamp, Storage};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{Faults, Flaw, RowCounts, SimCluster};
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{
    broker::{Broker, CREATED, LARGE, batch, build, builder, cluster, millis, options, seconds, tiny},
    warnings,
};

/// Writes 40 batches of about 500 bytes, and waits until most are in segments.
pub async fn fill(broker: &Broker, log: LogId) {
    for number in 0..40 {
        broker.write(log, batch(number, 430)).await.unwrap();
    }
    sleep(seconds(3)).await;
}

pub async fn assert_becomes_empty(cluster: &SimCluster) {
    let is_empty = async || cluster.keys().is_empty() && cluster.rows() == RowCounts::default();
    assert!(within(seconds(40), is_empty).await, "{:?}, {:?}", cluster.rows(), cluster.keys());
}

#[tokio::test(start_paused = true)]
async fn retention_deletes_by_size_and_by_time() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    fill(&broker, log).await;
    let retention_age = Some(Duration::from_secs(3600));
    broker.logs[&log].set_settings(LogSettings {
        retention_bytes: Some(5000),
        retention_age,
        ..Default::default()
    });
    sleep(seconds(2)).await;
    let size = broker.logs[&log].size();
    let kept = broker.numbers(log).await;
    assert!((5000..7000).contains(&size), "{size}");
    assert_eq!(kept, Vec::from_iter(40 - kept.len()..40));

    broker.host.set_skipped_time(3_600_000);
    assert_becomes_empty(&cluster).await;
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let next = broker.write(log, batch(40, 10)).await.unwrap();
    assert_eq!((next.log_start, next.base_offset), (Offset(40), Offset(40)));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_leaves_the_bucket() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    fill(&broker, log).await;
    broker.write(log, batch(40, 10)).await.unwrap();
    assert!(cluster.rows().segments > 5);
    let pending = broker.append(log, batch(41, LARGE));
    broker.storage.topics().mark_deleting(topic.id).await.unwrap();
    broker.storage.delete_log(&broker.logs[&log]).await.unwrap();
    assert_eq!(pending.await, Err(AppendError::Deleted));
    assert_becomes_empty(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn orphans_and_replaced_objects_leave_the_bucket_after_the_delay() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    fill(&broker, log).await;
    broker.host.set_reaches_database(false);
    let before = cluster.keys().len();
    drop(broker.append(log, batch(40, LARGE)));
    assert!(within(seconds(1), async || cluster.keys().len() > before).await);
    broker.host.kill();

    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    assert!(cluster.keys().len() > before && cluster.rows().dead > 0);
    sleep(seconds(25)).await;
    let RowCounts { uploaded, merged, segments, dead, .. } = cluster.rows();
    assert_eq!((cluster.keys().len(), dead), (uploaded + merged + segments, 0));
    assert_eq!(broker.numbers(log).await, Vec::from_iter(0..40));
}

#[tokio::test(start_paused = true)]
async fn objects_that_cannot_be_deleted_or_listed_keep_no_others() {
    warnings::collect();
    let (cluster, topic) = cluster(1).await;
    let log = topic.logs[0];
    let mut prefixes = Vec::new();
    for _ in 0..2 {
        let broker =
            Broker::start(&cluster, &topic, Options { deletion_delay: Duration::MAX, ..tiny(1) }).await;
        fill(&broker, log).await;
        prefixes.push(format!("o/{:016x}", broker.cluster().view().versions.incarnation));
        cluster.replace_object(&format!("{}/ffffffffffff", prefixes.last().unwrap()), Some("orphan".into()));
        broker.storage.close().await.unwrap();
    }
    // The sweep lists this one first.
    let protected = prefixes.iter().min().unwrap();
    let kept = Vec::from_iter(cluster.keys().into_iter().filter(|key| key.starts_with(protected)));
    assert!(kept.len() > 32, "they fill more than one page of rows");
    let host = cluster.host();
    host.set_protected_keys(Some(protected));
    let broker = Broker::on(host, &topic, tiny(1)).await.unwrap();
    broker.storage.delete_records(&broker.logs[&log], Offset(80)).await.unwrap();
    assert!(within(seconds(60), async || cluster.keys() == kept).await, "{:?}", cluster.keys());
    assert!(warnings::count(&format!("because {protected} cannot be listed: AccessDenied")) > 0);
    assert!(warnings::count(&format!("old objects such as {protected}/")) > 0);
    assert_eq!(broker.conditions(), "objects-not-deleted");

    broker.host.set_protected_keys(None);
    assert_becomes_empty(&cluster).await;
    assert_eq!(broker.conditions(), "");
}

/// The two runs cannot become one. They were merged again and again, each time into a new object.
#[tokio::test(start_paused = true)]
async fn runs_beside_a_lost_row_are_merged_only_once() {
    let (cluster, topic) = cluster(1).await;
    let uploading = || Options { inline_bytes_per_second: 0, ..tiny(1) };
    let broker = Broker::start(&cluster, &topic, uploading()).await;
    let log = topic.logs[0];
    for (number, flaw) in [None, Some(Flaw::EarlyAnswer), None].into_iter().enumerate() {
        cluster.set_flaw(flaw);
        broker.write(log, batch(number, 10)).await.unwrap();
    }
    let without_second = cluster.backup();
    broker.host.kill();
    cluster.restore(without_second);

    // Calls must take time, or endless merging would stop the simulated clock.
    cluster.set_faults(Faults { latency: millis(10), ..Faults::default() });
    let _broker = Broker::start(&cluster, &topic, uploading()).await;
    assert!(within(seconds(10), async || cluster.rows().merged > 0).await, "{:?}", cluster.rows());
    sleep(seconds(3)).await;
    assert_eq!(cluster.rows(), RowCounts { merged: 1, dead: 2, ..RowCounts::default() });
    assert!(cluster.check().await.unwrap().problems[&log].contains("no row has the offsets from 1"));
}

#[tokio::test(start_paused = true)]
async fn the_check_and_readers_find_each_missing_or_damaged_object() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    fill(&broker, log).await;
    broker.write(log, batch(40, 1100)).await.unwrap();
    sleep(seconds(15)).await;
    broker.storage.close().await.unwrap();
    let report = cluster.check().await.unwrap();
    assert_eq!((report.logs, report.problems.len(), cluster.rows().dead), (1, 0, 0));

    for key in cluster.keys() {
        let intact = cluster.replace_object(&key, None).unwrap();
        let flipped = |at: usize| {
            let mut bytes = intact.to_vec();
            bytes[at] ^= 1;
            Some(Bytes::from(bytes))
        };
        for bytes in [None, flipped(100), flipped(intact.len() - 20), Some(intact.slice(..100))] {
            cluster.replace_object(&key, bytes);
            assert!(cluster.check().await.unwrap().problems[&log].contains(&key));
        }
        let reader = Broker::start(&cluster, &topic, options(1)).await;
        let mut damaged = 0;
        for offset in 0..=40 {
            match reader.read(log, ReadRequest::new(Offset(offset), 1)).await {
                Ok(batches) => assert_eq!(batches[0].header().base_offset, Offset(offset)),
                Err(ReadError::Damaged { .. }) => damaged += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert!((1..=4).contains(&damaged), "{damaged}");
        reader.host.kill();
        cluster.replace_object(&key, Some(intact));
    }
}

#[tokio::test(start_paused = true)]
async fn memory_stays_within_its_limit_with_many_slow_logs() {
    const MEMORY: usize = 600 << 10;
    const ROUNDS: usize = 30;
    // The index of runs has a twelfth of the memory. The limit is soft: each log may have a batch pending.
    const INDEX: usize = MEMORY / 12 + 200 * 96;
    let (cluster, topic) = cluster(200).await;
    let broker = Broker::start(&cluster, &topic, Options { memory_bytes: MEMORY, ..options(1) }).await;
    let mut without_runs = None;
    for round in 0..ROUNDS {
        let mut tickets = Vec::new();
        for log in &topic.logs {
            broker.appender.ready(200).await;
            tickets.push(broker.append(*log, batch(round, 130)));
        }
        for ticket in tickets {
            ticket.await.unwrap();
        }
        let memory = broker.storage.metrics().memory;
        assert!(memory.records + memory.producers <= MEMORY * 2 / 3, "{memory:?}");
        let states: usize = broker.logs.values().map(|log| log.memory().state).sum();
        assert!(
            states - *without_runs.get_or_insert(states - 200 * 96) <= INDEX,
            "{states} in round {round}"
        );
        sleep(millis(100)).await;
    }
    for log in topic.logs.iter().step_by(20) {
        assert_eq!(broker.numbers(*log).await, Vec::from_iter(0..ROUNDS));
    }
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
}

/// A batch whose record has the first timestamp, and whose header has the second.
fn batch_at(time: i64, max_timestamp: i64) -> Produced {
    let mut builder = BatchBuilder::new();
    builder.push(&NewRecord { timestamp: TimestampMs(time), ..NewRecord::default() }).unwrap();
    let mut bytes = builder.build().unwrap().to_vec();
    BatchMut::parse(&mut bytes).unwrap().set_max_timestamp(TimestampMs(max_timestamp));
    Produced {
        header: BatchHeader::parse(&bytes).unwrap(),
        bytes: bytes.into(),
        stamp: Stamp::Keep,
        order_view: None,
    }
}

/// Versions up to 0.2.0 stored such batches from sarama.
#[tokio::test(start_paused = true)]
async fn a_young_batch_without_a_greatest_timestamp_stays_and_so_do_all_after_a_change_of_the_clock() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    for batch in [batch_at(0, 0), batch_at(CREATED.0, -1), batch_at(0, 0)] {
        broker.write(log, batch).await.unwrap();
    }
    sleep(seconds(5)).await;
    broker.logs[&log]
        .set_settings(LogSettings { retention_age: Some(seconds(3600)), ..LogSettings::default() });
    for (error_ms, skipped_ms, start) in [(0, 0, 1), (7_200_000, 0, 1), (7_200_000, 7_200_000, 3)] {
        broker.host.set_skipped_time(skipped_ms);
        broker.host.set_clock_error(error_ms);
        sleep(seconds(3)).await;
        assert_eq!(broker.logs[&log].bounds().log_start, Offset(start), "{error_ms} {skipped_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_whose_clock_has_jumped_loads_the_producers_of_its_shards() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let numbered = |sequence| build(builder(ProducerInstance::new(7, 0), sequence), 0, 10, 1);
    for sequence in [0, 1] {
        broker.write(log, numbered(sequence)).await.unwrap();
    }
    // This stores the producer in the log's row.
    broker.storage.delete_records(&broker.logs[&log], Offset(1)).await.unwrap();
    broker.host.set_clock_error(2 * 24 * 3_600_000);
    cluster.fail_over();
    sleep(seconds(5)).await;
    let retry = broker.write(log, numbered(1)).await.unwrap();
    assert_eq!((retry.duplicate, retry.base_offset), (true, Offset(1)));
}

#[tokio::test(start_paused = true)]
async fn a_trickle_of_records_expires_with_or_without_timestamps() {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, Options { segment_bytes: 1 << 20, ..tiny(1) }).await;
    let settings =
        LogSettings { segment_age: seconds(10), retention_age: Some(seconds(20)), ..LogSettings::default() };
    broker.logs.values().for_each(|log| log.set_settings(settings.clone()));
    for second in 0..60 {
        for (log, time) in topic.logs.iter().zip([CREATED.0 + 1000 * second, -1]) {
            broker.write(*log, batch_at(time, time)).await.unwrap();
        }
        sleep(seconds(1)).await;
    }
    for log in broker.logs.values() {
        assert!((25..=42).contains(&log.bounds().log_start.0), "{:?}", log.bounds());
    }
}
