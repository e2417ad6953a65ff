//! Producing, consuming and administering with a real broker. By default, this is Ottla in the same process.
//! `OTTLA_BROKER` can name the address of any other Kafka broker.

use std::{
    env, process,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};

use ottla_client::{
    ErrorKind, Kafka, Record, Written,
    admin::{NewTopic, OffsetSpec},
    block_on,
    config::{Acks, Compression, OffsetReset},
    consumer::StartAt,
    producer::partitioner::Partitioning,
};
use ottla_testing_internal::TestBroker;

const MINUTE: Duration = Duration::from_secs(60);

/// A broker and its client.
struct ConnectedBroker {
    kafka: Kafka,
    _broker: Option<TestBroker>,
}

impl ConnectedBroker {
    fn new() -> Self {
        let (broker, address) = match env::var("OTTLA_BROKER") {
            Ok(address) => (None, address),
            Err(_) => {
                let broker = TestBroker::start(&[]);
                let address = broker.address().to_string();
                (Some(broker), address)
            }
        };
        Self { kafka: Kafka::builder([address]).build().unwrap(), _broker: broker }
    }

    /// Creates a topic with a unique name.
    fn topic(&self, partitions: i32) -> Arc<str> {
        static LAST: AtomicU32 = AtomicU32::new(0);
        let name = format!("client-{}-{}", process::id(), LAST.fetch_add(1, Ordering::Relaxed));
        let topic = NewTopic::new(&name).partitions(partitions).replication_factor(1);
        block_on(self.kafka.admin().create_topics([topic])).unwrap()[0].1.as_ref().unwrap();
        name.into()
    }

    /// Reads `count` records of a topic. Returns partition, offset and value of each.
    fn read(&self, topic: &Arc<str>, count: usize) -> Vec<(i32, i64, String)> {
        let mut consumer = self.kafka.consumer().build().unwrap();
        block_on(consumer.assign_topic(topic.clone(), StartAt::Earliest)).unwrap();
        let mut read = Vec::new();
        while read.len() < count {
            for record in &block_on(consumer.recv_batch()).unwrap() {
                let value = String::from_utf8(record.value().unwrap().to_vec()).unwrap();
                read.push((record.partition(), record.offset(), value));
            }
        }
        assert_eq!(read.len(), count);
        read.sort();
        read
    }
}

#[test]
fn records_are_produced_and_consumed_with_every_compression() {
    let connected = ConnectedBroker::new();
    use Compression::*;
    for compression in [None, Gzip, Snappy, Lz4, Zstd] {
        let topic = connected.topic(3);
        let producer = connected.kafka.producer().compression(compression).build().unwrap();
        let send = |number: i32| {
            let record = Record::new(topic.clone()).partition(number % 3).value(format!("value {number}"));
            (number, block_on(producer.enqueue(record)).unwrap())
        };
        let sent: Vec<_> = (0..5000).map(send).collect();
        let mut told: Vec<_> = sent
            .into_iter()
            .map(|(number, delivery)| {
                let told = block_on(delivery).unwrap();
                (told.partition, told.offset.unwrap(), format!("value {number}"))
            })
            .collect();
        told.sort();
        assert_eq!(connected.read(&topic, 5000), told, "{compression:?}");
    }
}

#[test]
fn every_part_of_a_record_arrives() {
    let connected = ConnectedBroker::new();
    let topic = connected.topic(1);
    let producer = connected.kafka.producer().build().unwrap();
    let whole =
        Record::new(topic.clone()).key("k").value("v").header("h", "1").header("h", "2").header("", "");
    let whole = Record { timestamp: Some(1_700_000_000_000), ..whole };
    let mut null_header = Record::new(topic.clone()).value("");
    null_header.headers.push(ottla_client::producer::Header { name: "null".into(), value: None });
    let tombstone = Record::new(topic.clone()).key("");
    for record in [whole, null_header, tombstone] {
        block_on(producer.send(record)).unwrap();
    }
    let mut consumer = connected.kafka.consumer().build().unwrap();
    consumer.assign([(topic, 0, StartAt::Earliest)]);
    let records: Vec<_> = (0..3).map(|_| block_on(consumer.recv()).unwrap().into_owned()).collect();
    let headers = |at: usize| {
        let headers = records[at].headers();
        headers.map(|header| (header.name, header.value.map(<[u8]>::to_vec))).collect::<Vec<_>>()
    };
    assert_eq!((records[0].key(), records[0].value()), (Some(&b"k"[..]), Some(&b"v"[..])));
    assert_eq!(records[0].timestamp(), 1_700_000_000_000);
    let text = |text: &str| Some(text.as_bytes().to_vec());
    assert_eq!(headers(0), [("h".into(), text("1")), ("h".into(), text("2")), ("".into(), text(""))]);
    assert_eq!((records[1].key(), records[1].value()), (None, Some(&b""[..])));
    assert_eq!(headers(1), [("null".into(), None)]);
    assert_eq!((records[2].key(), records[2].value()), (Some(&b""[..]), None));
}

#[test]
fn lower_acks_are_allowed_without_idempotence() {
    let connected = ConnectedBroker::new();
    for acks in [Acks::All, Acks::Leader, Acks::None] {
        let topic = connected.topic(2);
        // Without a response, the producer would not learn that a new partition is not ready yet.
        block_on(
            connected
                .kafka
                .admin()
                .list_offsets([0, 1].map(|it| (&*topic, it, ottla_client::admin::OffsetSpec::Latest))),
        )
        .unwrap();
        let producer = connected.kafka.producer().acks(acks).idempotence(false);
        let producer = producer.partitioner(Partitioning::RoundRobin).build().unwrap();
        for number in 0..500 {
            drop(block_on(producer.enqueue(Record::new(topic.clone()).value(number.to_string()))).unwrap());
        }
        let report = block_on(producer.close(MINUTE));
        assert_eq!((report.failed, report.unsent), (0, 0), "{acks:?}");
        assert_eq!(connected.read(&topic, 500).len(), 500);
    }
}

#[test]
fn many_threads_share_a_producer() {
    let connected = ConnectedBroker::new();
    let topic = connected.topic(4);
    let producer = connected.kafka.producer().build().unwrap();
    let send = |thread: i32| {
        let producer = producer.clone();
        let topic = topic.clone();
        thread::spawn(move || {
            for number in 0..500 {
                let record =
                    Record::new(topic.clone()).key(format!("{thread}")).value(format!("{number:04}"));
                drop(block_on(producer.enqueue(record)).unwrap());
            }
        })
    };
    let threads: Vec<_> = (0..8).map(send).collect();
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    block_on(producer.flush(MINUTE)).unwrap();
    let mut consumer = connected.kafka.consumer().build().unwrap();
    block_on(consumer.assign_topic(topic, StartAt::Earliest)).unwrap();
    let mut last = std::collections::BTreeMap::new();
    for _ in 0..8 * 500 {
        let record = block_on(consumer.recv()).unwrap();
        let (key, value) = (record.key().unwrap().to_vec(), record.value().unwrap().to_vec());
        let before = last.insert(key, (record.partition(), value.clone()));
        assert!(before.is_none_or(|(partition, before)| partition == record.partition() && before < value));
    }
}

#[test]
fn a_record_that_is_too_large_fails_alone() {
    let connected = ConnectedBroker::new();
    let topic = connected.topic(1);
    let small = NewTopic::new(format!("{topic}-small")).partitions(1).replication_factor(1);
    let small = small.setting("max.message.bytes", "2000");
    block_on(connected.kafka.admin().create_topics([small])).unwrap()[0].1.as_ref().unwrap();
    let small: Arc<str> = format!("{topic}-small").into();
    let producer = connected.kafka.producer().linger(Duration::from_millis(50)).build().unwrap();
    let send = |bytes: usize| {
        let record = Record::new(small.clone()).value("x".repeat(bytes));
        block_on(producer.enqueue(record)).unwrap()
    };
    let deliveries: Vec<_> = [500, 500, 500, 5000, 500, 500].into_iter().map(send).collect();
    let fates: Vec<_> = deliveries.into_iter().map(block_on).collect();
    for (place, fate) in fates.iter().enumerate() {
        match fate {
            Ok(_) => assert_ne!(place, 3),
            Err(failed) => {
                assert_eq!(
                    (failed.kind(), failed.error().written()),
                    (ErrorKind::InvalidRecord, Some(Written::No))
                );
                assert_eq!(place, 3, "{failed}");
            }
        }
    }
    assert_eq!(connected.read(&small, 5).len(), 5);
}

#[test]
fn a_consumer_starts_at_the_given_position_and_reports_invalid_ones() {
    let connected = ConnectedBroker::new();
    let topic = connected.topic(1);
    let producer = connected.kafka.producer().build().unwrap();
    for number in 0..10_i64 {
        let record = Record::new(topic.clone()).value(number.to_string());
        block_on(producer.send(Record { timestamp: Some(1_700_000_000_000 + number), ..record })).unwrap();
    }
    let mut consumer = connected.kafka.consumer().build().unwrap();
    let places =
        [(StartAt::Earliest, 0), (StartAt::Offset(7), 7), (StartAt::Timestamp(1_700_000_000_004), 4)];
    for (start, offset) in places {
        consumer.assign([(topic.clone(), 0, start)]);
        consumer.seek(&topic, 0, start).unwrap();
        assert_eq!(block_on(consumer.recv()).unwrap().offset(), offset, "{start:?}");
        assert_eq!(consumer.position(&topic, 0), Some(offset + 1));
    }
    assert_eq!(consumer.watermarks(&topic, 0).unwrap().high, 10);
    let told = connected.kafka.metrics();
    assert_eq!((told.producer.records_delivered, told.producer.records_queued), (10, 0));
    assert!(told.consumer.records_read > 0 && told.consumer.bytes_fetched > 0 && told.consumer.lag < 10);
    consumer.seek(&topic, 0, StartAt::Offset(11)).unwrap();
    let error = block_on(consumer.recv()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OffsetOutOfRange);
    assert!(error.to_string().contains("11"), "{error}");
    let mut lenient = connected.kafka.consumer().offset_reset(OffsetReset::Earliest).build().unwrap();
    lenient.assign([(topic.clone(), 0, StartAt::Offset(4711))]);
    assert_eq!(block_on(lenient.recv()).unwrap().offset(), 0);
    let listed = block_on(connected.kafka.admin().list_offsets([(topic, 0, OffsetSpec::Latest)])).unwrap();
    assert_eq!(listed[0].2.as_ref().unwrap().offset, Some(10));
}
