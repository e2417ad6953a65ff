//! The ports of parts that Ottla lacks, but for which health checks wait.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream},
    thread,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Eq, PartialEq)]
pub struct HealthPorts {
    /// The ports of Kafka's controllers only accept connections.
    pub(crate) controllers: Vec<u16>,
    /// The port of Redpanda's Admin API only says that the broker is ready.
    pub(crate) redpanda_admin: Option<u16>,
}

impl HealthPorts {
    /// Opens the ports until the process ends. Call it when the broker serves. Returns warnings.
    pub fn open(self) -> Vec<String> {
        let controllers = self.controllers.into_iter().map(|port| (port, serve(port, |_| Ok(()))));
        let all = controllers.chain(self.redpanda_admin.map(|port| (port, serve(port, answer_readiness))));
        all.filter_map(|(port, opened)| {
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

fn answer_readiness(mut connection: TcpStream) -> io::Result<()> {
    connection.set_read_timeout(Some(TIMEOUT))?;
    let mut request = [0; 4096];
    let length = connection.read(&mut request)?;
    let (status, body) = match request[..length].split(|byte| *byte == b' ').nth(1) {
        Some(b"/v1/status/ready") => ("200 OK", r#"{"status":"ready"}"#),
        _ => (
            "404 Not Found",
            r#"{"message":"Of Redpanda's Admin API, Ottla has only /v1/status/ready","code":404}"#,
        ),
    };
    let headers =
        format!("Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close", body.len());
    connection.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes())
}
