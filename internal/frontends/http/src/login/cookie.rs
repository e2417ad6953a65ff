//! The cookie of a session.
//!
//! Browsers share cookies between the ports of a host, so the name has the port. The cookie has no `Path`, so browsers send it
//! only to the API, even if a proxy serves that below a prefix.

use hyper::{
    header::{COOKIE, HeaderValue},
    http::{request::Parts, uri::Authority},
};

use crate::{guard::header, reply::Error};

/// One port serves http and https, and browsers do not let http replace a `Secure` cookie. So each has its own name.
const SECURE_PREFIX: &str = "__Secure-";

/// The tokens that a request has for this port.
pub(super) fn tokens(head: &Parts) -> impl Iterator<Item = &str> {
    let wanted = name(head);
    // The cookies of other programs on this host need not be ASCII.
    let pairs =
        head.headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|it| *it == b';'));
    pairs.filter_map(move |pair| {
        let (name, token) = str::from_utf8(pair).ok()?.trim().split_once('=')?;
        (name.strip_prefix(SECURE_PREFIX).unwrap_or(name) == wanted).then_some(token)
    })
}

/// The header that stores a token until the browser closes, or else removes the cookie.
pub(super) fn set(head: &Parts, has_tls: bool, token: Option<&str>) -> Result<HeaderValue, Error> {
    // A proxy may have ended TLS.
    let is_secure = has_tls || header(&head.headers, "origin").is_some_and(|it| it.starts_with("https://"));
    let (prefix, secure) = if is_secure { (SECURE_PREFIX, "; Secure") } else { ("", "") };
    let name = name(head);
    let value = token.unwrap_or("; Max-Age=0");
    format!("{prefix}{name}={value}; HttpOnly; SameSite=Strict{secure}").try_into().map_err(Error::invalid)
}

/// The port is the one that the browser uses. A container may map it to another.
fn name(head: &Parts) -> String {
    let host = header(&head.headers, "host").and_then(|host| host.parse::<Authority>().ok());
    host.and_then(|host| host.port_u16()).map_or_else(|| "ottla".into(), |port| format!("ottla-{port}"))
}
