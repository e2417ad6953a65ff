//! The requests of the workload, in both transaction protocols. Nothing is recorded here.

use std::collections::BTreeMap;

use ottla_protocol::{
    Str,
    messages::{
        add_offsets_to_txn::AddOffsetsToTxnRequest,
        add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic},
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        describe_transactions::DescribeTransactionsRequest,
        end_txn::EndTxnRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
        init_producer_id::InitProducerIdRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        },
    },
};
use ottla_records::{BatchBuilder, NewHeader, NewRecord, ProducerEpoch, ProducerId, Sequence};
use ottla_storage::{Clock, SystemClock};

use super::{
    connection::{Connection, Outcome},
    events::{Batch, Isolation, ORDERED, Partition, TxnId, VIEW},
    workload::PARTITIONS,
};

/// The timestamps with which ListOffsets asks for the ends of a log.
pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;

/// The partition for which groups commit offsets.
const CONSUMED: Partition = PARTITIONS[0];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// No transactions.
    Idempotent,
    /// The producer adds partitions and groups to its transaction, and keeps its epoch.
    V1,
    /// `transaction.version` 2: the broker adds them, and each transaction has its own epoch.
    V2,
}

/// A producer as the broker knows it, in one epoch.
#[derive(Clone, Debug)]
pub struct Identity {
    pub protocol: Protocol,
    /// The transactional id, and the name of the group.
    name: Str,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<Partition, i32>,
}

impl Identity {
    pub fn new(producer: u32, protocol: Protocol) -> Self {
        Self { protocol, name: name(producer), id: -1, epoch: -1, sequences: BTreeMap::new() }
    }

    fn transactional_id(&self) -> Option<Str> {
        (self.protocol != Protocol::Idempotent).then(|| self.name.clone())
    }

    fn version(&self, v1: i16, v2: i16) -> i16 {
        if self.protocol == Protocol::V2 { v2 } else { v1 }
    }

    fn in_epoch(&self, id: i64, epoch: i16) -> Self {
        Self { id, epoch, sequences: BTreeMap::new(), ..self.clone() }
    }
}

impl Connection<'_> {
    pub fn create_topic(&mut self, name: &str, num_partitions: i32, settings: &[(&str, &str)]) -> Outcome {
        let setting = |&(name, value): &(&str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let configs = settings.iter().map(setting).collect();
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor: 1,
            configs,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        self.call(7, request, |response| (response.topics[0].error_code, ()))
    }

    /// Changes a setting of the broker. It survives restarts.
    pub fn set(&mut self, name: &str, value: &str) -> Outcome {
        const BROKER: i8 = 4;
        self.set_for((BROKER, ""), name, value)
    }

    /// Changes a setting of the resource with this type and name.
    pub fn set_for(&mut self, (resource_type, resource): (i8, &str), name: &str, value: &str) -> Outcome {
        let configs =
            vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
        let resources = vec![AlterConfigsResource {
            resource_type,
            resource_name: resource.into(),
            configs,
            ..Default::default()
        }];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        self.call(1, request, |response| (response.responses[0].error_code, ()))
    }

    /// Starts a new instance of a producer.
    pub fn init(&mut self, who: &Identity, transaction_timeout_ms: i32) -> Outcome<Identity> {
        let transactional_id = who.transactional_id();
        let request =
            InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
        self.call(who.version(4, 5), request, |response| {
            (response.error_code, who.in_epoch(response.producer_id, response.producer_epoch))
        })
    }

    pub fn add_partition(&mut self, who: &Identity, (topic, index): Partition) -> Outcome {
        let topic =
            AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![index], ..Default::default() };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: who.name.clone(),
            v3_and_below_producer_id: who.id,
            v3_and_below_producer_epoch: who.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        self.call(3, request, |response| {
            (response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, ())
        })
    }

    /// Returns the offset of the batch.
    pub fn produce(&mut self, who: &mut Identity, batch: &Batch) -> Outcome<i64> {
        let sequence = who.sequences.get(&batch.partition).copied().unwrap_or(0);
        let mut builder =
            BatchBuilder::new().producer(ProducerId(who.id), ProducerEpoch(who.epoch), Sequence(sequence));
        if batch.txn.is_some() {
            builder = builder.transactional();
        }
        let timestamp = SystemClock::new().wall();
        for record in &batch.records {
            let key = record.key();
            let id = record.to_header();
            let value = vec![b'.'; batch.padding];
            let value = (!batch.is_tombstone(*record)).then_some(&value[..]);
            let headers = &[NewHeader { key: "id", value: Some(&id) }];
            builder.push(&NewRecord { timestamp, key: Some(&key), value, headers }).unwrap();
        }
        let (topic, index) = batch.partition;
        let records = builder.build().unwrap().into();
        let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
        let request = ProduceRequest {
            transactional_id: who.transactional_id(),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
            ..Default::default()
        };
        let offset = self.call(who.version(11, 12), request, |response| {
            let partition = &response.responses[0].partition_responses[0];
            (partition.error_code, partition.base_offset)
        })?;
        who.sequences.insert(batch.partition, sequence + batch.records.len() as i32);
        Ok(offset)
    }

    pub fn add_group(&mut self, who: &Identity) -> Outcome {
        let request = AddOffsetsToTxnRequest {
            transactional_id: who.name.clone(),
            producer_id: who.id,
            producer_epoch: who.epoch,
            group_id: who.name.clone(),
            ..Default::default()
        };
        self.call(3, request, |response| (response.error_code, ()))
    }

    pub fn send_offset(&mut self, who: &Identity, txn: TxnId) -> Outcome {
        let (topic, partition_index) = CONSUMED;
        // The metadata has the number, because a crash with `durability=os` moves an offset back to the end of its log.
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset: 0,
            committed_metadata: Some(txn.number.to_string().into()),
            ..Default::default()
        }];
        let request = TxnOffsetCommitRequest {
            transactional_id: who.name.clone(),
            group_id: who.name.clone(),
            producer_id: who.id,
            producer_epoch: who.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: topic.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        self.call(who.version(4, 5), request, |response| (response.topics[0].partitions[0].error_code, ()))
    }

    /// Returns the identity for the next transaction.
    pub fn end(&mut self, who: &Identity, committed: bool) -> Outcome<Identity> {
        let request = EndTxnRequest {
            transactional_id: who.name.clone(),
            producer_id: who.id,
            producer_epoch: who.epoch,
            committed,
            ..Default::default()
        };
        self.call(who.version(4, 5), request, |response| match who.protocol {
            Protocol::V2 => {
                (response.error_code, who.in_epoch(response.producer_id, response.producer_epoch))
            }
            _ => (response.error_code, who.clone()),
        })
    }

    /// Whether the coordinator has no unfinished transaction of this producer.
    pub fn is_idle(&mut self, who: &Identity) -> Outcome<bool> {
        let request =
            DescribeTransactionsRequest { transactional_ids: vec![who.name.clone()], ..Default::default() };
        self.call(0, request, |response| {
            let found = &response.transaction_states[0];
            (
                found.error_code,
                matches!(found.transaction_state.as_str(), "Empty" | "CompleteAbort" | "CompleteCommit"),
            )
        })
    }

    /// The number of the transaction whose offset a producer's group has, or 0.
    pub fn fetch_offset(&mut self, producer: u32, require_stable: bool) -> Outcome<u32> {
        let (topic, index) = CONSUMED;
        let topic = OffsetFetchRequestTopic {
            name: topic.into(),
            partition_indexes: vec![index],
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            group_id: name(producer),
            topics: Some(vec![topic]),
            require_stable,
            ..Default::default()
        };
        self.call(7, request, |response| match response.topics.first().map(|topic| &topic.partitions[0]) {
            Some(found) if found.committed_offset < 0 => (found.error_code, 0),
            Some(found) => (found.error_code, found.metadata.as_ref().unwrap().as_str().parse().unwrap()),
            None => (response.error_code, 0),
        })
    }

    pub fn fetch(
        &mut self,
        (topic, partition): Partition,
        isolation: Isolation,
        fetch_offset: i64,
        partition_max_bytes: i32,
    ) -> Outcome<PartitionData> {
        let partitions =
            vec![FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let isolation_level = isolation as i8;
        let request =
            FetchRequest { max_wait_ms: 3, min_bytes: 1, isolation_level, topics, ..Default::default() };
        self.call(12, request, |mut response| {
            let data = response.responses.remove(0).partitions.remove(0);
            (data.error_code, data)
        })
    }

    pub fn list_offset(
        &mut self,
        (topic, partition_index): Partition,
        isolation: Isolation,
        timestamp: i64,
    ) -> Outcome<i64> {
        let partitions = vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
        let isolation_level = isolation as i8;
        let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
        self.call(7, request, |response| {
            let found = &response.topics[0].partitions[0];
            (found.error_code, found.offset)
        })
    }

    pub fn delete_records(&mut self, (topic, partition_index): Partition, offset: i64) -> Outcome {
        let partitions = vec![DeleteRecordsPartition { partition_index, offset, ..Default::default() }];
        let mut topics = vec![DeleteRecordsTopic { name: topic.into(), partitions, ..Default::default() }];
        // The view keeps its records, because they are evidence.
        if topic == ORDERED {
            let partitions = vec![DeleteRecordsPartition { offset: 0, ..Default::default() }];
            topics.push(DeleteRecordsTopic { name: VIEW.0.into(), partitions, ..Default::default() });
        }
        let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
        self.call(2, request, |response| (response.topics[0].partitions[0].error_code, ()))
    }
}

fn name(producer: u32) -> Str {
    format!("producer-{producer}").as_str().into()
}
