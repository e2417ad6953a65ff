//! Decoding through a schema registry.

use std::{io::Write, net::TcpListener};

use ottla_testing_internal::eventually;

use super::*;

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
            let (mut stream, body) = (registry.accept().unwrap().0, r#"{"schema":"\"int\""}"#);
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
