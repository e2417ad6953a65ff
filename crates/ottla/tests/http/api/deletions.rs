//! The default log tells when something was deleted or a retention was shortened, and by whom.

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{cli::shell::Shell, http::web::Web};

#[test]
fn each_route_logs_a_deletion_once_but_kafka_streams_does_not_flood() {
    let web = Web::start(&[]);
    let output = Shell::new(web.broker.addresses[0]).run(
        "for topic in a b app-x-repartition; do ottla topic create $topic; seq 5 | ottla produce $topic; done
        for offset in 2 2 1; do ottla topic delete-records a --before $offset --yes; done
        for offset in 1 2 3; do ottla topic delete-records app-x-repartition --before $offset --yes; done
        ottla topic delete a --yes",
    );
    assert!(!output.contains("[exit "), "{output}");
    for path in ["/api/v1/topics/b/records", "/api/v1/topics/b"] {
        assert_eq!(web.call("DELETE", path, &Value::Null).0, 200);
    }
    web.broker.stop(Signal::TERM);
    let log = fs::read_to_string(web.dir.path().join("log")).unwrap();
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("deleted")));
    let expected = [
        ["a-0: deleted the records before offset 2,", "offsets=2"],
        ["app-x-repartition-0: deleted the records before offset 1,", "offsets=1"],
        ["deleted the topic a,", "offsets=0:2..5"],
        ["b-0: deleted the records before offset 5,", "offsets=5"],
        ["deleted the topic b,", "offsets=0:5..5"],
    ];
    assert_eq!(lines.len(), expected.len(), "{log}");
    for (line, [what, offsets]) in lines.into_iter().zip(expected) {
        let who = r#"a request of "User:ANONYMOUS" from 127.0.0.1:"#;
        assert!([what, offsets, who].iter().all(|part| line.contains(part)), "{line}");
    }
}

#[test]
fn the_http_api_logs_purges_groups_and_retentions() {
    let web = Web::start(&[]);
    let output = Shell::new(web.broker.addresses[0]).run(
        "set -e; ottla queue create q; seq 5 | ottla produce q; ottla consume q -g g --from beginning -n 5",
    );
    assert!(!output.contains("[exit "), "{output}");
    for (method, path, body) in [
        ("POST", "groups/q/purge", json!({})),
        ("DELETE", "groups/g", Value::Null),
        ("PATCH", "settings", json!({"settings": {"log.retention.ms": "1d"}})),
    ] {
        assert_eq!(web.call(method, &format!("/api/v1/{path}"), &body).0, 200, "{path}");
    }
    web.broker.stop(Signal::TERM);
    let log = fs::read_to_string(web.dir.path().join("log")).unwrap();
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains(r#"a request of "User:ANONYMOUS""#)));
    let expected = [r#"purged the queue "q","#, r#"deleted the group "g","#, "retention.ms=86400000"];
    assert_eq!(lines.len(), expected.len(), "{log}");
    assert!(lines.into_iter().zip(expected).all(|(line, what)| line.contains(what)), "{log}");
}

#[test]
fn groups_queues_and_shorter_retentions_are_logged_with_the_time_for_a_restore() {
    let web = Web::start(&[]);
    let output = Shell::new(web.broker.addresses[0]).run(
        "set -e; ottla queue create q; ottla topic create t; seq 5 | ottla produce q
        ottla config set -t t retention.ms=30d segment.ms=1h
        ottla config set -t t retention.ms=30 cleanup.policy=compact,delete
        ottla config set --all-brokers log.retention.hours=24
        for group in g h; do ottla consume q -g $group --from beginning -n 5; done
        ottla group delete-offsets g --topic q --yes; ottla group delete h --yes
        ottla queue purge q --yes; ottla group delete-offsets q --topic q --yes; ottla queue delete q --yes",
    );
    assert!(!output.contains("[exit "), "{output}");
    web.broker.stop(Signal::TERM);
    let log = fs::read_to_string(web.dir.path().join("log")).unwrap();
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains(r#"a request of "User:ANONYMOUS""#)));
    let expected = [
        r#"the topic t: cleanup.policy="compact,delete" (was "delete"), retention.ms=30 (was 2592000000),"#,
        "the topics with defaults: retention.ms=86400000 (was 604800000),",
        r#"deleted offsets of the group "g" in the topics ["q"],"#,
        r#"deleted the group "h","#,
        r#"purged the queue "q","#,
        r#"deleted offsets of the group "q" in the topics ["q"],"#,
        "deleted the topic dlq.q,",
        r#"deleted the group "q", because of the deletion of a queue"#,
    ];
    assert_eq!(lines.len(), expected.len(), "{log}");
    for (line, what) in lines.into_iter().zip(expected) {
        assert!(line.contains(what) && line.contains("storage undelete --at 20"), "{line}");
    }
}
