//! The order and the folding of findings, the disk, and the history of single topics and groups.

use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_records::BatchBuilder;
use ottla_testing_internal::eventually;
use serde_json::{Value, json};

use super::run;
use crate::{
    http::{
        traffic::{commit, create, produce},
        web::Web,
    },
    serve::process::dir,
};

fn column(list: &Value, field: &str) -> Value {
    list["items"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

/// The known values of a series.
fn series(web: &Web, query: &str, name: &str) -> Vec<f64> {
    let history = web.get(&format!("/api/v1/history?{query}"));
    history["series"][name].as_array().unwrap().iter().filter_map(Value::as_f64).collect()
}

#[test]
fn a_running_group_comes_before_stopped_ones_and_the_rest_is_counted() {
    let web = Web::start(&[]);
    let mut client = web.broker.client();
    create(&mut client, "t", 1);
    let (request, length) = produce("t", BatchBuilder::new(), 20_000, b"");
    client.call(9, &request);
    for number in 0..17 {
        commit(&mut client, &format!("old-{number}"), "t", number);
    }
    commit(&mut client, "live", "t", 1000);
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "live".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    client.call(1, &join);
    assert!(eventually(|| column(&web.get("/api/v1/groups?has_members=true"), "id") == json!(["live"])));
    assert_eq!(web.get("/api/v1/groups?has_members=false")["total"], 17);
    assert_eq!(web.status("/api/v1/groups?has_members=some"), 400);

    let findings = web.get("/api/v1/findings");
    let lagging = findings["items"].as_array().unwrap().iter().filter_map(|it| it["title"].as_str());
    let expected = [
        ("live", 19_000),
        ("old-0", 20_000),
        ("old-1", 19_999),
        ("old-2", 19_998),
        ("old-3", 19_997),
        ("old-4", 19_996),
    ];
    assert_eq!(
        Vec::from_iter(lagging.filter(|it| it.starts_with("Group"))),
        expected.map(|(id, lag)| format!("Group {id:?} is {lag} records behind"))
    );
    // The disk of the machine may be almost full.
    let mut kinds = findings["items"].as_array().unwrap().iter().filter_map(|it| it["kind"].as_str());
    assert_eq!(kinds.find(|it| it.ends_with("_lag")), Some("live_lag"));
    assert_eq!(
        findings["folds"],
        json!({ "stopped_lag": { "title": "17 stopped groups are behind", "more": 12 } })
    );
    assert_eq!(findings["disk"]["stored_bytes"].as_f64(), Some(length));
}

#[test]
fn a_history_adds_up_only_what_its_user_may_see() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --listen SASL_PLAINTEXT://127.0.0.1:0 --set sasl.enabled.mechanisms=PLAIN \
                --set admin.password=secret --set super.users=User:ANONYMOUS";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    let mut client = web.broker.client();
    for (topic, records) in [("open", 500), ("hidden", 7000)] {
        create(&mut client, topic, 1);
        client.call(9, &produce(topic, BatchBuilder::new(), records, b"").0);
        commit(&mut client, "ours", topic, 100);
        commit(&mut client, "theirs", topic, 0);
    }
    run(&web, "echo secret | ottla user add eve");
    run(&web, "ottla acl add --user eve --topic open --operation describe");
    run(&web, "ottla acl add --user eve --group ours --operation describe");
    web.log_in("eve", "secret");
    assert!(eventually(|| series(&web, "group=ours", "lag").last() == Some(&400.0)));
    for query in ["topic=open", "group=ours", "topic=open&group=ours"] {
        assert_eq!(series(&web, query, "lag").last(), Some(&400.0), "{query}");
        assert_eq!(series(&web, &format!("{query}&range=24h"), "lag"), [400.0], "{query}");
    }
    // A step has about five seconds, and more on a busy machine.
    let written = || series(&web, "group=ours", "records_in").iter().sum::<f64>();
    assert!(eventually(|| written() > 0.0));
    assert!(written() <= 500.0, "{}", written());
    let status = |query: &str| web.status(&format!("/api/v1/history?{query}"));
    assert_eq!(
        ["", "topic=hidden", "topic=none", "group=theirs", "topic=open&group=theirs"].map(status),
        [403; 5]
    );
}
