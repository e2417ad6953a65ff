//! The session of a connection: who the client is, and how it becomes known.
//!
//! On a listener with SASL, a client must authenticate before anything else. Until then, its requests are few and
//! small. Later it can authenticate again, as the same user (KIP-368), and must do so before its session
//! ends.

use std::{
    cell::{Cell, OnceCell, RefCell},
    future::pending,
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{
    Broker,
    consumers::start_positions::ConnectionReads,
    diagnostics::metrics::{ClientNames, Connection},
    lag::review::Fetcher,
    rules::{ANONYMOUS, Client},
};
use ottla_network::{Attempt, Probation, TokenCheck};
use ottla_protocol::{ApiKey, ErrorCode};
use ottla_records::crc::crc32c;
use tokio::time::Instant;

use crate::{
    missing_topics::MissingTopics,
    sasl::{Dialogue, SaslMechanism, Step},
};

/// The maximum number of requests before the client has authenticated. Clients need five.
const REQUESTS_MAX: u8 = 16;
/// The most groups that a connection remembers. sarama's groups can share one.
const JOINED_MAX: usize = 64;
/// The longest session that has an end. A token can name any time.
const SESSION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The maximum size of a request before the client has authenticated, in bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The authentication that a listener requires.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    /// The name of the listener. Empty if it has none.
    pub name: String,
    /// The mechanisms of SASL. If there are none, clients need not authenticate by SASL.
    pub mechanisms: Vec<SaslMechanism>,
    /// Checks the tokens of OAUTHBEARER. Without it, all tokens are refused.
    pub tokens: Option<Arc<dyn TokenCheck>>,
    /// How long a session lasts (`connections.max.reauth.ms`). `None` means forever.
    pub session: Option<Duration>,
    /// The address that clients are told to connect to. `None` means that of [`Identity`](crate::Identity).
    pub advertise: Option<(String, u16)>,
    /// In a container, the source addresses of its host. Without an address to advertise, the broker tells these clients
    /// to connect to `localhost`, because they may have no route to the container.
    pub host_peers: Vec<IpAddr>,
    /// The delay before a failed authentication is answered (`connection.failed.authentication.delay.ms`).
    pub failure_delay: Duration,
}

/// The client, as permissions name it.
#[derive(Debug)]
struct ClientIdentity {
    principal: String,
    host: String,
}

#[derive(Debug)]
enum SaslState {
    Idle,
    /// The client has chosen a mechanism.
    Dialogue {
        dialogue: Dialogue,
        mechanism: SaslMechanism,
        /// Whether the messages come without requests around them.
        is_bare: bool,
    },
    /// The connection ends after the answer.
    Failed,
}

/// The hash of a group's id, and the time of the last join. An id can have 32 KiB.
type Joined = (u32, Duration);

/// The session of a connection.
#[derive(Debug)]
pub(crate) struct Session {
    /// Its entry in the list of connections.
    pub(crate) connection: Arc<Connection>,
    pub(crate) listener: Arc<ListenerSecurity>,
    client: RefCell<Rc<ClientIdentity>>,
    state: RefCell<SaslState>,
    /// The mechanism with which the client became known. `None` if it is not known yet, or need not be.
    mechanism: Cell<Option<SaslMechanism>>,
    ends_at: Cell<Option<Instant>>,
    /// The number of requests without a valid session.
    early_requests: Cell<u8>,
    probation: Option<Arc<Probation>>,
    /// Whether the connection may have opened a session of a share group.
    pub(crate) has_share_sessions: Cell<bool>,
    /// Since when the client has asked for leaders while the broker is [out of touch](crate::out_of_touch).
    pub(crate) asks_in_vain_since: Cell<Option<Instant>>,
    /// Whether the client has logged in at such a time. Its user may be deleted, so it must connect again afterwards.
    pub(crate) has_unverified_login: Cell<bool>,
    /// The number of [departures](crate::departures) that the client knows about. `None` before its first request.
    pub(crate) seen_departures: Cell<Option<u32>>,
    /// Whether the producer is sent to the new leader of a partition, instead of being relayed.
    pub(crate) finds_leaders: Cell<bool>,
    /// The client of its fetches.
    pub(crate) fetcher: OnceCell<Fetcher>,
    pub(crate) reads: RefCell<ConnectionReads>,
    /// When the broker has last noted the positions of all its fetched partitions.
    pub(crate) positions_noted_at: Cell<Option<Duration>>,
    /// Whether its latest ApiVersions request had a version that KafkaJS does not send.
    pub(crate) greets_unlike_kafkajs: Cell<bool>,
    /// Whether Metadata may have shown the client [one leader](crate::one_leader) for all partitions.
    pub(crate) may_see_one_leader: Cell<bool>,
    /// Whether it has asked to join a group of any kind.
    pub(crate) has_joined: Cell<bool>,
    /// The classic groups that it has joined and not left.
    joined: RefCell<Vec<Joined>>,
    pub(crate) missing_topics: RefCell<MissingTopics>,
    /// The zone in the latest client id, or else that of the client's network.
    pub(crate) named_zone: RefCell<Option<Rc<str>>>,
    /// The name of the broker's container, if the client can resolve it.
    pub(crate) container_name: OnceCell<Arc<str>>,
}

/// The outcome of a message of the client.
#[derive(Debug)]
pub(crate) struct Authenticated {
    /// The broker's message.
    pub(crate) answer: Vec<u8>,
    /// How long the session lasts, if it has begun and has an end.
    pub(crate) lasts: Option<Duration>,
}

impl Session {
    /// The session of a new connection. It has a probation if the listener has TLS or SASL.
    pub(crate) fn new(
        listener: Arc<ListenerSecurity>,
        connection: Arc<Connection>,
        probation: Option<Probation>,
        reads: ConnectionReads,
    ) -> Self {
        let principal = format!("User:{ANONYMOUS}");
        let host = connection.peer.ip().to_string();
        Self {
            connection,
            listener,
            client: RefCell::new(Rc::new(ClientIdentity { principal, host })),
            state: RefCell::new(SaslState::Idle),
            mechanism: Cell::new(None),
            ends_at: Cell::new(None),
            has_share_sessions: Cell::new(false),
            asks_in_vain_since: Cell::new(None),
            has_unverified_login: Cell::new(false),
            seen_departures: Cell::new(None),
            finds_leaders: Cell::new(false),
            greets_unlike_kafkajs: Cell::new(false),
            may_see_one_leader: Cell::new(false),
            fetcher: OnceCell::new(),
            reads: RefCell::new(reads),
            positions_noted_at: Cell::new(None),
            has_joined: Cell::new(false),
            joined: RefCell::default(),
            missing_topics: RefCell::default(),
            named_zone: RefCell::new(None),
            container_name: OnceCell::new(),
            early_requests: Cell::new(0),
            probation: probation.map(Arc::new),
        }
    }

    pub(crate) fn note_join(&self, group: &str, now: Duration) {
        self.note_leave(group);
        self.has_joined.set(true);
        let mut joined = self.joined.borrow_mut();
        joined.insert(0, (crc32c(group.as_bytes()), now));
        joined.truncate(JOINED_MAX);
    }

    pub(crate) fn note_leave(&self, group: &str) {
        let left = crc32c(group.as_bytes());
        self.joined.borrow_mut().retain(|(it, _)| *it != left);
    }

    /// When the connection has last joined a classic group, unless it has left since.
    pub(crate) fn joined_at(&self, group: &str) -> Option<Duration> {
        let wanted = crc32c(group.as_bytes());
        self.joined.borrow().iter().find(|(it, _)| *it == wanted).map(|(_, at)| *at)
    }

    /// Calls a function with the client, as permissions name it.
    pub(crate) fn with_client<T>(&self, use_client: impl FnOnce(Client<'_>) -> T) -> T {
        let known = self.client.borrow().clone();
        use_client(Client { principal: &known.principal, host: &known.host })
    }

    /// Whether a connection comes from the host of the broker's container.
    pub(crate) fn is_from_host(&self, peer: IpAddr, local: IpAddr) -> bool {
        let hosts = &self.listener.host_peers;
        let peer = peer.to_canonical();
        // Container engines without root forward a published port from the container's own address.
        let is_own = peer == local.to_canonical() && !peer.is_loopback();
        hosts.contains(&peer) || (is_own && !hosts.is_empty())
    }

    /// The address that the listener advertises, if it has one of its own.
    pub(crate) fn advertised(&self) -> Option<&(String, u16)> {
        self.listener.advertise.as_ref()
    }

    pub(crate) fn listener_name(&self) -> &str {
        if self.listener.name.is_empty() { "PLAINTEXT" } else { &self.listener.name }
    }

    /// The mechanisms that the listener offers.
    pub(crate) fn mechanisms(&self) -> &[SaslMechanism] {
        &self.listener.mechanisms
    }

    /// Whether the client is known, or need not be.
    fn is_open(&self) -> bool {
        self.listener.mechanisms.is_empty() || self.mechanism.get().is_some()
    }

    /// Whether the authentication has failed.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(*self.state.borrow(), SaslState::Failed)
    }

    /// Whether the client is known and its session has not ended.
    pub(crate) fn is_valid(&self) -> bool {
        self.is_open() && self.ends_at.get().is_none_or(|end| Instant::now() < end)
    }

    /// Whether the next frame is a message of the mechanism, without a request around it.
    pub(crate) fn expects_bare_message(&self) -> bool {
        matches!(*self.state.borrow(), SaslState::Dialogue { is_bare: true, .. })
    }

    /// The maximum size of the next request, if it is smaller than usual.
    pub(crate) fn request_bytes_max(&self) -> usize {
        if self.is_valid() { usize::MAX } else { REQUEST_BYTES_MAX }
    }

    /// Decides whether a request may be answered now. The error is the reason against it.
    pub(crate) fn admit(&self, key: ApiKey) -> Result<(), &'static str> {
        let is_handshake =
            [ApiKey::API_VERSIONS, ApiKey::SASL_HANDSHAKE, ApiKey::SASL_AUTHENTICATE].contains(&key);
        if self.connection.is_revoked() {
            return Err("its user was removed or disconnected");
        }
        if self.is_valid() {
            return Ok(());
        }
        let earlier = self.early_requests.replace(self.early_requests.get().saturating_add(1));
        if is_handshake && earlier < REQUESTS_MAX {
            Ok(())
        } else {
            Err(if self.is_open() { "its session has ended" } else { "it must authenticate with SASL first" })
        }
    }

    /// The probation, if the listener has TLS or SASL.
    pub(crate) fn probation(&self) -> Option<&Arc<Probation>> {
        self.probation.as_ref()
    }

    /// Completes if the connection must be closed before its client has authenticated, with the reason.
    pub(crate) async fn failed_probation(&self) -> &'static str {
        match &self.probation {
            Some(probation) => probation.failure().await,
            None => pending().await,
        }
    }

    /// Notes the end of the TLS handshake. `user` is the name in the client's certificate.
    pub(crate) fn secured(&self, user: Option<&str>) {
        if self.is_open() {
            self.adopt(user.unwrap_or(ANONYMOUS));
            self.pass_probation();
        }
    }

    fn pass_probation(&self) {
        if let Some(probation) = &self.probation {
            probation.pass();
        }
    }

    /// Begins an authentication with a mechanism.
    pub(crate) fn begin(&self, mechanism: &str, is_bare: bool) -> Result<(), ErrorCode> {
        // As in Kafka, only a session that ends can be renewed.
        let is_endless = self.is_open() && self.ends_at.get().is_none();
        if is_endless || matches!(*self.state.borrow(), SaslState::Dialogue { .. }) {
            return Err(ErrorCode::ILLEGAL_SASL_STATE);
        }
        let offered = self.listener.mechanisms.iter().find(|offered| offered.name() == mechanism);
        // The mechanism of a session cannot change.
        match offered.filter(|offered| self.mechanism.get().is_none_or(|before| before == **offered)) {
            Some(&mechanism) => {
                let dialogue = Dialogue::Begun(mechanism);
                *self.state.borrow_mut() = SaslState::Dialogue { dialogue, mechanism, is_bare };
                Ok(())
            }
            None => {
                *self.state.borrow_mut() = SaslState::Failed;
                Err(ErrorCode::UNSUPPORTED_SASL_MECHANISM)
            }
        }
    }

    /// Handles a message of the client.
    ///
    /// # Errors
    /// ILLEGAL_SASL_STATE without a mechanism, SASL_AUTHENTICATION_FAILED if the client is refused.
    pub(crate) async fn receive(
        &self,
        message: &[u8],
        broker: &Arc<Broker>,
        attempt: &Attempt<'_>,
    ) -> Result<Authenticated, ErrorCode> {
        let state = self.state.replace(SaslState::Failed);
        let SaslState::Dialogue { dialogue, mechanism, is_bare } = state else {
            return Err(ErrorCode::ILLEGAL_SASL_STATE);
        };
        let ListenerSecurity { name, tokens, .. } = &*self.listener;
        match dialogue.step(message, broker, &self.connection, attempt, name, tokens.as_deref()).await {
            Step::Next(dialogue, answer) => {
                *self.state.borrow_mut() = SaslState::Dialogue { dialogue, mechanism, is_bare };
                Ok(Authenticated { answer, lasts: None })
            }
            Step::Done { user, answer, expires_in } if self.adopt(&user) => {
                let lasts = [self.listener.session, expires_in].into_iter().flatten().min();
                let lasts = lasts.map(|lasts| lasts.min(SESSION_MAX));
                self.ends_at.set(lasts.map(|lasts| Instant::now() + lasts));
                self.mechanism.set(Some(mechanism));
                self.early_requests.set(0);
                self.pass_probation();
                *self.state.borrow_mut() = SaslState::Idle;
                Ok(Authenticated { answer, lasts })
            }
            Step::Done { .. } | Step::Refused => Err(ErrorCode::SASL_AUTHENTICATION_FAILED),
        }
    }

    /// Makes the user the client of this session. Returns `false` if the session belongs to another user.
    fn adopt(&self, user: &str) -> bool {
        let principal = format!("User:{user}");
        let before = self.client.borrow().clone();
        if self.mechanism.get().is_some() {
            return before.principal == principal;
        }
        self.connection.names.lock().user = ClientNames::cut(user).filter(|_| user != ANONYMOUS);
        *self.client.borrow_mut() = Rc::new(ClientIdentity { principal, host: before.host.clone() });
        true
    }
}
