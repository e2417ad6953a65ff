//! Makes a broker's certificate fit the hosts that it advertises. A new machine often gets a copy of another one's files.

use ottla_outbound::{Expiry, RENEWED_NAME, UnixTime};
use ottla_storage::{Clock, Node};
use webpki::EndEntityCert;

use crate::{
    authority::{BROKER_FILE, KEY_FILE, NAMES_FILE, server_name},
    certificates::known_certificates,
    config::{Config, ConfigError, Listener},
    renewal,
};

/// Adds the advertised hosts to each certificate that Ottla has made. Fails if one still lacks its host.
pub(crate) fn add_hosts(config: &Config, clock: &dyn Clock) -> Result<(), ConfigError> {
    for listener in config.named_listeners() {
        let Some(host) = missing_from_own(config, listener) else { continue };
        let added = match renewal::own_directory(config, listener) {
            Some(dir) => renewal::add_name(&dir, &host, clock),
            None => Err(format!("it is not a {BROKER_FILE} beside a {NAMES_FILE}")),
        };
        if missing_from_own(config, listener).is_some() {
            let cause = added.err().unwrap_or_else(|| "another run of `ottla init` has made it".into());
            let why = format!(
                "the certificate of the listener {} lacks {host}, which this broker advertises, so clients would refuse it. \
                 The broker cannot add that host: {cause}. Copy the whole tls/ of `ottla init`, with {KEY_FILE}, let the \
                 broker's user write to it and to its files, and name its {BROKER_FILE} here. Or use another certificate for {host}",
                listener.name
            );
            return Err(config.fault(&listener.name, "ssl.keystore.location", why));
        }
    }
    Ok(())
}

/// The host that a listener advertises, if Ottla has made its certificate, and the certificate lacks that host.
pub fn missing_from_own(config: &Config, listener: &Listener) -> Option<String> {
    let host = missing_host(config, listener)?;
    let chain = known_certificates(&config.settings_of(&listener.name).ok()?).ok()?;
    let (_, subject) = Expiry::of(chain.get(..1)?, UnixTime::now())?;
    (subject.strip_prefix("CN=") == Some(RENEWED_NAME)).then_some(host)
}

/// Whether a certificate lacks an advertised host.
pub(crate) fn lacks_host(config: &Config) -> bool {
    lacking(config).next().is_some()
}

/// In a cluster, refuses any certificate that lacks this broker's host, but has that of another broker.
///
/// A certificate without any of these hosts passes. TLS may then end at a proxy, or clients may not check names.
pub(crate) fn check(config: &Config, others: &[Node]) -> Result<(), ConfigError> {
    for (listener, host) in lacking(config) {
        let endpoints = others.iter().flat_map(|node| &node.endpoints);
        let mut endpoints = endpoints.filter(|it| it.listener == listener.name);
        if let Some(other) = endpoints.find(|it| has_host(config, listener, &it.host) == Some(true)) {
            let why = format!(
                "the certificate of the listener {} is valid for {}, but not for {host}, which this broker advertises. Give it \
                 a certificate for that host. If no client checks the host, set cluster.address.check.enable=false",
                listener.name, other.host
            );
            return Err(config.fault(&listener.name, "ssl.keystore.location", why));
        }
    }
    Ok(())
}

/// The host names in the certificate of a listener.
pub fn host_names(config: &Config, listener: &Listener) -> Result<Vec<String>, ConfigError> {
    let chain = known_certificates(&config.settings_of(&listener.name)?)
        .map_err(|it| config.fault(&listener.name, it.setting, it.why))?;
    let own = chain.first().and_then(|it| EndEntityCert::try_from(it).ok());
    Ok(own.iter().flat_map(|it| it.valid_dns_names()).map(String::from).collect())
}

/// The listeners whose certificates lack their advertised hosts, with those hosts.
fn lacking(config: &Config) -> impl Iterator<Item = (&Listener, String)> {
    config.named_listeners().filter_map(|listener| Some((listener, missing_host(config, listener)?)))
}

fn missing_host(config: &Config, listener: &Listener) -> Option<String> {
    // Clients ignore a final dot when they check a certificate.
    let host = config.advertised_host(listener)?.trim_end_matches('.').to_owned();
    (listener.protocol.tls && has_host(config, listener, &host) == Some(false)).then_some(host)
}

/// `None` if the certificate or the host is invalid.
fn has_host(config: &Config, listener: &Listener, host: &str) -> Option<bool> {
    let chain = known_certificates(&config.settings_of(&listener.name).ok()?).ok()?;
    let own = EndEntityCert::try_from(chain.first()?).ok()?;
    Some(own.verify_is_valid_for_subject_name(&server_name(host).ok()?).is_ok())
}
