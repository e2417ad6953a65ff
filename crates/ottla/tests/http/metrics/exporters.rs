//! The metrics under the names of the JMX exporter and of kafka_exporter.

use std::collections::HashMap;

use ottla_protocol::messages::{
    fetch::{FetchPartition, FetchRequest, FetchTopic},
    produce::ProduceRequest,
};
use ottla_records::BatchBuilder;
use ottla_testing_internal::eventually;

use crate::{
    cli::shell::Shell,
    http::{
        traffic::{commit, create, produce, scrape_text},
        web::Web,
    },
};

const PAGE: &str = include_str!("../../../../../docs/reference/dashboards.md");

/// The samples by their names with labels. Each must be unique, follow its own heading, and be in the manual.
fn scrape(web: &Web, names: &str) -> HashMap<String, f64> {
    let mut response = web.request("GET", &format!("/metrics?names={names}"), &[], &[]);
    assert_eq!(response.headers()["content-type"], "text/plain; version=0.0.4; charset=utf-8");
    let mut samples = HashMap::new();
    for metric in response.body_mut().read_to_string().unwrap().split("# HELP ").skip(1) {
        let name = metric.split(' ').next().unwrap();
        assert!(is_documented(name), "the manual lacks {name}");
        for (series, value) in metric.lines().skip(2).map(|line| line.rsplit_once(' ').unwrap()) {
            assert_eq!(series.split('{').next(), Some(name));
            assert_eq!(samples.insert(series.to_owned(), value.parse().unwrap()), None, "{series}");
        }
    }
    samples
}

/// A row of the page has a prefix, and then the ends of names.
fn is_documented(name: &str) -> bool {
    PAGE.lines().any(|row| {
        let mut words = row.split('`').skip(1).step_by(2);
        words.next().and_then(|prefix| name.strip_prefix(prefix)).is_some_and(|end| words.any(|it| it == end))
    })
}

#[track_caller]
fn check(samples: &HashMap<String, f64>, expected: &[(&str, f64)]) {
    for (name, value) in expected {
        assert_eq!(samples.get(&format!("kafka_{name}")), Some(value), "{name}");
    }
}

#[test]
fn traffic_has_the_names_of_the_jmx_exporter() {
    let web = Web::start(&[]);
    let mut client = web.broker.client();
    create(&mut client, "a.b", 3);
    let (request, length) = produce("a.b", BatchBuilder::new(), 5, b"");
    client.call(9, &request);
    client.call(9, &request);
    let wanted = [(0, 5), (1, 0), (2, 0), (7, 0)].map(|(partition, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    let topics = vec![FetchTopic { topic: "a.b".into(), partitions: wanted.into(), ..Default::default() }];
    client.call(11, &FetchRequest { topics, ..Default::default() });
    check(
        &scrape(&web, "jmx"),
        &[
            ("server_brokertopicmetrics_bytesout_total", length),
            (r#"server_brokertopicmetrics_bytesin_total{topic="a.b"}"#, 2.0 * length),
            (r#"server_brokertopicmetrics_bytesout_total{topic="a.b"}"#, length),
            (r#"server_brokertopicmetrics_messagesin_total{topic="a.b"}"#, 10.0),
            (r#"server_brokertopicmetrics_totalproducerequests_total{topic="a.b"}"#, 2.0),
            (r#"server_socket_server_metrics_connection_count{listener="PLAINTEXT"}"#, 1.0),
            ("server_replicamanager_leadercount", 3.0),
            ("controller_kafkacontroller_activecontrollercount", 1.0),
            ("controller_kafkacontroller_offlinepartitionscount", 0.0),
            (r#"network_requestmetrics_requests_total{request="FetchConsumer"}"#, 1.0),
            (
                r#"network_requestmetrics_errors_total{request="Fetch",error="UNKNOWN_TOPIC_OR_PARTITION"}"#,
                1.0,
            ),
            (r#"log_log_size{topic="a.b",partition="0"}"#, 2.0 * length),
            (r#"log_log_logendoffset{topic="a.b",partition="0"}"#, 10.0),
            (r#"cluster_partition_replicascount{topic="a.b",partition="2"}"#, 1.0),
            (r#"server_brokertopicmetrics_totalfetchrequests_total{topic="a.b"}"#, 3.0),
        ],
    );
    assert!(!scrape_text(&web).contains("kafka_"));
    assert_eq!(web.status("/metrics?names=jvm"), 400);
}

#[test]
fn failures_count_for_their_topic_and_work_lowers_the_idle_share() {
    let web = Web::start(&["--set", "log.message.downconversion.enable=false"]);
    let mut client = web.broker.client();
    create(&mut client, "a", 1);
    create(&mut client, "b", 1);
    for (topic, acks) in [("a", 1), ("a", 5), ("a", 5), ("b", 1), ("missing", 5)] {
        client.call(9, &ProduceRequest { acks, ..produce(topic, BatchBuilder::new(), 1, b"").0 });
    }
    // Only the first one fails, because it needs a conversion.
    for (version, fetch_offset) in [(3, 0), (11, 0), (11, 99)] {
        let partitions =
            vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: "b".into(), partitions, ..Default::default() }];
        client.call(version, &FetchRequest { topics, ..Default::default() });
    }
    let samples = scrape(&web, "jmx");
    check(
        &samples,
        &[
            (r#"server_brokertopicmetrics_failedproducerequests_total{topic="a"}"#, 2.0),
            (r#"server_brokertopicmetrics_failedproducerequests_total{topic="b"}"#, 0.0),
            (r#"server_brokertopicmetrics_failedfetchrequests_total{topic="a"}"#, 0.0),
            (r#"server_brokertopicmetrics_failedfetchrequests_total{topic="b"}"#, 1.0),
        ],
    );
    let idle = || scrape(&web, "jmx")["kafka_network_socketserver_networkprocessoravgidle_percent"];
    assert!(eventually(|| (0.1..1.0).contains(&idle())));
}

#[test]
fn offsets_have_the_names_of_kafka_exporter() {
    let web = Web::start(&[]);
    let mut client = web.broker.client();
    // The response has several pieces.
    create(&mut client, "a", 300);
    client.call(9, &produce("a", BatchBuilder::new(), 10, b"").0);
    commit(&mut client, "g\"", "a", 3);
    commit(&mut client, "ahead", "a", 99);
    assert_eq!(scrape(&web, "kafka_exporter")["ottla_groups_omitted"], 0.0);
    commit(&mut client, "no\rlabel", "a", 1);
    assert!(eventually(|| scrape(&web, "kafka_exporter")["ottla_groups_omitted"] == 1.0));
    let samples = scrape(&web, "kafka_exporter");
    check(
        &samples,
        &[
            ("brokers", 1.0),
            (r#"topic_partitions{topic="a"}"#, 300.0),
            (r#"topic_partition_current_offset{topic="a",partition="0"}"#, 10.0),
            (r#"topic_partition_oldest_offset{topic="a",partition="0"}"#, 0.0),
            (r#"consumergroup_current_offset{consumergroup="g\"",topic="a",partition="0"}"#, 3.0),
            (r#"consumergroup_lag{consumergroup="g\"",topic="a",partition="0"}"#, 7.0),
            (r#"consumergroup_lag_sum{consumergroup="g\"",topic="a"}"#, 7.0),
            (r#"consumergroup_lag_sum{consumergroup="ahead",topic="a"}"#, 0.0),
            (r#"consumergroup_members{consumergroup="ahead"}"#, 0.0),
        ],
    );
    assert_eq!(samples.keys().filter(|it| it.starts_with("kafka_topic_partition_")).count(), 7 * 300);
}

#[test]
fn the_offsets_that_a_new_leader_of_consumer_offsets_skips_are_no_lag() {
    let Web { broker, dir, .. } = Web::start(&[]);
    commit(&mut broker.client(), "monitor", "__consumer_offsets", 0);
    drop(broker);
    let web = Web::start_in(dir, &["--listen", "127.0.0.1:0"]);
    let lag = r#"consumergroup_lag_sum{consumergroup="monitor",topic="__consumer_offsets"}"#;
    check(&scrape(&web, "kafka_exporter"), &[(lag, 0.0)]);
    // The command asks for the end, and so reserves offsets.
    Shell::new(web.broker.addresses[0]).check(
        "ottla group list -o plain | cut -f 5; ottla consume __consumer_offsets --until end -f '%o\\n' | wc -l",
        "4000000\n2",
    );
}
