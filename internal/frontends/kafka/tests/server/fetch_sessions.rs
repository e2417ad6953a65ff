//! Fetch sessions and waiting fetches over a socket.

use std::{thread, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic},
};
use ottla_testing_internal::{Setup, TestBroker, eventually};

use crate::{
    fetch,
    support::{Topic, batch, create, produce, produce_request},
};

/// A request in a session for partitions, each from the given offset on. It identifies the topic by name
/// before version 13, and by id from then on.
fn request(
    version: i16,
    topic: &Topic,
    session: (i32, i32),
    from: &[(i32, i64)],
    wait: Duration,
) -> FetchRequest {
    let partition = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let mut asked = FetchTopic { partitions: from.iter().map(partition).collect(), ..FetchTopic::default() };
    if version >= 13 {
        asked.topic_id = topic.id;
    } else {
        asked.topic = topic.name.into();
    }
    FetchRequest {
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap(),
        min_bytes: 1,
        session_id: session.0,
        session_epoch: session.1,
        topics: if from.is_empty() { Vec::new() } else { vec![asked] },
        ..FetchRequest::default()
    }
}

/// The partitions in a response, with the length of their records.
fn partitions(response: &FetchResponse) -> Vec<(i32, usize)> {
    let all = response.responses.iter().flat_map(|topic| &topic.partitions);
    all.map(|partition| (partition.partition_index, partition.records.len())).collect()
}

#[test]
fn a_session_returns_only_changes() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 3);
    let batch = batch(&["a"]);
    let len = batch.len();
    produce(&mut client, 9, &topic, 1, &batch);
    for version in [7, 11, 12, 13, 16, 18] {
        let from = [(0, 0), (1, 0), (2, 0)];
        let first = client.call(version, &request(version, &topic, (0, 0), &from, Duration::ZERO));
        assert_eq!((first.error_code, partitions(&first)), (ErrorCode::NONE, vec![(0, 0), (1, len), (2, 0)]));
        let id = first.session_id;
        assert!(id > 0);
        let second = client.call(version, &request(version, &topic, (id, 1), &[(1, 1)], Duration::ZERO));
        assert_eq!((second.session_id, partitions(&second)), (id, vec![]));
        let again = client.call(version, &request(version, &topic, (id, 1), &[], Duration::ZERO));
        assert_eq!(again.error_code, ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        let closed = client.call(version, &request(version, &topic, (id, -1), &from, Duration::ZERO));
        assert_eq!((closed.session_id, partitions(&closed).len()), (0, 3));
        let gone = client.call(version, &request(version, &topic, (id, 2), &[], Duration::ZERO));
        assert_eq!(gone.error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    }
}

#[test]
fn a_waiting_fetch_is_woken_only_by_its_partitions() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let mut producer = broker.client();
    let topic = create(&mut client, "t", 3);
    let batch = batch(&["a"]);
    let from = [(0, 0), (1, 0)];
    let first = client.call(11, &request(11, &topic, (0, 0), &from, Duration::ZERO));
    let long = Duration::from_secs(3000);
    let sent = client.send(11, &request(11, &topic, (first.session_id, 1), &[], long));
    // The fetch does not watch this partition.
    produce(&mut producer, 9, &topic, 2, &batch);
    produce(&mut producer, 9, &topic, 1, &batch);
    let woken = client.receive(sent);
    assert_eq!(partitions(&woken), [(1, batch.len())]);
}

#[test]
fn a_fetch_waits_for_min_bytes() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let mut producer = broker.client();
    let topic = create(&mut client, "t", 2);
    let batch = batch(&["a"]);
    let mut wanted = request(11, &topic, (0, -1), &[(0, 0), (1, 0)], Duration::from_secs(3000));
    wanted.min_bytes = i32::try_from(3 * batch.len()).unwrap();
    let sent = client.send(11, &wanted);
    for partition in [0, 1, 0] {
        produce(&mut producer, 9, &topic, partition, &batch);
    }
    assert_eq!(partitions(&client.receive(sent)), [(0, 2 * batch.len()), (1, batch.len())]);

    // After `max_wait_ms`, the response contains what is available.
    wanted.min_bytes = 1 << 20;
    wanted.max_wait_ms = 20;
    assert_eq!(partitions(&client.call(11, &wanted)), [(0, 2 * batch.len()), (1, batch.len())]);
}

#[test]
fn a_waiting_fetch_does_not_read_its_records_again_at_each_append() {
    for isolation_level in [0, 1] {
        let broker = TestBroker::in_memory(&[]);
        let mut client = broker.client();
        let mut producer = broker.client();
        let topic = create(&mut client, "t", 1);
        let batch = batch(&["a"]);
        let log = broker.memory_log("t", 0);
        let bytes = 100 * batch.len();
        let wanted = request(11, &topic, (0, -1), &[(0, 0)], Duration::from_secs(3000));
        let sent = client.send(11, &FetchRequest { min_bytes: bytes as i32, isolation_level, ..wanted });
        assert!(eventually(|| log.is_watched()));
        (0..100).for_each(|_| _ = produce(&mut producer, 9, &topic, 0, &batch));
        assert_eq!(partitions(&client.receive(sent)), [(0, bytes)]);
        assert_eq!(log.bytes_read(), 2 * bytes as u64, "once for their size, and once for the response");
    }
}

#[test]
fn a_full_response_ends_the_wait_for_min_bytes() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let mut producer = broker.client();
    let topic = create(&mut client, "t", 2);
    let batch = batch(&["a"]);
    let wanted = request(11, &topic, (0, -1), &[(0, 0), (1, 0)], Duration::from_secs(3000));
    let max_bytes = batch.len() as i32 * 5 / 2;
    let sent = client.send(11, &FetchRequest { min_bytes: 1 << 20, max_bytes, ..wanted });
    assert!(eventually(|| broker.memory_log("t", 1).is_watched()));
    for partition in [1, 0, 0] {
        produce(&mut producer, 9, &topic, partition, &batch);
    }
    assert_eq!(partitions(&client.receive(sent)), [(0, 2 * batch.len()), (1, 0)]);
}

#[test]
fn a_shutdown_answers_waiting_fetches() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    let other = create(&mut client, "other", 1);
    let sent = client.send(11, &request(11, &topic, (0, -1), &[(0, 0)], Duration::from_secs(3000)));
    let next = client.send(11, &request(11, &topic, (0, -1), &[(0, 0)], Duration::ZERO));
    // The broker starts an append as soon as it reads it. So when the record is there, it has read the fetches too.
    let append = client.send(9, &produce_request(9, &other, &[(0, batch(&["1"]))]));
    assert!(eventually(|| {
        broker.broker().topics().named("other").unwrap().partitions[0].bounds().high_watermark.0 == 1
    }));
    let waiting = thread::spawn(move || {
        let answer = client.receive(sent);
        let _ = client.receive(next);
        let _ = client.receive(append);
        answer
    });
    drop(broker);
    assert_eq!(partitions(&waiting.join().unwrap()), [(0, 0)]);
}

/// Longer than any test runs. If a fetch waits this long by mistake, the test client times out.
const LONG: Duration = Duration::from_secs(600);

#[test]
fn an_unknown_partition_does_not_end_the_wait() {
    let broker = TestBroker::start(&[]);
    let mut consumer = broker.client();
    let mut producer = broker.client();
    let topic = create(&mut producer, "a", 1);
    for version in fetch::VERSIONS {
        let end = broker.broker().topics().named("a").unwrap().partitions[0].bounds().high_watermark.0;
        let sent = consumer.send(version, &request(version, &topic, (0, -1), &[(7, 0), (0, end)], LONG));
        thread::park_timeout(Duration::from_millis(20));
        assert!(!consumer.has_answer(), "version {version}");
        produce(&mut producer, 13, &topic, 0, &batch(&["1"]));
        let answer = consumer.receive(sent);
        let [unknown, known] = &answer.responses[0].partitions[..] else { panic!("{answer:?}") };
        assert_eq!(unknown.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        assert_eq!((known.error_code, known.records.is_empty()), (ErrorCode::NONE, false));
        // This response is sent at once: no partition can get new records, or there is an error to report.
        let alone = consumer.call(version, &request(version, &topic, (0, -1), &[(7, 0)], LONG));
        assert_eq!(alone.responses[0].partitions[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let past = consumer.call(version, &request(version, &topic, (0, -1), &[(7, 0), (0, end + 9)], LONG));
        assert_eq!(past.responses[0].partitions[1].error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
    }
}

#[test]
fn a_fetch_truncated_by_a_limit_does_not_wait() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    for partition in [0, 1] {
        for _ in 0..3 {
            produce(&mut client, 13, &topic, partition, &batch(&["x".repeat(100).as_str()]));
        }
    }
    let mut of_partition = request(13, &topic, (0, -1), &[(0, 0)], LONG);
    of_partition.min_bytes = 1 << 20;
    of_partition.topics[0].partitions[0].partition_max_bytes = 200;
    // A batch has 170 bytes. A segment may add a part of the next one, and the write-ahead log does not.
    assert!(matches!(partitions(&client.call(13, &of_partition))[..], [(0, 170 | 200)]));
    let mut of_answer = request(13, &topic, (0, -1), &[(0, 0), (1, 0)], LONG);
    of_answer.min_bytes = 1 << 20;
    of_answer.max_bytes = 250;
    assert!(matches!(partitions(&client.call(13, &of_answer))[..], [(0, 170 | 250), (1, 0)]));
}

#[test]
fn fetches_are_woken_on_every_thread() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &Setup { threads: 70, ..Setup::default() });
    let mut producer = broker.client();
    let topic = create(&mut producer, "a", 1);
    // Connections are assigned to the threads in turn.
    let mut clients: Vec<_> = (0..70).map(|_| broker.client()).collect();
    let waiting = request(13, &topic, (0, -1), &[(0, 0)], LONG);
    let sent: Vec<_> = clients.iter_mut().map(|client| client.send(13, &waiting)).collect();
    thread::park_timeout(Duration::from_millis(50));
    let batch = batch(&["1"]);
    produce(&mut producer, 13, &topic, 0, &batch);
    for (mut client, sent) in clients.into_iter().zip(sent) {
        assert_eq!(partitions(&client.receive(sent)), [(0, batch.len())]);
    }
}
