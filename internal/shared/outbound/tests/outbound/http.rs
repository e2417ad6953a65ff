//! Requests to a server on the loopback interface.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_outbound::{CertificateDer, CertificateFault, HttpClient, HttpError, Proxies, Response};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned, crypto::aws_lc_rs, pki_types::PrivatePkcs8KeyDer,
    sign::CertifiedKey,
};

/// Answers one request over TLS, and closes the socket. Returns the head of the request, and the client's result.
fn check(user: &str, answer: &str) -> (String, Result<Response, HttpError>) {
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(signed.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![signed.cert.der().clone()], key.into())
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let roots = vec![signed.cert.der().clone()];
    let url = format!("HTTPS://{user}{}?a=b", listener.local_addr().unwrap());
    thread::scope(|scope| {
        let client =
            scope.spawn(|| HttpClient::new(roots, Duration::from_secs(30), 4).get(&url, "*/*", None));
        let tls = ServerConnection::new(config.into()).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(tls, listener.accept().unwrap().0));
        let mut head = String::new();
        while stream.read_line(&mut head).unwrap() > 2 {}
        stream.into_inner().write_all(answer.as_bytes()).unwrap();
        (head, client.join().unwrap())
    })
}

#[test]
fn a_user_in_the_url_becomes_a_header() {
    for (user, login) in [("u:p@", "dTpw"), ("u@", "dTo="), ("u:%2F@", "dTov")] {
        let (head, _) = check(user, "");
        assert!(
            head.starts_with("GET /?a=b HTTP/1.1\r\n") && head.contains("\r\nhost: 127.0.0.1:"),
            "{head}"
        );
        assert!(head.contains(&format!("authorization: Basic {login}\r\n")), "{head}");
    }
}

#[test]
fn bodies_are_complete_and_bounded() {
    for (rest, expected) in [
        ("200 OK\r\ncontent-length: 4\r\n\r\nabcd", Some("abcd")),
        ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n", Some("ab")),
        ("200 OK\r\n\r\nabc", Some("abc")),
        ("200 OK\r\ntransfer-encoding: identity\r\n\r\nabc", Some("abc")),
        (&format!("200 OK\r\n{}\r\nabc", "via: proxy\r\n".repeat(200)), Some("abc")),
        ("302 Found\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n", Some("")),
        ("200 OK\r\ncontent-length: 4\r\n\r\nabc", None),
        ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n", None),
        ("500 No\r\n\r\nabcde", None),
    ] {
        let response = check("", &format!("HTTP/1.1 {rest}")).1.unwrap();
        assert_eq!(response.status.to_string(), rest[..3]);
        assert_eq!(response.body.ok().as_deref(), expected.map(str::as_bytes), "{rest}");
    }
}

#[test]
fn a_request_to_a_silent_server_times_out_or_is_cancelled() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let client = |timeout| HttpClient::new(Vec::new(), timeout, 4);
    let patient = client(Duration::from_secs(60));
    thread::scope(|scope| {
        let request = scope.spawn(|| patient.get(&url, "*/*", None));
        let _open = listener.accept().unwrap();
        patient.cancel();
        assert_eq!(request.join().unwrap().unwrap_err().to_string(), "the request was cancelled");
    });
    assert!(matches!(client(Duration::from_millis(20)).get(&url, "*/*", None), Err(HttpError::Timeout(_))));
}

#[test]
fn a_stalled_handshake_has_sent_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/secret", listener.local_addr().unwrap());
    let error = HttpClient::new(Vec::new(), Duration::from_secs(1), 4).get(&url, "*/*", None).unwrap_err();
    assert!(matches!(error, HttpError::NotConnected { .. }), "{error:?}");
    assert_eq!(error.to_string(), "the connection timed out");
}

#[tokio::test]
async fn a_probe_connects_and_sends_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let client = HttpClient::new(Vec::new(), Duration::from_secs(30), 4);
    client.probe(&format!("http://{address}/jobs")).await.unwrap();
    assert_eq!(listener.accept().unwrap().0.read(&mut [0]).unwrap(), 0);

    thread::spawn(move || drop(listener.accept()));
    let error = client.probe(&format!("https://{address}/secret")).await.unwrap_err();
    assert!(matches!(&error, HttpError::NotConnected { why, .. } if !why.contains("secret")), "{error:?}");
}

#[test]
fn the_variables_decide_which_servers_get_the_proxy() {
    let variables =
        [("http_proxy", "proxy:3128"), ("ALL_PROXY", "socks5://proxy"), ("NO_PROXY", ".inside.test")];
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    let proxies = Proxies::new(&variables, &[]).except(["http://tokens.test:81/a"].into_iter());
    for (url, expected) in [
        ("http://outside.test/a", true),
        ("https://outside.test/a", true),
        ("http://a.inside.test", false),
        ("http://tokens.test:81/b", false),
        ("http://tokens.test/a", true),
        ("http://169.254.1.1", false),
        ("http://localhost:9000/a", false),
        ("http://127.0.0.2:9000", false),
        ("http://[::1]:9000", false),
    ] {
        assert_eq!(proxies.applies_to(&url.parse().unwrap()), expected, "{url}");
    }
}

#[test]
fn a_proxy_of_each_kind_gets_the_connection() {
    // The first byte of a request in that protocol.
    for (scheme, expected) in [("http", b'C'), ("https", 22), ("socks5h", 5), ("socks4a", 4)] {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        let variables = [("ALL_PROXY".into(), format!("{scheme}://{}", proxy.local_addr().unwrap()))];
        let first_byte = thread::spawn(move || {
            let mut byte = [0];
            proxy.accept().unwrap().0.read_exact(&mut byte).unwrap();
            byte[0]
        });
        let client = HttpClient::new(Vec::new(), Duration::from_secs(30), 4)
            .with_proxies(Proxies::new(&variables, &[]));
        let error = client.get("https://server.test/", "*/*", None).unwrap_err().to_string();
        assert!(error.starts_with("through the proxy: "), "{error}");
        assert_eq!(first_byte.join().unwrap(), expected, "{scheme}");
    }
}

#[test]
fn an_invalid_proxy_is_not_bypassed() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    // This address reaches the server, but does not count as loopback.
    let url = format!("http://0.0.0.0:{}/", server.local_addr().unwrap().port());
    for address in ["socks://me:secret@proxy:1080", "http://proxy:99999", "socks5://", "pro xy"] {
        let variables = [("all_proxy".into(), address.into()), ("NO_PROXY".into(), "inside.test".into())];
        let proxies = Proxies::new(&variables, &[]);
        for direct in ["https://inside.test/", "http://127.0.0.1/"] {
            proxies.check(&direct.parse().unwrap()).unwrap();
        }
        let client = HttpClient::new(Vec::new(), Duration::from_secs(2), 4).with_proxies(proxies);
        let error = client.get(&url, "*/*", None).unwrap_err().to_string();
        assert!(
            error.starts_with("all_proxy is not the URL of a proxy") && !error.contains("secret"),
            "{error}"
        );
    }
    assert!(server.accept().is_err());
}

#[test]
fn a_failing_proxy_is_reported() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let variables = [("HTTPS_PROXY".into(), format!("http://me:secret@{}", proxy.local_addr().unwrap()))];
    let (sender, connections) = std::sync::mpsc::channel();
    thread::spawn(move || proxy.accept().map(|(_connection, client)| sender.send(client)));
    let client =
        HttpClient::new(Vec::new(), Duration::from_secs(30), 4).with_proxies(Proxies::new(&variables, &[]));
    let error = client.get("https://server.test/secret", "*/*", None).unwrap_err().to_string();
    assert!(error.starts_with("through the proxy: ") && !error.contains("secret"), "{error}");
    assert!(error.ends_with("add the host to NO_PROXY"), "{error}");
    assert!(connections.try_recv().is_ok());
}

#[test]
fn a_certificate_of_version_1_is_refused_in_words() {
    let store = ottla_outbound::Keystore::from_bytes(crate::keystore::file("authority-first.pem")).unwrap();
    let certified = store.certify(&store.private_key(Default::default()).unwrap(), None).unwrap();
    let error = refusal(certified, Vec::new());
    assert!(error.to_string().contains("has X.509 version 1"), "{error}");
    assert_eq!(error.certificate_fault(), Some(CertificateFault::OldVersion));
}

#[test]
fn an_error_names_the_fault_of_the_certificate() {
    for (host, until_year, is_trusted, fault) in [
        ("127.0.0.1", 4000, false, CertificateFault::UnknownIssuer),
        ("127.0.0.1", 2000, true, CertificateFault::Expired),
        ("other", 4000, true, CertificateFault::WrongName),
    ] {
        let mut params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().der().clone();
        let roots = Vec::from_iter(is_trusted.then(|| certificate.clone()));
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let certified = CertifiedKey::from_der(vec![certificate], key.into(), &aws_lc_rs::default_provider());
        assert_eq!(refusal(certified.unwrap(), roots).certificate_fault(), Some(fault));
    }
}

#[test]
fn the_limits_of_an_authority_apply_to_a_web_server() {
    use crate::verify::{Change, authority, issue, only_signs_data, path_length};
    let address = |it: &mut rcgen::CertificateParams| {
        it.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 1].into())];
    };
    let cases: [(Change<'_>, Change<'_>, _); 2] =
        [(&authority, &only_signs_data, "keyCertSign"), (&path_length(0), &authority, "pathlen:0")];
    for (of_root, of_middle, cause) in cases {
        let root = issue("root", None, &[of_root]);
        let middle = issue("middle", Some(&root), &[&authority, of_middle]);
        let server = issue("server", Some(&middle), &[&address]);
        let key = PrivatePkcs8KeyDer::from(server.key.serialize_der());
        let certified = CertifiedKey::from_der(server.chain, key.into(), &aws_lc_rs::default_provider());
        let error = refusal(certified.unwrap(), root.chain).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

/// The error of a client with these roots, if the server presents this certificate.
fn refusal(certified: CertifiedKey, roots: Vec<CertificateDer<'static>>) -> HttpError {
    let config = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        ServerConnection::new(config.into()).unwrap().complete_io(&mut listener.accept().unwrap().0)
    });
    let error = HttpClient::new(roots, Duration::from_secs(60), 0).get(&url, "*/*", None).unwrap_err();
    assert!(server.join().unwrap().is_err());
    error
}
