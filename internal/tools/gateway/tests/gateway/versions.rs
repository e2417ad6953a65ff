//! The other removed versions.

use ottla_protocol::{
    ApiKey, ErrorCode, decode_response,
    messages::{
        api_versions::*, create_acls::*, create_topics::*, delete_acls::*, delete_topics::*,
        describe_acls::*, describe_configs::*, describe_log_dirs::*, join_group::*, list_offsets::*,
        offset_commit::*, offset_fetch::*, offset_for_leader_epoch::*,
    },
};
use ottla_records::{NewRecord, TimestampMs};
use ottla_testing::{Action, Filter};
use ottla_testing_internal::{TestBroker, TestClient, request_frame};

use crate::{
    requests::*,
    running::{Running, start},
};

#[test]
fn the_gateway_offers_the_versions_that_the_cluster_refuses() {
    let (cluster, _gateway, mut client) = start(1);
    let mut direct = TestClient::connect(cluster.address(1));
    let mut expected = direct.call(0, &ApiVersionsRequest::default()).api_keys;
    let _ = direct.send(2, &produce(1, &[message("a")]));
    direct.expect_close();

    let mut future = request_frame(1, 4, &ApiVersionsRequest::default());
    future[7] = 99;
    client.write(&future);
    let (_, refusal) = decode_response::<ApiVersionsResponse>(&client.receive_frame().unwrap(), 0).unwrap();
    assert_eq!(refusal.error_code, ErrorCode::UNSUPPORTED_VERSION);
    assert_eq!(refusal.api_keys, [new!(ApiVersion { api_key: ApiKey::API_VERSIONS, max_version: 4 })]);

    expected.iter_mut().for_each(|api| api.min_version = 0);
    assert_eq!(client.call(0, &ApiVersionsRequest::default()).api_keys, expected);
}

#[test]
fn list_offsets_0_returns_lists() {
    let (cluster, _gateway, mut client) = start(1);
    for time in [10, 20, 30, 40] {
        cluster.append("t", 0, &[NewRecord { timestamp: TimestampMs(time), ..record("a") }]);
    }
    cluster.set_log_start("t", 0, 1);
    let mut list = |partition_index, timestamp, max_num_offsets| {
        let partitions = vec![new!(ListOffsetsPartition { partition_index, timestamp, max_num_offsets })];
        let topics = vec![new!(ListOffsetsTopic { name: "t".into(), partitions })];
        client.call(0, &new!(ListOffsetsRequest { replica_id: -1, topics })).topics[0].partitions.remove(0)
    };
    for (time, count, expected) in
        [(-1, 1, &[4][..]), (-1, 9, &[4, 1]), (-2, 9, &[1]), (25, 1, &[2]), (50, 1, &[4]), (-1, 0, &[])]
    {
        assert_eq!(list(0, time, count).old_style_offsets, expected, "{time} {count}");
    }
    assert_eq!(list(7, -1, 1).error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}

#[test]
fn offsets_of_version_0_reach_the_coordinator_from_any_broker() {
    let (cluster, _gateway, mut client) = start(2);
    for (version, coordinator, committed_offset, commit_timestamp) in
        [(0, 2, 7, -1), (0, 1, 8, -1), (1, 1, 9, 1234)]
    {
        cluster.move_coordinator("g", coordinator);
        let partitions = vec![new!(OffsetCommitRequestPartition { committed_offset, commit_timestamp })];
        let topics = vec![new!(OffsetCommitRequestTopic { name: "t".into(), partitions })];
        client.call(version, &new!(OffsetCommitRequest { group_id: "g".into(), topics }));
        assert_eq!(cluster.committed("g", "t", 0), Some(committed_offset));

        let topics =
            Some(vec![new!(OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0, 1] })]);
        let response = client.call(0, &new!(OffsetFetchRequest { group_id: "g".into(), topics }));
        let found = Vec::from_iter(
            response.topics[0].partitions.iter().map(|it| (it.committed_offset, it.error_code)),
        );
        assert_eq!(found, [(committed_offset, ErrorCode::NONE), (-1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)]);
    }
}

#[test]
fn offsets_in_version_0_wait_for_their_coordinator() {
    let (cluster, _gateway, mut client) = start(2);
    for (committed_offset, coordinator, code) in [
        (1, 1, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        (2, 2, ErrorCode::COORDINATOR_NOT_AVAILABLE),
        (3, 2, ErrorCode::NOT_COORDINATOR),
    ] {
        cluster.move_coordinator("g", coordinator);
        let faults = [ApiKey::FIND_COORDINATOR, ApiKey::OFFSET_COMMIT, ApiKey::OFFSET_FETCH]
            .map(|api| cluster.on_request(Filter::api(api).times(1), Action::Fail(code)));
        let partitions = vec![new!(OffsetCommitRequestPartition { committed_offset })];
        let topics = vec![new!(OffsetCommitRequestTopic { name: "t".into(), partitions })];
        let response = client.call(0, &new!(OffsetCommitRequest { group_id: "g".into(), topics }));
        assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::NONE);

        let topics =
            Some(vec![new!(OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] })]);
        let response = client.call(0, &new!(OffsetFetchRequest { group_id: "g".into(), topics }));
        let found = &response.topics[0].partitions[0];
        assert_eq!((found.committed_offset, found.error_code), (committed_offset, ErrorCode::NONE));
        assert!(faults.iter().all(|fault| fault.hits() == 1));
    }
}

#[test]
fn topics_and_groups_work_in_version_0() {
    let (cluster, _gateway, mut client) = start(1);
    let configs = vec![new!(CreatableTopicConfig { name: "retention.ms".into(), value: Some("5".into()) })];
    let topics =
        vec![new!(CreatableTopic { name: "u".into(), num_partitions: 1, replication_factor: 1, configs })];
    let create = new!(CreateTopicsRequest { topics });
    assert_eq!(client.call(0, &create).topics[0].error_code, ErrorCode::NONE);
    assert_eq!(client.call(1, &create).topics[0].error_code, ErrorCode::TOPIC_ALREADY_EXISTS);

    let resources = vec![new!(DescribeConfigsResource { resource_type: 2, resource_name: "u".into() })];
    let settings = client.call(0, &new!(DescribeConfigsRequest { resources })).results.remove(0).configs;
    assert_eq!(
        Vec::from_iter(settings.iter().filter(|it| !it.is_default).map(|it| &*it.name)),
        ["retention.ms"]
    );

    cluster.append("u", 0, &[record("a")]);
    let topics = vec![new!(OffsetForLeaderTopic { topic: "u".into(), partitions: vec![Default::default()] })];
    assert_eq!(
        client.call(0, &new!(OffsetForLeaderEpochRequest { topics })).topics[0].partitions[0].end_offset,
        1
    );

    client.call(0, &new!(DeleteTopicsRequest { topic_names: vec!["u".into()], timeout_ms: 10_000 }));
    assert_eq!(cluster.topic_id("u"), None);

    let mut join = new!(JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        protocol_type: "p".into()
    });
    join.protocols.push(new!(JoinGroupRequestProtocol { name: "range".into(), metadata: "mine".into() }));
    assert_eq!(client.call(0, &join).members[0].metadata, "mine");
}

#[test]
fn permissions_and_directories_work_in_version_0() {
    let broker = TestBroker::start(&[
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        "super.users=User:ANONYMOUS",
    ]);
    let gateway = Running::start(broker.address(), |_| {});
    let mut client = gateway.client(0);
    let mut acl = new!(AclCreation { resource_type: 2, operation: 3, permission_type: 3 });
    acl.resource_name = "t".into();
    acl.principal = "User:a".into();
    acl.host = "*".into();
    assert_eq!(
        client.call(0, &new!(CreateAclsRequest { creations: vec![acl] })).results[0].error_code,
        ErrorCode::NONE
    );

    let mut all = new!(DescribeAclsRequest { resource_type_filter: 1, operation: 1, permission_type: 1 });
    all.resource_name_filter = None;
    all.principal_filter = None;
    all.host_filter = None;
    assert_eq!(client.call(0, &all).resources[0].acls[0].principal, "User:a");

    let mut all = new!(DeleteAclsFilter { resource_type_filter: 1, operation: 1, permission_type: 1 });
    all.resource_name_filter = None;
    all.principal_filter = None;
    all.host_filter = None;
    let deleted = client.call(0, &new!(DeleteAclsRequest { filters: vec![all] }));
    assert_eq!(deleted.filter_results[0].matching_acls[0].resource_name, "t");

    let directories = DescribeLogDirsRequest::default();
    assert_eq!(client.call(0, &directories), broker.client().call(0, &directories));
}
