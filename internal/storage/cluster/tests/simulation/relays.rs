//! Appends through a broker that does not own the log.

use futures_util::future::join_all;
use ottla_conformance::topic;
use ottla_records::{LogId, Offset, ProducerInstance, TimestampMs};
use ottla_storage::{
    AppendError, Appended, Produced, SHARDS, Shard, Stamp, Storage, Ticket, TopicRow, TopicStore,
};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::{Instant, sleep};

use super::broker::{
    Broker, CREATED, LARGE, Step, batch, build, builder, cluster, coordinate, millis, options, seconds,
};

/// Starts brokers, and waits until all know their shares.
async fn start<const N: usize>(cluster: &SimCluster, topic: &TopicRow, memory_bytes: usize) -> [Broker; N] {
    let start = |id| Broker::start(cluster, topic, Options { memory_bytes, ..options(id as i32) });
    let mut brokers = Vec::new();
    for id in 0..N {
        brokers.push(start(id).await);
    }
    assert!(within(seconds(20), async || brokers.iter().all(|it| it.shards() > SHARDS / N / 2)).await);
    sleep(seconds(10)).await;
    brokers.try_into().ok().unwrap()
}

/// Brokers, and a log of the first one.
async fn brokers<const N: usize>() -> (SimCluster, TopicRow, [Broker; N], LogId) {
    let (cluster, topic) = cluster(12).await;
    let brokers: [Broker; N] = start(&cluster, &topic, 96 << 20).await;
    let log = brokers[0].own_log();
    (cluster, topic, brokers, log)
}

/// The batch of an idempotent producer whose number is its sequence.
fn sequenced(sequence: usize, len: usize) -> Produced {
    build(builder(ProducerInstance::new(7, 0), sequence as i32), sequence, len, 1)
}

async fn offsets(tickets: impl IntoIterator<Item = Ticket>) -> Vec<Result<i64, AppendError>> {
    join_all(tickets).await.into_iter().map(|result| result.map(|it| it.base_offset.0)).collect()
}

#[tokio::test(start_paused = true)]
async fn batches_keep_their_order_across_both_ways_and_large_ones_avoid_the_database() {
    let (cluster, _, [owner, relay], log) = brokers().await;
    relay.host.set_object_delay(millis(100));
    owner.host.set_object_delay(millis(150));
    let mut tickets = Vec::new();
    for number in 0..60 {
        tickets.push(relay.append_anywhere(log, batch(number, if number % 7 == 1 { LARGE } else { 8 })));
        sleep(millis(number as u64 * 2)).await;
    }
    assert_eq!(offsets(tickets).await, Vec::from_iter((0..60).map(Ok)));
    assert_eq!(owner.numbers(log).await, Vec::from_iter(0..60));
    let in_database = cluster.call_bytes() + owner.storage.metrics().bucket.unwrap().inline_bytes as usize;
    assert!(in_database < LARGE / 2, "{in_database}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_holds_up_no_other_log() {
    let (_, topic, [owner, relay], log) = brokers().await;
    let other = *topic.logs.iter().find(|it| **it != log && owner.epoch(**it).is_some()).unwrap();
    owner.host.set_object_delay(millis(900));
    let large = relay.append_anywhere(log, batch(0, LARGE));
    sleep(millis(300)).await;
    let behind = relay.append_anywhere(log, batch(1, 8));
    let began = Instant::now();
    relay.append_anywhere(other, batch(2, 8)).await.unwrap();
    assert!(began.elapsed() < millis(50));
    assert_eq!(offsets([large, behind]).await, [Ok(0), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_a_lost_call() {
    let (_, _, [owner, relay], log) = brokers().await;
    let send = |sequence| relay.append_anywhere(log, sequenced(sequence, 8));
    owner.host.set_loses_calls(true);
    let lost = send(0);
    sleep(millis(100)).await;
    owner.host.set_loses_calls(false);
    assert_eq!(offsets([send(1), lost]).await, vec![Err(AppendError::Moved); 2]);
    assert_eq!(send(2).await, Err(AppendError::Moved));
    assert_eq!(offsets([0, 1, 2, 1].map(send)).await, [0, 1, 2, 1].map(Ok));
    assert!(matches!(owner.append(log, sequenced(2, 8)).await, Ok(Appended { duplicate: true, .. })));
}

#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_the_first_one_at_another_relay() {
    for is_direct in [false, true] {
        let (_, _, [owner, old, new], log) = brokers().await;
        let next = if is_direct { &owner } else { &new };
        let send = |sequence| next.append_anywhere(log, sequenced(sequence, 8));
        old.host.set_object_delay(seconds(3));
        let first = old.append_anywhere(log, sequenced(0, LARGE));
        assert_eq!(offsets([1, 2].map(send)).await, vec![Err(AppendError::Moved); 2]);
        assert_eq!(offsets([first]).await, [Ok(0)]);
        assert_eq!(offsets([1, 2].map(send)).await, [Ok(1), Ok(2)]);
        assert_eq!(owner.numbers(log).await, [0, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_producer_goes_on_after_one_retry() {
    for pause in [millis(100), seconds(60)] {
        let (_, _, [_owner, relay], log) = brokers().await;
        let send = |sequence| relay.append_anywhere(log, sequenced(sequence, 8));
        assert_eq!(offsets([40, 41].map(send)).await, vec![Err(AppendError::Moved); 2]);
        sleep(pause).await;
        assert_eq!(offsets([40, 41].map(send)).await, [Ok(0), Ok(1)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_becomes_the_owner_does_not_overtake_itself() {
    let (_, _, [owner, relay], log) = brokers().await;
    relay.host.set_stalled_keys(Some("o/"));
    let send = |sequence| relay.append_anywhere(log, sequenced(sequence, LARGE));
    let first = send(0);
    owner.host.kill();
    assert!(within(seconds(10), async || relay.epoch(log).is_some()).await);
    let second = send(1);
    relay.host.set_stalled_keys(None);
    assert_eq!(offsets([first, second]).await, vec![Err(AppendError::NotLeader); 2]);
    assert_eq!(offsets([0, 1].map(send)).await, [Ok(0), Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_or_failed_upload_is_refused() {
    let (cluster, _, [owner, relay], log) = brokers().await;
    owner.host.set_object_delay(millis(500));
    let ticket = relay.append_anywhere(log, batch(0, LARGE));
    sleep(millis(300)).await;
    cluster.replace_object(&cluster.keys()[0], Some(batch(1, LARGE).bytes));
    assert_eq!(ticket.await, Err(AppendError::Unavailable));

    relay.host.set_reaches_bucket(false);
    let tickets = [LARGE, 8].map(|len| relay.append_anywhere(log, batch(2, len)));
    assert_eq!(offsets(tickets).await, vec![Err(AppendError::Unavailable); 2]);
    assert_eq!(owner.logs[&log].bounds().high_watermark, Offset::ZERO);
}

#[tokio::test(start_paused = true)]
async fn staged_objects_are_deleted_even_after_a_crash() {
    let (cluster, _, [owner, relay], log) = brokers().await;
    for number in 0..2 {
        relay.append_anywhere(log, batch(number, LARGE)).await.unwrap();
        assert_eq!(cluster.keys().len(), number + 2);
        if number == 1 {
            relay.host.kill();
        }
        assert!(within(seconds(40), async || cluster.keys().len() == number + 1).await);
    }
    assert_eq!(owner.numbers(log).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_stops_finishes_its_batches() {
    let (_, _, [owner, relay], log) = brokers().await;
    relay.host.set_object_delay(seconds(3));
    drop(relay.append_anywhere(log, batch(0, LARGE)));
    relay.storage.close().await.unwrap();
    assert_eq!(owner.numbers(log).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn brokers_with_full_memory_relay_to_each_other() {
    const MEMORY: usize = 1 << 20;
    let (cluster, topic) = cluster(12).await;
    let [a, b] = start(&cluster, &topic, MEMORY).await;
    let flood = async |relay: &Broker, log| {
        relay.host.set_object_delay(millis(50));
        let mut tickets = Vec::new();
        for number in 0..100 {
            let batch = batch(number, [LARGE, 20_000, 100, 200_000][number % 4]);
            relay.appender.ready(batch.bytes.len()).await;
            tickets.push(relay.append_anywhere(log, batch));
            assert!(relay.storage.metrics().memory.records < MEMORY / 3 * 2);
        }
        assert_eq!(offsets(tickets).await, Vec::from_iter((0..100).map(Ok)));
    };
    tokio::join!(flood(&a, b.own_log()), flood(&b, a.own_log()));
}

#[tokio::test(start_paused = true)]
async fn an_ordered_topic_keeps_its_order_and_gets_the_time_of_its_owner() {
    let cluster = SimCluster::default();
    let [mut both, view] = cluster.stores().create_ordered(topic(1, 2), topic(2, 1)).await.unwrap();
    let view = view.logs[0];
    both.logs.push(view);
    assert!(both.logs.iter().all(|log| Shard::of_log(*log) == Shard::of_log(view)));
    let mut brokers = start(&cluster, &both, 96 << 20).await;
    brokers.sort_by_key(|broker| broker.epoch(view));
    let [relay, owner] = brokers;
    let send = |number: usize| {
        let stamp = Stamp::AppendTime(TimestampMs(1));
        let order_view = Some(relay.logs[&view].clone());
        let batch = Produced { stamp, order_view, ..batch(number, [8, LARGE][number % 2]) };
        relay.append_anywhere(both.logs[number % 2], batch)
    };
    assert!(join_all((0..5).map(send)).await.into_iter().all(|it| it.unwrap().append_time > Some(CREATED)));
    assert_eq!(owner.numbers(view).await, [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn the_owner_checks_producers_and_deletions() {
    let (cluster, topic, [_owner, relay], log) = brokers().await;
    let producer = ProducerInstance::new(7, 1);
    let send = |producer, sequence| {
        relay.append_anywhere(log, build(builder(producer, sequence).transactional(), 0, LARGE, 2))
    };
    assert_eq!(send(producer, 0).await, Err(AppendError::NotInTransaction));
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    send(producer, 0).await.unwrap();
    let refusals = [send(producer, 5).await, send(ProducerInstance::new(7, 0), 0).await];
    assert_eq!(
        refusals.map(|it| it.unwrap_err().to_string()),
        [
            "producer 7 sent sequence 5, but 2 was expected",
            "producer 7 sent epoch 0, but epoch 1 has written here"
        ]
    );
    let (producers, open) = relay.cluster().producers_at_leader(log).await.unwrap();
    assert_eq!((producers[0].producer_id, open[0].producer), (producer.id, producer));

    let delete = |before: Option<i64>| relay.cluster().delete_records_at_leader(log, before.map(Offset));
    assert_eq!(delete(Some(3)).await, Err(AppendError::Misplaced { offset: Offset(3), end: Offset(2) }));
    assert_eq!([delete(Some(1)).await, delete(None).await], [Ok(Offset(1)), Ok(Offset(2))]);
}
