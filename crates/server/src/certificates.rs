//! Reads the key and the certificates of a listener, and builds its TLS configuration.
//!
//! Invariant: no error repeats any of the PEM text, because it can contain the private key.

use std::{fmt, path::Path, sync::Arc};

use ottla_engine::settings::{BrokerSettings, Value};
use ottla_text::{Fallback, decode};
use rustls::{
    RootCertStore, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::{CryptoProvider, aws_lc_rs::default_provider},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    version::{TLS12, TLS13},
};

use crate::config::{Host, Machine};

/// The maximum size of a file with keys or certificates.
const FILE_BYTES_MAX: usize = 16 << 20;

const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";
const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    /// Its name.
    pub setting: &'static str,
    /// The reason.
    pub why: String,
}

impl Fault {
    /// A fault of this setting.
    pub fn new(setting: &'static str, why: impl fmt::Display) -> Self {
        Self { setting, why: why.to_string() }
    }
}

/// The key and the certificates of a listener, as they were at one moment.
#[derive(PartialEq)]
pub struct Certificates {
    key: Pem,
    chain: Pem,
    /// `None` if the listener does not ask clients for certificates.
    authorities: Option<Pem>,
}

/// PEM text, with the setting that gave it.
#[derive(PartialEq)]
struct Pem {
    setting: &'static str,
    text: String,
}

impl Certificates {
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// If a setting is missing, or a file cannot be read as text.
    pub fn read(settings: &BrokerSettings) -> Result<Self, Fault> {
        let no_key = || {
            Fault::new(
                KEYSTORE,
                "a listener with TLS needs the file with the broker's key and certificates, in PEM",
            )
        };
        let authorities = || {
            let missing =
                "ssl.client.auth needs the file with the authorities that sign clients' certificates";
            Pem::read(settings, &["ssl.truststore.certificates", TRUSTSTORE])?
                .ok_or_else(|| Fault::new(TRUSTSTORE, missing))
        };
        Ok(Self {
            key: Pem::read(settings, &["ssl.keystore.key", "ssl.key.location", KEYSTORE])?
                .ok_or_else(no_key)?,
            chain: Pem::read(settings, &["ssl.keystore.certificate.chain", KEYSTORE])?.ok_or_else(no_key)?,
            authorities: (settings.client_certificates != "none").then(authorities).transpose()?,
        })
    }

    /// The configuration for rustls.
    ///
    /// # Errors
    /// If the key or a certificate is invalid, or if the settings leave no version or no cipher suite.
    pub fn server_config(&self, settings: &BrokerSettings) -> Result<Arc<ServerConfig>, Fault> {
        let (key, chain) = (self.key.private_key()?, self.chain.certificates()?);
        let provider = Arc::new(provider(settings)?);
        let verifier = match &self.authorities {
            Some(authorities) => {
                authorities.verifier(settings.client_certificates == "requested", provider.clone())?
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions(settings)?)
            .map_err(|_| Fault::new(SUITES, format!("none of them belongs to a version in {PROTOCOLS}")))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key);
        let mut config = config.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                self.key.fault("the private key does not belong to the first certificate")
            }
            error => self.chain.fault(error),
        })?;
        if self.authorities.is_some() {
            // A resumed session would skip the check of the client's certificate, which may have expired.
            (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        }
        Ok(Arc::new(config))
    }
}

impl Pem {
    /// Reads the first of these settings that is not empty. Secret settings contain the text, and the others a path.
    fn read(settings: &BrokerSettings, names: &[&'static str]) -> Result<Option<Self>, Fault> {
        let given = |name: &&'static str| {
            Some((*name, settings.given(name).filter(|it| !it.to_string().is_empty())?))
        };
        let Some((setting, value)) = names.iter().find_map(given) else {
            return Ok(None);
        };
        let text = match value {
            Value::Text(path) => read_file(path).map_err(|why| Fault::new(setting, why))?,
            text => text.to_string().replace("\\n", "\n"),
        };
        Ok(Some(Self { setting, text: with_line_ends(&text) }))
    }

    fn fault(&self, why: impl fmt::Display) -> Fault {
        Fault::new(self.setting, why)
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, Fault> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|_| {
            match self.text.contains("ENCRYPTED") {
                true => self
                    .fault("the private key has a password: remove it with `openssl pkey -in OLD -out NEW`"),
                false => self.fault(
                    "there is no private key in PEM; if it has a file of its own, set ssl.key.location",
                ),
            }
        })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Fault> {
        match CertificateDer::pem_slice_iter(self.text.as_bytes()).collect::<Result<Vec<_>, _>>() {
            Ok(found) if found.is_empty() => Err(self.fault("there are no certificates in PEM")),
            found => found.map_err(|_| self.fault("the PEM text is damaged or incomplete")),
        }
    }

    fn verifier(
        &self,
        is_optional: bool,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ClientCertVerifier>, Fault> {
        let mut roots = RootCertStore::empty();
        for authority in self.certificates()? {
            roots.add(authority).map_err(|error| self.fault(error))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = if is_optional { verifier.allow_unauthenticated() } else { verifier };
        verifier.build().map_err(|error| self.fault(error))
    }
}

fn read_file(path: &str) -> Result<String, String> {
    let bytes = Machine
        .read(Path::new(path), FILE_BYTES_MAX + 1)
        .map_err(|error| format!("cannot read {path}: {error}"))?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!("{path} is larger than {} MiB", FILE_BYTES_MAX >> 20));
    }
    decode(bytes, Fallback::Latin1).map_err(|_| {
        format!("{path} is not PEM text; docs/security-from-kafka.md shows how to convert JKS and PKCS #12")
    })
}

/// Puts each BEGIN and END marker on a line of its own. Values in a properties file have no line ends, and `cat` joins
/// two markers if a file lacks the last line end.
fn with_line_ends(text: &str) -> String {
    let line = |part: &str| match part.starts_with("BEGIN ") || part.starts_with("END ") {
        true => format!("-----{part}-----\n"),
        false => part.split_whitespace().chain(["\n"]).collect(),
    };
    text.split("-----").map(line).collect()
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
        Certificates::read(&settings)?.server_config(&settings)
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
        let (pem, other) = (Authority::new().sign("a"), Authority::new().sign("b"));
        let encrypted = pem.replace("PRIVATE", "ENCRYPTED PRIVATE");
        for (file, more, cause) in [
            (&b"\xfe\xed\xfe\xed\0\0\0\x02"[..], None, "convert JKS"),
            (encrypted.as_bytes(), None, "has a password"),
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
