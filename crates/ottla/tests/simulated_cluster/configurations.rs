//! Brokers with different configurations.

use std::{thread, time::Duration};

use ottla_simulator::simulate;
use ottla_storage_cluster::Options;
use serde_json::json;

use super::site::{Member, Site, until};

const HOUR: &str = "log.retention.ms=3600000";
const MONTH: &str = "log.retention.hours=720";

fn create(member: &Member, settings: serde_json::Value) {
    let topic = json!({"name": "t", "partitions": 2, "settings": settings});
    assert_eq!(member.call("POST", "/api/v1/topics", &topic).0, 201);
}

/// The retention of the topic in hours, as this broker applies it now.
fn hours(site: &Site, member: &Member) -> Option<u64> {
    let broker = member.kafka.broker();
    site.runtime.block_on(broker.controller().catch_up()).unwrap();
    broker.topics().named("t").unwrap().settings.retention_age.map(|age| age.as_secs() / 3600)
}

#[test]
fn a_shorter_retention_counts_only_when_all_brokers_have_it() {
    simulate(1, |_| {
        let site = Site::new();
        let first = site.join(1, &[MONTH], Options::new);
        create(&first, json!({}));
        let outdated = site.join(2, &[HOUR], Options::new);
        assert_eq!(hours(&site, &outdated), Some(720));

        // Neither the absence of the first broker nor the loss of its file permits a deletion.
        drop((first, outdated));
        let outdated = site.join(2, &[HOUR], Options::new);
        assert_eq!(hours(&site, &outdated), Some(720));
        let first = site.join(1, &[], Options::new);
        assert_eq!([&first, &outdated].map(|it| hours(&site, it)), [Some(720); 2]);

        drop(first);
        let first = site.join(1, &[HOUR], Options::new);
        assert_eq!([&first, &outdated].map(|it| hours(&site, it)), [Some(1); 2]);
    });
}

#[test]
fn a_longer_retention_of_offsets_applies_without_a_restart() {
    simulate(1, |_| {
        let site = Site::new();
        let short = ["offsets.retention.minutes=1", "offsets.retention.check.interval.ms=5000"];
        let first = site.join(1, &short, Options::new);
        create(&first, json!({}));
        let reset = json!({"topic": "t", "to": "latest"});
        assert_eq!(first.call("POST", "/api/v1/groups/g/offsets", &reset).0, 200);
        drop(site.join(2, &["offsets.retention.minutes=2"], Options::new));
        thread::park_timeout(Duration::from_secs(100));
        assert_eq!(first.get("/api/v1/groups/g").0, 200);
        thread::park_timeout(Duration::from_secs(20));
        until(|| first.get("/api/v1/groups/g").0 == 404);
    });
}

#[test]
fn a_condition_reports_different_cleanup_policies() {
    simulate(1, |_| {
        let site = Site::new();
        let cases = |member: &Member| member.kafka.measured("cleanup-policies-differ");
        let first = site.join(1, &["log.cleanup.policy=compact,delete"], Options::new);
        let second = site.join(2, &[], Options::new);
        until(|| [&first, &second].iter().all(|it| cases(it).len() == 1));
        assert!(cases(&first)[0].ends_with("broker 2 has log.cleanup.policy=delete"), "{:?}", cases(&first));
        drop(second);
        let second = site.join(2, &["log.cleanup.policy=delete,compact"], Options::new);
        until(|| [&first, &second].iter().all(|it| cases(it).is_empty()));
    });
}

#[test]
fn the_view_of_an_ordered_topic_follows_the_agreed_retention() {
    simulate(1, |_| {
        let site = Site::new();
        let first = site.join(1, &["log.retention.bytes=1000"], Options::new);
        create(&first, json!({"order.view": "view"}));
        let bytes = || {
            site.runtime.block_on(first.kafka.broker().controller().catch_up()).unwrap();
            first.kafka.broker().topics().named("view").unwrap().settings.retention_bytes
        };
        assert_eq!(bytes(), Some(2000));
        let _second = site.join(2, &["log.retention.bytes=3000"], Options::new);
        assert_eq!(bytes(), Some(6000));
    });
}

#[test]
fn replaced_objects_stay_for_the_longest_delay_of_all_brokers() {
    simulate(1, |_| {
        let site = Site::new();
        let short = ["cluster.deletion.delay.ms=1000"];
        let uploading = |node| Options { inline_bytes_per_second: 0, ..Options::new(node) };
        drop(site.join(2, &[], uploading));
        let member = site.join(1, &short, uploading);
        create(&member, json!({}));
        assert_eq!(
            member.call("POST", "/api/v1/topics/t/records", &json!({"records": [{"value": "tea"}]})).0,
            200
        );
        assert!(member.call("DELETE", "/api/v1/topics/t", &json!(null)).0 < 300);
        until(|| site.cluster.rows().dead > 0);
        thread::park_timeout(Duration::from_secs(15));
        assert!(!site.cluster.keys().is_empty());
        let _second = site.join(2, &short, uploading);
        until(|| site.cluster.keys().is_empty());
    });
}

#[test]
fn all_brokers_change_the_settings_of_zones_together() {
    simulate(1, |_| {
        let site = Site::new();
        let reads_zones = |member: &Member| {
            site.runtime.block_on(member.kafka.broker().controller().catch_up()).unwrap();
            member.kafka.broker().settings().cluster.reads_zones_in_client_ids
        };
        let [first, second] = site.start();
        let third = site.join(3, &["cluster.zone.client.ids=true"], Options::new);
        assert_eq!([&first, &second, &third].map(reads_zones), [false; 3]);
        drop(first);
        let first = site.join(1, &["cluster.zone.client.ids=true"], Options::new);
        assert_eq!([&first, &second, &third].map(reads_zones), [true; 3]);
    });
}
