//! The administration of ordered topics, and what their views refuse. `crates/ottla/tests/history` tests their guarantees.

use std::{collections::BTreeMap, sync::Arc};

use ottla_protocol::{
    ErrorCode as Code,
    messages::{
        alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig},
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        describe_transactions::DescribeTransactionsRequest,
    },
};
use ottla_records::BatchHeader;
use ottla_storage::{CompactionScope, Log, Produced, Stamp};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    delete_records,
    support::{Topic, batch, create, create_with, new_topic, produce, setting},
    transactions::producer::Producer,
};

const VIEW: Topic = Topic { name: "all", id: ottla_protocol::Uuid::ZERO };

fn start(settings: &[(&str, &str)]) -> (TestBroker, TestClient, Topic) {
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &Setup::default());
    let mut client = broker.client();
    let topic = create_with(&mut client, "orders", 3, &[&[("order.view", "all")], settings].concat());
    (broker, client, topic)
}

fn names(broker: &TestBroker) -> Vec<String> {
    broker.broker().topics().all().map(|topic| topic.name.to_string()).collect()
}

fn log(broker: &TestBroker, topic: &str, partition: usize) -> Arc<dyn Log> {
    broker.broker().topics().named(topic).unwrap().partitions[partition].clone()
}

/// The last stable offset and the end of the view.
fn view_ends(broker: &TestBroker) -> (i64, i64) {
    let bounds = log(broker, "all", 0).bounds();
    (bounds.last_stable.0, bounds.high_watermark.0)
}

pub fn creating(topics: &[(&str, &str, &str)]) -> CreateTopicsRequest {
    let topic = |(name, key, value): &(&str, &str, &str)| CreatableTopic {
        configs: vec![setting(key, Some(value))],
        ..new_topic(name)
    };
    CreateTopicsRequest { topics: topics.iter().map(topic).collect(), ..Default::default() }
}

pub fn describing(topic: &str, keys: &[&str]) -> DescribeConfigsRequest {
    let configuration_keys = Some(keys.iter().map(|key| (*key).into()).collect());
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: topic.into(),
        configuration_keys,
        ..Default::default()
    };
    DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

pub fn delete(client: &mut TestClient, names: &[&str]) -> Vec<Code> {
    let request = DeleteTopicsRequest {
        topic_names: names.iter().map(|it| (*it).into()).collect(),
        ..Default::default()
    };
    client.call(5, &request).responses.iter().map(|it| it.error_code).collect()
}

/// The topic's own settings. A `!` marks those that are read-only.
fn own_settings(client: &mut TestClient, topic: &str) -> String {
    let configs = client.call(4, &describing(topic, &[])).results.remove(0).configs;
    let own = configs.iter().filter(|it| it.config_source == 1 || it.name.starts_with("order."));
    Vec::from_iter(own.map(|it| {
        format!(
            "{}={}{}",
            it.name,
            it.value.as_deref().unwrap_or("null"),
            if it.read_only { "!" } else { "" }
        )
    }))
    .join(" ")
}

pub fn replace_settings(client: &mut TestClient, topic: &str, name: &str, value: &str) -> Code {
    let configs =
        vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs, ..Default::default() };
    client.call(2, &AlterConfigsRequest { resources: vec![resource], ..Default::default() }).responses[0]
        .error_code
}

#[test]
fn a_view_keeps_at_least_what_its_topic_keeps() {
    let (_broker, ref mut client, _) = start(&[("retention.ms", "5000"), ("retention.bytes", "100")]);
    assert_eq!(own_settings(client, "orders"), "order.view=all! retention.bytes=100 retention.ms=5000");
    assert_eq!(
        own_settings(client, "all"),
        "cleanup.policy=delete order.topic=orders! retention.bytes=300 retention.ms=5000"
    );
    create(client, "plain", 1);
    assert_eq!(own_settings(client, "plain"), "");

    let (broker, ..) = start(&[("cleanup.policy", "compact")]);
    let settings = broker.memory_log("all", 0).settings();
    assert_eq!((settings.retention_age, settings.is_expendable), (None, false));
}

#[test]
fn a_view_takes_no_settings_of_queues() {
    for setting in [("schedule.target", "now"), ("errors.deadletterqueue.group.enable", "true")] {
        let (_broker, ref mut client, _) = start(&[setting]);
        assert_eq!(own_settings(client, "all"), "cleanup.policy=delete order.topic=orders!");
    }
}

#[test]
fn the_limit_of_the_disk_spares_a_view_once_it_spares_its_topic() {
    for (view_retention, is_expendable) in [("5000", false), ("4999", true)] {
        let (broker, ref mut client, _) = start(&[("retention.ms", "5000")]);
        assert_eq!(replace_settings(client, "all", "retention.ms", view_retention), Code::NONE);
        assert_eq!(replace_settings(client, "orders", "cleanup.policy", "compact"), Code::NONE);
        assert_eq!(broker.memory_log("all", 0).settings().is_expendable, is_expendable);
    }
}

#[test]
fn a_view_follows_its_topic_unless_it_has_a_retention_of_its_own() {
    let (broker, ref mut client, _) = start(&[("retention.ms", "5000"), ("retention.bytes", "100")]);
    let kept = || {
        let settings = broker.memory_log("all", 0).settings();
        (settings.retention_age.map(|age| age.as_millis()), settings.retention_bytes)
    };
    let topics = vec![CreatePartitionsTopic {
        name: "orders".into(),
        count: 7,
        assignments: None,
        ..Default::default()
    }];
    client.call(3, &CreatePartitionsRequest { topics, ..Default::default() });
    assert_eq!(kept(), (Some(5000), Some(700)));
    for (topic, name, value, expected) in [
        ("orders", "retention.ms", "9000", (Some(9000), None)),
        ("orders", "retention.ms", "1000", (Some(1000), None)),
        ("orders", "retention.bytes", "10", (Some(604_800_000), Some(70))),
        ("all", "retention.ms", "-1", (None, Some(70))),
        ("orders", "retention.bytes", "1", (None, Some(70))),
        ("orders", "retention.ms", "1000", (None, None)),
        ("all", "retention.ms", "500", (Some(500), None)),
        ("orders", "retention.ms", "2000", (Some(500), None)),
        ("all", "segment.ms", "1", (Some(2000), None)),
        ("orders", "cleanup.policy", "compact", (None, None)),
        ("all", "segment.ms", "2", (None, None)),
        ("orders", "retention.ms", "3000", (Some(3000), None)),
    ] {
        assert_eq!(replace_settings(client, topic, name, value), Code::NONE);
        assert_eq!(kept(), expected, "{topic} {name}={value}");
    }
}

#[test]
fn a_view_applies_tombstones_while_its_topic_is_compacted() {
    let (broker, mut client, _) = start(&[("cleanup.policy", "compact")]);
    let scope = || broker.memory_log("all", 0).settings().compaction.map(|it| it.scope);
    let tombstones = Some(CompactionScope::Tombstones { max_lag: None });
    assert_eq!(scope(), tombstones);
    for (topic, name, value, expected) in [
        ("all", "segment.ms", "1", tombstones),
        ("orders", "cleanup.policy", "delete", None),
        ("orders", "cleanup.policy", "compact,delete", tombstones),
    ] {
        assert_eq!(replace_settings(&mut client, topic, name, value), Code::NONE);
        assert_eq!(scope(), expected, "{topic} {name}={value}");
    }
}

#[test]
fn a_batch_shares_the_memory_for_batches_with_its_view_batch() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let client = &mut broker.client();
    let settings = [("order.view", "all"), ("max.message.bytes", "30000000")];
    let topic = &create_with(client, "orders", 1, &settings);
    assert_eq!(produce(client, 9, topic, 0, &batch(&[&"x".repeat(4_000_000)])).error_code, Code::NONE);
    let refused = produce(client, 9, topic, 0, &batch(&[&"x".repeat(4_200_000)]));
    assert_eq!(refused.error_code, Code::MESSAGE_TOO_LARGE);
    assert!(
        refused.error_message.unwrap().contains("memory.budget limits the batches of this topic to 4194304")
    );
}

#[test]
fn a_view_needs_a_new_name_and_a_refusal_creates_nothing() {
    let (broker, ref mut client, _) = start(&[]);
    create(client, "a.b", 1);
    for validate_only in [true, false] {
        for view in ["all", "orders", "a_b", "new", "", "a b", "__consumer_offsets", "__mqtt_state"] {
            let request = CreateTopicsRequest { validate_only, ..creating(&[("new", "order.view", view)]) };
            assert_eq!(client.call(7, &request).topics[0].error_code, Code::INVALID_CONFIG, "{view}");
        }
    }
    let request = creating(&[
        ("orders", "order.view", "all"),
        ("false", "order.topic", "orders"),
        ("one", "order.view", "shared"),
        ("two", "order.view", "shared"),
        ("shared", "retention.ms", "1"),
    ]);
    assert_eq!(
        Vec::from_iter(client.call(7, &request).topics.iter().map(|it| it.error_code)),
        [
            Code::TOPIC_ALREADY_EXISTS,
            Code::INVALID_CONFIG,
            Code::NONE,
            Code::INVALID_CONFIG,
            Code::TOPIC_ALREADY_EXISTS
        ]
    );
    assert_eq!(names(&broker), ["a.b", "all", "one", "orders", "shared"]);
}

#[test]
fn the_pair_never_changes() {
    let (broker, ref mut client, ref topic) = start(&[]);
    create(client, "plain", 1);
    for (topic, name, value, code) in [
        ("plain", "order.view", "late", Code::INVALID_CONFIG),
        ("plain", "order.topic", "orders", Code::INVALID_CONFIG),
        ("orders", "order.view", "other", Code::INVALID_CONFIG),
        ("all", "order.view", "other", Code::INVALID_CONFIG),
        ("all", "cleanup.policy", "delete,compact", Code::INVALID_CONFIG),
        ("orders", "order.view", "all", Code::NONE),
        ("orders", "retention.ms", "7", Code::NONE),
        ("all", "retention.ms", "9", Code::NONE),
    ] {
        assert_eq!(replace_settings(client, topic, name, value), code, "{topic} {name}={value}");
    }
    assert_eq!(own_settings(client, "orders"), "order.view=all! retention.ms=7");
    assert_eq!(own_settings(client, "all"), "cleanup.policy=delete order.topic=orders! retention.ms=9");

    let topics = ["all", "orders"].map(|name| CreatePartitionsTopic {
        name: name.into(),
        count: 4,
        assignments: None,
        ..Default::default()
    });
    let grown =
        client.call(3, &CreatePartitionsRequest { topics: topics.into(), ..Default::default() }).results;
    assert_eq!([grown[0].error_code, grown[1].error_code], [Code::INVALID_PARTITIONS, Code::NONE]);
    assert_eq!(produce(client, 9, topic, 3, &batch(&["a", "b"])).error_code, Code::NONE);
    assert_eq!(view_ends(&broker), (2, 2));

    assert_eq!(delete(client, &["all"]), [Code::INVALID_TOPIC_EXCEPTION]);
    assert_eq!(delete(client, &["orders"]), [Code::NONE]);
    assert_eq!(names(&broker), ["plain"]);
    let topic = &create_with(client, "orders", 1, &[("order.view", "all")]);
    produce(client, 9, topic, 0, &batch(&["c"]));
    assert_eq!(view_ends(&broker), (1, 1));
    assert_eq!(delete(client, &["all", "orders"]), [Code::NONE; 2]);
}

#[test]
fn a_view_refuses_writes() {
    let (broker, ref mut client, _) = start(&[]);
    for version in 3..=12 {
        assert_eq!(
            produce(client, version, &VIEW, 0, &batch(&["a"])).error_code,
            Code::INVALID_TOPIC_EXCEPTION
        );
    }
    let producer = Producer::start(client, "p");
    assert_eq!(producer.add(client, 3, &VIEW, &[0]), [Code::INVALID_TOPIC_EXCEPTION]);
    assert_eq!(producer.send(client, 12, &VIEW, 0, 0), Err(Code::INVALID_TOPIC_EXCEPTION));
    producer.end(client, 5, false).unwrap();
    assert_eq!(view_ends(&broker), (0, 0));
}

/// Appends a transactional batch past the engine, as damage or an import can leave it.
fn plant(broker: &TestBroker, producer: Producer, log: Arc<dyn Log>, order_view: Option<Arc<dyn Log>>) {
    let bytes = producer.batch(0);
    let header = BatchHeader::parse(&bytes).unwrap();
    drop(
        broker.storage().appender().0.append(log, Produced { header, bytes, stamp: Stamp::Keep, order_view }),
    );
}

#[test]
fn an_abort_in_the_view_ends_the_transaction_in_its_partitions() {
    let (broker, ref mut client, ref topic) = start(&[]);
    let live = Producer::start(client, "p");
    let orphan = Producer { name: "", id: 5000, epoch: 3 };
    for partition in 0..2 {
        plant(&broker, orphan, log(&broker, "orders", partition), Some(log(&broker, "all", 0)));
    }
    live.send(client, 12, topic, 2, 0).unwrap();
    let request = DescribeTransactionsRequest { transactional_ids: vec!["p".into()], ..Default::default() };
    let listed = client.call(0, &request).transaction_states.remove(0).topics;
    let listed = BTreeMap::from_iter(listed.iter().map(|it| (&*it.topic, &it.partitions[..])));
    assert_eq!(
        listed,
        [("all", &[0][..]), ("orders", &[2])].into(),
        "otherwise tools take it for hanging in the view"
    );
    let mut mark = |it: Producer, commits| {
        client.call(1, &it.marking("all", commits)).markers[0].topics[0].partitions[0].error_code
    };
    assert_eq!([mark(orphan, true), mark(live, true)], [Code::INVALID_TXN_STATE; 2]);
    assert_eq!(view_ends(&broker), (0, 3));
    assert_eq!([mark(orphan, false), mark(live, false)], [Code::NONE; 2]);
    assert_eq!(view_ends(&broker), (6, 6), "each of three markers has a view batch");
    assert!((0..3).all(|partition| log(&broker, "orders", partition).open_transactions().is_empty()));
}

#[test]
fn a_start_ends_a_transaction_that_is_open_only_in_the_view() {
    let (broker, ref mut client, ref topic) = start(&[]);
    let producer = Producer::start(client, "p");
    producer.send(client, 12, topic, 0, 0).unwrap();
    producer.end(client, 5, true).unwrap();
    plant(&broker, producer, log(&broker, "all", 0), None);
    assert_eq!(view_ends(&broker), (2, 3));
    let next = TestBroker::over(broker.memory_storage().restart(), &Setup::default());
    assert!(eventually(|| view_ends(&next) == (4, 4)));
}

#[test]
fn a_schedule_refuses_a_record_that_its_ordered_target_cannot_take() {
    let broker = TestBroker::start(&["memory.budget=32MiB", "message.max.bytes=8000000"]);
    let mut client = broker.client();
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "now")]);
    create_with(&mut client, "now", 1, &[("order.view", "all")]);
    let largest = "x".repeat((4 << 20) - 74);
    let too_large = largest.clone() + "x";
    let refused = produce(&mut client, 9, &later, 0, &batch(&["small", &too_large]));
    assert_eq!(refused.error_code, Code::MESSAGE_TOO_LARGE);
    assert!(refused.error_message.unwrap().contains(&format!("takes {} bytes", batch(&[&too_large]).len())));
    for fitting in [batch(&["small", &largest]), crate::schedules::zstd(&too_large)] {
        assert_eq!(produce(&mut client, 9, &later, 0, &fitting).error_code, Code::NONE);
    }
    let view = broker.broker().topics().named("all").unwrap().partitions[0].clone();
    assert!(eventually(|| view.bounds().high_watermark.0 == 3));
}

#[test]
fn deleted_records_do_not_stay_in_the_view() {
    let refused = Code::POLICY_VIOLATION;
    let done = Code::NONE;
    // Partitions 0 and 1 have two records each. The starts are those of partition 0 and of the view.
    for (name, offsets, code, starts) in [
        ("t", &[(0, -1), (1, -1), (2, -1)][..], done, [2, 4]),
        ("t", &[(0, 2), (1, 2), (2, 0)], done, [2, 4]),
        ("t", &[(0, 0), (1, 0), (2, 0)], done, [0, 0]),
        ("t", &[(0, 2), (1, 1), (2, 0)], refused, [0, 0]),
        ("t", &[(0, -1), (1, -1)], refused, [0, 0]),
        ("app-counts-repartition", &[(0, 1)], done, [1, 0]),
        ("app-counts-repartition", &[(0, 2), (1, 2), (2, 0)], done, [2, 0]),
    ] {
        let (broker, mut client, _) = start(&[]);
        let topic = create_with(&mut client, name, 3, &[("order.view", "view")]);
        for partition in [0, 1] {
            produce(&mut client, 13, &topic, partition, &batch(&["a", "b"]));
        }
        let answers = delete_records::delete(&mut client, 2, name, offsets);
        assert!(answers.iter().all(|it| it.1 == code), "{offsets:?}: {answers:?}");
        assert_eq!([name, "view"].map(|it| log(&broker, it, 0).bounds().log_start.0), starts, "{offsets:?}");
        assert_eq!(delete_records::delete(&mut client, 2, "view", &[(0, -1)]), [(0, done, 4)]);
        assert_eq!(delete_records::delete(&mut client, 2, name, &[(0, 2)]), [(0, done, 2)]);
    }
}
