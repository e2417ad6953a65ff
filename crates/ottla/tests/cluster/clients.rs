//! Tests that clients see one cluster, and that changes on one broker reach the others.

use std::{collections::BTreeSet, io::Write, process::Stdio};

use ottla_protocol::{
    ErrorCode,
    messages::{
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        list_groups::ListGroupsRequest,
        offset_fetch::OffsetFetchRequest,
    },
};
use ottla_testing_internal::{TestClient, eventually};
use rustix::process::Signal;

use super::world::{World, ottla};

fn produce(world: &World, arguments: &[&str], lines: &str) {
    let mut command = ottla(&["produce", "-b", &world.brokers[1].address.to_string()]);
    let mut child = command.args(arguments).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
}

/// Waits until each broker shows this value of a setting of the topic `orders`.
fn await_setting(world: &World, name: &str, value: &str) {
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: "orders".into(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    for address in world.addresses() {
        let mut client = TestClient::connect(address);
        assert!(
            eventually(|| {
                let configs = client.call(4, &request).results.remove(0).configs;
                configs.iter().any(|it| &*it.name == name && it.value.as_deref() == Some(value))
            }),
            "{name} is {value}"
        );
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn three_brokers_act_as_one_cluster() {
    let mut world = World::start(3);
    world.ask(0, "topic create orders --partitions 6 --replicas 2");
    assert!(
        eventually(|| { world.brokers[2].metadata().topics.iter().any(|it| !it.is_internal) }),
        "a broker knows the topic"
    );
    let metadata = world.brokers[2].metadata();
    let brokers =
        metadata.brokers.iter().map(|it| (it.node_id, it.port as u16, it.rack.as_deref().map(str::to_owned)));
    let expected = world.brokers.iter().map(|it| (it.id, it.address.port(), Some(format!("zone-{}", it.id))));
    assert_eq!(Vec::from_iter(brokers), Vec::from_iter(expected));
    let partitions = &metadata.topics[0].partitions;
    assert_eq!([1, 2, 3].map(|node| partitions.iter().filter(|it| it.leader_id == node).count()), [2, 2, 2]);
    assert!(partitions.iter().all(|it| it.isr_nodes.len() == 2 && it.replica_nodes[0] == it.leader_id));

    // Records, a transaction and a group cross the brokers.
    produce(&world, &["orders"], "a\nb\n");
    produce(&world, &["orders", "--transactional-id", "shop"], "c\nd\n");
    let read = world.ask(2, "consume orders --group billing --read-committed -n 4");
    assert_eq!(BTreeSet::from_iter(read.lines()), ["a", "b", "c", "d"].into());
    let fetch = OffsetFetchRequest { group_id: "billing".into(), topics: None, ..Default::default() };
    let mut answers = Vec::from_iter(world.addresses().into_iter().map(|address| {
        let mut client = TestClient::connect(address);
        (client.call(4, &ListGroupsRequest::default()).groups.len(), client.call(7, &fetch).error_code)
    }));
    answers.sort_by_key(|(groups, _)| *groups);
    assert_eq!(
        answers,
        [(0, ErrorCode::NOT_COORDINATOR), (0, ErrorCode::NOT_COORDINATOR), (1, ErrorCode::NONE)]
    );

    // Changes reach all brokers.
    world.ask(1, "config set --topic orders retention.ms=123456789");
    await_setting(&world, "retention.ms", "123456789");
    world.ask(1, "config set --all-brokers message.max.bytes=5000");
    await_setting(&world, "max.message.bytes", "5000");
    world.ask(1, "quota set --user shop producer_byte_rate=1000000");
    for broker in 0..3 {
        assert!(eventually(|| world.ask(broker, "quota list").contains("shop")), "a broker knows the quota");
    }
    world.ask(1, "topic add-partitions orders 2");
    assert!(
        eventually(|| { world.brokers[2].metadata().topics.iter().any(|it| it.partitions.len() == 8) }),
        "a broker knows the new partitions"
    );

    // The brokers have no state of their own.
    world.brokers.iter_mut().for_each(|broker| _ = broker.end(Signal::KILL));
    world.start_missing();
    produce(&world, &["orders"], "e\n");
    assert_eq!(world.ask(0, "consume orders --group billing -n 1"), "e\n");
    world.check_storage();

    // A topic with the name of a deleted one is empty everywhere.
    world.ask(0, "topic delete orders --yes");
    world.ask(1, "topic create orders --partitions 3");
    produce(&world, &["orders"], "f\n");
    assert_eq!(world.ask(2, "consume orders --group billing -n 1"), "f\n");
}
