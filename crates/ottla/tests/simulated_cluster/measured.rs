//! The conditions that a broker of a cluster measures.

use ottla_simulator::simulate;
use ottla_storage_cluster::Options;
use serde_json::json;

use super::site::{Site, until};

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
