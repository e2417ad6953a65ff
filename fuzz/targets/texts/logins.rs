//! The messages and credentials of logins, in the broker and in the client.

use std::sync::LazyLock;

use ottla_client::{fuzzing::challenge, jaas};
use ottla_engine::rules::{
    ClientFirst, Credential, Exchange, Mechanism, NameRules, PlainMessage, ScramError,
};
use ottla_fuzz_checks::parsers::{parts, texts};
use ottla_mqtt::fuzzing::upgrade;
use ottla_security::token::{Issuer, Keys, Rules, check};
use ottla_tls::Pem;

static ISSUER: LazyLock<(Issuer, Keys)> = LazyLock::new(|| {
    let issuer = Issuer::new("key");
    let keys = Keys::parse(issuer.document().as_bytes()).unwrap();
    (issuer, keys)
});

pub fn plain(input: &[u8]) -> bool {
    let Ok(PlainMessage { user, password }) = PlainMessage::parse(input) else { return false };
    assert!(input.ends_with(format!("\0{user}\0{password}").as_bytes()));
    true
}

/// No input knows the password, so a valid exchange ends with a refusal.
pub fn scram(input: &[u8]) -> bool {
    let [first, last] = parts(input);
    let Ok(first) = ClientFirst::parse(first) else { return false };
    let credential = Credential::decoy(Mechanism::Sha256, &first.user, b"secret");
    let (exchange, challenge) = Exchange::begin(first, credential, &[0; 3]);
    assert!(scram_challenge(&challenge));
    exchange.finish(last).unwrap_err() == ScramError::Refused
}

pub fn scram_challenge(input: &[u8]) -> bool {
    challenge::Challenge::parse(input, "").is_some()
}

/// Reads the input as a forged token, and as the claims of a signed one.
pub fn token(input: &[u8]) -> bool {
    let (issuer, keys) = &*ISSUER;
    assert!(!accepts(&String::from_utf8_lossy(input), keys));
    serde_json::from_slice(input).is_ok_and(|claims| accepts(&issuer.token(&claims), keys))
}

pub fn token_keys(input: &[u8]) -> bool {
    let [document, token] = parts(input);
    let Ok(keys) = Keys::parse(document) else { return false };
    let _any_verdict = accepts(&String::from_utf8_lossy(token), &keys);
    true
}

pub fn scram_users(input: &[u8]) -> bool {
    ottla_image::fuzzing::scram_users(
        &String::from_utf8_lossy(input),
        None,
        &ottla_storage::SeededRandom::new(1),
    )
    .is_ok()
}

pub fn jaas(input: &[u8]) -> bool {
    let [text] = texts(input);
    jaas::credentials(&text).is_ok() & jaas::lenient_options(&text).is_some()
}

pub fn client_pem(input: &[u8]) -> bool {
    Pem::from_bytes(input).is_ok_and(|pem| pem.certificates().is_ok() | pem.private_key().is_ok())
}

pub fn principal_rules(input: &[u8]) -> bool {
    let [rules, name] = texts(input);
    NameRules::parse(&rules).is_ok_and(|rules| rules.apply(&name).is_some())
}

pub fn websocket_upgrade(input: &[u8]) -> bool {
    let Ok(Some(upgrade)) = upgrade(input, &["https://shop.example".into()]) else { return false };
    assert!(upgrade.request_len <= input.len() && upgrade.response.lines().count() <= 6);
    true
}

fn accepts(token: &str, keys: &Keys) -> bool {
    let rules = Rules {
        audiences: vec!["kafka".into()],
        issuer: Some("issuer".into()),
        user_claim: "sub".into(),
        ..Rules::default()
    };
    check(token, keys, &rules, 1_000_000).is_ok()
}
