//! Certificates and their files.

use std::fs;

use ottla_client::config::Tls;
use ottla_testing_internal::Authority;
use pkcs8::{PrivateKeyInfoRef, pkcs5::pbes2::Parameters};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};

use super::*;

fn start(authority: &Authority, requires_certificate: bool) -> TestBroker {
    let tls = Some(authority.server_with(&authority.sign("broker"), requires_certificate));
    Security { tls, ..Security::default() }.start()
}

fn trusting(pem: &str) -> Tls {
    Tls::new().authorities_pem(pem).server_name("localhost")
}

#[tokio::test]
async fn the_certificate_of_the_broker_is_checked() {
    let authority = Authority::new();
    let broker = start(&authority, false);
    let right = trusting(&authority.pem());
    let with = |tls| client(&broker).tls(tls);
    check_round_trip(with(right.clone())).await;
    check_round_trip(with(right.clone()).dialer(counting(&Count::default()))).await;
    check_refused(with(Tls::new().authorities_pem(authority.pem())), "not valid for name \"127.0.0.1\"")
        .await;
    with(right.server_name("other").verify_server_name(false)).connect().await.unwrap();
    check_refused(with(trusting(&Authority::new().pem()).verify_server_name(false)), "no trusted authority")
        .await;
}

#[tokio::test]
async fn a_self_signed_certificate_must_be_trusted_valid_and_for_this_name() {
    let valid = Authority::self_signed(4000);
    let expired = Authority::self_signed(2000);
    let [broker, old] = [&valid, &expired].map(|pem| {
        Security { tls: Some(Authority::new().server_with(pem, false)), ..Security::default() }.start()
    });
    client(&broker).tls(trusting(&valid)).connect().await.unwrap();
    check_refused(client(&broker).tls(trusting(&expired)), "broker's certificate").await;
    check_refused(client(&broker).tls(trusting(&valid).server_name("other")), "not valid for name").await;
    let reason = check_refused(client(&old).tls(trusting(&expired)), "expired").await;
    assert_eq!(reason, Some(Reason::TlsFailed));
}

#[tokio::test]
async fn tls_on_one_side_is_told_apart_from_an_outage() {
    let authority = Authority::new();
    let tls = trusting(&authority.pem());
    let reason = check_refused(client(&start(&authority, false)), "requires TLS").await;
    assert_eq!(reason, Some(Reason::TlsRequired));
    let open = Security::default().start();
    let reason = check_refused(client(&open).tls(tls.clone()), "does not use TLS").await;
    assert_eq!(reason, Some(Reason::TlsNotOffered));
    let closes = Dialer::new(|_, _| async { Ok(tokio::io::duplex(1).0) });
    let builder = client(&open).tls(tls).dialer(closes).call_timeout(Duration::from_millis(200));
    assert_eq!(builder.connect().await.unwrap_err().kind(), ErrorKind::Timeout);
}

#[tokio::test]
async fn changed_files_take_effect_unless_they_are_unusable() {
    let authority = Authority::new();
    let other = Authority::new();
    let dir = tempfile::tempdir().unwrap();
    let broker = start(&authority, true);
    let own = tempfile::NamedTempFile::new().unwrap();
    let reason = check_refused(client(&broker).tls(trusting(&authority.pem())), "client certificate").await;
    assert_eq!(reason, Some(Reason::ClientCertificateRefused));
    fs::write(dir.path().join("old.pem"), other.pem()).unwrap();
    fs::write(&own, other.sign("alice")).unwrap();
    let tls = Tls::new().server_name("localhost").authorities_file(dir.path());
    let kafka = client(&broker).tls(tls.certificate_files(own.path(), own.path())).build().unwrap();
    assert_eq!(kafka.connect().await.unwrap_err().kind(), ErrorKind::Auth);
    fs::write(dir.path().join("new.pem"), authority.pem()).unwrap();
    fs::write(&own, authority.sign("alice")).unwrap();
    timeout(PATIENCE, async { while kafka.connect().await.is_err() {} }).await.unwrap();
    fs::write(&own, "half a file").unwrap();
    // This opens another connection.
    new_topic(&kafka).await;
}

#[tokio::test]
async fn files_work_as_people_save_them_or_the_error_says_why_not() {
    let authority = Authority::new();
    let broker = start(&authority, true);
    let pem = authority.sign("alice");
    let tls = trusting(&authority.pem());
    let windows = format!("\u{feff}Bag Attributes\n{}", pem.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let lines = ["", " ", "\\n", " \\\n  "].map(|end| pem.replace('\n', end).into_bytes());
    for file in lines.into_iter().chain([windows.into_bytes(), utf16]) {
        client(&broker).tls(tls.clone().certificate_pem(&file, &file)).connect().await.unwrap();
    }
    let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
    let cipher = Parameters::generate_pbkdf2_sha256_aes256cbc(10, b"saltsalt", [1; 16]).unwrap();
    let encrypted =
        PrivateKeyInfoRef::try_from(der.secret_der()).unwrap().encrypt_with_params(cipher, "tea").unwrap();
    let with_key = |key: &[u8]| tls.clone().certificate_pem(&pem, key);
    for tls in [with_key(der.secret_der()), with_key(encrypted.as_bytes()).key_password("tea")] {
        client(&broker).tls(tls).connect().await.unwrap();
    }
    for (tls, expected) in [
        (with_key(encrypted.as_bytes()), "set ssl.key.password"),
        (with_key(encrypted.as_bytes()).key_password(SECRET), "does not decrypt"),
        (with_key(authority.sign("bob").as_bytes()), "does not belong"),
        (with_key(&pem.as_bytes()[..pem.len() - 40]), "ends in the middle"),
        (with_key(b"\xfe\xed\xfe\xed"), "JKS"),
        (with_key(b"\x30\x82\x04\x00\x02\x01\x03"), "PKCS #12"),
        (with_key(b""), "no private key"),
        (tls.clone().certificate_files(&pem, &pem), "is PEM text"),
        (tls.clone().certificate_files(SECRET, SECRET), "cannot read the file of"),
        (tls.clone().authorities_file("missing.pem"), "cannot read the file missing.pem"),
    ] {
        let error = client(&broker).tls(tls.clone()).build().unwrap_err();
        let shown = format!("{error:?} {tls:?}");
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(shown.contains(expected) && !shown.contains(SECRET) && !shown.contains("BEGIN"), "{shown}");
    }
}
