//! The settings of brokers, groups and client metrics, and log levels: IncrementalAlterConfigs, AlterConfigs,
//! DescribeConfigs and ListConfigResources together.

use std::sync::Arc;

use ottla_engine::{LogLevel, LogLevels};
use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig},
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        incremental_alter_configs::{self as incremental, IncrementalAlterConfigsRequest},
        list_config_resources::ListConfigResourcesRequest,
    },
};
use ottla_testing_internal::{TestBroker, TestClient};
use parking_lot::Mutex;

use crate::{
    members::{beating, broker, enter},
    support::create,
};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Sets a setting, or resets it if there is no value.
fn alter(
    client: &mut TestClient,
    (kind, resource): (i8, &str),
    name: &str,
    value: Option<&str>,
) -> ErrorCode {
    let config = incremental::AlterableConfig {
        name: name.into(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = incremental::AlterConfigsResource {
        resource_type: kind,
        resource_name: resource.into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    client.call(1, &request).responses[0].error_code
}

/// The value of a setting with its source.
fn value(client: &mut TestClient, (kind, resource): (i8, &str), name: &str) -> Option<(String, i8)> {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: resource.into(),
        configuration_keys: Some(vec![name.into()]),
        ..DescribeConfigsResource::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let answer = client.call(4, &request);
    assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
    let config = answer.results[0].configs.first()?;
    Some((config.value.as_ref()?.to_string(), config.config_source))
}

fn list(client: &mut TestClient, version: i16, kinds: &[i8]) -> (ErrorCode, Vec<(String, i8)>) {
    let request = ListConfigResourcesRequest {
        resource_types: kinds.to_vec(),
        ..ListConfigResourcesRequest::default()
    };
    let answer = client.call(version, &request);
    let resources = answer.config_resources.iter().map(|it| (it.resource_name.to_string(), it.resource_type));
    (answer.error_code, resources.collect())
}

#[test]
fn settings_of_the_broker_have_kafkas_precedence() {
    let broker = TestBroker::start(&["log.retention.bytes=1000"]);
    let mut client = broker.client();
    create(&mut client, "a", 1);
    let of_topic = |client: &mut TestClient| value(client, (TOPIC, "a"), "retention.bytes");
    let setting = "log.retention.bytes";
    assert_eq!(of_topic(&mut client), Some(("1000".into(), 4)));
    for (resource, text, source) in [("", "2000", 3), ("0", "3000", 2)] {
        assert_eq!(alter(&mut client, (BROKER, resource), setting, Some(text)), ErrorCode::NONE);
        let expected = Some((text.to_owned(), source));
        assert_eq!(value(&mut client, (BROKER, resource), setting), expected);
        assert_eq!(value(&mut client, (BROKER, "0"), setting), expected);
        assert_eq!(of_topic(&mut client), expected);
        let log = broker.memory_log("a", 0);
        assert_eq!(log.settings().retention_bytes.map(|bytes| bytes.to_string()).as_deref(), Some(text));
    }
    assert_eq!(alter(&mut client, (BROKER, "0"), setting, None), ErrorCode::NONE);
    assert_eq!(of_topic(&mut client), Some(("2000".into(), 3)));
    for version in AlterConfigsRequest::VERSIONS {
        let config = AlterableConfig {
            name: "num.partitions".into(),
            value: Some("3".into()),
            ..AlterableConfig::default()
        };
        let resource = AlterConfigsResource {
            resource_type: BROKER,
            configs: vec![config],
            ..AlterConfigsResource::default()
        };
        let request = AlterConfigsRequest { resources: vec![resource], ..AlterConfigsRequest::default() };
        assert_eq!(client.call(version, &request).responses[0].error_code, ErrorCode::NONE);
        assert_eq!(of_topic(&mut client), Some(("1000".into(), 4)), "the others were reset");
        assert_eq!(broker.broker().settings().num_partitions, 3);
        assert_eq!(alter(&mut client, (BROKER, ""), setting, Some("2000")), ErrorCode::NONE);
    }
}

#[test]
fn each_refusal_has_kafkas_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for (resource, name, text, expected) in [
        ((BROKER, "0"), "memory.budget", "1GiB", ErrorCode::INVALID_REQUEST),
        ((BROKER, "0"), "log.retention.bytes", "x", ErrorCode::INVALID_REQUEST),
        ((BROKER, "7"), "log.retention.bytes", "1", ErrorCode::INVALID_REQUEST),
        ((BROKER, "x"), "log.retention.bytes", "1", ErrorCode::INVALID_REQUEST),
        ((GROUP, ""), "consumer.session.timeout.ms", "50000", ErrorCode::INVALID_REQUEST),
        ((GROUP, "g"), "consumer.session.timeout.ms", "1", ErrorCode::INVALID_CONFIG),
        ((GROUP, "g"), "none", "1", ErrorCode::INVALID_CONFIG),
        ((CLIENT_METRICS, "m"), "interval.ms", "1", ErrorCode::INVALID_REQUEST),
        ((BROKER_LOGGER, "0"), "root", "INFO", ErrorCode::INVALID_REQUEST),
        ((99, "m"), "interval.ms", "1000", ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(alter(&mut client, resource, name, Some(text)), expected, "{resource:?} {name}={text}");
    }
    assert_eq!(list(&mut client, 1, &[GROUP, CLIENT_METRICS]), (ErrorCode::NONE, vec![]));
}

/// kafka-reassign-partitions and consoles set and reset these.
#[test]
fn limits_for_copying_replicas_are_listed_while_they_are_set() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let name = "leader.replication.throttled.rate";
    for (text, expected) in [(None, None), (Some("1000"), Some(("1000".to_owned(), 2))), (None, None)] {
        assert_eq!(alter(&mut client, (BROKER, "0"), name, text), ErrorCode::NONE);
        assert_eq!(value(&mut client, (BROKER, "0"), name), expected);
    }
    assert_eq!(alter(&mut client, (BROKER, "0"), "none", None), ErrorCode::NONE);
}

#[test]
fn a_group_gets_its_own_settings_with_the_next_heartbeat() {
    let broker = broker();
    let mut client = broker.client();
    create(&mut client, "orders", 1);
    let name = "consumer.heartbeat.interval.ms";
    for group in ["a", "b"] {
        assert_eq!(enter(&mut client, group, "m", &["orders"]).heartbeat_interval_ms, 5000);
    }
    assert_eq!(value(&mut client, (GROUP, "a"), name), Some(("5000".into(), 5)));
    assert_eq!(alter(&mut client, (GROUP, "a"), name, Some("7000")), ErrorCode::NONE);
    assert_eq!(value(&mut client, (GROUP, "a"), name), Some(("7000".into(), 8)));
    let mut interval = |group| {
        let answer = client.call(1, &beating(group, "m", 1));
        assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
        answer.heartbeat_interval_ms
    };
    assert_eq!((interval("a"), interval("b")), (7000, 5000));
    let mut other = broker.client();
    let of_broker = "group.consumer.heartbeat.interval.ms";
    assert_eq!(alter(&mut other, (BROKER, ""), of_broker, Some("4000")), ErrorCode::NONE);
    assert_eq!((interval("a"), interval("b")), (7000, 4000));
    assert_eq!(alter(&mut other, (GROUP, "a"), name, None), ErrorCode::NONE);
    assert_eq!(interval("a"), 4000);
}

#[test]
fn resources_are_listed_by_type() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create(&mut client, "a", 1);
    let session = "consumer.session.timeout.ms";
    assert_eq!(alter(&mut client, (GROUP, "g"), session, Some("50000")), ErrorCode::NONE);
    assert_eq!(alter(&mut client, (CLIENT_METRICS, "m"), "metrics", Some("a.b,c")), ErrorCode::NONE);
    assert_eq!(value(&mut client, (CLIENT_METRICS, "m"), "metrics"), Some(("a.b,c".into(), 7)));
    assert_eq!(value(&mut client, (CLIENT_METRICS, "none"), "interval.ms"), Some(("300000".into(), 5)));
    let named = |name: &str, kind| (name.to_owned(), kind);
    assert_eq!(list(&mut client, 0, &[]), (ErrorCode::NONE, vec![named("m", CLIENT_METRICS)]));
    let all = vec![
        named("a", TOPIC),
        named("__consumer_offsets", TOPIC),
        named("__transaction_state", TOPIC),
        named("0", BROKER),
        named("0", BROKER_LOGGER),
        named("m", CLIENT_METRICS),
        named("g", GROUP),
    ];
    assert_eq!(list(&mut client, 1, &[]), (ErrorCode::NONE, all));
    assert_eq!(list(&mut client, 1, &[GROUP]), (ErrorCode::NONE, vec![named("g", GROUP)]));
    assert_eq!(list(&mut client, 1, &[GROUP, 99]), (ErrorCode::UNSUPPORTED_VERSION, vec![]));
}

#[derive(Default)]
struct Levels(Mutex<Option<LogLevel>>);

impl LogLevels for Levels {
    fn levels(&self) -> Vec<(String, Option<LogLevel>)> {
        vec![("root".into(), Some(LogLevel::Info)), ("a".into(), *self.0.lock())]
    }

    fn change(&self, changes: &[(String, Option<LogLevel>)]) {
        for (logger, level) in changes {
            assert_eq!(logger, "a");
            *self.0.lock() = *level;
        }
    }
}

#[test]
fn log_levels_change() {
    let broker = TestBroker::start(&[]);
    broker.broker().set_log_levels(Arc::new(Levels::default()));
    let mut client = broker.client();
    let of_broker = (BROKER_LOGGER, "0");
    assert_eq!(value(&mut client, of_broker, "root"), Some(("INFO".into(), 6)));
    assert_eq!(alter(&mut client, of_broker, "a", Some("DEBUG")), ErrorCode::NONE);
    assert_eq!(value(&mut client, of_broker, "a"), Some(("DEBUG".into(), 6)));
    assert_eq!(alter(&mut client, of_broker, "a", None), ErrorCode::NONE);
    assert_eq!(value(&mut client, of_broker, "a"), Some(("ERROR".into(), 6)));
    for (logger, level, expected) in [
        ("b", Some("DEBUG"), ErrorCode::INVALID_CONFIG),
        ("a", Some("debug"), ErrorCode::INVALID_CONFIG),
        ("root", None, ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(alter(&mut client, of_broker, logger, level), expected, "{logger}");
    }
}

#[test]
fn other_settings_of_kafka_are_stored_unless_they_promise_a_protection() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    create(&mut client, "orders", 1);
    for (resource, name, expected) in [
        ((BROKER, ""), "replica.fetch.max.bytes", ErrorCode::NONE),
        ((BROKER, ""), "replica.fetch.max.byte", ErrorCode::INVALID_REQUEST),
        ((BROKER, ""), "create.topic.policy.class.name", ErrorCode::INVALID_REQUEST),
        ((BROKER, ""), "delegation.token.secret.key", ErrorCode::INVALID_REQUEST),
        ((BROKER, ""), "log.dirs", ErrorCode::INVALID_REQUEST),
        ((TOPIC, "orders"), "remote.copy.lag.ms", ErrorCode::NONE),
        ((TOPIC, "orders"), "max.decompressed.message.bytes", ErrorCode::INVALID_CONFIG),
        ((TOPIC, "orders"), "replica.fetch.max.bytes", ErrorCode::INVALID_CONFIG),
        ((GROUP, "app"), "streams.num.standby.replicas", ErrorCode::INVALID_CONFIG),
    ] {
        assert_eq!(alter(&mut client, resource, name, Some("77")), expected, "{name}");
    }
    drop((client, broker));
    let broker = TestBroker::in_directory(dir.path(), &[]);
    assert_eq!(value(&mut broker.client(), (BROKER, ""), "replica.fetch.max.bytes"), Some(("77".into(), 3)));
}
