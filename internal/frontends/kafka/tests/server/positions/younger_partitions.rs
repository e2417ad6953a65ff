//! Rule 1: a partition that is younger than a group's interest gets the offset 0.

use super::*;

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
