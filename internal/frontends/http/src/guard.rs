//! Decides whether a request is answered at all, and whether it needs a user.
//!
//! Any web page that the operator opens can make the browser send requests here. So the host name must be known, against DNS
//! rebinding, and other origins get nothing but the console's first page.

use std::net::IpAddr;

use hyper::{
    HeaderMap, Method, StatusCode,
    http::{request::Parts, uri::Authority},
};

use crate::{peer::Peer, reply::Error};

/// Proxies add these to the requests that they forward.
const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The requirements for clients on other machines (`http.security`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum RemoteAccess {
    /// A user, and TLS.
    #[default]
    Tls,
    /// A user.
    Password,
    /// TLS.
    Encrypted,
    /// Nothing. If the broker asks for a user anyway, TLS must protect the password.
    Open,
}

/// The rules that admit requests.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The names of this machine, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
    pub remote: RemoteAccess,
    /// Replaces `remote` for `/metrics`, and admits service names there.
    pub metrics: Option<RemoteAccess>,
    /// The same for the ports of the registry.
    pub registry: Option<RemoteAccess>,
    /// In a container, the source addresses of its host.
    pub host_peers: Vec<IpAddr>,
    /// Whether a Kafka listener asks for authentication. Every client then needs a user.
    pub authenticates: bool,
}

/// Why a request is not admitted.
#[derive(Debug, PartialEq)]
pub(crate) enum Refusal {
    /// With the header `Host`.
    UnknownHost(String),
    OtherOrigin,
    /// With the narrowest setting that admits the request.
    NeedsTls(&'static str),
    NeedsOnlyTls(&'static str),
    ExposesPassword(&'static str),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::UnknownHost(host) => Self::new(
                StatusCode::MISDIRECTED_REQUEST,
                format!(
                    "{host:?} is not a known name of this broker: use its IP address, or add the name to http.hosts"
                ),
            ),
            Refusal::OtherOrigin => Self::forbidden("pages of other sites may not use this API"),
            Refusal::NeedsTls(setting) => Self::forbidden(format!(
                "clients on other machines, behind a proxy or outside the container need https and a user. \
                 Set {setting}=password to do without TLS, or {setting}=none to do without both"
            )),
            Refusal::NeedsOnlyTls(setting) => Self::forbidden(format!(
                "clients on other machines, behind a proxy or outside the container need https; see {setting}"
            )),
            Refusal::ExposesPassword(setting) => Self::forbidden(format!(
                "this broker needs a user, so clients on other machines, behind a proxy or outside the container need https. \
                 Set {setting}=password to take passwords in clear text"
            )),
        }
    }
}

impl Access {
    /// Checks where a request comes from. Returns whether it needs a user.
    pub(crate) fn admit(&self, request: &Parts, peer: &Peer) -> Result<bool, Refusal> {
        let (setting, own_rule) = match request.uri.path() {
            _ if peer.is_on_registry_port => ("registry.security", self.registry),
            "/metrics" => ("metrics.security", self.metrics),
            _ => ("http.security", None),
        };
        let source = peer.address.ip().to_canonical();
        let host = header(&request.headers, "host").unwrap_or_default();
        let is_accepted = |name: String| {
            self.knows(&name) || (own_rule.is_some() && self.is_service_name(&name, &request.headers, source))
        };
        if !host_name(host).is_some_and(is_accepted) {
            return Err(Refusal::UnknownHost(host.into()));
        }
        let is_link = request.method == Method::GET && request.uri.path() == "/";
        if is_from_other_origin(&request.headers, host) && !is_link {
            return Err(Refusal::OtherOrigin);
        }
        let is_local =
            source.is_loopback() && !PROXY_HEADERS.iter().any(|it| request.headers.contains_key(*it));
        // The connection from a proxy on this machine crosses no network.
        let has_tls =
            peer.has_tls.get() || (source.is_loopback() && reached_proxy_with_tls(&request.headers));
        let remote = if is_local { RemoteAccess::Open } else { own_rule.unwrap_or(self.remote) };
        match remote {
            RemoteAccess::Tls if !has_tls => Err(Refusal::NeedsTls(setting)),
            RemoteAccess::Encrypted if !has_tls => Err(Refusal::NeedsOnlyTls(setting)),
            RemoteAccess::Open if self.authenticates && !is_local && !has_tls => {
                Err(Refusal::ExposesPassword(setting))
            }
            RemoteAccess::Tls | RemoteAccess::Password => Ok(true),
            RemoteAccess::Encrypted | RemoteAccess::Open => Ok(self.authenticates),
        }
    }

    fn knows(&self, name: &str) -> bool {
        let mut known = self.hosts.iter().map(String::as_str).chain(["localhost"]);
        name.parse::<IpAddr>().is_ok() || known.any(|known| known.eq_ignore_ascii_case(name))
    }

    /// The broker cannot know the aliases of its container. DNS rebinding needs both a public name and a browser.
    ///
    /// A page cannot remove `Origin` from a request that changes something. Some browsers let it replace `User-Agent`, so
    /// every client on the operator's own machine counts as a browser.
    fn is_service_name(&self, name: &str, headers: &HeaderMap, source: IpAddr) -> bool {
        let may_be_public = name.contains('.') && !name.ends_with(".internal");
        let is_operators_machine = source.is_loopback() || self.host_peers.contains(&source);
        let may_be_browser = is_operators_machine || headers.contains_key("origin") || names_browser(headers);
        !(may_be_public && may_be_browser)
    }
}

/// The header `Host` without its port and brackets.
pub(crate) fn host_name(host: &str) -> Option<String> {
    Some(host.parse::<Authority>().ok()?.host().trim_matches(['[', ']']).into())
}

/// Whether `User-Agent` begins as that of every common browser does.
pub(crate) fn names_browser(headers: &HeaderMap) -> bool {
    header(headers, "user-agent").is_some_and(|it| it.starts_with("Mozilla/"))
}

/// Whether a proxy says that its client has used https. With several proxies, the first entry is that of the client.
fn reached_proxy_with_tls(headers: &HeaderMap) -> bool {
    let first = |name| header(headers, name)?.split(',').next();
    let standard = || {
        let mut pairs = first("forwarded")?.split(';').filter_map(|it| it.trim().split_once('='));
        Some(pairs.find(|(name, _)| name.eq_ignore_ascii_case("proto"))?.1.trim_matches('"'))
    };
    first("x-forwarded-proto").or_else(standard).is_some_and(|it| it.trim().eq_ignore_ascii_case("https"))
}

/// Programs other than browsers send neither header.
fn is_from_other_origin(headers: &HeaderMap, host: &str) -> bool {
    match header(headers, "sec-fetch-site") {
        Some(site) => !matches!(site, "same-origin" | "none"),
        None => header(headers, "origin").is_some_and(|origin| {
            origin.split_once("://").is_none_or(|(_, other)| !other.eq_ignore_ascii_case(host))
        }),
    }
}

/// A header. It is empty unless it is ASCII.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{RemoteAccess::*, *};
    use crate::peer::Port;

    const NEIGHBOUR: &str = "192.0.2.2";
    const HOST: &str = "192.0.2.1";

    fn request(path: &str, headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(hyper::Request::get(path), |request, it| request.header(it.0, it.1));
        request.body(()).unwrap().into_parts().0
    }

    fn peer(source: &str, port: Port) -> Peer {
        Peer::new((source.parse::<IpAddr>().unwrap(), 1).into(), port)
    }

    #[test]
    fn the_metrics_and_the_registry_open_nothing_else() {
        let admitted = |access: &Access, host| {
            let main = ["/metrics", "/metrics/", "/", "/api/v1/topics", "/registry/subjects"];
            let all = main.map(|path| (Port::Main, path)).into_iter().chain([(Port::Registry, "/subjects")]);
            Vec::from_iter(all.filter_map(|(port, path)| {
                Some((path, access.admit(&request(path, &[("host", host)]), &peer(NEIGHBOUR, port)).ok()?))
            }))
        };
        for (access, expected) in [
            (Access::default(), None),
            (Access { metrics: Some(Tls), registry: Some(Tls), ..Access::default() }, None),
            (Access { metrics: Some(Open), ..Access::default() }, Some(("/metrics", false))),
            (Access { metrics: Some(Password), ..Access::default() }, Some(("/metrics", true))),
            (Access { registry: Some(Open), ..Access::default() }, Some(("/subjects", false))),
            (Access { registry: Some(Open), authenticates: true, ..Access::default() }, None),
            (
                Access { registry: Some(Password), authenticates: true, ..Access::default() },
                Some(("/subjects", true)),
            ),
        ] {
            for host in ["localhost", "any_alias:8081"] {
                assert_eq!(admitted(&access, host), expected.as_slice(), "{host}: {access:?}");
            }
        }
        assert_eq!(admitted(&Access { remote: Open, ..Access::default() }, "any_alias"), []);
    }

    #[test]
    fn encrypted_needs_tls_on_every_port_but_no_user() {
        let access = Access { remote: Encrypted, ..Access::default() };
        for (port, path) in [(Port::Main, "/"), (Port::Main, "/metrics"), (Port::Registry, "/subjects")] {
            let request = request(path, &[("host", "localhost")]);
            let neighbour = peer(NEIGHBOUR, port);
            assert!(matches!(access.admit(&request, &neighbour), Err(Refusal::NeedsOnlyTls(_))), "{path}");
            assert_eq!(access.admit(&request, &peer("127.0.0.1", port)), Ok(false));
            neighbour.has_tls.set(true);
            assert_eq!(access.admit(&request, &neighbour), Ok(false));
            assert_eq!(
                Access { authenticates: true, ..access.clone() }.admit(&request, &neighbour),
                Ok(true)
            );
        }
    }

    #[test]
    fn a_browser_cannot_reach_an_open_registry_by_a_public_name() {
        let access =
            Access { registry: Some(Open), host_peers: vec![HOST.parse().unwrap()], ..Access::default() };
        let program = ("user-agent", "Java/21");
        let browser = ("user-agent", "Mozilla/5.0");
        for (host, source, header, expected) in [
            ("schemas.example", NEIGHBOUR, program, true),
            ("schemas.example", NEIGHBOUR, browser, false),
            ("schemas.example", NEIGHBOUR, ("origin", "http://schemas.example"), false),
            ("schemas.example", HOST, program, false),
            ("schemas.example", "::ffff:127.0.0.1", program, false),
            ("host.docker.internal:8081", HOST, program, true),
            ("schemas", HOST, browser, true),
            ("schemas", HOST, ("origin", "http://other.example"), false),
            ("", NEIGHBOUR, program, false),
        ] {
            let outcome =
                access.admit(&request("/subjects", &[("host", host), header]), &peer(source, Port::Registry));
            assert_eq!(outcome.is_ok(), expected, "{host} from {source} with {header:?}");
        }
    }

    #[test]
    fn a_forwarded_request_is_not_local() {
        let admit = |remote, source, header| {
            let request = request("/api/v1/topics", &[("host", "localhost"), header]);
            Access { remote, ..Access::default() }.admit(&request, &peer(source, Port::Main)).ok()
        };
        for (header, needs_user) in [
            (("x-forwarded-for", NEIGHBOUR), None),
            (("x-real-ip", NEIGHBOUR), None),
            (("via", "1.1 proxy"), None),
            (("x-forwarded-proto", "http, https"), None),
            (("forwarded", "for=192.0.2.2;proto=http, proto=https"), None),
            (("x-forwarded-proto", "https"), Some(true)),
            (("forwarded", "for=192.0.2.2;Proto=\"https\""), Some(true)),
        ] {
            assert_eq!(admit(Tls, "127.0.0.1", header), needs_user, "{header:?}");
            assert_eq!(admit(Tls, NEIGHBOUR, header), None, "{header:?}");
            assert_eq!(admit(Password, "127.0.0.1", header), Some(true), "{header:?}");
            assert_eq!(admit(Open, "127.0.0.1", header), Some(false), "{header:?}");
            let secured = Access { remote: Open, authenticates: true, ..Access::default() };
            let forwarded = request("/api/v1/topics", &[("host", "localhost"), header]);
            let outcome = secured.admit(&forwarded, &peer("127.0.0.1", Port::Main));
            assert_eq!(outcome.ok(), needs_user, "{header:?}");
        }
    }

    #[test]
    fn other_machines_need_what_the_setting_says() {
        let request = request("/metrics", &[("host", "[::1]:9080")]);
        for (remote, authenticates, expected) in [
            (Tls, false, [Some(false), None, Some(true)]),
            (Password, false, [Some(false), Some(true), Some(true)]),
            (Open, false, [Some(false); 3]),
            (Tls, true, [Some(true), None, Some(true)]),
            (Password, true, [Some(true); 3]),
            (Open, true, [Some(true), None, Some(true)]),
        ] {
            let access = Access { remote, authenticates, ..Access::default() };
            let peers = [("::ffff:127.0.0.1", false), ("192.0.2.1", false), ("192.0.2.1", true)];
            assert_eq!(
                peers.map(|(source, tls)| access
                    .admit(&request, &Peer { has_tls: tls.into(), ..peer(source, Port::Main) })
                    .ok()),
                expected,
                "{access:?}"
            );
        }
    }
}
