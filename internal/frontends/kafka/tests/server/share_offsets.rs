//! Altering, describing and deleting the offsets of share groups. The error codes are those of Apache Kafka 4.4.0.

use std::{sync::Arc, time::Duration};

use ottla_budget::block_thread_on;
use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic,
        },
        delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic},
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
        },
        list_groups::ListGroupsRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};
use ottla_storage::{Clock, GroupChange, GroupKind, GroupRow, GroupStore, ManualClock, SystemClock};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    members::{commit_one, committed},
    share_groups::configure,
    support::create,
};

const UNKNOWN: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;

/// Lets a group start at offset 0. Returns the error of the group, or else that of the partition.
fn alter(client: &mut TestClient, group: &str, topic: &str, partition_index: i32) -> ErrorCode {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index, ..Default::default() }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: topic.into(),
        partitions,
        ..Default::default()
    }];
    let answer = client
        .call(0, &AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() });
    answer.responses.first().map_or(answer.error_code, |it| it.partitions[0].error_code)
}

/// Returns the code of each topic, or the error of the group.
fn delete(client: &mut TestClient, group: &str, topics: &[&str]) -> Result<Vec<ErrorCode>, ErrorCode> {
    let topic = |name: &&str| DeleteShareGroupOffsetsRequestTopic {
        topic_name: (*name).into(),
        ..Default::default()
    };
    let topics = topics.iter().map(topic).collect();
    let answer = client
        .call(0, &DeleteShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() });
    match answer.error_code {
        ErrorCode::NONE => Ok(answer.responses.iter().map(|it| it.error_code).collect()),
        code => Err(code),
    }
}

fn topics_with_offsets(client: &mut TestClient, group: &str) -> Vec<String> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup {
        group_id: group.into(),
        topics: None,
        ..Default::default()
    }];
    let answer = client.call(1, &DescribeShareGroupOffsetsRequest { groups, ..Default::default() });
    answer.groups[0].topics.iter().map(|it| it.topic_name.as_str().to_owned()).collect()
}

#[test]
fn only_a_topic_with_offsets_can_lose_them() {
    let broker = TestBroker::start(&[]);
    let client = &mut broker.client();
    for (group, topic) in [("q", "read"), ("q", "kept"), ("other", "unread")] {
        create(client, topic, 1);
        assert_eq!(alter(client, group, topic, 0), ErrorCode::NONE);
    }
    assert_eq!([alter(client, "q", "unread", 1), alter(client, "q", "missing", 0)], [UNKNOWN; 2]);
    assert_eq!(
        delete(client, "q", &["unread", "read", "missing"]),
        Ok(vec![UNKNOWN, ErrorCode::NONE, UNKNOWN])
    );
    assert_eq!(delete(client, "q", &["read"]), Ok(vec![UNKNOWN]));
    assert_eq!(topics_with_offsets(client, "q"), ["kept"]);
    assert_eq!(topics_with_offsets(client, "other"), ["unread"]);
}

#[test]
fn only_an_empty_share_group_can_lose_offsets() {
    let broker = TestBroker::start(&[]);
    let client = &mut broker.client();
    let topic = create(client, "t", 1);
    assert_eq!(delete(client, "missing", &["t"]), Err(ErrorCode::GROUP_ID_NOT_FOUND));

    commit_one(client, "classic", &topic, 0, 7);
    assert_eq!(delete(client, "classic", &["t"]), Err(ErrorCode::GROUP_ID_NOT_FOUND));
    assert_eq!(alter(client, "classic", "t", 0), ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(committed(client, "classic", &topic, 0), 7);

    assert_eq!(alter(client, "q", "t", 0), ErrorCode::NONE);
    let joining = ShareGroupHeartbeatRequest {
        group_id: "q".into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    assert_eq!(client.call(1, &joining).error_code, ErrorCode::NONE);
    assert_eq!(delete(client, "q", &["t"]), Err(ErrorCode::NON_EMPTY_GROUP));
    assert_eq!(topics_with_offsets(client, "q"), ["t"]);
}

#[test]
fn only_a_share_group_without_positions_and_settings_expires() {
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let settings = &["offsets.retention.check.interval.ms=20", "offsets.retention.minutes=1"];
    let setup = Setup { clock: clock.clone(), settings, ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let client = &mut broker.client();
    create(client, "t", 1);
    configure(client, &[]);
    assert_eq!(alter(client, "positioned", "t", 0), ErrorCode::NONE);
    for (group, seconds) in [("q", 0), ("unused", 50), ("young", 20)] {
        assert_eq!(alter(client, group, "t", 0), ErrorCode::NONE);
        assert_eq!(delete(client, group, &["t"]), Ok(vec![ErrorCode::NONE]));
        clock.advance(Duration::from_secs(seconds));
    }
    let mut groups = || {
        let listed = client.call(5, &ListGroupsRequest::default()).groups;
        Vec::from_iter(listed.iter().map(|it| it.group_id.as_str().to_owned()))
    };
    assert!(eventually(|| groups() == ["positioned", "q", "young"]), "{:?}", groups());
}

#[test]
fn the_retention_of_a_share_group_of_release_0_5_begins_when_the_broker_finds_it() {
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let settings = &["offsets.retention.check.interval.ms=20", "offsets.retention.minutes=1"];
    let storage = MemoryStorage::new(MemoryOptions::default());
    let row = GroupRow {
        id: "old".into(),
        kind: GroupKind::Share,
        epoch: 1,
        protocol_type: "share".into(),
        state: r#"{"version":1}"#.into(),
        empty_since: None,
    };
    block_thread_on(storage.groups().change_groups(vec![GroupChange::PutGroup(row)])).unwrap();
    let broker = TestBroker::over(storage, &Setup { clock: clock.clone(), settings, ..Setup::default() });
    let stored = || block_thread_on(broker.broker().storage().groups().load_group("old")).unwrap();
    clock.advance(Duration::from_secs(1));
    assert!(eventually(|| stored().is_some_and(|it| it.row.empty_since == Some(clock.wall()))));
    clock.advance(Duration::from_secs(61));
    assert!(eventually(|| stored().is_none()));
}
