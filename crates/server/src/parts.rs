//! The parts of a server that the binary or a test can supply, in place of those that the configuration describes.

use std::{
    net::{SocketAddr, TcpListener},
    sync::Arc,
};

use ottla_engine::LogLevels;
use ottla_kafka::Patience;
use ottla_mqtt::MqttConfig;
use ottla_storage::{Clock, Random, Storage, conditions::Conditions};
use ottla_storage_sim::SimHost;

use crate::{Error, MqttAddress, Secured, config::Config, listen, listener_security, mqtt};

/// Replacements for parts of a server. The default replaces nothing.
#[derive(Default)]
pub struct Parts {
    /// Replaces the data directory or the cluster. The server closes it, but does not hear of its faults.
    pub storage: Option<Box<dyn Storage>>,
    /// Replaces the configured listeners of Kafka and MQTT.
    pub listeners: Option<Listeners>,
    pub clock: Option<Arc<dyn Clock>>,
    pub random: Option<Arc<dyn Random>>,
    /// Lets admin clients change the levels of the program's log.
    pub log_levels: Option<Arc<dyn LogLevels>>,
    /// Runs on the server's thread when the storage is open, before any client is served.
    pub before_serving: Option<Box<dyn FnOnce() + Send>>,
    /// Replaces `num.network.threads`.
    pub network_threads: Option<usize>,
    /// How long to wait for slow clients.
    pub patience: Patience,
    /// Replaces the configured routes of MQTT.
    pub mqtt: Option<MqttConfig>,
    /// Replaces the data directory with a process in a cluster in memory.
    pub host: Option<SimHost>,
}

/// Bound sockets, with their security.
#[derive(Debug)]
pub struct Listeners {
    /// There must be at least one.
    pub kafka: Vec<(TcpListener, Secured)>,
    pub mqtt: Vec<(ottla_mqtt::Listener, MqttAddress)>,
}

/// The listeners before the storage is open.
pub(crate) enum EarlyListeners {
    Bound(Listeners),
    /// With `bucket.failover`, the start may wait for days. Clients and load balancers must not reach this broker meanwhile.
    Unbound(Vec<Secured>),
}

impl EarlyListeners {
    /// Binds the configured addresses unless the start may wait, and starts the tasks that renew their certificates.
    pub(crate) fn of(
        config: &Config,
        clock: &Arc<dyn Clock>,
        conditions: &Conditions,
    ) -> Result<Self, Error> {
        let unbound = Self::Unbound(listener_security::secure_all(config, clock, conditions)?);
        if config.settings.bucket.fails_over {
            Ok(unbound)
        } else {
            unbound.bind(config, conditions).map(Self::Bound)
        }
    }

    pub(crate) fn kafka(&self, config: &Config) -> Result<Vec<(SocketAddr, Secured)>, Error> {
        match self {
            Self::Bound(listeners) => listeners.kafka_addresses(),
            Self::Unbound(secured) => {
                Ok(config.listeners.iter().map(|it| it.address).zip(secured.clone()).collect())
            }
        }
    }

    /// Whether any listener of MQTT authenticates.
    pub(crate) fn mqtt_authenticates(&self, config: &Config) -> Result<bool, Error> {
        match self {
            Self::Bound(listeners) => Ok(listeners.mqtt.iter().any(|it| it.1.authenticates)),
            Self::Unbound(_) => config.mqtt.listeners.iter().try_fold(false, |any, wanted| {
                Ok(wanted.authenticates(&listener_security::own_settings(config, wanted)?) || any)
            }),
        }
    }

    pub(crate) fn bind(self, config: &Config, conditions: &Conditions) -> Result<Listeners, Error> {
        let secured = match self {
            Self::Bound(listeners) => return Ok(listeners),
            Self::Unbound(secured) => secured,
        };
        let bound = listen::listen(&config.listeners)?.into_iter();
        let kafka = bound.map(|(index, socket)| (socket, secured[index].clone())).collect();
        Ok(Listeners { kafka, mqtt: mqtt::bind(config, conditions)? })
    }
}

impl Listeners {
    pub(crate) fn kafka_addresses(&self) -> Result<Vec<(SocketAddr, Secured)>, Error> {
        let described =
            |(socket, secured): &(TcpListener, Secured)| Ok((socket.local_addr()?, secured.clone()));
        self.kafka.iter().map(described).collect::<Result<_, _>>().map_err(Error::System)
    }
}
