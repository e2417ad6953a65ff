//! The configuration of the MQTT server, and the state that its tasks share.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{Broker, CreateError, MQTT_STATE_TOPIC, OwnTopicError, Topic};
use ottla_network::NetworkThread;
use ottla_records::LogId;
use ottla_storage::{Log, ReadError, StateStoreError};
use thiserror::Error;
use tokio::sync::Notify;

use crate::{
    hub::{Hub, figures::Figures},
    index::Index,
    memory::Memory,
    outbox::Outbox,
    permissions::FilterPermissions,
    record::LogIds,
    route_history::RouteHistory,
    routes::Routes,
    term::Term,
};

/// How the clients of a listener authenticate.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    pub name: String,
    /// Whether each client must give the name and password of a user.
    pub requires_password: bool,
    /// The delay before a wrong password is answered.
    pub failure_delay: Duration,
}

/// The configuration of the MQTT server.
#[derive(Clone, Debug)]
pub struct MqttConfig {
    /// The routes from MQTT topics to Kafka topics.
    pub routes: Arc<Routes>,
    /// The time between two checkpoints. After a crash, subscribers can get the QoS 1 messages of this time again.
    pub checkpoint_interval: Duration,
}

impl MqttConfig {
    /// The defaults with these routes.
    pub fn new(routes: Routes) -> Self {
        Self { routes: Arc::new(routes), checkpoint_interval: Duration::from_secs(10) }
    }

    /// The routed topics, and the topic for events.
    pub(crate) fn topics(&self, broker: &Broker) -> Vec<Arc<str>> {
        let events =
            Some(Arc::<str>::from(&*broker.settings().mqtt.events_topic)).filter(|name| !name.is_empty());
        self.routes.topics().into_iter().cloned().chain(events).collect()
    }
}

/// The reasons why the MQTT server cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// A routed topic cannot be created.
    #[error("cannot create the topic {0} for MQTT: {1}")]
    Topic(Arc<str>, CreateError),
    /// The journal cannot be prepared.
    #[error("cannot prepare the topic {MQTT_STATE_TOPIC}: {0}")]
    Journal(#[from] OwnTopicError),
    /// The journal cannot be read.
    #[error("cannot read the topic {MQTT_STATE_TOPIC}: {0}; run `ottla storage check`")]
    Read(#[from] ReadError),
    /// The journal has an unknown record.
    #[error(
        "the topic {MQTT_STATE_TOPIC} has a record {0} that this version does not know. Use a newer version, or start \
         without MQTT and delete the topic; that ends all sessions and retained messages"
    )]
    Unreadable(String),
    /// The cluster's database does not answer.
    #[error("cannot read the topics for MQTT: {0}")]
    Cluster(#[from] StateStoreError),
    /// A broker of a cluster has no place for the index.
    #[error("cannot serve MQTT, because {0}; set TMPDIR to a writable directory")]
    Index(String),
}

/// Creates a topic of MQTT. With one partition, a session that is behind also gets all messages in their order.
pub(crate) async fn create_topic(broker: &Arc<Broker>, name: &str) -> Result<Arc<Topic>, CreateError> {
    broker.controller().get_or_create_with(name, Some(1)).await
}

/// The state that the server's tasks share.
pub(crate) struct Server {
    pub(crate) network: NetworkThread,
    pub(crate) config: MqttConfig,
    pub(crate) journal: Arc<Topic>,
    pub(crate) ids: LogIds,
    pub(crate) route_history: Arc<RouteHistory>,
    pub(crate) term: Rc<Term>,
    pub(crate) hub: RefCell<Hub>,
    pub(crate) index: Index,
    /// Signals that the index has taken changes from the hub.
    pub(crate) indexed: Notify,
    pub(crate) outbox: Outbox,
    /// The partitions of the topics of the current and the former routes.
    pub(crate) logs: RefCell<BTreeMap<LogId, Arc<dyn Log>>>,
    /// Signals that the follower has moved.
    pub(crate) progress: Notify,
    pub(crate) filter_permissions: RefCell<FilterPermissions>,
    pub(crate) figures: RefCell<Figures>,
    pub(crate) memory: Memory,
    /// The largest packet of a client.
    pub(crate) packet_bytes_max: usize,
}

impl Server {
    pub(crate) fn new_hub(broker: &Broker, memory: &Memory) -> Hub {
        let mut hub = Hub::new(
            memory.clone(),
            broker.time().clone(),
            broker.metrics().mqtt.clone(),
            broker.conditions().clone(),
        );
        hub.events = (!broker.settings().mqtt.events_topic.is_empty()).then(Vec::new);
        hub
    }

    /// The longest life of a session without a connection, in seconds. Another broker of a cluster can raise it at any time.
    pub(crate) fn expiry_max(&self) -> u32 {
        u32::try_from(self.broker().settings().mqtt.session_expiry_max.as_secs()).unwrap_or(u32::MAX)
    }

    pub(crate) fn broker(&self) -> &Arc<Broker> {
        self.network.handle.broker()
    }
}
