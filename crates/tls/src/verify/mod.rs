//! Verifies the certificates of Kafka's brokers and clients, of Postgres and of web servers. webpki checks the chain, the signatures,
//! the dates and the name.
//!
//! Like Java and OpenSSL, and unlike webpki alone, these verifiers:
//! - accept a peer's certificate of version 1 (see `restated`);
//! - compare the host with the CN if the certificate has no subjectAltName (see `restated`);
//! - accept a certificate without its issuer, if exactly this certificate is trusted;
//! - do not let a trusted certificate sign others unless it is an authority;
//! - check the key usage of each authority, and the path length of the trusted one.
//!
//! A web server gets none of the first three exceptions.
//! In every case the certificate must be valid now and for its purpose, and the peer must prove that it has the key.

mod fault;
mod refusal;
mod restated;

use std::{
    cell::Cell,
    ptr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

pub use self::fault::CertificateFault;
use self::restated::{AsSigned, Restated};
use crate::certificate::{Certificate, algorithms, has_signed, linked};

// The object identifiers of the two purposes, in DER.
const SERVER_AUTH: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 2];

/// Verifies the brokers that a client connects to, a database, or a web server.
#[derive(Debug)]
pub struct ServerVerifier {
    trust: Trust,
    checks_name: bool,
    /// A certificate that is valid for every name.
    pinned: Option<CertificateDer<'static>>,
    /// Java compares the host with the last CN, and libpq with the first.
    refuses_several_common_names: bool,
    /// The anchors for rustls's own check, if the server must pass that too.
    web_roots: Option<RootCertStore>,
}

/// Verifies the clients of a listener.
#[derive(Debug)]
pub struct ClientVerifier {
    trust: Trust,
    /// The subjects of the trusted certificates. A client picks its certificate by them.
    hints: Vec<DistinguishedName>,
    is_required: bool,
    report_expiry: fn(&str),
    /// The minute of the last call of `report_expiry`, since 1970.
    reported_minute: AtomicU64,
}

impl ServerVerifier {
    /// Skips unusable certificates. `checks_name` is false only if the user has turned that check off.
    pub fn new(trusted: Vec<CertificateDer<'static>>, checks_name: bool) -> Self {
        Self::of(Trust::new(trusted, Rules::Java), checks_name)
    }

    /// Skips the check of the name for exactly this certificate, which must be among the trusted ones.
    pub fn pinning(self, pinned: Option<CertificateDer<'static>>) -> Self {
        Self { pinned, ..self }
    }

    /// The same with the stricter rules of libpq. A server's own certificate is trusted only if it is self-signed.
    pub fn for_postgres(mut trusted: Vec<CertificateDer<'static>>, checks_name: bool) -> Self {
        trusted
            .retain(|it| Certificate::parse(it).is_some_and(|it| it.is_self_issued() || it.is_authority()));
        let trust = Trust::new(trusted, Rules::Libpq);
        Self { refuses_several_common_names: checks_name, ..Self::of(trust, checks_name) }
    }

    /// Accepts a server only if the check of rustls accepts it too.
    pub fn for_web(trusted: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Self { web_roots: Some(roots), ..Self::new(trusted, true) }
    }

    fn of(trust: Trust, checks_name: bool) -> Self {
        Self { trust, checks_name, pinned: None, refuses_several_common_names: false, web_roots: None }
    }
}

impl ClientVerifier {
    /// `is_required` tells whether a client without a certificate is refused. Fails if a certificate is unusable.
    pub fn new(trusted: Vec<CertificateDer<'static>>, is_required: bool) -> Result<Self, Error> {
        let mut all = RootCertStore::empty();
        trusted.iter().try_for_each(|it| all.add(it.clone()))?;
        Ok(Self {
            hints: all.subjects(),
            trust: Trust::new(trusted, Rules::Java),
            is_required,
            report_expiry: |_| {},
            reported_minute: AtomicU64::new(0),
        })
    }

    /// Gives `report` the reason for refusing an expired certificate, at most once a minute. The error of the handshake
    /// cannot carry that text, because rustls would then not send the alert that tells the client of the expiry.
    pub fn on_expiry(self, report: fn(&str)) -> Self {
        Self { report_expiry: report, ..self }
    }
}

/// The owner of a certificate.
#[derive(Clone, Copy)]
enum Peer<'a> {
    /// A server, with the name that its certificate must have.
    Server(Option<&'a ServerName<'a>>),
    Client,
}

/// How a chain may end.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rules {
    /// At any trusted authority, whose dates and purposes do not count.
    Java,
    /// At a trusted authority whose issuer is not trusted too. Its dates and purposes count.
    Libpq,
}

#[derive(Debug)]
struct Trust {
    trusted: Vec<CertificateDer<'static>>,
    /// Those of them at which a chain may end. webpki would take every trusted certificate for an authority.
    anchors: RootCertStore,
    /// The certificate of each anchor, in the same order. An anchor has only a name, a key and name constraints.
    anchor_certificates: Vec<CertificateDer<'static>>,
    /// The other trusted authorities. They only complete a peer's chain.
    intermediates: Vec<CertificateDer<'static>>,
    rules: Rules,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The function of rustls that checks the signature of a handshake in one version of TLS.
type SignatureCheck = fn(
    &[u8],
    &CertificateDer<'_>,
    &DigitallySignedStruct,
    &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error>;

impl Trust {
    fn new(trusted: Vec<CertificateDer<'static>>, rules: Rules) -> Self {
        let all = Vec::from_iter(trusted.iter().filter_map(|der| Some((der, Certificate::parse(der)?))));
        let has_trusted_issuer = |it: &Certificate<'_>| {
            all.iter().any(|(_, other)| {
                other.subject() == it.issuer()
                    && other.public_key() != it.public_key()
                    && has_signed(other, it)
            })
        };
        let mut anchors = RootCertStore::empty();
        let mut anchor_certificates = Vec::new();
        let mut intermediates = Vec::new();
        for &(der, ref authority) in all.iter().filter(|(_, it)| it.is_authority()) {
            // webpki accepts critical policies only in an anchor, and libpq accepts them anywhere.
            if rules == Rules::Libpq && !authority.has_critical_policies() && has_trusted_issuer(authority) {
                intermediates.push(der.clone());
            } else if anchors.add(der.clone()).is_ok() {
                anchor_certificates.push(der.clone());
            }
        }
        Self { trusted, anchors, anchor_certificates, intermediates, rules, algorithms: algorithms() }
    }

    fn verify(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        peer: Peer<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let explain = |error| {
            let known = issuers.iter().map(|it| &**it).chain(self.trusted.iter().map(|it| &**it));
            refusal::explain(
                error,
                &Certificate::parse(der).map_or_else(Vec::new, |it| linked(it, known)),
                peer,
            )
        };
        let (host, usage, purpose) = match peer {
            Peer::Server(host) => (host, KeyUsage::server_auth(), SERVER_AUTH),
            Peer::Client => (None, KeyUsage::client_auth(), CLIENT_AUTH),
        };
        let certificate = Certificate::parse(der).ok_or_else(|| explain(webpki::Error::BadDer))?;
        let restated = Restated::of(&certificate, matches!(host, Some(ServerName::DnsName(_))));
        let readable = restated.as_ref().map_or(der, |it| &it.der);
        let entity = EndEntityCert::try_from(readable).map_err(explain)?;

        if self.trusted.iter().any(|it| **it == **der) {
            // The trusted copy vouches for every byte, so there is no chain and no issuer's signature to check.
            check_dates(&certificate, now).map_err(explain)?;
            if !certificate.allows(purpose) {
                return Err(refusal::wrong_purpose("it", Some(&certificate), peer));
            }
        } else {
            let restated = restated.as_ref();
            let all =
                Vec::from_iter(self.algorithms.all.iter().map(|&algorithm| AsSigned { algorithm, restated }));
            let all = Vec::from_iter(all.iter().map(|it| it as &dyn SignatureVerificationAlgorithm));
            // A certificate of version 1 is never an intermediate authority. Peers often send a root of that version.
            let issuers =
                issuers.iter().filter(|it| !Certificate::parse(it).is_some_and(|it| it.is_version_1));
            let issuers = issuers.map(|it| &**it).chain(self.intermediates.iter().map(|it| &**it));
            let issuers = Vec::from_iter(issuers.map(CertificateDer::from));
            // If the authorities of a chain are refused, webpki goes on to look for another chain.
            let refused = Cell::new(None);
            let check = |path: &VerifiedPath<'_>| {
                self.check_authorities(path, purpose, now).map_err(|error| {
                    refused.set(Some(error));
                    webpki::Error::UnknownIssuer
                })
            };
            entity
                .verify_for_usage(&all, &self.anchors.roots, &issuers, now, usage, None, Some(&check))
                .map_err(|error| match error {
                    // A certificate that ends before it begins has usually expired too.
                    webpki::Error::InvalidCertValidity => {
                        check_dates(&certificate, now).err().unwrap_or(error)
                    }
                    error => error,
                })
                .map_err(|error| refused.take().unwrap_or_else(|| explain(error)))?;
        }
        host.map_or(Ok(()), |host| entity.verify_is_valid_for_subject_name(host)).map_err(explain)
    }

    /// Checks those limits of a chain's authorities that webpki ignores.
    fn check_authorities(&self, path: &VerifiedPath<'_>, purpose: &[u8], now: UnixTime) -> Result<(), Error> {
        let index = self.anchors.roots.iter().position(|it| ptr::eq(it, path.anchor()));
        let anchor = index.and_then(|index| Certificate::parse(&self.anchor_certificates[index]));
        let anchor = anchor.ok_or(CertificateError::UnknownIssuer)?;
        let between = Vec::from_iter(path.intermediate_certificates().map(|it| it.der()));
        let between: Option<Vec<_>> = between.iter().map(|it| Certificate::parse(it)).collect();
        let between = between.ok_or(CertificateError::BadEncoding)?;

        if let Some(unfit) = between.iter().chain([&anchor]).find(|it| !it.key_may_sign_certificates()) {
            return Err(refusal::of_authority(unfit, "has a keyUsage without keyCertSign"));
        }
        // RFC 5280, section 6.1.4: the certificate with which an authority changes its key does not count.
        let depth = between.iter().filter(|it| !it.is_self_issued()).count();
        if let Some(limit) = anchor.path_length().filter(|limit| depth > *limit) {
            let fault = format!("has pathlen:{limit}, but the chain has more authorities below it");
            return Err(refusal::of_authority(&anchor, &fault));
        }
        if self.rules == Rules::Libpq {
            check_dates(&anchor, now).map_err(|error| refusal::of_authority_dates(&anchor, &error))?;
            if !anchor.allows(purpose) {
                return Err(refusal::of_authority(&anchor, "has an extendedKeyUsage without serverAuth"));
            }
        }
        Ok(())
    }

    /// Checks that the peer has signed the handshake with the key of its certificate.
    fn verify_handshake(
        &self,
        check: SignatureCheck,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
        peer: Peer<'_>,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = Certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
        if certificate.has_short_key() {
            return Err(refusal::explain(webpki::Error::InvalidSignatureForPublicKey, &[certificate], peer));
        }
        let restated = Restated::of(&certificate, false);
        check(message, restated.as_ref().map_or(der, |it| &it.der), signature, &self.algorithms)
    }
}

fn check_dates(certificate: &Certificate<'_>, time: UnixTime) -> Result<(), webpki::Error> {
    let (first, last) = certificate.validity().ok_or(webpki::Error::BadDerTime)?;
    let at = |seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
    match time.as_secs() {
        now if now < first => Err(webpki::Error::CertNotValidYet { time, not_before: at(first) }),
        now if now > last => Err(webpki::Error::CertExpired { time, not_after: at(last) }),
        _ => Ok(()),
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.web_roots {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                issuers,
                now,
                self.trust.algorithms.all,
            )?;
            verify_server_name(&parsed, name)?;
        }
        let checks_name = self.checks_name && self.pinned.as_deref() != Some(&**certificate);
        self.trust.verify(certificate, issuers, Peer::Server(checks_name.then_some(name)), now)?;
        let is_ambiguous = |it: Certificate<'_>| {
            !it.has_alternative_names() && it.common_names().is_some_and(|it| it.len() > 1)
        };
        if self.refuses_several_common_names && Certificate::parse(certificate).is_some_and(is_ambiguous) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_handshake(
            verify_tls12_signature,
            message,
            certificate,
            signature,
            Peer::Server(None),
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_handshake(
            verify_tls13_signature,
            message,
            certificate,
            signature,
            Peer::Server(None),
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Err(error) = self.trust.verify(certificate, issuers, Peer::Client, now) else {
            return Ok(ClientCertVerified::assertion());
        };
        let Some(text) = refusal::of_expiry(&error) else { return Err(error) };
        let minute = now.as_secs() / 60;
        if self.reported_minute.swap(minute, Relaxed) != minute {
            (self.report_expiry)(text);
        }
        Err(CertificateError::Expired.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_handshake(verify_tls12_signature, message, certificate, signature, Peer::Client)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_handshake(verify_tls13_signature, message, certificate, signature, Peer::Client)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}
