//! Producers that have started at a single broker continue their transactions in the cluster.

use std::{net::Ipv4Addr, ops::Range, time::Duration};

use ottla_client::{
    Kafka, Record,
    admin::NewTopic,
    block_on,
    config::IsolationLevel::ReadCommitted,
    consumer::{Event, GroupMetadata, StartAt},
    producer::Transaction,
};
use ottla_testing::Proxy;
use ottla_testing_internal::{Signal, eventually};

use super::site::Site;
use crate::serve::process::{Ottla, dir};

/// So many that each broker leads some.
const PARTITIONS: i32 = 12;

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn running_producers_end_their_transactions_and_begin_new_ones() {
    let site = Site::new();
    let dir = dir();
    // It stands for the address that the cluster takes over.
    let proxy = Proxy::to((Ipv4Addr::LOCALHOST, 0).into());
    let broker = Ottla::start(dir.path(), &["--advertise", &proxy.address().to_string()]);
    proxy.set_server(broker.addresses[0]);
    let kafka = Kafka::builder([proxy.address().to_string()]).build().unwrap();
    let plain = NewTopic::new("plain").partitions(PARTITIONS);
    let ordered = NewTopic::new("ordered").partitions(2).setting("order.view", "view");
    let created = block_on(kafka.admin().create_topics([plain, ordered])).unwrap();
    created.into_iter().for_each(|(_, result)| result.unwrap());
    let [mut committing, mut aborting, mut young, mut idle] = ["committing", "aborting", "young", "idle"]
        .map(|id| {
            let builder = kafka.producer().transactional_id(id).transaction_timeout(Duration::from_secs(900));
            block_on(builder.build_transactional()).unwrap()
        });

    let committed = block_on(committing.begin()).unwrap();
    send(&committed, "plain", 0..2, "committed");
    send(&committed, "ordered", 0..1, "committed");
    send_offset(&committed, "committed", 7);
    let aborted = block_on(aborting.begin()).unwrap();
    send(&aborted, "plain", 0..2, "aborted");
    send(&aborted, "ordered", 0..2, "aborted");
    send_offset(&aborted, "aborted", 8);
    // The broker knows this one only from its records.
    let unstored = block_on(young.begin()).unwrap();
    send(&unstored, "plain", 0..PARTITIONS, "young");
    broker.stop(Signal::TERM);
    proxy.set_server((Ipv4Addr::LOCALHOST, 0).into());

    let output = site.run(&["cluster", "import", dir.path().join("ottla-data").to_str().unwrap()], 0);
    assert!(!output.contains("aborted"), "{output}");
    let brokers = site.start::<2>();
    proxy.set_server(brokers[0].broker.addresses[0]);
    assert_eq!(values(&kafka, "plain", PARTITIONS), [""; 0]);
    assert_eq!(offset(&kafka, "committed"), None);

    send(&committed, "plain", 1..PARTITIONS, "committed");
    send(&committed, "ordered", 1..2, "committed");
    block_on(committed.commit()).unwrap();
    block_on(aborted.abort()).unwrap();
    block_on(unstored.commit()).unwrap();
    for producer in [&mut idle, &mut committing, &mut aborting] {
        let next = block_on(producer.begin()).unwrap();
        send_offset(&next, "next", 9);
        send(&next, "plain", 0..PARTITIONS, "next");
        block_on(next.commit()).unwrap();
    }

    let expected = [vec!["committed"; 13], vec!["next"; 36], vec!["young"; 12]].concat();
    assert!(eventually(|| values(&kafka, "plain", PARTITIONS) == expected));
    assert_eq!(values(&kafka, "ordered", 2), ["committed"; 2]);
    assert_eq!(values(&kafka, "view", 1), ["committed"; 2]);
    assert_eq!(["committed", "aborted", "next"].map(|group| offset(&kafka, group)), [Some(7), None, Some(9)]);
    assert!(site.run(&["cluster", "check", "--records"], 0).contains("All records are intact."));
}

fn send(transaction: &Transaction<'_>, topic: &str, partitions: Range<i32>, value: &'static str) {
    for partition in partitions {
        block_on(transaction.send(Record::new(topic).partition(partition).value(value))).unwrap();
    }
}

fn send_offset(transaction: &Transaction<'_>, group: &str, offset: i64) {
    block_on(transaction.send_offsets(&GroupMetadata::without_member(group), [("plain", 0, offset)]))
        .unwrap();
}

fn offset(kafka: &Kafka, group: &str) -> Option<i64> {
    let offsets = block_on(kafka.admin().list_group_offsets([group])).unwrap().remove(0).1.unwrap();
    offsets.into_values().next()
}

/// The committed values of a topic, sorted.
fn values(kafka: &Kafka, topic: &str, partitions: i32) -> Vec<String> {
    let builder = kafka.consumer().isolation_level(ReadCommitted).report_partition_ends(true);
    let mut consumer = builder.build().unwrap();
    block_on(consumer.assign_topic(topic, StartAt::Earliest)).unwrap();
    let mut values = Vec::new();
    let mut ends = 0;
    while ends < partitions {
        match block_on(consumer.next_event()).unwrap() {
            Event::Record(it) => values.push(String::from_utf8(it.value().unwrap().to_vec()).unwrap()),
            Event::EndOfPartition { .. } => ends += 1,
            _ => {}
        }
    }
    values.sort();
    values
}
