//! The addresses on which the broker listens, and those that it advertises.
//!
//! An address can have the name of its listener before it, as in Kafka: `SASL_SSL://0.0.0.0:9093`. The name is that of a
//! protocol, unless `listener.security.protocol.map` gives the listener another one.

use std::{
    collections::HashSet,
    fmt,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use ottla_engine::settings::BrokerSettings;

use super::{
    ConfigError, Host, Placed,
    address::{AddressError, HostPort},
};

/// The default port of Kafka clients.
const DEFAULT_PORT: u16 = 9092;

/// How clients connect to a listener.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Protocol {
    /// Whether they use TLS.
    pub tls: bool,
    /// Whether they authenticate by SASL.
    pub sasl: bool,
}

impl Protocol {
    /// Kafka's names.
    const ALL: [(&str, Self); 4] = [
        ("PLAINTEXT", Self { tls: false, sasl: false }),
        ("SSL", Self { tls: true, sasl: false }),
        ("SASL_PLAINTEXT", Self { tls: false, sasl: true }),
        ("SASL_SSL", Self { tls: true, sasl: true }),
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, it)| *it == self).map_or("", |(name, _)| name)
    }

    /// The protocol of a listener: the one that the map gives it, or else the one that it is named after.
    pub fn of_listener(name: &str, map: &str) -> Option<Self> {
        let mapped = map.split(',').filter_map(|pair| pair.split_once(':'));
        let mapped = mapped.map(|(listener, protocol)| (listener.trim(), protocol.trim()));
        let protocol =
            mapped.filter(|(listener, _)| listener.eq_ignore_ascii_case(name)).map(|(_, it)| it).next_back();
        let protocol = protocol.unwrap_or(name);
        Self::ALL
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(protocol))
            .map(|(_, protocol)| *protocol)
    }
}

/// An address to listen on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listener {
    /// The address. Port 0 selects a free port.
    pub address: SocketAddr,
    /// Whether the broker also starts if the host does not have this address. This is so for the default
    /// `[::1]:9092`, and for `[::]` beside `0.0.0.0`, because not every host has IPv6. A port that is in use is
    /// always an error.
    pub optional: bool,
    pub name: String,
    /// How clients connect to it.
    pub protocol: Protocol,
}

impl Listener {
    /// A listener for everybody, without TLS.
    pub fn plain(address: SocketAddr, optional: bool) -> Self {
        let (name, protocol) = Protocol::ALL[0];
        Self { address, optional, name: name.into(), protocol }
    }

    /// Whether its clients must authenticate. `settings` are its own.
    pub(crate) fn authenticates(&self, settings: &BrokerSettings) -> bool {
        self.protocol.sasl || (self.protocol.tls && settings.client_certificates == "required")
    }
}

/// An address that clients are told to connect to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Advertised {
    /// The listener whose clients are told. `None` means those of all listeners that have no address of their own.
    pub listener: Option<String>,
    pub address: HostPort,
}

impl fmt::Display for Advertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.listener {
            Some(listener) => write!(f, "{listener}://{}", self.address),
            None => self.address.fmt(f),
        }
    }
}

/// Splits the name of a listener off an address.
fn split(text: &str) -> (Option<&str>, &str) {
    match text.trim().split_once("://") {
        Some((name, address)) => (Some(name), address),
        None => (None, text.trim()),
    }
}

/// The listeners without any configuration.
pub fn default_listeners() -> Vec<Listener> {
    vec![
        Listener::plain((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into(), false),
        Listener::plain((Ipv6Addr::LOCALHOST, DEFAULT_PORT).into(), true),
    ]
}

/// Resolves the given addresses.
///
/// # Errors
/// [`ConfigError`] if an address is invalid, its host is unknown, or its listener has no protocol.
pub fn listeners(
    listen: &[Placed<String>],
    settings: &BrokerSettings,
    machine: &impl Host,
) -> Result<Vec<Listener>, ConfigError> {
    let map = settings.given("listener.security.protocol.map").map(ToString::to_string).unwrap_or_default();
    let mut listeners = Vec::new();
    let mut seen = HashSet::new();
    for Placed { value, place } in listen {
        let (name, address) = split(value);
        let name = name.unwrap_or("PLAINTEXT");
        let protocol = Protocol::of_listener(name, &map).ok_or_else(|| {
            let fault = format!(
                "the listener {name:?} has no protocol: name it after one of PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL, \
                 or set listener.security.protocol.map to {name}:SASL_SSL, for example"
            );
            ConfigError::new(place.clone(), fault)
        })?;
        // Without a host, a named listener is on every interface, as in Kafka.
        let every: Vec<String> = match address.strip_prefix(':') {
            Some(port) if value.contains("://") => vec![format!("0.0.0.0:{port}"), format!("[::]:{port}")],
            _ => vec![address.to_owned()],
        };
        for address in every {
            let host = address.parse::<HostPort>().map_err(|error| ConfigError::new(place.clone(), error))?;
            let addresses = match machine.addresses(&host) {
                Ok(addresses) if addresses.is_empty() => Err("it has no address".to_owned()),
                other => other.map_err(|error| error.to_string()),
            };
            let addresses = addresses.map_err(|error| {
                let fault = format!("cannot resolve {}: {error}", host.host);
                ConfigError { is_unresolved: true, ..ConfigError::new(place.clone(), fault) }
            })?;
            for address in addresses {
                // A name may resolve to the same address twice. Port 0 is different: each use selects another
                // free port.
                if seen.insert(address) || address.port() == 0 {
                    listeners.push(Listener { address, optional: false, name: name.into(), protocol });
                } else if let Some(other) =
                    listeners.iter().find(|it| it.address == address && it.name != name)
                {
                    let fault =
                        format!("the listeners {} and {name} have the same address, {address}", other.name);
                    return Err(ConfigError::new(place.clone(), fault));
                }
            }
        }
    }
    for listener in &mut listeners {
        let address = listener.address;
        let every_ipv4 = (Ipv4Addr::UNSPECIFIED, address.port()).into();
        listener.optional = address.ip() == Ipv6Addr::UNSPECIFIED && seen.contains(&every_ipv4);
    }
    Ok(listeners)
}

/// Reads the addresses to advertise, which are separated by commas.
///
/// # Errors
/// [`ConfigError`] if an address is invalid, or if no listener has the name before it.
pub fn advertised(given: Placed<String>, listeners: &[Listener]) -> Result<Vec<Advertised>, ConfigError> {
    let read = |text: &str| -> Result<Advertised, String> {
        let (listener, address) = split(text);
        let address = address.parse::<HostPort>().map_err(|error: AddressError| error.to_string())?;
        address.check_reachable().map_err(|error| error.to_string())?;
        if let Some(name) = listener
            && !listeners.iter().any(|listener| listener.name.eq_ignore_ascii_case(name))
        {
            return Err(format!(
                "there is no listener {name:?} in `listen`, or in a --listen that replaces it"
            ));
        }
        if listener.is_none()
            && let Some(other) = listeners.iter().find(|it| it.protocol != listeners[0].protocol)
        {
            return Err(format!(
                "the listeners have different protocols, so name the one that is meant: {}://{address}",
                other.name
            ));
        }
        Ok(Advertised { listener: listener.map(str::to_owned), address })
    };
    given
        .value
        .split(',')
        .map(read)
        .collect::<Result<_, _>>()
        .map_err(|fault| ConfigError::new(given.place, fault))
}

/// Splits `listener.name.LISTENER.SETTING`. Kafka also allows a mechanism before the setting. Here the
/// value then counts for all mechanisms of the listener.
pub fn of_listener(name: &str) -> Option<(&str, &str)> {
    let (listener, own) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let mechanisms = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer."];
    Some((listener, mechanisms.iter().find_map(|it| own.strip_prefix(it)).unwrap_or(own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_have_the_protocol_that_they_are_named_after_or_mapped_to() {
        let map = "INTERNAL:PLAINTEXT, external:SASL_SSL,SSL:SASL_SSL";
        let tls = true;
        let sasl = true;
        for (name, expected) in [
            ("PLAINTEXT", Some(Protocol { tls: false, sasl: false })),
            ("sasl_plaintext", Some(Protocol { tls: false, sasl })),
            ("internal", Some(Protocol { tls: false, sasl: false })),
            ("EXTERNAL", Some(Protocol { tls, sasl })),
            ("SSL", Some(Protocol { tls, sasl })),
            ("OTHER", None),
        ] {
            assert_eq!(Protocol::of_listener(name, map), expected, "{name}");
        }
    }
}
