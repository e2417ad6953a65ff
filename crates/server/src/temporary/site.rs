//! All brokers of a temporary server: their start, their end, and what they share.

use std::{
    io, mem,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ottla_engine::Broker;
use ottla_faults::Rules;
use ottla_storage::SHARDS;
use ottla_storage_sim::SimCluster;
use tokio::{
    runtime::Handle,
    sync::{Mutex, watch},
    time::{Instant, sleep},
};

use super::{directory::Directory, member::Member, mqtt::MqttBrokers};
use crate::{
    Error,
    config::{
        Config, Flags,
        temporary::{self, FREE_PORT, Shape},
    },
};

/// How long the brokers may take to do something that takes seconds at most.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(2);

/// Where clients reach the brokers.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub brokers: Vec<(i32, SocketAddr)>,
    pub http: Option<SocketAddr>,
    pub mqtt: Option<SocketAddr>,
    pub registry: Option<SocketAddr>,
}

pub(super) struct Site {
    flags: Flags,
    shape: Shape,
    ids: Vec<i32>,
    runtime: Handle,
    /// A single broker has a directory until it ends.
    directory: parking_lot::Mutex<Option<Directory>>,
    pub cluster: Option<SimCluster>,
    /// `None` without faults.
    pub rules: Option<Rules>,
    /// Changes of the brokers take turns through this lock.
    pub members: Mutex<Vec<Member>>,
    /// The HTTP address of each broker that runs, by its id.
    pub consoles: parking_lot::Mutex<Vec<(i32, SocketAddr)>>,
    pub mqtt: MqttBrokers,
    pub is_disk_full: AtomicBool,
    pub has_failed: watch::Sender<bool>,
}

impl Site {
    pub(super) fn new(
        flags: Flags,
        shape: Shape,
        config: &Config,
        runtime: Handle,
    ) -> Result<Arc<Self>, Error> {
        let ids = Vec::from_iter((config.settings.node_id..=i32::MAX).take(shape.brokers));
        Ok(Arc::new(Self {
            directory: parking_lot::Mutex::new((shape.brokers == 1).then(Directory::create).transpose()?),
            cluster: (shape.brokers > 1).then(SimCluster::spreading_partitions),
            rules: shape.has_faults.then(|| Rules::new(ids.clone())),
            members: Mutex::default(),
            consoles: parking_lot::Mutex::default(),
            mqtt: MqttBrokers::default(),
            is_disk_full: AtomicBool::new(false),
            has_failed: watch::Sender::new(false),
            flags,
            shape,
            ids,
            runtime,
        }))
    }

    /// Runs work on the site's thread. It goes on if the caller gives up.
    pub(super) async fn run<T: Send + 'static, E: From<Error> + Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, E> {
        self.runtime.spawn(work).await.map_err(|error| Error::System(io::Error::other(error)))?
    }

    /// The configuration of a broker.
    pub(super) fn config(&self, id: i32) -> Result<Config, Error> {
        let mut config = temporary::load(&self.flags, self.shape)?;
        config.data = self.directory.lock().as_ref().map_or_else(PathBuf::new, Directory::data);
        if self.cluster.is_some() {
            // The configured port is in front of all brokers.
            config.mqtt.listeners.iter_mut().for_each(|it| it.address.set_port(0));
        }
        let id_text = id.to_string();
        let own = [
            (self.cluster.is_some(), "node.id", &*id_text),
            (self.cluster.is_some(), "cluster.bucket", "memory"),
            (self.shape.has_faults || id != self.ids[0], "http.listen", FREE_PORT),
            (id != self.ids[0], "registry.listen", "off"),
        ];
        for (_, name, value) in own.into_iter().filter(|(applies, ..)| *applies) {
            config.settings.apply(name, value).map_err(|error| config.fault("", name, error))?;
        }
        Ok(config)
    }

    pub(super) async fn start(self: Arc<Self>) -> Result<Addresses, Error> {
        let (mut members, mut addresses) = (self.members.lock().await, Addresses::default());
        for id in &self.ids {
            members.push(Member::new(*id, &self)?);
            let member = members.last_mut().expect("a member was added");
            let (kafka, mqtt) = member.start(&self).await?;
            addresses.brokers.push((*id, kafka));
            addresses.mqtt = addresses.mqtt.or(mqtt);
        }
        addresses.http = self.consoles.lock().iter().find(|(id, _)| *id == self.ids[0]).map(|it| it.1);
        addresses.registry = members.iter().find_map(|it| it.running()?.description().http.registry_address);
        self.settle(&members).await?;
        if self.cluster.is_some() && addresses.mqtt.is_some() {
            addresses.mqtt = self.mqtt.serve(&temporary::load(&self.flags, self.shape)?).await?;
        }
        Ok(addresses)
    }

    /// Waits until the running brokers of a cluster have shared out its partitions, so that a test sees no leader change by itself.
    pub(super) async fn settle(&self, members: &[Member]) -> Result<(), Error> {
        let brokers =
            Vec::from_iter(members.iter().filter_map(Member::running).map(|it| it.broker().clone()));
        match self.cluster {
            Some(_) => {
                until("the brokers to share out the partitions", || is_settled(&brokers).then_some(())).await
            }
            None => Ok(()),
        }
    }

    pub(super) async fn failed(&self) {
        let _ = self.has_failed.subscribe().wait_for(|has_failed| *has_failed).await;
    }

    /// Stops all brokers at the same time, and deletes the data. A second call does nothing.
    pub(super) async fn stop(self: Arc<Self>) -> Result<(), Error> {
        let mut members = self.members.lock().await;
        let ends = Vec::from_iter(mem::take(&mut *members).into_iter().map(|it| tokio::spawn(it.stop())));
        let mut result = Ok(());
        for end in ends {
            result =
                result.and(end.await.unwrap_or_else(|error| Err(Error::System(io::Error::other(error)))));
        }
        *self.directory.lock() = None;
        result
    }
}

fn is_settled(brokers: &[Arc<Broker>]) -> bool {
    let leaders =
        |broker: &Broker| Vec::from_iter(broker.ownership().view().leaders.iter().map(|leader| leader.node));
    let Some(first) = brokers.first().map(|broker| leaders(broker)) else { return true };
    let share = |broker: &Arc<Broker>| {
        let id = Some(broker.settings().node_id);
        first.iter().filter(|node| **node == id).count()
    };
    let is_ready = |broker: &Arc<Broker>| {
        broker.ownership().is_in_touch()
            && !broker.ownership().is_loading()
            && broker.ownership().view().nodes.len() == brokers.len()
            && leaders(broker) == first
            && broker.ownership().peers().has_its_shards()
    };
    brokers.iter().all(is_ready) && brokers.iter().map(share).sum::<usize>() == SHARDS
}

/// Waits until `find` has a result. `what` completes "waited for".
pub(super) async fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match find() {
            Some(found) => return Ok(found),
            None if began.elapsed() > PATIENCE => {
                return Err(Error::Stalled(format!("waited {} s in vain for {what}", PATIENCE.as_secs())));
            }
            None => sleep(POLL).await,
        }
    }
}
