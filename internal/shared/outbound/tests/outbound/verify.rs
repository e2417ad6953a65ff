//! The certificates that the verifiers accept and refuse. Each case runs in whole handshakes of TLS 1.2 and 1.3.

use std::sync::{Arc, Mutex};

use ottla_outbound::{ClientVerifier, Expiry, Keystore, ServerVerifier};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SanType, SigningKey,
    date_time_ymd,
};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection,
    client::danger::ServerCertVerifier,
    crypto::aws_lc_rs::{default_provider, sign::any_supported_type},
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime},
    server::danger::ClientCertVerifier,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use x509_cert::{
    Version,
    der::{Decode, Encode, asn1::BitString},
};

use crate::keystore::file;

const OK: &str = "accepted";
const UNTRUSTED: &str = "UnknownIssuer";
const FORGED: &str = "BadSignature";

/// The owner of a key and a certificate.
pub struct Owner {
    pub key: KeyPair,
    pub params: CertificateParams,
    /// Its certificate, and those that it sends with it.
    pub chain: Vec<CertificateDer<'static>>,
}

pub type Change<'a> = &'a dyn Fn(&mut CertificateParams);

pub fn authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

pub fn path_length(limit: u8) -> impl Fn(&mut CertificateParams) {
    move |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(limit))
}

pub fn only_signs_data(params: &mut CertificateParams) {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
}

pub fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2001, 1, 1);
}

pub fn early(params: &mut CertificateParams) {
    params.not_before = date_time_ymd(3001, 1, 1);
}

/// A certificate of version 3 with only a CN. Without an issuer, it is self-signed.
pub fn issue(name: &str, issuer: Option<&Owner>, changes: &[Change<'_>]) -> Owner {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    changes.iter().for_each(|change| change(&mut params));
    let own = match issuer {
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
        None => params.self_signed(&key),
    };
    let chain =
        [own.unwrap().der().clone()].into_iter().chain(issuer.into_iter().flat_map(|it| it.chain.clone()));
    Owner { key, params, chain: chain.collect() }
}

/// The same in version 1.
fn issue_v1(name: &str, issuer: Option<&Owner>, changes: &[Change<'_>]) -> Owner {
    let mut owner = issue(name, issuer, changes);
    let mut it = x509_cert::Certificate::from_der(&owner.chain[0]).unwrap();
    (it.tbs_certificate.version, it.tbs_certificate.extensions) = (Version::V1, None);
    let signature = issuer.unwrap_or(&owner).key.sign(&it.tbs_certificate.to_der().unwrap()).unwrap();
    it.signature = BitString::from_bytes(&signature).unwrap();
    owner.chain[0] = it.to_der().unwrap().into();
    owner
}

impl Owner {
    fn resolver(&self) -> Arc<SingleCertAndKey> {
        let key = any_supported_type(&PrivatePkcs8KeyDer::from(self.key.serialize_der()).into()).unwrap();
        Arc::new(CertifiedKey::new(self.chain.clone(), key).into())
    }
}

/// Checks what a client thinks of a server at `host`.
#[track_caller]
fn check_server(trusted: &Owner, server: &Owner, host: &str, expected: &str) {
    let client = issue("client", None, &[]);
    check_handshakes([server, trusted], [&client, &client], host, expected);
}

/// Checks what a server thinks of a client.
#[track_caller]
fn check_client(trusted: &Owner, client: &Owner, expected: &str) {
    let server = issue("localhost", None, &[]);
    check_handshakes([&server, &server], [client, trusted], "localhost", expected);
}

/// Checks what the broker thinks of a database at `localhost`, if `sslrootcert` has the certificates of these owners.
#[track_caller]
fn check_postgres(trusted: &[&Owner], chain: &[CertificateDer<'_>], expected: &str) {
    let verifier = ServerVerifier::for_postgres(trusted.iter().map(|it| it.chain[0].clone()).collect(), true);
    let host = "localhost".try_into().unwrap();
    let outcome = verifier.verify_server_cert(&chain[0], &chain[1..], &host, &[], UnixTime::now());
    let outcome = outcome.map_or_else(text, |_| OK.into());
    assert!(outcome.contains(expected), "{outcome}");
}

/// Another self-signed certificate for the same name and key.
fn renewed(old: &Owner, change: Change<'_>) -> Owner {
    let key = KeyPair::try_from(old.key.serialize_der()).unwrap();
    let mut params = old.params.clone();
    change(&mut params);
    Owner { chain: vec![params.self_signed(&key).unwrap().der().clone()], key, params }
}

#[track_caller]
fn check_both(trusted: &Owner, peer: &Owner, expected: &str) {
    check_server(trusted, peer, "localhost", expected);
    check_client(trusted, peer, expected);
}

/// Each pair is a peer, and the owner of the one certificate that the other side trusts.
#[track_caller]
fn check_handshakes(server: [&Owner; 2], client: [&Owner; 2], host: &str, expected: &str) {
    for version in [&TLS12, &TLS13] {
        let provider = Arc::new(default_provider());
        let of_client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(
                server[1].chain[..1].to_vec(),
                true,
            )))
            .with_client_cert_resolver(client[0].resolver());
        let of_server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(Arc::new(
                ClientVerifier::new(client[1].chain[..1].to_vec(), true).unwrap(),
            ))
            .with_cert_resolver(server[0].resolver());
        let outcome = shake_hands([
            ClientConnection::new(Arc::new(of_client), host.to_owned().try_into().unwrap()).unwrap().into(),
            ServerConnection::new(Arc::new(of_server)).unwrap().into(),
        ]);
        let outcome = outcome.map_or_else(text, |()| OK.into());
        assert!(outcome.contains(expected), "{version:?}: {outcome}");
    }
}

fn shake_hands(mut sides: [Connection; 2]) -> Result<(), Error> {
    for _ in 0..6 {
        let mut bytes = Vec::new();
        while sides[0].wants_write() {
            sides[0].write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            sides[1].read_tls(&mut rest).unwrap();
            sides[1].process_new_packets()?;
        }
        sides.reverse();
    }
    assert!(sides.iter().all(|it| !it.is_handshaking()));
    Ok(())
}

fn text(error: Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(why)) => why.to_string(),
        Error::InvalidCertificate(CertificateError::Expired) => "expired".into(),
        other => other.to_string(),
    }
}

#[test]
fn version_1_and_a_lone_cn_get_every_check() {
    let root = issue("root", None, &[&authority]);
    let middle = issue("middle", Some(&root), &[&authority]);
    for issue_leaf in [issue, issue_v1] {
        let leaf = |issuer, changes| issue_leaf("localhost", Some(issuer), changes);
        check_both(&root, &leaf(&root, &[]), OK);
        check_both(&root, &leaf(&middle, &[]), OK);
        check_server(&root, &leaf(&root, &[]), "LOCALHOST", OK);
        check_server(&root, &leaf(&root, &[]), "other", "not valid for name \"other\"");
        check_both(&root, &leaf(&root, &[&expired]), "expired");
        check_both(&root, &leaf(&root, &[&early]), "not valid before 3001-01-01");

        let stranger = issue("stranger", None, &[&authority]);
        check_both(&root, &leaf(&stranger, &[]), UNTRUSTED);
        let namesake = issue("root", None, &[&authority]);
        check_both(&root, &leaf(&namesake, &[]), FORGED);
        let old = issue("middle", Some(&root), &[&authority, &expired]);
        check_both(&root, &leaf(&old, &[]), "expired");

        let stolen = Owner { key: KeyPair::generate().unwrap(), ..leaf(&root, &[]) };
        check_both(&root, &stolen, FORGED);
        let mut renamed = issue_leaf("localhosx", Some(&root), &[]);
        let mut der = renamed.chain[0].to_vec();
        let name = der.windows(9).position(|it| it == b"localhosx").unwrap();
        der[name + 8] = b't';
        renamed.chain[0] = der.into();
        check_both(&root, &renamed, FORGED);
    }
}

#[test]
fn the_cn_counts_only_without_a_subject_alt_name() {
    let root = issue("root", None, &[&authority]);
    let with =
        |name: SanType| issue("localhost", Some(&root), &[&|it| it.subject_alt_names = vec![name.clone()]]);
    let named = with(SanType::DnsName("broker".try_into().unwrap()));
    check_server(&root, &named, "broker", OK);
    check_server(&root, &named, "localhost", "only its subjectAltName counts, which has broker.");
    check_server(&root, &with(SanType::IpAddress([10, 0, 0, 1].into())), "localhost", "which has 10.0.0.1.");
    check_server(
        &root,
        &with(SanType::Rfc822Name("a@b.test".try_into().unwrap())),
        "localhost",
        "which has the email address a@b.test.",
    );
    check_server(&root, &issue("127.0.0.1", Some(&root), &[]), "127.0.0.1", "subjectAltName=IP:127.0.0.1");

    let wildcard = issue("*.shop.test", Some(&root), &[]);
    check_server(&root, &wildcard, "a.shop.test", OK);
    check_server(&root, &wildcard, "a.b.shop.test", "not valid for name");
    check_server(&root, &issue("localhost\0.shop.test", Some(&root), &[]), "localhost", "not valid for name");
}

#[test]
fn the_constraints_of_an_authority_apply_to_the_cn() {
    let only_shop = |it: &mut CertificateParams| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("shop.test".into())];
        it.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    };
    let root = issue("root", None, &[&authority, &only_shop]);
    for issue_leaf in [issue, issue_v1] {
        check_server(&root, &issue_leaf("a.shop.test", Some(&root), &[]), "a.shop.test", OK);
        check_server(&root, &issue_leaf("bank.test", Some(&root), &[]), "bank.test", "nameConstraints");
    }
}

#[test]
fn the_key_usage_and_the_path_length_of_each_authority_count() {
    let signs = |it: &mut CertificateParams| it.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let cases: [(Change<'_>, Change<'_>, _); 5] = [
        (&signs, &signs, OK),
        (&only_signs_data, &signs, "\"CN=root\" has a keyUsage without keyCertSign"),
        (&signs, &only_signs_data, "\"CN=middle\" has a keyUsage without keyCertSign"),
        (&path_length(1), &path_length(0), OK),
        (&path_length(0), &signs, "\"CN=root\" has pathlen:0"),
    ];
    for (of_root, of_middle, expected) in cases {
        let root = issue("root", None, &[&authority, of_root]);
        let middle = issue("middle", Some(&root), &[&authority, of_middle]);
        let leaf = issue("localhost", Some(&middle), &[]);
        check_both(&root, &leaf, expected);
        check_postgres(&[&root], &leaf.chain, expected);
        check_postgres(&[&middle, &root], &leaf.chain[..1], expected);
    }
    let root = issue("root", None, &[&path_length(0)]);
    let new_key = issue("root", Some(&root), &[&authority]);
    check_both(&root, &issue("localhost", Some(&new_key), &[]), OK);
}

#[test]
fn for_postgres_a_root_limits_the_intermediate_in_the_same_file() {
    let only_shop = |it: &mut CertificateParams| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("shop.test".into())];
        it.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    };
    let only_clients =
        |it: &mut CertificateParams| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let cases: [(Change<'_>, _); 4] = [
        (&expired, "\"CN=root\" expired on 2001-01-01"),
        (&early, "\"CN=root\" is not valid before 3001-01-01"),
        (&only_shop, "nameConstraints"),
        (&only_clients, "\"CN=root\" has an extendedKeyUsage without serverAuth"),
    ];
    for (limit, cause) in cases {
        let unlimited = issue("root", None, &[&authority]);
        let root = renewed(&unlimited, limit);
        let middle = issue("middle", Some(&root), &[&authority]);
        let leaf = issue("localhost", Some(&middle), &[]);
        for sent in [&leaf.chain[..1], &leaf.chain[..2]] {
            check_postgres(&[&root, &middle], sent, cause);
            check_postgres(&[&root, &middle, &unlimited], sent, OK);
            check_postgres(&[&middle], sent, OK);
            check_postgres(&[&issue("root", None, &[&authority, limit]), &middle], sent, OK);
        }
        check_postgres(&[&root], &leaf.chain[..2], cause);
    }
}

#[test]
fn an_expired_authority_of_clients_still_works_and_is_found_unless_it_is_renewed() {
    let new = issue("root", None, &[&authority, &|it| it.not_after = date_time_ymd(3000, 1, 1)]);
    let old = renewed(&new, &expired);
    check_client(&old, &issue("client", Some(&new), &[]), OK);
    let first =
        |all: &[&Owner]| Expiry::of_authorities(&Vec::from_iter(all.iter().map(|it| it.chain[0].clone())));
    let namesake = issue("root", None, &[&authority]);
    let pinned = issue("client", None, &[&expired]);
    assert_eq!(first(&[&namesake, &old]), Some((Expiry(978_307_200), "CN=root".into())));
    assert_eq!(first(&[&old, &new, &pinned]), Some((Expiry(32_503_680_000), "CN=root".into())));
}

#[test]
fn a_leaf_cannot_sign_certificates() {
    let root = issue("root", None, &[&authority]);
    let no_authority = |it: &mut CertificateParams| it.is_ca = IsCa::ExplicitNoCa;
    let leaves = [
        issue("leaf", Some(&root), &[]),
        issue("leaf", Some(&root), &[&no_authority]),
        issue_v1("leaf", Some(&root), &[]),
    ];
    for issue_leaf in [issue, issue_v1] {
        for leaf in &leaves {
            let minted = issue_leaf("localhost", Some(leaf), &[]);
            check_both(&root, &minted, "is not an authority");
            check_both(leaf, &minted, "is not an authority");
        }
        for pinned in [issue("leaf", None, &[]), issue("leaf", None, &[&no_authority])] {
            check_both(&pinned, &issue_leaf("localhost", Some(&pinned), &[]), "is not an authority");
        }
        let old_root = issue_v1("root", None, &[]);
        check_both(&old_root, &issue_leaf("localhost", Some(&old_root), &[]), OK);
        check_both(&root, &issue_leaf("localhost", Some(&issue_v1("other", None, &[])), &[]), UNTRUSTED);
    }
}

#[test]
fn a_self_signed_certificate_works_only_if_it_is_trusted() {
    let kinds: [fn(&[Change<'_>]) -> Owner; 3] = [
        |changes| issue("localhost", None, changes),
        |changes| issue_v1("localhost", None, changes),
        |changes| issue("localhost", None, &[changes, &[&authority]].concat()),
    ];
    for kind in kinds {
        let own = kind(&[]);
        check_both(&own, &own, OK);
        check_server(&own, &own, "other", "not valid for name");
        check_both(&issue("root", None, &[&authority]), &own, UNTRUSTED);
        check_both(&own, &kind(&[]), "invalid peer certificate");
        let stolen = Owner { chain: own.chain.clone(), ..kind(&[]) };
        check_both(&own, &stolen, FORGED);
        let (old, new) = (kind(&[&expired]), kind(&[&early]));
        check_both(&old, &old, "expired");
        check_both(&new, &new, "not valid before");
    }
}

#[test]
fn a_trusted_certificate_needs_no_issuer_but_gets_the_other_checks() {
    let root = issue("root", None, &[&authority]);
    for issue_leaf in [issue, issue_v1] {
        let leaf = |changes| issue_leaf("localhost", Some(&root), changes);
        let own = leaf(&[]);
        check_both(&own, &own, OK);
        check_server(&own, &own, "other", "not valid for name");
        check_both(&own, &leaf(&[]), UNTRUSTED);
        check_both(&own, &Owner { chain: own.chain.clone(), ..leaf(&[]) }, FORGED);
        let (old, new) = (leaf(&[&expired]), leaf(&[&early]));
        check_both(&old, &old, "expired");
        check_both(&new, &new, "not valid before");
    }
    let only_server =
        |it: &mut CertificateParams| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let server = issue("localhost", Some(&root), &[&only_server]);
    check_client(&server, &server, "without clientAuth");
}

#[test]
fn refusals_name_what_only_java_accepts() {
    let root = issue("root", None, &[&authority]);
    let leaf = |changes: &[Change<'_>]| issue("localhost", Some(&root), changes);
    let any = |it: &mut CertificateParams| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
    let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], vec![0x30, 5, 0x30, 3, 6, 1, 0x2a]);
    policies.set_criticality(true);
    let check = |trusted, peer, cause| {
        check_both(trusted, &peer, &format!("{cause}. Its owner can issue a new certificate with `openssl"));
    };
    check(&root, leaf(&[&authority]), "it has basicConstraints=CA:TRUE");
    check(&root, leaf(&[&any]), "anyExtendedKeyUsage does not count");
    let middle =
        issue("middle", Some(&root), &[&authority, &|it| it.custom_extensions = vec![policies.clone()]]);
    check_postgres(&[&root, &middle], &issue("localhost", Some(&middle), &[]).chain, OK);
    let strict = issue("localhost", Some(&root), &[&|it| it.custom_extensions = vec![policies.clone()]]);
    check(&root, strict, "marks certificatePolicies as critical, and Ottla does not check policies");

    // The algorithms are refused before a signature is checked, so a change of their identifiers is enough.
    let pss = "1.2.840.113549.1.1.10".parse().unwrap();
    let changed = |mut owner: Owner, change: &dyn Fn(&mut x509_cert::Certificate)| {
        let mut it = x509_cert::Certificate::from_der(&owner.chain[0]).unwrap();
        change(&mut it);
        owner.chain[0] = it.to_der().unwrap().into();
        owner
    };
    let signed =
        changed(leaf(&[]), &|it| (it.signature_algorithm.oid, it.tbs_certificate.signature.oid) = (pss, pss));
    check(&root, signed, "RSA-PSS, which Ottla supports only with SHA-2 and a salt as long as the hash");
    let pss_root = changed(issue("root", None, &[&authority]), &|it| {
        it.tbs_certificate.subject_public_key_info.algorithm.oid = pss;
    });
    let of_pss_root = issue("localhost", Some(&pss_root), &[]);
    check(&pss_root, of_pss_root, "\"CN=root\" has an RSA-PSS key, which Ottla does not support");
}

#[test]
fn a_certificate_works_only_for_its_purpose() {
    let root = issue("root", None, &[&authority]);
    let only = |purpose: ExtendedKeyUsagePurpose, issuer| {
        issue("localhost", issuer, &[&|it| it.extended_key_usages = vec![purpose.clone()]])
    };
    for issuer in [Some(&root), None] {
        let server = only(ExtendedKeyUsagePurpose::ServerAuth, issuer);
        check_server(issuer.unwrap_or(&server), &server, "localhost", OK);
        check_client(issuer.unwrap_or(&server), &server, "without clientAuth");
        let client = only(ExtendedKeyUsagePurpose::ClientAuth, issuer);
        check_client(issuer.unwrap_or(&client), &client, OK);
        check_server(issuer.unwrap_or(&client), &client, "localhost", "without serverAuth");
    }
    check_both(&root, &issue("localhost", Some(&root), &[&authority]), "the certificate of an authority");
}

#[test]
fn weak_certificates_are_refused_with_a_command() {
    let read = |name| Keystore::from_bytes(file(name)).unwrap().trusted(None).unwrap();
    let short = read("short-issuer.crt");
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(3_000_000_000));
    for (certificate, trusted, cause) in [
        (&read("sha1.crt")[0], read("ca.crt"), "is signed with SHA-1"),
        (&short[0], short[1..].to_vec(), "\"CN=short\" has an RSA key of fewer than 2048 bits"),
    ] {
        let verifier = ServerVerifier::new(trusted, true);
        let refused =
            verifier.verify_server_cert(certificate, &[], &"localhost".try_into().unwrap(), &[], now);
        let error = text(refused.unwrap_err());
        assert!(error.contains(cause) && error.contains("subjectAltName=DNS:localhost"), "{error}");
    }
}

#[test]
fn the_command_keeps_the_names_that_are_safe_in_a_shell() {
    let root = issue("root", None, &[&authority]);
    let with = |names: &[&str]| {
        let names = CertificateParams::new(Vec::from_iter(names.iter().map(|it| it.to_string()))).unwrap();
        issue("broker", Some(&root), &[&|it| it.subject_alt_names = names.subject_alt_names.clone()])
    };
    for (names, expected) in [
        (&["a.test", "10.0.0.1", "::1"][..], " subjectAltName=DNS:new,DNS:a.test,IP:10.0.0.1,IP:::1 "),
        (&["*.a.test"], " 'subjectAltName=DNS:new,DNS:*.a.test' "),
        (&[], " subjectAltName=DNS:new,DNS:broker "),
        (&["a;b", "a.test"], " subjectAltName=DNS:new,DNS:a.test "),
        (&["a;b"], "new.crt`. The old certificate has more names"),
    ] {
        check_server(&root, &with(names), "new", expected);
    }
}

#[test]
fn an_expired_client_gets_its_alert_and_is_reported_once_a_minute() {
    static REPORTS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let root = issue("root", None, &[&authority]);
    let verifier = ClientVerifier::new(root.chain.clone(), true).unwrap();
    let verifier = verifier.on_expiry(|why| REPORTS.lock().unwrap().push(why.into()));
    let backwards = |it: &mut CertificateParams| it.not_before = date_time_ymd(2001, 1, 2);
    let usual = issue("a", Some(&root), &[&expired]);
    let odd = issue("b", Some(&root), &[&expired, &backwards]);
    for (client, seconds) in [(&usual, 0), (&usual, 59), (&odd, 60)] {
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_800_000_000 + seconds));
        let error = verifier.verify_client_cert(&client.chain[0], &[], now).unwrap_err();
        assert_eq!(error, CertificateError::Expired.into());
    }
    let reports = REPORTS.lock().unwrap();
    assert_eq!(
        Vec::from_iter(reports.iter().map(|it| it.split_once(". ").unwrap().0)),
        [r#""CN=a" expired on 2001-01-01 00:00 UTC"#, r#""CN=b" expired on 2001-01-01 00:00 UTC"#]
    );
}

#[test]
fn without_the_check_of_the_name_the_chain_still_counts() {
    let (root, other) = (issue("root", None, &[&authority]), issue("root", None, &[&authority]));
    let leaf = issue_v1("broker", Some(&root), &[]);
    let accepts = |trusted: &Owner| {
        let verifier = ServerVerifier::new(trusted.chain.clone(), false);
        let host = "other".try_into().unwrap();
        verifier.verify_server_cert(&leaf.chain[0], &[], &host, &[], UnixTime::now()).is_ok()
    };
    assert_eq!([accepts(&root), accepts(&other)], [true, false]);
}

#[test]
fn the_expiry_is_the_earliest_in_the_chain() {
    let root = issue("root", None, &[&authority, &|it| it.not_after = date_time_ymd(2030, 1, 1)]);
    let chain =
        [issue_v1("leaf", Some(&root), &[]).chain, issue("unrelated", None, &[&expired]).chain].concat();
    let at = |seconds| {
        Expiry::of(&chain, UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))).unwrap()
    };
    assert_eq!(at(1_893_456_000), (Expiry(1_893_456_000), "CN=root".into()));
    assert_eq!(at(1_893_456_001).1, "CN=leaf", "clients may have a newer copy of the root");
}
