//! Nobody reads a job in a default dead-letter topic who may not read the job's own topic.

use ottla_engine::rules::{
    Client,
    Operation::Read,
    Permission,
    ResourceKind::{self, Group},
};
use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_topics::DeleteTopicsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
    },
};
use ottla_testing_internal::eventually;

use super::{UserSessions, client};
use crate::{
    default_letters::{await_letter, reject},
    share_groups::{Member, REJECT, configure, records},
    support::{Topic, batch, create, create_with, produce},
};

const TOPIC: ResourceKind = ResourceKind::Topic;

impl UserSessions {
    fn may_fetch(&mut self, topic: &str) -> bool {
        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let answer = self.alice.call(11, &FetchRequest { topics, ..Default::default() });
        match answer.responses[0].partitions[0].error_code {
            ErrorCode::NONE => true,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => false,
            other => panic!("{other:?}"),
        }
    }

    fn fail_in(&mut self, name: &'static str, partition: i32) -> Topic {
        let topic = create(&mut self.admin, name, 1);
        reject(client(&self.broker, "admin"), "q", &topic, "secret");
        await_letter(&self.broker, "q", partition);
        topic
    }

    /// Lets the group `q` name its dead-letter topic.
    fn send_letters_to(&mut self, topic: &str) {
        let copies = ("errors.deadletterqueue.copy.record.enable", "true");
        configure(&mut self.admin, &[("errors.deadletterqueue.topic.name", topic), copies]);
    }

    fn existing(&self, name: &'static str) -> Topic {
        Topic {
            name,
            id: ottla_protocol::Uuid::from_bytes(self.broker.broker().topics().named(name).unwrap().id.0),
        }
    }
}

#[test]
fn a_reader_needs_the_topic_and_each_source() {
    let mut sessions = UserSessions::new();
    sessions.fail_in("a", 0);
    for (topics, may) in [(&["dlq.q"][..], false), (&["a"], false), (&["dlq.q", "a"], true)] {
        sessions.grant(&Vec::from_iter(topics.iter().map(|it| (Read, TOPIC, *it))));
        assert_eq!(sessions.may_fetch("dlq.q"), may, "{topics:?}");
    }
    sessions.fail_in("b", 1);
    assert!(!sessions.may_fetch("dlq.q"));
    sessions.grant(&[(Read, TOPIC, "*"), (Read, Group, "*")]);
    assert!(sessions.may_fetch("dlq.q"));
    sessions.add(&[(Read, TOPIC, "b")], Permission::Deny);
    assert!(!sessions.may_fetch("dlq.q"));

    let mut member =
        Member::join_group(client(&sessions.broker, "alice"), "spy", "m", &sessions.existing("dlq.q"));
    assert_eq!(member.send(&[], 1, 0).error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let security = sessions.broker.broker().security();
    let alice = Client { principal: "User:alice", host: "::1" };
    assert_eq!(security.explain(alice, Read, TOPIC, "dlq.q").unwrap().1, "b");
}

#[test]
fn a_permission_for_an_mqtt_name_does_not_replace_that_for_the_source() {
    let mut sessions = UserSessions::new();
    sessions.fail_in("a", 0);
    for (source, may) in [("other", false), ("a", true)] {
        sessions.grant(&[(Read, TOPIC, "mqtt:letters"), (Read, TOPIC, source)]);
        let alice = Client { principal: "User:alice", host: "::1" };
        let names = ["dlq.q", "mqtt:letters"];
        let security = sessions.broker.broker().security();
        assert_eq!(security.allows_by_any_name(alice, Read, TOPIC, &names.map(String::from)), may);
    }
}

#[test]
fn the_letters_of_letters_and_of_a_view_keep_the_protection_of_their_origin() {
    let mut sessions = UserSessions::new();
    let ordered = create_with(&mut sessions.admin, "a", 1, &[("order.view", "view")]);
    let join = |sessions: &UserSessions, group, topic| {
        let mut member =
            Member::join_group(client(&sessions.broker, "admin"), group, "m", &sessions.existing(topic));
        assert_eq!(member.take_now(), []);
        member
    };
    reject(client(&sessions.broker, "admin"), "q", &ordered, "secret");
    await_letter(&sessions.broker, "q", 0);
    let members = [join(&sessions, "of-view", "view"), join(&sessions, "of-letters", "dlq.q")];
    reject(client(&sessions.broker, "admin"), "q", &ordered, "secret");
    for mut member in members {
        assert_eq!(member.take(1), [(1, 1, 1)]);
        member.answer(&[(1..=1, REJECT)]);
    }
    for group in ["of-view", "of-letters"] {
        let topic = await_letter(&sessions.broker, group, 1);
        sessions.grant(&[(Read, TOPIC, "*")]);
        assert!(sessions.may_fetch(&topic));
        sessions.add(&[(Read, TOPIC, "a")], Permission::Deny);
        assert!(!sessions.may_fetch(&topic));
    }
}

#[test]
fn a_group_that_names_a_default_topic_still_adds_its_sources() {
    for (first, letters) in [("q", "dlq.q"), ("other", "dlq.other")] {
        let mut sessions = UserSessions::new();
        reject(client(&sessions.broker, "admin"), first, &create(&mut sessions.admin, "a", 1), "open");
        await_letter(&sessions.broker, first, 0);
        sessions.send_letters_to(letters);
        sessions.fail_in("b", 1);
        let topic = sessions.broker.broker().topics().named(letters).unwrap().clone();
        assert_eq!(topic.given.letter_sources(), ["a", "b"]);
        assert_eq!(Vec::from_iter(topic.partitions.iter().map(|it| it.bounds().high_watermark.0)), [1, 1]);
        assert!(records(&mut sessions.admin, letters, 1)[0].starts_with("open a "));
        for (sources, may) in [(&["a"][..], false), (&["a", "b"], true)] {
            sessions.grant(&Vec::from_iter(sources.iter().chain([&letters]).map(|it| (Read, TOPIC, *it))));
            assert_eq!(sessions.may_fetch(letters), may, "{sources:?}");
        }
    }
}

#[test]
fn waiting_letters_of_a_deleted_view_add_their_origin_to_a_named_topic() {
    let mut sessions = UserSessions::new();
    sessions.fail_in("a", 0);
    sessions.send_letters_to("dlq.missing");
    let ordered = create_with(&mut sessions.admin, "b", 1, &[("order.view", "view")]);
    produce(&mut sessions.admin, 9, &ordered, 0, &batch(&["secret"]));
    let mut member =
        Member::join_group(client(&sessions.broker, "admin"), "q", "m", &sessions.existing("view"));
    assert_eq!(member.take(1), [(0, 0, 1)]);
    member.answer(&[(0..=0, REJECT)]);
    assert!(eventually(|| !sessions.broker.measured("dead-letters-blocked").is_empty()));
    sessions.admin.call(4, &DeleteTopicsRequest { topic_names: vec!["b".into()], ..Default::default() });
    sessions.send_letters_to("dlq.q");
    await_letter(&sessions.broker, "q", 2);
    let topics = sessions.broker.broker().topics();
    assert!(topics.named("view").is_none());
    assert_eq!(topics.named("dlq.q").unwrap().given.letter_sources(), ["a", "view", "b"]);
}
