//! The memory budget. With 32 MiB, a translated request may have 2 MiB, and there may be 192 connections.

use std::{thread, time::Duration};

use ottla_records::{Compression, MessageFormat};
use ottla_testing::Cluster;
use ottla_testing_internal::request_frame;

use crate::{
    requests::*,
    running::{Running, start},
};

#[test]
fn invalid_and_oversized_frames_end_only_their_connection() {
    let (_cluster, gateway, mut client) = start(1);
    let large = request_frame(1, 0, &produce(1, &[message(&"a".repeat(3 << 20))]));
    let mut endless = request_frame(1, 0, &fetch(&[], 0));
    *endless.last_chunk_mut().unwrap() = i32::MAX.to_be_bytes();
    for bytes in
        [&[0xff; 4][..], &[0; 4], b"GET / HTTP/1.1", &[0, 0, 0, 4, 9, 9, 0, 0], &large[..9000], &endless]
    {
        let mut other = gateway.client(0);
        other.write(bytes);
        other.expect_close();
    }
    assert_eq!(write(&mut client, "a"), Ok(0));
}

#[test]
fn frames_without_a_translation_may_exceed_the_pools() {
    let cluster = Cluster::builder().start();
    cluster.create_topic_with("t", 1, &[("max.message.bytes", "9000000")]);
    let gateway = Running::start(cluster.address(1), |_| {});
    let mut client = gateway.client(0);
    let batch = [batch(Compression::None, &[&"a".repeat(5 << 20)])];
    assert_eq!(outcomes(client.call(7, &produce(1, &batch))), [Ok(0)]);
    assert!(fetched(client.call(10, &fetch(&[0], 100))) == cluster.batches("t", 0)[0].bytes());
}

#[test]
fn a_conversion_gets_more_memory_up_to_the_budget() {
    let (_cluster, _gateway, mut client) = start(1);
    let records =
        [1 << 20, 12 << 20].map(|size| messages(MessageFormat::V1, Compression::Lz4, &[&"a".repeat(size)]));
    let too_large = Err(ottla_protocol::ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(outcomes(client.call(2, &produce(1, &records))), [Ok(0), too_large]);
}

#[test]
fn a_consumer_gets_large_responses_only_after_it_has_taken_small_ones() {
    let (cluster, _gateway, mut client) = start(1);
    let value = "a".repeat(10_000);
    (0..60).for_each(|_| _ = cluster.append("t", 0, &[record(&value)]));
    let mut count = || read(fetched(client.call(0, &fetch(&[0], 1 << 20)))).len();
    assert_eq!(count(), 3);
    assert!((0..100).any(|_| count() == 52));
}

#[test]
fn large_requests_take_turns_and_announced_sizes_block_nobody() {
    let (cluster, gateway, _) = start(1);
    let value = "a".repeat(900_000);
    let frame = request_frame(1, 0, &produce(1, &[message(&value)]));
    let mut stalled = Vec::from_iter((0..30).map(|_| gateway.client(0)));
    for client in &mut stalled {
        write(client, "a").unwrap();
        client.write(&frame[..9000]);
    }
    // While memory is short, a request takes its announced size until the patience ends. So the gateway must have read
    // the stalled requests before the others begin. It has one thread, and has done that when it answers a new client.
    write(&mut gateway.client(0), "a").unwrap();
    thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| write(&mut gateway.client(0), &value).unwrap());
        }
    });
    assert_eq!(cluster.offsets("t", 0), (0, 30 + 1 + 12));
}

#[test]
fn stalled_and_silent_clients_give_way() {
    let cluster = Cluster::builder().topic("t", 1).start();
    // There is memory for 12 connections, and for two of these requests.
    let gateway = Running::start(cluster.address(1), |it| {
        (it.memory_bytes, it.patience) = (2 << 20, Duration::from_millis(500))
    });
    let value = "a".repeat(100_000);
    let frame = request_frame(1, 0, &produce(1, &[message(&value)]));
    let mut others = Vec::from_iter((0..12).map(|_| gateway.client(0)));
    others[..3].iter_mut().for_each(|client| client.write(&frame[..70_000]));
    assert_eq!(write(&mut gateway.client(0), &value), Ok(0));
    others[3].expect_close();
}

#[test]
fn clients_that_only_asked_for_versions_give_way() {
    let cluster = Cluster::builder().topic("t", 1).start();
    let gateway = Running::start(cluster.address(1), |it| {
        (it.memory_bytes, it.patience) = (2 << 20, Duration::from_millis(500))
    });
    let mut others = Vec::from_iter((0..12).map(|_| gateway.client(0)));
    for client in &mut others {
        client.call(0, &ottla_protocol::messages::api_versions::ApiVersionsRequest::default());
    }
    assert_eq!(write(&mut gateway.client(0), "a"), Ok(0));
}

#[test]
fn a_slow_client_keeps_its_memory_while_its_bytes_move() {
    let cluster = Cluster::builder().topic("t", 1).start();
    let gateway = Running::start(cluster.address(1), |it| it.patience = Duration::from_secs(1));
    let frame = request_frame(1, 0, &produce(1, &[message(&"a".repeat(1_000_000))]));
    // Five such requests exceed both pools, and the second half of each takes longer than the patience.
    thread::scope(|scope| {
        for _ in 0..5 {
            scope.spawn(|| {
                let mut client = gateway.client(0);
                for piece in frame.chunks(32 << 10) {
                    client.write(piece);
                    thread::park_timeout(Duration::from_millis(100));
                }
                assert!(client.receive_frame().is_some());
            });
        }
    });
    assert_eq!(cluster.offsets("t", 0), (0, 5));
}
