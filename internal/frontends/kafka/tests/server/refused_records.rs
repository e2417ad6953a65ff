//! Refused records are counted, and raise conditions unless their producers recover by themselves.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode,
    messages::{
        api_versions::ApiVersionsRequest, delete_topics::DeleteTopicsRequest,
        init_producer_id::InitProducerIdRequest, produce::ProduceRequest,
    },
};
use ottla_storage::ManualClock;
use ottla_testing_internal::{
    Setup, TestBroker, eventually,
    schemas::{IDS, ORDER, PAYLOADS, TRUNCATED},
};

use crate::support::{CREATED, Topic, batch, create, create_with, produce, produce_request};

const SMALL: (&str, &str) = ("max.message.bytes", "100");

fn counts(broker: &TestBroker) -> Vec<String> {
    let counts = broker.broker().refused().refused_records().into_iter().filter(|it| it.2 > 0);
    counts.map(|(topic, reason, count)| format!("{topic} {} {count}", reason.name())).collect()
}

fn large() -> Bytes {
    batch(&["record"; 10])
}

#[test]
fn each_reason_has_its_count_and_its_condition() {
    for (code, settings, words) in [
        ("refused-timestamp", &[("message.timestamp.before.max.ms", "1")][..], "is not between"),
        ("refused-size", &[SMALL], "100"),
        ("refused-invalid", &[("cleanup.policy", "compact")], "key"),
        ("refused-schema", &[IDS], "no schema id"),
    ] {
        let (broker, clock) = TestBroker::with_clock(&[]);
        let topic = create_with(&mut broker.client(), "t", 1, settings);
        for version in [2, 9, 13] {
            produce(&mut broker.client(), version, &topic, 0, &large());
            broker.expect_passing_case(&clock, code, words);
        }
        let mut client = broker.client().named("silent");
        let _ = client.send(9, &ProduceRequest { acks: 0, ..produce_request(9, &topic, &[(0, large())]) });
        client.expect_close();
        broker.expect_case(code, "topic t: client \"silent\" at 127.0.0.1");
        assert_eq!(counts(&broker), [format!("t {} 40", code.trim_start_matches("refused-"))]);
        broker.client().call(
            4,
            &DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 30_000, ..Default::default() },
        );
        assert_eq!((broker.cases(code), counts(&broker)), (vec![], vec![]));
    }
}

#[test]
fn a_condition_does_not_quote_the_record() {
    let broker = TestBroker::start(&[]);
    broker.register("t-value", "AVRO", ORDER);
    let topic = create_with(&mut broker.client(), "t", 1, &[IDS, PAYLOADS]);
    produce(&mut broker.client(), 9, &topic, 0, &batch(&[TRUNCATED]));
    assert!(broker.cases("refused-schema")[0].ends_with("it does not fit schema 1"));
}

#[test]
fn success_ends_a_condition_but_a_good_producer_does_not_hide_a_bad_one() {
    let (broker, clock) = TestBroker::with_clock(&[]);
    let topic = create_with(&mut broker.client(), "t", 1, &[SMALL]);
    let cases_after = |batch: Bytes, seconds| {
        produce(&mut broker.client(), 9, &topic, 0, &batch);
        clock.advance(Duration::from_secs(seconds));
        broker.cases("refused-size").len()
    };
    assert_eq!([cases_after(large(), 120), cases_after(batch(&["good"]), 0)], [1, 0]);
    for _ in 0..3 {
        assert_eq!([cases_after(large(), 0), cases_after(batch(&["good"]), 120)], [1, 1]);
    }
    assert_eq!(cases_after(batch(&["good"]), 120), 0);
}

#[test]
fn batches_that_java_splits_count_only_while_no_part_arrives() {
    let (broker, clock) = TestBroker::with_clock(&[]);
    let java = &mut broker.client();
    java.call(
        3,
        &ApiVersionsRequest {
            client_software_name: "apache-kafka-java".into(),
            client_software_version: "4.0.0".into(),
            ..Default::default()
        },
    );
    let topic = create_with(java, "t", 1, &[SMALL]);
    let cases = [true, true, true, false, false, false, true].map(|has_part| {
        clock.advance(Duration::from_secs(5));
        produce(java, 9, &topic, 0, &large());
        if has_part {
            produce(java, 9, &topic, 0, &batch(&["part"]));
        }
        broker.cases("refused-size").len()
    });
    assert_eq!(cases, [0, 0, 0, 0, 0, 1, 0]);
}

#[test]
fn a_missing_topic_and_a_full_disk_count_when_they_last() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(CREATED));
    let broker =
        TestBroker::in_directory_with(dir.path(), &Setup { clock: clock.clone(), ..Setup::default() });
    let send = || {
        clock.advance(Duration::from_secs(5));
        produce(&mut broker.client(), 9, &Topic { name: "t", id: Default::default() }, 0, &large()).error_code
    };
    let cases = |code| [(); 3].map(|()| (send(), broker.cases(code).len()).1);
    assert_eq!(cases("refused-topic"), [0, 0, 1]);
    create(&mut broker.client(), "t", 1);
    assert_eq!(cases("refused-topic"), [0; 3]);
    broker.storage().simulate_full_disk(true);
    assert_eq!(cases("refused-storage"), [0, 0, 1]);
    assert_eq!(counts(&broker), ["t storage 30", "other topic 30"]);
    broker.storage().simulate_full_disk(false);
    assert!(eventually(|| send() == ErrorCode::NONE));
    assert_eq!(broker.cases("refused-storage"), [""; 0]);
}

#[test]
fn invented_names_get_no_counts_of_their_own() {
    let (broker, clock) =
        TestBroker::with_clock(&["authorizer.class.name=kafka.security.authorizer.AclAuthorizer"]);
    let mut client = broker.client();
    client.call(1, &InitProducerIdRequest { transactional_id: None, ..Default::default() });
    broker.expect_case("refused-permission", "gets no producer id");
    let mut request = produce_request(9, &Topic { name: "", id: Default::default() }, &[(0, large())]);
    for number in 0..600 {
        request.topic_data[0].name = format!("t{number}").into();
        client.call(9, &request);
    }
    assert_eq!(counts(&broker), ["other permission 6000"]);
    broker.expect_passing_case(&clock, "refused-permission", "topic t0: ");
}

#[test]
fn an_oversized_frame_counts_only_if_a_kafka_client_sends_it() {
    let broker = TestBroker::start(&[]);
    for is_client in [false, true] {
        let mut client = broker.client();
        if is_client {
            client.call(0, &ApiVersionsRequest::default());
        }
        client.write(&[0x7f, 0, 0, 0, 0, 0]);
        client.expect_close();
        assert_eq!(broker.cases("refused-size").len(), usize::from(is_client));
    }
}
