//! Says in plain words why a certificate is refused, and how to get one that works.

use std::sync::Arc;

use rustls::{CertificateError, OtherError, pki_types::ServerName};
use thiserror::Error;

use super::Peer;
use crate::{
    certificate::{Certificate, shown},
    expiry::date,
};

/// The contents of the object identifiers of RSA with SHA-1, ECDSA with SHA-1, and RSA with MD5.
const BROKEN_HASHES: [(&[u8], &str); 3] = [
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 4], "MD5"),
];

#[derive(Debug, Error)]
#[error("{0}")]
struct Refusal(String);

/// The error for rustls. `chain` is the peer's certificate with its issuers, as far as they are known.
pub(super) fn explain(error: webpki::Error, chain: &[Certificate<'_>], peer: Peer<'_>) -> rustls::Error {
    use webpki::Error::*;
    let own = chain.first();
    let name = own.map_or_else(|| "it".into(), |it| format!("\"{}\"", it.shown_subject()));
    let fault = match error {
        UnknownIssuer | EndEntityUsedAsCa
            if let Some(issuer) = chain.iter().skip(1).find(|it| !it.is_authority()) =>
        {
            format!(
                "{name} is signed by \"{}\", which is not an authority: it lacks basicConstraints=CA:TRUE",
                issuer.shown_subject()
            )
        }
        InvalidSignatureForPublicKey if let Some(short) = chain.iter().find(|it| it.has_short_key()) => {
            format!(
                "\"{}\" has an RSA key of fewer than 2048 bits, which can be broken",
                short.shown_subject()
            )
        }
        // rustls sends a specific alert for each of these, and the peer shows it to its user.
        UnknownIssuer => return CertificateError::UnknownIssuer.into(),
        CaUsedAsEndEntity if own.is_some_and(Certificate::is_self_issued) => {
            return CertificateError::UnknownIssuer.into();
        }
        InvalidSignatureForPublicKey => return CertificateError::BadSignature.into(),
        CertExpired { time, not_after } if matches!(peer, Peer::Client) => {
            return CertificateError::ExpiredContext { time, not_after }.into();
        }
        CertExpired { not_after, .. } => {
            let ends_then =
                |it: &&Certificate<'_>| it.validity().is_some_and(|it| it.1 == not_after.as_secs());
            let name = chain.iter().find(ends_then).map_or(name, |it| format!("\"{}\"", it.shown_subject()));
            format!("{name} expired on {}", date(not_after.as_secs()))
        }
        CertNotValidYet { not_before, .. } => {
            let start = date(not_before.as_secs());
            return refusal(format!(
                "{name} or its issuer is not valid before {start}; check this machine's clock"
            ));
        }
        CertNotValidForName(context) => {
            let host = context.expected.to_str();
            let names = match own.filter(|it| !it.has_alternative_names()) {
                Some(_) => "it has no subjectAltName, and a CN counts only for host names".into(),
                None => format!("only its subjectAltName counts, which has {}", listed(&context.presented)),
            };
            format!("{name} is not valid for name \"{host}\": {names}")
        }
        UnsupportedSignatureAlgorithmContext(context) => {
            let is_used =
                |id: &[u8]| context.signature_algorithm_id.get(2..).is_some_and(|it| it.starts_with(id));
            match BROKEN_HASHES.iter().find(|(id, _)| is_used(id)) {
                Some((_, hash)) => format!("{name} or its issuer is signed with {hash}, which can be forged"),
                None => {
                    format!("{name} or its issuer is signed with an algorithm that Ottla does not support")
                }
            }
        }
        UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            format!("{name} or its issuer has a kind of key that Ottla does not support")
        }
        CaUsedAsEndEntity => {
            format!("{name} is the certificate of an authority: it has basicConstraints=CA:TRUE")
        }
        RequiredEkuNotFoundContext(_) | EmptyEkuExtension => return wrong_purpose(&name, peer),
        NameConstraintViolation => {
            return refusal(format!("{name} has a name that its authority may not sign (nameConstraints)"));
        }
        UnsupportedCriticalExtension => format!("{name} or its issuer has an unknown critical extension"),
        other => format!("{name} or its chain breaks a rule of X.509 ({other})"),
    };
    with_command(&fault, peer)
}

/// The error for a certificate whose extended key usage excludes this peer. `name` begins the sentence.
pub(super) fn wrong_purpose(name: &str, peer: Peer<'_>) -> rustls::Error {
    let purpose = if matches!(peer, Peer::Client) { "clientAuth" } else { "serverAuth" };
    with_command(&format!("{name} or its issuer has an extendedKeyUsage without {purpose}"), peer)
}

fn with_command(fault: &str, peer: Peer<'_>) -> rustls::Error {
    let names = match peer {
        Peer::Client => "-subj /CN=USER".into(),
        Peer::Server(None) => "-subj /CN=HOST -addext subjectAltName=DNS:HOST".into(),
        Peer::Server(Some(host)) => {
            let kind = if matches!(host, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
            format!("-subj /CN={0} -addext subjectAltName={kind}:{0}", host.to_str())
        }
    };
    refusal(format!(
        "{fault}. Its owner can issue a new certificate with `openssl req -x509 -sha256 -newkey rsa:2048 -nodes \
         -days 365 -CA ca.crt -CAkey ca.key {names} -addext basicConstraints=CA:FALSE -keyout new.key -out new.crt`"
    ))
}

fn refusal(text: String) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(text)))).into()
}

/// Lists the names that webpki writes as `DnsName("a")` and `IpAddress(10.0.0.1)`.
fn listed(names: &[String]) -> String {
    let bare = names.iter().filter_map(|it| Some(it.split_once('(')?.1.trim_matches(['"', ')'])));
    Some(shown(&Vec::from_iter(bare).join(", ")))
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| "no host".into())
}
