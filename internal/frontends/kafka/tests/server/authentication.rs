//! SaslHandshake, versions 0 and 1, and SaslAuthenticate, versions 0 to 2: PLAIN and SCRAM, sessions that end, and what
//! the broker refuses before a client is known.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine, engine::general_purpose::STANDARD};
use ottla_kafka::{ListenerSecurity, SaslMechanism, TokenCheck, TokenUser};
use ottla_network::{Login, Passwords};
use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        alter_user_scram_credentials::{AlterUserScramCredentialsRequest, ScramCredentialDeletion},
        api_versions::ApiVersionsRequest,
        metadata::MetadataRequest,
        sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse},
        sasl_handshake::SaslHandshakeRequest,
    },
};
use ottla_storage::ManualClock;
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient};

const USERS: &[(&str, &str)] = &[("alice", "secret"), ("bob", "hidden")];

/// Knows one token, which never expires.
#[derive(Debug)]
struct OneToken;

impl TokenCheck for OneToken {
    fn check(&self, token: &str) -> Result<TokenUser, String> {
        let user = TokenUser { name: "alice".into(), expires_in: Duration::MAX };
        if token == "valid" { Ok(user) } else { Err("it is unknown".into()) }
    }

    fn shares_names(&self) -> bool {
        true
    }
}

fn broker_with(session: Option<Duration>) -> TestBroker {
    let security = ListenerSecurity {
        mechanisms: SaslMechanism::ALL.into(),
        session,
        tokens: Some(Arc::new(OneToken)),
        ..ListenerSecurity::default()
    };
    let setup = Setup { security, users: USERS, ..Setup::default() };
    TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup)
}

fn shake(client: &mut TestClient, version: i16, mechanism: &str) -> ErrorCode {
    let request = SaslHandshakeRequest { mechanism: mechanism.into(), ..SaslHandshakeRequest::default() };
    let answer = client.call(version, &request);
    assert_eq!(answer.mechanisms.len(), 4);
    answer.error_code
}

fn send(client: &mut TestClient, version: i16, message: &[u8]) -> SaslAuthenticateResponse {
    let request =
        SaslAuthenticateRequest { auth_bytes: message.to_vec().into(), ..SaslAuthenticateRequest::default() };
    client.call(version, &request)
}

fn is_served(client: &mut TestClient) -> bool {
    client.call(9, &MetadataRequest::default()).brokers.len() == 1
}

/// The client's last message of SCRAM-SHA-256, and the answer that it expects.
fn prove(password: &str, first_bare: &str, server_first: &str) -> (String, String) {
    let mut parts = server_first.split(',');
    let nonce = parts.next().unwrap();
    let salt = STANDARD.decode(parts.next().unwrap().strip_prefix("s=").unwrap()).unwrap();
    let iterations: u32 = parts.next().unwrap().strip_prefix("i=").unwrap().parse().unwrap();
    let mut salted = [0; 32];
    let iterations = iterations.try_into().unwrap();
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let client_key = sign(&salted, "Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
    let without_proof = format!("c=biws,{nonce}");
    let signed = format!("{first_bare},{server_first},{without_proof}");
    let signature = sign(stored_key.as_ref(), &signed);
    let proof: Vec<u8> =
        client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, it)| key ^ it).collect();
    let server_key = sign(&salted, "Server Key");
    let expected = format!("v={}", STANDARD.encode(sign(server_key.as_ref(), &signed)));
    (format!("{without_proof},p={}", STANDARD.encode(proof)), expected)
}

#[test]
fn passwords_open_a_connection_in_every_version() {
    let broker = broker_with(None);
    for version in SaslAuthenticateRequest::VERSIONS {
        let mut client = broker.client();
        assert_eq!(client.call(0, &ApiVersionsRequest::default()).error_code, ErrorCode::NONE);
        assert_eq!(shake(&mut client, 1, "PLAIN"), ErrorCode::NONE);
        let answer = send(&mut client, version, b"\0alice\0secret");
        assert_eq!((answer.error_code, answer.session_lifetime_ms), (ErrorCode::NONE, 0));
        assert_eq!(shake(&mut client, 1, "PLAIN"), ErrorCode::ILLEGAL_SASL_STATE, "the session has no end");
        assert!(is_served(&mut client));

        let mut client = broker.client();
        assert_eq!(shake(&mut client, 1, "SCRAM-SHA-256"), ErrorCode::NONE);
        let first = send(&mut client, version, b"n,,n=bob,r=abc");
        assert_eq!(first.error_code, ErrorCode::NONE);
        let (last, expected) = prove("hidden", "n=bob,r=abc", str::from_utf8(&first.auth_bytes).unwrap());
        let answer = send(&mut client, version, last.as_bytes());
        assert_eq!((answer.error_code, &answer.auth_bytes[..]), (ErrorCode::NONE, expected.as_bytes()));
        assert!(is_served(&mut client));
    }
}

/// Clients that send version 0 of the handshake continue without requests.
#[test]
fn messages_without_requests_are_understood() {
    let broker = broker_with(None);
    let mut client = broker.client();
    assert_eq!(shake(&mut client, 0, "SCRAM-SHA-256"), ErrorCode::NONE);
    client.send_frame(b"n,,n=alice,r=abc");
    let first = client.receive_frame().unwrap();
    let (last, expected) = prove("secret", "n=alice,r=abc", str::from_utf8(&first).unwrap());
    client.send_frame(last.as_bytes());
    assert_eq!(client.receive_frame().unwrap(), expected);
    assert!(is_served(&mut client));

    let mut client = broker.client();
    shake(&mut client, 0, "PLAIN");
    client.send_frame(b"\0alice\0wrong");
    client.expect_close();
}

#[test]
fn wrong_passwords_and_unknown_users_look_alike() {
    let broker = broker_with(None);
    let mut refusals = Vec::new();
    for message in [&b"\0alice\0wrong"[..], b"\0nobody\0secret", b"garbage", b""] {
        let mut client = broker.client();
        shake(&mut client, 1, "PLAIN");
        let answer = send(&mut client, 2, message);
        assert_eq!(answer.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
        refusals.push(answer.error_message);
        client.expect_close();
    }
    refusals.dedup();
    assert_eq!(refusals.len(), 1);
    for (user, password) in [("alice", "wrong"), ("nobody", "secret")] {
        let mut client = broker.client();
        shake(&mut client, 1, "SCRAM-SHA-256");
        let bare = format!("n={user},r=abc");
        let first = send(&mut client, 2, format!("n,,{bare}").as_bytes());
        let (last, _) = prove(password, &bare, str::from_utf8(&first.auth_bytes).unwrap());
        assert_eq!(send(&mut client, 2, last.as_bytes()).error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
        client.expect_close();
    }
}

#[test]
fn nothing_else_is_served_before_the_client_is_known() {
    let broker = broker_with(None);
    let mut client = broker.client();
    drop(client.send(9, &MetadataRequest::default()));
    client.expect_close();

    let mut client = broker.client();
    assert_eq!(send(&mut client, 2, b"\0alice\0secret").error_code, ErrorCode::ILLEGAL_SASL_STATE);
    client.expect_close();

    let mut client = broker.client();
    assert_eq!(shake(&mut client, 1, "GSSAPI"), ErrorCode::UNSUPPORTED_SASL_MECHANISM);
    client.expect_close();

    let mut client = broker.client();
    for _ in 0..16 {
        client.call(0, &ApiVersionsRequest::default());
    }
    drop(client.send(0, &ApiVersionsRequest::default()));
    client.expect_close();

    // A request must be small.
    let mut client = broker.client();
    client.write(&(65_537_i32).to_be_bytes());
    client.expect_close();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "sessions use the time of the machine")]
fn a_session_ends_unless_its_user_authenticates_again() {
    let broker = broker_with(Some(Duration::from_millis(2000)));
    let mut client = broker.client();
    let pause = || std::thread::park_timeout(Duration::from_millis(20));
    let authenticate = |client: &mut TestClient, message: &[u8]| {
        assert_eq!(shake(client, 1, "PLAIN"), ErrorCode::NONE);
        let answer = send(client, 2, message);
        (answer.error_code, answer.session_lifetime_ms)
    };
    assert_eq!(authenticate(&mut client, b"\0alice\0secret"), (ErrorCode::NONE, 2000));
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(1000) {
        assert!(is_served(&mut client));
        pause();
    }
    assert_eq!(authenticate(&mut client, b"\0alice\0secret"), (ErrorCode::NONE, 2000));
    while begun.elapsed() < Duration::from_millis(2100) {
        assert!(is_served(&mut client), "the second session lasts longer");
        pause();
    }
    let other = authenticate(&mut client, b"\0bob\0hidden");
    assert_eq!(other.0, ErrorCode::SASL_AUTHENTICATION_FAILED, "the user of a session cannot change");
    client.expect_close();

    let mut client = broker.client();
    let begun = Instant::now();
    authenticate(&mut client, b"\0alice\0secret");
    while begun.elapsed() < Duration::from_secs(30) {
        drop(client.send(9, &MetadataRequest::default()));
        if client.receive_frame().is_none() {
            assert!(begun.elapsed() >= Duration::from_millis(1500));
            return;
        }
        pause();
    }
    panic!("the session has no end");
}

#[test]
fn a_token_opens_a_connection_for_its_own_user() {
    let broker = broker_with(None);
    for (claimed, token, is_valid) in
        [("", "valid", true), ("a=alice", "valid", true), ("a=bob", "valid", false), ("", "other", false)]
    {
        let mut client = broker.client();
        shake(&mut client, 1, "OAUTHBEARER");
        let answer = send(&mut client, 2, format!("n,{claimed},\x01auth=Bearer {token}\x01\x01").as_bytes());
        if is_valid {
            assert_eq!(answer.session_lifetime_ms, 365 * 24 * 3_600_000);
            assert!(is_served(&mut client));
        } else {
            assert_eq!(answer.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
            client.expect_close();
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "delays use the time of the machine")]
fn more_connections_do_not_speed_up_guessing() {
    let failure_delay = Duration::from_millis(100);
    let security = ListenerSecurity {
        mechanisms: SaslMechanism::ALL.into(),
        failure_delay,
        ..ListenerSecurity::default()
    };
    let broker = TestBroker::over(
        MemoryStorage::new(MemoryOptions::default()),
        &Setup { security, ..Setup::default() },
    );
    for (mechanism, guess) in [("PLAIN", "\0alice\0#"), ("OAUTHBEARER", "n,,\x01auth=Bearer #\x01\x01")] {
        let mut clients: Vec<_> = (0..40).map(|_| broker.client()).collect();
        clients.iter_mut().for_each(|client| assert_eq!(shake(client, 0, mechanism), ErrorCode::NONE));
        let begun = Instant::now();
        for (number, client) in clients.iter_mut().enumerate() {
            client.send_frame(guess.replace('#', &number.to_string()).as_bytes());
        }
        clients.iter_mut().for_each(|client| drop(client.receive_frame()));
        assert!(begun.elapsed() >= 5 * failure_delay, "{mechanism}: eight at a time");
    }
}

#[test]
fn all_logins_of_a_site_share_its_turns_and_leaving_frees_none() {
    let broker = broker_with(None);
    let passwords = Passwords::new(broker.broker().clone());
    let hour = Duration::from_secs(3600);
    let attempt = |peer: &str, login| passwords.attempt(peer.parse().unwrap(), login, hour);
    let gets_turn = async |peer, login, user: &str| {
        tokio::time::timeout(Duration::ZERO, attempt(peer, login).take_turn(user)).await.is_ok()
    };
    let peer = "[2001:db8::1]:1";
    let neighbour = "[2001:db8:0:1::1]:1";
    let stranger = "[2001:db8:1::1]:1";
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
        for (number, login) in [Login::Request, Login::Connection].repeat(10).into_iter().enumerate() {
            let client_id = number.to_string();
            let attempt = attempt(peer, login).of_client(&client_id);
            assert!(attempt.check("alice", b"secret").await, "a success frees its turn");
            attempt.end(true).await;
        }
        for _ in 0..20 {
            let is_correct = attempt(peer, Login::Request).check("bob", b"secret").await;
            assert!(
                !is_correct,
                "a password is remembered for its user only, and a repetition needs no turn"
            );
        }
        assert!(!gets_turn(neighbour, Login::Request, "carol").await);
        for number in 0..8 {
            assert_eq!(gets_turn(neighbour, Login::Connection, &number.to_string()).await, number < 7);
        }
        assert!(gets_turn(stranger, Login::Request, "carol").await);
        assert!(attempt(peer, Login::Connection).of_client("3").check("alice", b"secret").await);
    });
}

#[test]
fn clients_that_arrive_together_with_one_outdated_password_delay_nobody() {
    let broker = broker_with(None);
    let passwords = Passwords::new(broker.broker().clone());
    let attempt =
        |peer: &str, login| passwords.attempt(peer.parse().unwrap(), login, Duration::from_secs(3600));
    let proxy = "192.0.2.1:1";
    let stranger = "192.0.2.2:1";
    let fits = async |password: &[u8]| attempt(proxy, Login::Connection).check("alice", password).await;
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
        let old = || fits(b"old");
        let all = async { tokio::join!(biased; old(), old(), old(), old(), old(), old(), fits(b"secret")) };
        let outcomes = tokio::time::timeout(Duration::from_secs(60), all).await;
        assert_eq!(outcomes, Ok((false, false, false, false, false, false, true)));

        assert!(!attempt(stranger, Login::Request).check("alice", b"old").await);
        let next = attempt(stranger, Login::Request);
        let turn = tokio::time::timeout(Duration::ZERO, next.take_turn("bob")).await;
        assert!(turn.is_err(), "from another address, the same password is a guess");
    });
}

#[test]
fn an_unknown_user_has_the_iterations_of_the_stored_ones() {
    use ottla_engine::{
        UserChange,
        rules::{Credential, Mechanism},
    };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &Setup::default());
    let stored = Credential::from_salted(Mechanism::Sha256, b"salted", vec![200; 32], 8192);
    let change = broker.broker().controller().alter_users(vec![("ann".into(), UserChange::Set(stored))]);
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(change).unwrap();
    let decoy = broker.broker().security().credential("nobody", Mechanism::Sha256);
    assert_eq!((decoy.iterations, decoy.salt.len()), (8192, 32));
}

#[test]
fn a_session_that_has_ended_has_the_limits_of_a_new_one() {
    let broker = broker_with(Some(Duration::from_nanos(1)));
    let mut client = broker.client();
    shake(&mut client, 1, "PLAIN");
    assert_eq!(send(&mut client, 2, b"\0alice\0secret").error_code, ErrorCode::NONE);
    client.write(&65_537_i32.to_be_bytes());
    client.expect_close();
}

#[test]
fn removing_a_user_answers_that_request_and_ends_its_connections_and_logins() {
    let broker = broker_with(None);
    let log_in = |message: &[u8]| {
        let mut client = broker.client();
        shake(&mut client, 1, "PLAIN");
        assert_eq!(send(&mut client, 2, message).error_code, ErrorCode::NONE);
        client
    };
    let [mut remover, mut idle, mut bob] =
        [&b"\0alice\0secret"[..], b"\0alice\0secret", b"\0bob\0hidden"].map(log_in);
    let mut begun = broker.client();
    shake(&mut begun, 1, "SCRAM-SHA-256");
    assert_eq!(send(&mut begun, 2, b"n,,n=alice,r=abc").error_code, ErrorCode::NONE);
    for mechanism in [1, 2] {
        assert!(is_served(&mut idle), "the user still has a password");
        let deletions =
            vec![ScramCredentialDeletion { name: "alice".into(), mechanism, ..Default::default() }];
        let answer = remover.call(0, &AlterUserScramCredentialsRequest { deletions, ..Default::default() });
        assert_eq!(answer.results[0].error_code, ErrorCode::NONE);
    }
    [remover, idle, begun].iter_mut().for_each(TestClient::expect_close);
    assert!(is_served(&mut bob));
}

#[test]
fn a_failed_login_is_noted_for_a_while() {
    let clock = Arc::new(ManualClock::at(0));
    let security = ListenerSecurity { mechanisms: SaslMechanism::ALL.into(), ..ListenerSecurity::default() };
    let setup = Setup { security, clock: clock.clone(), ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let mut client = broker.client();
    shake(&mut client, 1, "PLAIN");
    send(&mut client, 2, b"\0alice\0wrong");
    broker.expect_passing_case(&clock, "failed-logins", "from 127.0.0.1");
}
