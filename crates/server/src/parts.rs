//! The parts of a server that a program or a test can supply, in place of those that the configuration describes.

use std::{net::TcpListener, sync::Arc};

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
    #[doc(hidden)]
    pub host: Option<SimHost>,
}

/// Bound sockets, with their security.
#[derive(Debug)]
pub struct Listeners {
    /// There must be at least one.
    pub kafka: Vec<(TcpListener, Secured)>,
    pub mqtt: Vec<(ottla_mqtt::Listener, MqttAddress)>,
}

impl Listeners {
    /// Binds the configured addresses, and starts the tasks that renew their certificates.
    pub(crate) fn bind(
        config: &Config,
        clock: &Arc<dyn Clock>,
        conditions: &Conditions,
    ) -> Result<Self, Error> {
        let secured = listener_security::secure_all(config, clock, conditions)?;
        let bound = listen::listen(&config.listeners)?.into_iter();
        let kafka = bound.map(|(index, socket)| (socket, secured[index].clone())).collect();
        Ok(Self { kafka, mqtt: mqtt::bind(config, conditions)? })
    }
}
