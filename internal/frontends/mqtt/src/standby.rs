//! In a cluster, runs the server whenever this broker leads all of MQTT's logs.
//!
//! Each run begins like a start after a crash, and shares no state with the run before it.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    error::Error,
    future::pending,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{Broker, MQTT_REFUSED_TOPIC, MQTT_STATE_TOPIC, Topic};
use ottla_mqtt_protocol::Reason;
use ottla_network::{Gate, Incoming, NetworkThread};
use ottla_records::LogId;
use ottla_storage::{Cluster, Shard, conditions::catalogue::MQTT_DEVICES_MISSING};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    home,
    run::{Calls, Stored},
    server::{ListenerSecurity, MqttConfig, Server},
    term::Term,
};

/// How long a broker that stops may take for its last checkpoint.
const LAST_CHECKPOINT_MAX: Duration = Duration::from_secs(3);
/// After a takeover has failed, the broker leaves MQTT to the others for this long.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// The home waits this long instead, while another broker serves. Each of its attempts disconnects all clients.
const HOME_FAILURE_PAUSE: Duration = Duration::from_mins(10);
/// How long the listeners may take to open.
const OPENING_MAX: Duration = Duration::from_secs(5);

/// Stops the MQTT server of a cluster while its broker still has the shards.
#[derive(Debug, Default)]
pub struct Handover(pub(crate) watch::Sender<bool>);

impl Handover {
    /// Closes the connections and writes a checkpoint, so that the next broker repeats no message.
    pub async fn prepare(self) {
        self.0.send_replace(true);
        let _ = timeout(LAST_CHECKPOINT_MAX, self.0.closed()).await;
    }
}

pub(crate) struct Standby {
    pub(crate) network: NetworkThread,
    pub(crate) config: MqttConfig,
    pub(crate) calls: Calls,
    pub(crate) gate: Gate,
    /// The node id of the [home], if the cluster has one.
    pub(crate) home: Option<i32>,
    /// Becomes true before the broker leaves the cluster.
    pub(crate) leaving: watch::Receiver<bool>,
    /// The topics of the routes in the journal, when this broker last read it.
    pub(crate) saved_topics: RefCell<Vec<Arc<str>>>,
}

/// Why a run has ended.
enum End {
    TermOver,
    Leaving,
    Panicked,
}

impl Standby {
    /// Returns when the network stops, or if a task of the server has panicked.
    pub(crate) async fn run(self, mut incoming: Incoming<ListenerSecurity>) {
        let broker = self.broker().clone();
        let mut stopping = self.network.stopping.clone();
        let cluster = broker.ownership().peers();
        loop {
            let (term, mut appends) = tokio::select! {
                biased;
                () = self.leaves() => break,
                begun = self.until(cluster, || Term::begin(cluster, &self.offer_unless_home_does(cluster)?)) => begun,
                // The gate has closed behind this connection.
                Some(_) = incoming.next() => continue,
            };
            let term = Rc::new(term);
            let end = self.serve(cluster, &term, &mut incoming).await;
            // A log that has just moved is no fault of this broker.
            let end = end.or_else(|error| if term.is_over() { Ok(End::TermOver) } else { Err(error) });
            term.end();
            match end {
                Ok(End::TermOver) => {}
                Ok(End::Leaving) => break,
                Ok(End::Panicked) => return cluster.offer_together(&[]),
                Err(error) => {
                    broker.failures().failed("taking over MQTT", &error);
                    cluster.offer_together(&[]);
                    let refusing = async { while incoming.next().await.is_some() {} };
                    tokio::select! {
                        biased;
                        () = self.leaves() => break,
                        () = self.pause_after_failure(cluster) => {}
                        () = refusing => {}
                    }
                }
            }
            // The next run may have the same tenures, and must see all records of this one.
            appends.recv().await;
        }
        drop(self);
        let _ = stopping.wait_for(|stop| *stop).await;
    }

    /// Runs the server for one term.
    async fn serve(
        &self,
        cluster: &dyn Cluster,
        term: &Rc<Term>,
        incoming: &mut Incoming<ListenerSecurity>,
    ) -> Result<End, Box<dyn Error>> {
        let broker = self.broker();
        let adopt = || self.topics().iter().for_each(|topic| term.adopt(cluster, topic));
        let mut over = pin!(self.until(cluster, || {
            // The shards of a deleted topic stay too, because their move would end the term.
            self.offer(cluster, term.shards());
            adopt();
            term.is_over().then_some(())
        }));
        // Damage can keep a broker from serving a log of its shards. That log would look empty.
        let check_logs = || match self.logs().into_iter().find(|log| cluster.epoch_of_log(*log).is_none()) {
            Some(log) if term.shards().contains(&Shard::of_log(log)) => {
                Err("one of its partitions is not loaded")
            }
            _ => Ok(()),
        };
        let preparing = async {
            check_logs()?;
            let stored = Stored::read(broker, &self.config).await?;
            self.saved_topics
                .replace(stored.saved_routes.iter().flat_map(|it| it.topics()).cloned().collect());
            adopt();
            self.logs().into_iter().for_each(|log| term.require(log));
            if term.is_over() {
                return Err("the next offer must include more logs".into());
            }
            check_logs()?;
            timeout(OPENING_MAX, self.gate.open()).await.map_err(|_| "a listener does not open")?;
            Ok::<_, Box<dyn Error>>(stored)
        };
        let _closing = Closing(self);
        let stored = tokio::select! {
            biased;
            () = &mut over => return Ok(End::TermOver),
            () = self.leaves() => return Ok(End::Leaving),
            stored = preparing => stored?,
        };
        tracing::info!("this broker takes over MQTT");
        let (stop, stopping) = watch::channel(false);
        let network = NetworkThread { stopping, ..self.network.clone() };
        let server = Rc::new(Server::new(network, self.config.clone(), &stored, term.clone()));
        let is_going_home = Cell::new(false);
        let stop_when_due = async {
            tokio::select! {
                biased;
                () = self.leaves() => {}
                () = self.until(cluster, || self.home_offers(cluster).then_some(())) => is_going_home.set(true),
                () = self.await_devices() => {}
            }
            self.gate.close();
            stop.send_replace(true);
            if is_going_home.get() { sleep(LAST_CHECKPOINT_MAX).await } else { pending().await }
        };
        let end = tokio::select! {
            biased;
            () = over => End::TermOver,
            // Another broker can delete it at a moment when no offer is accepted.
            () = self.until(cluster, || broker.topics().with_id(server.journal.id).is_none().then_some(())) => End::TermOver,
            () = stop_when_due => End::TermOver,
            outcome = server.clone().run(stored, self.calls.clone(), incoming) => {
                outcome?;
                if is_going_home.get() { End::TermOver } else if *stop.borrow() { End::Leaving } else { End::Panicked }
            }
        };
        tracing::info!("this broker no longer serves MQTT");
        term.end();
        stop.send_replace(true);
        server.outbox.close();
        server.hub.borrow().dismiss_all(Reason::SERVER_SHUTTING_DOWN, "the MQTT server moves; connect again");
        Ok(end)
    }

    fn offer_unless_home_does(&self, cluster: &dyn Cluster) -> Option<BTreeSet<Shard>> {
        if self.home_offers(cluster) {
            cluster.offer_together(&[]);
            return None;
        }
        self.offer(cluster, BTreeSet::new())
    }

    /// The home, if it is another broker.
    fn other_home(&self) -> Option<i32> {
        self.home.filter(|home| *home != self.broker().settings().node_id)
    }

    fn home_offers(&self, cluster: &dyn Cluster) -> bool {
        self.other_home().is_some_and(|home| cluster.offers_together(home))
    }

    /// Never returns.
    async fn await_devices(&self) {
        if let Some(home) = self.other_home() {
            home::await_devices(self.broker(), home).await;
        }
        pending().await
    }

    async fn pause_after_failure(&self, cluster: &dyn Cluster) {
        sleep(FAILURE_PAUSE).await;
        if self.home == Some(self.broker().settings().node_id) {
            let vacancy = self.until(cluster, || cluster.owner_of_together().is_none().then_some(()));
            let _ = timeout(HOME_FAILURE_PAUSE, vacancy).await;
        }
    }

    /// Offers to lead MQTT's logs, and these shards. Returns all shards of the offer if the cluster has chosen this broker.
    fn offer(&self, cluster: &dyn Cluster, mut shards: BTreeSet<Shard>) -> Option<BTreeSet<Shard>> {
        shards.extend(self.logs().into_iter().map(Shard::of_log).chain([Shard::ANCHOR]));
        cluster.offer_together(&Vec::from_iter(shards.iter().copied()));
        let is_chosen = cluster.owner_of_together() == Some(self.broker().settings().node_id);
        (is_chosen && self.broker().ownership().is_in_touch()).then_some(shards)
    }

    /// The topics that the server reads or writes.
    fn topics(&self) -> Vec<Arc<Topic>> {
        let topics = self.broker().topics();
        let mut names = self.config.topics(self.broker());
        names.extend_from_slice(&self.saved_topics.borrow());
        let names = names.iter().map(|name| &**name).chain([MQTT_STATE_TOPIC, MQTT_REFUSED_TOPIC]);
        names.filter_map(|name| topics.named(name).cloned()).collect()
    }

    fn logs(&self) -> Vec<LogId> {
        self.topics().iter().flat_map(|topic| &topic.partitions).map(|log| log.id()).collect()
    }

    /// Calls `find` after each change of the cluster or the topics, until it has a result.
    async fn until<T>(&self, cluster: &dyn Cluster, find: impl Fn() -> Option<T>) -> T {
        let mut views = cluster.changes();
        let mut topics = self.broker().catalog().topic_changes();
        loop {
            if let Some(found) = find() {
                return found;
            }
            tokio::select! {
                biased;
                _ = views.changed() => {}
                _ = topics.changed() => {}
            }
        }
    }

    async fn leaves(&self) {
        let _ = self.leaving.clone().wait_for(|leaves| *leaves).await;
    }

    fn broker(&self) -> &Arc<Broker> {
        self.network.handle.broker()
    }
}

/// Dropping it closes the listeners, and resets the gauges and the condition.
struct Closing<'a>(&'a Standby);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.gate.close();
        self.0.broker().conditions().set(&MQTT_DEVICES_MISSING, Vec::new());
        let it = &self.0.broker().metrics().mqtt;
        for gauge in [&it.active, &it.sessions, &it.subscriptions, &it.retained, &it.memory_bytes] {
            gauge.set(0);
        }
    }
}
