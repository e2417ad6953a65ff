//! Passwords, TLS and permissions.

use std::{sync::Arc, time::Duration};

use ottla_engine::{
    UserChange,
    rules::{
        Acl, AclFilter, Credential, ITERATIONS_MIN, Mechanism, Operation, Pattern, Permission, ResourceKind,
    },
};
use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_network::Tls;
use ottla_storage::ManualClock;
use ottla_testing_internal::{Authority, Setup, TestBroker};

use crate::{
    client::{Client, Got, Hello, Message, property},
    support::{block_on, records, setup, start},
};

const SETTINGS: &[&str] = &[
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin",
];

fn start_with_users() -> TestBroker {
    let security = ListenerSecurity { mechanisms: SaslMechanism::ALL.into(), ..ListenerSecurity::default() };
    start(&Setup { security, users: &[("admin", "secret"), ("alice", "secret")], ..setup(SETTINGS) })
}

fn hello(user: &'static str) -> Hello {
    Hello { login: Some((user, "secret")), ..Hello::persistent("c") }
}

fn add(broker: &TestBroker, permission: Permission, user: &str, operation: Operation, name: &str) {
    block_on(broker.broker().controller().add_acls(vec![acl(permission, user, operation, name)])).unwrap();
}

/// A permission for a Kafka topic or a filter, or for the MQTT topics that begin with `name`.
fn acl(permission: Permission, user: &str, operation: Operation, name: &str) -> Acl {
    Acl {
        kind: ResourceKind::Topic,
        pattern: if name.starts_with("mqtt:") { Pattern::Prefixed } else { Pattern::Literal },
        name: name.into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation,
        permission,
    }
}

#[test]
fn a_client_needs_the_current_password_of_a_user() {
    let broker = start_with_users();
    let codes = |login| {
        [4, 5].map(|version| {
            Client::dial(broker.mqtt_address(), &Hello { version, login, ..Hello::new("c") }).code()
        })
    };
    assert_eq!(codes(Some(("alice", "secret"))), [0, 0]);
    assert_eq!(codes(Some(("alice", "wrong"))), [4, 0x86]);
    assert_eq!(codes(Some(("nobody", "secret"))), [4, 0x86]);
    assert_eq!(codes(None), [5, 0x87]);
    let changes = Mechanism::ALL.map(|mechanism| {
        (
            "alice".to_owned(),
            UserChange::Set(Credential::new(mechanism, "new", b"salt".into(), ITERATIONS_MIN)),
        )
    });
    block_on(broker.broker().controller().alter_users(changes.into())).unwrap();
    assert_eq!(codes(Some(("alice", "secret"))), [4, 0x86]);
    assert_eq!(codes(Some(("alice", "new"))), [0, 0]);
}

#[test]
fn an_open_broker_ignores_a_login() {
    let broker = start(&setup(&[]));
    assert_eq!(Client::dial(broker.mqtt_address(), &hello("anybody")).code(), 0);
}

#[test]
fn each_user_has_its_own_client_ids() {
    let broker = start_with_users();
    let mut admin = Client::connect(broker.mqtt_address(), &hello("admin"));
    assert!(!Client::resume(broker.mqtt_address(), &hello("alice")).1);
    admin.ping();
}

#[test]
fn permissions_for_kafka_topics_decide() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "alice", Operation::Write, "machines");
    add(&broker, Permission::Allow, "alice", Operation::Read, "mqtt");
    let mut alice = Client::connect(broker.mqtt_address(), &hello("alice"));
    let filters = ["lamps/#", "#", "plants/+/machines/7", "$share/g/lamps/#", "$share/g/#"];
    assert_eq!(alice.subscribe_with(&[], &filters.map(|it| (it, 0))), [0, 0x87, 0x87, 0, 0x87]);
    assert_eq!(alice.try_publish(&Message::new("plants/ulm/machines/7", "", 1)), 0);
    let forbidden = Message::new("lamps/7", "", 1);
    assert_eq!(alice.try_publish(&forbidden), 0x87);
    alice.send_message(&Message { qos: 0, ..forbidden.clone() });
    alice.ping();

    let mut old = Client::connect(broker.mqtt_address(), &Hello { version: 4, ..hello("alice") });
    assert_eq!(old.subscribe_with(&[], &[("#", 0)]), [0x80]);
    old.send_message(&forbidden);
    assert_eq!(old.receive(), Got::Closed);
    let mut bridge = Client::connect(broker.mqtt_address(), &Hello { version: 0x84, ..hello("alice") });
    (0..3).for_each(|qos| bridge.publish(&Message { qos, ..forbidden.clone() }));
    assert_eq!(records(&broker, "__mqtt_refused").len(), 2);
    assert_eq!(
        Client::dial(broker.mqtt_address(), &Hello { will: Some(forbidden), ..hello("alice") }).code(),
        0x87
    );
    assert_eq!(records(&broker, "mqtt"), []);
}

#[test]
fn a_client_that_may_write_nothing_gets_no_message_set_aside() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "alice", Operation::Read, "mqtt");
    let mut old = Client::connect(broker.mqtt_address(), &Hello { version: 4, ..hello("alice") });
    old.send_message(&Message::new("a", "", 1));
    assert_eq!(old.receive(), Got::Closed);
    Client::connect(broker.mqtt_address(), &Hello { version: 0x84, ..hello("alice") })
        .publish(&Message::new("a", "", 1));
    assert!(broker.broker().topics().named("__mqtt_refused").is_none());
}

#[test]
fn a_condition_reports_a_bridge_that_may_write_nothing() {
    let broker = start_with_users();
    let mut bridge = Client::connect(broker.mqtt_address(), &Hello { version: 0x84, ..hello("alice") });
    bridge.publish(&Message::new("a", "", 1));
    let cases = broker.measured("refused-permission");
    assert!(matches!(&cases[..], [case] if case.contains("alice")), "{cases:?}");
}

#[test]
fn the_user_level_stands_only_for_the_own_name() {
    let broker = start_with_users();
    for operation in [Operation::Read, Operation::Write] {
        add(&broker, Permission::Allow, "*", operation, "mqtt:devices/{user}/");
    }
    let mut alice = Client::connect(broker.mqtt_address(), &hello("alice"));
    for (level, code) in
        [("alice", 0), ("admin", 0x87), ("alice2", 0x87), ("{user}", 0x87), ("x/alice", 0x87)]
    {
        assert_eq!(alice.try_publish(&Message::new(&format!("devices/{level}/out"), "", 1)), code, "{level}");
        assert_eq!(alice.subscribe_with(&[], &[(&format!("devices/{level}/in/#"), 0)]), [code], "{level}");
    }
    assert_eq!(alice.subscribe_with(&[], &[("devices/+/in", 0), ("devices/#", 0)]), [0x87; 2]);
}

#[test]
fn a_denial_hides_new_and_retained_messages_at_once() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "alice", Operation::Read, "mqtt");
    let [mut admin, mut alice] =
        ["admin", "alice"].map(|user| Client::connect(broker.mqtt_address(), &hello(user)));
    alice.subscribe("a/#", 1);
    admin.publish(&Message::retained("a/secret", "before", 1));
    alice.expect(&["before"]);
    add(&broker, Permission::Deny, "alice", Operation::Read, "mqtt:a/secret");
    alice.subscribe("a/#", 1);
    admin.publish(&Message::new("a/secret", "after", 1));
    admin.publish(&Message::new("a/open", "end", 1));
    alice.expect(&["end"]);
}

#[test]
fn tls_carries_large_messages_and_a_certificate_names_the_user() {
    let authority = Authority::new();
    let tls = Some(Arc::new(Tls::new(authority.server(), Default::default())));
    let broker = start(&Setup { tls, ..setup(SETTINGS) });
    add(&broker, Permission::Allow, "CN=lamp,O=Ottla\\, Inc", Operation::All, "mqtt");
    let connect = |identity: Option<&str>| {
        let stream = authority.stream(broker.mqtt_address(), identity);
        let mut client = Client::greet(stream, &Hello::new(""));
        assert_eq!(client.code(), 0);
        client
    };
    let [mut publisher, mut subscriber] = [(); 2].map(|()| connect(Some(&authority.sign("lamp"))));
    subscriber.subscribe("a", 1);
    let message = Message::new("a", vec![7; 900_000], 1);
    publisher.publish(&message);
    assert!(subscriber.take() == message);
    assert_eq!(connect(None).try_publish(&Message::new("a", "", 1)), 0x87);
}

#[test]
fn a_certificate_does_not_log_in_as_a_user_with_a_password() {
    let authority = Authority::new();
    let rules = ottla_engine::rules::NameRules::parse("RULE:CN=(\\w+),.*/$1/").unwrap();
    let tls = Some(Arc::new(Tls::new(authority.server(), rules)));
    let broker = start(&Setup { tls, users: &[("alice", "secret")], ..setup(SETTINGS) });
    let codes = ["admin", "alice", "lamp"].map(|name| {
        let stream = authority.stream(broker.mqtt_address(), Some(&authority.sign(name)));
        Client::greet(stream, &Hello::new("")).code()
    });
    assert_eq!(codes, [0x87, 0x87, 0]);
}

#[test]
fn a_member_that_loses_its_permission_takes_nothing_from_its_group() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "alice", Operation::Read, "mqtt");
    let [mut alice, mut admin] =
        ["alice", "admin"].map(|user| Client::connect(broker.mqtt_address(), &hello(user)));
    [&mut alice, &mut admin].into_iter().for_each(|member| member.subscribe("$share/g/a", 1));
    add(&broker, Permission::Deny, "alice", Operation::Read, "mqtt");
    let mut publisher = Client::connect(broker.mqtt_address(), &Hello { id: "p".into(), ..hello("admin") });
    for payload in ["1", "2", "3"] {
        publisher.publish(&Message::new("a", payload, 1));
        admin.expect(&[payload]);
    }
    alice.ping();
}

#[test]
fn a_user_without_any_permission_leaves_no_session() {
    let broker = start_with_users();
    let has_session = || {
        let (client, has_session) = Client::resume(broker.mqtt_address(), &hello("alice"));
        client.disconnect();
        has_session
    };
    assert_eq!([has_session(), has_session()], [false, false]);
    add(&broker, Permission::Allow, "alice", Operation::Write, "mqtt:devices/");
    assert_eq!([has_session(), has_session()], [false, true]);
}

#[test]
fn a_session_keeps_its_backlog_while_everything_is_denied() {
    let broker = start_with_users();
    let address = broker.mqtt_address();
    add(&broker, Permission::Allow, "alice", Operation::Read, "mqtt");
    let mut alice = Client::connect(address, &hello("alice"));
    alice.subscribe("a", 1);
    alice.disconnect();
    Client::connect(address, &hello("admin")).publish(&Message::new("a", "waiting", 1));

    add(&broker, Permission::Deny, "*", Operation::All, "*");
    let codes = [4, 5].map(|version| Client::dial(address, &Hello { version, ..hello("alice") }).code());
    assert_eq!(codes, [5, 0x87]);

    let denials = AclFilter { permission: Some(Permission::Deny), ..AclFilter::default() };
    block_on(broker.broker().controller().remove_acls(vec![denials])).unwrap();
    let (mut alice, has_session) = Client::resume(address, &hello("alice"));
    assert!(has_session);
    alice.expect(&["waiting"]);
}

#[test]
fn a_filter_in_a_permission_has_wildcards_and_the_client_id() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "*", Operation::All, "mqtt+:sites/+/{user}/{client}/#");
    add(&broker, Permission::Deny, "*", Operation::Write, "mqtt+:sites/+/+/+/config");
    // In the older kind of name, and for a prefix of Kafka topics, nothing has changed.
    add(&broker, Permission::Allow, "alice", Operation::All, "mqtt:old/+/");
    add(&broker, Permission::Allow, "bob", Operation::All, "mqtt+:bobs/#");
    let mut alice = Client::connect(broker.mqtt_address(), &hello("alice"));
    for (topic, code) in [
        ("sites/ulm/alice/c/heat", 0),
        ("sites/ulm/alice/d/heat", 0x87),
        ("sites/ulm/bob/c", 0x87),
        ("sites/ulm/alice/c/config", 0x87),
        ("old/x/y", 0x87),
        ("bobs/x", 0x87),
    ] {
        assert_eq!(alice.try_publish(&Message::new(topic, "", 1)), code, "{topic}");
    }
    let filters = ["sites/+/alice/c/#", "sites/ulm/alice/c/+", "sites/ulm/alice/+/heat", "sites/#"];
    assert_eq!(alice.subscribe_with(&[], &filters.map(|it| (it, 0))), [0, 0, 0x87, 0x87]);
    for (id, filter) in
        [("+", "sites/ulm/alice/+/heat"), ("#", "sites/ulm/alice/#"), ("c/x", "sites/ulm/alice/c/x")]
    {
        let mut client = Client::connect(broker.mqtt_address(), &Hello { id: id.into(), ..hello("alice") });
        assert_eq!(client.subscribe_with(&[], &[(filter, 0)]), [0x87], "{id}");
    }
}

#[test]
fn a_permission_with_an_invalid_filter_is_refused() {
    let broker = start_with_users();
    let wrong = ["mqtt+:a/#/b", "mqtt+:a+", "mqtt+:{clientid}/x", "mqtt+:"]
        .map(|name| acl(Permission::Deny, "*", Operation::All, name));
    let prefixed =
        Acl { pattern: Pattern::Prefixed, ..acl(Permission::Deny, "*", Operation::All, "mqtt+:a/") };
    wrong
        .into_iter()
        .chain([prefixed])
        .for_each(|acl| assert!(block_on(broker.broker().controller().add_acls(vec![acl])).is_err()));
}

#[test]
fn removing_a_user_ends_its_connections_and_drops_their_wills() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "alice", Operation::Write, "mqtt");
    let mut admin = Client::connect(broker.mqtt_address(), &hello("admin"));
    admin.subscribe("gone", 1);
    let mut alice = Client::connect(
        broker.mqtt_address(),
        &Hello { will: Some(Message::new("gone", "alice", 1)), ..hello("alice") },
    );
    let remove = |mechanism| {
        block_on(
            broker.broker().controller().alter_users(vec![("alice".into(), UserChange::Remove(mechanism))]),
        )
        .unwrap()
    };
    remove(Mechanism::Sha256);
    alice.ping();
    remove(Mechanism::Sha512);
    alice.send_message(&Message::new("gone", "too late", 1));
    assert_eq!(alice.receive(), Got::Disconnect(0x87));
    admin.publish(&Message::new("gone", "end", 1));
    admin.expect(&["end"]);
}

#[test]
fn a_stored_will_needs_its_user_and_a_permission_for_its_address() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(1_800_000_000_000));
    let users = &[("admin", "secret"), ("kept", "secret"), ("denied", "secret"), ("removed", "secret")];
    let start = |users| {
        let setup = Setup { users, clock: clock.clone(), ..setup(SETTINGS) };
        TestBroker::in_directory_with(dir.path(), &setup)
    };
    let broker = start(&users[..]);
    let for_host =
        |user| Acl { host: "127.0.0.1".into(), ..acl(Permission::Allow, user, Operation::Write, "mqtt") };
    for (user, delay) in [("denied", 60), ("removed", 60), ("kept", 61)] {
        block_on(broker.broker().controller().add_acls(vec![for_host(user)])).unwrap();
        let will = Some(Message { properties: property(0x18, delay), ..Message::new("gone", user, 1) });
        drop(Client::connect(broker.mqtt_address(), &Hello { will, ..hello(user) }));
    }
    drop(broker);
    let broker = start(&[]);
    let filter = AclFilter { principal: Some("User:denied".into()), ..AclFilter::default() };
    block_on(broker.broker().controller().remove_acls(vec![filter])).unwrap();
    let removal = Mechanism::ALL.map(|it| ("removed".to_owned(), UserChange::Remove(it)));
    block_on(broker.broker().controller().alter_users(removal.into())).unwrap();
    let mut admin = Client::connect(broker.mqtt_address(), &hello("admin"));
    admin.subscribe("gone", 1);
    clock.advance(Duration::from_secs(61));
    admin.expect(&["kept"]);
    assert_eq!(records(&broker, "mqtt").len(), 1);
}

#[test]
fn a_will_needs_its_permission_when_it_is_due() {
    let broker = start_with_users();
    add(&broker, Permission::Allow, "alice", Operation::Write, "mqtt");
    let mut admin = Client::connect(broker.mqtt_address(), &hello("admin"));
    admin.subscribe("#", 1);
    let with_will = Hello { will: Some(Message::new("door", "open", 1)), ..hello("alice") };
    let _first = Client::connect(broker.mqtt_address(), &with_will);
    add(&broker, Permission::Deny, "alice", Operation::Write, "mqtt:door");
    Client::connect(broker.mqtt_address(), &hello("alice")).publish(&Message::new("a", "end", 1));
    admin.expect(&["end"]);
}
