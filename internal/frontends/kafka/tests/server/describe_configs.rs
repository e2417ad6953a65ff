//! DescribeConfigs, versions 0 to 4, of topics and of the broker.

use ottla_engine::settings::TOPIC as SETTINGS;
use ottla_protocol::{
    ErrorCode, Message, Str,
    messages::describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
    },
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::create_with;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;

fn resource(resource_type: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResource {
    DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| Str::from(*key)).collect()),
        ..DescribeConfigsResource::default()
    }
}

fn describe(
    client: &mut TestClient,
    version: i16,
    resources: Vec<DescribeConfigsResource>,
    with_all: bool,
) -> Vec<DescribeConfigsResult> {
    let request = DescribeConfigsRequest {
        resources,
        include_synonyms: with_all && version >= 1,
        include_documentation: with_all && version >= 3,
        ..DescribeConfigsRequest::default()
    };
    let answer = client.call(version, &request);
    assert_eq!(answer.throttle_time_ms, 0);
    answer.results
}

fn named<'a>(result: &'a DescribeConfigsResult, name: &str) -> &'a DescribeConfigsResourceResult {
    result.configs.iter().find(|config| config.name == *name).unwrap_or_else(|| panic!("no {name}"))
}

#[test]
fn every_version_returns_values_sources_and_synonyms() {
    let broker = TestBroker::start(&["log.segment.bytes=2097152", "log.retention.bytes=5000"]);
    let mut client = broker.client();
    create_with(&mut client, "a", 1, &[("segment.bytes", "1048576")]);
    for version in DescribeConfigsRequest::VERSIONS {
        let results = describe(&mut client, version, vec![resource(TOPIC, "a", None)], true);
        let [result] = &results[..] else { panic!("{results:?}") };
        assert_eq!((result.error_code, &result.error_message), (ErrorCode::NONE, &None));
        assert_eq!((result.resource_type, &*result.resource_name), (TOPIC, "a"));
        let names: Vec<_> = result.configs.iter().map(|config| &*config.name).collect();
        let all: Vec<_> = SETTINGS
            .iter()
            .filter(|it| {
                !it.internal
                    && ![
                        "order.",
                        "errors.",
                        "retention.wait.",
                        "deletion.protection.",
                        "schedule.",
                        "confluent.",
                        "schema.",
                        "max.decompressed.",
                        "message.format.",
                        "message.timestamp.difference.",
                        "remote.copy.lag.",
                    ]
                    .iter()
                    .any(|start| it.name.starts_with(start))
            })
            .map(|it| it.name)
            .collect();
        assert_eq!(names, all);

        if version == 0 {
            let is_default = |name| named(result, name).is_default;
            assert!(is_default("cleanup.policy"));
            assert!(!is_default("segment.bytes") && !is_default("retention.bytes"));
            continue;
        }
        let of = |name| {
            let config = named(result, name);
            let synonyms: Vec<_> =
                config.synonyms.iter().map(|it| (&*it.name, it.value.as_deref(), it.source)).collect();
            (config.value.as_deref(), config.config_source, synonyms)
        };
        assert_eq!(
            of("segment.bytes"),
            (
                Some("1048576"),
                1,
                vec![
                    ("segment.bytes", Some("1048576"), 1),
                    ("log.segment.bytes", Some("2097152"), 4),
                    ("log.segment.bytes", Some("1073741824"), 5),
                ],
            ),
        );
        assert_eq!(
            of("retention.bytes"),
            (
                Some("5000"),
                4,
                vec![("log.retention.bytes", Some("5000"), 4), ("log.retention.bytes", Some("-1"), 5)],
            ),
        );
        assert_eq!(
            of("cleanup.policy"),
            (Some("delete"), 5, vec![("log.cleanup.policy", Some("delete"), 5)]),
        );
    }
}

#[test]
fn types_and_documentation_are_returned_from_version_3_on() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create_with(&mut client, "a", 1, &[]);
    for version in DescribeConfigsRequest::VERSIONS {
        let all = describe(&mut client, version, vec![resource(TOPIC, "a", None)], true);
        for (name, kind) in [
            ("preallocate", 1),
            ("compression.type", 2),
            ("segment.bytes", 3),
            ("retention.ms", 5),
            ("min.cleanable.dirty.ratio", 6),
            ("cleanup.policy", 7),
        ] {
            let config = named(&all[0], name);
            assert_eq!(config.config_type, if version >= 3 { kind } else { 0 }, "{name}");
            let documentation = config.documentation.as_deref().unwrap();
            assert_eq!(documentation.is_empty(), version < 3, "{name}: {documentation}");
        }
        let plain = describe(&mut client, version, vec![resource(TOPIC, "a", None)], false);
        for config in &plain[0].configs {
            assert!(config.synonyms.is_empty());
            assert_eq!(config.documentation.is_none(), version >= 3);
        }
    }
}

#[test]
fn a_request_can_select_settings_by_name() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create_with(&mut client, "a", 1, &[]);
    for version in DescribeConfigsRequest::VERSIONS {
        let mut names = |keys: Option<&[&str]>| -> Vec<String> {
            let results = describe(&mut client, version, vec![resource(TOPIC, "a", keys)], false);
            results[0].configs.iter().map(|config| config.name.to_string()).collect()
        };
        assert_eq!(names(Some(&["segment.ms", "none", "cleanup.policy"])), ["cleanup.policy", "segment.ms"]);
        assert!(names(Some(&["none"])).is_empty());
        assert_eq!(names(Some(&[])), names(None), "an empty list selects all settings, as in Kafka");
    }
}

#[test]
fn the_broker_describes_its_own_settings() {
    let broker = TestBroker::start(&["num.partitions=3"]);
    let mut client = broker.client();
    for version in DescribeConfigsRequest::VERSIONS {
        let id = broker.broker().settings().node_id.to_string();
        let resources = vec![resource(BROKER, &id, None), resource(BROKER, "", None)];
        let results = describe(&mut client, version, resources, false);
        let partitions = named(&results[0], "num.partitions");
        assert_eq!(partitions.value.as_deref(), Some("3"));
        assert!(!partitions.read_only && named(&results[0], "memory.budget").read_only);
        let value = |name| named(&results[0], name).value.as_deref().unwrap();
        let listener = format!("PLAINTEXT://{}", broker.address());
        assert_eq!(
            ["broker.id", "listeners", "advertised.listeners"].map(value),
            [&*id, &listener, &listener]
        );
        assert!(value("log.dirs").starts_with('/') && named(&results[0], "log.dirs").read_only);
        assert_eq!((results[1].error_code, results[1].configs.len()), (ErrorCode::NONE, 0));
    }
}

#[test]
fn each_resource_has_its_own_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create_with(&mut client, "a", 1, &[]);
    for version in DescribeConfigsRequest::VERSIONS {
        let resources = vec![
            resource(TOPIC, "none", None),
            resource(TOPIC, "a b", None),
            resource(BROKER, "999", None),
            resource(BROKER_LOGGER, "1", None),
            resource(99, "a", None),
            resource(TOPIC, "a", Some(&["segment.ms"])),
            resource(TOPIC, "a", Some(&["segment.ms"])),
        ];
        let results = describe(&mut client, version, resources, false);
        let outcomes: Vec<_> = results.iter().map(|it| (it.error_code, it.configs.len())).collect();
        assert_eq!(
            outcomes,
            [
                (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 0),
                (ErrorCode::INVALID_TOPIC_EXCEPTION, 0),
                (ErrorCode::INVALID_REQUEST, 0),
                (ErrorCode::INVALID_REQUEST, 0),
                (ErrorCode::INVALID_REQUEST, 0),
                (ErrorCode::NONE, 1),
            ],
            "a repeated resource gets one result",
        );
        assert!(results[..5].iter().all(|it| it.error_message.is_some()));
    }
}

#[test]
fn retention_is_described_in_each_unit() {
    let broker = TestBroker::start(&["log.retention.minutes=-1"]);
    let mut client = broker.client();
    create_with(&mut client, "a", 1, &[]);
    let results =
        describe(&mut client, 4, vec![resource(TOPIC, "a", None), resource(BROKER, "0", None)], true);
    assert_eq!(named(&results[0], "retention.ms").value.as_deref(), Some("-1"));
    let synonyms = |name| -> Vec<_> {
        named(&results[1], name).synonyms.iter().map(|it| (&*it.name, it.source)).collect()
    };
    assert_eq!(synonyms("log.retention.ms"), []);
    assert_eq!(synonyms("log.retention.minutes"), [("log.retention.minutes", 4), ("log.retention.hours", 5)]);
    assert_eq!(synonyms("log.retention.hours"), [("log.retention.hours", 5)]);
}

#[test]
fn a_response_is_limited_but_has_space_for_ten_thousand_topics() {
    const GROUP: i8 = 32;
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create_with(&mut client, "a", 1, &[]);
    let resources = vec![resource(TOPIC, "a", None)];
    let _ =
        client.send(4, &DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() });
    assert!((client.receive_frame().unwrap().len() + 249) * 10_000 < 32 << 20);

    // Long names fill the response with few resources.
    let groups = (0..1200).map(|number| resource(GROUP, &format!("{number}{}", "x".repeat(30_000)), None));
    let results = describe(&mut client, 4, groups.collect(), false);
    assert_eq!(results[1000].error_code, ErrorCode::NONE);
    assert_eq!((results[1199].error_code, results[1199].configs.len()), (ErrorCode::POLICY_VIOLATION, 0));
}
