//! Rewrites an old certificate in the form that webpki reads, so that webpki still makes every check.
//!
//! The copy has version 3. If the host is only in the CN, the copy also has the CN as its subjectAltName, and the name
//! constraints of the authorities apply to it. The issuer has signed the original and not the copy, so [`AsSigned`]
//! checks the signature against the original.
//!
//! Invariant: the copy says nothing that the signed original does not say.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::certificate::{Certificate, EXTENSIONS, SUBJECT_ALT_NAME, VERSION_3};

const SEQUENCE: u8 = 0x30;
const OCTET_STRING: u8 = 0x04;
const DNS_NAME: u8 = 0x82;

/// The copy of a certificate.
#[derive(Debug)]
pub(super) struct Restated<'a> {
    pub(super) der: CertificateDer<'static>,
    /// The part of the copy that a signature would cover.
    copy: Vec<u8>,
    /// The part of the original that the signature covers.
    original: &'a [u8],
}

/// A signature algorithm that checks the original when it is asked about the copy.
#[derive(Debug)]
pub(super) struct AsSigned<'a> {
    pub(super) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(super) restated: Option<&'a Restated<'a>>,
}

impl<'a> Restated<'a> {
    /// `None` if webpki can use the original. `needs_host` tells whether a host name will be compared with it.
    pub(super) fn of(certificate: &Certificate<'a>, needs_host: bool) -> Option<Self> {
        let host =
            (needs_host && !certificate.has_alternative_names()).then(|| certificate.common_name()).flatten();
        if host.is_none() && !certificate.is_version_1 {
            return None;
        }
        let mut extensions = certificate.extensions.concat();
        if let Some(host) = host {
            let names = element(OCTET_STRING, &element(SEQUENCE, &element(DNS_NAME, host)));
            extensions.extend(element(SEQUENCE, &[SUBJECT_ALT_NAME, &names].concat()));
        }
        let mut fields = [VERSION_3, &certificate.fields.concat()].concat();
        if !extensions.is_empty() {
            fields.extend(element(EXTENSIONS, &element(SEQUENCE, &extensions)));
        }
        let copy = element(SEQUENCE, &fields);
        let der = element(SEQUENCE, &[&copy[..], &certificate.signature.concat()].concat());
        Some(Self { der: der.into(), copy, original: certificate.signed })
    }
}

impl SignatureVerificationAlgorithm for AsSigned<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let signed = self.restated.filter(|it| it.copy == message).map_or(message, |it| it.original);
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// An element in DER.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let digits = Vec::from_iter(content.len().to_be_bytes().into_iter().skip_while(|digit| *digit == 0));
    match content.len() {
        length @ 0..0x80 => [&[tag, length as u8], content].concat(),
        _ => [&[tag, 0x80 + digits.len() as u8], &digits[..], content].concat(),
    }
}
