//! The requests of these tests. They return an error if the broker ends meanwhile.

use std::{collections::VecDeque, io, net::SocketAddr};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records, Str,
    messages::{
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
        init_producer_id::InitProducerIdRequest,
        metadata::MetadataRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{Batches, ProducerEpoch, ProducerId, RecordBatch};
use ottla_testing_internal::{Sent, TestClient};

/// The last versions that identify topics by name.
const PRODUCE: i16 = 12;
const FETCH: i16 = 12;

pub struct Client {
    connection: TestClient,
    pending: VecDeque<Sent<ProduceRequest>>,
}

/// A partition: the name of its topic, and its index.
pub type Partition = (&'static str, i32);

impl Client {
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        Ok(Self { connection: TestClient::try_connect(address)?, pending: VecDeque::new() })
    }

    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> io::Result<ErrorCode> {
        let setting = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: settings.iter().map(setting).collect(),
            ..Default::default()
        };
        let response = self
            .connection
            .try_call(7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        Ok(response.topics[0].error_code)
    }

    pub fn delete_topic(&mut self, name: &str) -> io::Result<ErrorCode> {
        let topic = DeleteTopicState { name: Some(name.into()), ..Default::default() };
        let request = DeleteTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        Ok(self.connection.try_call(6, &request)?.responses[0].error_code)
    }

    /// The names of all topics.
    pub fn topics(&mut self) -> io::Result<Vec<String>> {
        let response =
            self.connection.try_call(12, &MetadataRequest { topics: None, ..Default::default() })?;
        Ok(response.topics.into_iter().filter_map(|topic| Some(topic.name?.as_str().to_owned())).collect())
    }

    pub fn init_producer(&mut self) -> io::Result<(ProducerId, ProducerEpoch)> {
        let response = self.connection.try_call(4, &InitProducerIdRequest::default())?;
        assert_eq!(response.error_code, ErrorCode::NONE);
        Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)))
    }

    /// Sends one batch for each of these partitions, in one request with acks=all.
    pub fn send_produce(&mut self, batches: &[(Partition, Bytes)]) -> io::Result<()> {
        let topic = |((name, index), bytes): &(Partition, Bytes)| TopicProduceData {
            name: (*name).into(),
            partition_data: vec![PartitionProduceData {
                index: *index,
                records: Records::Bytes(bytes.clone()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let topic_data = batches.iter().map(topic).collect();
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
        self.pending.push_back(self.connection.try_send(PRODUCE, &request)?);
        Ok(())
    }

    /// Receives the answer to the oldest pending produce request: the outcome of each batch, in order.
    pub fn receive_produced(&mut self) -> io::Result<Vec<Result<i64, ErrorCode>>> {
        let response = self.connection.try_receive(self.pending.pop_front().unwrap())?;
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
        Ok(partitions
            .map(|partition| match partition.error_code {
                ErrorCode::NONE => Ok(partition.base_offset),
                error => Err(error),
            })
            .collect())
    }

    /// Reads all batches of a partition.
    pub fn read_all(&mut self, partition: Partition) -> io::Result<Vec<RecordBatch>> {
        let mut found: Vec<RecordBatch> = Vec::new();
        loop {
            let offset = found.last().map_or(0, |batch| batch.header().next_offset().0);
            let data = self.fetch(partition, offset)?;
            assert_eq!(data.error_code, ErrorCode::NONE, "{partition:?} at {offset}");
            let Records::Bytes(bytes) = data.records else { panic!("{partition:?} has no records field") };
            // The last batch may be cut off.
            let whole = Batches::new(bytes).map_while(Result::ok);
            let before = found.len();
            found.extend(whole.filter(|batch| batch.header().base_offset.0 >= offset));
            let end = found.last().map_or(0, |batch| batch.header().next_offset().0);
            if end == data.high_watermark {
                return Ok(found);
            }
            assert!(found.len() > before, "{partition:?}: nothing at {end} of {}", data.high_watermark);
        }
    }

    fn fetch(&mut self, (topic, index): Partition, offset: i64) -> io::Result<PartitionData> {
        let partition = FetchPartition {
            partition: index,
            fetch_offset: offset,
            partition_max_bytes: 4 << 20,
            ..Default::default()
        };
        let topic = FetchTopic { topic: Str::from(topic), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { max_wait_ms: 100, topics: vec![topic], ..Default::default() };
        let mut response = self.connection.try_call(FETCH, &request)?;
        assert_eq!(response.error_code, ErrorCode::NONE);
        Ok(response.responses.remove(0).partitions.remove(0))
    }
}
