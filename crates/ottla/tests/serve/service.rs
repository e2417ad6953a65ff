//! The broker as a service: readiness, SIGHUP and restarts. `.ci/check-systemd` runs it under systemd.

use std::{
    fs::{self, File},
    io::Write,
    net::TcpListener,
    os::unix::net::UnixDatagram,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use ottla_engine::BrokerHandle;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_server::Server;
use ottla_testing_internal::{Authority, PATIENCE, Process, Signal, eventually};
use tempfile::TempDir;
use tokio::task::{LocalSet, spawn_local};

use super::process::{Ottla, command, dir};
use crate::http::web::Web;

/// The socket on which systemd hears from a service.
pub struct Manager {
    socket: UnixDatagram,
    _dir: TempDir,
}

impl Manager {
    pub fn of(command: &mut Command) -> Self {
        let dir = dir();
        let path = dir.path().join("notify");
        command.env("NOTIFY_SOCKET", &path);
        Self { socket: UnixDatagram::bind(path).unwrap(), _dir: dir }
    }

    pub fn await_ready(&self) {
        let mut message = [0; 64];
        self.socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let len = self.socket.recv(&mut message).unwrap();
        assert_eq!(&message[..len], b"READY=1\n");
    }
}

pub fn has_condition(web: &Web, code: &str) -> bool {
    let metrics = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
    metrics.contains(&format!("ottla_condition_cases{{code=\"{code}\"}} 1\n"))
}

#[test]
fn sighup_reloads_the_certificates() {
    let dir = dir();
    let old = Authority::new();
    let new = Authority::new();
    let file = dir.path().join("broker.pem");
    fs::write(&file, old.sign("broker")).unwrap();
    let web =
        Web::start_in(dir, &["--listen", "SSL://127.0.0.1:0", "--set", "ssl.keystore.location=broker.pem"]);
    for (text, is_wrong, authority) in [("text".into(), true, &old), (new.sign("broker"), false, &new)] {
        fs::write(&file, text).unwrap();
        web.broker.signal(Signal::HUP);
        assert!(eventually(|| has_condition(&web, "certificate-not-reloaded") == is_wrong));
        authority.client(web.broker.addresses[0], None).call(0, &ApiVersionsRequest::default());
    }
    web.broker.stop(Signal::TERM);
}

#[test]
fn sighup_does_not_end_a_start() {
    let dir = dir();
    let pipe = dir.path().join("ottla.toml");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut command = command(dir.path(), &["--config", "ottla.toml", "--listen", "127.0.0.1:0"]);
    let manager = Manager::of(&mut command);
    let broker = Process::spawn(command.stdout(Stdio::null())).unwrap();
    // This returns when the broker has begun to read its configuration.
    let mut config = File::create(pipe).unwrap();
    broker.signal(Signal::HUP).unwrap();
    config.write_all(b"http.listen = 'off'").unwrap();
    drop(config);
    manager.await_ready();
    assert_eq!(broker.end(Signal::TERM).unwrap().code(), Some(0));
}

#[test]
fn a_gateway_reports_its_start_and_survives_sighup() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.env_clear().args(["gateway", "--listen", "127.0.0.1:0", "-b", &broker.addresses[0].to_string()]);
    let manager = Manager::of(&mut command);
    let gateway = Process::spawn(command.stdout(Stdio::null()).stderr(Stdio::null())).unwrap();
    manager.await_ready();
    gateway.signal(Signal::HUP).unwrap();
    assert_eq!(gateway.end(Signal::TERM).unwrap().code(), Some(0));
}

#[test]
fn only_the_unit_gets_exit_codes_for_restarts() {
    let dir = dir();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for (flag, expected) in [
        ("--set=a=b", [2, 2]),
        (&format!("--listen={}", taken.local_addr().unwrap()), [3, 3]),
        ("--cluster=postgres://me@127.0.0.1:1/db", [4, 4]),
        ("--data=log", [4, 7]),
    ] {
        let mut command = command(dir.path(), &["--listen=127.0.0.1:0", "--set=http.listen=off", flag]);
        let codes = ["", "1"].map(|it| command.env("OTTLA_RESTART_CODES", it).status().unwrap().code());
        assert_eq!(codes, expected.map(Some), "{flag}");
    }
}

#[test]
fn a_taken_http_port_is_a_condition_until_a_start_gets_a_port() {
    // If this fails, another program has the default port.
    let _default = TcpListener::bind("127.0.0.1:9080");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for (args, expected) in [
        (&[][..], [true, false]),
        (&["--set", &format!("http.listen={}", taken.local_addr().unwrap())], [false, true]),
        (&["--set", "http.listen=127.0.0.1:0"], [false, false]),
    ] {
        let dir = dir();
        let broker = Ottla::start(dir.path(), args);
        // That program may have ended meanwhile.
        let has_none = broker.line("console").unwrap().starts_with("none");
        let log = fs::read_to_string(dir.path().join("log")).unwrap();
        let raised = ["http-default-port-taken", "http-not-listening"].map(|code| log.contains(code));
        assert_eq!(raised, [expected[0] && has_none, expected[1]], "{log}");
    }
}

#[test]
fn a_stuck_thread_is_not_ready_but_a_busy_one_is() {
    let dir = dir();
    let server = Server::builder().data(dir.path()).http("127.0.0.1:0").start_blocking().unwrap();
    let agent =
        ureq::Agent::from(ureq::Agent::config_builder().http_status_as_error(false).proxy(None).build());
    let url = format!("http://{}/readyz", server.http_address().unwrap());
    let status = || agent.get(&url).call().unwrap().status().as_u16();
    let cases = || server.broker().conditions().cases("network-thread-stuck").len();
    assert_eq!((status(), cases()), (200, 0));

    // This thread becomes a network thread, which does not run its tasks yet.
    let (_handle, advances) = BrokerHandle::open(server.broker().clone());
    assert_eq!((status(), cases()), (503, 1));

    thread::scope(|scope| {
        let (probing, probed) = tokio::sync::oneshot::channel::<()>();
        scope.spawn(|| {
            let _probing = probing;
            assert!(eventually(|| cases() == 0));
            assert_eq!(status(), 200);
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            spawn_local(advances.run());
            // These tasks occupy the thread for 20 s.
            for _ in 0..20_000 {
                spawn_local(async { thread::park_timeout(Duration::from_millis(1)) });
            }
            let _ = probed.await;
        });
    });
}
