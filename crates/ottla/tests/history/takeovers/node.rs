//! A machine with `--failover`, and its faults.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_mqtt::{MqttConfig, Routes};
use ottla_records::TimestampMs;
use ottla_storage::{Clock, SeededRandom};
use ottla_storage_bucket::{Bucket, BucketOptions, Copier, CopyOptions, OpenError, restore::RestoreOptions};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_testing_internal::{Setup, SimBucket, TestBroker, scratch_dir};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{changes::CONSUMED, records::ORDERS, wait_until};
use crate::{
    history::{
        connection::{Connection, Failure, Outcome, Target},
        machine::{Durability, Machine},
        run::Dice,
    },
    simulated_cluster::site::call,
};

const SETTINGS: &[&str] = &[
    "http.listen=127.0.0.1:0",
    "group.initial.rebalance.delay.ms=0",
    "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
    "allow.everyone.if.no.acl.found=true",
    "super.users=User:ANONYMOUS",
];

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// It never sends another request to the store.
    Kill,
    /// Its requests to the store hang, and arrive later. Its lease misses the pause, so only the bucket can show a takeover.
    Freeze,
    /// Its requests to the store fail.
    CutOff,
}

/// Its disk is lost when it is dropped.
pub struct Node {
    /// Its own way to the store.
    pub link: SimBucket,
    bucket: Bucket,
    clock: Arc<FreezingClock>,
    start: Option<JoinHandle<Opened>>,
    copier: Option<Arc<Copier>>,
    pub broker: Option<TestBroker>,
    _data: TempDir,
}

type Opened = Result<(LocalStorage, Arc<Copier>), OpenError>;

/// The ports of a broker. They stay open after each fault, until its node is dropped.
#[derive(Clone, Copy)]
pub struct Addresses {
    kafka: SocketAddr,
    http: SocketAddr,
    pub mqtt: SocketAddr,
}

/// It can stop the two readings by which a lease ends.
struct FreezingClock {
    running: Arc<dyn Clock>,
    frozen: OnceLock<(TimestampMs, Duration)>,
}

impl Fault {
    pub const ALL: [Self; 3] = [Self::Kill, Self::Freeze, Self::CutOff];
}

impl Node {
    /// The first owner of an empty store, with the topics of the clients.
    pub fn first(store: &SimBucket, dice: &Dice) -> Self {
        let mut node = Self::start(store, dice);
        node.serve(dice);
        let at = node.addresses();
        for topic in [ORDERS.0, CONSUMED] {
            at.connect().unwrap().create_topic(topic, 1, &[]).unwrap();
        }
        let records = json!({"records": [{"value": "a"}, {"value": "b"}]});
        at.http("POST", &format!("/api/v1/topics/{CONSUMED}/records"), &records).unwrap();
        node
    }

    /// Begins a start on an empty disk. It waits while the store has a living owner.
    pub fn start(store: &SimBucket, dice: &Dice) -> Self {
        let data = scratch_dir();
        let link = store.other_host();
        link.set_delay(Duration::from_millis(dice.pick(&[1, 20, 50])));
        let options = BucketOptions {
            object_bytes: 128 << 10,
            is_awaited: true,
            ..BucketOptions::new("sim://bucket", 8 << 20)
        };
        let bucket = Bucket::new(link.objects(), options).unwrap();
        let clock = Arc::new(FreezingClock { running: Setup::default().clock, frozen: OnceLock::new() });
        let environment = Environment {
            disk: Arc::new(RealDisk::new(false)),
            clock: clock.clone(),
            random: Arc::new(SeededRandom::new(dice.seed())),
            // A real broker would exit now. This one goes on, and must still acknowledge nothing.
            faults: Arc::new(|fault: &str| println!("a storage has stopped: {fault}")),
        };
        let copy = CopyOptions {
            is_awaited: true,
            failover: Some(RestoreOptions::default()),
            base_interval: Duration::from_secs(dice.pick(&[2, 900])),
            ..CopyOptions::default()
        };
        let options = Options {
            checkpoint_interval: Duration::from_secs(1),
            ..Machine::new(Durability::Fsync).options
        };
        let (dir, handle) = (data.path().to_owned(), bucket.clone());
        let start = thread::spawn(move || {
            ottla_storage_bucket::open(environment, &dir, &options, handle, &copy, None)
        });
        Self { link, bucket, clock, start: Some(start), copier: None, broker: None, _data: data }
    }

    #[track_caller]
    pub fn wait_for_start(&self) {
        wait_until(|| self.start.as_ref().is_none_or(JoinHandle::is_finished));
    }

    /// Opens the ports, once the storage is open.
    pub fn serve(&mut self, dice: &Dice) {
        self.wait_for_start();
        let (storage, copier) = self.start.take().unwrap().join().unwrap().unwrap();
        let mqtt = Some(MqttConfig::new(Routes::new(Vec::new(), "mqtt").unwrap()));
        let setup = Setup { settings: SETTINGS, mqtt, seed: dice.seed(), ..Setup::default() };
        self.copier = Some(copier);
        self.broker = Some(TestBroker::over(storage, &setup));
    }

    pub fn addresses(&self) -> Addresses {
        let broker = self.broker.as_ref().unwrap();
        Addresses { kafka: broker.address(), http: broker.http_address(), mqtt: broker.mqtt_address() }
    }

    pub fn suffer(&mut self, fault: Fault) {
        match fault {
            Fault::Kill => {
                self.bucket.cancel();
                if let Some(Ok(Ok((_storage, copier)))) = self.start.take().map(JoinHandle::join) {
                    copier.abandon();
                }
                self.copier.iter().for_each(|copier| copier.abandon());
            }
            Fault::Freeze => {
                self.clock.frozen.get_or_init(|| (self.clock.running.wall(), self.clock.monotonic()));
                self.link.stall(Some(""));
            }
            Fault::CutOff => self.link.set_down(true),
        }
    }

    /// Lets it reach the store again, unless it was killed.
    pub fn reconnect(&self) {
        self.link.stall(None);
        self.link.set_down(false);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.suffer(Fault::Kill);
    }
}

impl Addresses {
    pub fn connect(self) -> Outcome<Connection<'static>> {
        Target { patience: Duration::from_secs(2), ..Target::new(self.kafka) }.try_connect()
    }

    /// Returns the body of a success. Only an error of the server is a failure that a client can meet.
    pub fn http(self, method: &str, path: &str, body: &Value) -> Outcome<Value> {
        match call(&format!("http://{}{path}", self.http), method, body) {
            (200..300, text) => Ok(serde_json::from_str(&text).unwrap_or_default()),
            (500.., _) => Err(Failure::Disconnected),
            // An earlier attempt has succeeded.
            (404, _) if method == "DELETE" => Ok(Value::Null),
            (status, text) => panic!("{method} {path}: {status} {text}"),
        }
    }
}

impl Clock for FreezingClock {
    fn wall(&self) -> TimestampMs {
        self.frozen.get().map_or_else(|| self.running.wall(), |it| it.0)
    }

    fn monotonic(&self) -> Duration {
        self.running.monotonic()
    }

    fn with_suspensions(&self) -> Duration {
        self.frozen.get().map_or_else(|| self.running.monotonic(), |it| it.1)
    }
}
