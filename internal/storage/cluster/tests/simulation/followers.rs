//! A broker reads the logs of another one. `random` does that under faults, and `compaction` while records are removed.

use futures_util::future::join_all;
use ottla_conformance::bytes;
use ottla_records::{LogId, Offset, Outcome, ProducerInstance};
use ottla_storage::{AbortedSearch, ReadError, ReadRequest, SHARDS, Storage, TimeQuery, TopicRow};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::{Instant, sleep, timeout};

use super::broker::{
    Broker, CREATED, LARGE, Step, batch, build, builder, cluster, coordinate, millis, number_of, options,
    seconds, tiny,
};

pub(super) struct Pair {
    pub(super) cluster: SimCluster,
    pub(super) topic: TopicRow,
    /// The first log of the topic.
    pub(super) log: LogId,
    pub(super) leader: Broker,
    pub(super) follower: Broker,
    follower_id: i32,
}

pub(super) async fn pair(partitions: u32, options: fn(i32) -> Options) -> Pair {
    let (cluster, topic) = cluster(partitions).await;
    let first = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let second = Broker::start(&cluster, &topic, options(2)).await;
    sleep(seconds(10)).await;
    let (leader, follower, follower_id) =
        if first.epoch(log).is_some() { (first, second, 2) } else { (second, first, 1) };
    Pair { cluster, topic, log, leader, follower, follower_id }
}

#[tokio::test(start_paused = true)]
async fn a_follower_answers_as_the_leader_does() {
    let Pair { cluster, topic, log, leader, follower, .. } = pair(1, tiny).await;
    let led = &leader.logs[&log];
    let followed = &follower.logs[&log];
    let mut held = None;
    let mut is_committed = false;
    for number in 0..12 {
        let producer = ProducerInstance::new(number as i64, 0);
        coordinate(&cluster, &topic, producer, Step::Add(log)).await;
        leader.write(log, build(builder(producer, 0).transactional(), number, 400, 1)).await.unwrap();
        if number >= 4 {
            held = Some(follower.cluster().follow(log).await.unwrap());
            assert_eq!(followed.bounds(), led.bounds());
        }
        for offset in (0..followed.bounds().last_stable.0).map(Offset) {
            let answers = join_all([&leader, &follower].map(async |broker| {
                let search = AbortedSearch::new(offset..led.bounds().last_stable, 2);
                let search = broker.logs[&log].clone().find_aborted(search).await.unwrap();
                let batches = broker.read(log, ReadRequest::new(offset, 1)).await.unwrap();
                (search.range(), search.into_found(), batches[0].bytes().to_vec())
            }));
            let answers = answers.await;
            assert_eq!(answers[0], answers[1]);
        }
        is_committed = !is_committed;
        coordinate(
            &cluster,
            &topic,
            producer,
            Step::End(if is_committed { Outcome::Commit } else { Outcome::Abort }),
        )
        .await;
        sleep(millis(400)).await;
    }
    sleep(seconds(2)).await;
    assert!(cluster.rows().segments > 0);
    let epoch = held.as_ref().unwrap().epoch;
    assert_eq!(followed.end_of_epoch(epoch).unwrap().end_offset, Offset(24));
    for time in [TimeQuery::Greatest, TimeQuery::AtOrAfter(CREATED)] {
        assert_eq!(
            followed.clone().find_by_time(time).await.unwrap(),
            led.clone().find_by_time(time).await.unwrap()
        );
    }
    assert_eq!(followed.clone().segments().await.unwrap(), led.clone().segments().await.unwrap());
    assert_eq!((follower.epoch(log), followed.size()), (None, 0));
    assert_eq!(follower.storage.metrics().bucket.unwrap().merged_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn one_poll_serves_all_logs_and_ends_without_readers() {
    let Pair { cluster, topic, log, leader, follower, .. } = pair(600, options).await;
    let held = join_all(topic.logs.iter().map(|log| follower.cluster().follow(*log))).await;
    assert!(held.iter().all(Result::is_ok));
    let (appender, mut deliveries) = follower.storage.appender();
    follower.logs[&log].watch(appender.number());
    let before = cluster.call_bytes();
    sleep(seconds(8)).await;
    leader.write(log, batch(7, LARGE)).await.unwrap();
    assert_eq!(timeout(millis(50), deliveries.recv()).await.unwrap().unwrap().advanced, [log]);
    assert_eq!(follower.numbers(log).await, [7]);
    assert!(cluster.call_bytes() - before < 2000, "{}", cluster.call_bytes() - before);

    drop(held);
    sleep(seconds(10)).await;
    let before = cluster.call_bytes();
    leader.write(log, batch(8, 8)).await.unwrap();
    sleep(seconds(3)).await;
    assert_eq!((cluster.call_bytes(), follower.logs[&log].bounds().high_watermark), (before, Offset(-1)));
    follower.cluster().follow(log).await.unwrap();
    assert_eq!(follower.numbers(log).await, [7, 8]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_finds_the_runs_of_rows_that_were_merged() {
    let Pair { cluster, log, leader, follower, .. } = pair(1, options).await;
    let _held = follower.cluster().follow(log).await.unwrap();
    // The follower keeps fewer runs than these.
    for number in 0..300 {
        leader.write(log, batch(number, 8)).await.unwrap();
    }
    let read = leader.logs[&log].clone().read(ReadRequest::new(Offset(290), 1)).await.unwrap();
    leader.host.set_skipped_time(660_000);
    assert!(within(seconds(5), async || cluster.rows().inline == 0).await);
    let again = follower.logs[&log].clone().read_again(read.origin.clone(), 0, 1000).await.unwrap();
    assert_eq!(again, bytes(&read));
    assert_eq!(number_of(&follower.read(log, ReadRequest::new(Offset(295), 1)).await.unwrap()[0]), 295);
    assert_eq!(follower.numbers(log).await, Vec::from_iter(0..300));
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_out_of_range_only_if_the_leader_says_so() {
    let Pair { log, leader, follower, .. } = pair(1, options).await;
    let held = follower.cluster().follow(log).await.unwrap();
    let read = async |offset| follower.read(log, ReadRequest::new(Offset(offset), 1)).await;
    follower.host.set_frozen(true);
    for number in 0..4 {
        leader.write(log, batch(number, 8)).await.unwrap();
    }
    follower.host.set_frozen(false);
    assert_eq!(follower.logs[&log].bounds().high_watermark, Offset(0));
    assert_eq!(number_of(&read(3).await.unwrap()[0]), 3);
    assert!(matches!(read(5).await, Err(ReadError::OutOfRange { .. })));
    leader.storage.delete_records(&leader.logs[&log], Offset(2)).await.unwrap();
    sleep(seconds(2)).await;
    assert!(matches!(read(1).await, Err(ReadError::OutOfRange { .. })));

    leader.host.set_loses_calls(true);
    let began = Instant::now();
    assert!(matches!(read(5).await, Err(ReadError::Moved)));
    assert!(held.is_over() && began.elapsed() < seconds(5));
}

#[tokio::test(start_paused = true)]
async fn following_ends_with_the_leader() {
    let Pair { log, leader, follower, .. } = pair(1, options).await;
    let held = follower.cluster().follow(log).await.unwrap();
    leader.write(log, batch(1, 8)).await.unwrap();
    leader.storage.close().await.unwrap();
    assert!(within(seconds(2), async || held.is_over() && follower.shards() == SHARDS).await);
    assert!(follower.cluster().follow(log).await.unwrap().epoch > held.epoch);
    assert_eq!(follower.numbers(log).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_read_takes_no_readers_for_a_while() {
    let Pair { cluster, log, leader, follower, follower_id, .. } = pair(1, options).await;
    assert!(leader.cluster().takes_readers(follower_id).await);
    let _held = follower.cluster().follow(log).await.unwrap();
    leader.write(log, batch(1, LARGE)).await.unwrap();
    cluster.replace_object(&cluster.keys()[0], None);
    sleep(millis(100)).await;
    assert!(matches!(
        follower.read(log, ReadRequest::new(Offset(0), 1)).await,
        Err(ReadError::Damaged { .. })
    ));
    assert!(!leader.cluster().takes_readers(follower_id).await);
    sleep(seconds(11)).await;
    assert!(leader.cluster().takes_readers(follower_id).await);
}

#[tokio::test(start_paused = true)]
async fn only_a_log_with_readers_at_a_follower_gets_a_new_epoch_when_that_leaves() {
    for is_killed in [false, true] {
        let Pair { topic, log, leader, follower, follower_id, .. } = pair(6, options).await;
        let other = *topic.logs[1..].iter().find(|it| leader.epoch(**it).is_some()).unwrap();
        let epochs = || [log, other].map(|it| leader.epoch(it));
        let before = epochs();
        assert!(leader.cluster().recall_readers_after(follower_id, log));
        leader.write(log, batch(1, LARGE)).await.unwrap();
        sleep(seconds(5)).await;
        assert_eq!(epochs(), before);

        if is_killed {
            follower.host.kill();
        } else {
            follower.storage.close().await.unwrap();
        }
        assert!(within(seconds(2), async || leader.epoch(log) > before[0]).await);
        let renewed = leader.epoch(log);
        assert!(!leader.cluster().recall_readers_after(follower_id, log));
        sleep(seconds(5)).await;
        assert_eq!(epochs(), [renewed, before[1]]);
        assert_eq!(leader.numbers(log).await, [1]);
    }
}
