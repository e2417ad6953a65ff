//! Reads any bytes as a keystore, and as a peer's certificate.
//!
//! The tests of `ottla-outbound` include this file by its path. With a dependency on this crate, they would wait for the broker's
//! crates, and a change to `ottla-outbound` would rebuild every test program that uses a check.

use std::time::Duration;

use ottla_outbound::{ClientVerifier, Expiry, Keystore, Passwords, ServerVerifier, UnixTime, to_pem};
use rustls::{
    client::danger::ServerCertVerifier, pki_types::CertificateDer, server::danger::ClientCertVerifier,
};

/// The passwords of the corpus. Without the store's password no hash is checked, so a changed byte reaches the parsers.
const PASSWORDS: [Passwords<'static>; 4] = [
    Passwords { store: None, key: Some("secret") },
    Passwords { store: None, key: Some("key-secret") },
    Passwords { store: Some("secret"), key: None },
    Passwords { store: Some("sécret€"), key: Some("key-secret") },
];
/// A time in 2030, when the certificates of the corpus are valid.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));

/// No input may cause a panic. The chain of a key must begin with the certificate of that key.
pub fn check_keystore(data: &[u8]) {
    check_certificates(&[data.into()]);
    let Ok(store) = Keystore::from_bytes(data.to_vec()) else { return };
    for passwords in PASSWORDS {
        if let Ok(trusted) = store.trusted(passwords.store) {
            assert!(!trusted.is_empty());
            check_certificates(&trusted);
        }
        if let Ok(certified) =
            store.private_key(passwords).and_then(|key| store.certify(&key, passwords.store))
        {
            let public_key = certified.key.public_key().expect("a key without a public key has no chain");
            assert!(certified.cert[0].windows(public_key.len()).any(|it| *it == *public_key));
            let written = Keystore::from_text(&to_pem(&certified.cert));
            assert_eq!(written.trusted(None).expect("our own PEM can be read"), certified.cert);
            check_certificates(&certified.cert);
        }
    }
}

/// A verifier that trusts nothing must refuse the chain. No message may have a control character of the peer.
fn check_certificates(chain: &[CertificateDer<'_>]) {
    let (own, issuers) = chain.split_first().expect("a chain has a certificate");
    let mut messages = Vec::new();
    if let Some((expiry, subject)) = Expiry::of(chain, NOW) {
        messages.extend([subject, expiry.describe(NOW.as_secs().cast_signed())]);
    }
    for trusted in [&[][..], issuers, chain] {
        let owned = Vec::from_iter(trusted.iter().map(|it| it.clone().into_owned()));
        let server = ServerVerifier::new(owned.clone(), true);
        let mut refusals = Vec::from(["localhost", "10.0.0.9"].map(|host| {
            server.verify_server_cert(own, issuers, &host.try_into().expect("a valid name"), &[], NOW).err()
        }));
        refusals.extend(
            ClientVerifier::new(owned, true).map(|it| it.verify_client_cert(own, issuers, NOW).err()),
        );
        assert!(!trusted.is_empty() || refusals.iter().all(Option::is_some));
        messages.extend(refusals.into_iter().flatten().map(|error| match error {
            rustls::Error::InvalidCertificate(rustls::CertificateError::Other(why)) => why.to_string(),
            error => error.to_string(),
        }));
    }
    assert!(!messages.concat().contains(char::is_control), "{messages:?}");
}
