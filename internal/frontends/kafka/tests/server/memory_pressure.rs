//! A broker whose host claims to be full. `compat/memory-limit/run` tests real limits.

use std::{sync::atomic::Ordering, thread};

use ottla_budget::{Host, HostUsage};
use ottla_engine::{MemoryFor, headroom};
use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_topics::DeleteTopicsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        produce::ProduceRequest,
    },
};
use ottla_testing_internal::{TestBroker, TestClient, eventually, request_frame};

use crate::{
    memory::large_batch,
    support::{Topic, create_with, produce, produce_request},
};

const PARTITIONS: i32 = 2000;
const SMALL: usize = 100;
const LARGE: usize = 500_000;

/// A host with 128 MiB.
struct UsedMib(usize);

impl Host for UsedMib {
    fn usage(&self) -> Option<HostUsage> {
        Some(HostUsage { limit: 128 << 20, used: self.0 << 20, ..HostUsage::default() })
    }

    fn report_shortage(&self, _: HostUsage) {}
}

fn fetch(partitions: i32) -> FetchRequest {
    let partition =
        |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic {
        topic: "a".into(),
        partitions: (0..partitions).map(partition).collect(),
        ..Default::default()
    };
    FetchRequest { topics: vec![topic], ..Default::default() }
}

fn check_produced(client: &mut TestClient, topic: &Topic, bytes: usize, offset: i64) {
    let answer = produce(client, 9, topic, 0, &large_batch(bytes, 7));
    assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, offset));
}

#[test]
fn a_full_host_refuses_large_work_and_serves_the_rest() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", PARTITIONS, &[]);
    create_with(&mut client, "b", 1, &[]);
    check_produced(&mut client, &topic, LARGE, 0);

    headroom(broker.broker().env()).watch(Box::new(UsedMib(127)));
    let [mut producer, mut consumer, mut widest] = [(); 3].map(|()| broker.client());
    thread::scope(|scope| {
        scope.spawn(|| {
            assert!(producer.try_call(9, &produce_request(9, &topic, &[(0, large_batch(LARGE, 7))])).is_err())
        });
        scope.spawn(|| assert!(widest.call(11, &fetch(PARTITIONS + 1)).responses.is_empty()));
        scope.spawn(|| {
            assert!(consumer.call(11, &fetch(PARTITIONS)).responses[0].partitions[0].records.len() > LARGE)
        });
        assert!(client.call(11, &fetch(1)).responses[0].partitions[0].records.len() > LARGE);
        let deletion =
            DeleteTopicsRequest { topic_names: vec!["b".into()], timeout_ms: 60_000, ..Default::default() };
        assert_eq!(client.call(4, &deletion).responses[0].error_code, ErrorCode::NONE);
        check_produced(&mut client, &topic, SMALL, 1);
    });

    for (used_mib, offset) in [(100, 2), (20, 3)] {
        headroom(broker.broker().env()).watch(Box::new(UsedMib(used_mib)));
        check_produced(&mut client, &topic, LARGE, offset);
        assert_eq!(consumer.call(11, &fetch(PARTITIONS)).responses.len(), 1);
    }
}

#[test]
fn a_full_host_keeps_records_without_acks_whose_header_arrives_in_pieces() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 1, &[]);
    headroom(broker.broker().env()).watch(Box::new(UsedMib(127)));
    let request = ProduceRequest { acks: 0, ..produce_request(9, &topic, &[(0, large_batch(LARGE, 7))]) };
    let frame = request_frame(0, 9, &request);
    client.write(&frame[..8]);
    assert!(eventually(|| {
        let connections = broker.broker().metrics().connections.all();
        connections.iter().any(|it| it.usage.request_bytes.load(Ordering::Relaxed) > LARGE)
    }));
    client.write(&frame[8..]);
    check_produced(&mut client, &topic, SMALL, 1);
}

#[test]
fn a_shortage_starves_no_partition_of_a_client_without_a_session() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "a", 300, &[]);
    let batches = Vec::from_iter((0..300).map(|partition| (partition, large_batch(SMALL, 7))));
    client.call(9, &produce_request(9, &topic, &batches));
    headroom(broker.broker().env()).watch(Box::new(UsedMib(100)));
    assert!((0..20).any(|_| {
        let response = client.call(11, &fetch(300));
        let partitions = &response.responses[0].partitions;
        assert!(partitions.iter().map(|it| it.partition_index).eq(0..300));
        partitions[299].records.len() > SMALL
    }));
}

/// Such responses once took no memory, so a hundred wide consumers exceeded any budget.
#[test]
fn a_wide_response_waits_for_its_memory() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let memory = broker.broker().memory();
    let topic = create_with(&mut client, "a", PARTITIONS, &[]);
    check_produced(&mut client, &topic, SMALL, 0);
    let taken = memory.try_reserve(memory.free()).unwrap();
    let sent = client.send(11, &fetch(PARTITIONS));
    assert!(eventually(|| memory.is_short()) && !client.has_answer());
    drop(taken);
    assert!(client.receive(sent).responses[0].partitions[0].records.len() > SMALL);
}

#[test]
fn a_wait_for_the_memory_of_records_names_the_disk() {
    let (broker, clock) = TestBroker::with_clock(&[]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let slow_disk = async { tokio::time::sleep(ottla_budget::LONG_WAIT * 2).await };
    runtime.block_on(async {
        tokio::time::pause();
        broker.broker().env().wait_for_memory(MemoryFor::Records, slow_disk).await;
    });
    broker.expect_passing_case(&clock, "memory-waits", "wait for the disk");
}
