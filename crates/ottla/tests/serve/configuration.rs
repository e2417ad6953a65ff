//! The configuration of the process: declared topics, variables, `--show-config` and Kafka's files.

use std::{fs, path::Path};

use ottla_protocol::messages::{
    describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
    metadata::{MetadataRequest, MetadataRequestTopic},
};
use ottla_testing_internal::TestClient;
use rustix::process::Signal;

use super::{
    check_refused,
    process::{Ottla, command, dir},
};

/// The number of a topic's partitions, without creating it. 0 if it does not exist.
fn partitions(client: &mut TestClient, topic: &str) -> usize {
    let topics = vec![MetadataRequestTopic { name: Some(topic.into()), ..MetadataRequestTopic::default() }];
    let request = MetadataRequest {
        topics: Some(topics),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    client.call(9, &request).topics[0].partitions.len()
}

fn setting(client: &mut TestClient, topic: &str, name: &str) -> String {
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: topic.into(),
        configuration_keys: Some(vec![name.into()]),
        ..DescribeConfigsResource::default()
    };
    let answer = client
        .call(4, &DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() });
    answer.results[0].configs[0].value.as_deref().unwrap().to_owned()
}

fn warnings(dir: &Path) -> Vec<String> {
    let log = fs::read_to_string(dir.join("log")).unwrap();
    // The disk of the machine may be almost full.
    let lines = log.lines().filter(|line| !line.contains("disk-almost-full"));
    let warnings = lines.filter_map(|line| line.split_once(" WARN ")?.1.split_once(": "));
    warnings.map(|(_, text)| text.to_owned()).collect()
}

#[test]
fn declared_topics_exist_at_the_start_and_stay_as_they_are() {
    let dir = dir();
    let start = |file: &str| {
        fs::write(dir.path().join("ottla.toml"), file).unwrap();
        Ottla::start(dir.path(), &["--config", "ottla.toml"])
    };
    let first = "[topics.orders]\npartitions = 3\nretention.ms = 1000\nsegment.bytes = 2000000\n\
                 [topics.\"orders.eu\"]\n";
    let broker = start(first);
    assert_eq!(broker.line("topics"), Some("2"));
    let mut client = broker.client();
    assert_eq!((partitions(&mut client, "orders"), partitions(&mut client, "orders.eu")), (3, 1));
    assert_eq!(setting(&mut client, "orders", "retention.ms"), "1000");
    drop(client);
    broker.stop(Signal::TERM);

    // The same meaning gives no warning, whether a value is given or the default.
    start(&format!("{first}partitions = 1\nretention.ms = 604800000\n")).stop(Signal::TERM);
    assert_eq!(warnings(dir.path()), [""; 0]);

    let other = "num.partitions = 9\n[topics.orders]\npartitions = 6\nretention.ms = 2000\n\
                 [topics.\"orders.eu\"]\n[topics.new]\n";
    let broker = start(other);
    assert_eq!(
        warnings(dir.path()),
        [format!(
            "topic orders stays as it is, but differs from ottla.toml:2: partitions: 6 declared, 3 in the topic; \
          retention.ms: 2000 declared, 1000 in the topic; segment.bytes: not declared, 2000000 in the topic; to add \
          partitions, use ottla topic alter orders --partitions 6 -b {}",
            broker.addresses[0]
        )],
    );
    let mut client = broker.client();
    assert_eq!((partitions(&mut client, "orders"), partitions(&mut client, "new")), (3, 9));
    assert_eq!(setting(&mut client, "orders", "retention.ms"), "1000");
    drop(client);
    broker.stop(Signal::TERM);

    // Nothing is created if one of the topics cannot be.
    fs::write(dir.path().join("ottla.toml"), "[topics.newer]\n\n[topics.orders_eu]\n").unwrap();
    let args = ["--config", "ottla.toml", "--listen", "127.0.0.1:0"];
    check_refused(
        dir.path(),
        &args,
        2,
        &["ottla.toml:3: cannot create the topic orders_eu: ", "'orders.eu'"],
    );
    let broker = Ottla::start(dir.path(), &[]);
    assert_eq!(partitions(&mut broker.client(), "newer"), 0);
}

#[test]
fn the_configuration_is_shown_without_a_start() {
    let dir = dir();
    fs::write(dir.path().join("ottla.toml"), "data = 'here'\n[topics.orders]\npartitions = 3\n").unwrap();
    let mut show = command(dir.path(), &["--config", "ottla.toml", "--set", "node.id=5", "--show-config"]);
    let output = show.env("OTTLA_SET_NUM_PARTITIONS", "7").output().unwrap();
    assert_eq!(output.status.code(), Some(0));
    let text = String::from_utf8(output.stdout).unwrap();
    let lines: Vec<String> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for expected in [
        "data = \"here\" # ottla.toml:1",
        "\"num.partitions\" = 7 # OTTLA_SET_NUM_PARTITIONS",
        "\"node.id\" = 5 # --set",
        "topics.orders.partitions = 3 # ottla.toml:3",
        "\"delete.topic.enable\" = true # default",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}: {text}");
    }
    assert!(!dir.path().join("here").exists(), "nothing was created");
    check_refused(dir.path(), &["--show-config", "--set", "node.id=x"], 2, &["--set", "node.id"]);
}

#[test]
fn a_server_properties_of_kafka_starts_a_broker() {
    let dir = dir();
    let file = "# A combined server\r\nprocess.roles=broker,controller\r\nnode.id=4\r\n\
                controller.quorum.voters=4@localhost:9093\r\ncontroller.listener.names=CONTROLLER\r\n\
                listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://:9093\r\n\
                advertised.listeners=PLAINTEXT://kafka.example:9092,CONTROLLER://kafka.example:9093\r\n\
                log.dirs=/tmp/kafka-logs\r\nnum.partitions=3\r\n";
    fs::write(dir.path().join("server.properties"), file).unwrap();
    let args = ["--config", "server.properties", "--data", "here"];
    let broker = Ottla::start_on(dir.path(), &args);
    assert_eq!((broker.addresses.len(), broker.line("advertised")), (1, Some("kafka.example:9092")));
    let answer = broker.client().call(9, &MetadataRequest::default());
    assert_eq!((answer.brokers[0].node_id, answer.brokers[0].port), (4, 9092));
    let rest = broker.stop_and_read();
    let notes: Vec<&str> = rest.lines().filter_map(|line| line.trim().strip_prefix("note ")).collect();
    assert_eq!(notes.len(), 2, "{rest}");
    assert!(notes[0].contains("log.dirs is ignored") && notes[0].contains("--data DIR"), "{rest}");
    assert!(notes[1].ends_with(": process.roles, controller.quorum.voters"), "{rest}");

    fs::write(dir.path().join("server.properties"), "listeners=SASL_SSL://:9092\n").unwrap();
    check_refused(dir.path(), &args, 2, &["ssl.keystore.location", "in PEM"]);
}
