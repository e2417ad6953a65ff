//! The records of `__consumer_offsets`. The suite `burrow` in `compat/` reads them with Kafka's own formatters.

use std::collections::BTreeMap;

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        delete_groups::DeleteGroupsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        offset_commit::OffsetCommitRequestPartition,
    },
};
use ottla_records::{Batches, Offset, TimestampMs};
use ottla_storage::{ReadRequest, TimeQuery};
use ottla_testing_internal::{TestBroker, TestClient, eventually};

use super::internal_topics::end;
use crate::{
    members::{alone, broker, broker_with, commit, commit_one, committing, enter, offset, subscription},
    support::create,
};

const TOPIC: &str = "__consumer_offsets";

/// Follows the topic like a lag monitor.
#[derive(Default)]
struct Reader {
    position: i64,
    epoch: Option<i32>,
    values: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Reader {
    fn until(&mut self, client: &mut TestClient, holds: impl Fn(&Self) -> bool) {
        assert!(eventually(|| {
            while self.fetch(client) > self.position && !holds(self) {}
            holds(self)
        }));
    }

    /// Returns the end of the log.
    fn fetch(&mut self, client: &mut TestClient) -> i64 {
        let partitions = vec![FetchPartition {
            fetch_offset: self.position,
            last_fetched_epoch: self.epoch.unwrap_or(-1),
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        }];
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..FetchTopic::default() }];
        let request = FetchRequest {
            topics,
            min_bytes: 1,
            max_wait_ms: i32::MAX,
            isolation_level: 1,
            ..FetchRequest::default()
        };
        let answer = client.call(12, &request).responses.remove(0).partitions.remove(0);
        assert_eq!((answer.error_code, answer.diverging_epoch.epoch), (ErrorCode::NONE, -1));
        let Records::Bytes(bytes) = answer.records else { panic!("{:?}", answer.records) };
        for batch in Batches::new(bytes).map(Result::unwrap) {
            batch.check_crc().unwrap();
            self.epoch = Some(batch.header().leader_epoch.0);
            for record in batch.records().unwrap().map(Result::unwrap) {
                assert!(record.offset.0 >= self.position);
                self.position = record.offset.0 + 1;
                match record.value {
                    Some(value) => self.values.insert(record.key.unwrap().into(), value.into()),
                    None => self.values.remove(record.key.unwrap()),
                };
            }
        }
        answer.high_watermark
    }

    /// The offset in a partition of `orders`, and the time of its commit.
    fn commit(&self, group: &str, partition: i32) -> Option<(i64, i64)> {
        let key = [&[0, 1][..], &text(group), &text("orders"), &partition.to_be_bytes()].concat();
        let value = self.values.get(&key)?.strip_prefix(&[0, 3]).unwrap();
        Some((i64::from_be_bytes(*value.first_chunk()?), i64::from_be_bytes(*value.last_chunk()?)))
    }

    fn offset(&self, group: &str, partition: i32) -> Option<i64> {
        self.commit(group, partition).map(|(offset, _)| offset)
    }

    fn group(&self, group: &str) -> &[u8] {
        &self.values[&[&[0, 2][..], &text(group)].concat()]
    }
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as i16).to_be_bytes(), text.as_bytes()].concat()
}

fn delete_group(client: &mut TestClient, group: &str) {
    let request = DeleteGroupsRequest { groups_names: vec![group.into()], ..DeleteGroupsRequest::default() };
    assert_eq!(client.call(2, &request).results[0].error_code, ErrorCode::NONE);
}

#[test]
fn a_reader_learns_all_offsets_and_then_only_the_changes() {
    let broker = broker();
    let mut client = broker.client();
    let mut reader = Reader::default();
    let orders = create(&mut client, "orders", 600);
    commit(
        &mut client,
        9,
        &committing(9, "wide", &orders, (0..600).map(|it| offset(it, it.into())).collect()),
    );
    commit_one(&mut client, "idle", &orders, 0, 7);
    let log = broker.broker().topics().named(TOPIC).unwrap().partitions[0].clone();
    reader.until(&mut client, |it| it.position == 603);
    assert!((0..600).all(|it| reader.offset("wide", it) == Some(it.into())));

    // Monitors tell a stalled group from a stopped one by such commits.
    let (_, first) = reader.commit("idle", 0).unwrap();
    assert!(eventually(|| broker.broker().clock().wall().0 > first));
    commit_one(&mut client, "idle", &orders, 0, 7);
    reader.until(&mut client, |it| it.commit("idle", 0) > Some((7, first)));
    assert_eq!(reader.position, 604);

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let find = |wanted| runtime.block_on(log.clone().find_by_time(wanted)).unwrap().map(|it| it.offset.0);
    let [earliest, future] = [0, i64::MAX].map(|time| TimeQuery::AtOrAfter(TimestampMs(time)));
    assert_eq!([earliest, TimeQuery::Greatest, future].map(find), [Some(0), Some(603), None]);
    let read = runtime.block_on(log.clone().read(ReadRequest::new(Offset(5), 1000))).unwrap();
    assert!(read.more && read.bytes() <= 1000);

    delete_group(&mut client, "wide");
    reader.until(&mut client, |it| it.values.len() == 2);
    assert_eq!((reader.position, reader.offset("idle", 0)), (604 + 601, Some(7)));
    let again = runtime.block_on(log.read_again(read.origin.clone(), 10, 100)).unwrap();
    assert_eq!(again, read.load(110).unwrap()[10..]);
}

#[test]
fn groups_of_both_protocols_show_their_members() {
    let broker = broker();
    let mut client = broker.client();
    let mut reader = Reader::default();
    create(&mut client, "orders", 2);
    let member = alone(&mut client, "old");
    enter(&mut client, "new", "m", &["orders"]);
    reader.until(&mut client, |it| it.values.len() == 2);
    let generation = member.generation.to_be_bytes();
    let id = text(&member.id);
    let head = [&[0, 1][..], &text("consumer"), &generation, &text("range"), &id, &[0, 0, 0, 1], &id];
    assert!(reader.group("old").starts_with(&head.concat()));
    assert!(reader.group("old").ends_with(&[&subscription(&["orders"])[..], b"\0\0\0\x03all"].concat()));
    let partitions = [2, 0, 1, 0].map(i32::to_be_bytes).concat();
    assert!(reader.group("new").ends_with(&[text("orders"), partitions].concat()));
}

#[test]
fn a_position_stays_valid_across_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut reader = Reader::default();
    let orders = create(&mut TestBroker::in_directory(dir.path(), &[]).client(), "orders", 2);
    for start in 0..2 {
        let broker = TestBroker::in_directory(dir.path(), &[]);
        let mut client = broker.client();
        commit_one(&mut client, "g", &orders, 0, start);
        reader.until(&mut client, |it| it.offset("g", 0) == Some(start));
        commit_one(&mut client, "g", &orders, 1, start);
    }
    assert_eq!(reader.offset("g", 1), Some(0), "the commit just before the restart");
}

#[test]
fn asking_for_the_end_builds_nothing_and_a_reader_up_to_that_end_learns_all_offsets() {
    let broker = broker();
    let mut client = broker.client();
    let mut reader = Reader::default();
    let orders = create(&mut client, "orders", 600);
    for group in ["a", "b"] {
        commit(&mut client, 9, &committing(9, group, &orders, (0..600).map(|it| offset(it, 7)).collect()));
    }
    let told = end(&mut client, TOPIC);
    assert_eq!(end(&mut client, TOPIC), told);
    let log = broker.broker().topics().named(TOPIC).unwrap().partitions[0].clone();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert_eq!(runtime.block_on(log.find_by_time(TimeQuery::Greatest)).unwrap(), None);

    let mut last_records = Reader { position: told - 50, ..Reader::default() };
    last_records.until(&mut client, |it| it.position == told);
    reader.until(&mut client, |it| it.position == told);
    assert_eq!((last_records.values.len(), reader.values.len()), (50, 1202));
    commit_one(&mut client, "a", &orders, 0, 8);
    reader.until(&mut client, |it| it.offset("a", 0) == Some(8));
    assert_eq!((reader.position, end(&mut client, TOPIC)), (told + 1, told + 1));
}

#[test]
fn the_memory_budget_does_not_limit_the_records() {
    let broker = broker_with(&["memory.budget=33554432"]);
    let mut client = broker.client();
    let mut reader = Reader::default();
    let orders = create(&mut client, "orders", 600);
    let large = |index| OffsetCommitRequestPartition {
        committed_metadata: Some("m".repeat(4000).into()),
        ..offset(index, 1)
    };
    for group in 0..15 {
        commit(&mut client, 9, &committing(9, &group.to_string(), &orders, (0..600).map(large).collect()));
    }
    reader.until(&mut client, |it| it.values.len() == 15 * 601);
    assert!(reader.values.values().map(Vec::len).sum::<usize>() > 32 << 20);
}
