//! A compacted log against a map, while its owner is killed or replaced at random moments.

use std::collections::BTreeMap;

use ottla_conformance::topic;
use ottla_records::{BatchBuilder, Compression, Offset, Outcome, ProducerInstance};
use ottla_storage::{Compaction, Random, SeededRandom, Storage, TopicRow, TopicStore};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{Faults, SimCluster};
use ottla_sweep::amount;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{EAGER, Entry, assert_tidy, build, compact, consume};
use crate::simulation::broker::{Broker, Step, builder, coordinate, millis, seconds, tiny};

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
const STEPS: u32 = 120;

#[derive(Default)]
struct Producer {
    sequence: i32,
    /// The records of its open transaction.
    open: Vec<(i64, Entry)>,
}

struct Run {
    random: SeededRandom,
    cluster: SimCluster,
    topic: TopicRow,
    broker: Broker,
    producers: [Producer; 3],
    committed: BTreeMap<i64, Entry>,
}

#[tokio::test(start_paused = true)]
async fn the_last_value_of_every_key_survives() {
    let seeds = amount("OTTLA_COMPACTION_SEEDS", 1, 2);
    for seed in 0..seeds {
        println!("seed {seed}");
        let cluster = SimCluster::new(seed);
        let topic = cluster.stores().create(topic(1, 1)).await.unwrap();
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        cluster.set_faults(Faults { latency: millis(20), ..Faults::default() });
        compact(&broker, EAGER);
        let random = SeededRandom::new(seed);
        let producers = Default::default();
        let committed = BTreeMap::new();
        let mut run = Run { random, cluster, topic, broker, producers, committed };
        for step in 0..STEPS {
            run.step(step).await;
        }
        run.finish().await;
    }
}

impl Run {
    fn below(&self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    async fn step(&mut self, step: u32) {
        let log = self.broker.logs[&self.topic.logs[0]].clone();
        match self.below(40) {
            0..10 => self.write(step, None).await,
            10..18 => self.write(step, Some(self.below(3))).await,
            18..25 => self.end(self.below(3), [Outcome::Commit, Outcome::Abort][self.below(2)]).await,
            25..31 => sleep(millis(self.below(700) as u64)).await,
            31..36 => drop(self.compare().await),
            36 => {
                let bounds = log.bounds();
                let start = Offset(self.below(bounds.last_stable.0 as usize / 2 + 1) as i64);
                let start = self.broker.storage.delete_records(&log, start).await.unwrap();
                self.committed = self.committed.split_off(&start.0);
            }
            _ => self.replace_owner(step).await,
        }
    }

    async fn write(&mut self, value: u32, producer: Option<usize>) {
        let entry = |_| (self.below(30) as u32, (self.below(4) > 0).then_some(value));
        let log = self.topic.logs[0];
        let entries = Vec::from_iter((0..=self.below(8)).map(entry));
        let mut batch = BatchBuilder::new();
        if let Some(at) = producer {
            let instance = ProducerInstance::new(at as i64, 0);
            coordinate(&self.cluster, &self.topic, instance, Step::Add(log)).await;
            batch = builder(instance, self.producers[at].sequence).transactional();
            self.producers[at].sequence += entries.len() as i32;
        }
        let appended = self.broker.write(log, build(batch, &entries, CODECS[self.below(5)])).await.unwrap();
        let records = (appended.base_offset.0..).zip(entries);
        match producer {
            Some(at) => self.producers[at].open.extend(records),
            None => self.committed.extend(records),
        }
    }

    async fn end(&mut self, at: usize, outcome: Outcome) {
        let records = std::mem::take(&mut self.producers[at].open);
        if !records.is_empty() {
            coordinate(&self.cluster, &self.topic, ProducerInstance::new(at as i64, 0), Step::End(outcome))
                .await;
            assert!(within(seconds(2), async || self.cluster.rows().markers == 0).await);
            self.committed.extend(records.into_iter().filter(|_| outcome == Outcome::Commit));
        }
    }

    /// Mostly in the middle of a round. The next owner has other sizes, so it joins or splits the segments.
    async fn replace_owner(&mut self, step: u32) {
        _ = within(seconds(1), async || self.broker.storage.metrics().memory.compaction > 0).await;
        sleep(millis(self.below(400) as u64)).await;
        if self.below(3) == 0 {
            self.broker.storage.close().await.unwrap();
        }
        self.broker.host.kill();
        let options = Options { segment_bytes: [400, 1000, 4000][self.below(3)], ..tiny(step as i32 + 2) };
        self.broker = Broker::start(&self.cluster, &self.topic, options).await;
        assert!(within(seconds(5), async || self.broker.shards() == 1024).await);
        compact(&self.broker, Compaction { dirty_ratio: [0.0, 0.01][self.below(2)], ..EAGER });
    }

    /// Reads the log, and returns its records.
    async fn compare(&self) -> Vec<(i64, Entry)> {
        let log = self.topic.logs[0];
        let stable = self.broker.logs[&log].bounds().last_stable.0;
        let records = consume(&self.broker, log, [1, 500, 1 << 20][self.below(3)]).await;
        assert!(records.is_sorted_by(|a, b| a.0 < b.0));
        for (offset, entry) in &records {
            assert_eq!(self.committed.get(offset), Some(entry), "at offset {offset}");
        }
        let expected = table(self.committed.range(..stable).map(|(_, entry)| *entry));
        assert_eq!(table(records.iter().map(|(_, entry)| *entry)), expected);
        records
    }

    /// In the end, only the last value of each key is left.
    async fn finish(mut self) {
        for at in 0..3 {
            self.end(at, Outcome::Abort).await;
        }
        let log = self.topic.logs[0];
        let last = (99, Some(0));
        let appended = self.broker.write(log, build(BatchBuilder::new(), &[last], Compression::None)).await;
        self.committed.insert(appended.unwrap().base_offset.0, last);
        self.cluster.set_faults(Faults::default());
        compact(&self.broker, EAGER);
        // Tombstones and markers expire.
        for minutes in 1..=3 {
            sleep(seconds(2)).await;
            self.broker.host.set_skipped_time(minutes * 61_000);
        }
        sleep(seconds(1)).await;
        assert_eq!(self.compare().await.len(), table(self.committed.values().copied()).len());
        assert_eq!(self.broker.storage.metrics().compaction_failure, None);
        assert_tidy(&self.cluster).await;
        self.broker.host.kill();
    }
}

fn table(entries: impl Iterator<Item = Entry>) -> BTreeMap<u32, u32> {
    let last = BTreeMap::from_iter(entries);
    last.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}
