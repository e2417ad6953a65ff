//! The order in which the parts of a broker start and stop.
//!
//! Everything here runs on the server's own thread, which also runs the owner of the groups.

use std::{
    mem,
    net::SocketAddr,
    num::NonZeroUsize,
    path::{self, PathBuf},
    sync::Arc,
    thread,
};

use ottla_engine::{
    ADMIN_PASSWORD, Broker, LossyRestore, StartError,
    groups::{GroupSettings, Groups, Owner},
};
use ottla_kafka::{EMBEDDED_PROTOCOL, Identity, Listener, ServerConfig, subscription_topics};
use ottla_monitor::StopCause;
use ottla_mqtt::{Handover, Mqtt, MqttConfig};
use ottla_network::{ContainerName, Network, NetworkConfig, runtime::RuntimeThread};
use ottla_storage::{Clock, Random, Storage, SystemClock, SystemRandom, conditions::Conditions};
use ottla_storage_bucket::Copier;
use ottla_storage_tools::mark_running;
use rustix::process::{Resource, getrlimit};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::{
    Error, Kept, MqttAddress, Parts, Secured, admin, bucket, certificate_hosts, cluster_address,
    cluster_listeners,
    config::Config,
    declared_topics,
    http::{self, Http},
    monitor::MonitorHost,
    parts::EarlyListeners,
    renewal, restored, secured_data,
    storage::{OTHER_FILES, Opened, Wanted},
};

/// File descriptors of each network thread.
const THREAD_FILES: usize = 4;

/// Where a started server listens, and where it keeps its data.
#[derive(Debug)]
pub struct Description {
    pub config: Config,
    pub kafka: Vec<(SocketAddr, Secured)>,
    pub mqtt: Vec<MqttAddress>,
    pub http: Http,
    pub kept: Kept,
}

/// The parts that have started. [`stop`](Self::stop) ends them, also after a start that has failed halfway.
#[derive(Default)]
pub(crate) struct Running {
    /// With the HTTP server, if there is one.
    monitor: Option<MonitorHost>,
    cluster_thread: Option<RuntimeThread>,
    storage: Option<Arc<dyn Storage>>,
    copier: Option<Arc<Copier>>,
    broker: Option<Arc<Broker>>,
    group_owner: Option<JoinHandle<()>>,
    measuring: Option<JoinHandle<()>>,
    address_tests: Option<JoinHandle<()>>,
    network: Option<ottla_network::Server>,
    mqtt: Handover,
    /// The data directory, for the advice in an alert.
    data: PathBuf,
}

impl Running {
    /// Starts all parts. `faults` gets the reason if the storage cannot go on.
    pub(crate) async fn start(
        &mut self,
        mut config: Config,
        parts: Parts,
        faults: Arc<dyn Fn(&str) + Send + Sync>,
    ) -> Result<(Arc<Broker>, Groups, Description), Error> {
        self.data = path::absolute(&config.data).unwrap_or_else(|_| config.data.clone());
        // A program may have assigned `memory_budget` after loading the configuration.
        config.settings.memory = config.settings.memory_shares();
        let clock = parts.clock.unwrap_or_else(|| Arc::new(SystemClock::new()));
        let random: Arc<dyn Random> = match parts.random {
            Some(random) => random,
            None => Arc::new(SystemRandom::open().map_err(Error::System)?),
        };

        // The parts that start before the broker raise their conditions here.
        let conditions = Conditions::new(clock.clone());
        // A certificate may have expired while the broker was stopped.
        let renewal_time = renewal::start(&config, &clock, &conditions);
        certificate_hosts::add_hosts(&config, &*clock)?;
        // The sockets come first, so that a port in use leaves the data untouched.
        let listeners = match parts.listeners {
            Some(given) => EarlyListeners::Bound(given),
            None => EarlyListeners::of(&config, &clock, &conditions)?,
        };
        let kafka = listeners.kafka(&config)?;
        let authenticates =
            kafka.iter().any(|it| it.1.authenticates) || listeners.mqtt_authenticates(&config)?;
        let wanted = match parts.storage {
            Some(given) => Wanted::Given(given),
            None => Wanted::of(&config, &kafka, authenticates, parts.host)?,
        };

        // HTTP answers probes while the storage recovers.
        let files =
            getrlimit(Resource::Nofile).current.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX);
        let (monitor, http) = http::start(&config, &kafka, authenticates, files, &conditions)?;
        let monitor = &*self.monitor.insert(monitor);

        let Opened { storage, kept, files: storage_files, thread, copier } =
            wanted.open(&mut config, files, clock.clone(), random.clone(), faults, monitor).await?;
        let storage = Arc::<dyn Storage>::from(storage);
        self.storage = Some(storage.clone());
        self.cluster_thread = thread;
        self.copier = copier;
        if let Kept::OnDisk { .. } = kept {
            // A full disk must not prevent the start.
            let _ = mark_running(&config.data);
        }
        let listeners = listeners.bind(&config, &conditions)?;
        let kafka = listeners.kafka_addresses()?;
        let (mqtt_listeners, mqtt): (Vec<_>, Vec<_>) = listeners.mqtt.into_iter().unzip();
        let open = kafka.iter().filter(|it| !it.1.authenticates).map(|it| it.0);
        let open =
            Vec::from_iter(open.chain(mqtt.iter().filter(|it| !it.authenticates).map(|it| it.address)));
        let flags = http::bootstrap(&config, &kafka).flags("localhost");
        let restore = match kept {
            Kept::OnDisk { .. } => restored::lossy_restore(&*storage, &*clock).await?,
            _ => None,
        };
        let broker =
            start_engine(&mut config, &flags, authenticates, storage.clone(), clock, random, restore).await?;
        if let Kept::OnDisk { .. } = kept {
            restored::report(&mut config, &broker).await?;
        }
        let own_ports = cluster_address::own_ports(&config);
        self.address_tests = storage.cluster().map(|_| {
            tokio::spawn(cluster_address::follow(
                config.settings.node_id,
                own_ports,
                broker.clone(),
                conditions.clone(),
            ))
        });
        if let Kept::InCluster { .. } = kept {
            let cluster = broker.ownership().peers();
            tokio::spawn(cluster_listeners::follow(
                config.settings.node_id,
                cluster.changes(),
                conditions.clone(),
            ));
        }
        renewal_time.get_or_init(|| broker.time().clone());
        broker.conditions().include(conditions);
        let tls = kafka.iter().map(|it| &it.1.tls).chain(mqtt_listeners.iter().map(|it| &it.tls));
        let certificates = crate::listener_security::certificates(tls.flatten().cloned().collect());
        let _ = broker.metrics().certificates.set(certificates);
        parts.log_levels.into_iter().for_each(|levels| broker.set_log_levels(levels));
        // With authentication, the broker denies everything that no permission allows. Groups must know that when they load.
        if authenticates {
            broker.security().check_permissions();
            secured_data::report_open_listeners(&broker, &open);
        }
        let group_settings = GroupSettings::new(&broker.settings(), subscription_topics, EMBEDDED_PROTOCOL);
        let watching = ottla_engine::lag::review::watch_groups(broker.clone(), group_settings.clone());
        let (owner, groups) = Owner::load(broker.group_parts(), group_settings).await?;
        self.group_owner = Some(tokio::spawn(owner.run()));

        let settings = &config.settings;
        let threads =
            parts.network_threads.or(settings.network_threads).unwrap_or_else(|| default_threads(&kafka));
        let sockets_max =
            files.saturating_sub(storage_files + OTHER_FILES + http.files + THREAD_FILES * threads.min(64));
        let mut network = Network::new(&broker, NetworkConfig { threads, sockets_max });
        network.passwords().configure(&config.configured_users);
        if !mqtt_listeners.is_empty() {
            let mqtt = parts.mqtt.unwrap_or_else(|| MqttConfig::new(config.mqtt.routes.clone()));
            self.mqtt = Mqtt::open(&broker, mqtt)
                .await?
                .serve(&mut network, mqtt_listeners)
                .map_err(Error::System)?;
        }
        let advertised = config.advertise.iter().find(|advertised| advertised.listener.is_none());
        let bound = kafka.iter().map(|it| it.0).collect();
        let kafka_config = ServerConfig {
            identity: Identity {
                node_id: settings.node_id,
                process_id: storage.cluster().is_none().then(|| broker.random().next_u64()),
                advertise: advertised.map(|it| (it.address.host.clone(), it.address.port)),
                container_name: config
                    .image
                    .as_ref()
                    .and_then(|_| ContainerName::in_docker(bound))
                    .map(Arc::new),
            },
            fetch_sessions_max: settings.fetch_sessions_max as usize,
            connections_max_idle: settings.connections_max_idle,
            patience: parts.patience,
        };
        let listener = |(socket, Secured { security, tls, .. })| Listener { socket, security, tls };
        let kafka_listeners = listeners.kafka.into_iter().map(listener).collect();
        ottla_kafka::serve(&mut network, &groups, kafka_listeners, &kafka_config).map_err(Error::System)?;
        parts.before_serving.into_iter().for_each(|call| call());
        let passwords = network.passwords().clone();
        let limits = network.limits().clone();
        broker.condition_checks().measure_also(crate::measured::measure);
        let measuring = broker.condition_checks().clone().keep_conditions();
        self.measuring = Some(tokio::spawn(async { tokio::join!(measuring, watching).0 }));
        self.broker = Some(broker.clone());
        self.network = Some(network.start().map_err(Error::System)?);
        monitor.ready(&broker, &groups, &passwords, &limits);
        Ok((broker, groups, Description { config, kafka, mqtt, http, kept }))
    }

    /// Ends a start that has failed, with an alert if another broker has the bucket.
    pub(crate) async fn abandon(self, error: &Error, fault: Option<String>) {
        let why = bucket::is_lost(error).then(|| error.to_string()).or(fault.filter(|_| self.is_replaced()));
        if let (Some(monitor), Some(why)) = (&self.monitor, why) {
            monitor.stopping(Some(StopCause {
                why,
                without_bucket: Some(self.data.clone()),
                without_failover: None,
            }));
        }
        let _ = self.stop(None).await;
    }

    fn is_replaced(&self) -> bool {
        self.copier.as_ref().is_some_and(|copier| copier.is_replaced())
    }

    /// Answers pending requests, closes the storage, and ends all threads. It waits until every handle to the groups is dropped.
    /// `fault` is the reason if the storage has asked for the stop.
    pub(crate) async fn stop(self, fault: Option<String>) -> Result<(), Error> {
        let without_bucket = self.is_replaced().then(|| self.data.clone());
        let Self {
            monitor,
            cluster_thread,
            storage,
            copier,
            broker,
            group_owner,
            measuring,
            address_tests,
            network,
            mqtt,
            data: _,
        } = self;
        let cluster = storage.as_ref().and_then(|storage| storage.cluster());
        measuring.iter().chain(&address_tests).for_each(JoinHandle::abort);
        if let Some(monitor) = &monitor {
            monitor.stopping(fault.clone().map(|why| StopCause {
                why,
                without_bucket,
                without_failover: None,
            }));
        }
        mqtt.prepare().await;
        if let Some(broker) = broker {
            broker.delivery().stop().await;
        }
        // Clients learn the new leaders from this broker, while it still answers.
        if let Some(cluster) = cluster {
            cluster.leave().await;
        }
        // Pending requests may wait for a group. So the owner of the groups runs until the network has shut down.
        let servers = spawn_blocking(move || {
            network.into_iter().for_each(ottla_network::Server::shutdown);
            monitor.into_iter().for_each(MonitorHost::shutdown);
        });
        for task in [servers].into_iter().chain(group_owner) {
            if let Err(error) = task.await {
                // No condition: the broker has stopped serving.
                tracing::error!("a task of the broker did not shut down cleanly: {error}");
            }
        }
        let closed = match &storage {
            Some(storage) => storage.close().await,
            None => Ok(()),
        };
        drop(cluster_thread);
        match fault {
            Some(fault) if cluster.is_some() => Err(Error::Expelled(fault)),
            Some(fault) => Err(Error::Fault(fault)),
            None => {
                closed.map_err(|error| Error::Fault(error.to_string()))?;
                copier.and_then(|it| it.stop_failure()).map_or(Ok(()), |why| Err(Error::CopyIncomplete(why)))
            }
        }
    }
}

/// Starts the engine, with the cluster id, the first user and the topics that the configuration asks for.
async fn start_engine(
    config: &mut Config,
    command_flags: &str,
    authenticates: bool,
    storage: Arc<dyn Storage>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    restore: Option<LossyRestore>,
) -> Result<Arc<Broker>, Error> {
    let mark = secured_data::admit(config, storage.security(), authenticates).await?;
    if let Some(wanted) = config.image.as_ref().and_then(|image| image.cluster_id.as_ref()) {
        let stored = storage.topics().cluster_id(wanted).await.map_err(StartError::from)?;
        if stored != *wanted {
            // No condition: clients work with the stored id.
            tracing::warn!("CLUSTER_ID has no effect: the data directory already has the id {stored}");
        }
    }
    let broker =
        Arc::new(Broker::start_after(storage, config.settings.clone(), clock, random, restore).await?);
    config.limit_memory(&broker);
    if secured_data::is_open(&config.settings, authenticates) {
        broker.security().note_open(mark);
    }
    let password = config.settings.given(ADMIN_PASSWORD).map(ToString::to_string);
    admin::prepare_users(&broker, password.as_deref()).await?;
    crate::user_names::check(config, &broker).await?;
    // The declarations are not needed any more.
    declared_topics::create(&broker, &mem::take(&mut config.topics), command_flags).await?;
    Ok(broker)
}

/// One core is left for storage, unless encryption needs it more.
fn default_threads(listeners: &[(SocketAddr, Secured)]) -> usize {
    let spare = usize::from(listeners.iter().all(|(_, secured)| secured.tls.is_none()));
    (thread::available_parallelism().map_or(1, NonZeroUsize::get) - spare).max(1)
}
