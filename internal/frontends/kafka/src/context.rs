//! The context of requests: everything that handlers have access to.

use std::{cell::Cell, net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{Broker, BrokerHandle, Topic, Topics, groups::Groups, lag::review::Fetcher};
use ottla_network::{ContainerName, Login, Passwords};
use ottla_protocol::{ErrorCode, RequestHeader, Str, Uuid};
use ottla_records::TopicId;
use tokio::{sync::watch, time::Instant};

use crate::{
    fetch_session::FetchSessions,
    memory::Memory,
    session::{Authenticated, Session},
    share_session::ShareSessions,
};

/// A request lets the thread's other tasks run after this many partitions.
const TURN_PARTITIONS: usize = 256;

/// How this broker identifies itself to clients.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The broker's node id.
    pub node_id: i32,
    /// Tells a single broker from one that runs on a copy of its data, and so has the same node id and cluster id.
    pub process_id: Option<u64>,
    /// The address to advertise. With `None`, it is the address to which the client connected.
    pub advertise: Option<(String, u16)>,
    /// Replaces that default for other containers.
    pub container_name: Option<Arc<ContainerName>>,
}

/// The context of the requests of one connection. A request that is answered later keeps a clone.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) broker_handle: Rc<BrokerHandle>,
    pub(crate) groups: Rc<Groups>,
    pub(crate) identity: Arc<Identity>,
    /// The client's identity.
    pub(crate) session: Rc<Session>,
    pub(crate) authentication: Arc<Passwords>,
    pub(crate) sessions: Arc<FetchSessions>,
    pub(crate) share_sessions: Arc<ShareSessions>,
    pub(crate) memory: Memory,
    /// Becomes true when the broker stops.
    pub(crate) stopping: watch::Receiver<bool>,
    /// Enforces the quotas of the client.
    pub(crate) throttle: Throttle,
    /// The broker's address on this connection.
    pub(crate) local: SocketAddr,
    /// The client's address.
    pub(crate) peer: SocketAddr,
}

impl Context {
    pub(crate) fn fetcher(&self) -> Fetcher {
        let names = self.session.connection.names.lock();
        Fetcher::new(
            names.client_id.as_deref().unwrap_or_default(),
            &self.peer.ip().to_canonical().to_string(),
        )
    }

    /// Whether a share session of this connection holds records.
    pub(crate) fn holds_locks(&self) -> bool {
        self.session.has_share_sessions.get() && self.share_sessions.have_locks_of(self.session.connection.id)
    }

    pub(crate) fn broker(&self) -> &Arc<Broker> {
        self.broker_handle.broker()
    }

    /// Call it with the number of partitions that a loop has passed.
    pub(crate) async fn pause_after(&self, partitions: usize) {
        if partitions.is_multiple_of(TURN_PARTITIONS) {
            self.broker_handle.take_turn().await;
        }
    }

    /// Call it before a step that passes this many partitions and cannot pause.
    pub(crate) async fn pause_if_wide(&self, partitions: usize) {
        if partitions >= TURN_PARTITIONS {
            self.broker_handle.take_turn().await;
        }
    }

    /// Catches up with other brokers if one of these topics is unknown.
    pub(crate) async fn look_for_topics<'a>(&self, mut names: impl Iterator<Item = &'a Str>) {
        self.broker()
            .controller()
            .look_for_topics(|topics| names.any(|name| topics.named(name).is_none()))
            .await;
    }

    /// Handles a SASL message of the client, and logs and delays a failure. See [`Session::receive`].
    pub(crate) async fn authenticate(&self, message: &[u8]) -> Result<Authenticated, ErrorCode> {
        let Self { session, authentication, peer, .. } = self;
        // In a box, so that the task of a connection has this state only while it needs it.
        Box::pin(async {
            let attempt = authentication.attempt(*peer, Login::Connection, session.listener.failure_delay);
            let received = session.receive(message, self.broker(), &attempt).await;
            if received.is_err() {
                let why = "the client did not authenticate: its user, password or token is wrong";
                self.broker().notices().closed("a failed authentication", *peer, &why);
            }
            attempt.end(received.is_ok()).await;
            received
        })
        .await
    }

    /// The host and port under which clients reach this broker.
    pub(crate) fn advertised(&self) -> (Str, i32) {
        match self.session.advertised().or(self.identity.advertise.as_ref()) {
            Some((host, port)) => (host.as_str().into(), i32::from(*port)),
            None if self.session.is_from_host(self.peer.ip(), self.local.ip()) => {
                ("localhost".into(), i32::from(self.local.port()))
            }
            None => {
                let name = self.session.container_name.get().map(ToString::to_string);
                let host = name.unwrap_or_else(|| self.local.ip().to_canonical().to_string());
                (host.into(), i32::from(self.local.port()))
            }
        }
    }

    /// Looks for a name, if [`advertised`](Self::advertised) would otherwise give a container's IP address.
    pub(crate) async fn find_container_name(&self) {
        if let Some(container) = &self.identity.container_name
            && self.session.advertised().or(self.identity.advertise.as_ref()).is_none()
            && !self.peer.ip().to_canonical().is_loopback()
            && !self.session.is_from_host(self.peer.ip(), self.local.ip())
            && let Some(name) = Box::pin(container.for_peer(self.local, self.peer.ip())).await
        {
            self.session.container_name.get_or_init(|| name);
        }
    }
}

/// The part of a request header that the answer needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

impl From<&RequestHeader> for Call {
    fn from(header: &RequestHeader) -> Self {
        Self { version: header.api_version, correlation_id: header.correlation_id }
    }
}

/// Whether these topics lack a topic or one of its partitions. If the request has an id, the name is ignored.
pub(crate) fn lacks_partitions(
    topics: &Topics,
    name: &str,
    id: Option<Uuid>,
    mut partitions: impl Iterator<Item = i32>,
) -> bool {
    let topic = match id {
        Some(id) => topics.with_id(TopicId(id.into())),
        None => topics.named(name),
    };
    topic.is_none_or(|topic| partitions.any(|index| topic.partition(index).is_none()))
}

/// Finds a topic whose name passes the `check` of permissions. If the request has an id, the name is ignored.
pub(crate) fn permitted_topic<'a>(
    topics: &'a Topics,
    name: &str,
    id: Option<Uuid>,
    check: impl Fn(&str) -> Result<(), ErrorCode>,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    let Some(id) = id else {
        check(name)?;
        return topics.named(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    };
    let topic = topics.with_id(TopicId(id.into())).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    check(&topic.name).map(|()| topic)
}

/// The quotas of a connection, and of the request that the context belongs to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Throttle {
    /// Until when the broker reads nothing from the connection.
    until: Rc<Cell<Option<Instant>>>,
    /// `None` if there are no quotas.
    pub(crate) request: Option<Rc<RequestQuota>>,
}

/// The quota state of one request.
#[derive(Debug)]
pub(crate) struct RequestQuota {
    pub(crate) client_id: String,
    /// Whether changes to topics are refused while the client has to wait (KIP-599). Older clients do not know the error.
    pub(crate) is_strict: bool,
    /// How long the client has to wait because of its changes to topics.
    pub(crate) wait: Cell<Duration>,
}

impl Throttle {
    /// How much longer the broker reads nothing from the connection.
    pub(crate) fn left(&self) -> Option<Duration> {
        let left = self.until.get()?.saturating_duration_since(Instant::now());
        if left.is_zero() {
            self.until.set(None);
        }
        Some(left).filter(|left| !left.is_zero())
    }

    pub(crate) fn wait(&self, time: Duration) {
        if time > Duration::ZERO {
            self.until.set(self.until.get().max(Some(Instant::now() + time)));
        }
    }
}
