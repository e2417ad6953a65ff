//! Sequences of events that random runs meet too rarely.

use ottla_records::{BatchHeader, Marker, Offset, Outcome, ProducerInstance};
use ottla_storage::{AppendError, Produced, ReadError, ReadRequest, Stamp, Storage, TopicStore};
use ottla_storage_cluster::Options;
use tokio::time::sleep;

use crate::{
    broker::{
        Broker, CREATED, LARGE, Step, batch, build, builder, cluster, coordinate, millis, options, seconds,
        tiny, within,
    },
    upkeep::{assert_becomes_empty, fill},
};

#[tokio::test(start_paused = true)]
async fn records_are_not_read_while_their_rows_are_being_deleted() {
    let (cluster, topic) = cluster(1).await;
    let (broker, log) = (Broker::start(&cluster, &topic, tiny(1)).await, topic.logs[0]);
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
async fn a_second_batch_does_not_overtake_a_first_one_that_was_lost_with_its_life() {
    let (cluster, topic) = cluster(1).await;
    let (broker, log) = (Broker::start(&cluster, &topic, options(1)).await, topic.logs[0]);
    let idempotent = |number| build(builder(ProducerInstance::new(1, 0), number as i32), number, LARGE, 1);
    let first = broker.append(log, idempotent(0));
    cluster.fail_over();
    assert_eq!(first.await, Err(AppendError::Moved));
    assert!(within(seconds(1), || broker.epoch(log).is_some()).await);
    assert!(matches!(broker.write(log, idempotent(1)).await, Err(AppendError::OutOfOrderSequence { .. })));
    broker.write(log, idempotent(0)).await.unwrap();
    broker.write(log, idempotent(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_refused_marker_does_not_refuse_the_first_batch_of_its_producer() {
    let (cluster, topic) = cluster(8).await;
    let (old, new) = (
        Broker::start(&cluster, &topic, options(1)).await,
        Broker::start(&cluster, &topic, options(2)).await,
    );
    let (log, producer) = (old.own_log(), ProducerInstance::new(1, 0));
    let bytes = Marker { producer, outcome: Outcome::Abort }.to_batch(CREATED, 0);
    let marker = Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep };
    assert_eq!(new.storage.append_marker(&new.logs[&log], marker).await, Err(AppendError::Moved));
    old.storage.close().await.unwrap();
    assert!(within(seconds(1), || new.epoch(log).is_some()).await);
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    new.write(log, build(builder(producer, 0).transactional(), 0, 10, 1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_not_refused_by_an_answer_from_before_its_arrival() {
    let (cluster, topic) = cluster(2).await;
    let (broker, log) = (Broker::start(&cluster, &topic, options(1)).await, topic.logs[0]);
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
    let (broker, log) = (Broker::start(&cluster, &topic, tiny(1)).await, topic.logs[0]);
    broker.write(log, batch(0, LARGE)).await.unwrap();
    cluster.stores().mark_deleting(topic.id).await.unwrap();
    sleep(seconds(1)).await;
    assert_eq!(broker.write(log, batch(1, 10)).await, Err(AppendError::Deleted));
    assert_becomes_empty(&cluster).await;
}
