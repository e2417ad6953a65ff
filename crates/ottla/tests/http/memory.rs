//! The memory report, and the memory of idle connections.

#![cfg(target_os = "linux")]

use ottla_protocol::messages::{api_versions::ApiVersionsRequest, heartbeat::HeartbeatRequest};
use ottla_records::BatchBuilder;
use ottla_testing_internal::{eventually, raise_file_limit};

use super::{
    traffic::{create, produce, scrape},
    web::Web,
};
use crate::serve::process::binary;

/// Checks that the uses add up to about the resident memory.
#[track_caller]
fn check_accounted(web: &Web) {
    let report = web.get("/api/v1/memory");
    let sum: u64 = report["uses"].as_array().unwrap().iter().map(|it| it["bytes"].as_u64().unwrap()).sum();
    assert!(report["resident"].as_u64().unwrap().abs_diff(sum) < 16 << 20, "{report:#}");
}

#[test]
fn an_idle_connection_takes_at_most_8_kib() {
    // With fewer connections, other memory would distort the average.
    let wanted = 8000;
    // With a low open-file limit, the broker gives less than half of it to connections.
    let count = raise_file_limit().map_or(wanted, |files| (files as usize * 7 / 16 - 150).min(wanted));
    let web = Web::start(&[]);
    let connect = || {
        let mut client = web.broker.client();
        let versions = client.send(0, &ApiVersionsRequest::default());
        // Several requests at once make the connection's queues grow.
        let more = [(); 5].map(|()| client.send(0, &HeartbeatRequest::default()));
        (client, versions, more)
    };
    let before = web.broker.anonymous_bytes();
    let mut clients = Vec::new();
    while clients.len() < count {
        for (mut client, versions, more) in [(); 50].map(|()| connect()) {
            client.receive(versions);
            more.into_iter().for_each(|sent| _ = client.receive(sent));
            clients.push(client);
        }
    }
    let each = (web.broker.anonymous_bytes() - before) / clients.len();
    println!("each of {} connections takes {each} bytes", clients.len());
    assert!(each <= 8 << 10);
    check_accounted(&web);
    drop(clients);
    assert!(eventually(|| web.get("/api/v1/connections")["total"] == 0));
    check_accounted(&web);
}

#[test]
fn the_report_accounts_for_partitions_records_and_requests() {
    let web = Web::start(&[]);
    let mut client = web.broker.client();
    let mut slow = web.broker.client();
    for name in ["wide", "b", "c"] {
        create(&mut client, name, 10_000);
    }
    let (request, _) = produce("wide", BatchBuilder::new(), 1, &vec![7; 900_000]);
    for sent in [(); 40].map(|()| client.send(9, &request)) {
        client.receive(sent);
    }
    // Most of a Metadata request. Its arrays may take 8 MiB more.
    slow.write(&[&(40_i32 << 20).to_be_bytes()[..], &[0, 3], &vec![0; 39 << 20]].concat());
    assert!(eventually(|| scrape(&web)[r#"ottla_memory_bytes{use="requests"}"#] >= f64::from(40 << 20)));
    check_accounted(&web);

    let address = web.url.replace("http://", "http.listen=");
    let output = binary().args(["debug", "memory", "--set", &address]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    for expected in
        ["requests          48.0 MiB    92.0 MiB", &format!("MiB  {}", slow.local_address()), "MiB  wide"]
    {
        assert!(text.contains(expected), "{expected}: {output:?}");
    }
}
