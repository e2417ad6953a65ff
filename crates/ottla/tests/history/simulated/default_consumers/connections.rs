//! The connections of one client, and its requests about partitions. A function returns `None` if the client must try again.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use ottla_protocol::{
    ErrorCode, Records as Field, Request, Uuid,
    messages::{
        api_versions::ApiVersionsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
    },
};
use ottla_records::{Batches, Records};
use ottla_testing_internal::TestClient;

pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;

/// The name of a topic, and an index.
pub type Partition = (&'static str, i32);
/// The offsets and numbers of records.
pub type Fetched = Vec<(i64, u64)>;

#[derive(Clone, Debug)]
pub struct Topic {
    pub name: &'static str,
    pub id: Uuid,
    /// For each partition.
    pub leaders: Vec<SocketAddr>,
}

impl Topic {
    pub fn partitions(&self) -> impl Iterator<Item = (Partition, SocketAddr)> {
        (0..).zip(&self.leaders).map(|(index, leader)| ((self.name, index), *leader))
    }
}

pub struct Connections {
    client_id: &'static str,
    /// The name of the library in ApiVersions.
    software: Option<&'static str>,
    open: BTreeMap<SocketAddr, TestClient>,
}

impl Connections {
    pub fn new(client_id: &'static str, software: Option<&'static str>) -> Self {
        Self { client_id, software, open: BTreeMap::new() }
    }

    /// Other connections of the same client.
    pub fn others(&self) -> Self {
        Self::new(self.client_id, self.software)
    }

    /// Opens a connection that the caller keeps.
    pub fn connect(&self, address: SocketAddr) -> Option<TestClient> {
        let mut client = TestClient::try_connect(address).ok()?.named(self.client_id);
        if let Some(software) = self.software {
            let request = ApiVersionsRequest {
                client_software_name: software.into(),
                client_software_version: "1".into(),
                ..Default::default()
            };
            client.try_call(3, &request).ok()?;
        }
        Some(client)
    }

    pub fn call<R: Request>(
        &mut self,
        address: SocketAddr,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let mut client = self.open.remove(&address).or_else(|| self.connect(address))?;
        let response = client.try_call(version, request).ok()?;
        self.open.insert(address, client);
        Some(response)
    }

    /// Those of the topics that exist.
    pub fn metadata(
        &mut self,
        address: SocketAddr,
        names: &[&'static str],
        creates: bool,
    ) -> Option<Vec<Topic>> {
        let asked =
            |name: &&'static str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let topics = Some(names.iter().map(asked).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: creates, ..Default::default() };
        let answer = self.call(address, 12, &request)?;
        let mut topics = Vec::new();
        let leader = |id| answer.brokers.iter().find(|it| it.node_id == id).map(|it| local_address(it.port));
        for &name in names {
            let topic = answer.topics.iter().find(|it| it.name.as_deref() == Some(name))?;
            if topic.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                succeeded(topic.error_code)?;
                let leaders =
                    topic.partitions.iter().map(|it| leader(it.leader_id)).collect::<Option<_>>()?;
                topics.push(Topic { name, id: topic.topic_id, leaders });
            }
        }
        Some(topics)
    }

    pub fn list_offset(
        &mut self,
        leader: SocketAddr,
        (topic, index): Partition,
        timestamp: i64,
    ) -> Option<i64> {
        let partitions =
            vec![ListOffsetsPartition { partition_index: index, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
        let answer =
            self.call(leader, 7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })?;
        let answer = &answer.topics[0].partitions[0];
        succeeded(answer.error_code).map(|()| answer.offset)
    }

    /// Fetches by name, so a position in a deleted topic gets no error for its id.
    pub fn fetch(
        &mut self,
        leader: SocketAddr,
        positions: &[(Partition, i64)],
    ) -> Option<Vec<Result<Fetched, ErrorCode>>> {
        let asked = |&((topic, partition), fetch_offset): &(Partition, i64)| {
            let asked = FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            };
            FetchTopic { topic: topic.into(), partitions: vec![asked], ..Default::default() }
        };
        let request = FetchRequest { topics: positions.iter().map(asked).collect(), ..Default::default() };
        // KafkaJS has no name, and an older version.
        let answer = self.call(leader, if self.software.is_some() { 12 } else { 11 }, &request)?;
        let read = |&((topic, index), from): &(Partition, i64)| {
            let mut all =
                answer.responses.iter().filter(|it| *it.topic == *topic).flat_map(|it| &it.partitions);
            let data = all.find(|it| it.partition_index == index)?;
            Some(if data.error_code.is_none() {
                Ok(records(&data.records, from))
            } else {
                Err(data.error_code)
            })
        };
        positions.iter().map(read).collect()
    }
}

pub fn local_address(port: i32) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port as u16).into()
}

pub fn succeeded(code: ErrorCode) -> Option<()> {
    code.is_none().then_some(())
}

/// The value of a record is its number.
fn records(field: &Field, from: i64) -> Fetched {
    let (Field::Bytes(bytes), mut found) = (field, Vec::new()) else { return Vec::new() };
    for batch in Batches::new(bytes.clone()).map(Result::unwrap) {
        for record in Records::new(batch.header(), batch.payload()).unwrap().map(Result::unwrap) {
            let number = u64::from_be_bytes(record.value.unwrap().try_into().unwrap());
            found.extend((record.offset.0 >= from).then_some((record.offset.0, number)));
        }
    }
    found
}
