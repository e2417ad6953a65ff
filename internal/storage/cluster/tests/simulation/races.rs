//! Sequences of events that random runs meet too rarely.

use ottla_records::{BatchHeader, Marker, Offset, Outcome, ProducerInstance, Sequence, TimestampMs};
use ottla_storage::{
    AppendError, Clock, Produced, ReadError, ReadRequest, SHARDS, Stamp, Storage, TopicStore,
    clock_numbers::lowest_producer_id,
};
use ottla_storage_cluster::Options;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{
    broker::{
        Broker, CREATED, LARGE, Step, batch, build, builder, cluster, coordinate, millis, options, seconds,
        tiny,
    },
    upkeep::{assert_becomes_empty, fill},
};

#[tokio::test(start_paused = true)]
async fn records_are_not_read_while_their_rows_are_being_deleted() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    fill(&broker, log).await;
    broker.read(log, ReadRequest::new(Offset(0), 1)).await.unwrap();
    broker.host.set_answer_delay(millis(100));
    let deleted = broker.storage.delete_records(&broker.logs[&log], Offset(20));
    sleep(millis(10)).await;
    broker.host.set_answer_delay(millis(0));
    // The first one is in the cache, but a search would miss its aborted transactions.
    for offset in [0, 10] {
        let read = broker.read(log, ReadRequest::new(Offset(offset), 1)).await;
        assert!(matches!(read, Err(ReadError::Moved)), "{read:?}");
    }
    assert_eq!(deleted.await, Ok(Offset(20)));
}

#[tokio::test(start_paused = true)]
async fn a_second_batch_does_not_overtake_a_first_one_that_was_lost_with_its_incarnation() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let idempotent = |number| build(builder(ProducerInstance::new(1, 0), number as i32), number, LARGE, 1);
    let first = broker.append(log, idempotent(0));
    cluster.fail_over();
    assert_eq!(first.await, Err(AppendError::Moved));
    assert!(within(seconds(1), async || broker.epoch(log).is_some()).await);
    assert_eq!(broker.write(log, idempotent(1)).await, Err(AppendError::Moved));
    broker.write(log, idempotent(0)).await.unwrap();
    broker.write(log, idempotent(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_later_batch_does_not_overtake_one_that_was_refused_before_its_shard_came() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    let log = old.own_log();
    let idempotent = |id, sequence| build(builder(ProducerInstance::new(id, 0), sequence), 0, 10, 1);
    // The refusal of the second batch must not hide that of the first.
    for (id, sequence) in [(1, 7), (1, 8), (2, 7)] {
        assert_eq!(new.write(log, idempotent(id, sequence)).await, Err(AppendError::NotLeader));
    }
    // The handler of Produce can refuse a batch before it reaches its log.
    new.cluster().note_refused(log, &idempotent(3, 7).header);
    old.storage.close().await.unwrap();
    assert!(within(seconds(1), async || new.epoch(log).is_some()).await);

    for id in [1, 3] {
        let early = new.write(log, idempotent(id, 8)).await;
        // A batch behind one that the client repeats gets the same error.
        assert!(
            matches!(
                (id, &early),
                (1, Err(AppendError::NotLeader))
                    | (3, Err(AppendError::OutOfOrderSequence { expected: Sequence(7), .. }))
            ),
            "{early:?}"
        );
        for sequence in [7, 8] {
            assert!(!new.write(log, idempotent(id, sequence)).await.unwrap().duplicate);
        }
    }
    // Another producer may begin anywhere. So may one that has not repeated its batch in time.
    new.write(log, idempotent(4, 8)).await.unwrap();
    sleep(seconds(5)).await;
    assert_eq!(new.write(log, idempotent(2, 8)).await.unwrap().base_offset, Offset(5));
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_overtake_a_refused_one_when_sequences_start_again() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let idempotent = |sequence| build(builder(ProducerInstance::new(1, 0), sequence), 0, 10, 1);
    broker.cluster().note_refused(log, &idempotent(i32::MAX).header);
    let early = broker.write(log, idempotent(0)).await;
    assert!(matches!(early, Err(AppendError::OutOfOrderSequence { .. })), "{early:?}");
    for sequence in [i32::MAX, 0] {
        broker.write(log, idempotent(sequence)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_batch_does_not_overtake_a_large_one_that_was_refused_without_the_bucket() {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let idempotent = |number, len| build(builder(ProducerInstance::new(1, 0), number as i32), number, len, 1);
    broker.host.set_reaches_bucket(false);
    drop(broker.append(topic.logs[1], batch(0, LARGE)));
    sleep(seconds(4)).await;
    assert_eq!(broker.write(log, idempotent(0, LARGE)).await, Err(AppendError::Unavailable));
    assert_eq!(broker.write(log, idempotent(1, 10)).await, Err(AppendError::Unavailable));
    broker.host.set_reaches_bucket(true);
    sleep(seconds(2)).await;
    broker.write(log, idempotent(0, LARGE)).await.unwrap();
    broker.write(log, idempotent(1, 10)).await.unwrap();
    assert_eq!(broker.numbers(log).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_marker_does_not_refuse_the_first_batch_of_its_producer() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    let log = old.own_log();
    let producer = ProducerInstance::new(1, 0);
    let bytes = Marker { producer, outcome: Outcome::Abort }.to_batch(CREATED, 0);
    let marker =
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None };
    assert_eq!(new.storage.append_marker(new.logs[&log].clone(), marker).await, Err(AppendError::NotLeader));
    old.storage.close().await.unwrap();
    assert!(within(seconds(1), async || new.epoch(log).is_some()).await);
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    new.write(log, build(builder(producer, 0).transactional(), 0, 10, 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn after_a_start_a_transaction_cannot_continue_in_a_log_that_lacks_its_first_batch() {
    let (cluster, topic) = cluster(1).await;
    let id_at =
        |hours_ago: i64| lowest_producer_id(TimestampMs(cluster.host().wall().0 - hours_ago * 3_600_000));
    let [running, forgotten] = [1, 25].map(|hours_ago| ProducerInstance::new(id_at(hours_ago).0, 0));
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let write =
        |producer, sequence| broker.write(log, build(builder(producer, sequence).transactional(), 0, 10, 1));
    for producer in [running, forgotten] {
        coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    }
    let gap = write(running, 1).await;
    assert!(matches!(gap, Err(AppendError::OutOfOrderSequence { expected: Sequence(0), .. })), "{gap:?}");
    for (producer, sequence) in [(running, 0), (running, 1), (forgotten, 7)] {
        write(producer, sequence).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_start_a_transaction_continues_in_a_log_that_may_replace_a_deleted_one() {
    let (cluster, topic) = cluster(2).await;
    let producer =
        ProducerInstance::new(lowest_producer_id(TimestampMs(cluster.host().wall().0 - 1000)).0, 0);
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let older = topic.logs[0].min(topic.logs[1]);
    let newer = topic.logs[0].max(topic.logs[1]);
    broker.storage.delete_log(&broker.logs[&older]).await.unwrap();
    coordinate(&cluster, &topic, producer, Step::Add(newer)).await;
    broker.write(newer, build(builder(producer, 5).transactional(), 0, 10, 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_not_refused_by_an_answer_from_before_its_arrival() {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let producer = ProducerInstance::new(1, 0);
    let first = || build(builder(producer, 0).transactional(), 0, 10, 1);
    coordinate(&cluster, &topic, producer, Step::Add(topic.logs[1])).await;
    sleep(millis(20)).await;
    broker.host.set_answer_delay(millis(100));
    // The broker first asks for markers, and then about the batch.
    let early = broker.append(log, first());
    sleep(millis(150)).await;
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    broker.write(log, first()).await.unwrap();
    assert_eq!(early.await, Err(AppendError::NotInTransaction));
}

#[tokio::test(start_paused = true)]
async fn a_handover_waits_for_the_pending_batches_of_deleted_logs() {
    let (cluster, topic) = cluster(8).await;
    let old = Broker::start(&cluster, &topic, Options { upload_interval: seconds(2), ..options(1) }).await;
    topic.logs.iter().for_each(|log| drop(old.append(*log, batch(0, LARGE))));
    old.storage.topics().mark_deleting(topic.id).await.unwrap();
    for log in old.logs.values() {
        old.storage.delete_log(log).await.unwrap();
    }
    let _new = cluster.host().open(options(2)).await.unwrap();
    sleep(seconds(3)).await;
    assert_becomes_empty(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_another_broker_has_deleted_does_not_begin_again() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, tiny(1)).await;
    let log = topic.logs[0];
    broker.write(log, batch(0, LARGE)).await.unwrap();
    cluster.stores().mark_deleting(topic.id).await.unwrap();
    sleep(seconds(1)).await;
    assert_eq!(broker.write(log, batch(1, 10)).await, Err(AppendError::Deleted));
    assert_becomes_empty(&cluster).await;
}

/// The producer may mean a new topic with the same name.
#[tokio::test(start_paused = true)]
async fn no_batch_is_acknowledged_after_another_broker_has_deleted_its_log() {
    let (cluster, topic) = cluster(3).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.write(topic.logs[0], batch(0, 10)).await.unwrap();
    broker.write(topic.logs[1], batch(0, LARGE)).await.unwrap();
    cluster.stores().mark_deleting(topic.id).await.unwrap();
    for (log, len) in topic.logs.iter().zip([10, LARGE, 10]) {
        assert_eq!(broker.write(*log, batch(1, len)).await, Err(AppendError::Deleted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_ends_although_the_log_of_its_marker_is_deleted() {
    let (cluster, topic) = cluster(1).await;
    let producer = ProducerInstance::new(7, 0);
    coordinate(&cluster, &topic, producer, Step::Add(topic.logs[0])).await;
    coordinate(&cluster, &topic, producer, Step::End(Outcome::Commit)).await;
    cluster.stores().mark_deleting(topic.id).await.unwrap();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    sleep(seconds(2)).await;
    assert!(!broker.cluster().has_pending_markers("7").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_segment_has_no_gap_if_its_shard_leaves_and_returns_during_a_merge() {
    let (cluster, topic) = cluster(40).await;
    let segment_bytes = 3 * batch(0, 100).bytes.len();
    let cutting = Options { inline_bytes_per_second: 0, segment_bytes, ..options(1) };
    let broker = Broker::start(&cluster, &topic, cutting).await;
    for number in 0..3 {
        for ticket in Vec::from_iter(topic.logs.iter().map(|log| broker.append(*log, batch(number, 100)))) {
            ticket.await.unwrap();
        }
    }
    // The plan has a segment for each log. Its first jobs hang in their uploads, and the others wait.
    broker.host.set_stalled_keys(Some("o/"));
    sleep(seconds(1)).await;
    assert_eq!((cluster.rows().uploaded, cluster.rows().segments), (3, 0));

    // Another owner joins the first two runs of its logs, and leaves the third in its place.
    let other = Broker::start(&cluster, &topic, Options { merge_objects: 2, ..options(2) }).await;
    assert!(within(seconds(5), async || cluster.rows().merged > 0).await);
    other.storage.close().await.unwrap();
    assert!(within(seconds(1), async || broker.shards() == SHARDS).await);
    broker.host.set_stalled_keys(None);

    assert!(within(seconds(5), async || cluster.rows().segments == topic.logs.len()).await);
    assert_eq!(cluster.check().await.unwrap().problems, [].into());
    for log in &topic.logs {
        assert_eq!(broker.numbers(*log).await, [0, 1, 2]);
    }
    // The segments that were uploaded for shards that had left are deleted.
    assert!(within(seconds(30), async || cluster.keys().len() == topic.logs.len()).await);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_download_leaves_no_block_in_the_cache() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    for number in 0..2 {
        broker.write(log, batch(number, LARGE)).await.unwrap();
    }
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let keys = cluster.keys();
    // The read downloads both objects. The first one fails after a while, and the read drops the other download.
    cluster.replace_object(&keys[0], None);
    broker.host.set_stalled_keys(Some("o/"));
    let (read, ()) = tokio::join!(broker.read(log, ReadRequest::new(Offset(0), 1 << 20)), async {
        sleep(millis(100)).await;
        broker.host.set_stalled_keys(Some(&keys[1]));
    });
    assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
    broker.host.set_stalled_keys(None);

    // An empty block would look like a download under way, so no new one would begin.
    let log = &broker.logs[&log];
    let second = ReadRequest::new(Offset(1), 1);
    assert!(log.read_now(second).unwrap().is_none());
    log.prepare_read(second);
    assert!(within(seconds(1), async || log.read_now(second).unwrap().is_some()).await);
}
