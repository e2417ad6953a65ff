//! A simulated cluster whose brokers have MQTT.

use std::{sync::Arc, time::Duration};

use ottla_mqtt::MqttConfig;
use ottla_network::runtime::RuntimeThread;
use ottla_storage::{ManualClock, Node};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{SimCluster, SimHost};
use ottla_testing_internal::{Setup, TestBroker, eventually};

use crate::support::config;

pub struct Site {
    pub members: Vec<Member>,
    pub cluster: SimCluster,
    /// For the brokers that join next.
    pub config: MqttConfig,
    last_id: i32,
    thread: RuntimeThread,
}

pub struct Member {
    pub broker: TestBroker,
    pub host: SimHost,
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Kind {
    Mqtt,
    Plain,
    /// With MQTT, and with a clock that stands still.
    Timeless,
}

impl Site {
    pub fn start(kinds: &[Kind]) -> Self {
        let (cluster, thread) = (SimCluster::default(), RuntimeThread::start("cluster").unwrap());
        let mut site = Self {
            members: Vec::new(),
            cluster,
            config: MqttConfig { checkpoint_interval: Duration::from_secs(600), ..config() },
            last_id: 0,
            thread,
        };
        kinds.iter().for_each(|kind| site.join(*kind));
        site
    }

    pub fn join(&mut self, kind: Kind) {
        self.join_with(kind, &[]);
    }

    pub fn join_with(&mut self, kind: Kind, settings: &[&str]) {
        self.last_id += 1;
        let id = self.last_id;
        let (host, storage) = self.run(async {
            let host = self.cluster.host();
            let storage = host.open(Options::new(Node { id, ..Node::default() })).await.unwrap();
            (host, storage)
        });
        let mqtt = matches!(kind, Kind::Mqtt | Kind::Timeless).then(|| self.config.clone());
        let node = format!("node.id={id}");
        let settings = &[&[&node, "cluster.bucket=s3://events/test"], settings].concat();
        let mut setup = Setup { settings, mqtt, seed: id as u64, ..Setup::default() };
        if kind == Kind::Timeless {
            setup.clock = Arc::new(ManualClock::at(1));
        }
        let broker = TestBroker::over(storage, &setup);
        self.members.push(Member { broker, host });
    }

    pub fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.thread.handle().block_on(work)
    }

    /// Waits until exactly one broker has been active for a second.
    pub fn active_index(&self) -> usize {
        let find = || {
            Vec::from_iter(
                (0..self.members.len())
                    .filter(|at| self.members[*at].broker.broker().operator().check_mqtt().is_ok()),
            )
        };
        assert!(eventually(|| {
            let before = find();
            pause(1000);
            before.len() == 1 && before == find()
        }));
        find()[0]
    }

    pub fn active(&self) -> &TestBroker {
        &self.members[self.active_index()].broker
    }

    pub fn remove_active(&mut self) -> Member {
        self.members.remove(self.active_index())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.host.set_frozen(false);
    }
}

/// The time is simulated.
pub fn pause(millis: u64) {
    let (_sender, nothing) = std::sync::mpsc::channel::<()>();
    assert!(nothing.recv_timeout(Duration::from_millis(millis)).is_err());
}
