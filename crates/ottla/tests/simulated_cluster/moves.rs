//! Tests the responses that clients get when a partition moves, a broker stops, or a new broker joins.

use std::{net::TcpListener, thread, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::{
        api_versions::ApiVersionsRequest,
        metadata::MetadataRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_simulator::simulate;
use ottla_storage::{Node, SHARDS};
use ottla_storage_cluster::Options;
use ottla_testing_internal::TestClient;

use super::{
    followers::start,
    relays::batch_at,
    site::{Site, until},
};

fn request(bytes: usize) -> ProduceRequest {
    let partition_data =
        vec![PartitionProduceData { records: batch_at(0, bytes).into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() }
}

fn produce(client: &mut TestClient, bytes: usize) -> Result<i64, ErrorCode> {
    let answer = client.call(9, &request(bytes)).responses.remove(0).partition_responses.remove(0);
    if answer.error_code.is_none() { Ok(answer.base_offset) } else { Err(answer.error_code) }
}

#[test]
fn a_broker_relays_for_old_metadata_unless_a_retry_is_safe_and_cheaper() {
    simulate(1, |_| {
        let site = Site::new();
        let [_leader, other] = &start(&site, "cluster.balance.enable=false");
        let mut client = other.kafka.client();
        let refused = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!([1, 100_000].map(|bytes| produce(&mut client, bytes)), [Ok(0), Ok(1)]);
        let client_software_name = "librdkafka".into();
        let client_software_version = "2.8.0".into();
        client.call(
            3,
            &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() },
        );
        assert_eq!([1, 100_000, 1].map(|bytes| produce(&mut client, bytes)), [Ok(2), refused, refused]);
    });
}

#[test]
fn metadata_names_a_leader_throughout_a_planned_move() {
    simulate(3, |_| {
        let site = Site::new();
        let [leader, heir] = start(&site, "cluster.balance.enable=false");
        let mut client = heir.kafka.client();
        let mut shown_leader = || {
            let topics = client.call(12, &MetadataRequest { topics: None, ..Default::default() }).topics;
            assert!(topics.iter().flat_map(|it| &it.partitions).all(|it| it.leader_id >= 0), "{topics:?}");
            topics.iter().find(|it| it.name == Some("orders".into())).unwrap().partitions[0].leader_id
        };
        let former = shown_leader();
        let stopping = thread::spawn(move || drop(leader));
        assert!((0..20_000).any(|_| {
            thread::park_timeout(Duration::from_micros(500));
            shown_leader() != former
        }));
        stopping.join().unwrap();
    });
}

/// Sends a broker's clients to this socket.
fn behind(balancer: &TcpListener, mut node: Node) -> Options {
    node.endpoints[0].port = balancer.local_addr().unwrap().port();
    Options::new(node)
}

#[test]
fn a_new_broker_waits_for_its_address_unless_it_reaches_no_broker() {
    for reaches_others in [true, false] {
        simulate(1, move |_| {
            let site = Site::new();
            let balancer = TcpListener::bind("127.0.0.1:0").unwrap();
            balancer.set_nonblocking(true).unwrap();
            let old =
                site.join(2, &[], |it| if reaches_others { Options::new(it) } else { behind(&balancer, it) });
            let new = site.join(1, &[], |it| Options { is_unreachable: true, ..behind(&balancer, it) });
            let is_reported = || !new.kafka.measured("address-unreachable").is_empty();
            // The load balancer has no target yet, and closes each connection.
            for _ in 0..250 {
                drop(balancer.accept());
                thread::park_timeout(Duration::from_millis(20));
            }
            let listed = || {
                [&old, &new].map(|it| it.kafka.client().call(12, &MetadataRequest::default()).brokers.len())
            };
            let expected = if reaches_others { (0, true, [1; 2]) } else { (SHARDS / 2, false, [2; 2]) };
            assert_eq!((new.shards(), is_reported(), listed()), expected);
            until(|| new.shards() == SHARDS / 2 && !is_reported() && listed() == [2; 2]);
        });
    }
}
