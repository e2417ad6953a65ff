//! Both formats of producing, and the rules of topics.

use std::{collections::BTreeMap, ops::Range};

use ottla_client::producer::partitioner::KeyHash;
use ottla_testing_internal::schemas::{IDS, ORDER, OTHER, PAYLOADS, TRUNCATED, VALID};

use super::*;
use crate::{
    cli::shell::Shell,
    http::admin::{allow, secured},
};

#[test]
fn keys_choose_partitions_as_in_java_and_a_bad_record_stops_all() {
    let web = Web::start(&[]);
    create(&web, "t", 7, json!({"cleanup.policy": "compact", "max.message.bytes": 200}));
    let keys = Vec::from_iter((0..40).map(|len| "é".repeat(len % 2) + &"k".repeat(len / 2)));
    let sent = send(&web, "t", keys.iter().map(|key| json!({"key": key, "value": "v".repeat(50)})).collect());
    assert_eq!(
        column(&sent, "/partition"),
        Value::from_iter(keys.iter().map(|it| KeyHash::Murmur2.of(it.as_bytes()) % 7))
    );

    let binary = json!({"key": {"base64": "/w"}, "value": null, "partition": 3, "headers": [{"name": "h", "value": {"text": "\""}}]});
    let sent = send_refused(
        &web,
        "t",
        json!([
            binary,
            {"value": "no key"},
            {"key": "k", "value": "v".repeat(200)},
            {"key": "k", "value": "v", "partition": 7},
        ]),
    );
    for (at, word) in ["not written", "compacted", "max.message.bytes", "no partition 7"].iter().enumerate() {
        assert!(sent[at]["error"].as_str().unwrap().contains(word), "{sent}");
    }
    let sent = send(&web, "t", json!([binary]));
    let it = &read(&web, "t", "header=h").0[0];
    assert_eq!(
        json!([it["offset"], it["key"], it["value"]]),
        json!([sent[0]["offset"], {"size": 1, "base64": "/w=="}, null])
    );
    assert_eq!(it["headers"], json!([{"name": "h", "value": {"size": 1, "text": "\""}}]));
    let good = json!({"key": "k", "value": "v"});
    for records in [json!([]), json!([good, {"key": "k"}]), json!([{"value": 1}]), json!(vec![good; 10_001])]
    {
        assert_eq!(web.call("POST", "/api/v1/topics/t/records", &json!({"records": records})).0, 400);
    }
    assert_eq!(web.get("/api/v1/topics/t")["records"], 41);
    assert_eq!(web.call("POST", "/api/v1/topics/none/records", &json!({"records": []})).0, 404);
    let metrics = web.request("GET", "/metrics", &[], &[]).into_body().read_to_string().unwrap();
    for (topic, cause, count) in
        [("t", "invalid", 5), ("t", "size", 1), ("t", "topic", 1), ("other", "topic", 1)]
    {
        let line = format!(r#"ottla_refused_records_total{{topic="{topic}",cause="{cause}"}} {count}"#);
        assert!(metrics.lines().any(|it| it == line), "{line}");
    }
}

#[test]
fn every_codec_is_written_and_searched() {
    let web = Web::start(&[]);
    let long = "€".repeat(400_000) + "needle";
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        create(&web, codec, 1, json!({"compression.type": codec, "max.message.bytes": 2_000_000}));
        send(&web, codec, json!([{"value": "hay"}, {"value": long}, {"value": "hay"}]));
        assert!(web.get(&format!("{TOPICS}/{codec}"))["bytes"].as_u64().unwrap() < 200_000);
        let cut = json!([{"size": long.len(), "text": long[..16_383], "cut": true}]);
        assert!(column(&read(&web, codec, "value=needle").0, "/value") == cut);
    }
    assert!(read(&web, "lz4", "offset=1&limit=1&full=true").0[0]["value"]["text"] == long);
}

#[test]
fn a_large_record_passes_unless_its_schedule_could_not_deliver_it() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"max.message.bytes": 8_000_000}));
    create(&web, "later", 1, json!({"max.message.bytes": 8_000_000, "schedule.target": "ordered"}));
    create(&web, "ordered", 1, json!({"order.view": "all"}));
    let records = json!([{"value": "x".repeat(5 << 20)}, {"value": "small"}]);
    assert_eq!(column(&send(&web, "t", records.clone()), "/offset"), json!([0, 1]));
    let sent = send_refused(&web, "later", records);
    assert!(sent[0]["error"].as_str().unwrap().contains("the schedule's target to 4194304 bytes"), "{sent}");
    assert_eq!(send(&web, "later", json!([{"value": "small"}]))[0]["offset"], 0);
}

#[test]
fn confluents_format() {
    let web = Web::start(&[]);
    let post = |format: &str, records: &str| {
        let media = format!("application/vnd.kafka.{format}.v2+json");
        let body = format!(r#"{{"records":{records}}}"#);
        let mut response = web.request("POST", "/topics/t", &[("content-type", &media)], body.as_bytes());
        response.body_mut().read_to_string().unwrap().parse::<Value>().unwrap()
    };
    let offsets = json!([{"partition": 0, "offset": 0, "error_code": null, "error": null}]);
    assert_eq!(
        post("json", r#"[{"key":"k","value":{"b":1.10,"a":2}}]"#),
        json!({"offsets": offsets, "key_schema_id": null, "value_schema_id": null})
    );
    assert_eq!(
        column(&post("binary", r#"[{"value":"aGk="},{"partition":5}]"#)["offsets"], "/error_code"),
        json!([null, 1])
    );
    assert_eq!(post("binary", r#"[{"value":"?"}]"#)["error_code"], 422);
    assert_eq!(post("avro", "[{}]")["error_code"], 415);
    let records = read(&web, "t", "").0;
    assert_eq!(column(&records, "/value/text"), json!(["hi", r#"{"b":1.10,"a":2}"#]));
    assert_eq!(column(&records, "/key/text"), json!([null, "\"k\""]));
}

#[test]
fn a_request_names_its_records_with_wrong_schemas() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({IDS.0: true, PAYLOADS.0: true, "compression.type": "lz4"}));
    assert_eq!(web.call("POST", "/registry/subjects/t-value/versions", &json!({"schema": ORDER})).0, 200);
    let in_header =
        json!({"value": VALID[5..], "headers": [{"name": "__value_schema_id", "value": VALID[..5]}]});
    let sent = send(&web, "t", json!([{"value": VALID}, {"value": null}, in_header]));
    assert_eq!(column(&sent, "/offset"), json!([0, 1, 2]));
    let sent = send_refused(&web, "t", json!([{"value": VALID}, {"value": OTHER}, {"value": TRUNCATED}]));
    for (at, words) in [(1, "records[1]: the topic t refuses the value: schema 2"), (2, "item")] {
        assert!(sent[at]["error"].as_str().unwrap().contains(words), "{sent}");
    }
    assert_eq!(web.call("POST", "/api/v1/topics/t/records", &json!({"records": [{"value": "x"}]})).0, 400);
    assert_eq!(web.get("/api/v1/topics/t")["records"], 3);
}

/// The partitions whose last record with this key has a value.
fn holders(web: &Web, topic: &str, key: &str) -> Vec<i64> {
    let records = read(web, topic, "order=oldest&limit=1000").0;
    let with_key = records.as_array().unwrap().iter().filter(|it| it["key"]["text"] == key);
    let last = BTreeMap::from_iter(with_key.map(|it| (it["partition"].as_i64().unwrap(), &it["value"])));
    last.into_iter().filter(|it| !it.1.is_null()).map(|it| it.0).collect()
}

fn in_partitions(key: &str, partitions: Range<i32>) -> Value {
    partitions.map(|it| json!({"key": key, "value": "old", "partition": it})).collect()
}

#[test]
fn keys_follow_the_hash_of_their_topic() {
    let web = Web::start(&[]);
    let keys = Vec::from_iter((0..20).map(|it| format!("customer-{it}")));
    for (topic, hash) in [("crc", KeyHash::Crc32), ("fnv", KeyHash::Fnv1a)] {
        create(&web, topic, 6, json!({"cleanup.policy": "compact"}));
        let partition = |key: &String| hash.of(key.as_bytes()) % 6;
        send(
            &web,
            topic,
            keys.iter().map(|it| json!({"key": it, "value": "old", "partition": partition(it)})).collect(),
        );
        for value in [json!("new"), Value::Null] {
            let sent = send(&web, topic, keys.iter().map(|it| json!({"key": it, "value": value})).collect());
            assert_eq!(column(&sent, "/partition"), Value::from_iter(keys.iter().map(partition)));
        }
        assert_eq!(web.get(&format!("{TOPICS}/{topic}"))["records"], 60);
    }
}

#[test]
fn a_tombstone_reaches_each_partition_with_its_key_before_the_next_value() {
    let web = Web::start(&[]);
    create(&web, "t", 4, json!({"cleanup.policy": "compact", "order.view": "view"}));
    send(&web, "t", in_partitions("a", 0..4));
    let sent = send(&web, "t", json!([{"key": "a", "value": null}]));
    assert_eq!(json!([column(&sent, "/offset"), holders(&web, "t", "a")]), json!([[1], []]));

    // This key arrives after the broker has read the topic.
    send(&web, "t", in_partitions("b", 0..4));
    send(&web, "t", json!([{"key": "b", "value": null, "partition": 0}]));
    assert_eq!(holders(&web, "t", "b"), [1, 2, 3]);
    let sent = send(&web, "t", json!([{"key": "b", "value": null}, {"key": "b", "value": "new"}]));
    assert_eq!(json!(holders(&web, "t", "b")), json!([sent[1]["partition"]]));
    assert_eq!(read(&web, "view", "limit=1").0[0]["value"]["text"], "new");

    assert_eq!(web.call("PATCH", &format!("{TOPICS}/t"), &json!({"partitions": 7})).0, 200);
    let mut records = in_partitions("c", 0..7);
    records.as_array_mut().unwrap().extend(["b", "c"].map(|key| json!({"key": key, "value": null})));
    send(&web, "t", records);
    assert_eq!(json!([holders(&web, "t", "b"), holders(&web, "t", "c")]), json!([[], []]));
}

#[test]
fn a_schedule_gets_the_partitions_that_its_target_has_for_the_keys() {
    let web = Web::start(&[]);
    create(&web, "t", 6, json!({"cleanup.policy": "compact"}));
    create(&web, "later", 6, json!({"schedule.target": "t"}));
    let keys = Vec::from_iter((0..20).map(|it| format!("customer-{it}")));
    let partition = |key: &String| KeyHash::Crc32.of(key.as_bytes()) % 6;
    send(&web, "t", in_partitions("a", 0..6));
    send(
        &web,
        "t",
        keys.iter().map(|it| json!({"key": it, "value": "old", "partition": partition(it)})).collect(),
    );
    let sent = send(&web, "later", keys.iter().map(|it| json!({"key": it, "value": "new"})).collect());
    assert_eq!(column(&sent, "/partition"), Value::from_iter(keys.iter().map(partition)));
    send(&web, "later", json!([{"key": "a", "value": null}]));
    Shell::new(web.broker.addresses[0]).check("ottla consume t -n 52 >out", "");
    assert_eq!(json!(holders(&web, "t", "a")), json!([]));
}

#[test]
fn a_tombstone_shows_no_keys_to_a_user_who_may_only_write() {
    let mut web = secured();
    for (topic, policy) in [("t", "compact"), ("plain", "delete")] {
        create(&web, topic, 4, json!({"cleanup.policy": policy}));
        send(&web, topic, in_partitions("a", 1..3));
        allow(&web, "WRITE", "TOPIC", topic);
    }
    web.log_in("ann", "secret");
    for (topic, count) in [("t", 10), ("plain", 4)] {
        send(&web, topic, json!([{"key": "a", "value": null}, {"key": "missing", "value": null}]));
        assert_eq!(web.get(&format!("{TOPICS}/{topic}"))["records"], count);
    }
    web.log_in("admin", "secret");
    assert_eq!(json!(holders(&web, "t", "a")), json!([]));
}

#[test]
fn a_value_outlives_the_tombstones_of_other_partitions() {
    let web = Web::start(&[]);
    create(&web, "t", 3, json!({}));
    for partition in 0..3 {
        let key = partition.to_string();
        let record = |it| json!({"key": key, "value": (it == partition).then_some("v"), "partition": it});
        send(&web, "t", (0..3).map(record).collect());
        send(&web, "t", json!([record((partition + 1) % 3)]));
        let mut response = web.request("GET", &format!("{TOPICS}/t/last?key={key}"), &[], &[]);
        let answer = response.body_mut().read_to_string().unwrap();
        assert!(answer.contains(r#""text":"v""#), "{answer}");
        Shell::new(web.broker.addresses[0]).check(&format!("ottla get t {key}"), "v");
    }
}
