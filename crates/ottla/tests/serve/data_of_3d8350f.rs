//! A new broker can use the data of commit 3d8350f, whose broker was killed.
//!
//! `released/make.py` wrote a data directory, and a cluster's database with its bucket. Both have the same
//! topics, which were written in three equal stages:
//!
//! | stage | in the data directory | in the cluster |
//! |---|---|---|
//! | 0 | segments | segments |
//! | 1 | segments | a merged object |
//! | 2 | only the write-ahead log | fresh runs, in rows and in the bucket |
//!
//! | topic | records |
//! |---|---|
//! | `orders` | 30 in each of two partitions. The first 5 of partition 1 are deleted |
//! | `large` | 3 of 70 KB |
//! | `prices` | 31 with five keys, which were compacted to four values and a tombstone; then 3 with new keys |
//! | `payments` | in each stage a committed and an aborted transaction; then an open one, and a plain record |
//! | `sarama` | 36 in each of two partitions, in batches of 3; see [`sarama_timestamp`] |
//! | `deleted` | none: it was deleted |
//!
//! The transactions also commit offsets for the group `ledger`. Only the data directory has MQTT's state and the
//! topic `mirrored`. The archive includes the mirror's source, in which that topic has 5 more records.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
};

use ottla_sweep::sample_or_full;
use rustix::process::Signal;
use tempfile::TempDir;

use super::{
    client::{Client, Hello},
    process::{Ottla, dir},
};

/// The arguments with which a broker keeps permissions, and offsets of any age. The topics have no retention.
pub const SETTINGS: &[&str] = &[
    "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set=super.users=User:ANONYMOUS",
    "--set=offsets.retention.minutes=2147483647",
];
/// The arguments for MQTT. The stored sessions last for a century.
pub const MQTT: &[&str] = &["--mqtt=127.0.0.1:0", "--set=mqtt.max.session.expiry.ms=3153600000000"];
/// Outside `sarama`, a record's timestamp is this plus its offset.
pub const FIRST_TIME: i64 = 1_700_000_000_000;

/// The timestamp of a record in `sarama`.
///
/// All batches of partition 1, and every second one of partition 0, are compressed with gzip and have the greatest
/// timestamp -1. Their records are a day newer than those of the ordinary batches.
pub fn sarama_timestamp(partition: i32, offset: i64) -> i64 {
    let is_gzip = partition == 1 || offset % 6 >= 3;
    FIRST_TIME + (offset / 12 + 24 * i64::from(is_gzip)) * 3_600_000 + offset * 1000
}

/// Unpacks an archive of `released/` into a new directory.
pub fn unpack(name: &str) -> TempDir {
    let dir = dir();
    let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/serve/released");
    let mut tar = Command::new("tar");
    assert!(tar.arg("-xzf").arg(archives.join(name)).arg("-C").arg(dir.path()).status().unwrap().success());
    dir
}

/// Starts the producer of `payments` again. That aborts its open transaction, unless the timeout has done so.
pub fn restart_producer(broker: SocketAddr) {
    ask(broker, "produce payments --transactional-id payer");
}

/// Checks all that both archives have, and ignores `more_topics`. Call [`restart_producer`] first.
pub fn check_whole(broker: SocketAddr, more_topics: &[&str]) {
    let topics = ask(broker, "topic list");
    let names = topics.iter().filter_map(|line| line.split(' ').next());
    let shared = Vec::from_iter(
        names.filter(|name| !["mirrored", "mqtt"].contains(name) && !more_topics.contains(name)),
    );
    assert_eq!(shared, ["large", "orders", "payments", "prices", "sarama"]);
    check_records(broker);

    for (group, expected) in [
        ("billing", &["orders 0 30 30 0 -", "orders 1 30 30 0 -"][..]),
        ("audit", &["orders 1 7 30 23 -"]),
        ("ledger", &["orders 0 3 30 27 -"]),
    ] {
        assert_eq!(offsets(broker, group), expected, "{group}");
    }
    for (command, expected) in [
        ("user list", "alice SCRAM-SHA-256,SCRAM-SHA-512"),
        ("acl list", "User:alice allow read topic orders no *"),
        ("quota list", "alice - - consumer_byte_rate 1000000"),
        ("config get --all-brokers", "message.max.bytes 500000 all-brokers"),
        ("config get --group billing", "consumer.session.timeout.ms 50000 group"),
        ("config get --topic prices", "cleanup.policy compact topic"),
    ] {
        let lines = ask(broker, command);
        assert!(lines.iter().any(|line| line == expected), "{command}: {lines:?}");
    }
}

fn check_records(broker: SocketAddr) {
    assert_eq!(read(broker, "orders -p 0 --until end"), named("order", 0..30));
    assert_eq!(read(broker, "orders -p 1 --until end"), named("order", 5..30));
    assert!(read(broker, "large --until end") == named(&".".repeat(70_000), 0..3));

    let price = |offset: i64| match offset {
        30 => format!("30 {} key-0 null", FIRST_TIME + 30),
        ..30 => format!("{offset} {} key-{} price {offset}", FIRST_TIME + offset, offset % 5),
        _ => format!("{offset} {} key-{offset} price {offset}", FIRST_TIME + offset),
    };
    assert_eq!(read(broker, "prices --until end"), Vec::from_iter((26..34).map(price)));

    let committed = named("committed", [0, 1, 6, 7, 12, 13]);
    let plain = named("plain", [20]);
    // The count makes the consumer wait for the last marker.
    assert_eq!(read(broker, "payments --read-committed -n 7 --idle 60s"), [committed, plain].concat());
    let stage =
        |first| [named("committed", [first, first + 1]), named("aborted", [first + 3, first + 4])].concat();
    let all = [stage(0), stage(6), stage(12), named("open", [18, 19]), named("plain", [20])].concat();
    assert_eq!(read(broker, "payments --until end -X isolation.level=read_uncommitted"), all);

    for partition in 0..2 {
        let event = |offset| format!("{offset} {} null event {offset}", sarama_timestamp(partition, offset));
        let events = read(broker, &format!("sarama -p {partition} --until end"));
        assert_eq!(events, Vec::from_iter((0..36).map(event)));
        for offset in [4, 16, 23, 29, 35].into_iter().step_by(sample_or_full(3, 1)) {
            let from = sarama_timestamp(partition, offset);
            assert_eq!(
                read(broker, &format!("sarama -p {partition} --from @{from} -n 1 --until end")),
                [event(offset)]
            );
        }
    }
}

/// The records without a key at these offsets, as [`read`] returns them.
pub fn named(word: &str, offsets: impl IntoIterator<Item = i64>) -> Vec<String> {
    let line = |offset| format!("{offset} {} null {word} {offset}", FIRST_TIME + offset);
    offsets.into_iter().map(line).collect()
}

/// The offset, timestamp, key and value of each record.
pub fn read(broker: SocketAddr, arguments: &str) -> Vec<String> {
    run(&format!(r"consume {arguments} -b {broker} --timeout 60s --null null -f %o\t%T\t%k\t%s\n"))
}

/// The topic, partition, committed offset, end, lag and member for each partition in which a group has an offset.
pub fn offsets(broker: SocketAddr, group: &str) -> Vec<String> {
    let lines = ask(broker, &format!("group describe {group}"));
    let rows = lines.iter().filter_map(|line| Some(line.split_once(" offsets ")?.1.to_owned()));
    rows.filter(|row| row.split(' ').nth(2) != Some("-")).collect()
}

/// The descriptions of groups show their offsets without the gap of a restore.
pub fn ask(broker: SocketAddr, command: &str) -> Vec<String> {
    let lines = run(&format!("{command} -b {broker} --timeout 60s -o plain"));
    if command.starts_with("group describe") {
        lines.iter().map(|it| without_gap(it)).collect()
    } else {
        lines
    }
}

/// The length of a gap is a multiple of 10,000, and these logs are shorter. The column of the lag stays as it is.
fn without_gap(line: &str) -> String {
    let column = |(index, text): (usize, &str)| match (index, text.parse::<i64>()) {
        (4 | 5, Ok(offset)) if line.contains(" offsets ") => (offset % 10_000).to_string(),
        _ => text.to_owned(),
    };
    Vec::from_iter(line.split(' ').enumerate().map(column)).join(" ")
}

/// Runs a command of `ottla` that must succeed. Returns its lines, with spaces between the columns.
pub fn run(command: &str) -> Vec<String> {
    let mut ottla = Command::new(env!("CARGO_BIN_EXE_ottla"));
    let output = ottla.args(command.split(' ')).env_clear().stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.replace('\t', " ")).collect()
}

pub fn start(dir: &Path) -> Ottla {
    start_with(dir, &[])
}

pub fn start_with(dir: &Path, arguments: &[&str]) -> Ottla {
    let own = ["--listen=SASL_PLAINTEXT://127.0.0.1:0", "--set=http.listen=off"];
    Ottla::start(dir, &[SETTINGS, MQTT, &own, arguments].concat())
}

pub fn check_login(broker: &Ottla) {
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=alice";
    let arguments = format!("orders -p 0 -n 1 {login} -X sasl.password=password-of-alice");
    assert_eq!(read(broker.addresses[1], &arguments), named("order", [0]));
}

/// The first message of each kind is in a segment, and the second only in the write-ahead log.
pub fn check_mqtt(address: SocketAddr) {
    let (mut display, has_session) = Client::resume(address, &Hello::persistent("display"));
    assert!(has_session);
    display.expect(&["first", "second"]);
    let mut newcomer = Client::connect(address, &Hello::new("newcomer"));
    for (topic, payload) in [("state/door", "open"), ("state/lamp", "on")] {
        newcomer.subscribe(topic, 1);
        newcomer.expect(&[payload]);
    }
}

pub fn check_mirror(dir: &Path, target: SocketAddr) {
    assert_eq!(offsets(target, "ottla-mirror"), ["mirrored 0 10 10 0 -"]);
    let source = Ottla::start(dir, &[SETTINGS, &["--data=source", "--set=http.listen=off"]].concat());
    run(&format!("mirror run --until-equal --from {} --to {target} --timeout 60s", source.addresses[0]));
    assert_eq!(read(target, "mirrored --until end"), named("copy", 0..15));
}

#[test]
fn a_data_directory_opens_completely() {
    let dir = unpack("3d8350f.tar.gz");
    let broker = start(dir.path());
    restart_producer(broker.addresses[0]);
    check_whole(broker.addresses[0], &[]);
    check_login(&broker);
    check_mqtt(super::mqtt::address(&broker));
    check_mirror(dir.path(), broker.addresses[0]);
    broker.stop(Signal::TERM);
    run(&format!("storage check {}", dir.path().join("ottla-data").display()));

    // The first start may have converted files to a newer format.
    let broker = start(dir.path());
    check_whole(broker.addresses[0], &[]);
}
