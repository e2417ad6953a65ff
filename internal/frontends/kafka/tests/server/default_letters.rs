//! The dead letters of share groups that name no topic for them.

use ottla_engine::settings::{Brokers, SettingChange, SettingChanges};
use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_groups::DeleteGroupsRequest, delete_topics::DeleteTopicsRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually, scratch_dir};

use crate::{
    share_groups::{Member, REJECT, RELEASE, configure, heartbeat, records},
    support::{Topic, batch, create, create_with, produce},
};

const SOURCES: &str = "errors.deadletterqueue.source.topics";

/// A group without any settings rejects a new job.
pub fn reject(client: TestClient, group: &str, topic: &Topic, value: &str) {
    let mut member = Member::join_group(client, group, topic.name, topic);
    assert_eq!(member.take_now(), []);
    produce(&mut member.client, 9, topic, 0, &batch(&[value]));
    let [(offset, _, 1)] = member.take(1)[..] else { panic!("one job") };
    assert_eq!(member.answer(&[(offset..=offset, REJECT)]), ErrorCode::NONE);
}

/// Waits until a partition of the group's topic has a letter. Returns the topic's name.
pub fn await_letter(broker: &TestBroker, group: &str, partition: i32) -> String {
    let letters = || broker.broker().delivery().letter_topic(group).unwrap();
    let end = || Some(letters().topic?.partition(partition)?.bounds().high_watermark.0);
    assert!(eventually(|| end() > Some(0)), "{:?}", broker.measured("dead-letters-blocked"));
    letters().name.to_string()
}

fn values(broker: &TestBroker, topic: &str, count: usize) -> Vec<String> {
    let letters = records(&mut broker.client(), topic, count);
    letters.iter().map(|it| it.split(' ').next().unwrap().to_owned()).collect()
}

fn retention(broker: &TestBroker, topic: &str) -> [String; 2] {
    let stored = broker.broker().topics().named(topic).unwrap().given.to_stored();
    ["retention.ms", "retention.bytes"].map(|name| stored[name].clone())
}

fn change(name: &str, change: SettingChange) -> SettingChanges {
    SettingChanges::Some(vec![(name.into(), change)])
}

fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

fn set_bound(broker: &TestBroker, bound: &str) {
    let bound = change("queue.max.dead.letter.topics", SettingChange::Set(bound.into()));
    run(broker.broker().controller().alter_broker(Brokers::All, bound, false)).unwrap();
}

#[test]
fn a_group_without_settings_keeps_a_job_after_five_quick_deliveries() {
    let broker = TestBroker::start(&["auto.create.topics.enable=false", "log.cleanup.policy=compact"]);
    let mut client = broker.client();
    let limits =
        [("cleanup.policy", "delete"), ("retention.ms", "3153600000000"), ("retention.bytes", "5000")];
    let topic = create_with(&mut client, "t", 3, &limits);
    produce(&mut client, 9, &topic, 0, &batch(&["old"]));
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take_now(), []);
    produce(&mut client, 9, &topic, 0, &batch(&["new"]));
    for delivery in 1..=5 {
        assert!(broker.broker().topics().named("dlq.q").is_none());
        assert_eq!(member.take_now(), [(1, 1, delivery)]);
        member.answer(&[(1..=1, RELEASE)]);
    }
    assert_eq!(
        records(&mut client, "dlq.q", 1),
        ["new t 0 1 q 5 Offset delivery count exceeded the threshold."]
    );
    assert_eq!(retention(&broker, "dlq.q"), ["3153600000000", "15000"]);
    assert_eq!(broker.broker().topics().named("dlq.q").unwrap().settings.compaction, None);
    assert_eq!(broker.measured("queue-dead-letters"), ["q: open letters: 1"]);
    assert_eq!(broker.measured("queue-dropped"), [""; 0]);
}

#[test]
fn each_source_gets_a_new_partition_and_can_only_lengthen_the_retention() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let controller = broker.broker().controller();
    let mut fail_in = |name, age, partition| {
        reject(broker.client(), "q", &create_with(&mut client, name, 1, &[("retention.ms", age)]), name);
        await_letter(&broker, "q", partition);
        retention(&broker, "dlq.q")[0].clone()
    };
    assert_eq!(fail_in("a", "3153600000000", 0), "3153600000000");
    assert_eq!(fail_in("b", "3153500000000", 1), "3153600000000");
    run(controller.add_partitions("dlq.q", 3, false)).unwrap();
    assert_eq!(fail_in("c", "-1", 3), "-1");

    let alter = |changes| run(controller.alter_topic("dlq.q", changes, false));
    for shorter in [SettingChange::Reset, SettingChange::Subtract("b".into()), SettingChange::Set("a".into())]
    {
        assert!(alter(change(SOURCES, shorter)).is_err());
    }
    assert!(alter(change("errors.deadletterqueue.source.group", SettingChange::Set("r".into()))).is_err());
    alter(SettingChanges::All(Vec::new())).unwrap();
    assert_eq!(
        broker.broker().topics().named("dlq.q").unwrap().given.letter_sources(),
        ["a", "b", "#2", "c"]
    );
}

#[test]
fn groups_with_odd_or_colliding_names_get_topics_of_their_own() {
    let dir = scratch_dir();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let long = "x".repeat(300);
    let longest = "ä".repeat(15_000);
    let groups = ["a.b", "a_b", "a b", "a/b", " \0,", &long, &format!("{long}y"), &longest];
    let topic = create(&mut broker.client(), "t", 1);
    let names = Vec::from_iter(groups.iter().enumerate().map(|(index, group)| {
        reject(broker.client(), group, &topic, &index.to_string());
        await_letter(&broker, group, 0)
    }));
    assert_eq!(names[0], "dlq.a.b");
    drop(broker);
    let broker = TestBroker::in_directory(dir.path(), &[]);
    for (index, (group, name)) in groups.iter().zip(&names).enumerate() {
        assert_eq!(await_letter(&broker, group, 0), *name);
        assert_eq!(values(&broker, name, 1), [index.to_string()]);
    }
}

#[test]
fn a_topic_that_somebody_else_has_created_gets_no_letters() {
    let claims = [("errors.deadletterqueue.source.group", "q"), (SOURCES, "t"), ("order.view", "view")];
    for settings in [&[][..], &claims] {
        let broker = TestBroker::start(&["errors.deadletterqueue.auto.create.topics.enable=true"]);
        let mut client = broker.client();
        let settings = [settings, &[("errors.deadletterqueue.group.enable", "true")]].concat();
        create_with(&mut client, "dlq.q", 1, &settings);
        reject(broker.client(), "q", &create(&mut client, "t", 1), "job");
        assert_eq!(await_letter(&broker, "q", 0), "dlq.q-8e35c2cd");
        let other = broker.broker().topics().named("dlq.q").unwrap().partitions[0].bounds();
        assert_eq!(other.high_watermark.0, 0);
    }
}

#[test]
fn at_the_bound_letters_wait_and_outlast_a_restart_and_their_source() {
    let dir = scratch_dir();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    set_bound(&broker, "1");
    let topic = create(&mut broker.client(), "t", 1);
    reject(broker.client(), "first", &topic, "a");
    await_letter(&broker, "first", 0);
    let blocked = |group| {
        format!(
            "dlq.{group}: the limit of 1 default dead-letter topics is reached, so delete those that you no longer need, or raise queue.max.dead.letter.topics; records that wait: 1"
        )
    };
    reject(broker.client(), "q", &topic, "b");
    reject(broker.client(), "r", &topic, "c");
    let cases = || broker.measured("dead-letters-blocked");
    assert!(eventually(
        || cases().len() == 2 && ["q", "r"].map(blocked).iter().all(|it| cases().contains(it))
    ));
    broker.client().call(4, &DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() });
    drop(broker);

    let broker = TestBroker::in_directory_with(dir.path(), &Setup { seed: 99, ..Setup::default() });
    create_with(&mut broker.client(), "dlq.named", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    configure(&mut broker.client(), &[("errors.deadletterqueue.topic.name", "dlq.named")]);
    assert_eq!(values(&broker, "dlq.named", 1), ["b"]);
    assert_eq!(broker.measured("dead-letters-blocked"), [blocked("r")]);
    set_bound(&broker, "2");
    assert_eq!(values(&broker, "dlq.r", 1), ["c"]);
    assert_eq!(retention(&broker, "dlq.r"), ["-1", "-1"]);
}

#[test]
fn the_waiting_letters_of_a_deleted_group_take_no_free_topic() {
    let broker = TestBroker::start(&["queue.max.dead.letter.topics=1"]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    reject(broker.client(), "first", &topic, "a");
    await_letter(&broker, "first", 0);
    reject(broker.client(), "gone", &topic, "b");
    reject(broker.client(), "q", &topic, "c");
    assert!(eventually(|| broker.measured("dead-letters-blocked").len() == 2));
    for group in ["first", "gone"] {
        client.call(1, &ShareGroupHeartbeatRequest { group_id: group.into(), ..heartbeat("t", &topic, -1) });
        let answer =
            client.call(2, &DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() });
        assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
    }
    let [blocked] = &broker.measured("dead-letters-blocked")[..] else { panic!("one case") };
    assert!(blocked.starts_with("dlq.q: "), "{blocked}");
    assert_eq!(values(&broker, "dlq.first", 1), ["a"]);
    client.call(4, &DeleteTopicsRequest { topic_names: vec!["dlq.first".into()], ..Default::default() });
    assert_eq!(values(&broker, "dlq.q", 1), ["c"]);
    assert!(broker.broker().topics().named("dlq.gone").is_none());
}

#[test]
fn the_topic_is_created_even_at_the_limit_of_waiting_records() {
    let broker = TestBroker::start(&["queue.waiting.bytes=1"]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    configure(&mut client, &[("errors.deadletterqueue.topic.name", "dlq.missing")]);
    reject(broker.client(), "q", &topic, "a");
    assert!(eventually(|| !broker.measured("queue-space").is_empty()));
    reject(broker.client(), "r", &topic, "b");
    assert_eq!(values(&broker, "dlq.r", 1), ["b"]);
}

#[test]
fn a_group_can_turn_the_copies_off() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    configure(&mut client, &[("errors.deadletterqueue.copy.record.enable", "false")]);
    reject(broker.client(), "q", &create(&mut client, "t", 1), "secret");
    assert_eq!(records(&mut client, "dlq.q", 1), ["t 0 0 q 1 Offset rejected by client."]);
}
