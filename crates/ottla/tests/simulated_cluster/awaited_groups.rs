//! Retention waits for the groups that a topic names, on each broker of a cluster.

use std::{thread, time::Duration};

use ottla_protocol::messages::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::{
    http_admin::get,
    site::{Member, Site, until},
};

const GROUPS: &str = "retention.wait.for.groups";

#[track_caller]
fn call(member: &Member, method: &str, path: &str, body: &Value) {
    let answer = member.call(method, &format!("/api/v1/{path}"), body);
    assert!(answer.0 < 300, "{answer:?}");
}

#[test]
fn records_outlast_a_reset_and_a_takeover_until_their_group_has_read_them() {
    simulate(1, |_| {
        let site = Site::new();
        let options = |node| Options { retention_interval: Duration::from_millis(100), ..Options::new(node) };
        let [one, other] = [1, 2].map(|id| site.join(id, &["log.retention.check.interval.ms=1000"], options));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let settings = json!({"retention.ms": "20000", GROUPS: "g"});
        call(&one, "POST", "topics", &json!({"name": "t", "partitions": 2, "settings": settings}));
        until(|| other.kafka.broker().topics().named("t").is_some());
        let records = json!({"records": [{"partition": 0, "value": "a"}, {"partition": 1, "value": "b"}]});
        call(&one, "POST", "topics/t/records", &records);
        let reset = |to: &str| call(&other, "POST", "groups/g/offsets", &json!({"topic": "t", "to": to}));
        for (to, seconds) in [("latest", 3), ("earliest", 30)] {
            reset(to);
            thread::park_timeout(Duration::from_secs(seconds));
        }
        assert_eq!(get(&other, "topics/t")["records"], 2);

        call(&other, "DELETE", "groups/g", &Value::Null);
        drop(one);
        until(|| other.shards() == SHARDS);
        thread::park_timeout(Duration::from_secs(10));
        assert_eq!(get(&other, "topics/t")["records"], 2);
        assert_eq!(other.kafka.measured("retention-waits").len(), 1);

        reset("latest");
        until(|| get(&other, "topics/t")["records"] == 0);
        assert_eq!(other.kafka.measured("retention-waits"), [""; 0]);
    });
}

#[test]
fn a_reset_protects_its_records_on_every_broker_before_the_next_check() {
    simulate(1, |_| {
        let site = Site::new();
        // A partition that moves keeps all its records until the next check of its new leader.
        let retention_interval = Duration::from_millis(500);
        let options = |node| Options { retention_interval, balances: false, ..Options::new(node) };
        let [one, other] =
            [1, 2].map(|id| site.join(id, &["log.retention.check.interval.ms=50000"], options));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let coordinator = if one.kafka.broker().ownership().coordinates("q") { &one } else { &other };
        coordinator
            .kafka
            .client()
            .call(0, &AlterShareGroupOffsetsRequest { group_id: "q".into(), ..Default::default() });
        let readers = [("read", "g"), ("jobs", "q"), ("done", "h")];
        let records = Vec::from_iter((0..8).map(|partition| json!({"partition": partition, "value": "a"})));
        for (topic, group) in readers {
            let (name, value) =
                if group == "q" { ("retention.wait.for.queues", "true") } else { (GROUPS, group) };
            let settings = json!({"retention.ms": "75000", name: value});
            call(&one, "POST", "topics", &json!({"name": topic, "partitions": 8, "settings": settings}));
            until(|| other.kafka.broker().topics().named(topic).is_some());
            call(&one, "POST", &format!("topics/{topic}/records"), &json!({"records": records}));
        }
        for (readers, to, seconds) in [(&readers[..], "latest", 60), (&readers[..2], "earliest", 30)] {
            for (topic, group) in readers {
                call(&other, "POST", &format!("groups/{group}/offsets"), &json!({"topic": topic, "to": to}));
            }
            thread::park_timeout(Duration::from_secs(seconds));
        }
        let records = |topic: &str| get(&other, &format!("topics/{topic}"))["records"].as_i64().unwrap();
        assert_eq!(["read", "jobs", "done"].map(records), [8, 8, 0]);
    });
}
