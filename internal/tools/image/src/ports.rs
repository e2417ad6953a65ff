//! The ports of parts that Ottla lacks, but for which health checks wait.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream},
    thread,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(1);
const REDPANDA_ADMIN: u16 = 9644;
const REDPANDA_PROXY: u16 = 8082;

#[derive(Debug, Eq, PartialEq)]
pub struct HealthPorts {
    /// The ports of Kafka's controllers only accept connections.
    pub(crate) controllers: Vec<u16>,
    /// Redpanda's Admin API only says that the broker is ready, and its HTTP Proxy refuses every request.
    pub(crate) is_redpanda: bool,
}

impl HealthPorts {
    /// Opens the ports until the process ends. Call it when the broker serves. Returns warnings.
    pub fn open(self) -> Vec<String> {
        let mut all =
            Vec::from_iter(self.controllers.into_iter().map(|port| (port, serve(port, |_| Ok(())))));
        if self.is_redpanda {
            all.push((REDPANDA_ADMIN, serve(REDPANDA_ADMIN, |it| answer_http(it, admin_api))));
            all.push((REDPANDA_PROXY, serve(REDPANDA_PROXY, |it| answer_http(it, http_proxy))));
        }
        all.into_iter()
            .filter_map(|(port, opened)| {
                Some(format!("cannot open port {port} for health checks: {}", opened.err()?))
            })
            .collect()
    }
}

fn serve(port: u16, answer: fn(TcpStream) -> io::Result<()>) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))
        .or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?;
    let accept = move || {
        for connection in listener.incoming() {
            match connection {
                // A failure concerns only this client.
                Ok(connection) => _ = answer(connection),
                // The process may have no free descriptor.
                Err(_) => thread::park_timeout(TIMEOUT),
            }
        }
    };
    thread::Builder::new().name("health-port".into()).spawn(accept).map(drop)
}

/// The status and the body.
type Answer = (&'static str, &'static str);

fn admin_api(path: &[u8]) -> Answer {
    match path {
        b"/v1/status/ready" => ("200 OK", r#"{"status":"ready"}"#),
        _ => (
            "404 Not Found",
            r#"{"message":"Of Redpanda's Admin API, Ottla has only /v1/status/ready","code":404}"#,
        ),
    }
}

fn http_proxy(_path: &[u8]) -> Answer {
    (
        "501 Not Implemented",
        r#"{"message":"Ottla lacks Redpanda's HTTP Proxy, and has its own API on port 9080","error_code":501}"#,
    )
}

fn answer_http(mut connection: TcpStream, answer: fn(&[u8]) -> Answer) -> io::Result<()> {
    connection.set_read_timeout(Some(TIMEOUT))?;
    let mut request = [0; 4096];
    let length = connection.read(&mut request)?;
    let (status, body) = answer(request[..length].split(|byte| *byte == b' ').nth(1).unwrap_or_default());
    let headers =
        format!("Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close", body.len());
    connection.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes())
}
