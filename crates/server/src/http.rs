//! Starts the HTTP server from the settings.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::Arc,
};

use ottla_http::{Access, Bootstrap, CertificateSource, HttpConfig, HttpServer, RemoteAccess};

use crate::{
    Error, Secured,
    config::{Config, ConfigError},
    listen::dialled,
};

/// The HTTP side of a server.
#[derive(Debug, Default)]
pub struct Http {
    /// `None` if it is off, or its port is taken.
    pub address: Option<SocketAddr>,
    /// Its URL, or why it has none. `None` if it is off.
    pub description: Option<String>,
    /// How many file descriptors it may use.
    pub(crate) files: usize,
}

/// The addresses to try for `http.listen`, in order. None if it is off.
pub fn addresses(config: &Config) -> Result<Vec<SocketAddr>, ConfigError> {
    let text = &*config.settings.http.listen;
    let invalid =
        || config.fault("", "http.listen", "write an IP address and a port, such as 127.0.0.1:9080, or off");
    Ok(match text.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>())) {
        None if text == "off" => Vec::new(),
        Some(("", Ok(port))) => {
            vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]
        }
        Some(("localhost", Ok(port))) => vec![(Ipv4Addr::LOCALHOST, port).into()],
        _ => vec![text.parse().map_err(|_| invalid())?],
    })
}

/// Starts the server. `authenticates` tells whether any listener does. `files` is the process's limit of open files.
pub(crate) fn start(
    config: &Config,
    listeners: &[(SocketAddr, Secured)],
    authenticates: bool,
    files: usize,
) -> Result<(Option<HttpServer>, Http), Error> {
    let (settings, addresses) = (&config.settings.http, addresses(config)?);
    let listener = match TcpListener::bind(&addresses[..]) {
        Ok(listener) => listener,
        Err(_) if addresses.is_empty() => return Ok((None, Http::default())),
        Err(error) => {
            let why = format!(
                "none: cannot listen on {}: {error}. Set http.listen to another port",
                settings.listen
            );
            return Ok((None, Http { description: Some(why), ..Http::default() }));
        }
    };
    let address = listener.local_addr().map_err(Error::System)?;
    let access = Access {
        hosts: config.advertise.iter().map(|it| &it.address.host).chain(&settings.hosts).cloned().collect(),
        remote: match &*settings.security {
            "none" => RemoteAccess::Open,
            "password" => RemoteAccess::Password,
            _ => RemoteAccess::Tls,
        },
        authenticates,
    };
    let note = match access.remote {
        _ if address.ip().is_loopback() && access.authenticates => " (asks for a user and a password)",
        _ if address.ip().is_loopback() => "",
        RemoteAccess::Tls => " (from elsewhere only with https and a user; see http.security)",
        RemoteAccess::Open if !access.authenticates => " (open to everyone who can reach this machine)",
        _ => " (passwords can cross the network in clear text)",
    };
    // Browsers rarely have certificates, so a listener that requires none is the first choice.
    let secured = listeners
        .iter()
        .map(|it| &it.1)
        .filter(|it| it.tls.is_some())
        .min_by_key(|it| it.authenticates && it.security.mechanisms.is_empty());
    let tls =
        secured.and_then(|it| it.tls.clone()).map(|tls| Arc::new(move || tls.config()) as CertificateSource);
    let connections_max = (files / 32).clamp(8, 128);
    let server = HttpServer::start(
        listener,
        HttpConfig { access, bootstrap: bootstrap(config, listeners), tls, connections_max },
    )
    .map_err(Error::System)?;
    let url = dialled(*addresses.last().unwrap_or(&address));
    let description = format!("http://{}{note}", SocketAddr::new(url.ip(), address.port()));
    Ok((
        Some(server),
        Http { address: Some(address), description: Some(description), files: connections_max },
    ))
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
