//! Reads the key and the certificates of a listener, and builds its TLS configuration.

use std::{fmt, sync::Arc};

use ottla_engine::settings::{BrokerSettings, Value};
use ottla_outbound::{ClientVerifier, Expiry, Keystore, KeystoreError, Passwords, PemError};
use rustls::{
    ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, aws_lc_rs::default_provider},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};

const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";
const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";
const AUTHORITIES: [&str; 2] = ["ssl.truststore.certificates", TRUSTSTORE];
const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    pub setting: &'static str,
    pub why: String,
}

impl Fault {
    pub fn new(setting: &'static str, why: impl fmt::Display) -> Self {
        Self { setting, why: why.to_string() }
    }
}

/// The key and the certificates of a listener, as they were at one moment.
#[derive(PartialEq)]
pub struct Certificates {
    key: GivenStore,
    chain: GivenStore,
    /// `None` if the listener does not ask clients for certificates.
    authorities: Option<GivenStore>,
}

/// The TLS configuration of a listener, and the expiry of its certificate.
#[derive(Debug)]
pub struct Presented {
    pub config: Arc<ServerConfig>,
    /// The earliest expiry in its chain, with the subject of that certificate.
    pub expiry: Option<(Expiry, String)>,
    /// The same for the authorities of clients' certificates.
    pub authority_expiry: Option<(Expiry, String)>,
}

/// The content of a file or a text, with the setting that gave it.
#[derive(PartialEq)]
struct GivenStore {
    setting: &'static str,
    store: Keystore,
}

impl Certificates {
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// If a setting is missing, or a file cannot be read.
    pub fn read(settings: &BrokerSettings) -> Result<Self, Fault> {
        let no_key = || {
            Fault::new(
                KEYSTORE,
                "a listener with TLS needs the file with the broker's key and certificates, in PEM, JKS or PKCS #12",
            )
        };
        let authorities = || {
            let missing =
                "ssl.client.auth needs the file with the authorities that sign clients' certificates";
            GivenStore::read(settings, &AUTHORITIES)?.ok_or_else(|| Fault::new(TRUSTSTORE, missing))
        };
        Ok(Self {
            key: GivenStore::read(settings, &["ssl.keystore.key", "ssl.key.location", KEYSTORE])?
                .ok_or_else(no_key)?,
            chain: GivenStore::read(settings, &["ssl.keystore.certificate.chain", KEYSTORE])?
                .ok_or_else(no_key)?,
            authorities: (settings.client_certificates != "none").then(authorities).transpose()?,
        })
    }

    /// Decrypts the files, and builds the configuration for rustls.
    ///
    /// # Errors
    /// If the key or a certificate is invalid, or if the settings leave no version or no cipher suite.
    pub fn open(&self, settings: &BrokerSettings) -> Result<Presented, Fault> {
        let certified = self.certified(settings)?;
        let of_store = password(settings, KEYSTORE_PASSWORD);
        if let Some(warning) = self.key.store.warning(&certified.cert, of_store.as_deref()) {
            // No condition: the listener works with the first key.
            tracing::warn!("{}: {warning}", self.key.setting);
        }
        let expiry = Expiry::of(&certified.cert, UnixTime::now());
        let provider = Arc::new(provider(settings)?);
        let (verifier, authority_expiry) = match &self.authorities {
            Some(authorities) => {
                let trusted = authorities.store.trusted(password(settings, TRUSTSTORE_PASSWORD).as_deref());
                let trusted = trusted.map_err(|error| authorities.fault(error))?;
                let expiry = Expiry::of_authorities(&trusted);
                (authorities.verifier(trusted, settings.client_certificates != "requested")?, expiry)
            }
            None => (WebPkiClientVerifier::no_client_auth(), None),
        };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions(settings)?)
            .map_err(|_| Fault::new(SUITES, format!("none of them belongs to a version in {PROTOCOLS}")))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        if self.authorities.is_some() {
            // A resumed session would skip the check of the client's certificate, which may have expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(Presented { config: Arc::new(config), expiry, authority_expiry })
    }

    fn certified(&self, settings: &BrokerSettings) -> Result<CertifiedKey, Fault> {
        let of_store = password(settings, KEYSTORE_PASSWORD);
        let of_key = password(settings, "ssl.key.password");
        let key = self.key.private_key(Passwords { store: of_store.as_deref(), key: of_key.as_deref() })?;
        self.chain.store.certify(&key, of_store.as_deref()).map_err(|error| match error {
            KeystoreError::NoMatch | KeystoreError::UnusableKey => self.key.fault(error),
            error => self.chain.fault(error),
        })
    }
}

/// The certificate of a listener, and then its issuers and the authorities in its truststore.
///
/// # Errors
/// If the listener could not start with these settings.
pub fn known_certificates(settings: &BrokerSettings) -> Result<Vec<CertificateDer<'static>>, Fault> {
    let mut all = Certificates::read(settings)?.certified(settings)?.cert;
    // A listener that asks for no certificates also starts with an unusable truststore.
    if let Ok(Some(given)) = GivenStore::read(settings, &AUTHORITIES) {
        all.extend(
            given.store.trusted(password(settings, TRUSTSTORE_PASSWORD).as_deref()).unwrap_or_default(),
        );
    }
    Ok(all)
}

fn password(settings: &BrokerSettings, name: &str) -> Option<String> {
    settings.given(name).map(ToString::to_string).filter(|it| !it.is_empty())
}

impl GivenStore {
    /// Reads the first of these settings that is not empty. Secret settings contain the text, and the others a path.
    fn read(settings: &BrokerSettings, names: &[&'static str]) -> Result<Option<Self>, Fault> {
        let given = |name: &&'static str| {
            Some((*name, settings.given(name).filter(|it| !it.to_string().is_empty())?))
        };
        let Some((setting, value)) = names.iter().find_map(given) else {
            return Ok(None);
        };
        let store = match value {
            Value::Text(path) => Keystore::read(path.as_ref())
                .map_err(|error| Fault::new(setting, format!("cannot read {path}: {error}")))?,
            text => Keystore::from_text(&text.to_string()),
        };
        Ok(Some(Self { setting, store }))
    }

    fn fault(&self, why: impl fmt::Display) -> Fault {
        Fault::new(self.setting, why)
    }

    fn private_key(&self, passwords: Passwords<'_>) -> Result<PrivateKeyDer<'static>, Fault> {
        self.store.private_key(passwords).map_err(|error| match error {
            KeystoreError::Pem(PemError::NoKey) => {
                self.fault(format!("{error}; if it has a file of its own, set ssl.key.location"))
            }
            error => self.fault(error),
        })
    }

    fn verifier(
        &self,
        trusted: Vec<CertificateDer<'static>>,
        is_required: bool,
    ) -> Result<Arc<dyn ClientCertVerifier>, Fault> {
        let verifier = ClientVerifier::new(trusted, is_required).map_err(|error| self.fault(error))?;
        // No condition: as with a wrong password, the fault is the client's, and the client learns the reason.
        Ok(Arc::new(verifier.on_expiry(|why| tracing::warn!("refused a client's certificate: {why}"))))
    }
}

/// Whether a list names something. A list that is empty or not given allows everything.
fn allows(settings: &BrokerSettings, list: &str, name: &str) -> bool {
    match settings.given(list) {
        Some(Value::List(names)) if !names.is_empty() => names.iter().any(|it| it == name),
        _ => true,
    }
}

fn versions(settings: &BrokerSettings) -> Result<Vec<&'static SupportedProtocolVersion>, Fault> {
    let all = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
    let allowed: Vec<_> =
        all.filter(|(name, _)| allows(settings, PROTOCOLS, name)).map(|(_, it)| it).collect();
    if allowed.is_empty() {
        Err(Fault::new(PROTOCOLS, "it must have TLSv1.2 or TLSv1.3"))
    } else {
        Ok(allowed)
    }
}

fn provider(settings: &BrokerSettings) -> Result<CryptoProvider, Fault> {
    let iana_name =
        |suite: &SupportedCipherSuite| suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    let mut provider = default_provider();
    let all: Vec<String> = provider.cipher_suites.iter().map(iana_name).collect();
    provider.cipher_suites.retain(|suite| allows(settings, SUITES, &iana_name(suite)));
    if provider.cipher_suites.is_empty() {
        return Err(Fault::new(SUITES, format!("it must have one of {}", all.join(", "))));
    }
    Ok(provider)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ottla_testing_internal::Authority;

    use super::*;

    fn config(keystore: &[u8], more: &[(&str, &str)]) -> Result<Arc<ServerConfig>, Fault> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, keystore).unwrap();
        let mut settings = BrokerSettings::default();
        for (name, value) in [(KEYSTORE, file.path().to_str().unwrap())].iter().chain(more) {
            settings.apply(name, value).unwrap();
        }
        assert!(!format!("{settings:?}").contains("PRIVATE"));
        Ok(Certificates::read(&settings)?.open(&settings)?.config)
    }

    #[test]
    fn files_work_as_people_save_them() {
        let pem = Authority::new().sign("broker");
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let joined = pem.replace("-----\n-----", "----------");
        for file in
            [windows.into_bytes(), utf16, joined.into(), format!("Bag Attributes\n  a: b\n{pem}").into()]
        {
            config(&file, &[]).unwrap();
        }
        let (certificate, key) = pem.split_at(pem.find("-----BEGIN PRIVATE").unwrap());
        for line_end in [" ", "", "\\n"] {
            config(certificate.as_bytes(), &[("ssl.keystore.key", &key.replace('\n', line_end))]).unwrap();
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let pem = Authority::new().sign("a");
        let other = Authority::new().sign("b");
        let encrypted = include_bytes!("../../../internal/shared/outbound/tests/stores/key-pkcs8.pem");
        for (file, more, cause) in [
            (&b"\xfe\xed\xfe\xed\0\0\0\x02"[..], None, "keystore is damaged"),
            (&encrypted[..], None, "set ssl.key.password"),
            (&pem.as_bytes()[..pem.len() - 40], None, "no private key"),
            (pem.as_bytes(), Some(("ssl.keystore.key", &*other)), "does not belong"),
            (pem.as_bytes(), Some((PROTOCOLS, "TLSv1.1")), "TLSv1.2 or TLSv1.3"),
            (pem.as_bytes(), Some((SUITES, "SSL_RSA_WITH_RC4_128_MD5")), "TLS_AES_128_GCM_SHA256"),
        ] {
            let fault = config(file, more.as_slice()).unwrap_err();
            assert!(fault.why.contains(cause), "{fault:?}");
        }
    }

    #[test]
    fn clients_with_certificates_cannot_resume_sessions() {
        let authority = Authority::new();
        let more = [("ssl.client.auth", "required"), ("ssl.truststore.certificates", &authority.pem())];
        let config = config(authority.sign("broker").as_bytes(), &more).unwrap();
        assert!(!config.session_storage.can_cache() && !config.ticketer.enabled());
    }

    #[test]
    fn settings_limit_versions_and_suites() {
        let pem = Authority::new().sign("broker");
        let suite = (SUITES, "TLS_AES_128_GCM_SHA256");
        assert_eq!(config(pem.as_bytes(), &[suite]).unwrap().crypto_provider().cipher_suites.len(), 1);
        assert_eq!(config(pem.as_bytes(), &[suite, (PROTOCOLS, "TLSv1.2")]).unwrap_err().setting, SUITES);
    }
}
