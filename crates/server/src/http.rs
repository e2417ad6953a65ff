//! Starts the HTTP server from the settings, or else a thread for the monitor alone.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use ottla_health::catalogue::{HTTP_DEFAULT_PORT_TAKEN, HTTP_NOT_LISTENING};
use ottla_http::{
    Access, Bootstrap, CertificateSource, HttpConfig, HttpServer, Port, RemoteAccess, TokenChecks,
};
use ottla_monitor::AlertConfig;
use ottla_storage::conditions::{Case, Conditions};
use tokio::time::sleep;

pub use crate::config::http::{addresses, registry_addresses};
use crate::{
    Error, Secured,
    config::{
        Config, ConfigError,
        http::{AUTO, REGISTRY_SECURITY, registry_listeners},
    },
    listen::{bind_first, dialled},
    listener_security::requires_certificate_with_sasl,
    monitor::MonitorHost,
};

const BIND_INTERVAL: Duration = Duration::from_secs(3);

/// The HTTP side of a server.
#[derive(Debug, Default)]
pub struct Http {
    /// `None` if it is off, or its port is taken.
    pub address: Option<SocketAddr>,
    /// Its URL, or why it has none. `None` if it is off.
    pub description: Option<String>,
    /// The URLs of `registry.listen`, unless that is off.
    pub registry: Option<String>,
    pub(crate) registry_address: Option<SocketAddr>,
    /// How many file descriptors it may use.
    pub(crate) files: usize,
}

/// Starts the server. `authenticates` tells whether any listener does. `files` is the process's limit of open files.
pub(crate) fn start(
    config: &Config,
    listeners: &[(SocketAddr, Secured)],
    authenticates: bool,
    files: usize,
    conditions: &Conditions,
) -> Result<(MonitorHost, Http), Error> {
    let settings = &config.settings.http;
    let own_rule = |name| config.settings.given(name).map(|it| remote_access(&it.to_string()));
    let access = Access {
        hosts: config.advertise.iter().map(|it| &it.address.host).chain(&settings.hosts).cloned().collect(),
        remote: remote_access(&settings.security),
        metrics: own_rule("metrics.security"),
        registry: own_rule(REGISTRY_SECURITY),
        host_peers: config.image.as_ref().map(|image| image.host_peers.clone()).unwrap_or_default(),
        authenticates,
    };
    let main = addresses(config)?;
    let bootstrap = bootstrap(config, listeners);
    let alerts = alerts(config, bootstrap.flags("localhost"))?;
    let mut http = Http::default();
    let mut bound = Vec::new();
    // Applications depend on these addresses, and another registry there would give them other ids.
    for registry in registry_listeners(config)? {
        let Some(wanted) = registry.last() else { continue };
        let attempt = match bind(&registry) {
            Err(_) if settings.registry_listen == AUTO => bind(&[(wanted.ip(), 0).into()]),
            attempt => attempt,
        };
        let (listener, address) = attempt.map_err(|error| Error::ListenRegistry(*wanted, error))?;
        http.registry_address.get_or_insert(dialled(address));
        let earlier = http.registry.map(|it| it + ", ").unwrap_or_default();
        http.registry = Some(earlier + &describe(*wanted, address, &access, Port::Registry));
        bound.push((Port::Registry, listener));
    }
    let mut is_late = false;
    if let Some(wanted) = main.last() {
        http.description = Some(match bind(&main) {
            Ok((listener, address)) => {
                http.address = Some(address);
                bound.push((Port::Main, listener));
                describe(*wanted, address, &access, Port::Main)
            }
            Err(error) => {
                let fault = format!("cannot listen on {}: {error}", settings.listen);
                let is_default = config.settings.given("http.listen").is_none();
                is_late = error.kind() == io::ErrorKind::AddrNotAvailable;
                let cause =
                    if is_default && !is_late { &HTTP_DEFAULT_PORT_TAKEN } else { &HTTP_NOT_LISTENING };
                conditions.raise(cause, Case::of_broker(&fault));
                let advice = if is_late {
                    "The broker waits for that address"
                } else {
                    "Set http.listen to another port"
                };
                format!("none: {fault}. {advice}")
            }
        });
    }
    // In a cluster, the thread also answers the other brokers. A cluster in memory has only a bucket.
    let is_in_cluster = config.settings.cluster.bucket.is_some() || crate::cluster::is_configured(config)?;
    if bound.is_empty() && !is_in_cluster && !is_late {
        return Ok((MonitorHost::without_http(alerts).map_err(Error::System)?, http));
    }
    // Browsers rarely have certificates, so a listener that requires none is the first choice.
    let secured = listeners
        .iter()
        .map(|it| &it.1)
        .filter(|it| it.tls.is_some())
        .min_by_key(|it| it.authenticates && it.security.mechanisms.is_empty());
    let tls =
        secured.and_then(|it| it.tls.clone()).map(|tls| Arc::new(move || tls.config()) as CertificateSource);
    // A thousand workers may connect at once, and they count here until they ask for jobs.
    let affordable = (files / 32).max(if files > 16_384 { 1024 } else { 0 });
    let connections_max = affordable.min(config.settings.memory.http_connections).max(8);
    http.files = connections_max * (bound.len() + usize::from(is_late));
    let tokens = token_checks(config, listeners, secured)?;
    let config = HttpConfig { access, tokens, bootstrap, alerts, tls, connections_max };
    let server = HttpServer::start(bound, config).map_err(Error::System)?;
    if is_late {
        server.listen_later(Box::pin(bind_when_present(main, conditions.clone())));
    }
    Ok((MonitorHost::Http(server), http))
}

fn alerts(config: &Config, command_flags: String) -> Result<AlertConfig, ConfigError> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    AlertConfig::new(&config.settings, host, command_flags)
        .map_err(|(name, error)| config.fault("", name, error))
}

fn remote_access(security: &str) -> RemoteAccess {
    match security {
        "none" => RemoteAccess::Open,
        "password" => RemoteAccess::Password,
        "encrypted" => RemoteAccess::Encrypted,
        _ => RemoteAccess::Tls,
    }
}

/// If a listener requires a certificate with each token, so does HTTP. `https` is the listener whose TLS the HTTP server uses.
fn token_checks(
    config: &Config,
    listeners: &[(SocketAddr, Secured)],
    https: Option<&Secured>,
) -> Result<TokenChecks, Error> {
    let mut checks = TokenChecks::default();
    for (_, listener) in listeners {
        let Some(check) = &listener.security.tokens else { continue };
        // A listener can have several addresses.
        if checks.https.iter().any(|it| Arc::ptr_eq(it, check)) {
            continue;
        }
        if !requires_certificate_with_sasl(config, listener)? {
            checks.http.push(check.clone());
            checks.https.push(check.clone());
        } else if https.is_some_and(|it| it.security.name == listener.security.name) {
            checks.https.push(check.clone());
        }
    }
    Ok(checks)
}

/// Waits for an address that the machine gets after its boot. The broker never waits for a port that was taken at its start,
/// because it would get that port while the owner restarts.
async fn bind_when_present(addresses: Vec<SocketAddr>, conditions: Conditions) -> tokio::net::TcpListener {
    loop {
        sleep(BIND_INTERVAL).await;
        match tokio::net::TcpListener::bind(&addresses[..]).await {
            Ok(listener) => {
                conditions.clear(&HTTP_NOT_LISTENING, "");
                return listener;
            }
            Err(error) => {
                let fault = format!("cannot listen on {}: {error}", addresses[0]);
                conditions.raise(&HTTP_NOT_LISTENING, Case::of_broker(&fault));
            }
        }
    }
}

fn bind(addresses: &[SocketAddr]) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = bind_first(addresses)?;
    listener.local_addr().map(|address| (listener, address))
}

/// The URL of a listener, and who may use it.
fn describe(wanted: SocketAddr, address: SocketAddr, access: &Access, port: Port) -> String {
    let note = match access.registry.filter(|_| port == Port::Registry).unwrap_or(access.remote) {
        _ if address.ip().is_loopback() && access.authenticates => " (asks for a user and a password)",
        _ if address.ip().is_loopback() => "",
        RemoteAccess::Tls if port == Port::Registry => {
            " (from elsewhere only with https and a user; see registry.security)"
        }
        RemoteAccess::Tls => " (from elsewhere only with https and a user; see http.security)",
        RemoteAccess::Encrypted | RemoteAccess::Open if access.authenticates => {
            " (from elsewhere only with https and a user)"
        }
        RemoteAccess::Encrypted => " (open to everyone who can reach this machine with https)",
        RemoteAccess::Open => " (open to everyone who can reach this machine)",
        RemoteAccess::Password => " (passwords can cross the network in clear text)",
    };
    format!("http://{}{note}", SocketAddr::new(dialled(wanted).ip(), address.port()))
}

/// The address for suggested commands. The first choice is a listener for which a command needs no other flag.
pub(crate) fn bootstrap(config: &Config, listeners: &[(SocketAddr, Secured)]) -> Bootstrap {
    let is_open = |(_, secured): &&(SocketAddr, Secured)| !secured.authenticates && secured.tls.is_none();
    let (address, secured) = listeners.iter().find(is_open).unwrap_or(&listeners[0]);
    let for_all = config.advertise.iter().find(|it| it.listener.is_none());
    let for_all = for_all.map(|it| (it.address.host.clone(), it.address.port));
    let (host, port) = match secured.security.advertise.clone().or(for_all) {
        Some((host, port)) => (Some(host), port),
        None => ((!address.ip().is_unspecified()).then(|| address.ip().to_string()), address.port()),
    };
    Bootstrap { host, port, is_secured: secured.authenticates || secured.tls.is_some() }
}
