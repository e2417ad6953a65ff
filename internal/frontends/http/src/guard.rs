//! Decides whether a request is answered at all, and whether it needs a user.
//!
//! Any web page that the operator opens can make the browser send requests here. So the host name must be known, against DNS
//! rebinding, and other origins get nothing but the console's first page.

use std::net::IpAddr;

use hyper::{
    HeaderMap, Method, StatusCode,
    http::{request::Parts, uri::Authority},
};

use crate::reply::Error;

/// The requirements for clients on other machines (`http.security`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RemoteAccess {
    /// A user, and TLS.
    Tls,
    /// A user.
    Password,
    /// The same as clients on this machine.
    Open,
}

/// The rules that admit requests.
#[derive(Clone, Debug)]
pub struct Access {
    /// The names of this machine, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
    pub remote: RemoteAccess,
    /// Whether a Kafka listener asks for authentication. Every client then needs a user.
    pub authenticates: bool,
}

impl Access {
    /// Checks where a request comes from. Returns whether it needs a user.
    pub(crate) fn admit(&self, request: &Parts, peer: IpAddr, has_tls: bool) -> Result<bool, Error> {
        let host = header(&request.headers, "host").unwrap_or_default();
        if !self.knows(host) {
            return Err(Error::new(
                StatusCode::MISDIRECTED_REQUEST,
                format!(
                    "{host:?} is not a known name of this broker: use its IP address, or add the name to http.hosts"
                ),
            ));
        }
        let is_link = request.method == Method::GET && request.uri.path() == "/";
        if is_from_other_origin(&request.headers, host) && !is_link {
            return Err(Error::forbidden("pages of other sites may not use this API"));
        }
        let remote = if peer.to_canonical().is_loopback() { RemoteAccess::Open } else { self.remote };
        if remote == RemoteAccess::Tls && !has_tls {
            return Err(Error::forbidden(
                "clients on other machines, or outside the container, need https and a user. \
                 Set http.security=password to do without TLS, or http.security=none to do without both",
            ));
        }
        Ok(self.authenticates || remote != RemoteAccess::Open)
    }

    fn knows(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let name = authority.host().trim_matches(['[', ']']);
        name.parse::<IpAddr>().is_ok()
            || self
                .hosts
                .iter()
                .map(String::as_str)
                .chain(["localhost"])
                .any(|known| known.eq_ignore_ascii_case(name))
    }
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

    #[test]
    fn other_machines_need_what_the_setting_says() {
        let request =
            hyper::Request::get("/metrics").header("host", "[::1]:9080").body(()).unwrap().into_parts().0;
        for (remote, authenticates, expected) in [
            (Tls, false, [Some(false), None, Some(true)]),
            (Password, false, [Some(false), Some(true), Some(true)]),
            (Open, false, [Some(false); 3]),
            (Tls, true, [Some(true), None, Some(true)]),
            (Open, true, [Some(true); 3]),
        ] {
            let access = Access { hosts: Vec::new(), remote, authenticates };
            let peers = [("::ffff:127.0.0.1", false), ("192.0.2.1", false), ("192.0.2.1", true)];
            assert_eq!(
                peers.map(|(peer, tls)| access.admit(&request, peer.parse().unwrap(), tls).ok()),
                expected,
                "{access:?}"
            );
        }
    }
}
