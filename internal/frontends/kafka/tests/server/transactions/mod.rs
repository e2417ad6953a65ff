//! Transactions in every version of their requests. `crates/ottla/tests/history` tests them with crashes.

pub mod producer;

use std::{sync::Arc, thread, time::Duration};

use ottla_protocol::{
    ErrorCode as Code, Records,
    messages::{
        describe_producers::{DescribeProducersRequest, TopicRequest},
        describe_transactions::{DescribeTransactionsRequest, TransactionState},
        fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        list_transactions::ListTransactionsRequest,
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        produce::ProduceRequest,
        txn_offset_commit::TxnOffsetCommitRequest,
    },
};
use ottla_records::{BatchHeader, Batches, ProducerEpoch, ProducerId, Sequence};
use ottla_storage::{AppendError, ManualClock, Produced, Stamp, StateStoreError};
use ottla_storage_memory::{Commits, MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use self::producer::{Producer, added};
use crate::{
    members, old_formats,
    support::{CREATED, Topic, batch, builder, create, create_with, partitions, produce, produce_request},
};

fn start(options: MemoryOptions, settings: &[&str]) -> (TestBroker, TestClient, Topic, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(CREATED));
    let broker = TestBroker::over(
        MemoryStorage::new(options),
        &Setup { settings, clock: clock.clone(), ..Setup::default() },
    );
    let mut client = broker.client();
    let topic = create(&mut client, "t", 2);
    (broker, client, topic, clock)
}

fn usual() -> (TestBroker, TestClient, Topic, Arc<ManualClock>) {
    start(MemoryOptions::default(), members::AT_ONCE)
}

fn fetching(version: i16, topic: &Topic, partition: i32) -> FetchRequest {
    let partitions = vec![FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() }];
    let mut wanted = FetchTopic { partitions, ..Default::default() };
    if version < 13 {
        wanted.topic = topic.name.into()
    } else {
        wanted.topic_id = topic.id
    }
    FetchRequest { isolation_level: 1, min_bytes: 1, topics: vec![wanted], ..Default::default() }
}

/// The last stable offset, and the first offsets of aborted transactions. Checks that the records end there.
fn stable(response: &FetchResponse) -> (i64, Vec<i64>) {
    let data = &response.responses[0].partitions[0];
    let Records::Bytes(bytes) = &data.records else { panic!("{data:?}") };
    assert_eq!(Batches::new(bytes.clone()).count() as i64, data.last_stable_offset);
    (
        data.last_stable_offset,
        data.aborted_transactions.as_ref().unwrap().iter().map(|it| it.first_offset).collect(),
    )
}

fn read(client: &mut TestClient, topic: &Topic, partition: i32) -> (i64, Vec<i64>) {
    stable(&client.call(12, &fetching(12, topic, partition)))
}

fn describe(client: &mut TestClient, name: &str) -> TransactionState {
    client
        .call(0, &DescribeTransactionsRequest { transactional_ids: vec![name.into()], ..Default::default() })
        .transaction_states
        .remove(0)
}

fn commit(client: &mut TestClient, version: i16, request: &TxnOffsetCommitRequest) -> Code {
    client.call(version, request).topics[0].partitions[0].error_code
}

#[test]
fn consumers_stop_at_open_transactions_and_learn_of_aborted_ones() {
    let (broker, ref mut client, ref topic, _) = usual();
    let aborted = Producer::start(client, "a");
    let open = Producer::start(client, "b");
    assert_eq!(aborted.send(client, 12, topic, 0, 0), Ok(0));
    let mut consumer = broker.client();
    let waiting = consumer.send(12, &FetchRequest { max_wait_ms: 600_000, ..fetching(12, topic, 0) });
    produce(client, 9, topic, 0, &batch(&["plain"]));
    assert_eq!(open.send(client, 13, topic, 0, 0), Ok(2));
    let offset_at = |client: &mut TestClient, version, isolation_level, timestamp| {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
        client
            .call(
                version,
                &ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() },
            )
            .topics[0]
            .partitions[0]
            .offset
    };
    for version in 2..=11 {
        assert_eq!(
            [(0, -1), (1, -1), (0, 5), (1, 5)].map(|(level, time)| offset_at(client, version, level, time)),
            [3, 0, 0, -1]
        );
    }
    aborted.end(client, 5, false).unwrap();
    assert_eq!(stable(&consumer.receive(waiting)), (2, vec![0]));
    for version in 4..=18 {
        assert_eq!(stable(&client.call(version, &fetching(version, topic, 0))), (2, vec![0]));
    }
    open.end(client, 5, true).unwrap();
    assert_eq!(read(client, topic, 0), (5, vec![0]));
}

#[test]
fn the_old_protocol_needs_added_partitions_and_refuses_late_batches() {
    let (_broker, ref mut client, ref topic, _) = usual();
    let it = Producer::start(client, "a");
    for (sequence, version) in (0..).zip(3..=11) {
        let refused = if version < 11 { Code::INVALID_TXN_STATE } else { Code::TRANSACTION_ABORTABLE };
        assert_eq!(
            it.add(client, version % 6, topic, &[0, 2]),
            [Code::OPERATION_NOT_ATTEMPTED, Code::UNKNOWN_TOPIC_OR_PARTITION]
        );
        assert_eq!(it.send(client, version, topic, 0, sequence), Err(refused));
        assert_eq!(it.add(client, version % 6, topic, &[0]), [Code::NONE]);
        let mut verifying = it.adding(5, "t", &[0, 1]);
        verifying.transactions[0].verify_only = true;
        assert_eq!(added(client.call(5, &verifying)), [Code::NONE, Code::TRANSACTION_ABORTABLE]);
        assert_eq!(
            [(); 2].map(|()| it.send(client, version, topic, 0, sequence)),
            [Ok(2 * i64::from(sequence)); 2]
        );
        assert_eq!(
            [true, true, false].map(|commits| it.end(client, version % 5, commits)),
            [Ok(it), Ok(it), Err(Code::INVALID_TXN_STATE)]
        );
    }
    assert_eq!(read(client, topic, 0), (18, vec![]));
    assert_eq!(
        produce(client, 12, topic, 0, &it.batch(9)).error_code,
        Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    );
}

#[test]
fn a_new_instance_aborts_and_fences_the_old_one() {
    let (_broker, ref mut client, ref topic, _) = usual();
    let zombie = Producer::start(client, "a");
    zombie.send(client, 12, topic, 0, 0).unwrap();
    let new = Producer { id: -1, epoch: -1, ..zombie };
    for version in 0..=5 {
        assert_eq!(new.init(client, version, 1000), Ok(Producer { epoch: version + 2, ..zombie }));
        let fenced = |from| if version < from { Code::INVALID_PRODUCER_EPOCH } else { Code::PRODUCER_FENCED };
        assert_eq!(zombie.add(client, version, topic, &[0]), [fenced(2)]);
        assert_eq!(client.call(version.min(4), &zombie.adding_offsets("g")).error_code, fenced(2));
        assert_eq!(zombie.end(client, version, true), Err(fenced(2)));
        assert_eq!(zombie.init(client, version.max(3), 1000), Err(fenced(4)));
        assert_eq!(commit(client, version, &zombie.committing("g", "t", 1)), Code::INVALID_PRODUCER_EPOCH);
        assert_eq!(zombie.send(client, 8 + version, topic, 1, 0), Err(Code::INVALID_PRODUCER_EPOCH));
    }
    assert_eq!(read(client, topic, 0), (2, vec![0]));
    assert_eq!(Producer { id: 99, ..zombie }.end(client, 5, true), Err(Code::INVALID_PRODUCER_ID_MAPPING));
    assert_eq!(
        [0, 900_001].map(|timeout| new.init(client, 5, timeout)),
        [Err(Code::INVALID_TRANSACTION_TIMEOUT); 2]
    );
    assert_eq!(Producer { name: "", ..new }.init(client, 5, 1000), Err(Code::INVALID_REQUEST));
}

#[test]
fn offsets_appear_with_their_transaction_and_only_then() {
    let (_broker, ref mut client, ref topic, _) = usual();
    let it = Producer::start(client, "a");
    let member = members::alone(client, "g");
    let fetch = |client: &mut TestClient, require_stable| {
        let topics = Some(vec![OffsetFetchRequestTopic {
            name: "t".into(),
            partition_indexes: vec![0],
            ..Default::default()
        }]);
        let answer = client.call(
            7,
            &OffsetFetchRequest { group_id: "g".into(), topics, require_stable, ..Default::default() },
        );
        (answer.topics[0].partitions[0].committed_offset, answer.topics[0].partitions[0].error_code)
    };
    for (version, commits) in (0..=5).flat_map(|version| [(version, false), (version, true)]) {
        let request = it.committing("g", "t", version.into());
        let before = i64::from(version) - 1;
        if version < 5 {
            assert_eq!(
                commit(client, version, &request),
                if version < 4 { Code::INVALID_TXN_STATE } else { Code::TRANSACTION_ABORTABLE }
            );
            assert_eq!(client.call(version, &it.adding_offsets("g")).error_code, Code::NONE);
        }
        assert_eq!(commit(client, version, &request), Code::NONE);
        assert_eq!(
            [fetch(client, false), fetch(client, true)],
            [(before, Code::NONE), (-1, Code::UNSTABLE_OFFSET_COMMIT)]
        );
        it.end(client, 4, commits).unwrap();
        assert_eq!(fetch(client, true), (before + i64::from(commits), Code::NONE));
    }
    let of = |member_id: &str, generation_id| TxnOffsetCommitRequest {
        member_id: member_id.into(),
        generation_id,
        ..it.committing("g", topic.name, 9)
    };
    assert_eq!(commit(client, 5, &of("other", member.generation)), Code::UNKNOWN_MEMBER_ID);
    assert_eq!(commit(client, 5, &of(&member.id, member.generation + 1)), Code::ILLEGAL_GENERATION);
    assert_eq!(commit(client, 5, &it.committing("", "t", 9)), Code::INVALID_GROUP_ID);
    assert_eq!(fetch(client, true), (5, Code::NONE));
    assert_eq!(commit(client, 5, &of(&member.id, member.generation)), Code::NONE);
}

#[test]
fn transactions_time_out_and_ids_expire() {
    let (broker, ref mut client, ref topic, clock) =
        start(MemoryOptions::default(), &["transaction.remove.expired.transaction.cleanup.interval.ms=20"]);
    let it = Producer::start(client, "a");
    it.send(client, 12, topic, 0, 0).unwrap();
    clock.advance(Duration::from_secs(61));
    assert!(eventually(|| read(client, topic, 0) == (2, vec![0])));
    assert_eq!(it.end(client, 5, true), Err(Code::PRODUCER_FENCED));
    let it = it.end(client, 5, false).unwrap();
    assert_eq!(it.epoch, 1);
    broker.expect_case("aborted-transactions", "transaction.timeout.ms");
    clock.advance(Duration::from_secs(8 * 24 * 3600));
    assert!(eventually(|| describe(client, "a").error_code == Code::TRANSACTIONAL_ID_NOT_FOUND));
    assert_eq!(it.send(client, 12, topic, 0, 0), Err(Code::INVALID_PRODUCER_ID_MAPPING));
    assert_ne!(it.init(client, 5, 1000).unwrap().id, it.id);
    assert_eq!(broker.cases("aborted-transactions"), [""; 0]);
}

#[test]
fn a_client_that_does_not_read_holds_no_lock() {
    let (broker, ref mut client, ref topic, clock) = usual();
    let it = Producer::start(client, "a");
    it.send(client, 12, topic, 0, 0).unwrap();
    // The response is small enough to wait for the next one, and a hundred of them fill the socket.
    produce(client, 9, topic, 1, &batch(&[&"x".repeat(200_000)]));
    let describing =
        DescribeTransactionsRequest { transactional_ids: vec!["a".into()], ..Default::default() };
    let _stalled = [0, 1, 2].map(|kind| {
        let mut stalled = broker.client();
        rustix::net::sockopt::set_socket_recv_buffer_size(stalled.stream(), 64 << 10).unwrap();
        for _ in 0..100 {
            let _ = stalled.send(12, &fetching(12, topic, 1));
            match kind {
                0 => _ = stalled.send(0, &ListTransactionsRequest::default()),
                1 => _ = stalled.send(3, &it.adding(3, "t", &[0])),
                _ => _ = stalled.send(0, &describing),
            }
        }
        stalled
    });
    thread::park_timeout(Duration::from_millis(500));
    clock.advance(Duration::from_secs(61));
    assert!(eventually(|| read(client, topic, 0) == (2, vec![0])));
    assert_eq!(Producer::start(client, "a").epoch, 2);
    assert_eq!(client.call(0, &ListTransactionsRequest::default()).transaction_states.len(), 1);
}

#[test]
fn no_batch_overtakes_a_refused_one() {
    let (_broker, ref mut client, _, _) = usual();
    let large =
        Vec::from_iter((0..2000).map(|number: u32| number.wrapping_mul(2_654_435_761).to_string())).concat();
    for (name, codec, first) in
        [("plain", "producer", 0), ("converted", "gzip", 0), ("wraps", "producer", i32::MAX)]
    {
        let topic =
            &create_with(client, name, 2, &[("max.message.bytes", "1000"), ("compression.type", codec)]);
        let it = Producer::start(client, name);
        let sequence = |records| Sequence(first).plus(records).0;
        let send_large = |client: &mut TestClient, partition, sequence| {
            let batch =
                builder(&[&large]).producer(ProducerId(it.id), ProducerEpoch(it.epoch), Sequence(sequence));
            let request = ProduceRequest {
                transactional_id: Some(name.into()),
                ..produce_request(12, topic, &[(partition, batch.transactional().build().unwrap())])
            };
            assert_eq!(partitions(client.call(12, &request))[0].error_code, Code::MESSAGE_TOO_LARGE);
        };
        send_large(client, 0, sequence(0));
        send_large(client, 0, sequence(2));
        assert_eq!(
            [1, 2, 0, 1, 2].map(|records| it.send(client, 12, topic, 0, sequence(records))),
            [
                Err(Code::OUT_OF_ORDER_SEQUENCE_NUMBER),
                Err(Code::OUT_OF_ORDER_SEQUENCE_NUMBER),
                Ok(0),
                Ok(1),
                Ok(2)
            ]
        );
        // The refusal ends with its transaction.
        send_large(client, 1, i32::MAX);
        assert_eq!(it.end(client, 5, false).unwrap().send(client, 12, topic, 1, 0), Ok(1));
    }
}

#[test]
fn a_transaction_with_too_many_partitions_can_abort() {
    let (_broker, ref mut client, _, _) = start(MemoryOptions::default(), &["memory.budget=32MiB"]);
    // Half of a sixteenth of the budget, at 320 bytes each.
    let most = 3276;
    let topic = &create(client, "wide", most + 1);
    let it = Producer::start(client, "a");
    assert!(it.add(client, 3, topic, &Vec::from_iter(0..most)).iter().all(|code| code.is_none()));
    for version in 0..=5 {
        let refused = if version < 5 { Code::POLICY_VIOLATION } else { Code::TRANSACTION_ABORTABLE };
        assert_eq!(it.add(client, version, topic, &[most]), [refused]);
    }
    assert_eq!(it.send(client, 12, topic, most, 0), Err(Code::TRANSACTION_ABORTABLE));
    assert_eq!(client.call(3, &it.adding_offsets("g")).error_code, Code::NONE);
    assert_eq!(commit(client, 3, &it.committing("g", "t", 1)), Code::NONE);
    assert_eq!(it.end(client, 3, false), Ok(it));
}

#[test]
fn old_consumers_wait_behind_a_marker() {
    let (broker, ref mut client, ref topic, _) = usual();
    let mut it = Producer::start(client, "a");
    let mut consumer = broker.client();
    for version in 0..=3 {
        let offset = it.send(client, 12, topic, 0, 0).unwrap();
        it = it.end(client, 5, true).unwrap();
        let request = |max_wait_ms| {
            let mut request = FetchRequest { isolation_level: 0, max_wait_ms, ..fetching(version, topic, 0) };
            request.topics[0].partitions[0].fetch_offset = offset + 1;
            request
        };
        let records = |response: FetchResponse| old_formats::bytes(&response.responses[0].partitions[0]);
        assert!(records(consumer.call(version, &request(20))).is_empty());
        let waiting = consumer.send(version, &request(600_000));
        // Another marker does not end the wait either.
        it.add(client, 3, topic, &[0]);
        it = it.end(client, 5, false).unwrap();
        thread::park_timeout(Duration::from_millis(50));
        produce(client, 9, topic, 0, &batch(&["next"]));
        let messages = records(consumer.receive(waiting));
        assert!(messages.starts_with(&(offset + 3).to_be_bytes()) && messages.ends_with(b"next"));
    }
}

#[test]
fn a_full_disk_delays_a_decision_or_its_markers() {
    let (broker, ref mut client, ref topic, _) =
        start(MemoryOptions { commits: Commits::Manual, ..MemoryOptions::default() }, &[]);
    let it = Producer::start(client, "a");
    let storage = broker.memory_storage();
    it.add(client, 3, topic, &[0]);
    storage.groups().fail_changes(Some(StateStoreError::DiskFull));
    assert_eq!(it.end(client, 3, true), Err(Code::COORDINATOR_LOAD_IN_PROGRESS));
    assert_eq!((storage.waiting(), &*describe(client, "a").transaction_state), (0, "Ongoing"));
    storage.groups().fail_changes(None);
    let refuse_markers = |client: &TestClient| {
        assert!(eventually(|| {
            storage.fail(&AppendError::DiskFull);
            client.has_answer()
        }))
    };
    let sent = client.send(3, &it.ending(true));
    refuse_markers(client);
    assert_eq!(client.receive(sent).error_code, Code::NONE);
    let sent = client.send(3, &it.adding(3, "t", &[1]));
    refuse_markers(client);
    assert_eq!(added(client.receive(sent)), [Code::CONCURRENT_TRANSACTIONS]);
    assert!(eventually(|| {
        storage.commit();
        read(client, topic, 0).0 == 1
    }));
    assert_eq!(&*describe(client, "a").transaction_state, "CompleteCommit");
}

#[test]
fn a_decision_waits_for_batches_that_have_no_answer_yet() {
    let (broker, ref mut client, ref topic, _) =
        start(MemoryOptions { commits: Commits::Manual, ..MemoryOptions::default() }, &[]);
    let it = Producer::start(client, "a");
    let _ = client.send(12, &ProduceRequest { acks: 0, ..it.sending(12, topic, 0, 0) });
    let ending = client.send(5, &it.ending(true));
    assert!(eventually(|| broker.memory_storage().waiting() > 0));
    let mut other = broker.client();
    assert!((0..50).all(|_| read(&mut other, topic, 0).0 == 0 && broker.memory_storage().waiting() == 1));
    assert!(eventually(|| {
        broker.memory_storage().commit();
        client.has_answer()
    }));
    assert_eq!((client.receive(ending).error_code, read(client, topic, 0)), (Code::NONE, (2, vec![])));
}

#[test]
fn idle_ids_leave_memory_and_open_transactions_are_limited() {
    let (broker, ref mut client, ref topic, _) = start(MemoryOptions::default(), &["memory.budget=67108864"]);
    let all =
        Vec::from_iter((0..200).map(|number| Producer::start(client, format!("{number:030000}").leak())));
    let open = all.iter().take_while(|it| it.add(client, 3, topic, &[0]) == [Code::NONE]).count();
    assert_eq!(open, 100);
    let mut other = broker.client();
    let _ = other.send(12, &all[open].sending(12, topic, 0, 0));
    other.expect_close();
    assert_eq!(all[1].add(client, 3, topic, &[1]), [Code::NONE], "open transactions can still grow");
    all[0].end(client, 3, true).unwrap();
    assert_eq!(all[open].send(client, 12, topic, 0, 0), Ok(1));
}

#[test]
fn transactions_that_have_used_up_their_memory_can_end_one_by_one() {
    let (_broker, ref mut client, ..) = start(MemoryOptions::default(), &["memory.budget=32MiB"]);
    let topic = crate::support::create(client, "wide", 1000);
    let partitions = Vec::from_iter(0..1000);
    let mut open =
        Vec::from_iter((0..16).map(|number| (Producer::start(client, format!("{number}").leak()), 0)));
    let mut refusals = 0;
    while !open.is_empty() {
        let mut has_progress = false;
        for (producer, added) in &mut open {
            let is_added = producer.add(client, 3, &topic, &partitions[*added..][..250])[0] == Code::NONE;
            *added += if is_added { 250 } else { 0 };
            has_progress = has_progress || is_added;
            refusals += usize::from(!is_added);
        }
        assert!(has_progress, "{} transactions wait for each other", open.len());
        open.retain(|(producer, added)| *added < 1000 || producer.end(client, 3, true).is_err());
    }
    assert!(refusals > 0, "the limit was not reached");
}

#[test]
fn operators_list_and_describe() {
    let (_broker, ref mut client, ref topic, clock) = usual();
    let [old, young, done] = ["alt-ä", "young", "done"].map(|name| Producer::start(client, name));
    old.add(client, 3, topic, &[1, 0]);
    clock.advance(Duration::from_secs(10));
    young.send(client, 12, topic, 0, 0).unwrap();
    done.end(client, 5, false).unwrap();
    let found = describe(client, old.name);
    assert_eq!(
        (found.producer_id, found.transaction_start_time_ms, found.transaction_timeout_ms),
        (old.id, CREATED, 60_000)
    );
    assert_eq!((&*found.topics[0].topic, &found.topics[0].partitions[..]), ("t", &[0, 1][..]));
    let all = ListTransactionsRequest::default;
    let pattern =
        |text: &str| ListTransactionsRequest { transactional_id_pattern: Some(text.into()), ..all() };
    let states = ListTransactionsRequest {
        state_filters: vec!["Ongoing".into(), "Dead".into(), "Odd".into()],
        ..all()
    };
    assert_eq!(client.call(0, &states).unknown_state_filters, ["Odd"]);
    assert_eq!(client.call(2, &pattern("(")).error_code, Code::INVALID_REGULAR_EXPRESSION);
    for (version, request, expected) in [
        (0, all(), vec![old, done, young]),
        (0, states, vec![old, young]),
        (0, ListTransactionsRequest { producer_id_filters: vec![done.id], ..all() }, vec![done]),
        (1, ListTransactionsRequest { duration_filter: 5000, ..all() }, vec![old]),
        (2, pattern("alt-.|you"), vec![old]),
    ] {
        let found = client.call(version, &request).transaction_states;
        assert!(
            found.iter().map(|it| &*it.transactional_id).eq(expected.iter().map(|it| it.name)),
            "{request:?}: {found:?}"
        );
    }
}

#[test]
fn operators_end_hanging_transactions_and_cannot_tear_others() {
    for version in 0..=2 {
        let (broker, ref mut client, ref topic, _) = usual();
        let live = Producer::start(client, "a");
        let foreign = Producer { name: "", id: 5000, epoch: 3 };
        let bytes = foreign.batch(0);
        let log = broker.broker().topics().named("t").unwrap().partitions[0].clone();
        drop(broker.storage().appender().0.append(
            log.clone(),
            Produced {
                header: BatchHeader::parse(&bytes).unwrap(),
                bytes,
                stamp: Stamp::Keep,
                order_view: None,
            },
        ));
        assert_eq!([0, 1].map(|partition| live.send(client, 12, topic, partition, 0)), [Ok(1), Ok(0)]);
        let topics =
            vec![TopicRequest { name: "t".into(), partition_indexes: vec![0], ..Default::default() }];
        let found = client.call(0, &DescribeProducersRequest { topics, ..Default::default() });
        assert!(
            found.topics[0].partitions[0]
                .active_producers
                .iter()
                .map(|it| it.current_txn_start_offset)
                .eq([0, 1])
        );
        let mut mark = |it: Producer, commits| {
            client.call(version, &it.marking("t", commits)).markers[0].topics[0].partitions[0].error_code
        };
        assert_eq!(
            [mark(Producer { epoch: 2, ..foreign }, false), mark(live, true)],
            [Code::INVALID_PRODUCER_EPOCH, Code::INVALID_TXN_STATE]
        );
        assert_eq!([foreign, foreign, live].map(|it| mark(it, false)), [Code::NONE; 3]);
        assert_eq!([read(client, topic, 0), read(client, topic, 1)], [(4, vec![0, 1]), (2, vec![0])]);
        assert_eq!(live.end(client, 5, true), Err(Code::PRODUCER_FENCED));
    }
}

#[test]
fn only_an_unused_id_gets_epoch_0_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(CREATED));
    let setup = Setup { clock: clock.clone(), ..Setup::default() };
    let before = Producer::start(&mut TestBroker::in_directory_with(dir.path(), &setup).client(), "idle");
    clock.advance(Duration::from_secs(60));
    let broker = TestBroker::in_directory_with(dir.path(), &setup);
    let client = &mut broker.client();
    let idle = Producer::start(client, "idle");
    let unused = Producer::start(client, "unused");
    assert_ne!(idle.id, before.id);
    assert_eq!((before.epoch, idle.epoch, unused.epoch), (0, 1, 0));
    let topic = &create(client, "t", 1);
    assert_eq!(idle.send(client, 12, topic, 0, 0), Ok(0));
    assert_eq!(before.end(client, 5, true).err(), Some(Code::PRODUCER_FENCED));
    idle.end(client, 5, true).unwrap();
    assert_eq!(read(client, topic, 0), (2, vec![]));
}

#[test]
fn a_start_reports_a_hanging_transaction_until_it_is_aborted() {
    let dir = tempfile::tempdir().unwrap();
    let foreign = Producer { name: "", id: 5000, epoch: 3 };
    {
        let broker = TestBroker::in_directory(dir.path(), &[]);
        create(&mut broker.client(), "t", 1);
        let bytes = foreign.batch(0);
        let log = broker.broker().topics().named("t").unwrap().partitions[0].clone();
        let batch = Produced {
            header: BatchHeader::parse(&bytes).unwrap(),
            bytes,
            stamp: Stamp::Keep,
            order_view: None,
        };
        let (appender, _deliveries) = broker.storage().appender();
        drop(appender.append(log.clone(), batch));
        assert!(eventually(|| log.bounds().high_watermark.0 > 0));
    }
    let broker = TestBroker::in_directory(dir.path(), &[]);
    assert_eq!(broker.cases("transaction-hanging"), ["t-0: its producer id is 5000"]);
    broker.client().call(1, &foreign.marking("t", false));
    assert_eq!(broker.cases("transaction-hanging"), [""; 0]);
}
