//! A simulated cluster, and its brokers with their Kafka and HTTP servers.

use std::{net::TcpListener, thread, time::Duration};

use ottla_network::runtime::RuntimeThread;
use ottla_storage::{Clock, Cluster, Endpoint, Node, SHARDS, Shard, SystemClock};
use ottla_storage_cluster::Options;
use ottla_storage_sim::{SimCluster, SimHost};
use ottla_testing_internal::{Setup, TestBroker};
use serde_json::Value;
use tokio::runtime::{Builder, Handle, Runtime};
use ureq::{Agent, http::Request};

/// The database and the bucket. One thread runs the storage of all brokers, so drop the brokers first.
pub struct Site {
    pub cluster: SimCluster,
    pub runtime: Handle,
    _thread: RuntimeThread,
}

pub struct Member {
    pub host: SimHost,
    pub kafka: TestBroker,
    url: String,
}

impl Site {
    pub fn new() -> Self {
        let thread = RuntimeThread::start("cluster").unwrap();
        Self { cluster: SimCluster::default(), runtime: thread.handle().clone(), _thread: thread }
    }

    /// Starts brokers, and waits until each serves its share.
    pub fn start<const N: usize>(&self) -> [Member; N] {
        let members = std::array::from_fn(|index| self.join(index as i32 + 1, &[], Options::new));
        until(|| members.iter().all(|it| it.shards() == SHARDS / N && it.is_settled(N)));
        members
    }

    pub fn join(&self, id: i32, settings: &[&str], options: impl FnOnce(Node) -> Options) -> Member {
        self.join_with(id, Setup { settings, ..Setup::default() }, options)
    }

    /// Starts a broker that the others take for one of release 0.6.
    pub fn join_older(&self, id: i32) -> Member {
        self.join_on(id, Setup::default(), Options::new, SimHost::imitate_release_0_6)
    }

    pub fn join_with(&self, id: i32, setup: Setup<'_>, options: impl FnOnce(Node) -> Options) -> Member {
        self.join_on(id, setup, options, |_| {})
    }

    pub fn join_on(
        &self,
        id: i32,
        setup: Setup<'_>,
        options: impl FnOnce(Node) -> Options,
        prepare: impl FnOnce(&SimHost),
    ) -> Member {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let endpoints = vec![Endpoint { listener: "PLAINTEXT".into(), host: "127.0.0.1".into(), port }];
        let (host, storage) = self.runtime.block_on(async {
            let host = self.cluster.host();
            prepare(&host);
            let storage = host.open(options(Node { id, zone: None, endpoints })).await.unwrap();
            (host, storage)
        });
        let node = format!("node.id={id}");
        let settings =
            &[&[&node, "cluster.bucket=s3://events/test", "http.listen=127.0.0.1:0"], setup.settings]
                .concat();
        let setup = Setup { settings, socket: Some(&socket), seed: id as u64, ..setup };
        let kafka = TestBroker::over(storage, &setup);
        let member = Member { host, url: format!("http://{}", kafka.http_address()), kafka };
        until(|| member.get("/readyz").0 == 200);
        member
    }

    /// Makes a broker join again. It cannot read the topics and permissions until the result is dropped.
    pub fn rejoin_slowly(&self, member: &Member) -> Runtime {
        let idle = member.lag();
        let incarnation = member.cluster().view().versions.incarnation;
        self.cluster.fail_over();
        until(|| member.cluster().view().versions.incarnation != incarnation);
        assert!(!member.cluster().view().is_outdated);
        idle
    }
}

impl Member {
    pub fn cluster(&self) -> &dyn Cluster {
        self.kafka.broker().ownership().peers()
    }

    /// Keeps the broker from adopting changes until the result is dropped.
    pub fn lag(&self) -> Runtime {
        // Changes of topics take turns, and nothing runs this one.
        let idle = new_runtime();
        drop(idle.block_on(self.kafka.broker().controller().begin_creating_as(None, Vec::new())));
        idle
    }

    pub fn shards(&self) -> usize {
        Shard::all().filter(|shard| self.cluster().epoch(*shard).is_some()).count()
    }

    /// Whether its view shows an equal share for each of this many brokers.
    fn is_settled(&self, brokers: usize) -> bool {
        let view = self.cluster().view();
        let share = |id| view.leaders.iter().filter(|it| it.node == Some(id)).count();
        (1..=brokers as i32).all(|id| share(id) == SHARDS / brokers)
    }

    pub fn get(&self, path: &str) -> (u16, String) {
        self.call("GET", path, &Value::Null)
    }

    /// Sends JSON, or no body for `Null`. Returns the status and the body.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        call(&format!("{}{path}", self.url), method, body)
    }

    pub fn has_metric(&self, line: &str) -> bool {
        self.get("/metrics").1.lines().any(|it| it == line)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // After a failed assertion, the storage must still be able to close.
        self.host.set_frozen(false);
        self.host.set_reaches_database(true);
    }
}

/// See [`Member::call`].
pub fn call(url: &str, method: &str, body: &Value) -> (u16, String) {
    let agent: Agent = Agent::config_builder().http_status_as_error(false).proxy(None).build().into();
    let request = Request::builder().method(method).uri(url);
    let mut response = match body {
        Value::Null => agent.run(request.body(()).unwrap()),
        _ => agent.run(request.header("content-type", "application/json").body(body.to_string()).unwrap()),
    }
    .unwrap();
    (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
}

fn new_runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().unwrap()
}

#[track_caller]
pub fn until(mut is_done: impl FnMut() -> bool) {
    let clock = SystemClock::new();
    while !is_done() {
        assert!(clock.monotonic() < Duration::from_secs(30), "it does not happen");
        thread::park_timeout(Duration::from_millis(20));
    }
}
