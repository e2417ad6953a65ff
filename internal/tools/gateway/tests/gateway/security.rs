//! TLS and logins.

use std::{thread::sleep, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::{api_versions::*, metadata::*, sasl_authenticate::*, sasl_handshake::*},
};
use ottla_testing_internal::{Authority, Security};

use crate::{
    requests::*,
    running::{Running, links},
};

/// Only alice has permissions.
fn security() -> Security<'static> {
    new!(Security {
        mechanisms: &["PLAIN", "SCRAM-SHA-256"],
        users: &[("alice", "a"), ("bob", "b")],
        settings: &[
            "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
            "super.users=User:alice"
        ],
    })
}

fn create_topic() -> MetadataRequest {
    new!(MetadataRequest { topics: Some(vec![new!(MetadataRequestTopic { name: Some("t".into()) })]) })
}

#[test]
fn the_cluster_checks_the_login_and_the_permissions_of_each_client() {
    let broker = security().start();
    let gateway = Running::start(broker.address(), |_| {});
    let log_in = |version, token: &'static str| {
        let mut client = gateway.client(0);
        client.call(0, &ApiVersionsRequest::default());
        client.call(version, &new!(SaslHandshakeRequest { mechanism: "PLAIN".into() }));
        if version == 0 {
            client.send_frame(token.as_bytes());
            return client.receive_frame().map(|_| client);
        }
        client
            .call(0, &new!(SaslAuthenticateRequest { auth_bytes: token.into() }))
            .error_code
            .is_none()
            .then_some(client)
    };
    for version in [0, 1] {
        let mut alice = log_in(version, "\0alice\0a").unwrap();
        assert_eq!(alice.call(0, &create_topic()).brokers[0].port, i32::from(gateway.addresses[1].port()));
        assert_eq!(write(&mut alice, "a"), Ok(version.into()));
        assert_eq!(
            write(&mut log_in(version, "\0bob\0b").unwrap(), "a"),
            Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        );
        assert!(log_in(version, "\0alice\0wrong").is_none());
    }
    let mut stranger = gateway.client(0);
    let _ = stranger.send(0, &produce(1, &[message("a")]));
    stranger.expect_close();
}

#[test]
fn a_login_that_would_expose_its_password_ends_at_the_handshake() {
    let broker = security().start();
    let gateway = Running::start(broker.address(), |it| it.takes_login_from = Box::new(|_| false));
    for version in [0, 1] {
        let mut client = gateway.client(0);
        client.call(0, &ApiVersionsRequest::default());
        assert!(client.try_call(version, &new!(SaslHandshakeRequest { mechanism: "PLAIN".into() })).is_err());
    }
}

#[test]
fn the_gateway_logs_in_and_renews_its_session_with_tls_on_both_sides() {
    let inner = Authority::new();
    let outer = Authority::new();
    let session = Duration::from_secs(2);
    let broker = Security { tls: Some(inner.server()), session: Some(session), ..security() }.start();
    let tls = outer.server();
    let gateway = Running::start(broker.address(), |config| {
        config.tls = Some(Box::new(move || tls.clone()));
        config.seeds = vec![format!("localhost:{}", broker.address().port())];
        config.links = links(&[
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.pem", &inner.pem()),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", "alice"),
            ("sasl.password", "a"),
        ]);
    });
    let mut client = outer.client(gateway.addresses[0], None);
    let value = "a".repeat(200_000);
    client.call(0, &create_topic());
    assert_eq!(outcomes(client.call(0, &produce(1, &[message(&value)]))), [Ok(0)]);
    sleep(session);
    assert!(read(fetched(client.call(0, &fetch(&[0], 100)))) == [format!("0 {value}")]);
    assert!(client.try_call(1, &new!(SaslHandshakeRequest { mechanism: "PLAIN".into() })).is_err());
}
