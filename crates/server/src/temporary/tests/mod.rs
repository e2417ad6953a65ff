//! Tests of temporary servers. Those of the process are in the crate `ottla`.

mod brokers;
mod groups;
mod rules;

use std::{fs, net::TcpStream};

use ottla_protocol::{
    ErrorCode,
    messages::{
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_testing_internal::TestClient;
use serde_json::{Value, json};
use ureq::{Agent, http::Request};

use super::*;
use crate::{Rule, Server};

fn with_faults(brokers: usize) -> Temporary {
    let builder = Server::builder().set("num.partitions", brokers).temporary();
    builder.brokers(brokers).faults(true).start_blocking().unwrap()
}

fn client(temporary: &Temporary, broker: usize) -> TestClient {
    TestClient::connect(temporary.brokers()[broker].1)
}

/// Creates the topics that are missing.
fn metadata(client: &mut TestClient, topics: &[&str]) -> MetadataResponse {
    let topic = |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    client
        .call(12, &MetadataRequest { topics: Some(topics.iter().map(topic).collect()), ..Default::default() })
}

/// One record for a partition of each topic.
fn produce(topics: &[&str], index: i32) -> ProduceRequest {
    let mut batch = BatchBuilder::new();
    batch.push(&NewRecord { value: Some(b"tea"), ..NewRecord::default() }).unwrap();
    let partition =
        PartitionProduceData { index, records: batch.build().unwrap().into(), ..Default::default() };
    let topic = |name: &&str| TopicProduceData {
        name: (*name).into(),
        partition_data: vec![partition.clone()],
        ..Default::default()
    };
    ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: topics.iter().map(topic).collect(),
        ..Default::default()
    }
}

fn try_produce(client: &mut TestClient, topic: &str, partition: i32) -> ErrorCode {
    client.call(9, &produce(&[topic], partition)).responses[0].partition_responses[0].error_code
}

/// Waits for records in all partitions of these topics.
fn fetch(topics: &MetadataResponse) -> FetchRequest {
    let partition =
        |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = topics.topics.iter().map(|it| FetchTopic {
        topic: it.name.clone().unwrap(),
        topic_id: it.topic_id,
        partitions: (0..).take(it.partitions.len()).map(partition).collect(),
        ..Default::default()
    });
    FetchRequest { max_wait_ms: 600_000, min_bytes: 1 << 20, topics: topics.collect(), ..Default::default() }
}

fn list_end(topic: &str, partition_index: i32) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    ListOffsetsRequest { topics, ..Default::default() }
}

fn end_offset(client: &mut TestClient, topic: &str, partition: i32) -> i64 {
    client.call(6, &list_end(topic, partition)).topics[0].partitions[0].offset
}

/// Returns the status and the body.
fn http(
    temporary: &Temporary,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (u16, Value) {
    let agent: Agent = Agent::config_builder().http_status_as_error(false).proxy(None).build().into();
    let url = format!("http://{}/api/v1/{path}", temporary.http_address().unwrap());
    let request = headers
        .iter()
        .fold(Request::builder().method(method).uri(url), |it, (name, value)| it.header(*name, *value));
    let sent = match method {
        "POST" => agent.run(request.body(body).unwrap()),
        _ => agent.run(request.body(()).unwrap()),
    };
    let mut response = sent.unwrap();
    (
        response.status().as_u16(),
        serde_json::from_str(&response.body_mut().read_to_string().unwrap()).unwrap(),
    )
}

/// Calls a route of the faults, which must succeed.
fn fault(temporary: &Temporary, path: &str) {
    assert_eq!(http(temporary, "POST", &format!("faults/{path}"), &[], ""), (200, json!({})), "{path}");
}

#[tokio::test]
async fn a_temporary_broker_leaves_nothing_behind_and_has_no_faults() {
    let temporary = Server::temporary().await.unwrap();
    let address = temporary.brokers()[0].1;
    let mut client = client(&temporary, 0);
    metadata(&mut client, &["a"]);
    assert_eq!(try_produce(&mut client, "a", 0), ErrorCode::NONE);
    assert_eq!(http(&temporary, "GET", "topics", &[], "").1["items"][0]["name"], "a");
    assert_eq!(http(&temporary, "POST", "faults/brokers/0/kill", &[], "").0, 404);
    assert!(matches!(temporary.faults().kill(0).await, Err(FaultError::Off)));

    let data = temporary.faults.0.config(0).unwrap().data;
    assert!(data.join("state.db").exists());
    assert_eq!(temporary.bootstrap(), address.to_string());
    drop(temporary);
    assert!(!data.parent().unwrap().exists());
    assert!(client.receive_frame().is_none());
}

#[test]
fn the_file_of_a_real_broker_gives_its_settings_but_not_its_places() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ottla.toml");
    let data = dir.path().join("real");
    let places = "listen = [\"192.0.2.1:9092\"]\nadvertise = \"kafka.example:9092\"\n\"http.listen\" = \"192.0.2.1:9080\"\n\
                  \"mqtt.listen\" = \"192.0.2.1:1883\"\n\"cluster.bucket\" = \"s3://real/events\"";
    fs::write(&file, format!("data = {data:?}\n{places}\n\"num.partitions\" = 4\n")).unwrap();
    let temporary = Server::builder().config_file(file).temporary().start_blocking().unwrap();
    let answer = metadata(&mut client(&temporary, 0), &["a"]);
    assert_eq!((&*answer.brokers[0].host, answer.topics[0].partitions.len()), ("127.0.0.1", 4));
    assert!(temporary.mqtt_address().unwrap().ip().is_loopback());
    assert!(!data.exists());
}

#[test]
fn a_configuration_that_cannot_work_is_refused() {
    let builder = Server::builder;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap();
    for (builder, cause) in [
        (builder().data("real").temporary(), "--data: data: a temporary broker has data of its own"),
        (builder().bucket("file:///real/events").temporary(), "has data of its own"),
        (builder().set("cluster.bucket", "s3://real/events").temporary(), "has data of its own"),
        (builder().temporary().brokers(0), "--brokers: write a number from 1 to 32"),
        (
            builder().listen("0.0.0.0:0").temporary().faults(true),
            "--faults works only on the loopback interface",
        ),
        (
            builder().http("0.0.0.0:0").temporary().faults(true),
            "http.listen: --faults works only on the loopback",
        ),
        (
            builder().mqtt("0.0.0.0:0").temporary().faults(true),
            "mqtt.listen: --faults works only on the loopback",
        ),
        (builder().http("off").temporary().faults(true), "that cannot be off"),
        (builder().listen("SSL://127.0.0.1:0").temporary().faults(true), "does not work with TLS"),
        (builder().listen(taken).temporary().brokers(3), "write port 0"),
        (
            builder().mqtt("127.0.0.1:0").mqtt("SASL_PLAINTEXT://127.0.0.1:0").temporary().brokers(3),
            "one address for MQTT",
        ),
        (builder().advertise("kafka.example:9092").temporary().brokers(3), "advertises its own address"),
        (builder().listen(taken).temporary().faults(true), "cannot listen on"),
        (builder().http(taken).temporary(), "cannot listen for HTTP"),
        (builder().http(taken).temporary().faults(true), "cannot listen for HTTP"),
    ] {
        let error = builder.start_blocking().unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn the_routes_refuse_mistakes_and_other_sites() {
    let temporary = with_faults(1);
    for (method, path, body, status, cause) in [
        ("POST", "brokers/1/kill", "", 404, "there is no broker 1; the ids are [0]"),
        ("POST", "brokers/one/kill", "", 400, "not an id"),
        ("GET", "brokers/0/kill", "", 404, "POST brokers/ID/kill"),
        ("POST", "brokers/0/kill?dry_run=true", "", 400, "no parameters"),
        ("POST", "groups/a%2Fb/rebalance", "", 409, "the group \"a/b\" has no members"),
        ("GET", "rules/7", "", 404, "there is no rule 7"),
        ("POST", "rules", "{", 400, "JSON"),
        ("POST", "rules", r#"{"drop": "after", "times": 1}"#, 400, "unknown field `times`"),
        ("POST", "rules", r#"{"request": "Produce"}"#, 400, "exactly one of"),
        ("POST", "rules", r#"{"drop": "after", "delay_ms": 1}"#, 400, "exactly one of"),
        ("POST", "rules", r#"{"drop": "after", "request": "Produc"}"#, 400, "no request \"Produc\""),
        (
            "POST",
            "rules",
            r#"{"drop": "after", "request": "Heartbeat", "topic": "a"}"#,
            400,
            "a topic only for",
        ),
        ("POST", "rules", r#"{"drop": "after", "partition": 0}"#, 400, "needs a topic"),
        ("POST", "rules", r#"{"drop": "after", "topic": "a", "partition": -1}"#, 400, "at least 0"),
        (
            "POST",
            "rules",
            r#"{"error": 19, "request": "CreateTopics", "topic": "a", "partition": 0}"#,
            400,
            "a partition only for",
        ),
        ("POST", "rules", r#"{"drop": "after", "broker": 3}"#, 400, "there is no broker 3"),
        ("POST", "rules", r#"{"drop": "after", "count": 0}"#, 400, "at least 1"),
        ("POST", "rules", r#"{"error": 19}"#, 400, "needs one of these requests: Produce, Fetch"),
        ("POST", "rules", r#"{"error": "BROKEN", "request": "Fetch"}"#, 400, "no error \"BROKEN\""),
        ("POST", "rules", r#"{"delay_ms": 3600001}"#, 400, "at most 3600000"),
    ] {
        let (got, answer) = http(&temporary, method, &format!("faults/{path}"), &[], body);
        assert!(
            got == status && answer["error"].as_str().unwrap().contains(cause),
            "{path} {body}: {got} {answer}"
        );
    }
    for (header, status) in [(("origin", "http://shop.example"), 403), (("host", "shop.example"), 421)] {
        assert_eq!(http(&temporary, "POST", "faults/brokers/0/kill", &[header], "").0, status);
    }
    assert_eq!(http(&temporary, "GET", "faults/rules", &[], "").1, json!({ "items": [] }));
    TcpStream::connect(temporary.brokers()[0].1).unwrap();
}
