//! Every writer against every reader, with records just below and above the largest that the broker opens.
//!
//! A sample has some codecs. Each codec gets only one writer, unless `OTTLA_ALL_WRITERS` is set. `.ci/long` sets it.

mod readers;
mod writers;

use std::fs;

use ottla_protocol::ErrorCode;
use ottla_records::Compression;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{
    Signal, eventually,
    mqtt::client::{Client, Message},
};
use serde_json::json;

use self::writers::Writer;
use crate::{
    cluster_import::site::Site,
    http::{
        queues::{ACCEPT, Member, REJECT, RESEND, client, post},
        traffic::cases,
        web::Web,
    },
};

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

#[test]
fn smallest_budget() {
    cross(32, 4, &[Compression::None, Compression::Gzip], &Web::start);
}

#[test]
fn default_budget() {
    cross(256, 4, &[Compression::Zstd], &Web::start);
}

#[test]
fn mqtt_starts_with_a_retained_message_from_a_larger_budget() {
    let mqtt = ["--mqtt", "127.0.0.1:0", "--memory"];
    let web = Web::start(&[&mqtt[..], &["1GiB", "--set", "mqtt.max.packet.bytes=25000000"]].concat());
    for (topic, bytes) in [("large", 24_000_000), ("small", 3)] {
        writers::device(&web, topic).publish(&Message::retained(topic, "x".repeat(bytes), 1));
    }
    web.broker.stop(Signal::TERM);
    let web = Web::start_in(web.dir, &[&mqtt[..], &["32MiB", "--listen", "127.0.0.1:0"]].concat());
    let mut subscriber = writers::device(&web, "subscriber");
    subscriber.subscribe("small", 1);
    assert_eq!(subscriber.take().text(), "xxx");
}

mod cluster {
    use super::*;

    #[test]
    #[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
    fn both_budgets() {
        for budget_mib in [32, 256] {
            let site = Site::new();
            cross(budget_mib, 8, &CODECS, &|args| {
                let [web] = site.start_with(args);
                web
            });
        }
    }
}

/// The largest batch takes one of `batch_parts` of the budget without the quarter for MQTT.
fn cross(budget_mib: usize, batch_parts: usize, sample: &[Compression], start: &dyn Fn(&[&str]) -> Web) {
    let args = format!(
        "--memory {budget_mib}MiB --mqtt 127.0.0.1:0 --set mqtt.topic=t --set message.max.bytes=100000000"
    );
    let mut run = Run::new(start(&Vec::from_iter(args.split(' '))));
    let budget = budget_mib << 20;
    let has_all = readers::is_long_run();
    let record_bytes_max = (budget / 8).max(8 << 20);
    let codecs = if has_all { &CODECS[..] } else { sample_or_full(sample, &CODECS[..]) };
    for (codec, usual_writer) in CODECS.into_iter().zip(Writer::ALL).filter(|(it, _)| codecs.contains(it)) {
        let name = if codec == Compression::None { "uncompressed" } else { codec.name() };
        for topic in ["t", "dlq.q"] {
            client(&run.web, &format!("config set --topic {topic} compression.type={name}"));
        }
        for writer in Writer::ALL.into_iter().filter(|it| has_all || *it == usual_writer) {
            // The limits for a packet and for an uncompressed batch can be lower.
            let limit = match (writer, codec) {
                (Writer::Mqtt, _) => 1_000_000,
                (Writer::Http, _) | (_, Compression::None) => {
                    record_bytes_max.min(budget / 4 * 3 / batch_parts)
                }
                _ => record_bytes_max,
            };
            println!("{budget_mib} MiB, {codec:?}, {writer:?}");
            run.check_below(writer, codec, limit - 1024);
        }
    }
    assert_eq!(cases(&run.web, "record-too-large"), 0.0);
    client(&run.web, "config set --topic t compression.type=producer");
    for codec in codecs.iter().filter(|it| **it != Compression::None) {
        run.check_above(*codec, record_bytes_max + (128 << 10));
    }
    assert_eq!(cases(&run.web, "record-too-large"), 1.0);
    run.check_peak_memory(budget_mib);
}

/// A broker with the topic `t`, a schedule into it, a subscriber, and a queue whose dead letters go to `dlq.q`.
struct Run {
    web: Web,
    subscriber: Client,
    member: Member,
    /// The ends of the two topics.
    records: i64,
    letters: i64,
}

impl Run {
    fn new(web: Web) -> Self {
        client(&web, "topic create dlq.q -p 1 --set errors.deadletterqueue.group.enable=true");
        client(&web, "topic create later -p 1 --set schedule.target=t");
        let letters =
            "errors.deadletterqueue.topic.name=dlq.q errors.deadletterqueue.copy.record.enable=true";
        client(&web, &format!("config set --group q share.auto.offset.reset=earliest {letters}"));
        let mut subscriber = writers::device(&web, "subscriber");
        subscriber.subscribe("k", 1);
        Self { member: Member::join(&web), web, subscriber, records: 0, letters: 0 }
    }

    /// The record is written, becomes a dead letter, and is sent again. All readers get it each time.
    fn check_below(&mut self, writer: Writer, codec: Compression, bytes: usize) {
        let value = format!("{:08}", self.records).repeat(bytes / 8);
        writer.write(&self.web, codec, &value);
        self.read_next(codec, &value, REJECT);
        readers::check_stored(&self.web, "dlq.q", self.letters - 1, codec, &value);
        assert_eq!(post(&self.web, RESEND, json!({}))["sent"], 1);
        self.read_next(codec, &value, ACCEPT);
    }

    fn read_next(&mut self, codec: Compression, value: &str, answer: i8) {
        assert!(self.subscriber.take().payload == value.as_bytes());
        readers::check_stored(&self.web, "t", self.records, codec, value);
        self.answer_next(answer);
    }

    fn answer_next(&mut self, answer: i8) {
        assert_eq!(self.member.take(), [self.records]);
        self.member.answer(&[(self.records, answer)]);
        self.records += 1;
        self.letters += i64::from(answer == REJECT);
        assert!(eventually(|| self.web.get("/api/v1/topics/dlq.q")["records"] == self.letters));
    }

    /// A schedule refuses the record. A plain topic stores it unopened, and whoever must open it gives the same error.
    fn check_above(&mut self, codec: Compression, bytes: usize) {
        let value = "x".repeat(bytes);
        let offset = self.records;
        assert_eq!(writers::produce(&self.web, "later", codec, &value), ErrorCode::MESSAGE_TOO_LARGE);
        Writer::Kafka.write(&self.web, codec, &value);
        readers::check_unopened(&self.web, "t", offset, codec, &value);
        self.answer_next(REJECT);
        let error = format!("the record at offset {offset} needs a memory.budget of at least");
        for (topic, offset) in [("t", offset), ("dlq.q", self.letters - 1)] {
            let lines = readers::search(&self.web, topic, offset, false);
            assert!(lines.contains(&error), "{topic}: {lines:.2000}");
        }
        // The subscriber skips only that record.
        Writer::Kafka.write(&self.web, codec, "next");
        self.read_next(codec, "next", ACCEPT);
    }

    /// Large records alone must need far less than the sum of all limits.
    fn check_peak_memory(&self, budget_mib: usize) {
        let number_after = |text: &str, words: &str| -> usize {
            text.rsplit_once(words).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
        };
        let status = fs::read_to_string(self.web.broker.proc("status")).unwrap();
        let peak_mib = (number_after(&status, "VmHWM:") - number_after(&status, "RssFile:")) >> 10;
        assert!(peak_mib <= budget_mib + 96, "the peak is {peak_mib} MiB");
    }
}
