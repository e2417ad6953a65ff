//! A broker with HTTP, and a client for it.

use std::{path::PathBuf, process::Command};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use tempfile::TempDir;
use ureq::{
    Agent, Body,
    http::{Request, Response},
};

use crate::serve::process::{Ottla, dir};

pub struct Web {
    pub broker: Ottla,
    pub dir: TempDir,
    /// Such as `http://127.0.0.1:1234`.
    pub url: String,
    /// Every request has these.
    pub headers: Vec<(&'static str, String)>,
    pub agent: Agent,
}

impl Web {
    pub fn start(args: &[&str]) -> Self {
        Self::start_in(dir(), &[&["--listen", "127.0.0.1:0"], args].concat())
    }

    /// The arguments must name the listeners.
    pub fn start_in(dir: TempDir, args: &[&str]) -> Self {
        let broker = Ottla::start_on(dir.path(), &[&["--set", "http.listen=127.0.0.1:0"], args].concat());
        Self::of(broker, dir)
    }

    pub fn of(broker: Ottla, dir: TempDir) -> Self {
        let url = broker.line("console").unwrap().split(' ').next().unwrap().to_owned();
        let agent = Agent::config_builder().http_status_as_error(false).proxy(None).build().into();
        Self { broker, dir, url, headers: Vec::new(), agent }
    }

    pub fn log_in(&mut self, user: &str, password: &str) {
        self.headers =
            vec![("authorization", format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))];
    }

    pub fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Body> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.url));
        for (name, value) in
            self.headers.iter().map(|(name, value)| (*name, &**value)).chain(headers.iter().copied())
        {
            request = request.header(name, value);
        }
        if body.is_empty() {
            self.agent.run(request.body(()).unwrap()).unwrap()
        } else {
            self.agent.run(request.body(body).unwrap()).unwrap()
        }
    }

    pub fn status(&self, path: &str) -> u16 {
        self.request("GET", path, &[], &[]).status().as_u16()
    }

    /// Sends JSON, or no body for `Null`.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut response =
            self.request(method, path, &[("content-type", "application/json")], body.as_bytes());
        (response.status().as_u16(), serde_json::from_reader(response.body_mut().as_reader()).unwrap())
    }

    pub fn get(&self, path: &str) -> Value {
        let (status, value) = self.call("GET", path, &Value::Null);
        assert_eq!(status, 200, "{path}: {value}");
        value
    }
}

/// A broker on a file system of 256 MiB and 1,000 inodes that ends with it, and the path of that file system.
pub fn on_small_disk(args: &[&str]) -> (Web, PathBuf) {
    let dir = dir();
    let mut command = Command::new("unshare");
    let mount = r#"mkdir disk && mount -t tmpfs -o size=256m,nr_inodes=1000 tmpfs disk && exec "$@" 2>log"#;
    command.current_dir(&dir).args([
        "--mount",
        "sh",
        "-c",
        mount,
        "sh",
        env!("CARGO_BIN_EXE_ottla"),
        "serve",
    ]);
    command.args(["--listen=127.0.0.1:0", "--set=http.listen=127.0.0.1:0", "--data=disk/data"]).args(args);
    let broker = Ottla::spawn(dir.path(), &mut command);
    let disk = broker.proc("cwd/disk").into();
    (Web::of(broker, dir), disk)
}
