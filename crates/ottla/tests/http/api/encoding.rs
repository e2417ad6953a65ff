//! Producing JSON with the schema of a subject.

use super::{
    super::admin::{allow, secured},
    *,
};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"count","type":"long"}]}"#;
const PAYMENTS: &str =
    r#"syntax = "proto3"; message In { int64 count = 1; } message Out { double sum = 1; }"#;
const COUNTED: &str = r#"{"properties":{"count":{"type":"integer"}}}"#;

fn register(web: &Web, subject: &str, format: &str, schema: &str) {
    let body = json!({"schemaType": format, "schema": schema});
    let (status, answer) = web.call("POST", &format!("/registry/subjects/{subject}/versions"), &body);
    assert_eq!(status, 200, "{answer}");
}

fn with_all_formats() -> Web {
    let web = Web::start(&[]);
    register(&web, "t-value", "AVRO", ORDER);
    register(&web, "t-key", "AVRO", r#""string""#);
    register(&web, "shop%2Fpay", "PROTOBUF", PAYMENTS);
    register(&web, "counted", "JSON", COUNTED);
    create(&web, "t", 1, json!({}));
    web
}

/// Also checks that the topic stays empty.
#[track_caller]
fn assert_refused(web: &Web, values: &[Value], expected: u16, why: &str) {
    let records = Value::from_iter(values.iter().map(|it| json!({ "value": it })));
    let (status, answer) = web.call("POST", &format!("{TOPICS}/t/records"), &json!({ "records": records }));
    assert!(status == expected && answer["error"].as_str().unwrap().contains(why), "{status} {answer}");
    assert_eq!(web.get(&format!("{TOPICS}/t"))["records"], 0);
}

#[test]
fn each_record_chooses_its_subject_version_and_message() {
    let web = with_all_formats();
    register(
        &web,
        "t-value",
        "AVRO",
        &ORDER.replace("}]", r#"},{"name":"sum","type":"double","default":2.5}]"#),
    );
    let cases = [
        (json!({"json": {"count": 3.0}}), 5, r#"{"count":3,"sum":2.5}"#),
        (json!({"json": {"count": "1E+03"}, "version": 1}), 1, r#"{"count":1000}"#),
        (
            json!({"json_text": r#"{"count": 9007199254740993.0, "sum": NaN}"#}),
            5,
            r#"{"count":9007199254740993,"sum":"NaN"}"#,
        ),
        (json!({"json": {"count": " +7.0"}, "subject": "shop/pay"}), 3, r#"{"count":"7"}"#),
        (
            json!({"json_text": r#"{"sum": -Infinity}"#, "subject": "shop/pay", "message": "Out"}),
            3,
            r#"{"sum":"-Infinity"}"#,
        ),
        (json!({"json": {"count": 4}, "subject": "counted"}), 4, r#"{"count":4}"#),
    ];
    let headers =
        json!([{"name": "__value_schema_id", "value": "\0\0\0\0\x02"}, {"name": "h", "value": "kept"}]);
    for (value, id, decoded) in cases {
        send(&web, "t", json!([{"key": {"json_text": "ann"}, "value": value, "headers": headers}]));
        let found = &read(&web, "t", "limit=1&value_as=schema").0[0];
        assert!(found["value"]["decoded"] == decoded && found["value"]["schema"]["id"] == id, "{found}");
        assert_eq!(found["key"]["text"], "\0\0\0\0\x02\x06ann");
        assert_eq!(column(&found["headers"], "/name"), json!(["h"]));
    }
}

#[test]
fn validation_and_partitions_see_the_encoded_bytes() {
    let web = Web::start(&[]);
    register(&web, "t-key", "AVRO", r#""string""#);
    register(&web, "t-value", "AVRO", r#"["null","int"]"#);
    create(
        &web,
        "t",
        20,
        json!({"confluent.value.schema.validation": true, "schema.validation.payload": true}),
    );
    let records =
        json!([{"key": {"json": "a"}, "value": {"json": null}}, {"key": "\0\0\0\0\x01\x02a", "value": null}]);
    assert_eq!(column(&send(&web, "t", records), "/offset"), json!([0, 1]));
    assert_eq!(column(&read(&web, "t", "order=oldest").0, "/value/text"), json!(["\0\0\0\0\x02\0", null]));
}

#[test]
fn an_error_names_the_record_and_the_field_and_nothing_is_written() {
    let web = with_all_formats();
    for subject in ["t-value", "shop/pay", "counted"] {
        let values = [1.0, 1.5].map(|count| json!({"json": {"count": count}, "subject": subject}));
        let why = format!("records[1]: the value does not fit version 1 of {subject}: count: ");
        assert_refused(&web, &values, 400, &why);
    }
    for (value, why) in [
        (json!({"json": 1, "subject": "other"}), "the subject other has no schema"),
        (json!({"json": 1, "subject": ""}), "a subject has 1 to"),
        (json!({"json": 1, "version": 2}), "the subject t-value has no version 2"),
        (json!({"json": 1, "message": "In"}), "is not Protobuf"),
        (json!({"json": {}, "subject": "shop/pay", "message": "Up"}), "no message Up"),
        (json!({"json": 1, "subjekt": "counted"}), "unknown field `subjekt`"),
        (json!({"json": 1, "json_text": "1"}), "a key or value is"),
        (json!({"json_text": "{"}), "JSON cannot be read"),
    ] {
        assert_refused(&web, &[value], 400, why);
    }
}

#[test]
fn the_user_must_be_allowed_to_read_the_subject() {
    let mut web = secured();
    create(&web, "t", 1, json!({}));
    register(&web, "t-value", "AVRO", ORDER);
    register(&web, "secret", "JSON", COUNTED);
    allow(&web, "WRITE", "TOPIC", "t");
    web.log_in("ann", "secret");
    for subject in ["secret", "missing"] {
        assert_refused(&web, &[json!({"json": {}, "subject": subject})], 403, "lacks the permission");
    }
    send(&web, "t", json!([{"value": {"json": {"count": 1}}}]));
}

#[test]
fn no_id_of_the_own_registry_is_written_while_readers_use_another() {
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let web = Web::start(&["--set", &format!("schema.registry.url=http://{}", other.local_addr().unwrap())]);
    create(&web, "t", 1, json!({}));
    register(&web, "t-value", "AVRO", ORDER);
    assert_refused(&web, &[json!({"json": {"count": 1}})], 400, "schema.registry.url");
}

#[test]
fn neither_defaults_nor_many_values_take_unbounded_memory() {
    let web = Web::start(&["--set", "memory.budget=32MiB"]);
    create(&web, "t", 1, json!({}));
    let field = json!({"name": "text", "type": "string", "default": "x".repeat(50_000)});
    let notes = json!({"type": "array", "items": {"type": "record", "name": "Note", "fields": [field]}});
    register(&web, "t-value", "AVRO", &notes.to_string());
    let of = |count| json!({ "json": vec![json!({}); count] });
    assert_refused(&web, &[of(10_000)], 400, "it takes more than");
    assert_refused(&web, &[of(200_000)], 413, "its JSON needs too much memory");
    let as_text = json!({"json_text": of(200_000)["json"].to_string()});
    assert_refused(&web, &[as_text], 413, "its JSON needs too much memory");
    assert_refused(&web, &vec![of(1); 1000], 413, "send fewer records");
    send(&web, "t", vec![json!({ "value": of(1) }); 20].into());
    let commas = json!([{"text": ",".repeat(600_000)}]);
    send(&web, "t", json!([{"value": {"json": commas}}, {"value": {"json_text": commas.to_string()}}]));
}

#[test]
fn the_most_records_fit_the_smallest_budget_or_get_a_final_answer() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "plain", 1, json!({}));
    create(
        &web,
        "t",
        1,
        json!({"confluent.value.schema.validation": true, "schema.validation.payload": true}),
    );
    let fields = ["a", "b"].map(|name| json!({"name": name, "type": "string", "default": "x".repeat(200)}));
    register(&web, "t-value", "AVRO", &json!({"type": "record", "name": "R", "fields": fields}).to_string());
    // Neither the defaults nor the reasons for refusals fit beside these bodies.
    for value in [json!({"json": {"a": "x".repeat(120)}}), json!("x".repeat(135))] {
        assert_refused(&web, &vec![value; 10_000], 413, "the request needs too much memory");
    }
    for (topic, value) in
        [("plain", json!("x".repeat(135))), ("t", json!({"json": {"a": "x".repeat(120), "b": ""}}))]
    {
        assert_eq!(send(&web, topic, vec![json!({ "value": value }); 10_000].into())[9999]["offset"], 9999);
    }
}
