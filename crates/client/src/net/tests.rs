//! Connections to a scripted peer.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use ottla_names::Names;
use ottla_protocol::{
    ApiKey, Encoder, ErrorCode, Piece, RequestFrame, Response,
    messages::{
        api_versions::{ApiVersion, ApiVersionsResponse},
        metadata::{MetadataRequest, MetadataResponse, MetadataResponseBroker},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    runtime::Handle,
    sync::oneshot::Receiver,
    time::Instant,
};

use super::{
    address::Address,
    cluster_id::KnownCluster,
    connection::{Connection, ConnectionSettings, ConnectionState, Failure, Sent},
    connector::Connector,
    wire::{TooLong, read_answer, take_frame},
};
use crate::{Kafka, admin::NewTopic, error::ErrorKind};

const LONG: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(500);
const MIB: usize = 1 << 20;

/// The other end of a connection.
struct Peer {
    stream: TcpStream,
    received: BytesMut,
}

impl Peer {
    /// The next request, or `None` after the connection has ended.
    async fn request(&mut self) -> Option<RequestFrame> {
        loop {
            if let Some(frame) = take_frame(&mut self.received, 64 * MIB).unwrap() {
                return Some(RequestFrame::decode(&frame).unwrap());
            }
            if self.stream.read_buf(&mut self.received).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    async fn answer<R: Response>(&mut self, correlation_id: i32, version: i16, response: &R) {
        let mut encoder = Encoder::new();
        ottla_protocol::encode_response(&mut encoder, correlation_id, version, response).unwrap();
        for piece in encoder.finish() {
            let Piece::Bytes(bytes) = piece else { unreachable!("there are no records") };
            self.stream.write_all(&bytes).await.unwrap();
        }
    }

    /// Answers the handshake as a broker that supports Metadata and Produce.
    async fn shake_hands(&mut self) {
        let request = self.request().await.unwrap();
        assert_eq!(request.header.api_key, ApiKey::API_VERSIONS);
        self.answer(request.header.correlation_id, request.header.api_version, &told(ErrorCode::NONE)).await;
    }

    /// Answers a request for metadata. `controller_id` identifies the response.
    async fn answer_metadata(&mut self, controller_id: i32) {
        let request = self.request().await.unwrap();
        let response = MetadataResponse { controller_id, ..MetadataResponse::default() };
        self.answer(request.header.correlation_id, request.header.api_version, &response).await;
    }
}

fn told(error_code: ErrorCode) -> ApiVersionsResponse {
    let api = |api_key, max_version| ApiVersion { api_key, max_version, ..ApiVersion::default() };
    ApiVersionsResponse {
        error_code,
        api_keys: vec![api(ApiKey::METADATA, 8), api(ApiKey::PRODUCE, 7), api(ApiKey::API_VERSIONS, 2)],
        ..ApiVersionsResponse::default()
    }
}

fn patient() -> ConnectionSettings {
    ConnectionSettings {
        connect_timeout: LONG,
        request_timeout: LONG,
        max_idle: LONG,
        ..ConnectionSettings::new(&Default::default(), Default::default())
    }
}

/// A connection that is connecting, and its other end.
async fn pair_with(settings: ConnectionSettings) -> (Connection, Peer) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    let connection = Connection::open(&Handle::current(), address, "broker 1".into(), settings);
    let (stream, _) = listener.accept().await.unwrap();
    (connection, Peer { stream, received: BytesMut::new() })
}

/// A connection that is ready, and its other end.
async fn pair() -> (Connection, Peer) {
    pair_that(LONG).await
}

/// The same with a time limit for responses.
async fn pair_that(request_timeout: Duration) -> (Connection, Peer) {
    let (connection, mut peer) = pair_with(ConnectionSettings { request_timeout, ..patient() }).await;
    peer.shake_hands().await;
    connection.versions().await.unwrap();
    (connection, peer)
}

/// A deadline that no test reaches.
fn soon() -> Instant {
    Instant::now() + LONG
}

type Answer = Receiver<Result<Bytes, Failure>>;

fn send(connection: &Connection) -> Answer {
    connection.send(8, &MetadataRequest::default(), &[], Some(MIB), None).unwrap()
}

async fn failure(answer: Answer) -> Failure {
    answer.await.unwrap().unwrap_err()
}

#[tokio::test]
async fn responses_are_matched_in_the_order_of_the_requests() {
    let (connection, mut peer) = pair().await;
    let ask = || connection.call(0, |_| MetadataRequest::default(), MIB, soon());
    let answering = async {
        for number in 0..3 {
            peer.answer_metadata(number).await;
        }
    };
    let (first, second, third, ()) = tokio::join!(ask(), ask(), ask(), answering);
    let numbers = [first, second, third].map(|answer| answer.unwrap().controller_id);
    assert_eq!(numbers, [0, 1, 2]);
}

#[tokio::test]
async fn the_handshake_is_repeated_in_a_version_that_an_old_broker_supports() {
    let (connection, mut peer) = pair_with(patient()).await;
    let first = peer.request().await.unwrap();
    assert!(first.header.api_version > 2);
    peer.answer(first.header.correlation_id, 0, &told(ErrorCode::UNSUPPORTED_VERSION)).await;
    let second = peer.request().await.unwrap();
    assert_eq!(second.header.api_version, 2);
    peer.answer(second.header.correlation_id, 2, &told(ErrorCode::NONE)).await;
    assert_eq!(connection.versions().await.unwrap().newest::<MetadataRequest>().unwrap(), 8);
}

#[tokio::test]
async fn a_request_timeout_closes_the_connection_and_leaves_the_outcome_unknown() {
    let (connection, mut peer) = pair_that(SHORT).await;
    let late = send(&connection);
    let behind = send(&connection);
    assert!(peer.request().await.is_some() && peer.request().await.is_some());
    for answer in [late, behind] {
        let Failure { sent, error } = failure(answer).await;
        assert_eq!((sent, error.kind()), (Sent::Maybe, ErrorKind::Retriable));
        assert!(error.to_string().contains("no answer to Metadata within 500ms"), "{error}");
    }
    assert!(peer.request().await.is_none(), "the connection is closed");
    let error = connection.send(8, &MetadataRequest::default(), &[], Some(MIB), None).unwrap_err();
    assert!(error.to_string().contains("no answer to Metadata"), "{error}");
}

#[tokio::test]
async fn a_caller_that_gives_up_does_not_close_the_connection() {
    let (connection, mut peer) = pair().await;
    let hurried = connection
        .send(8, &MetadataRequest::default(), &[], Some(MIB), Some(Instant::now() + SHORT))
        .unwrap();
    let waits = send(&connection);
    let Failure { sent, error } = failure(hurried).await;
    assert_eq!((sent, error.kind()), (Sent::Maybe, ErrorKind::Timeout));
    // The response that no caller waits for is dropped.
    peer.answer_metadata(1).await;
    peer.answer_metadata(2).await;
    let answer = read_answer::<MetadataRequest>(&waits.await.unwrap().unwrap(), 8).unwrap();
    assert_eq!(answer.controller_id, 2);
}

#[tokio::test]
async fn requests_that_were_never_written_count_as_not_sent() {
    let (connection, peer) = pair_that(SHORT).await;
    let records = Bytes::from(vec![0; 16 * MIB]);
    let data = PartitionProduceData { records: records.into(), ..PartitionProduceData::default() };
    let topic =
        TopicProduceData { name: "a".into(), partition_data: vec![data], ..TopicProduceData::default() };
    let request = ProduceRequest { topic_data: vec![topic], ..ProduceRequest::default() };
    let send = || connection.send(7, &request, &[], Some(MIB), None).unwrap();
    let first = send();
    let second = send();
    assert_eq!(failure(first).await.sent, Sent::Maybe);
    assert_eq!(failure(second).await.sent, Sent::No);
    drop(peer);
}

#[tokio::test]
async fn the_error_says_that_the_broker_closed_the_connection() {
    let (connection, mut peer) = pair().await;
    let answers = [send(&connection), send(&connection)];
    peer.request().await.unwrap();
    drop(peer);
    for answer in answers {
        let error = failure(answer).await.error;
        assert!(error.to_string().contains("the connection to broker 1 ended"), "{error}");
    }
    assert!(matches!(connection.state(), ConnectionState::Down { was_up: true, .. }));
}

#[tokio::test]
async fn an_invalid_response_closes_the_connection() {
    let too_large = i32::try_from(MIB + 1).unwrap().to_be_bytes();
    let of_another = [0, 0, 0, 4, 0, 0, 0, 99];
    for nonsense in [&too_large[..], &of_another, &[0xff; 4]] {
        let (connection, mut peer) = pair().await;
        let answer = send(&connection);
        peer.request().await.unwrap();
        peer.stream.write_all(nonsense).await.unwrap();
        let Failure { sent, error } = failure(answer).await;
        assert_eq!((sent, error.kind()), (Sent::Maybe, ErrorKind::DataCorruption), "{nonsense:?}");
    }
    // The same for a response without a request.
    let (connection, mut peer) = pair().await;
    peer.stream.write_all(&of_another).await.unwrap();
    assert!(peer.request().await.is_none());
    assert!(matches!(connection.state(), ConnectionState::Down { .. }));
}

#[tokio::test]
async fn a_request_that_follows_an_oversized_response_can_be_retried() {
    let (connection, mut peer) = pair().await;
    let oversized = send(&connection);
    peer.request().await.unwrap();
    peer.stream.write_i32(100 << 20).await.unwrap();
    assert!(TooLong::find(&failure(oversized).await.error).is_some());
    let next = connection.call(0, |_| MetadataRequest::default(), MIB, soon()).await.unwrap_err();
    assert_eq!((next.error.kind(), TooLong::find(&next.error)), (ErrorKind::Retriable, None));
}

#[tokio::test]
async fn a_handshake_without_a_response_times_out() {
    let (connection, mut peer) = pair_with(ConnectionSettings { connect_timeout: SHORT, ..patient() }).await;
    let error = connection.versions().await.unwrap_err();
    assert!(error.to_string().contains("broker 1 did not answer within 500ms"), "{error}");
    assert!(matches!(connection.state(), ConnectionState::Down { was_up: false, .. }));
    peer.request().await.unwrap();
    assert!(peer.request().await.is_none());
}

#[tokio::test]
async fn an_idle_connection_is_closed() {
    let (connection, mut peer) = pair_with(ConnectionSettings { max_idle: SHORT, ..patient() }).await;
    peer.shake_hands().await;
    assert!(peer.request().await.is_none());
    let Failure { sent, error } =
        connection.call(0, |_| MetadataRequest::default(), MIB, soon()).await.unwrap_err();
    // A new connection can be opened.
    assert_eq!((sent, error.kind()), (Sent::No, ErrorKind::Retriable));
}

#[tokio::test]
async fn a_dead_broker_causes_few_metadata_requests() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let builder = Kafka::builder([format!("127.0.0.1:{port}")]).call_timeout(Duration::from_secs(1));
    let kafka = builder.on_current_runtime().build().unwrap();
    let not_listening = TcpSocket::new_v4().unwrap();
    not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let refused = not_listening.local_addr().unwrap().port();
    let broker = |node_id, port: u16| MetadataResponseBroker {
        node_id,
        host: "127.0.0.1".into(),
        port: port.into(),
        ..MetadataResponseBroker::default()
    };
    let brokers = vec![broker(1, port), broker(2, refused)];
    let told = MetadataResponse { brokers, controller_id: 2, ..MetadataResponse::default() };
    let asked = AtomicUsize::new(0);
    let serve = async || {
        let (stream, _) = listener.accept().await.unwrap();
        let mut peer = Peer { stream, received: BytesMut::new() };
        peer.shake_hands().await;
        while let Some(request) = peer.request().await {
            asked.fetch_add(1, Ordering::Relaxed);
            peer.answer(request.header.correlation_id, request.header.api_version, &told).await;
        }
    };
    let serving = async {
        tokio::join!(serve(), serve());
        std::future::pending::<()>().await;
    };
    let admin = kafka.admin();
    let error = tokio::select! {
        created = admin.create_topics([NewTopic::new("orders")]) => created.unwrap_err(),
        () = serving => unreachable!("it waits for ever"),
    };
    assert_eq!(error.kind(), ErrorKind::Timeout);
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.contains(&format!("cannot connect to 127.0.0.1:{refused}")), "{cause}");
    let asked = asked.load(Ordering::Relaxed);
    assert!((2..=13).contains(&asked), "{asked} times");
}

#[tokio::test]
async fn pending_responses_arrive_after_the_last_handle_is_dropped() {
    let (connection, mut peer) = pair().await;
    let answer = send(&connection);
    drop(connection);
    peer.answer_metadata(7).await;
    assert!(answer.await.unwrap().is_ok());
    assert!(peer.request().await.is_none());
}

#[tokio::test]
async fn a_late_request_that_is_still_written_counts_as_sent() {
    let (connection, mut peer) = pair().await;
    let data = PartitionProduceData { records: Bytes::from(vec![0; MIB / 4]).into(), ..Default::default() };
    let topic = TopicProduceData { name: "a".into(), partition_data: vec![data], ..Default::default() };
    let request = ProduceRequest { topic_data: vec![topic], ..Default::default() };
    let deadline = Instant::now() + SHORT;
    let answers: Vec<_> =
        (0..64).map(|_| connection.send(7, &request, &[], Some(MIB), Some(deadline)).unwrap()).collect();
    tokio::time::sleep(2 * SHORT).await;
    for answer in answers {
        peer.request().await.unwrap();
        assert_eq!(failure(answer).await.sent, Sent::Maybe);
    }
}

#[tokio::test]
async fn a_throttle_delays_the_next_request_but_is_no_silence() {
    let settings = ConnectionSettings { broker: Some(1), ..patient() };
    let counters = settings.counters.clone();
    let (connection, mut peer) = pair_with(settings).await;
    peer.shake_hands().await;
    let first = send(&connection);
    let header = peer.request().await.unwrap().header;
    let began = Instant::now();
    peer.answer(header.correlation_id, 8, &MetadataResponse { throttle_time_ms: 300, ..Default::default() })
        .await;
    first.await.unwrap().unwrap();
    let second = send(&connection);
    peer.answer_metadata(0).await;
    let pause = Duration::from_millis(300);
    assert!(began.elapsed() >= pause);
    second.await.unwrap().unwrap();
    let metrics = counters.snapshot(0);
    assert_eq!((metrics.throttled_responses, metrics.throttle_time), (1, pause));
    assert_eq!((metrics.brokers[&1].throttled_responses, metrics.brokers[&1].throttle_time), (1, pause));
}

#[tokio::test]
async fn a_remembered_address_is_used_only_while_it_leads_to_the_same_cluster() {
    static IS_DOWN: AtomicBool = AtomicBool::new(false);
    let mut connector = Connector::default();
    connector.names = Names::with_resolver(|_| match IS_DOWN.load(Ordering::Relaxed) {
        true => Err(std::io::Error::other("DNS is down")),
        false => Ok(vec![([127, 0, 0, 1], 0).into()]),
    });
    let cluster = ottla_testing::Cluster::builder().nodes(1).start();
    let known =
        KnownCluster { id: Some(cluster.cluster_id()), incarnation: Default::default(), is_final: false };
    let settings = ConnectionSettings { cluster: Some(known), connector: connector.into(), ..patient() };
    let connect = async || {
        let address = Address::new("kafka", cluster.address(1).port());
        let connection = Connection::open(&Handle::current(), address, "kafka".into(), settings.clone());
        connection.versions().await.map(drop).map_err(|error| format!("{error:#} {error:?}"))
    };
    connect().await.unwrap();
    IS_DOWN.store(true, Ordering::Relaxed);
    connect().await.unwrap();
    cluster.replace();
    assert!(connect().await.unwrap_err().contains("leads to another cluster"));
    assert!(connect().await.unwrap_err().contains("DNS is down"));
    IS_DOWN.store(false, Ordering::Relaxed);
    connect().await.unwrap();
}
