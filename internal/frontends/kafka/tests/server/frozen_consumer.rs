//! A consumer that stops reading its socket in the middle of a response, while the broker deletes the records.

#![cfg(target_os = "linux")]

use std::{
    fs,
    io::{self, Read},
    path::Path,
    time::Duration,
};

use ottla_kafka::Patience;
use ottla_protocol::{ErrorCode, messages::delete_topics::DeleteTopicsRequest};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually, scratch_dir};

use crate::{
    delete_records::delete,
    memory::{SHORT, fetch_request, large_batch},
    support::{create_with, produce},
};

const PARTITIONS: i32 = 12;
const BATCHES: i64 = 3;
const BATCH_BYTES: usize = 900_000;
/// A response has at least one batch of each partition.
const RESPONSE_BYTES: u64 = PARTITIONS as u64 * BATCH_BYTES as u64;

/// The number of segments under `dir` that this process has open, although they are deleted.
fn held_segments(dir: &Path) -> usize {
    let dir = dir.canonicalize().unwrap();
    let files = fs::read_dir("/proc/self/fd").unwrap().filter_map(|it| fs::read_link(it.ok()?.path()).ok());
    files.filter(|it| it.starts_with(&dir) && it.to_string_lossy().ends_with(".log (deleted)")).count()
}

/// The number of logs that have a segment with this base offset.
fn segments(dir: &Path, base: i64) -> usize {
    let logs = fs::read_dir(dir.join("logs")).unwrap();
    logs.filter(|it| it.as_ref().unwrap().path().join(format!("{base:020}.log")).exists()).count()
}

/// Deletes the records of a response that its consumer has stopped reading. Returns the broker and that consumer.
fn freeze_and_delete(dir: &Path, patience: Patience, deletes_topic: bool) -> (TestBroker, TestClient) {
    let setup = Setup { settings: &["log.retention.check.interval.ms=200"], patience, ..Setup::default() };
    let broker = TestBroker::in_directory_with(dir, &setup);
    let mut client = broker.client();
    let mut frozen = broker.client();
    let topic =
        create_with(&mut client, "logs", PARTITIONS, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
    let batch = large_batch(BATCH_BYTES, 7);
    for partition in (0..BATCHES).flat_map(|_| 0..PARTITIONS) {
        assert_eq!(produce(&mut client, 9, &topic, partition, &batch).error_code, ErrorCode::NONE);
    }
    assert!(eventually(|| segments(dir, 1) == PARTITIONS as usize));
    // The first fetch checks the records, so the second one sends ranges of their files.
    let request = fetch_request(&topic, 0..PARTITIONS);
    client.call(4, &request);
    rustix::net::sockopt::set_socket_recv_buffer_size(frozen.stream(), 64 << 10).unwrap();
    let _ = frozen.send(4, &request);
    frozen.stream().peek(&mut [0]).unwrap();
    if deletes_topic {
        let request = DeleteTopicsRequest {
            topic_names: vec!["logs".into()],
            timeout_ms: 30_000,
            ..Default::default()
        };
        assert_eq!(client.call(4, &request).responses[0].error_code, ErrorCode::NONE);
    } else {
        delete(&mut client, 2, "logs", &Vec::from_iter((0..PARTITIONS).map(|it| (it, BATCHES))));
    }
    assert!(eventually(|| segments(dir, 0) == 0));
    (broker, frozen)
}

#[test]
fn a_frozen_consumer_keeps_no_deleted_segment() {
    for deletes_topic in [true, false] {
        let dir = scratch_dir();
        let (broker, frozen) = freeze_and_delete(dir.path(), SHORT, deletes_topic);
        assert!(eventually(|| held_segments(dir.path()) == 0), "{} are held", held_segments(dir.path()));
        // The response cannot be finished, so the broker closes the connection.
        let received = io::copy(&mut frozen.stream(), &mut io::sink()).unwrap();
        assert!(received < RESPONSE_BYTES, "{received}");
        assert_eq!(broker.measured("storage-damaged"), [""; 0]);
    }
}

#[test]
fn a_consumer_that_goes_on_in_time_gets_its_deleted_records() {
    let dir = scratch_dir();
    let patience = Patience { files: Duration::MAX, ..SHORT };
    let (_broker, frozen) = freeze_and_delete(dir.path(), patience, true);
    assert!(held_segments(dir.path()) > 0);
    assert_eq!(io::copy(&mut frozen.stream().take(RESPONSE_BYTES), &mut io::sink()).unwrap(), RESPONSE_BYTES);
}
