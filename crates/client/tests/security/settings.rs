//! Properties, and how they combine with the builder.

use ottla_client::{
    Error,
    config::{Sasl, Tls},
};
use ottla_testing_internal::Authority;

use super::*;

/// Reads properties of the form `name=value|name=value`.
pub(super) fn properties(address: &str, text: &str) -> Result<KafkaBuilder, Error> {
    Kafka::from_properties(
        text.split('|').map(|it| it.split_once('=').unwrap()).chain([("bootstrap.servers", address)]),
    )
}

#[tokio::test]
async fn properties_of_both_libraries_work_and_combine_with_the_builder() {
    let authority = Authority::new();
    let ca = authority.pem();
    let own = authority.sign("alice");
    let tls = Some(authority.server_with(&own, true));
    let broker =
        Security { tls, mechanisms: &["PLAIN"], users: &[("alice", " hunter2 ")], ..Security::default() }
            .start();
    let read = |text: &str| properties(&format!("SASL_SSL://{}", broker.address()), text).unwrap();
    let java = format!(
        "security.protocol=SASL_SSL|ssl.truststore.type=PEM|ssl.truststore.certificates={ca}|\
         ssl.keystore.certificate.chain={own}|ssl.keystore.key={own}|ssl.endpoint.identification.algorithm=|\
         sasl.mechanism=PLAIN|sasl.jaas.config=PlainLoginModule required username='alice' password=' hunter2 ';"
    );
    let files = format!("ssl.ca.pem={ca}|ssl.certificate.pem={own}|ssl.key.pem={own}");
    let librdkafka = format!(
        "{files}|sasl.username=alice|sasl.password= hunter2 |sasl.mechanisms=PLAIN|\
         ssl.endpoint.identification.algorithm=none|security.protocol=sasl_ssl"
    );
    let tls = Tls::new().server_name("localhost");
    let sasl = Sasl::plain("alice", " hunter2 ");
    for builder in [
        read(&java),
        read(&librdkafka),
        read(&files).tls(tls.clone()).sasl(sasl.clone()),
        read(&files).sasl(sasl).tls(tls),
    ] {
        let shown = format!("{builder:?}");
        assert!(!shown.contains(SECRET) && !shown.contains("BEGIN"), "{shown}");
        builder.connect().await.unwrap();
    }
}

#[test]
fn errors_name_the_property_but_not_its_value() {
    for (text, expected) in [
        ("sasl.password=hunter2", "sasl.password needs security.protocol"),
        ("ssl.key.pem=hunter2", "ssl.key.pem needs security.protocol"),
        ("security.protocol=hunter2", "must be one of PLAINTEXT"),
        ("security.protocol=SASL_PLAINTEXT", "set sasl.mechanism"),
        (
            "security.protocol=SASL_PLAINTEXT|sasl.mechanism=PLAIN|sasl.password=hunter2",
            "needs sasl.username",
        ),
        ("security.protocol=SASL_PLAINTEXT|sasl.mechanism=OAUTHBEARER", "Sasl::oauth_bearer"),
        ("sasl.mechanism=GSSAPI", "Kerberos"),
        ("sasl.jaas.config=PlainLoginModule required password='hunter2", "must have the form"),
        ("sasl.pasword=hunter2", "did you mean sasl.password?"),
        ("ssl.key.pem=hunter2|ssl.key.location=key", "different values"),
        ("ssl.keystore.type=JKS", "can only be PEM"),
        ("enable.ssl.certificate.verification=false", "can only be true"),
    ] {
        let error = properties("localhost:9092", text).and_then(KafkaBuilder::build).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains(expected) && !format!("{error:?}").contains(SECRET), "{error}");
    }
}
