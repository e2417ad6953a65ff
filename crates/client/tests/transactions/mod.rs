//! Transactions. The tests in `broker` run against the fake cluster, which has `transaction.version` 1, and against our
//! broker, which has version 2. With `OTTLA_BROKER`, that cluster replaces ours.

mod broker;
#[expect(dead_code, reason = "the tests do not call main")]
#[path = "../../examples/exactly_once.rs"]
mod exactly_once;
mod faults;
mod restart;

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, SystemTime},
};

use ottla_client::{
    Kafka, KafkaBuilder, Record, TransactionalProducer,
    admin::NewTopic,
    config::IsolationLevel,
    consumer::{ConsumerBuilder, StartAt},
    producer::ProducerBuilder,
};
use ottla_testing_internal::{PATIENCE, within};

/// A client, and a new topic of two partitions. The group and the transactional id have the topic's name.
struct TestTopic {
    kafka: Kafka,
    name: String,
}

impl TestTopic {
    async fn new(client: KafkaBuilder) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let kafka =
            client.retry_backoff(Duration::from_millis(5), Duration::from_millis(100)).build().unwrap();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let name = format!("txn-{now}-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        kafka.admin().create_topics([NewTopic::new(&name).partitions(2)]).await.unwrap().remove(0).1.unwrap();
        Self { kafka, name }
    }

    async fn at(address: &str) -> Self {
        Self::new(Kafka::builder(address.split(','))).await
    }

    fn builder(&self) -> ProducerBuilder {
        self.kafka.producer().transactional_id(&self.name)
    }

    async fn producer(&self) -> TransactionalProducer {
        self.builder().build_transactional().await.unwrap()
    }

    fn consumer(&self) -> ConsumerBuilder {
        let consumer = self.kafka.consumer().isolation_level(IsolationLevel::ReadCommitted);
        consumer.group_id(&self.name).auto_commit(false).heartbeat_interval(Duration::from_millis(50))
    }

    fn record(&self, value: &str) -> Record {
        Record::new(&self.name).partition(0).value(value.to_owned())
    }

    async fn commit(&self, producer: &mut TransactionalProducer, value: &str) {
        let transaction = producer.begin().await.unwrap();
        drop(transaction.try_send(self.record(value)).unwrap());
        transaction.commit().await.unwrap();
    }

    /// The committed values of a partition. Waits until its open transactions have ended.
    async fn values(&self, partition: i32) -> Vec<String> {
        let last = Record::new(&self.name).partition(partition);
        let last = self.kafka.producer().build().unwrap().send(last).await.unwrap().offset;
        let mut consumer = self.consumer().build().unwrap();
        let mut values = Vec::new();
        consumer.assign([(&*self.name, partition, StartAt::Earliest)]);
        loop {
            let record = consumer.recv_timeout(PATIENCE).await.unwrap().expect("a transaction stays open");
            if Some(record.offset()) == last {
                return values;
            }
            values.extend(record.value().map(|value| String::from_utf8_lossy(value).into_owned()));
        }
    }

    /// The group's offset in partition 0.
    async fn offset(&self) -> Option<i64> {
        let offsets = self.kafka.admin().list_group_offsets([&self.name]).await.unwrap().remove(0).1.unwrap();
        offsets.get(&(self.name.as_str().into(), 0)).copied()
    }

    /// Runs the example of the guide on new records, and checks that each has one result. `disturb` runs beside it.
    async fn check_example(&self, to: &Self, disturb: impl Fn(i64)) {
        let feed = async {
            let plain = self.kafka.producer().build().unwrap();
            for number in 0..6 {
                disturb(number);
                plain.send(self.record(&format!("r{number}"))).await.unwrap();
                assert!(within(PATIENCE, async || self.offset().await == Some(number + 1)).await);
            }
        };
        exactly_once::transform(&to.kafka, &to.name, &self.name, &self.name, &to.name, feed).await.unwrap();
        let mut results = [to.values(0).await, to.values(1).await].concat();
        results.sort();
        assert_eq!(results, ["R0", "R1", "R2", "R3", "R4", "R5"]);
    }
}
