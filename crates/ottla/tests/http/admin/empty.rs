//! Emptying a topic.

use super::*;

#[test]
fn all_partitions_are_emptied_and_keep_their_offsets() {
    let web = Web::start(&[]);
    for (name, policy) in [("t", "compact,delete"), ("compacted", "compact")] {
        let topic = json!({"name": name, "partitions": 3, "settings": {"cleanup.policy": policy}});
        assert_eq!(api(&web, "POST", "topics", topic).0, 201);
        let records = [0, 0, 2].map(|partition| json!({"key": "k", "value": "v", "partition": partition}));
        assert_eq!(api(&web, "POST", &format!("topics/{name}/records"), json!({"records": records})).0, 200);
    }
    let bounds = |topic: &str| {
        let all = items(&web, &format!("topics/{topic}/partitions"));
        Value::from_iter(all.as_array().unwrap().iter().map(|it| json!([it["start"], it["end"]])))
    };
    for (path, body, status) in [
        ("topics/t/records", json!({"partition": 0}), 400),
        ("topics/t/records?partition=0", Value::Null, 400),
        ("topics/compacted/records", Value::Null, 400),
        ("topics/none/records", Value::Null, 404),
    ] {
        assert_eq!(api(&web, "DELETE", path, body).0, status, "{path}");
    }
    assert_eq!(bounds("t"), json!([[0, 2], [0, 0], [0, 1]]));
    assert_eq!(api(&web, "DELETE", "topics/t/records", Value::Null), (200, json!({})));
    assert_eq!(bounds("t"), json!([[2, 2], [0, 0], [1, 1]]));
    assert_eq!(bounds("compacted"), json!([[0, 2], [0, 0], [0, 1]]));
}
