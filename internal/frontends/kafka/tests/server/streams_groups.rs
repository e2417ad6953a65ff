//! StreamsGroupHeartbeat and StreamsGroupDescribe, and the offsets of streams groups.

use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        delete_groups::DeleteGroupsRequest,
        leave_group::{LeaveGroupRequest, MemberIdentity},
        streams_group_describe::{DescribedGroup, StreamsGroupDescribeRequest},
        streams_group_heartbeat::{
            CopartitionGroup, Endpoint, KeyValue, StreamsGroupHeartbeatRequest as Request,
            StreamsGroupHeartbeatResponse as Response, Subtopology, TaskIds, TopicInfo, Topology,
        },
    },
};
use ottla_testing_internal::{TestBroker, TestClient, eventually};

use crate::{
    members::{self, commit_one, committed},
    support::create,
    transactions::producer::Producer,
};

pub const CHANGELOG: &str = "app-changelog";
const SETTINGS: &[&str] = &[
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.assignment.interval.ms=0",
    "group.streams.num.standby.replicas=1",
    "group.streams.max.size=2",
];

fn beating(member: &str, member_epoch: i32) -> Request {
    Request { group_id: "app".into(), member_id: member.into(), member_epoch, ..Default::default() }
}

/// Each member is a process of its own.
pub fn joining(member: &str, source: &str) -> Request {
    let topic_configs =
        vec![KeyValue { key: "cleanup.policy".into(), value: "compact".into(), ..Default::default() }];
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        state_changelog_topics: vec![TopicInfo {
            name: CHANGELOG.into(),
            topic_configs,
            ..Default::default()
        }],
        ..Default::default()
    };
    Request {
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        rebalance_timeout_ms: 300_000,
        process_id: Some(member.into()),
        user_endpoint: Some(Endpoint { host: member.into(), port: 50_000, ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..beating(member, 0)
    }
}

/// The heartbeat that confirms an answer.
fn confirm(client: &mut TestClient, answer: &Response) -> Response {
    let Response { active_tasks, standby_tasks, warmup_tasks, endpoint_information_epoch, .. } =
        answer.clone();
    let next = client.call(
        1,
        &Request {
            active_tasks,
            standby_tasks,
            warmup_tasks,
            endpoint_information_epoch,
            ..beating(&answer.member_id, answer.member_epoch)
        },
    );
    assert_eq!(next.error_code, ErrorCode::NONE);
    next
}

/// The active tasks and the standbys.
fn tasks(answer: &Response) -> [Vec<i32>; 2] {
    let partitions = |tasks: &Option<Vec<TaskIds>>| {
        tasks.clone().unwrap().into_iter().flat_map(|it| it.partitions).collect()
    };
    [partitions(&answer.active_tasks), partitions(&answer.standby_tasks)]
}

fn statuses(answer: &Response) -> Vec<i8> {
    answer.status.iter().flatten().map(|it| it.status_code).collect()
}

fn describe(client: &mut TestClient, version: i16) -> DescribedGroup {
    client
        .call(version, &StreamsGroupDescribeRequest { group_ids: vec!["app".into()], ..Default::default() })
        .groups
        .remove(0)
}

#[test]
fn a_group_gets_tasks_when_its_topics_exist() {
    for version in Request::VERSIONS {
        let broker = TestBroker::start(SETTINGS);
        let client = &mut broker.client();
        assert_eq!(describe(client, version).error_code, ErrorCode::GROUP_ID_NOT_FOUND);
        let mut answer = client.call(version, &joining("a", "orders"));
        assert_eq!((statuses(&answer), tasks(&answer)), (vec![1], [vec![], vec![]]));
        assert_eq!(describe(client, version).group_state, "NotReady");
        create(client, "orders", 2);
        assert!(eventually(|| {
            answer = confirm(client, &answer);
            statuses(&answer).is_empty()
        }));
        assert_eq!(tasks(&answer), [vec![0, 1], vec![]]);
        let unchanged = confirm(client, &answer);
        assert_eq!(
            (unchanged.active_tasks, unchanged.warmup_tasks, unchanged.partitions_by_user_endpoint),
            (None, None, None)
        );
        let group = describe(client, version);
        assert_eq!(
            (&*group.group_state, &group.members[0].assignment.active_tasks),
            ("Stable", &answer.active_tasks.unwrap())
        );
        assert_eq!(group.topology.unwrap().subtopologies.unwrap()[0].state_changelog_topics[0].partitions, 2);
    }
}

#[test]
fn a_task_changes_its_owner_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), SETTINGS);
    let mut client = broker.client();
    create(&mut client, "orders", 2);
    create(&mut client, CHANGELOG, 2);
    let [a, b] = ["a", "b"].map(|member| client.call(1, &joining(member, "orders")));
    let a = confirm(&mut client, &a);
    assert_eq!(tasks(&a), [vec![0], vec![]]);
    let before = describe(&mut client, 1);
    drop((client, broker));

    let broker = TestBroker::in_directory(dir.path(), SETTINGS);
    let client = &mut broker.client();
    assert_eq!(describe(client, 1), before);
    assert_eq!(tasks(&confirm(client, &b)), [vec![], vec![0]]);
    let (a, b) = (confirm(client, &a), confirm(client, &b));
    assert_eq!([tasks(&a), tasks(&b)], [[[0], [1]], [[1], [0]]]);
    let endpoints = confirm(client, &a).partitions_by_user_endpoint.unwrap();
    let served = endpoints.iter().map(|it| (&*it.user_endpoint.host, it.active_partitions[0].partitions[0]));
    assert_eq!(Vec::from_iter(served), [("a", 0), ("b", 1)]);
    client.call(1, &Request { shutdown_application: true, ..beating("b", -1) });
    assert_eq!(statuses(&confirm(client, &a)), [4]);
    client.call(1, &beating("a", -1));
    assert_eq!(statuses(&client.call(1, &joining("a", "orders"))), [0; 0]);
}

#[test]
fn invalid_heartbeats_are_refused() {
    let broker = TestBroker::start(SETTINGS);
    let mut client = broker.client();
    let changed = |change: fn(&mut Subtopology)| {
        let mut request = joining("a", "orders");
        change(&mut request.topology.as_mut().unwrap().subtopologies[0]);
        request
    };
    let cases = [
        (beating("a", 5), ErrorCode::UNKNOWN_MEMBER_ID),
        (beating("a", 0), ErrorCode::INVALID_REQUEST),
        (Request { warmup_tasks: None, ..joining("a", "orders") }, ErrorCode::INVALID_REQUEST),
        (changed(|it| it.source_topic_regex.push(".*".into())), ErrorCode::INVALID_REQUEST),
        (joining("a", "__consumer_offsets"), ErrorCode::STREAMS_INVALID_TOPOLOGY),
        (changed(|it| it.subtopology_id = "0".repeat(256).into()), ErrorCode::STREAMS_INVALID_TOPOLOGY),
        (joining("a", "a/b"), ErrorCode::STREAMS_INVALID_TOPOLOGY),
        (changed(|it| it.state_changelog_topics[0].partitions = 3), ErrorCode::STREAMS_INVALID_TOPOLOGY),
        (
            changed(|it| {
                it.copartition_groups.push(CopartitionGroup { source_topics: vec![1], ..Default::default() })
            }),
            ErrorCode::STREAMS_INVALID_TOPOLOGY,
        ),
        (joining("a", "orders"), ErrorCode::NONE),
        (joining("b", "other"), ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH),
        (beating("a", i32::MAX), ErrorCode::FENCED_MEMBER_EPOCH),
        (joining("b", "orders"), ErrorCode::NONE),
        (joining("c", "orders"), ErrorCode::GROUP_MAX_SIZE_REACHED),
    ];
    for (request, expected) in cases {
        assert_eq!(client.call(1, &request).error_code, expected, "{request:?}");
    }
}

#[test]
fn only_an_empty_group_changes_its_protocol_and_its_offsets_stay() {
    let broker = TestBroker::start(SETTINGS);
    let client = &mut broker.client();
    let topic = create(client, "orders", 1);
    commit_one(client, "app", &topic, 0, 7);
    assert_eq!(client.call(1, &joining("a", "orders")).error_code, ErrorCode::NONE);
    assert_eq!(
        client.call(9, &members::joining("app", "")).error_code,
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL
    );
    let kept = client
        .call(3, &DeleteGroupsRequest { groups_names: vec!["app".into()], ..Default::default() })
        .results
        .remove(0);
    assert_eq!((kept.error_code, kept.error_message.is_some()), (ErrorCode::NON_EMPTY_GROUP, true));
    client.call(1, &beating("a", -1));
    members::alone(client, "app");
    assert_eq!(client.call(1, &joining("a", "orders")).error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(committed(client, "app", &topic, 0), 7);
}

#[test]
fn transactions_commit_by_topic_id_and_stale_members_are_fenced() {
    let broker = TestBroker::start(SETTINGS);
    let client = &mut broker.client();
    let topic = create(client, "orders", 1);
    create(client, CHANGELOG, 1);
    let epoch = client.call(1, &joining("a", "orders")).member_epoch;
    let producer = Producer::start(client, "tx");
    for (version, group, id, epoch, expected) in [
        (5, "app", topic.id, epoch - 1, ErrorCode::ILLEGAL_GENERATION),
        (6, "app", topic.id, epoch - 1, ErrorCode::STALE_MEMBER_EPOCH),
        (6, "absent", topic.id, epoch, ErrorCode::GROUP_ID_NOT_FOUND),
        (6, "app", [7; 16].into(), epoch, ErrorCode::UNKNOWN_TOPIC_ID),
        (6, "app", topic.id, epoch, ErrorCode::NONE),
    ] {
        let mut request = producer.committing(group, "orders", 9);
        request.member_id = "a".into();
        request.generation_id = epoch;
        request.topics[0].topic_id = id;
        let answer = client.call(version, &request).topics.remove(0);
        assert_eq!((answer.partitions[0].error_code, answer.topic_id == id), (expected, version == 6));
    }
    producer.end(client, 5, true).unwrap();
    assert!(eventually(|| committed(client, "app", &topic, 0) == 9));
}

#[test]
fn a_long_name_is_refused_before_the_topology_is_sorted() {
    let broker = TestBroker::start(SETTINGS);
    let join = |len| broker.client().call(1, &joining("a", &"x".repeat(len)));
    assert_eq!(
        join(250).error_message.unwrap(),
        "the topology is invalid: the name of a source topic is too long"
    );
    assert_eq!(join(249).error_code, ErrorCode::NONE);
}

#[test]
fn an_operator_removes_members() {
    let broker = TestBroker::start(SETTINGS);
    let client = &mut broker.client();
    create(client, "orders", 2);
    create(client, CHANGELOG, 2);
    let a = client.call(1, &Request { instance_id: Some("one".into()), ..joining("a", "orders") });
    let b = client.call(1, &joining("b", "orders"));
    let remove = |member: &str, instance: Option<&str>| {
        let members = vec![MemberIdentity {
            member_id: member.into(),
            group_instance_id: instance.map(Into::into),
            ..Default::default()
        }];
        let request = LeaveGroupRequest { group_id: "app".into(), members, ..Default::default() };
        broker.client().call(5, &request).members[0].error_code
    };
    assert_eq!(remove("c", None), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(remove("b", Some("one")), ErrorCode::FENCED_INSTANCE_ID);
    assert_eq!(remove("", Some("one")), ErrorCode::NONE);
    assert_eq!(tasks(&confirm(client, &b)), [vec![0, 1], vec![]]);
    assert_eq!(client.call(1, &beating("a", a.member_epoch)).error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(remove("b", None), ErrorCode::NONE);
    assert_eq!(describe(client, 1).group_state, "Empty");
}

#[test]
fn the_tasks_of_a_late_source_topic_wait_for_memory() {
    // Groups may use 6 MiB, and the tasks of these would take 7.3 MiB.
    let broker =
        TestBroker::start(&["memory.budget=32MiB", "group.streams.initial.rebalance.delay.ms=600000"]);
    let client = &mut broker.client();
    let heartbeats = Vec::from_iter((0..100).map(|number| {
        let mut join = Request { group_id: number.to_string().into(), ..joining("a", "orders") };
        join.topology.as_mut().unwrap().subtopologies[0].state_changelog_topics.clear();
        let epoch = client.call(1, &join).member_epoch;
        Request { group_id: join.group_id, ..beating("a", epoch) }
    }));
    create(client, "orders", 300);
    let lacks_memory = |answer: &Response| match answer.status.as_deref() {
        Some([it]) if it.status_code == 5 => Some(it.status_detail.contains("memory.budget")),
        _ => None,
    };
    let mut waiting = Vec::new();
    assert!(eventually(|| {
        waiting = heartbeats.iter().filter(|it| lacks_memory(&client.call(1, *it)) == Some(true)).collect();
        (15..30).contains(&waiting.len())
    }));
    for other in heartbeats.iter().filter(|it| *it != waiting[0]) {
        client.call(1, &Request { member_epoch: -1, ..other.clone() });
    }
    // Only the initial delay remains.
    assert!(eventually(|| lacks_memory(&client.call(1, waiting[0])) == Some(false)));
}
