//! Clients that try to use up the broker's memory, and other clients that must not be affected.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use bytes::Bytes;
use ottla_kafka::Patience;
use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        api_versions::ApiVersionsRequest,
        describe_groups::DescribeGroupsRequest,
        describe_log_dirs::DescribeLogDirsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        metadata::MetadataRequest,
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
    },
};
use ottla_records::{BatchBuilder, NewRecord, TimestampMs};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually, request_frame};

use crate::support::{CREATED, Topic, create_with, partitions, produce, produce_request};

const MIB: usize = 1 << 20;
pub const SHORT: Patience = Patience {
    stalled: Duration::from_millis(300),
    records: Duration::from_millis(30),
    files: Duration::from_millis(60),
};

pub fn large_batch(bytes: usize, fill: u8) -> Bytes {
    let value = vec![fill; bytes];
    let mut builder = BatchBuilder::new();
    let record = NewRecord { timestamp: TimestampMs(CREATED), value: Some(&value), ..NewRecord::default() };
    builder.push(&record).unwrap();
    builder.build().unwrap()
}

/// Announces a large frame and sends its first bytes, as far as the broker accepts them.
fn lie(client: &TestClient) {
    let mut stream = client.stream();
    stream.write_all(&i32::try_from(60 * MIB).unwrap().to_be_bytes()).unwrap();
    // Metadata. Such a request must arrive whole.
    stream.write_all(&[0, 3]).unwrap();
    stream.set_nonblocking(true).unwrap();
    let mut left = 2 * MIB;
    while left > 0 {
        match stream.write(&vec![0; left.min(64 << 10)]) {
            Ok(written) => left -= written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Whether the result of a read shows that the broker has closed the connection.
fn ended(read: std::io::Result<usize>) -> bool {
    match read {
        Ok(read) => read == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
    }
}

/// Waits for the broker to close the connection, and returns whether it did.
fn is_closed(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    ended(stream.read(&mut [0]))
}

#[test]
fn large_requests_complete_although_others_stall() {
    // The honest clients must make progress even on a machine that is busy with other tests.
    let patience = Patience { stalled: Duration::from_millis(1200), ..SHORT };
    let setup = Setup { settings: &["memory.budget=256MiB"], patience, ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let mut client = broker.client();
    let topic = create_with(&mut client, "large", 1, &[("max.message.bytes", "60000000")]);

    let liars: Vec<TestClient> = (0..8).map(|_| broker.client()).collect();
    liars.iter().for_each(lie);
    let honest: Vec<_> = (0..2)
        .map(|_| {
            let mut client = broker.client();
            let topic = topic.clone();
            thread::spawn(move || produce(&mut client, 9, &topic, 0, &large_batch(50_000_000, 7)))
        })
        .collect();
    let mut offsets: Vec<i64> = honest
        .into_iter()
        .map(|honest| {
            let answer = honest.join().unwrap();
            assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
            answer.base_offset
        })
        .collect();
    offsets.sort();
    assert_eq!(offsets, [0, 1]);
    // Connections without progress were closed.
    assert!(liars.iter().any(|liar| ended(liar.stream().read(&mut [0]))));
    // Memory is free again, so the remaining connections may be slow.
    assert_eq!(client.call(0, &ApiVersionsRequest::default()).error_code, ErrorCode::NONE);
}

#[test]
fn a_request_with_too_many_elements_is_refused() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    // Metadata, version 1: a million empty names would need 32 MB.
    let count = 1_000_000;
    let names = vec![0; 2 * count];
    let header = [&[0, 3, 0, 1, 0, 0, 0, 1, 255, 255][..], &(count as u32).to_be_bytes()].concat();
    client.send_frame(&[header, names].concat());
    client.expect_close();
}

#[test]
fn a_slow_request_is_accepted_while_memory_is_free() {
    let setup = Setup { patience: SHORT, ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let mut client = broker.client();
    // ApiVersions, version 0, correlation id 5, no client id.
    let frame = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 5, 255, 255];
    for byte in &frame[..3] {
        client.write(&[*byte]);
        thread::park_timeout(SHORT.stalled);
    }
    client.write(&frame[3..]);
    assert_eq!(client.receive_frame().unwrap()[..6], [0, 0, 0, 5, 0, 0]);
}

#[test]
fn idle_connections_are_closed_even_within_a_request() {
    let broker = TestBroker::start(&["connections.max.idle.ms=100"]);
    let silent = broker.client();
    let unfinished = broker.client();
    unfinished.stream().write_all(&[0, 0, 0, 9, 1]).unwrap();
    assert!(is_closed(silent.stream()) && is_closed(unfinished.stream()));
}

#[test]
fn the_number_of_connections_is_limited() {
    let (broker, clock) = TestBroker::with_clock(&["max.connections=11"]);
    let mut clients: Vec<_> = (0..11).map(|_| broker.client()).collect();
    for client in &mut clients {
        assert_eq!(client.call(0, &ApiVersionsRequest::default()).error_code, ErrorCode::NONE);
    }
    assert!(is_closed(broker.client().stream()));
    clients.pop();
    let again = || {
        let mut client = broker.client();
        let request = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 5, 255, 255];
        client.stream().write_all(&request).is_ok() && client.receive_frame().is_some()
    };
    assert!(eventually(again), "when a connection has ended, another one is accepted");
    broker.expect_passing_case(&clock, "refused-connections", "the limit of 11 connections");
}

/// The number of partitions. Each has `BATCHES` batches of about 100 kB.
const PARTITIONS: i32 = 12;
const BATCHES: i64 = 9;

pub fn fetch_request(topic: &Topic, partitions: std::ops::Range<i32>) -> FetchRequest {
    let from =
        |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let partitions = partitions.map(from).collect();
    let topics = vec![FetchTopic { topic: topic.name.into(), partitions, ..FetchTopic::default() }];
    FetchRequest { max_wait_ms: 10_000, min_bytes: 1, max_bytes: 64 << 20, topics, ..FetchRequest::default() }
}

/// Fills the partitions, and returns the records of each as consumers read them.
fn fill(client: &mut TestClient, topic: &Topic) -> Vec<Vec<u8>> {
    let mut all = vec![Vec::new(); PARTITIONS as usize];
    for number in 0..BATCHES {
        for partition in 0..PARTITIONS {
            let batch = large_batch(100_000, (number as u8) * 16 + partition as u8);
            let answer = produce(client, 9, topic, partition, &batch);
            assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, number));
            let records = &mut all[partition as usize];
            records.extend_from_slice(&number.to_be_bytes());
            // The broker writes its leader epoch into the header.
            records.extend_from_slice(&batch[8..12]);
            records.extend_from_slice(&[0; 4]);
            records.extend_from_slice(&batch[16..]);
        }
    }
    all
}

/// Fetches everything on slow connections, which start to read only after other clients have finished.
fn check_slow_readers(broker: &TestBroker, topic: &Topic, all: &[Vec<u8>]) {
    let slow: Vec<_> = (0..6)
        .map(|_| {
            let mut client = broker.client();
            rustix::net::sockopt::set_socket_recv_buffer_size(client.stream(), 64 << 10).unwrap();
            let sent = client.send(4, &fetch_request(topic, 0..PARTITIONS));
            (client, sent)
        })
        .collect();
    // Other clients are served, whatever memory the slow ones hold.
    let mut quick = broker.client();
    for partition in 0..PARTITIONS {
        let got = quick.call(4, &fetch_request(topic, partition..partition + 1));
        assert!(got.responses[0].partitions[0].records.len() > 100_000);
    }
    thread::park_timeout(SHORT.records * 4);
    for (mut client, sent) in slow {
        let got = client.receive(sent);
        for (partition, expected) in got.responses[0].partitions.iter().zip(all) {
            let Records::Bytes(records) = &partition.records else { panic!("no records") };
            let index = partition.partition_index;
            // If a part of the records is in a segment file already, only that part is returned.
            assert!(records.len() > 100_000 && expected.starts_with(records), "partition {index}");
        }
    }
}

#[test]
fn requests_behind_unread_responses_give_their_memory_back() {
    let setup = Setup { settings: &["memory.budget=64MiB"], patience: SHORT, ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let mut client = broker.client();
    let mut stalled = broker.client();
    let topic = create_with(&mut client, "slow", 1, &[]);
    produce(&mut client, 9, &topic, 0, &large_batch(900_000, 7));
    rustix::net::sockopt::set_socket_recv_buffer_size(stalled.stream(), 64 << 10).unwrap();
    for _ in 0..30 {
        let _ = stalled.send(4, &fetch_request(&topic, 0..1));
    }
    // This exceeds the pool for frames, so it needs the one for large frames.
    let groups = vec!["g".repeat(30_000).into(); 300];
    let _ = stalled.send(0, &DescribeGroupsRequest { groups, ..DescribeGroupsRequest::default() });
    thread::park_timeout(SHORT.stalled);
    let answer = produce(&mut client, 9, &topic, 0, &large_batch(9_000_000, 7));
    assert_eq!(answer.error_code, ErrorCode::MESSAGE_TOO_LARGE);
}

#[test]
fn a_client_that_downloads_a_response_is_not_idle() {
    let broker = TestBroker::start(&["connections.max.idle.ms=2000"]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "slow", PARTITIONS, &[]);
    fill(&mut client, &topic);
    rustix::net::sockopt::set_socket_recv_buffer_size(client.stream(), 64 << 10).unwrap();
    let _ = client.send(4, &fetch_request(&topic, 0..PARTITIONS));
    // This takes 4 s, and the socket's buffers hold less than half of it.
    let mut stream = client.stream();
    let mut piece = vec![0; 100_000];
    for _ in 0..100 {
        stream.read_exact(&mut piece).unwrap();
        thread::park_timeout(Duration::from_millis(40));
    }
}

#[test]
fn slow_readers_of_a_memory_store_get_every_byte() {
    let setup = Setup { settings: &["memory.budget=64MiB"], patience: SHORT, ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let mut client = broker.client();
    let topic = create_with(&mut client, "slow", PARTITIONS, &[]);
    let all = fill(&mut client, &topic);
    check_slow_readers(&broker, &topic, &all);
}

#[test]
fn slow_readers_of_a_data_directory_get_every_byte() {
    let dir = tempfile::tempdir().unwrap();
    let setup = Setup { settings: &["memory.budget=64MiB"], patience: SHORT, ..Setup::default() };
    let broker = TestBroker::in_directory_with(dir.path(), &setup);
    let mut client = broker.client();
    let topic = create_with(&mut client, "slow", PARTITIONS, &[]);
    let all = fill(&mut client, &topic);
    check_slow_readers(&broker, &topic, &all);
}

/// The records of one response exceed the memory for responses, so it keeps some and reads the others again.
#[test]
fn consumers_that_catch_up_get_their_whole_response() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "fresh", 120, &[]);
    for partition in 0..120 {
        let batch = large_batch(if partition < 90 { 100_000 } else { 300_000 }, 7);
        assert_eq!(produce(&mut client, 9, &topic, partition, &batch).error_code, ErrorCode::NONE);
    }
    let read = || {
        let got = broker.client().call(4, &fetch_request(&topic, 0..120));
        got.responses[0].partitions.iter().map(|partition| partition.records.len()).sum::<usize>()
    };
    thread::scope(|scope| {
        for consumer in [(); 3].map(|()| scope.spawn(read)) {
            assert!(consumer.join().unwrap() > 18_000_000);
        }
    });
}

#[test]
fn slow_uploads_stop_nobody_else_and_are_not_closed() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "large", 1000, &[("max.message.bytes", "8000000")]);
    let frame = request_frame(1, 9, &produce_request(9, &topic, &[(0, large_batch(7_000_000, 7))]));
    let others_are_done = AtomicBool::new(false);
    let upload = || {
        let mut client = broker.client();
        let mut rest = &frame[..];
        while !others_are_done.load(Ordering::Relaxed) && rest.len() > 2000 {
            client.write(&rest[..2000]);
            rest = &rest[2000..];
            thread::park_timeout(Duration::from_millis(50));
        }
        client.write(rest);
        assert!(client.receive_frame().is_some(), "the broker has closed a client that never paused");
    };
    thread::scope(|scope| {
        let uploads = [(); 3].map(|()| scope.spawn(upload));
        let connections = || broker.broker().metrics().connections.all().into_iter();
        let is_uploading = |bytes: &u64| (100_000..7_000_000).contains(bytes);
        assert!(eventually(
            || connections().map(|it| it.usage.bytes_in.get()).filter(is_uploading).count() == 3
        ));
        for bytes in [100, 30_000, 1_000_000, 7_000_000] {
            assert_eq!(
                produce(&mut client, 9, &topic, 1, &large_batch(bytes, 7)).error_code,
                ErrorCode::NONE
            );
        }
        let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
        assert_eq!(client.call(9, &all).topics[0].partitions.len(), 1000);
        let fetched = client.call(4, &fetch_request(&topic, 0..1000));
        assert_eq!(fetched.responses[0].partitions[0].records.len(), 0, "no upload has ended");
        others_are_done.store(true, Ordering::Relaxed);
        uploads.into_iter().for_each(|upload| upload.join().unwrap());
    });
    let answers = partitions(client.call(9, &produce_request(9, &topic, &[(0, large_batch(1, 7))])));
    assert_eq!(answers[0].base_offset, 3, "the uploads have arrived undamaged");
}

#[test]
fn large_responses_wait_for_memory_and_small_ones_do_not() {
    let (broker, clock) = TestBroker::with_clock(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    create_with(&mut client, "small", 1000, &[]);
    for name in ["a", "b"] {
        create_with(&mut client, name, 10_000, &[]);
    }
    let memory = broker.broker().memory();
    let taken = memory.try_reserve(memory.free()).unwrap();
    let mut metadata = broker.client();
    let mut offsets = broker.client();
    let mut dirs = broker.client();
    let all = metadata.send(9, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let asked = |name: &str, count| {
        let partition_indexes = (0..count).collect();
        let topic = OffsetFetchRequestTopic { name: name.into(), partition_indexes, ..Default::default() };
        OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() }
    };
    let committed = offsets.send(5, &asked("a", 10_000));
    let sizes = dirs.send(1, &DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() });
    assert!(eventually(|| broker.broker().metrics().long_memory_waits.get() == 3));
    assert!(!metadata.has_answer() && !offsets.has_answer() && !dirs.has_answer());
    assert_eq!(client.call(5, &asked("small", 1000)).topics[0].partitions.len(), 1000);

    drop(taken);
    assert_eq!(metadata.receive(all).topics.iter().filter(|topic| !topic.is_internal).count(), 3);
    assert_eq!(offsets.receive(committed).topics[0].partitions.len(), 10_000);
    assert!(dirs.receive(sizes).results[0].topics.iter().any(|topic| topic.partitions.len() == 10_000));
    broker.expect_passing_case(&clock, "memory-waits", "memory for responses");
}

/// Each slow upload in the queue for memory once cost those behind it a second.
#[test]
fn a_fast_producer_does_not_wait_for_a_queue_of_slow_uploads() {
    const UPLOADS: usize = 30;
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "large", 1, &[("max.message.bytes", "8000000")]);
    let batch = large_batch(5_000_000, 7);
    let frame = request_frame(1, 9, &produce_request(9, &topic, &[(0, batch.clone())]));
    let mut uploads = [(); UPLOADS].map(|()| broker.client());
    let is_done = AtomicBool::new(false);
    let connections = || broker.broker().metrics().connections.all().into_iter();
    thread::scope(|scope| {
        scope.spawn(|| {
            for piece in frame.chunks(2000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                uploads.iter_mut().for_each(|upload| upload.write(piece));
                thread::park_timeout(Duration::from_millis(100));
            }
        });
        let all_arrive =
            eventually(|| connections().filter(|it| it.usage.bytes_in.get() > 20_000).count() == UPLOADS);
        let answer = produce(&mut client, 9, &topic, 0, &batch);
        is_done.store(true, Ordering::Relaxed);
        assert!(all_arrive);
        assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, 0));
    });
    let long_waits = broker.broker().metrics().long_memory_waits.get();
    assert!(long_waits <= 1, "{long_waits} uploads have queued for memory");
}
