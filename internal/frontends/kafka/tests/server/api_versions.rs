//! ApiVersions, versions 0 to 4.

use bytes::Bytes;
use ottla_protocol::{
    ApiKey, ErrorCode, Message, decode_response,
    messages::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse},
};
use ottla_testing_internal::TestBroker;

/// What Apache Kafka supports, for the APIs in this broker: the oldest versions are those of 3.9, the newest
/// those of 4.3.
const KAFKA: [(ApiKey, i16, i16); 65] = [
    (ApiKey::PRODUCE, 0, 13),
    (ApiKey::FETCH, 0, 18),
    (ApiKey::LIST_OFFSETS, 0, 11),
    (ApiKey::METADATA, 0, 13),
    (ApiKey::OFFSET_COMMIT, 0, 10),
    (ApiKey::OFFSET_FETCH, 0, 10),
    (ApiKey::FIND_COORDINATOR, 0, 6),
    (ApiKey::JOIN_GROUP, 0, 9),
    (ApiKey::HEARTBEAT, 0, 4),
    (ApiKey::LEAVE_GROUP, 0, 5),
    (ApiKey::SYNC_GROUP, 0, 5),
    (ApiKey::DESCRIBE_GROUPS, 0, 6),
    (ApiKey::LIST_GROUPS, 0, 5),
    (ApiKey::SASL_HANDSHAKE, 0, 1),
    (ApiKey::API_VERSIONS, 0, 5),
    (ApiKey::CREATE_TOPICS, 0, 7),
    (ApiKey::DELETE_TOPICS, 0, 6),
    (ApiKey::DELETE_RECORDS, 0, 2),
    (ApiKey::INIT_PRODUCER_ID, 0, 5),
    (ApiKey::OFFSET_FOR_LEADER_EPOCH, 0, 4),
    (ApiKey::ADD_PARTITIONS_TO_TXN, 0, 5),
    (ApiKey::ADD_OFFSETS_TO_TXN, 0, 4),
    (ApiKey::END_TXN, 0, 5),
    (ApiKey::WRITE_TXN_MARKERS, 0, 2),
    (ApiKey::TXN_OFFSET_COMMIT, 0, 6),
    (ApiKey::DESCRIBE_ACLS, 0, 3),
    (ApiKey::CREATE_ACLS, 0, 3),
    (ApiKey::DELETE_ACLS, 0, 3),
    (ApiKey::DESCRIBE_CONFIGS, 0, 4),
    (ApiKey::ALTER_CONFIGS, 0, 2),
    (ApiKey::ALTER_REPLICA_LOG_DIRS, 0, 2),
    (ApiKey::DESCRIBE_LOG_DIRS, 0, 5),
    (ApiKey::SASL_AUTHENTICATE, 0, 2),
    (ApiKey::CREATE_PARTITIONS, 0, 3),
    (ApiKey::DELETE_GROUPS, 0, 3),
    (ApiKey::ELECT_LEADERS, 0, 2),
    (ApiKey::INCREMENTAL_ALTER_CONFIGS, 0, 1),
    (ApiKey::ALTER_PARTITION_REASSIGNMENTS, 0, 1),
    (ApiKey::LIST_PARTITION_REASSIGNMENTS, 0, 0),
    (ApiKey::OFFSET_DELETE, 0, 0),
    (ApiKey::DESCRIBE_CLIENT_QUOTAS, 0, 1),
    (ApiKey::ALTER_CLIENT_QUOTAS, 0, 1),
    (ApiKey::DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0),
    (ApiKey::ALTER_USER_SCRAM_CREDENTIALS, 0, 0),
    (ApiKey::DESCRIBE_QUORUM, 0, 2),
    (ApiKey::UPDATE_FEATURES, 0, 2),
    (ApiKey::DESCRIBE_CLUSTER, 0, 2),
    (ApiKey::DESCRIBE_PRODUCERS, 0, 0),
    (ApiKey::DESCRIBE_TRANSACTIONS, 0, 0),
    (ApiKey::LIST_TRANSACTIONS, 0, 2),
    (ApiKey::CONSUMER_GROUP_HEARTBEAT, 0, 1),
    (ApiKey::CONSUMER_GROUP_DESCRIBE, 0, 1),
    (ApiKey::GET_TELEMETRY_SUBSCRIPTIONS, 0, 0),
    (ApiKey::PUSH_TELEMETRY, 0, 0),
    (ApiKey::LIST_CONFIG_RESOURCES, 0, 1),
    (ApiKey::DESCRIBE_TOPIC_PARTITIONS, 0, 0),
    (ApiKey::SHARE_GROUP_HEARTBEAT, 1, 1),
    (ApiKey::SHARE_GROUP_DESCRIBE, 1, 1),
    (ApiKey::SHARE_FETCH, 1, 2),
    (ApiKey::SHARE_ACKNOWLEDGE, 1, 2),
    (ApiKey::STREAMS_GROUP_HEARTBEAT, 0, 1),
    (ApiKey::STREAMS_GROUP_DESCRIBE, 0, 1),
    (ApiKey::DESCRIBE_SHARE_GROUP_OFFSETS, 0, 1),
    (ApiKey::ALTER_SHARE_GROUP_OFFSETS, 0, 0),
    (ApiKey::DELETE_SHARE_GROUP_OFFSETS, 0, 0),
];

fn named(name: &str, version: &str) -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: name.into(),
        client_software_version: version.into(),
        ..ApiVersionsRequest::default()
    }
}

fn entries(response: &ApiVersionsResponse) -> Vec<(ApiKey, i16, i16)> {
    let entry = |api: &ApiVersion| (api.api_key, api.min_version, api.max_version);
    response.api_keys.iter().map(entry).collect()
}

#[test]
fn every_version_lists_the_same_versions_as_kafka() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in ApiVersionsRequest::VERSIONS {
        let answer = client.call(version, &named("test-client.rs", "1.0-2"));
        assert_eq!((answer.error_code, answer.throttle_time_ms), (ErrorCode::NONE, 0), "version {version}");
        assert_eq!(entries(&answer), KAFKA, "version {version}");
    }
}

#[test]
fn features_are_listed_in_the_form_that_clients_can_parse() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in ApiVersionsRequest::VERSIONS {
        let answer = client.call(version, &named("a", "1"));
        let supported: Vec<_> =
            answer.supported_features.iter().map(|it| (&*it.name, it.min_version, it.max_version)).collect();
        let finalized: Vec<_> = answer
            .finalized_features
            .iter()
            .map(|it| (&*it.name, it.min_version_level, it.max_version_level))
            .collect();
        // A supported feature whose minimum level is 0 breaks clients before version 4 (KAFKA-17492).
        let metadata = ("metadata.version", 7, 33);
        assert_eq!(
            supported,
            match version {
                4.. => vec![
                    ("group.version", 0, 1),
                    metadata,
                    ("share.version", 0, 2),
                    ("streams.version", 0, 1),
                    ("transaction.version", 0, 2)
                ],
                3 => vec![metadata],
                _ => vec![],
            }
        );
        let in_use = vec![
            ("group.version", 1, 1),
            ("metadata.version", 33, 33),
            ("share.version", 2, 2),
            ("streams.version", 1, 1),
            ("transaction.version", 2, 2),
        ];
        assert_eq!(finalized, if version >= 3 { in_use } else { vec![] });
        assert_eq!(answer.finalized_features_epoch, if version >= 3 { 0 } else { -1 });
    }
}

#[test]
fn an_unsupported_version_is_answered_in_version_0() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in [6_i16, 99, i16::MAX] {
        // Key, version, correlation id, no client id. The bytes after that have an unknown format.
        let header = [&18_i16.to_be_bytes()[..], &version.to_be_bytes(), &7_i32.to_be_bytes(), &[255, 255]];
        client.send_frame(&[&header.concat()[..], &[0, 1, 2, 3]].concat());
        let frame: Bytes = client.receive_frame().unwrap();
        let (header, answer) = decode_response::<ApiVersionsResponse>(&frame, 0).unwrap();
        assert_eq!(header.correlation_id, 7);
        assert_eq!(answer.error_code, ErrorCode::UNSUPPORTED_VERSION);
        assert_eq!(entries(&answer), [(ApiKey::API_VERSIONS, 0, 5)]);
    }
    // The client can try again on the same connection.
    assert_eq!(client.call(4, &named("a", "1")).error_code, ErrorCode::NONE);
}

#[test]
fn invalid_software_names_are_refused() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for (name, version) in
        [("", "1"), ("a", ""), ("-a", "1"), ("a", "1."), ("a b", "1"), ("a\n", "1"), ("ä", "1"), ("a", "1_2")]
    {
        for api_version in [3, 4] {
            let answer = client.call(api_version, &named(name, version));
            assert_eq!(answer.error_code, ErrorCode::INVALID_REQUEST, "{name:?} {version:?}");
            assert!(answer.api_keys.is_empty() && answer.finalized_features.is_empty());
        }
    }
    for api_version in [0, 1, 2] {
        assert_eq!(client.call(api_version, &named("", "")).error_code, ErrorCode::NONE);
    }
}

#[test]
fn a_client_that_expects_another_broker_must_bootstrap_again() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let known = client.call(12, &ottla_protocol::messages::metadata::MetadataRequest::default());
    let cluster = known.cluster_id.unwrap();
    let node = known.brokers[0].node_id;
    let mut ask = |cluster: &str, node_id| {
        client
            .call(5, &ApiVersionsRequest { cluster_id: Some(cluster.into()), node_id, ..named("a", "1") })
            .error_code
    };
    assert_eq!(ask("other", node), ErrorCode::REBOOTSTRAP_REQUIRED);
    assert_eq!(ask(&cluster, node + 1), ErrorCode::REBOOTSTRAP_REQUIRED);
    assert_eq!(ask(&cluster, node), ErrorCode::NONE);
}
