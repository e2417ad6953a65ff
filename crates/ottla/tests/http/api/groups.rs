//! Groups, their lag, and resets.

use ottla_protocol::messages::{
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
    delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use ottla_testing_internal::eventually;

use super::*;
use crate::cli::shell::Shell;

#[test]
fn resets_show_in_the_lag_at_once() {
    let web = Web::start(&[]);
    let path = "/api/v1/groups/a%2Fb/offsets";
    create(&web, "t", 2, json!({}));
    send(&web, "t", json!(vec![json!({"value": "v"}); 10]));
    assert_eq!(web.call("POST", path, &json!({"to": "latest"})).0, 404);
    for (reset, old, new, lag) in [
        (json!({"to": {"offset": 2}, "topic": "t", "partition": 1}), json!([null]), json!([2]), 3),
        (json!({"to": {"shift": 0}}), json!([2]), json!([2]), 3),
        (json!({"to": "earliest"}), json!([null, 2]), json!([0, 0]), 10),
        (json!({"to": "latest", "dry_run": true}), json!([0, 0]), json!([5, 5]), 10),
        (json!({"to": {"shift": i64::MAX}}), json!([0, 0]), json!([5, 5]), 0),
        (json!({"to": {"time": 1}, "topic": "t", "partition": 0}), json!([5]), json!([0]), 5),
        (json!({"to": {"offsets": {"t": {"0": 3, "1": 9}}}}), json!([0, 5]), json!([3, 5]), 2),
        (json!({"to": {"offsets": {"t": {"0": 0}}}, "topic": "t"}), json!([3]), json!([0]), 5),
    ] {
        let changes = &web.call("POST", path, &reset).1["changes"];
        assert_eq!((column(changes, "/old"), column(changes, "/new")), (old, new));
        let groups = &web.get(TOPICS)["items"][0]["groups"];
        assert_eq!((column(groups, "/id"), column(groups, "/lag")), (json!(["a/b"]), json!([lag])));
        // Partition 0 has no commit at first.
        assert_eq!(groups[0]["uncommitted"], json!((lag == 3).then_some(5)));
    }
    assert_eq!(web.call("POST", path, &json!({"to": {"offsets": {"t": {"0": 1, "2": 1}}}})).0, 409);
    let outdated = json!({"to": "latest", "expect": {"t": {"0": {"old": 3}}}});
    assert_eq!(web.call("POST", path, &outdated).0, 409);
    let group =
        json!({"id": "a/b", "type": "classic", "state": "Empty", "members": 0, "topics": 1, "lag": 5});
    assert_eq!(web.get("/api/v1/groups")["items"], json!([group]));
    let offsets = &web.get(&format!("{path}?sort=lag"))["items"];
    assert_eq!(
        offsets[0],
        json!({"topic": "t", "partition": 1, "offset": 5, "end": 5, "lag": 0, "lag_ms": 0})
    );
    assert!(eventually(|| web.get(path)["items"][0]["lag_ms"]
        .as_i64()
        .is_some_and(|ms| (1..600_000).contains(&ms))));
    assert_eq!(web.call("DELETE", "/api/v1/groups/a%2Fb", &Value::Null).0, 200);
    assert_eq!((web.status(path), &web.get("/api/v1/groups")["total"]), (404, &json!(0)));
}

#[test]
fn deleted_records_are_no_lag_in_any_interface() {
    let web = Web::start(&[]);
    let path = "/api/v1/groups/g/offsets";
    let shell = Shell::new(web.broker.addresses[0]);
    create(&web, "t", 1, json!({}));
    send(&web, "t", json!(vec![json!({"value": "v"}); 10]));
    web.call("POST", path, &json!({"to": {"offset": 1}, "topic": "t"}));
    for (start, lag) in [(7, 3), (10, 0)] {
        let partitions =
            vec![DeleteRecordsPartition { partition_index: 0, offset: start, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
        web.broker
            .client()
            .call(2, &DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() });
        assert!(eventually(|| web.get("/api/v1/groups")["items"][0]["lag"] == lag));
        assert_eq!([&web.get(path)["items"][0]["lag"], &web.get(TOPICS)["items"][0]["lag"]], [lag, lag]);
        let metric = format!("\nottla_group_lag_records{{group=\"g\",topic=\"t\"}} {lag}\n");
        let metrics = || web.request("GET", "/metrics", &[], b"").into_body().read_to_string().unwrap();
        assert!(eventually(|| metrics().contains(&metric)));
        shell.check("ottla group list -o plain | cut -f5", &lag.to_string());
        let report = shell.run("ottla doctor");
        assert!(report.contains(&format!("the largest lag is {lag}\n")), "{report}");
    }
}

#[test]
fn members_of_both_protocols_show_and_prevent_changes() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({}));
    send(&web, "t", json!([{"value": "v"}]));
    create(&web, "u", 1, json!({}));
    send(&web, "u", json!([{"value": "v"}]));
    for (group, to) in [("old", "latest"), ("idle", "earliest")] {
        web.call("POST", &format!("/api/v1/groups/{group}/offsets"), &json!({"to": to, "topic": "u"}));
    }
    let mut client = web.broker.client();
    client.call(
        1,
        &ConsumerGroupHeartbeatRequest {
            group_id: "new".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        },
    );
    let protocols = vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }];
    let joined = client.call(
        0,
        &JoinGroupRequest {
            group_id: "old".into(),
            session_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols,
            ..Default::default()
        },
    );
    let member_id = joined.member_id;
    let assignment = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\0\0\0\0"[..].into();
    let assignments =
        vec![SyncGroupRequestAssignment { member_id: member_id.clone(), assignment, ..Default::default() }];
    client.call(
        0,
        &SyncGroupRequest {
            group_id: "old".into(),
            generation_id: joined.generation_id,
            member_id,
            assignments,
            ..Default::default()
        },
    );
    for path in ["/api/v1/groups/new", "/api/v1/groups/old"] {
        assert_eq!(web.get(path)["member_list"][0]["partitions"], json!([{"topic": "t", "partitions": [0]}]));
        assert_eq!(web.get(path)["uncommitted"], 1);
        let row =
            json!({"topic": "t", "partition": 0, "offset": null, "end": 1, "lag": null, "lag_ms": null});
        let offsets = |query| web.get(&format!("{path}/offsets{query}"))["items"].take();
        assert_eq!([offsets("?search=t"), offsets("?search=t&assigned=true")], [json!([]), json!([row])]);
        assert_eq!(
            web.call("POST", &format!("{path}/offsets"), &json!({"to": "latest", "topic": "t"})).0,
            409
        );
        assert_eq!(web.call("DELETE", path, &Value::Null).0, 409);
    }
    assert!(eventually(|| column(&web.get("/api/v1/groups")["items"], "/members") == json!([0, 1, 1])));
    assert_eq!(column(&web.get("/api/v1/topics/u")["groups"], "/id"), json!(["old", "idle"]));
    assert_eq!(column(&web.get("/api/v1/groups?topic=u")["items"], "/id"), json!(["idle", "old"]));
}

#[test]
fn records_without_a_commit_never_show_as_no_lag() {
    let web = Web::start(&[]);
    let path = "/api/v1/groups/g/offsets";
    let shell = Shell::new(web.broker.addresses[0]);
    let mut client = web.broker.client();
    create(&web, "t", 2, json!({}));
    web.call("POST", path, &json!({"to": "latest", "topic": "t", "partition": 0}));
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    client.call(1, &join);
    let check = |uncommitted: Option<i32>| {
        let waits = uncommitted.is_some();
        // The list shows a cached lag.
        assert!(eventually(|| web.get("/api/v1/groups")["items"][0]["uncommitted"] == json!(uncommitted)));
        for item in [
            &web.get("/api/v1/groups")["items"][0],
            &web.get("/api/v1/groups/g"),
            &web.get("/api/v1/topics/t"),
        ] {
            let figures = json!([item["lag"], item["lag_incomplete"], item["uncommitted"]]);
            assert_eq!(figures, json!([0, waits.then_some(true), uncommitted]));
        }
        for (path, text) in [
            ("/metrics", r#"ottla_group_uncommitted_records{group="g",topic="t"} 10001"#),
            ("/metrics?names=kafka_exporter", r#"uncommitted_records{consumergroup="g",topic="t"} 10001"#),
            ("/api/v1/findings", "unknown_lag"),
            ("/api/v1/history", "lag_incomplete"),
        ] {
            let body = web.request("GET", path, &[], b"").into_body().read_to_string().unwrap();
            assert_eq!(body.contains(text), waits, "{path}");
        }
        let (table, json, doctor) = match waits {
            true => ("-", r#"[..]"lag":0,"uncommitted":10001}]"#, "skipped  groups      checked 1 group"),
            false => ("0", r#"[..]"lag":0}]"#, "ok       groups      checked 1 group, the largest lag is 0"),
        };
        shell.check("ottla group list -o plain 2>/dev/null | cut -f5-", "0");
        shell.check("ottla group list 2>/dev/null | awk 'NR == 2 { print $5 }'", table);
        shell.check("ottla group list -o json 2>/dev/null", json);
        shell.check("ottla doctor | grep ' groups '", doctor);
    };
    // An empty partition hides nothing.
    check(None);
    shell.run("seq 10001 | ottla produce t -p 1");
    check(Some(10_001));
    client.call(1, &ConsumerGroupHeartbeatRequest { member_epoch: -1, ..join });
    check(Some(10_001));
    web.call("POST", path, &json!({"to": "latest", "topic": "t"}));
    check(None);
}
