//! Producers in three zones. Proxies count the bytes between each zone and each broker, and between each broker and Postgres.

use std::thread;

use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        describe_producers::{DescribeProducersRequest, TopicRequest},
        metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest},
    },
};
use ottla_records::{BatchBuilder, NewRecord, ProducerEpoch, ProducerId, Sequence};
use ottla_testing::Proxy;
use ottla_testing_internal::{TestClient, eventually};

use super::deployment::Deployment;

const BATCH_BYTES: usize = 200_000;
const ROUNDS: i32 = 4;
const IN_FLIGHT: i32 = 5;
/// The client ids in the three zones. The last client is known by its address.
const CLIENT_IDS: [&str; 3] = ["shop,zone=zone-1", "shop,ws_az=zone-2-StreamThread-1-producer", "shop"];

fn topic(client: &mut TestClient) -> MetadataResponseTopic {
    let topics = Some(vec![MetadataRequestTopic { name: Some("orders".into()), ..Default::default() }]);
    client.call(12, &MetadataRequest { topics, ..Default::default() }).topics.remove(0)
}

fn request(producer: usize, index: i32, sequence: i32) -> ProduceRequest {
    let mut batch =
        BatchBuilder::new().producer(ProducerId(producer as i64), ProducerEpoch(0), Sequence(sequence));
    batch.push(&NewRecord { value: Some(&vec![b'v'; BATCH_BYTES]), ..NewRecord::default() }).unwrap();
    let partition_data =
        vec![PartitionProduceData { index, records: batch.build().unwrap().into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() }
}

/// Writes to the broker that Metadata names. `links` lead from the client's zone to each broker.
fn produce(zone: usize, links: &[Proxy], partition: i32) {
    let connect = |node: i32| TestClient::connect(links[node as usize - 1].address()).named(CLIENT_IDS[zone]);
    let mut client = connect(topic(&mut connect(1)).partitions[partition as usize].leader_id);
    for round in 0..ROUNDS {
        let send = |number| client.send(9, &request(zone, partition, round * IN_FLIGHT + number));
        for sent in Vec::from_iter((0..IN_FLIGHT).map(send)) {
            assert_eq!(client.receive(sent).responses[0].partition_responses[0].error_code, ErrorCode::NONE);
        }
    }
}

/// The bytes that may have crossed a zone. Postgres counts as being in a fourth zone, and its standby in a fifth.
fn crossed(deployment: &Deployment, links: &[Vec<Proxy>]) -> u64 {
    let far = (0..3).flat_map(|zone| [1, 2].map(|step| &links[zone][(zone + step) % 3]));
    let counts = far.chain(deployment.brokers.iter().map(|broker| &broker.to_postgres)).map(Proxy::counts);
    let replicated: u64 =
        deployment.sql("SELECT pg_current_wal_insert_lsn() - '0/0'").trim().parse().unwrap();
    replicated + counts.map(|it| it.bytes_to_server + it.bytes_to_client).sum::<u64>()
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn large_batches_stay_in_their_zones() {
    let mut deployment = Deployment::prepare(3, "128MiB");
    deployment.arguments = &["--set", "cluster.zone.networks=127.0.0.0/8=zone-3"];
    deployment.start_missing();
    deployment.ask(0, "topic create orders --partitions 3");
    let connect = |broker: usize, id| TestClient::connect(deployment.brokers[broker].address).named(id);
    let leaders = |broker| {
        Vec::from_iter(topic(&mut connect(broker, "zone=none")).partitions.iter().map(|it| it.leader_id))
    };
    assert!(eventually(|| (0..3).map(leaders).all(|it| (1..=3).all(|node| it.contains(&node)))));

    let links = [(); 3].map(|()| Vec::from_iter(deployment.addresses().into_iter().map(Proxy::to)));
    let before = crossed(&deployment, &links);
    thread::scope(|scope| {
        for (zone, links) in links.iter().enumerate() {
            (0..3).for_each(|partition| drop(scope.spawn(move || produce(zone, links, partition))));
        }
    });
    let crossed = crossed(&deployment, &links) - before;
    let batches = 3 * ROUNDS * IN_FLIGHT;
    let written = 3 * batches as u64 * BATCH_BYTES as u64;
    println!("{crossed} of {written} bytes have crossed a zone");
    assert!(crossed <= written / 20);
    deployment.check_storage();

    let far = leaders(0).iter().position(|leader| *leader != 1).unwrap() as i32;
    check_stand_in(connect(0, CLIENT_IDS[0]), far, batches.into());

    // A new producer changes from a relay to the leader while its first batch is pending.
    let [mut relay, mut leader] =
        [0, leaders(0)[far as usize] as usize - 1].map(|it| connect(it, CLIENT_IDS[0]));
    let first = relay.send(9, &request(4, far, 0));
    let second = request(4, far, 1);
    let [early, first, repeated] = [leader.call(9, &second), relay.receive(first), leader.call(9, &second)]
        .map(|mut it| it.responses.remove(0).partition_responses.remove(0));
    // The leader refuses the second batch, unless the first has already arrived.
    assert!(
        early.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER || early.base_offset == first.base_offset + 1
    );
    assert_eq!([first.error_code, repeated.error_code], [ErrorCode::NONE; 2]);
    assert_eq!(repeated.base_offset, first.base_offset + 1);
}

/// Sends the other requests for a leader to the broker that stands in for it. The partition ends at `end`.
fn check_stand_in(mut client: TestClient, partition_index: i32, end: i64) {
    let _unanswered = client.send(9, &ProduceRequest { acks: 0, ..request(3, partition_index, 0) });
    let next = client.call(9, &request(3, partition_index, 1));
    assert_eq!(next.responses[0].partition_responses[0].base_offset, end + 1);

    let topics = vec![TopicRequest {
        name: "orders".into(),
        partition_indexes: vec![partition_index],
        ..Default::default()
    }];
    let described = client.call(0, &DescribeProducersRequest { topics, ..Default::default() });
    assert_eq!(described.topics[0].partitions[0].active_producers.len(), 4);

    let partitions = vec![DeleteRecordsPartition { partition_index, offset: -1, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions, ..Default::default() }];
    let deleted = client.call(2, &DeleteRecordsRequest { topics, ..Default::default() });
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, end + 2);

    let partitions = vec![FetchPartition { partition_index, ..Default::default() }];
    let topics = vec![FetchTopic { topic_id: topic(&mut client).topic_id, partitions, ..Default::default() }];
    let group_id = Some("workers".into());
    let member_id = Some("worker".into());
    let fetched = client.call(1, &ShareFetchRequest { group_id, member_id, topics, ..Default::default() });
    assert_eq!(fetched.responses[0].partitions[0].error_code, ErrorCode::INVALID_REQUEST);
}
