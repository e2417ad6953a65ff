//! Requests that would take too much, or do something other than they seem to.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use ottla_records::Compression;
use ottla_testing_internal::eventually;

use super::{records::append_values, *};
use crate::http::traffic::{commit, scrape};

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
    let _followers = [(); 46].map(|()| lines(&web, "t", "follow=true"));
    let _stalled = [(); 2].map(|()| {
        let mut stream = TcpStream::connect(&web.url["http://".len()..]).unwrap();
        write!(stream, "GET {TOPICS}/t/records?format=jsonl HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    });
    let status = || web.status("/api/v1/topics/t/records?follow=true");
    assert_eq!(status(), 429);
    assert!((0..120).any(|_| {
        std::thread::sleep(Duration::from_secs(1));
        status() == 200
    }));
}

#[test]
fn a_record_has_at_most_1000_headers() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({}));
    let post = |headers| {
        let record = json!({"value": "v", "headers": vec![json!({"name": "h"}); headers]});
        web.call("POST", "/api/v1/topics/t/records", &json!({"records": [record]}))
    };
    let (status, answer) = post(1001);
    assert!(status == 400 && answer["error"].as_str().unwrap().contains("0 to 1000 headers"), "{answer}");
    assert_eq!(post(1000).0, 200);
}

fn unfinished_upload(web: &Web) -> TcpStream {
    let mut stream = TcpStream::connect(&web.url["http://".len()..]).unwrap();
    write!(stream, "POST {TOPICS}/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-length: 524288\r\n\r\n")
        .unwrap();
    // The server closes the connection if it refuses the body.
    let _ = stream.write_all(&vec![b' '; 512_000]);
    stream
}

/// Each upload counts 1.2 MiB. With the smallest budget, bodies may take 3 of the 8 MiB.
fn hold_memory(web: &Web) -> [TcpStream; 2] {
    let uploads = [(); 2].map(|()| unfinished_upload(web));
    let used = || scrape(web)[r#"ottla_memory_bytes{use="responses"}"#] as usize;
    assert!(eventually(|| used() >= 2 * (3 * 512_000 - (256 << 10))));
    uploads
}

#[test]
fn a_search_waits_for_memory_and_loses_no_match() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    append_values(&web, Compression::Lz4, &[&"v".repeat(8_000_000), "v"]);
    // This client stops reading within its large line. That delays only other large lines.
    let mut slow =
        web.request("GET", &format!("{TOPICS}/t/records?format=jsonl"), &[], &[]).into_body().into_reader();
    slow.read_exact(&mut [0]).unwrap();
    assert_eq!(lines(&web, "t", "").filter(|it| it["type"] == "record").count(), 2);
    let mut answer = lines(&web, "t", "order=oldest&full=true");
    assert!(answer.by_ref().take(8).all(|it| it["type"] == "progress"));
    drop(slow);
    let rest = Value::from_iter(answer.filter(|it| it["type"] != "progress"));
    assert_eq!(column(&rest, "/value/size"), json!([8_000_000, 1, null]));
    assert_eq!(json!([rest[0]["value"]["cut"], rest[2]["reason"]]), json!([null, "complete"]));
}

#[test]
fn an_analysis_that_needs_more_memory_counts_no_record_twice() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    // Only the second record needs a large job.
    append_values(&web, Compression::Lz4, &["v", &"v".repeat(3_000_000)]);
    let _held = hold_memory(&web);
    let response = web.request("GET", &format!("{TOPICS}/t/analysis"), &[], &[]);
    let last = BufReader::new(response.into_body().into_reader()).lines().last().unwrap().unwrap();
    assert_eq!(last.parse::<Value>().unwrap()["analysis"]["records"], 2);
}

#[test]
fn slow_uploads_leave_memory_for_responses_and_others_do_not_wait_for_ever() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({}));
    let _held = hold_memory(&web);
    let mut status = [0; 12];
    unfinished_upload(&web).read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 503");
    let findings = || web.get("/api/v1/findings").to_string();
    assert!(eventually(|| findings().contains("Clients wait for memory: memory for HTTP")), "{}", findings());

    // The outcomes of the most records still fit.
    assert_eq!(send(&web, "t", json!(vec![json!({"value": null}); 10_000]))[0]["offset"], 0);
}

#[test]
fn simultaneous_appends_wait_for_memory() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"compression.type": "zstd"}));
    let agent = &web.agent;
    let url = &format!("{}{TOPICS}/t/records", web.url);
    let body = &json!({"records": [{"value": "v".repeat(500_000)}]}).to_string();
    std::thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| assert_eq!(agent.post(url).send(body).unwrap().status(), 200));
        }
    });
    assert_eq!(web.get("/api/v1/topics/t")["records"], 16);
}

#[test]
#[ignore = "needs 16384 open files: run .ci/check-ignored"]
fn hundreds_of_simultaneous_appends_wait_for_their_places() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({}));
    let body = r#"{"records": [{"value": "v"}]}"#;
    let mut streams = [(); 300].map(|()| TcpStream::connect(&web.url["http://".len()..]).unwrap());
    let request = format!(
        "POST {TOPICS}/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    streams.iter_mut().for_each(|it| it.write_all(request.as_bytes()).unwrap());
    for mut stream in streams {
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
}

#[test]
fn the_list_of_groups_ends_at_its_share_of_memory() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({}));
    let mut client = web.broker.client();
    for number in 0..70 {
        commit(&mut client, &format!("{number:02}{}", "g".repeat(32_000)), "t", 0);
    }
    assert!(eventually(|| web.get("/api/v1/findings").to_string().contains("only the first 65 groups")));
    let last = web.get("/api/v1/groups?order=desc&limit=1");
    assert!(last["total"] == 65 && last["items"][0]["id"].as_str().unwrap().starts_with("64"));
}
