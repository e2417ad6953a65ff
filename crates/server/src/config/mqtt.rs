//! The listeners and routes of MQTT.

use std::collections::BTreeMap;

use ottla_engine::settings::BrokerSettings;
use ottla_mqtt::{Route, Routes};
use ottla_security::exposes_passwords;

use super::{Config, ConfigError, Host, Listener, Place, Placed, listeners};

/// The setting with the addresses.
pub const LISTEN: &str = "mqtt.listen";
/// The most routes. Each message is compared with all that come before its own.
const ROUTES_MAX: usize = 1000;

/// A table `[[mqtt.route]]` of the configuration file.
#[derive(Debug)]
pub struct DeclaredRoute {
    pub place: Place,
    /// Its keys, with their values.
    pub values: BTreeMap<String, String>,
    route: Route,
}

/// The configuration of MQTT.
#[derive(Debug)]
pub struct MqttConfig {
    /// The addresses to listen on. MQTT is off if there is none.
    pub listeners: Vec<Listener>,
    /// The routes from MQTT topics to Kafka topics.
    pub routes: Routes,
    /// The routes as they were given.
    pub declared: Vec<DeclaredRoute>,
}

impl DeclaredRoute {
    /// Checks a table.
    pub fn check(place: Place, values: Vec<(String, Placed<String>)>) -> Result<Self, ConfigError> {
        if let Some((key, given)) =
            values.iter().find(|(key, _)| !["filter", "topic", "key"].contains(&key.as_str()))
        {
            let fault = format!(
                "a route has filter, topic and key, but no {key:?}; settings belong above the first [table]"
            );
            return Err(ConfigError::new(given.place.clone(), fault));
        }
        let values = BTreeMap::from_iter(values.into_iter().map(|(key, given)| (key, given.value)));
        let Some((filter, topic)) = values.get("filter").zip(values.get("topic")) else {
            return Err(ConfigError::new(place, "a route needs a filter and a topic"));
        };
        match Route::new(filter, topic, values.get("key").map(String::as_str)) {
            Ok(route) => Ok(Self { place, values, route }),
            Err(error) => Err(ConfigError::new(place, error)),
        }
    }
}

impl MqttConfig {
    /// Resolves the addresses, and checks the settings. `places` tells where each setting was given.
    pub(super) fn resolve(
        settings: &BrokerSettings,
        declared: Vec<DeclaredRoute>,
        places: &BTreeMap<&str, Place>,
        machine: &impl Host,
    ) -> Result<Self, ConfigError> {
        let place = |name| places.get(name).cloned().unwrap_or(Place::Flag("--mqtt"));
        let is_mistaken = |address: &&String| match address.split_once("://") {
            Some((scheme, _)) => ["mqtt", "mqtts", "tcp", "ws", "wss"].contains(&scheme),
            None => !address.contains(':'),
        };
        if let Some(address) = settings.mqtt.listen.iter().find(is_mistaken) {
            let fault = format!(
                "invalid address {address:?}: write HOST:PORT, as in 127.0.0.1:1883, or SSL://HOST:PORT for TLS. Each address serves WebSocket too"
            );
            return Err(ConfigError::new(place(LISTEN), fault));
        }
        let addresses = settings
            .mqtt
            .listen
            .iter()
            .map(|address| Placed { value: address.clone(), place: place(LISTEN) });
        let listeners = listeners::listeners(&Vec::from_iter(addresses), settings, machine)?;
        if let Some(excess) = declared.get(ROUTES_MAX) {
            return Err(ConfigError::new(
                excess.place.clone(),
                format!("there may be at most {ROUTES_MAX} routes"),
            ));
        }
        let routes = Routes::new(declared.iter().map(|it| it.route.clone()).collect(), &settings.mqtt.topic);
        let routes =
            routes.map_err(|error| ConfigError::new(place("mqtt.topic"), format!("mqtt.topic: {error}")))?;
        routes.check_events_topic(&settings.mqtt.events_topic).map_err(|error| {
            ConfigError::new(place("mqtt.events.topic"), format!("mqtt.events.topic: {error}"))
        })?;
        Ok(Self { listeners, routes, declared })
    }
}

/// Refuses an address that would take passwords from other machines in clear text, unless it names its protocol.
/// A broker that checks permissions takes passwords on every MQTT listener.
pub(super) fn check_clear_text(config: &Config, machine: &impl Host) -> Result<(), ConfigError> {
    let Some(place) = config.place(LISTEN) else { return Ok(()) };
    let mut is_secured = config.settings.checks_permissions;
    for listener in config.listeners.iter().chain(&config.mqtt.listeners) {
        is_secured |= listener.authenticates(&config.settings_of(&listener.name)?);
    }
    let is_readable = |it: &Listener| exposes_passwords(it.address.ip(), it.protocol.tls);
    for address in config.settings.mqtt.listen.iter().filter(|it| is_secured && !it.contains("://")) {
        let given = Placed { value: address.clone(), place: place.clone() };
        if listeners::listeners(&[given], &config.settings, machine)?.iter().any(is_readable) {
            let fault = format!(
                "MQTT clients would send their passwords to {address} in clear text. Write SASL_SSL://HOST:8883 for TLS, \
                 or PLAINTEXT://{address} to allow clear text"
            );
            return Err(ConfigError::new(place.clone(), fault));
        }
    }
    Ok(())
}
