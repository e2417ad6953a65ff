//! The conditions that a broker of a cluster measures.

use std::time::Duration;

use ottla_budget::block_thread_on;
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::site::{Member, Site, until};

#[test]
fn an_index_that_fills_up_shows_until_merging_catches_up() {
    simulate(1, |_| {
        let site = Site::new();
        let member = site.join(1, &[], |node| Options { memory_bytes: 3 << 20, ..Options::new(node) });
        assert_eq!(member.call("POST", "/api/v1/topics", &json!({"name": "a", "partitions": 100})).0, 201);
        member.host.set_stalled_keys(Some(""));
        let records = Vec::from_iter((0..100).map(|partition| json!({"value": "x", "partition": partition})));
        while member.kafka.measured("merging-behind").is_empty() {
            assert_eq!(member.call("POST", "/api/v1/topics/a/records", &json!({"records": records})).0, 200);
        }
        member.host.set_stalled_keys(None);
        until(|| member.kafka.measured("merging-behind").is_empty());
    });
}

#[test]
fn a_database_that_does_not_answer_makes_its_conditions_unknown() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        let absent = r#"ottla_condition_cases{code="queue-space"} 0"#;
        assert!(member.has_metric(absent));
        member.host.set_reaches_database(false);
        until(|| member.has_metric("ottla_conditions_unknown 3"));
        assert!(!member.has_metric(absent));
        member.host.set_reaches_database(true);
        until(|| member.has_metric("ottla_conditions_unknown 0"));
    });
}

#[test]
fn all_brokers_judge_a_backlog_alike_although_only_one_knows_its_workers_or_its_pause() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        until(|| members.iter().all(|it| it.shards() == SHARDS / 2));
        let post = |path: &str, body: Value| {
            let (status, answer) = members[0].call("POST", &format!("/api/v1/{path}"), &body);
            assert!(status < 300, "{path}: {answer}");
        };
        let all_find = |expected: &[&str]| {
            let expected =
                Vec::from_iter(expected.iter().map(|it| json!([it, {"kind": "queue", "name": "q"}])));
            members.iter().all(|member| {
                let report: Value = member.get("/api/v1/findings").1.parse().unwrap();
                let items = report["items"].as_array().unwrap().iter();
                Vec::from_iter(items.map(|it| json!([it["kind"], it["about"]]))) == expected
            })
        };
        post("topics", json!({"name": "q", "partitions": 1}));
        let coordinator = members.iter().find(|it| it.kafka.broker().ownership().coordinates("q")).unwrap();
        block_thread_on(coordinator.kafka.groups().reset_share_offsets("q", Vec::new())).unwrap();
        post("queues/q/receive", json!({"wait_ms": 0}));
        post("topics/q/records", json!({"records": [{"value": "a"}]}));
        until(|| members.iter().all(|it| it.get("/api/v1/groups").1.contains(r#""lag":1"#)));
        assert!(all_find(&[]));
        // The worker does not return.
        site.runtime.block_on(async { tokio::time::sleep(Duration::from_secs(40)).await });
        until(|| all_find(&["stopped_lag"]));
        post("groups/q/pause", json!({}));
        until(|| all_find(&["queue_paused"]));
    });
}
