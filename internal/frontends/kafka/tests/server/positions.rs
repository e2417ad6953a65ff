//! Where a group starts without a valid commit: the rules of [`ottla_engine::consumers::start_positions`] as clients meet them, and then
//! the behavior that stays as in Kafka. The clock moves by hand.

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

#[test]
fn a_topic_or_partition_that_is_younger_than_a_subscription_starts_at_its_first_record() {
    for is_classic in [true, false] {
        let mut site = Site::new();
        site.write(0, 3);
        let mut consumer = site.connect();
        let topics = ["orders", "later"];
        if is_classic {
            let protocols = vec![members::protocol("range", members::subscription(&topics))];
            members::alone_as(
                &mut consumer,
                GROUP,
                JoinGroupRequest { protocols, ..members::joining(GROUP, "") },
            );
        } else {
            members::enter(&mut consumer, GROUP, "m", &topics);
        }
        site.add_partition();
        site.write(1, 3);
        let later = create(&mut site.admin, "later", 1);
        produce(&mut site.admin, 9, &later, 0, &batch(&["first"]));
        let starts = [(&site.orders, 0), (&site.orders, 1), (&later, 0)];
        assert_eq!(
            starts.map(|(topic, index)| committed(&mut consumer, GROUP, topic, index)),
            [NO_OFFSET, 0, 0]
        );
    }
}

#[test]
fn a_partition_that_is_younger_than_a_commit_gets_an_ordinary_offset() {
    let mut site = Site::new();
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 0);
    site.add_partition();
    site.write(1, 5);
    assert_eq!(site.offset(1), 0);
    commit_one(&mut site.admin, GROUP, &site.orders, 1, 5);
    assert_eq!(site.offset(1), 5);
    assert_eq!(committed(&mut site.admin, "other", &site.orders, 1), NO_OFFSET);
}

#[test]
fn a_consumer_that_waits_for_its_topic_outside_its_group_is_listed_and_gets_the_first_record() {
    for is_topic_first in [true, false] {
        let mut site = Site::new();
        let mut consumer = site.connect();
        if is_topic_first {
            ask_for_missing(&mut consumer, "later");
            ask_for_coordinator(&mut consumer, GROUP);
        } else {
            ask_for_coordinator(&mut consumer, GROUP);
            ask_for_missing(&mut consumer, "later");
        }
        site.await_stored(GROUP, "later");
        assert_eq!(site.groups(), [GROUP]);

        let later = create(&mut site.admin, "later", 1);
        produce(&mut site.admin, 9, &later, 0, &batch(&["first"]));
        assert_eq!(committed(&mut site.admin, GROUP, &later, 0), NO_OFFSET);
        members::enter(&mut consumer, GROUP, "m", &["later"]);
        assert_eq!(committed(&mut consumer, GROUP, &later, 0), 0);
    }
}

#[test]
fn an_awaited_topic_keeps_its_first_record_for_a_group_that_returns_days_after_its_creation() {
    let mut site = Site::new();
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 0);
    let mut consumer = site.connect();
    ask_for_coordinator(&mut consumer, GROUP);
    ask_for_missing(&mut consumer, "later");
    site.await_questions(GROUP);
    let member = join(&mut consumer, "");
    leave(&mut consumer, &member);
    join(&mut consumer, "");
    let later = create(&mut site.admin, "later", 1);
    produce(&mut site.admin, 9, &later, 0, &batch(&["first"]));
    site.wait(2 * 86_400);
    join_for(&mut consumer, "", &["orders", "later"]);
    assert_eq!(committed(&mut consumer, GROUP, &later, 0), 0);
}

#[test]
fn a_connection_that_asks_for_several_groups_waits_for_no_topic() {
    let mut site = Site::new();
    let mut tool = site.connect();
    let groups = [GROUP, "shipping"];
    groups.iter().for_each(|group| ask_for_coordinator(&mut tool, group));
    ask_for_missing(&mut tool, "later");
    let later = create(&mut site.admin, "later", 1);
    for group in groups {
        site.await_questions(group);
        assert_eq!(site.offset_for_member(group, "later", &later), NO_OFFSET, "{group}");
    }
}

#[test]
fn an_admin_client_that_asks_for_a_group_and_a_missing_topic_waits_for_nothing() {
    for case in ["creates the topic", "has deleted the group", "is Java's", "lists all topics"] {
        let mut site = Site::new();
        let mut tool = site.connect();
        greet_as(&mut tool, if case == "is Java's" { "apache-kafka-java" } else { "librdkafka" });
        ask_for_coordinator(&mut tool, GROUP);
        if case == "has deleted the group" {
            tool.call(2, &DeleteGroupsRequest { groups_names: vec![GROUP.into()], ..Default::default() });
        }
        match case {
            "lists all topics" => _ = tool.call(9, &MetadataRequest { topics: None, ..Default::default() }),
            _ => ask_for_missing(&mut tool, "later"),
        }
        let later = create(if case == "creates the topic" { &mut tool } else { &mut site.admin }, "later", 1);
        site.await_questions(GROUP);
        assert_eq!(site.offset_for_member(GROUP, "later", &later), NO_OFFSET, "{case}");
    }
}

#[test]
fn a_consumer_that_creates_its_topic_gets_the_records_from_before_its_join() {
    for library in ["apache-kafka-java", "sarama"] {
        let mut site = Site::new();
        let mut consumer = site.connect();
        greet_as(&mut consumer, library);
        let topics = Some(vec![MetadataRequestTopic { name: Some("later".into()), ..Default::default() }]);
        consumer.call(12, &MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() });
        ask_for_coordinator(&mut consumer, GROUP);
        site.await_stored(GROUP, "later");
        members::enter(&mut consumer, GROUP, "m", &["later"]);
        let request = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
        assert_eq!(site.admin.call(7, &request).topics[0].partitions[0].committed_offset, 0, "{library}");
    }
}

#[test]
fn an_admin_client_takes_back_only_its_own_question() {
    let site = Site::new();
    let [mut tool, _consumer] = [(); 2].map(|()| {
        let mut client = site.connect();
        ask_for_coordinator(&mut client, GROUP);
        ask_for_missing(&mut client, "later");
        client
    });
    let later = create(&mut tool, "later", 1);
    site.await_questions(GROUP);
    assert_eq!(site.offset_for_member(GROUP, "later", &later), 0);
}

#[test]
fn a_test_that_deletes_all_topics_and_all_listed_groups_leaves_no_offset() {
    let mut site = Site::new();
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 0);
    assert_eq!(ordered_topics::delete(&mut site.admin, &["orders"]), [ErrorCode::NONE]);
    let groups_names = site.groups().into_iter().map(Into::into).collect();
    let answer = site.admin.call(2, &DeleteGroupsRequest { groups_names, ..Default::default() });
    assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
    site.orders = create(&mut site.admin, "orders", 1);
    assert_eq!(site.offset(0), NO_OFFSET);
    assert_eq!(site.groups(), [""; 0]);
}

#[test]
fn a_connection_that_may_not_read_the_group_or_the_topic_waits_for_nothing() {
    for (kind, name) in [(ResourceKind::Group, GROUP), (ResourceKind::Topic, "later")] {
        let mut site = Site::with(&[
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found=true",
        ]);
        let allow = |admin: &mut TestClient, operation: Operation| {
            let creations = vec![AclCreation {
                resource_type: kind.code(),
                resource_name: name.into(),
                resource_pattern_type: Pattern::Literal.code(),
                principal: "User:*".into(),
                host: "*".into(),
                operation: operation.code(),
                permission_type: Permission::Allow.code(),
                ..Default::default()
            }];
            let answer = admin.call(3, &CreateAclsRequest { creations, ..Default::default() });
            assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
        };
        allow(&mut site.admin, Operation::Describe);
        let mut stranger = site.connect();
        ask_for_coordinator(&mut stranger, GROUP);
        ask_for_missing(&mut stranger, "later");

        allow(&mut site.admin, Operation::Read);
        site.await_questions(GROUP);
        let later = create(&mut site.admin, "later", 1);
        assert_eq!(site.offset_for_member(GROUP, "later", &later), NO_OFFSET, "{name}");
    }
}

#[test]
fn the_first_commit_gives_a_quiet_partition_the_end_at_which_the_member_began() {
    let mut site = Site::with_history();
    let (mut consumer, member) = site.start_at_end();
    site.write(1, 4);
    assert_eq!(site.offset(1), NO_OFFSET);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!([site.offset(1), list_in(&mut consumer, "orders", 1, LATEST, -1)], [3, 7]);
}

#[test]
fn a_quiet_partition_gets_its_offset_at_a_later_commit_if_its_first_fetch_comes_late() {
    let mut site = Site::with_history();
    let (mut consumer, member) = site.member_without_offsets();
    site.read_from("orders", 0, LATEST);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!(site.offset(1), NO_OFFSET);
    site.read_from("orders", 1, LATEST);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!(site.offset(1), 3);
}

#[test]
fn a_quiet_partition_of_another_topic_gets_its_offset_unless_the_client_resets_by_topic() {
    for (version, expected) in [(7, 1), (4, NO_OFFSET)] {
        let mut site = Site::with_history();
        let other = create(&mut site.admin, "other", 1);
        produce(&mut site.admin, 9, &other, 0, &batch(&["history"]));
        let mut consumer = site.connect();
        let member = join_for(&mut consumer, "", &["orders", "other"]);
        let topic = |name: &'static str| OffsetFetchRequestTopic {
            name: name.into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let topics = Some(vec![topic("orders"), topic("other")]);
        consumer.call(version, &OffsetFetchRequest { group_id: GROUP.into(), topics, ..Default::default() });
        ["orders", "other"].into_iter().for_each(|topic| site.read_from(topic, 0, LATEST));
        site.commit_new_record(&mut consumer, &member);
        assert_eq!(committed(&mut site.admin, GROUP, &other, 0), expected);
    }
}

#[test]
fn an_empty_partition_gets_its_first_record_with_any_commit_of_a_member() {
    let mut site = Site::new();
    site.add_partition();
    let (mut consumer, member) = site.member_without_offsets();
    site.write(1, 4);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!(site.offset(1), 0);
}

#[test]
fn a_seek_of_kafkajs_to_the_end_of_a_partition_that_was_empty_stays() {
    let dir = scratch_dir();
    let mut site = Site::new();
    let setup = Setup { settings: members::AT_ONCE, clock: site.clock.clone(), ..Default::default() };
    site.broker = TestBroker::in_directory_with(dir.path(), &setup);
    site.admin = site.connect();
    site.orders = create(&mut site.admin, "orders", 2);
    let (mut consumer, member) = site.member_without_offsets();
    site.write(0, 5);
    site.commit_as(&mut consumer, &member, NO_OFFSET);
    assert_eq!([site.offset(0), site.offset(1)], [NO_OFFSET, 0]);
}

#[test]
fn a_member_with_earliest_keeps_its_backlog_beside_a_consumer_that_tails() {
    for case in [
        "reads both",
        "pauses one",
        "seeks in one",
        "seeks in one and pauses the other",
        "loses the older records",
    ] {
        let mut site = Site::with_history();
        let (mut consumer, member) = site.member_without_offsets();
        match case {
            "seeks in one" | "seeks in one and pauses the other" => site.read_from("orders", 0, LATEST),
            "loses the older records" => _ = delete_records::delete(&mut site.admin, 2, "orders", &[(0, 3)]),
            _ => site.read_from("orders", 0, EARLIEST),
        }
        if matches!(case, "reads both" | "seeks in one") {
            site.read_from("orders", 1, EARLIEST);
        } else {
            list_in(&mut consumer, "orders", 1, EARLIEST, -1);
        }
        if case != "seeks in one and pauses the other" {
            site.read_from("orders", 1, LATEST);
        }
        fetch_in(&mut site.connect(), "orders", 1, 3);
        site.commit_new_record(&mut consumer, &member);
        assert_eq!(site.offset(1), NO_OFFSET, "{case}");
    }
}

#[test]
fn a_later_question_of_a_member_that_has_fetched_its_backlog_notes_no_end() {
    for restarts in [false, true] {
        let dir = scratch_dir();
        let mut site = Site::with_history();
        let setup = Setup { settings: members::AT_ONCE, clock: site.clock.clone(), ..Default::default() };
        site.broker = TestBroker::in_directory_with(dir.path(), &setup);
        site.admin = site.connect();
        site.orders = create(&mut site.admin, "orders", 2);
        [0, 1].into_iter().for_each(|partition| _ = site.write(partition, 3));
        let (mut consumer, member) = site.member_without_offsets();
        [0, 1].into_iter().for_each(|partition| site.read_from("orders", partition, EARLIEST));
        if restarts {
            site.broker = TestBroker::start(&[]);
            site.broker = TestBroker::in_directory_with(dir.path(), &Setup { seed: 2, ..setup });
            site.admin = site.connect();
            consumer = site.connect();
        }
        // The application measures its own lag, and its library has fetched everything.
        for partition in [0, 1] {
            committed(&mut consumer, GROUP, &site.orders, partition);
            site.read_from("orders", partition, LATEST);
        }
        site.commit_new_record(&mut consumer, &member);
        assert_eq!(site.offset(1), NO_OFFSET, "{restarts}");
    }
}

#[test]
fn a_monitor_that_asks_for_other_topics_does_not_give_a_group_their_ends() {
    let mut site = Site::with_history();
    let other = create(&mut site.admin, "other", 1);
    let (mut consumer, member) = site.start_at_end();
    assert_eq!(committed(&mut site.admin, GROUP, &other, 0), NO_OFFSET);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!([site.offset(1), committed(&mut site.admin, GROUP, &other, 0)], [3, NO_OFFSET]);
}

#[test]
fn a_commit_from_outside_the_group_proves_nothing() {
    let mut site = Site::with_history();
    let (mut consumer, member) = site.start_at_end();
    leave(&mut consumer, &member);
    site.write(0, 1);
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 4);
    assert_eq!(site.offset(1), NO_OFFSET);
}

#[test]
fn a_reset_after_lost_records_leads_to_the_first_record_for_five_minutes() {
    let site = Site::with_lost_records();
    let mut consumer = site.out_of_range_at(2);
    assert_eq!(list(&mut consumer, LATEST), 5);
    site.wait(299);
    assert_eq!(list(&mut consumer, LATEST), 5);
    site.wait(1);
    assert_eq!(list(&mut consumer, LATEST), 10);
}

#[test]
fn no_other_connection_shares_a_reset() {
    let site = Site::with_lost_records();
    let _consumers = [12, KAFKAJS_FETCH].map(|version| site.out_of_range_in(version, 2));
    assert_eq!(list(&mut site.connect(), LATEST), 10);
}

#[test]
fn a_member_that_gives_up_its_commit_gets_the_first_record_only_after_lost_records() {
    let mut site = Site::with_lost_records();
    let mut consumer = site.connect();
    let member = join(&mut consumer, "");
    for expected in [5, NO_OFFSET] {
        site.commit_as(&mut consumer, &member, NO_OFFSET);
        assert_eq!(site.offset(0), expected);
    }
}

#[test]
fn a_reset_from_a_position_of_a_deleted_topic_leads_to_the_first_record() {
    let mut site = Site::new();
    site.write(0, 10);
    site.recreate();
    site.write(0, 4);
    assert_eq!(list(&mut site.out_of_range_at(11), LATEST), 4);
    assert_eq!(list(&mut site.out_of_range_at(10), LATEST), 0);
}

#[test]
fn a_connection_cannot_continue_at_its_old_position_in_a_longer_new_topic() {
    for case in ["continues", "asks for the end", "seeks back", "is sarama", "has a commit there", "is new"] {
        let mut site = Site::new();
        let mut consumer = site.connect();
        site.write(0, 10);
        site.write(0, 10);
        assert_eq!(site.fetch(&mut consumer, 10), ErrorCode::NONE);
        site.recreate();
        site.write(0, 20);
        match case {
            "continues" => {
                assert_eq!(site.fetch(&mut consumer, 20), ErrorCode::OFFSET_OUT_OF_RANGE);
                assert_eq!(list(&mut consumer, LATEST), 0);
            }
            "asks for the end" => assert_eq!(list(&mut consumer, LATEST), 20),
            "seeks back" => assert_eq!(site.fetch(&mut consumer, 5), ErrorCode::NONE),
            "is sarama" => greet_as(&mut consumer, "sarama"),
            "has a commit there" => commit_one(&mut site.admin, GROUP, &site.orders, 0, 20),
            _ => consumer = site.connect(),
        }
        assert_eq!(site.fetch(&mut consumer, 20), ErrorCode::NONE, "{case}");
    }
}

#[test]
fn a_removed_member_cannot_commit_its_old_position_as_an_outsider() {
    let mut site = Site::new();
    let mut consumer = site.connect();
    let member = join(&mut consumer, "");
    site.recreate();
    site.write(0, 100);
    let heartbeat = members::heartbeat_of(&member);
    assert!(eventually(|| consumer.call(4, &heartbeat).error_code == ErrorCode::UNKNOWN_MEMBER_ID));
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 40, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }];
    let answer =
        consumer.call(8, &OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() });
    assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(site.offset_for_member(GROUP, "orders", &site.orders), 0);
}

#[test]
fn each_connection_that_has_read_a_deleted_topic_starts_the_next_at_its_first_record() {
    let mut site = Site::new();
    site.write(0, 10);
    let mut consumers = [(); 4].map(|()| site.connect());
    consumers.iter_mut().for_each(|it| assert_eq!(site.fetch(it, 10), ErrorCode::NONE));
    site.recreate();
    site.write(0, 100);
    site.wait(3600);
    for consumer in &mut consumers {
        assert_eq!((site.fetch(consumer, 10), list(consumer, LATEST)), (ErrorCode::OFFSET_OUT_OF_RANGE, 0));
    }
}

#[test]
fn a_seek_beyond_the_end_of_a_new_topic_resets_to_the_end_once_the_connection_has_read_there() {
    let mut site = Site::new();
    site.write(0, 10);
    site.recreate();
    site.write(0, 4);
    let mut consumer = site.connect();
    assert_eq!(
        [4, 8].map(|it| site.fetch(&mut consumer, it)),
        [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE]
    );
    assert_eq!(list(&mut consumer, LATEST), 4);
}

#[test]
fn librdkafka_may_repeat_its_question_for_five_seconds_in_a_new_topic() {
    let mut site = Site::new();
    site.write(0, 10);
    site.recreate();
    site.write(0, 4);
    let mut consumer = site.connect();
    greet_as(&mut consumer, "librdkafka");
    assert_eq!(
        [10, 0].map(|it| site.fetch(&mut consumer, it)),
        [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::NONE]
    );
    assert_eq!(list(&mut consumer, LATEST), 0);
    site.wait(5);
    assert_eq!(list(&mut consumer, LATEST), 4);
}

#[test]
fn our_admin_client_sees_the_true_end_during_a_reset_of_its_consumer() {
    let site = Site::with_lost_records();
    let mut client = site.out_of_range_at(2);
    greet_as(&mut client, "ottla-client");
    assert_eq!([list(&mut client, LATEST), list_in_epoch(&mut client, LATEST, 0)], [10, 5]);
}

#[test]
fn a_reset_of_librdkafka_between_its_questions_for_the_bounds_leads_to_the_first_record() {
    let site = Site::with_lost_records();
    let mut client = site.out_of_range_at(2);
    greet_as(&mut client, "librdkafka");
    let answers = [(EARLIEST, -1), (LATEST, 0), (LATEST, -1)]
        .map(|(time, epoch)| list_in_epoch(&mut client, time, epoch));
    assert_eq!(answers, [5, 5, 10]);
}

#[test]
fn a_successful_fetch_ends_a_reset() {
    let site = Site::with_lost_records();
    let mut consumer = site.connect();
    greet_as(&mut consumer, "librdkafka");
    assert_eq!(
        [2, 5].map(|it| site.fetch(&mut consumer, it)),
        [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::NONE]
    );
    assert_eq!([list(&mut consumer, LATEST), list(&mut site.connect(), LATEST)], [10, 10]);
}

#[test]
fn only_a_member_that_uses_sarama_gets_its_commit_raised_to_the_first_record() {
    let site = Site::with_lost_records();
    let mut member = site.connect();
    join(&mut member, "");
    let offset = |client: &mut TestClient, software| {
        greet_as(client, software);
        committed(client, GROUP, &site.orders, 0)
    };
    assert_eq!(offset(&mut member, "sarama"), 5);
    assert_eq!([offset(&mut site.connect(), "sarama"), offset(&mut member, "librdkafka")], [2, 2]);
}

#[test]
fn a_stopped_group_keeps_its_offsets_by_default() {
    let mut site = Site::new();
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 0);
    // The sweep comes to this group later, and its client has asked for a retention.
    let request = members::committing(2, "short-lived", &site.orders, vec![members::offset(0, 0)]);
    members::commit(&mut site.admin, 2, &OffsetCommitRequest { retention_time_ms: 1000, ..request });
    site.wait(30 * 86_400);
    assert!(eventually(|| committed(&mut site.admin, "short-lived", &site.orders, 0) == NO_OFFSET));
    assert_eq!(site.offset(0), 0);
}

#[test]
fn a_set_retention_of_offsets_waits_while_a_stopped_group_has_unread_records() {
    let mut site = Site::with(&["offsets.retention.minutes=1"]);
    site.write(0, 5);
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 4);
    // The sweep comes to this group later.
    commit_one(&mut site.admin, "finished", &site.orders, 0, 5);
    site.wait(3600);
    assert!(eventually(|| committed(&mut site.admin, "finished", &site.orders, 0) == NO_OFFSET));
    assert_eq!(site.offset(0), 4);

    delete_records::delete(&mut site.admin, 2, "orders", &[(0, 5)]);
    assert!(eventually(|| {
        site.wait(600);
        site.offset(0) == NO_OFFSET
    }));
}

#[test]
fn a_topic_can_be_deleted_on_a_full_disk_and_its_group_starts_the_next_at_its_first_record() {
    let dir = scratch_dir();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    let old = create(&mut client, "orders", 1);
    produce(&mut client, 9, &old, 0, &batch(&["read", "unread"]));
    commit_one(&mut client, GROUP, &old, 0, 1);
    broker.storage().simulate_full_disk(true);
    assert_eq!(
        produce(&mut client, 9, &old, 0, &batch(&["refused"])).error_code,
        ErrorCode::KAFKA_STORAGE_ERROR
    );
    assert_eq!(ordered_topics::delete(&mut client, &["orders"]), [ErrorCode::NONE]);
    drop((client, broker));

    let setup = Setup { seed: 2, ..Default::default() };
    let broker = TestBroker::in_directory_with(dir.path(), &setup);
    let mut client = broker.client();
    let new = create(&mut client, "orders", 1);
    produce(&mut client, 9, &new, 0, &batch(&["first", "second"]));
    assert_eq!(committed(&mut client, GROUP, &new, 0), 0);
}

#[test]
fn a_consumer_that_never_commits_tails_an_older_topic_after_each_start_and_each_rebalance() {
    let mut site = Site::with_history();
    for _ in 0..2 {
        let (mut consumer, member) = site.start_at_end();
        site.write(0, 3);
        let member = join(&mut consumer, &member.id);
        assert_eq!(committed(&mut consumer, GROUP, &site.orders, 0), NO_OFFSET);
        leave(&mut consumer, &member);
    }
}

#[test]
fn a_group_that_never_commits_keeps_the_offset_of_a_younger_topic_until_a_week_after_its_first_record() {
    let mut site = Site::new();
    let mut consumer = site.connect();
    let member = join(&mut consumer, "");
    site.recreate();
    assert_eq!(site.offset(0), 0);
    assert!(eventually(|| consumer.call(4, &members::heartbeat_of(&member)).error_code != ErrorCode::NONE));
    site.sweep_after(30 * 86_400);
    site.write(0, 3);
    for (seconds, expected) in [(86_400, 0), (6 * 86_400, 0), (86_400, NO_OFFSET)] {
        site.sweep_after(seconds);
        assert_eq!(site.offset(0), expected);
    }
}

#[test]
fn a_program_that_commits_with_metadata_outside_a_group_gets_no_position() {
    let mut site = Site::new();
    let offset =
        OffsetCommitRequestPartition { committed_metadata: Some("progress".into()), ..members::offset(0, 0) };
    members::commit(&mut site.admin, 9, &members::committing(9, GROUP, &site.orders, vec![offset]));
    site.add_partition();
    site.write(1, 5);
    assert_eq!([site.offset(0), site.offset(1)], [0, NO_OFFSET]);
}

#[test]
fn a_member_with_none_finds_no_offset_at_each_start_even_in_an_empty_partition() {
    let mut site = Site::new();
    site.add_partition();
    site.write(0, 3);
    for _ in 0..2 {
        let mut consumer = site.connect();
        let member = join(&mut consumer, "");
        assert_eq!([0, 1, 0, 1].map(|it| committed(&mut consumer, GROUP, &site.orders, it)), [NO_OFFSET; 4]);
        leave(&mut consumer, &member);
    }
}

#[test]
fn a_member_with_none_gets_its_error_after_lost_records() {
    let site = Site::with_lost_records();
    let mut consumer = site.connect();
    join(&mut consumer, "");
    for _ in 0..2 {
        assert_eq!(committed(&mut consumer, GROUP, &site.orders, 0), 2);
        assert_eq!(site.fetch(&mut consumer, 2), ErrorCode::OFFSET_OUT_OF_RANGE);
    }
}

#[test]
fn a_seek_beyond_the_end_resets_to_the_end() {
    let site = Site::with_lost_records();
    assert_eq!(list(&mut site.out_of_range_at(11), LATEST), 10);
}

#[test]
fn the_offsets_of_a_transaction_win_over_those_of_the_broker() {
    for (commits, expected) in [(true, 5), (false, 0)] {
        let mut site = Site::new();
        commit_one(&mut site.admin, GROUP, &site.orders, 0, 0);
        site.recreate();
        site.write(0, 7);
        let mut consumer = site.connect();
        let producer = Producer::start(&mut site.admin, "tx");
        assert_eq!(site.admin.call(3, &producer.adding_offsets(GROUP)).error_code, ErrorCode::NONE);
        let answer = site.admin.call(3, &producer.committing(GROUP, "orders", 5));
        assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::NONE);

        let topic = OffsetFetchRequestTopic {
            name: "orders".into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            group_id: GROUP.into(),
            topics: Some(vec![topic]),
            require_stable: true,
            ..Default::default()
        };
        let mut stable_offset = || {
            let answer = consumer.call(7, &request).topics.remove(0).partitions.remove(0);
            (answer.error_code, answer.committed_offset)
        };
        assert_eq!(stable_offset(), (ErrorCode::UNSTABLE_OFFSET_COMMIT, NO_OFFSET));
        producer.end(&mut site.admin, 3, commits).unwrap();
        assert!(eventually(|| stable_offset().0 == ErrorCode::NONE));
        assert_eq!(site.offset(0), expected);
    }
}

#[test]
fn a_recreated_topic_begins_at_offset_0() {
    let mut site = Site::with_lost_records();
    site.recreate();
    assert_eq!([list(&mut site.admin, EARLIEST), list(&mut site.admin, LATEST), site.write(0, 3)], [0; 3]);
    assert_eq!(site.offset(0), 0);
}

#[test]
fn a_question_for_both_bounds_and_other_clients_see_the_true_end_during_a_reset() {
    let mut site = Site::with_lost_records();
    let mut consumer = site.out_of_range_at(2);
    for client in [&mut site.connect(), &mut consumer] {
        assert_eq!([list(client, EARLIEST), list(client, LATEST)], [5, 10]);
    }
    assert_eq!([list(&mut site.admin, LATEST), site.offset(0)], [10, 2]);
    assert_eq!(list(&mut consumer, LATEST), 5);
}
