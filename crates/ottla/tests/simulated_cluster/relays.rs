//! The requests of a client that takes a broker of its zone for the leader.

use bytes::Bytes;
use ottla_engine::records::Origin;
use ottla_protocol::{
    ErrorCode, KEEP_OFFSETS, Records,
    messages::{
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        share_group_heartbeat::ShareGroupHeartbeatRequest,
        write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest},
    },
};
use ottla_records::{BatchBuilder, Batches, NewRecord, Offset, TimestampMs, copied::gap};
use ottla_simulator::simulate;
use ottla_storage::{
    gaps::{SKIPPED_OFFSETS, gaps_of},
    mirroring::MirrorState,
};
use ottla_testing_internal::TestClient;

use super::{
    followers::{start, zone},
    site::{Member, Site, until},
};

/// Runs a test with the leader of `orders`, and a broker in another zone.
fn with_brokers(test: fn(&Member, &Member)) {
    simulate(1, move |_| {
        let site = Site::new();
        let [leader, relay] = &start(&site, "cluster.zone.client.ids=true");
        test(leader, relay);
    });
}

fn client_in_zone(member: &Member) -> TestClient {
    member.kafka.client().named(if zone(member) == "a" { "zone=a" } else { "zone=b" })
}

pub(super) fn batch_at(offset: i64, bytes: usize) -> Bytes {
    let mut batch = BatchBuilder::new().base_offset(Offset(offset));
    batch.push(&NewRecord { value: Some(&vec![7; bytes]), ..NewRecord::default() }).unwrap();
    batch.build().unwrap()
}

fn copy(mut client: TestClient, batches: &[Bytes]) -> Result<i64, ErrorCode> {
    let partition_data =
        vec![PartitionProduceData { records: Bytes::from(batches.concat()).into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    let mut request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    request.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
    let answer = client.call(12, &request).responses.remove(0).partition_responses.remove(0);
    if answer.error_code.is_none() { Ok(answer.base_offset) } else { Err(answer.error_code) }
}

#[test]
fn a_write_on_any_broker_gives_a_restored_target_of_a_mirror_its_gap() {
    simulate(1, |_| {
        let site = Site::new();
        let [leader, relay] = &start(&site, "cluster.zone.client.ids=true");
        let orders = |member: &Member| member.kafka.broker().topics().named("orders").cloned().unwrap();
        let await_state = |state: MirrorState| {
            until(|| [leader, relay].into_iter().all(|it| orders(it).given.mirror_state() == state));
        };
        assert_eq!(copy(leader.kafka.client(), &[batch_at(0, 1)]), Ok(0));
        await_state(MirrorState::Target);

        // This gap takes several batches.
        let length = 5 * SKIPPED_OFFSETS;
        let restored = MirrorState::Restored { gap: length };
        let topic = orders(relay);
        let settings = topic.given.clone().with_mirror_state(restored).to_stored();
        let broker = relay.kafka.broker();
        assert!(
            site.runtime
                .block_on(broker.storage().topics().set_settings(topic.id, settings, u64::MAX))
                .unwrap()
        );
        await_state(restored);
        assert_eq!(copy(leader.kafka.client(), &[batch_at(1, 1)]), Ok(1));

        let topic = orders(relay);
        let batch = batch_at(0, 1);
        drop(site.runtime.block_on(broker.writer().prepare(&topic, 0, &batch, Origin::Producer)).unwrap());
        await_state(MirrorState::Ended);
        assert_eq!(orders(leader).partitions[0].bounds().high_watermark, Offset(2 + length));
        for member in [leader, relay] {
            assert_eq!(gaps_of(&*orders(member).partitions[0]).pass(2), 2 + length);
        }
    });
}

#[test]
fn relayed_copies_keep_their_offsets() {
    with_brokers(|leader, relay| {
        let relayed = |batches: &[Bytes]| copy(client_in_zone(relay), batches);
        let misplaced = Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(copy(relay.kafka.client(), &[batch_at(0, 1)]), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        assert_eq!(
            relayed(&[
                batch_at(0, 1),
                gap(Offset(1), 9, TimestampMs(1)),
                batch_at(10, 100_000),
                batch_at(11, 1)
            ]),
            Ok(0)
        );
        assert_eq!(relayed(&[batch_at(13, 1)]), misplaced);
        assert_eq!(relayed(&[batch_at(11, 100_000)]), misplaced);
        assert_eq!(relayed(&[batch_at(12, 1)]), Ok(12));

        for (fetch_offset, bytes) in [(0, 1), (10, 100_000), (11, 1), (12, 1)] {
            let partitions =
                vec![FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() }];
            let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
            let mut response = leader.kafka.client().call(12, &FetchRequest { topics, ..Default::default() });
            let Records::Bytes(records) = response.responses.remove(0).partitions.remove(0).records else {
                panic!("no records at {fetch_offset}")
            };
            let header = *Batches::new(records).next().unwrap().unwrap().header();
            assert_eq!((header.base_offset.0, header.length), (fetch_offset, batch_at(0, bytes).len()));
        }
    });
}

#[test]
fn a_relay_refuses_markers_with_an_error_that_no_client_retries() {
    with_brokers(|leader, relay| {
        let topic = WritableTxnMarkerTopic {
            name: "orders".into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let marker = WritableTxnMarker { producer_id: 7, topics: vec![topic], ..Default::default() };
        let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
        let abort =
            |mut client: TestClient| client.call(1, &request).markers[0].topics[0].partitions[0].error_code;
        assert_eq!(abort(client_in_zone(relay)), ErrorCode::INVALID_REQUEST);
        assert_eq!(abort(relay.kafka.client().named("zone=none")), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(abort(client_in_zone(leader)), ErrorCode::NONE);
    });
}

#[test]
fn a_share_consumer_with_a_zone_learns_what_to_change() {
    with_brokers(|leader, relay| {
        let coordinator =
            if leader.kafka.broker().ownership().coordinates("workers") { leader } else { relay };
        let join = ShareGroupHeartbeatRequest {
            group_id: "workers".into(),
            member_id: "first".into(),
            subscribed_topic_names: Some(vec!["orders".into()]),
            ..Default::default()
        };
        for client_id in ["zone=a", "zone=b"] {
            let refused = coordinator.kafka.client().named(client_id).call(1, &join);
            assert_eq!(refused.error_code, ErrorCode::INVALID_REQUEST);
            assert!(refused.error_message.unwrap().ends_with(",zone=none"));
        }
        for client_id in ["zone=a,zone=none", "zone=c"] {
            assert_eq!(
                coordinator.kafka.client().named(client_id).call(1, &join).error_code,
                ErrorCode::NONE
            );
        }
    });
}
