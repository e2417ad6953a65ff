//! HTTP workers of a queue whose partitions have several leaders.

use std::{collections::BTreeSet, sync::Arc, thread, time::Duration};

use ottla_budget::block_thread_on;
use ottla_engine::{
    queues::Queue,
    settings::{SettingChange, SettingChanges},
};
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use serde_json::{Value, json};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::site::{Member, Site, until};

const PARTITIONS: usize = 16;

/// Creates the topic and the group `q`. Returns a partition that the second broker leads.
fn create(members: &[Member; 2]) -> usize {
    assert_eq!(
        members[0].call("POST", "/api/v1/topics", &json!({"name": "q", "partitions": PARTITIONS})).0,
        201
    );
    let coordinator = members.iter().find(|it| it.kafka.broker().ownership().coordinates("q")).unwrap();
    block_thread_on(coordinator.kafka.groups().reset_share_offsets("q", Vec::new())).unwrap();
    assert_eq!(call(&members[0], "receive", json!({"wait_ms": 0})), (200, json!({"jobs": []})));
    let broker = members[1].kafka.broker();
    broker.topics().named("q").unwrap().partitions.iter().position(|it| broker.ownership().leads(it)).unwrap()
}

fn add(member: &Member, partition: usize) {
    let body = json!({"records": [{"value": "a", "partition": partition}]});
    assert_eq!(member.call("POST", "/api/v1/topics/q/records", &body).0, 200);
}

fn call(member: &Member, action: &str, body: Value) -> (u16, Value) {
    let (status, text) = member.call("POST", &format!("/api/v1/queues/q/{action}"), &body);
    (status, text.parse().unwrap())
}

fn receive(member: &Member) -> Value {
    let (status, mut answer) = call(member, "receive", json!({"wait_ms": 60_000}));
    assert_eq!(status, 200, "{answer}");
    answer["jobs"][0].take()
}

fn accept(member: &Member, job: &Value) -> u16 {
    call(member, "accept", json!({"receipt": job["receipt"]})).0
}

fn open(member: &Member, partition: usize, waiter: &Arc<Notify>) -> Arc<Queue> {
    let broker = member.kafka.broker();
    broker.queues().open(&"q".into(), broker.topics().named("q").unwrap(), partition as i32, waiter).unwrap()
}

#[test]
fn any_broker_serves_the_jobs_of_all_leaders() {
    simulate(1, |_| {
        let site = Site::new();
        let members = site.start();
        create(&members);
        assert!(members.iter().all(|it| it.kafka.broker().queues().has_http_workers("q")));
        let jobs = thread::scope(|scope| {
            let workers = [(); PARTITIONS].map(|()| scope.spawn(|| receive(&members[0])));
            (0..PARTITIONS).for_each(|partition| add(&members[1], partition));
            workers.map(|it| it.join().unwrap())
        });
        assert_eq!(
            BTreeSet::from_iter(jobs.iter().filter_map(|it| it["partition"].as_u64())).len(),
            PARTITIONS
        );
        for job in &jobs {
            assert_eq!([accept(&members[1], job), accept(&members[0], job)], [200, 409]);
        }
    });
}

#[test]
fn jobs_that_may_have_crashed_a_worker_get_their_last_deliveries_one_after_the_other() {
    simulate(1, |_| {
        let site = Site::new();
        let members = site.start();
        until(|| members.iter().all(|it| it.shards() == SHARDS / 2));
        let remote = create(&members);
        let [first, second] = &members;
        let broker = first.kafka.broker();
        let topic = broker.topics().named("q").unwrap().clone();
        let local = topic.partitions.iter().position(|it| broker.ownership().leads(it)).unwrap();
        let changes = [("share.work.queue.enable", "true"), ("share.delivery.count.limit", "2")]
            .map(|(name, value)| (name.into(), SettingChange::Set(value.into())));
        let altered = broker.controller().alter_group("q", SettingChanges::Some(changes.into()), false);
        site.runtime.block_on(altered).unwrap();
        until(|| second.kafka.broker().live_settings().queue_settings("q").is_work_queue);
        let pass = |seconds| site.runtime.block_on(async { sleep(Duration::from_secs(seconds)).await });
        let poll = |wait_ms: u64| call(first, "receive", json!({"wait_ms": wait_ms})).1["jobs"][0].clone();

        // One worker crashes with four jobs.
        for partition in [local, local, remote, remote] {
            add(first, partition);
            assert_eq!(receive(first)["deliveries"], 1);
        }
        pass(40);
        for _ in 0..2 {
            let last = receive(first);
            assert_eq!((&last["deliveries"], poll(5000)), (&json!(2), Value::Null));
            // New jobs pass the waiting ones.
            add(first, remote);
            pass(1);
            let new = poll(0);
            assert_eq!(
                (&new["deliveries"], accept(first, &new), accept(first, &last)),
                (&json!(1), 200, 200)
            );
        }

        // A long job holds the last one back for ten lock durations.
        let long = receive(first);
        assert_eq!(call(first, "extend", json!({"receipt": long["receipt"], "lock_ms": 3_600_000})).0, 200);
        assert_eq!([poll(280_000), poll(40_000)].map(|it| it["deliveries"].as_i64()), [None, Some(2)]);
    });
}

#[test]
fn a_broker_without_partitions_of_a_queue_reports_its_workers() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        assert_eq!(members[0].call("POST", "/api/v1/topics", &json!({"name": "q", "partitions": 1})).0, 201);
        let coordinator = members.iter().find(|it| it.kafka.broker().ownership().coordinates("q")).unwrap();
        block_thread_on(coordinator.kafka.groups().reset_share_offsets("q", Vec::new())).unwrap();
        let field = |member: &Member, path: &str, pointer: &str| {
            member.get(path).1.parse::<Value>().unwrap().pointer(pointer).cloned()
        };
        let listed = |member: &Member| field(member, "/api/v1/queues", "/items/0/has_workers");
        let all_report = |expected: bool| {
            let described = |member| field(member, "/api/v1/groups/q", "/has_workers");
            members.iter().flat_map(|it| [listed(it), described(it)]).all(|it| it == Some(expected.into()))
        };
        until(|| all_report(false));
        assert_eq!(call(&members[0], "receive", json!({"wait_ms": 0})).0, 200);
        assert!(all_report(true));
        site.runtime.block_on(async { sleep(Duration::from_secs(40)).await });
        assert!(all_report(false));
        members[1].host.set_frozen(true);
        assert_eq!(listed(&members[0]), Some(Value::Null));
    });
}

#[test]
fn a_takeover_ends_receipts_and_a_waiting_worker_gets_the_job() {
    simulate(1, |_| {
        let site = Site::new();
        let members = site.start();
        let partition = create(&members);
        let [first, second] = &members;
        add(first, partition);
        let old = receive(first);
        second.host.set_frozen(true);
        let new = receive(first);
        until(|| first.shards() == SHARDS);
        assert_eq!([accept(first, &old), accept(first, &new)], [409, 200]);
    });
}

#[test]
fn a_leader_offers_jobs_only_while_no_other_can_have_taken_over() {
    simulate(1, |_| {
        let site = Site::new();
        let members = site.start();
        let partition = create(&members);
        let [first, second] = &members;
        add(first, partition);
        let queue = open(second, partition, &Arc::default());
        site.runtime.block_on(queue.refresh()).unwrap();

        second.host.set_busy(true);
        site.runtime.block_on(async { sleep(Duration::from_secs(5)).await });
        let offers_while_busy = queue.may_have_jobs();
        second.host.set_busy(false);
        assert!(offers_while_busy);

        second.host.set_frozen(true);
        until(|| !queue.may_have_jobs());
        assert_eq!(first.shards(), SHARDS / 2);
        let waiter = Arc::default();
        open(second, partition, &waiter);
        second.host.set_frozen(false);
        site.runtime.block_on(async { timeout(Duration::from_secs(1), waiter.notified()).await }).unwrap();
        assert!(queue.may_have_jobs());

        second.host.set_frozen(true);
        assert_eq!(accept(first, &receive(first)), 200);
        assert_eq!((second.shards(), queue.may_have_jobs()), (SHARDS / 2, false));
    });
}
