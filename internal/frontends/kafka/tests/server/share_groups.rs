//! Share groups and dead letters.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::ops::RangeInclusive;

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic,
        },
        delete_groups::DeleteGroupsRequest,
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
        },
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
        share_fetch::{self, AcknowledgementBatch, PartitionData, ShareFetchRequest},
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};
use ottla_records::{
    Batches, Compression, NewRecord, RecordBatch, batch::LAST_OFFSET_DELTA_AT, convert::BatchFilter,
    recompress,
};
use ottla_storage::{Clock, StateStoreError, SystemClock};
use ottla_testing_internal::{TestBroker, TestClient, eventually};

use crate::{
    delete_records::delete,
    members::entering,
    produce_copies::copy,
    schedules::{scheduled, undecodable, zstd},
    support::{Topic, batch, builder, create, create_with, patched, produce},
    transactions::producer::Producer,
};

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;

/// The first offset, the last one, and the count of deliveries.
type Acquired = Vec<(i64, i64, i16)>;

/// A member that reads partition 0. Its group is `q`, unless it names another one.
pub struct Member {
    pub client: TestClient,
    group: String,
    id: &'static str,
    topic: Topic,
    epoch: i32,
}

pub fn heartbeat(id: &str, topic: &Topic, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let group_id = "q".into();
    let subscribed_topic_names = Some(vec![topic.name.into()]);
    ShareGroupHeartbeatRequest {
        group_id,
        member_id: id.into(),
        member_epoch,
        subscribed_topic_names,
        ..Default::default()
    }
}

impl Member {
    pub fn join(broker: &TestBroker, id: &'static str, topic: &Topic) -> Self {
        Self::join_through(broker.client(), id, topic)
    }

    pub fn join_through(client: TestClient, id: &'static str, topic: &Topic) -> Self {
        Self::join_group(client, "q", id, topic)
    }

    pub fn join_group(mut client: TestClient, group: &str, id: &'static str, topic: &Topic) -> Self {
        let group = group.to_owned();
        let request =
            ShareGroupHeartbeatRequest { group_id: group.clone().into(), ..heartbeat(id, topic, 0) };
        let joined = client.call(1, &request);
        assert_eq!(joined.assignment.unwrap().topic_partitions[0].topic_id, topic.id);
        Self { client, group, id, topic: topic.clone(), epoch: 0 }
    }

    pub fn request(
        &mut self,
        answers: &[(RangeInclusive<i64>, i8)],
        max_records: i32,
        max_wait_ms: i32,
    ) -> ShareFetchRequest {
        let batches = answers.iter().map(|(offsets, kind)| AcknowledgementBatch {
            first_offset: *offsets.start(),
            last_offset: *offsets.end(),
            acknowledge_types: vec![*kind],
            ..Default::default()
        });
        let partitions = vec![share_fetch::FetchPartition {
            acknowledgement_batches: batches.collect(),
            ..Default::default()
        }];
        self.epoch += 1;
        ShareFetchRequest {
            group_id: Some(self.group.clone().into()),
            member_id: Some(self.id.into()),
            share_session_epoch: self.epoch - 1,
            max_records,
            max_wait_ms,
            topics: vec![share_fetch::FetchTopic {
                topic_id: self.topic.id,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    pub fn send(
        &mut self,
        answers: &[(RangeInclusive<i64>, i8)],
        max_records: i32,
        max_wait_ms: i32,
    ) -> PartitionData {
        let request = self.request(answers, max_records, max_wait_ms);
        let mut response = self.client.call(2, &request);
        assert_eq!(response.error_code, ErrorCode::NONE);
        response.responses.pop().map(|mut it| it.partitions.remove(0)).unwrap_or_default()
    }

    /// Waits for records.
    pub fn take(&mut self, count: i32) -> Acquired {
        acquired(&self.send(&[], count, 60_000))
    }

    pub fn take_now(&mut self) -> Acquired {
        acquired(&self.send(&[], 500, 0))
    }

    pub fn answer(&mut self, answers: &[(RangeInclusive<i64>, i8)]) -> ErrorCode {
        self.send(answers, 0, 0).acknowledge_error_code
    }
}

pub fn acquired(partition: &PartitionData) -> Acquired {
    assert_eq!(partition.error_code, ErrorCode::NONE);
    partition.acquired_records.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
}

/// Gives the group settings, and lets it start at the beginning.
pub fn configure(client: &mut TestClient, settings: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    };
    let configs = [("share.auto.offset.reset", "earliest")].iter().chain(settings).map(config).collect();
    let resources = vec![AlterConfigsResource {
        resource_type: 32,
        resource_name: "q".into(),
        configs,
        ..Default::default()
    }];
    let answer = client.call(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() });
    assert_eq!(answer.responses[0].error_message, None);
}

/// The topic `t` with two batches of three records.
fn start(broker: &TestBroker, settings: &[(&str, &str)]) -> (TestClient, Topic) {
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("retention.ms", "-1")]);
    for values in [["a", "b", "c"], ["d", "e", "f"]] {
        produce(&mut client, 9, &topic, 0, &batch(&values));
    }
    configure(&mut client, settings);
    (client, topic)
}

/// The start offset and the lag of each partition.
pub fn progress(client: &mut TestClient) -> Vec<(i64, i64)> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup {
        group_id: "q".into(),
        topics: None,
        ..Default::default()
    }];
    let answer = client.call(1, &DescribeShareGroupOffsetsRequest { groups, ..Default::default() });
    answer.groups[0].topics.iter().flat_map(|it| &it.partitions).map(|it| (it.start_offset, it.lag)).collect()
}

/// Waits for this many records in partition 0. Returns each as its value and its header values.
pub fn records(client: &mut TestClient, topic: &str, count: usize) -> Vec<String> {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let request = FetchRequest {
        topics: vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let mut found = Vec::new();
    let are_there = eventually(|| {
        found.clear();
        let Records::Bytes(bytes) =
            client.call(11, &request).responses.remove(0).partitions.remove(0).records
        else {
            return false;
        };
        for batch in Batches::new(bytes).map(Result::unwrap) {
            let batch = RecordBatch::parse(recompress(&batch, Compression::None, 1 << 30).unwrap()).unwrap();
            for record in batch.records().unwrap().map(Result::unwrap) {
                // These differ from run to run.
                let identity: [&[u8]; 2] = [b"__dlq.errors.topic.id", b"__dlq.errors.timestamp"];
                let headers = record.headers.filter(|it| !identity.contains(&it.key));
                let parts = record.value.into_iter().chain(headers.filter_map(|it| it.value));
                found.push(Vec::from_iter(parts.map(String::from_utf8_lossy)).join(" "));
            }
        }
        found.len() >= count
    });
    assert!(are_there, "{topic} has only {found:?}");
    found
}

#[test]
fn members_share_a_partition_and_get_what_others_give_up() {
    let broker = TestBroker::start(&[]);
    let (mut client, topic) = start(&broker, &[]);
    let [mut one, mut other] = ["one", "other"].map(|id| Member::join(&broker, id, &topic));
    let first = one.send(&[], 1, 0);
    assert_eq!((acquired(&first), first.records.len()), (vec![(0, 2, 1)], batch(&["a", "b", "c"]).len()));
    assert_eq!(other.take(500), [(3, 5, 1)]);
    assert_eq!(one.answer(&[(0..=0, ACCEPT), (2..=3, ACCEPT)]), ErrorCode::INVALID_RECORD_STATE);
    assert_eq!(one.answer(&[(1..=1, ACCEPT), (0..=0, ACCEPT)]), ErrorCode::INVALID_REQUEST);
    assert_eq!(progress(&mut client), [(0, 6)]);

    let request = other.request(&[(3..=5, ACCEPT)], 500, 60_000);
    let waiting = other.client.send(2, &request);
    assert_eq!(one.answer(&[(0..=0, ACCEPT), (1..=1, RELEASE)]), ErrorCode::NONE);
    assert_eq!(acquired(&other.client.receive(waiting).responses[0].partitions[0]), [(1, 1, 2)]);
    assert_eq!(progress(&mut client), [(1, 2)]);
    drop(one);
    assert_eq!(other.take(500), [(2, 2, 2)]);
    assert_eq!(other.send(&[(1..=2, ACCEPT)], 500, 0).records, Records::Bytes(Default::default()));
    other.epoch += 1;
    let skipping = other.request(&[], 1, 0);
    assert_eq!(other.client.call(2, &skipping).error_code, ErrorCode::INVALID_SHARE_SESSION_EPOCH);
}

#[test]
fn a_restart_keeps_members_outcomes_and_counts() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let (client, topic) = start(&broker, &[]);
    let mut member = Member::join(&broker, "m", &topic);
    let epoch = member.client.call(1, &heartbeat("m", &topic, 0)).member_epoch;
    assert_eq!(member.take(500), [(0, 5, 1)]);
    let answers = [(0..=1, RELEASE), (2..=3, ACCEPT), (4..=4, REJECT), (5..=5, RELEASE)];
    assert_eq!(member.answer(&answers), ErrorCode::NONE);
    drop((client, member, broker));

    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut member =
        Member { client: broker.client(), group: "q".into(), id: "m", topic: topic.clone(), epoch: 0 };
    assert_eq!(member.client.call(1, &heartbeat("m", &topic, epoch)).error_code, ErrorCode::NONE);
    assert_eq!(member.take(500), [(0, 1, 2), (5, 5, 2)]);
}

#[test]
fn an_accept_that_cannot_be_stored_is_refused_and_its_record_returns() {
    let broker = TestBroker::in_memory(&[]);
    let mut member = Member::join(&broker, "m", &start(&broker, &[]).1);
    assert_eq!(member.take(1), [(0, 2, 1)]);
    broker.memory_storage().groups().fail_changes(Some(StateStoreError::DiskFull));
    assert_eq!(member.answer(&[(0..=2, ACCEPT)]), ErrorCode::KAFKA_STORAGE_ERROR);
    broker.memory_storage().groups().fail_changes(None);
    assert_eq!(member.take(1), [(0, 2, 1)]);
}

#[test]
fn a_lock_expires_and_the_record_waits_for_its_back_off() {
    let broker = TestBroker::start(&["group.share.record.lock.duration.ms=1000"]);
    let mut member = Member::join(&broker, "m", &start(&broker, &[("share.retry.backoff.ms", "300")]).1);
    let clock = SystemClock::new();
    assert_eq!((member.take(500), member.take(500)), (vec![(0, 5, 1)], vec![(0, 5, 2)]));
    assert!(clock.monotonic().as_millis() >= 1300);
}

#[test]
fn by_default_a_group_skips_aborted_records_and_markers() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    let mut producer = Producer::start(&mut client, "tx");
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take_now(), []);
    for committed in [false, true] {
        client.call(12, &producer.sending(12, &topic, 0, 0));
        assert_eq!(member.take_now(), []);
        producer = producer.end(&mut client, 5, committed).unwrap();
    }
    let [(first, last, 1)] = member.take(500)[..] else { panic!("one range") };
    assert_eq!((first, member.answer(&[(first..=last, ACCEPT)])), (last - first + 2, ErrorCode::NONE));
    assert!(eventually(|| member.take_now().is_empty() && progress(&mut client) == [(last + 2, 0)]));
}

#[test]
fn offsets_move_only_in_an_empty_group_and_an_id_has_one_kind() {
    let broker = TestBroker::start(&[]);
    let (mut client, topic) = start(&broker, &[]);
    let mut member = Member::join(&broker, "m", &topic);
    member.take(500);
    member.answer(&[(0..=5, ACCEPT)]);
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { start_offset: 4, ..Default::default() }];
    let topics =
        vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions, ..Default::default() }];
    let reset = AlterShareGroupOffsetsRequest { group_id: "q".into(), topics, ..Default::default() };
    assert_eq!(client.call(0, &reset).error_code, ErrorCode::NON_EMPTY_GROUP);
    client.call(1, &heartbeat("m", &topic, -1));
    assert_eq!(client.call(1, &entering("q", "c", &["t"])).error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(client.call(0, &reset).error_code, ErrorCode::NONE);
    assert_eq!(Member::join(&broker, "next", &topic).take(500), [(4, 5, 1)]);

    client.call(1, &heartbeat("next", &topic, -1));
    let deleted =
        client.call(2, &DeleteGroupsRequest { groups_names: vec!["q".into()], ..Default::default() });
    assert_eq!((deleted.results[0].error_code, progress(&mut client)), (ErrorCode::NONE, vec![]));
    assert_eq!(client.call(1, &entering("q", "c", &["t"])).error_code, ErrorCode::NONE);
    assert_eq!(client.call(1, &heartbeat("m", &topic, 0)).error_code, ErrorCode::GROUP_ID_NOT_FOUND);
}

#[test]
fn dead_letters_wait_for_their_topic_and_follow_a_corrected_name() {
    let broker = TestBroker::start(&[]);
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.typo"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
        ("share.delivery.count.limit", "2"),
    ];
    let (mut client, topic) = start(&broker, &settings);
    let mut member = Member::join(&broker, "m", &topic);
    member.take(500);
    member.answer(&[(0..=0, ACCEPT), (1..=1, REJECT), (2..=4, ACCEPT), (5..=5, RELEASE)]);
    assert_eq!(member.take(500), [(5, 5, 2)]);
    member.answer(&[(5..=5, RELEASE)]);
    assert!(eventually(|| progress(&mut client) == [(6, 0)]));
    configure(&mut client, &[("errors.deadletterqueue.topic.name", "dlq.t")]);
    create_with(&mut client, "dlq.t", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let expected = [
        "b t 0 1 q 1 Offset rejected by client.",
        "f t 0 5 q 2 Offset delivery count exceeded the threshold.",
    ];
    assert_eq!(records(&mut client, "dlq.t", 2), expected);
}

#[test]
fn the_waiting_fetch_of_a_member_that_has_gone_takes_nothing() {
    let broker = TestBroker::start(&[]);
    let (mut client, topic) = start(&broker, &[]);
    let mut gone = Member::join(&broker, "gone", &topic);
    assert_eq!(gone.take(500), [(0, 5, 1)]);
    let request = gone.request(&[(0..=5, ACCEPT)], 500, 60_000);
    let waiting = gone.client.send(2, &request);
    gone.client.stream().shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(acquired(&gone.client.receive(waiting).responses[0].partitions[0]), []);

    produce(&mut client, 9, &topic, 0, &batch(&["g"]));
    let mut old = Member::join(&broker, "reconnects", &topic);
    assert_eq!(old.take(500), [(6, 6, 1)]);
    let request = old.request(&[(6..=6, ACCEPT)], 500, 60_000);
    let waiting = old.client.send(2, &request);
    assert!(eventually(|| progress(&mut client) == [(7, 0)]));
    let mut new = Member::join(&broker, "reconnects", &topic);
    assert_eq!(new.take_now(), []);
    produce(&mut client, 9, &topic, 0, &batch(&["h"]));
    assert_eq!(acquired(&old.client.receive(waiting).responses[0].partitions[0]), []);
    assert_eq!(new.take(500), [(7, 7, 1)]);
}

#[test]
fn one_fetch_takes_scattered_records_and_new_ones() {
    let broker = TestBroker::start(&[]);
    let (mut client, topic) = start(&broker, &[]);
    let mut member = Member::join(&broker, "m", &topic);
    member.take(500);
    member.answer(&[(0..=0, RELEASE), (1..=5, ACCEPT)]);
    produce(&mut client, 9, &topic, 0, &batch(&["g"]));
    assert_eq!(member.take(500), [(0, 0, 2), (6, 6, 1)]);
}

#[test]
fn a_last_delivery_has_no_records_of_other_partitions() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 2);
    configure(&mut client, &[("share.delivery.count.limit", "3"), ("errors.deadletterqueue.topic.name", "")]);
    (0..2).for_each(|index| _ = produce(&mut client, 9, &topic, index, &batch(&["a"])));
    let mut member = Member::join(&broker, "m", &topic);
    // Each new session gives the records of the last one back.
    let deliveries = [(); 4].map(|()| {
        member.epoch = 0;
        let mut request = member.request(&[], 500, 60_000);
        request.topics[0]
            .partitions
            .push(share_fetch::FetchPartition { partition_index: 1, ..Default::default() });
        let partitions = member.client.call(2, &request).responses.remove(0).partitions;
        Vec::from_iter(partitions.iter().map(|it| (it.partition_index, acquired(it)[0].2)))
    });
    assert_eq!(deliveries, [&[(0, 1), (1, 1)][..], &[(0, 2), (1, 2)], &[(0, 3)], &[(1, 3)]]);
    broker.expect_case("queue-dropped", "t-0 in group");
}

#[test]
fn a_group_without_memory_skips_no_record() {
    // This leaves too little for the session, for its partition, and for the queue.
    for free in [0, 1100, 1400] {
        let broker = TestBroker::start(&[]);
        let mut client = broker.client();
        let topic = create(&mut client, "t", 1);
        let taken =
            broker.broker().queues().reserve(broker.broker().queues().memory().total() - free).unwrap();
        let mut member = Member::join(&broker, "m", &topic);
        let request = member.request(&[], 500, 0);
        let response = member.client.call(2, &request);
        let code = response.responses.first().map_or(response.error_code, |it| it.partitions[0].error_code);
        let expected =
            if free < 1400 { ErrorCode::SHARE_SESSION_LIMIT_REACHED } else { ErrorCode::KAFKA_STORAGE_ERROR };
        assert_eq!(code, expected);
        produce(&mut client, 9, &topic, 0, &batch(&["a"]));
        drop(taken);
        assert_eq!(Member::join(&broker, "m", &topic).take_now(), [(0, 0, 1)]);
    }
}

#[test]
fn only_small_windows_take_the_last_quarter_of_the_memory() {
    let broker = TestBroker::start(&[]);
    let (mut client, topic) = start(&broker, &[]);
    produce(&mut client, 9, &topic, 0, &batch(&["x"; 494]));
    let taken = broker.broker().queues().reserve(broker.broker().queues().memory().total() / 4 * 3).unwrap();
    let mut member = Member::join(&broker, "m", &topic);
    // These are two batches of three records, and a part of the third.
    assert_eq!(member.take(500), [(0, 105, 1)]);
    assert_eq!(member.take_now(), []);
    assert!(matches!(&broker.measured("memory-short")[..], [case] if case.starts_with("queues: ")));
    drop(taken);
    assert_eq!(member.take(500), [(106, 499, 1)]);
    assert_eq!(broker.measured("memory-short"), [""; 0]);
}

#[test]
fn deleted_and_undecodable_records_get_letters_even_at_the_limit_of_waiting_records() {
    let broker = TestBroker::start(&["queue.waiting.bytes=1"]);
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let (mut client, topic) = start(&broker, &settings);
    create_with(&mut client, "dlq.t", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "missing")]);
    assert!(eventually(
        || produce(&mut client, 9, &later, 0, &batch(&["x"])).error_code == ErrorCode::POLICY_VIOLATION
    ));
    produce(&mut client, 9, &topic, 0, &undecodable());
    produce(&mut client, 9, &topic, 0, &scheduled(&[(None, "h", 42)]));
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take(500), [(0, 7, 1)]);
    delete(&mut client, 2, "t", &[(0, 3)]);
    assert_eq!(member.take_now(), []);
    assert_eq!(member.answer(&[(0..=0, REJECT), (1..=5, ACCEPT), (6..=7, REJECT)]), ErrorCode::NONE);
    let mut expected =
        ["t 0 0", "t 0 6", "h 42 t 0 7"].map(|it| format!("{it} q 1 Offset rejected by client."));
    expected[1] += " The letter has no copy, because the batch is damaged.";
    assert_eq!(records(&mut client, "dlq.t", 3), expected);
}

#[test]
fn the_letter_of_a_large_compressed_record_has_a_copy_or_says_why_not() {
    let no_copy =
        " The letter has no copy: t-0: the record at offset 6 needs a memory.budget of at least 137 MiB.";
    for (bytes, copied, remark) in [(8_388_500, 8_388_500, ""), (17 << 20, 0, no_copy)] {
        let broker = TestBroker::start(&["memory.budget=32MiB"]);
        let settings = [
            ("errors.deadletterqueue.topic.name", "dlq.t"),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        let (mut client, topic) = start(&broker, &settings);
        create_with(
            &mut client,
            "dlq.t",
            1,
            &[("errors.deadletterqueue.group.enable", "true"), ("compression.type", "lz4")],
        );
        produce(&mut client, 9, &topic, 0, &zstd(&"x".repeat(bytes)));
        let mut member = Member::join(&broker, "m", &topic);
        assert_eq!(member.take(500), [(0, 6, 1)]);
        member.answer(&[(0..=5, ACCEPT), (6..=6, REJECT)]);
        let letter = records(&mut client, "dlq.t", 1).remove(0);
        let headers = letter.trim_start_matches('x');
        assert_eq!(letter.len() - headers.len(), copied);
        let stored = broker.broker().topics().named("dlq.t").unwrap().partitions[0].size();
        assert!(stored < 100_000, "the letter lacks the codec of its topic");
        assert_eq!(headers.trim_start(), format!("t 0 6 q 1 Offset rejected by client.{remark}"));
    }
}

#[test]
fn a_letter_that_exceeds_the_largest_batch_is_compressed() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let settings = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let (mut client, topic) = start(&broker, &settings);
    // An ordered topic halves the largest batch.
    let settings = [("errors.deadletterqueue.group.enable", "true"), ("order.view", "all")];
    create_with(&mut client, "dlq.t", 1, &settings);
    let value = "x".repeat(5_000_000);
    produce(&mut client, 9, &topic, 0, &zstd(&value));
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take(500), [(0, 6, 1)]);
    member.answer(&[(0..=5, ACCEPT), (6..=6, REJECT)]);
    assert!(records(&mut client, "dlq.t", 1) == [value + " t 0 6 q 1 Offset rejected by client."]);
}

#[test]
fn the_gaps_of_compaction_get_no_letters() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("cleanup.policy", "compact")]);
    create_with(&mut client, "dlq.t", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    configure(
        &mut client,
        &[("errors.deadletterqueue.topic.name", "dlq.t"), ("share.delivery.count.limit", "2")],
    );
    let mut keyed = builder(&[]);
    keyed.push(&NewRecord { key: Some(b"k"), ..Default::default() }).unwrap();
    let keyed = keyed.build().unwrap();
    copy(&mut client, &topic, &[patched(&keyed, LAST_OFFSET_DELTA_AT, 2_i32.to_be_bytes())]).unwrap();
    produce(&mut client, 9, &topic, 0, &keyed);
    let mut member = Member::join(&broker, "m", &topic);
    for delivery in 1..=2 {
        assert_eq!(member.take(500), [(0, 3, delivery)]);
        member.answer(&[(0..=3, RELEASE)]);
    }
    let expected = [0, 3].map(|it| format!("t 0 {it} q 2 Offset delivery count exceeded the threshold."));
    assert_eq!(records(&mut client, "dlq.t", 2), expected);
    assert_eq!(progress(&mut client), [(4, 0)]);
}

/// A member for one batch of 30,000 offsets, of which compaction has kept some.
fn member_after_compaction(broker: &TestBroker, codec: Compression, is_kept: fn(i64) -> bool) -> Member {
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("retention.ms", "-1")]);
    configure(&mut client, &[]);
    let whole = batch(&vec!["x"; 30_000]);
    let kept = Vec::from_iter((0..30_000).map(is_kept));
    let whole = recompress(&RecordBatch::parse(whole).unwrap(), codec, 8 << 20).unwrap();
    let compacted = BatchFilter::new(8 << 20).retain(&RecordBatch::parse(whole).unwrap(), &kept, None);
    copy(&mut client, &topic, &[compacted.unwrap()]).unwrap();
    Member::join(broker, "m", &topic)
}

#[test]
fn the_gaps_of_compaction_do_not_count_as_records() {
    for codec in [Compression::None, Compression::Zstd] {
        let broker = TestBroker::start(&[]);
        let mut member = member_after_compaction(&broker, codec, |it| [7, 25_000, 25_001].contains(&it));
        for offset in [7, 25_000, 25_001] {
            let exact = ShareFetchRequest { share_acquire_mode: 1, ..member.request(&[], 1, 60_000) };
            let response = member.client.call(2, &exact);
            assert_eq!(acquired(&response.responses[0].partitions[0]), [(offset, offset, 1)]);
            assert_eq!(member.answer(&[(offset..=offset, ACCEPT)]), ErrorCode::NONE);
        }
        assert_eq!(progress(&mut member.client), [(30_000, 0)]);
    }
}

#[test]
fn each_repeated_delivery_of_a_compacted_batch_has_a_record() {
    let broker = TestBroker::start(&[]);
    let mut member = member_after_compaction(&broker, Compression::None, |it| it == 29_000);
    for delivery in 1..=5 {
        assert_eq!(member.take(500), [(29_000, 29_000, delivery)]);
        assert_eq!(member.answer(&[(29_000..=29_000, RELEASE)]), ErrorCode::NONE);
    }
    assert_eq!(progress(&mut member.client), [(30_000, 0)]);
}

#[test]
fn a_batch_with_thousands_of_gaps_delivers_each_record_once() {
    let broker = TestBroker::start(&[]);
    let mut member = member_after_compaction(&broker, Compression::None, |it| it % 3 == 1);
    let mut delivered = Vec::new();
    while let [(first, last, 1)] = member.take_now()[..] {
        assert_eq!(member.answer(&[(first..=last, ACCEPT)]), ErrorCode::NONE);
        delivered.extend((first..=last).step_by(3));
    }
    assert_eq!(delivered, Vec::from_iter((1..30_000).step_by(3)));
    assert_eq!(progress(&mut member.client), [(30_000, 0)]);
}

#[test]
fn the_last_deliveries_halve_the_records_of_a_compacted_batch() {
    let broker = TestBroker::start(&[]);
    let mut member =
        member_after_compaction(&broker, Compression::None, |it| [10, 12, 14, 20_000].contains(&it));
    for (last, delivery) in [(20_000, 1), (20_000, 2), (20_000, 3), (12, 4), (10, 5)] {
        assert_eq!(member.take(500), [(10, last, delivery)]);
        assert_eq!(member.answer(&[(10..=last, RELEASE)]), ErrorCode::NONE);
    }
    for (offset, delivery) in [(12, 5), (14, 4), (20_000, 4)] {
        assert_eq!(member.take(500), [(offset, offset, delivery)]);
    }
}

#[test]
fn a_compacted_batch_that_cannot_be_decoded_is_delivered_with_its_gaps() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("retention.ms", "-1")]);
    configure(&mut client, &[]);
    copy(&mut client, &topic, &[patched(&undecodable(), LAST_OFFSET_DELTA_AT, 4999_i32.to_be_bytes())])
        .unwrap();
    assert_eq!(Member::join(&broker, "m", &topic).take(500), [(0, 1999, 1)]);
}

#[test]
fn an_acknowledgement_with_too_many_ranges_changes_nothing() {
    let broker = TestBroker::start(&[]);
    let mut member = Member::join(&broker, "m", &start(&broker, &[]).1);
    member.take(500);
    for (ranges, why) in [(65_536, "at offset 6"), (65_537, "so many records")] {
        let mut request = member.request(&[(0..=ranges - 1, ACCEPT)], 0, 0);
        request.topics[0].partitions[0].acknowledgement_batches[0].acknowledge_types =
            (0..ranges).map(|it| [ACCEPT, RELEASE][it as usize % 2]).collect();
        let answer = member.client.call(2, &request).responses.remove(0).partitions.remove(0);
        assert_eq!(answer.acknowledge_error_code, ErrorCode::INVALID_RECORD_STATE);
        assert!(answer.acknowledge_error_message.unwrap().contains(why));
    }
    assert_eq!(member.answer(&[(0..=5, ACCEPT)]), ErrorCode::NONE);
}

#[test]
fn good_records_pass_those_in_back_off_also_after_a_restart_but_an_outage_stalls() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    let topic = create_with(&mut client, "t", 1, &[("retention.ms", "-1")]);
    configure(&mut client, &[("share.retry.backoff.ms", "3600000")]);
    (0..8).for_each(|_| _ = produce(&mut client, 9, &topic, 0, &batch(&["x"; 2000])));
    let mut member = Member::join(&broker, "m", &topic);
    for first in (0..12_000).step_by(2000) {
        assert_eq!(member.take_now(), [(first, first + 1999, 1)]);
        member.answer(&[(first..=first + 499, RELEASE), (first + 500..=first + 1999, ACCEPT)]);
    }
    let taken = broker.broker().queues().reserve(broker.broker().queues().memory().total() / 2).unwrap();
    assert_eq!(member.take_now(), [], "the other half of the memory is for other groups");
    drop((taken, client, member, broker));

    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take_now(), [(12_000, 13_999, 1)]);
    assert_eq!(broker.measured("queue-stalled"), [""; 0]);
    member.answer(&[(12_000..=13_999, RELEASE)]);
    assert_eq!(member.take_now(), []);
    assert_eq!(broker.measured("queue-stalled"), ["q: stalled partitions: 1"]);
    configure(&mut broker.client(), &[("share.retry.backoff.ms", "10")]);
    assert_eq!(member.take(500), [(0, 499, 2)]);
}

#[test]
fn partitions_without_a_backlog_give_their_memory_to_others() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 40);
    let memory = broker.broker().queues().memory();
    configure(&mut client, &[]);
    // This leaves space for about ten queues.
    let taken = broker.broker().queues().reserve(memory.total() / 16 * 15 - 15_000).unwrap();
    let mut member = Member::join(&broker, "m", &topic);
    let mut fetch = |max_wait_ms, meanwhile: &mut dyn FnMut()| {
        let mut request = member.request(&[], 500, max_wait_ms);
        let others = (1..40)
            .map(|partition_index| share_fetch::FetchPartition { partition_index, ..Default::default() });
        request.topics[0].partitions.extend(others);
        let sent = member.client.send(2, &request);
        meanwhile();
        let partitions = member.client.receive(sent).responses.into_iter().flat_map(|it| it.partitions);
        Vec::from_iter(partitions.filter(|it| !it.acquired_records.is_empty()).map(|it| it.partition_index))
    };
    produce(&mut client, 9, &topic, 39, &batch(&["a"]));
    assert!(fetch(0, &mut || {}).is_empty());
    assert!(eventually(|| fetch(60, &mut || {}) == [39]));
    drop(taken);
    assert_eq!(fetch(60_000, &mut || _ = produce(&mut client, 9, &topic, 0, &batch(&["b"]))), [0]);
}

#[test]
fn a_letter_waits_for_space_on_the_disk_and_ends_no_lock() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let (mut client, topic) = start(&broker, &[("errors.deadletterqueue.topic.name", "dlq.t")]);
    create_with(&mut client, "dlq.t", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let mut member = Member::join(&broker, "m", &topic);
    let storage = broker.broker().storage();
    member.take(500);
    storage.simulate_full_disk(true);
    assert!(eventually(|| storage.metrics().is_disk_full));
    assert_eq!(member.answer(&[(0..=0, REJECT)]), ErrorCode::NONE);
    assert_eq!(acquired(&member.send(&[], 500, 200)), []);
    assert_eq!(member.answer(&[(1..=5, ACCEPT)]), ErrorCode::NONE);
    assert_eq!(progress(&mut client), [(0, 1)]);
    storage.simulate_full_disk(false);
    assert_eq!(records(&mut client, "dlq.t", 1), ["t 0 0 q 1 Offset rejected by client."]);
}

#[test]
fn busy_partitions_do_not_starve_one_with_a_large_batch() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 3);
    configure(&mut client, &[]);
    produce(&mut client, 9, &topic, 1, &batch(&["x"; 1000]));
    let mut member = Member::join(&broker, "m", &topic);
    let served = [(); 3].map(|()| {
        [0, 2].into_iter().for_each(|index| _ = produce(&mut client, 9, &topic, index, &batch(&["a"])));
        let mut request = member.request(&[], 10, 60_000);
        let others = [1, 2]
            .map(|partition_index| share_fetch::FetchPartition { partition_index, ..Default::default() });
        request.topics[0].partitions.extend(others);
        let partitions = member.client.call(2, &request).responses.remove(0).partitions;
        Vec::from_iter(partitions.iter().map(|it| it.partition_index))
    });
    assert_eq!(served, [&[0][..], &[1], &[0, 2]]);
}
