//! Queues in the API, the metrics and the findings, and in the commands for a broker's files.

use std::{fs, path::Path};

use ottla_protocol::{
    ErrorCode, Uuid,
    messages::{
        share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest},
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};
use ottla_records::Compression;
use ottla_testing_internal::{Signal, TestClient, eventually};
use serde_json::{Value, json};

use super::{
    api::records::append_values,
    traffic::{cases, scrape},
    web::Web,
};
use crate::serve::process::{binary, dir};

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
/// A time in the year 2100.
const LATER: i64 = 4_102_444_800_000;
const GROUP: &str = "/api/v1/groups/q";
pub const LETTERS: &str = "/api/v1/groups/q/dead-letters";
pub const RESEND: &str = "/api/v1/groups/q/dead-letters/resend";

/// A member of the share group `q`, in partition 0 of the topic `t`.
pub struct Member {
    client: TestClient,
    topic: Uuid,
    epoch: i32,
}

impl Member {
    pub fn join(web: &Web) -> Self {
        let mut client = web.broker.client();
        let topic = client.call(1, &heartbeat(0)).assignment.unwrap().topic_partitions[0].topic_id;
        Self { client, topic, epoch: 0 }
    }

    /// Waits for records, and returns their offsets.
    pub fn take(&mut self) -> Vec<i64> {
        self.fetch(&[], 500, 60_000)
    }

    pub fn answer(&mut self, answers: &[(i64, i8)]) {
        self.fetch(answers, 0, 0);
    }

    /// Answers this many deliveries, and returns their sorted offsets.
    pub fn work(&mut self, count: usize, outcome: fn(i64) -> i8) -> Vec<i64> {
        let mut all = Vec::new();
        while all.len() < count {
            let offsets = self.take();
            assert!(!offsets.is_empty(), "after {} deliveries", all.len());
            self.answer(&Vec::from_iter(offsets.iter().map(|&it| (it, outcome(it)))));
            all.extend(offsets);
        }
        all.sort_unstable();
        all
    }

    pub fn leave(mut self) {
        assert_eq!(self.client.call(1, &heartbeat(-1)).error_code, ErrorCode::NONE);
    }

    fn fetch(&mut self, answers: &[(i64, i8)], max_records: i32, max_wait_ms: i32) -> Vec<i64> {
        let batches = answers.iter().map(|&(offset, kind)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        });
        let partitions =
            vec![FetchPartition { acknowledgement_batches: batches.collect(), ..Default::default() }];
        let request = ShareFetchRequest {
            group_id: Some("q".into()),
            member_id: Some("m".into()),
            share_session_epoch: self.epoch,
            max_records,
            max_wait_ms,
            topics: vec![FetchTopic { topic_id: self.topic, partitions, ..Default::default() }],
            ..Default::default()
        };
        self.epoch += 1;
        let response = self.client.call(2, &request);
        let partitions = Vec::from_iter(response.responses.iter().flat_map(|it| &it.partitions));
        let codes = partitions.iter().flat_map(|it| [it.error_code, it.acknowledge_error_code]);
        assert!(codes.chain([response.error_code]).all(|it| it == ErrorCode::NONE), "{response:?}");
        partitions
            .iter()
            .flat_map(|it| &it.acquired_records)
            .flat_map(|it| it.first_offset..=it.last_offset)
            .collect()
    }
}

/// Lets a new member [work](Member::work), and closes its connection.
pub fn work(web: &Web, count: usize, outcome: fn(i64) -> i8) -> Vec<i64> {
    Member::join(web).work(count, outcome)
}

fn heartbeat(member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let group_id = "q".into();
    let member_id = "m".into();
    let subscribed_topic_names = Some(vec!["t".into()]);
    ShareGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        subscribed_topic_names,
        ..Default::default()
    }
}

/// Runs a command that must succeed, and returns its output.
fn run(dir: &Path, line: &str) -> String {
    let output = binary().current_dir(dir).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// The same for a command that connects to the broker.
pub fn client(web: &Web, line: &str) -> String {
    run(web.dir.path(), &format!("{line} -b {}", web.broker.addresses[0]))
}

pub fn post(web: &Web, path: &str, body: Value) -> Value {
    let (status, answer) = web.call("POST", path, &body);
    assert_eq!(status, 200, "{path}: {answer}");
    answer
}

/// The records of a topic's partition 0, each as its value and the values of its headers.
pub fn records(web: &Web, topic: &str) -> Vec<String> {
    let path = format!("/api/v1/topics/{topic}/records?order=oldest&partition=0");
    let text = web.request("GET", &path, &[], &[]).body_mut().read_to_string().unwrap();
    let lines = text.lines().map(|line| line.parse::<Value>().unwrap()).filter(|it| it["type"] == "record");
    let words = |record: Value| {
        // These differ from run to run.
        let is_identity = |it: &Value| {
            ["__dlq.errors.topic.id", "__dlq.errors.timestamp"].iter().any(|name| it["name"] == *name)
        };
        let parts = [&record]
            .into_iter()
            .chain(record["headers"].as_array().unwrap().iter().filter(|it| !is_identity(it)));
        Vec::from_iter(parts.filter_map(|it| it["value"]["text"].as_str())).join(" ")
    };
    lines.map(words).collect()
}

/// The number of records that wait for each topic.
pub fn waiting(web: &Web) -> Value {
    let items = web.get("/api/v1/waiting-records")["items"].take();
    items.as_array().unwrap().iter().map(|it| json!([it["topic"], it["kind"], it["records"]])).collect()
}

/// Of five records, the member has accepted 0 and 3, and rejected 1. The letter waits for the missing topic `dlq.q`, and three
/// scheduled records wait for the missing topic `out`.
pub fn fill(web: &Web, group_settings: &str) -> Member {
    client(web, "topic create t -p 1");
    client(web, "topic create later -p 1 --set schedule.target=out");
    let settings = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.q";
    client(web, &format!("config set --group q {settings} {group_settings}"));
    let record = |value: &str, name: &str, header: String| json!({"value": value, "headers": [{"name": name, "value": header}]});
    let records = ["a", "b", "c", "d", "e"].map(|it| record(it, "h", it.to_uppercase()));
    post(web, "/api/v1/topics/t/records", json!({"records": records}));
    let records =
        [("x", 0), ("y", LATER), ("z", 0)].map(|(it, due)| record(it, "deliver-at", due.to_string()));
    post(web, "/api/v1/topics/later/records", json!({"records": records}));
    let mut member = Member::join(web);
    assert_eq!(member.take(), [0, 1, 2, 3, 4]);
    member.answer(&[(0, ACCEPT), (1, REJECT), (3, ACCEPT)]);
    assert!(eventually(|| waiting(web) == json!([["dlq.q", "dead_letters", 1], ["out", "scheduled", 3]])));
    member
}

/// Checks that a broker continues where [`fill`] has ended.
pub fn check_continues(web: &Web) {
    assert_eq!(waiting(web), json!([["dlq.q", "dead_letters", 1], ["out", "scheduled", 3]]));
    assert_eq!(web.get(GROUP)["type"], "share");
    assert_eq!(Member::join(web).take(), [2, 4]);
    client(web, "topic create out dlq.q -p 1 --set errors.deadletterqueue.group.enable=true");
    assert!(eventually(|| waiting(web) == json!([["out", "scheduled", 1]])));
    assert_eq!(records(web, "out"), ["x 0", "z 0"]);
    assert_eq!(records(web, "dlq.q"), ["t 0 1 q 1 Offset rejected by client."]);
}

#[test]
fn the_backlog_is_the_lag_and_can_be_reset() {
    let web = Web::start(&[]);
    let member = fill(&web, "share.retry.backoff.ms=0");
    assert_eq!(
        web.get("/api/v1/topics/later/deletion")["warnings"][1],
        "Deleting topic later cancels its scheduled records, so they never arrive. Waiting records: 3."
    );
    let group = web.get(GROUP);
    let offset = web.get(&format!("{GROUP}/offsets"))["items"][0].take();
    assert_eq!(json!([group["type"], group["lag"], group["in_flight"]]), json!(["share", 2, 2]));
    assert!((1..600_000).contains(&group["oldest_ms"].as_i64().unwrap()));
    assert_eq!(
        json!([offset["offset"], offset["end"], offset["lag"], offset["in_flight"]]),
        json!([2, 5, 2, 2])
    );
    assert!(eventually(|| web.get("/api/v1/topics/t")["groups"] == json!([{"id": "q", "lag": 2}])));
    let samples = scrape(&web);
    for (name, value) in [
        (r#"group_lag_records{group="q",topic="t"}"#, 2.0),
        (r#"queue_in_flight_records{group="q",topic="t"}"#, 2.0),
        (r#"queue_waiting_records{kind="scheduled"}"#, 3.0),
        (r#"queue_held_records{kind="dead_letters"}"#, 1.0),
    ] {
        assert_eq!(samples[&format!("ottla_{name}")], value, "{name}");
    }
    assert!(samples[r#"ottla_queue_oldest_seconds{group="q",topic="t"}"#] > 0.0);
    assert!(samples[r#"ottla_memory_bytes{use="queues"}"#] > 0.0);

    let path = format!("{GROUP}/offsets");
    let reset = json!({"to": {"shift": -1}});
    assert_eq!(web.call("POST", &path, &reset).0, 409);
    member.leave();
    assert_eq!(
        post(&web, &path, reset)["changes"],
        json!([{"topic": "t", "partition": 0, "old": 2, "new": 1, "again": 2}])
    );
    assert_eq!(web.get("/api/v1/groups")["items"][0]["lag"], 4);
    assert_eq!(Member::join(&web).take(), [1, 2, 3, 4]);
}

#[test]
fn a_finding_frees_the_letters_and_each_is_sent_again_once() {
    let web = Web::start(&[]);
    let mut member = fill(&web, "errors.deadletterqueue.copy.record.enable=false");
    assert_eq!(web.get(LETTERS)["waiting"]["obstacle"], "the topic does not exist");
    let findings = web.get("/api/v1/findings")["items"].take();
    let title = "Dead letters cannot reach their topic: dlq.q";
    let finding = findings.as_array().unwrap().iter().find(|it| it["title"] == title).unwrap();
    assert_eq!((&finding["kind"], cases(&web, "dead-letters-blocked")), (&json!("held_records"), 1.0));
    run(web.dir.path(), finding["command"].as_str().unwrap().strip_prefix("ottla ").unwrap());
    assert_eq!(cases(&web, "dead-letters-blocked"), 0.0);
    member.answer(&[(2, REJECT)]);
    assert!(eventually(|| records(&web, "dlq.q").len() == 2));
    let letter = |group: &str, topic: &str, offset: &str, value: Value| {
        let headers = [("group", group), ("topic", topic), ("partition", "0"), ("offset", offset)];
        let headers =
            headers.map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
        json!({"value": value, "headers": headers})
    };
    let more = [
        letter("other", "t", "0", json!("of another group")),
        letter("q", "later", "0", json!("of a topic that the group does not read")),
        letter("q", "t", "99", Value::Null),
        letter("q", "t", "0", json!("copy")),
        json!({"value": "no letter"}),
    ];
    post(&web, "/api/v1/topics/dlq.q/records", json!({"records": more}));
    let items = web.get(LETTERS)["items"].take();
    assert_eq!(
        Value::from_iter(items.as_array().unwrap().iter().map(|it| it["offset"].clone())),
        json!([0, 1, 3, 4, 5])
    );
    assert_eq!(items[0]["source"], json!({"topic": "t", "partition": 0, "offset": 1}));

    assert_eq!(web.call("POST", RESEND, &json!({"preview": true})).0, 400);
    let unread = json!({"letters": [{"partition": 0, "offset": 3}]});
    assert_eq!(web.call("POST", RESEND, &unread).0, 409);
    assert_eq!(post(&web, &format!("{LETTERS}/discard"), unread)["discarded"], 1);
    let send = || web.call("POST", RESEND, &json!({}));
    let mut answers =
        std::thread::scope(|scope| [scope.spawn(send), scope.spawn(send)].map(|it| it.join().unwrap()));
    answers.sort_by_key(|it| it.0);
    let counts = answers.map(|(status, it)| json!([status, it["sent"], it["skipped"], it["more"]]));
    assert_eq!(counts, [json!([200, 0, 0, false]), json!([409, 3, 1, false])]);
    assert_eq!(records(&web, "t")[5..], ["b B", "c C", "copy"]);
    assert_eq!(web.get(LETTERS)["items"], json!([]));
}

#[test]
fn the_letter_of_a_view_stays_open_and_stops_no_other() {
    let web = Web::start(&[]);
    fill(&web, "errors.deadletterqueue.copy.record.enable=true").leave();
    client(&web, "topic create ledger --set order.view=view");
    post(&web, "/api/v1/topics/ledger/records", json!({"records": [{"value": "x"}]}));
    client(&web, "consume view --share q -n 1");
    client(&web, "topic create dlq.q -p 1");
    let headers = [("group", "q"), ("topic", "view"), ("partition", "0"), ("offset", "0")]
        .map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
    post(&web, "/api/v1/topics/dlq.q/records", json!({"records": [{"value": "x", "headers": headers}]}));
    client(&web, "config set --topic dlq.q errors.deadletterqueue.group.enable=true");
    assert!(eventually(|| records(&web, "dlq.q").len() == 2));
    let (status, answer) = web.call("POST", RESEND, &json!({}));
    assert!(status == 409 && answer["error"].as_str().unwrap().ends_with("sent before that: 1"), "{answer}");
    assert_eq!(web.get(LETTERS)["total"], 1);
}

/// Rejects a record, deletes its topic, and creates it again with other records. Then it sends the letter again.
fn check_new_source(has_copy: bool, expected: &[&str]) {
    let web = Web::start(&[]);
    fill(&web, &format!("errors.deadletterqueue.copy.record.enable={has_copy}")).leave();
    client(&web, "topic create dlq.q --set errors.deadletterqueue.group.enable=true");
    assert!(eventually(|| web.get(LETTERS)["items"][0]["has_copy"] == has_copy));
    client(&web, "topic delete t --yes");
    client(&web, "topic create t -p 1");
    post(&web, "/api/v1/topics/t/records", json!({"records": [{"value": "x"}, {"value": "y"}]}));
    assert_eq!(client(&web, "consume t --share q -n 2"), "x\ny\n");
    let (status, answer) = web.call("POST", RESEND, &json!({}));
    assert_eq!(json!([status, answer["skipped"]]), if has_copy { json!([200, 0]) } else { json!([409, 1]) });
    assert_eq!(records(&web, "t"), expected);
}

#[test]
fn a_copy_is_sent_with_its_headers_without_the_original() {
    check_new_source(true, &["x", "y", "b B"]);
}

#[test]
fn a_record_of_a_later_topic_is_not_taken_for_the_original() {
    check_new_source(false, &["x", "y"]);
}

#[test]
fn an_original_from_a_clock_that_is_ahead_is_sent_again() {
    let web = Web::start(&[]);
    let mut member = fill(&web, "errors.deadletterqueue.copy.record.enable=false");
    client(&web, "topic create dlq.q -p 1 --set errors.deadletterqueue.group.enable=true");
    client(&web, &format!("config set --topic t message.timestamp.after.max.ms={LATER}"));
    fs::write(web.dir.path().join("in"), json!({"value": "ahead", "timestamp": LATER}).to_string()).unwrap();
    client(&web, "produce t --json in");
    assert_eq!(member.take(), [5]);
    member.answer(&[(5, REJECT)]);
    assert!(eventually(|| records(&web, "dlq.q").len() == 2));
    post(&web, RESEND, json!({}));
    assert_eq!(records(&web, "t")[6..], ["b B", "ahead"]);
}

#[test]
fn sending_again_needs_read_on_the_letters_and_write_on_the_source() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --listen SASL_PLAINTEXT://127.0.0.1:0 --set admin.password=secret \
                --set super.users=User:ANONYMOUS;User:admin";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    web.log_in("admin", "secret");
    fill(&web, "errors.deadletterqueue.copy.record.enable=true");
    client(&web, "topic create dlq.q --set errors.deadletterqueue.group.enable=true");
    assert!(eventually(|| web.get(LETTERS)["items"][0]["preview"] == "b"));
    assert_eq!(web.call("POST", "/api/v1/users", &json!({"name": "u", "password": "secret"})).0, 201);
    web.log_in("u", "secret");
    assert_eq!(waiting(&web), json!([]));
    for (missing, rule) in [
        ("DESCRIBE on GROUP", "describe --group q"),
        ("READ on TOPIC", "read --topic dlq.q"),
        ("WRITE on TOPIC", "write --topic t"),
    ] {
        let (status, answer) = web.call("POST", RESEND, &json!({}));
        assert!(status == 403 && answer["error"].as_str().unwrap().contains(missing), "{answer}");
        assert_eq!(web.status(LETTERS), if missing.starts_with("WRITE") { 200 } else { 403 });
        client(&web, &format!("acl add --user u --operation {rule}"));
    }
    assert_eq!(post(&web, RESEND, json!({}))["sent"], 1);
    web.log_in("admin", "secret");
    assert_eq!(records(&web, "t")[5..], ["b B"]);
}

#[test]
fn a_backup_keeps_queues_and_an_export_names_what_stays_behind() {
    let web = Web::start(&[]);
    let copy = dir();
    let _member = fill(&web, "share.retry.backoff.ms=7");
    let Web { broker, dir: home, .. } = web;
    run(home.path(), "storage backup backup");
    broker.stop(Signal::TERM);
    run(copy.path(), &format!("storage restore {}/backup", home.path().display()));
    check_continues(&Web::start_in(copy, &["--listen", "127.0.0.1:0"]));

    run(home.path(), "storage check ottla-data");
    let dump = run(home.path(), "storage dump ottla-data/state.db");
    for part in [
        r#"id="q" kind=share"#,
        "partition=0 start=2 finished=1",
        "partition=0 position=3",
        "kind=scheduled records=3",
    ] {
        assert!(dump.contains(part), "{part} is not in {dump}");
    }
    let refused = binary().current_dir(&home).args(["storage", "export", "kafka"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("Nothing was exported; --accept-loss"));
    let output = run(home.path(), "storage export kafka --accept-loss");
    for part in [
        "later: dropped schedule.target=out",
        "--group=q --reset-offsets --from-file",
        "share-group-1.csv --execute # delivers 1 finished record again",
        "warning: dlq.q: Kafka will never get 1 dead letter",
        "warning: out: Kafka will never get 3 scheduled records",
        "the offsets of 0 groups",
    ] {
        assert!(output.contains(part), "{part} is not in {output}");
    }
    let read = |name: &str| fs::read(home.path().join("kafka").join(name)).unwrap();
    assert_eq!(read("share-group-1.csv"), b"t,0,2\n");
    let metadata = read("__cluster_metadata-0/00000000000000000000.log");
    assert!(!["schedule.", "share."].iter().any(|it| String::from_utf8_lossy(&metadata).contains(it)));

    // Changes the header of a waiting record, and keeps the checksum of its page right.
    let sql = "UPDATE forwards SET batch = unhex(replace(hex(batch), hex('__dlq.errors.group'), hex('-_dlq.errors.group')))";
    ottla_storage_state::edit(&home.path().join("ottla-data/state.db"), sql).unwrap();
    let output = binary().current_dir(&home).args(["storage", "check", "ottla-data"]).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("table forwards has 1 damaged batches"),
        "{output:?}"
    );
}

#[test]
fn schema_validation_stops_no_letter_but_keeps_it_open_on_the_way_back_and_is_not_exported() {
    let web = Web::start(&[]);
    let validation = "confluent.value.schema.validation=true";
    let _member = fill(&web, "errors.deadletterqueue.copy.record.enable=true");
    client(
        &web,
        &format!("topic create dlq.q --set errors.deadletterqueue.group.enable=true --set {validation}"),
    );
    assert!(eventually(|| web.get(LETTERS)["items"][0]["preview"] == "b"));
    client(&web, &format!("config set --topic t {validation}"));
    assert_eq!(web.call("POST", RESEND, &json!({})).0, 409);
    assert_eq!(web.get(LETTERS)["total"], 1);
    assert_eq!([records(&web, "t").len(), records(&web, "dlq.q").len()], [5, 1]);

    let Web { broker, dir: home, .. } = web;
    broker.stop(Signal::TERM);
    let output = run(home.path(), "storage export kafka --accept-loss");
    assert!(output.contains(&format!("t: dropped {validation}")), "{output}");
}

#[test]
fn the_doctor_and_the_findings_name_a_stalled_group_and_the_limit_of_waiting_records() {
    let web = Web::start(&[]);
    let mut member = fill(&web, "share.retry.backoff.ms=3600000 share.partition.max.record.locks=100");
    post(&web, "/api/v1/topics/t/records", json!({"records": vec![json!({"value": "x"}); 200]}));
    let failures = Vec::from_iter(member.take().into_iter().map(|it| (it, RELEASE)));
    member.answer(&failures);
    client(&web, "config set --broker 0 queue.waiting.bytes=1");
    let findings = web.get("/api/v1/findings").to_string();
    assert!(findings.contains("stalled_queue") && findings.contains("waiting_limit"), "{findings}");
    let doctor = ["doctor", "--max-lag", "1", "-o", "plain", "-b", &web.broker.addresses[0].to_string()];
    let report = String::from_utf8(binary().args(doctor).output().unwrap().stdout).unwrap();
    let found =
        ["queue-stalled\tq\tstalled partitions: 1", "queue-space\tbroker 0", "memory-short", "\tbacklog\t"]
            .map(|it| report.matches(it).count());
    assert_eq!(found, [1, 1, 0, 0], "{report}");
    client(&web, "config unset --broker 0 queue.waiting.bytes");
    client(&web, "config set --group q share.retry.backoff.ms=10");
    assert!(eventually(|| {
        member.take();
        cases(&web, "queue-stalled") + cases(&web, "queue-space") == 0.0
    }));
}

#[test]
fn a_first_record_from_the_future_that_fits_only_compressed_is_sent_again() {
    let web = Web::start(&[]);
    let value = "x".repeat(3000);
    client(
        &web,
        &format!(
            "topic create t dlq.q -p 1 --set errors.deadletterqueue.group.enable=true --set message.timestamp.after.max.ms={LATER}"
        ),
    );
    client(
        &web,
        "config set --group q share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.q",
    );
    fs::write(web.dir.path().join("in"), json!({"value": value, "timestamp": LATER}).to_string()).unwrap();
    client(&web, "produce t --json in");
    client(&web, "config set --topic t max.message.bytes=1000");
    let mut member = Member::join(&web);
    assert_eq!(member.take(), [0]);
    member.answer(&[(0, REJECT)]);
    assert!(eventually(|| records(&web, "dlq.q").len() == 1));
    assert_eq!(post(&web, RESEND, json!({}))["sent"], 1);
    assert_eq!(client(&web, "consume t --share q -n 1"), value + "\n");
}

/// Rejects three records, of which the second has this size.
fn reject_large(web: &Web, has_copy: bool, (compression, codec): (Compression, &str), bytes: usize) {
    let settings = "--set errors.deadletterqueue.group.enable=true --set retention.ms=-1 --set max.message.bytes=8100000";
    client(web, &format!("topic create t dlq.q -p 1 {settings} --set compression.type={codec}"));
    let settings = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.q";
    client(
        web,
        &format!("config set --group q {settings} errors.deadletterqueue.copy.record.enable={has_copy}"),
    );
    let mut member = Member::join(web);
    for (offset, size) in (0..).zip([1, bytes, 2]) {
        append_values(web, compression, &[&"x".repeat(size)]);
        assert_eq!(member.take(), [offset]);
        member.answer(&[(offset, REJECT)]);
        assert!(eventually(|| web.get("/api/v1/topics/dlq.q")["records"] == offset + 1));
    }
}

#[test]
fn the_smallest_budget_lists_a_large_letter_and_sends_it_again_with_the_codec_of_its_topic() {
    let plain = (Compression::None, "producer");
    let lz4 = (Compression::Lz4, "lz4");
    for (has_copy, codec) in [(true, plain), (true, lz4), (false, lz4)] {
        let web = Web::start(&["--memory", "32MiB"]);
        reject_large(&web, has_copy, codec, 8_000_000);
        assert_eq!(web.get(LETTERS)["items"][1]["has_copy"], has_copy);
        while web.call("POST", RESEND, &json!({})).1["more"] == true {}
        let sizes = Vec::from_iter(client(&web, "consume t --share q -n 3").lines().map(str::len));
        assert_eq!(sizes, [1, 8_000_000, 2]);
        assert_eq!(web.get("/api/v1/topics/t")["bytes"].as_u64().unwrap() < 1_000_000, codec == lz4);
    }
}

/// Lowers the budget, so that the second of three rejected records is too large. Then it sends the letters again.
fn check_large_letter(has_copy: bool, topic: &str) {
    let web = Web::start(&[]);
    reject_large(&web, has_copy, (Compression::Lz4, "lz4"), 9 << 20);
    let Web { broker, dir, .. } = web;
    broker.stop(Signal::TERM);
    let web = Web::start_in(dir, &["--listen", "127.0.0.1:0", "--memory", "32MiB"]);
    assert_eq!(web.get(LETTERS)["items"][0]["offset"], 0);
    let error = format!("{topic}-0: the record at offset 1 needs a memory.budget of at least 73 MiB");
    for sent in ["; letters that were sent before that: 1", ""] {
        let (status, answer) = web.call("POST", RESEND, &json!({}));
        assert_eq!(json!([status, answer["error"]]), json!([409, format!("{error}{sent}")]));
    }
    post(&web, &format!("{LETTERS}/discard"), json!({"letters": [{"partition": 0, "offset": 1}]}));
    assert_eq!(post(&web, RESEND, json!({}))["sent"], 1);
}

#[test]
fn a_letter_that_is_too_large_to_read_is_named_and_stays_unsent() {
    check_large_letter(true, "dlq.q");
}

#[test]
fn an_original_that_is_too_large_to_decompress_is_not_taken_for_gone() {
    check_large_letter(false, "t");
}
