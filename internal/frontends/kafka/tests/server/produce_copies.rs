//! Produce requests whose batches keep their offsets.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, KEEP_OFFSETS, Records,
    messages::fetch::{FetchPartition, FetchRequest, FetchTopic},
};
use ottla_records::{
    BatchHeader, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs,
    batch::{LAST_OFFSET_DELTA_AT, RECORD_COUNT_AT},
    control::commit_batch,
    copied::{BATCHES_MAX, gap, gap_marker},
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{Topic, batch, builder, create, partitions, patched, produce, produce_request};

fn at(offset: i64) -> Bytes {
    builder(&["a", "b"]).base_offset(Offset(offset)).build().unwrap()
}

pub fn copy(client: &mut TestClient, topic: &Topic, batches: &[Bytes]) -> Result<i64, ErrorCode> {
    let mut request = produce_request(12, topic, &[(0, batches.concat().into())]);
    request.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
    let answer = partitions(client.call(12, &request)).remove(0);
    if answer.error_code.is_none() { Ok(answer.base_offset) } else { Err(answer.error_code) }
}

#[test]
fn copies_must_continue_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let memory = TestBroker::start(&[]);
    let local = TestBroker::in_directory(dir.path(), &[]);
    for client in [&mut memory.client(), &mut local.client()] {
        let topic = &create(client, "t", 1);
        let misplaced = Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(
            copy(
                client,
                topic,
                &[gap(Offset(0), 9, TimestampMs(1)), gap_marker(Offset(9), TimestampMs(1)), at(10)]
            ),
            Ok(0)
        );
        assert_eq!(copy(client, topic, &[at(10)]), misplaced);
        assert_eq!(copy(client, topic, &[at(13)]), misplaced);
        assert_eq!(copy(client, topic, &[at(12), at(15)]), misplaced);
        // A producer takes exactly the offsets of the first batch. The second must not hide that.
        assert_eq!(produce(client, 12, topic, 0, &batch(&["x", "y"])).base_offset, 14);
        assert_eq!(copy(client, topic, &[at(14), at(16)]), misplaced);
        assert_eq!(copy(client, topic, &[at(16)]), Ok(16));
    }
}

#[test]
fn invalid_copies_append_nothing() {
    let broker = TestBroker::start(&[]);
    let client = &mut broker.client();
    let topic = &create(client, "t", 1);
    let id = ProducerId(0);
    let epoch = ProducerEpoch(0);
    for invalid in [
        vec![commit_batch(Offset(2), LeaderEpoch::NONE, TimestampMs::NONE, (id, epoch), 0)],
        vec![builder(&["a"]).base_offset(Offset(2)).producer(id, epoch, Sequence(0)).build().unwrap()],
        vec![patched(&at(2), LAST_OFFSET_DELTA_AT, 0_i32.to_be_bytes())],
        vec![patched(&at(2), RECORD_COUNT_AT, 1_i32.to_be_bytes())],
        vec![at(2).slice(..70)],
        vec![gap(Offset(2), i32::MAX, TimestampMs::NONE)],
        (1..=BATCHES_MAX as i64).map(|index| at(2 * index)).collect(),
    ] {
        let refusal = copy(client, topic, &[vec![at(0)], invalid].concat());
        assert!(
            matches!(refusal, Err(ErrorCode::INVALID_RECORD | ErrorCode::CORRUPT_MESSAGE)),
            "{refusal:?}"
        );
    }
    assert_eq!(copy(client, topic, &[at(0)]), Ok(0));
}

#[test]
fn a_fetch_starts_with_an_empty_batch_only_at_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let client = &mut broker.client();
    let topic = &create(client, "t", 1);
    let five = |start| gap(Offset(start), 5, TimestampMs::NONE);
    assert_eq!(copy(client, topic, &[five(0), five(5), at(10), five(12)]), Ok(0));
    let firsts = [0, 7, 12].map(|fetch_offset| {
        let partitions = vec![FetchPartition { fetch_offset, partition_max_bytes: 1, ..Default::default() }];
        let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
        let response = client.call(12, &FetchRequest { topics, ..Default::default() });
        let Records::Bytes(bytes) = &response.responses[0].partitions[0].records else {
            panic!("{response:?}")
        };
        BatchHeader::parse(bytes).unwrap().base_offset.0
    });
    assert_eq!(firsts, [10, 10, 12]);
}
