//! The start of the MQTT server, and the state that its tasks share.

use std::{cell::RefCell, error, fmt, io, pin::Pin, rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{
    Broker, CreateError, MQTT_STATE_TOPIC, OwnTopicError, Refused, RefusedFor, Topic, operator::MqttCall,
};
use ottla_lean::{SortedMap, boxed, task::spawn_local};
use ottla_mqtt_protocol::Reason;
use ottla_network::{Gate, Incoming, Network, NetworkThread, Threads};
use ottla_records::LogId;
use ottla_storage::{Log, ReadError, StateStoreError};
use thiserror::Error;
use tokio::{
    sync::{Mutex, Notify, mpsc, oneshot},
    task::JoinSet,
    time::sleep,
};

use crate::{
    access::{FilterPermissions, Identity},
    connection,
    figures::Figures,
    hub::{Hub, Will, split_key},
    index::Index,
    journal::{self, LogEnds, LogIds},
    memory::{Memory, Use},
    outbox::Outbox,
    record::Origin,
    route_history::RouteHistory,
    routes::Routes,
    standby::{Handover, Standby},
    term::Term,
};

/// The interval of the hub's timed work.
const TICK: Duration = Duration::from_millis(250);
/// The settings of the journal. Small segments are compacted soon, so that a start reads little. A start must read it
/// within `delete.retention.ms`, or it could miss a removal.
const JOURNAL_SETTINGS: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "16777216"),
    ("min.cleanable.dirty.ratio", "0.5"),
    ("min.compaction.lag.ms", "0"),
    ("delete.retention.ms", "3600000"),
    ("compression.type", "producer"),
];

/// A bound socket for MQTT clients.
pub type Listener = ottla_network::Listener<ListenerSecurity>;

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

/// The calls of operators. Each run of the server takes its turn with them.
pub(crate) type Calls = Arc<Mutex<mpsc::Receiver<MqttCall>>>;

/// The MQTT server before its start.
pub struct Mqtt {
    config: MqttConfig,
    /// `None` in a cluster, where each takeover reads it.
    stored: Option<Stored>,
    calls: Calls,
}

/// The checked journal, and the routed logs at the same time.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) journal: Arc<Topic>,
    pub(crate) ids: LogIds,
    pub(crate) ends: LogEnds,
    /// The routes in the journal, and those of this run.
    pub(crate) saved_routes: Option<RouteHistory>,
    pub(crate) routes: Arc<RouteHistory>,
}

impl Mqtt {
    /// Creates the missing topics. A single broker also checks the stored sessions.
    #[boxed]
    pub async fn open(broker: &Arc<Broker>, config: MqttConfig) -> Result<Self, StartError> {
        let stored = if broker.capabilities().moves_shards {
            // Otherwise this fault would show only when another broker has failed.
            Index::check_directory(broker).map_err(|error| StartError::Index(error.to_string()))?;
            create_topics(broker, &config).await?;
            None
        } else {
            Some(Stored::read(broker, &config).await?)
        };
        let calls = Arc::new(Mutex::new(broker.operator().receive_mqtt_calls(config.routes.to_string())));
        Ok(Self { config, stored, calls })
    }

    /// Serves these listeners, on one of the network's threads. In a cluster, dropping the result stops the server.
    pub fn serve(self, network: &mut Network, listeners: Vec<Listener>) -> io::Result<Handover> {
        let (Self { config, stored, calls }, handover) = (self, Handover::default());
        if let Some(stored) = stored {
            network.add(listeners, Threads::One, move |network, mut incoming| async move {
                let server = Rc::new(Server::new(network, config, &stored, Rc::default()));
                // It fails only in a cluster.
                let _ = server.run(stored, calls, &mut incoming).await;
            })?;
        } else {
            let (gate, leaving) = (Gate::default(), handover.0.subscribe());
            network.add_behind(Some(&gate.clone()), listeners, Threads::One, move |network, incoming| {
                Standby { network, config, calls, gate, leaving, saved_topics: RefCell::default() }
                    .run(incoming)
            })?;
        }
        Ok(handover)
    }
}

impl Stored {
    /// The result is valid only if the broker leads the logs, also those of the saved routes.
    pub(crate) async fn read(broker: &Arc<Broker>, config: &MqttConfig) -> Result<Self, StartError> {
        let journal = create_topics(broker, config).await?;
        let (ids, saved_routes) = journal::check(broker.reader(), &journal.partitions[0]).await?;
        let routes = Arc::new(match saved_routes.clone() {
            Some(saved) => saved.continued_with(&config.routes, broker, &ids),
            None => RouteHistory::new((*config.routes).clone()),
        });
        let topics = broker.topics();
        let logs =
            routes.topics().into_iter().filter_map(|name| topics.named(name)).flat_map(|it| &it.partitions);
        let ends =
            LogEnds(Arc::new(logs.map(|log| (ids.of(log.id()), log.bounds().high_watermark)).collect()));
        Ok(Self { journal, ids, ends, saved_routes, routes })
    }
}

/// Creates the missing topics, and returns the journal.
async fn create_topics(broker: &Arc<Broker>, config: &MqttConfig) -> Result<Arc<Topic>, StartError> {
    // The former server may have known of newer partitions, permissions and schemas.
    broker.controller().catch_up().await?;
    for name in config.topics(broker) {
        if broker.topics().named(&name).is_none() {
            create_topic(broker, &name).await.map_err(|error| StartError::Topic(name.clone(), error))?;
        }
    }
    Ok(broker.controller().own_topic(MQTT_STATE_TOPIC, &JOURNAL_SETTINGS).await?)
}

/// Creates a topic of MQTT. With one partition, a session that is behind also gets all messages in their order.
pub(crate) async fn create_topic(broker: &Arc<Broker>, name: &str) -> Result<Arc<Topic>, CreateError> {
    broker.controller().get_or_create_with(name, Some(1)).await
}

impl fmt::Debug for Mqtt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mqtt").field("config", &self.config).finish_non_exhaustive()
    }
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
    pub(crate) logs: RefCell<SortedMap<LogId, Arc<dyn Log>>>,
    /// Signals that the follower has moved.
    pub(crate) progress: Notify,
    pub(crate) filter_permissions: RefCell<FilterPermissions>,
    pub(crate) figures: RefCell<Figures>,
    pub(crate) memory: Memory,
    /// The largest packet of a client.
    pub(crate) packet_bytes_max: usize,
    /// The longest life of a session without a connection, in seconds.
    pub(crate) expiry_max: u32,
}

impl Server {
    pub(crate) fn new(
        network: NetworkThread,
        config: MqttConfig,
        Stored { journal, ids, routes, .. }: &Stored,
        term: Rc<Term>,
    ) -> Self {
        let (broker, settings) = (network.handle.broker(), network.handle.broker().settings());
        let memory = Memory::new(settings.memory.mqtt);
        let packet_bytes_max =
            settings.mqtt.packet_bytes_max.min(settings.batch_bytes_max as usize).min(memory.plan().packet);
        if packet_bytes_max < settings.mqtt.packet_bytes_max
            && settings.given("mqtt.max.packet.bytes").is_some()
        {
            let needed = (settings.mqtt.packet_bytes_max * 32).div_ceil(1 << 20);
            // No condition: nothing fails until such a packet arrives, and its refusal raises one.
            tracing::warn!(
                "MQTT packets may have only {packet_bytes_max} bytes: this mqtt.max.packet.bytes needs a memory.budget of {needed}MiB"
            );
        }
        Self {
            config,
            journal: journal.clone(),
            route_history: routes.clone(),
            hub: Self::new_hub(broker, &memory).into(),
            index: Index::default(),
            indexed: Notify::new(),
            filter_permissions: FilterPermissions::new(broker, &memory).into(),
            figures: RefCell::default(),
            outbox: Outbox::new(network.handle.clone(), ids.clone(), term.clone()),
            ids: ids.clone(),
            term,
            logs: RefCell::default(),
            progress: Notify::new(),
            memory,
            packet_bytes_max,
            expiry_max: u32::try_from(settings.mqtt.session_expiry_max.as_secs()).unwrap_or(u32::MAX),
            network,
        }
    }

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

    pub(crate) fn broker(&self) -> &Arc<Broker> {
        self.network.handle.broker()
    }

    /// If one of the server's own tasks panics, this ends too. The broker's health check then fails.
    pub(crate) async fn run(
        self: Rc<Self>,
        Stored { ends, saved_routes, .. }: Stored,
        calls: Calls,
        incoming: &mut Incoming<ListenerSecurity>,
    ) -> Result<(), Box<dyn error::Error>> {
        let mut tasks = JoinSet::new();
        self.spawn(&mut tasks, async |server| server.outbox.run().await);
        self.spawn(&mut tasks, async |server| server.outbox.compress().await);
        let _cache = self.memory.charge(Use::Index, self.memory.plan().index_cache);
        let mut stopping = self.network.stopping.clone();
        let publishers = tokio::select! {
            biased;
            publishers = self.restore(&ends) => publishers?,
            _ = stopping.wait_for(|stop| *stop) => return Ok(()),
        };
        self.spawn(&mut tasks, async |server| server.keep_index().await);
        self.hub.borrow_mut().unsaved_routes = (saved_routes.as_ref() != Some(&self.route_history))
            .then(|| journal::format::encode_routes(&self.route_history));
        self.replay(publishers, &ends).await;
        tokio::select! {
            biased;
            () = self.confirm_routes(saved_routes.as_ref()) => {}
            _ = stopping.wait_for(|stop| *stop) => return Ok(()),
        }
        let (stop, stopped) = oneshot::channel::<()>();
        self.spawn(&mut tasks, async |server| server.keep_journal(async { drop(stopped.await) }).await);
        self.spawn(&mut tasks, async |server| server.follow().await);
        self.spawn(&mut tasks, async |server| server.refill().await);
        self.spawn(&mut tasks, async |server| server.keep_deadlines().await);
        self.spawn(&mut tasks, async |server| server.keep_figures().await);
        self.spawn(&mut tasks, async move |server| server.answer_calls(&mut *calls.lock().await).await);
        self.spawn(&mut tasks, async |server| {
            loop {
                server.hub.borrow_mut().tick();
                server.broker().metrics().mqtt.retained.set(server.index.summary().retained);
                server.publish_wills();
                server.create_events_topic().await;
                if !server.hub.borrow().due_wills.is_empty() {
                    server.hub.borrow().changes.wanted.notify_one();
                }
                sleep(TICK).await;
            }
        });
        tokio::select! {
            () = self.serve_clients(incoming) => drop(stop),
            _ = tasks.join_next() => return Ok(()),
        }
        // Only the journal ends by itself.
        tasks.join_next().await;
        Ok(())
    }

    async fn serve_clients(self: &Rc<Self>, incoming: &mut Incoming<ListenerSecurity>) {
        // Each connection holds a sender: the channel closes when the last connection has ended.
        let (alive, mut ended) = mpsc::channel::<()>(1);
        let (active, mut stopping) = (&self.broker().metrics().mqtt.active, self.network.stopping.clone());
        active.set(1);
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stopping.wait_for(|stop| *stop) => break,
                Some(accepted) = incoming.next() => accepted,
            };
            spawn_local(connection::serve(self.clone(), Box::new(accepted), alive.clone()));
        }
        active.set(0);
        self.hub.borrow().dismiss_all(Reason::SERVER_SHUTTING_DOWN, "the broker is stopping");
        drop(alive);
        ended.recv().await;
    }

    fn spawn(self: &Rc<Self>, tasks: &mut JoinSet<()>, work: impl AsyncFnOnce(&Self) + 'static) {
        let server = self.clone();
        let task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(async move { work(&server).await });
        tasks.spawn_local(task);
    }

    /// Publishes the wills and events that are due. Call it after each change that can end a connection or a session, so that a will
    /// comes before the messages of the client's next connection.
    pub(crate) fn publish_wills(&self) {
        // The next server finds the wills in the journal.
        if self.term.is_over() {
            return;
        }
        let hub = &mut *self.hub.borrow_mut();
        hub.events
            .iter_mut()
            .filter(|events| !events.is_empty())
            .for_each(|events| self.publish_events(events));
        for will in std::mem::take(&mut hub.due_wills) {
            if !self.may_publish_will(&will) {
                // No condition: the operator has taken the permission away on purpose.
                self.broker().notices().failed("publishing a will", &"its client has lost the permission");
                continue;
            }
            let (name, key) = self.config.routes.topic_and_key(&will.topic);
            let Some(topic) = self.broker().topics().named(name).cloned() else {
                hub.due_wills.extend(will.is_promised().then_some(will));
                continue;
            };
            if let Err(error) = topic.check_writable() {
                self.report_will_without_topic(name, &error);
                continue;
            }
            match self.outbox.publish(&topic, &key, &will.message(), Origin::default()) {
                Ok(commit) => {
                    hub.changes.wills.push((will, commit));
                    hub.changes.wanted.notify_one();
                }
                Err(error) => error.report(self.broker(), name, "an MQTT will"),
            }
        }
    }

    fn report_will_without_topic(&self, topic: &str, error: &dyn fmt::Display) {
        let why = format_args!("an MQTT will is dropped: {error}");
        self.broker().refused().report_refused(Refused::new(topic, RefusedFor::Topic, 1), &why);
    }

    fn may_publish_will(&self, will: &Will) -> bool {
        will.owner.as_ref().is_none_or(|(key, peer)| {
            let (user, client_id) = split_key(key);
            self.may_publish(&Identity::new(user, client_id, *peer), &will.topic)
        })
    }

    /// The same as [`publish_wills`](Self::publish_wills), but first creates their topics again if those were deleted. It fails only if the storage does.
    pub(crate) async fn publish_all_wills(&self) -> Result<(), CreateError> {
        while !self.term.is_over() {
            self.publish_wills();
            let topic_of = |will: &Will| self.config.routes.topic_of(&will.topic);
            let Some(name) = self.hub.borrow().due_wills.first().map(topic_of) else { return Ok(()) };
            match create_topic(self.broker(), name).await {
                Ok(_) => {}
                Err(error @ CreateError::Store(_)) => return Err(error),
                Err(error) => {
                    self.report_will_without_topic(name, &error);
                    self.hub.borrow_mut().due_wills.retain(|will| topic_of(will) != name);
                }
            }
        }
        Ok(())
    }
}
