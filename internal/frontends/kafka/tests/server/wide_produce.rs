//! Produce requests that are larger than the memory for requests, and that the broker appends in parts.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, KEEP_OFFSETS, Records,
    messages::produce::{ProduceRequest, ProduceResponse},
};
use ottla_records::{BatchBuilder, Compression, NewRecord, TimestampMs};
use ottla_testing_internal::{TestBroker, request_frame};

use crate::{
    memory::large_batch,
    old_formats::{batches, bytes, compressed, fetch},
    support::{CREATED, Log, Topic, batch, create, create_with, partitions, produce, produce_request},
};

/// The index, error and offset of each partition, for each topic.
fn outcomes(response: &ProduceResponse) -> Vec<Vec<(i32, ErrorCode, i64)>> {
    let topics = response.responses.iter().map(|topic| &topic.partition_responses);
    topics.map(|all| all.iter().map(|it| (it.index, it.error_code, it.base_offset)).collect()).collect()
}

/// A request with batches of about this size for the first partitions.
fn request(version: i16, topic: &Topic, count: i32, size: usize) -> ProduceRequest {
    let batches = (0..count).map(|index| (index, large_batch(size + index as usize, index as u8)));
    produce_request(version, topic, &Vec::from_iter(batches))
}

#[test]
fn a_request_beyond_the_budget_is_answered_like_any_other() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let wide = create(&mut client, "wide", 40);
    let narrow = create(&mut client, "narrow", 300);
    for (round, (version, size)) in
        [(3, 1_000_000), (8, 150_000), (9, 150_000), (13, 150_000)].into_iter().enumerate()
    {
        // The last partition of each topic does not exist, and one has no records.
        let mut all = request(version, &wide, 41, size);
        all.topic_data.extend(request(version, &narrow, 0, 0).topic_data);
        all.topic_data.extend(request(version, &narrow, 301, 100).topic_data);
        all.topic_data[0].partition_data[5].records = Records::default();
        if version >= 9 {
            all.topic_data[0].partition_data[7].unknown_tagged_fields.insert(300, vec![1; 5000].into());
        }
        let sent = client.send(version, &all);
        let next = client.send(9, &request(9, &wide, 0, 0));
        let expected = |count, empty| {
            Vec::from_iter((0..=count).map(|index| match index {
                _ if index == count => (index, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1),
                _ if index == empty => (index, ErrorCode::INVALID_RECORD, -1),
                _ => (index, ErrorCode::NONE, round as i64),
            }))
        };
        assert_eq!(
            outcomes(&client.receive(sent)),
            [expected(40, 5), vec![], expected(300, -1)],
            "{version}"
        );
        assert_eq!(outcomes(&client.receive(next)), [vec![]]);
        let stored = batches(bytes(&fetch(&mut client, 12, &wide, round as i64))).remove(0);
        assert!(stored.payload() == &large_batch(size, 0)[61..], "{version}");
    }
}

#[test]
fn a_batch_beyond_the_budget_is_refused_alone_and_with_the_reason() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let log = Log::from_now_on();
    let mut client = broker.client();
    let topic = create_with(&mut client, "large", 3, &[("max.message.bytes", "50000000")]);
    let batches = [(0, batch(&["a"])), (1, large_batch(9_000_001, 7)), (2, large_batch(8_000_000, 7))];
    let answers = partitions(client.call(9, &produce_request(9, &topic, &batches)));
    let codes = Vec::from_iter(answers.iter().map(|answer| answer.error_code));
    assert_eq!(codes, [ErrorCode::NONE, ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::NONE]);
    let why = "memory.budget limits batches to 8388608 bytes";
    assert!(answers[1].error_message.as_ref().unwrap().contains(why), "{answers:?}");
    assert!(!log.lines(&["WARN", why]).is_empty());
}

#[test]
fn a_large_copy_keeps_its_offsets() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let topic = create(&mut client, "copies", 1);
    // Only a copy may exceed the topic's limit.
    let mut copy = request(9, &topic, 1, 6_000_000);
    copy.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
    assert_eq!(outcomes(&client.call(9, &copy)), [[(0, ErrorCode::NONE, 0)]]);
}

#[test]
fn a_malformed_request_closes_its_connection_and_frees_its_memory() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let topic = create(&mut broker.client(), "wide", 6);
    let frame = request_frame(1, 3, &request(3, &topic, 6, 1_000_000));
    // The number of topics, the length of the name, the number of partitions, and the length of the first batch.
    let name = frame.windows(4).position(|it| it == b"wide").unwrap();
    for (at, byte) in
        [(name - 6, 0x7f), (name - 2, 0x80), (name + 4, 0xff), (name + 12, 0x7f), (name + 12, 0x80)]
    {
        let mut client = broker.client();
        client.write(&[&frame[..at], &[byte], &frame[at + 1..name + 16]].concat());
        client.expect_close();
    }
    broker.client().write(&frame[..frame.len() / 2]);
    let answers = partitions(broker.client().call(3, &request(3, &topic, 6, 1_000_000)));
    assert!(answers.iter().all(|answer| answer.error_code == ErrorCode::NONE), "{answers:?}");
}

#[test]
fn a_compressed_record_may_be_larger_than_the_memory_for_conversions() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let mut builder = BatchBuilder::new();
    let value = vec![7; 20_000_000];
    let record =
        NewRecord { timestamp: TimestampMs(CREATED), key: Some(b"k"), value: Some(&value), headers: &[] };
    builder.push(&record).unwrap();
    let batch = compressed(builder, Compression::Lz4);
    for (name, setting) in [("a", ("cleanup.policy", "compact")), ("b", ("compression.type", "zstd"))] {
        let topic = create_with(&mut client, name, 1, &[setting]);
        let answer = produce(&mut client, 9, &topic, 0, &batch);
        assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
    }
}
