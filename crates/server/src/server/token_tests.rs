//! Tests of signed tokens over HTTP.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use ottla_engine::{UserChange, credentials};
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_security::token::Issuer;
use ottla_storage::{Clock, SeededRandom, SystemClock};
use ottla_testing_internal::{Authority, eventually};
use serde_json::json;

use super::Server;
use crate::tokens::ADDRESS;

/// Returns the whole response.
fn call(server: &Server, token: &str, request: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(server.http_address().unwrap()).unwrap();
    let mut response = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    let request = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nauthorization: bearer {token}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_token_does_not_replace_the_certificate_that_its_listener_requires() {
    let issuer = Issuer::new("a");
    let authority = Authority::new();
    let token = issuer.token(&json!({"sub": "ann", "iat": 1, "exp": 1e12}));
    for (setting, expected) in
        [("listener.name.sasl_ssl.ssl.client.auth", "www-authenticate: Basic"), ("ssl.client.auth", "200 OK")]
    {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: String| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let builder = Server::builder()
            .data(dir.path().join("data"))
            .listen("SASL_SSL://127.0.0.1:0")
            .http("127.0.0.1:0")
            .set("sasl.enabled.mechanisms", "OAUTHBEARER")
            .set(ADDRESS, format!("file://{}", file("keys", issuer.document())))
            .set("ssl.keystore.location", file("broker.pem", authority.sign("broker")))
            .set("ssl.truststore.location", file("ca.pem", authority.pem()))
            .set(setting, "required");
        let response = call(&builder.start_blocking().unwrap(), &token, "GET /api/v1/topics", "");
        assert!(response.contains(expected), "{setting}: {response}");
    }
}

#[test]
fn http_and_the_registry_accept_the_tokens_of_each_listener() {
    let dir = tempfile::tempdir().unwrap();
    let [one, other, forger] = ["a", "b", "a"].map(Issuer::new);
    let mut builder = Server::builder()
        .data(dir.path().join("data"))
        .listen("A://127.0.0.1:0")
        .listen("B://127.0.0.1:0")
        .http("127.0.0.1:0")
        .set("listener.security.protocol.map", "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "OAUTHBEARER")
        .set("sasl.oauthbearer.clock.skew.seconds", 0)
        .set("sasl.oauthbearer.user.prefix", "")
        .set("super.users", "User:admin");
    for (name, issuer) in [("a", &one), ("b", &other)] {
        let path = dir.path().join(name);
        fs::write(&path, issuer.document()).unwrap();
        builder =
            builder.set(&format!("listener.name.{name}.{ADDRESS}"), format!("file://{}", path.display()));
    }
    let server = builder.start_blocking().unwrap();
    let token = |issuer: &Issuer, user: &str, expiry: f64| {
        issuer.token(&json!({"sub": user, "iat": 1, "exp": expiry}))
    };
    let admin = token(&one, "admin", 1e300);
    let guest = token(&other, "guest", 1e12);
    let create = ("POST /api/v1/topics", r#"{"name": "t"}"#);
    let register = ("POST /registry/subjects/t-value/versions", r#"{"schema": "\"int\""}"#);
    let topics = ("GET /api/v1/topics", "");
    let subjects = ("GET /registry/subjects", "");
    for (token, (request, body), status, part) in [
        (&guest, create, "403", ""),
        (&guest, register, "403", ""),
        (&admin, create, "201", ""),
        (&admin, register, "200", r#""id":1"#),
        (&guest, subjects, "200", "[]"),
        (&token(&other, "admin", 2.0), topics, "401", "it has expired"),
        (&token(&forger, "admin", 1e12), subjects, "401", "no key fits its signature"),
        (&one.token(&json!({"sub": "admin", "iat": 1, "exp": 1e12, "aud": "x"})), topics, "401", "audience"),
        (&"nonsense".into(), topics, "401", "www-authenticate: Bearer"),
    ] {
        let response = call(&server, token, request, body);
        assert!(
            &response[9..12] == status && response.contains(part) && !response.contains(token),
            "{response}"
        );
    }

    // The console shows its login page also behind a proxy that adds a token.
    let response = call(&server, &format!("{guest}\r\nottla-console: 1"), topics.0, "");
    assert_eq!(&response[9..12], "401", "{response}");

    // Only the expiry can end this stream. On a busy machine, it may come before the request.
    let soon = SystemClock::new().wall().0 as f64 / 1000.0 + 0.5;
    let response = call(&server, &token(&one, "admin", soon), "GET /api/v1/topics/t/records?follow=true", "");
    assert!(["200", "401"].contains(&&response[9..12]), "{response}");
}

#[test]
fn a_token_gets_the_name_of_a_user_with_a_password_only_with_an_empty_prefix() {
    let issuer = Issuer::new("a");
    for (prefix, expected) in
        [(None, ["401", "401", "200"]), (Some("pay"), ["200", "200", "401"]), (Some(""), ["200"; 3])]
    {
        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("keys");
        fs::write(&keys, issuer.document()).unwrap();
        let mut builder = Server::builder()
            .data(dir.path().join("data"))
            .listen("SASL_PLAINTEXT://127.0.0.1:0")
            .http("127.0.0.1:0")
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-512,OAUTHBEARER")
            .set(ADDRESS, format!("file://{}", keys.display()));
        if let Some(prefix) = prefix {
            builder = builder.set("sasl.oauthbearer.user.prefix", prefix);
        }
        let server = builder.start_blocking().unwrap();
        let [credential, _] = credentials("a password", &SeededRandom::new(1));
        let changes = vec![("payroll".into(), UserChange::Set(credential))];
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(server.broker().controller().alter_users(changes)).unwrap();
        let statuses = ["admin", "payroll", "roll"].map(|user| {
            let token = issuer.token(&json!({"sub": user, "iat": 1, "exp": 1e12}));
            call(&server, &token, "GET /api/v1/topics", "")[9..12].to_owned()
        });
        assert_eq!(statuses, expected, "{prefix:?}");
    }
}

#[test]
fn tokens_need_a_prefix_beside_renamed_certificates() {
    let authority = Authority::new();
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: String| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let builder = || {
        Server::builder()
            .data(dir.path().join("data"))
            .listen("SSL://127.0.0.1:0")
            .listen("SASL_PLAINTEXT://127.0.0.1:0")
            .set("ssl.keystore.location", file("broker.pem", authority.sign("localhost")))
            .set("ssl.truststore.location", file("ca.crt", authority.pem()))
            .set("ssl.client.auth", "required")
            .set("ssl.principal.mapping.rules", "RULE:CN=(\\w+),.*/$1/")
            .set("sasl.enabled.mechanisms", "OAUTHBEARER")
            .set(ADDRESS, format!("file://{}", file("keys", Issuer::new("a").document())))
    };
    let error = builder().start_blocking().unwrap_err().to_string();
    assert!(error.contains("sasl.oauthbearer.user.prefix"), "{error}");

    let builder =
        builder().set("sasl.oauthbearer.user.prefix", "token-").set("ssl.principal.shared.names", true);
    let server = builder.start_blocking().unwrap();
    let mut client = authority.client(server.address(), Some(&authority.sign("admin")));
    assert!(client.try_call(9, &MetadataRequest::default()).is_ok());
}

#[test]
fn a_super_user_is_neither_locked_out_in_silence_nor_opened_to_tokens() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = Issuer::new("a");
    let keys = dir.path().join("keys");
    fs::write(&keys, issuer.document()).unwrap();
    let builder = |super_users: &str| {
        Server::builder()
            .data(dir.path().join("data"))
            .listen("SASL_PLAINTEXT://127.0.0.1:0")
            .http("127.0.0.1:0")
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-512,OAUTHBEARER")
            .set(ADDRESS, format!("file://{}", keys.display()))
            .set("super.users", super_users)
    };
    let status = |server: &Server, user: &str| {
        let token = issuer.token(&json!({"sub": user, "iat": 1, "exp": 1e12}));
        call(server, &token, "GET /api/v1/users", "")[9..12].to_owned()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let change = |server: Server, change| {
        runtime.block_on(server.broker().controller().alter_users(vec![("ops".into(), change)])).unwrap();
    };

    let error = builder("User:ops").start_blocking().unwrap_err().to_string();
    assert!(error.contains("set sasl.oauthbearer.user.prefix = \"\""), "{error}");
    for (super_user, prefix) in [("User:ops", ""), ("User:token-ops", "token-")] {
        let server =
            builder(super_user).set("sasl.oauthbearer.user.prefix", prefix).start_blocking().unwrap();
        assert_eq!(status(&server, "ops"), "200");
    }

    let [credential, _] = credentials("a password", &SeededRandom::new(1));
    let removal = UserChange::Remove(credential.mechanism);
    change(builder("").start_blocking().unwrap(), UserChange::Set(credential));
    change(builder("User:ops").start_blocking().unwrap(), removal);
    let server = builder("User:ops;User:ANONYMOUS").start_blocking().unwrap();
    assert_eq!(["ops", "ANONYMOUS", "guest"].map(|it| status(&server, it)), ["401", "401", "403"]);
}

#[test]
fn a_mapped_certificate_is_a_super_user_only_with_a_prefix_or_shared_names() {
    let authority = Authority::new();
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: String| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let builder = |rules: &str, super_users: &str| {
        Server::builder()
            .data(dir.path().join("data"))
            .listen("SSL://127.0.0.1:0")
            .set("ssl.keystore.location", file("broker.pem", authority.sign("localhost")))
            .set("ssl.truststore.location", file("ca.crt", authority.pem()))
            .set("ssl.client.auth", "required")
            .set("ssl.principal.mapping.rules", rules)
            .set("super.users", super_users)
    };
    let is_served = |server: &Server, name: &str| {
        let mut client = authority.client(server.address(), Some(&authority.sign(name)));
        client.try_call(9, &MetadataRequest::default()).is_ok()
    };
    let plain = "RULE:CN=([^,]+),.*/$1/";
    for (rules, super_user) in
        [(plain, "User:admin"), (plain, "User:ops"), ("RULE:CN=ops,.*/admin/", "User:admin")]
    {
        let error = builder(rules, super_user).start_blocking().unwrap_err().to_string();
        assert!(error.contains("set ssl.principal.shared.names = true"), "{error}");
        let server =
            builder(rules, super_user).set("ssl.principal.shared.names", true).start_blocking().unwrap();
        assert!(is_served(&server, "ops"));
    }
    let rules = format!("RULE:CN=(ops),.*/cert-$1/,{plain}");
    let server = builder(&rules, "User:cert-ops").start_blocking().unwrap();
    let served = ["ops", "cert-ops", "ANONYMOUS", "guest"].map(|it| is_served(&server, it));
    assert_eq!(served, [true, false, false, true]);
}

#[test]
fn missing_keys_do_not_look_like_an_invalid_token() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = Issuer::new("new");
    let keys = dir.path().join("keys");
    fs::write(&keys, Issuer::new("old").document()).unwrap();
    let builder = Server::builder()
        .data(dir.path().join("data"))
        .listen("SASL_PLAINTEXT://127.0.0.1:0")
        .http("127.0.0.1:0")
        .set("sasl.enabled.mechanisms", "OAUTHBEARER")
        .set("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", 100)
        .set(ADDRESS, format!("file://{}", keys.display()));
    let server = builder.start_blocking().unwrap();
    let token = issuer.token(&json!({"sub": "ann", "iat": 1, "exp": 1e12}));
    for (document, status) in [(r#"{"keys": []}"#, "503"), (&issuer.document(), "200")] {
        fs::write(&keys, document).unwrap();
        for request in ["GET /api/v1/topics", "GET /registry/subjects"] {
            assert!(
                eventually(|| &call(&server, &token, request, "")[9..12] == status),
                "{request}: {status}"
            );
        }
    }
}
