//! Each broker shows its own share, and names the broker that has the rest.

use std::thread;

use ottla_client::{Record, admin::NewTopic, block_on};
use ottla_testing_internal::eventually;
use serde_json::{Value, json};

use super::site::{Site, connect, metric};

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn figures_add_up_over_the_brokers_and_errors_name_the_right_one() {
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

    let mut groups = 0;
    for (me, web) in (1..).zip(&brokers) {
        assert_eq!((web.status("/readyz"), metric(web, "ottla_wal_bytes")), (200, None));
        assert_eq!(web.get("/api/v1/broker")["brokers"], 2);
        let topic = web.get("/api/v1/topics/a");
        assert_eq!([&topic["records"], &topic["bytes"], &topic["lag"]], [&Value::Null; 3]);
        assert_eq!([&topic["led"]["records"], &topic["group_count"]], [3, 1]);
        let partitions = web.get("/api/v1/topics/a/partitions")["items"].take();
        let (own, other) = if partitions[0]["leader"] == me { (0, 1) } else { (1, 0) };
        assert_eq!(partitions[own]["end"], 3);
        let unknown = json!({"partition": other, "leader": 3 - me, "start": null, "end": null, "stable": null, "bytes": null});
        assert_eq!(partitions[other], unknown);

        let check_misdirected = |method, path: &str, body: Value, does: &str| {
            let error = format!("broker {} on 127.0.0.1 {does}, and this is broker {me}", 3 - me);
            let (status, answer) = web.call(method, path, &body);
            assert!(
                status == 421 && answer["error"].as_str().unwrap().starts_with(&error),
                "{status} {answer}"
            );
        };
        let (records, leads) = ("/api/v1/topics/a/records", format!("leads partition {other} of \"a\""));
        check_misdirected("GET", &format!("{records}?partition={other}"), Value::Null, &leads);
        check_misdirected("POST", records, json!({"records": [{"partition": other, "value": "x"}]}), &leads);
        // The hashes of this key choose both partitions.
        check_misdirected("GET", "/api/v1/topics/a/last?key=foobar", Value::Null, &leads);
        for query in ["", "?order=oldest&time=1"] {
            let text = web
                .request("GET", &format!("{records}{query}"), &[], &[])
                .body_mut()
                .read_to_string()
                .unwrap();
            assert_eq!(text.matches(r#""type":"record""#).count(), 3, "{text}");
            assert!(
                text.contains("leads 1 of the 2 partitions") && text.contains(r#""reason":"complete""#),
                "{text}"
            );
        }

        if web.get("/api/v1/groups")["total"] == 1 {
            groups += 1;
            assert_eq!(web.get("/api/v1/groups/g")["lag"], Value::Null);
            let offsets = web.get("/api/v1/groups/g/offsets")["items"].take();
            assert_eq!([&offsets[own]["lag"], &offsets[other]["lag"]], [&json!(2 - own), &Value::Null]);
            check_misdirected("POST", "/api/v1/groups/g/offsets", json!({"to": "latest"}), &leads);
        } else {
            check_misdirected("GET", "/api/v1/groups/g", Value::Null, "coordinates the group \"g\"");
        }
        let (_, answer) = web.call("POST", records, &json!({"records": [{"value": "x"}, {"value": "y"}]}));
        assert_eq!(
            answer["offsets"],
            json!([{"partition": own, "offset": 3}, {"partition": own, "offset": 4}])
        );
    }
    assert_eq!(groups, 1);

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
                let (agent, url) = (&web.agent, format!("{}/api/v1/topics/a", web.url));
                let body = json!({"settings": {name: value}}).to_string();
                scope.spawn(move || assert_eq!(agent.patch(url).send(body).unwrap().status(), 200));
            }
        });
        let both = format!("SELECT setting_values = ARRAY['{value}', '{value}']::bytea[] FROM ottla.topic");
        assert_eq!(site.sql(&both), "t", "a change was lost in round {round}");
    }
}
