//! Clients that are older than record batches: the broker stores their messages as batches, and converts
//! batches to messages for them.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records as Field,
    messages::{
        fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
        produce::ProduceRequest,
    },
};
use ottla_records::{
    BatchBuilder, BatchHeader, Batches, Compression, Compressor, Decompressor, LeaderEpoch, NewHeader,
    NewRecord, Offset, ProducerEpoch, ProducerId, RecordBatch, Records, TimestampMs,
    control::commit_batch,
    convert::{MessageFormat, downgrade, upgrade},
};
use ottla_storage::{Produced, Stamp};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    memory::SHORT,
    support::{CREATED, Topic, batch, builder, create, create_with, partitions, produce, produce_request},
};

pub const ANY_SIZE: usize = 64 << 20;

/// A message of format 0: key "k", value "v1". Its CRC was computed by zlib.
const MESSAGE_V0: &[u8] = &[
    0, 0, 0, 0, 0, 0, 0, 0, // offset
    0, 0, 0, 17, // size
    0x61, 0x50, 0x54, 0x27, // CRC-32 of the following bytes
    0, 0, // format, attributes
    0, 0, 0, 1, b'k', 0, 0, 0, 2, b'v', b'1',
];

/// Fetches partition 0, starting at `offset`.
pub fn fetch(client: &mut TestClient, version: i16, topic: &Topic, offset: i64) -> PartitionData {
    // This is the initial limit of sarama.
    let partition =
        FetchPartition { fetch_offset: offset, partition_max_bytes: 32 << 10, ..FetchPartition::default() };
    let topics =
        vec![FetchTopic { topic: topic.name.into(), partitions: vec![partition], ..FetchTopic::default() }];
    let request = FetchRequest { topics, ..FetchRequest::default() };
    client.call(version, &request).responses[0].partitions[0].clone()
}

pub fn bytes(data: &PartitionData) -> Bytes {
    assert_eq!(data.error_code, ErrorCode::NONE, "{data:?}");
    match &data.records {
        Field::Bytes(bytes) => bytes.clone(),
        other => panic!("{other:?}"),
    }
}

/// The codec of a batch, and the offset, key and value of each record.
pub fn records(batch: &RecordBatch) -> (Compression, Vec<(i64, String, String)>) {
    let codec = batch.header().compression().unwrap();
    let mut plain = Vec::new();
    Decompressor::new().decompress(codec, batch.payload(), ANY_SIZE, &mut plain).unwrap();
    let text = |field: Option<&[u8]>| String::from_utf8(field.unwrap_or_default().into()).unwrap();
    let records = Records::new(batch.header(), &plain).unwrap().map(Result::unwrap);
    (codec, records.map(|it| (it.offset.0, text(it.key), text(it.value))).collect())
}

pub fn batches(bytes: Bytes) -> Vec<RecordBatch> {
    Batches::new(bytes).collect::<Result<_, _>>().unwrap()
}

/// The values of messages in an old format, including those inside compressed messages.
fn values(messages: &Bytes) -> Vec<String> {
    let mut rest = messages.clone();
    let mut values = Vec::new();
    while !rest.is_empty() {
        let size = i32::from_be_bytes(*rest[8..].first_chunk().unwrap());
        let message = rest.split_to(12 + usize::try_from(size).unwrap());
        let batch = RecordBatch::parse(upgrade(&message, ANY_SIZE).unwrap()).unwrap();
        values.extend(records(&batch).1.into_iter().map(|(_, _, value)| value));
    }
    values
}

/// The offset of the first message. If that is compressed, it is the offset of the last message inside.
fn first_offset(messages: &Bytes) -> i64 {
    i64::from_be_bytes(*messages.first_chunk().unwrap())
}

pub fn compressed(builder: BatchBuilder, codec: Compression) -> Bytes {
    builder.build_compressed(&mut Compressor::new(codec).unwrap()).unwrap()
}

#[test]
fn messages_of_old_producers_are_stored_as_batches() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    for version in 0..3 {
        let answer = produce(&mut client, version, &topic, 0, &Bytes::from_static(MESSAGE_V0));
        assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, version.into()));
    }
    let mut next = 3;
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        for format in [MessageFormat::V0, MessageFormat::V1] {
            let new = RecordBatch::parse(compressed(builder(&["x", "y"]), codec)).unwrap();
            let old = downgrade(&new, format, Offset(0), ANY_SIZE).unwrap();
            let answer = produce(&mut client, 2, &topic, 0, &old);
            assert_eq!(
                (answer.error_code, answer.base_offset),
                (ErrorCode::NONE, next),
                "{codec} {format:?}"
            );
            let stored = &batches(bytes(&fetch(&mut client, 12, &topic, next)))[0];
            let expected = [(next, "".into(), "x".into()), (next + 1, "".into(), "y".into())];
            assert_eq!(records(stored), (codec, expected.into()));
            let created = if format == MessageFormat::V0 { TimestampMs::NONE } else { TimestampMs(CREATED) };
            assert_eq!(stored.header().max_timestamp, created);
            next += 2;
        }
    }
    let first = &batches(bytes(&fetch(&mut client, 12, &topic, 0)))[0];
    assert_eq!(records(first).1, [(0, "k".into(), "v1".into())]);
}

#[test]
fn a_damaged_message_fails_only_its_partition() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 3, &[("max.message.bytes", "200")]);
    let mut damaged = MESSAGE_V0.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let cut_off = Bytes::from_static(&MESSAGE_V0[..MESSAGE_V0.len() - 1]);
    let whole = Bytes::from_static(MESSAGE_V0);
    let old = |batch| downgrade(&RecordBatch::parse(batch).unwrap(), MessageFormat::V1, Offset(0), ANY_SIZE);
    let large = old(batch(&[&"v".repeat(200)])).unwrap();
    let digits: String = (0..200).map(|number| number.to_string()).collect();
    let compressed_and_large = old(compressed(builder(&[&digits]), Compression::Gzip)).unwrap();
    for version in 0..3 {
        let sent =
            [(0, damaged.clone().into()), (1, whole.clone()), (2, cut_off.clone()), (3, whole.clone())];
        let answers = partitions(client.call(version, &produce_request(version, &topic, &sent)));
        let codes: Vec<ErrorCode> = answers.iter().map(|answer| answer.error_code).collect();
        let expected = [
            ErrorCode::CORRUPT_MESSAGE,
            ErrorCode::NONE,
            ErrorCode::INVALID_RECORD,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ];
        assert_eq!(codes, expected);
        assert_eq!(answers[1].base_offset, i64::from(version));
        for large in [&large, &compressed_and_large] {
            let answer = produce(&mut client, version, &topic, 0, large);
            assert_eq!(answer.error_code, ErrorCode::MESSAGE_TOO_LARGE);
        }
        let empty = produce(&mut client, version, &topic, 0, &Bytes::new());
        assert_eq!((empty.error_code, empty.base_offset), (ErrorCode::NONE, -1), "as in Kafka");
    }
}

#[test]
fn converted_requests_keep_their_order_on_a_connection() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    // The first request takes long to convert; the others need no time.
    let long = vec!["0123456789".repeat(10); 30_000];
    let long: Vec<&str> = long.iter().map(String::as_str).collect();
    let new = RecordBatch::parse(compressed(builder(&long), Compression::Gzip)).unwrap();
    let old = downgrade(&new, MessageFormat::V1, Offset(0), ANY_SIZE).unwrap();
    let mut ask = |version, records| client.send(version, &produce_request(version, &topic, &[(0, records)]));
    let sent = [ask(2, old), ask(3, batch(&["1"])), ask(0, Bytes::from_static(MESSAGE_V0))];
    let offsets = sent.map(|sent| partitions(client.receive::<ProduceRequest>(sent))[0].base_offset);
    assert_eq!(offsets, [0, 30_000, 30_001]);
}

#[test]
fn old_consumers_read_what_new_producers_write() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for (name, codec) in [
        ("none", Compression::None),
        ("gzip", Compression::Gzip),
        ("snappy", Compression::Snappy),
        ("lz4", Compression::Lz4),
        ("zstd", Compression::Zstd),
    ] {
        let topic = create(&mut client, name, 1);
        let mut builder = builder(&["1", "2"]);
        let headers = &[NewHeader { key: "left out", value: Some(b"x") }];
        let last = NewRecord { timestamp: TimestampMs(CREATED), value: Some(b"3"), key: Some(b"k"), headers };
        builder.push(&last).unwrap();
        produce(&mut client, 13, &topic, 0, &compressed(builder, codec));
        produce(&mut client, 13, &topic, 0, &batch(&["4"]));
        for version in 0..4 {
            let data = fetch(&mut client, version, &topic, 1);
            assert_eq!(data.high_watermark, 4);
            let messages = bytes(&data);
            let format = i8::from(version >= 2);
            assert_eq!(messages[16] as i8, format, "{name}, version {version}");
            // Compressed messages are wrapped in a single message, which has the offset of the last one
            // inside.
            assert_eq!(first_offset(&messages), if codec == Compression::None { 1 } else { 2 });
            assert_eq!(values(&messages), ["2", "3", "4"], "{name}, version {version}");
            assert_eq!(values(&bytes(&fetch(&mut client, version, &topic, 3))), ["4"]);
            assert!(bytes(&fetch(&mut client, version, &topic, 4)).is_empty());
        }
    }
}

#[test]
fn zstd_is_converted_to_gzip_for_older_consumers() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    let codecs = [Compression::Lz4, Compression::Zstd, Compression::Zstd, Compression::None];
    for codec in codecs {
        produce(&mut client, 13, &topic, 0, &compressed(builder(&["v"]), codec));
    }
    for version in 4..=12 {
        let mut offset = 0;
        let mut read = Vec::new();
        while offset < 4 {
            for batch in batches(bytes(&fetch(&mut client, version, &topic, offset))) {
                let (codec, records) = records(&batch);
                assert_eq!(records, [(offset, "".into(), "v".into())]);
                offset += 1;
                read.push(codec);
            }
        }
        let expected =
            codecs.map(|it| if it == Compression::Zstd && version < 10 { Compression::Gzip } else { it });
        assert_eq!(read, expected, "version {version}");
    }
}

#[test]
fn a_response_converts_one_mebibyte_or_one_batch() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 1, &[("max.message.bytes", "4000000")]);
    for (value, batches) in [("x".repeat(300_000), 10), ("y".repeat(3_000_000), 2)] {
        for _ in 0..batches {
            assert_eq!(produce(&mut client, 13, &topic, 0, &batch(&[&value])).error_code, ErrorCode::NONE);
        }
    }
    let all = FetchPartition { partition_max_bytes: i32::MAX, ..FetchPartition::default() };
    let mut ask = |version, fetch_offset| {
        let partitions = vec![FetchPartition { fetch_offset, ..all.clone() }];
        let topics = vec![FetchTopic { topic: "a".into(), partitions, ..FetchTopic::default() }];
        let request = FetchRequest { topics, ..FetchRequest::default() };
        values(&bytes(&client.call(version, &request).responses[0].partitions[0])).len()
    };
    for version in 0..4 {
        assert_eq!(ask(version, 0), 3, "no batch is truncated");
        assert_eq!(ask(version, 10), 1, "the first batch is returned completely, whatever its size");
    }
}

#[test]
fn a_consumer_that_reads_nothing_holds_no_worker_and_loses_its_memory() {
    let setup = Setup { settings: &["memory.budget=32MiB"], patience: SHORT, ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let mut client = broker.client();
    let mut stalled = broker.client();
    let topic = create_with(&mut client, "a", 1, &[("max.message.bytes", "8388608")]);
    let value = "x".repeat(8_300_000);
    for codec in [Compression::None, Compression::Zstd] {
        let batch = compressed(builder(&[&value]), codec);
        assert_eq!(produce(&mut client, 13, &topic, 0, &batch).error_code, ErrorCode::NONE);
    }
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() }];
    let topics = vec![FetchTopic { topic: "a".into(), partitions, ..FetchTopic::default() }];
    let _unanswered = stalled.send(3, &FetchRequest { topics, ..FetchRequest::default() });
    assert!(eventually(|| broker.broker().memory().used() >= 2 << 20));
    // Both need the large pool. The result of the second is far larger than its batch.
    for offset in [0, 1] {
        assert!(values(&bytes(&fetch(&mut client, 3, &topic, offset))) == [value.as_str()]);
    }
    assert_eq!(broker.broker().workers().used(), 0);
}

/// Fetches all partitions repeatedly until each one was in a response. Returns the number of responses.
fn fetch_each_partition(client: &mut TestClient, version: i16, count: i32) -> usize {
    let mut waiting: Vec<i32> = (0..count).collect();
    for answers in 1..2000 {
        let partition = |partition| FetchPartition {
            partition,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };
        let partitions = (0..count).map(partition).collect();
        let topics = vec![FetchTopic { topic: "a".into(), partitions, ..FetchTopic::default() }];
        let answer = client.call(version, &FetchRequest { topics, ..FetchRequest::default() });
        let got = answer.responses[0].partitions.iter().filter(|data| !bytes(data).is_empty());
        let got: Vec<i32> = got.map(|data| data.partition_index).collect();
        assert!(!got.is_empty(), "version {version}, answer {answers}");
        waiting.retain(|partition| !got.contains(partition));
        if waiting.is_empty() {
            return answers;
        }
    }
    panic!("partitions {waiting:?} were never returned");
}

#[test]
fn every_partition_is_served_eventually() {
    // The records are larger than the memory for responses, which is a quarter of this budget.
    for (memory, partitions) in [("32MiB", 12), ("128MiB", 40)].into_iter().take(sample_or_full(1, 2)) {
        let broker = TestBroker::start(&[&format!("memory.budget={memory}")]);
        let mut client = broker.client();
        let topic = create(&mut client, "a", partitions);
        let value = "x".repeat(900_000);
        for (partition, codec) in
            (0..partitions).zip([Compression::None, Compression::Zstd].into_iter().cycle())
        {
            produce(&mut client, 13, &topic, partition, &compressed(builder(&[&value]), codec));
        }
        for version in [1, 3, 5] {
            let answers = fetch_each_partition(&mut client, version, partitions);
            // Versions from 4 on can read most of these records without a conversion.
            assert!(answers > 1 || version == 5);
        }
    }
}

#[test]
fn conversion_can_be_disabled() {
    for (broker, topic, allowed) in
        [("true", None, true), ("false", None, false), ("false", Some("true"), true)]
    {
        let broker = TestBroker::start(&[&format!("log.message.downconversion.enable={broker}")]);
        let mut client = broker.client();
        let settings: Vec<_> =
            topic.map(|value| ("message.downconversion.enable", value)).into_iter().collect();
        let topic = create_with(&mut client, "a", 1, &settings);
        produce(&mut client, 13, &topic, 0, &batch(&["1"]));
        for version in [0, 1, 2, 3, 4] {
            let expected =
                if allowed || version == 4 { ErrorCode::NONE } else { ErrorCode::UNSUPPORTED_VERSION };
            assert_eq!(fetch(&mut client, version, &topic, 0).error_code, expected, "version {version}");
        }
    }
}

#[test]
fn an_old_consumer_waits_for_new_records() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let mut waiting = broker.client();
    let topic = create(&mut client, "a", 1);
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topics = vec![FetchTopic { topic: "a".into(), partitions: vec![partition], ..FetchTopic::default() }];
    let request = FetchRequest { max_wait_ms: 600_000, min_bytes: 1, topics, ..FetchRequest::default() };
    let sent = waiting.send(1, &request);
    produce(&mut client, 0, &topic, 0, &Bytes::from_static(MESSAGE_V0));
    assert_eq!(values(&bytes(&waiting.receive(sent).responses[0].partitions[0])), ["v1"]);
}

#[test]
fn control_batches_are_skipped() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    let log = broker.broker().topics().named("a").unwrap().partitions[0].clone();
    let (appender, _deliveries) = broker.storage().appender();
    let nobody = (ProducerId::NONE, ProducerEpoch::NONE);
    for _ in 0..3 {
        let marker = commit_batch(Offset(0), LeaderEpoch(0), TimestampMs(CREATED), nobody, 0);
        let header = BatchHeader::parse(&marker).unwrap();
        drop(
            appender.append(
                log.clone(),
                Produced { bytes: marker, header, stamp: Stamp::Keep, order_view: None },
            ),
        );
    }
    for version in 0..4 {
        assert!(bytes(&fetch(&mut client, version, &topic, 0)).is_empty());
    }
    // This is beyond what one response converts.
    let large = "x".repeat(1_000_000);
    produce(&mut client, 13, &topic, 0, &batch(&[&large]));
    for version in 0..4 {
        assert_eq!(values(&bytes(&fetch(&mut client, version, &topic, 0))), [&*large]);
    }
}
