//! The choice among the keys and certificates of one file.

use ottla_outbound::{Expiry, Keystore, Passwords, UnixTime, to_pem};
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use rcgen::{CertificateParams, Issuer, date_time_ymd};
use rustls::pki_types::CertificateDer;
use sha1::{Digest, Sha1};
use x509_cert::{
    der::{Encode, asn1::OctetString},
    spki::AlgorithmIdentifierOwned,
};

use crate::verify::{Change, Owner, authority, early, expired, issue};

type Der = CertificateDer<'static>;

fn ends_sooner(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(3000, 1, 1);
}

/// Another certificate for the same key.
fn reissue(owner: &Owner, issuer: &Owner, change: Change<'_>) -> Der {
    let mut params = owner.params.clone();
    change(&mut params);
    params.signed_by(&owner.key, &Issuer::from_params(&issuer.params, &issuer.key)).unwrap().der().clone()
}

fn pem(owners: &[&Owner], certificates: &[Der]) -> Keystore {
    let keys = String::from_iter(owners.iter().map(|it| it.key.serialize_pem()));
    Keystore::from_text(&(keys + &to_pem(certificates)))
}

/// A store in version 1 of JKS, without a password. The certificates are entries of their own.
fn jks(owners: &[&Owner], certificates: &[Der]) -> Keystore {
    let number = |it: usize| u32::try_from(it).unwrap().to_be_bytes();
    let entry =
        |kind, content: &[u8]| [&number(kind)[..], &[0; 10], &number(content.len()), content].concat();
    let mut bytes = [[0xfe, 0xed, 0xfe, 0xed], number(1), number(owners.len() + certificates.len())].concat();
    for owner in owners {
        let key = owner.key.serialize_der();
        let salt = [0; 20];
        let masks = std::iter::successors(Some(Sha1::digest(salt)), |it| Some(Sha1::digest(it))).flatten();
        let masked = Vec::from_iter(key.iter().zip(masks).map(|(byte, mask)| byte ^ mask));
        let oid = "1.3.6.1.4.1.42.2.17.1.1".parse().unwrap();
        let info = EncryptedPrivateKeyInfo {
            encryption_algorithm: AlgorithmIdentifierOwned { oid, parameters: None },
            encrypted_data: OctetString::new([&salt[..], &masked, &Sha1::digest(&key)].concat()).unwrap(),
        };
        bytes.extend(entry(1, &info.to_der().unwrap()).into_iter().chain(number(0)));
    }
    bytes.extend(certificates.iter().flat_map(|it| entry(2, it)).chain([0; 20]));
    Keystore::from_bytes(bytes).unwrap()
}

fn chain(store: &Keystore) -> Vec<Der> {
    store.certify(&store.private_key(Passwords::default()).unwrap(), None).unwrap().cert
}

#[test]
fn the_valid_certificate_that_expires_last_is_presented() {
    let root = issue("root", None, &[&authority]);
    let leaf = issue("leaf", Some(&root), &[]);
    let with = |change| reissue(&leaf, &root, change);
    let self_signed = reissue(&leaf, &leaf, &|_| {});
    let worst_first = [with(&expired), with(&early), self_signed, with(&ends_sooner), leaf.chain[0].clone()];
    for pair in worst_first.windows(2) {
        for store in [pem, jks] {
            for order in [[0, 1], [1, 0]] {
                assert_eq!(chain(&store(&[&leaf], &order.map(|it| pair[it].clone())))[0], pair[1]);
            }
        }
    }
}

#[test]
fn the_chain_has_the_best_issuer_at_each_step() {
    let root = issue("root", None, &[&authority]);
    let middle = issue("middle", Some(&root), &[&authority, &ends_sooner]);
    let leaf = issue("leaf", Some(&middle), &[]);
    let with = |other: &Der| [&leaf.chain[..1], std::slice::from_ref(other), &leaf.chain[1..]].concat();
    let old = with(&reissue(&middle, &root, &expired));
    let with_other_key = with(&issue("middle", Some(&root), &[&authority]).chain[0]);
    for all in [&old, &with_other_key] {
        assert_eq!(chain(&jks(&[&leaf], all)), leaf.chain);
        assert_eq!(Expiry::of(all, UnixTime::now()), Some((Expiry(32_503_680_000), "CN=middle".into())));
    }
    assert_eq!(chain(&pem(&[&leaf], &old)), leaf.chain);
    assert_eq!(chain(&pem(&[&leaf], &with_other_key)), with_other_key, "a file in order keeps valid issuers");
    assert_eq!(chain(&pem(&[&leaf], &old[..2])), old[..2], "an issuer without a successor stays");
}

#[test]
fn a_warning_names_the_key_that_is_taken_from_several() {
    let root = issue("root", None, &[&authority]);
    let old = issue("old", Some(&root), &[&expired]);
    let lone = issue("lone", None, &[]);
    let short = issue("short", Some(&root), &[&ends_sooner]);
    let long = issue("long", Some(&root), &[]);
    let all = [&old, &lone, &short, &long].map(|it| it.chain[0].clone());
    for (store, taken, remedy) in [
        (jks(&[&old, &lone], &all), "lone", "keytool -delete"),
        (jks(&[&lone, &long], &all), "long", "keytool -delete"),
        (jks(&[&short, &long], &all), "short", "keytool -delete"),
        (jks(&[&root, &old], &all), "old", "keytool -delete"),
        (pem(&[&lone, &long], &all), "lone", "remove the others"),
    ] {
        let warning = store.warning(&chain(&store), None).unwrap();
        let fact = format!("has 2 private keys, and Ottla uses only the key of \"CN={taken}\"");
        assert!(warning.contains(&fact) && warning.contains(remedy), "{warning}");
    }
    for store in [pem, jks] {
        assert_eq!(store(&[&long], &all).warning(&long.chain, None), None);
    }
}
