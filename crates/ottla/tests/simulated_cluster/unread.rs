//! Groups and queues meet retention, the disk limit, deletions and crashes. Each acknowledged record is then delivered,
//! still waits, or was reported.

use std::{thread, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic,
        },
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
    },
};
use ottla_simulator::simulate;
use ottla_storage::{Random, SHARDS, SeededRandom, conditions::CaseSize};
use ottla_storage_cluster::Options;
use ottla_testing_internal::{MachineImage, NOTHING, SimMachine, TestBroker};
use serde_json::{Value, json};

use super::{
    disk_limit::start_machine,
    site::{Member, Site, call, until},
};

const SETTINGS: [&str; 4] = [
    "http.listen=127.0.0.1:0",
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=5000",
    "log.retention.disk.percent=50",
];
/// Retention takes from the first topic, the disk limit and purges from the second, and the third is deleted.
const TOPICS: [&str; 3] = ["aged", "large", "doomed"];
const CAUSES: [&str; 3] = ["retention has", "a request has", "was deleted"];
const PARTITIONS: [i32; 2] = [0, 1];
const STEPS: usize = 80;

enum Brokers {
    One(Box<SimMachine>),
    Cluster(Vec<Member>, Site),
}

/// A consumer that resets to the earliest record.
struct Group {
    id: String,
    topic: usize,
    /// It runs in one of this many steps.
    rarity: u64,
    next: [i64; 2],
    /// How many records it never got.
    missed: i64,
}

struct Run {
    brokers: Brokers,
    random: SeededRandom,
    groups: Vec<Group>,
    /// The ends of the partitions.
    ends: [[i64; 2]; 3],
    /// For the queues of the first and the last topic.
    jobs: [i64; 2],
    delivered_jobs: i64,
}

impl Brokers {
    fn machine(image: MachineImage) -> Self {
        let options =
            ottla_storage_local::Options { retention_interval: Duration::from_secs(1), ..Default::default() };
        Self::One(start_machine(image, &SETTINGS, options).into())
    }

    fn cluster(site: Site, mut members: Vec<Member>, id: i32) -> Self {
        let options = |node| Options { retention_interval: Duration::from_secs(1), ..Options::new(node) };
        members.extend((id..).take(2 - members.len()).map(|id| site.join(id, &SETTINGS[1..3], options)));
        until(|| members.iter().all(|it| it.shards() == SHARDS / 2));
        thread::park_timeout(Duration::from_secs(2));
        Self::Cluster(members, site)
    }

    fn crash(self, seed: u64) -> Self {
        match self {
            Self::One(machine) => {
                let recording = machine.stop();
                Self::machine(recording.cut(*recording.steps().last().unwrap(), seed, NOTHING))
            }
            Self::Cluster(mut members, site) => {
                let id = members[1].kafka.broker().settings().node_id + 1;
                let killed = members.remove(0);
                killed.host.disconnect();
                drop(killed);
                until(|| members[0].shards() == SHARDS);
                Self::cluster(site, members, id)
            }
        }
    }

    fn all(&self) -> Vec<&TestBroker> {
        match self {
            Self::One(machine) => vec![machine.broker()],
            Self::Cluster(members, _) => members.iter().map(|it| &it.kafka).collect(),
        }
    }

    #[track_caller]
    fn http(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, answer) =
            call(&format!("http://{}/api/v1/{path}", self.all()[0].http_address()), method, &body);
        assert!(status < 300, "{path}: {answer}");
        serde_json::from_str(&answer).unwrap_or_default()
    }

    fn coordinator(&self, group: &str) -> &TestBroker {
        self.all().into_iter().find(|it| it.broker().ownership().coordinates(group)).unwrap()
    }

    /// The error of a fetch, and the start of the log.
    fn fetch(&self, topic: &str, partition: i32, fetch_offset: i64) -> (ErrorCode, i64) {
        let log = |it: &TestBroker| {
            it.broker().topics().named(topic).unwrap().partitions[partition as usize].clone()
        };
        let leader = self.all().into_iter().find(|it| it.broker().ownership().leads(&log(it))).unwrap();
        let partitions =
            vec![FetchPartition { partition, fetch_offset, partition_max_bytes: 1000, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.to_owned().into(), partitions, ..Default::default() }];
        let answer = leader.client().call(12, &FetchRequest { topics, ..Default::default() });
        (answer.responses[0].partitions[0].error_code, answer.responses[0].partitions[0].log_start_offset)
    }

    fn commit(&self, Group { id, topic, next, .. }: &Group) {
        let offset = |index| OffsetCommitRequestPartition {
            partition_index: index,
            committed_offset: next[index as usize],
            ..Default::default()
        };
        let partitions = PARTITIONS.map(offset).into();
        let topics =
            vec![OffsetCommitRequestTopic { name: TOPICS[*topic].into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: id.clone().into(), topics, ..Default::default() };
        let answer = self.coordinator(id).client().call(8, &request);
        assert!(answer.topics[0].partitions.iter().all(|it| it.error_code.is_none()), "{answer:?}");
    }

    /// Whether each partition has an offset of the group.
    fn offsets(&self, Group { id, topic, .. }: &Group) -> [bool; 2] {
        let name = TOPICS[*topic].into();
        let partition_indexes = PARTITIONS.into();
        let topics = Some(vec![OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() }]);
        let request = OffsetFetchRequest { group_id: id.clone().into(), topics, ..Default::default() };
        let answer = self.coordinator(id).client().call(7, &request);
        [0, 1].map(|at| answer.topics[0].partitions[at].committed_offset >= 0)
    }

    /// Creates a topic, and a queue of the same name if it is wanted.
    fn create(&self, name: &str, settings: Value, has_queue: bool) {
        self.http("POST", "topics", json!({"name": name, "partitions": 2, "settings": settings}));
        until(|| self.all().iter().all(|it| it.broker().topics().named(name).is_some()));
        if has_queue {
            let start = |partition_index| AlterShareGroupOffsetsRequestPartition {
                partition_index,
                ..Default::default()
            };
            let topic_name = name.to_owned().into();
            let partitions = PARTITIONS.map(start).into();
            let topics =
                vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() }];
            let request = AlterShareGroupOffsetsRequest {
                group_id: name.to_owned().into(),
                topics,
                ..Default::default()
            };
            assert!(self.coordinator(name).client().call(0, &request).error_code.is_none());
        }
    }

    /// The texts of the losses of all groups.
    fn reports(&self) -> Vec<String> {
        let codes = ["records-lost", "offsets-expired", "topic-deleted"];
        self.all().iter().flat_map(|it| codes.into_iter().flat_map(|code| it.measured(code))).collect()
    }
}

impl Run {
    fn below(&self, limit: u64) -> i64 {
        (self.random.next_u64() % limit) as i64
    }

    fn produce(&mut self, topic: usize) {
        let is_large = topic == 1 && matches!(self.brokers, Brokers::One(_));
        let value = "x".repeat(if is_large { 180_000 } else { 10 });
        for partition in [0, 1] {
            let count = 1 + self.below(5);
            let records = vec![json!({"partition": partition, "value": value}); count as usize];
            self.brokers.http(
                "POST",
                &format!("topics/{}/records", TOPICS[topic]),
                json!({"records": records}),
            );
            self.ends[topic][partition] += count;
            self.jobs[topic / 2] += if topic == 1 { 0 } else { count };
        }
    }

    /// Skips the deleted records. It then reads the rest if `reads` is set.
    fn consume(&mut self, group: usize, reads: bool) {
        let Self { brokers, groups, ends, .. } = self;
        let group = &mut groups[group];
        for at in [0, 1] {
            while let (ErrorCode::OFFSET_OUT_OF_RANGE, start) =
                brokers.fetch(TOPICS[group.topic], at as i32, group.next[at])
            {
                group.missed += start - group.next[at];
                group.next[at] = start;
            }
            group.next[at] = if reads { ends[group.topic][at] } else { group.next[at] };
        }
        brokers.commit(group);
    }

    fn work(&mut self) {
        let jobs =
            self.brokers.http("POST", "queues/aged/receive", json!({"max_jobs": 5, "wait_ms": 100}))["jobs"]
                .take();
        for job in jobs.as_array().unwrap() {
            let url = format!("http://{}/api/v1/queues/aged/accept", self.brokers.all()[0].http_address());
            self.delivered_jobs +=
                i64::from(call(&url, "POST", &json!({"receipt": job["receipt"]})).0 == 200);
        }
    }

    fn replace_last_topic(&mut self) {
        self.brokers.http("DELETE", "topics/doomed", Value::Null);
        self.brokers.create("doomed", json!({"retention.ms": "-1"}), true);
        let ends = std::mem::take(&mut self.ends[2]);
        for group in self.groups.iter_mut().filter(|it| it.topic == 2) {
            group.missed += ends[0] - group.next[0] + ends[1] - group.next[1];
            group.next = [0; 2];
            self.brokers.commit(group);
        }
    }

    fn step(mut self, number: usize) -> Self {
        // Records wait for each group, so no offset expires.
        assert!(self.groups.iter().all(|it| self.brokers.offsets(it) == [true; 2]));
        match number % 20 {
            7 => self.replace_last_topic(),
            13 => _ = self.brokers.http("DELETE", "topics/large/records", Value::Null),
            _ => {}
        }
        for group in 0..self.groups.len() {
            if self.below(self.groups[group].rarity) == 0 {
                self.consume(group, true);
            }
        }
        if self.below(4) == 0 {
            self.work();
        }
        (0..TOPICS.len()).for_each(|topic| self.produce(topic));
        thread::park_timeout(Duration::from_millis(self.below(6000) as u64));
        if number % 30 == 17 {
            self.brokers = self.brokers.crash(self.random.next_u64());
        }
        self
    }
}

/// The sum of the numbers in the reports about a group.
fn reported(reports: &[String], group: &str) -> i64 {
    let words =
        reports.iter().filter_map(|it| it.strip_prefix(&format!("{group}: "))).flat_map(|it| it.split(' '));
    let words = Vec::from_iter(words);
    words
        .windows(2)
        .filter(|it| ["unread", "more"].contains(&it[1]))
        .map(|it| it[0].parse::<i64>().unwrap())
        .sum()
}

fn check(brokers: Brokers, seed: u64, further_cause: Option<&str>) {
    brokers.create("aged", json!({"retention.ms": "10000", "segment.ms": "2000"}), true);
    brokers.create("large", json!({}), false);
    brokers.create("doomed", json!({"retention.ms": "-1"}), true);
    let group =
        |(topic, rarity)| Group { id: format!("g{topic}-{rarity}"), topic, rarity, next: [0; 2], missed: 0 };
    let groups = Vec::from_iter((0..3).flat_map(|topic| [(topic, 1), (topic, 8), (topic, 1000)]).map(group));
    groups.iter().for_each(|it| brokers.commit(it));
    let run = Run {
        brokers,
        random: SeededRandom::new(seed),
        groups,
        ends: Default::default(),
        jobs: [0; 2],
        delivered_jobs: 0,
    };
    let mut run = (0..STEPS).fold(run, Run::step);

    // Retention empties the first topic.
    (0..run.groups.len()).for_each(|group| run.consume(group, false));
    thread::park_timeout(Duration::from_secs(30));
    (0..run.groups.len()).for_each(|group| run.consume(group, false));
    thread::park_timeout(Duration::from_secs(25));
    let reports = run.brokers.reports();
    for Group { id, missed, .. } in &run.groups {
        assert_eq!(reported(&reports, id), *missed, "{id}: {reports:#?}");
    }
    for cause in CAUSES.into_iter().chain(further_cause) {
        assert!(reports.concat().contains(cause), "{cause}: {reports:#?}");
    }
    let backlog = |queue: &str| {
        run.brokers.http("GET", &format!("groups/{queue}"), Value::Null)["lag"].as_i64().unwrap()
    };
    let mut deleted = Vec::from_iter(
        run.brokers.all().iter().flat_map(|it| it.broker().conditions().cases("queue-deleted")),
    );
    // An earlier leader may still have its report.
    deleted.sort_by_key(|it| (it.subject.clone(), std::cmp::Reverse(it.size())));
    deleted.dedup_by_key(|it| it.subject.clone());
    let deleted = deleted.iter().map(|it| it.size() as i64).sum::<i64>();
    assert_eq!(
        [run.delivered_jobs + backlog("aged") + deleted, backlog("doomed") + reported(&reports, "doomed")],
        run.jobs
    );
}

#[test]
fn one_broker_accounts_for_every_record() {
    simulate(3, |seed| check(Brokers::machine(MachineImage::default()), seed, Some("the disk limit has")));
}

#[test]
fn a_cluster_accounts_for_every_record() {
    simulate(3, |seed| check(Brokers::cluster(Site::new(), Vec::new(), 1), seed, None));
}
