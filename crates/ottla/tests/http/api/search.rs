//! Patterns, filters, decodings, last values, downloads and analyses.

use std::time::UNIX_EPOCH;

use ottla_records::BatchBuilder;
use ottla_testing_internal::eventually;

use super::*;

const PAID: &str = r#"{"name":"M\u00fcller","status":"PAID","amount":12}"#;

fn start() -> Web {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({}));
    let records = json!([
        {"key": "a", "value": PAID, "headers": [{"name": "source", "value": "web"}]},
        {"key": "=b", "value": r#"{"name": "Meyer", "status": "FAILED", "amount": 7}"#},
        {"key": {"base64": "AAAABw=="}, "value": {"base64": "gaZhbW91bnQJ"}},
    ]);
    send(&web, "t", records);
    web
}

pub(super) fn text(web: &Web, path: &str) -> String {
    web.request("GET", &format!("{TOPICS}/{path}"), &[], &[]).into_body().read_to_string().unwrap()
}

/// The lines of a route that are no progress.
fn results(web: &Web, path: &str) -> Vec<Value> {
    text(web, path)
        .lines()
        .map(|it| it.parse::<Value>().unwrap())
        .filter(|it| it["type"] != "progress")
        .collect()
}

#[test]
fn a_search_matches_what_people_see() {
    let web = start();
    let cases = [
        ("text=m%C3%BCller", json!([0])),
        ("any=M%C3%BCller", json!([0])),
        ("any=m%C3%BCller", json!([])),
        ("value=%22status%22:+%22PAID%22", json!([0])),
        ("text=paid&case=sensitive", json!([])),
        ("grep=paid%7Cfailed", json!([1, 0])),
        ("text=web&in=value", json!([])),
        ("filter=value.amount+%3E+8", json!([0])),
        ("filter=value.amount+%3E+8&value_as=msgpack", json!([2, 0])),
        ("filter=headers.source+==+%27web%27&text=meyer", json!([])),
        ("grep=%5E7$&in=key&key_as=int", json!([2])),
    ];
    for (query, offsets) in cases {
        assert_eq!(column(&read(&web, "t", query).0, "/offset"), offsets, "{query}");
    }
    let found = &read(&web, "t", "text=m%C3%BCller&grep=our").0[0];
    assert_eq!(
        json!([found["value"]["matches"], found["headers"][0]["matches"]]),
        json!([[[9, 20]], [[1, 4]]])
    );
    for wrong in ["grep=(", "filter=amount", "in=body", "key_as=long", "format=xml"] {
        assert_eq!(web.status(&format!("{TOPICS}/t/records?{wrong}")), 400, "{wrong}");
    }
}

#[test]
fn a_record_that_is_too_large_for_a_filter_is_reported() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({}));
    send(&web, "t", json!([{"value": format!("[{}0]", "0,".repeat(100_000))}]));
    let (found, end) = read(&web, "t", "filter=value");
    assert!(
        found == json!([]) && end["warning"].as_str().unwrap().ends_with("offset 0 of partition 0"),
        "{end}"
    );
    assert!(text(&web, "t/records?filter=value&format=jsonl").contains("the file is incomplete"));
}

#[test]
fn pages_count_each_record_and_each_unparsed_one_once() {
    let web = Web::start(&[]);
    create(&web, "t", 2, json!({}));
    let value = |at: i32| if at % 3 == 0 { r#"{"a":1,"b":NaN}"# } else { r#"{"a":1}"# };
    send(&web, "t", (0..90).map(|at| json!({"partition": at % 2, "value": value(at)})).collect());
    for order in ["newest", "oldest"] {
        let mut sums = [0; 2];
        let mut cursor = json!("");
        while let Some(text) = cursor.as_str() {
            let (_, mut end) =
                read(&web, "t", &format!("filter=value.a&order={order}&limit=7&cursor={text}"));
            let skipped =
                end["warning"].as_str().map_or(0, |it| it.split(' ').nth(3).unwrap().parse().unwrap());
            sums = [sums[0] + end["records"].as_u64().unwrap(), sums[1] + skipped];
            cursor = if end["reason"] == "limit" { end["cursor"].take() } else { Value::Null };
        }
        assert_eq!(sums, [90, 30], "{order}");
    }
}

#[test]
fn a_download_has_only_records_unless_it_is_not_exact() {
    let web = start();
    let lines = results(&web, "t/records?format=jsonl&value_as=hex");
    assert_eq!(column(&lines.clone().into(), "/offset"), json!([0, 1, 2]));
    let fields = ["topic", "key", "value", "value_base64"].map(|it| &lines[2][it]);
    assert_eq!(json!(fields), json!(["t", "\0\0\0\u{7}", "81a6616d6f756e7409", "gaZhbW91bnQJ"]));

    let time = lines[1]["timestamp"].as_i64().unwrap();
    let value = r#"{""name"": ""Meyer"", ""status"": ""FAILED"", ""amount"": 7}"#;
    let expected = format!(
        "\u{feff}partition,offset,timestamp,key,value,headers,time\r\n0,1,{time},\"'=b\",\"{value}\",\"[]\","
    );
    let file = text(&web, "t/records?format=csv&text=meyer");
    let (date, warning) = file.strip_prefix(&expected).unwrap().split_once("\r\n").unwrap();
    assert!(date.ends_with(&format!(":{:02}.{:03}Z", time / 1000 % 60, time % 1000)), "{date}");
    assert!(warning.contains("in 1 record, first at offset 1 of partition 0"), "{warning}");
}

#[test]
fn the_last_value_of_a_key_can_be_in_any_partition() {
    let web = Web::start(&[]);
    create(&web, "t", 100, json!({"retention.ms": -1}));
    // Java's client sends this key to partition 66, and librdkafka to 69.
    let record =
        |partition: i32, key: &str, value: &str| json!({"partition": partition, "key": key, "value": value});
    send(&web, "t", json!([record(3, "foobar", "elsewhere"), record(69, "foobar", "by librdkafka")]));
    let last = |query: &str| {
        let mut lines = results(&web, &format!("t/last?{query}"));
        let end = lines.pop().unwrap();
        json!([column(&lines.into(), "/value/text"), end["records"], end["reason"]])
    };
    assert_eq!(last("key=foobar")[0], json!(["by librdkafka"]));
    let later = |partition, value| {
        let now = || UNIX_EPOCH.elapsed().unwrap().as_millis();
        let before = now();
        assert!(eventually(|| now() > before));
        send(&web, "t", json!([record(partition, "foobar", value)]));
    };
    later(66, "old");
    later(66, "new");
    send(&web, "t", json!([record(66, "foobar2", "longer key")]));
    assert_eq!(last("key=foobar")[0], json!(["new"]));
    later(76, "by sarama");
    records::append(&web, 76, BatchBuilder::new(), None, &[1]);
    assert_eq!(last("key=foobar")[0], json!(["by sarama"]));
    assert_eq!(last("key=foobar&partition=3"), json!([["elsewhere"], 1, "complete"]));
    assert_eq!(last("key=foobar&partition=4"), json!([[], 0, "complete"]));
    later(5, "by hand");
    assert_eq!(last("key=foobar")[0], json!(["by hand"]));
}

#[test]
fn keys_are_found_after_their_topic_has_grown() {
    let web = Web::start(&[]);
    create(&web, "t", 2, json!({}));
    let write = |keys: i32, value| {
        send(&web, "t", (0..keys).map(|key| json!({"key": key.to_string(), "value": value})).collect());
    };
    write(20, "old");
    assert_eq!(web.call("PATCH", "/api/v1/topics/t", &json!({"partitions": 7})).0, 200);
    write(5, "new");
    for key in 0..20 {
        let found = results(&web, &format!("t/last?key={key}"));
        assert_eq!(found[0]["value"]["text"], if key < 5 { "new" } else { "old" }, "{key}");
        assert_eq!(found[1]["warning"], Value::Null);
    }
    let end = &results(&web, "t/last?key=missing")[0];
    assert_eq!(json!([end["reason"], end["partitions"].as_array().unwrap().len()]), json!(["complete", 7]));
}

#[test]
fn an_analysis_counts_every_record_once() {
    let web = Web::start(&[]);
    create(&web, "t", 3, json!({}));
    for batch in 0..10 {
        let record = |it: i32| json!({"partition": batch % 5 / 4, "key": (it % 7).to_string(), "value": "x".repeat(9)});
        send(&web, "t", (0..70).map(record).collect());
    }
    let analysis = &results(&web, "t/analysis")[0]["analysis"];
    let figures = ["records", "bytes", "keys", "skew"].map(|it| &analysis[it]);
    assert_eq!(json!(figures), json!([700, 7000, 7, 2.4]));
    assert_eq!(column(&analysis["partitions"], "/records"), json!([560, 140, 0]));
}
