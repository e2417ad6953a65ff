//! One run of the server: reads the stored state, and starts all tasks.

use std::{cell::RefCell, error, pin::Pin, rc::Rc, sync::Arc, time::Duration};

use ottla_engine::{Broker, MQTT_STATE_TOPIC, Topic, broker::operator::MqttCall};
use ottla_mqtt_protocol::Reason;
use ottla_network::{Incoming, NetworkThread};
use tokio::{
    sync::{Mutex, Notify, mpsc, oneshot},
    task::{JoinSet, spawn_local},
    time::sleep,
};

use crate::{
    connection, format,
    index::Index,
    journal::{self, LogEnds},
    memory::{Memory, Use},
    outbox::Outbox,
    permissions::FilterPermissions,
    record::LogIds,
    route_history::RouteHistory,
    server::{ListenerSecurity, MqttConfig, Server, StartError, create_topic},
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

/// The calls of operators. Each run of the server takes its turn with them.
pub(crate) type Calls = Arc<Mutex<mpsc::Receiver<MqttCall>>>;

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
pub(crate) async fn create_topics(
    broker: &Arc<Broker>,
    config: &MqttConfig,
) -> Result<Arc<Topic>, StartError> {
    // The former server may have known of newer partitions, permissions and schemas.
    broker.controller().catch_up().await?;
    for name in config.topics(broker) {
        if broker.topics().named(&name).is_none() {
            create_topic(broker, &name).await.map_err(|error| StartError::Topic(name.clone(), error))?;
        }
    }
    Ok(broker.controller().own_topic(MQTT_STATE_TOPIC, &JOURNAL_SETTINGS).await?)
}

impl Server {
    pub(crate) fn new(
        network: NetworkThread,
        config: MqttConfig,
        Stored { journal, ids, routes, .. }: &Stored,
        term: Rc<Term>,
    ) -> Self {
        let broker = network.handle.broker();
        let settings = network.handle.broker().settings();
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
            network,
        }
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
            .then(|| format::encode_routes(&self.route_history));
        self.replay(publishers, &ends).await;
        self.warn_of_missing_limits();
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
        self.spawn(&mut tasks, async |server| server.keep_awaited_records().await);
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
            biased;
            ended = self.end_removed_sessions() => if let Err(error) = ended {
                self.broker().failures().failed("ending MQTT sessions", &error);
            },
            _ = stopping.wait_for(|stop| *stop) => {}
            _ = tasks.join_next() => return Ok(()),
        }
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
        let active = &self.broker().metrics().mqtt.active;
        let mut stopping = self.network.stopping.clone();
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
}
