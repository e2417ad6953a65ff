//! Starts the MQTT server of `ottla serve`.

use std::{net::SocketAddr, sync::Arc};

use ottla_mqtt::{Listener, ListenerSecurity, Mqtt, MqttConfig};
use ottla_network::Network;

use crate::{config::Config, listen, listener_security, serve::ServeError};

/// The bound sockets for MQTT.
pub struct MqttListeners {
    listeners: Vec<Listener>,
    /// The addresses, for the start output.
    pub shown: Vec<MqttAddress>,
}

/// An address for MQTT clients.
pub struct MqttAddress {
    /// The bound address.
    pub address: SocketAddr,
    /// Whether it has TLS.
    pub has_tls: bool,
    /// Whether clients need a password.
    pub requires_password: bool,
    /// Whether they need a password or a certificate.
    pub authenticates: bool,
}

impl MqttListeners {
    /// Binds the addresses, and reads their certificates.
    pub fn bind(config: &Config) -> Result<Self, ServeError> {
        let bound = listen::listen(&config.mqtt.listeners).map_err(|error| match error {
            ServeError::Listen(address, error) => ServeError::ListenMqtt(address, error),
            other => other,
        })?;
        let (mut listeners, mut shown) = (Vec::new(), Vec::new());
        for (index, socket) in bound {
            let wanted = &config.mqtt.listeners[index];
            let settings = listener_security::own_settings(config, wanted)?;
            let tls = listener_security::tls(config, wanted, &settings)?;
            let (has_tls, requires_password) = (tls.is_some(), wanted.protocol.sasl);
            let authenticates = listener_security::authenticates(wanted, &settings);
            let address = socket.local_addr().map_err(ServeError::System)?;
            shown.push(MqttAddress { address, has_tls, requires_password, authenticates });
            let failure_delay = settings.failed_authentication_delay;
            let security = ListenerSecurity { name: wanted.name.clone(), requires_password, failure_delay };
            listeners.push(Listener { socket, tls, security: Arc::new(security) });
        }
        Ok(Self { listeners, shown })
    }

    /// Reads the stored sessions, and adds MQTT to the network. Without a listener, it does nothing.
    pub async fn serve(&mut self, config: &Config, network: &mut Network) -> Result<(), ServeError> {
        if self.listeners.is_empty() {
            return Ok(());
        }
        let mqtt = Mqtt::open(network.broker(), MqttConfig::new(config.mqtt.routes.clone())).await?;
        mqtt.serve(network, std::mem::take(&mut self.listeners)).map_err(ServeError::System)
    }
}
