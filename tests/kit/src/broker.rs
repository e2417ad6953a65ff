//! A broker in the test's own process: a [`Server`] with a given storage, on a free port of the loopback interface.

use std::{
    fmt,
    hash::{BuildHasher, RandomState},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    sync::Arc,
    time::Duration,
};

use ottla_budget::block_thread_on;
use ottla_engine::{
    Broker, UserChange,
    groups::Groups,
    rules::{Credential, ITERATIONS_MIN, Mechanism},
};
use ottla_kafka::{ListenerSecurity, Patience};
use ottla_mqtt::MqttConfig;
use ottla_network::Tls;
use ottla_records::TimestampMs;
use ottla_server::{
    Listeners, MqttAddress, Parts, Secured, Server,
    config::{self, Advertised, Config, HostPort},
};
use ottla_storage::{Clock, SeededRandom, Storage, SystemClock};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_storage_memory::{MemoryLog, MemoryOptions, MemoryStorage};
use tempfile::TempDir;

use crate::{TestClient, sealing};

/// The setup of a [`TestBroker`]. The default matches a broker without any settings.
pub struct Setup<'a> {
    /// Broker settings, each as `name=value`.
    pub settings: &'a [&'a str],
    /// The socket to listen on, if the test must know the port before the start. `None` means a free port.
    pub socket: Option<&'a TcpListener>,
    /// The host and port to advertise. `None` means the address that the client connected to.
    pub advertise: Option<(&'a str, u16)>,
    /// The broker's clock.
    pub clock: Arc<dyn Clock>,
    /// How long to wait for clients that do not make progress.
    pub patience: Patience,
    /// The number of network threads. The default is more than one, so that connections are on different
    /// threads.
    pub threads: usize,
    /// How clients authenticate.
    pub security: ListenerSecurity,
    /// TLS, if the listener has it.
    pub tls: Option<Arc<Tls>>,
    /// Users with their passwords.
    pub users: &'a [(&'a str, &'a str)],
    /// Decides the ids of the cluster and its topics.
    pub seed: u64,
    /// Adds a listener for MQTT. It has the same TLS, and requires a password if `security` has a mechanism.
    pub mqtt: Option<MqttConfig>,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Self {
            settings: &[],
            socket: None,
            advertise: None,
            clock: Arc::new(LibraryClock(SystemClock::new())),
            patience: Patience::default(),
            threads: 2,
            security: ListenerSecurity::default(),
            tls: None,
            users: &[],
            seed: 1,
            mqtt: None,
        }
    }
}

impl Setup<'_> {
    fn config(&self) -> Config {
        let mut config = config::load_embedded(&config::Flags::default()).expect("the defaults are valid");
        for setting in self.settings.iter().chain(self.mqtt.as_ref().map(|_| &"mqtt.listen=127.0.0.1:0")) {
            let (name, value) =
                setting.split_once('=').unwrap_or_else(|| panic!("{setting} is not of the form name=value"));
            config.settings.apply(name, value).unwrap_or_else(|error| panic!("{error}"));
        }
        let advertised = self.advertise.map(|(host, port)| HostPort { host: host.into(), port });
        config.advertise.extend(advertised.map(|address| Advertised { listener: None, address }));
        config
    }

    /// The listeners do not turn on permissions, so that tests can choose.
    fn listeners(&self) -> Listeners {
        let free = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let socket = self.socket.map_or_else(free, TcpListener::try_clone).expect("a port is free");
        let secured = Secured {
            security: Arc::new(self.security.clone()),
            tls: self.tls.clone(),
            authenticates: false,
        };
        let mqtt = self.mqtt.iter().map(|_| {
            let socket = free().expect("a port is free");
            let tls = self.tls.clone();
            let address = socket.local_addr().expect("a listener has an address");
            let requires_password = !self.security.mechanisms.is_empty();
            let shown =
                MqttAddress { address, has_tls: tls.is_some(), requires_password, authenticates: false };
            let security = Arc::new(ottla_mqtt::ListenerSecurity { requires_password, ..Default::default() });
            (ottla_mqtt::Listener { socket, tls, security }, shown)
        });
        Listeners { kafka: vec![(socket, secured)], mqtt: mqtt.collect() }
    }
}

impl fmt::Debug for Setup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { settings, advertise, .. } = self;
        f.debug_struct("Setup")
            .field("settings", settings)
            .field("advertise", advertise)
            .finish_non_exhaustive()
    }
}

/// A broker that serves clients until it is dropped. Dropping it shuts it down cleanly.
///
/// It is only for tests, so its functions panic if anything fails.
#[derive(Debug)]
pub struct TestBroker {
    server: Server,
    /// Whether its clients let it seal all records before they read.
    seals: bool,
    _data: Option<TempDir>,
}

impl TestBroker {
    /// Starts a broker that keeps all data in memory. Each setting has the form `name=value`.
    /// With `OTTLA_TEST_SORTING`, it uses a temporary directory instead.
    pub fn start(settings: &[&str]) -> Self {
        if sealing::is_forced() {
            let dir = TempDir::new().expect("a directory");
            let broker = Self::in_directory(dir.path(), settings);
            return Self { _data: Some(dir), ..broker };
        }
        Self::in_memory(settings)
    }

    /// The same for a test that needs the storage in memory, whatever `OTTLA_TEST_SORTING` says.
    pub fn in_memory(settings: &[&str]) -> Self {
        let storage = MemoryStorage::new(MemoryOptions::default());
        Self::over(storage, &Setup { settings, ..Setup::default() })
    }

    /// Starts a broker with its data in `dir`. Each setting has the form `name=value`.
    pub fn in_directory(dir: &Path, settings: &[&str]) -> Self {
        Self::in_directory_with(dir, &Setup { settings, ..Setup::default() })
    }

    /// Starts a broker with its data in `dir`.
    pub fn in_directory_with(dir: &Path, setup: &Setup<'_>) -> Self {
        let disk = RealDisk::probe(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        let environment = Environment {
            disk: Arc::new(disk),
            clock: setup.clock.clone(),
            random: fresh_random(),
            faults: Arc::new(|fault: &str| eprintln!("storage failed: {fault}")),
        };
        let retention_interval = setup.config().settings.retention_check_interval;
        let options = Options {
            arena_bytes: 16 << 20,
            wal_max: Some(64 << 20),
            retention_interval,
            ..Options::default()
        };
        let storage = LocalStorage::open(environment, dir, &options)
            .unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        Self { seals: sealing::is_forced(), ..Self::over(storage, setup) }
    }

    /// Starts a broker with the given storage.
    pub fn over(storage: impl Storage, setup: &Setup<'_>) -> Self {
        Self::try_over(Box::new(storage), setup).unwrap_or_else(|error| panic!("{error}"))
    }

    /// The same for a storage that may fail. This function is not generic, so the tests' programs do not compile it again.
    pub fn try_over(storage: Box<dyn Storage>, setup: &Setup<'_>) -> Result<Self, ottla_server::Error> {
        crate::raise_file_limit();
        let parts = Parts {
            storage: Some(storage),
            listeners: Some(setup.listeners()),
            clock: Some(setup.clock.clone()),
            random: Some(Arc::new(SeededRandom::new(setup.seed))),
            network_threads: Some(setup.threads),
            patience: setup.patience,
            mqtt: setup.mqtt.clone(),
            ..Parts::default()
        };
        let server = Server::start_blocking(setup.config(), parts)?;
        for (name, password) in setup.users {
            let changes = Mechanism::ALL.map(|mechanism| {
                let credential =
                    Credential::new(mechanism, password, name.as_bytes().to_vec(), ITERATIONS_MIN);
                ((*name).to_owned(), UserChange::Set(credential))
            });
            let broker = server.broker().clone();
            let stored =
                server.runtime().spawn(async move { broker.controller().alter_users(changes.into()).await });
            block_thread_on(stored).expect("the server runs").expect("the user is stored");
        }
        Ok(Self { server, seals: false, _data: None })
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address()
    }

    pub fn mqtt_address(&self) -> SocketAddr {
        self.server.mqtt_address().expect("the setup has MQTT")
    }

    /// The setup must set `http.listen`.
    pub fn http_address(&self) -> SocketAddr {
        self.server.http_address().expect("the setup has HTTP")
    }

    /// Opens a new connection to the broker.
    pub fn client(&self) -> TestClient {
        let mut client = TestClient::connect(self.address());
        if self.seals {
            client.sealing = Arc::downgrade(self.broker());
        }
        client
    }

    /// The engine, with its topics and settings.
    pub fn broker(&self) -> &Arc<Broker> {
        self.server.broker()
    }

    /// The groups. Drop all clones before the broker, which waits for them.
    pub fn groups(&self) -> &Groups {
        self.server.groups()
    }

    /// Waits for a review of the groups' unread records that begins after this call.
    pub fn review_groups(&self) {
        let broker = self.broker().clone();
        block_thread_on(
            self.server.runtime().spawn(async move { ottla_engine::lag::review::review_now(&broker).await }),
        )
        .expect("the server runs");
    }

    /// Repeats the measurements, and returns the cases of a condition, each as `subject: detail`.
    pub fn measured(&self, code: &str) -> Vec<String> {
        let broker = self.broker().clone();
        block_thread_on(
            self.server.runtime().spawn(async move { broker.condition_checks().measure().await }),
        )
        .expect("the server runs");
        self.broker()
            .conditions()
            .cases(code)
            .iter()
            .map(|it| format!("{}: {}", it.subject, it.detail))
            .collect()
    }

    pub fn storage(&self) -> &dyn Storage {
        self.broker().storage()
    }

    /// The storage of a broker that keeps all data in memory.
    pub fn memory_storage(&self) -> &MemoryStorage {
        MemoryStorage::of(self.storage())
    }

    /// The log of a partition in such a broker.
    pub fn memory_log(&self, topic: &str, partition: usize) -> Arc<MemoryLog> {
        self.broker().topics().named(topic).expect("the topic exists").partitions[partition]
            .clone()
            .downcast()
    }
}

/// The system's clock, read only through the C library, so that a simulation can replace it.
struct LibraryClock(SystemClock);

impl Clock for LibraryClock {
    fn wall(&self) -> TimestampMs {
        self.0.wall()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

/// Other numbers for each call. In a simulation, the seed decides them.
pub(crate) fn fresh_random() -> Arc<SeededRandom> {
    Arc::new(SeededRandom::new(RandomState::new().hash_one(())))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::{
        ErrorCode,
        messages::{api_versions::ApiVersionsRequest, describe_cluster::DescribeClusterRequest},
    };

    use super::*;

    fn check(broker: &TestBroker) {
        let mut client = broker.client();
        // Two requests at a time. The answers come in the same order.
        let versions = client.send(0, &ApiVersionsRequest::default());
        let cluster = client.send(0, &DescribeClusterRequest::default());
        assert_eq!(client.receive(versions).error_code, ErrorCode::NONE);
        let cluster = client.receive(cluster);
        assert_eq!(cluster.brokers[0].port, i32::from(broker.address().port()));
        assert_eq!(cluster.brokers[0].broker_id, 7);
    }

    #[test]
    fn a_broker_answers_and_starts_again() {
        check(&TestBroker::start(&["node.id=7"]));
        let dir = tempfile::tempdir().unwrap();
        check(&TestBroker::in_directory(dir.path(), &["node.id=7"]));
        check(&TestBroker::in_directory(dir.path(), &["node.id=7"]));
    }
}
