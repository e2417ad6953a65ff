//! Requests for the topic `t`, and the essentials of their responses.

use bytes::{Buf, Bytes};
use ottla_protocol::{
    ErrorCode, Records,
    messages::{fetch::*, produce::*},
};
use ottla_records::{
    BatchBuilder, Compression, Compressor, FetchedMessages, MessageFormat, NewRecord, Offset, RecordBatch,
    TimestampMs, downgrade,
};
use ottla_testing_internal::TestClient;

/// A message whose other fields have their defaults.
macro_rules! new {
    ($name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $name { $($field $(: $value)?,)* ..Default::default() }
    };
}
pub(crate) use new;

pub fn record(value: &str) -> NewRecord<'_> {
    new!(NewRecord { value: Some(value.as_bytes()), timestamp: TimestampMs(1000) })
}

pub fn batch(codec: Compression, values: &[&str]) -> Bytes {
    let mut batch = BatchBuilder::new();
    values.iter().for_each(|value| batch.push(&record(value)).unwrap());
    batch.build_compressed(&mut Compressor::new(codec).unwrap()).unwrap()
}

pub fn messages(format: MessageFormat, codec: Compression, values: &[&str]) -> Bytes {
    downgrade(&RecordBatch::parse(batch(codec, values)).unwrap(), format, Offset(0), usize::MAX).unwrap()
}

pub fn message(value: &str) -> Bytes {
    messages(MessageFormat::V0, Compression::None, &[value])
}

/// Records for the partitions from 0 on.
pub fn produce(acks: i16, records: &[Bytes]) -> ProduceRequest {
    let partitions = records
        .iter()
        .zip(0..)
        .map(|(it, index)| new!(PartitionProduceData { index, records: it.clone().into() }));
    let topic = new!(TopicProduceData { name: "t".into(), partition_data: partitions.collect() });
    new!(ProduceRequest { acks, timeout_ms: 10_000, topic_data: vec![topic] })
}

/// The offset or the error of each partition.
pub fn outcomes(mut response: ProduceResponse) -> Vec<Result<i64, ErrorCode>> {
    assert_eq!(response.responses.len(), 1);
    let partitions = &mut response.responses[0].partition_responses;
    partitions.sort_by_key(|it| it.index);
    partitions
        .iter()
        .map(|it| if it.error_code.is_none() { Ok(it.base_offset) } else { Err(it.error_code) })
        .collect()
}

/// Writes one message to partition 0, as a client of Kafka 0.8.
pub fn write(client: &mut TestClient, value: &str) -> Result<i64, ErrorCode> {
    outcomes(client.call(0, &produce(1, &[message(value)])))[0]
}

/// Asks for the partitions from 0 on.
pub fn fetch(offsets: &[i64], partition_max_bytes: i32) -> FetchRequest {
    let partitions = offsets.iter().zip(0..).map(|(&fetch_offset, partition)| {
        new!(FetchPartition { partition, fetch_offset, partition_max_bytes })
    });
    new!(FetchRequest {
        topics: vec![new!(FetchTopic { topic: "t".into(), partitions: partitions.collect() })]
    })
}

/// The records of all partitions.
pub fn fetched(response: FetchResponse) -> Bytes {
    let records = response.responses[0].partitions.iter().map(|it| match (&it.records, it.error_code) {
        (Records::Bytes(bytes), ErrorCode::NONE) => &bytes[..],
        other => panic!("{other:?}"),
    });
    records.collect::<Vec<_>>().concat().into()
}

/// Each message as `OFFSET VALUE`.
pub fn read(mut messages: Bytes) -> Vec<String> {
    let mut all = Vec::new();
    while !messages.is_empty() {
        let (batch, size) = FetchedMessages::new(&messages).unwrap().to_batch(usize::MAX).unwrap();
        for record in batch.records().unwrap().map(Result::unwrap) {
            all.push(format!("{} {}", record.offset, str::from_utf8(record.value.unwrap()).unwrap()));
        }
        messages.advance(size);
    }
    all
}
