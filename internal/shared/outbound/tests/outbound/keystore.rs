//! The stores and keys that keytool and OpenSSL write. `tests/stores/generate` made the files.

use std::{fs, path::Path};

use ottla_fuzz_checks::{corpus, keystores::check_keystore};
use ottla_outbound::{Expiry, Keystore, KeystoreError, Passwords, trusted_certificates};
use rustls::pki_types::CertificateDer;

const SECRET: Passwords<'static> = Passwords { store: Some("secret"), key: None };
const OF_KEY: Passwords<'static> = Passwords { store: None, key: Some("secret") };
const OF_JKS: Passwords<'static> = Passwords { store: Some("sécret€"), key: Some("key-secret") };
const NONE: Passwords<'static> = Passwords { store: None, key: None };

const IDENTITIES: [(&str, Passwords<'static>); 11] = [
    ("keystore.jks", OF_JKS),
    ("keytool.p12", SECRET),
    ("keytool-java8.p12", SECRET),
    ("openssl.p12", SECRET),
    ("openssl-legacy.p12", SECRET),
    ("openssl-open.p12", NONE),
    ("authority-first.pem", NONE),
    ("key-pkcs8.pem", OF_KEY),
    ("key-pkcs8-3des.pem", OF_KEY),
    ("key-des3.pem", OF_KEY),
    ("key-aes256.pem", OF_KEY),
];

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stores");

pub fn file(name: &str) -> Vec<u8> {
    fs::read(Path::new(DIRECTORY).join(name)).unwrap()
}

fn chain(bytes: Vec<u8>, passwords: Passwords<'_>) -> Result<Vec<CertificateDer<'static>>, KeystoreError> {
    let store = Keystore::from_bytes(bytes)?;
    Ok(store.certify(&store.private_key(passwords)?, passwords.store)?.cert)
}

fn subjects(certificates: &[CertificateDer<'_>]) -> Vec<String> {
    certificates.chunks(1).map(|it| Expiry::of(it, ottla_outbound::UnixTime::now()).unwrap().1).collect()
}

#[test]
fn each_format_gives_the_certificate_of_the_key_and_then_its_issuer() {
    for (name, passwords) in IDENTITIES {
        let chain = chain(file(name), passwords).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(subjects(&chain), ["CN=localhost", "CN=authority"], "{name}");
    }
}

#[test]
fn errors_name_the_password() {
    let both = |store, key| Passwords { store: Some(store), key: Some(key) };
    for (name, passwords, cause) in [
        ("keystore.jks", NONE, "set ssl.keystore.password"),
        ("keystore.jks", both("other", "key-secret"), "ssl.keystore.password is wrong"),
        ("keystore.jks", both("sécret€", "other"), "ssl.key.password is wrong"),
        ("keytool.p12", NONE, "set ssl.keystore.password"),
        ("keytool.p12", both("other", "secret"), "ssl.keystore.password is wrong"),
        ("openssl-legacy.p12", both("other", "other"), "ssl.keystore.password is wrong"),
        ("key-pkcs8.pem", NONE, "set ssl.key.password"),
        ("key-pkcs8-3des.pem", both("secret", "other"), "ssl.key.password is wrong"),
        ("key-aes256.pem", both("secret", "other"), "ssl.key.password is wrong"),
        ("truststore.p12", SECRET, "no private key"),
    ] {
        let error = chain(file(name), passwords).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("other"), "{name}: {error}");
    }
}

#[test]
fn a_key_without_its_certificate_is_refused() {
    let other = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let outcome = chain([other.into_bytes(), file("authority-first.pem")].concat(), NONE);
    assert!(matches!(outcome, Err(KeystoreError::NoMatch)));
}

#[test]
fn a_store_trusts_what_java_trusts() {
    let trusted = |name, password| Keystore::from_bytes(file(name)).unwrap().trusted(password);
    for (name, password, expected) in [
        ("truststore.jks", Some("secret"), &["CN=authority"][..]),
        ("truststore.jks", None, &["CN=authority"]),
        ("truststore.p12", Some("secret"), &["CN=authority"]),
        ("keystore.jks", None, &["CN=authority", "CN=localhost"]),
        ("keytool.p12", Some("secret"), &["CN=authority", "CN=localhost"]),
        // These have the authority only in the chain of their key.
        ("keytool-java8.p12", Some("secret"), &["CN=localhost"]),
        ("openssl.p12", Some("secret"), &["CN=localhost"]),
    ] {
        let mut found = subjects(&trusted(name, password).unwrap());
        found.sort();
        assert_eq!(found, expected, "{name}");
    }
    for (name, password) in [("truststore.jks", Some("other")), ("truststore.p12", None)] {
        assert!(trusted(name, password).unwrap_err().to_string().contains("ssl.truststore.password"));
    }
    let path = Path::new(DIRECTORY).join("truststore.p12");
    assert_eq!(trusted_certificates(Some(&path), Some("secret")).unwrap().len(), 1);
}

#[test]
fn a_damaged_store_is_an_error() {
    for (name, passwords) in
        [("keystore.jks", OF_JKS), ("openssl.p12", SECRET), ("openssl-legacy.p12", SECRET)]
    {
        let whole = file(name);
        let expected = chain(whole.clone(), passwords).unwrap();
        for index in (0..whole.len()).step_by(7) {
            assert!(chain(whole[..index].to_vec(), passwords).is_err(), "{name}, cut at {index}");
            let mut changed = whole.clone();
            changed[index] ^= 0xff;
            assert!(!chain(changed, passwords).is_ok_and(|it| it != expected), "{name}, byte {index}");
        }
    }
}

#[test]
fn the_files_of_the_corpus_are_handled() {
    assert!(corpus::replay("keystores", check_keystore) >= 10, "the corpus is missing");
}

#[test]
fn seeds_exist_for_every_format() {
    let stores = ["keystore.jks", "truststore.jks", "keytool-java8.p12", "openssl-open.p12"];
    for name in stores.into_iter().chain(["key-aes256.pem", "key-pkcs8.pem", "short-issuer.crt"]) {
        corpus::check_seed("keystores", name, &file(name));
    }
}

#[test]
fn a_file_cannot_demand_endless_work() {
    // An encrypted key with Triple DES and 2^31 - 1 iterations.
    let algorithm =
        b"\x30\x17\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03\x30\x09\x04\x01s\x02\x04\x7f\xff\xff\xff";
    let key = [b"\x30\x1b", &algorithm[..], b"\x04\x00"].concat();
    assert!(matches!(chain(key, OF_KEY), Err(KeystoreError::TooCostly)));
}

#[test]
fn an_expiry_is_described_before_and_after_it_passes() {
    let expiry = Expiry(1_893_456_000);
    let day = 86_400;
    assert_eq!([0, 1].map(|late| expiry.has_passed(expiry.0 + late)), [false, true]);
    assert_eq!(expiry.describe(expiry.0 - 3 * day), "expires in 3 days, on 2030-01-01 00:00 UTC");
    assert_eq!(expiry.describe(expiry.0 + 1), "expired on 2030-01-01 00:00 UTC");
}
