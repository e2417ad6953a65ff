//! Binds the listeners of MQTT.

use std::{net::SocketAddr, sync::Arc};

use ottla_mqtt::{Listener, ListenerSecurity};
use ottla_storage::conditions::Conditions;

use crate::{Error, config::Config, listen, listener_security};

/// An address for MQTT clients.
#[derive(Debug)]
pub struct MqttAddress {
    pub address: SocketAddr,
    pub has_tls: bool,
    /// Whether clients need a password.
    pub requires_password: bool,
    /// Whether they need a password or a certificate.
    pub authenticates: bool,
}

/// Gives an error of binding the advice for MQTT.
pub(crate) fn own_error(error: Error) -> Error {
    match error {
        Error::Listen(address, error) => Error::ListenMqtt(address, error),
        other => other,
    }
}

/// Binds the addresses, and reads their certificates.
pub(crate) fn bind(config: &Config, conditions: &Conditions) -> Result<Vec<(Listener, MqttAddress)>, Error> {
    let bound = listen::listen(&config.mqtt.listeners).map_err(own_error)?;
    let mut listeners = Vec::new();
    for (index, socket) in bound {
        let wanted = &config.mqtt.listeners[index];
        let settings = listener_security::own_settings(config, wanted)?;
        let tls = listener_security::tls(config, wanted, &settings, conditions)?;
        let has_tls = tls.is_some();
        let requires_password = wanted.protocol.sasl;
        let authenticates = wanted.authenticates(&settings);
        let address = socket.local_addr().map_err(Error::System)?;
        let shown = MqttAddress { address, has_tls, requires_password, authenticates };
        let failure_delay = settings.failed_authentication_delay;
        let security = ListenerSecurity { name: wanted.name.clone(), requires_password, failure_delay };
        listeners.push((Listener { socket, tls, security: Arc::new(security) }, shown));
    }
    Ok(listeners)
}
