//! One broker of a temporary server, which can die and start again.
//!
//! A kill first cuts the broker off from its clients and its cluster, and then shuts it down. Nobody can tell that from a crash.

use std::{net::SocketAddr, sync::atomic::Ordering};

use ottla_storage_sim::{SimCluster, SimHost};
use tokio::task::JoinHandle;

use super::{ports::Ports, site::Site};
use crate::{Error, Parts, Server};

pub(super) struct Member {
    pub id: i32,
    /// `None` without faults. Clients then connect to the server itself.
    ports: Option<Ports>,
    mqtt: Option<SocketAddr>,
    /// `None` while it is killed.
    instance: Option<Instance>,
    /// The shutdowns of killed instances. In a cluster, each takes about a second.
    endings: Vec<JoinHandle<()>>,
}

/// One run of the broker. Dropping its server would block the thread that the shutdown needs, so it must be shut down.
struct Instance {
    server: Server,
    /// Its process in a cluster.
    host: Option<SimHost>,
    is_frozen: bool,
    /// Tells the site if the server fails.
    watcher: JoinHandle<()>,
}

impl Member {
    pub(super) fn new(id: i32, site: &Site) -> Result<Self, Error> {
        let ports = site.rules.clone().map(|rules| Ports::bind(&site.config(id)?, rules)).transpose()?;
        Ok(Self { id, ports, mqtt: None, instance: None, endings: Vec::new() })
    }

    /// Its server, unless it is killed.
    pub(super) fn alive(&self) -> Option<&Server> {
        self.instance.as_ref().map(|it| &it.server)
    }

    /// Its server, unless it is killed or frozen.
    pub(super) fn running(&self) -> Option<&Server> {
        self.instance.as_ref().filter(|it| !it.is_frozen).map(|it| &it.server)
    }

    /// Starts a new or killed broker. Returns its addresses for Kafka and MQTT.
    pub(super) async fn start(&mut self, site: &Site) -> Result<(SocketAddr, Option<SocketAddr>), Error> {
        let mut config = site.config(self.id)?;
        self.ports.iter().for_each(|ports| ports.move_behind(&mut config));
        let host = site.cluster.as_ref().map(SimCluster::host);
        let server = Server::start(config, Parts { host: host.clone(), ..Parts::default() }).await?;
        server.broker().storage().simulate_full_disk(site.is_disk_full.load(Ordering::SeqCst));
        let failed = server.failure();
        let has_failed = site.has_failed.clone();
        let watcher = tokio::spawn(async move {
            failed.await;
            has_failed.send_replace(true);
        });
        let server = &self.instance.insert(Instance { server, host, is_frozen: false, watcher }).server;
        let addresses = match &mut self.ports {
            Some(ports) => ports.open(server)?,
            None => (server.address(), server.mqtt_address()),
        };
        self.mqtt = addresses.1;
        self.update_addresses(site);
        Ok(addresses)
    }

    /// Kills the broker, unless it is dead already.
    pub(super) async fn kill(&mut self, site: &Site) {
        let Some(Instance { server, host, watcher, .. }) = self.instance.take() else { return };
        watcher.abort();
        self.update_addresses(site);
        if let Some(ports) = &mut self.ports {
            ports.close().await;
        }
        host.iter().for_each(SimHost::disconnect);
        let ending = async { drop(server.shutdown().await) };
        if host.is_some() {
            self.endings.retain(|ending| !ending.is_finished());
            self.endings.push(tokio::spawn(ending));
        } else {
            // A restart needs the directory.
            ending.await;
        }
    }

    /// Freezes or thaws the broker. Returns `false` if it is killed.
    pub(super) fn set_frozen(&mut self, is_frozen: bool, site: &Site) -> bool {
        let Some(instance) = &mut self.instance else { return false };
        instance.is_frozen = is_frozen;
        instance.host.iter().for_each(|host| host.set_frozen(is_frozen));
        self.ports.iter().for_each(|ports| ports.set_frozen(is_frozen));
        self.update_addresses(site);
        true
    }

    fn update_addresses(&self, site: &Site) {
        site.mqtt.set(self.id, self.running().map(Server::broker).zip(self.mqtt));
        let mut consoles = site.consoles.lock();
        consoles.retain(|(id, _)| *id != self.id);
        consoles.extend(self.running().and_then(Server::http_address).map(|address| (self.id, address)));
    }

    pub(super) async fn stop(mut self) -> Result<(), Error> {
        if let Some(ports) = &mut self.ports {
            ports.close().await;
        }
        let mut result = Ok(());
        if let Some(Instance { server, host, watcher, .. }) = self.instance {
            watcher.abort();
            host.iter().for_each(|host| host.set_frozen(false));
            result = server.shutdown().await;
        }
        for ending in self.endings {
            // A task that panicked has already reported that.
            let _ = ending.await;
        }
        result
    }
}
