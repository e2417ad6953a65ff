//! The private certificate authority that `ottla init` creates, and the names of its files.
//!
//! The authority's subject follows from its key. So the key alone is enough to issue a certificate, and no certificate of another
//! authority can be mistaken for one of ours. `renewal.rs` decides when to issue one.

use std::time::Duration;

use ottla_outbound::RENEWED_NAME;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::pki_types::{PrivateKeyDer, ServerName};

/// The file with the authority's certificate, which clients trust.
pub const CERTIFICATE_FILE: &str = "ca.crt";
/// The file with the authority's key.
pub const KEY_FILE: &str = "ca.key";
/// The file with the broker's key and certificates. They share a file, so that one rename replaces both.
pub const BROKER_FILE: &str = "broker.pem";
/// The file with the names for the broker's certificate, one on each line.
pub const NAMES_FILE: &str = "names.txt";

pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const AUTHORITY_DAYS: u32 = 20 * 365;
const BROKER_DAYS: u32 = 365;
/// Later times count as this one, because a certificate cannot express years after 9999.
const TIME_MAX: Duration = Duration::from_secs(200_000_000_000);

/// A private certificate authority. Times are durations since 1970.
pub struct Authority {
    key: KeyPair,
    /// In PEM.
    certificate: String,
}

impl Authority {
    /// Creates an authority with a new key.
    pub fn generate(now: Duration) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let certificate = own_params(&key, now).self_signed(&key)?.pem();
        Ok(Self { key, certificate })
    }

    /// An existing authority. Its certificate is in PEM.
    pub(crate) fn new(key: &PrivateKeyDer<'_>, certificate: String) -> Result<Self, rcgen::Error> {
        Ok(Self { key: KeyPair::try_from(key)?, certificate })
    }

    /// The content of [`CERTIFICATE_FILE`].
    pub fn certificate_pem(&self) -> &str {
        &self.certificate
    }

    /// The content of [`KEY_FILE`].
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// The content of [`BROKER_FILE`]: a certificate for these names, the authority's certificate, and a new key.
    pub fn issue(&self, names: &[String], now: Duration) -> Result<String, rcgen::Error> {
        self.issue_backdated(names, now, Duration::ZERO)
    }

    /// The same for a certificate that is also valid for this long before `now`.
    pub(crate) fn issue_backdated(
        &self,
        names: &[String],
        now: Duration,
        earlier: Duration,
    ) -> Result<String, rcgen::Error> {
        let mut params = params(RENEWED_NAME, now, BROKER_DAYS);
        params.not_before -= earlier.min(now.saturating_sub(DAY));
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &Issuer::new(own_params(&self.key, now), &self.key))?;
        Ok([certificate.pem(), self.certificate.clone(), key.serialize_pem()].concat())
    }
}

/// Checks that a certificate can have this name.
pub fn server_name(name: &str) -> Result<ServerName<'_>, String> {
    let parsed = ServerName::try_from(name).ok().filter(|_| !name.ends_with('.'));
    parsed.ok_or_else(|| format!("{name:?} is neither a host name nor an IP address"))
}

fn own_params(key: &KeyPair, now: Duration) -> CertificateParams {
    let id = CertificateParams::default().key_identifier(key);
    let id = String::from_iter(id.iter().take(8).map(|byte| format!("{byte:02x}")));
    let mut params = params(&format!("Ottla authority {id}"), now, AUTHORITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(common_name: &str, now: Duration, days: u32) -> CertificateParams {
    let now = date_time_ymd(1970, 1, 1) + now.min(TIME_MAX);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    // A client's clock may be behind ours.
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    params
}
