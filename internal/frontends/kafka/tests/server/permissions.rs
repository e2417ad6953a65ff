//! Permissions: each API with and without each permission that counts, and what is special about some of them.

mod default_letters;
mod features;
mod routes;
mod shared_names;
mod table;

use std::{fmt::Debug, thread::sleep, time::Duration};

use ottla_engine::rules::{Operation, Pattern, Permission, ResourceKind};
use ottla_kafka::{Api, ListenerSecurity, SaslMechanism};
use ottla_protocol::{
    ApiKey, ErrorCode, Request, Str, Uuid,
    messages::{
        alter_user_scram_credentials::{
            AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
        },
        consumer_group_describe::ConsumerGroupDescribeRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        create_acls::{AclCreation, CreateAclsRequest},
        create_topics::CreateTopicsRequest,
        delete_acls::{DeleteAclsFilter, DeleteAclsRequest},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        describe_groups::DescribeGroupsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::SaslHandshakeRequest,
    },
};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Setup, TestBroker, TestClient, request_frame};

use self::table::{FREE, entries};
use crate::{
    members::beating,
    support::{Log, Topic, batch, create, new_topic, produce, produce_request},
};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const CLUSTER: &str = "kafka-cluster";
/// A topic and a group that exist.
const TOPIC: &str = "orders";
const GROUP: &str = "shops";
/// A topic and a group that do not exist.
const NO_TOPIC: &str = "absent";
const NO_GROUP: &str = "nobody";

/// A permission.
type Need = (Operation, ResourceKind, &'static str);

/// A broker that checks permissions, its administrator, and a client without permissions.
struct UserSessions {
    broker: TestBroker,
    admin: TestClient,
    alice: TestClient,
}

impl UserSessions {
    fn new() -> Self {
        let security =
            ListenerSecurity { mechanisms: SaslMechanism::ALL.into(), ..ListenerSecurity::default() };
        let users = &[("admin", "secret"), ("alice", "secret")];
        let settings = &[AUTHORIZER, "super.users=User:admin", "group.initial.rebalance.delay.ms=0"];
        let setup = Setup { settings, security, users, ..Setup::default() };
        let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
        let admin = client(&broker, "admin");
        let alice = client(&broker, "alice");
        Self { broker, admin, alice }
    }

    /// Gives alice these permissions, and no others.
    fn grant(&mut self, needs: &[Need]) {
        let all = DeleteAclsFilter {
            resource_type_filter: 1,
            resource_name_filter: None,
            pattern_type_filter: 1,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
            ..DeleteAclsFilter::default()
        };
        let request = DeleteAclsRequest { filters: vec![all], ..DeleteAclsRequest::default() };
        assert_eq!(self.admin.call(3, &request).filter_results[0].error_code, ErrorCode::NONE);
        self.add(needs, Permission::Allow);
    }

    fn add(&mut self, needs: &[Need], permission: Permission) {
        let creation = |(operation, kind, name): &Need| AclCreation {
            resource_type: kind.code(),
            resource_name: (*name).into(),
            resource_pattern_type: Pattern::Literal.code(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: operation.code(),
            permission_type: permission.code(),
            ..AclCreation::default()
        };
        let creations = needs.iter().map(creation).collect();
        let created = self.admin.call(3, &CreateAclsRequest { creations, ..CreateAclsRequest::default() });
        assert!(created.results.iter().all(|it| it.error_code.is_none()), "{created:?}");
    }

    /// Makes the topic and the group exist, whatever a request has deleted, and deletes the topic that requests create.
    fn restore(&mut self) -> Topic {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: Some(NO_TOPIC.into()), ..DeleteTopicState::default() }],
            ..DeleteTopicsRequest::default()
        };
        self.admin.call(6, &request);
        let request =
            CreateTopicsRequest { topics: vec![new_topic(TOPIC)], ..CreateTopicsRequest::default() };
        self.admin.call(7, &request);
        let topics =
            vec![MetadataRequestTopic { name: Some(TOPIC.into()), ..MetadataRequestTopic::default() }];
        let known =
            self.admin.call(12, &MetadataRequest { topics: Some(topics), ..MetadataRequest::default() });
        commit(&mut self.admin, GROUP);
        crate::transactions::producer::Producer::start(&mut self.admin, "tx");
        Topic { name: TOPIC, id: known.topics[0].topic_id }
    }
}

fn client(broker: &TestBroker, user: &str) -> TestClient {
    let mut client = broker.client();
    client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into(), ..SaslHandshakeRequest::default() });
    let auth_bytes = format!("\0{user}\0secret").into_bytes().into();
    let answer =
        client.call(2, &SaslAuthenticateRequest { auth_bytes, ..SaslAuthenticateRequest::default() });
    assert_eq!(answer.error_code, ErrorCode::NONE);
    client
}

fn commit(client: &mut TestClient, group: &str) {
    let partition = OffsetCommitRequestPartition::default();
    let topic = OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    };
    let request =
        OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..OffsetCommitRequest::default() };
    assert_eq!(client.call(9, &request).topics[0].partitions[0].error_code, ErrorCode::NONE);
}

/// A request of alice about a topic and a group.
struct Asking<'a> {
    client: &'a mut TestClient,
    version: i16,
    topic: Topic,
    group: &'static str,
    /// Whether the request names the topic by its id.
    by_id: bool,
    response: String,
}

impl Asking<'_> {
    fn call<R: Request<Response: Debug>>(&mut self, request: &R) -> R::Response {
        let response = self.client.call(self.version, request);
        self.response = format!("{response:?}");
        response
    }

    fn topic(&self) -> Str {
        self.topic.name.into()
    }

    /// The name and the id of the topic for an API that has ids from this version on.
    fn topic_from(&mut self, ids_from: i16) -> (Str, Uuid) {
        self.by_id = self.version >= ids_from;
        if self.by_id { (Str::EMPTY, self.topic.id) } else { (self.topic(), Uuid::default()) }
    }
}

/// A request, and the permissions that it needs.
struct Entry {
    api: ApiKey,
    /// The first version that can do this.
    from: i16,
    /// The permissions that together suffice, each with the answer without it.
    needs: &'static [(Need, Answer)],
    ask: fn(&mut Asking<'_>) -> Answer,
}

/// The error that the client gets, or `None` if the response leaves the resource out.
type Answer = Option<ErrorCode>;

const fn is_denial(answer: Answer) -> bool {
    matches!(
        answer,
        None | Some(
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        )
    )
}

fn versions(entry: &Entry) -> impl Iterator<Item = i16> {
    let api = Api::TABLE.iter().find(|api| api.key == entry.api).unwrap();
    api.versions().filter(|version| *version >= entry.from)
}

#[test]
fn every_api_has_an_entry() {
    for api in Api::TABLE {
        let is_free = FREE.contains(&api.key);
        let has_entry = entries().any(|entry| entry.api == api.key);
        assert!(is_free != has_entry, "{:?} needs an entry in the table of permissions", api.key);
    }
}

#[test]
fn each_permission_counts_in_every_version() {
    let mut sessions = UserSessions::new();
    for entry in entries() {
        let all: Vec<Need> = entry.needs.iter().map(|(need, _)| *need).collect();
        // A sample has only the newest version.
        for version in versions(entry).skip(sample_or_full(versions(entry).count() - 1, 0)) {
            let mut ask = |needs: &[Need]| {
                let topic = sessions.restore();
                sessions.grant(needs);
                let client = &mut sessions.alice;
                let response = String::new();
                (entry.ask)(&mut Asking { client, version, topic, group: GROUP, by_id: false, response })
            };
            for (missing, (need, expected)) in entry.needs.iter().enumerate() {
                let mut others = all.clone();
                others.remove(missing);
                assert_eq!(ask(&others), *expected, "{:?} version {version} without {need:?}", entry.api);
            }
            let answer = ask(&all);
            assert!(!is_denial(answer), "{:?} version {version} with {all:?}: {answer:?}", entry.api);
        }
    }
}

#[test]
fn a_client_without_permissions_cannot_find_out_what_exists() {
    let mut sessions = UserSessions::new();
    let topic = sessions.restore();
    let absent = Topic { name: NO_TOPIC, id: Uuid::default() };
    for entry in entries() {
        for version in versions(entry) {
            let mut ask = |topic: &Topic, group: &'static str| {
                let client = &mut sessions.alice;
                let topic = topic.clone();
                let response = String::new();
                let mut asking = Asking { client, version, topic, group, by_id: false, response };
                (entry.ask)(&mut asking);
                let names = [TOPIC, NO_TOPIC, GROUP, NO_GROUP];
                let response = names.iter().fold(asking.response, |text, name| text.replace(name, "?"));
                (asking.by_id, response)
            };
            let there = ask(&topic, GROUP);
            // Ids are random, so they tell nothing to those who do not know them.
            if !there.0 {
                assert_eq!(there, ask(&absent, NO_GROUP), "{:?} version {version}", entry.api);
            }
        }
    }
}

#[test]
fn a_prohibition_is_stronger_than_a_permission() {
    use Operation::{All, Write};
    let mut sessions = UserSessions::new();
    let topic = sessions.restore();
    let outcome =
        |sessions: &mut UserSessions| produce(&mut sessions.alice, 9, &topic, 0, &batch(&["a"])).error_code;
    sessions.grant(&[(All, ResourceKind::Topic, "*")]);
    assert_eq!(outcome(&mut sessions), ErrorCode::NONE);
    sessions.add(&[(Write, ResourceKind::Topic, TOPIC)], Permission::Deny);
    assert_eq!(outcome(&mut sessions), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn a_denied_request_without_an_answer_closes_the_connection() {
    let mut sessions = UserSessions::new();
    let topic = sessions.restore();
    for version in [2, 9, 13] {
        let mut alice = client(&sessions.broker, "alice");
        let mut request = produce_request(version, &topic, &[(0, batch(&["a"]))]);
        request.acks = 0;
        drop(alice.send(version, &request));
        alice.expect_close();
    }
}

#[test]
fn the_authorized_operations_are_those_of_the_client() {
    use Operation::{Alter, AlterConfigs, Describe, Read};
    let mut sessions = UserSessions::new();
    sessions.restore();
    let operations = |sessions: &mut UserSessions| {
        let request = MetadataRequest {
            topics: None,
            include_cluster_authorized_operations: true,
            include_topic_authorized_operations: true,
            ..MetadataRequest::default()
        };
        let response = sessions.alice.call(10, &request);
        let topic = response.topics.first().map(|topic| topic.topic_authorized_operations);
        let request = DescribeGroupsRequest {
            groups: vec![GROUP.into()],
            include_authorized_operations: true,
            ..DescribeGroupsRequest::default()
        };
        let group = sessions.alice.call(5, &request).groups[0].authorized_operations;
        (response.cluster_authorized_operations, topic, group)
    };
    let bits = |all: &[Operation]| all.iter().map(|operation| 1 << operation.code()).sum::<i32>();
    assert_eq!(operations(&mut sessions), (0, None, i32::MIN));
    sessions.grant(&[
        (Alter, ResourceKind::Cluster, CLUSTER),
        (Read, ResourceKind::Topic, TOPIC),
        (AlterConfigs, ResourceKind::Topic, TOPIC),
        (Describe, ResourceKind::Group, GROUP),
    ]);
    let topic = bits(&[Read, Describe, AlterConfigs, Operation::DescribeConfigs]);
    let expected = (bits(&[Alter, Describe]), Some(topic), bits(&[Describe]));
    assert_eq!(operations(&mut sessions), expected);
    // A super user may do everything.
    std::mem::swap(&mut sessions.admin, &mut sessions.alice);
    assert_eq!(operations(&mut sessions), (0b1_1111_1010_0000, Some(0b1101_1111_1000), 0b1101_0100_1000));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the broker resolves expressions in the background")]
fn a_member_does_not_learn_of_topics_that_it_may_not_see() {
    use Operation::{Describe, Read};
    let mut sessions = UserSessions::new();
    let visible = create(&mut sessions.admin, "a-visible", 1);
    create(&mut sessions.admin, "a-hidden", 1);
    let group = (Read, ResourceKind::Group, "regex");
    let topic = (Describe, ResourceKind::Topic, "a-visible");
    sessions.grant(&[group, topic]);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "regex".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 1000,
        subscribed_topic_regex: Some("a-.*".into()),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let response = sessions.alice.call(1, &request);
    let assigned = response.assignment.unwrap().topic_partitions;
    assert_eq!(assigned.iter().map(|topic| topic.topic_id).collect::<Vec<_>>(), [visible.id]);
    let describe = ConsumerGroupDescribeRequest { group_ids: vec!["regex".into()], ..Default::default() };
    assert_eq!(sessions.alice.call(1, &describe).groups[0].members.len(), 1);
    let await_topics = |sessions: &mut UserSessions, count| {
        let is_reached = (0..6000).any(|_| {
            sleep(Duration::from_millis(10));
            let group = sessions.admin.call(1, &describe).groups.remove(0);
            group.members[0].target_assignment.topic_partitions.len() == count
        });
        assert!(is_reached, "the member does not get {count} topics");
    };
    let hidden = [(Describe, ResourceKind::Topic, "a-hidden")];
    sessions.add(&hidden, Permission::Allow);
    await_topics(&mut sessions, 2);
    sessions.add(&hidden, Permission::Deny);
    await_topics(&mut sessions, 1);

    // The permissions of the latest subscriber count, but only while it is a member.
    let other = ConsumerGroupHeartbeatRequest { member_id: "other".into(), ..request };
    assert_eq!(sessions.admin.call(1, &other).error_code, ErrorCode::NONE);
    sessions.admin.call(1, &beating("regex", "other", -1));
    await_topics(&mut sessions, 2);
    // A client can only describe the group if it may see all its topics.
    let described = &sessions.alice.call(1, &describe).groups[0];
    assert_eq!((described.error_code, described.members.len()), (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 0));
    sessions.alice.call(1, &beating("regex", "member", response.member_epoch));
    await_topics(&mut sessions, 1);
}

/// Otherwise, the two would be one topic that is named twice.
#[test]
fn a_name_and_an_id_are_not_connected_for_those_who_may_not_see_the_topic() {
    let mut sessions = UserSessions::new();
    let topic = sessions.restore();
    let by_name = DeleteTopicState { name: Some(TOPIC.into()), ..DeleteTopicState::default() };
    let by_id = DeleteTopicState { topic_id: topic.id, ..DeleteTopicState::default() };
    let request = DeleteTopicsRequest { topics: vec![by_name, by_id], ..DeleteTopicsRequest::default() };
    let response = sessions.alice.call(6, &request).responses;
    let seen: Vec<_> = response.iter().map(|it| (it.name.as_deref(), it.topic_id, it.error_code)).collect();
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    assert_eq!(seen, [(Some(TOPIC), Uuid::default(), denied), (None, topic.id, denied)]);
}

#[test]
fn the_audit_log_has_denials_and_changes() {
    let mut sessions = UserSessions::new();
    let log = Log::from_now_on();
    let topic = Topic { name: "forged\n\"line\"", id: Uuid::default() };
    produce(&mut sessions.alice, 9, &topic, 0, &batch(&["a"]));
    let alice = sessions.alice.local_address().to_string();
    let lines = log.lines(&["ottla_audit", "denied", "forged", &alice]);
    let [line] = &lines[..] else { panic!("{lines:?}") };
    for part in
        [r#"user="User:alice""#, r#"operation="WRITE""#, r#"resource="TOPIC""#, r#"name="forged\n\"line\"""#]
    {
        assert!(line.contains(part), "{part} is missing in {line}");
    }
    let upsertion = ScramCredentialUpsertion {
        name: "bob".into(),
        mechanism: 1,
        iterations: 4096,
        salt: b"some-salt".to_vec().into(),
        salted_password: b"some-secret".to_vec().into(),
        ..ScramCredentialUpsertion::default()
    };
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion],
        ..AlterUserScramCredentialsRequest::default()
    };
    assert_eq!(sessions.admin.call(0, &request).results[0].error_code, ErrorCode::NONE);
    create(&mut sessions.admin, "audited", 1);
    let admin = sessions.admin.local_address().to_string();
    let lines = log.lines(&["ottla_audit", &admin, "created a topic", r#"name="audited""#]);
    assert_eq!(lines.len(), 1);
    let all = log.lines(&["ottla_audit", &admin]);
    assert!(all.iter().any(|line| line.contains("the password of a user") && line.contains("bob")));
    assert!(!all.iter().any(|line| line.contains("some-s")));
}

#[test]
fn a_reserved_name_is_refused_for_a_new_password_but_not_for_a_deletion() {
    let mut sessions = UserSessions::new();
    for name in ["ANONYMOUS", "*", ".", ".."] {
        let upsertion = ScramCredentialUpsertion {
            name: name.into(),
            mechanism: 1,
            iterations: 4096,
            salt: b"salt".to_vec().into(),
            salted_password: b"secret".to_vec().into(),
            ..Default::default()
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
        assert_eq!(
            sessions.admin.call(0, &request).results[0].error_code,
            ErrorCode::UNACCEPTABLE_CREDENTIAL
        );
        let deletion = ScramCredentialDeletion { name: name.into(), mechanism: 1, ..Default::default() };
        let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
        assert_eq!(sessions.admin.call(0, &request).results[0].error_code, ErrorCode::RESOURCE_NOT_FOUND);
    }
}

#[test]
fn debug_output_has_no_secrets() {
    let request = SaslAuthenticateRequest { auth_bytes: "secret".into(), ..Default::default() };
    let upsertion = ScramCredentialUpsertion { salted_password: "secret".into(), ..Default::default() };
    assert!(!format!("{request:?} {upsertion:?}").contains("secret"));
}

#[test]
fn any_operation_can_be_granted_on_any_resource() {
    UserSessions::new().grant(&[(Operation::Write, ResourceKind::Group, GROUP)]);
}

#[test]
fn a_waiting_fetch_gets_no_record_after_a_disconnection() {
    let mut sessions = UserSessions::new();
    let topic = create(&mut sessions.admin, TOPIC, 1);
    sessions.grant(&[(Operation::Read, ResourceKind::Topic, TOPIC)]);
    // The broker reads both requests at once, and answers the first one when the fetch waits.
    let metadata = request_frame(1, 9, &MetadataRequest::default());
    let fetch = request_frame(2, 12, &crate::memory::fetch_request(&topic, 0..1));
    sessions.alice.write(&[metadata, fetch].concat());
    assert!(sessions.alice.receive_frame().is_some());
    assert_eq!(sessions.broker.broker().security().disconnect_users(&["alice".into()]), 1);
    produce(&mut sessions.admin, 9, &topic, 0, &batch(&["secret"]));
    assert_eq!(sessions.alice.receive_frame(), None);
}

#[test]
fn a_collision_names_no_hidden_topic() {
    let mut sessions = UserSessions::new();
    create(&mut sessions.admin, "a.b", 1);
    sessions.grant(&[(Operation::Create, ResourceKind::Topic, "a_b")]);
    let request = CreateTopicsRequest { topics: vec![new_topic("a_b")], ..CreateTopicsRequest::default() };
    for (client, is_named) in [(&mut sessions.alice, false), (&mut sessions.admin, true)] {
        let result = client.call(7, &request).topics.remove(0);
        assert_eq!(result.error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);
        assert_eq!(result.error_message.unwrap().contains("a.b"), is_named);
    }
}

#[test]
fn an_ordered_topic_and_its_view_need_permissions_together() {
    use crate::ordered_topics::{creating, delete, describing};
    let mut sessions = UserSessions::new();
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let mut needs_both = |operation, attempt: &dyn Fn(&mut TestClient) -> ErrorCode| {
        let [ordered, view] = ["ledger", "all"].map(|name| (operation, ResourceKind::Topic, name));
        for (needs, expected) in
            [(&[ordered][..], denied), (&[view], denied), (&[ordered, view], ErrorCode::NONE)]
        {
            sessions.grant(needs);
            assert_eq!(attempt(&mut sessions.alice), expected, "{needs:?}");
        }
    };
    needs_both(Operation::Create, &|alice| {
        alice.call(7, &creating(&[("ledger", "order.view", "all")])).topics[0].error_code
    });
    needs_both(Operation::Read, &|alice| {
        let topic = FetchTopic {
            topic: "all".into(),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        };
        alice.call(12, &FetchRequest { topics: vec![topic], ..Default::default() }).responses[0].partitions[0]
            .error_code
    });
    sessions.grant(&[(Operation::Read, ResourceKind::Topic, "ledger")]);
    let mut describe = |keys| sessions.alice.call(4, &describing("ledger", keys)).results.remove(0);
    assert_eq!(describe(&["order.view"]).configs[0].value.as_deref(), Some("all"));
    assert_eq!([describe(&[]).error_code, describe(&["order.view", "retention.ms"]).error_code], [denied; 2]);
    for (names, expected) in [(&["ledger"][..], denied), (&["ledger", "all"], ErrorCode::NONE)] {
        sessions
            .grant(&Vec::from_iter(names.iter().map(|name| (Operation::Delete, ResourceKind::Topic, *name))));
        assert_eq!(delete(&mut sessions.alice, &["ledger"]), [expected]);
    }
}

#[test]
fn internal_topics_are_created_with_the_permissions_of_the_member() {
    use crate::streams_groups::{CHANGELOG, joining};
    let mut sessions = UserSessions::new();
    sessions.restore();
    sessions.grant(&[
        (Operation::Read, ResourceKind::Group, "app"),
        (Operation::Describe, ResourceKind::Topic, "*"),
    ]);
    let status = |sessions: &mut UserSessions| sessions.alice.call(1, &joining("m", TOPIC)).status.unwrap();
    let detail = status(&mut sessions).remove(0).status_detail;
    assert!(detail.contains("cannot be created: authorization failed"), "{detail}");
    sessions.add(&[(Operation::Create, ResourceKind::Topic, CHANGELOG)], Permission::Allow);
    assert_eq!(
        status(&mut sessions)[0].status_detail,
        "the broker is creating internal topics: app-changelog"
    );
    assert!(ottla_testing_internal::eventually(|| status(&mut sessions).is_empty()));
}
