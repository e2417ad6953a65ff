//! One broker or a cluster, with default settings and a clock that the test can advance.

use std::{
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_network::runtime::RuntimeThread;
use ottla_storage::{Endpoint, ManualClock, Node, SHARDS, Shard, SystemClock};
use ottla_storage_cluster::{ClusterStorage, Environment, Options};
use ottla_storage_sim::{Faults, SimCluster, SimHost};
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine, TestBroker, eventually};

use crate::history::{machine::ClockAhead, run::Dice};

const CLUSTER_SIZE: i32 = 3;
/// The storages wait for their next check in simulated time, which is slow to pass.
const RETENTION_INTERVAL: Duration = Duration::from_millis(500);
/// Many round trips to the slowest database.
const NEWS_TIME: Duration = Duration::from_millis(300);

pub struct Brokers {
    pub clock: Arc<ClockAhead>,
    site: Site,
}

enum Site {
    /// It is `None` only during a restart.
    One(Option<Box<SimMachine>>),
    /// The thread runs the storage of all brokers, so it is dropped last.
    Cluster { running: Vec<(TestBroker, SimHost)>, cluster: SimCluster, thread: RuntimeThread },
}

impl Brokers {
    pub fn one(dice: &Dice) -> Self {
        let clock = new_clock();
        Self { site: Site::One(Some(start_machine(MachineImage::default(), &clock, dice))), clock }
    }

    pub fn cluster(dice: &Dice) -> Self {
        let (cluster, thread) =
            (SimCluster::spreading_partitions(), RuntimeThread::start("cluster").unwrap());
        cluster.set_faults(Faults {
            latency: Duration::from_millis(dice.pick(&[0, 1, 5, 20])),
            ..Faults::default()
        });
        let mut brokers =
            Self { clock: new_clock(), site: Site::Cluster { running: Vec::new(), cluster, thread } };
        brokers.start_missing(dice);
        brokers
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        match &self.site {
            Site::One(machine) => machine.iter().map(|it| it.address()).collect(),
            Site::Cluster { running, .. } => running.iter().map(|it| it.0.address()).collect(),
        }
    }

    /// Advances the clock, and waits for retention and for the expiry of offsets.
    pub fn pass(&self, time: Duration) {
        self.clock.ahead.advance(time);
        thread::park_timeout(2 * RETENTION_INTERVAL);
    }

    /// Waits until the brokers know all topics.
    pub fn await_news(&self) {
        thread::park_timeout(NEWS_TIME);
    }

    /// A single broker loses its power, and starts again. In a cluster, the others take over.
    pub fn kill(&mut self, dice: &Dice) {
        self.start_missing(dice);
        self.await_news();
        match &mut self.site {
            Site::One(machine) => {
                let recording = machine.take().unwrap().stop();
                let image = recording.cut(*recording.steps().last().unwrap(), dice.seed(), NOTHING);
                *machine = Some(start_machine(image, &self.clock, dice));
            }
            Site::Cluster { running, .. } => {
                let (broker, host) = running.remove(dice.below(running.len()));
                host.disconnect();
                drop(broker);
                await_balance(running);
            }
        }
    }

    pub fn start_missing(&mut self, dice: &Dice) {
        let Site::Cluster { running, cluster, thread } = &mut self.site else { return };
        for id in 0..CLUSTER_SIZE {
            if running.iter().any(|it| it.0.broker().settings().node_id == id) {
                continue;
            }
            let socket = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = socket.local_addr().unwrap().port();
            let endpoints = vec![Endpoint { listener: "PLAINTEXT".into(), host: "127.0.0.1".into(), port }];
            let node = Node { id, zone: None, endpoints };
            let options = Options { retention_interval: RETENTION_INTERVAL, ..Options::new(node) };
            let (host, storage) = thread.handle().block_on(async {
                let host = cluster.host();
                let environment = Environment { clock: self.clock.clone(), ..host.environment() };
                let storage = ClusterStorage::open(environment, Box::new(host.stores()), options).await;
                (host, storage.unwrap())
            });
            let setup = Setup {
                settings: &[&format!("node.id={id}")],
                socket: Some(&socket),
                clock: self.clock.clone(),
                seed: dice.seed(),
                ..Setup::default()
            };
            running.push((TestBroker::over(storage, &setup), host));
        }
        await_balance(running);
    }
}

fn new_clock() -> Arc<ClockAhead> {
    Arc::new(ClockAhead { real: SystemClock::new(), ahead: ManualClock::at(0) })
}

fn start_machine(image: MachineImage, clock: &Arc<ClockAhead>, dice: &Dice) -> Box<SimMachine> {
    let options = ottla_storage_local::Options {
        retention_interval: RETENTION_INTERVAL,
        wal_file_bytes: 64 << 10,
        wal_max: Some(2 << 20),
        arena_bytes: 8 << 20,
        ..Default::default()
    };
    let setup = Setup { clock: clock.clone(), seed: dice.seed(), ..Setup::default() };
    Box::new(SimMachine::start(image, &options, &setup))
}

/// Waits until each broker serves its share, and knows the shares of the others.
fn await_balance(running: &[(TestBroker, SimHost)]) {
    let is_known =
        |shard, id| running.iter().all(|it| it.0.broker().ownership().view().leader(shard).node == Some(id));
    let share = |(broker, _): &(TestBroker, SimHost)| {
        let peers = broker.broker().ownership().peers();
        let id = broker.broker().settings().node_id;
        Shard::all().filter(|shard| peers.epoch(*shard).is_some() && is_known(*shard, id)).count()
    };
    let is_balanced = || {
        let shares = Vec::from_iter(running.iter().map(share));
        shares.iter().sum::<usize>() == SHARDS && shares.iter().all(|it| *it >= SHARDS / running.len() - 1)
    };
    assert!(eventually(is_balanced), "the brokers do not divide the shards");
}
