//! AlterConfigs, versions 0 to 2, and IncrementalAlterConfigs, versions 0 and 1.

use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig},
        create_topics::{CreatableTopic, CreateTopicsRequest},
        incremental_alter_configs::{self as incremental, IncrementalAlterConfigsRequest},
    },
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{create, create_with, new_topic, setting};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

fn change(
    client: &mut TestClient,
    version: i16,
    (kind, name): (i8, &str),
    configs: &[(&str, i8, Option<&str>)],
) -> ErrorCode {
    let config = |(name, operation, value): &(&str, i8, Option<&str>)| incremental::AlterableConfig {
        name: (*name).into(),
        config_operation: *operation,
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = incremental::AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = client.call(version, &request);
    let [response] = &answer.responses[..] else { panic!("{answer:?}") };
    assert_eq!((response.resource_type, &*response.resource_name), (kind, name));
    assert_eq!(response.error_code.is_none(), response.error_message.is_none(), "{response:?}");
    response.error_code
}

fn replace(client: &mut TestClient, version: i16, name: &str, configs: &[(&str, Option<&str>)]) -> ErrorCode {
    let config = |(name, value): &(&str, Option<&str>)| AlterableConfig {
        name: (*name).into(),
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: name.into(),
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };
    let answer =
        client.call(version, &AlterConfigsRequest { resources: vec![resource], ..Default::default() });
    answer.responses[0].error_code
}

fn settings(broker: &TestBroker, topic: &str) -> Vec<(String, String)> {
    broker.broker().topics().named(topic).unwrap().given.to_stored().into_iter().collect()
}

fn pairs(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

#[test]
fn single_settings_change() {
    for version in IncrementalAlterConfigsRequest::VERSIONS {
        let broker = TestBroker::start(&[]);
        let mut client = broker.client();
        create_with(&mut client, "a", 1, &[("segment.bytes", "2000000")]);
        let changes = [
            ("retention.ms", SET, Some("5000")),
            ("segment.bytes", DELETE, None),
            ("cleanup.policy", APPEND, Some("compact")),
        ];
        assert_eq!(change(&mut client, version, (TOPIC, "a"), &changes), ErrorCode::NONE);
        let expected = [("cleanup.policy", "delete,compact"), ("retention.ms", "5000")];
        assert_eq!(settings(&broker, "a"), pairs(&expected));
        let changes = [("cleanup.policy", SUBTRACT, Some("delete"))];
        assert_eq!(change(&mut client, version, (TOPIC, "a"), &changes), ErrorCode::NONE);
        assert_eq!(settings(&broker, "a"), pairs(&[("cleanup.policy", "compact"), ("retention.ms", "5000")]));
    }
}

#[test]
fn all_settings_are_replaced() {
    for version in AlterConfigsRequest::VERSIONS {
        let broker = TestBroker::start(&[]);
        let mut client = broker.client();
        create_with(&mut client, "a", 1, &[("segment.bytes", "2000000"), ("retention.ms", "1")]);
        assert_eq!(replace(&mut client, version, "a", &[("retention.ms", Some("7"))]), ErrorCode::NONE);
        assert_eq!(settings(&broker, "a"), pairs(&[("retention.ms", "7")]));
        let missing = replace(&mut client, version, "a", &[("retention.ms", None)]);
        assert_eq!(missing, ErrorCode::INVALID_REQUEST);
        assert_eq!(settings(&broker, "a"), pairs(&[("retention.ms", "7")]));
    }
}

#[test]
fn each_refusal_has_its_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create(&mut client, "a", 1);
    for (resource, config, expected) in [
        ((TOPIC, "none"), ("retention.ms", SET, Some("1")), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ((BROKER, "1"), ("retention.ms", SET, Some("1")), ErrorCode::INVALID_REQUEST),
        ((TOPIC, "a"), ("retention.ms", SET, None), ErrorCode::INVALID_REQUEST),
        ((TOPIC, "a"), ("retention.ms", 4, Some("1")), ErrorCode::INVALID_REQUEST),
        ((TOPIC, "a"), ("retention.ms", SET, Some("x")), ErrorCode::INVALID_CONFIG),
        ((TOPIC, "a"), ("retention.ms", APPEND, Some("1")), ErrorCode::INVALID_CONFIG),
        ((TOPIC, "a"), ("nonsense", SET, Some("1")), ErrorCode::INVALID_CONFIG),
    ] {
        assert_eq!(change(&mut client, 1, resource, &[config]), expected, "{resource:?} {config:?}");
    }
    let twice = [("retention.ms", SET, Some("1")), ("retention.ms", DELETE, None)];
    assert_eq!(change(&mut client, 1, (TOPIC, "a"), &twice), ErrorCode::INVALID_REQUEST);
    assert_eq!(settings(&broker, "a"), []);
}

#[test]
fn lists_of_throttled_replicas_are_limited() {
    const NAME: &str = "leader.replication.throttled.replicas";
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let list = |count| (0..count).map(|number| format!("{number}:1")).collect::<Vec<_>>().join(",");
    let mut create = |name: &str, count: u32| {
        let topics =
            vec![CreatableTopic { configs: vec![setting(NAME, Some(&list(count)))], ..new_topic(name) }];
        client.call(7, &CreateTopicsRequest { topics, ..Default::default() }).topics[0].error_code
    };
    assert_eq!(create("long", 3100), ErrorCode::INVALID_CONFIG);
    let refused = (0..50).map(|number| create(&format!("t{number}"), 1000)).find(|code| !code.is_none());
    assert_eq!(refused, Some(ErrorCode::POLICY_VIOLATION));
    for (count, expected) in
        [(3100, ErrorCode::INVALID_CONFIG), (2000, ErrorCode::POLICY_VIOLATION), (999, ErrorCode::NONE)]
    {
        assert_eq!(replace(&mut client, 2, "t0", &[(NAME, Some(&list(count)))]), expected);
    }
}

#[test]
fn the_settings_of_groups_are_limited() {
    const GROUP: i8 = 32;
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let mut set = |number: u32, operation| {
        let changes = [("consumer.session.timeout.ms", operation, Some("50000"))];
        change(&mut client, 1, (GROUP, &format!("{number:01000}")), &changes)
    };
    let refused = (0..2000).find(|number| set(*number, SET) == ErrorCode::POLICY_VIOLATION).unwrap();
    assert_eq!([set(0, SET), set(0, DELETE), set(refused, SET)], [ErrorCode::NONE; 3]);
}
