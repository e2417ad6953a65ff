//! The share consumer and the admin calls of share groups, against our broker.

use std::{net::Ipv4Addr, ops::Range, time::Duration};

use ottla_client::{
    ErrorKind, Kafka, KafkaBuilder, Record, ShareConsumer,
    admin::{ConfigChanges, ConfigResource, NewTopic},
    config::Compression,
    consumer::ShareRecord,
};
use ottla_testing::Proxy;
use ottla_testing_internal::{Setup, TestBroker};
use tokio::time::{sleep, timeout};

use crate::support::value;

const PATIENCE: Duration = Duration::from_secs(30);

/// Creates the topic `jobs`, and lets the group `workers` start at its beginning.
async fn prepare(client: KafkaBuilder, partitions: i32, settings: &[(&str, &str)]) -> Kafka {
    let kafka = client.build().unwrap();
    let admin = kafka.admin();
    admin.create_topics([NewTopic::new("jobs").partitions(partitions)]).await.unwrap().remove(0).1.unwrap();
    let changes =
        ConfigChanges::of(ConfigResource::group("workers")).set("share.auto.offset.reset", "earliest");
    let changes = settings.iter().fold(changes, |all, (name, value)| all.set(*name, *value));
    admin.alter_configs([changes]).await.unwrap().remove(0).1.unwrap();
    kafka
}

fn client(broker: &TestBroker) -> KafkaBuilder {
    Kafka::builder([broker.address().to_string()])
}

/// Writes numbers to a partition, in one batch if they fit.
async fn produce(kafka: &Kafka, partition: i32, numbers: Range<i64>) {
    let producer = kafka.producer().linger(Duration::from_millis(20)).build().unwrap();
    let sends =
        numbers.map(|it| producer.send(Record::new("jobs").partition(partition).value(it.to_string())));
    futures_util::future::try_join_all(sends).await.unwrap();
}

fn member(kafka: &Kafka, records: usize) -> ShareConsumer {
    let builder = kafka.consumer().group_id("workers").fetch_max_wait(Duration::from_millis(50));
    builder.max_acquired_records(records).subscribe_shared(["jobs"]).unwrap()
}

/// Receives a record, and checks its value and its delivery count.
async fn expect(consumer: &mut ShareConsumer, number: i64, delivery: u16) -> ShareRecord {
    let record = timeout(PATIENCE, consumer.recv()).await.unwrap().unwrap();
    assert_eq!((value(record.as_record()), record.delivery_count()), (number, delivery));
    record
}

async fn commit(consumer: &mut ShareConsumer) -> Vec<(i32, Result<(), ErrorKind>)> {
    let results = consumer.commit().await.into_iter();
    results.map(|(_, partition, result)| (partition, result.map_err(|it| it.kind()))).collect()
}

/// The start offset and the lag of each partition.
async fn progress(kafka: &Kafka) -> Vec<(i64, i64)> {
    let offsets = kafka.admin().list_share_group_offsets(["workers"]).await.unwrap().remove(0).1.unwrap();
    offsets.values().map(|it| (it.start.unwrap(), it.lag.unwrap())).collect()
}

#[tokio::test]
async fn each_outcome_has_its_effect_and_closing_releases_the_rest() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    produce(&kafka, 0, 0..4).await;
    let mut consumer = member(&kafka, 4);
    expect(&mut consumer, 0, 1).await.accept();
    expect(&mut consumer, 1, 1).await.release();
    expect(&mut consumer, 2, 1).await.reject();
    drop(expect(&mut consumer, 3, 1).await);
    assert!(consumer.try_recv().unwrap().is_none());
    assert_eq!(commit(&mut consumer).await, [(0, Ok(()))]);
    assert_eq!(commit(&mut consumer).await, []);
    assert_eq!(progress(&kafka).await, [(1, 2)]);

    let held = expect(&mut consumer, 1, 2).await;
    consumer.close().await.unwrap();
    held.accept();
    let mut consumer = member(&kafka, 4);
    expect(&mut consumer, 1, 3).await.accept();
    expect(&mut consumer, 3, 3).await.accept();
    consumer.close().await.unwrap();
    assert_eq!(progress(&kafka).await, [(4, 0)]);
    assert_eq!(kafka.metrics().consumer.bytes_held, 0);
}

#[tokio::test]
async fn members_divide_one_batch_and_pass_the_end_of_a_transaction() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    let mut producer = kafka.producer().transactional_id("filler").build_transactional().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let sends = (0..4).map(|it| transaction.send(Record::new("jobs").value(it.to_string())));
    futures_util::future::try_join_all(sends).await.unwrap();
    transaction.commit().await.unwrap();
    produce(&kafka, 0, 5..6).await;
    let (mut one, mut other) = (member(&kafka, 2), member(&kafka, 2));
    let first = expect(&mut one, 0, 1).await;
    expect(&mut other, 2, 1).await.accept();
    expect(&mut other, 3, 1).await.accept();
    expect(&mut other, 5, 1).await.accept();
    expect(&mut one, 1, 1).await.accept();
    std::thread::spawn(|| first.accept()).join().unwrap();
    one.close().await.unwrap();
    other.close().await.unwrap();
    assert_eq!(progress(&kafka).await, [(6, 0)]);
}

#[tokio::test]
async fn a_renewal_keeps_a_lock_and_an_expired_lock_fails_only_its_own_record() {
    let broker = TestBroker::start(&["group.share.min.record.lock.duration.ms=1000"]);
    let kafka = prepare(client(&broker), 1, &[("share.record.lock.duration.ms", "2000")]).await;
    produce(&kafka, 0, 0..3).await;
    let mut consumer = member(&kafka, 3);
    let mut renewed = expect(&mut consumer, 0, 1).await;
    let expired = expect(&mut consumer, 1, 1).await;
    for _ in 0..11 {
        renewed.renew();
        assert_eq!(commit(&mut consumer).await, [(0, Ok(()))]);
        sleep(Duration::from_millis(200)).await;
    }
    renewed.accept();
    expired.accept();
    assert_eq!(commit(&mut consumer).await, [(0, Err(ErrorKind::Fenced))]);
    // The first delivery of the unread record is skipped.
    expect(&mut consumer, 1, 2).await.accept();
    expect(&mut consumer, 2, 2).await.accept();
    consumer.close().await.unwrap();
    assert_eq!(progress(&kafka).await, [(3, 0)]);
}

#[tokio::test]
async fn a_late_accept_counts_in_a_work_queue() {
    let broker = TestBroker::start(&["group.share.min.record.lock.duration.ms=1000"]);
    let settings = [("share.record.lock.duration.ms", "1000"), ("share.work.queue.enable", "true")];
    let kafka = prepare(client(&broker), 1, &settings).await;
    produce(&kafka, 0, 0..1).await;
    let mut consumer = member(&kafka, 1);
    let late = expect(&mut consumer, 0, 1).await;
    sleep(Duration::from_millis(1200)).await;
    late.accept();
    assert_eq!(commit(&mut consumer).await, [(0, Ok(()))]);
    assert_eq!(progress(&kafka).await, [(1, 0)]);
}

#[tokio::test]
async fn a_limited_member_fetches_only_as_many_records_as_it_has_finished() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    produce(&kafka, 0, 0..5).await;
    let builder = kafka.consumer().group_id("workers").max_unfinished_records(2);
    let mut limited = builder.subscribe_shared(["jobs"]).unwrap();
    let mut other = member(&kafka, 1);
    let slow = expect(&mut limited, 0, 1).await;
    let quick = expect(&mut limited, 1, 1).await;
    assert!(timeout(Duration::from_millis(100), limited.recv()).await.is_err());
    expect(&mut other, 2, 1).await.accept();
    quick.accept();
    expect(&mut limited, 3, 1).await.accept();
    slow.accept();
    assert!(limited.recv_remaining().await.unwrap().is_none());
    limited.close().await.unwrap();
    expect(&mut other, 4, 1).await.accept();
}

#[tokio::test]
async fn a_new_limit_applies_to_the_next_fetch() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    produce(&kafka, 0, 0..10).await;
    let mut consumer = member(&kafka, 1);
    for numbers in [0..1, 1..5, 5..7] {
        consumer.set_max_acquired_records(numbers.clone().count()).unwrap();
        expect(&mut consumer, numbers.start, 1).await.accept();
        for number in numbers.skip(1) {
            let record = consumer.try_recv().unwrap().unwrap();
            assert_eq!(value(record.as_record()), number);
            record.accept();
        }
        assert!(consumer.recv_remaining().await.unwrap().is_none());
    }
    assert_eq!(consumer.set_max_acquired_records(0).unwrap_err().kind(), ErrorKind::Config);
}

#[tokio::test]
async fn an_accept_does_not_reach_the_successor_of_its_topic() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    produce(&kafka, 0, 0..1).await;
    let mut consumer = member(&kafka, 1);
    let old = expect(&mut consumer, 0, 1).await;
    kafka.admin().delete_topics(["jobs"]).await.unwrap().remove(0).1.unwrap();
    produce(&prepare(client(&broker), 1, &[]).await, 0, 100..101).await;
    old.accept();
    assert!(commit(&mut consumer).await[0].1.is_err());
    expect(&mut consumer, 100, 1).await.accept();
}

#[tokio::test]
async fn an_accept_does_not_reach_a_new_cluster() {
    let proxy = Proxy::to((Ipv4Addr::LOCALHOST, 0).into());
    let start = async |dir: &tempfile::TempDir, number| {
        let setup = Setup { advertise: Some(("127.0.0.1", proxy.address().port())), ..Setup::default() };
        let broker = TestBroker::in_directory_with(dir.path(), &setup);
        proxy.set_server(broker.address());
        proxy.cut();
        let kafka = prepare(Kafka::builder([proxy.address().to_string()]), 1, &[]).await;
        produce(&kafka, 0, number..number + 1).await;
        (broker, kafka)
    };
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (_first, kafka) = start(&dirs[0], 0).await;
    let mut consumer = member(&kafka, 1);
    let old = expect(&mut consumer, 0, 1).await;
    let (_second, _) = start(&dirs[1], 100).await;
    let new = expect(&mut consumer, 100, 1).await;
    old.accept();
    assert_eq!(commit(&mut consumer).await, [(0, Err(ErrorKind::Retriable))]);
    new.accept();
    assert_eq!(commit(&mut consumer).await, [(0, Ok(()))]);
}

#[tokio::test]
async fn after_a_restart_only_records_without_a_confirmed_accept_return() {
    let dir = tempfile::tempdir().unwrap();
    let proxy = Proxy::to((Ipv4Addr::LOCALHOST, 0).into());
    let start = || {
        let setup = Setup { advertise: Some(("127.0.0.1", proxy.address().port())), ..Setup::default() };
        let broker = TestBroker::in_directory_with(dir.path(), &setup);
        proxy.set_server(broker.address());
        broker
    };
    let broker = start();
    let kafka = prepare(Kafka::builder([proxy.address().to_string()]), 1, &[]).await;
    produce(&kafka, 0, 0..3).await;
    let mut consumer = member(&kafka, 3);
    let held = expect(&mut consumer, 0, 1).await;
    expect(&mut consumer, 1, 1).await.accept();
    assert_eq!(commit(&mut consumer).await, [(0, Ok(()))]);

    drop(broker);
    held.accept();
    assert_eq!(commit(&mut consumer).await, [(0, Err(ErrorKind::Retriable))]);
    assert!(timeout(Duration::from_millis(500), consumer.recv()).await.is_err());
    let attempts = kafka.metrics().brokers.values().map(|it| it.fetch_requests).sum::<u64>();
    assert!(attempts < 20, "{attempts}");

    let _broker = start();
    expect(&mut consumer, 0, 1).await.accept();
    expect(&mut consumer, 2, 1).await.accept();
    consumer.close().await.unwrap();
    assert_eq!(progress(&kafka).await, [(3, 0)]);
}

#[tokio::test]
async fn the_name_of_a_consumer_group_is_an_error() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    kafka.admin().alter_group_offsets("workers", [("jobs", 0, 0)]).await.unwrap().remove(0).2.unwrap();
    let error = timeout(PATIENCE, member(&kafka, 1).recv()).await.unwrap().unwrap_err();
    assert_eq!(error.code_name(), Some("GROUP_ID_NOT_FOUND"), "{error}");
    let refused = kafka.consumer().group_id("workers").max_acquired_records(0).subscribe_shared(["jobs"]);
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Config);
}

#[tokio::test]
async fn offsets_can_be_changed_and_deleted_only_without_members() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 2, &[]).await;
    let admin = kafka.admin();
    produce(&kafka, 1, 0..5).await;
    let starts = [("jobs", 0, 0), ("jobs", 1, 3), ("jobs", 2, 0)];
    let altered = admin.alter_share_group_offsets("workers", starts).await.unwrap();
    let kinds: Vec<_> = altered.into_iter().map(|(.., it)| it.map_err(|it| it.kind())).collect();
    assert_eq!(kinds, [Ok(()), Ok(()), Err(ErrorKind::UnknownTopic)]);
    assert_eq!(progress(&kafka).await, [(0, 0), (3, 2)]);

    let mut consumer = member(&kafka, 1);
    expect(&mut consumer, 3, 1).await.accept();
    let group = admin.describe_groups(["workers"]).await.unwrap().remove(0).1.unwrap();
    assert_eq!((group.is_share_group(), &*group.state, group.members.len()), (true, "Stable", 1));
    assert_eq!(group.members[0].assignment, [("jobs".into(), 0), ("jobs".into(), 1)]);
    assert_eq!(consumer.assignment(), group.members[0].assignment);
    let altered = admin.alter_share_group_offsets("workers", starts).await.unwrap_err();
    let deleted = admin.delete_share_group_offsets("workers", ["jobs"]).await.unwrap_err();
    assert_eq!([altered.code_name(), deleted.code_name()], [Some("NON_EMPTY_GROUP"); 2]);

    consumer.close().await.unwrap();
    admin.delete_share_group_offsets("workers", ["jobs"]).await.unwrap().remove(0).1.unwrap();
    assert_eq!(progress(&kafka).await, []);
}

#[tokio::test]
async fn a_batch_that_exceeds_the_space_of_a_fetch_loses_no_delivery() {
    let broker = TestBroker::start(&[]);
    let kafka = prepare(client(&broker), 1, &[]).await;
    let record = Record::new("jobs").key(vec![7; 900_000]).value("0");
    kafka.producer().compression(Compression::None).build().unwrap().send(record).await.unwrap();
    let small = client(&broker).memory_budget(1 << 20).build().unwrap();
    let mut consumer =
        small.consumer().group_id("workers").fetch_max_bytes(1 << 19).subscribe_shared(["jobs"]).unwrap();
    let record = expect(&mut consumer, 0, 1).await;
    assert!(small.metrics().consumer.bytes_held > 900_000);
    record.accept();
    consumer.close().await.unwrap();
    assert_eq!(small.metrics().consumer.bytes_held, 0);
}
