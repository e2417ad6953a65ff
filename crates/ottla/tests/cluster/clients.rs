//! Tests that clients see one cluster, and that changes on one broker reach the others.

use std::{collections::BTreeSet, io::Write, process::Stdio, time::Duration};

use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic},
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        list_groups::ListGroupsRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic},
        offset_fetch::OffsetFetchRequest,
        txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic},
    },
};
use ottla_testing::Direction;
use ottla_testing_internal::{TestClient, eventually};
use rustix::process::Signal;

use super::deployment::{Deployment, ottla};

fn produce(deployment: &Deployment, arguments: &[&str], lines: &str) {
    let mut command = ottla(&["produce", "-b", &deployment.brokers[1].address.to_string()]);
    let mut child = command.args(arguments).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
}

/// Waits until each broker shows this value of a setting of the topic `orders`.
fn await_setting(deployment: &Deployment, name: &str, value: &str) {
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: "orders".into(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    for address in deployment.addresses() {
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
    let mut deployment = Deployment::start(3);
    deployment.ask(0, "topic create orders --partitions 6 --replicas 2");
    assert!(
        eventually(|| { deployment.brokers[2].metadata().topics.iter().any(|it| !it.is_internal) }),
        "a broker knows the topic"
    );
    let metadata = deployment.brokers[2].metadata();
    let brokers =
        metadata.brokers.iter().map(|it| (it.node_id, it.port as u16, it.rack.as_deref().map(str::to_owned)));
    let expected =
        deployment.brokers.iter().map(|it| (it.id, it.address.port(), Some(format!("zone-{}", it.id))));
    assert_eq!(Vec::from_iter(brokers), Vec::from_iter(expected));
    let partitions = &metadata.topics[0].partitions;
    assert_eq!([1, 2, 3].map(|node| partitions.iter().filter(|it| it.leader_id == node).count()), [2, 2, 2]);
    assert!(partitions.iter().all(|it| it.isr_nodes.len() == 2 && it.replica_nodes[0] == it.leader_id));

    // Records, a transaction and a group cross the brokers.
    produce(&deployment, &["orders"], "a\nb\n");
    produce(&deployment, &["orders", "--transactional-id", "shop"], "c\nd\n");
    let read = deployment.ask(2, "consume orders --group billing --read-committed -n 4");
    assert_eq!(BTreeSet::from_iter(read.lines()), ["a", "b", "c", "d"].into());
    let fetch = OffsetFetchRequest { group_id: "billing".into(), topics: None, ..Default::default() };
    let mut answers = Vec::from_iter(deployment.addresses().into_iter().map(|address| {
        let mut client = TestClient::connect(address);
        (client.call(4, &ListGroupsRequest::default()).groups.len(), client.call(7, &fetch).error_code)
    }));
    answers.sort_by_key(|(groups, _)| *groups);
    assert_eq!(
        answers,
        [(0, ErrorCode::NOT_COORDINATOR), (0, ErrorCode::NOT_COORDINATOR), (1, ErrorCode::NONE)]
    );

    // Changes reach all brokers.
    deployment.ask(1, "config set --topic orders retention.ms=123456789");
    await_setting(&deployment, "retention.ms", "123456789");
    deployment.ask(1, "config set --all-brokers message.max.bytes=5000");
    await_setting(&deployment, "max.message.bytes", "5000");
    deployment.ask(1, "quota set --user shop producer_byte_rate=1000000");
    for broker in 0..3 {
        assert!(
            eventually(|| deployment.ask(broker, "quota list").contains("shop")),
            "a broker knows the quota"
        );
    }
    deployment.ask(1, "topic add-partitions orders 2");
    assert!(
        eventually(|| { deployment.brokers[2].metadata().topics.iter().any(|it| it.partitions.len() == 8) }),
        "a broker knows the new partitions"
    );

    // The brokers have no state of their own.
    deployment.brokers.iter_mut().for_each(|broker| _ = broker.end(Signal::KILL));
    deployment.start_missing();
    produce(&deployment, &["orders"], "e\n");
    assert_eq!(deployment.ask(0, "consume orders --group billing -n 1"), "e\n");
    deployment.check_storage();

    // A topic with the name of a deleted one is empty everywhere.
    deployment.ask(0, "topic delete orders --yes");
    deployment.ask(1, "topic create orders --partitions 3");
    produce(&deployment, &["orders"], "f\n");
    assert_eq!(deployment.ask(2, "consume orders --group billing -n 1"), "f\n");
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn groups_and_transactions_know_what_another_broker_has_just_created_or_deleted() {
    let requests: [fn(&mut TestClient, Str) -> ErrorCode; 3] = [
        |client, name| {
            let topic =
                OffsetCommitRequestTopic { name, partitions: vec![Default::default()], ..Default::default() };
            let request = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
            client.call(8, &request).topics[0].partitions[0].error_code
        },
        |client, name| {
            let topic = TxnOffsetCommitRequestTopic {
                name,
                partitions: vec![Default::default()],
                ..Default::default()
            };
            let request = TxnOffsetCommitRequest { topics: vec![topic], ..Default::default() };
            client.call(3, &request).topics[0].partitions[0].error_code
        },
        |client, name| {
            let topic = AddPartitionsToTxnTopic { name, partitions: vec![0], ..Default::default() };
            let request =
                AddPartitionsToTxnRequest { v3_and_below_topics: vec![topic], ..Default::default() };
            client.call(3, &request).results_by_topic_v3_and_below[0].results_by_partition[0]
                .partition_error_code
        },
    ];
    let deployment = Deployment::start(2);
    let [mut creator, mut user] = [0, 1].map(|it| TestClient::connect(deployment.brokers[it].address));
    deployment.await_balance();
    deployment.brokers[1].to_postgres.delay(Direction::ToClient, Duration::from_millis(20));
    for (number, request) in requests.iter().enumerate() {
        let topic = CreatableTopic {
            name: "orders".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let created = creator.call(7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() });
        assert_eq!(created.topics[0].error_code, ErrorCode::NONE);
        // The broker checks the topic before it asks the coordinator, whose answer does not matter here.
        assert_ne!(
            request(&mut user, "orders".into()),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            "request {number}"
        );
        let deleted = creator.call(
            5,
            &DeleteTopicsRequest {
                topic_names: vec!["orders".into()],
                timeout_ms: 30_000,
                ..Default::default()
            },
        );
        assert_eq!(deleted.responses[0].error_code, ErrorCode::NONE);
        assert_eq!(
            request(&mut user, "orders".into()),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            "request {number}"
        );
    }
}
