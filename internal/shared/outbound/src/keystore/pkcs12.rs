//! Reads the entries of a store in PKCS #12 (RFC 7292). The crates `pkcs12` and `cms` decode its structures.

use cms::{content_info::ContentInfo, encrypted_data::EncryptedData};
use hmac::{
    Mac, SimpleHmac,
    digest::{Digest, FixedOutputReset, core_api::BlockSizeUser},
};
use pkcs12::{
    PKCS_12_CERT_BAG_OID, PKCS_12_KEY_BAG_OID, PKCS_12_PKCS8_KEY_BAG_OID,
    cert_type::CertBag,
    kdf::Pkcs12KeyType,
    mac_data::MacData,
    pfx::Pfx,
    safe_bag::{SafeBag, SafeContents},
};
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};
use x509_cert::der::{self, Decode, asn1::AnyRef, oid::ObjectIdentifier};

use super::{Entries, KeystoreError, Password, Result, decrypt};

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.6");
/// The attribute that joins a key and its certificate.
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The attribute that keytool gives to a trusted certificate.
const TRUSTED_BY_JAVA: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");
/// Each part can cost a derivation of a key. Tools write two parts.
const PARTS_MAX: usize = 8;

/// Reads the entries. As in Java, the MAC is checked only if there is a password.
pub(super) fn read(bytes: &[u8], password: Password<'_>) -> Result<Entries> {
    // Bouncy Castle and NSS write BER with indefinite lengths.
    let is_ber = bytes.get(1) == Some(&0x80);
    let store =
        Pfx::from_der(bytes).map_err(|it| if is_ber { KeystoreError::Unsupported } else { damaged(it) })?;
    let content = store.auth_safe.content.value();
    if let Some(mac) = store.mac_data.as_ref().filter(|_| password.value.is_some()) {
        check_mac(mac, content, password)?;
    }
    let parts = Vec::<ContentInfo>::from_der(content).map_err(damaged)?;
    if parts.len() > PARTS_MAX {
        return Err(KeystoreError::TooCostly);
    }
    let mut entries = Entries::default();
    for part in parts {
        bags(&part, password)?.iter().try_for_each(|bag| add(bag, &mut entries)).map_err(damaged)?;
    }
    // `openssl pkcs12 -export -nokeys` marks no certificate as trusted.
    if entries.keys.is_empty() {
        entries.certificates.iter_mut().for_each(|(_, is_trusted)| *is_trusted = true);
    }
    Ok(entries)
}

fn bags(part: &ContentInfo, password: Password<'_>) -> Result<SafeContents> {
    match part.content_type {
        DATA => SafeContents::from_der(part.content.value()).map_err(damaged),
        ENCRYPTED_DATA => {
            let info = part.content.decode_as::<EncryptedData>().map_err(damaged)?.enc_content_info;
            let encrypted = info.encrypted_content.ok_or(KeystoreError::Damaged)?;
            let plain = decrypt::with_algorithm(&info.content_enc_alg, encrypted.as_bytes(), password)?;
            SafeContents::from_der(&plain).map_err(|_| password.fault())
        }
        _ => Err(KeystoreError::Unsupported),
    }
}

fn add(bag: &SafeBag, entries: &mut Entries) -> der::Result<()> {
    let value = AnyRef::from_der(&bag.bag_value)?.value();
    match bag.bag_id {
        PKCS_12_KEY_BAG_OID | PKCS_12_PKCS8_KEY_BAG_OID => entries.keys.push(value.into()),
        PKCS_12_CERT_BAG_OID => {
            let mut attributes = bag.bag_attributes.iter().flat_map(|it| it.iter());
            let is_trusted = attributes.any(|it| [LOCAL_KEY_ID, TRUSTED_BY_JAVA].contains(&it.oid));
            entries.certificates.push((CertBag::from_der(value)?.cert_value.into_bytes().into(), is_trusted));
        }
        _ => {}
    }
    Ok(())
}

fn check_mac(mac: &MacData, content: &[u8], password: Password<'_>) -> Result<()> {
    let check = match &*mac.mac.algorithm.oid.to_string() {
        "1.3.14.3.2.26" => check_hmac::<Sha1>,
        "2.16.840.1.101.3.4.2.1" => check_hmac::<Sha256>,
        "2.16.840.1.101.3.4.2.2" => check_hmac::<Sha384>,
        "2.16.840.1.101.3.4.2.3" => check_hmac::<Sha512>,
        "2.16.840.1.101.3.4.2.4" => check_hmac::<Sha224>,
        _ => return Err(KeystoreError::Unsupported),
    };
    check(mac, content, password)
}

fn check_hmac<D: Digest + FixedOutputReset + BlockSizeUser>(
    mac: &MacData,
    content: &[u8],
    password: Password<'_>,
) -> Result<()> {
    let salt = mac.mac_salt.as_bytes();
    let length = <D as Digest>::output_size();
    let key = decrypt::derive::<D>(password, salt, Pkcs12KeyType::Mac, mac.iterations, length)?;
    let hmac = <SimpleHmac<D> as Mac>::new_from_slice(&key).map_err(|_| KeystoreError::Damaged)?;
    hmac.chain_update(content).verify_slice(mac.mac.digest.as_bytes()).map_err(|_| password.fault())
}

fn damaged(_: der::Error) -> KeystoreError {
    KeystoreError::Damaged
}
