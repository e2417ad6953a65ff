//! Addresses, and clusters that change.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ottla_gateway::Links;
use ottla_protocol::{
    ErrorCode, Str,
    messages::{describe_cluster::*, find_coordinator::*, metadata::*},
};
use ottla_records::Compression;
use ottla_testing::Cluster;
use ottla_testing_internal::TestClient;

use crate::{
    requests::*,
    running::{Running, start},
};

/// The port of each broker, in the order of their ids.
fn ports(client: &mut TestClient, version: i16) -> Vec<u16> {
    let mut brokers = client.call(version, &new!(MetadataRequest { topics: Some(Vec::new()) })).brokers;
    brokers.sort_by_key(|it| it.node_id);
    brokers.iter().map(|it| it.port as u16).collect()
}

#[test]
fn no_response_names_the_address_of_a_broker() {
    let cluster = Cluster::builder().nodes(4).topic("t", 1).start();
    cluster.move_leader("t", 0, 2);
    cluster.move_coordinator("g", 2);
    let gateway = Running::start(cluster.address(1), |it| it.advertise = Some(("gateway".into(), 100)));
    let mut client = gateway.client(0);
    // No port is left for the fourth.
    (0..=13).for_each(|version| assert_eq!(ports(&mut client, version), [101, 102, 103, 100]));

    let second = (Str::from("gateway"), 102);
    let it = client.call(0, &new!(FindCoordinatorRequest { key: "g".into() }));
    assert_eq!((it.host, it.port), second);
    let it = client
        .call(4, &new!(FindCoordinatorRequest { coordinator_keys: vec!["g".into()] }))
        .coordinators
        .remove(0);
    assert_eq!((it.host, it.port), second);
    let it = client.call(0, &DescribeClusterRequest::default()).brokers.remove(1);
    assert_eq!((it.host, it.port), second);
    let it = client.call(10, &produce(1, &[batch(Compression::None, &["a"])])).node_endpoints.remove(0);
    assert_eq!((it.host, it.port), second);

    let mut request = fetch(&[0], 100);
    request.topics[0].topic_id = cluster.topic_id("t").unwrap();
    assert_eq!(TestClient::connect(cluster.address(1)).call(16, &request).node_endpoints.len(), 1);
    assert_eq!(client.call(16, &request).node_endpoints, []);
}

#[test]
fn ports_survive_a_restart() {
    let cluster = Cluster::builder().nodes(3).topic("t", 1).start();
    let dir = tempfile::tempdir().unwrap();
    cluster.move_leader("t", 0, 3);
    cluster.move_coordinator("g", 3);
    let start = || Running::start(cluster.address(1), |it| it.state = Some(dir.path().join("ports")));
    // The gateway hears of broker 3 first.
    start().client(0).call(0, &new!(FindCoordinatorRequest { key: "g".into() }));
    let gateway = start();
    assert_eq!(write(&mut gateway.client(1), "a"), Ok(0));
    assert_eq!(ports(&mut gateway.client(0), 0), [2, 3, 1].map(|it| gateway.addresses[it].port()));
}

#[test]
fn another_broker_stands_in_for_metadata_only() {
    let (cluster, gateway, _) = start(2);
    let check_stand_in = |port| {
        let mut client = gateway.client(port);
        assert_eq!(ports(&mut client, 0).len(), 2);
        let _ = client.send(0, &produce(1, &[message("a")]));
        client.expect_close();
    };
    cluster.move_leader("t", 0, 1);
    // The gateway knows no broker yet.
    check_stand_in(2);
    assert_eq!(write(&mut gateway.client(2), "a"), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));

    let mut client = gateway.client(1);
    assert_eq!(write(&mut client, "a"), Ok(0));
    // This is the only seed.
    cluster.kill(1);
    client.expect_close();
    check_stand_in(1);
    cluster.revive(1);
    assert_eq!(write(&mut gateway.client(1), "b"), Ok(1));
}

#[test]
fn a_remembered_address_is_used_only_while_it_leads_to_the_same_cluster() {
    static IS_DOWN: AtomicBool = AtomicBool::new(false);
    let resolver = |_: &str| match IS_DOWN.load(Relaxed) {
        true => Err(std::io::Error::other("DNS is down")),
        false => Ok(vec![([127, 0, 0, 1], 0).into()]),
    };
    let cluster = Cluster::builder().nodes(1).topic("t", 1).start();
    let gateway = Running::start(cluster.address(1), |it| {
        it.seeds = vec![format!("kafka:{}", cluster.address(1).port())];
        it.links = Links::with_resolver(&Default::default(), resolver).unwrap();
    });
    let send = |value| write(&mut gateway.client(0), value);
    assert_eq!(send("a"), Ok(0));
    IS_DOWN.store(true, Relaxed);
    assert_eq!(send("b"), Ok(1));

    cluster.replace();
    let mut client = gateway.client(0);
    let _ = client.send(0, &produce(1, &[message("c")]));
    client.expect_close();
    IS_DOWN.store(false, Relaxed);
    assert_eq!(send("d"), Ok(0));
    IS_DOWN.store(true, Relaxed);
    assert_eq!(send("e"), Ok(1));
}

#[test]
fn each_client_has_one_connection_to_the_cluster() {
    let (cluster, _gateway, mut client) = start(1);
    assert_eq!(write(&mut client, "a"), Ok(0));
    assert_eq!(read(fetched(client.call(0, &fetch(&[0], 100)))), ["0 a"]);
    assert_eq!(cluster.counts().connections_opened, 1);
    drop(client);
    assert!((0..6000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        cluster.counts().connections_open == 0
    }));
}
