//! `ottla serve`: starts the broker, and shuts it down cleanly.

use std::{
    fs, io, mem,
    net::{SocketAddr, TcpListener},
    num::NonZeroUsize,
    path::PathBuf,
    sync::Arc,
    thread,
};

use ottla_engine::settings::Durability;
use ottla_engine::{
    Broker, LogLevels, SecurityError, StartError,
    groups::{GroupError, GroupSettings, Owner},
};
use ottla_http::HttpServer;
use ottla_kafka::{EMBEDDED_PROTOCOL, Identity, Listener, Patience, ServerConfig, subscription_topics};
use ottla_network::{
    Network, NetworkConfig,
    runtime::{block_on, spawn},
};
use ottla_storage::{Clock, Storage, SystemClock, SystemRandom};
use ottla_storage_cluster::JoinError;
use ottla_storage_local::{LocalStorage, LocalStorageError, Options, RealDisk, World};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use thiserror::Error;
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use crate::{
    admin, cluster,
    config::{self, Config, ConfigError},
    declared_topics::{self, NotCreated},
    http, listen,
    listener_security::{self, Secured},
    log,
    mqtt::MqttListeners,
    program_pages,
    start_output::{self, Kept},
};

/// The maximum number of segment files to keep open, even if the system allows more.
const OPEN_FILES_MAX: usize = 16_384;
/// File descriptors for the write-ahead log, checkpoints, compaction, the database and listeners.
const OTHER_FILES: usize = 64;
/// File descriptors of each network thread.
const THREAD_FILES: usize = 4;
/// The address space for the program and the stacks of its threads, in bytes.
const PROGRAM_ADDRESSES: u64 = 192 << 20;

/// The reasons why the broker ends with an error. They have different exit codes.
#[derive(Debug, Error)]
pub enum ServeError {
    /// The security of a listener is wrong.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The broker cannot listen on an address.
    #[error("cannot listen on {0}: {1}; {advice}", advice = listen::advice(.1))]
    Listen(SocketAddr, io::Error),
    /// The same for an address of MQTT.
    #[error(
        "cannot listen for MQTT on {0}: {1}; stop the program that uses it, such as Mosquitto, or give --mqtt another address"
    )]
    ListenMqtt(SocketAddr, io::Error),
    /// The state of MQTT cannot be loaded.
    #[error("{0}")]
    Mqtt(#[from] ottla_mqtt::StartError),
    /// The data directory cannot be created or written.
    #[error("cannot write to the data directory {}: {error}; {advice}", dir.display(), advice = data_advice(error))]
    Data {
        /// The data directory.
        dir: PathBuf,
        /// The error.
        error: io::Error,
    },
    /// The contents of the data directory cannot be used.
    #[error("{0}")]
    Open(#[from] LocalStorageError),
    /// The broker cannot join its cluster.
    #[error("{0}{advice}", advice = cluster::advice(.0))]
    Join(#[from] JoinError),
    /// The topics cannot be loaded.
    #[error("{0}")]
    Start(#[from] StartError),
    /// The declared topics cannot be created.
    #[error("{0}")]
    Declared(#[from] NotCreated),
    /// The first user cannot be stored.
    #[error("cannot create the user admin: {0}")]
    Admin(#[from] SecurityError),
    /// The groups cannot be loaded.
    #[error("{0}")]
    Groups(#[from] GroupError),
    /// The system refuses threads, signal handlers or random numbers.
    #[error("the system refused a resource that the broker needs: {0}")]
    System(io::Error),
    /// Storage failed while the broker was running.
    #[error("stopped, because {0}; all acknowledged records are in the data directory")]
    Fault(String),
    /// The broker cannot stay in its cluster.
    #[error("stopped, because {0}")]
    Expelled(String),
}

impl ServeError {
    /// The exit code, as documented in `docs/operating.md`.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Declared(error) if !error.is_of_storage() => config::EXIT_CODE,
            Self::Config(_) => config::EXIT_CODE,
            Self::Listen(..) | Self::ListenMqtt(..) => 3,
            Self::Data { .. }
            | Self::Open(_)
            | Self::Join(_)
            | Self::Start(_)
            | Self::Declared(_)
            | Self::Admin(_)
            | Self::Mqtt(_)
            | Self::Groups(_) => 4,
            Self::Fault(_) | Self::Expelled(_) => 5,
            Self::System(_) => 1,
        }
    }
}

fn data_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            "a file with this name exists: use --data with a directory, which is created if it is missing"
        }
        io::ErrorKind::PermissionDenied => {
            "allow the user who runs ottla to write there, or use another directory with --data"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "the file system is mounted read-only: use another directory with --data"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "free some space, or use another directory with --data"
        }
        _ => "use another directory with --data",
    }
}

/// Runs the broker until it gets SIGTERM or SIGINT, or until storage fails.
///
/// # Errors
/// See [`ServeError`].
pub fn serve(config: Config) -> Result<(), ServeError> {
    let log_levels = log::start();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ServeError::System)?;
    block_on(&runtime, run(config, log_levels))
}

async fn run(mut config: Config, log_levels: Arc<dyn LogLevels>) -> Result<(), ServeError> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let secured = listener_security::secure_all(&config, &clock)?;
    let bound = listen::listen(&config.listeners)?;
    let mut mqtt = MqttListeners::bind(&config)?;
    let mut addresses = Vec::new();
    for (index, socket) in &bound {
        addresses.push((socket.local_addr().map_err(ServeError::System)?, &secured[*index]));
    }
    let node = cluster::is_configured(&config)?.then(|| cluster::node(&config, &addresses)).transpose()?;
    let random = Arc::new(SystemRandom::open().map_err(ServeError::System)?);
    let (faults, mut fault) = mpsc::unbounded_channel();
    let faults = Arc::new(move |what: &str| drop(faults.send(what.to_owned())));
    let files = raise_file_limit();
    warn_of_small_address_space(config.settings.memory_budget);
    let authenticates =
        secured.iter().any(|it| it.authenticates) || mqtt.shown.iter().any(|it| it.authenticates);
    let http = http::start(&config, &secured, authenticates, files)?;
    let (storage, kept, storage_files): (Box<dyn Storage>, _, _) = match node {
        Some(node) => {
            let (storage, database) =
                cluster::open(&mut config, node, clock.clone(), random.clone(), faults).await?;
            (Box::new(storage), Kept::InCluster { database }, cluster::FILES.min(files / 2))
        }
        None => {
            let unusable = |error| ServeError::Data { dir: config.data.clone(), error };
            let disk = fs::create_dir_all(&config.data)
                .and_then(|()| RealDisk::probe(&config.data))
                .map_err(unusable)?;
            let (is_direct, options) = (disk.is_direct(), options(&config, files));
            let world = World { disk: Arc::new(disk), clock: clock.clone(), random: random.clone(), faults };
            let storage = LocalStorage::open(world, &config.data, &options)?;
            let kept = Kept::OnDisk { is_direct, replayed: storage.logs().replayed() };
            (Box::new(storage), kept, options.max_open_files.get())
        }
    };
    if let Some(wanted) = config.image.as_ref().and_then(|image| image.cluster_id.as_ref()) {
        let stored = storage.topics().cluster_id(wanted).await.map_err(StartError::from)?;
        if stored != *wanted {
            tracing::warn!("CLUSTER_ID has no effect: the data directory already has the id {stored}");
        }
    }
    let settings = &config.settings;
    let broker = Arc::new(Broker::start(storage, settings.clone(), clock, random).await?);
    broker.set_log_levels(log_levels);
    if let Some(password) = settings.given(admin::PASSWORD) {
        admin::create(&broker, &password.to_string()).await?;
    }
    // The declarations are not needed any more.
    declared_topics::create(&broker, &mem::take(&mut config.topics)).await?;
    // With authentication, the broker denies everything that no permission allows. Groups must know that when they load.
    if authenticates {
        broker.check_permissions();
    }
    let groups = GroupSettings::new(&broker.settings(), subscription_topics, EMBEDDED_PROTOCOL);
    let (owner, groups) = Owner::load(broker.clone(), groups).await?;
    let owner = spawn(&Handle::current(), owner.run());
    let advertised = config.advertise.iter().find(|advertised| advertised.listener.is_none());
    // One core is left for storage, unless encryption needs it more.
    let spare = usize::from(secured.iter().all(|listener| listener.tls.is_none()));
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let threads = settings.network_threads.unwrap_or((cores - spare).max(1));
    let server = ServerConfig {
        identity: Identity {
            node_id: settings.node_id,
            advertise: advertised.map(|it| (it.address.host.clone(), it.address.port)),
        },
        fetch_sessions_max: settings.fetch_sessions_max as usize,
        connections_max_idle: settings.connections_max_idle,
        patience: Patience::default(),
    };
    let sockets_max =
        files.saturating_sub(storage_files + OTHER_FILES + http.files + THREAD_FILES * threads.min(64));
    let mut network = Network::new(&broker, NetworkConfig { threads, sockets_max });
    mqtt.serve(&config, &mut network).await?;
    // Register the signal handlers before the broker prints its addresses: a signal may follow at once.
    let mut terminate = signal(SignalKind::terminate()).map_err(ServeError::System)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(ServeError::System)?;
    http.server.iter().for_each(|http| http.ready(&broker, &groups));
    start_output::print(&config, &addresses, &mqtt.shown, http.description.as_deref(), &kept, &broker);
    let listener = |(index, socket): (usize, TcpListener)| {
        let Secured { security, tls, .. } = &secured[index];
        Listener { socket, security: security.clone(), tls: tls.clone() }
    };
    let listeners: Vec<Listener> = bound.into_iter().map(listener).collect();
    ottla_kafka::serve(&mut network, &groups, listeners, &server).map_err(ServeError::System)?;
    let server = network.start().map_err(ServeError::System)?;
    if config.image.as_ref().is_some_and(|image| image.replaces_kafka) {
        start_output::print_kafkas_lines(settings.node_id);
    }
    program_pages::unmap();

    let fault = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        fault = fault.recv() => fault,
    };
    if let Some(fault) = &fault {
        tracing::error!("storage failed: {fault}");
    } else {
        tracing::info!("stopping");
    }
    http.server.iter().for_each(HttpServer::stopping);
    // Clients learn the new leaders from this broker, while it still answers.
    if let Some(cluster) = broker.cluster() {
        cluster.leave().await;
    }
    // Pending requests may wait for a group. So the owner of the groups runs until the server has shut down.
    let ended = tokio::task::spawn_blocking(move || {
        server.shutdown();
        http.server.into_iter().for_each(HttpServer::shutdown);
    })
    .await;
    drop(groups);
    for ended in [ended, owner.await] {
        if let Err(error) = ended {
            tracing::error!("a task of the broker did not shut down cleanly: {error}");
        }
    }
    let closed = broker.storage().close().await;
    match (fault, closed) {
        (Some(fault), _) if broker.cluster().is_some() => Err(ServeError::Expelled(fault)),
        (Some(fault), _) => Err(ServeError::Fault(fault)),
        (None, Err(error)) => Err(ServeError::Fault(error.to_string())),
        (None, Ok(())) => Ok(()),
    }
}

/// The options of the store for this memory budget and this limit of open files.
fn options(config: &Config, files: usize) -> Options {
    let settings = &config.settings;
    let shares = settings.memory_shares();
    Options {
        arena_bytes: shares.arena,
        producer_bytes: shares.producers,
        cleaner_bytes: shares.cleaner,
        bypass_bytes: settings.wal_bypass_bytes,
        is_buffered: settings.durability == Durability::Os,
        wal_max: settings.wal_max,
        retention_interval: settings.retention_check_interval,
        retention_disk_percent: settings.retention_disk_percent,
        producer_expiration: settings.producer_id_expiration,
        max_open_files: NonZeroUsize::new(OPEN_FILES_MAX.min(files / 2)).unwrap_or(NonZeroUsize::MIN),
        max_batch: shares.large_frames,
        ..Options::default()
    }
}

/// An allocation that fails ends the process, so the operator must hear of the limit before that.
fn warn_of_small_address_space(budget: u64) {
    let needed = budget.saturating_add(PROGRAM_ADDRESSES);
    if let Some(limit) = getrlimit(Resource::As).current.filter(|limit| *limit < needed) {
        tracing::warn!(
            "the address space is limited to {} MiB, but the broker may need {} MiB and would then abort: \
             lower memory.budget, or raise the limit (ulimit -v, or LimitAS)",
            limit >> 20,
            needed >> 20
        );
    }
}

/// Raises the limit of open files as far as possible, and returns it.
pub fn raise_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the limit stays as it is.
    // macOS reports no maximum, but may refuse more than 10,240.
    let current = limit.maximum.or(limit.current.map(|files| files.max(10_240)));
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    getrlimit(Resource::Nofile).current.and_then(|files| files.try_into().ok()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_at_startup_contain_advice() {
        let address = SocketAddr::from(([127, 0, 0, 1], 80));
        let listen = |kind: io::ErrorKind| ServeError::Listen(address, kind.into()).to_string();
        let data = |kind: io::ErrorKind| ServeError::Data { dir: "d".into(), error: kind.into() }.to_string();
        for (message, beginning, advice) in [
            (
                listen(io::ErrorKind::AddrInUse),
                "cannot listen on 127.0.0.1:80: ",
                "stop the process that uses it",
            ),
            (listen(io::ErrorKind::PermissionDenied), "cannot listen on 127.0.0.1:80: ", "a port from 1024"),
            (listen(io::ErrorKind::AddrNotAvailable), "cannot listen on 127.0.0.1:80: ", "with --advertise"),
            (
                data(io::ErrorKind::AlreadyExists),
                "cannot write to the data directory d: ",
                "a file with this name",
            ),
            (data(io::ErrorKind::StorageFull), "cannot write to the data directory d: ", "free some space"),
        ] {
            assert!(message.starts_with(beginning) && message.contains(advice), "{message}");
        }
    }
}
