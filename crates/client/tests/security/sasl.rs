//! Mechanisms, callbacks and sessions.

use std::future::{pending, ready};

use ottla_client::config::{PasswordMechanism, Sasl, Token};

use super::*;

const USER: &str = "a=l,ice";
const PASSWORD: &str = " thé vert ";
const SESSION: Duration = Duration::from_secs(3);

fn secured() -> Security<'static> {
    let mechanisms = &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
    Security { mechanisms, users: &[(USER, PASSWORD)], ..Security::default() }
}

pub(super) fn mechanisms(user: &str, password: &str, token: &str) -> [Sasl; 4] {
    let token = Token::new(token).extension("pool", "tea");
    [
        Sasl::plain(user, password),
        Sasl::scram_sha_256(user, password),
        Sasl::scram_sha_512(user, password),
        Sasl::oauth_bearer(move || ready(Ok(token.clone()))),
    ]
}

#[tokio::test]
async fn each_mechanism_accepts_only_the_right_credentials() {
    let broker = secured().start();
    for sasl in mechanisms(USER, PASSWORD, "valid.alice") {
        check_round_trip(client(&broker).sasl(sasl)).await;
    }
    let reason = check_refused(client(&broker), "requires SASL").await;
    assert_eq!(reason, Some(Reason::SaslRequired { mechanism: Some("SCRAM-SHA-512") }));
    for sasl in mechanisms(USER, SECRET, SECRET) {
        let reason = check_refused(client(&broker).sasl(sasl), "the broker refused the").await;
        assert_eq!(reason, None);
    }
}

#[tokio::test]
async fn errors_say_what_the_broker_expects() {
    let broker = Security { mechanisms: &["SCRAM-SHA-512"], ..secured() }.start();
    let open = Security::default().start();
    let reason = check_refused(client(&broker), "requires SASL (SCRAM-SHA-512)").await;
    assert_eq!(reason, Some(Reason::SaslRequired { mechanism: Some("SCRAM-SHA-512") }));
    check_refused(client(&broker).sasl(Sasl::plain(USER, SECRET)), "offer PLAIN, only SCRAM-SHA-512").await;
    let reason = check_refused(client(&open).sasl(Sasl::plain(USER, SECRET)), "does not use SASL").await;
    assert_eq!(reason, Some(Reason::SaslNotOffered));
}

#[tokio::test]
async fn attempts_back_off_until_the_password_is_corrected() {
    let broker = secured().start();
    let calls = Count::default();
    let sasl = Sasl::password_callback(PasswordMechanism::ScramSha256, move || {
        ready(Ok((USER.into(), if calls.add() < 4 { SECRET } else { PASSWORD }.into())))
    });
    let kafka = client(&broker).sasl(sasl).build().unwrap();
    let began = Instant::now();
    let mut errors = 0;
    while kafka.connect().await.is_err() {
        errors += 1;
        assert!(errors < 10);
    }
    assert!(errors >= 4 && began.elapsed() > Duration::from_millis(500));
}

#[tokio::test]
async fn connections_share_a_token_unless_it_is_refused() {
    let broker = secured().start();
    let calls = Count::default();
    let counted = calls.clone();
    let token = move || Token::new(if counted.add() == 0 { SECRET } else { "valid.alice" });
    let sasl = Sasl::oauth_bearer(move || ready(Ok(token().expires_in(Duration::MAX))));
    let kafka = client(&broker).sasl(sasl).build().unwrap();
    timeout(PATIENCE, async { while kafka.connect().await.is_err() {} }).await.unwrap();
    new_topic(&kafka).await;
    assert_eq!(calls.get(), 2);
}

#[tokio::test]
async fn callbacks_may_fail_panic_or_hang() {
    let broker = secured().start();
    let with = |sasl| client(&broker).sasl(sasl);
    check_refused(with(Sasl::oauth_bearer(|| ready(Err("no vault".into())))), "failed: no vault").await;
    check_refused(with(Sasl::oauth_bearer(|| async { panic!("on purpose") })), "it panicked").await;
    let calls = Count::default();
    let hangs_once = Sasl::oauth_bearer(move || {
        let is_first = calls.add() == 0;
        async move { if is_first { pending().await } else { Ok(Token::new("valid.alice")) } }
    });
    with(hangs_once).connect_timeout(Duration::from_millis(500)).connect().await.unwrap();
}

/// The cases run together, because each mostly waits.
#[tokio::test]
async fn sessions_are_renewed_without_failing_requests() {
    let broker = Security { session: Some(SESSION), ..secured() }.start();
    let [plain, scram, _, oauth] = mechanisms(USER, PASSWORD, "valid.alice");
    let a_join_outlasts_the_session = async {
        let settings = &["group.initial.rebalance.delay.ms=4000"];
        let slow = Security { session: Some(SESSION), settings, ..secured() }.start();
        let dials = Count::default();
        check_round_trip(client(&slow).sasl(oauth).dialer(counting(&dials))).await;
        // Bootstrap, calls, produce, rebalance, member and fetch.
        assert_eq!(dials.get(), 6);
    };
    let the_user_changes = async {
        let calls = Count::default();
        let sasl = Sasl::oauth_bearer(move || ready(Ok(Token::new(format!("valid.{}", calls.add())))));
        let kafka = client(&broker).sasl(sasl).build().unwrap();
        new_topic(&kafka).await;
        sleep(SESSION).await;
        new_topic(&kafka).await;
    };
    let the_provider_is_down = async {
        let long = Security { session: Some(4 * SESSION), ..secured() }.start();
        let calls = Count::default();
        let counted = calls.clone();
        let token =
            move || if counted.add() < 2 { Ok(Token::new("valid.alice")) } else { Err("down".into()) };
        let kafka = client(&long).sasl(Sasl::oauth_bearer(move || ready(token()))).build().unwrap();
        new_topic(&kafka).await;
        sleep(2 * SESSION).await;
        new_topic(&kafka).await;
        assert_eq!(calls.get(), 3);
    };
    tokio::join!(
        check_renewal(client(&broker).sasl(plain), SESSION, Acks::None),
        check_renewal(client(&broker).sasl(scram), SESSION, Acks::All),
        a_join_outlasts_the_session,
        the_user_changes,
        the_provider_is_down,
    );
}
