//! Decrypts keys and the parts of a store with a password.
//!
//! | scheme | written by |
//! |---|---|
//! | PBES2 (RFC 8018) | current versions of keytool and OpenSSL |
//! | SHA-1 with Triple DES or RC2 (RFC 7292) | Java 8, OpenSSL 1, and Windows |
//! | the header `DEK-Info` in PEM (RFC 1423) | `openssl genrsa -des3` and `-aes256` before OpenSSL 3 |

use aes::{Aes128, Aes192, Aes256};
use base64::{Engine, engine::general_purpose::STANDARD};
use cbc::cipher::{BlockCipher, BlockDecryptMut, InnerIvInit, KeyInit, block_padding::Pkcs7};
use des::TdesEde3;
use hmac::digest::{Digest, FixedOutputReset, core_api::BlockSizeUser};
use md5::Md5;
use pkcs5::pbes2::{self, Kdf};
use pkcs12::{
    PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC as TRIPLE_DES,
    PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC as RC2_128, PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC as RC2_40,
    kdf::{Pkcs12KeyType, derive_key},
    pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams},
};
use rc2::Rc2;
use sha1::Sha1;
use x509_cert::{
    der::{Decode, asn1::AnyRef},
    spki::AlgorithmIdentifierOwned,
};

use super::{KeystoreError, Password, Result};

/// The tools use at most 100,000 by default.
const ITERATIONS_MAX: u32 = 5_000_000;
/// The limit of scrypt's memory times its passes. OpenSSL uses 16 MiB.
const SCRYPT_BYTES_MAX: u128 = 64 << 20;

/// Decrypts a key in PKCS #8. A key that is not encrypted stays as it is.
pub(super) fn pkcs8_key(der: &[u8], password: Password<'_>) -> Result<Vec<u8>> {
    let Ok(info) = EncryptedPrivateKeyInfo::from_der(der) else { return Ok(der.into()) };
    checked_key(
        with_algorithm(&info.encryption_algorithm, info.encrypted_data.as_bytes(), password)?,
        password,
    )
}

/// Decrypts a key in PEM. `text` is all that follows `DEK-Info:`, without white space.
pub(super) fn pem_key(text: &str, password: Password<'_>) -> Result<Vec<u8>> {
    let (cipher, rest) = text.split_once(',').ok_or(KeystoreError::Unsupported)?;
    let (key_bytes, iv_bytes, decrypt): (_, _, Decrypt) = match cipher {
        "DES-EDE3-CBC" => (24, 8, with_key::<TdesEde3>),
        "AES-128-CBC" => (16, 16, with_key::<Aes128>),
        "AES-192-CBC" => (24, 16, with_key::<Aes192>),
        "AES-256-CBC" => (32, 16, with_key::<Aes256>),
        _ => return Err(KeystoreError::Unsupported),
    };
    let (digits, body) = rest.split_at_checked(2 * iv_bytes).ok_or(crate::PemError::Damaged)?;
    let iv = u128::from_str_radix(digits, 16).map_err(|_| crate::PemError::Damaged)?.to_be_bytes();
    let iv = &iv[iv.len() - iv_bytes..];
    // OpenSSL's EVP_BytesToKey, with one round. The salt is the start of the IV.
    let block =
        |before: &[u8]| <Md5 as md5::Digest>::digest([before, password.text().as_bytes(), &iv[..8]].concat());
    let first = block(&[]);
    let key = [&first[..], &block(&first[..])[..]].concat();
    let body = STANDARD.decode(body).map_err(|_| crate::PemError::Damaged)?;
    checked_key(decrypt(&key[..key_bytes], iv, &body).ok_or_else(|| password.fault())?, password)
}

/// Decrypts with PBES2, or with one of the schemes of PKCS #12.
pub(super) fn with_algorithm(
    algorithm: &AlgorithmIdentifierOwned,
    encrypted: &[u8],
    password: Password<'_>,
) -> Result<Vec<u8>> {
    let parameters = algorithm.parameters.as_ref().ok_or(KeystoreError::Unsupported)?;
    let (key_bytes, decrypt): (_, Decrypt) = match algorithm.oid {
        pbes2::PBES2_OID => return with_pbes2(parameters.into(), encrypted, password),
        TRIPLE_DES => (24, with_key::<TdesEde3>),
        RC2_128 => (16, with_key::<Rc2>),
        RC2_40 => (5, with_key::<Rc2>),
        _ => return Err(KeystoreError::Unsupported),
    };
    let Pkcs12PbeParams { salt, iterations } = parameters.decode_as().map_err(|_| KeystoreError::Damaged)?;
    let key = derive::<Sha1>(password, salt.as_bytes(), Pkcs12KeyType::EncryptionKey, iterations, key_bytes)?;
    let iv = derive::<Sha1>(password, salt.as_bytes(), Pkcs12KeyType::Iv, iterations, 8)?;
    decrypt(&key, &iv, encrypted).ok_or_else(|| password.fault())
}

/// Derives a key as in RFC 7292, appendix B.
pub(super) fn derive<D: Digest + FixedOutputReset + BlockSizeUser>(
    password: Password<'_>,
    salt: &[u8],
    purpose: Pkcs12KeyType,
    iterations: i32,
    length: usize,
) -> Result<Vec<u8>> {
    if iterations.unsigned_abs() > ITERATIONS_MAX {
        return Err(KeystoreError::TooCostly);
    }
    Ok(derive_key::<D>(&[&password.utf16()[..], &[0, 0]].concat(), salt, purpose, iterations, length))
}

fn with_pbes2(parameters: AnyRef<'_>, encrypted: &[u8], password: Password<'_>) -> Result<Vec<u8>> {
    let parameters = pbes2::Parameters::try_from(parameters).map_err(|_| KeystoreError::Unsupported)?;
    let is_affordable = match &parameters.kdf {
        Kdf::Pbkdf2(it) => it.iteration_count <= ITERATIONS_MAX,
        Kdf::Scrypt(it) if it.cost_parameter < 2 => return Err(KeystoreError::Damaged),
        Kdf::Scrypt(it) => {
            let blocks = u128::from(it.cost_parameter) * u128::from(it.block_size);
            128 * blocks * u128::from(it.parallelization) <= SCRYPT_BYTES_MAX
        }
        _ => return Err(KeystoreError::Unsupported),
    };
    if !is_affordable {
        return Err(KeystoreError::TooCostly);
    }
    parameters.decrypt(password.text(), encrypted).map_err(|_| password.fault())
}

/// Takes the key, the IV and the encrypted bytes. Returns `None` if the padding is wrong.
type Decrypt = fn(&[u8], &[u8], &[u8]) -> Option<Vec<u8>>;

fn with_key<C: BlockCipher + BlockDecryptMut + KeyInit>(
    key: &[u8],
    iv: &[u8],
    encrypted: &[u8],
) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    decryptor.decrypt_padded_mut::<Pkcs7>(&mut encrypted.to_vec()).ok().map(<[u8]>::to_vec)
}

/// One wrong password in 256 gives a valid padding by chance, but hardly ever valid DER.
fn checked_key(key: Vec<u8>, password: Password<'_>) -> Result<Vec<u8>> {
    if AnyRef::from_der(&key).is_ok() { Ok(key) } else { Err(password.fault()) }
}
