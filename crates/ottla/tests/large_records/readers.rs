//! The readers that can begin at any offset. Each reads the last record of a topic.

use std::{env, io::read_to_string};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    },
};
use ottla_records::{Compression, RecordBatch, recompress, upgrade};

use crate::http::web::Web;

const ANY_MEMORY: usize = usize::MAX / 2;

pub fn is_long_run() -> bool {
    env::var_os("OTTLA_ALL_WRITERS").is_some()
}

pub fn check_stored(web: &Web, topic: &str, offset: i64, codec: Compression, value: &str) {
    check_unopened(web, topic, offset, codec, value);
    // A consumer from before Kafka 0.11.
    let converted = upgrade(&fetch(web, 3, topic, offset), ANY_MEMORY).unwrap();
    check_value(&RecordBatch::parse(converted).unwrap(), value);
    // A debug build needs seconds to write a long line.
    let is_full = value.len() <= 8 << 20 || is_long_run();
    let lines = search(web, topic, offset, is_full);
    assert!(lines.contains(&format!(r#""size":{}"#, value.len())), "{lines:.2000}");
    let value = if is_full { value } else { &value[..1000] };
    let text = lines.split_once(r#""value":"#).and_then(|it| it.1.split_once(r#""text":""#));
    assert!(text.is_some_and(|it| it.1.starts_with(value)), "{lines:.2000}");
}

/// A consumer and a search by time never need a whole value in the broker's memory.
pub fn check_unopened(web: &Web, topic: &str, offset: i64, codec: Compression, value: &str) {
    let batch = RecordBatch::parse(fetch(web, 12, topic, offset)).unwrap();
    assert_eq!((batch.header().base_offset.0, batch.header().compression()), (offset, Ok(codec)));
    check_value(&batch, value);

    let timestamp = batch.header().max_timestamp.0;
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    let response =
        web.broker.client().call(7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.error_code, found.timestamp), (ErrorCode::NONE, timestamp));
}

pub fn search(web: &Web, topic: &str, offset: i64, is_full: bool) -> String {
    let path =
        format!("/api/v1/topics/{topic}/records?order=oldest&partition=0&offset={offset}&full={is_full}");
    read_to_string(web.request("GET", &path, &[], &[]).body_mut().as_reader()).unwrap()
}

fn fetch(web: &Web, version: i16, topic: &str, fetch_offset: i64) -> Bytes {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 100 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_wait_ms: 30_000, min_bytes: 1, topics, ..Default::default() };
    let data = web.broker.client().call(version, &request).responses.remove(0).partitions.remove(0);
    match (data.error_code, data.records) {
        (ErrorCode::NONE, Records::Bytes(bytes)) => bytes,
        (code, _) => panic!("version {version}: {code:?}"),
    }
}

fn check_value(batch: &RecordBatch, value: &str) {
    let plain = RecordBatch::parse(recompress(batch, Compression::None, ANY_MEMORY).unwrap()).unwrap();
    assert!(plain.records().unwrap().map(|it| it.unwrap().value).eq([Some(value.as_bytes())]));
}
