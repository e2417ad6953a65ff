//! The balance of partitions and traffic while brokers come and go.

use std::{collections::BTreeMap, time::Duration};

use ottla_records::{LeaderEpoch, LogId};
use ottla_storage::{SHARDS, Shard, Storage, TopicRow};
use ottla_storage_cluster::{Options, meta::Database, objects::IncarnationId};
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::broker::{Broker, batch, cluster, millis, options, seconds};

const INTERVAL: Duration = seconds(1);

/// Twelve partitions with one record each.
struct Site {
    cluster: SimCluster,
    topic: TopicRow,
    brokers: BTreeMap<i32, Broker>,
    interval: Duration,
    balances: bool,
}

impl Site {
    async fn new(brokers: i32, interval: Duration) -> Self {
        let (cluster, topic) = cluster(12).await;
        let mut site = Self { cluster, topic, brokers: BTreeMap::new(), interval, balances: true };
        for id in 1..=brokers {
            site.start(id).await;
        }
        sleep(INTERVAL * 2).await;
        for &log in &site.topic.logs {
            site.brokers[&site.leader(log).0].write(log, batch(log.0 as usize, 10)).await.unwrap();
        }
        site
    }

    async fn start(&mut self, id: i32) {
        let host = self.cluster.host();
        let options = Options { balance_interval: self.interval, balances: self.balances, ..options(id) };
        self.brokers.insert(id, Broker::on(host, &self.topic, options).await.unwrap());
        self.await_owners(millis(100)).await;
    }

    async fn stop(&mut self, id: i32) {
        self.brokers.remove(&id).unwrap().storage.close().await.unwrap();
        self.await_owners(millis(100)).await;
    }

    async fn await_owners(&self, time: Duration) {
        let are_settled = || self.brokers.values().all(|it| it.cluster().has_its_shards());
        assert!(within(time, async || are_settled() && self.shards().iter().sum::<usize>() == SHARDS).await);
    }

    fn shards(&self) -> Vec<usize> {
        self.brokers.values().map(Broker::shards).collect()
    }

    fn leader(&self, log: LogId) -> (i32, LeaderEpoch) {
        self.brokers.iter().find_map(|(id, broker)| Some((*id, broker.epoch(log)?))).unwrap()
    }

    fn leaders(&self) -> Vec<(i32, LeaderEpoch)> {
        self.topic.logs.iter().map(|log| self.leader(*log)).collect()
    }

    /// For each broker, the sum of its partitions' weights.
    fn led(&self, weight: impl Fn(usize) -> u64) -> Vec<u64> {
        let leaders = self.leaders();
        self.brokers.keys().map(|id| (0..12).filter(|it| leaders[*it].0 == *id).map(&weight).sum()).collect()
    }

    /// Counts consumed bytes as the protocol adapter does.
    async fn consume(&self, intervals: u32, weight: impl Fn(usize) -> u64) {
        for _ in 0..intervals * 4 {
            for (partition, log) in self.topic.logs.iter().enumerate() {
                let leader = self.brokers.values().find(|it| it.epoch(*log).is_some());
                leader.inspect(|it| it.logs[log].traffic().bytes_out.add(weight(partition) << 16));
            }
            sleep(INTERVAL / 4).await;
        }
    }

    async fn check_records(&self) {
        for &log in &self.topic.logs {
            assert_eq!(self.brokers[&self.leader(log).0].numbers(log).await, [log.0 as usize]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_and_shards_are_even_after_scaling() {
    let mut site = Site::new(3, INTERVAL).await;
    site.consume(5, |_| 1).await;
    for id in [4, 0, 5] {
        let before = site.leaders();
        site.start(id).await;
        assert!(site.leaders().iter().zip(before).all(|(new, old)| *new == old || new.0 == id));
    }
    assert_eq!(site.led(|_| 1), [2; 6]);
    assert!(site.shards().iter().all(|it| (170..=171).contains(it)), "{:?}", site.shards());
    site.stop(0).await;
    site.stop(3).await;
    assert_eq!((site.led(|_| 1), site.shards()), (vec![3; 4], vec![256; 4]));
    let leaders = site.leaders();
    site.consume(15, |_| 1).await;
    assert_eq!(site.leaders(), leaders);
    site.check_records().await;
}

#[tokio::test(start_paused = true)]
async fn lasting_traffic_spreads_and_neither_bursts_nor_restarts_undo_that() {
    let mut site = Site::new(3, INTERVAL).await;
    let first = site.leaders();
    let weight = |it: usize| if first[it].0 == 2 { 8 } else { 1 };
    for _ in 0..2 {
        site.consume(4, |_| 1).await;
        site.consume(3, weight).await;
    }
    assert_eq!(site.leaders(), first);
    site.consume(8, weight).await;
    assert!(site.led(weight).iter().all(|it| *it <= 16 * 5 / 4), "{:?}", site.led(weight));

    for id in 1..=3 {
        let before = site.leaders();
        site.stop(id).await;
        site.consume(3, weight).await;
        site.start(id).await;
        site.consume(9, weight).await;
        assert!(
            site.leaders().iter().zip(before).all(|(new, old)| *new == old || (new.0, old.0) == (id, id))
        );
    }
    site.check_records().await;
}

#[tokio::test(start_paused = true)]
async fn the_planners_death_needs_no_plan_and_moves_only_its_own_shards() {
    let mut site = Site::new(4, INTERVAL).await;
    let observer = site.cluster.host().connect(IncarnationId(7)).await.unwrap();
    let before = site.leaders();
    let plan = observer.roster().await.unwrap().plan;
    site.brokers.remove(&1).unwrap().host.kill();
    site.await_owners(millis(600)).await;
    assert_eq!(observer.roster().await.unwrap().plan, plan);
    assert_eq!(site.led(|_| 1), [4; 3]);
    let after = site.leaders();
    assert!(after.iter().zip(before).all(|(new, old)| *new == old || old.0 == 1));
    site.consume(12, |_| 1).await;
    assert_eq!((site.leaders(), observer.roster().await.unwrap().plan.version), (after, plan.version + 1));
    site.check_records().await;
}

#[tokio::test(start_paused = true)]
async fn other_partitions_make_space_for_the_shards_of_mqtt() {
    let mut site = Site::new(2, INTERVAL).await;
    let shards = Vec::from_iter(site.topic.logs[..4].iter().map(|log| Shard::of_log(*log)));
    site.brokers[&2].cluster().offer_together(&shards);
    sleep(INTERVAL * 2).await;
    let before = site.leaders();
    site.start(3).await;
    assert_eq!((&site.leaders()[..4], site.led(|_| 1)), (&before[..4], vec![4; 3]));
}

#[tokio::test(start_paused = true)]
async fn without_balancing_only_starts_and_stops_move_partitions() {
    let mut site = Site::new(3, INTERVAL).await;
    site.balances = false;
    site.stop(1).await;
    site.start(1).await;
    let first = site.leaders();
    site.consume(20, |it| if first[it].0 == 2 { 8 } else { 1 }).await;
    assert_eq!(site.leaders(), first);
    site.start(4).await;
    assert_eq!(site.led(|_| 1), [3; 4]);
}
