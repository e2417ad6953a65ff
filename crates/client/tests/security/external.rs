//! Each mechanism against the broker of `compat/secured/run`. The suite `client-security` runs these tests.

use futures_util::future::join_all;
use ottla_client::config::{Sasl, Tls};

use super::{sasl::mechanisms, settings::properties, *};

fn var(name: &str) -> String {
    std::env::var(format!("SECURED_{name}")).expect("compat/secured/run sets it")
}

fn at(listener: &str) -> KafkaBuilder {
    Kafka::builder([var(listener)])
}

fn tls() -> Tls {
    Tls::new().authorities_file(var("CA"))
}

fn right() -> [Sasl; 4] {
    mechanisms(&var("USER"), &var("PASSWORD"), &var("TOKEN"))
}

/// Without TLS, with it, and with wrong credentials. `index` is that in [`mechanisms`].
async fn check_mechanism(index: usize) {
    let right = &right()[index];
    let wrong = &mechanisms(&var("USER"), SECRET, SECRET)[index];
    check_round_trip(at("SASL_PLAINTEXT").sasl(right.clone())).await;
    check_round_trip(at("SASL_SSL").sasl(right.clone()).tls(tls())).await;
    check_refused(at("SASL_SSL").sasl(wrong.clone()).tls(tls()), "the broker refused the").await;
}

async fn check_renewals(acks: Acks) {
    let session = Duration::from_millis(var("SESSION_MS").parse().unwrap());
    join_all(right().map(|sasl| check_renewal(at("REAUTH").sasl(sasl), session, acks))).await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn plain() {
    check_mechanism(0).await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn scram_sha_256() {
    check_mechanism(1).await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn scram_sha_512() {
    check_mechanism(2).await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn oauthbearer() {
    check_mechanism(3).await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn tls_alone() {
    check_round_trip(at("SSL").tls(tls())).await;
    check_refused(at("SSL").tls(Tls::new()), "no trusted authority").await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn client_certificates() {
    check_round_trip(at("MTLS").tls(tls().certificate_files(var("CERTIFICATE"), var("KEY")))).await;
    let ca = var("CA");
    let own = var("KEYSTORE");
    let java = format!("security.protocol=SSL|ssl.truststore.location={ca}|ssl.keystore.location={own}");
    check_round_trip(properties(&var("MTLS"), &java).unwrap()).await;
    check_refused(at("MTLS").tls(tls()), "client certificate").await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn tls_on_one_side() {
    check_refused(at("SSL"), "requires TLS").await;
    check_refused(at("SASL_PLAINTEXT").tls(tls()), "does not use TLS").await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn sasl_on_one_side() {
    check_refused(at("SASL_PLAINTEXT"), "requires SASL").await;
    check_refused(at("SASL_SSL").tls(tls()), "requires SASL").await;
    check_refused(at("SSL").tls(tls()).sasl(Sasl::plain("alice", SECRET)), "does not use SASL").await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn sessions_are_renewed() {
    check_renewals(Acks::All).await;
}

#[tokio::test]
#[ignore = "needs compat/secured/run"]
async fn sessions_are_renewed_without_acks() {
    check_renewals(Acks::None).await;
}
