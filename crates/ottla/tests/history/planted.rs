//! Tests the checker: each rule must catch a broker that is broken on purpose.
//!
//! A layer between the clients and a real broker plants the fault. The clients follow a script on one thread, so
//! each test can name exactly the rules that its fault violates.

use std::{
    any::Any,
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_records::DeleteRecordsRequest,
        end_txn::{EndTxnRequest, EndTxnResponse},
        fetch::{AbortedTransaction, FetchRequest, FetchResponse, PartitionData},
        list_offsets::ListOffsetsResponse,
        offset_fetch::OffsetFetchResponse,
        produce::ProduceRequest,
        txn_offset_commit::TxnOffsetCommitRequest,
    },
};
use ottla_records::{BatchMut, Offset, ProducerEpoch, ProducerId, RecordBatch, Sequence};
use ottla_storage_files::watermark::WAL_MARK;
use ottla_testing_internal::Op;

use super::{
    check::{Rule, check},
    connection::{Delivery, Target},
    consumer::batches,
    events::{Batch, COMPACTED, Event, History, ORDERED, RecordId, VIEW},
    machine::{Durability, Machine},
    plan::{Ending, Step},
    producer::Producer,
    requests::Protocol,
    workload::{PARTITIONS, conclude, create_topics, read_everything},
};

#[test]
fn no_fault() {
    expect(&[], |_| {});
}

#[test]
fn deletes_one_record_too_many() {
    expect(
        &[Rule::LostWrite],
        on(|request: &mut DeleteRecordsRequest| request.topics[0].partitions[0].offset += 1),
    );
}

#[test]
fn aborts_instead_of_committing() {
    let rules = [Rule::LostWrite, Rule::SkippedOffset, Rule::LostOffset];
    // The other producer is the zombie.
    expect(
        &rules,
        on(|request: &mut EndTxnRequest| {
            request.committed &= request.transactional_id.as_str() != "producer-1"
        }),
    );
}

#[test]
fn ignores_sequence_numbers() {
    let fault = |request: &mut ProduceRequest| {
        if request.transactional_id.is_none() {
            let records = &mut request.topic_data[0].partition_data[0].records;
            let batch = batches(records).remove(0);
            let header = batch.header().with_producer(ProducerId(-1), ProducerEpoch(-1), Sequence(-1));
            *records = Bytes::from([&header.to_bytes()[..], batch.payload()].concat()).into();
        }
    };
    expect(&[Rule::Duplicate], on(fault));
}

#[test]
fn forgets_aborted_transactions() {
    expect(&[Rule::AbortedRead], on_fetched(|data| data.aborted_transactions = None));
}

#[test]
fn ignores_the_isolation_level() {
    expect(
        &[Rule::AbortedRead, Rule::OpenRead],
        on(|request: &mut FetchRequest| request.isolation_level = 0),
    );
}

#[test]
fn returns_batches_in_reverse() {
    expect(&[Rule::NonMonotonicPoll], on_plain_batches(|batches| batches.reverse()));
}

#[test]
fn skips_a_batch_once() {
    let fetches = AtomicI64::new(0);
    let fault = |batches: &mut Vec<RecordBatch>| {
        if fetches.fetch_add(1, Ordering::Relaxed) == 0 {
            batches.remove(0);
        }
    };
    expect(&[Rule::SkippedOffset], on_plain_batches(fault));
}

#[test]
fn aborts_in_one_partition() {
    let fault = |data: &mut PartitionData| {
        let abort = |batch: &RecordBatch| AbortedTransaction {
            producer_id: batch.header().producer_id.0,
            first_offset: batch.header().base_offset.0,
            ..Default::default()
        };
        if data.partition_index == 1 {
            data.aborted_transactions = Some(batches(&data.records).iter().map(abort).collect());
        }
    };
    expect(&[Rule::SkippedOffset, Rule::TornTransaction], on_fetched(fault));
}

#[test]
fn shows_offsets_before_the_commit() {
    let last = AtomicI64::new(-1);
    expect(&[Rule::UncommittedOffset], |message| {
        if let Some(request) = message.downcast_ref::<TxnOffsetCommitRequest>() {
            let number = request.topics[0].partitions[0].committed_metadata.as_ref().unwrap();
            last.fetch_max(number.as_str().parse().unwrap(), Ordering::Relaxed);
        } else if let Some(response) = message.downcast_mut::<OffsetFetchResponse>() {
            let found = &mut response.topics[0].partitions[0];
            if found.committed_offset >= 0 {
                found.metadata = Some(last.load(Ordering::Relaxed).to_string().into());
            }
        }
    });
}

#[test]
fn commits_offsets_for_another_group() {
    expect(
        &[Rule::LostOffset],
        on(|request: &mut TxnOffsetCommitRequest| request.group_id = "another".into()),
    );
}

#[test]
fn acknowledges_an_abort_and_does_nothing() {
    expect(&[Rule::HangingTransaction], |message| {
        if let Some(request) = message.downcast_mut::<EndTxnRequest>().filter(|request| !request.committed) {
            request.transactional_id = "unknown".into();
        } else if let Some(response) = message.downcast_mut::<EndTxnResponse>()
            && response.error_code == ErrorCode::INVALID_PRODUCER_ID_MAPPING
        {
            response.error_code = ErrorCode::NONE;
        }
    });
}

#[test]
fn acknowledges_the_commit_of_a_zombie() {
    expect(&[Rule::WrongAnswer], on(|response: &mut EndTxnResponse| response.error_code = ErrorCode::NONE));
}

#[test]
fn compacts_correctly() {
    expect_after_removing(&[], &[0, 1, 2, 5]);
}

#[test]
fn lets_an_aborted_record_replace_the_last_value() {
    expect_after_removing(&[Rule::LostWrite, Rule::SkippedOffset], &[0, 1, 2, 3]);
}

#[test]
fn removes_a_tombstone_before_its_value() {
    expect_after_removing(&[Rule::RevivedValue], &[1]);
}

#[test]
fn swaps_two_partitions_in_the_view() {
    expect_in_view(&[Rule::OvertakenWrite], on_view(|batches| swap(batches, 0, 1)));
}

#[test]
fn swaps_two_batches_of_a_partition_in_the_view() {
    expect_in_view(&[Rule::OvertakenWrite, Rule::ReorderedPartition], on_view(|batches| swap(batches, 1, 2)));
}

#[test]
fn loses_a_view_batch() {
    expect_in_view(
        &[Rule::MissingViewBatch],
        on_view(|batches| batches.retain(|it| it.header().base_offset.0 != 1)),
    );
}

#[test]
fn acknowledges_before_the_view_batch_is_readable() {
    let is_first = AtomicBool::new(true);
    let layer = on(|response: &mut ListOffsetsResponse| {
        let topic = &mut response.topics[0];
        topic.partitions[0].offset -=
            i64::from(*topic.name == *VIEW.0 && is_first.swap(false, Ordering::Relaxed));
    });
    expect_in_view(&[Rule::LateViewBatch], layer);
}

/// Tests the power cuts themselves.
#[test]
fn never_syncs_its_batches() {
    let mut machine = Machine::new(Durability::Fsync);
    machine.options.wal_file_bytes = 512 << 10;
    machine.options.checkpoint_interval = Duration::from_secs(3600);
    let uptime = machine.run(|target, history| {
        let connection = &mut target.connect();
        let mut producer = Producer::new(0, Protocol::Idempotent);
        create_topics(connection);
        producer.planner.send(None, (PARTITIONS[0], 0));
        producer.finish(connection, history);
    });
    let end = uptime.steps_from(uptime.events.len())[0];
    let is_caught = |seed| {
        let mut machine = uptime.cut(end, seed, &|op, path| {
            matches!(op, Op::Write { at: 1.., .. }) && path.extension().is_some_and(|of| of == "wal")
        });
        // With its watermark, the broker would notice the loss itself, and refuse to start.
        machine.image.remove(WAL_MARK);
        let events = machine.run(|target, history| conclude(&mut target.connect(), history)).events;
        check(&events).contains_key(&Rule::LostWrite)
    };
    assert!((0..20).any(is_caught));
}

/// Runs the script through `layer`, and expects violations of exactly these rules.
#[track_caller]
fn expect(rules: &[Rule], layer: impl Fn(&mut dyn Any) + Sync) {
    let uptime = Machine::new(Durability::Fsync).run(|target, history| {
        let target = Target { layer: &layer, ..target };
        script(target, history);
        let patience = if rules.contains(&Rule::HangingTransaction) {
            Duration::from_millis(100)
        } else {
            target.patience
        };
        conclude(&mut Target { patience, ..target }.connect(), history);
    });
    let anomalies = check(&uptime.events);
    assert!(anomalies.keys().eq(rules), "expected {rules:?}, found {anomalies:#?}");
}

/// Hides these offsets of a compacted log. One key has a value at 0 and a tombstone at 1. Another one has values at 2 and 3,
/// and an aborted one at 5.
#[track_caller]
fn expect_after_removing(rules: &[Rule], offsets: &[i64]) {
    let layer = on_fetched(|data| {
        let kept = batches(&data.records)
            .into_iter()
            .filter(|batch| !offsets.contains(&batch.header().base_offset.0));
        data.records = kept.flat_map(RecordBatch::into_bytes).collect::<Bytes>().into();
    });
    let uptime = Machine::new(Durability::Fsync).run(|target, history| {
        let connection = &mut Target { layer: &layer, ..target }.connect();
        create_topics(connection);
        let mut producer = Producer::new(0, Protocol::V2);
        for (numbers, ending) in [(&[2, 9, 1, 8][..], Ending::Commit), (&[22], Ending::Abort)] {
            let txn = producer.planner.begin(&[], false);
            for &number in numbers {
                let records = vec![RecordId { producer: 0, number }];
                producer.planner.steps.push_back(Step::Send(Batch {
                    partition: COMPACTED,
                    txn: Some(txn),
                    records,
                    padding: 1,
                }));
            }
            producer.planner.end(txn, ending, COMPACTED);
        }
        producer.save(history);
        conclude(connection, history);
        read_everything(connection, history);
    });
    let anomalies = check(&uptime.events);
    assert!(anomalies.keys().eq(rules), "expected {rules:?}, found {anomalies:#?}");
}

/// Writes one batch to the first partition of the ordered topic, and then two to the second.
#[track_caller]
fn expect_in_view(rules: &[Rule], layer: impl Fn(&mut dyn Any) + Sync) {
    let uptime = Machine::new(Durability::Fsync).run(|target, history| {
        let connection = &mut Target { layer: &layer, ..target }.connect();
        create_topics(connection);
        let mut producer = Producer::new(0, Protocol::Idempotent);
        for (number, index) in [(0, 0), (1, 1), (2, 1)] {
            let partition = (ORDERED, index);
            let records = vec![RecordId { producer: 0, number }];
            producer.planner.steps.push_back(Step::Send(Batch { partition, txn: None, records, padding: 1 }));
        }
        producer.finish(connection, history);
        read_everything(connection, history);
        conclude(connection, history);
    });
    let anomalies = check(&uptime.events);
    assert!(anomalies.keys().eq(rules), "expected {rules:?}, found {anomalies:#?}");
}

/// A layer that changes the fetches of the view that return all its three batches.
fn on_view(change: impl Fn(&mut Vec<RecordBatch>) + Sync) -> impl Fn(&mut dyn Any) + Sync {
    on_fetched(move |data| {
        let mut batches = batches(&data.records);
        if batches.len() == 3 {
            change(&mut batches);
            data.records = batches.into_iter().flat_map(RecordBatch::into_bytes).collect::<Bytes>().into();
        }
    })
}

/// Lets two batches of one record each exchange their places.
fn swap(batches: &mut [RecordBatch], one: usize, other: usize) {
    batches.swap(one, other);
    for (offset, batch) in (0..).zip(batches) {
        let mut bytes = batch.bytes().to_vec();
        BatchMut::parse(&mut bytes).unwrap().set_base_offset(Offset(offset));
        *batch = RecordBatch::parse(bytes.into()).unwrap();
    }
}

fn script(target: Target<'_>, history: &History) {
    let connection = &mut target.connect();
    create_topics(connection);

    let mut idempotent = Producer::new(0, Protocol::Idempotent);
    (0..4).for_each(|_| idempotent.planner.send(None, (PARTITIONS[0], 0)));
    connection.delivery = Delivery::Repeated;
    idempotent.finish(connection, history);
    connection.delivery = Delivery::Once;
    history.record(Event::Deleting { partition: PARTITIONS[0], before: 1 });
    connection.delete_records(PARTITIONS[0], 1).unwrap();

    for (number, endings) in [(2, &[Ending::Fence][..]), (1, &[Ending::Commit, Ending::Abort])] {
        let mut producer = Producer::new(number, Protocol::V2);
        for ending in endings {
            let txn = producer.planner.begin(&[(PARTITIONS[1], 0), (PARTITIONS[2], 0)], true);
            producer.finish(connection, history);
            read_everything(connection, history);
            producer.planner.end(txn, *ending, PARTITIONS[1]);
            producer.finish(connection, history);
        }
    }
}

/// A layer that changes the messages of one type.
fn on<M: 'static>(change: impl Fn(&mut M) + Sync) -> impl Fn(&mut dyn Any) + Sync {
    move |message| message.downcast_mut().into_iter().for_each(&change)
}

fn on_fetched(change: impl Fn(&mut PartitionData) + Sync) -> impl Fn(&mut dyn Any) + Sync {
    on(move |response: &mut FetchResponse| change(&mut response.responses[0].partitions[0]))
}

/// A layer that changes fetches of several batches outside transactions.
fn on_plain_batches(change: impl Fn(&mut Vec<RecordBatch>) + Sync) -> impl Fn(&mut dyn Any) + Sync {
    on_fetched(move |data| {
        let mut batches = batches(&data.records);
        if batches.len() > 1 && !batches[0].header().is_transactional() {
            change(&mut batches);
            data.records = batches.into_iter().flat_map(RecordBatch::into_bytes).collect::<Bytes>().into();
        }
    })
}
