//! Finds a keystore that no listener uses. Its operator probably believes that the broker has TLS.

use super::{Config, ConfigError, Host, Image, Listener, Placed, listeners::listeners};

const ADVICE: &str = "Set listen to SSL://HOST:PORT or SASL_SSL://HOST:PORT";

/// Says which setting has no effect, and where it was given.
fn find(config: &Config) -> Option<Placed<String>> {
    if config.listeners.iter().chain(&config.mqtt.listeners).any(|it| it.protocol.tls) {
        return None;
    }
    let has_value = |name: &&str| config.settings.given(name).is_some_and(|it| !it.to_string().is_empty());
    let name = ["ssl.keystore.location", "ssl.keystore.key"].into_iter().find(has_value)?;
    let value = format!("{name} has no effect, because no listener has TLS");
    Some(Placed { value, place: config.place(name)?.clone() })
}

pub(super) fn warning(config: &Config) -> Option<String> {
    find(config).map(|Placed { value, place }| format!("{place}: {value}. {ADVICE}"))
}

/// Refuses such a keystore if other machines can reach a listener whose protocol the operator has not named.
/// Only a start checks this, because other commands load the configuration without the broker's `--listen`.
///
/// # Errors
/// [`ConfigError`] with the place of the keystore.
pub fn check_keystore(config: &Config, machine: &impl Host) -> Result<(), ConfigError> {
    let Some((unused, place)) = find(config).zip(config.place("listen")) else { return Ok(()) };
    // The image that replaces Kafka's starts as Kafka does.
    let is_default = Image::is_default(place) && config.image.as_ref().is_some_and(|it| !it.replaces_kafka);
    let is_public = |it: &Listener| !it.address.ip().to_canonical().is_loopback();
    for address in config.listen.iter().filter(|it| is_default || !it.contains("://")) {
        let given = Placed { value: address.clone(), place: place.clone() };
        if listeners(&[given], &config.settings, machine)?.iter().any(is_public) {
            let fault =
                format!("{}. {ADVICE}, or to PLAINTEXT://HOST:PORT to allow clear text", unused.value);
            return Err(ConfigError::new(unused.place, fault));
        }
    }
    Ok(())
}
