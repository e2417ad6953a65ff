//! Makes the certificate of a cluster's broker fit the hosts that it advertises. A further broker often gets a copy of the first
//! one's files.

use ottla_storage::{Clock, Node};
use webpki::EndEntityCert;

use crate::{
    authority::server_name,
    certificates::known_certificates,
    config::{Config, ConfigError, Listener},
    renewal,
};

/// Adds the advertised hosts to each certificate that the broker issues itself.
pub(crate) fn add_hosts(config: &Config, clock: &dyn Clock) {
    for (listener, host) in lacking(config) {
        if let Some(dir) = renewal::own_directory(config, listener)
            && let Err(why) = renewal::add_name(&dir, &host, clock)
        {
            // No condition: the start fails if clients need the name.
            tracing::warn!("cannot add {host} to the certificate in {}: {why}", dir.display());
        }
    }
}

/// Whether a certificate lacks an advertised host.
pub(crate) fn lacks_host(config: &Config) -> bool {
    lacking(config).next().is_some()
}

/// Refuses a certificate that lacks this broker's host, but has that of another broker.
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
    let hosts = config.named_listeners().filter(|it| it.protocol.tls);
    let hosts = hosts.filter_map(|listener| Some((listener, config.advertised_host(listener)?)));
    hosts.filter(|(listener, host)| has_host(config, listener, host) == Some(false))
}

/// `None` if the certificate or the host is invalid.
fn has_host(config: &Config, listener: &Listener, host: &str) -> Option<bool> {
    let chain = known_certificates(&config.settings_of(&listener.name).ok()?).ok()?;
    let own = EndEntityCert::try_from(chain.first()?).ok()?;
    Some(own.verify_is_valid_for_subject_name(&server_name(host).ok()?).is_ok())
}
