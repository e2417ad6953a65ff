//! Scheduled records and dead letters whose source and target have different leaders.

use std::time::Duration;

use ottla_engine::settings::{Brokers, SettingChange, SettingChanges};
use ottla_protocol::{
    ErrorCode,
    messages::alter_share_group_offsets::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
        AlterShareGroupOffsetsRequestTopic,
    },
};
use ottla_simulator::simulate;
use ottla_storage::{LogBounds, PeerService, Random, SeededRandom};
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::site::{Member, Site, until};
use crate::cli::shell::Shell;

fn create(member: &Member, name: &str, partitions: usize, settings: Value) {
    let topic = json!({"name": name, "partitions": partitions, "settings": settings});
    assert_eq!(member.call("POST", "/api/v1/topics", &topic).0, 201);
}

fn produce(member: &Member, topic: &str, records: Vec<Value>) -> bool {
    member.call("POST", &format!("/api/v1/topics/{topic}/records"), &json!({"records": records})).0 == 200
}

fn change(name: &str, value: &str) -> SettingChanges {
    SettingChanges::Some(vec![(name.into(), SettingChange::Set(value.into()))])
}

/// Of partition 0, if the broker leads it.
fn bounds(member: &Member, topic: &str) -> Option<(i64, i64)> {
    let log = member.kafka.broker().topics().named(topic)?.partitions[0].clone();
    let LogBounds { log_start, high_watermark, .. } = log.bounds();
    member.kafka.broker().ownership().leads(&log).then_some((log_start.0, high_watermark.0))
}

#[test]
fn retention_stops_at_the_position_of_a_schedule_also_after_a_takeover() {
    simulate(1, |_| {
        let site = Site::new();
        let options = |node| Options { retention_interval: Duration::from_millis(200), ..Options::new(node) };
        let first = site.join(1, &["queue.waiting.bytes=1"], options);
        let record = || vec![json!({"value": "x"})];
        create(&first, "blocker", 1, json!({"schedule.target": "missing"}));
        create(&first, "witness", 1, json!({"retention.ms": 1}));
        create(&first, "later", 1, json!({}));
        until(|| produce(&first, "later", record()));
        until(|| produce(&first, "blocker", record()));
        until(|| !produce(&first, "blocker", record()));
        let set = |member: &Member, name, value| {
            site.runtime
                .block_on(member.kafka.broker().controller().alter_topic("later", change(name, value), false))
                .unwrap()
        };
        set(&first, "schedule.target", "typo");
        set(&first, "retention.ms", "1");
        let check_kept = |member: &Member| {
            for _ in 0..2 {
                until(|| produce(member, "witness", record()));
                until(|| bounds(member, "witness").is_some_and(|(start, end)| start == end));
            }
            until(|| bounds(member, "later").is_some());
            assert_eq!(bounds(member, "later"), Some((0, 1)), "{}", member.get("/api/v1/waiting-records").1);
        };
        check_kept(&first);
        let second = site.join(2, &["queue.waiting.bytes=1"], options);
        drop(first);
        check_kept(&second);

        let space = change("queue.waiting.bytes", "100000");
        site.runtime
            .block_on(second.kafka.broker().controller().alter_broker(Brokers::All, space, false))
            .unwrap();
        until(|| bounds(&second, "later") == Some((1, 1)));
        create(&second, "now", 1, json!({}));
        set(&second, "schedule.target", "now");
        until(|| bounds(&second, "now") == Some((0, 1)));
    });
}

/// The doctor needs real sockets.
#[test]
fn a_record_that_is_too_large_for_the_storage_is_reported_and_lets_later_ones_pass() {
    let site = Site::new();
    // An ordered topic then takes batches of 512 KiB.
    let member = site.join(1, &[], |node| Options { memory_bytes: 3 << 20, ..Options::new(node) });
    create(&member, "later", 1, json!({"schedule.target": "now"}));
    let random = SeededRandom::new(1);
    // No codec makes such text fit.
    let text = |bytes| String::from_iter((0..bytes).map(|_| char::from(33 + (random.next_u64() % 94) as u8)));
    for bytes in [700_000, 690_000, 1] {
        until(|| produce(&member, "later", vec![json!({"value": text(bytes)})]));
    }
    create(&member, "now", 1, json!({"order.view": "view"}));
    assert!(
        !produce(&member, "later", vec![json!({"value": text(700_000)})]),
        "the target's limit is known now"
    );
    until(|| bounds(&member, "now") == Some((0, 1)));
    let findings = member.get("/api/v1/findings").1;
    assert!(findings.contains("too large to reach their topic: now"), "{findings}");
    let report = Shell::new(member.kafka.address()).run("ottla doctor -o plain");
    assert!(report.contains("queue-oversized\tnow\ta record of 700"), "{report}");
}

#[test]
fn due_records_are_joined_only_up_to_the_limit_of_the_storage() {
    simulate(1, |_| {
        let site = Site::new();
        // An ordered topic then takes batches of 512 KiB.
        let member = site.join(1, &[], |node| Options { memory_bytes: 3 << 20, ..Options::new(node) });
        create(&member, "now", 1, json!({"order.view": "view"}));
        create(&member, "later", 1, json!({}));
        for bytes in [100_000, 500_000, 1] {
            until(|| produce(&member, "later", vec![json!({"value": "x".repeat(bytes)})]));
        }
        let schedule = change("schedule.target", "now");
        site.runtime
            .block_on(member.kafka.broker().controller().alter_topic("later", schedule, false))
            .unwrap();
        until(|| bounds(&member, "now") == Some((0, 3)));
    });
}

#[test]
fn letters_without_a_copy_are_sent_again_to_another_broker() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        create(&members[0], "t", 1, json!({}));
        create(&members[0], "dlq.t", 32, json!({}));
        let setting = change("errors.deadletterqueue.topic.name", "dlq.t");
        site.runtime
            .block_on(members[0].kafka.broker().controller().alter_group("q", setting, false))
            .unwrap();
        site.runtime.block_on(members[1].kafka.broker().controller().catch_up()).unwrap();
        assert!(produce(&members[0], "t", vec![json!({"value": "x"}); 500]));
        let topics = vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: "t".into(),
            partitions: vec![Default::default()],
            ..Default::default()
        }];
        let begin = AlterShareGroupOffsetsRequest { group_id: "q".into(), topics, ..Default::default() };
        assert!(members.iter().any(|it| it.kafka.client().call(0, &begin).error_code == ErrorCode::NONE));

        let [leader, other] =
            [true, false].map(|leads| members.iter().find(|it| bounds(it, "t").is_some() == leads).unwrap());
        let broker = other.kafka.broker();
        let partition = broker
            .topics()
            .named("dlq.t")
            .unwrap()
            .partitions
            .iter()
            .position(|it| broker.ownership().leads(it))
            .unwrap();
        let letter = |offset: i64| {
            let headers =
                [("group", "q"), ("topic", "t"), ("partition", "0"), ("offset", &offset.to_string())];
            let headers =
                headers.map(|(name, value)| json!({"name": format!("__dlq.errors.{name}"), "value": value}));
            json!({"partition": partition, "value": null, "headers": headers})
        };
        assert!(produce(other, "dlq.t", (0..500).map(letter).collect()));
        for sent in [500, 0] {
            let answer = leader.call("POST", "/api/v1/groups/q/dead-letters/resend", &json!({})).1;
            assert_eq!(answer.parse::<Value>().unwrap()["sent"], sent, "{answer}");
            assert_eq!(bounds(leader, "t"), Some((0, 1000)));
        }

        let _unanswered = other.cluster().serve(PeerService::Http);
        for (action, body) in [("resend", json!({})), ("discard", json!({"all": true}))] {
            let (status, answer) =
                leader.call("POST", &format!("/api/v1/groups/q/dead-letters/{action}"), &body);
            assert!(status == 503 && answer.contains("has no leader; letters"), "{status} {answer}");
        }
    });
}

#[test]
fn a_queue_is_neither_reset_nor_deleted_while_a_leader_does_not_tell_its_held_jobs() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        create(&members[0], "t", 2, json!({}));
        let partitions = [0, 1].map(|partition_index| AlterShareGroupOffsetsRequestPartition {
            partition_index,
            ..Default::default()
        });
        let topics = vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: "t".into(),
            partitions: partitions.into(),
            ..Default::default()
        }];
        let reset = AlterShareGroupOffsetsRequest { group_id: "q".into(), topics, ..Default::default() };
        let [own, other] = [true, false].map(|is_own| {
            members.iter().find(|it| it.kafka.broker().ownership().coordinates("q") == is_own).unwrap()
        });
        until(|| own.kafka.broker().topics().named("t").is_some());
        assert_eq!(own.kafka.client().call(0, &reset).error_code, ErrorCode::NONE);

        let _unanswered = other.cluster().serve(PeerService::Engine);
        assert_eq!(own.kafka.client().call(0, &reset).error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        for (method, path) in [("DELETE", "/api/v1/groups/q"), ("POST", "/api/v1/groups/q/delete-queue")] {
            let (status, answer) = own.call(method, path, &json!({}));
            assert!(status == 503 && answer.contains("may still hold a job"), "{answer}");
        }
    });
}

/// Creates the topic `name`, and lets a group of that name reject its jobs.
fn reject_jobs(members: &[Member], name: &str) {
    create(&members[0], name, 1, json!({}));
    let topics = vec![AlterShareGroupOffsetsRequestTopic {
        topic_name: name.to_owned().into(),
        partitions: vec![Default::default()],
        ..Default::default()
    }];
    let begin =
        AlterShareGroupOffsetsRequest { group_id: name.to_owned().into(), topics, ..Default::default() };
    until(|| members.iter().all(|it| it.kafka.broker().topics().named(name).is_some()));
    until(|| members.iter().any(|it| it.kafka.client().call(0, &begin).error_code == ErrorCode::NONE));
    until(|| produce(&members[0], name, vec![json!({"value": "job"}); 3]));
    let mut rejected = 0;
    until(|| {
        let post =
            |action: &str, body| members[0].call("POST", &format!("/api/v1/queues/{name}/{action}"), &body);
        let answer: Value = post("receive", json!({"max_jobs": 3})).1.parse().unwrap();
        for job in answer["jobs"].as_array().into_iter().flatten() {
            rejected += usize::from(post("reject", json!({"receipt": job["receipt"]})).0 < 300);
        }
        rejected == 3
    });
}

#[test]
fn deleted_queues_leave_neither_letters_nor_topics() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        let broker = members[0].kafka.broker();
        for round in 0..16 {
            let queue = format!("q{round}");
            let letters = format!("dlq.q{round}");
            if round % 4 != 0 {
                create(&members[0], &letters, 1, json!({"errors.deadletterqueue.group.enable": true}));
                let setting = change("errors.deadletterqueue.topic.name", &letters);
                site.runtime.block_on(broker.controller().alter_group(&queue, setting, false)).unwrap();
            }
            reject_jobs(&members, &queue);
            let path = format!("/api/v1/groups/{queue}/delete-queue");
            let (status, answer) = members[0].call("POST", &path, &json!({"topics": [queue, letters]}));
            assert_eq!(status, 200, "{answer}");
            let waiting = site.runtime.block_on(broker.delivery().waiting()).unwrap();
            assert!(waiting.is_empty(), "{waiting:?}");
        }
        site.runtime.block_on(broker.controller().catch_up()).unwrap();
        assert_eq!(broker.topics().all().count(), 0);
    });
}

#[test]
fn letters_wait_while_a_broker_would_not_protect_their_default_topic() {
    simulate(1, |_| {
        let site = Site::new();
        let mut members = Vec::from(site.start::<2>());
        members.sort_by_key(|it| !it.kafka.broker().ownership().coordinates("q"));
        // Like release 0.6, the other broker does not know the call.
        let mut calls = members[1].cluster().serve(PeerService::Engine);
        site.runtime.spawn(async move {
            while let Some(call) = calls.recv().await {
                let _ = call.answer.send("unknown".into());
            }
        });
        reject_jobs(&members, "q");
        until(|| members[0].get("/api/v1/findings").1.contains("all brokers must be newer than 0.6"));
        assert!(members[0].kafka.broker().topics().named("dlq.q").is_none());
        members.truncate(1);
        until(|| bounds(&members[0], "dlq.q") == Some((0, 3)));
    });
}
