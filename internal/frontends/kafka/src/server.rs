//! Serves the Kafka protocol on the network threads.

use std::{io, pin::pin, rc::Rc, sync::Arc, time::Duration};

use ottla_budget::Budget;
use ottla_engine::{
    consumers::start_positions::ConnectionReads,
    diagnostics::metrics::{AdapterMemory, Listed},
    groups::Groups,
};
use ottla_network::{Accepted, Incoming, Network, NetworkThread, Threads};
use tokio::{sync::mpsc, task::spawn_local};

use crate::{
    connection::{self, Limits, Patience},
    context::{Context, Identity, Throttle},
    fetch_session::FetchSessions,
    memory::{Memory, OVERSIZED_TOKEN},
    metrics,
    session::{ListenerSecurity, Session},
    share_session::ShareSessions,
};

/// A bound socket for Kafka's clients.
pub type Listener = ottla_network::Listener<ListenerSecurity>;

/// The configuration of the Kafka protocol.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// How the broker identifies itself to clients.
    pub identity: Identity,
    /// The maximum number of fetch sessions (`max.incremental.fetch.session.cache.slots`).
    pub fetch_sessions_max: usize,
    /// How long a connection may be silent (`connections.max.idle.ms`).
    pub connections_max_idle: Option<Duration>,
    /// How long to wait for slow clients.
    pub patience: Patience,
}

/// Serves the network's broker and its groups on these listeners. The threads release the groups when they end.
pub fn serve(
    network: &mut Network,
    groups: &Groups,
    listeners: Vec<Listener>,
    config: &ServerConfig,
) -> io::Result<()> {
    let broker = network.broker();
    let frames = network.frames().clone();
    let settings = broker.settings();
    let plan = settings.memory;
    let small_responses = Budget::new(plan.small_responses);
    let sessions =
        FetchSessions::new(broker.random().clone(), config.fetch_sessions_max, plan.session_partitions);
    let sessions = Arc::new(sessions);
    let limits = Limits {
        idle: config.connections_max_idle,
        memory: Memory {
            frames: frames.clone(),
            spool: network.spool().clone(),
            responses: broker.memory().clone(),
            converted: Budget::new(settings.memory.converted),
            headroom: ottla_engine::headroom(broker.env()).clone(),
            oversized: Budget::new(OVERSIZED_TOKEN),
            small_responses: small_responses.clone(),
            plan: Arc::new(plan),
            request_bytes_max: settings.socket_request_max_bytes as usize,
            batch_bytes_max: settings.batch_bytes_max as usize,
        },
        patience: config.patience,
    };
    let measured = sessions.clone();
    let measure = move || AdapterMemory {
        requests: frames.used(),
        small_responses: small_responses.used(),
        fetch_sessions: measured.memory_bytes(),
    };
    let _ = broker.metrics().adapter_memory.set(Box::new(measure));
    let groups = groups.clone();
    let identity = config.identity.clone();
    let share_sessions = Arc::new(ShareSessions::default());
    network.add(listeners, Threads::All, move |network, incoming| {
        let groups = Rc::new(groups);
        let identity = Arc::new(identity);
        let limits = Rc::new(limits);
        KafkaThread { network, groups, identity, limits, sessions, share_sessions }.serve(incoming)
    })
}

/// The state that the connections of one thread share.
struct KafkaThread {
    network: NetworkThread,
    groups: Rc<Groups>,
    identity: Arc<Identity>,
    limits: Rc<Limits>,
    sessions: Arc<FetchSessions>,
    share_sessions: Arc<ShareSessions>,
}

impl KafkaThread {
    async fn serve(self, mut incoming: Incoming<ListenerSecurity>) {
        metrics::attach(self.network.handle.broker());
        // Each connection holds a sender: the channel closes when the last connection has ended.
        let (alive, mut ended) = mpsc::channel::<()>(1);
        while let Some(accepted) = incoming.next().await {
            let (context, listed) = self.context(&accepted);
            let Accepted { socket, tls, open, .. } = accepted;
            let alive = alive.clone();
            let limits = self.limits.clone();
            let mut stopping = self.network.stopping.clone();
            spawn_local(async move {
                let stopped = pin!(async {
                    let _ = stopping.wait_for(|stop| *stop).await;
                });
                // A certificate that is valid for the IP address may lack the name.
                if tls.is_none() {
                    context.find_container_name().await;
                }
                connection::serve(socket, tls.as_deref(), &context, &limits, stopped).await;
                if context.session.has_share_sessions.get() {
                    context.share_sessions.close_of(context.session.connection.id);
                }
                drop((context, open, listed, alive));
            });
        }
        drop(alive);
        ended.recv().await;
    }

    fn context(&self, accepted: &Accepted<ListenerSecurity>) -> (Context, Listed) {
        let Accepted { local, peer, tls, security, .. } = accepted;
        let network = &self.network;
        let broker = self.network.handle.broker();
        let has_handshake = tls.is_some() || !security.mechanisms.is_empty();
        let probation = has_handshake.then(|| network.probations.begin(peer.ip()));
        let protocol = match (tls.is_some(), security.mechanisms.is_empty()) {
            (false, true) => "PLAINTEXT",
            (true, true) => "SSL",
            (false, false) => "SASL_PLAINTEXT",
            (true, false) => "SASL_SSL",
        };
        let listener = if security.name.is_empty() { protocol } else { &security.name };
        let listed = broker.metrics().connections.add(*peer, protocol, listener, broker.clock().wall());
        let reads = ConnectionReads::new(broker.env().consumer_watch().resets.clone());
        let context = Context {
            broker_handle: network.handle.clone(),
            groups: self.groups.clone(),
            identity: self.identity.clone(),
            session: Rc::new(Session::new(security.clone(), listed.clone(), probation, reads)),
            authentication: network.passwords.clone(),
            sessions: self.sessions.clone(),
            share_sessions: self.share_sessions.clone(),
            memory: self.limits.memory.clone(),
            stopping: network.stopping.clone(),
            throttle: Throttle::default(),
            local: *local,
            peer: *peer,
        };
        (context, listed)
    }
}
