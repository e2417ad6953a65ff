//! DescribeClientQuotas and AlterClientQuotas, versions 0 and 1.

use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        alter_client_quotas::{self, AlterClientQuotasRequest, EntryData, OpData},
        describe_client_quotas::{ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse},
    },
};
use ottla_testing_internal::{TestBroker, TestClient};

/// The parts of an entity: their types and names. `None` is the default.
type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

fn entry(entity: Entity<'_>, quotas: &[(&str, Option<f64>)]) -> EntryData {
    let part = |(entity_type, name): &(&str, Option<&str>)| alter_client_quotas::EntityData {
        entity_type: (*entity_type).into(),
        entity_name: name.map(Into::into),
        ..Default::default()
    };
    let op = |(key, value): &(&str, Option<f64>)| OpData {
        key: (*key).into(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..OpData::default()
    };
    EntryData {
        entity: entity.iter().map(part).collect(),
        ops: quotas.iter().map(op).collect(),
        ..EntryData::default()
    }
}

fn alter(client: &mut TestClient, version: i16, entries: Vec<EntryData>) -> Vec<ErrorCode> {
    let answer =
        client.call(version, &AlterClientQuotasRequest { entries: entries.clone(), ..Default::default() });
    assert_eq!(answer.entries.len(), entries.len());
    for (result, entry) in answer.entries.iter().zip(entries) {
        let named = entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name));
        assert!(result.entity.iter().map(|part| (&part.entity_type, &part.entity_name)).eq(named));
        assert_eq!(result.error_message.is_none(), result.error_code == ErrorCode::NONE);
    }
    answer.entries.iter().map(|entry| entry.error_code).collect()
}

/// Sets or removes quotas of one entity.
pub fn set(client: &mut TestClient, entity: Entity<'_>, quotas: &[(&str, Option<f64>)]) {
    assert_eq!(alter(client, 1, vec![entry(entity, quotas)]), [ErrorCode::NONE]);
}

fn describe(
    client: &mut TestClient,
    version: i16,
    filter: &[(&str, i8, Option<&str>)],
    strict: bool,
) -> DescribeClientQuotasResponse {
    let component = |(entity_type, match_type, name): &(&str, i8, Option<&str>)| ComponentData {
        entity_type: (*entity_type).into(),
        match_type: *match_type,
        match_: name.map(Into::into),
        ..ComponentData::default()
    };
    let components = filter.iter().map(component).collect();
    client.call(version, &DescribeClientQuotasRequest { components, strict, ..Default::default() })
}

/// The selected quotas, each in one line.
fn list(client: &mut TestClient, filter: &[(&str, i8, Option<&str>)], strict: bool) -> Vec<String> {
    let answer = describe(client, 1, filter, strict);
    assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
    let line = |entry: &ottla_protocol::messages::describe_client_quotas::EntryData| {
        let entity = entry.entity.iter().map(|part| match &part.entity_name {
            Some(name) => format!("{} {name}", part.entity_type),
            None => format!("default {}", part.entity_type),
        });
        let values = entry.values.iter().map(|quota| format!("{}={}", quota.key, quota.value));
        entity.chain(values).collect::<Vec<_>>().join(" ")
    };
    answer.entries.unwrap().iter().map(line).collect()
}

#[test]
fn every_version_sets_lists_and_removes() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in AlterClientQuotasRequest::VERSIONS {
        let quotas = [("producer_byte_rate", Some(1000.0)), ("request_percentage", Some(0.5))];
        assert_eq!(
            alter(&mut client, version, vec![entry(&[("user", Some("a"))], &quotas)]),
            [ErrorCode::NONE]
        );
        let answer = describe(&mut client, version, &[], false);
        assert_eq!((answer.error_code, answer.error_message), (ErrorCode::NONE, None));
        let [found] = &answer.entries.unwrap()[..] else { panic!() };
        let values: Vec<_> = found.values.iter().map(|quota| (&*quota.key, quota.value)).collect();
        assert_eq!(values, [("producer_byte_rate", 1000.0), ("request_percentage", 0.5)]);
        let removed = [("producer_byte_rate", None), ("request_percentage", None)];
        assert_eq!(
            alter(&mut client, version, vec![entry(&[("user", Some("a"))], &removed)]),
            [ErrorCode::NONE]
        );
        assert_eq!(list(&mut client, &[], false), [""; 0]);
    }
}

#[test]
fn filters_select_by_name_default_and_type() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let rate = [("consumer_byte_rate", Some(1.0))];
    set(&mut client, &[("user", Some("a"))], &rate);
    set(&mut client, &[("user", None)], &rate);
    set(&mut client, &[("client-id", Some("c"))], &rate);
    set(&mut client, &[("client-id", Some("c")), ("user", Some("a"))], &rate);
    set(&mut client, &[("ip", Some("0:0:0:0:0:0:0:1"))], &[("connection_creation_rate", Some(7.0))]);
    let a = "user a consumer_byte_rate=1";
    let default = "default user consumer_byte_rate=1";
    let both = "user a client-id c consumer_byte_rate=1";
    let c = "client-id c consumer_byte_rate=1";
    let ip = "ip ::1 connection_creation_rate=7";
    let mut check = |filter: &[(&str, i8, Option<&str>)], strict, expected: &[&str]| {
        let mut found = list(&mut client, filter, strict);
        found.sort();
        assert_eq!(found, expected, "{filter:?} {strict}");
    };
    check(&[], false, &[c, default, ip, both, a]);
    check(&[], true, &[]);
    check(&[("user", 0, Some("a"))], false, &[both, a]);
    check(&[("user", 0, Some("a"))], true, &[a]);
    check(&[("user", 1, None)], false, &[default]);
    check(&[("user", 2, None)], true, &[default, a]);
    check(&[("user", 2, None), ("client-id", 2, None)], true, &[both]);
    check(&[("client-id", 0, Some("x"))], false, &[]);
    check(&[("ip", 0, Some("::1"))], true, &[ip]);
    check(&[("ip", 0, Some("no address"))], true, &[]);
}

#[test]
fn invalid_filters_are_refused() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let mut check = |filter: &[(&str, i8, Option<&str>)], expected| {
        let answer = describe(&mut client, 1, filter, false);
        assert_eq!((answer.error_code, answer.entries), (expected, None), "{filter:?}");
        assert!(answer.error_message.is_some());
    };
    check(&[("", 2, None)], ErrorCode::INVALID_REQUEST);
    check(&[("topic", 2, None)], ErrorCode::UNSUPPORTED_VERSION);
    check(&[("user", 0, None)], ErrorCode::INVALID_REQUEST);
    check(&[("user", 1, Some("a"))], ErrorCode::INVALID_REQUEST);
    check(&[("user", 2, Some("a"))], ErrorCode::INVALID_REQUEST);
    check(&[("user", 3, None)], ErrorCode::INVALID_REQUEST);
    check(&[("user", 2, None), ("user", 1, None)], ErrorCode::INVALID_REQUEST);
    check(&[("user", 2, None), ("ip", 2, None)], ErrorCode::INVALID_REQUEST);
}

#[test]
fn invalid_changes_are_refused_one_by_one() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let user = [("user", Some("a"))];
    let invalid = [
        entry(&[], &[]),
        entry(&[("topic", Some("a"))], &[]),
        entry(&[("user", Some(""))], &[]),
        entry(&[("ip", Some("localhost"))], &[]),
        entry(&[("ip", None), ("user", None)], &[]),
        entry(&[("client-id", None), ("client-id", Some("b"))], &[]),
        entry(&user, &[("no_such", Some(1.0))]),
        entry(&user, &[("connection_creation_rate", Some(1.0))]),
        entry(&[("ip", None)], &[("producer_byte_rate", Some(1.0))]),
        entry(&user, &[("producer_byte_rate", Some(0.0))]),
        entry(&user, &[("producer_byte_rate", Some(1.5))]),
        entry(&user, &[("request_percentage", Some(f64::NAN))]),
        entry(&user, &[("producer_byte_rate", Some(1.0)), ("producer_byte_rate", None)]),
    ];
    for invalid in invalid {
        let valid = entry(&[("user", Some("b"))], &[("producer_byte_rate", Some(1.0))]);
        let outcomes = alter(&mut client, 1, vec![invalid.clone(), valid]);
        assert_eq!(outcomes, [ErrorCode::INVALID_REQUEST, ErrorCode::NONE], "{invalid:?}");
    }
    let twice = entry(&user, &[("producer_byte_rate", Some(1.0))]);
    assert_eq!(alter(&mut client, 1, vec![twice.clone(), twice]), [ErrorCode::INVALID_REQUEST; 2]);
    let long = entry(&[("user", Some(&"x".repeat(1001)))], &[("producer_byte_rate", Some(1.0))]);
    assert_eq!(alter(&mut client, 1, vec![long]), [ErrorCode::POLICY_VIOLATION]);
    // A quota that cannot exist needs no removal.
    set(&mut client, &user, &[("no_such", None)]);
    assert_eq!(list(&mut client, &[], false), ["user b producer_byte_rate=1"]);
}

#[test]
fn changes_can_be_checked_only() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let entries = vec![
        entry(&[("user", Some("a"))], &[("producer_byte_rate", Some(1.0))]),
        entry(&[("user", Some("b"))], &[("producer_byte_rate", Some(-1.0))]),
    ];
    let request = AlterClientQuotasRequest { entries, validate_only: true, ..Default::default() };
    let outcomes: Vec<_> = client.call(1, &request).entries.iter().map(|entry| entry.error_code).collect();
    assert_eq!(outcomes, [ErrorCode::NONE, ErrorCode::INVALID_REQUEST]);
    assert_eq!(list(&mut client, &[], false), [""; 0]);
}

#[test]
fn quotas_remain_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let parts = [("client-id", None), ("user", Some("a"))];
    set(
        &mut TestBroker::in_directory(dir.path(), &[]).client(),
        &parts,
        &[("consumer_byte_rate", Some(5.0))],
    );
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let expected = "user a default client-id consumer_byte_rate=5";
    assert_eq!(list(&mut broker.client(), &[], false), [expected]);
}

#[test]
fn a_client_without_permission_is_refused() {
    let broker =
        TestBroker::start(&["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]);
    let mut client = broker.client();
    let refused = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let quota = entry(&[("user", Some("a"))], &[("producer_byte_rate", Some(1.0))]);
    assert_eq!(alter(&mut client, 1, vec![quota]), [refused]);
    let answer = describe(&mut client, 1, &[], false);
    assert_eq!((answer.error_code, answer.entries), (refused, None));
}
