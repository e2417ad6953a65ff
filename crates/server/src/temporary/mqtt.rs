//! One address for the MQTT clients of a temporary cluster, as a load balancer gives it to a real one.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use ottla_engine::{Broker, diagnostics::metrics::MqttMetrics};
use parking_lot::Mutex;

use super::site::until;
use crate::{Error, config::Config, listen::listen, mqtt::own_error};

type Target = (Arc<MqttMetrics>, SocketAddr);

/// The running brokers with MQTT, by their ids.
#[derive(Clone, Default)]
pub(super) struct MqttBrokers(Arc<Mutex<BTreeMap<i32, Target>>>);

impl MqttBrokers {
    pub(super) fn set(&self, id: i32, running: Option<(&Arc<Broker>, SocketAddr)>) {
        let mut all = self.0.lock();
        all.remove(&id);
        all.extend(running.map(|(broker, address)| (id, (broker.metrics().mqtt.clone(), address))));
    }

    /// Serves the configured address until the runtime ends, and returns it. During a takeover, new clients wait.
    pub(super) async fn serve(&self, config: &Config) -> Result<Option<SocketAddr>, Error> {
        self.active().await?;
        let mut first = None;
        for (_, socket) in listen(&config.mqtt.listeners).map_err(own_error)? {
            first.get_or_insert(socket.local_addr().map_err(Error::System)?);
            let brokers = self.clone();
            let choose = move || {
                let brokers = brokers.clone();
                async move { brokers.active().await.ok() }
            };
            ottla_faults::balance(socket, choose).map_err(Error::System)?;
        }
        Ok(first)
    }

    async fn active(&self) -> Result<SocketAddr, Error> {
        let find = || self.0.lock().values().find(|(mqtt, _)| mqtt.active.get() > 0).map(|it| it.1);
        until("a broker to serve MQTT", find).await
    }
}
