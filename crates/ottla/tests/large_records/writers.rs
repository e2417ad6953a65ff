//! The ways by which a client's record gets into the topic `t`. Its key is `k`.

use ottla_protocol::{
    ErrorCode,
    messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
};
use ottla_records::{BatchBuilder, Compression, NewHeader, NewRecord, RecordBatch, recompress};
use ottla_storage::{Clock, SystemClock};
use ottla_testing_internal::mqtt::client::{Client, Hello, Message};

use crate::http::web::Web;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Writer {
    Kafka,
    /// The producer uses another codec than the topic.
    Recompressed,
    Http,
    Mqtt,
    Schedule,
}

impl Writer {
    pub const ALL: [Self; 5] = [Self::Kafka, Self::Mqtt, Self::Recompressed, Self::Http, Self::Schedule];

    pub fn write(self, web: &Web, codec: Compression, value: &str) {
        let other = if codec == Compression::Zstd { Compression::Lz4 } else { Compression::Zstd };
        match self {
            Self::Kafka => assert_eq!(produce(web, "t", codec, value), ErrorCode::NONE),
            Self::Recompressed => assert_eq!(produce(web, "t", other, value), ErrorCode::NONE),
            Self::Schedule => assert_eq!(produce(web, "later", codec, value), ErrorCode::NONE),
            Self::Mqtt => device(web, "publisher").publish(&Message::new("k", value, 1)),
            Self::Http => {
                let body = format!(r#"{{"records": [{{"key": "k", "value": "{value}"}}]}}"#);
                let headers = [("content-type", "application/json")];
                let mut response = web.request("POST", "/api/v1/topics/t/records", &headers, body.as_bytes());
                assert_eq!(response.status(), 200, "{:?}", response.body_mut().read_to_string());
            }
        }
    }
}

pub fn device(web: &Web, id: &str) -> Client {
    let address = web.broker.line("mqtt").unwrap().split(' ').next().unwrap();
    Client::connect(address.parse().unwrap(), &Hello::new(id))
}

pub fn produce(web: &Web, topic: &str, codec: Compression, value: &str) -> ErrorCode {
    let timestamp = SystemClock::new().wall();
    let mut batch = BatchBuilder::new();
    let headers = &[NewHeader { key: "deliver-at", value: Some(b"0") }];
    batch.push(&NewRecord { timestamp, key: Some(b"k"), value: Some(value.as_bytes()), headers }).unwrap();
    let batch = RecordBatch::parse(batch.build().unwrap()).unwrap();
    let records = recompress(&batch, codec, usize::MAX / 2).unwrap().into();
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    web.broker.client().call(12, &request).responses[0].partition_responses[0].error_code
}
