//! The usual variables for proxies. A proxy speaks HTTP, HTTPS or SOCKS, and a failing or invalid one is never bypassed.

use std::{fmt, net::IpAddr, sync::Arc};

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Proxy, Url};

/// Chooses the proxy for a URL.
#[derive(Clone)]
pub struct Proxies {
    /// Intercepts the URLs whose hosts are not in `NO_PROXY`. Its own proxy is only a placeholder.
    matcher: Arc<Matcher>,
    /// The proxies for `http` and for `https`. Their URLs may have passwords.
    http: Option<Result<Url, InvalidProxy>>,
    https: Option<Result<Url, InvalidProxy>>,
    /// The URLs whose servers never get a proxy.
    direct: Vec<Url>,
}

/// The variable with this name has no usable address. The text does not repeat the value, which may have a password.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "{0} is not the URL of a proxy: write SCHEME://HOST:PORT with http, https, socks4, socks4a, socks5 or socks5h. \
     To connect directly, add the host to NO_PROXY"
)]
pub struct InvalidProxy(String);

impl Proxies {
    /// The variables named in `preferred` take precedence over `HTTP_PROXY`, `HTTPS_PROXY` and `ALL_PROXY`.
    pub fn new(variables: &[(String, String)], preferred: &[&str]) -> Self {
        let first = |names: &[&str]| {
            let value = |wanted: &&str| {
                variables.iter().find(|(name, value)| name.eq_ignore_ascii_case(wanted) && !value.is_empty())
            };
            names.iter().find_map(value)
        };
        let proxy = |usual| {
            let (name, value) = first(&[preferred, &[usual, "ALL_PROXY"]].concat())?;
            Some(parse(value).ok_or_else(|| InvalidProxy(name.clone())))
        };
        let excepted = first(&["NO_PROXY"]).map(|(_, value)| value.clone()).unwrap_or_default();
        let matcher = Arc::new(Matcher::builder().all("http://proxy").no(excepted).build_lossy());
        Self { matcher, http: proxy("HTTP_PROXY"), https: proxy("HTTPS_PROXY"), direct: Vec::new() }
    }

    /// Connects directly to the servers of these URLs.
    #[must_use]
    pub fn except<'a>(self, urls: impl Iterator<Item = &'a str>) -> Self {
        Self { direct: urls.filter_map(|url| url.parse().ok()).collect(), ..self }
    }

    /// The message for a connection through a proxy that has failed for this reason.
    pub fn explain(reason: &str) -> String {
        format!("through the proxy: {reason}; to connect directly, add the host to NO_PROXY")
    }

    /// Whether the requests for a URL must go through a proxy.
    pub fn applies_to(&self, url: &Url) -> bool {
        self.proxy_for(url).is_some()
    }

    /// Call this before each request. The client cannot refuse an invalid proxy itself, and would connect directly.
    pub fn check(&self, url: &Url) -> Result<(), InvalidProxy> {
        self.proxy_for(url).cloned().transpose().map(drop)
    }

    fn proxy_for(&self, url: &Url) -> Option<&Result<Url, InvalidProxy>> {
        let proxy = if url.scheme() == "https" { &self.https } else { &self.http };
        proxy.as_ref().filter(|_| {
            url.as_str().parse().is_ok_and(|uri| self.matcher.intercept(&uri).is_some())
                && !url.host_str().is_some_and(is_local)
                && self.direct.iter().all(|it| it.origin() != url.origin())
        })
    }
}

/// The URL of a proxy, if both of the client's parsers accept it. An address without a scheme speaks HTTP.
fn parse(address: &str) -> Option<Url> {
    let scheme = if address.contains("://") { "" } else { "http://" };
    let url = Url::parse(&format!("{scheme}{}", address.trim())).ok().filter(Url::has_host)?;
    Matcher::builder().all(url.to_string()).build_strict().is_ok().then_some(url)
}

/// Whether a proxy would reach another server than this machine does. The services that give a machine or a container its
/// credentials have link-local addresses.
fn is_local(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback(),
        Err(_) => matches!(host, "localhost" | "metadata.google.internal"),
    }
}

impl From<Proxies> for Proxy {
    fn from(proxies: Proxies) -> Self {
        Self::custom(move |url| proxies.proxy_for(url)?.clone().ok())
    }
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}
