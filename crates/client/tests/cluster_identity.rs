//! Addresses that lead to another cluster. This file tests the layer below producers and consumers.

use std::time::Duration;

use ottla_client::{ErrorKind, Kafka, admin::NewTopic, block_on};
use ottla_testing::{Action, ApiKey, Cluster, Filter};

fn create(kafka: &Kafka, topic: &str) -> Result<(), ottla_client::Error> {
    let topic = NewTopic::new(topic).partitions(1).replication_factor(1);
    block_on(kafka.admin().create_topics([topic]))?.remove(0).1.map(drop)
}

fn cluster_id(kafka: &Kafka) -> String {
    block_on(kafka.admin().describe_cluster()).unwrap().cluster_id.unwrap()
}

#[test]
fn a_client_follows_its_bootstrap_address_unless_it_must_stay() {
    let cluster = Cluster::builder().nodes(3).start();
    let client =
        |stays| Kafka::builder([cluster.address(1).to_string()]).check_cluster_id(stays).build().unwrap();
    let follower = client(false);
    let stayer = client(true);
    create(&follower, "a").unwrap();
    create(&stayer, "b").unwrap();
    cluster.replace();
    create(&follower, "c").unwrap();
    assert_eq!(cluster_id(&follower), cluster.cluster_id());
    let error = create(&stayer, "d").unwrap_err();
    assert_eq!((error.kind(), error.code_name()), (ErrorKind::Auth, Some("INCONSISTENT_CLUSTER_ID")));
    assert_eq!(cluster.topic_id("d"), None);
}

#[test]
fn a_request_to_a_coordinator_does_not_reach_the_next_cluster() {
    let cluster = Cluster::builder().nodes(1).topic("orders", 1).start();
    let kafka = Kafka::builder([cluster.bootstrap_servers()]).build().unwrap();
    let offsets = || block_on(kafka.admin().group_coordinator("billing"));
    offsets().unwrap();
    cluster.replace();
    let asked = cluster.on_request(Filter::api(ApiKey::FIND_COORDINATOR), Action::Delay(Duration::ZERO));
    assert_eq!(offsets().unwrap_err().code_name(), Some("INCONSISTENT_CLUSTER_ID"));
    assert_eq!(asked.hits(), 0);
    offsets().unwrap();
}

#[test]
fn an_advertised_address_does_not_lead_into_another_cluster() {
    let [ours, other] = [(); 2].map(|()| Cluster::builder().nodes(1).start());
    ours.advertise(1, other.address(1));
    let kafka = Kafka::builder([ours.address(1).to_string()]).call_timeout(Duration::from_secs(1));
    assert_eq!(create(&kafka.build().unwrap(), "orders").unwrap_err().kind(), ErrorKind::Timeout);
    assert_eq!(other.topic_id("orders"), None);
}

#[test]
fn one_wrong_bootstrap_address_does_not_replace_a_slow_cluster() {
    let [ours, other] = [(); 2].map(|()| Cluster::builder().nodes(1).start());
    let kafka = Kafka::builder([ours.bootstrap_servers(), other.bootstrap_servers()]).build().unwrap();
    other.kill(1);
    assert_eq!(cluster_id(&kafka), ours.cluster_id());
    other.revive(1);
    let asked = other.on_request(Filter::api(ApiKey::METADATA), Action::Delay(Duration::ZERO));
    ours.freeze(1);
    std::thread::scope(|scope| {
        let found = scope.spawn(|| cluster_id(&kafka));
        assert!(ottla_testing_internal::eventually(|| asked.hits() > 0));
        ours.thaw(1);
        assert_eq!(found.join().unwrap(), ours.cluster_id());
    });
}
