//! A group that runs through the deletion of its topic begins the new one at its first record, whichever brokers take part.

use std::{thread, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::{
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
    },
};
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use serde_json::{Value, json};

use super::site::{Member, Site, until};

/// Creates the topic with a record in each partition.
fn create(member: &Member) {
    assert!(member.call("POST", "/api/v1/topics", &json!({"name": "t", "partitions": 2})).0 < 300);
    let records = [0, 1].map(|partition| json!({"partition": partition, "value": "v"}));
    assert!(member.call("POST", "/api/v1/topics/t/records", &json!({"records": records})).0 < 300);
}

/// Waits until the broker knows the topic, and lets a member join there.
fn join(member: &Member) {
    thread::park_timeout(Duration::from_secs(5));
    let joining = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(member.kafka.client().call(1, &joining).error_code, ErrorCode::NONE);
}

fn offsets(member: &Member) -> Vec<i64> {
    let topic =
        OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0, 1], ..Default::default() };
    let request =
        OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
    let topics = member.kafka.client().call(7, &request).topics;
    topics.iter().flat_map(|it| &it.partitions).map(|it| it.committed_offset).collect()
}

#[test]
fn the_coordinator_or_its_successor_moves_the_group_to_the_first_record() {
    for is_killed in [false, true] {
        simulate(1, move |_| {
            let site = Site::new();
            let mut members = site.start::<2>();
            if members[0].kafka.broker().ownership().coordinates("g") {
                members.swap(0, 1);
            }
            let [other, coordinator] = members;
            create(&other);
            join(&coordinator);
            assert_eq!(offsets(&coordinator), [-1, -1]);
            assert!(other.call("DELETE", "/api/v1/topics/t", &Value::Null).0 < 300);
            let successor = if is_killed {
                coordinator.host.disconnect();
                drop(coordinator);
                until(|| other.shards() == SHARDS);
                &other
            } else {
                &coordinator
            };
            create(&other);
            join(successor);
            assert_eq!(offsets(successor), [0, 0]);
        });
    }
}
