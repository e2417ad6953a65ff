//! Stored state, the messages between the brokers of a cluster, and the answers of a name server and of ZooKeeper.

#![no_main]

use ottla_engine::{
    groups::share_rows,
    queues::{delivery::rewritten_mark, workers::Receipt},
};
use ottla_fuzz_checks::{
    allocations,
    parsers::{self, Parser, keeps_bytes, keeps_own_bytes, parts, texts},
};
use ottla_gateway::ports;
use ottla_mirror::{commit_text, offset_map};
use ottla_mqtt::fuzzing as mqtt;
use ottla_names::fuzzing as dns;
use ottla_records::{
    BatchBuilder, NewHeader, NewRecord, Offset, PartitionIndex, RecordBatch, TopicId, crc::crc32c,
};
use ottla_storage::{ManualClock, OffsetKey, SeededRandom, ShareKey};
use ottla_storage_cluster::{
    format::{Directory, LogState},
    fuzzing as cluster,
};

const PARSERS: &[Parser] = &[
    Parser::new("directory", |it| keeps_bytes(directory, &with_crc(it))),
    Parser::new("log-state", |it| keeps_bytes(log_state, &with_crc(it))),
    Parser::new("plan", |it| keeps_bytes(cluster::plan, &with_crc(it))),
    Parser::new("traffic", |it| keeps_bytes(cluster::traffic, &with_crc(it))),
    Parser::new("write-call", |it| keeps_own_bytes(cluster::write_call, &with_crc(it))),
    Parser::new("write-answer", |it| keeps_own_bytes(cluster::write_answer, &with_crc(it))),
    Parser::new("follower-request", |it| keeps_own_bytes(cluster::follower_request, it)),
    Parser::new("follower-updates", |it| keeps_own_bytes(cluster::follower_updates, it)),
    Parser::new("follower-answer", |it| keeps_own_bytes(cluster::follower_answer, it)),
    Parser::new("parcel", |it| keeps_own_bytes(parcel, it)),
    Parser::new("object-key", |it| keeps_bytes(cluster::object_key, it)),
    Parser::new("mqtt-session", |it| keeps_own_bytes(mqtt::session, it)),
    Parser::new("mqtt-matches", |it| keeps_own_bytes(mqtt::matches, it)),
    Parser::new("mqtt-retained", |it| keeps_own_bytes(mqtt::retained, it)),
    Parser::new("mqtt-checkpoint", |it| keeps_own_bytes(mqtt::checkpoint, it)),
    Parser::new("mqtt-imported", |it| keeps_own_bytes(mqtt::imported, it)),
    Parser::new("mqtt-routes", |it| keeps_own_bytes(mqtt::routes, it)),
    Parser::new("mqtt-subscriptions", mqtt_key_and_value),
    Parser::new("mqtt-message", mqtt_message),
    Parser::new("queue", queue),
    Parser::new("mirror-offsets", mirror_offsets),
    Parser::new("gateway-ports", gateway_ports),
    Parser::new("mirror-commit", |it| keeps_own_bytes(mirror_commit, it)),
    Parser::new("bucket-mark", |it| keeps_own_bytes(cluster::bucket_mark, it)),
    Parser::new("notice", |it| cluster::Notice::parse(1, &String::from_utf8_lossy(it)).is_some()),
    Parser::new("receipt", |it| Receipt::parse("group", &String::from_utf8_lossy(it)).is_ok()),
    Parser::new("dns-answer", dns_answer),
    Parser::new("letter-mark", letter_mark),
    Parser::new("zookeeper", ottla_image::fuzzing::zookeeper_frames),
];

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(init: parsers::check_seeds("state", PARSERS), |data: &[u8]| {
    parsers::check(PARSERS, data);
});

fn with_crc(input: &[u8]) -> Vec<u8> {
    [input, &crc32c(input).to_be_bytes()].concat()
}

fn directory(input: &[u8]) -> Option<Vec<u8>> {
    let directory = Directory::decode(input).ok()?;
    assert!(directory.runs.iter().all(|(_, run)| run.range().end <= directory.size() as usize));
    Some(directory.encode().into())
}

fn log_state(input: &[u8]) -> Option<Vec<u8>> {
    Some(LogState::decode(input).ok()?.encode().into())
}

fn parcel(mut input: &[u8]) -> Option<Vec<u8>> {
    let mut written = Vec::new();
    while let Some(message) = cluster::Message::decode(&mut input) {
        message.encode(&mut written);
    }
    (!written.is_empty()).then_some(written)
}

fn mqtt_key_and_value(input: &[u8]) -> bool {
    let [key, value] = parts(input);
    mqtt::is_state(&String::from_utf8_lossy(key), value)
}

fn mqtt_message(input: &[u8]) -> bool {
    let [key, value, headers] = parts(input);
    let headers = String::from_utf8_lossy(headers);
    let pairs = headers.lines().filter_map(|line| line.split_once('='));
    let headers = Vec::from_iter(pairs.map(|(key, value)| NewHeader { key, value: Some(value.as_bytes()) }));
    let mut builder = BatchBuilder::new();
    builder
        .push(&NewRecord { key: Some(key), value: Some(value), headers: &headers, ..NewRecord::default() })
        .unwrap();
    let batch = RecordBatch::parse(builder.build().unwrap()).unwrap();
    batch.records().unwrap().all(|record| mqtt::is_message(&record.unwrap()))
}

/// The input is the start offset, and then the state.
fn queue(input: &[u8]) -> bool {
    let Some((start, state)) = input.split_first_chunk() else { return false };
    let clock = ManualClock::at(1 << 40);
    let partition = OffsetKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
    let key = ShareKey { group: "group".into(), partition };
    let mut row = share_rows::start_at(key, Offset(i64::from_be_bytes(*start)), 1, &SeededRandom::new(1));
    row.state = state.to_vec().into();
    let Some(window) = share_rows::decode(&row, &clock) else { return false };
    let origin = share_rows::origin_of(&row).unwrap();
    row.start = Offset(window.start());
    row.state = share_rows::encode(&window, origin, &clock).into();
    assert_eq!(share_rows::encode(&share_rows::decode(&row, &clock).unwrap(), origin, &clock), row.state);
    true
}

fn letter_mark(input: &[u8]) -> bool {
    let [metadata, letter] = texts(input);
    !rewritten_mark(&metadata, letter.parse().unwrap_or(0)).is_empty()
}

fn mirror_offsets(input: &[u8]) -> bool {
    let [text, offset] = texts(input);
    let Some(map) = offset_map::OffsetMap::parse(&text) else { return false };
    assert!((0..=map.end().target).contains(&map.translate(offset.parse().unwrap_or(0)).target));
    assert_eq!(offset_map::OffsetMap::parse(&map.to_text()), Some(map));
    true
}

fn gateway_ports(input: &[u8]) -> bool {
    let parse = |text: &str| ports::Ports::parse(text, "kafka:9092", 8);
    let ports = parse(&String::from_utf8_lossy(input));
    ports.inspect(|it| assert!(parse(&it.text("kafka:9092")).is_some())).is_some()
}

fn dns_answer(input: &[u8]) -> bool {
    let Some(name) = dns::names_in(input).map(|names| names.concat()) else { return false };
    assert!(name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it)), "{name:?}");
    true
}

fn mirror_commit(input: &[u8]) -> Option<Vec<u8>> {
    let (source_id, outcome) = commit_text::parse(str::from_utf8(input).ok()?)?;
    Some(commit_text::write(source_id, &outcome?).into())
}
