//! The everyday calls of a program: building and forwarding records, errors, metrics and blocking.

use std::{borrow::Cow, sync::Arc, time::Duration};

use ottla_client::{
    Error, ErrorKind, Kafka, Record, Written,
    admin::NewTopic,
    block_on, blocking,
    config::Compression,
    consumer::{Event, RunError, StartAt},
    producer::Header,
};
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter};
use ottla_testing_internal::TestBroker;

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

fn start() -> (Cluster, Kafka, blocking::Producer, blocking::Consumer) {
    let cluster = Cluster::builder().nodes(2).topic("orders", 2).topic("copies", 1).start();
    let kafka =
        Kafka::builder(cluster.bootstrap_servers().split(',')).memory_budget(4 << 20).build().unwrap();
    let producer = kafka
        .producer()
        .max_wait(10 * PATIENCE)
        .delivery_timeout(20 * PATIENCE)
        .build()
        .unwrap()
        .into_blocking();
    let consumer = kafka.consumer().fetch_max_bytes(1 << 20).build().unwrap().into_blocking();
    (cluster, kafka, producer, consumer)
}

#[test]
fn any_string_names_a_topic() {
    fn generic(topic: impl Into<Arc<str>>) -> Record {
        Record::new(topic)
    }
    let string = String::from("orders");
    let shared = Arc::<str>::from("orders");
    assert!(Arc::ptr_eq(&Record::new(&shared).topic, &shared));
    let records = [
        Record::new(&string),
        Record::new(string),
        Record::new(shared.as_ref()),
        Record::new(shared),
        Record::new(Cow::from("orders")),
        generic("orders"),
    ];
    assert_eq!(records, ["orders"; 6].map(Record::new));
}

#[test]
fn the_compression_level_counts_before_and_after_the_codec() {
    let (_cluster, kafka, ..) = start();
    for (level, is_valid) in [(9, true), (10, false)] {
        let before = kafka.producer().compression_level(level).compression(Compression::Gzip);
        let after = kafka.producer().compression(Compression::Gzip).compression_level(level);
        assert_eq!((before.build().is_ok(), after.build().is_ok()), (is_valid, is_valid));
    }
}

#[test]
fn errors_name_their_partition_and_convert() {
    #[track_caller]
    fn check(error: impl Into<Error>, kind: ErrorKind, partition: Option<i32>, written: Option<Written>) {
        let error = error.into();
        assert_eq!(
            (error.kind(), error.topic(), error.partition(), error.written()),
            (kind, Some("orders"), partition, written)
        );
    }
    let (cluster, _kafka, producer, mut consumer) = start();
    let rejected = producer.enqueue(Record::new("orders").value(vec![0; 2 << 20])).unwrap_err();
    check(rejected, ErrorKind::InvalidRecord, None, Some(Written::No));
    consumer.assign([("orders", 1, StartAt::Offset(99))]);
    check(consumer.recv().unwrap_err(), ErrorKind::OffsetOutOfRange, Some(1), None);

    let _hooks = [ApiKey::PRODUCE, ApiKey::FETCH]
        .map(|api| cluster.on_request(Filter::api(api), Action::Fail(ErrorCode::TOPIC_AUTHORIZATION_FAILED)));
    let fail = || producer.send(Record::new("orders").partition(1)).unwrap_err();
    check(fail(), ErrorKind::Auth, Some(1), Some(Written::No));
    let handler = RunError::Handler { topic: "orders".into(), partition: 0, offset: 7, error: fail() };
    check(handler, ErrorKind::Auth, Some(0), Some(Written::No));
    consumer.assign([("orders", 0, StartAt::Offset(0))]);
    let Event::Retrying(error) = consumer.next_event().unwrap() else { panic!("another event") };
    check(error, ErrorKind::Auth, Some(0), None);
}

#[test]
fn a_forwarded_record_shares_the_fetched_bytes() {
    let (_cluster, _kafka, producer, mut consumer) = start();
    let mut sent = Record::new("orders").partition(1).key("").value("tea").header("a", "1").timestamp(7);
    sent.headers.push(Header { name: "a".into(), value: None });
    producer.send(sent.clone()).unwrap();
    consumer.assign([("orders", 1, StartAt::Earliest)]);
    let read = consumer.recv().unwrap();
    let forwarded = read.forward_to("copies");
    assert_eq!(forwarded, Record { topic: "copies".into(), partition: None, ..sent });
    assert_eq!(forwarded.value.unwrap().as_ptr(), read.value().unwrap().as_ptr());
}

#[test]
fn forwarded_records_that_wait_in_the_producer_do_not_stop_the_consumer() {
    let (cluster, _kafka, producer, mut consumer) = start();
    consumer.assign([("orders", 0, StartAt::Earliest)]);
    // Twice the budget passes through, and a key from each response waits for a missing topic.
    for _ in 0..32 {
        producer.send(Record::new("orders").partition(0).key("key").value(vec![0; 256 << 10])).unwrap();
        let read = consumer.recv_timeout(PATIENCE).unwrap().expect("the consumer has memory");
        drop(producer.enqueue(read.forward_to("copies")).unwrap());
        drop(producer.enqueue(read.forward_to("missing").value("")).unwrap());
    }
    cluster.create_topic("missing", 1);
    producer.flush(PATIENCE).unwrap();
    assert_eq!(["copies", "missing"].map(|topic| cluster.offsets(topic, 0).1), [32, 32]);
}

#[test]
fn metrics_tell_brokers_and_topics_apart() {
    let (cluster, kafka, producer, mut consumer) = start();
    cluster.move_leader("orders", 0, 1);
    cluster.move_leader("copies", 0, 2);
    let _lost = cluster.on_request(Filter::api(ApiKey::PRODUCE).node(1).times(1), Action::LoseRequest);
    let _refused = cluster.on_request(
        Filter::api(ApiKey::PRODUCE).node(2),
        Action::Fail(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
    );
    producer.send(Record::new("orders").partition(0)).unwrap();
    producer.send(Record::new("copies")).unwrap_err();
    consumer.assign([("orders", 0, StartAt::Earliest)]);
    consumer.recv().unwrap();

    let metrics = kafka.metrics();
    let topics = ["orders", "copies"].map(|name| &metrics.topics[name]);
    assert_eq!(
        topics.map(|it| (it.records_delivered, it.records_failed, it.retries, it.records_read)),
        [(1, 0, 1, 1), (0, 1, 0, 0)]
    );
    assert_eq!(topics[0].bytes_delivered, metrics.producer.bytes_delivered);
    let brokers = [1, 2].map(|id| &metrics.brokers[&id]);
    assert_eq!(
        brokers.map(|it| (it.produce_requests, it.requests_failed, it.produce_latency.count())),
        [(2, 1, 1), (1, 0, 1)]
    );
    let batch = cluster.batches("orders", 0)[0].bytes().len() as u64;
    assert_eq!(brokers.map(|it| it.bytes_produced), [2 * batch, batch]);
    assert_eq!(
        brokers.map(|it| (it.fetch_requests > 0, it.bytes_fetched > batch)),
        [(true, true), (false, false)]
    );
}

#[test]
fn blocking_calls_work_inside_and_outside_of_a_runtime() {
    fn program(address: String, name: &str) -> Result<(), Error> {
        let kafka = Kafka::builder([address]).build()?;
        block_on(kafka.admin().create_topics([NewTopic::new(name).partitions(1)]))?.remove(0).1?;
        let producer = kafka.producer().build()?.into_blocking();
        // Tokio expects a task to yield after 128 operations.
        for offset in 0..200 {
            let delivery = producer.enqueue(Record::new(name))?;
            producer.flush(PATIENCE)?;
            assert_eq!(delivery.wait()?.offset, Some(offset));
        }
        assert_eq!(producer.close(PATIENCE).failed, 0);

        let mut member = kafka.consumer().group_id(name).subscribe([name])?.into_blocking();
        member.recv()?.ack();
        member.commit()?;
        assert_eq!(member.committed(name, 0), Some(1));
        member.close()?;

        let mut consumer = kafka.consumer().build()?.into_blocking();
        consumer.assign_topic(name, StartAt::Offset(199))?;
        assert_eq!(consumer.recv_batch()?.len(), 1);
        assert!(consumer.recv_timeout(Duration::from_millis(5))?.is_none());
        Ok(())
    }
    use tokio::runtime::Builder;
    let broker = TestBroker::start(&[]);
    program(broker.address().to_string(), "outside").unwrap();
    for (mut builder, name) in
        [(Builder::new_current_thread(), "current"), (Builder::new_multi_thread(), "multi")]
    {
        let runtime = builder.build().unwrap();
        let address = broker.address().to_string();
        runtime.block_on(runtime.spawn(async move { program(address, name) })).unwrap().unwrap();
    }
}
