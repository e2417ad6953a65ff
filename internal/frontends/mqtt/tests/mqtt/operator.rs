//! The calls of an operator, and the records of connects and disconnects.

use ottla_operator::{OperatorCall, OperatorError, Paging, RetainedName, SessionName, SessionQuery};
use ottla_testing_internal::{TestBroker, eventually};
use serde_json::{Value, json};

use crate::{
    client::{Client, Got, Hello, Message},
    support::{block_on, connect, publish, records, setup, start, subscriber},
};

fn name(client_id: &str) -> SessionName {
    SessionName { user: "ANONYMOUS".into(), client_id: client_id.into() }
}

fn operate(broker: &TestBroker, call: OperatorCall) -> Result<Value, OperatorError> {
    block_on(broker.broker().operator().operate(call))
}

/// Some fields of all items of a list, which is read in pages of two.
fn list(broker: &TestBroker, call: impl Fn(Paging) -> OperatorCall, fields: &[&str]) -> Value {
    let mut rows = Vec::new();
    let mut after = None;
    loop {
        let page = operate(broker, call(Paging { after, limit: 2 })).unwrap();
        let items = page["items"].as_array().unwrap();
        assert!(items.len() <= 2);
        rows.extend(
            items.iter().map(|item| Value::from_iter(fields.iter().map(|field| item[field].clone()))),
        );
        after = page["next"].as_str().map(Into::into);
        if after.is_none() {
            return rows.into();
        }
    }
}

#[test]
fn the_list_has_connected_and_parked_sessions_with_their_backlogs() {
    let broker = start(&setup(&[]));
    let [_, _b, _, _, mut e] = ["a", "b", "c", "d", "e"].map(|id| {
        let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent(id));
        client.subscribe_with(&[], &[(id, 1), ("all", 1), ("$share/g/x", 0)]);
        if "be".contains(id) { Some(client) } else { (client.disconnect(), None).1 }
    });
    ["all", "a", "all", "other"].into_iter().for_each(|topic| publish(&broker, topic, ""));
    let e = e.as_mut().unwrap();
    e.expect(&["", ""]);
    e.ping();
    let sessions = |query: SessionQuery, fields| {
        list(&broker, |paging| OperatorCall::Sessions(query.clone(), paging), fields)
    };
    let lasting = SessionQuery { search: Some("ANON".into()), ..SessionQuery::default() };
    let expected = json!([
        ["a", false, 3, 3],
        ["b", true, 3, 2],
        ["c", false, 3, 2],
        ["d", false, 3, 2],
        ["e", true, 3, 0]
    ]);
    assert!(eventually(|| sessions(
        lasting.clone(),
        &["client_id", "connected", "subscriptions", "backlog"]
    ) == expected));
    assert_eq!(
        sessions(SessionQuery { connected: Some(true), ..lasting.clone() }, &["client_id"]),
        json!([["b"], ["e"]])
    );
    assert_eq!(
        sessions(SessionQuery { client_id: Some("d".into()), ..lasting }, &["client_id"]),
        json!([["d"]])
    );
    let filters = list(&broker, |paging| OperatorCall::Session(name("c"), paging), &["filter", "qos"]);
    assert_eq!(filters, json!([["$share/g/x", 0], ["all", 1], ["c", 1]]));
}

#[test]
fn a_kick_keeps_the_session_and_a_deletion_lasts() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut heir = subscriber(&broker, "heir", "gone", 1);
    let hello = Hello { will: Some(Message::new("gone", "will", 1)), ..Hello::persistent("c") };
    for (call, existed) in
        [(OperatorCall::Kick(name("c")), false), (OperatorCall::DeleteSession(name("c")), true)]
    {
        let (mut client, has_session) = Client::resume(broker.mqtt_address(), &hello);
        operate(&broker, call).unwrap();
        assert_eq!((has_session, client.receive()), (existed, Got::Disconnect(0x98)));
        heir.expect(&["will"]);
    }
    Client::connect(broker.mqtt_address(), &Hello::persistent("parked")).disconnect();
    assert!(matches!(operate(&broker, OperatorCall::Kick(name("parked"))), Err(OperatorError::NotFound(_))));
    operate(&broker, OperatorCall::DeleteSession(name("parked"))).unwrap();
    assert!(matches!(
        operate(&broker, OperatorCall::DeleteSession(name("parked"))),
        Err(OperatorError::NotFound(_))
    ));
    drop(broker);
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    assert_eq!(
        ["c", "parked"].map(|id| Client::resume(broker.mqtt_address(), &Hello::persistent(id)).1),
        [false; 2]
    );
}

#[test]
fn the_list_of_retained_messages_has_text_and_other_bytes() {
    let broker = start(&setup(&[]));
    let messages = [("a/1", &b"on"[..]), ("a/2", b"\xff"), ("a/3", &[b'x'; 20_000]), ("b", b"other")];
    connect(&broker, "p").publish_all(messages.map(|(topic, payload)| Message::retained(topic, payload, 1)));
    let found = list(
        &broker,
        |paging| OperatorCall::Retained("a/+".into(), paging),
        &["topic", "bytes", "encoding", "payload"],
    );
    assert!(
        found
            == json!([
                ["a/1", 2, "text", "on"],
                ["a/2", 1, "base64", "/w=="],
                ["a/3", 20_000, "text", "x".repeat(16 << 10)]
            ])
    );
    let wrong = OperatorCall::Retained("a#".into(), Paging { after: None, limit: 1 });
    assert!(matches!(operate(&broker, wrong), Err(OperatorError::Invalid(_))));
}

#[test]
fn a_retained_message_keeps_its_time_and_its_removal_lasts() {
    let dir = tempfile::tempdir().unwrap();
    let restart = || TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let all = |broker: &TestBroker| {
        list(broker, |paging| OperatorCall::Retained("#".into(), paging), &["topic", "payload", "published"])
    };
    let broker = restart();
    connect(&broker, "p").publish_all(["$app/a", "b", "c"].map(|topic| Message::retained(topic, "on", 1)));
    let before = all(&broker);
    assert_eq!(before[0][0], "$app/a");
    drop(broker);

    let broker = restart();
    assert_eq!(all(&broker), before);
    let remove = |topic: &str, published| {
        operate(&broker, OperatorCall::RemoveRetained(RetainedName { topic: topic.into(), published }))
    };
    let published = before[0][2].as_i64().unwrap();
    assert!(matches!(remove("$app/a", Some(published - 1)), Err(OperatorError::Refused(_))));
    assert!(matches!(remove("#", None), Err(OperatorError::NotFound(_))));
    remove("$app/a", Some(published)).unwrap();
    // The message outlives its record.
    let topic = broker.broker().topics().named("mqtt").unwrap().id;
    block_on(broker.broker().controller().delete(topic)).unwrap();
    remove("b", None).unwrap();
    assert_eq!(all(&broker), json!([before[2]]));
    drop(broker);
    assert_eq!(all(&restart()), json!([before[2]]));
}

#[test]
fn connects_and_disconnects_become_records_in_their_order() {
    let broker = start(&setup(&["mqtt.events.topic=events"]));
    block_on(broker.broker().controller().delete(broker.broker().topics().named("events").unwrap().id))
        .unwrap();
    let _replaced = connect(&broker, "c");
    let second = connect(&broker, "c");
    second.disconnect();
    assert!(eventually(
        || broker.broker().topics().named("events").is_some() && records(&broker, "events").len() == 4
    ));
    let events = records(&broker, "events").into_iter().map(|record| {
        let event: Value = record.value.unwrap().parse().unwrap();
        json!([record.key, event["event"], event["reason"]])
    });
    let expected = json!([
        ["c", "connected", null],
        ["c", "disconnected", "another connection has the same client id"],
        ["c", "connected", null],
        ["c", "disconnected", "the client sent DISCONNECT"],
    ]);
    assert_eq!(Value::from_iter(events), expected);
}

#[test]
fn the_backlog_of_a_member_includes_that_of_its_group() {
    let broker = start(&setup(&[]));
    let mut worker = Client::connect(broker.mqtt_address(), &Hello::persistent("worker"));
    worker.subscribe("$share/g/jobs", 1);
    worker.disconnect();
    (0..3).for_each(|_| publish(&broker, "jobs", "job"));
    let query = SessionQuery { client_id: Some("worker".into()), ..SessionQuery::default() };
    assert_eq!(
        list(&broker, |paging| OperatorCall::Sessions(query.clone(), paging), &["backlog"]),
        json!([[3]])
    );
}
