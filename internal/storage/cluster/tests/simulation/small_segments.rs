//! The small segments of quiet logs are joined. `bench/cluster/counts.md` has the figures.

use std::time::Duration;

use ottla_records::{
    BatchBuilder, BatchHeader, LogId, NewRecord, Offset, Outcome, ProducerInstance, TimestampMs,
};
use ottla_storage::{
    AbortedSearch, BucketCall, LogSettings, Produced, ReadRequest, Stamp, Storage, TimeQuery, TopicRow,
};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{
    broker::{Broker, CREATED, Step, build, builder, cluster, coordinate, millis, options, seconds},
    followers::{Pair, pair},
};

const HOUR_MS: i64 = 3_600_000;

fn days(count: u64) -> Duration {
    seconds(count * 24 * 3600)
}

fn quiet(id: i32) -> Options {
    Options { retention_interval: seconds(1), ..options(id) }
}

fn configure(broker: &Broker, segment_age: Duration, retention_age: Duration) {
    let settings = LogSettings { segment_age, retention_age: Some(retention_age), ..LogSettings::default() };
    broker.logs.values().for_each(|log| log.set_settings(settings.clone()));
}

fn time_of(period: usize) -> TimestampMs {
    TimestampMs(CREATED.0 + period as i64 * 6 * HOUR_MS)
}

fn batch_of(period: usize) -> Produced {
    let mut builder = BatchBuilder::new();
    let mut value = period.to_be_bytes().to_vec();
    value.resize(140, 0);
    builder
        .push(&NewRecord { timestamp: time_of(period), value: Some(&value), ..NewRecord::default() })
        .unwrap();
    let bytes = builder.build().unwrap();
    Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None }
}

/// Writes a record to each log, and lets six hours pass, so that it becomes a segment.
async fn pass_period(broker: &Broker, period: usize) {
    for log in broker.logs.keys() {
        broker.write(*log, batch_of(period)).await.unwrap();
    }
    broker.host.set_skipped_time(time_of(period + 1).0 - CREATED.0);
    sleep(seconds(3)).await;
}

#[tokio::test(start_paused = true)]
async fn a_month_of_a_quiet_topic_needs_few_downloads() {
    let (cluster, topic) = cluster(6).await;
    let broker = Broker::start(&cluster, &topic, quiet(1)).await;
    configure(&broker, days(7), days(365));
    for period in 0..120 {
        pass_period(&broker, period).await;
    }
    let metrics = broker.storage.metrics().bucket.unwrap();
    let copies = metrics.merged_bytes as f64 / metrics.inline_bytes as f64;
    broker.host.kill();

    let broker = Broker::start(&cluster, &topic, quiet(1)).await;
    let gets = || broker.storage.metrics().bucket.unwrap().calls[BucketCall::Get as usize].requests;

    let before = gets();
    for log in &topic.logs {
        assert_eq!(broker.numbers(*log).await, Vec::from_iter(0..120));
    }
    let gets = gets() - before;
    println!(
        "{gets} GETs for {} segments, whose bytes were written {copies:.1} times",
        cluster.rows().segments
    );
    assert!(gets <= 60 && copies < 6.0, "{gets} GETs, {copies} copies");
    for period in [0, 1, 27, 28, 77, 119] {
        let found =
            broker.logs[&topic.logs[0]].clone().find_by_time(TimeQuery::AtOrAfter(time_of(period))).await;
        assert_eq!(found.unwrap().unwrap().offset, Offset(period as i64));
    }
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
}

#[tokio::test(start_paused = true)]
async fn a_join_delays_retention_by_at_most_the_segment_age_and_a_sixteenth() {
    for (segment_age, late_periods) in [(days(7), 4), (days(1) / 2 + seconds(600), 2)] {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, quiet(1)).await;
        let log = topic.logs[0];
        configure(&broker, segment_age, days(16));
        for period in 0..90 {
            pass_period(&broker, period).await;
            let expired = (period as i64 + 2 - 64).max(0);
            let start = broker.logs[&log].bounds().log_start.0;
            assert!((expired - late_periods..=expired).contains(&start), "{start} in period {period}");
        }
        assert!(cluster.rows().segments < 40, "{:?}", cluster.rows());
    }
}

/// Writes transactions, of which each second one aborts. Each becomes a segment that is not joined yet.
async fn write_transactions(cluster: &SimCluster, topic: &TopicRow, broker: &Broker, count: usize) {
    let log = topic.logs[0];
    let producer = ProducerInstance::new(7, 0);
    configure(broker, millis(1), days(365));
    for number in 0..count {
        coordinate(cluster, topic, producer, Step::Add(log)).await;
        let batch = build(builder(producer, number as i32).transactional(), number, 10, 1);
        broker.write(log, batch).await.unwrap();
        let outcome = [Outcome::Abort, Outcome::Commit][number % 2];
        coordinate(cluster, topic, producer, Step::End(outcome)).await;
        sleep(seconds(2)).await;
    }
    assert!(cluster.rows().segments >= count);
}

async fn aborted(broker: &Broker, log: LogId) -> Vec<i64> {
    let search = AbortedSearch::new(Offset(0)..broker.logs[&log].bounds().last_stable, usize::MAX);
    let found = broker.logs[&log].clone().find_aborted(search).await.unwrap().into_found();
    found.into_iter().map(|(first, _)| first.0).collect()
}

#[tokio::test(start_paused = true)]
async fn readers_get_each_record_and_aborted_transaction_once_during_a_join() {
    let Pair { cluster, topic, log, leader, follower, .. } = pair(1, quiet).await;
    write_transactions(&cluster, &topic, &leader, 12).await;
    let _held = follower.cluster().follow(log).await.unwrap();
    let expected = leader.read(log, ReadRequest::new(Offset(22), 1)).await.unwrap();
    leader.host.set_object_delay(millis(30));
    configure(&leader, days(7), days(365));
    let watch = async |broker: &Broker| {
        // The old segments are deleted in this time.
        for _ in 0..100 {
            assert_eq!(aborted(broker, log).await, [0, 4, 8, 12, 16, 20]);
            let batches = broker.read(log, ReadRequest::new(Offset(22), 1)).await.unwrap();
            assert_eq!(batches[0].bytes(), expected[0].bytes());
            sleep(millis(200)).await;
        }
    };
    let search = async {
        while cluster.rows().segments > 1 {
            assert_eq!(aborted(&leader, log).await, [0, 4, 8, 12, 16, 20]);
            sleep(millis(5)).await;
        }
    };
    tokio::join!(watch(&leader), watch(&follower), tokio::time::timeout(seconds(20), search)).2.unwrap();
    assert_eq!(cluster.keys().len(), 1);
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
}

#[tokio::test(start_paused = true)]
async fn joins_leave_out_deleted_records_and_go_on_behind_damage() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, quiet(1)).await;
    let log = topic.logs[0];
    configure(&broker, millis(1), days(365));
    // These are more than a visit lists.
    for number in 0..300 {
        let batch = build(BatchBuilder::new(), number, 10, 2);
        broker.write(log, batch).await.unwrap();
        sleep(millis(600)).await;
    }
    let keys = cluster.keys();
    assert_eq!((keys.len(), cluster.rows().segments), (300, 300));
    broker.storage.delete_records(&broker.logs[&log], Offset(1)).await.unwrap();
    let mut damaged = cluster.replace_object(&keys[1], None).unwrap().to_vec();
    damaged[70] ^= 1;
    cluster.replace_object(&keys[1], Some(damaged.into()));
    configure(&broker, days(7), days(365));
    assert!(within(seconds(40), async || cluster.keys().len() == 4).await, "{:?}", cluster.rows());
    assert_eq!(cluster.keys()[..2], keys[..2]);
    assert_eq!(broker.conditions(), "objects-damaged");
    assert_eq!(
        broker.read(log, ReadRequest::new(Offset(4), 1 << 20)).await.unwrap()[0].header().base_offset.0,
        4
    );
}
