//! TLS and authentication of each listener, from the settings.

use std::{sync::Arc, time::Duration};

use ottla_engine::{diagnostics::metrics::ListenerCertificate, rules::NameRules, settings::BrokerSettings};
use ottla_health::catalogue::{CERTIFICATE_NOT_RELOADED, CLIENT_AUTHORITY_EXPIRED};
use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_network::Tls;
use ottla_outbound::{Expiry, UnixTime};
use ottla_storage::{
    Clock,
    conditions::{Case, Conditions},
};
use tokio::{sync::Notify, task::spawn_blocking, time::timeout};

pub use crate::certificates::known_certificates;
use crate::{
    certificates::{Certificates, Fault, Presented},
    config::{Config, ConfigError, Listener},
    tokens,
};

/// How often the files of certificates are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

const CLIENT_AUTH: &str = "ssl.client.auth";
pub(crate) const TOKEN_PREFIX: &str = "sasl.oauthbearer.user.prefix";

/// A signal concerns the whole process, so all its listeners share this.
static RELOAD: Notify = Notify::const_new();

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
pub fn secure_all(
    config: &Config,
    clock: &Arc<dyn Clock>,
    conditions: &Conditions,
) -> Result<Vec<Secured>, ConfigError> {
    let mut all: Vec<Secured> = Vec::new();
    for listener in &config.listeners {
        // A listener can have several addresses.
        let same = all.iter().find(|other| other.security.name == listener.name).cloned();
        all.push(same.map_or_else(|| secure(config, listener, clock, conditions), Ok)?);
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
        // No condition: Kafka does the same, and a configuration with several listeners may rely on it.
        tracing::warn!(
            "listener {name} has SASL, so it asks for certificates only with listener.name.{own}.{CLIENT_AUTH}"
        );
        settings.apply(CLIENT_AUTH, "none").map_err(|error| config.fault(name, CLIENT_AUTH, error))?;
    }
    Ok(settings)
}

/// Whether a certificate can name a user on any listener.
pub(crate) fn takes_certificates(config: &Config) -> bool {
    let mut all = config.listeners.iter().chain(&config.mqtt.listeners).filter(|it| it.protocol.tls);
    all.any(|it| own_settings(config, it).is_ok_and(|settings| settings.client_certificates != "none"))
}

/// Whether a certificate can log in with another name than its subject. The broker cannot tell such a name from that of a token.
fn renames_certificates(config: &Config) -> bool {
    let all = config
        .listeners
        .iter()
        .chain(&config.mqtt.listeners)
        .filter(|it| it.protocol.tls && !it.protocol.sasl);
    all.filter_map(|it| config.settings_of(&it.name).ok()).any(|settings| {
        settings.client_certificates != "none"
            && !["", "DEFAULT"].contains(&settings.certificate_rules.trim())
    })
}

/// The TLS of a listener, if it has any. `settings` are its own.
pub fn tls(
    config: &Config,
    listener: &Listener,
    settings: &BrokerSettings,
    conditions: &Conditions,
) -> Result<Option<Arc<Tls>>, ConfigError> {
    let tls = listener.protocol.tls.then(|| start_tls(&listener.name, settings, conditions));
    tls.transpose().map_err(|Fault { setting, why }| config.fault(&listener.name, setting, why))
}

/// Whether a listener with SASL also requires a certificate. Only [its own setting](own_settings) counts.
pub(crate) fn requires_certificate_with_sasl(
    config: &Config,
    listener: &Secured,
) -> Result<bool, ConfigError> {
    let name = &listener.security.name;
    Ok(listener.tls.is_some()
        && config.own_place(name, CLIENT_AUTH).is_some()
        && config.settings_of(name)?.client_certificates == "required")
}

fn secure(
    config: &Config,
    listener: &Listener,
    clock: &Arc<dyn Clock>,
    conditions: &Conditions,
) -> Result<Secured, ConfigError> {
    let Listener { name, protocol, .. } = listener;
    let settings = own_settings(config, listener)?;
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
    let takes_tokens = mechanisms.contains(&SaslMechanism::OAuthBearer);
    if takes_tokens && settings.given(TOKEN_PREFIX).is_none() && renames_certificates(config) {
        let why = "with ssl.principal.mapping.rules, a token could log in as the user of a certificate. Set a prefix such as \
                   token-, or an empty one if the same name means the same user";
        return Err(config.fault(name, TOKEN_PREFIX, why));
    }
    let tokens = takes_tokens
        .then(|| tokens::checker(name, &settings, takes_certificates(config), clock.clone(), conditions));
    Ok(Secured {
        authenticates: listener.authenticates(&settings),
        security: Arc::new(ListenerSecurity {
            name: name.clone(),
            mechanisms,
            tokens: tokens.transpose().map_err(|error| config.fault(name, tokens::ADDRESS, error))?,
            session: settings.session,
            advertise: advertised.map(|it| (it.address.host.clone(), it.address.port)),
            host_peers: config.host_peers(name),
            failure_delay: settings.failed_authentication_delay,
        }),
        tls: tls(config, listener, &settings, conditions)?,
    })
}

/// Reads the certificates of a listener, and starts the task that renews them.
///
/// # Errors
/// If a setting is missing or invalid, or if a file cannot be used.
pub fn start_tls(
    listener: &str,
    settings: &BrokerSettings,
    conditions: &Conditions,
) -> Result<Arc<Tls>, Fault> {
    let rules = NameRules::parse(&settings.certificate_rules)
        .map_err(|error| Fault::new("ssl.principal.mapping.rules", error))?;
    let certificates = Certificates::read(settings)?;
    let Presented { config, expiry, authority_expiry } = certificates.open(settings)?;
    let tls = Arc::new(Tls::new(config, rules).sharing_names(settings.certificates_share_names));
    note_expiry(listener, &tls, expiry);
    tokio::spawn(renew(
        listener.to_owned(),
        Arc::new(settings.clone()),
        certificates,
        authority_expiry,
        tls.clone(),
        conditions.clone(),
    ));
    Ok(tls)
}

/// Makes all listeners of the process check their files now.
pub fn reload_certificates() {
    RELOAD.notify_waiters();
}

/// Replaces the certificates of a listener whenever their files change.
async fn renew(
    listener: String,
    settings: Arc<BrokerSettings>,
    first: Certificates,
    mut authority_expiry: Option<(Expiry, String)>,
    tls: Arc<Tls>,
    conditions: Conditions,
) {
    let mut before = Ok(first);
    let subject = format!("listener {listener}");
    let mut reload = RELOAD.notified();
    loop {
        check_authority(&subject, authority_expiry.as_ref(), &conditions);
        let _ = timeout(CHECK_INTERVAL, reload).await;
        reload = RELOAD.notified();
        let same_settings = settings.clone();
        // Decrypting a keystore takes too long for this thread.
        let check = move || {
            let now = Certificates::read(&same_settings);
            let open = || now.as_ref().map_err(Fault::clone).and_then(|now| now.open(&same_settings));
            let changed = (now != before).then(open);
            (now, changed)
        };
        let Ok((now, changed)) = spawn_blocking(check).await else { return };
        before = now;
        match changed {
            None => {}
            Some(Ok(presented)) => {
                tls.replace(presented.config);
                note_expiry(&listener, &tls, presented.expiry);
                authority_expiry = presented.authority_expiry;
                conditions.clear(&CERTIFICATE_NOT_RELOADED, &subject);
                tracing::info!("{subject}: new connections use the new certificates");
            }
            Some(Err(Fault { setting, why })) => {
                conditions
                    .raise(&CERTIFICATE_NOT_RELOADED, Case::new(&subject, &format!("{setting}: {why}")));
            }
        }
    }
}

fn check_authority(subject: &str, expiry: Option<&(Expiry, String)>, conditions: &Conditions) {
    // TLS judges certificates by the clock of the system, not by the broker's `Clock`.
    let now = UnixTime::now().as_secs().cast_signed();
    match expiry.filter(|(expiry, _)| expiry.has_passed(now)) {
        Some((expiry, authority)) => {
            let detail = format!("the certificate authority {authority} {}", expiry.describe(now));
            conditions.raise(&CLIENT_AUTHORITY_EXPIRED, Case::new(subject, &detail));
        }
        None => conditions.clear(&CLIENT_AUTHORITY_EXPIRED, subject),
    }
}

fn note_expiry(listener: &str, tls: &Tls, expiry: Option<(Expiry, String)>) {
    tls.set_certificate(expiry.map(|(Expiry(expiry_seconds), subject)| ListenerCertificate {
        listener: listener.into(),
        subject,
        expiry_seconds,
    }));
}

/// Lists the certificates of these listeners for the metrics, each listener once.
pub(crate) fn certificates(all: Vec<Arc<Tls>>) -> Box<dyn Fn() -> Vec<ListenerCertificate> + Send + Sync> {
    Box::new(move || {
        let mut found = Vec::from_iter(all.iter().filter_map(|tls| tls.certificate()));
        found.sort_by(|a, b| (&a.listener, a.expiry_seconds).cmp(&(&b.listener, b.expiry_seconds)));
        found.dedup_by(|a, b| a.listener == b.listener);
        found
    })
}
