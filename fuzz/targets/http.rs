//! Requests to the HTTP API and the schema registry of a broker in this process.
//!
//! An input has the method and the path, then lines with headers, an empty line and the body. `CURSOR` stands for the
//! beginning of a cursor, which has the random id of the topic. The broker must answer, and not with status 500.

#![no_main]

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::Mutex,
    time::Duration,
};

use ottla_server::Server;
use ottla_storage_memory::{MemoryOptions, MemoryStorage};

/// Inputs add and delete things, so a new broker takes over after this many.
const INPUTS_PER_BROKER: usize = 500;

const SETUP: [(&str, &str); 4] = [
    ("/api/v1/topics", r#"{"name":"t","partitions":2}"#),
    ("/api/v1/topics", r#"{"name":"later","settings":{"schedule.target":"t"}}"#),
    ("/api/v1/topics/t/records", r#"{"records":[{"key":"k","value":"{\"a\":1}"},{"value":"b"}]}"#),
    ("/registry/subjects/s/versions", r#"{"schema":"\"int\""}"#),
];

static BROKER: Mutex<Option<Broker>> = Mutex::new(None);

struct Broker {
    server: Server,
    cursor: String,
    inputs: usize,
}

libfuzzer_sys::fuzz_target!(init: ignore_broken_pipes(), |data: &[u8]| {
    check_request(&String::from_utf8_lossy(data));
});

fn check_request(input: &str) {
    let (head, body) = input.split_once("\n\n").unwrap_or((input, ""));
    // The broker's settings could name another server or a file. With the other words, it rightly waits for more.
    let lower = head.to_ascii_lowercase();
    if ["/settings", "follow", "transfer-encoding"].iter().any(|it| lower.contains(it)) {
        return;
    }
    let mut current = BROKER.lock().unwrap();
    if let Some(used) = current.take_if(|it| it.inputs == INPUTS_PER_BROKER) {
        used.server.shutdown_blocking().unwrap();
    }
    let broker = current.get_or_insert_with(start);
    broker.inputs += 1;
    let response = exchange(&broker.server, &head.replace("CURSOR", &broker.cursor), body);
    assert!(!response.starts_with("HTTP/1.1 500"), "{response}");
}

fn start() -> Broker {
    let storage = Box::new(MemoryStorage::new(MemoryOptions::default()));
    let builder = Server::builder().storage(storage).http("127.0.0.1:0").set("num.network.threads", 1);
    let server = builder.start_blocking().unwrap();
    for (path, body) in SETUP {
        let response = exchange(&server, &format!("POST {path}"), body);
        assert!(response.starts_with("HTTP/1.1 20"), "{path}: {response}");
    }
    let cursor = server.broker().topics().listed().find(|it| &*it.name == "t").unwrap().id.to_string();
    Broker { server, cursor, inputs: 0 }
}

fn exchange(server: &Server, head: &str, body: &str) -> String {
    let (first, headers) = head.split_once('\n').unwrap_or((head, "Content-Type: application/json"));
    let own = format!("Connection: close\r\nHost: localhost\r\nContent-Length: {}", body.len());
    let mut socket = TcpStream::connect(server.http_address().unwrap()).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    socket.write_all(format!("{first} HTTP/1.1\r\n{own}\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = Vec::new();
    if let Err(error) = socket.read_to_end(&mut response) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "the broker does not answer");
    }
    String::from_utf8_lossy(&response).into()
}

/// Rust's `main` does this too, but the fuzzer has its own.
fn ignore_broken_pipes() {
    // SAFETY: ignoring a signal installs no handler.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
}
