//! Calls while nodes of a cluster die, hang and come back.

use std::{collections::BTreeSet, net::TcpListener, sync::mpsc, thread, time::Duration};

use ottla_client::{
    ErrorKind, Kafka, KafkaBuilder,
    admin::{NewTopic, OffsetSpec},
    block_on,
    config::Dialer,
};
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter, KafkaVersion, NewRecord};
use ottla_testing_internal::{eventually, refusing_address};
use tokio::net::TcpStream;

const NODES: i32 = 3;

fn cluster() -> Cluster {
    Cluster::builder().nodes(NODES as u16).start()
}

fn client(cluster: &Cluster) -> KafkaBuilder {
    Kafka::builder(cluster.bootstrap_servers().split(','))
}

fn create(kafka: &Kafka, topic: &str) {
    let topic = NewTopic::new(topic).partitions(1).replication_factor(1);
    let created = block_on(kafka.admin().create_topics([topic])).unwrap();
    assert!(created[0].1.is_ok(), "{created:?}");
}

#[test]
fn a_call_succeeds_when_a_node_comes_back() {
    let cluster = cluster();
    let (refusals, refused) = mpsc::channel();
    let dialer = Dialer::new(move |host, port| {
        let refusals = refusals.clone();
        async move { TcpStream::connect((host, port)).await.inspect_err(|_| _ = refusals.send(port)) }
    });
    let kafka = client(&cluster).dialer(dialer).build().unwrap();
    create(&kafka, "before");
    (1..=NODES).for_each(|node| cluster.kill(node));
    let calling = {
        let kafka = kafka.clone();
        thread::spawn(move || create(&kafka, "after"))
    };
    // The nodes stay dead until each of them has refused a connection.
    let mut ports = BTreeSet::new();
    while ports.len() < NODES as usize {
        ports.insert(refused.recv_timeout(Duration::from_secs(60)).expect("the call tries every node"));
    }
    assert!(!calling.is_finished(), "the call ended during the outage");
    (1..=NODES).for_each(|node| cluster.revive(node));
    calling.join().unwrap();
}

#[test]
fn another_node_is_asked_if_one_is_frozen() {
    let cluster = cluster();
    let kafka = client(&cluster).request_timeout(Duration::from_secs(1)).build().unwrap();
    create(&kafka, "before");
    for node in 1..=NODES {
        cluster.freeze(node);
        block_on(kafka.admin().describe_cluster()).unwrap();
        cluster.thaw(node);
    }
}

#[test]
fn the_number_of_connections_stays_low_during_outages() {
    let cluster = cluster();
    let kafka = client(&cluster).retry_backoff(Duration::from_millis(10), Duration::from_millis(100));
    let kafka = kafka.call_timeout(Duration::from_secs(1)).build().unwrap();
    block_on(kafka.connect()).unwrap();
    for _ in 0..5 {
        (1..=NODES).for_each(|node| cluster.kill(node));
        let error = block_on(kafka.admin().list_topics()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Timeout);
        (1..=NODES).for_each(|node| cluster.revive(node));
        // The backoff may be longer than a call.
        while block_on(kafka.admin().list_topics()).is_err() {}
        assert!(eventually(|| cluster.counts().connections_open <= NODES as u64), "{:?}", cluster.counts());
    }
}

#[test]
fn a_request_is_retried_if_the_response_is_lost() {
    let cluster = cluster();
    let kafka = client(&cluster).build().unwrap();
    for action in [Action::LoseRequest, Action::LoseAnswer, Action::Fail(ErrorCode::NOT_CONTROLLER)] {
        let hook = cluster.on_request(Filter::api(ApiKey::DELETE_TOPICS).times(1), action.clone());
        create(&kafka, "orders");
        let deleted = block_on(kafka.admin().delete_topics(["orders"])).unwrap();
        // If the request was executed but the response lost, the retry does not find the topic.
        let is_gone = matches!(action, Action::LoseAnswer);
        assert_eq!(deleted[0].1.is_err(), is_gone, "{action:?}: {deleted:?}");
        assert_eq!(hook.hits(), 1);
    }
}

#[test]
fn old_brokers_get_requests_in_versions_that_they_support() {
    for version in [KafkaVersion::V2_1, KafkaVersion::V2_4, KafkaVersion::V2_8, KafkaVersion::V3_9] {
        let cluster = Cluster::builder().nodes(1).version(version).start();
        let kafka = client(&cluster).build().unwrap();
        create(&kafka, "orders");
        let described = block_on(kafka.admin().describe_topics(["orders"])).unwrap();
        let topic = described[0].1.as_ref().unwrap();
        assert_eq!(
            (topic.partitions.len(), topic.id.is_some()),
            (1, version >= KafkaVersion::V2_8),
            "{version:?}"
        );
        let defaults = block_on(kafka.admin().create_topics([NewTopic::new("events")]));
        if version < KafkaVersion::V2_4 {
            let error = defaults.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::UnsupportedVersion);
            assert!(error.to_string().contains("CreateTopics"), "{error}");
        } else {
            assert!(defaults.unwrap()[0].1.is_ok());
        }
        assert!(block_on(kafka.admin().delete_topics(["orders"])).unwrap()[0].1.is_ok());
    }
}

#[test]
fn a_call_ends_at_its_deadline_even_while_connecting() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = Cluster::builder().nodes(2).topic("orders", 1).start();
    cluster.advertise(2, silent.local_addr().unwrap());
    cluster.move_leader("orders", 0, 2);
    let kafka = Kafka::builder([cluster.address(1).to_string()]).call_timeout(Duration::from_secs(2));
    let kafka = kafka.connect_timeout(Duration::from_secs(3600)).build().unwrap();
    block_on(kafka.connect()).unwrap();
    let listed = block_on(kafka.admin().list_offsets([("orders", 0, OffsetSpec::Latest)])).unwrap();
    assert_eq!(listed[0].2.as_ref().unwrap_err().kind(), ErrorKind::Timeout);
}

#[test]
fn offsets_are_looked_up_at_the_current_leader() {
    let cluster = Cluster::builder().nodes(3).topic("orders", 6).start();
    let kafka = client(&cluster).build().unwrap();
    for partition in 0..6 {
        for _ in 0..=partition {
            cluster.append("orders", partition, &[NewRecord { value: Some(b"1"), ..NewRecord::default() }]);
        }
    }
    let list = |place| {
        let places = (0..6).map(|partition| ("orders", partition, place));
        let listed = block_on(kafka.admin().list_offsets(places)).unwrap();
        listed.into_iter().map(|(_, _, listed)| listed.unwrap().offset.unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(list(OffsetSpec::Earliest), [0; 6]);
    assert_eq!(list(OffsetSpec::Latest), [1, 2, 3, 4, 5, 6]);
    // The client's metadata is outdated, and one partition temporarily has no leader.
    for partition in 0..6 {
        let (leader, _) = cluster.leader("orders", partition);
        cluster.move_leader("orders", partition, leader.unwrap() % 3 + 1);
    }
    cluster.remove_leader("orders", 0);
    let lookups = cluster.on_request(Filter::api(ApiKey::METADATA), Action::Delay(Duration::ZERO));
    let listing = {
        let kafka = kafka.clone();
        let latest = move || block_on(kafka.admin().list_offsets([("orders", 0, OffsetSpec::Latest)]));
        thread::spawn(latest)
    };
    // The call finds no leader, and asks again.
    lookups.wait_for_hits(2);
    lookups.remove();
    assert!(!listing.is_finished(), "the call ended without a leader");
    cluster.move_leader("orders", 0, 2);
    assert_eq!(listing.join().unwrap().unwrap()[0].2.as_ref().unwrap().offset, Some(1));
    assert_eq!(list(OffsetSpec::Latest), [1, 2, 3, 4, 5, 6]);

    let unknown = [("orders", 6, OffsetSpec::Latest), ("nothing", 0, OffsetSpec::Latest)];
    for (_, _, listed) in block_on(kafka.admin().list_offsets(unknown)).unwrap() {
        assert_eq!(listed.unwrap_err().kind(), ErrorKind::UnknownTopic);
    }
}

#[test]
fn a_cluster_that_moved_is_found_despite_many_silent_old_addresses() {
    const OLD: i32 = 9;
    // The client only knows the last node. That node is moved to the old address of the others.
    let cluster = Cluster::builder().nodes(OLD as u16 + 1).start();
    let seed = cluster.address(OLD + 1).to_string();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.advertise(OLD + 1, silent.local_addr().unwrap());
    let kafka = Kafka::builder([seed]).call_timeout(Duration::from_secs(20)).build().unwrap();
    block_on(kafka.connect()).unwrap();
    (1..=OLD).for_each(|node| cluster.freeze(node));
    block_on(kafka.admin().describe_cluster()).unwrap();
}

#[test]
fn new_topics_and_partitions_are_found_after_an_error() {
    let cluster = Cluster::builder().nodes(1).auto_create_topics(false).start();
    let admin = client(&cluster).build().unwrap().admin();
    let latest = |partition| {
        let listed = block_on(admin.list_offsets([("late", partition, OffsetSpec::Latest)])).unwrap();
        listed.into_iter().next().unwrap().2.map(|listed| listed.offset).map_err(|error| error.kind())
    };
    assert_eq!(latest(0), Err(ErrorKind::UnknownTopic));
    cluster.create_topic("late", 1);
    assert_eq!(latest(0), Ok(Some(0)));
    assert_eq!(latest(1), Err(ErrorKind::UnknownTopic));
    cluster.create_partitions("late", 2);
    assert_eq!(latest(1), Ok(Some(0)));
}

#[test]
fn temporary_errors_of_the_controller_are_retried() {
    let cluster = Cluster::builder().nodes(1).topic("there", 1).start();
    let admin = client(&cluster).build().unwrap().admin();
    let topic = |name: &str| NewTopic::new(name).partitions(1).replication_factor(1);
    let busy = Action::Fail(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    let hook = cluster.on_request(Filter::api(ApiKey::CREATE_TOPICS).topic("one").times(2), busy.clone());
    let created = block_on(admin.create_topics([topic("one"), topic("there"), topic("two")])).unwrap();
    let told: Vec<_> = created.iter().map(|(name, created)| (&**name, created.is_ok())).collect();
    assert_eq!((told, hook.hits()), (vec![("one", true), ("there", false), ("two", true)], 2));

    let hook = cluster.on_request(Filter::api(ApiKey::DELETE_TOPICS).topic("one").times(1), busy);
    let deleted = block_on(admin.delete_topics(["one", "two"])).unwrap();
    assert!(deleted.iter().all(|(_, deleted)| deleted.is_ok()) && hook.hits() == 1, "{deleted:?}");

    // The request may have been executed, and then a retry would be refused.
    let late = Action::FailAfter(ErrorCode::REQUEST_TIMED_OUT);
    cluster.on_request(Filter::api(ApiKey::CREATE_TOPICS).times(1), late);
    let created = block_on(admin.create_topics([topic("three")])).unwrap();
    assert_eq!(created[0].1.as_ref().unwrap_err().kind(), ErrorKind::Timeout);
}

#[test]
fn an_error_names_its_cause_once() {
    let refused = refusing_address().to_string();
    let kafka = Kafka::builder([refused.clone()]).call_timeout(Duration::from_secs(1)).build().unwrap();
    let text = block_on(kafka.connect()).unwrap_err().to_string();
    assert_eq!((text.matches(&refused).count(), text.matches("refused").count()), (1, 1), "{text}");
}
