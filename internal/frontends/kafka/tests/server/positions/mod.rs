//! Where a group starts without a valid commit: the rules of [`ottla_engine::consumers::start_positions`] as clients meet them.
//! The clock moves by hand.

mod as_in_kafka;
mod quiet_partitions;
mod resets;
mod stopped_groups;
mod younger_partitions;

use std::{sync::Arc, time::Duration};

use ottla_budget::block_thread_on;
use ottla_engine::rules::{Operation, Pattern, Permission, ResourceKind};
use ottla_protocol::{
    ErrorCode,
    messages::{
        api_versions::ApiVersionsRequest,
        create_acls::{AclCreation, CreateAclsRequest},
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        delete_groups::DeleteGroupsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        find_coordinator::FindCoordinatorRequest,
        join_group::JoinGroupRequest,
        leave_group::LeaveGroupRequest,
        list_groups::ListGroupsRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_storage::{Clock, ManualClock};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually, scratch_dir};

use crate::{
    delete_records,
    members::{self, Member, commit_one, committed},
    old_formats, ordered_topics,
    support::{Topic, batch, create, produce},
    transactions::producer::Producer,
};

const GROUP: &str = "billing";
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const KAFKAJS_FETCH: i16 = 11;
/// The answer of OffsetFetch that lets `auto.offset.reset` decide.
const NO_OFFSET: i64 = -1;

/// A broker with the empty topic `orders`, which has one partition.
struct Site {
    admin: TestClient,
    broker: TestBroker,
    clock: Arc<ManualClock>,
    orders: Topic,
}

impl Site {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[&str]) -> Self {
        let (broker, clock) = TestBroker::with_clock(&[members::AT_ONCE, settings].concat());
        let mut admin = broker.client();
        Self { orders: create(&mut admin, "orders", 1), admin, broker, clock }
    }

    /// The records 5 to 9 of `orders` exist, and the group has committed offset 2.
    fn with_lost_records() -> Self {
        let mut site = Self::new();
        site.write(0, 10);
        commit_one(&mut site.admin, GROUP, &site.orders, 0, 2);
        assert_eq!(
            delete_records::delete(&mut site.admin, 2, "orders", &[(0, 5)]),
            [(0, ErrorCode::NONE, 5)]
        );
        site
    }

    /// All connections have the same client id and address.
    fn connect(&self) -> TestClient {
        self.broker.client()
    }

    /// Both partitions of `orders` have three records.
    fn with_history() -> Self {
        let mut site = Self::new();
        site.add_partition();
        site.write(0, 3);
        site.write(1, 3);
        site
    }

    fn wait(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
    }

    /// Returns the offset of the first record.
    fn write(&mut self, partition: i32, count: usize) -> i64 {
        let record = NewRecord { timestamp: self.clock.wall(), ..Default::default() };
        let mut batch = BatchBuilder::new();
        (0..count).for_each(|_| batch.push(&record).unwrap());
        let answer = produce(&mut self.admin, 9, &self.orders, partition, &batch.build().unwrap());
        assert_eq!(answer.error_code, ErrorCode::NONE);
        answer.base_offset
    }

    fn add_partition(&mut self) {
        let topics = vec![CreatePartitionsTopic {
            name: "orders".into(),
            count: 2,
            assignments: None,
            ..Default::default()
        }];
        let answer =
            self.admin.call(3, &CreatePartitionsRequest { topics, timeout_ms: 60_000, ..Default::default() });
        assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
    }

    fn recreate(&mut self) {
        assert_eq!(ordered_topics::delete(&mut self.admin, &["orders"]), [ErrorCode::NONE]);
        self.orders = create(&mut self.admin, "orders", 1);
    }

    /// The group's offset in a partition of `orders`, as a monitor sees it. The list of all offsets must agree.
    fn offset(&mut self, partition: i32) -> i64 {
        let request = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
        let topics = self.admin.call(7, &request).topics;
        let mut listed = topics.iter().filter(|it| it.name == "orders").flat_map(|it| &it.partitions);
        let listed = listed.find(|it| it.partition_index == partition).map(|it| it.committed_offset);
        let offset = committed(&mut self.admin, GROUP, &self.orders, partition);
        assert_eq!(listed.unwrap_or(NO_OFFSET), offset);
        offset
    }

    fn groups(&mut self) -> Vec<String> {
        let listed = self.admin.call(4, &ListGroupsRequest::default()).groups;
        listed.iter().map(|it| it.group_id.to_string()).collect()
    }

    /// Waits until a check for expired offsets has passed the group.
    fn sweep_after(&mut self, seconds: u64) {
        // The check comes to this group last, and deletes it because it has waited for more than a day.
        self.await_questions("marker");
        self.wait(seconds.max(86_401));
        assert!(eventually(|| !self.groups().contains(&"marker".into())));
    }

    /// Waits until the stored row of a group has this text.
    #[track_caller]
    fn await_stored(&self, group: &str, text: &str) {
        let row = || {
            let stored = block_thread_on(self.broker.storage().groups().load_group(group)).unwrap();
            stored.map(|it| String::from_utf8_lossy(&it.row.state).into_owned()).unwrap_or_default()
        };
        assert!(eventually(|| row().contains(text)), "the row is {}", row());
    }

    /// The offset that a new member of a group gets in a topic.
    fn offset_for_member(&self, group: &str, name: &str, topic: &Topic) -> i64 {
        let mut consumer = self.connect();
        members::enter(&mut consumer, group, "m", &[name]);
        committed(&mut consumer, group, topic, 0)
    }

    /// A new member that has found no offset in either partition of `orders`.
    #[track_caller]
    fn member_without_offsets(&self) -> (TestClient, Member) {
        let mut consumer = self.connect();
        let member = join(&mut consumer, "");
        assert_eq!([0, 1].map(|it| committed(&mut consumer, GROUP, &self.orders, it)), [NO_OFFSET; 2]);
        (consumer, member)
    }

    /// Such a member that has begun both partitions at their ends.
    #[track_caller]
    fn start_at_end(&self) -> (TestClient, Member) {
        let started = self.member_without_offsets();
        [0, 1].into_iter().for_each(|partition| self.read_from("orders", partition, LATEST));
        started
    }

    /// A new connection asks for a bound, and fetches there.
    #[track_caller]
    fn read_from(&self, topic: &str, partition: i32, timestamp: i64) {
        let mut client = self.connect();
        let offset = list_in(&mut client, topic, partition, timestamp, -1);
        fetch_in(&mut client, topic, partition, offset);
    }

    /// Writes a record to partition 0, and lets the member commit it.
    #[track_caller]
    fn commit_new_record(&mut self, consumer: &mut TestClient, member: &Member) {
        let offset = self.write(0, 1) + 1;
        self.commit_as(consumer, member, offset);
    }

    #[track_caller]
    fn commit_as(&self, consumer: &mut TestClient, member: &Member, offset: i64) {
        let commit = members::committing(9, GROUP, &self.orders, vec![members::offset(0, offset)]);
        let answer = members::commit(consumer, 9, &members::committing_as(member, commit));
        assert_eq!(answer, [(0, ErrorCode::NONE)]);
    }

    fn fetch(&self, client: &mut TestClient, offset: i64) -> ErrorCode {
        old_formats::fetch(client, 12, &self.orders, offset).error_code
    }

    /// A new connection of the consumer, whose fetch was out of range.
    #[track_caller]
    fn out_of_range_at(&self, offset: i64) -> TestClient {
        self.out_of_range_in(12, offset)
    }

    #[track_caller]
    fn out_of_range_in(&self, version: i16, offset: i64) -> TestClient {
        let mut consumer = self.connect();
        let answer = old_formats::fetch(&mut consumer, version, &self.orders, offset);
        assert_eq!(answer.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
        consumer
    }

    /// Waits until the group has noted all earlier questions for missing topics. It notes them in their order.
    fn await_questions(&self, group: &str) {
        let mut consumer = self.connect();
        ask_for_coordinator(&mut consumer, group);
        ask_for_missing(&mut consumer, "marker");
        self.await_stored(group, "marker");
    }
}

/// Joins the group as its only member, for half an hour. With the id of that member, it is a rebalance.
fn join(client: &mut TestClient, member_id: &str) -> Member {
    join_for(client, member_id, &["orders"])
}

fn join_for(client: &mut TestClient, member_id: &str, topics: &[&str]) -> Member {
    let protocols = vec![members::protocol("range", members::subscription(topics))];
    let request =
        JoinGroupRequest { session_timeout_ms: 1_800_000, protocols, ..members::joining(GROUP, member_id) };
    members::alone_as(client, GROUP, request)
}

fn leave(client: &mut TestClient, member: &Member) {
    let request =
        LeaveGroupRequest { group_id: GROUP.into(), member_id: member.id.clone(), ..Default::default() };
    assert_eq!(client.call(1, &request).error_code, ErrorCode::NONE);
}

/// Asks for an offset of partition 0 of `orders`.
pub(crate) fn list(client: &mut TestClient, timestamp: i64) -> i64 {
    list_in_epoch(client, timestamp, -1)
}

fn list_in_epoch(client: &mut TestClient, timestamp: i64, current_leader_epoch: i32) -> i64 {
    list_in(client, "orders", 0, timestamp, current_leader_epoch)
}

#[track_caller]
fn fetch_in(client: &mut TestClient, topic: &str, partition: i32, fetch_offset: i64) {
    let partitions = vec![FetchPartition { partition, fetch_offset, ..Default::default() }];
    let topics = vec![FetchTopic { topic: topic.to_owned().into(), partitions, ..Default::default() }];
    let answer = client.call(12, &FetchRequest { topics, ..Default::default() });
    assert_eq!(answer.responses[0].partitions[0].error_code, ErrorCode::NONE);
}

fn list_in(
    client: &mut TestClient,
    topic: &str,
    partition_index: i32,
    timestamp: i64,
    current_leader_epoch: i32,
) -> i64 {
    let partitions =
        vec![ListOffsetsPartition { partition_index, timestamp, current_leader_epoch, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.to_owned().into(), partitions, ..Default::default() }];
    let answer = client.call(7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::NONE);
    answer.topics[0].partitions[0].offset
}

fn greet_as(client: &mut TestClient, library: &str) {
    let client_software_name = library.into();
    let client_software_version = "1".into();
    client
        .call(3, &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() });
}

fn ask_for_coordinator(client: &mut TestClient, group: &str) {
    let answer = client.call(3, &FindCoordinatorRequest { key: group.into(), ..Default::default() });
    assert_eq!(answer.error_code, ErrorCode::NONE);
}

fn ask_for_missing(client: &mut TestClient, topic: &str) {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]);
    let answer =
        client.call(12, &MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() });
    assert_eq!(answer.topics[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
}
