//! Tests in which Kafka clients use the routed topics.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use bytes::Bytes;
use ottla_engine::TopicRequest;
use ottla_protocol::{
    ErrorCode,
    messages::{
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        delete_topics::DeleteTopicsRequest,
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{
    BatchBuilder, Compression, Compressor, NewHeader, NewRecord, ProducerEpoch, ProducerId, Sequence,
    TimestampMs,
};
use ottla_testing_internal::TestBroker;

use crate::{
    client::{Client, Hello, Message, string},
    support::{block_on, connect, publish, records, settle, setup, start, start_with_clock, subscriber},
};

pub fn record<'a>(key: &'a str, value: &'a str) -> NewRecord<'a> {
    let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
    NewRecord { timestamp: TimestampMs(1_600_000_000_000), key, value, headers: &[] }
}

fn header<'a>(key: &'a str, value: &'a [u8]) -> NewHeader<'a> {
    NewHeader { key, value: Some(value) }
}

pub fn builder(records: &[NewRecord<'_>]) -> BatchBuilder {
    let mut builder = BatchBuilder::new();
    records.iter().for_each(|record| builder.push(record).unwrap());
    builder
}

pub fn produce_request(topic: &str, index: i32, transaction: Option<&str>, batch: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index, records: batch.into(), ..Default::default() }];
    ProduceRequest {
        transactional_id: transaction.map(Into::into),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
        ..Default::default()
    }
}

fn send(broker: &TestBroker, topic: &str, index: i32, transaction: Option<&str>, batch: Bytes) -> ErrorCode {
    let request = produce_request(topic, index, transaction, batch);
    broker.client().call(12, &request).responses[0].partition_responses[0].error_code
}

pub fn produce(broker: &TestBroker, topic: &str, records: &[NewRecord<'_>]) {
    assert_eq!(send(broker, topic, 0, None, builder(records).build().unwrap()), ErrorCode::NONE);
}

fn delete_topic(broker: &TestBroker, name: &str) -> ErrorCode {
    let request =
        DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 30_000, ..Default::default() };
    broker.client().call(5, &request).responses[0].error_code
}

fn delete_records(broker: &TestBroker, name: &str, offset: i64) -> ErrorCode {
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: name.into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    broker.client().call(2, &request).topics[0].partitions[0].error_code
}

fn add_partition(broker: &TestBroker, name: &str) -> ErrorCode {
    let topics =
        vec![CreatePartitionsTopic { name: name.into(), count: 2, assignments: None, ..Default::default() }];
    broker.client().call(3, &CreatePartitionsRequest { topics, ..Default::default() }).results[0].error_code
}

/// Leaves a session that has subscribed to `a`, with more messages than its queue holds.
fn leave_behind(broker: &TestBroker) {
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    client.subscribe("a", 1);
    client.disconnect();
    let values = Vec::from_iter((0..1500).map(|number| number.to_string()));
    produce(broker, "mqtt", &Vec::from_iter(values.iter().map(|value| record("a", value))));
    settle(broker);
}

#[test]
fn headers_become_qos_retain_and_properties() {
    let broker = start(&setup(&[]));
    let mut client = subscriber(&broker, "s", "#", 2 | 8);
    let headers = [
        header("mqtt.topic", b"plants/ulm/machines/7"),
        header("mqtt.qos", b"0"),
        header("mqtt.retain", b"true"),
        header("binary", b"\xff"),
        header("mqtt.unknown", b"x"),
        header("unit", b"K"),
    ];
    produce(&broker, "machines", &[NewRecord { headers: &headers, ..record("7", "294") }]);
    let properties = [vec![0x26], string("unit"), string("K")].concat();
    let expected = Message { properties, ..Message::retained("plants/ulm/machines/7", "294", 0) };
    assert_eq!(client.take(), expected);
    assert_eq!(subscriber(&broker, "late", "#", 1).take(), expected);
    produce(&broker, "mqtt", &[NewRecord { value: None, ..record("a", "") }]);
    assert_eq!(client.message(), Message::new("a", "", 2));
}

#[test]
fn records_without_a_topic_of_this_route_are_skipped_and_counted() {
    let (broker, clock) = start_with_clock(&[]);
    let mut client = subscriber(&broker, "s", "#", 1);
    let keys =
        [None, Some(&b""[..]), Some(b"a/+"), Some(b"\xff"), Some(b"a\0"), Some(b"plants/ulm/machines/7")];
    produce(&broker, "mqtt", &keys.map(|key| NewRecord { key, ..record("", "invalid") }));
    produce(&broker, "mqtt", &[record("a", "valid")]);
    client.expect(&["valid"]);
    assert_eq!(broker.broker().metrics().mqtt.skipped_records.get(), 6);
    broker.expect_passing_case(&clock, "unroutable-records", "mqtt-0: ");
}

#[test]
fn compressed_batches_arrive_in_order() {
    let broker = start(&setup(&["memory.budget=32MiB"]));
    let mut client = subscriber(&broker, "s", "a", 1);
    // Each batch is larger than a page, and than a queue.
    let values = Vec::from_iter((0..1500).map(|number| format!("{number:200}")));
    let records = Vec::from_iter(values.iter().map(|value| record("a", value)));
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let batch = builder(&records).build_compressed(&mut Compressor::new(codec).unwrap()).unwrap();
        assert_eq!(send(&broker, "mqtt", 0, None, batch), ErrorCode::NONE);
        values.iter().for_each(|value| client.expect(&[value]));
    }
}

#[test]
fn only_a_record_above_the_limit_is_skipped() {
    let (broker, clock) = start_with_clock(&["memory.budget=32MiB"]);
    let mut client = subscriber(&broker, "s", "a", 1);
    let limit = broker.broker().workers().record_bytes_max();
    let [below, above] = [limit - 1024, 2 * limit].map(|bytes| "x".repeat(bytes));
    let mut records = ["first", &below, &below, &above, "last"].map(|value| record("a", value));
    let retain = [header("mqtt.retain", b"true")];
    records[1].headers = &retain;
    let batch = builder(&records).build_compressed(&mut Compressor::new(Compression::Lz4).unwrap());
    assert_eq!(send(&broker, "mqtt", 0, None, batch.unwrap()), ErrorCode::NONE);
    client.expect(&["first", &below, &below, "last"]);
    assert_eq!(broker.broker().metrics().mqtt.skipped_records.get(), 1);
    assert_eq!(broker.cases("unroutable-records"), [""; 0]);
    broker.expect_case("skipped-records", "retaining offset 1 needs");
    broker.expect_passing_case(&clock, "record-too-large", "mqtt-0: the record at offset 3 needs");
}

#[test]
fn subscribers_get_only_committed_records() {
    let broker = start(&setup(&[]));
    let mut present = subscriber(&broker, "present", "a", 1);
    leave_behind(&broker);
    (0..1500).for_each(|_| drop(present.take()));
    for (name, committed) in [("aborted", false), ("committed", true)] {
        let request = InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: 600_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let producer = broker.client().call(5, &request);
        let producer_id = producer.producer_id;
        let producer_epoch = producer.producer_epoch;
        let batch = builder(&[record("a", name)])
            .producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), Sequence(0))
            .transactional();
        assert_eq!(send(&broker, "mqtt", 0, Some(name), batch.build().unwrap()), ErrorCode::NONE);
        publish(&broker, "a", "plain");
        let end = EndTxnRequest {
            transactional_id: name.into(),
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        assert_eq!(broker.client().call(5, &end).error_code, ErrorCode::NONE);
    }
    present.expect(&["plain", "committed", "plain"]);
    let mut absent = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    (0..1500).for_each(|_| drop(absent.take()));
    absent.expect(&["plain", "committed", "plain"]);
}

#[test]
fn a_queue_goes_on_after_deleted_records() {
    let (broker, clock) = start_with_clock(&[]);
    leave_behind(&broker);
    assert_eq!(delete_records(&broker, "mqtt", 1498), ErrorCode::NONE);
    Client::connect(broker.mqtt_address(), &Hello::persistent("s")).expect(&["1498", "1499"]);
    assert_eq!(broker.broker().metrics().mqtt.dropped.get(), 1498);
    broker.expect_passing_case(&clock, "undelivered-records", "topic mqtt: records were deleted");
}

#[test]
fn a_deleted_topic_comes_back_with_the_next_message_and_retained_messages_stay() {
    let broker = start(&setup(&[]));
    connect(&broker, "p").publish(&Message::retained("b", "kept", 1));
    leave_behind(&broker);
    assert_eq!(delete_topic(&broker, "mqtt"), ErrorCode::NONE);
    publish(&broker, "a", "new");
    assert_eq!(records(&broker, "mqtt").len(), 1);
    Client::connect(broker.mqtt_address(), &Hello::persistent("s")).expect(&["new"]);
    let mut client = subscriber(&broker, "late", "b", 1);
    client.expect(&["kept"]);
    connect(&broker, "p").publish(&Message::retained("b", "replaced", 1));
    client.expect(&["replaced"]);
    subscriber(&broker, "later", "b", 1).expect(&["replaced"]);
}

#[test]
fn a_new_partition_is_followed_from_its_start() {
    let broker = start(&setup(&[]));
    let mut client = subscriber(&broker, "s", "a", 1);
    assert_eq!(add_partition(&broker, "mqtt"), ErrorCode::NONE);
    assert_eq!(
        send(&broker, "mqtt", 1, None, builder(&[record("a", "new")]).build().unwrap()),
        ErrorCode::NONE
    );
    client.expect(&["new"]);
}

#[test]
fn clients_cannot_change_the_journal() {
    let broker = start(&setup(&[]));
    Client::connect(broker.mqtt_address(), &Hello::persistent("s")).disconnect();
    let name = "__mqtt_state";
    let batch = builder(&[record("checkpoint", "x")]).build().unwrap();
    let codes = [
        send(&broker, name, 0, None, batch),
        delete_records(&broker, name, 1),
        add_partition(&broker, name),
        delete_topic(&broker, name),
    ];
    assert!(!codes.contains(&ErrorCode::NONE), "{codes:?}");
    assert!(Client::resume(broker.mqtt_address(), &Hello::persistent("s")).1);
}

/// The sockets must hold 500 KB each, as those of Linux do.
#[cfg(target_os = "linux")]
#[test]
fn a_large_batch_does_not_overrun_many_subscribers_of_qos_0() {
    let broker = start(&setup(&[]));
    let _subscribers = Vec::from_iter((0..70).map(|_| subscriber(&broker, "", "a", 0)));
    let value = "x".repeat(300);
    produce(&broker, "mqtt", &vec![record("a", &value); 2500]);
    settle(&broker);
    assert_eq!(broker.broker().metrics().mqtt.dropped.get(), 0);
}

#[test]
fn messages_reach_the_view_of_an_ordered_topic_and_a_view_takes_none() {
    let broker = start(&setup(&[]));
    let engine = broker.broker();
    block_on(async {
        for name in ["mqtt", "machines"] {
            engine.controller().delete(engine.topics().named(name).unwrap().id).await.unwrap();
        }
        let settings = vec![("order.view".into(), Some("machines".into()))];
        engine
            .controller()
            .create(TopicRequest { name: "mqtt".into(), partitions: Some(4), settings, ..Default::default() })
            .await
            .unwrap();
    });
    let names = ["d", "a", "c", "b", "e"];
    names.iter().for_each(|name| publish(&broker, name, "x"));
    assert_eq!(connect(&broker, "").try_publish(&Message::new("plants/ulm/machines/7", "", 1)), 0x87);
    assert_eq!(Vec::from_iter(records(&broker, "machines").iter().map(|it| &it.key)), names);
}
