//! The client against three brokers of Apache Kafka. Broker 1 is the coordinator, and fails only with the whole cluster.

use std::{collections::BTreeSet, time::Duration};

use ottla_client::{
    Admin, GroupConsumer, Kafka, KafkaBuilder, Producer, Record,
    admin::{Election, NewTopic},
    config::{GroupProtocol, OffsetReset},
    consumer::{self, Event},
};
use ottla_testing_internal::{PATIENCE, Signal, servers::KafkaCluster, within};
use tokio::time::{sleep, timeout};

use super::service::{BUDGET, Design, Flow, IDLE_TOPIC, Service, TOPICS, slow_flows};

const ONE_EACH: [&[i32]; 3] = [&[1], &[2], &[3]];
const WINDOW_SECONDS: u32 = 15;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache Kafka: run .ci/long apache"]
async fn no_failure_loses_records_or_slows_other_partitions() {
    let mut cluster = KafkaCluster::start();
    await_brokers(&cluster, 3).await;
    // This is first, so that the old and the new cluster give out the same producer id.
    replaced_cluster(&mut cluster).await;
    recreated_topic(&cluster).await;
    move_coordinators_to_broker_1(&cluster).await;
    unclean_election(&mut cluster).await;
    too_few_replicas(&mut cluster).await;
    frozen_broker(&mut cluster).await;
    dead_broker(&mut cluster).await;
}

async fn replaced_cluster(cluster: &mut KafkaCluster) {
    println!("a replaced cluster");
    create(cluster, topic("replaced", &[&[2]])).await;
    let old = producer(cluster);
    let mut member = member(cluster, "replaced");
    read(&mut member, write(&old, "replaced", "before", 30).await).await;
    cluster.replace();
    await_brokers(cluster, 3).await;
    create(cluster, topic("replaced", &[&[2]])).await;
    let (new, mut delivered) = (producer(cluster), BTreeSet::new());
    for number in 0..40 {
        let value = format!("after {number}");
        let sent = [&new, &old][number % 2].send(Record::new("replaced").value(value.clone())).await;
        // The old producer may fail the record with which it finds the new cluster.
        assert!(sent.is_ok() || number == 1, "{value}: {sent:?}");
        delivered.extend(sent.ok().map(|_| value));
    }
    read(&mut member, delivered).await;
}

async fn recreated_topic(cluster: &KafkaCluster) {
    println!("a recreated topic");
    create(cluster, topic("recreated", &[&[2]])).await;
    let producer = producer(cluster);
    let mut first = member(cluster, "recreated");
    let (last, _) = read(&mut first, write(&producer, "recreated", "old", 30).await).await;
    delete(cluster, &["recreated"]).await;
    create(cluster, topic("recreated", &[&[3]])).await;
    let new = write(&producer, "recreated", "new", 50).await;
    last.ack();
    println!("  the first member closes with {:?}", first.close().await);
    read(&mut member(cluster, "recreated"), new).await;
}

async fn frozen_broker(cluster: &mut KafkaCluster) {
    println!("a frozen broker");
    let service = start_service(cluster, "frozen", |name| topic(name, &ONE_EACH)).await;
    cluster.signal(3, Signal::STOP);
    check_rates(&service, |flow| flow.partition == 2).await;
    drop(service);
    cluster.signal(3, Signal::CONT);
    delete_service_topics(cluster).await;
}

async fn dead_broker(cluster: &mut KafkaCluster) {
    println!("a dead broker");
    let service = start_service(cluster, "dead", |name| topic(name, &ONE_EACH)).await;
    cluster.kill(3);
    check_rates(&service, |flow| flow.partition == 2).await;
    drop(service);
    cluster.start_again(3);
    delete_service_topics(cluster).await;
}

async fn too_few_replicas(cluster: &mut KafkaCluster) {
    println!("too few replicas");
    let layout = |name| match name {
        "audit" => topic(name, &[&[1, 3], &[2, 3], &[1, 3]]).setting("min.insync.replicas", "2"),
        _ => topic(name, &[&[1], &[2], &[2]]),
    };
    let service = start_service(cluster, "replicas", layout).await;
    cluster.kill(3);
    check_rates(&service, |flow| flow.topic == "audit").await;
    drop(service);
    cluster.start_again(3);
    delete_service_topics(cluster).await;
}

async fn unclean_election(cluster: &mut KafkaCluster) {
    println!("an unclean election");
    create(cluster, topic("unclean", &[&[2, 3]])).await;
    let producer = producer(cluster);
    let mut member = member(cluster, "unclean");
    read(&mut member, write(&producer, "unclean", "kept", 20).await).await;
    cluster.kill(3);
    read(&mut member, write(&producer, "unclean", "lost", 30).await).await;
    cluster.kill(2);
    await_brokers(cluster, 1).await;
    cluster.start_again(3);
    let admin = admin(cluster);
    let elect = async || {
        let elected = admin.elect_leaders(Election::Unclean, [("unclean", 0)]).await;
        elected.is_ok_and(|partitions| partitions[0].2.is_ok())
    };
    assert!(within(PATIENCE, elect).await, "broker 3 is not elected");
    let (_, resets) = read(&mut member, write(&producer, "unclean", "new", 50).await).await;
    assert!(resets > 0, "the program did not learn of the truncation");
    cluster.start_again(2);
    await_brokers(cluster, 3).await;
}

async fn start_service(cluster: &KafkaCluster, group: &str, layout: fn(&'static str) -> NewTopic) -> Service {
    for name in TOPICS.into_iter().chain([IDLE_TOPIC]) {
        create(cluster, layout(name)).await;
    }
    let design = Design {
        group: group.into(),
        protocol: GroupProtocol::Classic,
        waits: false,
        idle_consumers: 6,
        payments: 1,
        delivery_timeout: Duration::from_secs(120),
    };
    Service::start(&client(cluster).memory_budget(BUDGET).build().unwrap(), &design).await
}

async fn delete_service_topics(cluster: &KafkaCluster) {
    await_brokers(cluster, 3).await;
    delete(cluster, &[&TOPICS[..], &[IDLE_TOPIC]].concat()).await;
}

async fn check_rates(service: &Service, has_failed: fn(&Flow) -> bool) {
    for window in 0..2 {
        let before = service.totals();
        sleep(Duration::from_secs(WINDOW_SECONDS.into())).await;
        let (failed, others): (Vec<_>, Vec<_>) = slow_flows(&before, &service.totals(), WINDOW_SECONDS)
            .into_iter()
            .partition(|(flow, _)| has_failed(flow));
        assert!(!failed.is_empty(), "nothing has failed");
        assert!(others.is_empty(), "percent of the rate in window {window}: {others:?}");
    }
}

/// Returns the values, which were all delivered.
async fn write(producer: &Producer, topic: &str, label: &str, count: usize) -> BTreeSet<String> {
    let values: BTreeSet<_> = (0..count).map(|number| format!("{label} {number}")).collect();
    for value in &values {
        producer.send(Record::new(topic).value(value.clone())).await.unwrap();
    }
    values
}

/// Reads until all these values have arrived. Returns the last record, and the number of resets that were reported.
async fn read(member: &mut GroupConsumer, mut missing: BTreeSet<String>) -> (consumer::Record, usize) {
    let mut reports = 0;
    let mut resets = 0;
    loop {
        let event = timeout(2 * PATIENCE, member.next_event()).await;
        match event.unwrap_or_else(|_| panic!("the member did not get {missing:?}")) {
            Ok(Event::Record(record)) => {
                missing.remove(&*String::from_utf8_lossy(record.value().unwrap()));
                if missing.is_empty() {
                    return (record, resets);
                }
            }
            Ok(Event::Rebalance(_)) => {}
            report => {
                println!("  {report:?}");
                reports += 1;
                resets += usize::from(matches!(report, Ok(Event::Reset(_))));
                assert!(reports < 10, "the member does not go on, and lacks {missing:?}");
            }
        }
    }
}

async fn move_coordinators_to_broker_1(cluster: &KafkaCluster) {
    create(cluster, topic("__transaction_state", &[&[1]]).setting("cleanup.policy", "compact")).await;
    let admin = admin(cluster);
    // The earlier groups have made Kafka create this topic.
    admin.alter_reassignments([("__consumer_offsets", 0, vec![1])]).await.unwrap();
    let has_moved = async || admin.group_coordinator("any").await.is_ok_and(|broker| broker == 1);
    assert!(within(PATIENCE, has_moved).await, "the group coordinator does not move");
}

async fn await_brokers(cluster: &KafkaCluster, count: usize) {
    let admin = admin(cluster);
    let has_count = async || admin.describe_cluster().await.is_ok_and(|it| it.brokers.len() == count);
    assert!(within(PATIENCE, has_count).await, "the cluster does not have {count} brokers");
}

async fn create(cluster: &KafkaCluster, topic: NewTopic) {
    admin(cluster).create_topics([topic]).await.unwrap().remove(0).1.unwrap();
}

async fn delete(cluster: &KafkaCluster, names: &[&str]) {
    admin(cluster).delete_topics(names).await.unwrap().into_iter().for_each(|(_, deleted)| deleted.unwrap());
}

fn topic(name: &str, replicas: &[&[i32]]) -> NewTopic {
    NewTopic::new(name).assignments(replicas.iter().map(|brokers| brokers.to_vec()))
}

fn client(cluster: &KafkaCluster) -> KafkaBuilder {
    Kafka::builder(cluster.addresses())
}

fn admin(cluster: &KafkaCluster) -> Admin {
    client(cluster).build().unwrap().admin()
}

fn producer(cluster: &KafkaCluster) -> Producer {
    client(cluster).build().unwrap().producer().build().unwrap()
}

/// A member of the group that has the name of its topic.
fn member(cluster: &KafkaCluster, topic: &str) -> GroupConsumer {
    let consumer = client(cluster).build().unwrap().consumer().offset_reset(OffsetReset::Earliest);
    consumer.group_id(topic).subscribe([topic]).unwrap()
}
