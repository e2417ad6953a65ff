//! Each broker's API shows the whole cluster, and its metrics show its share.

use std::{fs, thread};

use ottla_client::{Record, admin::NewTopic, block_on};
use ottla_testing_internal::{Signal, eventually};
use serde_json::{Value, json};

use super::site::{Site, connect, metric};

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn metrics_add_up_and_each_broker_shows_the_whole() {
    let mut site = Site::new();
    let brokers = site.start::<2>();
    let kafka = connect(&brokers[0].broker);
    block_on(async {
        kafka.admin().create_topics([NewTopic::new("a").partitions(2)]).await.unwrap().remove(0).1.unwrap();
        let producer = kafka.producer().build().unwrap();
        for partition in [0, 0, 0, 1, 1, 1] {
            producer.send(Record::new("a").partition(partition).value("x")).await.unwrap();
        }
        let committed = kafka.admin().alter_group_offsets("g", [("a", 0, 1), ("a", 1, 2)]).await.unwrap();
        assert!(committed.iter().all(|it| it.2.is_ok()));
    });
    let sum = |series| brokers.iter().filter_map(|web| metric(web, series)).sum::<i64>();
    assert!(eventually(|| sum(r#"ottla_group_lag_records{group="g",topic="a"}"#) == 3));
    assert_eq!(["ottla_topics", "ottla_partitions", "ottla_cluster_brokers"].map(sum), [1, 2, 4]);
    assert_eq!(sum(r#"ottla_topic_size_bytes{topic="a"}"#), 6 * 69);

    for web in &brokers {
        assert_eq!((web.status("/readyz"), metric(web, "ottla_wal_bytes")), (200, None));
        assert_eq!(web.get("/api/v1/broker")["brokers"], 2);
        let topic = web.get("/api/v1/topics/a");
        assert_eq!([&topic["records"], &topic["bytes"], &topic["lag"]], [6, 6 * 69, 3]);
        assert_eq!([&topic["led"]["records"], &topic["group_count"]], [3, 1]);
        assert_eq!(web.get("/api/v1/groups/g")["lag"], 3);
        let text =
            web.request("GET", "/api/v1/topics/a/records", &[], &[]).body_mut().read_to_string().unwrap();
        assert_eq!(text.matches(r#""type":"record""#).count(), 6, "{text}");
    }
    for (offset, web) in (3..).zip(&brokers) {
        let records = [0, 1].map(|partition| json!({"partition": partition, "value": "x"}));
        let (_, answer) = web.call("POST", "/api/v1/topics/a/records", &json!({"records": records}));
        assert_eq!([0, 1].map(|at| &answer["offsets"][at]["offset"]), [offset; 2], "{answer}");
    }

    brokers[1].broker.signal(Signal::STOP);
    let topic = brokers[0].get("/api/v1/topics/a");
    brokers[1].broker.signal(Signal::CONT);
    assert_eq!(topic["missing"][0]["broker"], 2, "{topic}");
    assert!(eventually(|| brokers[0].get("/api/v1/topics/a")["records"] == 10));

    site.postgres.stop();
    assert!(eventually(|| brokers[0].status("/readyz") == 503));
    assert_eq!(brokers[0].status("/healthz"), 200);
    assert_eq!(metric(&brokers[0], "ottla_cluster_out_of_touch"), Some(1));
    assert_eq!(brokers[0].get("/api/v1/findings")["items"][0]["severity"], "error");
    site.postgres.start_again();
    assert!(eventually(|| brokers[0].status("/readyz") == 200));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn two_brokers_change_one_topic_at_once() {
    let site = Site::new();
    let brokers = site.start::<2>();
    assert_eq!(brokers[0].call("POST", "/api/v1/topics", &json!({"name": "a"})).0, 201);
    for round in 1..=30 {
        let value = (round * 1_000_000).to_string();
        thread::scope(|scope| {
            for (web, name) in brokers.iter().zip(["retention.ms", "retention.bytes"]) {
                let agent = &web.agent;
                let url = format!("{}/api/v1/topics/a", web.url);
                let body = json!({"settings": {name: value}}).to_string();
                scope.spawn(move || assert_eq!(agent.patch(url).send(body).unwrap().status(), 200));
            }
        });
        let both = format!("SELECT setting_values = ARRAY['{value}', '{value}']::bytea[] FROM ottla.topic");
        assert_eq!(site.sql(&both), "t", "a change was lost in round {round}");
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_change_through_either_broker_needs_the_permission_and_is_audited_once() {
    let site = Site::new();
    let brokers = site.start::<2>();
    assert_eq!(brokers[0].call("POST", "/api/v1/topics", &json!({"name": "a", "partitions": 2})).0, 201);
    let rule = json!({"principal": "User:ANONYMOUS", "host": "127.0.0.1", "operation": "READ", "resource_type": "GROUP", "name": "g"});
    assert_eq!(brokers[0].call("POST", "/api/v1/permissions", &json!({"permissions": [rule]})).0, 200);
    for web in &brokers {
        assert_eq!(
            web.call("POST", "/api/v1/groups/g/offsets", &json!({"topic": "a", "to": "latest"})).0,
            200
        );
        assert_eq!(web.call("DELETE", "/api/v1/groups/g", &Value::Null).0, 403);
        assert_eq!(web.call("DELETE", "/api/v1/topics/a/records", &Value::Null).0, 200);
        assert_eq!(
            web.call("DELETE", "/api/v1/users/ann/connections", &Value::Null),
            (200, json!({"connections": 0}))
        );
    }
    let log = brokers
        .map(|web| {
            web.broker.stop(Signal::TERM);
            fs::read_to_string(web.dir.path().join("log")).unwrap()
        })
        .concat();
    let lines =
        ["reset the offsets of a group", "denied", "deleted records of a topic", "disconnected a user"];
    assert_eq!(lines.map(|it| log.matches(it).count()), [2; 4], "{log}");
}
