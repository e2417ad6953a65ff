//! Which member of a share group gets which records, and in how many bytes.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::io::Read;

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        delete_topics::DeleteTopicsRequest,
        share_fetch::{FetchPartition, PartitionData, ShareFetchRequest},
    },
};
use ottla_records::{Batches, Compression, RecordBatch, recompress};
use ottla_storage::{Random, SeededRandom};
use ottla_testing_internal::TestBroker;

use crate::{
    share_groups::{ACCEPT, Member, RELEASE, acquired, configure, heartbeat},
    support::{Topic, batch, create_with, produce},
};

const WORK_QUEUE: [(&str, &str); 1] = [("share.work.queue.enable", "true")];

/// The topic `t`, with this batch in each partition.
fn filled(broker: &TestBroker, partitions: i32, batch: &bytes::Bytes) -> Topic {
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", partitions, &[("retention.ms", "-1")]);
    (0..partitions).for_each(|index| _ = produce(&mut client, 9, &topic, index, batch));
    topic
}

/// Fetches from the partitions 0 and 1, and returns those that give records.
fn fetch_both(member: &mut Member, max_records: i32) -> Vec<i32> {
    let mut request = member.request(&[], max_records, 0);
    request.topics[0].partitions.push(FetchPartition { partition_index: 1, ..Default::default() });
    let partitions = member.client.call(2, &request).responses.into_iter().flat_map(|it| it.partitions);
    partitions.filter(|it| !acquired(it).is_empty()).map(|it| it.partition_index).collect()
}

/// The offset and the value of each record in a response.
fn sent(partition: PartitionData, codec: Compression) -> Vec<(i64, String)> {
    let (Records::Bytes(bytes), mut all) = (partition.records, Vec::new()) else { panic!("no records") };
    for batch in Batches::new(bytes).map(Result::unwrap) {
        batch.check_crc().unwrap();
        assert_eq!(batch.header().compression(), Ok(codec));
        let batch = RecordBatch::parse(recompress(&batch, Compression::None, 1 << 30).unwrap()).unwrap();
        let records = batch.records().unwrap().map(Result::unwrap);
        all.extend(records.map(|it| (it.offset.0, String::from_utf8_lossy(it.value.unwrap()).into_owned())));
    }
    all
}

#[test]
fn each_member_has_all_partitions_but_one_fetch_takes_only_its_part() {
    let broker = TestBroker::start(&[]);
    let topic = filled(&broker, 2, &batch(&["a"]));
    configure(&mut broker.client(), &[]);
    let [mut one, _other] = ["one", "other"].map(|id| {
        let mut member = Member::join(&broker, id, &topic);
        let assignment = member.client.call(1, &heartbeat(id, &topic, 0)).assignment.unwrap();
        assert_eq!(assignment.topic_partitions[0].partitions, [0, 1]);
        fetch_both(&mut member, 0);
        member
    });
    assert_eq!([fetch_both(&mut one, 500), fetch_both(&mut one, 500)], [[0], [1]]);
}

#[test]
fn members_begin_at_different_partitions_and_take_long_backlogs_in_turn() {
    let broker = TestBroker::start(&[]);
    let topic = filled(&broker, 2, &batch(&["a"]));
    let mut client = broker.client();
    (0..20).for_each(|index| _ = produce(&mut client, 9, &topic, index % 2, &batch(&["a"])));
    configure(&mut client, &[]);
    let mut members = ["one", "other"].map(|id| Member::join(&broker, id, &topic));
    for (offset, expected) in [(0, [0, 1]), (1, [1, 0]), (2, [0, 1])] {
        for (member, index) in members.iter_mut().zip(expected) {
            assert_eq!(fetch_both(member, 1), [index]);
            let mut accept = member.request(&[(offset..=offset, ACCEPT)], 0, 0);
            accept.topics[0].partitions[0].partition_index = index;
            let answered = member.client.call(2, &accept);
            assert_eq!(answered.responses[0].partitions[0].acknowledge_error_code, ErrorCode::NONE);
        }
    }
}

#[test]
fn a_worker_gets_more_jobs_as_it_answers_but_leaves_others_their_part() {
    let broker = TestBroker::start(&[]);
    let topic = filled(&broker, 1, &batch(&["x"; 42]));
    configure(&mut broker.client(), &WORK_QUEUE);
    let [mut quick, mut slow] = ["quick", "slow"].map(|id| Member::join(&broker, id, &topic));
    assert_eq!((slow.take(500), slow.take(500)), (vec![(0, 0, 1)], vec![]));
    for (first, last) in [(1, 1), (2, 5), (6, 21), (22, 31), (32, 36)] {
        assert_eq!(quick.take(500), [(first, last, 1)]);
        assert_eq!(quick.answer(&[(first..=last, ACCEPT)]), ErrorCode::NONE);
    }
    let exact = ShareFetchRequest { share_acquire_mode: 1, ..slow.request(&[], 3, 0) };
    assert_eq!(acquired(&slow.client.call(2, &exact).responses[0].partitions[0]), [(37, 37, 1)]);
}

#[test]
fn a_retry_sends_only_its_own_records_in_any_codec() {
    let random = SeededRandom::new(1);
    let values = Vec::from_iter((0..600).map(|_| random.next_u64().to_string()));
    let whole = RecordBatch::parse(batch(&Vec::from_iter(values.iter().map(String::as_str)))).unwrap();
    for codec in
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        let broker = TestBroker::in_memory(&[]);
        let stored = recompress(&whole, codec, 1 << 30).unwrap();
        let topic = filled(&broker, 1, &stored);
        let mut client = broker.client();
        (0..2).for_each(|_| _ = produce(&mut client, 9, &topic, 0, &stored));
        configure(&mut client, &[]);
        let mut member = Member::join(&broker, "m", &topic);
        assert_eq!(member.send(&[], 2000, 0).records.len(), 3 * stored.len());
        let retried = member.send(&[(7..=8, RELEASE), (599..=599, RELEASE), (1200..=1200, RELEASE)], 2000, 0);
        assert_eq!(sent(retried, codec), [7, 8, 599, 1200].map(|it| (it, values[it as usize % 600].clone())));
    }
}

#[test]
fn single_jobs_of_a_compressed_batch_come_from_an_excerpt() {
    let random = SeededRandom::new(1);
    let values = Vec::from_iter((0..1000).map(|_| random.next_u64().to_string()));
    let whole = RecordBatch::parse(batch(&Vec::from_iter(values.iter().map(String::as_str)))).unwrap();
    let broker = TestBroker::in_memory(&[]);
    let topic = filled(&broker, 1, &recompress(&whole, Compression::Zstd, 1 << 30).unwrap());
    configure(&mut broker.client(), &[]);
    let mut members = ["one", "other"].map(|id| Member::join(&broker, id, &topic));
    for (offset, value) in values.iter().enumerate().take(20) {
        let member = &mut members[offset % 2];
        let exact = ShareFetchRequest { share_acquire_mode: 1, ..member.request(&[], 1, 0) };
        let partition = member.client.call(2, &exact).responses.remove(0).partitions.remove(0);
        // Only an excerpt gives uncompressed records.
        let codec = if offset == 0 { Compression::Zstd } else { Compression::None };
        assert_eq!(sent(partition, codec), [(offset as i64, value.clone())]);
    }
}

#[test]
fn a_connection_is_idle_only_without_locks() {
    let broker = TestBroker::start(&["connections.max.idle.ms=1000"]);
    let topic = filled(&broker, 1, &batch(&["a"]));
    configure(&mut broker.client(), &[]);
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take(1), [(0, 0, 1)]);
    let mut later = Member::join(&broker, "later", &topic);
    assert_eq!(later.take_now(), []);
    assert_eq!(later.client.stream().read(&mut [0]).unwrap(), 0);
    assert_eq!(member.answer(&[(0..=0, ACCEPT)]), ErrorCode::NONE);
    assert_eq!(member.client.stream().read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_group_gets_the_first_records_of_a_topic_that_is_newer_than_its_subscription() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for expected in [&[][..], &[0, 1], &[0, 1]] {
        let topic = filled(&broker, 2, &batch(&["a"]));
        assert_eq!(fetch_both(&mut Member::join(&broker, "m", &topic), 500), expected);
        let delete =
            DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 60_000, ..Default::default() };
        assert_eq!(client.call(5, &delete).responses[0].error_code, ErrorCode::NONE);
    }
}

#[test]
fn a_fetch_without_bytes_gets_no_record() {
    let broker = TestBroker::start(&[]);
    let topic = filled(&broker, 1, &batch(&["a"]));
    configure(&mut broker.client(), &[]);
    let mut member = Member::join(&broker, "m", &topic);
    let topics = [-1, 0, 1].map(|max_bytes| {
        let request = ShareFetchRequest { max_bytes, ..member.request(&[], 500, 0) };
        member.client.call(2, &request).responses.len()
    });
    assert_eq!(topics, [0, 0, 1]);
}
