//! Splits an X.509 certificate (RFC 5280, section 4.1) into its fields. Nothing here verifies a certificate.
//!
//! The fields stay in DER, because names are compared and signatures are checked byte by byte.

use std::time::Duration;

use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use x509_cert::{
    der::{DateTime, Decode, Reader, SliceReader, asn1::AnyRef},
    name::Name,
    time::Validity,
};

/// The field `version` of version 3. Version 1 omits the field.
pub(crate) const VERSION_3: &[u8] = &[0xa0, 3, 2, 1, 2];
/// The tag of the field `extensions`.
pub(crate) const EXTENSIONS: u8 = 0xa3;

// Object identifiers in DER.
pub(crate) const SUBJECT_ALT_NAME: &[u8] = &[6, 3, 0x55, 0x1d, 17];
const KEY_USAGE: &[u8] = &[6, 3, 0x55, 0x1d, 15];
const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 19];
const EXTENDED_KEY_USAGE: &[u8] = &[6, 3, 0x55, 0x1d, 37];
const CERTIFICATE_POLICIES: &[u8] = &[6, 3, 0x55, 0x1d, 32];
pub(crate) const RSA_PSS: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const COMMON_NAME: &[u8] = &[6, 3, 0x55, 4, 3];
const RSA: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];

/// The bit `keyCertSign` in the first byte of a key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;
/// The most characters of a name in a message.
const SHOWN_CHARS_MAX: usize = 200;
/// The most certificates in a chain.
pub const CHAIN_MAX: usize = 16;

/// A certificate of version 1 or 3.
pub struct Certificate<'a> {
    pub der: &'a [u8],
    /// The part that the issuer has signed.
    pub(crate) signed: &'a [u8],
    /// The algorithm and the value of the signature.
    pub(crate) signature: [&'a [u8]; 2],
    pub(crate) is_version_1: bool,
    /// Serial number, algorithm, issuer, validity, subject and public key.
    pub(crate) fields: [&'a [u8]; 6],
    pub(crate) extensions: Vec<&'a [u8]>,
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let [signed, algorithm, signature] = children(der)?[..] else { return None };
        let all = children(signed)?;
        let is_version_1 = *all.first()? != VERSION_3;
        let (fields, rest) = all[usize::from(!is_version_1)..].split_first_chunk::<6>()?;
        let extensions = match rest {
            // The serial number is an integer. Another tag in its place is the field of version 2.
            _ if !fields[0].starts_with(&[2]) => return None,
            [] => Vec::new(),
            [list] if !is_version_1 && list.starts_with(&[EXTENSIONS]) => children(content(list)?)?,
            _ => return None,
        };
        Some(Self {
            der,
            signed,
            signature: [algorithm, signature],
            is_version_1,
            fields: *fields,
            extensions,
        })
    }

    pub fn issuer(&self) -> &'a [u8] {
        self.fields[2]
    }

    pub fn subject(&self) -> &'a [u8] {
        self.fields[4]
    }

    pub fn public_key(&self) -> &'a [u8] {
        self.fields[5]
    }

    /// The algorithm and the bits of its public key, both without tag and length.
    pub(crate) fn key_parts(&self) -> Option<(&'a [u8], &'a [u8])> {
        algorithm_and_bits(children(self.public_key())?.try_into().ok()?)
    }

    /// The same for its signature.
    pub(crate) fn signature_parts(&self) -> Option<(&'a [u8], &'a [u8])> {
        algorithm_and_bits(self.signature)
    }

    pub fn is_self_issued(&self) -> bool {
        self.issuer() == self.subject()
    }

    /// The first and the last second in which it is valid, since 1970.
    pub fn validity(&self) -> Option<(u64, u64)> {
        let Validity { not_before, not_after, .. } = <Validity>::from_der(self.fields[3]).ok()?;
        Some((not_before.to_unix_duration().as_secs(), not_after.to_unix_duration().as_secs()))
    }

    /// The subject for a message, such as `CN=broker,O=Shop`.
    pub fn shown_subject(&self) -> String {
        shown(&Name::from_der(self.subject()).map(|name| name.to_string()).unwrap_or_default())
    }

    /// The most specific CN of the subject, which is the one that Java compares with the host.
    pub(crate) fn common_name(&self) -> Option<&'a [u8]> {
        self.common_names()?.pop()
    }

    pub(crate) fn common_names(&self) -> Option<Vec<&'a [u8]>> {
        let attributes = children(self.subject())?.into_iter().filter_map(children).flatten();
        let names = attributes.filter_map(children).filter(|it| it.first() == Some(&COMMON_NAME));
        names.map(|it| content(it.get(1)?)).collect()
    }

    pub(crate) fn has_alternative_names(&self) -> bool {
        self.extension(SUBJECT_ALT_NAME).is_some()
    }

    /// The entries of its subjectAltName, each as its tag and its content.
    pub(crate) fn alternative_names(&self) -> Vec<(u8, &'a [u8])> {
        let names = self.extension(SUBJECT_ALT_NAME).and_then(children).unwrap_or_default();
        names.into_iter().filter_map(|it| Some((*it.first()?, content(it)?))).collect()
    }

    /// Whether it may sign other certificates once it is trusted. These are the rules of OpenSSL.
    pub fn is_authority(&self) -> bool {
        let first = |value| children(value)?.first().copied();
        match self.extension(BASIC_CONSTRAINTS) {
            Some(constraints) => matches!(first(constraints), Some([1, 1, 1..=0xff])),
            None if self.is_version_1 => self.is_self_issued(),
            None => self.extension(KEY_USAGE).is_some() && self.key_may_sign_certificates(),
        }
    }

    /// Whether its key usage has `keyCertSign`, or is missing.
    pub(crate) fn key_may_sign_certificates(&self) -> bool {
        let bits = |usage| content(usage)?.get(1).copied();
        self.extension(KEY_USAGE).is_none_or(|it| bits(it).is_some_and(|bits| bits & SIGNS_CERTIFICATES != 0))
    }

    /// The most authorities between it and a peer's certificate, if it has such a limit. A damaged limit is 0.
    pub(crate) fn path_length(&self) -> Option<usize> {
        let limit = *children(self.extension(BASIC_CONSTRAINTS)?)?.get(1)?;
        Some(u64::from_der(limit).map_or(0, |it| usize::try_from(it).unwrap_or(usize::MAX)))
    }

    /// Whether its extended key usage allows a purpose, which is an object identifier in DER.
    pub(crate) fn allows(&self, purpose: &[u8]) -> bool {
        self.purposes().is_none_or(|it| it.contains(&purpose))
    }

    /// The entries of its extended key usage, if it has that extension.
    pub(crate) fn purposes(&self) -> Option<Vec<&'a [u8]>> {
        self.extension(EXTENDED_KEY_USAGE).map(|list| children(list).unwrap_or_default())
    }

    /// Whether its key is for RSA and has fewer than 2048 bits.
    pub(crate) fn has_short_key(&self) -> bool {
        let modulus = || {
            let (_, key) = self.key_parts().filter(|(algorithm, _)| algorithm.starts_with(RSA))?;
            content(children(key)?.first()?)
        };
        modulus().is_some_and(|it| it.len() < 2048 / 8)
    }

    pub(crate) fn has_pss_key(&self) -> bool {
        self.key_parts().is_some_and(|(algorithm, _)| algorithm.starts_with(RSA_PSS))
    }

    pub(crate) fn has_critical_policies(&self) -> bool {
        let mut extensions = self.extensions.iter().filter_map(|it| children(it));
        extensions.any(|it| matches!(it[..], [CERTIFICATE_POLICIES, [1, 1, 1..=0xff], _]))
    }

    /// The value of an extension. A damaged value is empty, so that it does not count as a missing extension.
    fn extension(&self, id: &[u8]) -> Option<&'a [u8]> {
        let found = self.extensions.iter().find(|it| content(it).is_some_and(|it| it.starts_with(id)))?;
        Some(children(found).and_then(|parts| content(parts.last()?)).unwrap_or_default())
    }
}

/// A certificate, followed by those of `others` that name its issuer, their issuers, and so on. Each appears once.
pub(crate) fn linked<'a>(
    first: Certificate<'a>,
    others: impl IntoIterator<Item = &'a [u8]>,
) -> Vec<Certificate<'a>> {
    let mut others = Vec::from_iter(others.into_iter().filter_map(Certificate::parse));
    let mut chain = vec![first];
    while chain.len() < CHAIN_MAX {
        let is_next = |other: &Certificate<'_>| {
            chain.iter().any(|it| !it.is_self_issued() && it.issuer() == other.subject())
                && chain.iter().all(|it| it.der != other.der)
        };
        let Some(index) = others.iter().position(is_next) else { break };
        chain.push(others.remove(index));
    }
    chain
}

/// A peer's text for a message: short, and without control characters.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).map(|it| if it.is_control() { '?' } else { it }).collect()
}

/// Returns `false` also if the algorithm is not supported.
pub fn has_signed(issuer: &Certificate<'_>, certificate: &Certificate<'_>) -> bool {
    let (Some((key_kind, key)), Some((kind, signature))) =
        (issuer.key_parts(), certificate.signature_parts())
    else {
        return false;
    };
    algorithms().all.iter().any(|it| {
        *it.public_key_alg_id() == *key_kind
            && *it.signature_alg_id() == *kind
            && it.verify_signature(key, certificate.signed, signature).is_ok()
    })
}

/// A time in seconds since 1970 for a message.
pub fn date(seconds: u64) -> String {
    let Ok(it) = DateTime::from_unix_duration(Duration::from_secs(seconds)) else {
        return "a day after the year 9999".into();
    };
    format!("{}-{:02}-{:02} {:02}:{:02} UTC", it.year(), it.month(), it.day(), it.hour(), it.minutes())
}

fn algorithm_and_bits([algorithm, bits]: [&[u8]; 2]) -> Option<(&[u8], &[u8])> {
    // The first byte of a bit string counts its unused bits.
    Some((content(algorithm)?, content(bits)?.get(1..)?))
}

/// The bytes of an element after its tag and length.
fn content(element: &[u8]) -> Option<&[u8]> {
    Some(AnyRef::from_der(element).ok()?.value())
}

/// The elements of a sequence or a set.
fn children(element: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(content(element)?).ok()?;
    let mut children = Vec::new();
    while !reader.is_finished() {
        children.push(reader.tlv_bytes().ok()?);
    }
    Some(children)
}

pub fn algorithms() -> WebPkiSupportedAlgorithms {
    aws_lc_rs::default_provider().signature_verification_algorithms
}
