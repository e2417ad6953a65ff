//! The usual variables for proxies. A proxy speaks HTTP, HTTPS or SOCKS, and a failing one is never bypassed.

use std::{fmt, net::IpAddr, sync::Arc};

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Proxy, Url};

/// Chooses the proxy for a URL.
#[derive(Clone)]
pub struct Proxies {
    matcher: Arc<Matcher>,
    /// The URLs of the proxies for `http` and for `https`. They may have passwords.
    http: String,
    https: String,
    /// The URLs whose servers never get a proxy.
    direct: Vec<Url>,
}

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
        let http = proxy("HTTP_PROXY");
        let https = proxy("HTTPS_PROXY");
        let matcher = Matcher::builder().http(http.clone()).https(https.clone()).no(first(&["NO_PROXY"]));
        Self { matcher: Arc::new(matcher.build_lossy()), http, https, direct: Vec::new() }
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

    /// Whether the requests for a URL go through a proxy.
    pub fn applies_to(&self, url: &Url) -> bool {
        url.as_str().parse().is_ok_and(|uri| self.matcher.intercept(&uri).is_some())
            && !url.host_str().is_some_and(is_local)
            && self.direct.iter().all(|it| it.origin() != url.origin())
    }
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
        Self::custom(move |url| {
            let proxy = if url.scheme() == "https" { &proxies.https } else { &proxies.http };
            proxies.applies_to(url).then(|| proxy.clone())
        })
    }
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxies").finish_non_exhaustive()
    }
}
