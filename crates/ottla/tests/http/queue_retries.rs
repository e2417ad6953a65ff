//! A retry sends the right job of each letter, and only once.

use std::{fs, io::Write, net::TcpStream};

use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_testing_internal::{Signal, eventually};
use serde_json::{Value, json};

use super::{
    queues::{LETTERS, Member, REJECT, RESEND, client, post, records, waiting, work},
    web::Web,
};

fn start(has_copies: bool) -> Web {
    let web = Web::start(&["--set", "offset.metadata.max.bytes=32000"]);
    client(
        &web,
        "topic create t dlq.q -p 1 --set errors.deadletterqueue.group.enable=true --set retention.ms=-1",
    );
    let settings = "share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.q";
    client(
        &web,
        &format!("config set --group q {settings} errors.deadletterqueue.copy.record.enable={has_copies}"),
    );
    web
}

fn produce(web: &Web, topic: &str, records: impl IntoIterator<Item = Value>) {
    let lines = String::from_iter(records.into_iter().map(|it| format!("{it}\n")));
    fs::write(web.dir.path().join("in"), lines).unwrap();
    client(web, &format!("produce {topic} --json in"));
}

/// Writes letters with the values 0, 1, and so on. The group begins its topic with one accepted job.
fn fill(web: &Web, count: usize) {
    produce(web, "t", [json!({"value": "first"})]);
    client(web, "consume t --share q -n 1");
    let headers = [("group", "q"), ("topic", "t"), ("partition", "0"), ("offset", "0")]
        .map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
    produce(web, "dlq.q", (0..count).map(|it| json!({"value": it.to_string(), "headers": headers})));
}

fn end(web: &Web) -> u64 {
    let path = "/api/v1/topics/t/partitions";
    web.get(path)["items"][0]["end"].as_u64().unwrap()
}

#[test]
fn kills_during_a_retry_neither_repeat_nor_lose_a_job() {
    const JOBS: u64 = 10_000;
    let mut web = start(true);
    fill(&web, JOBS as usize);
    for _ in 0..6 {
        let before = end(&web);
        let address = web.url.strip_prefix("http://").unwrap();
        let mut connection = TcpStream::connect(address).unwrap();
        write!(connection, "POST {RESEND} HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{{}}")
            .unwrap();
        assert!(eventually(|| end(&web) > before.min(JOBS)));
        let Web { broker, dir, .. } = web;
        broker.signal(Signal::KILL);
        drop(broker);
        web = Web::start_in(dir, &["--listen", "127.0.0.1:0"]);
    }
    client(&web, "queue retry q");
    assert!(eventually(|| waiting(&web) == json!([])));
    let expected = String::from_iter((0..JOBS).map(|it| format!("{it}\n")));
    assert!(client(&web, "consume t --from 1 --until end") == expected, "the topic ends at {}", end(&web));
}

#[test]
fn a_letter_is_retried_alone_after_thousands_of_scattered_ones() {
    let web = start(true);
    fill(&web, 16_000);
    // The mark of 7,499 discards with odd offsets fills one commit.
    let metadata = format!("handled{}", " 1 1".repeat(7499));
    let request = OffsetCommitRequest {
        group_id: "ottla-resend.q".into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "dlq.q".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_metadata: Some(metadata.into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert!(web.broker.client().call(8, &request).topics[0].partitions[0].error_code.is_none());
    let handle = |action: &str, offsets: &[i64]| {
        let letters = Vec::from_iter(offsets.iter().map(|it| json!({"partition": 0, "offset": it})));
        web.call("POST", &format!("{LETTERS}/{action}"), &json!({"letters": letters}))
    };
    assert_eq!(handle("discard", &[15_199]).1["discarded"], 1);
    for sent in [1, 0] {
        let (status, answer) = handle("resend", &[1, 15_199, 15_999]);
        assert_eq!(json!([status, answer["sent"]]), json!([404, sent]));
    }
    assert_eq!(records(&web, "t"), ["first", "15999"]);
    assert!(client(&web, "group list").contains("ottla-resend.q (part 2)"));
    assert_eq!(client(&web, "queue discard q --all -y"), "Letters discarded: 8499.\n");
    assert!(!client(&web, "group list").contains("part 2"));
}

#[test]
fn a_retry_reaches_only_the_confirmed_groups_and_the_letters_of_its_plan() {
    let web = start(true);
    fill(&web, 2);
    let add_group =
        |id: &str| post(&web, &format!("/api/v1/groups/{id}/offsets"), json!({"topic": "t", "to": "latest"}));
    add_group("billing");
    assert_eq!(web.call("POST", RESEND, &json!({})).0, 409);
    let plan = post(&web, RESEND, json!({"dry_run": true}));
    assert_eq!(json!([plan["count"], plan["more"], plan["other_groups"]]), json!([2, false, ["billing"]]));

    fill(&web, 3);
    add_group("audit");
    let mut confirmation = json!({"bounds": plan["bounds"], "other_groups": plan["other_groups"]});
    let (status, answer) = web.call("POST", RESEND, &confirmation);
    assert!(status == 409 && answer["error"].as_str().unwrap().contains(": audit;"), "{answer}");
    confirmation["other_groups"] = json!(["audit", "billing"]);
    assert_eq!(post(&web, RESEND, confirmation)["sent"], 2);
    assert_eq!(web.get(LETTERS)["total"], 3);
}

#[test]
fn refused_letters_stay_open_and_stop_no_other() {
    let web = start(true);
    produce(&web, "t", [json!({"value": "first"})]);
    client(&web, "consume t --share q -n 1");
    let headers = [("group", "q"), ("topic", "t"), ("partition", "0"), ("offset", "0")]
        .map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
    let has_key = |at: usize| at % 400 != 1;
    produce(
        &web,
        "dlq.q",
        (0..1000)
            .map(|at| json!({"key": has_key(at).then(|| at.to_string()), "value": "v", "headers": headers})),
    );
    client(&web, "config set --topic t cleanup.policy=compact,delete --yes");
    let open = || {
        Value::from_iter(web.get(LETTERS)["items"].as_array().unwrap().iter().map(|it| it["offset"].clone()))
    };
    let refusal = |body: Value| {
        let (status, answer) = web.call("POST", RESEND, &body);
        assert_eq!(status, 409, "{answer}");
        answer["error"].as_str().unwrap().to_owned()
    };
    assert!(
        refusal(json!({"letters": [{"partition": 0, "offset": 401}]})).contains(": 1 (the first is 0:401: ")
    );
    // A busy broker needs several requests.
    assert!(eventually(
        || refusal(json!({})).contains(": 3 (the first is 0:1: ") && open() == json!([1, 401, 801])
    ));
    client(&web, "config set --topic t cleanup.policy=delete");
    assert_eq!(post(&web, RESEND, json!({}))["sent"], 3);
    assert!(eventually(|| end(&web) == 1001));
}

/// Rejects a job with the timestamp `time`, and lets `change` alter its topic or group. Returns the values of the retried jobs.
fn retry_without_copy(time: i64, change: impl FnOnce(&Web)) -> Vec<String> {
    let web = start(false);
    client(&web, &format!("config set --topic t message.timestamp.after.max.ms={time}"));
    produce(&web, "t", [json!({"value": "job", "timestamp": time})]);
    work(&web, 1, |_| REJECT);
    assert!(eventually(|| records(&web, "dlq.q").len() == 1));
    change(&web);
    let (status, _) = web.call("POST", RESEND, &json!({}));
    let sent = records(&web, "t").split_off(1);
    assert_eq!(status, if sent.is_empty() { 409 } else { 200 });
    sent
}

#[test]
fn a_letter_without_a_copy_knows_its_job_whatever_the_timestamps_are() {
    let reset = |web: &Web| {
        let path = "/api/v1/groups/q/offsets";
        Member::join(web).leave();
        post(web, path, json!({"to": {"shift": -1}}));
    };
    assert_eq!(retry_without_copy(4_102_444_800_000, reset), ["job"]);
    // Only a mirror or an undelete gives the new topic the same record.
    for (time, expected) in [(999, &[][..]), (1000, &["other"])] {
        let replace = |web: &Web| {
            client(web, "topic delete t --yes");
            client(web, "topic create t -p 1 --set retention.ms=-1");
            produce(web, "t", [json!({"value": "other", "timestamp": time})]);
            client(web, "consume t --share q -n 1");
        };
        assert_eq!(retry_without_copy(1000, replace), expected);
    }
}

#[test]
fn a_job_returns_to_a_topic_that_has_a_schedule() {
    let web = start(true);
    fill(&web, 1);
    client(&web, "config set --topic t errors.deadletterqueue.group.enable=false schedule.target=out");
    assert_eq!(post(&web, RESEND, json!({}))["sent"], 1);
    assert!(eventually(|| records(&web, "t") == ["first", "0"]));
}
