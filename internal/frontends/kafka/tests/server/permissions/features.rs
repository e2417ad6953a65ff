//! Schedules, queues and compaction open no way around the permissions of a topic.

use ottla_engine::rules::{
    Operation::{AlterConfigs, Create, Describe, Read, Write},
    ResourceKind::{Group, Topic},
};
use ottla_protocol::{
    ErrorCode,
    messages::incremental_alter_configs::{
        AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    },
};
use ottla_testing_internal::TestClient;

use super::{Need, UserSessions, client};
use crate::{
    ordered_topics::{creating, replace_settings},
    schedules::scheduled,
    share_groups::{ACCEPT, Member, configure, progress},
    support::{batch, create, create_with, produce},
};

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
const TARGET: &str = "schedule.target";

impl UserSessions {
    /// The attempt must fail without any one of the permissions, and succeed with all.
    #[track_caller]
    fn check_needs(&mut self, needs: &[Need], attempt: &dyn Fn(&mut TestClient) -> ErrorCode) {
        for (at, lacking) in needs.iter().enumerate() {
            self.grant(&[&needs[..at], &needs[at + 1..]].concat());
            assert_eq!(attempt(&mut self.alice), DENIED, "without {lacking:?}");
        }
        self.grant(needs);
        assert_eq!(attempt(&mut self.alice), ErrorCode::NONE);
    }
}

fn set(client: &mut TestClient, topic: &str, name: &str, value: &str) -> ErrorCode {
    let configs =
        vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs, ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    client.call(1, &request).responses[0].error_code
}

#[test]
fn a_schedule_needs_to_read_its_topic_and_to_write_its_target() {
    let mut sessions = UserSessions::new();
    let needs = |change, target| [(change, Topic, "later"), (Read, Topic, "later"), (Write, Topic, target)];
    sessions.check_needs(&needs(Create, "a"), &|alice| {
        alice.call(7, &creating(&[("later", TARGET, " a ")])).topics[0].error_code
    });
    sessions.check_needs(&needs(AlterConfigs, "b"), &|alice| set(alice, "later", TARGET, " b "));
    sessions.check_needs(&needs(AlterConfigs, "c"), &|alice| replace_settings(alice, "later", TARGET, "c"));

    create_with(&mut sessions.admin, "secret", 1, &[("order.view", "all")]);
    sessions.grant(&[(AlterConfigs, Topic, "all"), (Read, Topic, "all"), (Write, Topic, "a")]);
    assert_eq!(set(&mut sessions.alice, "all", TARGET, "a"), DENIED);
}

#[test]
fn an_open_share_session_loses_its_topic_with_the_permission() {
    let mut sessions = UserSessions::new();
    let topic = &create(&mut sessions.admin, "jobs", 1);
    configure(&mut sessions.admin, &[]);
    produce(&mut sessions.admin, 9, topic, 0, &batch(&["a"]));
    sessions.grant(&[(Read, Group, "q"), (Read, Topic, "jobs")]);
    let mut member = Member::join_through(client(&sessions.broker, "alice"), "m", topic);
    assert_eq!(member.take(1), [(0, 0, 1)]);

    sessions.grant(&[(Read, Group, "q"), (Describe, Topic, "jobs")]);
    produce(&mut sessions.admin, 9, topic, 0, &batch(&["b"]));
    let mut request = member.request(&[], 500, 0);
    request.topics.clear();
    let partition = member.client.call(2, &request).responses.remove(0).partitions.remove(0);
    assert_eq!((partition.error_code, partition.records.len()), (DENIED, 0));
    assert_eq!(member.answer(&[(0..=0, ACCEPT)]), DENIED);
    assert_eq!(progress(&mut sessions.admin), [(0, 2)]);
}

#[test]
fn a_writer_can_replace_values_but_cannot_turn_compaction_on() {
    let mut sessions = UserSessions::new();
    let topic = &create(&mut sessions.admin, "prices", 1);
    let compact = |alice: &mut TestClient| set(alice, "prices", "cleanup.policy", "compact");
    sessions.grant(&[(Read, Topic, "prices"), (Write, Topic, "prices")]);
    assert_eq!(compact(&mut sessions.alice), DENIED);
    sessions.check_needs(&[(AlterConfigs, Topic, "prices")], &compact);
    let keyed = scheduled(&[(Some("tea"), "3", 0)]);
    sessions
        .check_needs(&[(Write, Topic, "prices")], &|alice| produce(alice, 9, topic, 0, &keyed).error_code);
}
