//! The usual variables for proxies. Only an `http://` proxy that allows CONNECT is used.

use std::{net::IpAddr, time::Duration};

use hyper::Uri;
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Matcher,
};

/// How long a proxy may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// Chooses the proxy for a URL.
#[derive(Debug)]
pub struct Proxies(Matcher);

impl Proxies {
    /// The variables named in `preferred` take precedence over `HTTP_PROXY`, `HTTPS_PROXY` and `ALL_PROXY`.
    pub fn new(variables: &[(String, String)], preferred: &[&str]) -> Self {
        let first = |names: &[&str]| {
            let value = |wanted: &&str| {
                variables.iter().find(|(name, value)| name.eq_ignore_ascii_case(wanted) && !value.is_empty())
            };
            names.iter().find_map(value).map(|(_, value)| value.clone()).unwrap_or_default()
        };
        let proxy = |usual| first(&[preferred, &[usual, "ALL_PROXY"]].concat());
        let matcher = Matcher::builder().http(proxy("HTTP_PROXY")).https(proxy("HTTPS_PROXY"));
        Self(matcher.no(first(&["NO_PROXY"])).build_lossy())
    }

    /// A connector that leads through the proxy, if the variables ask for one. It takes 443 for a missing port.
    pub fn tunnel(&self, uri: &Uri) -> Option<Tunnel<HttpConnector>> {
        // The services that give a machine or a container its credentials have such addresses.
        let is_link_local = uri.host()? == "metadata.google.internal"
            || uri.host()?.parse().is_ok_and(|ip| matches!(ip, IpAddr::V4(ip) if ip.is_link_local()));
        let proxy =
            self.0.intercept(uri).filter(|it| !is_link_local && it.uri().scheme_str() == Some("http"))?;
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        let tunnel = Tunnel::new(proxy.uri().clone(), tcp);
        Some(proxy.basic_auth().into_iter().cloned().fold(tunnel, Tunnel::with_auth))
    }
}
