//! TLS and authentication of each listener, from the settings.

use std::{sync::Arc, time::Duration};

use ottla_engine::{rules::NameRules, settings::BrokerSettings};
use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_network::Tls;
use ottla_storage::Clock;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    certificates::{Certificates, Fault},
    config::{Config, ConfigError, Listener},
    tokens,
};

/// How often the files of certificates are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

const CLIENT_AUTH: &str = "ssl.client.auth";

/// The security of a listener.
#[derive(Clone, Debug)]
pub struct Secured {
    /// How clients authenticate.
    pub security: Arc<ListenerSecurity>,
    /// TLS, if the listener has it.
    pub tls: Option<Arc<Tls>>,
    /// Whether clients must authenticate. If they must on any listener, the broker checks permissions.
    pub authenticates: bool,
}

/// Reads the security of each listener, and starts the tasks that renew their certificates.
///
/// # Errors
/// [`ConfigError`] if a setting is missing or invalid, or if a file cannot be used.
pub fn secure_all(config: &Config, clock: &Arc<dyn Clock>) -> Result<Vec<Secured>, ConfigError> {
    let mut all: Vec<Secured> = Vec::new();
    for listener in &config.listeners {
        // A listener can have several addresses.
        let same = all.iter().find(|other| other.security.name == listener.name).cloned();
        all.push(same.map_or_else(|| secure(config, listener, clock), Ok)?);
    }
    Ok(all)
}

/// The settings that count for a listener.
pub fn own_settings(config: &Config, listener: &Listener) -> Result<BrokerSettings, ConfigError> {
    let Listener { name, protocol, .. } = listener;
    let mut settings = config.settings_of(name)?;
    // KIP-684: otherwise a setting that is meant for an SSL listener would lock out the clients with passwords.
    if protocol.tls
        && protocol.sasl
        && settings.client_certificates != "none"
        && config.own_place(name, CLIENT_AUTH).is_none()
    {
        let own = name.to_lowercase();
        tracing::warn!(
            "listener {name} has SASL, so it asks for certificates only with listener.name.{own}.{CLIENT_AUTH}"
        );
        settings.apply(CLIENT_AUTH, "none").map_err(|error| config.fault(name, CLIENT_AUTH, error))?;
    }
    Ok(settings)
}

/// The TLS of a listener, if it has any. `settings` are its own.
pub fn tls(
    config: &Config,
    listener: &Listener,
    settings: &BrokerSettings,
) -> Result<Option<Arc<Tls>>, ConfigError> {
    let tls = listener.protocol.tls.then(|| start_tls(&listener.name, settings));
    tls.transpose().map_err(|Fault { setting, why }| config.fault(&listener.name, setting, why))
}

/// Whether the clients of a listener must authenticate. `settings` are its own.
pub fn authenticates(Listener { protocol, .. }: &Listener, settings: &BrokerSettings) -> bool {
    protocol.sasl || (protocol.tls && settings.client_certificates == "required")
}

fn secure(config: &Config, listener: &Listener, clock: &Arc<dyn Clock>) -> Result<Secured, ConfigError> {
    let (Listener { name, protocol, .. }, settings) = (listener, own_settings(config, listener)?);
    let advertised = config.advertise.iter().find(|advertised| {
        advertised.listener.as_ref().is_some_and(|other| other.eq_ignore_ascii_case(name))
    });
    let mechanisms: Vec<_> = match protocol.sasl {
        true => settings.sasl_mechanisms.iter().filter_map(|name| SaslMechanism::named(name)).collect(),
        false => Vec::new(),
    };
    if protocol.sasl && mechanisms.is_empty() {
        return Err(config.fault(
            name,
            "sasl.enabled.mechanisms",
            "it is empty, so nobody could authenticate",
        ));
    }
    let tokens =
        mechanisms.contains(&SaslMechanism::OAuthBearer).then(|| tokens::checker(&settings, clock.clone()));
    Ok(Secured {
        authenticates: authenticates(listener, &settings),
        security: Arc::new(ListenerSecurity {
            name: name.clone(),
            mechanisms,
            tokens: tokens.transpose().map_err(|error| config.fault(name, tokens::ADDRESS, error))?,
            session: settings.session,
            advertise: advertised.map(|it| (it.address.host.clone(), it.address.port)),
            host_peers: config.host_peers(name),
            failure_delay: settings.failed_authentication_delay,
        }),
        tls: tls(config, listener, &settings)?,
    })
}

/// Reads the certificates of a listener, and starts the task that renews them.
///
/// # Errors
/// If a setting is missing or invalid, or if a file cannot be used.
pub fn start_tls(listener: &str, settings: &BrokerSettings) -> Result<Arc<Tls>, Fault> {
    let rules = NameRules::parse(&settings.certificate_rules)
        .map_err(|error| Fault::new("ssl.principal.mapping.rules", error))?;
    let certificates = Certificates::read(settings)?;
    let tls = Arc::new(Tls::new(certificates.server_config(settings)?, rules));
    tokio::spawn(renew(listener.to_owned(), Arc::new(settings.clone()), certificates, tls.clone()));
    Ok(tls)
}

/// Replaces the certificates of a listener whenever their files change.
async fn renew(listener: String, settings: Arc<BrokerSettings>, first: Certificates, tls: Arc<Tls>) {
    let mut before = Ok(first);
    loop {
        sleep(CHECK_INTERVAL).await;
        let same_settings = settings.clone();
        let Ok(now) = spawn_blocking(move || Certificates::read(&same_settings)).await else { return };
        if now == before {
            continue;
        }
        match now.as_ref().map_err(Fault::clone).and_then(|now| now.server_config(&settings)) {
            Ok(config) => {
                tls.replace(config);
                tracing::info!("listener {listener}: new connections use the new certificates");
            }
            Err(Fault { setting, why }) => {
                tracing::warn!("listener {listener} keeps its certificates: {setting}: {why}")
            }
        }
        before = now;
    }
}
