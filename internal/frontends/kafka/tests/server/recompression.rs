//! Topics with a `compression.type` of their own: the broker changes the codec of the batches that producers
//! send.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::convert::Infallible;

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig},
        produce::{PartitionProduceResponse, ProduceRequest},
    },
};
use ottla_records::{
    Compression, NewHeader, NewRecord, Offset, ProducerEpoch, ProducerId, RecordBatch, Sequence, TimestampMs,
    convert::{MessageFormat, downgrade},
};
use ottla_testing_internal::{TestBroker, TestClient, eventually};

use crate::{
    old_formats::{ANY_SIZE, batches, bytes, compressed, fetch, records},
    support::{
        CREATED, Topic, batch, builder, create, create_with, partitions, patched, produce, produce_request,
    },
};

const LATEST: i16 = 13;
const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// The value of `compression.type` for a codec.
fn named(codec: Compression) -> &'static str {
    if codec == Compression::None { "uncompressed" } else { codec.name() }
}

/// The batch at an offset, as it is stored.
fn stored(client: &mut TestClient, topic: &Topic, offset: i64) -> RecordBatch {
    batches(bytes(&fetch(client, 12, topic, offset))).remove(0)
}

fn check_appended(answer: &PartitionProduceResponse, offset: i64) {
    assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, offset), "{answer:?}");
}

/// Numbers without a pattern.
fn hash(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 16
}

fn refusal(answer: &PartitionProduceResponse) -> (ErrorCode, Vec<i32>) {
    (answer.error_code, answer.record_errors.iter().map(|record| record.batch_index).collect())
}

#[test]
fn each_codec_is_changed_to_the_one_of_the_topic() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for (name, setting, topic_codec) in [
        ("a", "producer", None),
        ("b", "uncompressed", Some(Compression::None)),
        ("c", "gzip", Some(Compression::Gzip)),
        ("d", "snappy", Some(Compression::Snappy)),
        ("e", "lz4", Some(Compression::Lz4)),
        ("f", "zstd", Some(Compression::Zstd)),
    ] {
        let topic = create_with(&mut client, name, 1, &[("compression.type", setting)]);
        let mut next = 0;
        for codec in CODECS {
            // Versions before 7 cannot send zstd, but their topics can use it.
            for version in [if codec == Compression::Zstd { 7 } else { 3 }, LATEST] {
                let id = (ProducerId(5), ProducerEpoch(0), Sequence(next as i32));
                let mut sent = builder(&["1", "2"]).producer(id.0, id.1, id.2);
                let headers = &[NewHeader { key: "h", value: Some(b"x") }];
                let last =
                    NewRecord { timestamp: TimestampMs(CREATED + 9), key: Some(b"k"), value: None, headers };
                sent.push(&last).unwrap();
                let sent = compressed(sent, codec);
                check_appended(&produce(&mut client, version, &topic, 0, &sent), next);

                let stored = stored(&mut client, &topic, next);
                stored.check_crc().unwrap();
                let header = stored.header();
                assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), id);
                assert_eq!(header.max_timestamp, TimestampMs(CREATED + 9));
                let (kept, read) = records(&stored);
                assert_eq!(kept, topic_codec.unwrap_or(codec), "{codec} to {setting}");
                let expected =
                    [("", "1"), ("", "2"), ("k", "")].map(|(key, value)| (key.into(), value.into()));
                let expected: Vec<_> =
                    (next..).zip(expected).map(|(offset, (key, value))| (offset, key, value)).collect();
                assert_eq!(read, expected);
                if kept == codec {
                    assert_eq!(
                        stored.payload(),
                        &sent[61..],
                        "a batch with the right codec is stored as sent"
                    );
                }
                next += 3;
            }
        }
    }
}

#[test]
fn messages_of_old_formats_get_the_codec_too() {
    let broker = TestBroker::start(&["compression.type=zstd"]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    let mut next = 0;
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        for format in [MessageFormat::V0, MessageFormat::V1] {
            let new = RecordBatch::parse(compressed(builder(&["x", "y"]), codec)).unwrap();
            let old = downgrade(&new, format, Offset(0), ANY_SIZE).unwrap();
            check_appended(&produce(&mut client, 2, &topic, 0, &old), next);
            let expected = [(next, "".into(), "x".into()), (next + 1, "".into(), "y".into())];
            assert_eq!(records(&stored(&mut client, &topic, next)), (Compression::Zstd, expected.into()));
            next += 2;
        }
    }
}

#[test]
fn a_change_of_the_setting_counts_for_the_next_batch() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    for (offset, codec) in (0..).zip(CODECS.into_iter().rev()) {
        let config = AlterableConfig {
            name: "compression.type".into(),
            value: Some(named(codec).into()),
            ..AlterableConfig::default()
        };
        let resource = AlterConfigsResource {
            resource_type: 2,
            resource_name: "a".into(),
            configs: vec![config],
            ..AlterConfigsResource::default()
        };
        let request = AlterConfigsRequest { resources: vec![resource], ..AlterConfigsRequest::default() };
        assert_eq!(client.call(2, &request).responses[0].error_code, ErrorCode::NONE);
        check_appended(&produce(&mut client, LATEST, &topic, 0, &batch(&["v"])), offset);
        assert_eq!(stored(&mut client, &topic, offset).header().compression(), Ok(codec));
    }
}

#[test]
fn a_repeated_batch_gets_its_first_offset() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 1, &[("compression.type", "gzip")]);
    let sent = |sequence| {
        let producer = builder(&["1", "2"]).producer(ProducerId(5), ProducerEpoch(0), Sequence(sequence));
        compressed(producer, Compression::Lz4)
    };
    check_appended(&produce(&mut client, LATEST, &topic, 0, &sent(0)), 0);
    check_appended(&produce(&mut client, LATEST, &topic, 0, &sent(2)), 2);
    for _ in 0..2 {
        check_appended(&produce(&mut client, LATEST, &topic, 0, &sent(0)), 0);
        check_appended(&produce(&mut client, LATEST, &topic, 0, &sent(2)), 2);
    }
    let gap = produce(&mut client, LATEST, &topic, 0, &sent(6));
    assert_eq!(gap.error_code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    check_appended(&produce(&mut client, LATEST, &topic, 0, &sent(4)), 4);
}

#[test]
fn the_size_is_checked_before_and_after() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let settings = |codec| [("compression.type", codec), ("max.message.bytes", "10000")];
    let value = "x".repeat(20_000);
    let small = compressed(builder(&[&value]), Compression::Zstd);
    assert!(small.len() < 200);
    let large = batch(&[&value]);
    // Digits without repetition are much smaller in gzip, but not in snappy.
    let digit = |number: u64| char::from(b'0' + (hash(number) % 10) as u8);
    let text: String = (0..16_000).map(digit).collect();
    let in_gzip = compressed(builder(&[&text]), Compression::Gzip);
    assert!(in_gzip.len() < 10_000 && compressed(builder(&[&text]), Compression::Snappy).len() > 10_000);
    for (name, codec, sent, expected) in [
        ("a", "uncompressed", &small, ErrorCode::MESSAGE_TOO_LARGE),
        ("b", "gzip", &small, ErrorCode::NONE),
        ("c", "gzip", &large, ErrorCode::MESSAGE_TOO_LARGE),
        ("d", "zstd", &in_gzip, ErrorCode::NONE),
        ("e", "snappy", &in_gzip, ErrorCode::MESSAGE_TOO_LARGE),
    ] {
        let topic = create_with(&mut client, name, 1, &settings(codec));
        let answer = produce(&mut client, LATEST, &topic, 0, sent);
        assert_eq!(answer.error_code, expected, "{codec}: {answer:?}");
        assert!(answer.error_message.is_none_or(|message| message.contains("bytes")));
        check_appended(
            &produce(&mut client, LATEST, &topic, 0, &batch(&["v"])),
            i64::from(expected == ErrorCode::NONE),
        );
    }
}

#[test]
fn records_that_expand_too_much_are_refused() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 1, &[("compression.type", "lz4")]);
    let value = "x".repeat(1 << 20);
    let large = compressed(builder(&[&*value; 101]), Compression::Zstd);
    assert!(large.len() < 100_000);
    let answer = produce(&mut client, LATEST, &topic, 0, &large);
    assert_eq!(answer.error_code, ErrorCode::MESSAGE_TOO_LARGE, "{answer:?}");
    assert!(answer.error_message.unwrap().contains("104857600"));
}

#[test]
fn invalid_records_are_found_in_compressed_batches() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let settings = [("compression.type", "zstd"), ("cleanup.policy", "compact")];
    let topic = create_with(&mut client, "a", 1, &settings);
    let keyed = |rest: &[&str]| {
        let mut all = builder(&[]);
        all.push(&NewRecord { key: Some(b"k"), timestamp: TimestampMs(CREATED), ..NewRecord::default() })
            .unwrap();
        for value in rest {
            let value = Some(value.as_bytes());
            all.push(&NewRecord { value, timestamp: TimestampMs(CREATED), ..NewRecord::default() }).unwrap();
        }
        all
    };
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        let answer = produce(&mut client, LATEST, &topic, 0, &compressed(keyed(&["1", "2"]), codec));
        assert_eq!(refusal(&answer), (ErrorCode::INVALID_RECORD, vec![1, 2]), "{codec}");
        let mut late = keyed(&["no key"]);
        let timestamp = TimestampMs(CREATED + (1 << 50));
        late.push(&NewRecord { key: Some(b"k"), timestamp, ..NewRecord::default() }).unwrap();
        // The header does not show the late timestamp.
        let late = patched(&compressed(late, codec), 35, CREATED.to_be_bytes());
        let answer = produce(&mut client, LATEST, &topic, 0, &late);
        assert_eq!(refusal(&answer), (ErrorCode::INVALID_TIMESTAMP, vec![1, 2]), "{codec}");
    }
    let mut damaged = compressed(keyed(&[]), Compression::Gzip).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let answer = produce(&mut client, LATEST, &topic, 0, &damaged.into());
    assert_eq!(refusal(&answer), (ErrorCode::CORRUPT_MESSAGE, vec![]));
    check_appended(&produce(&mut client, LATEST, &topic, 0, &compressed(keyed(&[]), Compression::Gzip)), 0);
}

#[test]
fn partitions_and_requests_keep_their_order() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 3, &[("compression.type", "gzip")]);
    let plain = create(&mut client, "b", 1);
    let long = "0123456789".repeat(50_000);
    let of = |value: &str, codec| compressed(builder(&[value]), codec);
    let first = [
        (0, of("1", Compression::Gzip)),
        (1, of(&long, Compression::None)),
        (7, of("1", Compression::Zstd)),
        (2, of("1", Compression::Zstd)),
    ];
    let mut request = produce_request(LATEST, &topic, &first);
    request.topic_data.extend(produce_request(LATEST, &plain, &[(0, batch(&["1"]))]).topic_data);
    let first = client.send(LATEST, &request);
    let second = client.send(LATEST, &produce_request(LATEST, &topic, &[(1, of("2", Compression::Gzip))]));
    let answer = client.receive::<ProduceRequest>(first);
    let outcomes = |at: usize| -> Vec<_> {
        let partitions = answer.responses[at].partition_responses.iter();
        partitions.map(|it| (it.index, it.error_code, it.base_offset)).collect()
    };
    let unknown = (7, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1);
    assert_eq!(
        outcomes(0),
        [(0, ErrorCode::NONE, 0), (1, ErrorCode::NONE, 0), unknown, (2, ErrorCode::NONE, 0)]
    );
    assert_eq!(outcomes(1), [(0, ErrorCode::NONE, 0)]);
    assert_eq!(partitions(client.receive::<ProduceRequest>(second))[0].base_offset, 1);
}

/// With the smallest memory budget and the highest level, several producers send large batches at once.
#[test]
fn large_batches_are_recompressed_with_little_memory() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let settings = [("compression.type", "zstd"), ("compression.zstd.level", "22")];
    let topic = create_with(&mut broker.client(), "a", 4, &settings);
    let text: String = (0..130_000).map(|number| format!("{:x} ", hash(number) >> 12)).collect();
    let sent: Bytes = compressed(builder(&[&text[..1_000_000]]), Compression::None);
    let mut waiting: Vec<_> = (0..4).map(|partition| (partition, broker.client())).collect();
    for _ in 0..20 {
        let request = |partition: &i32| produce_request(LATEST, &topic, &[(*partition, sent.clone())]);
        let asked: Vec<_> =
            waiting.iter_mut().map(|(partition, client)| client.send(LATEST, &request(partition))).collect();
        let mut asked = asked.into_iter();
        waiting.retain_mut(|(_, client)| {
            let answer = client.receive::<ProduceRequest>(asked.next().unwrap());
            let answer = &partitions(answer)[0];
            // A client sends a batch again after this error.
            assert!(
                matches!(answer.error_code, ErrorCode::NONE | ErrorCode::REQUEST_TIMED_OUT),
                "{answer:?}"
            );
            answer.error_code != ErrorCode::NONE
        });
    }
    assert!(waiting.is_empty());
}

#[test]
fn no_batch_overtakes_one_that_waits_for_memory() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 1, &[("compression.type", "zstd")]);
    let sent = |value: &str, sequence, codec| {
        compressed(builder(&[value]).producer(ProducerId(5), ProducerEpoch(0), Sequence(sequence)), codec)
    };
    let both = [sent(&"x".repeat(900_000), 0, Compression::None), sent("y", 1, Compression::Zstd)];
    let workers = broker.broker().workers();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let held = runtime.block_on(workers.run_and_keep(workers.limits().ordinary, |_| Ok::<_, Infallible>(())));
    let requests = both.map(|batch| client.send(LATEST, &produce_request(LATEST, &topic, &[(0, batch)])));
    assert!(eventually(|| workers.is_short()));
    drop(held);
    for (offset, request) in (0..).zip(requests) {
        check_appended(&partitions(client.receive(request))[0], offset);
    }
}

/// sarama up to version 1.45.0 sends such batches.
#[test]
fn a_compressed_batch_gets_the_greatest_timestamp_that_its_header_lacks() {
    const MAX_TIMESTAMP_AT: usize = 35;
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    let lacking = |codec, last| {
        let mut builder = builder(&["first"]);
        builder.push(&NewRecord { timestamp: TimestampMs(last), ..NewRecord::default() }).unwrap();
        patched(&compressed(builder, codec), MAX_TIMESTAMP_AT, (-1_i64).to_be_bytes())
    };
    for (offset, codec) in (0..).step_by(2).zip(CODECS) {
        check_appended(&produce(&mut client, LATEST, &topic, 0, &lacking(codec, CREATED + 5)), offset);
        let batch = stored(&mut client, &topic, offset);
        assert_eq!((batch.header().max_timestamp.0, batch.header().compression()), (CREATED + 5, Ok(codec)));
        let answer = produce(&mut client, LATEST, &topic, 0, &lacking(codec, 2 * CREATED));
        assert_eq!(refusal(&answer), (ErrorCode::INVALID_TIMESTAMP, vec![1]));
    }
}
