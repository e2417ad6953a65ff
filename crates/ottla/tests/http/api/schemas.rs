//! Decoding through a schema registry.

use std::{io::Write, net::TcpListener};

use base64::{Engine, prelude::BASE64_STANDARD};
use ottla_testing_internal::eventually;

use super::*;

#[test]
fn the_own_registry_decodes_ids_of_the_topic_and_all_guids() {
    let web = Web::start(&[]);
    let register = |subject: &str, schema: &str| {
        web.call("POST", &format!("/registry/subjects/{subject}/versions"), &json!({ "schema": schema })).1
    };
    register("t-value", r#""int""#);
    register("t-shop.Count", r#""long""#);
    let guid = register("t-eu-value", r#"["int"]"#)["guid"].as_str().unwrap().replace('-', "");
    let header = [&[1][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes()].concat();
    let headers = json!([{"name": "__value_schema_id", "value": {"base64": BASE64_STANDARD.encode(header)}}]);
    create(&web, "t", 1, json!({}));
    let values = ["\0\0\0\0\x01\x54", "\0\0\0\0\x02\x54", "\0\0\0\0\x03\0\x54", "\0\0\0\0\x09\x54"];
    send(&web, "t", values.iter().map(|it| json!({ "value": it })).collect());
    send(&web, "t", json!([{"value": "\0\x54", "headers": headers}]));
    let found = |query| column(&read(&web, "t", &format!("order=oldest&text=42&{query}")).0, "/offset");
    assert_eq!([found("in=value"), found("value_as=schema")], [json!([0, 1, 4]), json!([0, 1, 2, 4])]);
    let all = read(&web, "t", "order=oldest").0;
    assert_eq!(all[3]["value"], json!({"size": 6, "text": values[3]}));
    assert_eq!(all[4]["value"]["schema"], json!({"id": 3, "format": "AVRO", "own": true}));
}

#[test]
fn an_ambiguous_protobuf_record_has_a_warning_until_the_client_chooses() {
    let web = Web::start(&[]);
    let schema = "syntax = 'proto3'; message A { map<bool, bool> m = 1;
        message In { int32 in = 1; } message Out { int32 out = 1; } }";
    web.call(
        "POST",
        "/registry/subjects/t-value/versions",
        &json!({"schemaType": "PROTOBUF", "schema": schema}),
    );
    create(&web, "t", 1, json!({}));
    send(&web, "t", json!([{"value": "\0\0\0\0\x01\x04\0\x02\x08\x05"}]));
    for (query, json, warns) in [("", r#"{"out":5}"#, true), ("protobuf_as=python", r#"{"in":5}"#, false)] {
        let (records, end) = read(&web, "t", query);
        assert_eq!(records[0]["value"]["decoded"], json);
        assert_eq!(
            [&records[0]["value"]["decode_warning"], &end["warning"]].map(|it| it.is_string()),
            [warns; 2]
        );
        for (format, last) in [("jsonl", r#"{"warning":"at least one"#), ("csv", r#""at least one"#)] {
            let [plain, file] = ["false", "true"].map(|it| {
                super::search::text(&web, &format!("t/records?format={format}&warnings={it}&{query}"))
            });
            assert_eq!(super::search::text(&web, &format!("t/records?format={format}&{query}")), plain);
            assert!(!plain.contains("ambiguous"), "{plain}");
            assert_eq!(file.strip_prefix(&plain).unwrap().starts_with(last), warns, "{file}");
        }
    }
    let shell = crate::cli::shell::Shell::new(web.broker.addresses[0]);
    let file = super::search::text(&web, "t/records?format=jsonl&warnings=true");
    std::fs::write(shell.dir.path().join("file"), file).unwrap();
    shell.check(
        "ottla produce t --json <file",
        "ottla: warning: in the file, at least one record is ambiguous: [..]\nWrote 1 record to t.",
    );
}

#[test]
fn records_are_decoded_and_a_silent_registry_stalls_no_page() {
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let web =
        Web::start(&["--set", &format!("schema.registry.url=http://{}", registry.local_addr().unwrap())]);
    create(&web, "t", 1, json!({}));
    send(&web, "t", json!([{"value": "\0\0\0\0\x01\x54"}]));
    // The registry answers once.
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut stream = registry.accept().unwrap().0;
            let body = r#"{"schema":"\"int\""}"#;
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        });
        assert!(eventually(|| read(&web, "t", "").0[0]["value"]["decoded"] == "42"));
    });
    send(&web, "t", json!([{"value": "\0\0\0\0\x02\x54"}]));
    let error = read(&web, "t", "").0[0]["value"]["decode_error"].to_string();
    assert!(error.contains("has not answered yet"), "{error}");
    let (found, end) = read(&web, "t", "value=42");
    assert_eq!(column(&found, "/value/schema"), json!([{"id": 1, "format": "AVRO"}]));
    assert!(end["warning"].is_string());
}
