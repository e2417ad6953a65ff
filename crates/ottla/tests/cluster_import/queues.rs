//! A cluster continues the queues of a single broker, and sends dead letters to the partitions of other brokers.

use std::process::Command;

use ottla_testing_internal::{Signal, eventually};
use serde_json::json;

use super::site::{AUTHORIZER, Site, metric};
use crate::http::{
    queues::{ACCEPT, LETTERS, Member, RELEASE, RESEND, check_continues, client, fill, post, records, work},
    web::Web,
};

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn an_import_carries_share_groups_schedules_and_waiting_records() {
    let site = Site::new();
    let web = Web::start(&[]);
    let _member = fill(&web, "errors.deadletterqueue.copy.record.enable=false");
    web.broker.stop(Signal::TERM);
    let output = site.run(&["cluster", "import", web.dir.path().join("ottla-data").to_str().unwrap()], 0);
    assert!(output.contains("scheduled records and dead letters that wait: 4"), "{output}");
    let [first] = site.start();
    check_continues(&first);
    assert_eq!(post(&first, RESEND, json!({}))["sent"], 1);
    assert_eq!(records(&first, "t")[5..], ["b B"]);

    let brokers = [first, site.start_one(&[AUTHORIZER, &["--node-id", "2"]].concat())];
    assert!(eventually(|| brokers.iter().all(|web| metric(web, "ottla_cluster_shards") == Some(512))));
    let sum = |series| brokers.iter().filter_map(|web| metric(web, series)).sum::<i64>();
    assert!(eventually(|| sum(r#"ottla_group_lag_records{group="q",topic="t"}"#) == 3));
    assert_eq!(sum(r#"ottla_queue_waiting_records{kind="scheduled"}"#), 1);

    // The broker that does not lead the source gets a letter with a copy, and one without.
    let leads = |web: &Web, topic: &str| {
        let partitions = web.get(&format!("/api/v1/topics/{topic}/partitions"))["items"].take();
        let me = web.get("/api/v1/broker")["node_id"].take();
        partitions.as_array().unwrap().iter().position(|it| it["leader"] == me)
    };
    let [leader, other] =
        if leads(&brokers[0], "t").is_some() { [0, 1] } else { [1, 0] }.map(|at| &brokers[at]);
    client(other, "topic create dlq.wide -p 32 --set errors.deadletterqueue.group.enable=true");
    client(other, "config set --group q errors.deadletterqueue.topic.name=dlq.wide");
    assert!(eventually(
        || other.get(LETTERS)["topic"] == "dlq.wide" && other.status("/api/v1/topics/dlq.wide") == 200
    ));
    let headers = [("group", "q"), ("topic", "t"), ("partition", "0"), ("offset", "0")];
    let headers =
        headers.map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
    let letters = [Some("copy"), None]
        .map(|it| json!({"partition": leads(other, "dlq.wide"), "value": it, "headers": headers}));
    post(other, "/api/v1/topics/dlq.wide/records", json!({"records": letters}));
    for web in &brokers {
        let letters = web.get(LETTERS);
        let group = web.get("/api/v1/groups/q");
        assert_eq!([&letters["items"][1]["offset"], &letters["other_partitions"]], [1, 0], "{letters}");
        let rest = web.get(&format!("{LETTERS}?from={}:1", letters["items"][1]["partition"]));
        assert_eq!(rest["items"], json!([letters["items"][1]]));
        assert!(eventually(|| web.get(LETTERS)["total"] == 2));
        assert!(eventually(|| post(web, RESEND, json!({"dry_run": true}))["count"] == 2));
        assert!(group["lag"] == 3 && group["in_flight"].is_i64() && group["oldest_ms"].is_i64(), "{group}");
    }
    assert_eq!(
        post(leader, RESEND, json!({})),
        json!({"sent": 2, "skipped": 0, "more": false, "other_partitions": 0})
    );
    assert!(eventually(|| records(other, "t")[6..] == ["copy", "a A"]));
    assert_eq!(post(other, RESEND, json!({}))["sent"], 0);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn an_import_carries_the_pages_of_jobs_in_back_off() {
    let site = Site::new();
    let web = Web::start(&[]);
    client(&web, "topic create t -p 1");
    client(&web, "config set --group q share.auto.offset.reset=earliest share.retry.backoff.ms=3600000");
    for _ in 0..8 {
        post(&web, "/api/v1/topics/t/records", json!({"records": vec![json!({"value": "x"}); 500]}));
    }
    // The member stays, because the broker closes an unused queue without waiting for its pages.
    let mut member = Member::join(&web);
    member.work(4000, |offset| if offset % 2 == 0 { RELEASE } else { ACCEPT });
    let data = web.dir.path().join("ottla-data");
    let has_pages = || {
        let dump = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(["storage", "dump"])
            .arg(data.join("state.db"))
            .output();
        String::from_utf8_lossy(&dump.unwrap().stdout).contains("kind=window_pages")
    };
    assert!(eventually(has_pages));
    web.broker.stop(Signal::TERM);
    site.run(&["cluster", "import", data.to_str().unwrap()], 0);
    let [web] = site.start();
    client(&web, "config set --group q share.retry.backoff.ms=0");
    // A lost page would also deliver its finished jobs.
    assert_eq!(work(&web, 2000, |_| ACCEPT), Vec::from_iter((0..4000).step_by(2)));
}
