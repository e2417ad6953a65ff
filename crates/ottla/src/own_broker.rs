//! Tells the commands in a container how to reach its broker, from the configuration that `ottla health` reads too.
//!
//! The check of a move reaches the old broker in the same way. A command gets only secrets that its user can read anyway.

use std::{
    error::Error,
    net::{IpAddr, Ipv4Addr},
};

use ottla_cli::{own_broker::OwnBroker, terminal};
use ottla_engine::{ADMIN, ADMIN_PASSWORD, settings::BrokerSettings};
use ottla_server::{
    cluster,
    config::{self, Config, Flags, HostPort, Image, Listener, Machine},
    listen::dialled,
    listener_security::{known_certificates, own_settings},
};

const PROTOCOL: &str = "security.protocol";
/// The port that commands use outside a container.
const USUAL_PORT: u16 = 9092;

type Pair = (String, String);

/// The user's client properties. Later ones win.
#[derive(Clone, Copy)]
struct Given<'a>(&'a [(&'a str, &'a str)]);

impl<'a> Given<'a> {
    fn protocol(self) -> Option<&'a str> {
        self.0.iter().rfind(|(name, _)| *name == PROTOCOL).map(|(_, value)| value.trim())
    }

    fn has(self, prefixes: &[&str]) -> bool {
        self.0.iter().any(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)))
    }

    fn has_login(self) -> bool {
        self.has(&["sasl.username", "sasl.password", "sasl.jaas", "sasl.oauthbearer"])
    }
}

/// `None` outside the images, and if no listener fits.
pub fn find(given: &[(&str, &str)]) -> Option<OwnBroker> {
    Image::find(&Machine)?;
    read(Given(given)).unwrap_or_else(|error| {
        terminal::note(&format!(
            "ottla: warning: cannot use the configuration of this container's broker: {error}"
        ));
        None
    })
}

/// The client properties with which a command in the images logs in to its own broker.
pub fn configured_login() -> Option<[Pair; 2]> {
    Image::find(&Machine)?;
    login(&config::load(&Flags::default(), &Machine).ok()?)
}

/// The way to a listener for requests that need no login.
pub fn without_login(config: &Config, listener: &Listener) -> Result<OwnBroker, Box<dyn Error>> {
    let mut own = unsecured(config, listener);
    if listener.protocol.tls {
        own.properties.push((PROTOCOL.into(), "SSL".into()));
        add_certificates(&mut own, config, listener, Given(&[]))?;
    }
    Ok(own)
}

fn read(given: Given<'_>) -> Result<Option<OwnBroker>, Box<dyn Error>> {
    let config = config::load(&Flags::default(), &Machine)?;
    let Some(listener) = choose(&config, given) else { return Ok(None) };
    let mut own = unsecured(&config, listener);
    // A user who names the protocol has set up the security, and may be testing it.
    if given.protocol().is_some() {
        return Ok(Some(own));
    }
    let settings = own_settings(&config, listener)?;
    if listener.protocol.tls || listener.protocol.sasl {
        own.properties.push((PROTOCOL.into(), listener.protocol.name().into()));
    }
    if listener.protocol.sasl {
        own.properties.extend(mechanism(&settings).filter(|_| !given.has(&["sasl.mechanism"])));
        own.properties.extend(login(&config).filter(|_| !given.has_login()).into_iter().flatten());
    }
    if listener.protocol.tls {
        add_certificates(&mut own, &config, listener, given)?;
    }
    Ok(Some(own))
}

fn unsecured(config: &Config, listener: &Listener) -> OwnBroker {
    let address = dialled(listener.address);
    let is_localhost = address.ip() == Ipv4Addr::LOCALHOST || listener.address.ip().is_unspecified();
    OwnBroker {
        seed: if is_localhost { format!("localhost:{}", address.port()) } else { address.to_string() },
        address,
        advertised: config.advertised(listener).map(|it| (it.host.clone(), it.port)),
        properties: Vec::new(),
        certificates: Vec::new(),
    }
}

fn add_certificates(
    own: &mut OwnBroker,
    config: &Config,
    listener: &Listener,
    given: Given<'_>,
) -> Result<(), Box<dyn Error>> {
    let settings = own_settings(config, listener)?;
    own.certificates =
        known_certificates(&settings).map_err(|it| config.fault(&listener.name, it.setting, it.why))?;
    if settings.client_certificates == "required" && !given.has(&["ssl.key", "ssl.certificate"]) {
        own.properties.extend(client_certificate(&settings));
    }
    Ok(())
}

/// The listener on which a command most likely succeeds.
fn choose<'a>(config: &'a Config, given: Given<'_>) -> Option<&'a Listener> {
    let is_in_cluster = cluster::is_configured(config).unwrap_or(false);
    let can_log_in = given.has_login() || login(config).is_some();
    let is_loopback =
        |it: &HostPort| it.host == "localhost" || it.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let known = config.listeners.iter().filter(|it| !it.optional && it.address.port() != 0);
    let fitting =
        known.filter(|it| given.protocol().is_none_or(|name| name.eq_ignore_ascii_case(it.protocol.name())));
    fitting.min_by_key(|it| {
        let hides_other_brokers = is_in_cluster && config.advertised(it).is_some_and(is_loopback);
        let ignores_login = given.has_login() && !it.protocol.sasl;
        let effort = match (it.protocol.sasl, it.protocol.tls) {
            (false, false) => 0,
            (true, _) if can_log_in => 1,
            (false, true) => 2,
            (true, _) => 3,
        };
        (ignores_login, effort, hides_other_brokers, it.address.port() != USUAL_PORT)
    })
}

fn mechanism(settings: &BrokerSettings) -> Option<Pair> {
    let is_enabled = |name: &&str| settings.sasl_mechanisms.iter().any(|it| it == name);
    let name = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"].into_iter().find(is_enabled)?;
    Some(("sasl.mechanism".into(), name.into()))
}

fn login(config: &Config) -> Option<[Pair; 2]> {
    let password = config.settings.given(ADMIN_PASSWORD)?;
    Some([("sasl.username".into(), ADMIN.into()), ("sasl.password".into(), password.to_string())])
}

/// The command presents the broker's own certificate, as Kafka's brokers do to each other.
fn client_certificate(settings: &BrokerSettings) -> Vec<Pair> {
    let pair = |(setting, property): &(&str, &str)| {
        Some((
            (*property).to_owned(),
            settings.given(setting).map(ToString::to_string).filter(|it| !it.is_empty())?,
        ))
    };
    // In each row, the first setting that has a value counts.
    let rows: [&[(&str, &str)]; 4] = [
        &[
            ("ssl.keystore.key", "ssl.key.pem"),
            ("ssl.key.location", "ssl.key.location"),
            ("ssl.keystore.location", "ssl.key.location"),
        ],
        &[
            ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
            ("ssl.keystore.location", "ssl.certificate.location"),
        ],
        &[("ssl.keystore.password", "ssl.keystore.password")],
        &[("ssl.key.password", "ssl.key.password")],
    ];
    rows.iter().filter_map(|row| row.iter().find_map(pair)).collect()
}
