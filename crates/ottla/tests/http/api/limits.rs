//! Requests that would take too much, or do something other than they seem to.

use std::{io::Write, net::TcpStream, time::Duration};

use super::*;

#[test]
fn a_change_with_a_query_or_a_large_body_changes_nothing() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({}));
    for (method, path, body, status) in [
        ("GET", "topics/t/records?vaule=x", Value::Null, 400),
        ("DELETE", "topics/t?dry_run=true", Value::Null, 400),
        ("POST", "groups/g/offsets?dry_run=true", json!({"to": "latest", "topic": "t"}), 400),
        ("POST", "groups/g/offsets", json!({"to": {"time": -1}, "topic": "t"}), 400),
        ("POST", "topics/t/records", json!({"records": [{"value": "v", "partition": 1}]}), 404),
    ] {
        assert_eq!(web.call(method, &format!("/api/v1/{path}"), &body).0, status, "{path}");
    }
    let large = web.request("PATCH", "/api/v1/topics/t", &[("expect", "100-continue")], &[b' '; 70_000]);
    assert_eq!(large.status(), 413);
    assert_eq!(
        json!([web.get("/api/v1/topics/t")["records"], web.get("/api/v1/groups")["total"]]),
        json!([0, 0])
    );
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the broker is another process")]
fn clients_that_do_not_read_lose_their_searches() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({}));
    for _ in 0..4 {
        send(&web, "t", json!(vec![json!({"value": "v".repeat(100_000)}); 20]));
    }
    let _stalled = [(); 16].map(|()| {
        let mut stream = TcpStream::connect(&web.url["http://".len()..]).unwrap();
        write!(stream, "GET {TOPICS}/t/records?full=true&limit=80 HTTP/1.1\r\nhost: localhost\r\n\r\n")
            .unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    });
    let status = || web.status("/api/v1/topics/t/records?limit=1");
    assert_eq!(status(), 429);
    assert!((0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(200));
        status() == 200
    }));
}
