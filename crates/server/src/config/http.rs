//! The addresses of the HTTP server.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{Config, ConfigError};

pub(crate) const REGISTRY_LISTEN: &str = "registry.listen";
pub(crate) const REGISTRY_SECURITY: &str = "registry.security";
/// The value of `registry.listen` that accepts another port than the usual one.
pub(crate) const AUTO: &str = "auto";

/// The addresses to try for `http.listen`, in order. None if it is off.
pub fn addresses(config: &Config) -> Result<Vec<SocketAddr>, ConfigError> {
    parse_address(config, "http.listen", &config.settings.http.listen, 9080)
}

/// The same for all entries of `registry.listen`.
pub fn registry_addresses(config: &Config) -> Result<Vec<SocketAddr>, ConfigError> {
    Ok(registry_listeners(config)?.concat())
}

/// The addresses to try for each entry of `registry.listen`.
pub(crate) fn registry_listeners(config: &Config) -> Result<Vec<Vec<SocketAddr>>, ConfigError> {
    match &*config.settings.http.registry_listen {
        AUTO => Ok(vec![vec![(Ipv4Addr::LOCALHOST, 8081).into()]]),
        list => list.split(',').map(|it| parse_address(config, REGISTRY_LISTEN, it.trim(), 8081)).collect(),
    }
}

fn parse_address(
    config: &Config,
    name: &'static str,
    text: &str,
    usual_port: u16,
) -> Result<Vec<SocketAddr>, ConfigError> {
    let invalid = || {
        config.fault(
            "",
            name,
            format!("write an IP address and a port, such as 127.0.0.1:{usual_port}, or off"),
        )
    };
    Ok(match text.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>())) {
        None if text == "off" => Vec::new(),
        Some(("", Ok(port))) => {
            vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]
        }
        Some(("localhost", Ok(port))) => vec![(Ipv4Addr::LOCALHOST, port).into()],
        _ => vec![text.parse().map_err(|_| invalid())?],
    })
}
