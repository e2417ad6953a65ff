//! Says in plain words why a certificate is refused, and how to get one that works.

use std::net::IpAddr;

use rustls::{CertificateError, OtherError};

use super::{
    Peer,
    fault::{CertificateFault, Refusal},
};
use crate::certificate::{Certificate, RSA_PSS, date, shown};

/// The contents of the object identifiers of RSA with SHA-1, ECDSA with SHA-1, and RSA with MD5.
const BROKEN_HASHES: [(&[u8], &str); 3] = [
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1], "SHA-1"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 4], "MD5"),
];

/// The object identifier of anyExtendedKeyUsage, in DER.
const ANY_PURPOSE: &[u8] = &[6, 4, 0x55, 0x1d, 37, 0];

/// The most alternative names in a command.
const NAMES_MAX: usize = 100;
/// The most bytes of one of them.
const NAME_BYTES_MAX: usize = 255;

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
        CertExpired { not_after, .. } => {
            let ends_then =
                |it: &&Certificate<'_>| it.validity().is_some_and(|it| it.1 == not_after.as_secs());
            let name = chain.iter().find(ends_then).map_or(name, |it| format!("\"{}\"", it.shown_subject()));
            let text = with_command(&format!("{name} expired on {}", date(not_after.as_secs())), own, peer);
            return Refusal { text, fault: CertificateFault::Expired }.into();
        }
        CertNotValidYet { not_before, .. } => {
            let start = date(not_before.as_secs());
            return refusal(format!(
                "{name} or its issuer is not valid before {start}; check this machine's clock"
            ));
        }
        CertNotValidForName(context) => {
            let host = context.expected.to_str();
            let names = match own.filter(|it| it.has_alternative_names()) {
                Some(own) => format!("only its subjectAltName counts, which has {}", listed(own)),
                None => "it has no subjectAltName, and a CN counts only for host names".into(),
            };
            let text = with_command(&format!("{name} is not valid for name \"{host}\": {names}"), own, peer);
            return Refusal { text, fault: CertificateFault::WrongName }.into();
        }
        UnsupportedSignatureAlgorithmContext(_) | UnsupportedSignatureAlgorithmForPublicKeyContext(_)
            if let Some(issuer) = chain.iter().skip(1).find(|it| it.has_pss_key()) =>
        {
            format!(
                "{name} needs another authority, because \"{}\" has an RSA-PSS key, which Ottla does not support",
                issuer.shown_subject()
            )
        }
        UnsupportedSignatureAlgorithmContext(context)
            if context.signature_algorithm_id.starts_with(RSA_PSS) =>
        {
            format!(
                "{name} or its issuer is signed with RSA-PSS, which Ottla supports only with SHA-2 and a salt as \
                 long as the hash"
            )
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
        RequiredEkuNotFoundContext(_) | EmptyEkuExtension => return wrong_purpose(&name, own, peer),
        NameConstraintViolation => {
            return refusal(format!("{name} has a name that its authority may not sign (nameConstraints)"));
        }
        UnsupportedCriticalExtension
            if let Some(strict) = chain.iter().find(|it| it.has_critical_policies()) =>
        {
            format!(
                "\"{}\" marks certificatePolicies as critical, and Ottla does not check policies",
                strict.shown_subject()
            )
        }
        UnsupportedCriticalExtension => format!("{name} or its issuer has an unknown critical extension"),
        other => format!("{name} or its chain breaks a rule of X.509 ({other})"),
    };
    refusal(with_command(&fault, own, peer))
}

/// The error for a certificate whose extended key usage excludes this peer. `name` begins the sentence.
pub(super) fn wrong_purpose(name: &str, own: Option<&Certificate<'_>>, peer: Peer<'_>) -> rustls::Error {
    let purpose = if matches!(peer, Peer::Client) { "clientAuth" } else { "serverAuth" };
    let has_any = own.is_some_and(|it| it.purposes().is_some_and(|it| it.contains(&ANY_PURPOSE)));
    let note = if has_any { ", and anyExtendedKeyUsage does not count" } else { "" };
    refusal(with_command(
        &format!("{name} or its issuer has an extendedKeyUsage without {purpose}{note}"),
        own,
        peer,
    ))
}

/// The error for an authority that may not vouch for the peer. `fault` continues a sentence about the authority.
pub(super) fn of_authority(authority: &Certificate<'_>, fault: &str) -> rustls::Error {
    refusal(format!("the certificate authority \"{}\" {fault}", authority.shown_subject()))
}

/// The error for a trusted authority that is not valid now.
pub(super) fn of_authority_dates(authority: &Certificate<'_>, error: &webpki::Error) -> rustls::Error {
    let fault = match error {
        webpki::Error::CertExpired { not_after, .. } => {
            format!("expired on {}; replace its certificate in the trusted file", date(not_after.as_secs()))
        }
        webpki::Error::CertNotValidYet { not_before, .. } => {
            format!("is not valid before {}; check this machine's clock", date(not_before.as_secs()))
        }
        _ => "has invalid dates".into(),
    };
    of_authority(authority, &fault)
}

/// The text of an error of [`explain`], if it is about an expiry.
pub(super) fn of_expiry(error: &rustls::Error) -> Option<&str> {
    let rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(why))) = error else {
        return None;
    };
    why.downcast_ref::<Refusal>().filter(|it| it.fault == CertificateFault::Expired).map(|it| &*it.text)
}

/// Adds the command that replaces the certificate `own`. The new certificate keeps the names of the old one.
fn with_command(fault: &str, own: Option<&Certificate<'_>>, peer: Peer<'_>) -> String {
    let is_server = matches!(peer, Peer::Server(_));
    let host = if let Peer::Server(Some(host)) = peer { Some(host.to_str()) } else { None };
    let old: Vec<_> = match own {
        Some(own) if own.has_alternative_names() => own.alternative_names().into_iter().map(entry).collect(),
        // The CN stops counting once the certificate has a subjectAltName.
        Some(own) if is_server => {
            own.common_name().and_then(shell_safe).map(host_entry).into_iter().map(Some).collect()
        }
        _ => Vec::new(),
    };
    let mut names = Vec::from_iter(host.as_deref().map(host_entry));
    for name in old.iter().take(NAMES_MAX).flatten() {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    let names = match names.join(",") {
        list if list.contains('*') => format!(" -addext 'subjectAltName={list}'"),
        list if !list.is_empty() => format!(" -addext subjectAltName={list}"),
        _ if is_server => " -addext subjectAltName=DNS:HOST".into(),
        _ => String::new(),
    };
    let subject = host.as_deref().unwrap_or(if is_server { "HOST" } else { "USER" });
    let is_complete = old.len() <= NAMES_MAX && old.iter().all(Option::is_some);
    let rest = if is_complete { "" } else { ". The old certificate has more names; add those that you need" };
    format!(
        "{fault}. Its owner can issue a new certificate with `openssl req -x509 -sha256 -newkey rsa:2048 -nodes \
         -days 365 -CA ca.crt -CAkey ca.key -subj /CN={subject}{names} -addext basicConstraints=CA:FALSE \
         -keyout new.key -out new.crt`{rest}"
    )
}

/// An entry of a subjectAltName as OpenSSL takes it. The tags are those of GeneralName in RFC 5280.
fn entry((tag, content): (u8, &[u8])) -> Option<String> {
    Some(match tag {
        0x81 => format!("email:{}", shell_safe(content)?),
        0x82 => format!("DNS:{}", shell_safe(content)?),
        0x86 => format!("URI:{}", shell_safe(content)?),
        0x87 => format!("IP:{}", address(content)?),
        _ => return None,
    })
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

fn host_entry(host: &str) -> String {
    format!("{}:{host}", if host.parse::<IpAddr>().is_ok() { "IP" } else { "DNS" })
}

/// The peer has chosen the name, and a person will paste the command into a shell.
fn shell_safe(name: &[u8]) -> Option<&str> {
    let is_safe = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.iter().all(|it| it.is_ascii_alphanumeric() || b".-_*:/@".contains(it));
    str::from_utf8(name).ok().filter(|_| is_safe)
}

fn refusal(text: String) -> rustls::Error {
    Refusal { text, fault: CertificateFault::Other }.into()
}

/// Lists the entries of its subjectAltName for a message.
fn listed(certificate: &Certificate<'_>) -> String {
    let names = certificate.alternative_names().into_iter().take(NAMES_MAX).map(|(tag, content)| {
        let text = String::from_utf8_lossy(content);
        match tag {
            0x81 => format!("the email address {text}"),
            0x82 => text.into_owned(),
            0x86 => format!("the URI {text}"),
            0x87 if let Some(address) = address(content) => address.to_string(),
            _ => "a name that is not a host".into(),
        }
    });
    Some(shown(&Vec::from_iter(names).join(", ")))
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| "no host".into())
}
