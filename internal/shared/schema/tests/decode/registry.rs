//! Framing, caching, authentication, TLS, and failures of the registry.

use std::{io::Read, net::TcpListener, sync::Arc, thread, time::Duration};

use ottla_schema::{Framed, Options, Registry, SharedRegistry};
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};

use crate::mock::{Mock, ROOT, check, decode, subject};

/// Registries leave out the type of an Avro schema.
const INT: &str = r#"{"schema":"\"int\""}"#;

#[test]
fn other_bytes_cause_no_request() {
    let mock = Mock::start(None);
    for bytes in [&b""[..], b"\0\0\0\x01", b"plain text", b"\0\x80\0\0\0"] {
        assert_eq!(mock.client().decode(bytes).unwrap(), None);
    }
    assert!(mock.requests().is_empty());
}

#[test]
fn an_integer_of_eight_bytes_names_no_schema() {
    let mock = Mock::start(None);
    let shared = SharedRegistry::new(&format!("http://{}", mock.address), Options::default()).unwrap();
    for (integer, requests) in [(1994_i64, 0), (1_772_366_400_000, 2)] {
        let bytes = integer.to_be_bytes();
        assert_eq!(mock.client().decode(&bytes).unwrap(), None);
        let decode = |it| shared.decode(it, &Default::default(), 100, &mut Duration::from_secs(60)).unwrap();
        assert!(Framed::of(&bytes, None).and_then(decode).is_none());
        assert_eq!(mock.requests().len(), requests);
    }
}

#[test]
fn known_and_unknown_ids_are_cached() {
    let mock = Mock::start(None);
    mock.respond(ROOT, "200 OK", INT);
    let mut client = mock.client();
    for _ in 0..3 {
        assert_eq!(decode(&mut client, &[4]).unwrap(), "2");
        let error = client.decode(&[0, 0, 0, 0, 9]).unwrap_err();
        assert!(error.is_about_record() && error.to_string().contains("has no schema 9"), "{error}");
    }
    assert_eq!(mock.requests().len(), 2);
}

#[test]
fn credentials_come_from_the_options_or_the_url() {
    let mock = Mock::start(None);
    mock.respond(&format!("/api{ROOT}"), "200 OK", INT);
    for (in_url, option) in [("u:%2F%40", None), ("u:/@", None), ("x:y", Some("u:/@".into()))] {
        let url = format!("http://{in_url}@{}/api/", mock.address);
        decode(&mut Registry::new(&url, Options { user_info: option, ..Options::default() }).unwrap(), &[0])
            .unwrap();
        assert!(mock.requests().pop().unwrap().contains("Basic dTovQA==\r\n"));
    }
}

#[test]
fn refusals_give_advice_hide_the_password_and_are_not_cached() {
    let mock = Mock::start(None);
    let mut client = Registry::new(&format!("http://u:secret@{}", mock.address), Options::default()).unwrap();
    for (status, advice) in [
        ("401 No", "check the user"),
        ("403 No", "may read"),
        ("404 No", "the path"),
        ("503 No", "try again"),
        ("302 Found\r\nLocation: /other", "redirects"),
        ("200 OK", "not a schema"),
    ] {
        mock.respond(ROOT, status, r#"{"error_code":404,"message":"secret"}"#);
        let error = decode(&mut client, &[0]).unwrap_err();
        let text = format!("{error} {error:?} {client:?}");
        assert!(!error.is_about_record() && text.contains(advice) && !text.contains("secret"), "{text}");
    }
    mock.respond(ROOT, "200 OK", INT);
    assert_eq!(decode(&mut client, &[0]).unwrap(), "0");
}

#[test]
fn a_closed_connection_is_not_about_the_record() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || drop(listener.accept()));
    let error = decode(&mut Registry::new(&url, Options::default()).unwrap(), &[0]).unwrap_err();
    assert!(!error.is_about_record() && error.to_string().contains("cannot be reached"), "{error}");
}

#[test]
fn dropping_a_shared_registry_ends_its_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let registry = SharedRegistry::new(&url, Options::default()).unwrap();
    registry
        .decode(
            Framed::of(&[0, 0, 0, 0, 1], None).unwrap(),
            &Default::default(),
            100,
            &mut Duration::default(),
        )
        .unwrap_err();
    let mut stream = listener.accept().unwrap().0;
    // The request itself would time out later.
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let dropping = thread::spawn(move || drop(registry));
    stream.read_to_end(&mut Vec::new()).unwrap();
    dropping.join().unwrap();
}

#[test]
fn invalid_urls_are_not_repeated() {
    for url in
        ["", "u:secret@h", "ftp://h", "http://u:secret", "http://secret@h", "http://h?secret", "http://"]
    {
        let text = Registry::new(url, Options::default()).unwrap_err().to_string();
        assert!(text.contains("; write ") && !text.contains("secret"), "{text}");
    }
}

#[test]
fn unusable_schemas_are_about_the_record() {
    check("XML", "", b"", Err("its type is XML"));
    let mock = Mock::start(None);
    let refused = |why: &str| {
        let error = decode(&mut mock.client(), b"").unwrap_err();
        assert!(error.is_about_record() && error.to_string().contains(why), "{error}");
    };
    mock.respond(ROOT, "200 OK", &" ".repeat(5 << 20));
    refused("more than 4194304 bytes");
    mock.schema(ROOT, "AVRO", "[]", &[".."]);
    refused("part of a URL");
    mock.schema(ROOT, "AVRO", "[]", &["0"]);
    refused("version 1 of the subject 0 is missing");
    for link in 0..300 {
        mock.schema(&subject(&link.to_string()), "AVRO", "[]", &[&(link + 1).to_string()]);
    }
    refused("more than 256 references");
}

#[test]
fn https_trusts_only_the_ca_file() {
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap());
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key.into())
        .unwrap();
    let mock = Mock::start(Some(Arc::new(config)));
    mock.respond(ROOT, "200 OK", INT);
    let file = tempfile::NamedTempFile::new().unwrap();
    let trusting = |pem: &str| {
        std::fs::write(&file, pem).unwrap();
        let options = Options { ca_file: Some(file.path().into()), ..Options::default() };
        decode(&mut Registry::new(&format!("https://{}", mock.address), options)?, &[2])
    };
    assert_eq!(trusting(&own.cert.pem()).unwrap(), "1");
    assert!(trusting(&other.cert.pem()).unwrap_err().to_string().contains("give a CA file"));
    assert!(trusting("").unwrap_err().to_string().contains("has no certificate"));
}
