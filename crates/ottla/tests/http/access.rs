//! The server itself: its port, its health, its limits, and who may use it.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    process::Stdio,
};

use rustix::process::Signal;
use serde_json::Value;
use ureq::{
    Agent,
    tls::{Certificate, RootCerts, TlsConfig},
};

use super::web::Web;
use crate::serve::process::{Ottla, binary, command, dir};

const BROKER: &str = "/api/v1/broker";

#[test]
fn it_serves_health_and_the_console_and_stops_with_open_connections() {
    let web = Web::start(&["--memory", "32MiB"]);
    assert_eq!(
        ["/healthz", "/readyz", "/", "/nothing", "/../Cargo.toml", "//etc/x.js"].map(|path| web.status(path)),
        [200, 200, 200, 404, 404, 404]
    );
    assert_eq!(web.call("DELETE", BROKER, &Value::Null).0, 405);
    assert!(
        web.request("HEAD", "/", &[], &[]).headers()["content-security-policy"]
            .to_str()
            .unwrap()
            .starts_with("default-src 'self'")
    );
    let connect = || TcpStream::connect(&web.url["http://".len()..]).unwrap();
    let mut idle = Vec::from_iter((0..140).map(|_| connect()));
    assert_eq!((idle[0].read(&mut [0]).unwrap(), web.status("/healthz")), (0, 200));
    let mut large = connect();
    let mut status = [0; 12];
    write!(large, "GET {BROKER} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 99999999999\r\n\r\n").unwrap();
    large.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
    web.broker.stop(Signal::TERM);
}

#[test]
fn a_taken_port_does_not_stop_the_broker_but_a_wrong_address_does() {
    let dir = dir();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let start = |address: &str| Ottla::start(dir.path(), &["--set", &format!("http.listen={address}")]);
    assert!(
        start(&taken.local_addr().unwrap().to_string())
            .line("console")
            .unwrap()
            .starts_with("none: cannot listen")
    );
    assert_eq!(start("off").line("console"), None);
    let refused = command(dir.path(), &["--listen", "127.0.0.1:0", "--set", "http.listen=9080"])
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    let why = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(2) && why.contains("write an IP address and a port"), "{why}");
}

#[test]
fn other_names_and_origins_are_refused() {
    let web = Web::start(&["--set", "http.hosts=a.test,b.test"]);
    for (header, expected) in [
        (("host", "B.test:80"), [200, 200, 200]),
        (("host", "localhost.evil.test"), [200, 421, 421]),
        (("sec-fetch-site", "same-origin"), [200, 200, 200]),
        (("sec-fetch-site", "same-site"), [200, 200, 403]),
        (("origin", &web.url), [200, 200, 200]),
        (("origin", "http://127.0.0.1:1"), [200, 200, 403]),
        (("origin", "null"), [200, 200, 403]),
    ] {
        assert_eq!(
            ["/readyz", "/", BROKER].map(|path| web.request("GET", path, &[header], &[]).status().as_u16()),
            expected,
            "{header:?}"
        );
    }
}

#[test]
fn a_refused_browser_gets_a_page_and_a_program_gets_json() {
    let web = Web::start(&[]);
    let get = |path, host, agent, accept| {
        let mut response =
            web.request("GET", path, &[("host", host), ("user-agent", agent), ("accept", accept)], &[]);
        (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
    };
    for (path, host, status, text) in [
        ("/", "kafka.test:9080", 421, "OTTLA_SET_HTTP_HOSTS=kafka.test<"),
        ("/", "a&b", 421, "OTTLA_SET_HTTP_HOSTS=NAME<"),
        ("/api/v1/brokers/%3Cb%3E/memory", "localhost", 404, "&lt;b>"),
    ] {
        let page = get(path, host, "Mozilla/5.0", "text/html,*/*");
        assert!(
            page.0 == status && page.1.starts_with("<!doctype html>") && page.1.contains(text),
            "{page:?}"
        );
        for (agent, accept) in [("Java/8", "text/html, image/gif"), ("Mozilla/5.0", "*/*")] {
            let json = get(path, host, agent, accept);
            assert!(json.0 == status && json.1.starts_with(r#"{"error":"#), "{json:?}");
        }
    }
}

#[test]
fn each_port_of_an_open_registry_answers_to_service_names_and_serves_nothing_else() {
    let mut web = Web::start(&["--registry", "127.0.0.1:0, localhost:0", "--set", "registry.security=none"]);
    let status =
        |web: &Web, path| web.request("GET", path, &[("host", "schemas:8081")], &[]).status().as_u16();
    assert_eq!([BROKER, "/metrics", "/registry/subjects"].map(|path| status(&web, path)), [421; 3]);
    let (first, second) = web.broker.line("registry").unwrap().split_once(", ").unwrap();
    for url in [first.to_owned(), second.to_owned()] {
        web.url = url;
        assert_eq!(["/subjects", BROKER, "/metrics"].map(|path| status(&web, path)), [200, 404, 404]);
    }
}

#[test]
fn with_authentication_everything_but_health_and_files_needs_a_user() {
    let dir = dir();
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    fs::write(dir.path().join("broker.pem"), signed.cert.pem() + &signed.signing_key.serialize_pem())
        .unwrap();
    let args = "--listen PLAINTEXT://127.0.0.1:0 --listen SASL_SSL://127.0.0.1:0 --set ssl.keystore.location=broker.pem \
                --set admin.password=se:crét --set super.users=User:ANONYMOUS --set http.security=none";
    let mut web = Web::start_in(dir, &Vec::from_iter(args.split(' ')));
    assert_eq!(
        ["/healthz", "/readyz", "/", "/metrics", BROKER].map(|path| web.status(path)),
        [200, 200, 200, 401, 401]
    );
    for (user, password, status) in [
        ("admin", "se:crét", 200),
        ("admin", "se", 401),
        ("other", "se:crét", 401),
        ("admin", "se:crét", 200),
    ] {
        web.log_in(user, password);
        assert_eq!(web.status(BROKER), status);
    }

    let roots = RootCerts::new_with_certs(&[Certificate::from_der(signed.cert.der()).to_owned()]);
    let tls = TlsConfig::builder()
        .root_certs(roots)
        .unversioned_rustls_crypto_provider(rustls::crypto::aws_lc_rs::default_provider().into())
        .build();
    web.agent =
        Agent::config_builder().http_status_as_error(false).proxy(None).tls_config(tls).build().into();
    web.url = web.url.replace("http", "https");
    assert_eq!(web.get(BROKER)["user"], "admin");
    let signed_in =
        web.request("POST", "/api/v1/session", &[], r#"{"user":"admin","password":"se:crét"}"#.as_bytes());
    let cookie = signed_in.headers()["set-cookie"].to_str().unwrap();
    assert!(cookie.starts_with("__Secure-ottla-") && cookie.ends_with("; Secure"), "{cookie}");

    let deleted = binary()
        .current_dir(&web.dir)
        .args(["user", "remove", "admin", "--yes", "-b", &web.broker.addresses[0].to_string()])
        .output()
        .unwrap();
    assert_eq!(web.status(BROKER), 401, "{deleted:?}");
}

/// Only Linux has more than one loopback address.
#[cfg(target_os = "linux")]
#[test]
fn a_failed_login_delays_only_its_own_address() {
    use std::{net::SocketAddr, time::Duration};

    use base64::{Engine, engine::general_purpose::STANDARD};
    use rustix::net::{AddressFamily, SocketType, bind, connect, socket};

    use ottla_testing_internal::eventually;

    use super::traffic::scrape;

    let args = "--listen SASL_PLAINTEXT://127.0.0.1:0 --set admin.password=secret \
                --set connection.failed.authentication.delay.ms=60000";
    let mut web = Web::start_in(dir(), &Vec::from_iter(args.split(' ')));
    let server: SocketAddr = web.url["http://".len()..].parse().unwrap();
    let guess = |password: &str| {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        bind(&socket, &SocketAddr::from(([127, 0, 0, 2], 0))).unwrap();
        connect(&socket, &server).unwrap();
        let mut stream = TcpStream::from(socket);
        let login = STANDARD.encode(format!("admin:{password}"));
        write!(stream, "GET {BROKER} HTTP/1.1\r\nhost: localhost\r\nauthorization: Basic {login}\r\n\r\n")
            .unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        stream
    };
    let wrong = guess("wrong");
    web.log_in("admin", "secret");
    assert!(eventually(|| scrape(&web)["ottla_failed_logins_total"] > 0.0));
    let right = guess("secret");
    // The broker does not remember this spelling.
    web.headers[0].1 = web.headers[0].1.replace("Basic", "basic");
    assert_eq!(web.status(BROKER), 200);
    assert!(wrong.peek(&mut [0]).is_err() && right.peek(&mut [0]).is_err());
}

#[test]
fn a_connection_that_has_logged_in_does_not_wait_for_the_failures_of_others() {
    let settings =
        ["--set", "admin.password=secret", "--set", "connection.failed.authentication.delay.ms=50000"];
    let mut web =
        Web::start_in(dir(), &[&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"], &settings[..]].concat());
    web.log_in("admin", "secret");
    web.get(BROKER);
    let mut stale = TcpStream::connect(web.url.strip_prefix("http://").unwrap()).unwrap();
    let request =
        format!("GET {BROKER} HTTP/1.1\r\nhost: localhost\r\nauthorization: Basic YWRtaW46b2xk\r\n\r\n");
    stale.write_all(request.as_bytes()).unwrap();
    let has_failed = || {
        let metrics = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
        metrics.lines().any(|line| line == "ottla_failed_logins_total 1")
    };
    assert!(ottla_testing_internal::eventually(has_failed));
    web.get(BROKER);
    stale.set_nonblocking(true).unwrap();
    assert_eq!(stale.peek(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
