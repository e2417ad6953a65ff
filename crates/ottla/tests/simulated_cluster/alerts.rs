//! Alerts and heartbeats, with a receiver of the test's own. The simulation makes their minutes short.

use std::{thread, time::Duration};

use ottla_operator::OperatorCall;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_simulator::{simulate, simulated_time};
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::site::{Member, Site, until};
use crate::alert_receiver::Receiver;

const SETTINGS: [&str; 2] =
    ["alert.group.stuck.ms=20000", "alert.ignore=broker-lost,left-cluster,group-stuck:batch"];

impl Receiver {
    fn join(&self, site: &Site, id: i32) -> Member {
        let urls = self.settings();
        site.join(id, &[SETTINGS[0], SETTINGS[1], &urls[0], &urls[1]], Options::new)
    }

    /// The messages of the next minutes.
    fn take_after(&self, minutes: u64) -> Vec<String> {
        let end = simulated_time() + Duration::from_secs(60 * minutes);
        while simulated_time() < end {
            thread::park_timeout(Duration::from_secs(1));
        }
        self.take()
    }
}

fn post(member: &Member, path: &str, body: Value) {
    let (status, answer) = member.call("POST", &format!("/api/v1/{path}"), &body);
    assert!(status < 300, "{path}: {answer}");
}

fn commit_all(member: &Member, group: &str) {
    post(member, &format!("groups/{group}/offsets"), json!({"topic": "t", "to": "latest"}));
}

/// The groups `mail` and `batch` stop reading the topic `t`, which grows in all its partitions.
fn let_groups_fall_behind(member: &Member, receiver: &Receiver) {
    post(member, "topics", json!({"name": "t", "partitions": 8}));
    ["mail", "batch"].into_iter().for_each(|group| commit_all(member, group));
    assert_eq!(receiver.take_after(2), [""; 0]);
    let records = (0..24).map(|it| json!({"partition": it % 8, "value": "a"}));
    post(member, "topics/t/records", json!({"records": Value::from_iter(records)}));
}

#[test]
fn a_cluster_sends_one_message_and_one_at_the_end_although_its_sender_dies() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let [one, other] = [1, 2].map(|id| receiver.join(&site, id));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let_groups_fall_behind(&one, &receiver);
        assert_eq!(receiver.take_after(3), ["begun group-stuck mail"]);
        assert!(other.has_metric(r#"ottla_condition_cases{code="group-stuck"} 2"#));
        drop(one);
        assert_eq!(receiver.take_after(4), [""; 0]);
        commit_all(&other, "mail");
        assert_eq!(receiver.take_after(3), ["ended group-stuck mail"]);
        let heartbeats = receiver.log.lock().unwrap().heartbeats;
        assert!((15..=17).contains(&heartbeats), "{heartbeats}");
    });
}

#[test]
fn a_loss_is_heard_although_many_others_are_open() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let [one, other] = [1, 2].map(|id| receiver.join(&site, id));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let lose = |topic: &str, groups: Vec<String>, records: usize| {
            post(&one, "topics", json!({"name": topic, "partitions": 1}));
            for group in groups {
                post(&one, &format!("groups/{group}/offsets"), json!({"topic": topic, "to": "latest"}));
            }
            post(
                &one,
                &format!("topics/{topic}/records"),
                json!({"records": vec![json!({"value": "a"}); records]}),
            );
            let (status, answer) = one.call("DELETE", &format!("/api/v1/topics/{topic}"), &Value::Null);
            assert!(status < 300, "{answer}");
        };
        lose("tests", (0..320).map(|it| format!("ci-{it}")).collect(), 1);
        let first = receiver.take_after(4);
        assert!(first.len() == 1 && first[0].starts_with("begun topic-deleted ci-"), "{first:?}");
        lose("orders", vec!["payments".into()], 300);
        assert_eq!(receiver.take_after(3), ["begun topic-deleted payments"]);
        drop(one);
        assert_eq!(receiver.take_after(4), [""; 0]);
    });
}

#[test]
fn a_receiver_that_hangs_gets_the_message_later() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let member = receiver.join(&site, 1);
        let broker = member.kafka.broker();
        let test = || site.runtime.block_on(broker.operator().operate(OperatorCall::TestAlerts)).unwrap();
        assert_eq!(
            test(),
            json!([{"setting": "alert.url", "error": null}, {"setting": "alert.heartbeat.url", "error": null}])
        );
        assert_eq!(receiver.take_after(0), [""]);
        let_groups_fall_behind(&member, &receiver);
        receiver.log.lock().unwrap().hanging = Some(Vec::new());
        receiver.take_after(4);
        assert_eq!(broker.conditions().cases("alerts-fail")[0].detail, "no response in 10 seconds");
        assert!(!member.get("/api/v1/settings?limit=1000").1.contains("/secret"));
        receiver.log.lock().unwrap().hanging = None;
        let messages = receiver.take_after(6);
        assert!(messages[0].starts_with("begun group-stuck mail") && messages.len() <= 2, "{messages:?}");
        assert!(broker.conditions().cases("alerts-fail").is_empty());
    });
}

#[test]
fn one_stuck_partition_is_enough_for_an_alert() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let member = receiver.join(&site, 1);
        post(&member, "topics", json!({"name": "t", "partitions": 2}));
        commit_all(&member, "mail");
        for _ in 0..24 {
            post(
                &member,
                "topics/t/records",
                json!({"records": [{"partition": 0, "value": "a"}, {"partition": 1, "value": "a"}]}),
            );
            post(&member, "groups/mail/offsets", json!({"topic": "t", "partition": 0, "to": "latest"}));
            thread::park_timeout(Duration::from_secs(5));
        }
        assert_eq!(receiver.take_after(0), ["begun group-stuck mail"]);
    });
}

#[test]
fn a_stopped_group_is_stuck_also_if_new_records_reach_only_partitions_without_its_commit() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let member = receiver.join(&site, 1);
        let produce = |partition: i32| {
            let records = vec![json!({"partition": partition, "value": "a"}); 5];
            post(&member, "topics/t/records", json!({"records": records}));
        };
        let commit = |partition: i32| {
            post(
                &member,
                "groups/mail/offsets",
                json!({"topic": "t", "partition": partition, "to": "latest"}),
            );
        };
        post(&member, "topics", json!({"name": "t", "partitions": 3}));
        // The consumer has started after these records.
        produce(2);
        commit(0);
        let join = ConsumerGroupHeartbeatRequest {
            group_id: "mail".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        member.kafka.client().call(1, &join);
        assert_eq!(receiver.take_after(3), [""; 0]);
        produce(1);
        assert_eq!(receiver.take_after(2), ["begun group-stuck mail"]);
        commit(1);
        assert_eq!(receiver.take_after(3), ["ended group-stuck mail"]);
    });
}

#[test]
fn a_sender_that_restarts_repeats_nothing_and_reports_the_end() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let [one, other] = [1, 2].map(|id| receiver.join(&site, id));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let_groups_fall_behind(&one, &receiver);
        assert_eq!(receiver.take_after(3), ["begun group-stuck mail"]);
        drop(one);
        let _one = receiver.join(&site, 1);
        assert_eq!(receiver.take_after(5), [""; 0]);
        commit_all(&other, "mail");
        assert_eq!(receiver.take_after(3), ["ended group-stuck mail"]);
    });
}

#[test]
fn another_broker_sends_if_the_first_cannot_reach_the_receiver() {
    simulate(1, |_| {
        let unreachable = Receiver::start();
        let receiver = Receiver::start();
        let site = Site::new();
        unreachable.log.lock().unwrap().hanging = Some(Vec::new());
        let [one, other] = [unreachable.join(&site, 1), receiver.join(&site, 2)];
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let_groups_fall_behind(&one, &receiver);
        let messages = receiver.take_after(10);
        assert_eq!(
            messages.iter().filter(|it| it.contains("begun group-stuck mail")).count(),
            1,
            "{messages:?}"
        );
    });
}

#[test]
fn an_outage_of_the_database_ends_no_alert() {
    simulate(1, |_| {
        let receiver = Receiver::start();
        let site = Site::new();
        let member = receiver.join(&site, 1);
        let_groups_fall_behind(&member, &receiver);
        assert_eq!(receiver.take_after(3), ["begun group-stuck mail"]);
        member.host.set_reaches_database(false);
        let mut messages = receiver.take_after(4);
        member.host.set_reaches_database(true);
        messages.extend(receiver.take_after(4));
        assert!(!messages.concat().contains("group-stuck"), "{messages:?}");
    });
}
