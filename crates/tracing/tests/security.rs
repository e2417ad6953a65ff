//! A sink whose broker has TLS and SCRAM.

use std::{future::ready, io::Write, sync::Arc};

use ottla_client::{Kafka, admin::NewTopic, block_on};
use ottla_testing_internal::{Authority, Security, eventually};
use ottla_tracing::{Fallback, PasswordMechanism, Sasl, Sink, Tls};
use parking_lot::Mutex;
use tracing::Level;

use crate::support::{LONG, TOPIC, text};

#[test]
fn events_wait_until_a_wrong_password_is_corrected() {
    let authority = Authority::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    let mechanisms = &["SCRAM-SHA-256"];
    let users = &[("shop", "tea")];
    let broker = Security { tls: Some(authority.server()), mechanisms, users, ..Security::default() }.start();
    let seeds = [broker.address().to_string()];
    let tls = Tls::new().authorities_pem(authority.pem()).server_name("localhost");
    let kafka =
        Kafka::builder(&seeds).tls(tls.clone()).sasl(Sasl::scram_sha_256("shop", "tea")).build().unwrap();
    block_on(kafka.admin().create_topics([NewTopic::new(TOPIC)])).unwrap();

    let password = Arc::new(Mutex::new("hunter2"));
    let current = password.clone();
    let sasl = Sasl::password_callback(PasswordMechanism::ScramSha256, move || {
        ready(Ok(("shop".into(), current.lock().to_string())))
    });
    let builder = Sink::builder(seeds, TOPIC).sasl(sasl).tls(tls).fallback(Fallback::file(file.path()));
    let (sink, guard) = builder.build().unwrap();
    writeln!(sink.writer(Level::INFO), "one\ntwo").unwrap();
    assert!(eventually(|| text(file.path()).contains("refused the credentials")), "the refusal is reported");
    *password.lock() = "tea";
    sink.flush(LONG).unwrap();
    assert_eq!(guard.close(LONG).delivered, 2);
    let said = text(file.path());
    assert!(said.lines().count() == 1 && !said.contains("hunter2"), "{said}");
}
