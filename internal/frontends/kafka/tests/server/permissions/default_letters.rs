//! Nobody reads a job in a default dead-letter topic who may not read the job's own topic.

use ottla_engine::rules::{
    Client,
    Operation::Read,
    Permission,
    ResourceKind::{self, Group},
};
use ottla_protocol::{
    ErrorCode,
    messages::fetch::{FetchPartition, FetchRequest, FetchTopic},
};

use super::{UserSessions, client};
use crate::{
    default_letters::{await_letter, reject},
    share_groups::{Member, REJECT},
    support::{Topic, create, create_with},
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
    let (security, alice) =
        (sessions.broker.broker().security(), Client { principal: "User:alice", host: "::1" });
    assert_eq!(security.explain(alice, Read, TOPIC, "dlq.q").unwrap().1, "b");
}

#[test]
fn a_permission_for_an_mqtt_name_does_not_replace_that_for_the_source() {
    let mut sessions = UserSessions::new();
    sessions.fail_in("a", 0);
    for (source, may) in [("other", false), ("a", true)] {
        sessions.grant(&[(Read, TOPIC, "mqtt:letters"), (Read, TOPIC, source)]);
        let (alice, names) = (Client { principal: "User:alice", host: "::1" }, ["dlq.q", "mqtt:letters"]);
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
