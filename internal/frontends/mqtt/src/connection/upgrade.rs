//! The HTTP request with which a client asks for WebSocket (RFC 6455), and its answer.
//!
//! Any page that somebody opens can make the browser connect to a broker in that person's network. So a page from another
//! machine needs either a password, or its site in `mqtt.websocket.origins`.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use httparse::{EMPTY_HEADER, Request, Status};

/// The most headers of a request.
const HEADERS_MAX: usize = 256;
/// The constant of the RFC, with which the server proves that it has understood the request.
const ACCEPT_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The names of the subprotocol, the better one first.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// An accepted request.
pub struct Upgrade {
    pub request_len: usize,
    pub response: String,
    /// The site of the page, if the client must have a password because of it.
    pub(super) foreign_origin: Option<String>,
}

/// Why a request is refused.
#[derive(Debug)]
pub struct Refusal(pub(super) &'static str);

impl Refusal {
    pub fn response(&self) -> String {
        format!(
            "HTTP/1.1 426 Upgrade Required\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nConnection: Upgrade, close\r\n\
             Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{}\n",
            self.0.len() + 1,
            self.0
        )
    }
}

/// Answers the request at the start of these bytes. `None` if it is incomplete.
pub fn upgrade(bytes: &[u8], origins: &[String]) -> Result<Option<Upgrade>, Refusal> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    let parsed =
        request.parse(bytes).map_err(|_| Refusal("the client speaks neither MQTT nor valid HTTP"))?;
    let Status::Complete(request_len) = parsed else { return Ok(None) };
    let values = |name: &'static str| {
        let named = request.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
        named.filter_map(|header| str::from_utf8(header.value).ok())
    };
    let has = |name, word: &str| {
        values(name).flat_map(|it| it.split(',')).any(|it| it.trim().eq_ignore_ascii_case(word))
    };
    let key = values("sec-websocket-key")
        .next()
        .filter(|_| request.method == Some("GET") && has("upgrade", "websocket"));
    let key = key.ok_or(Refusal("this port serves MQTT, also over WebSocket, but no other HTTP"))?;
    if !has("sec-websocket-version", "13") {
        return Err(Refusal("the client asks for another version of WebSocket than 13"));
    }
    let accept = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, [key, ACCEPT_SUFFIX].concat().as_bytes()));
    let subprotocol = SUBPROTOCOLS.into_iter().find(|name| has("sec-websocket-protocol", name));
    let subprotocol =
        subprotocol.map(|name| format!("Sec-WebSocket-Protocol: {name}\r\n")).unwrap_or_default();
    let response = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: {accept}\r\n{subprotocol}\r\n"
    );
    // Some libraries send an origin too. Every browser has this word in its User-Agent, and a page cannot change that.
    let is_browser = values("user-agent").any(|agent| agent.starts_with("Mozilla/"));
    let host = values("host").next().unwrap_or_default();
    let foreign_origin = values("origin").find(|origin| is_browser && !is_trusted(origin, host, origins));
    Ok(Some(Upgrade { request_len, response, foreign_origin: foreign_origin.map(Into::into) }))
}

/// Trusts the listed sites, the browser's own machine, and the broker's machine. The origin must give the broker's IP
/// address, because anybody can point a domain name at that machine.
fn is_trusted(origin: &str, host: &str, origins: &[String]) -> bool {
    let machine = origin.split_once("://").map_or("", |(_, authority)| without_port(authority));
    let is_own = |address: IpAddr| address.is_loopback() || machine == without_port(host);
    let is_listed = |listed: &str| {
        let listed = listed.trim_end_matches('/');
        // A browser omits the default port.
        let default_port = if listed.starts_with("https:") { ":443" } else { ":80" };
        [origin, machine]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(listed.strip_suffix(default_port).unwrap_or(listed)))
    };
    machine == "localhost"
        || machine.ends_with(".localhost")
        || machine.trim_matches(['[', ']']).parse().is_ok_and(is_own)
        || origins.iter().any(|listed| listed == "*" || is_listed(listed))
}

fn without_port(authority: &str) -> &str {
    authority
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(authority, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_and_listed_pages_are_trusted() {
        let listed = ["https://Panel.example/", "pi.local", "https://b.example:443"].map(String::from);
        for (origin, host, expected) in [
            ("http://localhost:3000", "broker:1883", true),
            ("http://[::1]:3000", "broker:1883", true),
            ("http://192.0.2.7:8123", "192.0.2.7:1883", true),
            ("https://panel.example", "broker:1883", true),
            ("http://192.0.2.8", "192.0.2.7:1883", false),
            ("http://rebound.example:1883", "rebound.example:1883", false),
            ("http://localhost.example", "localhost:1883", false),
            ("http://app.localhost", "broker:1883", true),
            ("http://pi.local:8123", "broker:1883", true),
            ("https://b.example", "broker:1883", true),
            ("http://b.example", "broker:1883", false),
            ("null", "localhost:1883", false),
        ] {
            assert_eq!(is_trusted(origin, host, &listed), expected, "{origin}");
        }
        assert!(is_trusted("null", "", &["*".into()]));
    }
}
