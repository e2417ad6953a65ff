//! Topics that take only records with registered schemas.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use bytes::Bytes;
use ottla_engine::registry::Digest;
use ottla_protocol::{ErrorCode, messages::produce::ProduceRequest};
use ottla_records::{
    BatchBuilder, Compression, MessageFormat, NewHeader, NewRecord, Offset, ProducerEpoch, ProducerId,
    RecordBatch, Sequence, downgrade, recompress,
};
use ottla_testing_internal::{
    TestBroker, TestClient,
    schemas::{IDS, ORDER, OTHER, PAYLOADS, TRUNCATED, VALID},
};

use crate::{
    produce_copies::copy,
    schedules::undecodable,
    share_groups::records,
    support::{Log, Topic, batch, builder, create, create_with, partitions, produce, produce_request},
    transactions::producer::Producer,
};

/// The topic `t` has schema 1, and another subject has schema 2.
fn start(settings: &[(&str, &str)]) -> (TestBroker, TestClient, Topic) {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    broker.register("t-value", "AVRO", ORDER);
    broker.register("u-shop.Note", "AVRO", r#""string""#);
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 12, settings);
    (broker, client, topic)
}

fn packed(batch: Bytes, codec: Compression) -> Bytes {
    recompress(&RecordBatch::parse(batch).unwrap(), codec, 1 << 30).unwrap()
}

fn single(key: Option<&str>, value: Option<&str>, headers: &[(&str, &[u8])]) -> Bytes {
    let headers = Vec::from_iter(headers.iter().map(|(key, value)| NewHeader { key, value: Some(value) }));
    let mut batch = BatchBuilder::new();
    let key = key.map(str::as_bytes);
    let value = value.map(str::as_bytes);
    batch.push(&NewRecord { key, value, headers: &headers, ..NewRecord::default() }).unwrap();
    batch.build().unwrap()
}

/// Sends the batch with and without compression. The error is a part of the expected message.
#[track_caller]
fn check(client: &mut TestClient, topic: &Topic, batch: Bytes, expected: Result<(), &str>) {
    for codec in [Compression::None, Compression::Lz4] {
        let answer = produce(client, 9, topic, 0, &packed(batch.clone(), codec));
        assert_eq!(
            answer.error_code,
            expected.map_or(ErrorCode::INVALID_RECORD, |()| ErrorCode::NONE),
            "{answer:?}"
        );
        assert!(
            expected.err().is_none_or(|it| answer.error_message.as_ref().unwrap().contains(it)),
            "{answer:?}"
        );
    }
}

#[test]
fn every_version_and_codec_is_validated() {
    for (settings, wrong) in
        [(&[IDS][..], OTHER), (&[IDS, PAYLOADS], TRUNCATED), (&[IDS, ("compression.type", "lz4")], "x")]
    {
        let ((_broker, ref mut client, ref topic), mut end) = (start(settings), 0);
        for version in 0..=13 {
            let codecs = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];
            for codec in codecs.into_iter().chain((version >= 7).then_some(Compression::Zstd)) {
                let mut send = |values: &[&str]| {
                    let mut bytes = packed(batch(values), codec);
                    if version < 3 {
                        let format = if version < 2 { MessageFormat::V0 } else { MessageFormat::V1 };
                        bytes = downgrade(&RecordBatch::parse(bytes).unwrap(), format, Offset(0), 1 << 30)
                            .unwrap();
                    }
                    produce(client, version, topic, 0, &bytes)
                };
                assert_eq!(
                    send(&[VALID, wrong, VALID]).error_code,
                    ErrorCode::INVALID_RECORD,
                    "{version} {codec}"
                );
                assert_eq!(send(&[VALID]).base_offset, end, "{version} {codec}");
                end += 1;
            }
        }
        assert_eq!(produce(client, 9, topic, 0, &undecodable()).error_code, ErrorCode::INVALID_RECORD);
    }
}

#[test]
fn the_answer_and_the_log_name_the_record_and_the_reason() {
    let (log, (_broker, ref mut client, ref topic)) = (Log::from_now_on(), start(&[IDS, PAYLOADS]));
    let answer = produce(client, 9, topic, 3, &batch(&[VALID, OTHER, "", VALID, TRUNCATED]));
    let why = "record 1 of a batch for partition 3: the topic t refuses the value: schema 2 is not in the subject t-value of the \
               broker's registry";
    assert_eq!(answer.error_message.as_deref(), Some(why));
    assert_eq!(Vec::from_iter(answer.record_errors.iter().map(|it| it.batch_index)), [1, 2, 4]);
    for (error, words) in answer.record_errors.iter().zip(["schema 2", "no schema id", "item"]) {
        assert!(error.batch_index_error_message.as_ref().unwrap().contains(words), "{error:?}");
    }
    assert_eq!(produce(client, 9, topic, 3, &batch(&["x"; 500])).record_errors.len(), 100);
    let lines = log.lines(&["refuses the value", &client.local_address().to_string()]);
    assert!(lines.len() == 1 && lines[0].contains(why), "{lines:?}");
}

#[test]
fn keys_nulls_and_deleted_versions() {
    let (broker, ref mut client, ref topic) = start(&[IDS, ("confluent.key.schema.validation", "true")]);
    check(client, topic, single(None, None, &[]), Ok(()));
    check(client, topic, single(None, Some(TRUNCATED), &[]), Ok(()));
    check(client, topic, single(Some(OTHER), None, &[]), Err("key: schema 2 is not in the subject t-key"));
    broker.register("t-key", "AVRO", r#""string""#);
    check(client, topic, single(Some(OTHER), Some(VALID), &[]), Ok(()));
    check(client, topic, single(Some("k"), None, &[("__key_schema_id", b"\0\0\0\0\x02")]), Ok(()));
    check(client, topic, single(Some(OTHER), Some(OTHER), &[]), Err("t-value"));

    for (query, expected) in [("", Ok(())), ("?permanent=true", Err("schema 1"))] {
        broker.call_registry("DELETE", &format!("/subjects/t-value{query}"), String::new());
        check(client, topic, batch(&[VALID]), expected);
    }
}

#[test]
fn the_record_strategies_need_the_subject_with_the_name_of_the_record() {
    let (broker, ref mut client, _) = start(&[]);
    for (name, class, prefix) in [("u", "TopicRecord", "u-"), ("any", "Record", "")] {
        let class = format!("io.confluent.kafka.serializers.subject.{class}NameStrategy");
        let topic = create_with(client, name, 1, &[IDS, ("confluent.value.subject.name.strategy", &class)]);
        for (value, record, format, schema) in [
            (VALID, "Order", "AVRO", ORDER),
            ("\0\0\0\0\x03", "Bill", "JSON", r#"{"title":"Bill"}"#),
            ("\0\0\0\0\x04\x02\x02", "shop.B", "PROTOBUF", "package shop; message A {} message B {}"),
        ] {
            broker.register(&format!("{prefix}eu-{record}"), format, schema);
            check(client, &topic, batch(&[value]), Err(&format!("is not in the subject {prefix}NAME")));
            broker.register(&format!("{prefix}{record}"), format, schema);
            check(client, &topic, batch(&[value]), Ok(()));
        }
    }
}

#[test]
fn a_batch_may_have_many_schemas() {
    let (broker, ref mut client, ref topic) = start(&[IDS]);
    let values = Vec::from_iter((3..43_u8).map(|id| {
        broker.register("t-value", "AVRO", &ORDER.replacen('{', &format!(r#"{{"doc":"{id}","#), 1));
        format!("\0\0\0\0{}", char::from(id))
    }));
    let mut values = Vec::from_iter(values.iter().map(String::as_str)).repeat(2);
    check(client, topic, batch(&values), Ok(()));
    values.push(OTHER);
    check(client, topic, batch(&values), Err("record 80 "));
}

#[test]
fn a_header_may_name_the_schema_and_the_message() {
    const NAME: &str = "__value_schema_id";
    let (broker, ref mut client, _) = start(&[]);
    let text = r#"syntax = "proto3"; message A { bytes raw = 1; } message B { A inner = 1; }"#;
    broker.register("p-value", "PROTOBUF", text);
    let json = broker.call_registry("GET", "/subjects/p-value/versions/1", String::new());
    let guid: Digest = json.split_once(r#""guid":""#).unwrap().1[..36].parse().unwrap();
    let header = |indexes: &[u8]| [&[1][..], &guid.0, indexes].concat();
    let topic = &create_with(client, "p", 1, &[IDS, PAYLOADS]);
    let only_a = Some("\x0a\x01\x0a");
    check(client, topic, single(None, only_a, &[(NAME, b"stale"), (NAME, &header(&[0]))]), Ok(()));
    check(client, topic, single(None, only_a, &[(NAME, &header(&[2, 2]))]), Err("does not fit schema 3"));
    check(client, topic, single(None, only_a, &[(NAME, &header(&[]))]), Err("lacks the message indexes"));
    check(client, topic, single(None, only_a, &[(NAME, &[1; 18])]), Err("schema 01010101-"));
    let prefixed = Some("\0\0\0\0\x03\0\x0a\x01\x0a");
    check(client, topic, single(None, prefixed, &[]), Ok(()));
    check(client, topic, single(None, prefixed, &[(NAME, b"3")]), Err("neither a schema id nor a GUID"));
}

#[test]
fn formats_are_checked_on_request() {
    let (broker, ref mut client, _) = start(&[]);
    let formats = ("schema.validation.formats", "true");
    for (name, setting, expected) in [("loose", PAYLOADS, Ok(())), ("exact", formats, Err("date"))] {
        broker.register(&format!("{name}-value"), "JSON", r#"{"type":"string","format":"date"}"#);
        let topic = &create_with(client, name, 1, &[IDS, setting]);
        check(client, topic, batch(&["\0\0\0\0\x03\"2024-02-29\""]), Ok(()));
        check(client, topic, batch(&["\0\0\0\0\x03\"soon\""]), expected);
    }
}

#[test]
fn large_json_gets_its_memory() {
    let (broker, ref mut client, _) = start(&[]);
    broker.register("j-value", "JSON", r#"{"type":"object","required":["item"]}"#);
    let topic = &create_with(client, "j", 1, &[IDS, PAYLOADS]);
    for (field, expected) in [("item", Ok(())), ("note", Err("item"))] {
        check(
            client,
            topic,
            batch(&[&format!("\0\0\0\0\x03{{{field:?}:{:?}}}", "x".repeat(1_000_000))]),
            expected,
        );
    }
}

#[test]
fn each_partition_of_a_small_or_huge_request_has_its_own_outcome() {
    let (_broker, ref mut client, ref topic) = start(&[IDS]);
    let plain = create(client, "plain", 1);
    for (offset, size) in [(0, 0), (1, 900_000)] {
        let [valid, other] = [VALID, OTHER].map(|it| batch(&[&(it.to_owned() + &"x".repeat(size))]));
        let batches = (0..12).map(|index| (index, if index % 4 == 2 { &other } else { &valid }.clone()));
        let mut request = produce_request(9, topic, &Vec::from_iter(batches));
        request.topic_data.extend(produce_request(9, &plain, &[(0, other)]).topic_data);
        let answers = client.call(9, &request).responses;
        let outcomes = answers
            .iter()
            .map(|it| Vec::from_iter(it.partition_responses.iter().map(|it| (it.index, it.base_offset))));
        let expected = (0..12).map(|index| (index, if index % 4 == 2 { -1 } else { offset }));
        assert_eq!(Vec::from_iter(outcomes), [expected.collect(), vec![(0, offset)]]);
    }
}

#[test]
fn numbered_batches_keep_their_order_and_go_on_after_a_refusal() {
    for is_transactional in [false, true] {
        let (_broker, ref mut client, ref topic) = start(&[IDS]);
        let producer = Producer::start(client, "a");
        let batches = [(0, VALID), (1, VALID), (2, OTHER), (3, VALID), (2, VALID), (3, VALID)];
        let sent = batches.map(|(sequence, value)| {
            let batch = builder(&[value]).producer(
                ProducerId(producer.id),
                ProducerEpoch(producer.epoch),
                Sequence(sequence),
            );
            let batch = if is_transactional { batch.transactional() } else { batch }.build().unwrap();
            // Only every other batch needs a worker.
            let batch = packed(batch, [Compression::Gzip, Compression::None][sequence as usize % 2]);
            let transactional_id = is_transactional.then(|| "a".into());
            client.send(12, &ProduceRequest { transactional_id, ..produce_request(12, topic, &[(0, batch)]) })
        });
        let answers = sent.map(|sent| partitions(client.receive(sent)).remove(0));
        assert_eq!(answers.each_ref().map(|it| it.base_offset), [0, 1, -1, -1, 2, 3]);
        assert_eq!(answers[3].error_code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        assert!(!is_transactional || producer.end(client, 5, true).is_ok());
    }
}

#[test]
fn a_view_gets_only_accepted_records() {
    let (broker, ref mut client, ref topic) = start(&[IDS, ("order.view", "all")]);
    check(client, topic, batch(&[OTHER]), Err("schema 2"));
    produce(client, 9, topic, 5, &batch(&[VALID]));
    assert_eq!(records(client, "all", 1), [VALID]);
    assert_eq!(broker.broker().topics().named("all").unwrap().settings.validation, None);
}

#[test]
fn a_schedule_validates_for_its_target_and_delivers_all_that_it_has_accepted() {
    let (broker, ref mut client, ref later) = start(&[("schedule.target", "now")]);
    check(client, later, batch(&["early"]), Ok(()));
    broker.register("now-value", "AVRO", ORDER);
    create_with(client, "now", 1, &[IDS, PAYLOADS]);
    assert_eq!(records(client, "now", 2), ["early"; 2]);
    check(client, later, batch(&[TRUNCATED]), Err("the topic now refuses"));
    check(client, later, batch(&[VALID]), Ok(()));
    assert_eq!(records(client, "now", 4)[2..], [VALID; 2]);
}

#[test]
fn the_copies_of_a_mirror_pass() {
    let (_broker, ref mut client, ref topic) = start(&[IDS]);
    assert_eq!(copy(client, topic, &[batch(&["old"])]), Ok(0));
}
