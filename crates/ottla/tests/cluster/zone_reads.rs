//! A consumer with a rack, while leaders and its follower come and go.

use futures_util::future::join_all;
use ottla_client::{Kafka, Record, consumer::StartAt};
use ottla_testing_internal::{PATIENCE, Signal};
use tokio::runtime::Builder;

use super::deployment::Deployment;

const RECORDS: i64 = 10;
const VALUE_BYTES: usize = 200_000;

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_consumer_reads_through_the_broker_of_its_rack() {
    let mut deployment = Deployment::prepare(3, "128MiB");
    deployment.arguments = &["--set", "cluster.zone.reads=true"];
    deployment.start_missing();
    deployment.ask(0, "topic create orders --partitions 3");
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let builder = Kafka::builder(deployment.addresses().iter().map(ToString::to_string));
        let client = builder.client_rack("zone-1").on_current_runtime().build().unwrap();
        let producer = client.producer().build().unwrap();
        let mut consumer = client.consumer().build().unwrap();
        consumer.assign([0, 1, 2].map(|partition| ("orders", partition, StartAt::Earliest)));
        // The producer may compress, so the value must not repeat itself.
        let value = Vec::from_iter((1..=VALUE_BYTES as u64 / 8).flat_map(|it| {
            it.wrapping_pow(31).wrapping_add(it).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
        }));
        let mut next = [0; 3];
        let mut carry = async || {
            let send = |number| {
                producer.send(Record::new("orders").partition(number as i32 % 3).value(value.clone()))
            };
            assert!(join_all((0..3 * RECORDS).map(send)).await.iter().all(Result::is_ok));
            for _ in 0..3 * RECORDS {
                let record = consumer.recv_timeout(PATIENCE).await.unwrap().expect("a record is missing");
                let next = &mut next[record.partition() as usize];
                assert!(record.offset() == *next && record.value() == Some(&value));
                *next += 1;
            }
        };
        carry().await;
        // The broker has its own partition in its cache, and downloads the two others.
        let downloaded = deployment.brokers[0].to_s3.counts().bytes_to_client as usize;
        assert!(downloaded >= 2 * RECORDS as usize * VALUE_BYTES * 9 / 10, "{downloaded}");
        for broker in [1, 0] {
            deployment.brokers[broker].end(Signal::KILL);
            carry().await;
        }
    });
}
