//! Tests of Kafka clients while a broker is out of touch or loads shards, and of the doctor.

use std::{sync::mpsc, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest},
        api_versions::ApiVersionsRequest,
        create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest},
        describe_acls::DescribeAclsRequest,
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        describe_quorum::{self, DescribeQuorumRequest},
        describe_topic_partitions::{self, DescribeTopicPartitionsRequest},
        init_producer_id::InitProducerIdRequest,
        list_groups::ListGroupsRequest,
        list_transactions::ListTransactionsRequest,
        metadata::MetadataRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_simulator::simulate;
use ottla_storage::{SHARDS, Shard};
use ottla_storage_cluster::Options;

use super::{
    relays::batch_at,
    site::{Member, Site, until},
};
use crate::cli::shell::Shell;

#[test]
fn a_broker_without_its_database_refuses_requests() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        member.host.set_reaches_database(false);
        until(|| member.cluster().view().is_outdated);
        check_refuses(&member);

        member.host.set_reaches_database(true);
        check_recovers(&member);
    });
}

#[test]
fn a_broker_that_has_joined_again_refuses_requests_until_it_has_caught_up() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        let behind = site.rejoin_slowly(&member);
        check_refuses(&member);

        drop(behind);
        check_recovers(&member);
    });
}

#[test]
fn the_refusal_of_a_large_batch_names_the_limit_of_the_storage() {
    simulate(1, |_| {
        let site = Site::new();
        let options = |node| Options { memory_bytes: 12 << 20, ..Options::new(node) };
        let member = site.join(1, &["memory.budget=32MiB", "message.max.bytes=50000000"], options);
        site.runtime.block_on(member.kafka.broker().controller().get_or_create("large")).unwrap();
        until(|| member.cluster().has_its_shards());
        // The broker reads the first batch, and skips the second.
        for bytes in [5 << 20, 9 << 20] {
            let partition_data =
                vec![PartitionProduceData { records: batch_at(0, bytes).into(), ..Default::default() }];
            let topic_data =
                vec![TopicProduceData { name: "large".into(), partition_data, ..Default::default() }];
            let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
            let answer =
                member.kafka.client().call(12, &request).responses.remove(0).partition_responses.remove(0);
            assert_eq!(answer.error_code, ErrorCode::MESSAGE_TOO_LARGE);
            assert!(
                answer.error_message.as_ref().unwrap().contains("limits batches to 4194304 bytes"),
                "{answer:?}"
            );
        }
    });
}

#[test]
fn each_broker_describes_a_topic_that_another_has_just_created() {
    simulate(1, |_| {
        let site = Site::new();
        let [creator, other] = site.start();
        // Its heartbeats are late, so it knows only what it asks for.
        other.host.set_answer_delay(Duration::from_millis(100));
        let mut client = other.kafka.client();
        let create =
            |name| site.runtime.block_on(creator.kafka.broker().controller().get_or_create(name)).unwrap();
        create("a");
        let resources = vec![DescribeConfigsResource {
            resource_type: 2,
            resource_name: "a".into(),
            ..Default::default()
        }];
        let settings = client.call(4, &DescribeConfigsRequest { resources, ..Default::default() });
        create("b");
        let topics = vec![describe_topic_partitions::TopicRequest { name: "b".into(), ..Default::default() }];
        let partitions = client.call(0, &DescribeTopicPartitionsRequest { topics, ..Default::default() });
        assert_eq!([settings.results[0].error_code, partitions.topics[0].error_code], [ErrorCode::NONE; 2]);
    });
}

#[test]
fn a_topic_shows_the_replicas_that_it_has_asked_for() {
    let site = Site::new();
    let [creator, other, _third, _fourth] = site.start();
    let asking = |name: &str, replication_factor| CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor,
        ..Default::default()
    };
    let assigned = |name, replicas: &[&[i32]]| {
        let assignments = (0..).zip(replicas).map(|(partition_index, brokers)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: brokers.to_vec(),
            ..Default::default()
        });
        CreatableTopic { num_partitions: -1, assignments: assignments.collect(), ..asking(name, -1) }
    };
    let topics = vec![assigned("uneven", &[&[1], &[1, 2]])];
    let refused = creator.kafka.client().call(7, &CreateTopicsRequest { topics, ..Default::default() });
    assert_eq!(refused.topics[0].error_code, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    let topics = vec![asking("a", -1), asking("b", 1), asking("c", 9), assigned("d", &[&[1, 2]])];
    let created = creator.kafka.client().call(7, &CreateTopicsRequest { topics, ..Default::default() });
    assert_eq!(Vec::from_iter(created.topics.iter().map(|it| it.replication_factor)), [3, 1, 4, 2]);

    site.runtime.block_on(other.kafka.broker().controller().catch_up()).unwrap();
    let described = other.kafka.client().call(12, &MetadataRequest { topics: None, ..Default::default() });
    let partitions = Vec::from_iter(described.topics.iter().take(4).map(|it| &it.partitions[0]));
    assert_eq!(Vec::from_iter(partitions.iter().map(|it| it.replica_nodes.len())), [3, 1, 4, 2]);
    assert!(
        partitions.iter().all(|it| it.replica_nodes[0] == it.leader_id && it.isr_nodes == it.replica_nodes)
    );

    let script = "ottla config set --all-brokers default.replication.factor=2 >/dev/null
        eventually 'ottla config get --broker 1 default.replication.factor | grep 2'
        ottla topic create e >/dev/null; eventually 'ottla topic describe e'; ottla topic list -o plain | grep ^e";
    Shell::new(creator.kafka.address()).check(script, "e\t1\t2");
}

#[test]
fn all_brokers_name_the_same_controller_and_have_no_directories() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        let partitions = vec![describe_quorum::PartitionRequest::default()];
        let topics = vec![describe_quorum::TopicRequest {
            topic_name: "__cluster_metadata".into(),
            partitions,
            ..Default::default()
        }];
        let quorum = DescribeQuorumRequest { topics, ..Default::default() };
        let topics =
            vec![AlterReplicaLogDirTopic { name: "a".into(), partitions: vec![0], ..Default::default() }];
        let dirs = vec![AlterReplicaLogDir { path: "/disk".into(), topics, ..Default::default() }];
        let moving = AlterReplicaLogDirsRequest { dirs, ..Default::default() };
        for member in &members {
            let mut client = member.kafka.client();
            let controller = client.call(9, &MetadataRequest::default()).controller_id;
            let quorum = client.call(2, &quorum);
            assert_eq!([quorum.topics[0].partitions[0].leader_id, quorum.nodes[0].node_id], [controller; 2]);
            assert_eq!(
                client.call(2, &moving).results[0].partitions[0].error_code,
                ErrorCode::LOG_DIR_NOT_FOUND
            );
        }
    });
}

#[test]
fn lists_ask_for_a_retry_while_shards_load() {
    let site = Site::new();
    let [heir, leaving] = site.start();
    let name = (0..)
        .map(|it| format!("n{it}"))
        .find(|it| leaving.kafka.broker().ownership().coordinates(it))
        .unwrap();
    let script =
        format!("ottla topic create a && echo x | ottla produce a && ottla consume a --group {name} -n 1");
    let output = Shell::new(leaving.kafka.address()).run(&script);
    assert!(!output.contains("[exit"), "{output}");
    let init = InitProducerIdRequest {
        transactional_id: Some(name.as_str().into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    assert_eq!(leaving.kafka.client().call(4, &init).error_code, ErrorCode::NONE);
    let lists = || {
        let mut client = heir.kafka.client();
        let groups = client.call(4, &ListGroupsRequest::default());
        let ids = client.call(0, &ListTransactionsRequest::default());
        [(groups.error_code, groups.groups.len()), (ids.error_code, ids.transaction_states.len())]
    };
    assert_eq!(lists(), [(ErrorCode::NONE, 0); 2]);

    // A load takes more calls than a heartbeat. So the view names the heir first, and the storage freezes at that moment.
    heir.host.set_answer_delay(Duration::from_millis(500));
    let host = heir.host.clone();
    let mut views = heir.cluster().changes();
    let shard = Shard::of_name(&name);
    let (frozen, is_frozen) = mpsc::channel();
    site.runtime.spawn(async move {
        views.wait_for(|view| view.leader(shard).node == Some(1)).await.unwrap();
        host.set_frozen(true);
        frozen.send(()).unwrap();
    });
    drop(leaving);
    is_frozen.recv_timeout(Duration::from_secs(30)).unwrap();
    assert_eq!(lists(), [(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, 0); 2]);

    heir.host.set_answer_delay(Duration::ZERO);
    heir.host.set_frozen(false);
    until(|| heir.shards() == SHARDS && heir.kafka.broker().ownership().is_in_touch());
    assert_eq!(lists(), [(ErrorCode::NONE, 1); 2]);
}

#[test]
fn the_doctor_judges_neither_replicas_nor_disks() {
    let site = Site::new();
    let [member, _other] = site.start();
    let shell = Shell::new(member.kafka.address());
    shell.run("ottla topic create a; ottla config set --topic a min.insync.replicas=3");
    shell.check(
        "ottla doctor | grep -A1 -E '^[a-z]+ +replicas '",
        "ok       replicas    checked [..]\n[..]the records are in a bucket, so replicas have no meaning",
    );
    shell.check("ottla doctor | tail -1", "All is well.");
}

/// After an orderly close, franz-go would fail its records. This needs real sockets.
#[test]
fn a_broker_that_is_out_of_touch_resets_new_connections() {
    let site = Site::new();
    let [member] = site.start();
    let _behind = site.rejoin_slowly(&member);
    let mut client = member.kafka.client();
    client.call(2, &ApiVersionsRequest::default());
    let _ = client.send(12, &MetadataRequest::default());
    let ended = std::io::Read::read(&mut client.stream(), &mut [0]);
    assert_eq!(ended.map_err(|error| error.kind()), Err(std::io::ErrorKind::ConnectionReset));
}

fn check_refuses(member: &Member) {
    let mut client = member.kafka.client();
    assert_eq!(client.call(2, &ApiVersionsRequest::default()).error_code, ErrorCode::NONE);
    let _ = client.send(12, &MetadataRequest::default());
    client.expect_close();
    // This answer would need nothing from the database.
    let mut client = member.kafka.client();
    let _ = client.send(3, &DescribeAclsRequest::default());
    client.expect_close();
}

fn check_recovers(member: &Member) {
    until(|| member.kafka.broker().ownership().is_in_touch());
    assert_eq!(member.kafka.client().call(12, &MetadataRequest::default()).brokers.len(), 1);
}
