//! Both formats of producing, and the rules of topics.

use ottla_client::producer::partitioner::KeyHash;
use ottla_testing_internal::schemas::{IDS, ORDER, OTHER, PAYLOADS, TRUNCATED, VALID};

use super::*;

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
