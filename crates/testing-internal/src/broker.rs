//! A broker in the test's own process: the engine and the Kafka server with a given storage, on a free port
//! of the loopback interface.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
};

use ottla_engine::{
    Broker, UserChange,
    groups::{GroupSettings, Groups, Owner},
    rules::{Credential, ITERATIONS_MIN, Mechanism},
    settings::BrokerSettings,
};
use ottla_kafka::{
    EMBEDDED_PROTOCOL, Identity, Listener, ListenerSecurity, Patience, ServerConfig, subscription_topics,
};
use ottla_mqtt::{Mqtt, MqttConfig};
use ottla_network::{Network, NetworkConfig, Server, Tls};
use ottla_storage::{Clock, SeededRandom, Storage, SystemClock, SystemRandom};
use ottla_storage_local::{LocalStorage, Options, RealDisk, World};
use ottla_storage_memory::{MemoryLog, MemoryOptions, MemoryStorage};
use tokio::runtime::Runtime;

use crate::TestClient;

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
            clock: Arc::new(SystemClock::new()),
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
pub struct TestBroker {
    broker: Arc<Broker>,
    address: SocketAddr,
    mqtt_address: Option<SocketAddr>,
    /// Set until the broker is dropped.
    server: Option<Server>,
    groups: Option<Groups>,
    owner: Option<JoinHandle<()>>,
    runtime: Runtime,
}

impl TestBroker {
    /// Starts a broker that keeps all data in memory. Each setting has the form `name=value`.
    pub fn start(settings: &[&str]) -> Self {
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
        let world = World {
            disk: Arc::new(disk),
            clock: setup.clock.clone(),
            random: Arc::new(SystemRandom::open().expect("/dev/urandom opens")),
            faults: Arc::new(|fault: &str| eprintln!("storage failed: {fault}")),
        };
        let options = Options { arena_bytes: 16 << 20, wal_max: Some(64 << 20), ..Options::default() };
        let storage = LocalStorage::open(world, dir, &options)
            .unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        Self::over(storage, setup)
    }

    /// Starts a broker with the given storage.
    pub fn over(storage: impl Storage, setup: &Setup<'_>) -> Self {
        Self::over_boxed(Box::new(storage), setup)
    }

    /// This function is not generic, so the tests' programs do not compile it again.
    fn over_boxed(storage: Box<dyn Storage>, setup: &Setup<'_>) -> Self {
        let settings = parse(
            &[setup.settings, setup.mqtt.as_ref().map_or(&[], |_| &["mqtt.listen=127.0.0.1:0"])].concat(),
        );
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime starts");
        let random = Arc::new(SeededRandom::new(setup.seed));
        let broker = Broker::start(storage, settings, setup.clock.clone(), random);
        let broker = Arc::new(runtime.block_on(broker).expect("the broker starts"));
        let listener =
            setup.socket.map_or_else(|| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)), TcpListener::try_clone);
        let listener = listener.expect("a port is free");
        let address = listener.local_addr().expect("a listener has an address");
        for (name, password) in setup.users {
            let changes = Mechanism::ALL.map(|mechanism| {
                let credential =
                    Credential::new(mechanism, password, name.as_bytes().to_vec(), ITERATIONS_MIN);
                ((*name).to_owned(), UserChange::Set(credential))
            });
            runtime.block_on(broker.alter_users(changes.into())).expect("the user is stored");
        }
        let listener =
            Listener { socket: listener, tls: setup.tls.clone(), security: Arc::new(setup.security.clone()) };
        let config = config(&broker.settings(), setup);
        let (groups, owner) = start_groups(&broker);
        let mut network =
            Network::new(&broker, NetworkConfig { threads: setup.threads, sockets_max: usize::MAX });
        ottla_kafka::serve(&mut network, &groups, vec![listener], &config).expect("the listener works");
        let mqtt_address =
            setup.mqtt.clone().map(|mqtt| runtime.block_on(add_mqtt(&mut network, mqtt, setup)));
        let server = network.start().expect("the server starts");
        Self {
            broker,
            address,
            mqtt_address,
            server: Some(server),
            groups: Some(groups),
            owner: Some(owner),
            runtime,
        }
    }

    /// The address it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address for MQTT clients.
    pub fn mqtt_address(&self) -> SocketAddr {
        self.mqtt_address.expect("the setup has MQTT")
    }

    /// Opens a new connection to the broker.
    pub fn client(&self) -> TestClient {
        TestClient::connect(self.address)
    }

    /// The engine, with its topics and settings.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The groups. Drop all clones before the broker, which waits for them.
    pub fn groups(&self) -> &Groups {
        self.groups.as_ref().expect("the broker is not dropped")
    }

    /// The storage.
    pub fn storage(&self) -> &dyn Storage {
        self.broker.storage()
    }

    /// The storage of a broker that keeps all data in memory.
    pub fn memory_storage(&self) -> &MemoryStorage {
        MemoryStorage::of(self.storage())
    }

    /// The log of a partition in such a broker.
    pub fn memory_log(&self, topic: &str, partition: usize) -> Arc<MemoryLog> {
        self.broker.topics().named(topic).expect("the topic exists").partitions[partition].clone().downcast()
    }
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            server.shutdown();
        }
        // This drops the last handle to the groups, so their owner ends.
        self.groups = None;
        if let Some(owner) = self.owner.take()
            && owner.join().is_err()
        {
            eprintln!("the owner of the groups panicked");
        }
        if let Err(error) = self.runtime.block_on(self.broker.storage().close()) {
            eprintln!("the storage did not close: {error}");
        }
    }
}

impl fmt::Debug for TestBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestBroker").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Starts the groups of a broker. Their owner runs on its own thread until all handles are dropped.
fn start_groups(broker: &Arc<Broker>) -> (Groups, JoinHandle<()>) {
    let (loaded, groups) = mpsc::channel();
    let settings = GroupSettings::new(&broker.settings(), subscription_topics, EMBEDDED_PROTOCOL);
    let broker = broker.clone();
    let run = move || {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime starts");
        runtime.block_on(async move {
            let (owner, groups) = Owner::load(broker, settings).await.expect("groups are read");
            loaded.send(groups).expect("the test waits for the groups");
            owner.run().await;
        });
    };
    let owner = thread::Builder::new().name("groups".into()).spawn(run).expect("a thread starts");
    (groups.recv().expect("groups are read"), owner)
}

async fn add_mqtt(network: &mut Network, config: MqttConfig, setup: &Setup<'_>) -> SocketAddr {
    let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
    let address = socket.local_addr().expect("a listener has an address");
    let requires_password = !setup.security.mechanisms.is_empty();
    let security = Arc::new(ottla_mqtt::ListenerSecurity { requires_password, ..Default::default() });
    let mqtt = Mqtt::open(network.broker(), config).await.unwrap_or_else(|error| panic!("{error}"));
    mqtt.serve(network, vec![ottla_mqtt::Listener { socket, tls: setup.tls.clone(), security }])
        .expect("the listener works");
    address
}

fn parse(given: &[&str]) -> BrokerSettings {
    let mut settings = BrokerSettings::default();
    for setting in given {
        let (name, value) =
            setting.split_once('=').unwrap_or_else(|| panic!("{setting} is not of the form name=value"));
        settings.apply(name, value).unwrap_or_else(|error| panic!("{error}"));
    }
    settings
}

fn config(settings: &BrokerSettings, setup: &Setup<'_>) -> ServerConfig {
    ServerConfig {
        identity: Identity {
            node_id: settings.node_id,
            advertise: setup.advertise.map(|(host, port)| (host.to_owned(), port)),
        },
        fetch_sessions_max: settings.fetch_sessions_max as usize,
        connections_max_idle: settings.connections_max_idle,
        patience: setup.patience,
    }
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
