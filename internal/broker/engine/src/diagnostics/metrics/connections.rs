//! The list of open connections.

use std::{
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use ottla_records::TimestampMs;
use ottla_storage::Counter;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How many bytes of a name are kept.
const NAME_BYTES_MAX: usize = 200;
/// A broker accepts fewer connections in a millisecond. With this factor, ids are still exact as numbers of JavaScript.
const IDS_PER_MS: u64 = 1000;

type Open = Arc<Mutex<HashMap<u64, Arc<Connection>>>>;

/// The open connections.
#[derive(Debug, Default)]
pub struct Connections {
    open: Open,
    opened: AtomicU64,
    next_id: AtomicU64,
}

impl Connections {
    /// Lists a new connection.
    pub fn add(
        &self,
        peer: SocketAddr,
        protocol: &'static str,
        listener: &str,
        opened: TimestampMs,
    ) -> Listed {
        self.opened.fetch_add(1, Ordering::Relaxed);
        self.next_id.fetch_max(opened.0.unsigned_abs().saturating_mul(IDS_PER_MS), Ordering::Relaxed);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (usage, names, close, is_revoked) = Default::default();
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let connection = Arc::new(Connection {
            id,
            peer,
            protocol,
            listener: listener.into(),
            opened,
            usage,
            names,
            close,
            is_revoked,
        });
        self.open.lock().insert(id, connection.clone());
        Listed { connection, open: self.open.clone() }
    }

    /// The open connections, in no order.
    pub fn all(&self) -> Vec<Arc<Connection>> {
        self.open.lock().values().cloned().collect()
    }

    /// The connection with this id, if it is open.
    pub fn get(&self, id: u64) -> Option<Arc<Connection>> {
        self.open.lock().get(&id).cloned()
    }

    /// Tells the connections of these users to close, and those that are logging in as one of them. Returns how many.
    pub(crate) fn revoke(&self, users: &BTreeSet<Box<str>>, spared: Option<&Arc<Connection>>) -> usize {
        let mut revoked = self.all();
        revoked.retain(|connection| spared.is_none_or(|it| !Arc::ptr_eq(it, connection)));
        revoked.retain(|connection| {
            let names = connection.names.lock();
            names.user.iter().chain(&names.claimed_user).any(|user| users.contains(user))
        });
        for connection in &revoked {
            connection.is_revoked.store(true, Ordering::Release);
            connection.close.notify_one();
        }
        revoked.len()
    }

    /// How many were opened since the broker started.
    pub fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }
}

/// A client's connection.
#[derive(Debug)]
pub struct Connection {
    /// It follows the clock, so a restarted broker does not give it to another client.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// Its security protocol, such as `SASL_SSL`.
    pub protocol: &'static str,
    /// The name of its listener.
    pub listener: Box<str>,
    /// When it was accepted.
    pub opened: TimestampMs,
    /// Its traffic and its memory.
    pub usage: ConnectionUsage,
    /// The client's identity.
    pub names: Mutex<ClientNames>,
    /// Tells its task to close it.
    pub close: Notify,
    is_revoked: AtomicBool,
}

impl Connection {
    /// Names the client for an operator.
    pub fn describe(&self) -> String {
        let names = self.names.lock();
        let user = names.user.as_ref().map(|user| format!(" of user {user:?}")).unwrap_or_default();
        format!("client {:?}{user} at {}", names.client_id.as_deref().unwrap_or_default(), self.peer.ip())
    }

    /// Notes whom the client claims to be. Call it before reading that user's credential, so that the removal of the user
    /// cannot miss a login that has begun.
    pub fn claim(&self, user: &str) {
        self.names.lock().claimed_user = ClientNames::cut(user);
    }

    /// Whether it must close because its user was removed or disconnected.
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }
}

/// The traffic and the memory of a connection.
#[derive(Debug, Default)]
pub struct ConnectionUsage {
    pub requests: Counter,
    /// Their length.
    pub bytes_in: Counter,
    /// The length of the responses.
    pub bytes_out: Counter,
    /// The size of its buffer for requests.
    pub request_bytes: AtomicUsize,
    /// The memory of the responses that it is writing.
    pub response_bytes: AtomicUsize,
    /// Its produce requests. Only a cluster counts them.
    pub window: super::ProduceWindow,
}

impl ConnectionUsage {
    /// The memory for requests and responses, in bytes.
    pub fn held(&self) -> usize {
        self.request_bytes.load(Ordering::Relaxed) + self.response_bytes.load(Ordering::Relaxed)
    }
}

/// The names of a client, as far as they are known.
#[derive(Clone, Debug, Default)]
pub struct ClientNames {
    /// The authenticated user.
    pub user: Option<Box<str>>,
    /// The user whose password is being checked.
    pub claimed_user: Option<Box<str>>,
    /// The client id of its first request.
    pub client_id: Option<Box<str>>,
    /// Its library.
    pub software: Option<Box<str>>,
    /// The version of that library.
    pub version: Option<Box<str>>,
}

impl ClientNames {
    /// The part of a name that is kept. `None` if it is empty.
    pub fn cut(name: &str) -> Option<Box<str>> {
        (!name.is_empty()).then(|| name[..name.floor_char_boundary(NAME_BYTES_MAX)].into())
    }
}

/// Keeps a connection in the list until it is dropped.
#[derive(Debug)]
pub struct Listed {
    connection: Arc<Connection>,
    open: Open,
}

impl Deref for Listed {
    type Target = Arc<Connection>;

    fn deref(&self) -> &Self::Target {
        &self.connection
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.open.lock().remove(&self.id);
    }
}
