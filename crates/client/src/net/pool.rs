//! The connections of a client, opened on first use.
//!
//! Requests that a broker may delay have separate connections. Otherwise, all requests behind them would be
//! delayed too.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};

use super::{
    address::Address,
    cluster_id::{Incarnation, KnownCluster},
    connection::{Connection, ConnectionSettings, ConnectionState},
    connector::Connector,
};
use crate::{
    config::ClientConfig,
    error::{Error, ErrorKind},
    jitter::Jitter,
    metrics::Counters,
};

/// The other end of a connection.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum Peer {
    /// The broker at a bootstrap address of the user.
    Seed(Address),
    /// The broker with this id.
    Broker(i32),
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Purpose {
    /// Requests that a broker answers at once.
    Calls,
    /// Produce requests that wait for replicas only briefly, or not at all.
    Produce,
    /// Produce requests for partitions whose replicas were late.
    ProduceHeld,
    /// Produce requests that wait long for replicas, because a repetition would write duplicates.
    ProduceOnce,
    /// Fetch requests of the consumer with this number.
    Fetch(u64),
    /// Heartbeats and commits of the consumer with this number.
    Member(u64),
    /// Requests of the consumer with this number that wait for the rest of its group, for up to this time.
    Rebalance(u64, Duration),
}

/// There is no connection, and none will be attempted before the end of the backoff.
#[derive(Clone, Debug)]
pub(crate) struct Unavailable {
    /// The error of the last attempt.
    pub(crate) error: Error,
    /// When the next attempt may be made. `None` if the broker's address is unknown.
    pub(crate) again_at: Option<Instant>,
}

impl From<Unavailable> for Error {
    fn from(Unavailable { error, .. }: Unavailable) -> Self {
        error
    }
}

/// The connections of a client.
pub(crate) struct Pool {
    runtime: Handle,
    settings: ConnectionSettings,
    config: Arc<ClientConfig>,
    open: Mutex<Open>,
}

struct Open {
    connections: HashMap<(Peer, Purpose), Kept>,
    /// The addresses of the cluster's brokers.
    addresses: BTreeMap<i32, Address>,
    /// `None` before the first metadata.
    cluster: Option<KnownCluster>,
    jitter: Jitter,
}

/// A connection, and the number of consecutive failures to establish it.
struct Kept {
    connection: Connection,
    address: Address,
    failures: u32,
    /// Do not try again before this time.
    again_at: Option<Instant>,
}

impl Pool {
    pub(crate) fn new(
        runtime: Handle,
        config: Arc<ClientConfig>,
        connector: Arc<Connector>,
        counters: Arc<Counters>,
        jitter: Jitter,
    ) -> Self {
        let settings = ConnectionSettings { counters, ..ConnectionSettings::new(&config, connector) };
        let open = Open { connections: HashMap::new(), addresses: BTreeMap::new(), cluster: None, jitter };
        Self { runtime, settings, config, open: Mutex::new(open) }
    }

    /// Returns a connection, which may still be connecting. After a failure, returns that error until the
    /// backoff is over.
    ///
    /// # Errors
    /// The broker's address is unknown, or it is unreachable at the moment.
    pub(crate) fn connection(
        &self,
        peer: &Peer,
        purpose: Purpose,
        now: Instant,
    ) -> Result<Connection, Unavailable> {
        let mut open = self.open.lock();
        let Open { connections, addresses, cluster, jitter } = &mut *open;
        let (address, name) = match peer {
            Peer::Seed(address) => (address.clone(), address.to_string()),
            Peer::Broker(id) => {
                let address = addresses.get(id).ok_or_else(|| unknown(*id))?;
                (address.clone(), format!("broker {id} ({address})"))
            }
        };
        let open_new = || {
            let broker = if let Peer::Broker(id) = peer { Some(*id) } else { None };
            let mut settings =
                ConnectionSettings { cluster: cluster.clone(), broker, ..self.settings.clone() };
            if let Purpose::Rebalance(_, wait) = purpose {
                settings.request_timeout += wait;
            }
            Connection::open(&self.runtime, address.clone(), name, settings)
        };
        let key = (peer.clone(), purpose);
        let Some(kept) = connections.get_mut(&key).filter(|kept| kept.address == address) else {
            let connection = open_new();
            let kept = Kept { connection: connection.clone(), address, failures: 0, again_at: None };
            connections.insert(key, kept);
            return Ok(connection);
        };
        match kept.connection.state() {
            ConnectionState::Connecting => {}
            ConnectionState::Up(_) => kept.failures = 0,
            ConnectionState::Down { was_up: true, .. } => {
                kept.failures = 0;
                kept.connection = open_new();
            }
            ConnectionState::Down { error, at, was_up: false } => {
                let again_at = kept.again_at.get_or_insert_with(|| {
                    kept.failures += 1;
                    let (least, most) = (self.config.retry_backoff, self.config.retry_backoff_max);
                    at + jitter.backoff(kept.failures, least, most)
                });
                if now < *again_at {
                    return Err(Unavailable { error, again_at: Some(*again_at) });
                }
                kept.again_at = None;
                kept.connection = open_new();
            }
        }
        Ok(kept.connection.clone())
    }

    /// The cluster that new connections must lead to. `None` before the first metadata.
    pub(crate) fn cluster(&self) -> Option<KnownCluster> {
        self.open.lock().cluster.clone()
    }

    /// The number of that cluster.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.open.lock().cluster.as_ref().map(|it| it.incarnation).unwrap_or_default()
    }

    /// Whether there is a connection that is ready for requests.
    pub(crate) fn is_up(&self, peer: &Peer, purpose: Purpose) -> bool {
        let open = self.open.lock();
        let kept = open.connections.get(&(peer.clone(), purpose));
        kept.is_some_and(|kept| matches!(kept.connection.state(), ConnectionState::Up(_)))
    }

    /// Drops all connections with a purpose that is over. Each ends after its pending requests.
    pub(crate) fn forget(&self, purpose: Purpose) {
        self.open.lock().connections.retain(|(_, for_what), _| *for_what != purpose);
    }

    /// Updates the cluster and the addresses of its brokers. Drops connections to another cluster, to brokers that have
    /// disappeared or moved, and to bootstrap addresses, which are no longer needed. Each ends after its pending requests.
    pub(crate) fn set_cluster(&self, cluster: KnownCluster, addresses: BTreeMap<i32, Address>) {
        let mut open = self.open.lock();
        open.connections.retain(|(peer, _), kept| match peer {
            Peer::Seed(_) => false,
            Peer::Broker(id) => {
                kept.connection.incarnation() == cluster.incarnation
                    && addresses.get(id) == Some(&kept.address)
            }
        });
        open.addresses = addresses;
        open.cluster = Some(cluster);
    }
}

fn unknown(id: i32) -> Unavailable {
    let what = format!("the cluster's metadata has no address for broker {id}; it may be down");
    Unavailable { error: Error::new(ErrorKind::Retriable, what), again_at: None }
}
