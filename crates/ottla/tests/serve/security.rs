//! Listeners with TLS and passwords: settings, users, a new certificate, and errors at the start.

use std::{
    fs,
    io::Write,
    process::Stdio,
    thread::sleep,
    time::{Duration, Instant},
};

use ottla_protocol::{
    ErrorCode,
    messages::{
        metadata::{MetadataRequest, MetadataRequestTopic},
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::SaslHandshakeRequest,
    },
};
use ottla_testing_internal::{Authority, TestClient};
use rustix::process::Signal;

use super::{
    check_refused,
    process::{Ottla, binary, command, dir},
};

const LISTEN: &[&str] = &["--listen", "CLIENTS://127.0.0.1:0"];
const SETTINGS: &str = "
listener.security.protocol.map=CLIENTS:SASL_SSL
listener.name.clients.ssl.keystore.type=PEM
listener.name.clients.ssl.keystore.location=broker.pem
sasl.enabled.mechanisms=PLAIN
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:alice
# This does not count for a listener with SASL.
ssl.client.auth=required
";

fn add_user(data: &std::path::Path, name: &str, password: &str) {
    let mut command = binary();
    command.args(["user", "add", name, "--data"]).arg(data).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut process = command.spawn().unwrap();
    process.stdin.take().unwrap().write_all(password.as_bytes()).unwrap();
    assert!(process.wait().unwrap().success());
}

pub fn log_in(client: &mut TestClient, user: &str, password: &str) -> ErrorCode {
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..SaslHandshakeRequest::default() };
    assert_eq!(client.call(1, &handshake).error_code, ErrorCode::NONE);
    let auth_bytes = format!("\0{user}\0{password}").into_bytes().into();
    let request = SaslAuthenticateRequest { auth_bytes, ..SaslAuthenticateRequest::default() };
    client.call(2, &request).error_code
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the process checks its files by the time of the machine")]
fn users_log_in_through_tls() {
    let dir = dir();
    let authority = Authority::new();
    fs::write(dir.path().join("broker.pem"), authority.sign("broker")).unwrap();
    fs::write(dir.path().join("server.properties"), SETTINGS).unwrap();
    let data = dir.path().join("data");
    add_user(&data, "alice", "secret");
    add_user(&data, "bob", "hidden");
    let args = ["--config", "server.properties", "--data", "data"];
    let broker = Ottla::start_on(dir.path(), &[LISTEN, &args].concat());

    let connect = || authority.client(broker.addresses[0], None);
    assert!(connect().try_call(9, &MetadataRequest::default()).is_err(), "only after the login");
    assert_eq!(log_in(&mut connect(), "alice", "hidden"), ErrorCode::SASL_AUTHENTICATION_FAILED);
    let topics = vec![MetadataRequestTopic { name: Some("new".into()), ..MetadataRequestTopic::default() }];
    let request = MetadataRequest {
        topics: Some(topics),
        allow_auto_topic_creation: true,
        ..MetadataRequest::default()
    };
    for (user, password, error) in
        [("bob", "hidden", ErrorCode::TOPIC_AUTHORIZATION_FAILED), ("alice", "secret", ErrorCode::NONE)]
    {
        let mut client = connect();
        assert_eq!(log_in(&mut client, user, password), ErrorCode::NONE);
        assert_eq!(client.call(9, &request).topics[0].error_code, error, "{user}");
    }

    // The broker notices a new file by itself.
    let other = Authority::new();
    fs::write(dir.path().join("broker.pem"), other.sign("broker")).unwrap();
    let begin = Instant::now();
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..SaslHandshakeRequest::default() };
    while other.client(broker.addresses[0], None).try_call(1, &handshake).is_err() {
        assert!(begin.elapsed() < Duration::from_secs(60), "the old certificate is still used");
        sleep(Duration::from_millis(100));
    }
    broker.stop(Signal::TERM);
}

#[test]
fn listeners_without_what_they_need_are_refused() {
    let dir = dir();
    let authority = Authority::new();
    fs::write(dir.path().join("text.pem"), "text").unwrap();
    fs::write(dir.path().join("broker.pem"), authority.sign("broker")).unwrap();
    let refuse = |settings: &str, parts: &[&str]| {
        fs::write(dir.path().join("server.properties"), settings).unwrap();
        let args = ["--config", "server.properties", "--data", "data"];
        check_refused(dir.path(), &[LISTEN, &args].concat(), 2, parts);
    };
    let map = "listener.security.protocol.map=CLIENTS:SSL\n";
    refuse("", &["CLIENTS", "listener.security.protocol.map"]);
    let tokens =
        "listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT\nsasl.enabled.mechanisms=OAUTHBEARER\n";
    refuse(tokens, &["sasl.oauthbearer.jwks.endpoint.url", "needs the address"]);
    let keys = "listener.name.clients.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=file:///missing";
    refuse(&format!("{tokens}{keys}"), &["server.properties:3", "cannot read the file"]);
    refuse(&format!("{map}admin.password="), &["admin.password", "empty"]);
    refuse(map, &["ssl.keystore.location", "needs the file"]);
    refuse(&format!("{map}ssl.keystore.location=missing.pem\n"), &["cannot read missing.pem"]);
    refuse(&format!("{map}ssl.keystore.location=text.pem\n"), &["no private key"]);
    refuse(
        &format!("{map}ssl.keystore.location=broker.pem\nssl.client.auth=required\n"),
        &["ssl.truststore.location"],
    );
}

#[test]
fn the_first_user_comes_from_the_environment_and_no_output_has_a_password() {
    let dir = dir();
    let authority = Authority::new();
    fs::write(dir.path().join("broker.pem"), authority.sign("broker")).unwrap();
    let mut command = command(dir.path(), &["--listen", "SASL_SSL://127.0.0.1:0"]);
    command.envs([
        ("OTTLA_ADMIN_PASSWORD", "swordfish"),
        ("OTTLA_SET_LISTENER_NAME_SASL__SSL_SSL_KEYSTORE_LOCATION", "broker.pem"),
        ("OTTLA_SET_SASL_ENABLED_MECHANISMS", "PLAIN"),
        ("OTTLA_LOG", "trace,ottla_audit=info"),
    ]);
    let broker = Ottla::spawn(dir.path(), &mut command);
    let connect = || authority.client(broker.addresses[0], None);
    assert_eq!(log_in(&mut connect(), "swordfish", "swordfish"), ErrorCode::SASL_AUTHENTICATION_FAILED);
    let mut client = connect();
    assert_eq!(log_in(&mut client, "admin", "swordfish"), ErrorCode::NONE);
    let request =
        MetadataRequest { include_cluster_authorized_operations: true, ..MetadataRequest::default() };
    assert!(client.call(9, &request).cluster_authorized_operations > 0, "admin is a super user");

    let mut output = broker.block.clone() + &broker.stop_and_read();
    output += &fs::read_to_string(dir.path().join("log")).unwrap();
    output += str::from_utf8(&command.arg("--show-config").output().unwrap().stdout).unwrap();
    assert!(
        output.contains("authentication failed") && output.contains("\"admin.password\" is set, but hidden")
    );
    assert!(!output.contains("swordfish"), "{output}");
}
