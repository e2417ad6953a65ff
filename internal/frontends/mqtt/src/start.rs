//! Opens the MQTT server, and gives it its listeners.

use std::{cell::RefCell, fmt, io, rc::Rc, sync::Arc};

use ottla_engine::Broker;
use ottla_network::{Gate, Network, Threads};
use tokio::sync::Mutex;

use crate::{
    home,
    index::Index,
    run::{Calls, Stored, create_topics},
    server::{ListenerSecurity, MqttConfig, Server, StartError},
    standby::{Handover, Standby},
};

/// A bound socket for MQTT clients.
pub type Listener = ottla_network::Listener<ListenerSecurity>;

/// The MQTT server before its start.
pub struct Mqtt {
    config: MqttConfig,
    /// `None` in a cluster, where each takeover reads it.
    stored: Option<Stored>,
    calls: Calls,
    home: Option<i32>,
}

impl Mqtt {
    /// Creates the missing topics. A single broker also checks the stored sessions.
    pub async fn open(broker: &Arc<Broker>, config: MqttConfig) -> Result<Self, StartError> {
        broker.env().mqtt_backlogs().expect(config.routes.topics().into_iter().cloned().collect());
        let mut home = None;
        let stored = if broker.capabilities().moves_shards {
            // Otherwise this fault would show only when another broker has failed.
            Index::check_directory(broker).map_err(|error| StartError::Index(error.to_string()))?;
            create_topics(broker, &config).await?;
            home = home::read(broker).await?;
            None
        } else {
            Some(Stored::read(broker, &config).await?)
        };
        let calls = Arc::new(Mutex::new(broker.operator().receive_mqtt_calls(config.routes.to_string())));
        Ok(Self { config, stored, calls, home })
    }

    /// Serves these listeners, on one of the network's threads. In a cluster, dropping the result stops the server.
    pub fn serve(self, network: &mut Network, listeners: Vec<Listener>) -> io::Result<Handover> {
        let Self { config, stored, calls, home } = self;
        let handover = Handover::default();
        if let Some(stored) = stored {
            network.add(listeners, Threads::One, move |network, mut incoming| async move {
                let server = Rc::new(Server::new(network, config, &stored, Rc::default()));
                // It fails only in a cluster.
                let _ = server.run(stored, calls, &mut incoming).await;
            })?;
        } else {
            let gate = Gate::default();
            let leaving = handover.0.subscribe();
            network.add_behind(Some(&gate.clone()), listeners, Threads::One, move |network, incoming| {
                Standby { network, config, calls, gate, home, leaving, saved_topics: RefCell::default() }
                    .run(incoming)
            })?;
        }
        Ok(handover)
    }
}

impl fmt::Debug for Mqtt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mqtt").field("config", &self.config).finish_non_exhaustive()
    }
}
