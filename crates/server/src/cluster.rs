//! Opens the database and the bucket of a cluster, and joins it.

use std::{env, net::SocketAddr, sync::Arc, time::Duration};

use ottla_network::runtime::RuntimeThread;
use ottla_storage::{Clock, Endpoint, Node, Random};
use ottla_storage_cluster::{
    ClusterStorage, Environment, JoinError, OffsetLimits, Options, Postgres, meta::Database,
    objects::IncarnationId,
};
use ottla_storage_sim::SimHost;
use tokio::runtime::Handle;

use crate::{
    Error, certificate_hosts, cluster_address, commit_directory,
    config::{Config, ConfigError, cluster::database_url},
    listener_security::Secured,
};
pub use crate::{
    bucket::objects as bucket,
    config::cluster::{BUCKET, DATABASE},
};

const NODE_ID: &str = "node.id";
/// The largest segment in the database. Commits wait while Postgres writes one to its log.
const SEGMENT_BYTES_WITHOUT_BUCKET: usize = 8 << 20;

/// Whether the configuration is for a cluster.
///
/// # Errors
/// If it names a bucket, but no database.
pub fn is_configured(config: &Config) -> Result<bool, ConfigError> {
    match (database_url(&config.settings), &config.settings.cluster.bucket) {
        (None, Some(_)) => {
            Err(config.fault("", BUCKET, "a cluster also needs a database: add --cluster postgres://…. For the continuous backup of a single broker, set bucket.url instead"))
        }
        (database, _) => Ok(database.is_some()),
    }
}

/// The database, for a broker with this node id or only for reading.
pub fn database(config: &Config, node_id: Option<i32>) -> Result<Postgres, ConfigError> {
    let url = database_url(&config.settings).unwrap_or_default();
    let password = env::var("PGPASSWORD").ok();
    let database = match node_id {
        Some(node_id) => Postgres::new(&url, password.as_deref(), node_id),
        None => Postgres::read_only(&url, password.as_deref()),
    };
    database.map_err(|error| config.fault("", DATABASE, error))
}

/// This broker as the others describe it to clients. They cannot see which address a client has dialled.
pub(crate) fn node(config: &Config, listeners: &[(SocketAddr, Secured)]) -> Result<Node, ConfigError> {
    let for_all = config.advertise.iter().find(|advertised| advertised.listener.is_none());
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for (address, secured) in listeners {
        let listener = secured.security.name.clone();
        if endpoints.iter().any(|endpoint| endpoint.listener == listener) {
            continue;
        }
        let given = secured
            .security
            .advertise
            .clone()
            .or(for_all.map(|it| (it.address.host.clone(), it.address.port)));
        let own = (!address.ip().is_unspecified()).then(|| (address.ip().to_string(), address.port()));
        let why = format!("a broker of a cluster that listens on {address} needs --advertise HOST:PORT");
        let (host, port) = given.or(own).ok_or_else(|| config.fault("", "advertise", why))?;
        endpoints.push(Endpoint { listener, host, port });
    }
    Ok(Node { id: config.settings.node_id, zone: config.settings.cluster.zone.clone(), endpoints })
}

/// Joins the cluster. `thread` runs all I/O with the database and the bucket. Also returns the database's address for people. If the settings have no node id, they get a free one.
pub(crate) async fn open(
    config: &mut Config,
    node: Node,
    thread: Handle,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    faults: Arc<dyn Fn(&str) + Send + Sync>,
) -> Result<(ClusterStorage, String), Error> {
    let reader = database(config, None)?;
    let bucket = bucket(config)?;
    let mut options = options(config, node);
    if bucket.is_none() {
        reader.expect_one_primary().await?;
        options.segment_bytes = SEGMENT_BYTES_WITHOUT_BUCKET;
        options.commit_directory = commit_directory::prepare();
    }
    if config.settings.cluster.checks_address && certificate_hosts::lacks_host(config) {
        let others = connected_brokers(&reader).await;
        certificate_hosts::check(config, &others)?;
    }
    if config.settings.cluster.checks_address && !config.advertise.is_empty() {
        let others = connected_brokers(&reader).await;
        let own_ports = cluster_address::own_ports(config);
        options.is_unreachable =
            !cluster_address::failing(&options.node.endpoints, &own_ports, &others).await.is_empty();
    }
    let objects_of = |database: &Postgres| bucket.clone().unwrap_or_else(|| Arc::new(database.blobs()));
    let heartbeats = RuntimeThread::start("heartbeats").map_err(Error::System)?;
    let for_heartbeats = heartbeats.handle().clone();
    let for_heartbeats = Arc::new(move |task| drop(for_heartbeats.spawn(task)));
    // The end of the storage's thread drops this task, and so ends the other thread.
    thread.spawn(async move {
        let _heartbeats = heartbeats;
        std::future::pending::<()>().await
    });
    let spawn = Arc::new(move |task| drop(thread.spawn(task)));
    let environment = Environment {
        database: Arc::new(reader.clone()),
        objects: objects_of(&reader),
        clock,
        random,
        spawn,
        faults,
    };
    let needs_id = config.settings.given(NODE_ID).is_none();
    loop {
        if needs_id {
            options.node.id = free_node_id(&reader, options.node.id).await;
        }
        let database = database(config, Some(options.node.id))?;
        database.set_heartbeat_thread(for_heartbeats.clone());
        let cache_bytes = config.settings.memory.lag;
        let retention = config.settings.offsets_retention;
        OffsetLimits { cache_bytes, retention }.apply_to(&database);
        let environment = Environment {
            database: Arc::new(database.clone()),
            objects: objects_of(&database),
            ..environment.clone()
        };
        match ClusterStorage::open(environment, Box::new(database), options.clone()).await {
            // Another broker has taken it meanwhile.
            Err(JoinError::NodeId(taken)) if needs_id => options.node.id = taken + 1,
            opened => {
                if options.node.id != config.settings.node_id {
                    let applied = config.settings.apply(NODE_ID, &options.node.id.to_string());
                    applied.map_err(|error| config.fault("", NODE_ID, error))?;
                }
                return Ok((opened?, reader.to_string()));
            }
        }
    }
}

/// Joins a cluster whose database and bucket are in memory.
pub(crate) async fn open_in_memory(
    config: &Config,
    node: Node,
    host: &SimHost,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    faults: Arc<dyn Fn(&str) + Send + Sync>,
) -> Result<ClusterStorage, JoinError> {
    let environment = Environment { clock, random, faults, ..host.environment() };
    ClusterStorage::open(environment, Box::new(host.stores()), options(config, node)).await
}

fn options(config: &Config, node: Node) -> Options {
    let settings = &config.settings;
    Options {
        memory_bytes: settings.memory.arena,
        upload_interval: settings.cluster.upload_interval,
        inline_bytes_per_second: settings.cluster.inline_bytes_per_second,
        balances: settings.cluster.balances,
        balance_interval: settings.cluster.balance_interval,
        retention_interval: settings.retention_check_interval,
        scrub_interval: settings.scrub_interval,
        // The stored settings may keep objects and producers for longer than the configured ones.
        deletion_delay: Duration::MAX,
        producer_expiration: Duration::MAX,
        workers: settings.memory.workers,
        takeover_code: settings.cluster.takeover_code.clone(),
        accepts_unclean_failover: settings.cluster.accepts_unclean_failover,
        key_ids: config.bucket_key_ids().to_vec(),
        ..Options::new(node)
    }
}

/// The lowest id from this one on that no connected broker has.
async fn free_node_id(database: &Postgres, lowest: i32) -> i32 {
    let brokers = connected_brokers(database).await;
    (lowest..i32::MAX).find(|id| brokers.iter().all(|node| node.id != *id)).unwrap_or(lowest)
}

/// Empty after an error of the database, which joining reports.
async fn connected_brokers(database: &Postgres) -> Vec<Node> {
    let roster = async { database.connect(IncarnationId(0)).await?.roster().await };
    let brokers = roster.await.map(|roster| roster.brokers).unwrap_or_default();
    brokers.into_iter().filter(|row| row.is_connected).map(|row| row.node).collect()
}
