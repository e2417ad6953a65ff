//! Changes topics, writes numbered records, and reads those that exist. A change of a missing topic does nothing.

use ottla_protocol::{
    ErrorCode,
    messages::{
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        delete_topics::DeleteTopicsRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_storage::Clock;
use ottla_testing_internal::eventually;

use super::{
    TOPICS,
    brokers::Brokers,
    connections::{Connections, EARLIEST, LATEST, Topic, succeeded},
};
use crate::history::run::Dice;

const TIMEOUT_MS: i32 = 30_000;

#[derive(Debug)]
pub struct StoredRecord {
    pub topic: &'static str,
    #[expect(dead_code, reason = "the message of a failure shows it")]
    partition_and_offset: (i32, i64),
    pub number: u64,
}

pub struct Admin {
    connections: Connections,
    next_record: u64,
}

impl Admin {
    pub fn new() -> Self {
        Self { connections: Connections::new("admin", Some("admin")), next_record: 0 }
    }

    pub fn next_record(&self) -> u64 {
        self.next_record
    }

    /// Half of the topics keep their records for ever, so that they outlast the retention of offsets.
    pub fn create(&mut self, brokers: &Brokers, name: &'static str, dice: &Dice) {
        let for_ever = CreatableTopicConfig {
            name: "retention.ms".into(),
            value: Some("-1".into()),
            ..Default::default()
        };
        let topics = vec![CreatableTopic {
            name: name.into(),
            num_partitions: dice.pick(&[1, 2, 3]),
            replication_factor: -1,
            configs: dice.one_in(2).then_some(for_ever).into_iter().collect(),
            ..Default::default()
        }];
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let code = retry(|| self.connections.call(brokers.addresses()[0], 7, &request)).topics[0].error_code;
        assert!([ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&code), "{code:?}");
    }

    pub fn delete(&mut self, brokers: &Brokers, name: &'static str) {
        if self.topic(brokers, name).is_some() {
            let request = DeleteTopicsRequest {
                topic_names: vec![name.into()],
                timeout_ms: TIMEOUT_MS,
                ..Default::default()
            };
            let answer = self.connections.call(brokers.addresses()[0], 5, &request).unwrap();
            assert_eq!(answer.responses[0].error_code, ErrorCode::NONE);
        }
    }

    pub fn add_partition(&mut self, brokers: &Brokers, name: &'static str) {
        let Some(topic) = self.topic(brokers, name) else { return };
        let count = topic.leaders.len() as i32 + 1;
        let topics =
            vec![CreatePartitionsTopic { name: name.into(), count, assignments: None, ..Default::default() }];
        let request = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let answer = self.connections.call(brokers.addresses()[0], 3, &request).unwrap();
        assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
    }

    /// Leaves up to three records in each partition.
    pub fn delete_records(&mut self, brokers: &Brokers, name: &'static str, dice: &Dice) {
        let Some(topic) = self.topic(brokers, name) else { return };
        for (partition, leader) in topic.partitions() {
            let end = retry(|| self.connections.list_offset(leader, partition, LATEST));
            let offset = (end - dice.below(4) as i64).max(0);
            let partitions =
                vec![DeleteRecordsPartition { partition_index: partition.1, offset, ..Default::default() }];
            let topics = vec![DeleteRecordsTopic { name: name.into(), partitions, ..Default::default() }];
            let request = DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
            retry(|| {
                succeeded(self.connections.call(leader, 2, &request)?.topics[0].partitions[0].error_code)
            });
        }
    }

    /// `count` gives the number of records for a partition.
    pub fn write(&mut self, brokers: &Brokers, name: &'static str, count: impl Fn(i32) -> usize) {
        let Some(topic) = self.topic(brokers, name) else { return };
        for ((_, index), leader) in topic.partitions() {
            let numbers = self.next_record..self.next_record + count(index) as u64;
            let mut batch = BatchBuilder::new();
            if numbers.is_empty() {
                continue;
            }
            self.next_record = numbers.end;
            for value in numbers.map(u64::to_be_bytes) {
                batch
                    .push(&NewRecord {
                        timestamp: brokers.clock.wall(),
                        value: Some(&value),
                        ..Default::default()
                    })
                    .unwrap();
            }
            let partition_data = vec![PartitionProduceData {
                index,
                records: batch.build().unwrap().into(),
                ..Default::default()
            }];
            let topic_data =
                vec![TopicProduceData { topic_id: topic.id, partition_data, ..Default::default() }];
            let request =
                ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data, ..Default::default() };
            retry(|| {
                succeeded(
                    self.connections.call(leader, 13, &request)?.responses[0].partition_responses[0]
                        .error_code,
                )
            });
        }
    }

    pub fn read_all(&mut self, brokers: &Brokers) -> Vec<StoredRecord> {
        let topics = TOPICS.map(|name| self.topic(brokers, name));
        let mut all = Vec::new();
        for (partition @ (topic, index), leader) in topics.iter().flatten().flat_map(Topic::partitions) {
            let [mut next, end] =
                [EARLIEST, LATEST].map(|it| retry(|| self.connections.list_offset(leader, partition, it)));
            while next < end {
                let fetch = || {
                    self.connections
                        .fetch(leader, &[(partition, next)])?
                        .pop()?
                        .ok()
                        .filter(|it| !it.is_empty())
                };
                for (offset, number) in retry(fetch) {
                    all.push(StoredRecord { topic, partition_and_offset: (index, offset), number });
                    next = offset + 1;
                }
            }
        }
        all
    }

    /// The first broker makes all changes, so it knows them.
    fn topic(&mut self, brokers: &Brokers, name: &'static str) -> Option<Topic> {
        retry(|| self.connections.metadata(brokers.addresses()[0], &[name], false)).pop()
    }
}

/// A connection may be from before a restart, and a leader may not know a new partition yet.
#[track_caller]
fn retry<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let mut outcome = None;
    let has_succeeded = eventually(|| {
        outcome = attempt();
        outcome.is_some()
    });
    assert!(has_succeeded, "a request keeps failing");
    outcome.unwrap()
}
