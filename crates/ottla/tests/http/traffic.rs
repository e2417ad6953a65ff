//! Kafka requests for the tests of the reports, and a reader of the metrics.

use std::collections::HashMap;

use ottla_protocol::{
    ErrorCode,
    messages::{
        create_topics::{CreatableTopic, CreateTopicsRequest},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_testing_internal::TestClient;

use super::web::Web;

pub fn create(client: &mut TestClient, name: &str, num_partitions: i32) {
    let topics = vec![CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..Default::default()
    }];
    let answer = client.call(5, &CreateTopicsRequest { topics, timeout_ms: 60_000, ..Default::default() });
    assert_eq!(answer.topics[0].error_code, ErrorCode::NONE);
}

/// A request with a batch of `count` records for partition 0, and the length of that batch.
pub fn produce(topic: &str, mut batch: BatchBuilder, count: usize, value: &[u8]) -> (ProduceRequest, f64) {
    for _ in 0..count {
        batch.push(&NewRecord { key: Some(b"k"), value: Some(value), ..Default::default() }).unwrap();
    }
    let records = batch.build().unwrap();
    let length = records.len() as f64;
    let partition_data = vec![PartitionProduceData { records: records.into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    (ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() }, length)
}

pub fn commit(client: &mut TestClient, group: &str, topic: &str, committed_offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }];
    let answer =
        client.call(8, &OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() });
    assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::NONE);
}

pub fn scrape_text(web: &Web) -> String {
    web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap()
}

/// The samples by their names with labels.
pub fn scrape(web: &Web) -> HashMap<String, f64> {
    let text = scrape_text(web);
    let samples =
        text.lines().filter(|line| !line.starts_with('#')).map(|line| line.rsplit_once(' ').unwrap());
    samples.map(|(name, value)| (name.into(), value.parse().unwrap())).collect()
}

/// The number of cases of a condition. One that was never raised has no series.
pub fn cases(web: &Web, code: &str) -> f64 {
    scrape(web).get(&format!("ottla_condition_cases{{code={code:?}}}")).copied().unwrap_or(0.0)
}
