//! Metrics, history, findings and connections.

mod conditions;
mod exporters;
mod overview;
mod precautions;
mod released;

use std::{env, fs, os::unix::fs::FileExt, path::Path, process::Command};

use ottla_protocol::messages::{
    api_versions::ApiVersionsRequest,
    delete_topics::DeleteTopicsRequest,
    end_txn::EndTxnRequest,
    fetch::{FetchPartition, FetchRequest, FetchTopic},
    init_producer_id::InitProducerIdRequest,
    sasl_authenticate::SaslAuthenticateRequest,
    sasl_handshake::SaslHandshakeRequest,
};
use ottla_records::{BatchBuilder, ProducerEpoch, ProducerId, Sequence};
use ottla_testing_internal::{TestClient, eventually};
use serde_json::{Value, json};

use super::{
    traffic::{commit, create, produce, scrape, scrape_text},
    web::Web,
};
use crate::serve::process::{Ottla, command, dir};

#[track_caller]
fn check(web: &Web, expected: &[(&str, f64)]) {
    let samples = scrape(web);
    for (name, value) in expected {
        assert_eq!(samples.get(&format!("ottla_{name}")), Some(value), "{name}");
    }
}

fn finding(web: &Web, title: &str) -> Value {
    let has_title = |it: &&Value| it["title"].as_str().unwrap().starts_with(title);
    let find = || web.get("/api/v1/findings")["items"].as_array()?.iter().find(has_title).cloned();
    assert!(eventually(|| find().is_some()));
    find().unwrap()
}

/// Runs a command in a shell, against the first listener.
fn run(web: &Web, command: &str) {
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", Path::new(env!("CARGO_BIN_EXE_ottla")).parent().unwrap());
    let output = shell
        .env("OTTLA_BOOTSTRAP", web.broker.addresses[0].to_string())
        .args(["-c", command])
        .output()
        .unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

#[test]
fn unsorted_records_show_until_they_are_sorted() {
    let start = |dir: tempfile::TempDir, sorting| {
        let mut serve = command(dir.path(), &["--listen=127.0.0.1:0", "--set=http.listen=127.0.0.1:0"]);
        Web::of(Ottla::spawn(dir.path(), serve.env("OTTLA_TEST_SORTING", sorting)), dir)
    };
    let web = start(dir(), "never");
    let mut client = web.broker.client();
    create(&mut client, "a", 1);
    let (request, length) = produce("a", BatchBuilder::new(), 10, b"");
    client.call(9, &request);
    assert!(eventually(|| scrape(&web)["ottla_wal_unsorted_bytes"] == length));
    assert!(eventually(|| scrape(&web)["ottla_wal_sealed_bytes"] > length));
    web.broker.kill();

    let web = start(web.dir, "");
    assert!(eventually(|| scrape(&web)["ottla_wal_sealed_bytes"] == 0.0));
    check(&web, &[("wal_unsorted_bytes", 0.0)]);
}

#[test]
fn traffic_errors_and_lag_are_counted() {
    // Only a broker with TLS shows the label of the certificate's metric.
    let keystore = format!("ssl.keystore.location={}/authority-first.pem", super::certificates::STORES);
    let web = Web::start(&["--mqtt", "127.0.0.1:0", "--listen", "SSL://127.0.0.1:0", "--set", &keystore]);
    // MQTT begins with a checkpoint.
    assert!(eventually(|| scrape(&web)["ottla_wal_commit_seconds_count"] == 1.0));
    let mut client = web.broker.client();
    create(&mut client, "a", 2);
    let (request, length) = produce("a", BatchBuilder::new(), 10_005, b"");
    client.call(9, &request);
    let partitions = [0, 7, 8].map(|partition| FetchPartition {
        partition,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topics = vec![FetchTopic { topic: "a".into(), partitions: partitions.into(), ..Default::default() }];
    web.broker.client().call(11, &FetchRequest { topics, ..Default::default() });
    commit(&mut client, r#"a"\b"#, "a", 10_000);
    commit(&mut client, "it's $late", "a", 1);
    let late = finding(&web, r#"Group "it's $late" is 10004 records behind"#);
    check(
        &web,
        &[
            (r#"requests_total{api="OffsetCommit"}"#, 2.0),
            (r#"request_seconds_bucket{api="Produce",le="+Inf"}"#, 1.0),
            (r#"errors_total{api="Fetch",code="UNKNOWN_TOPIC_OR_PARTITION"}"#, 2.0),
            (r#"topic_bytes_total{topic="a",direction="in"}"#, length),
            (r#"topic_bytes_total{topic="a",direction="out"}"#, length),
            (r#"topic_size_bytes{topic="a"}"#, length),
            (r#"topic_records_total{topic="a"}"#, 10_005.0),
            (r#"group_lag_records{group="a\"\\b",topic="a"}"#, 5.0),
            ("wal_commit_seconds_count", 2.0),
            // MQTT has two.
            ("partitions", 4.0),
            ("mqtt_sessions", 0.0),
            ("disk_full", 0.0),
        ],
    );
    assert!(eventually(|| {
        let history = web.get("/api/v1/history");
        let rates = history["series"]["records_in"].as_array().unwrap().iter().filter_map(Value::as_f64);
        // The checkpoint and its record of the routes may come before the first sample.
        [10_005.0, 10_007.0].contains(&rates.sum::<f64>().round())
    }));
    web.call("POST", "/api/v1/topics/a/records", &json!({ "records": [{ "value": "v" }] }));
    check(&web, &[(r#"topic_records_total{topic="a"}"#, 10_006.0)]);
    assert!(eventually(|| web.get("/api/v1/topics/a")["bytes_in_rate"].as_f64() > Some(0.0)));
    check_documents(&scrape_text(&web));

    let address = web.broker.addresses[0].to_string();
    assert_eq!(web.get("/api/v1/broker")["command_flags"], format!("-b {address}"));
    assert_eq!(late["command"], format!(r"ottla group describe -b {address} 'it'\''s $late'"));
    assert_eq!(late["about"], json!({ "kind": "group", "name": "it's $late" }));
    run(&web, late["command"].as_str().unwrap());
    run(&web, r"ottla group delete --yes 'it'\''s $late'");
    client.call(
        4,
        &DeleteTopicsRequest { topic_names: vec!["a".into()], timeout_ms: 60_000, ..Default::default() },
    );
    assert!(eventually(|| !scrape_text(&web).contains(r#"topic="a""#)));
}

/// Checks that the page lists the metrics of a scrape, and that the alarms and the dashboard use no others.
fn check_documents(scraped: &str) {
    const HEAD: &str = "| metric | labels | type | meaning |\n|---|---|---|---|\n";
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let rows = scraped.split("# HELP ").skip(1).map(|metric| {
        let mut lines = metric.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
        // The disk of the machine may be almost full.
        let sample = lines.last().filter(|_| name != "ottla_condition_info").unwrap_or_default();
        let labels = sample.split(['{', ',']).filter_map(|it| Some(it.split_once('=')?.0));
        format!("| `{name}` | {} | {kind} | {help} |\n", Vec::from_iter(labels).join(", "))
    });
    let page = fs::read_to_string(root.join("docs/reference/metrics.md")).unwrap();
    let (before, rest) = page.split_once(HEAD).unwrap();
    let expected =
        format!("{before}{HEAD}{}\n{}", String::from_iter(rows), rest.split_once("\n\n").unwrap().1);
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(root.join("docs/reference/metrics.md"), &expected).unwrap();
    } else {
        assert_eq!(page, expected);
    }
    for file in ["alerts.yaml", "dashboard.json"] {
        let text = fs::read_to_string(root.join("packaging/monitoring").join(file)).unwrap();
        for word in text.split(|it: char| !it.is_alphanumeric() && it != '_') {
            if word.starts_with("ottla_") || word.starts_with("process_") {
                assert!(
                    expected.contains(&format!("| `{}` |", word.trim_end_matches("_bucket"))),
                    "{file}: {word}"
                );
            } else if word.starts_with("Ottla") {
                assert!(page.contains(word), "the page lacks the alarm {word}");
            }
        }
    }
}

#[test]
fn an_open_transaction_shows_but_duplicates_and_markers_do_not() {
    let web = Web::start(&[]);
    let mut client = web.broker.client();
    create(&mut client, "a", 1);
    let init = InitProducerIdRequest {
        transactional_id: Some("t".into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let answer = client.call(4, &init);
    let producer_id = answer.producer_id;
    let producer_epoch = answer.producer_epoch;
    let batch = BatchBuilder::new()
        .producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), Sequence(0))
        .transactional();
    let (mut request, _) = produce("a", batch, 3, b"");
    request.transactional_id = init.transactional_id;
    for _ in 0..2 {
        assert_eq!(client.call(12, &request).responses[0].partition_responses[0].base_offset, 0);
    }
    assert!(eventually(|| scrape(&web)["ottla_transaction_oldest_seconds"] > 0.0));
    check(&web, &[("transactions_open", 1.0), ("unstable_records", 3.0)]);
    client.call(
        5,
        &EndTxnRequest {
            transactional_id: "t".into(),
            producer_id,
            producer_epoch,
            committed: true,
            ..Default::default()
        },
    );
    assert!(eventually(|| scrape(&web)["ottla_transactions_open"] == 0.0));
    check(
        &web,
        &[
            ("transaction_oldest_seconds", 0.0),
            ("unstable_records", 0.0),
            (r#"topic_records_total{topic="a"}"#, 3.0),
        ],
    );
}

#[test]
fn connections_are_listed_refused_and_closed() {
    let web = Web::start(&["--set", "max.connections=10"]);
    let mut clients = ["zebra", "ant"].map(|name| {
        let mut client = web.broker.client();
        client.call(
            3,
            &ApiVersionsRequest {
                client_software_name: name.into(),
                client_software_version: "1.2".into(),
                ..Default::default()
            },
        );
        client
    });
    let more = [(); 9].map(|()| web.broker.client());
    let refused = finding(&web, "Connections are refused");
    check(&web, &[("connections_refused_total", 1.0), (r#"connections{protocol="PLAINTEXT"}"#, 10.0)]);
    assert_eq!(web.get("/api/v1/connections?search=ZEB")["total"], 1);
    let ant = web.get("/api/v1/connections?sort=software&order=desc")["items"][1].take();
    assert_eq!(
        json!([ant["peer"], ant["version"], ant["requests"], ant["user"]]),
        json!([clients[1].local_address(), "1.2", 1, null])
    );
    assert!(refused["detail"].as_str().unwrap().contains("the limit of 10 connections"), "{refused}");

    let close = || web.call("DELETE", &format!("/api/v1/connections/{}", ant["id"]), &Value::Null).0;
    assert_eq!(close(), 200);
    clients[1].expect_close();
    assert!(eventually(|| close() == 404));
    drop(more);
    assert!(eventually(|| web.get("/api/v1/connections")["total"] == 1));
    run(&web, &refused["command"].as_str().unwrap().replace("NUMBER", "20"));
    clients[0].call(0, &ApiVersionsRequest::default());
}

#[test]
fn the_reports_need_permissions_on_the_cluster() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --listen SASL_PLAINTEXT://127.0.0.1:0 --set sasl.enabled.mechanisms=PLAIN \
                --set admin.password=secret --set super.users=User:ANONYMOUS";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    run(&web, "echo secret | ottla user add eve");
    web.log_in("eve", "secret");
    let paths = [
        "/metrics",
        "/metrics?names=jmx",
        "/metrics?names=kafka_exporter",
        "/api/v1/memory",
        "/api/v1/history",
        "/api/v1/findings",
        "/api/v1/connections",
    ];
    assert_eq!(paths.map(|path| web.status(path)), [403; 7]);
    run(&web, "ottla acl add --user eve --cluster --operation describe && ottla topic create hidden");
    assert_eq!(paths.map(|path| web.status(path)), [200; 7]);
    assert_eq!(web.get("/api/v1/memory")["topics"], json!([]));
    assert_eq!(web.call("DELETE", "/api/v1/connections/1", &Value::Null).0, 403);
    run(&web, &format!("! ottla debug memory --url {}", web.url));
    let with_tls = "-X security.protocol=SASL_SSL -X sasl.username=eve -X sasl.password=secret";
    run(&web, &format!("! ottla debug memory --url {} {with_tls}", &web.url["http://".len()..]));
    run(&web, &format!("ottla debug memory --url {} -X sasl.username=eve -X sasl.password=secret", web.url));

    let _clients = ["\0eve\0secret", "\0eve\0wrong"].map(|message| {
        let mut client = TestClient::connect(web.broker.addresses[1]);
        client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() });
        client.call(1, &SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() });
        client
    });
    check(&web, &[("failed_logins_total", 1.0)]);
    assert_eq!(web.get("/api/v1/connections?search=eve")["items"][0]["protocol"], "SASL_PLAINTEXT");
}

#[test]
fn compaction_counts_its_bytes_and_its_failures() {
    let web = Web::start(&["--set", "log.cleaner.backoff.ms=50"]);
    let mut client = web.broker.client();
    let (request, length) = produce("a", BatchBuilder::new(), 1, &vec![7; 900_000]);
    create(&mut client, "a", 1);
    run(&web, "ottla config set --topic=a segment.bytes=1048576 retention.ms=-1");
    for _ in 0..12 {
        client.call(9, &request);
    }
    // The segments before a damaged one are still compacted.
    let segment = web.dir.path().join("ottla-data/logs/1/00000000000000000003.log");
    assert!(eventually(|| segment.with_file_name("00000000000000000004.log").exists()));
    fs::File::options().write(true).open(segment).unwrap().write_all_at(b"damage", 1000).unwrap();
    run(&web, "ottla config set --topic=a cleanup.policy=compact --yes");
    finding(&web, "Compaction fails");
    check(&web, &[("compaction_failing_partitions", 1.0), ("compaction_removed_bytes_total", 2.0 * length)]);
    run(&web, "ottla topic delete a --yes");
    assert!(eventually(|| scrape(&web)["ottla_compaction_failing_partitions"] == 0.0));
}

#[test]
fn a_long_wait_for_memory_is_counted_and_names_who_holds_it() {
    let web = Web::start(&["--memory", "32MiB"]);
    // The start of a Metadata request of 8 MB. One such request takes the memory for large frames.
    let start = [0, 0x7a, 0x12, 0, 0, 3];
    let mut clients = [(); 2].map(|()| web.broker.client());
    clients.iter_mut().for_each(|client| client.write(&start));
    assert!(eventually(|| {
        clients.iter_mut().for_each(|client| client.write(&[0; 500]));
        scrape(&web)["ottla_memory_long_waits_total"] > 0.0
    }));
    assert_eq!(finding(&web, "Clients wait for memory")["command"], "ottla serve --memory 64MiB");
    let log = fs::read_to_string(web.dir.path().join("log")).unwrap();
    let line = log.lines().find(|line| line.contains("has waited 5s for memory for requests")).expect(&log);
    assert!(
        clients.iter().any(|it| line.contains(&format!("at {} holds 8192 KiB", it.local_address()))),
        "{line}"
    );
}
