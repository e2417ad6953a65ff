//! Requests that close their connection, each with one log line that contains the client's address; and
//! unknown fields that are skipped instead.

use ottla_protocol::{
    ApiKey, Encoder, ErrorCode, Message, Piece, TaggedFields, encode_request,
    messages::{
        api_versions::ApiVersionsRequest, describe_cluster::DescribeClusterRequest, metadata::MetadataRequest,
    },
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::Log;

/// The bytes of a request's frame, without its length.
fn request_frame(version: i16, request: &MetadataRequest) -> Vec<u8> {
    let mut out = Encoder::new();
    encode_request(&mut out, 1, None, version, request).unwrap();
    let pieces = out.finish().map(|piece| match piece {
        Piece::Bytes(bytes) => bytes.to_vec(),
        Piece::External { .. } => unreachable!("there are no records"),
    });
    pieces.collect::<Vec<_>>().concat().split_off(4)
}

fn header(key: i16, version: i16) -> Vec<u8> {
    [&key.to_be_bytes()[..], &version.to_be_bytes(), &1_i32.to_be_bytes(), &[255, 255]].concat()
}

/// Sends a frame and expects the connection to be closed, and one line in the log.
fn check_closed(frame: &[u8], why: &str) {
    check_ended(why, |client| client.send_frame(frame));
}

fn check_ended(why: &str, send: impl FnOnce(&mut TestClient)) {
    // Each check needs a new broker, because a broker logs each kind of line only once a minute.
    let broker = TestBroker::start(&[]);
    let log = Log::from_now_on();
    let mut client = broker.client();
    send(&mut client);
    client.expect_close();
    let peer = client.local_address().to_string();
    let lines = log.lines(&["connection closed", &peer]);
    assert!(lines.len() == 1 && lines[0].contains(why), "{why:?} expected: {lines:?}");
}

#[test]
fn unsupported_apis_and_versions_close_the_connection() {
    for (key, version) in [
        (ApiKey::PRODUCE, 14),
        (ApiKey::FETCH, 19),
        (ApiKey::LIST_OFFSETS, 12),
        (ApiKey::METADATA, 14),
        (ApiKey::METADATA, -1),
        (ApiKey::CREATE_TOPICS, 8),
        (ApiKey::DELETE_TOPICS, 7),
        (ApiKey::INIT_PRODUCER_ID, 6),
        (ApiKey::OFFSET_FOR_LEADER_EPOCH, 5),
        (ApiKey::DESCRIBE_CONFIGS, 5),
        (ApiKey::DESCRIBE_CLUSTER, 3),
        (ApiKey::OFFSET_COMMIT, 11),
        (ApiKey::OFFSET_FETCH, 11),
        (ApiKey::FIND_COORDINATOR, 7),
        (ApiKey::JOIN_GROUP, 10),
        (ApiKey::OFFSET_DELETE, 1),
        (ApiKey::CONSUMER_GROUP_HEARTBEAT, 2),
    ] {
        // Old versions have no tagged fields. Adding some does not make these requests valid either.
        let frame = [&header(key.0, version)[..], &[0; 8]].concat();
        check_closed(&frame, &format!("sent {key} in version {version}: this broker supports versions "));
    }
    check_closed(&header(1000, 0), "1000");
    check_closed(&header(-1, 0), "-1");
}

#[test]
fn unsupported_versions_are_logged_with_advice_once_a_minute() {
    let broker = TestBroker::start(&[]);
    let log = Log::from_now_on();
    let id = "billing\nforged";
    let frame = |key: ApiKey| {
        let len = i16::try_from(id.len()).unwrap().to_be_bytes();
        [&key.0.to_be_bytes()[..], &99_i16.to_be_bytes(), &1_i32.to_be_bytes(), &len, id.as_bytes(), &[0; 9]]
            .concat()
    };
    for key in [ApiKey::LIST_GROUPS, ApiKey::LIST_GROUPS, ApiKey::LIST_GROUPS, ApiKey::HEARTBEAT] {
        let mut client = broker.client();
        client.send_frame(&frame(key));
        client.expect_close();
    }
    log.lines(&["forged", "Heartbeat"]);
    let said = log.lines(&["forged", "ListGroups"]);
    let [first] = &said[..] else { panic!("one line is expected for three clients: {said:?}") };
    assert!(
        first.contains(
            r#"client "billing\nforged" sent ListGroups in version 99: this broker supports versions 0 to 5. Upgrade the broker, or set the client's protocol version to 4.4 or older"#
        ),
        "{first}"
    );
}

#[test]
fn invalid_frames_close_the_connection() {
    check_closed(&[], "invalid request");
    check_closed(&[0, 3, 0, 9, 0], "invalid request");
    check_closed(&[255; 40], "invalid request");

    let whole = request_frame(9, &MetadataRequest::default());
    check_closed(&whole[..whole.len() - 1], "invalid request");

    check_ended("HTTP", |client| client.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    // A handshake record, and a single alert.
    for record in [[0x16, 3, 1, 2, 0, 1, 0], [0x15, 3, 3, 0, 2, 2, 40]] {
        check_ended("TLS is not supported", |client| client.write(&record));
    }
    check_ended("frame", |client| client.write(&(-1_i32).to_be_bytes()));
}

#[test]
fn unknown_tagged_fields_are_skipped() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let tagged = || {
        let mut fields = TaggedFields::default();
        fields.insert(9000, vec![1; 300].into());
        fields
    };
    for version in 9..=13 {
        let request = MetadataRequest { unknown_tagged_fields: tagged(), ..MetadataRequest::default() };
        assert_eq!(client.call(version, &request).brokers.len(), 1);
    }
    for version in DescribeClusterRequest::VERSIONS {
        let request =
            DescribeClusterRequest { unknown_tagged_fields: tagged(), ..DescribeClusterRequest::default() };
        assert_eq!(client.call(version, &request).error_code, ErrorCode::NONE);
    }
}

#[test]
fn requests_before_an_invalid_frame_are_answered() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let sent: Vec<_> = (0..20).map(|_| client.send(0, &ApiVersionsRequest::default())).collect();
    client.send_frame(&header(1000, 0));
    for sent in sent {
        assert_eq!(client.receive(sent).error_code, ErrorCode::NONE);
    }
    client.expect_close();
}

/// After a read that fills the buffer, the socket seems to have more.
#[test]
fn a_frame_that_stops_at_the_end_of_the_buffer_times_out() {
    let broker = TestBroker::start(&["connections.max.idle.ms=500"]);
    let mut client = broker.client();
    client.write(&[&100_000_u32.to_be_bytes()[..], &[0; 4092]].concat());
    client.expect_close();
}

#[test]
fn known_requests_that_are_not_served_get_an_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let mut ask = |key, version| {
        client.send_frame(&[&header(key, version)[..], &[0; 8]].concat());
        client.receive_frame().unwrap().slice(4..)
    };
    // DELEGATION_TOKEN_AUTH_DISABLED, followed by empty fields.
    for (key, empty_bytes) in [(38, 38), (39, 12), (40, 12), (41, 8)] {
        assert_eq!(ask(key, 1), [vec![0, 61], vec![0; empty_bytes]].concat());
    }
    assert_eq!(ask(38, 3), [&[0, 0, 61, 1, 1, 1, 1][..], &[0; 24], &[1, 1], &[0; 5]].concat());
    for key in [64, 80, 81, 93, 94] {
        // INVALID_REQUEST, followed by a message.
        let answer = ask(key, 0);
        assert_eq!(answer[..8], [0, 0, 0, 0, 0, 0, 42, answer.len() as u8 - 8]);
    }
}

#[test]
fn requests_for_the_state_of_share_groups_get_an_error_for_each_partition() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let zeros = |count| vec![0_u8; count];
    let with_batch = |before| [zeros(before), vec![2], zeros(20)].concat();
    // One topic with partition 5.
    let partition = [&[2][..], &[7; 16], &[2, 0, 0, 0, 5]].concat();
    for (key, version, asked, answered) in [
        (83, 0, zeros(12), vec![]),
        (84, 0, zeros(4), [zeros(12), vec![1]].concat()),
        (85, 0, with_batch(16), vec![]),
        (85, 1, with_batch(20), vec![]),
        (86, 0, vec![], vec![]),
        (87, 0, zeros(4), zeros(16)),
        (87, 1, zeros(4), zeros(20)),
    ] {
        client.send_frame(&[&header(key, version)[..], &[0, 2, b'g'], &partition, &asked, &[0; 3]].concat());
        let expected = [&partition[..], &[0, 42, 1], &answered, &[0; 3]].concat();
        assert_eq!(client.receive_frame().unwrap().slice(5..), expected, "{key} v{version}");
    }
}
