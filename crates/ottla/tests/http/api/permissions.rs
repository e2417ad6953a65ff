//! Users have the permissions of Kafka's requests.

use std::fs::{self, File};

use super::*;
use crate::{
    cli::shell::Shell,
    serve::process::{binary, dir},
};

/// Runs a command as a super user.
fn run(web: &Web, line: &str) {
    let password = web.dir.path().join("password");
    fs::write(&password, "secret\n").unwrap();
    let output = binary()
        .current_dir(&web.dir)
        .args(line.split(' '))
        .args(["-b", &web.broker.addresses[0].to_string()])
        .stdin(File::open(password).unwrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn each_endpoint_needs_its_permission() {
    let args = "--listen PLAINTEXT://127.0.0.1:0 --listen SASL_PLAINTEXT://127.0.0.1:0 --set admin.password=secret \
                --set super.users=User:ANONYMOUS;User:admin";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    web.log_in("admin", "secret");
    for topic in ["t", "hidden"] {
        create(&web, topic, 1, json!({}));
        send(&web, topic, json!([{"value": "v"}]));
        for group in ["g", "hidden"] {
            let reset = json!({"to": "earliest", "topic": topic});
            assert_eq!(web.call("POST", &format!("/api/v1/groups/{group}/offsets"), &reset).0, 200);
        }
    }
    run(&web, "user add u");
    run(&web, "acl add --user u --operation describe --topic t --group g");
    web.log_in("u", "secret");
    for path in ["topics", "topics/t", "groups", "groups/g", "groups/g/offsets"] {
        let text = web.get(&format!("/api/v1/{path}")).to_string();
        assert!(
            text.contains(r#""lag":1"#)
                && !["hidden", "retention", r#""lag":2"#].iter().any(|it| text.contains(it)),
            "{text}"
        );
    }
    for path in ["topics/t", "groups/g", "history?group=g", "history?topic=t"] {
        assert_eq!(web.get(&format!("/api/v1/{path}"))["lag_incomplete"], true, "{path}");
    }
    run(&web, "acl add --user u --operation describe --cluster");
    let groups = &web.get("/api/v1/groups")["items"];
    assert_eq!(column(groups, "/lag_incomplete"), json!([true, true]));
    assert_eq!([&groups[0]["restricted"], &groups[1]["restricted"]], [&Value::Null, &json!(true)]);
    assert!(web.get("/api/v1/findings").to_string().contains("restricted_lag"));
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=u -X sasl.password=secret";
    Shell::new(web.broker.addresses[1])
        .check(&format!("ottla doctor {login} | grep -c 'the lag in topics that'"), "1");
    for path in ["topics/hidden", "topics/none/partitions", "groups/hidden", "groups/none/offsets"] {
        assert_eq!(web.status(&format!("/api/v1/{path}")), 403);
    }
    let records = json!({"records": [{"value": "aGk="}]});
    assert_eq!(web.call("POST", "/topics/t", &records).1["error_code"], 40301);

    run(&web, "acl add --user u --operation read --topic t");
    let mut tail = lines(&web, "t", "follow=true");
    run(&web, "acl remove --user u --operation read --yes");
    assert_eq!(tail.find(|it| it["type"] == "end").unwrap()["reason"], "error");

    for (method, path, body, permission) in [
        ("GET", "topics/t/records", Value::Null, "read --topic t"),
        ("POST", "topics/t/records", records, "write --topic t"),
        ("POST", "groups/g/offsets", json!({"to": "latest"}), "read --group g"),
        ("POST", "groups/g/offsets", json!({"to": "latest", "topic": "hidden"}), "read --topic hidden"),
        ("POST", "topics", json!({"name": "new"}), "create --topic new"),
        ("PATCH", "topics/t", json!({"partitions": 2}), "alter --topic t"),
        (
            "PATCH",
            "topics/t",
            json!({"partitions": 3, "settings": {"retention.ms": -1}}),
            "alter-configs --topic t",
        ),
        ("DELETE", "groups/g", Value::Null, "delete --group g"),
        ("DELETE", "topics/t", Value::Null, "delete --topic t"),
        ("GET", "settings", Value::Null, "describe-configs --cluster"),
        ("PATCH", "settings", json!({"settings": {}}), "alter-configs --cluster"),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let status = || {
            web.request(
                method,
                &format!("/api/v1/{path}"),
                &[("content-type", "application/json")],
                body.as_bytes(),
            )
            .status()
        };
        assert_eq!(status(), 403, "{permission}");
        run(&web, &format!("acl add --user u --operation {permission}"));
        assert!(status().is_success(), "{permission}");
    }
}

#[test]
fn scheduled_records_need_read_for_a_list_and_delete_and_a_selection_for_a_cancellation() {
    use crate::http::admin::{allow, secured};
    let mut web = secured();
    create(&web, "t", 1, json!({"schedule.target": "missing"}));
    send(&web, "t", json!([{"key": "k", "value": "v"}, {"value": "w"}]));
    web.log_in("ann", "secret");
    let path = "/api/v1/topics/t/scheduled";
    for (method, body, operation) in [("GET", Value::Null, "READ"), ("DELETE", json!({"key": "k"}), "DELETE")]
    {
        assert_eq!(web.call(method, path, &body).0, 403);
        web.log_in("admin", "secret");
        allow(&web, operation, "TOPIC", "t");
        web.log_in("ann", "secret");
        assert_eq!(web.call(method, path, &body).0, 200);
    }
    let wrong = json!([
        null, {}, {"key": null}, {"kye": "k", "all": true}, {"key": "k", "all": true}, {"key_base64": "*"}, {"key": "k", "after": "x"}
    ]);
    for body in wrong.as_array().unwrap() {
        assert_eq!(web.call("DELETE", path, body).0, 400, "{body}");
    }
    assert_eq!(column(&web.get(path)["items"], "/preview"), json!(["w"]));
}

#[test]
fn a_schedule_and_a_view_need_the_permissions_of_their_second_topic() {
    use crate::http::admin::{allow, secured};
    let mut web = secured();
    let new = |name, settings| json!({"name": name, "settings": settings});
    for (method, path, body, needs) in [
        ("POST", "", new("a", json!({"order.view": "all"})), &[("CREATE", "a"), ("CREATE", "all")][..]),
        (
            "POST",
            "",
            new("b", json!({"schedule.target": "x"})),
            &[("CREATE", "b"), ("READ", "b"), ("WRITE", "x")],
        ),
        (
            "PATCH",
            "/a",
            json!({"settings": {"schedule.target": "x"}}),
            &[("ALTER_CONFIGS", "a"), ("READ", "a")],
        ),
    ] {
        for need @ (operation, topic) in needs {
            web.log_in("admin", "secret");
            allow(&web, "DESCRIBE", "TOPIC", topic);
            allow(&web, operation, "TOPIC", topic);
            web.log_in("ann", "secret");
            let (status, answer) = web.call(method, &format!("/api/v1/topics{path}"), &body);
            assert!(
                if needs.last() == Some(need) { status < 300 } else { status == 403 },
                "{need:?}: {answer}"
            );
        }
    }
}
