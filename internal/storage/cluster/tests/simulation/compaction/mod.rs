//! Compaction: when it happens, and what readers see meanwhile. `model` tests it against a map, and
//! `retention` together with the deletion of old records.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

mod copies;
mod followers;
mod model;
mod retention;
mod tombstones;

use std::{collections::HashSet, time::Duration};

use bytes::Bytes;
use ottla_records::{
    BatchBuilder, BatchHeader, Compression, LogId, NewRecord, Offset, Outcome, ProducerInstance, RecordBatch,
    TimestampMs, convert::BatchFilter, recompress,
};
use ottla_storage::{
    AbortedSearch, CleanerPace, Compaction, CompactionScope, LogSettings, Produced, ReadRequest, Stamp,
    Storage, TopicRow,
};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{RowCounts, SimCluster};
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::broker::{Broker, CREATED, Step, builder, cluster, coordinate, millis, options, seconds, tiny};

const PACE: CleanerPace = CleanerPace { backoff: millis(200), bytes_per_second: f64::MAX };
const EAGER: Compaction = Compaction {
    dirty_ratio: 0.0,
    min_lag: Duration::ZERO,
    max_lag: None,
    delete_retention: seconds(2),
    scope: CompactionScope::AllRecords,
};

/// A key, and its value unless it is a tombstone.
type Entry = (u32, Option<u32>);

fn compact(broker: &Broker, compaction: Compaction) {
    let settings = LogSettings { compaction: Some(compaction), ..LogSettings::default() };
    broker.logs.values().for_each(|log| log.set_settings(settings.clone()));
    broker.storage.set_cleaner_pace(PACE);
}

fn build(builder: BatchBuilder, entries: &[Entry], codec: Compression) -> Produced {
    build_at(CREATED, builder, entries, codec)
}

fn build_at(
    timestamp: TimestampMs,
    mut builder: BatchBuilder,
    entries: &[Entry],
    codec: Compression,
) -> Produced {
    for (key, value) in entries {
        let (key, value) = (key.to_be_bytes(), value.map(|value| value.to_be_bytes().repeat(10)));
        let record = NewRecord { timestamp, key: Some(&key), value: value.as_deref(), headers: &[] };
        builder.push(&record).unwrap();
    }
    let bytes = recompress(&RecordBatch::parse(builder.build().unwrap()).unwrap(), codec, 64 << 20).unwrap();
    Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None }
}

pub(super) async fn write(broker: &Broker, log: LogId, keys: impl IntoIterator<Item = u32>) {
    let entries = Vec::from_iter(keys.into_iter().map(|key| (key, Some(0))));
    broker.write(log, build(BatchBuilder::new(), &entries, Compression::None)).await.unwrap();
}

/// Writes a key in a transaction, which stays open.
pub(super) async fn begin(
    cluster: &SimCluster,
    topic: &TopicRow,
    broker: &Broker,
    key: u32,
) -> ProducerInstance {
    begin_as(cluster, topic, broker, ProducerInstance::new(key.into(), 0)).await
}

/// The same with the producer's id as the key.
pub(super) async fn begin_as(
    cluster: &SimCluster,
    topic: &TopicRow,
    broker: &Broker,
    producer: ProducerInstance,
) -> ProducerInstance {
    write_in_transaction(cluster, topic, broker, producer, 0).await;
    producer
}

pub(super) async fn write_in_transaction(
    cluster: &SimCluster,
    topic: &TopicRow,
    broker: &Broker,
    producer: ProducerInstance,
    sequence: i32,
) {
    let log = topic.logs[0];
    let key = producer.id.0 as u32;
    coordinate(cluster, topic, producer, Step::Add(log)).await;
    let batch = build(builder(producer, sequence).transactional(), &[(key, Some(1))], Compression::None);
    broker.write(log, batch).await.unwrap();
}

/// Reads as a consumer of committed records does, up to the last stable offset.
async fn consume(broker: &Broker, log: LogId, max_bytes: usize) -> Vec<(i64, Entry)> {
    let bounds = broker.logs[&log].bounds();
    let mut records = Vec::new();
    let mut next = bounds.log_start;
    let mut filter = BatchFilter::new(64 << 20);
    assert!(next >= Offset::ZERO, "the broker does not lead log {log}");
    while next < bounds.last_stable {
        let search = AbortedSearch::new(next..bounds.last_stable, 1);
        let search = broker.logs[&log].clone().find_aborted(search).await.unwrap();
        let request = ReadRequest { end: search.range().end, ..ReadRequest::new(next, max_bytes) };
        let mut ahead = search.into_found();
        let mut aborting = HashSet::new();
        let batches = broker.read(log, request).await.unwrap();
        // A swap between the search and the read can leave no batch in the range.
        let batches = if batches.is_empty() && request.end < bounds.last_stable { continue } else { batches };
        let Some(last) = batches.last() else { break };
        next = last.header().next_offset();
        for batch in &batches {
            let header = batch.header();
            aborting.extend(ahead.extract_if(.., |(first, _)| *first <= header.last_offset()).map(|it| it.1));
            if header.is_control() {
                aborting.remove(&header.producer_id);
            } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
                let number = |bytes: &[u8]| u32::from_be_bytes(*bytes.first_chunk().unwrap());
                let read = filter.for_each(batch, &mut |it| {
                    records.push((it.offset.0, (number(it.key.unwrap()), it.value.map(number))));
                });
                read.unwrap();
            }
        }
    }
    records.retain(|(offset, _)| *offset >= bounds.log_start.0);
    records
}

pub(super) async fn offsets(broker: &Broker, log: LogId) -> Vec<i64> {
    consume(broker, log, 1 << 20).await.into_iter().map(|(offset, _)| offset).collect()
}

/// The rows name every offset, and the bucket soon has nothing else.
async fn assert_tidy(cluster: &SimCluster) {
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
    let is_tidy = async || {
        let RowCounts { uploaded, merged, segments, dead, .. } = cluster.rows();
        (cluster.keys().len(), dead) == (uploaded + merged + segments, 0)
    };
    assert!(within(seconds(30), is_tidy).await, "{:?}, {:?}", cluster.rows(), cluster.keys());
}

#[tokio::test(start_paused = true)]
async fn the_ratio_and_the_lags_decide_when_a_slow_log_is_cleaned() {
    let cases = [
        (Compaction { dirty_ratio: 0.1, ..EAGER }, 4),
        (Compaction { dirty_ratio: 1.0, max_lag: Some(seconds(3)), ..EAGER }, 2),
        (Compaction { min_lag: seconds(4), ..EAGER }, 3),
    ];
    for (compaction, quiet) in cases {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        let log = topic.logs[0];
        compact(&broker, compaction);
        write(&broker, log, [1, 2, 1]).await;
        sleep(seconds(quiet)).await;
        assert_eq!((offsets(&broker, log).await, cluster.keys()), (vec![0, 1, 2], vec![]), "{compaction:?}");
        sleep(seconds(3)).await;
        assert_eq!((offsets(&broker, log).await, cluster.keys().len()), (vec![1, 2], 2), "{compaction:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_knows_what_is_clean_and_when_a_tombstone_may_go() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let compaction = Compaction { delete_retention: seconds(3600), ..EAGER };
    compact(&broker, compaction);
    let entries = [(1, Some(1)), (1, None), (2, Some(2))];
    broker.write(log, build(BatchBuilder::new(), &entries, Compression::None)).await.unwrap();
    sleep(seconds(2)).await;
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options(2)).await;
    compact(&broker, compaction);
    sleep(seconds(2)).await;
    assert_eq!((offsets(&broker, log).await, broker.storage.metrics().compacted_bytes), (vec![1, 2], 0));
    broker.host.set_clock_error(3_600_000);
    sleep(seconds(1)).await;
    assert_eq!(offsets(&broker, log).await, [1, 2], "a jump of the clock removes no tombstone");
    broker.host.set_skipped_time(3_600_000);
    sleep(seconds(1)).await;
    assert_eq!(offsets(&broker, log).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_gets_no_aborted_records_from_a_segment_that_is_being_replaced() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    let producer = begin(&cluster, &topic, &broker, 100).await;
    write(&broker, log, 0..40).await;
    sleep(seconds(1)).await;
    coordinate(&cluster, &topic, producer, Step::End(Outcome::Abort)).await;
    sleep(seconds(1)).await;
    write(&broker, log, 40..80).await;
    sleep(seconds(2)).await;
    // All segments become one, so the entry and the records go together.
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.host.set_answer_delay(millis(150));
    compact(&broker, EAGER);
    broker.storage.set_cleaner_pace(CleanerPace { bytes_per_second: 4000.0, ..PACE });
    assert!(cluster.rows().segments > 1);
    // The reader keeps the old segment in the cache, until the database has made the swap but has not answered yet.
    for _ in (0..1000).take_while(|_| cluster.rows().segments > 1) {
        broker.read(log, ReadRequest::new(Offset(0), 1)).await.unwrap();
        sleep(millis(10)).await;
    }
    broker.host.set_answer_delay(Duration::ZERO);
    assert_eq!(offsets(&broker, log).await, Vec::from_iter((1..41).chain(42..82)));
}

#[tokio::test(start_paused = true)]
async fn a_read_passes_segments_that_have_lost_all_records() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    for _ in 0..3 {
        write(&broker, log, 0..40).await;
    }
    sleep(seconds(1)).await;
    compact(&broker, EAGER);
    sleep(seconds(2)).await;
    assert_eq!(cluster.rows().segments, 3);
    for offset in [0, 0, 39, 40, 79] {
        let batches = broker.read(log, ReadRequest::new(Offset(offset), 1)).await.unwrap();
        assert_eq!(batches[0].header().base_offset, Offset(80));
    }
    let request = ReadRequest { end: Offset(80), ..ReadRequest::new(Offset(1), 1) };
    assert_eq!(broker.read(log, request).await.unwrap()[0].header().next_offset(), Offset(80));
    assert_tidy(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn many_keys_take_several_rounds_within_the_memory_and_the_pace() {
    const MEMORY: usize = 300 << 10;
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, Options { memory_bytes: MEMORY, ..options(1) }).await;
    let log = topic.logs[0];
    for first in (0..4000).step_by(100) {
        write(&broker, log, (first..first + 100).map(|number| number % 2000)).await;
    }
    let size = broker.logs[&log].size();
    compact(&broker, EAGER);
    broker.storage.set_cleaner_pace(CleanerPace { bytes_per_second: 1000.0, ..PACE });
    sleep(seconds(3)).await;
    let metrics = broker.storage.metrics();
    assert!(
        metrics.compacted_bytes == 0 && (1..MEMORY / 3).contains(&metrics.memory.compaction),
        "{metrics:?}"
    );

    // Merges go on during a round.
    let segments = cluster.rows().segments;
    for first in (0..2000).step_by(100) {
        write(&broker, log, first..first + 100).await;
    }
    assert!(within(seconds(2), async || cluster.rows().segments > segments).await);
    broker.storage.set_cleaner_pace(PACE);
    sleep(seconds(5)).await;
    assert_eq!(offsets(&broker, log).await, Vec::from_iter(4000..6000));
    let metrics = broker.storage.metrics();
    assert!(
        metrics.compacted_bytes > 2 * size && metrics.compaction_removed_bytes >= size / 10 * 9,
        "{metrics:?}"
    );
    assert_eq!(metrics.memory.compaction, 0);
    assert_tidy(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn compaction_writes_smaller_segments_behind_a_proxy_with_a_size_limit() {
    let (cluster, topic) = cluster(1).await;
    let sized = Options { segment_bytes: 500_000, ..options(1) };
    let broker = Broker::start(&cluster, &topic, sized).await;
    let log = topic.logs[0];
    for first in (0..12_000).step_by(500) {
        write(&broker, log, (first..first + 500).map(|key| key % 10_000)).await;
    }
    sleep(seconds(5)).await;
    assert_eq!(cluster.rows().segments, 1);
    broker.host.set_upload_max(Some(200_000));
    compact(&broker, EAGER);
    sleep(seconds(40)).await;
    assert_eq!(offsets(&broker, log).await, Vec::from_iter(2000..12_000));
    assert_eq!(broker.conditions(), "bucket-fails");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_segment_stops_only_what_follows_it_in_its_log() {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let [damaged, intact] = [0, 1].map(|at| topic.logs[at]);
    for _ in 0..2 {
        write(&broker, damaged, [1; 40]).await;
        sleep(seconds(1)).await;
    }
    let key = cluster.keys().pop().unwrap();
    let bytes = cluster.replace_object(&key, None).unwrap();
    let flipped = bytes.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == 100));
    cluster.replace_object(&key, Some(Bytes::from_iter(flipped)));
    write(&broker, intact, [1, 1]).await;
    compact(&broker, EAGER);
    sleep(seconds(2)).await;
    let metrics = broker.storage.metrics();
    assert!(metrics.compaction_failing == 1 && metrics.compaction_failure.unwrap().contains(&key));
    broker.await_conditions("compaction-fails objects-damaged").await;
    assert_eq!(offsets(&broker, intact).await, [1]);
    assert_eq!(
        broker.read(damaged, ReadRequest::new(Offset(0), 1)).await.unwrap()[0].header().record_count,
        1
    );

    cluster.replace_object(&key, Some(bytes));
    sleep(seconds(15)).await;
    assert_eq!((offsets(&broker, damaged).await, broker.storage.metrics().compaction_failing), (vec![79], 0));
    assert_eq!(broker.conditions(), "");
}
