//! Builds the data directory: three runs of a broker use every feature. Snapshots along the way supply older versions of files.

use std::{collections::BTreeMap, path::Path, time::Duration};

use ottla_budget::block_thread_on;
use ottla_protocol::{
    ErrorCode,
    messages::{
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        },
    },
};
use ottla_records::{BatchBuilder, NewRecord, ProducerInstance, Sequence, TimestampMs};
use ottla_server::Server;
use ottla_storage::{Clock, SystemClock};
use ottla_storage_local::Options;
use ottla_testing_internal::{
    TestClient, eventually,
    mqtt::client::{Client, Hello, Message},
    scratch_dir,
};

use super::{
    broker::{self, BYPASS_BYTES},
    layout::is_wal_marked,
    served::Served,
    snapshot::Snapshot,
};
use crate::cli::shell::Shell;

/// The partition that compaction has cleaned.
pub const COMPACTED: &str = "table-0";

/// The commands at the start of each run. The topics take their retention from their own settings, from a stored setting of
/// the broker, and from its configuration.
const SCRIPTS: [&str; 3] = [
    r#"small='-p 1 --set segment.ms=60000 --set index.interval.bytes=200'
    ottla topic create events $small --set retention.ms=3650d
    ottla topic create bank $small --set retention.ms=30d
    ottla topic create table $small --set cleanup.policy=compact --set min.cleanable.dirty.ratio=0
    ottla topic create orders -p 2 --set order.view=view
    ottla topic create later -p 1 --set schedule.target=missing
    ottla topic create jobs doomed -p 1
    seq 9 | ottla produce jobs; seq 900 | ottla produce doomed
    ottla config set -g workers share.auto.offset.reset=earliest
    ottla acl add --user '*' --topic bank --operation read
    echo first | ottla user add alice; echo first | ottla user add mallory
    echo '"int"' | ottla schema add numbers -"#,
    r#"ottla topic delete doomed -y
    ottla topic delete-records events --before 9 -y
    ottla config set --all-brokers log.retention.ms=400d
    ottla acl add --user alice --topic events --operation read
    ottla quota set --user alice producer_byte_rate=1000000
    ottla consume jobs --share workers -n 3
    echo soon | ottla produce later -H deliver-at=4102444800000
    printf '{"type":"enum","name":"E","symbols":["A"],"doc":"%09000d"}' 1 | ottla schema add large -"#,
    r#"ottla config set --topic bank retention.ms=-1
    ottla consume jobs -g readers -n 2
    echo '"long"' | ottla schema add numbers -"#,
];

/// After the kill, only the WAL and SQLite's journal have these changes.
const LAST_SCRIPT: &str = "ottla topic create newest -p 1
    ottla topic delete-records events --before 17 -y
    echo second | ottla user add alice
    ottla acl add --user mallory --topic bank --operation read --deny";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Ending {
    Stopped,
    /// The files of the running broker, after its watermarks have followed its last writes.
    Killed,
}

impl Ending {
    pub const ALL: [Self; 2] = [Self::Stopped, Self::Killed];
}

/// Snapshots in the order of time. The last two are from just before the last stop, and from after it.
pub struct History(Vec<Snapshot>);

impl History {
    /// Also returns what the broker served at the moment of the kill. With `seals`, only the first run sorts all its records.
    pub fn build(seals: bool) -> (Self, Served) {
        let dir = scratch_dir();
        let mut snapshots = Vec::new();
        let mut served = None;
        let dir = dir.path();
        let began = SystemClock::new().wall();
        let mut counts = BTreeMap::new();
        for (number, script) in SCRIPTS.into_iter().enumerate() {
            let is_last = number == SCRIPTS.len() - 1;
            let mut options = broker::options();
            if !is_last {
                options = Options {
                    checkpoint_interval: Duration::ZERO,
                    wal_max: Some(4 * options.wal_file_bytes),
                    ..options
                };
            }
            if seals && number > 0 {
                options = broker::postponing(options);
            }
            options.scrub_interval = (number == 0).then_some(Duration::from_millis(500));
            let server = broker::server(broker::open(dir, &options).unwrap())
                .http("127.0.0.1:0")
                .set("log.retention.hours", 2400)
                .set("log.cleaner.backoff.ms", 10)
                .set("group.initial.rebalance.delay.ms", 0)
                .set("group.consumer.max.session.timeout.ms", 3_600_000)
                .set("group.consumer.session.timeout.ms", 3_600_000)
                .start_blocking()
                .unwrap();
            let client = TestClient::connect(server.address());
            let mut run = Run { number, dir, server: &server, client, began, counts: &mut counts };
            run.script(script);
            run.write_events(7);
            run.transactions();
            run.groups();
            snapshots.push(run.snapshot().0);
            run.compact();
            run.devices();
            assert!(eventually(|| dir.join("scrub").exists()));
            snapshots.push(run.snapshot().0);
            if is_last {
                run.last_writes();
                let (snapshot, now) = run.snapshot();
                snapshots.push(snapshot);
                served = Some(now);
            }
            drop(run);
            server.shutdown_blocking().unwrap();
            snapshots.push(Snapshot::read(dir).unwrap());
        }
        (Self(snapshots), served.unwrap())
    }

    pub fn save(&self, dir: &Path) {
        Snapshot::default().write(dir);
        self.0
            .iter()
            .enumerate()
            .for_each(|(number, snapshot)| snapshot.write(&dir.join(number.to_string())));
    }

    pub fn load(dir: &Path) -> Self {
        let snapshots =
            Vec::from_iter((0..).map_while(|number: u32| Snapshot::read(&dir.join(number.to_string())).ok()));
        assert!(!snapshots.is_empty(), "no failed run has left its files in {}", dir.display());
        Self(snapshots)
    }

    pub fn last(&self, ending: Ending) -> &Snapshot {
        &self.0[self.before(ending).len()]
    }

    pub fn before(&self, ending: Ending) -> &[Snapshot] {
        &self.0[..self.0.len() - 1 - ending as usize]
    }
}

/// One run of the broker, with a leader epoch of its own.
struct Run<'a> {
    number: usize,
    dir: &'a Path,
    server: &'a Server,
    client: TestClient,
    began: TimestampMs,
    /// The number of batches that each topic has got in all runs.
    counts: &'a mut BTreeMap<&'static str, i64>,
}

#[derive(Default)]
struct Producer {
    transactional_id: Option<&'static str>,
    instance: Option<ProducerInstance>,
    sequences: BTreeMap<(&'static str, i32), i32>,
}

impl Run<'_> {
    fn script(&self, script: &str) {
        let output = Shell::new(self.server.address()).run(&format!("set -ex; {script}"));
        assert!(!output.contains("[exit"), "{output}");
    }

    fn write_events(&mut self, batches: usize) {
        let mut producer = self.producer(None);
        for size in [20, 700, BYPASS_BYTES, 100].into_iter().cycle().take(batches) {
            self.send(&mut producer, ("events", 0), &["a", "b"], size / 2);
        }
        (0..2).for_each(|partition| self.send(&mut producer, ("orders", partition), &["a"], 10));
    }

    /// Two producers interleave their transactions. Each commits one and aborts one.
    fn transactions(&mut self) {
        for commits in [true, false] {
            let mut both = ["left", "right"].map(|id| self.producer(Some(id)));
            for (index, size) in [(0, 30), (1, 900), (0, 30)] {
                self.send(&mut both[index], ("bank", 0), &["a"], size);
            }
            self.end(&both[0], commits);
            self.end(&both[1], !commits);
        }
    }

    fn groups(&mut self) {
        (0..8).for_each(|group| self.commit(group));
        let join = ConsumerGroupHeartbeatRequest {
            group_id: "members".into(),
            member_id: format!("member-{}", self.number).into(),
            rebalance_timeout_ms: 3_600_000,
            subscribed_topic_names: Some(vec!["events".into()]),
            topic_partitions: Some(vec![]),
            ..Default::default()
        };
        assert_eq!(self.client.call(1, &join).error_code, ErrorCode::NONE);
    }

    /// Compaction removes the key `old`, which leaves gaps within batches and between them.
    fn compact(&mut self) {
        for index in 0..7 {
            let key = format!("{}-{index}", self.number);
            let keys: &[&str] = if index % 2 == 0 { &["old", &key] } else { &["old", "old", "old"] };
            self.send(&mut Producer::default(), ("table", 0), keys, 200);
        }
        self.send(&mut Producer::default(), ("table", 0), &["old"], BYPASS_BYTES);
        let log = self.server.broker().topics().named("table").unwrap().partitions[0].id();
        assert!(eventually(|| Snapshot::read(&self.dir.join(format!("logs/{log}"))).is_ok_and(|files| {
            let count = |kind| files.0.keys().filter(|path| path.ends_with(kind)).count();
            count(".cleaned") > 0 && count(".cleaned") + 1 == count(".log")
        })));
    }

    fn devices(&self) {
        let address = self.server.mqtt_address().unwrap();
        let name = format!("lamp-{}", self.number);
        let mut device = Client::connect(address, &Hello::persistent(&name));
        device.publish(&Message::retained(&name, "on", 1));
        device.subscribe("switch", 1);
        device.disconnect();
    }

    fn last_writes(&mut self) {
        self.script(LAST_SCRIPT);
        self.transactions();
        let mut open = self.producer(Some("open"));
        self.send(&mut open, ("bank", 0), &["a"], 30);
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: 20, ..Default::default() }];
        let pending = TxnOffsetCommitRequest {
            transactional_id: "open".into(),
            group_id: "group-1".into(),
            producer_id: open.instance.unwrap().id.0,
            producer_epoch: open.instance.unwrap().epoch.0,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: "events".into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        assert_eq!(self.client.call(5, &pending).topics[0].partitions[0].error_code, ErrorCode::NONE);
        self.write_events(5);
        (0..3).for_each(|_| self.send(&mut Producer::default(), ("newest", 0), &["a"], 30));
        self.commit(8);
    }

    /// Waits until the broker is idle.
    fn snapshot(&self) -> (Snapshot, Served) {
        let broker = self.server.broker();
        let take = || {
            let logs = Vec::from_iter(broker.topics().all().flat_map(|topic| topic.partitions.clone()));
            let open = |id| logs.iter().find(|log| log.id() == id).unwrap().clone();
            let served = block_thread_on(Served::read(broker.storage(), &open));
            Snapshot::read(self.dir).ok().filter(is_wal_marked).zip(served.ok())
        };
        let mut last = None;
        assert!(eventually(|| {
            let before = std::mem::replace(&mut last, take());
            last.is_some() && last == before
        }));
        last.unwrap()
    }

    fn producer(&mut self, transactional_id: Option<&'static str>) -> Producer {
        let init = InitProducerIdRequest {
            transactional_id: transactional_id.map(Into::into),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        let mut instance = None;
        // The next transaction of an id begins only after the markers of the last.
        assert!(eventually(|| {
            let answer = self.client.call(4, &init);
            instance = Some(ProducerInstance::new(answer.producer_id, answer.producer_epoch));
            answer.error_code == ErrorCode::NONE
        }));
        Producer { transactional_id, instance, ..Producer::default() }
    }

    /// The timestamps of a topic's batches are ten seconds apart, so `segment.ms` makes small segments.
    fn send(
        &mut self,
        producer: &mut Producer,
        (topic, index): (&'static str, i32),
        keys: &[&str],
        value_len: usize,
    ) {
        let mut batch = BatchBuilder::new();
        if let Some(ProducerInstance { id, epoch }) = producer.instance {
            let sequence = producer.sequences.entry((topic, index)).or_default();
            batch = batch.producer(id, epoch, Sequence(*sequence));
            *sequence += keys.len() as i32;
        }
        if producer.transactional_id.is_some() {
            batch = batch.transactional();
        }
        let count = self.counts.entry(topic).or_default();
        *count += 1;
        let value = format!("{count:.<value_len$}");
        for (key, time) in keys.iter().zip(self.began.0 + 10_000 * *count..) {
            let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
            batch.push(&NewRecord { timestamp: TimestampMs(time), key, value, headers: &[] }).unwrap();
        }
        let partition_data = vec![PartitionProduceData {
            index,
            records: batch.build().unwrap().into(),
            ..Default::default()
        }];
        let request = ProduceRequest {
            transactional_id: producer.transactional_id.map(Into::into),
            acks: -1,
            timeout_ms: 60_000,
            topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
            ..Default::default()
        };
        assert_eq!(
            self.client.call(12, &request).responses[0].partition_responses[0].error_code,
            ErrorCode::NONE
        );
    }

    /// Ends a transaction, and waits for its marker.
    fn end(&mut self, producer: &Producer, committed: bool) {
        let instance = producer.instance.unwrap();
        let request = EndTxnRequest {
            transactional_id: producer.transactional_id.unwrap().into(),
            producer_id: instance.id.0,
            producer_epoch: instance.epoch.0,
            committed,
            ..Default::default()
        };
        assert_eq!(self.client.call(3, &request).error_code, ErrorCode::NONE);
        let log = self.server.broker().topics().named("bank").unwrap().partitions[0].clone();
        assert!(eventually(|| log.open_transactions().iter().all(|open| open.producer != instance)));
    }

    /// The long metadata spreads the offsets over several pages.
    fn commit(&mut self, group: usize) {
        let partitions = vec![OffsetCommitRequestPartition {
            committed_offset: (self.number + group) as i64,
            committed_metadata: Some("m".repeat(800).into()),
            ..Default::default()
        }];
        let topic = |name: &'static str| OffsetCommitRequestTopic {
            name: name.into(),
            partitions: partitions.clone(),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: format!("group-{group}").into(),
            topics: ["events", "bank"].map(topic).into(),
            ..Default::default()
        };
        assert!(
            self.client
                .call(8, &request)
                .topics
                .iter()
                .all(|it| it.partitions[0].error_code == ErrorCode::NONE)
        );
    }
}
