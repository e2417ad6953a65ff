//! A registry that gives prepared responses, and helpers that decode through it.

use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
    thread,
};

use ottla_schema::{Error, Options, Registry};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

#[derive(Clone, Default)]
pub struct Mock {
    pub address: String,
    responses: Arc<Mutex<HashMap<String, String>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    pub fn start(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { address: listener.local_addr().unwrap().to_string(), ..Self::default() };
        let server = mock.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match tls.clone() {
                    Some(tls) => server.serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream)),
                    None => server.serve(stream),
                }
            }
        });
        mock
    }

    pub fn client(&self) -> Registry {
        Registry::new(&format!("http://{}", self.address), Options::default()).unwrap()
    }

    pub fn respond(&self, path: &str, status: &str, body: &str) {
        self.responses.lock().unwrap().insert(path.into(), response(status, body));
    }

    /// Serves a schema that refers to version 1 of these subjects.
    pub fn schema(&self, path: &str, format: &str, schema: &str, subjects: &[&str]) {
        let references: Vec<_> =
            subjects.iter().map(|it| json!({"name": it, "subject": it, "version": 1})).collect();
        self.respond(
            path,
            "200 OK",
            &json!({"schemaType": format, "schema": schema, "references": references}).to_string(),
        );
    }

    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    fn serve(&self, stream: impl Read + Write) {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).is_ok_and(|read| read > 2) {}
        let Some(path) = head.split(' ').nth(1) else { return };
        let known = self.responses.lock().unwrap().get(path).cloned();
        self.requests.lock().unwrap().push(head);
        let text = known.unwrap_or_else(|| response("404 Not Found", r#"{"error_code":40403}"#));
        let _ = stream.get_mut().write_all(text.as_bytes()).and_then(|()| stream.get_mut().flush());
    }
}

fn response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// The path of the schema that [`decode`] uses.
pub const ROOT: &str = "/schemas/ids/258";

pub fn subject(name: &str) -> String {
    format!("/subjects/{name}/versions/1?deleted=true")
}

pub fn decode(client: &mut Registry, payload: &[u8]) -> Result<String, Error> {
    client.decode(&[&[0, 0, 0, 1, 2], payload].concat()).map(Option::unwrap)
}

/// Expects this JSON, or an error about the record that contains this text.
#[track_caller]
pub fn check(format: &str, schema: &str, payload: &[u8], expected: Result<&str, &str>) {
    let mock = Mock::start(None);
    mock.schema(ROOT, format, schema, &[]);
    match (decode(&mut mock.client(), payload), expected) {
        (Ok(actual), Ok(expected)) => assert_eq!(actual, expected),
        (Err(error), Err(part)) if error.is_about_record() && error.to_string().contains(part) => {}
        (actual, _) => panic!("{actual:?} instead of {expected:?}"),
    }
}

pub fn varint(value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(value, &mut bytes);
    bytes
}
