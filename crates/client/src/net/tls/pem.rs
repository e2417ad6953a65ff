//! Finds certificates and keys in files as people save them: with any line ends or none, with `\n` spelled
//! out, indented, between other text, in UTF-16, or in DER. Errors quote nothing from a file.

use base64::{Engine, engine::general_purpose::STANDARD};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const OLD_ENCRYPTION: &str =
    "has a key with an outdated encryption: convert it with `openssl pkcs8 -topk8 -v2 aes256`";

/// All certificates, and at least one.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let found = sections(bytes, "CERTIFICATE")?;
    if found.is_empty() { Err("has no certificate") } else { Ok(found.into_iter().map(Into::into).collect()) }
}

/// The first private key.
pub fn private_key(bytes: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, &'static str> {
    let mut der = sections(bytes, "PRIVATE KEY")?.into_iter().next().ok_or("has no private key")?;
    if let Ok(encrypted) = EncryptedPrivateKeyInfoRef::try_from(&der[..]) {
        encrypted.encryption_algorithm.pbes2().ok_or(OLD_ENCRYPTION)?;
        let decrypted = encrypted.decrypt(password.ok_or("has an encrypted key: set ssl.key.password")?);
        der = decrypted.map_err(|_| "has a key that ssl.key.password does not decrypt")?.as_bytes().to_vec();
    }
    der.try_into().map_err(|_| if password.is_some() { OLD_ENCRYPTION } else { "has an invalid private key" })
}

/// Decodes the sections whose label ends with `kind`.
fn sections(bytes: &[u8], kind: &str) -> Result<Vec<Vec<u8>>, &'static str> {
    // PEM is ASCII, so this also removes byte order marks and decodes UTF-16.
    let text: String =
        bytes.iter().filter(|byte| (1..128).contains(*byte)).map(|byte| char::from(*byte)).collect();
    match bytes {
        _ if text.contains("-----BEGIN ") => {}
        [0xfe, 0xed, 0xfe, 0xed, ..] => {
            return Err(
                "is a JKS store: convert it to PEM with `keytool -importkeystore` and `openssl pkcs12`",
            );
        }
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x83, _, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => {
            return Err(
                "is a PKCS #12 store: convert it to PEM with `openssl pkcs12 -in FILE -out FILE.pem`",
            );
        }
        [0x30, ..] => return Ok(vec![bytes.to_vec()]),
        _ => {}
    }
    let decode = |rest: &str| {
        let (body, _) = rest.split_once("-----END ").ok_or("ends in the middle of a PEM section")?;
        if body.contains("DEK-Info") {
            return Err(OLD_ENCRYPTION);
        }
        let mut body = body.replace("\\n", "").replace("\\r", "");
        body.retain(|it| !it.is_whitespace() && it != '\\');
        STANDARD.decode(body).map_err(|_| "has a damaged PEM section")
    };
    let labelled = text.split("-----BEGIN ").skip(1).filter_map(|section| section.split_once("-----"));
    labelled.filter(|(label, _)| label.ends_with(kind)).map(|(_, rest)| decode(rest)).collect()
}
