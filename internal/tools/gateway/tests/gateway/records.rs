//! Produce and Fetch.

use bytes::Bytes;
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_records::{Batches, Compression, MessageFormat};
use ottla_testing::{Action, Filter};

use crate::{requests::*, running::start};

#[test]
fn old_formats_and_codecs_go_both_ways() {
    let (cluster, _gateway, mut client) = start(1);
    let mut offset = 0;
    for (version, format) in [(0, MessageFormat::V0), (1, MessageFormat::V0), (2, MessageFormat::V1)] {
        for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
            let request = produce(1, &[messages(format, codec, &["a", "b"])]);
            assert_eq!(outcomes(client.call(version, &request)), [Ok(offset)]);
            assert_eq!(cluster.batches("t", 0).last().unwrap().header().compression(), Ok(codec));
            for (version, magic) in [(0, 0), (1, 0), (2, 1), (3, 1)] {
                let messages = fetched(client.call(version, &fetch(&[offset + 1], 1000)));
                assert_eq!(messages[16..18], [magic, codec as u8]);
                assert_eq!(read(messages), [format!("{} b", offset + 1)]);
            }
            offset += 2;
        }
    }
}

#[test]
fn zstd_becomes_gzip_before_version_10() {
    let (cluster, _gateway, mut client) = start(1);
    cluster.append_batch("t", 0, &batch(Compression::Lz4, &["a"]));
    cluster.append_batch("t", 0, &batch(Compression::Zstd, &["b"]));
    assert_eq!(read(fetched(client.call(0, &fetch(&[0], 1000)))), ["0 a", "1 b"]);
    let mut request = fetch(&[0], 1000);
    request.topics[0].topic_id = cluster.topic_id("t").unwrap();
    for version in 4..=18 {
        let batches = Batches::new(fetched(client.call(version, &request)));
        let codecs = Vec::from_iter(batches.map(|it| it.unwrap().header().compression().unwrap()));
        assert_eq!(
            codecs,
            [Compression::Lz4, if version < 10 { Compression::Gzip } else { Compression::Zstd }]
        );
    }
}

#[test]
fn a_damaged_partition_fails_alone() {
    let (cluster, _gateway, mut client) = start(1);
    let mut damaged = message("a").to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let records = [damaged.into(), message("b"), Bytes::new()];
    let corrupt = Err(ErrorCode::CORRUPT_MESSAGE);
    assert_eq!(outcomes(client.call(1, &produce(1, &records))), [corrupt, Ok(0), Ok(-1)]);
    assert_eq!(outcomes(client.call(1, &produce(1, &records[..1]))), [corrupt]);
    // A compressed message must be the only one. A retry would not help.
    let mixed = [message("a"), messages(MessageFormat::V0, Compression::Gzip, &["b"])].concat();
    assert_eq!(outcomes(client.call(1, &produce(1, &[mixed.into()]))), [Err(ErrorCode::INVALID_RECORD)]);
    let _ = client.send(1, &produce(0, &records));
    client.expect_close();
    cluster.wait_for_records("t", 1, 2);
    assert_eq!(cluster.offsets("t", 0), (0, 0));
}

#[test]
fn pipelined_requests_keep_their_order_with_and_without_acks() {
    let (cluster, gateway, mut client) = start(1);
    let mut pending = Vec::new();
    for offset in 0..30 {
        let version = [0, 3, 12][offset % 3];
        let acks = offset as i16 % 2;
        let records = if version == 0 { message("a") } else { batch(Compression::None, &["a"]) };
        let sent = client.send(version, &produce(acks, &[records]));
        pending.extend((acks == 1).then_some((sent, offset as i64)));
    }
    for (sent, offset) in pending {
        assert_eq!(outcomes(client.receive(sent)), [Ok(offset)]);
    }
    // This client leaves at once.
    let _ = gateway.client(0).send(0, &produce(0, &[message("last")]));
    assert_eq!(cluster.wait_for_records("t", 0, 31)[30].value, Some("last".into()));
}

#[test]
fn old_consumers_pass_control_batches_and_compacted_ends() {
    let (cluster, _gateway, mut client) = start(1);
    assert_eq!(cluster.append_compacted("t", 0, &[record("a")], 5), 5);
    (0..20).for_each(|_| cluster.append_commit_marker("t", 0));
    cluster.append("t", 0, &[record("b")]);
    cluster.append_commit_marker("t", 0);
    assert_eq!(read(fetched(client.call(1, &fetch(&[6], 100)))), ["31 b"]);

    // After the marker at the end, the fetch waits for a record.
    let mut request = fetch(&[32], 100);
    request.min_bytes = 1;
    request.max_wait_ms = 60_000;
    assert_eq!(fetched(client.call(1, &request)), "");
    let waiting = client.send(1, &request);
    std::thread::sleep(std::time::Duration::from_millis(100));
    cluster.append("t", 0, &[record("c")]);
    assert_eq!(read(fetched(client.receive(waiting))), ["33 c"]);
}

#[test]
fn each_partition_gets_its_turn_with_batches_above_the_fetch_size() {
    let (cluster, _gateway, mut client) = start(1);
    for (partition, value) in (0..).zip(["a", "b", "c"]) {
        cluster.append("t", partition, &[record(value)]);
        cluster.append("t", partition, &[record("later")]);
    }
    let mut all = Vec::from_iter((0..3).flat_map(|_| read(fetched(client.call(0, &fetch(&[0; 3], 10))))));
    all.sort();
    assert_eq!(all, ["0 a", "0 b", "0 c"]);
}

#[test]
fn clients_get_errors_that_they_know() {
    let (cluster, _gateway, mut client) = start(1);
    let storage = ErrorCode::KAFKA_STORAGE_ERROR;
    let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    for (sent, told) in [
        (storage, not_leader),
        (ErrorCode::INVALID_RECORD, ErrorCode::INVALID_RECORD),
        (ErrorCode::NOT_ENOUGH_REPLICAS, ErrorCode::NOT_ENOUGH_REPLICAS),
    ] {
        cluster.on_request(Filter::api(ApiKey::PRODUCE).times(1), Action::Fail(sent));
        assert_eq!(write(&mut client, "a"), Err(told));
    }
    cluster.on_request(Filter::api(ApiKey::FETCH), Action::Fail(storage));
    for (version, told) in [(0, not_leader), (5, not_leader), (6, storage)] {
        assert_eq!(client.call(version, &fetch(&[0], 100)).responses[0].partitions[0].error_code, told);
    }
}
