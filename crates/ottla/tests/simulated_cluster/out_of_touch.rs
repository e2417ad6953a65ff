//! The answers to clients that name their library, when a broker lacks its database or another one has vanished.

use std::{thread, time::Duration};

use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_protocol::{
    ErrorCode,
    messages::{
        api_versions::ApiVersionsRequest,
        describe_acls::DescribeAclsRequest,
        end_txn::EndTxnRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        init_producer_id::InitProducerIdRequest,
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::OffsetFetchRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::SaslHandshakeRequest,
    },
};
use ottla_simulator::simulate;
use ottla_storage_cluster::Options;
use ottla_testing_internal::{Setup, TestClient};

use super::{
    relays::batch_at,
    site::{Member, Site, until},
};

fn cut_off(member: &Member) {
    member.host.set_reaches_database(false);
    until(|| member.cluster().view().is_outdated);
}

fn connect(member: &Member) -> TestClient {
    let mut client = member.kafka.client();
    let client_software_name = "kgo".into();
    let client_software_version = "1".into();
    client
        .call(3, &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() });
    client
}

fn metadata(names: &[&'static str]) -> MetadataRequest {
    let topics =
        names.iter().map(|name| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() });
    MetadataRequest { topics: Some(topics.collect()), ..Default::default() }
}

fn produce() -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { records: batch_at(0, 10).into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() }
}

#[test]
fn it_lists_the_last_known_brokers_without_leaders_and_then_sends_the_client_away() {
    simulate(1, |_| {
        let site = Site::new();
        let [member, _other] = site.start();
        let mut client = connect(&member);
        client.call(12, &metadata(&["known"]));
        cut_off(&member);

        let answer = client.call(12, &metadata(&["known", "new"]));
        assert_eq!(Vec::from_iter(answer.brokers.iter().map(|it| it.node_id)), [1, 2]);
        let partition = &answer.topics[0].partitions[0];
        let new = &answer.topics[1];
        assert_eq!([partition.error_code, new.error_code], [ErrorCode::LEADER_NOT_AVAILABLE; 2]);
        assert_eq!(partition.leader_id, -1);
        thread::park_timeout(Duration::from_secs(2));
        let find = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
        assert_eq!(client.call(3, &find).error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        thread::park_timeout(Duration::from_secs(3));
        assert!(client.try_call(12, &metadata(&["known"])).is_err());

        assert!(
            connect(&member).try_call(12, &MetadataRequest { topics: None, ..Default::default() }).is_err()
        );
        assert!(connect(&member).try_call(3, &DescribeAclsRequest::default()).is_err());
    });
}

#[test]
fn it_leaves_dead_brokers_out_only_if_it_reaches_a_majority() {
    let site = Site::new();
    let [member, second, third, _fourth] = site.start();
    let listed =
        || Vec::from_iter(connect(&member).call(12, &metadata(&[])).brokers.iter().map(|it| it.node_id));
    cut_off(&member);
    assert_eq!(listed(), [1, 2, 3, 4]);
    drop(second);
    until(|| listed() == [1, 3, 4]);
    drop(third);
    until(|| listed() == [1, 2, 3, 4]);
}

#[test]
fn a_silent_departure_closes_a_consumer_once_and_spares_a_producer_without_an_id() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        let [mut consumer, mut informed, mut producer] = [(); 3].map(|()| connect(&member));
        producer.call(12, &metadata(&["t"]));
        member.kafka.broker().ownership().note_silent_departure();

        let fetch = FetchRequest::default();
        assert!(consumer.try_call(12, &fetch).is_err());
        connect(&member).call(12, &fetch);
        informed.call(12, &metadata(&[]));
        informed.call(12, &fetch);
        assert_eq!(
            producer.call(11, &produce()).responses[0].partition_responses[0].error_code,
            ErrorCode::NONE
        );
    });
}

#[test]
fn it_refuses_producers_and_consumers_with_retriable_errors() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        let mut client = connect(&member);
        client.call(12, &metadata(&["t"]));
        cut_off(&member);

        let produce = produce();
        let topics = vec![FetchTopic {
            topic: "t".into(),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        }];
        let fetch = FetchRequest { topics, ..Default::default() };
        let leaders = [
            client.call(11, &produce).responses[0].partition_responses[0].error_code,
            client.call(12, &fetch).responses[0].partitions[0].error_code,
        ];
        assert_eq!(leaders, [ErrorCode::NOT_LEADER_OR_FOLLOWER; 2]);

        let partitions = vec![OffsetCommitRequestPartition::default()];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
        let commit = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        let init = |id: Option<&'static str>| InitProducerIdRequest {
            transactional_id: id.map(Into::into),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let coordinators = [
            client.call(8, &commit).topics[0].partitions[0].error_code,
            client.call(7, &OffsetFetchRequest { group_id: "g".into(), ..Default::default() }).error_code,
            client.call(4, &HeartbeatRequest { group_id: "g".into(), ..Default::default() }).error_code,
            client.call(4, &init(Some("id"))).error_code,
            client.call(3, &EndTxnRequest { transactional_id: "id".into(), ..Default::default() }).error_code,
        ];
        assert_eq!(coordinators, [ErrorCode::NOT_COORDINATOR; 5]);
        let idempotent = client.call(4, &init(None)).error_code;
        assert!(idempotent == ErrorCode::NONE || idempotent.is_retriable(), "{idempotent:?}");

        member.host.set_reaches_database(true);
        until(|| member.kafka.broker().ownership().is_in_touch() && member.cluster().has_its_shards());
        assert_eq!(client.call(11, &produce).responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    });
}

#[test]
fn a_login_is_neither_refused_nor_kept() {
    simulate(1, |_| {
        let site = Site::new();
        let security = ListenerSecurity { mechanisms: vec![SaslMechanism::Plain], ..Default::default() };
        let member = site.join_with(
            1,
            Setup { security, users: &[("admin", "the-secret")], ..Setup::default() },
            Options::new,
        );
        let log_in = |password: &str| {
            let mut client = connect(&member);
            client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() });
            let auth_bytes = format!("\0admin\0{password}").into_bytes().into();
            let answer = client.try_call(2, &SaslAuthenticateRequest { auth_bytes, ..Default::default() });
            answer.map(|it| (it.error_code, client)).ok()
        };
        cut_off(&member);
        assert!(log_in("a-newer-secret").is_none());
        let (error, mut client) = log_in("the-secret").unwrap();
        assert_eq!((error, client.call(12, &metadata(&[])).brokers.len()), (ErrorCode::NONE, 1));

        member.host.set_reaches_database(true);
        until(|| member.kafka.broker().ownership().is_in_touch());
        assert!(client.try_call(12, &metadata(&[])).is_err());
    });
}
