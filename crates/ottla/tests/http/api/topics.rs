//! Topics and settings.

use super::*;

fn setting(list: &Value, name: &str) -> Value {
    let it = list.as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
    json!([it["value"], it["default"], it["source"]])
}

#[test]
fn topics_are_created_listed_changed_and_deleted() {
    let web = Web::start(&[]);
    let path = "/api/v1/topics/a";
    create(&web, "a", 2, json!({"retention.ms": "10min", "segment.bytes": "2MiB", "segment.ms": 600_000}));
    create(&web, "b", 1, json!({}));
    create(&web, "ab", 3, json!({}));
    send(&web, "b", json!([{"value": "x"}]));
    for (query, names) in [
        ("search=A", ["a", "ab"]),
        ("sort=partitions&offset=1", ["a", "ab"]),
        ("sort=bytes&order=desc&limit=2", ["b", "ab"]),
    ] {
        assert_eq!(column(&web.get(&format!("{TOPICS}?{query}"))["items"], "/name"), json!(names));
    }
    assert_eq!(
        web.get("/api/v1/topics/b/partitions")["items"],
        json!([{"partition": 0, "start": 0, "end": 1, "stable": 1, "bytes": 69}])
    );
    for (method, path, body, status) in [
        ("POST", TOPICS, json!({"name": "a"}), 409),
        ("POST", TOPICS, json!({"name": "a b"}), 400),
        ("POST", TOPICS, json!({"name": "c", "partition": 2}), 400),
        ("POST", TOPICS, json!({"name": "c", "partitions": 10_001}), 400),
        ("PATCH", path, json!({"partitions": 1, "settings": {"retention.ms": 1}}), 400),
        ("PATCH", path, json!({"partitions": 9, "settings": {"retention.ms": "x"}}), 400),
    ] {
        assert_eq!(web.call(method, path, &body).0, status, "{body}");
    }
    assert_eq!(setting(&web.get(path)["settings"], "retention.ms"), json!(["600000", "604800000", "topic"]));
    assert_eq!(web.call("PATCH", path, &json!({"partitions": 4, "settings": {"retention.ms": null}})).0, 200);
    assert_eq!(setting(&web.get(path)["settings"], "retention.ms")[2], "default");
    assert_eq!(web.get(path)["partitions"], 4);
    assert_eq!(web.call("PATCH", path, &json!({"settings": {"retention.ms": "7d"}})).0, 200);
    assert_eq!(
        ["retention.ms", "segment.bytes"].map(|it| setting(&web.get(path)["settings"], it)[0].clone()),
        ["604800000", "2097152"]
    );
    assert_eq!(web.request("GET", "/api/v1/topics/a/records", &[], b"").headers()["x-accel-buffering"], "no");
    assert_eq!(
        ["DELETE", "DELETE", "GET"].map(|method| web.call(method, path, &Value::Null).0),
        [200, 404, 404]
    );
}

#[test]
fn settings_change_and_secrets_stay_inside() {
    let web = Web::start(&["--set", "schema.registry.url=http://user:hunter2@127.0.0.1:0"]);
    let path = "/api/v1/settings";
    let change = |settings| web.call("PATCH", path, &json!({"settings": settings})).0;
    assert_eq!(
        [json!({"log.cleaner.backoff.ms": 900}), json!({"http.listen": "off"})].map(change),
        [200, 400]
    );
    let items = &web.get(path)["items"];
    assert_eq!(setting(items, "log.cleaner.backoff.ms"), json!(["900", "15000", "broker"]));
    assert_eq!(setting(items, "schema.registry.url"), json!([null, null, "start"]));
    assert!(!items.to_string().contains("hunter2"));
    assert_eq!(change(json!({"log.cleaner.backoff.ms": null})), 200);
    assert_eq!(setting(&web.get(path)["items"], "log.cleaner.backoff.ms")[0], "15000");
}

#[test]
fn an_ordered_topic_and_its_view_name_each_other() {
    let web = Web::start(&[]);
    create(&web, "orders", 3, json!({"order.view": "all"}));
    for partition in [2, 0, 1] {
        send(&web, "orders", json!([{"value": partition.to_string(), "partition": partition}]));
    }
    let items = &web.get(TOPICS)["items"];
    assert_eq!(
        [&items[0]["view_of"], &items[0]["records"], &items[1]["view"]],
        [&json!("orders"), &json!(3), &json!("all")]
    );
    let (status, refusal) =
        web.call("POST", "/api/v1/topics/all/records", &json!({"records": [{"value": "x"}]}));
    assert!(
        status == 400 && refusal.to_string().contains("write to its ordered topic 'orders'"),
        "{status} {refusal}"
    );
    assert_eq!(
        ["all", "orders"].map(|name| web.call("DELETE", &format!("{TOPICS}/{name}"), &Value::Null).0),
        [400, 200]
    );
    assert_eq!(web.get(TOPICS)["items"], json!([]));
}
