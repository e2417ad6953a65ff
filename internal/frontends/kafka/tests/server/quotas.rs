//! Quotas in force: how long clients have to wait, and that they cannot avoid it. The broker's clock stands still unless a
//! test moves it, so the times are exact.

use std::{io::Write, sync::Arc, time::Duration};

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        api_versions::ApiVersionsRequest,
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic},
        metadata::MetadataRequest,
    },
};
use ottla_storage::{Clock, ManualClock, SystemClock};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    client_quotas::set,
    support::{Topic, batch, create, new_topic, produce_request},
};

/// The user of the tests' clients.
const USER: &[(&str, Option<&str>)] = &[("user", Some("ANONYMOUS"))];

fn start(settings: &[&str]) -> (TestBroker, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let setup = Setup { settings, clock: clock.clone(), ..Setup::default() };
    (TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup), clock)
}

fn fetch(client: &mut TestClient, topic: &Topic) -> FetchResponse {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() }];
    let topics = vec![FetchTopic { topic: topic.name.into(), partitions, ..FetchTopic::default() }];
    client.call(
        12,
        &FetchRequest {
            max_bytes: 1 << 20,
            max_wait_ms: 60_000,
            min_bytes: 1,
            topics,
            ..FetchRequest::default()
        },
    )
}

fn record_bytes(response: &FetchResponse) -> usize {
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::NONE);
    match &response.responses[0].partitions[0].records {
        Records::Bytes(bytes) => bytes.len(),
        _ => 0,
    }
}

#[test]
fn a_producer_over_its_quota_is_answered_at_once_and_read_later() {
    let (broker, _clock) = start(&["quota.window.num=1"]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    let request = produce_request(12, &topic, &[(0, batch(&[&"x".repeat(1000)]))]);
    // A request has a little more than 1000 bytes.
    set(&mut client, USER, &[("producer_byte_rate", Some(5000.0))]);
    let begun = SystemClock::new();
    // The client sends both requests without waiting.
    let first = client.send(12, &request);
    let second = client.send(12, &request);
    // Closing its side does not shorten the wait.
    client.stream().shutdown(std::net::Shutdown::Write).unwrap();
    let first = client.receive(first);
    let answered = begun.monotonic();
    assert_eq!(first.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    assert!((200..300).contains(&first.throttle_time_ms), "{}", first.throttle_time_ms);
    let second = client.receive(second);
    let wait = Duration::from_millis(first.throttle_time_ms.unsigned_abs().into());
    assert!(begun.monotonic() >= wait, "{:?} {answered:?}", begun.monotonic());
    // The clock stands still, so both requests count.
    assert!((400..600).contains(&second.throttle_time_ms), "{}", second.throttle_time_ms);
    // Other connections of the user are read.
    assert_eq!(broker.client().call(12, &MetadataRequest::default()).throttle_time_ms, 0);
}

#[test]
fn a_client_that_closes_while_it_waits_holds_no_connection() {
    let (broker, _clock) = start(&["quota.window.num=1", "max.connections.per.ip=5"]);
    let _others = [(); 3].map(|()| is_served(&broker).unwrap());
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    set(&mut client, USER, &[("producer_byte_rate", Some(1.0))]);
    let request = produce_request(12, &topic, &[(0, batch(&["x"]))]);
    let mut waiting = broker.client();
    assert!(waiting.call(12, &request).throttle_time_ms > 60_000);
    // It ignores the time, so there is something to read when it closes.
    let _ = waiting.send(12, &request);
    drop(waiting);
    let begun = SystemClock::new();
    while is_served(&broker).is_none() {
        assert!(begun.monotonic() < Duration::from_secs(30));
    }
}

#[test]
fn a_consumer_over_its_quota_gets_no_records() {
    let (broker, clock) = start(&["quota.window.num=2"]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    for _ in 0..3 {
        client.call(12, &produce_request(12, &topic, &[(0, batch(&[&"x".repeat(1000)]))]));
    }
    set(&mut client, USER, &[("consumer_byte_rate", Some(100.0))]);
    // A response has one batch at least. Otherwise the consumer would never get on.
    let answer = fetch(&mut broker.client(), &topic);
    assert!((1000..1200).contains(&record_bytes(&answer)));
    assert!((9_000..12_000).contains(&answer.throttle_time_ms), "{}", answer.throttle_time_ms);
    let answer = fetch(&mut broker.client(), &topic);
    assert_eq!(record_bytes(&answer), 0);
    assert!(answer.throttle_time_ms > 9_000);
    clock.advance(Duration::from_secs(20));
    let answer = fetch(&mut broker.client(), &topic);
    assert!((1000..1200).contains(&record_bytes(&answer)));
    // Without the quota, nobody waits.
    set(&mut client, USER, &[("consumer_byte_rate", None)]);
    let answer = fetch(&mut broker.client(), &topic);
    assert_eq!((record_bytes(&answer) / 1000, answer.throttle_time_ms), (3, 0));
}

#[test]
fn the_time_for_requests_is_limited() {
    let broker = TestBroker::start(&["quota.window.num=1"]);
    let mut client = broker.client();
    set(&mut client, USER, &[("request_percentage", Some(1e-6))]);
    let answer = broker.client().call(12, &MetadataRequest::default());
    // No wait is longer than a window.
    assert_eq!(answer.throttle_time_ms, 1000);
    assert_eq!(
        broker
            .client()
            .call(
                4,
                &ApiVersionsRequest {
                    client_software_name: "a".into(),
                    client_software_version: "1".into(),
                    ..ApiVersionsRequest::default()
                }
            )
            .throttle_time_ms,
        1000
    );
}

fn create_topic(client: &mut TestClient, version: i16, name: &str, partitions: i32) -> (ErrorCode, i32) {
    let topics =
        vec![CreatableTopic { num_partitions: partitions, replication_factor: 1, ..new_topic(name) }];
    let answer = client.call(version, &CreateTopicsRequest { topics, ..CreateTopicsRequest::default() });
    (answer.topics[0].error_code, answer.throttle_time_ms)
}

#[test]
fn changes_to_topics_are_refused_or_throttled() {
    let (broker, clock) = start(&["controller.quota.window.num=1"]);
    set(&mut broker.client(), USER, &[("controller_mutation_rate", Some(2.0))]);
    let exceeded = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    // The bucket holds two partitions. The request that overdraws it is still accepted.
    let mut client = broker.client();
    assert_eq!(create_topic(&mut client, 7, "a", 4), (ErrorCode::NONE, 0));
    // An invalid topic does not count, and has its own error.
    assert_eq!(create_topic(&mut client, 7, "a", 4), (ErrorCode::TOPIC_ALREADY_EXISTS, 0));
    assert_eq!(create_topic(&mut client, 7, "b", 1), (exceeded, 1000));
    let topics = vec![DeleteTopicState { name: Some("a".into()), ..DeleteTopicState::default() }];
    let delete = DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() };
    let answer = broker.client().call(6, &delete);
    assert_eq!((answer.responses[0].error_code, answer.throttle_time_ms), (exceeded, 1000));
    let topics =
        vec![CreatePartitionsTopic { name: "a".into(), count: 6, assignments: None, ..Default::default() }];
    let add = CreatePartitionsRequest { topics, ..CreatePartitionsRequest::default() };
    let answer = broker.client().call(3, &add);
    assert_eq!((answer.results[0].error_code, answer.throttle_time_ms), (exceeded, 1000));
    // Older clients do not know the error, and only have to wait.
    assert_eq!(create_topic(&mut broker.client(), 5, "b", 2), (ErrorCode::NONE, 2000));
    clock.advance(Duration::from_secs(2));
    let answer = broker.client().call(3, &add);
    assert_eq!((answer.results[0].error_code, answer.throttle_time_ms), (ErrorCode::NONE, 0));
    clock.advance(Duration::from_secs(2));
    let answer = broker.client().call(6, &delete);
    assert_eq!((answer.responses[0].error_code, answer.throttle_time_ms), (ErrorCode::NONE, 0));
}

/// Whether a new connection is served.
fn is_served(broker: &TestBroker) -> Option<TestClient> {
    let mut client = broker.client();
    let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 5, 255, 255];
    (client.stream().write_all(&request).is_ok() && client.receive_frame().is_some()).then_some(client)
}

#[test]
fn an_address_opens_no_more_connections_than_its_quota() {
    let (broker, clock) = start(&["quota.window.num=2"]);
    let quota = [("connection_creation_rate", Some(5.0))];
    set(&mut broker.client(), &[("ip", Some("127.0.0.1"))], &quota);
    for _ in 0..5 {
        assert!(is_served(&broker).is_some());
    }
    let begun = SystemClock::new();
    assert!(is_served(&broker).is_none());
    assert!(begun.monotonic() >= Duration::from_millis(200), "the connection is closed after the wait");
    clock.advance(Duration::from_millis(200));
    assert!(is_served(&broker).is_some());
    assert!(is_served(&broker).is_none());
}

#[test]
fn an_address_has_a_limited_number_of_connections() {
    let (broker, _clock) = start(&["max.connections.per.ip=6"]);
    let clients = [(); 6].map(|()| is_served(&broker));
    assert!(clients.iter().all(Option::is_some));
    assert!(is_served(&broker).is_none());
    drop(clients);
    assert!(eventually(|| is_served(&broker).is_some()), "a closed connection does not count");

    let (broker, _clock) =
        start(&["max.connections.per.ip=0", "max.connections.per.ip.overrides=10.0.0.1:1"]);
    // Loopback keeps a few connections, so that an operator can correct the settings.
    let _clients = [(); 5].map(|()| is_served(&broker).unwrap());
    assert!(is_served(&broker).is_none());
}

#[test]
fn the_broker_accepts_connections_at_a_limited_rate() {
    let (broker, _clock) = start(&["max.connection.creation.rate=10", "quota.window.num=1"]);
    let begun = SystemClock::new();
    assert!(is_served(&broker).is_some());
    assert!(begun.monotonic() >= Duration::from_millis(100));
}
