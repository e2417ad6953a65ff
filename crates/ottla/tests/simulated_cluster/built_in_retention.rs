//! The built-in retention counts from a record's arrival, and waits for readers. The clock skips days, in both storages.

use std::{sync::Arc, thread, time::Duration};

use ottla_mqtt::{MqttConfig, Routes};
use ottla_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_records::{BatchBuilder, NewRecord, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::{Clock, Random, SHARDS, SeededRandom, SystemClock};
use ottla_storage_sim::SimHost;
use ottla_testing_internal::{
    MachineImage, NOTHING, Setup, SimMachine, TestBroker,
    mqtt::client::{Client, Hello, Message},
};
use serde_json::{Value, json};

use super::{
    disk_limit::{commit, heartbeat, http, start_queue},
    site::{Member, Site, until},
};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const RETENTION: i64 = 7 * DAY;
const WAIT_MAX: i64 = 30 * DAY;
/// A record may stay this long after nobody needs it any more.
const ERASURE: i64 = 2 * DAY;
const CHECK: Duration = Duration::from_secs(1);
const SETTINGS: [&str; 5] = [
    "http.listen=127.0.0.1:0",
    "log.retention.check.interval.ms=1000",
    "log.cleaner.backoff.ms=1000",
    "offsets.retention.check.interval.ms=1000",
    "mqtt.max.session.expiry.ms=31536000000",
];
const MIRROR: &str = "ottla-mirror.1";

enum Storage {
    One(Box<SimMachine>),
    Cluster(Box<Member>),
}

/// One broker, and a clock that can skip time.
struct World {
    storage: Option<Storage>,
    clock: SimHost,
    skipped_ms: i64,
    site: Site,
}

impl World {
    fn new(is_cluster: bool) -> Self {
        let site = Site::new();
        let clock = site.runtime.block_on(async { site.cluster.host() });
        let mut world = Self { storage: None, clock, skipped_ms: 0, site };
        world.start(if is_cluster { Err(1) } else { Ok(MachineImage::default()) });
        world
    }

    /// Starts a single broker on an image, or a broker of the cluster with a node id.
    fn start(&mut self, on: Result<MachineImage, i32>) {
        let mqtt = Some(MqttConfig::new(Routes::new(Vec::new(), "mqtt").unwrap()));
        let setup =
            Setup { settings: &SETTINGS, clock: Arc::new(self.clock.clone()), mqtt, ..Setup::default() };
        self.storage = Some(match on {
            Ok(image) => {
                let options = ottla_storage_local::Options {
                    retention_interval: CHECK,
                    wal_file_bytes: 1 << 20,
                    wal_max: Some(4 << 20),
                    arena_bytes: 8 << 20,
                    ..Default::default()
                };
                Storage::One(SimMachine::start(image, &options, &setup).into())
            }
            Err(id) => {
                let options = |node| ottla_storage_cluster::Options {
                    retention_interval: CHECK,
                    ..ottla_storage_cluster::Options::new(node)
                };
                let member = self.site.join_on(id, setup, options, |it| it.set_skipped_time(self.skipped_ms));
                until(|| member.shards() == SHARDS && member.kafka.broker().metrics().mqtt.active.get() == 1);
                Storage::Cluster(member.into())
            }
        });
    }

    fn restart(&mut self, seed: u64) {
        let next = match self.storage.take().unwrap() {
            Storage::One(machine) => {
                let recording = machine.stop();
                Ok(recording.cut(*recording.steps().last().unwrap(), seed, NOTHING))
            }
            Storage::Cluster(member) => Err(member.kafka.broker().settings().node_id + 1),
        };
        self.start(next);
        // The broker has not stored the skipped time, and would otherwise doubt its clock.
        self.broker().broker().time().note_operator(self.clock.wall());
    }

    fn broker(&self) -> &TestBroker {
        match self.storage.as_ref().unwrap() {
            Storage::One(machine) => machine.broker(),
            Storage::Cluster(member) => &member.kafka,
        }
    }

    fn now(&self) -> i64 {
        self.clock.wall().0
    }

    /// Lets the broker see the present, and the time after the skip.
    fn skip(&mut self, ms: i64) {
        wait(3 * CHECK);
        self.skipped_ms += ms;
        self.clock.set_skipped_time(self.skipped_ms);
        if let Some(Storage::Cluster(member)) = &self.storage {
            member.host.set_skipped_time(self.skipped_ms);
        }
        wait(5 * CHECK);
    }

    fn skip_days(&mut self, days: i64) {
        (0..days).for_each(|_| self.skip(DAY));
    }

    #[track_caller]
    fn call(&self, method: &str, path: &str, body: Value) -> String {
        let (status, answer) = http(self.broker(), method, path, &body);
        assert!(status < 300, "{path}: {answer}");
        answer
    }

    fn create(&self, name: &str, settings: Value) {
        self.call("POST", "topics", json!({"name": name, "partitions": 1, "settings": settings}));
    }

    #[track_caller]
    fn produce(&self, topic: &str, key: &str, value: Option<&[u8]>, age_ms: i64) {
        let mut batch = BatchBuilder::new();
        let timestamp = TimestampMs(self.now() - age_ms);
        batch.push(&NewRecord { timestamp, key: Some(key.as_bytes()), value, headers: &[] }).unwrap();
        let partition_data =
            vec![PartitionProduceData { records: batch.build().unwrap().into(), ..Default::default() }];
        let topic_data =
            vec![TopicProduceData { name: topic.to_owned().into(), partition_data, ..Default::default() }];
        let answer =
            self.broker().client().call(9, &ProduceRequest { acks: -1, topic_data, ..Default::default() });
        assert!(answer.responses[0].partition_responses[0].error_code.is_none(), "{answer:?}");
    }

    fn start_of(&self, topic: &str) -> usize {
        self.broker().broker().topics().named(topic).unwrap().partitions[0].bounds().log_start.0 as usize
    }

    fn offsets_in(&self, topic: &str) -> Vec<i64> {
        let lines = self.call("GET", &format!("topics/{topic}/records?order=oldest"), Value::Null);
        lines.lines().filter_map(|line| line.parse::<Value>().ok()?["offset"].as_i64()).collect()
    }

    /// A member joins the group and leaves it.
    fn visit(&self, group: &str, topic: &str) {
        [0, -1].into_iter().for_each(|epoch| heartbeat(self.broker(), group, topic, epoch));
    }

    fn device(&self) -> Client {
        Client::connect(
            self.broker().mqtt_address(),
            &Hello { version: 4, clean: false, ..Hello::new("lamp") },
        )
    }
}

fn wait(time: Duration) {
    let clock = SystemClock::new();
    while let Some(left) = time.checked_sub(clock.monotonic()).filter(|it| !it.is_zero()) {
        thread::park_timeout(left);
    }
}

/// A topic with one reader. The topic's name tells its kind.
struct Model {
    topic: &'static str,
    /// For each record: when it has arrived, and since when retention may delete it.
    records: Vec<(i64, Option<i64>)>,
    start: usize,
    position: usize,
    read_at: i64,
    /// The reader runs in one of this many steps.
    rarity: u64,
}

impl Model {
    fn produce(&mut self, world: &World, age_ms: i64) {
        if self.topic == "mqtt" {
            Client::connect(world.broker().mqtt_address(), &Hello::new("switch"))
                .publish(&Message::new("lamp", "on", 1));
        } else {
            world.produce(self.topic, "k", Some(b"v"), age_ms);
        }
        self.records.push((world.now(), None));
    }

    fn read(&mut self, world: &World, count: usize) {
        let first = self.position.max(self.start);
        self.position = self.records.len().min(first + count);
        self.read_at = world.now();
        let (broker, offset) = (world.broker(), self.position as i64);
        match self.topic {
            "members" => {
                // A member counts even if it commits nothing.
                if count > 0 || self.records.is_empty() {
                    commit(broker, self.topic, self.topic, offset);
                }
                world.visit(self.topic, self.topic);
            }
            "assigned" => commit(broker, self.topic, self.topic, offset),
            "mirrored" => commit(broker, MIRROR, self.topic, offset),
            "jobs" => start_queue(broker, self.topic, offset),
            "mqtt" => {
                let mut device = world.device();
                self.position = self.records.len();
                device.expect(&vec!["on"; self.position - first]);
                device.ping();
                device.disconnect();
            }
            _ => {}
        }
    }

    /// Returns how many expired records the reader keeps.
    fn check(&mut self, world: &World) -> usize {
        let now = world.now();
        let idle_max = match self.topic {
            "members" | "assigned" => 7 * DAY,
            "mirrored" => 7 * DAY + WAIT_MAX,
            "unread" => 0,
            _ => i64::MAX,
        };
        let start = world.start_of(self.topic);
        let mut kept = 0;
        for (offset, (arrived_at, needless_since)) in self.records.iter_mut().enumerate().skip(self.start) {
            let age = now - *arrived_at;
            let is_awaited =
                offset >= self.position && now - self.read_at < idle_max && age < RETENTION + WAIT_MAX;
            *needless_since = (age >= RETENTION && !is_awaited).then(|| needless_since.unwrap_or(now));
            let place = format!("offset {offset} of {}, {} hours old", self.topic, age / HOUR);
            assert!(offset >= start || needless_since.is_some(), "{place}, is lost");
            assert!(
                offset < start || needless_since.is_none_or(|it| now - it < ERASURE),
                "{place}, has not expired"
            );
            kept += usize::from(age >= RETENTION && is_awaited);
        }
        self.start = start;
        kept
    }
}

fn random_run(is_cluster: bool, seed: u64) {
    let random = SeededRandom::new(seed);
    let below = |limit: u64| random.next_u64() % limit;
    let mut world = World::new(is_cluster);
    let mut device = world.device();
    device.subscribe("lamp", 1);
    device.disconnect();
    let topics =
        [("members", 2), ("assigned", 3), ("mirrored", 10), ("jobs", 8), ("mqtt", 12), ("unread", 1)];
    let mut models = topics.map(|(topic, rarity)| Model {
        topic,
        records: Vec::new(),
        start: 0,
        position: 0,
        read_at: 0,
        rarity,
    });
    for model in &mut models {
        if model.topic != "mqtt" {
            world.create(model.topic, json!({}));
        }
        model.read(&world, 0);
    }
    let mut kept = 0;
    for step in 0..40 {
        for model in &mut models {
            for _ in 0..below(3) {
                model.produce(&world, [0, -HOUR / 2, 6 * DAY, 400 * DAY][below(4) as usize]);
            }
            if below(model.rarity) == 0 {
                model.read(&world, below(4) as usize);
            }
        }
        if step % 16 == 15 {
            world.skip(0);
            world.restart(seed);
        }
        // A number of whole days would put records on the limits.
        world.skip(5 * HOUR + below(60) as i64 * HOUR + 1009 * 1000);
        kept += models.iter_mut().map(|it| it.check(&world)).sum::<usize>();
    }
    assert!(kept > 0 && models.iter().all(|it| it.start > 0), "the run has proved nothing");
}

#[test]
fn one_broker_keeps_the_awaited_records_and_deletes_the_others_on_time() {
    simulate(1, |seed| random_run(false, seed));
}

#[test]
fn a_cluster_keeps_the_awaited_records_and_deletes_the_others_on_time() {
    simulate(1, |seed| random_run(true, seed));
}

#[test]
fn a_retention_that_somebody_has_set_waits_for_nobody() {
    simulate(1, |_| {
        let mut world = World::new(false);
        world.create("set", json!({"retention.ms": RETENTION.to_string()}));
        world.create("sized", json!({"retention.bytes": "0"}));
        for topic in ["set", "sized"] {
            start_queue(world.broker(), topic, 0);
            world.produce(topic, "k", Some(b"v"), 10 * DAY);
        }
        world.skip(0);
        assert_eq!(["set", "sized"].map(|it| world.start_of(it)), [1, 1]);
    });
}

#[test]
fn a_group_without_a_commit_keeps_its_new_topic_and_the_loss_of_an_mqtt_session_is_reported() {
    simulate(1, |_| {
        let mut world = World::new(false);
        let mut device = world.device();
        device.subscribe("lamp", 1);
        device.disconnect();
        Client::connect(world.broker().mqtt_address(), &Hello::new("switch"))
            .publish(&Message::new("lamp", "on", 1));
        heartbeat(world.broker(), "billing", "orders", 0);
        world.create("orders", json!({}));
        world.produce("orders", "k", Some(b"v"), 0);
        world.skip(7 * DAY - HOUR);
        heartbeat(world.broker(), "billing", "orders", -1);
        world.skip(10 * HOUR);
        assert_eq!(["orders", "mqtt"].map(|it| world.start_of(it)), [0, 0]);
        world.skip(30 * DAY);
        assert_eq!(["orders", "mqtt"].map(|it| world.start_of(it)), [1, 1]);
        until(|| {
            world.broker().review_groups();
            !world.broker().measured("records-lost").is_empty()
        });
        let lost = "topic mqtt: retention has deleted an unknown number of records of topic mqtt";
        assert_eq!(world.broker().measured("records-lost"), [lost]);
    });
}

#[test]
fn a_group_that_left_an_older_topic_without_a_commit_keeps_its_records_for_a_week() {
    for is_cluster in [false, true] {
        simulate(1, |_| {
            let mut world = World::new(is_cluster);
            let visit = |world: &World, group| {
                [0, -1].into_iter().for_each(|epoch| heartbeat(world.broker(), group, "orders", epoch));
            };
            let is_listed = |world: &World| world.call("GET", "groups", Value::Null).contains("billing");
            world.create("orders", json!({}));
            world.produce("orders", "old", Some(b"v"), 0);
            world.skip(4 * DAY);
            world.produce("orders", "new", Some(b"v"), 0);
            visit(&world, "billing");
            world.skip(6 * DAY);
            assert_eq!((world.start_of("orders"), is_listed(&world)), (0, true));
            // The first record has expired before this group began.
            visit(&world, "shipping");
            world.skip(3 * DAY);
            world.skip(DAY);
            assert_eq!((world.start_of("orders"), is_listed(&world)), (1, false));
            world.skip(4 * DAY);
            assert_eq!(world.start_of("orders"), 2);
        });
    }
}

#[test]
fn a_tombstone_waits_for_a_stopped_group_but_its_value_does_not() {
    for is_cluster in [false, true] {
        simulate(1, |_| {
            let mut world = World::new(is_cluster);
            world.create("built-in", json!({"cleanup.policy": "compact"}));
            world.create("set", json!({"cleanup.policy": "compact", "delete.retention.ms": DAY.to_string()}));
            let offsets = |world: &World| ["built-in", "set"].map(|it| world.offsets_in(it));
            for topic in ["built-in", "set"] {
                world.produce(topic, "ana", Some(b"Mill Lane"), 0);
                commit(world.broker(), "billing", topic, 1);
                world.produce(topic, "ana", None, 0);
                world.produce(topic, "bo", Some(b"High Street"), 0);
            }
            world.skip_days(5);
            assert_eq!(offsets(&world), [vec![1, 2], vec![2]]);
            commit(world.broker(), "billing", "built-in", 3);
            world.skip(HOUR);
            assert_eq!(offsets(&world), [[2], [2]]);
        });
    }
}

#[test]
fn an_open_dead_letter_is_named_and_stays_for_30_days_and_its_loss_is_reported() {
    simulate(1, |_| {
        let mut world = World::new(false);
        world.create("mails", json!({}));
        start_queue(world.broker(), "mails", 0);
        world.produce("mails", "k", Some(b"invoice"), 0);
        let jobs: Value =
            world.call("POST", "queues/mails/receive", json!({"wait_ms": 5000})).parse().unwrap();
        world.call("POST", "queues/mails/reject", json!({"receipt": jobs["jobs"][0]["receipt"]}));
        until(|| world.broker().broker().topics().named("dlq.mails").is_some());
        world.skip(0);
        world.skip(10 * DAY + HOUR);
        assert_eq!(["mails", "dlq.mails"].map(|it| world.start_of(it)), [1, 0]);
        assert_eq!(
            world.broker().measured("expired-records-wait"),
            [
                "topic dlq.mails: they are open dead letters of queue mails; retention deletes the oldest in 26 days"
            ]
        );
        world.skip(27 * DAY);
        assert_eq!(world.start_of("dlq.mails"), 1);
        assert_eq!(
            world.broker().measured("records-lost"),
            ["mails: retention has deleted 1 unread record of topic dlq.mails"]
        );
        assert_eq!(world.broker().measured("expired-records-wait"), [""; 0]);
    });
}

#[test]
fn the_largest_backlog_stops_waiting_before_the_disk_refuses_a_record() {
    simulate(1, |_| {
        let mut world = World::new(false);
        let Some(Storage::One(machine)) = &world.storage else { unreachable!() };
        machine.disk().set_size(48 << 20);
        let value = vec![b'x'; 500_000];
        for (topic, count) in [("large", 40), ("small", 1), ("new", 0)] {
            world.create(topic, json!({}));
            (0..count).for_each(|_| world.produce(topic, "k", Some(&value), 0));
        }
        for _ in 0..2 {
            ["large", "small"].into_iter().for_each(|it| commit(world.broker(), "billing", it, 0));
            world.skip(4 * DAY);
        }
        assert_eq!(["large", "small"].map(|it| world.start_of(it)), [0, 0]);
        assert_eq!(world.broker().measured("expired-records-wait").len(), 2);

        for _ in 0..45 {
            world.produce("new", "k", Some(&value), 0);
            wait(CHECK / 4);
        }
        world.broker().review_groups();
        assert_eq!(["large", "small"].map(|it| world.start_of(it)), [40, 0]);
        assert_eq!(
            world.broker().measured("records-lost"),
            ["billing: retention has deleted 40 unread records of topic large"]
        );
    });
}
