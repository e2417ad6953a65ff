//! The broker writes scheduled records and dead letters with the permissions of the user who has set up their route.

use ottla_engine::{
    rules::{
        Operation::{AlterConfigs, Create, Read, Write},
        ResourceKind::{Group, Topic},
    },
    settings::{SettingChange, SettingChanges},
};
use ottla_protocol::{
    ErrorCode,
    messages::incremental_alter_configs::{
        AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    },
};
use ottla_testing_internal::{TestClient, eventually};

use super::{UserSessions, client};
use crate::{
    share_groups::{Member, REJECT, configure, records},
    support::{batch, create, create_with, produce},
};

const LETTERS: &str = "errors.deadletterqueue.topic.name";
const COPIES: &str = "errors.deadletterqueue.copy.record.enable";
const TAKES_LETTERS: &[(&str, &str)] = &[("errors.deadletterqueue.group.enable", "true")];
const GROUP: (i8, &str) = (32, "q");

fn set(client: &mut TestClient, (resource_type, resource): (i8, &str), name: &str, value: &str) -> ErrorCode {
    let configs =
        vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
    let resources = vec![AlterConfigsResource {
        resource_type,
        resource_name: resource.into(),
        configs,
        ..Default::default()
    }];
    client.call(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() }).responses[0]
        .error_code
}

impl UserSessions {
    #[track_caller]
    fn await_denial(&self, code: &str, permission: &str) {
        let text = format!("\"User:alice\" has set up the route, and lacks the permission {permission}");
        let cases = || self.broker.measured(code);
        assert!(eventually(|| cases().iter().any(|it| it.contains(&text))), "{:?}", cases());
    }

    fn reject_a_job(&mut self) {
        self.reject_in("jobs", "secret");
    }

    fn reject_in(&mut self, name: &'static str, value: &str) {
        let topic = &create(&mut self.admin, name, 1);
        configure(&mut self.admin, &[]);
        produce(&mut self.admin, 9, topic, 0, &batch(&[value]));
        let mut member = Member::join_through(client(&self.broker, "admin"), name, topic);
        assert_eq!(member.take(1), [(0, 0, 1)]);
        assert_eq!(member.answer(&[(0..=0, REJECT)]), ErrorCode::NONE);
    }

    fn end_of(&self, topic: &str) -> i64 {
        self.broker.broker().topics().named(topic).unwrap().partitions[0].bounds().high_watermark.0
    }
}

#[test]
fn scheduled_records_wait_while_their_owner_is_denied() {
    let mut sessions = UserSessions::new();
    let needs = [(Read, Topic, "later"), (Write, Topic, "now"), (Create, Topic, "later")];
    sessions.grant(&needs);
    create(&mut sessions.admin, "now", 1);
    let later = create_with(&mut sessions.alice, "later", 1, &[("schedule.target", "now")]);
    sessions.grant(&needs[..1]);
    produce(&mut sessions.admin, 9, &later, 0, &batch(&["a"]));
    sessions.await_denial("schedule-blocked", "Write");
    sessions.grant(&needs[1..]);
    sessions.await_denial("schedule-blocked", "Read");
    assert_eq!(sessions.end_of("now"), 0);
    sessions.grant(&needs);
    assert_eq!(records(&mut sessions.admin, "now", 1), ["a"]);
    assert_eq!(sessions.broker.measured("schedule-blocked"), [""; 0]);
}

#[test]
fn copies_wait_for_an_owner_who_may_read_them() {
    let mut sessions = UserSessions::new();
    create_with(&mut sessions.admin, "dlq.a", 1, TAKES_LETTERS);
    configure(&mut sessions.admin, &[(LETTERS, "dlq.a")]);
    sessions.grant(&[(AlterConfigs, Group, "q")]);
    for (name, value) in [(LETTERS, " dlq.a "), (COPIES, "true")] {
        assert_eq!(set(&mut sessions.alice, GROUP, name, value), ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    assert_eq!(set(&mut sessions.alice, GROUP, "share.delivery.count.limit", "3"), ErrorCode::NONE);
    sessions.grant(&[(AlterConfigs, Group, "q"), (Write, Topic, "dlq.a")]);
    configure(&mut sessions.alice, &[(COPIES, "true")]);
    sessions.reject_a_job();
    sessions.await_denial("dead-letters-blocked", "Read");

    create_with(&mut sessions.admin, "dlq.b", 1, TAKES_LETTERS);
    configure(&mut sessions.admin, &[(LETTERS, "dlq.b")]);
    assert_eq!(records(&mut sessions.admin, "dlq.b", 1), ["secret jobs 0 0 q 1 Offset rejected by client."]);
    assert_eq!(sessions.end_of("dlq.a"), 0);
}

#[test]
fn an_automatic_dead_letter_topic_needs_an_owner_who_may_create_it() {
    let mut sessions = UserSessions::new();
    let automatic = "errors.deadletterqueue.auto.create.topics.enable";
    assert_eq!(set(&mut sessions.admin, (4, ""), automatic, "true"), ErrorCode::NONE);
    let needs = [(AlterConfigs, Group, "q"), (Write, Topic, "dlq.a"), (Create, Topic, "dlq.a")];
    sessions.grant(&needs[..2]);
    configure(&mut sessions.alice, &[(LETTERS, "dlq.a")]);
    sessions.reject_a_job();
    sessions.await_denial("dead-letters-blocked", "Create");
    assert!(sessions.broker.broker().topics().named("dlq.a").is_none());
    sessions.grant(&needs);
    assert_eq!(records(&mut sessions.admin, "dlq.a", 1), ["jobs 0 0 q 1 Offset rejected by client."]);
}

#[test]
fn a_forbidden_copy_holds_no_other_letter_back() {
    let mut sessions = UserSessions::new();
    create_with(&mut sessions.admin, "dlq.a", 1, TAKES_LETTERS);
    let needs =
        [(AlterConfigs, Group, "q"), (Write, Topic, "dlq.a"), (Read, Topic, "open"), (Read, Topic, "jobs")];
    sessions.grant(&needs[..3]);
    configure(&mut sessions.alice, &[(LETTERS, "dlq.a"), (COPIES, "true")]);
    sessions.reject_a_job();
    sessions.await_denial("dead-letters-blocked", "Read");
    sessions.reject_in("open", "public");
    let letters = ["public open", "secret jobs"].map(|it| format!("{it} 0 0 q 1 Offset rejected by client."));
    assert_eq!(records(&mut sessions.admin, "dlq.a", 1), letters[..1]);
    sessions.await_denial("dead-letters-blocked", "Read");
    sessions.grant(&needs);
    assert_eq!(records(&mut sessions.admin, "dlq.a", 2), letters);
}

#[test]
fn routes_without_an_owner_are_named_until_a_user_sets_them_again() {
    let mut sessions = UserSessions::new();
    create(&mut sessions.admin, "later", 1);
    let change =
        |name: &str, value: &str| SettingChanges::Some(vec![(name.into(), SettingChange::Set(value.into()))]);
    let controller = sessions.broker.broker().controller();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(async {
        controller.alter_topic("later", change("schedule.target", "now"), false).await.unwrap();
        controller.alter_group("q", change(LETTERS, "dlq.a"), false).await.unwrap();
    });
    let mut cases = sessions.broker.measured("route-without-owner");
    cases.sort_unstable();
    assert_eq!(cases, ["group q: it writes to dlq.a", "topic later: it writes to now"]);
    assert_eq!(set(&mut sessions.admin, (2, "later"), "schedule.target", "now"), ErrorCode::NONE);
    assert_eq!(set(&mut sessions.admin, GROUP, LETTERS, "dlq.a"), ErrorCode::NONE);
    assert_eq!(sessions.broker.measured("route-without-owner"), [""; 0]);
}
