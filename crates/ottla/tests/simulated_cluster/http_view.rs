//! Each broker's HTTP API covers the whole cluster, or says what is missing.

use std::{
    io::{BufRead, BufReader},
    thread,
    time::Duration,
};

use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_simulator::simulate;
use ottla_storage::{Clock, Node, SHARDS, SystemClock};
use ottla_storage_cluster::Options;
use ottla_storage_sim::Faults;
use ottla_testing_internal::{Setup, TestBroker};
use serde_json::{Value, json};

use super::{
    http_admin::{create, get},
    site::{Member, Site, until},
};

const PARTITIONS: usize = 8;

#[test]
fn each_broker_has_all_figures_and_records_while_its_metrics_keep_its_share() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        let group = fill(&members[0], &members[1].kafka);
        let calls = site.cluster.call_bytes();
        thread::park_timeout(Duration::from_secs(11));
        members.iter().for_each(|it| assert_eq!(it.get("/metrics").0, 200));
        assert_eq!(site.cluster.call_bytes(), calls);

        for member in &members {
            let (records, end) = search(member, "records");
            assert_eq!((records.len(), pick(&end, "reason warning")), (8, json!(["complete", null])));
            assert_eq!(search(member, "records?order=oldest&time=1").0.len(), 8);
            assert_eq!(search(member, "analysis").1["analysis"]["records"], 8);
            assert!(member.get("/api/v1/topics/__consumer_offsets/records").1.contains(r#""type":"record""#));

            // The broker still follows the other's partitions here.
            let topic = get(member, "topics/a");
            assert_eq!(pick(&topic, "records bytes lag missing"), json!([8, 8 * 69, 8, null]));
            assert_eq!(pick(&topic["led"], "partitions records"), json!([4, 4]));
            assert!(member.has_metric(&format!(r#"ottla_group_lag_records{{group="{group}",topic="a"}} 4"#)));
            assert_eq!(
                member.get("/metrics?names=kafka_exporter").1.matches("kafka_consumergroup_lag{").count(),
                4
            );

            assert_eq!(column(member, "topics/a/partitions", "end"), [1; 8]);
            assert_eq!(column(member, "brokers", "bytes"), [4 * 69; 2]);
            assert_eq!(column(member, "groups", "lag"), [8]);
            let ages = column(member, &format!("groups/{group}/offsets"), "lag_ms");
            assert!(ages.len() == 8 && ages.iter().all(|it| it.as_i64() > Some(10_000)), "{ages:?}");
            for subject in ["", "topic=a", &format!("group={group}")] {
                let series = get(member, &format!("history?{subject}"))["series"].take();
                assert_eq!(series["lag"].as_array().unwrap().last(), Some(&json!(8.0)), "{subject}");
            }
        }
    });
}

#[test]
fn a_broker_without_a_port_for_http_reports_and_makes_changes() {
    simulate(1, |_| {
        let site = Site::new();
        let [one] = site.start();
        let other = join_without_port(&site, &one);
        let group = fill(&one, &other);
        let offsets = format!("groups/{group}/offsets");
        for (to, lag) in [(json!("latest"), 0), (json!({"time": 1}), 8)] {
            change(&one, "POST", &offsets, &json!({"to": to}));
            assert_eq!(column(&one, "groups", "lag"), [lag]);
        }
        change(&one, "DELETE", &format!("groups/{group}"), &Value::Null);
        assert_eq!(
            (get(&one, "groups")["total"].take(), one.get(&format!("/api/v1/{offsets}")).0),
            (json!(0), 404)
        );

        let mut client = other.client();
        let subscribed_topic_names = Some(vec!["a".into()]);
        let group_id = group.clone().into();
        let member_id = "m".into();
        client.call(
            1,
            &ShareGroupHeartbeatRequest { group_id, member_id, subscribed_topic_names, ..Default::default() },
        );
        assert_eq!(
            pick(&get(&one, "groups")["items"][0], "type state members"),
            json!(["share", "Stable", 1])
        );
        assert_eq!(get(&one, &format!("groups/{group}"))["member_list"][0]["id"], "m");
        // Only the coordinator knows that the member has partitions, and none of them has a position yet.
        until(|| column(&one, "groups", "uncommitted") == [8]);
        assert_eq!(get(&one, &format!("groups/{group}"))["uncommitted"], 8);
        let connection = column(&one, "brokers/2/connections", "id").remove(0);
        change(&one, "DELETE", &format!("brokers/2/connections/{connection}"), &Value::Null);
        client.expect_close();
        assert_eq!(one.get("/api/v1/brokers/3/memory").0, 404);

        other.broker().failures().refused_request("a test", &"it is refused");
        until(|| column(&one, "findings", "broker") == [2]);
        change(
            &one,
            "PATCH",
            "settings",
            &json!({"settings": {"log.retention.ms": 7_200_001}, "all_brokers": true}),
        );
        assert!(one.get("/api/v1/brokers/2/settings").1.contains("7200001"));
    });
}

#[test]
fn relayed_records_count_once_in_the_rates_of_an_idle_leader() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, _other] = site.start();
        create(&one, PARTITIONS);
        thread::park_timeout(Duration::from_secs(10));
        for _ in 0..40 {
            produce(&one);
            thread::park_timeout(Duration::from_millis(250));
        }
        let topic = get(&one, "topics/a");
        let [all, led] = [&topic, &topic["led"]].map(|it| it["bytes_in_rate"].as_f64().unwrap());
        assert!((1.8..2.2).contains(&(all / led)) && (1500.0..2400.0).contains(&all), "{all} {led}");
    });
}

#[test]
fn a_silent_broker_is_named_in_time_and_no_sum_lacks_it() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, other] = site.start();
        let group = fill(&one, &other.kafka);
        other.host.set_loses_calls(true);
        check_gaps(&one, &group);

        let cursor = search(&one, "records?limit=3").1["cursor"].take();
        other.host.set_loses_calls(false);
        until(|| search(&one, "records").0.len() == 8);
        assert_eq!(search(&one, &format!("records?cursor={}", cursor.as_str().unwrap())).0.len(), 5);
        assert_eq!(pick(&get(&one, "topics/a"), "records lag missing"), json!([8, 8, null]));
    });
}

#[test]
fn appends_wait_for_the_next_leader_and_are_stored_once() {
    simulate(1, |_| {
        let site = Site::new();
        let [one] = site.start();
        create(&one, PARTITIONS);
        let records = Vec::from_iter((0..PARTITIONS).map(|it| json!({"value": "x", "partition": it})));
        let mut requests = 0;
        thread::scope(|scope| {
            let scaling = scope.spawn(|| {
                for _ in 0..3 {
                    drop(join_without_port(&site, &one));
                    until(|| one.shards() == SHARDS);
                }
            });
            while !scaling.is_finished() {
                change(&one, "POST", "topics/a/records", &json!({"records": records}));
                requests += 1;
            }
        });
        assert_eq!(column(&one, "topics/a/partitions", "end"), [requests; PARTITIONS]);
    });
}

#[test]
fn a_search_follows_its_partitions_to_their_next_leader() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, other] = site.start();
        create(&one, PARTITIONS);
        let url = format!("http://{}/api/v1/topics/a/records?follow=true", one.kafka.http_address());
        let response = ureq::get(url).config().proxy(None).build().call().unwrap();
        let lines = BufReader::new(response.into_body().into_reader()).lines().take(1000);
        let mut records =
            lines.map(|it| it.unwrap().parse::<Value>().unwrap()).filter(|it| it["type"] != "progress");
        let mut check = |offset: i32| {
            produce(&one);
            assert_eq!(
                Vec::from_iter(records.by_ref().take(8).map(|mut it| it["offset"].take())),
                [offset; 8]
            );
        };
        check(0);
        thread::park_timeout(Duration::from_secs(2));
        drop(other);
        until(|| one.shards() == SHARDS);
        check(1);
        until(|| get(&one, "history")["broker_left"].is_i64());
        let _next = join_without_port(&site, &one);
        check(2);
    });
}

#[test]
fn a_search_does_not_wait_for_each_partition_in_turn() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, _other] = site.start();
        create(&one, 100);
        change(&one, "POST", "topics/a/records", &json!({"records": vec![json!({"value": "x"}); 100]}));
        site.cluster.set_faults(Faults { latency: Duration::from_millis(20), ..Faults::default() });
        for path in ["records?limit=200", "records?limit=200&order=oldest&time=1"] {
            let began = SystemClock::new();
            let mut partitions =
                Vec::from_iter(search(&one, path).0.iter().map(|it| it["partition"].as_u64().unwrap()));
            partitions.sort();
            assert_eq!(partitions, Vec::from_iter(0..100));
            // In turn, the 150 or more calls would take over 3 s.
            assert!(began.monotonic() < Duration::from_secs(2), "{path}: {:?}", began.monotonic());
        }
    });
}

/// Broker 2 coordinates the group, and gives no answers. This broker has four records.
fn check_gaps(one: &Member, group: &str) {
    let timed = |method: &str, path: &str, body: Value| {
        let clock = SystemClock::new();
        let answer = one.call(method, &format!("/api/v1/{path}"), &body);
        assert!(
            clock.monotonic() < Duration::from_millis(2300) && answer.1.contains("does not answer"),
            "{path}: {answer:?}"
        );
        answer.0
    };
    for path in [
        "topics",
        "topics/a/partitions",
        "topics/a/records",
        "groups",
        "brokers",
        "history",
        "findings",
        "open-transactions",
    ] {
        assert_eq!(timed("GET", path, Value::Null), 200, "{path}");
    }
    let group = format!("groups/{group}");
    let own = format!("groups/{}/offsets", name_at(&one.kafka));
    for (method, path) in [
        ("GET", &*group),
        ("DELETE", &group),
        ("DELETE", "topics/a/records"),
        ("GET", "topics/a/records?format=csv"),
    ] {
        assert_eq!(timed(method, path, Value::Null), 503, "{method} {path}");
    }
    assert_eq!(timed("POST", &own, json!({"topic": "a", "to": "latest"})), 503);
    let topic = get(one, "topics/a");
    assert_eq!(pick(&topic, "records bytes bytes_in_rate"), json!([null, null, null]));
    assert_eq!([&topic["led"]["records"], &topic["missing"][0]["broker"]], [4, 2]);
    assert!(column(one, "groups", "lag").iter().all(Value::is_null));
    assert_eq!(column(one, "brokers", "partitions"), [json!(4), Value::Null]);
    assert_eq!(search(one, "records").0.len(), 4);
}

fn join_without_port(site: &Site, first: &Member) -> TestBroker {
    let storage = site.runtime.block_on(async {
        let host = site.cluster.host();
        host.open(Options::new(Node { id: 2, ..Node::default() })).await.unwrap()
    });
    let settings = &["node.id=2", "cluster.bucket=s3://events/test", "http.listen=off"];
    let other = TestBroker::over(storage, &Setup { settings, seed: 2, ..Setup::default() });
    until(|| {
        let view = first.cluster().view();
        let share = view.leaders.iter().filter(|it| it.node == Some(2)).count();
        share == SHARDS / 2
            && view.leaders == other.broker().ownership().view().leaders
            && !other.broker().ownership().is_loading()
    });
    other
}

/// Creates a topic with a record in each partition, and returns a group of this coordinator that has read none.
fn fill(member: &Member, coordinator: &TestBroker) -> String {
    create(member, PARTITIONS);
    produce(member);
    let group = name_at(coordinator);
    change(member, "POST", &format!("groups/{group}/offsets"), &json!({"topic": "a", "to": "earliest"}));
    group
}

fn produce(member: &Member) {
    change(member, "POST", "topics/a/records", &json!({"records": vec![json!({"value": "x"}); PARTITIONS]}));
}

fn name_at(coordinator: &TestBroker) -> String {
    (0..1000)
        .map(|number| format!("g{number}"))
        .find(|id| coordinator.broker().ownership().coordinates(id))
        .unwrap()
}

fn change(member: &Member, method: &str, path: &str, body: &Value) {
    let (status, text) = member.call(method, &format!("/api/v1/{path}"), body);
    assert!(status == 200 && !text.contains("error"), "{path}: {status} {text}");
}

/// The records, and the last line.
fn search(member: &Member, path: &str) -> (Vec<Value>, Value) {
    let text = member.get(&format!("/api/v1/topics/a/{path}")).1;
    let mut lines = text.lines().map(|line| line.parse::<Value>().unwrap());
    let last = lines.next_back().unwrap();
    assert_eq!(last["error"], Value::Null);
    (lines.filter(|it| it["type"] == "record").collect(), last)
}

fn column(member: &Member, path: &str, field: &str) -> Vec<Value> {
    get(member, path)["items"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

fn pick(object: &Value, fields: &str) -> Value {
    fields.split(' ').map(|field| object[field].clone()).collect()
}
