//! TLS for the connections to the database, as `sslmode` and the related parameters describe it.

use std::{path::Path, sync::Arc};

use ottla_outbound::{Keystore, KeystoreError, Passwords, Pem, ServerVerifier, to_pem, trusted_certificates};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme, SupportedProtocolVersion,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::parameters::Parameters;

pub(super) struct Tls {
    pub(super) mode: SslMode,
    trust: Trust,
    versions: Vec<&'static SupportedProtocolVersion>,
    sends_name: bool,
    is_direct: bool,
    certificate_file: Option<String>,
    key_file: Option<String>,
    key_password: Option<String>,
}

enum Trust {
    Anyone,
    /// Anybody can get a certificate from the system's authorities, so the name always counts.
    System(Arc<ServerVerifier>),
    File {
        path: String,
        checks_name: bool,
    },
}

impl Tls {
    /// `is_local` tells whether all hosts are on this machine. Otherwise the default mode is `require`.
    pub(super) fn of(parameters: &mut Parameters<'_>, is_local: bool) -> Result<Self, String> {
        let (mode, trust) = mode_and_trust(parameters, is_local)?;
        let is_direct = parameters.get("sslnegotiation").is_some_and(|it| it == "direct");
        let mut certificate_file = None;
        let mut key_file = None;
        if mode != SslMode::Disable && parameters.get("sslcertmode").is_none_or(|it| it != "disable") {
            certificate_file = parameters
                .file("sslcert")
                .or_else(|| parameters.default_file("sslcert", ".postgresql/postgresql.crt"));
            let has_key = |file: &String| Pem::read(file.as_ref()).is_ok_and(|it| it.has_private_key());
            key_file = match &certificate_file {
                None if parameters.in_url("sslkey").is_some_and(|it| !it.is_empty()) => {
                    return Err("sslkey needs sslcert too".into());
                }
                Some(file) if parameters.in_url("sslkey").is_none() && has_key(file) => None,
                _ => parameters
                    .get("sslkey")
                    .or_else(|| parameters.default_file("sslkey", ".postgresql/postgresql.key")),
            };
        }
        let mut tls = Self {
            mode,
            trust,
            versions: versions(parameters)?,
            sends_name: parameters.get("sslsni").is_none_or(|it| it.starts_with('1')),
            is_direct,
            certificate_file,
            key_file,
            key_password: parameters.get("sslpassword"),
        };
        if let Some(file) = tls.certificate_file.clone() {
            let is_in_url =
                ["sslcert", "sslkey", "sslpassword"].iter().any(|it| parameters.in_url(it).is_some());
            match tls.identity(&file) {
                Err(why) if !is_in_url => {
                    parameters.ignore("a client certificate", &format!("it is unusable: {why}"));
                    tls.certificate_file = None;
                }
                _ => parameters.note_file("sslcert", &file),
            }
        }
        tls.connector().map_err(|why| why + &parameters.ambient.advice(false))?;
        Ok(tls)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &String> {
        let authorities = if let Trust::File { path, .. } = &self.trust { Some(path) } else { None };
        let key = self.certificate_file.as_ref().and(self.key_file.as_ref());
        authorities.into_iter().chain(&self.certificate_file).chain(key)
    }

    /// Reads the files again, because certificates rotate.
    pub(super) fn connector(&self) -> Result<MakeRustlsConnect, String> {
        let verifier: Arc<dyn ServerCertVerifier> = match &self.trust {
            Trust::Anyone => Arc::new(Unverified(ServerVerifier::new(Vec::new(), false))),
            Trust::System(verifier) => verifier.clone(),
            Trust::File { path, checks_name } => verifier(Some(path.as_ref()), *checks_name)?,
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_protocol_versions(&self.versions)
            .map_err(
                |_| "ssl_min_protocol_version and ssl_max_protocol_version must allow TLSv1.2 or TLSv1.3",
            )?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match &self.certificate_file {
            Some(file) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(self.identity(file)?)))
            }
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = self.sends_name;
        // Postgres refuses a direct handshake that does not name its protocol.
        config.alpn_protocols.extend(self.is_direct.then(|| b"postgresql".to_vec()));
        Ok(MakeRustlsConnect::new(config))
    }

    /// The client certificate with its key. One file may have both.
    fn identity(&self, file: &str) -> Result<CertifiedKey, String> {
        let chain = Pem::read(file.as_ref()).and_then(|pem| pem.intact_certificates());
        let chain = chain.map_err(|error| format!("sslcert {file}: {error}"))?;
        let key_file = self.key_file.as_deref().unwrap_or(file);
        let passwords = Passwords { store: self.key_password.as_deref(), key: None };
        let key = Keystore::read(key_file.as_ref()).and_then(|it| it.private_key(passwords));
        let key = key.map_err(|error| match error {
            KeystoreError::NoPassword(_) | KeystoreError::WrongPassword(_) => {
                format!("{key_file} is encrypted, and sslpassword is missing or wrong")
            }
            error => format!("{key_file}: {error}; name the key's file with sslkey"),
        })?;
        Keystore::from_text(&to_pem(&chain))
            .certify(&key, None)
            .map_err(|error| format!("sslcert and sslkey: {error}"))
    }
}

fn mode_and_trust(parameters: &mut Parameters<'_>, is_local: bool) -> Result<(SslMode, Trust), String> {
    let is_required = parameters.variable("PGREQUIRESSL").is_some_and(|it| it.starts_with('1'));
    let mode = parameters.in_url("sslmode").map(String::from).or_else(|| parameters.get("sslmode"));
    if is_required && mode.is_none() {
        parameters.ambient.add("PGREQUIRESSL".into(), "sslmode");
    }
    let mode = mode.as_deref().unwrap_or(if is_required || !is_local { "require" } else { "prefer" });
    // As in earlier versions, an authority in the URL demands TLS and the right name.
    let is_in_url = parameters.in_url("sslrootcert").is_some_and(|it| !it.is_empty());
    let given = parameters.get("sslrootcert");
    let root = match mode {
        "disable" if is_in_url && parameters.in_url("sslmode").is_none() => {
            parameters.ignore("PGSSLMODE", "the URL has sslrootcert");
            given
        }
        "disable" => return Ok((SslMode::Disable, Trust::Anyone)),
        "allow" | "prefer" | "require" if is_in_url || given.as_deref() == Some("system") => given,
        // libpq continues in plain text if the certificate is wrong, so a check would protect nothing.
        "allow" | "prefer" => {
            if given.is_some() {
                parameters.ignore("PGSSLROOTCERT", "sslmode does not require TLS");
            }
            return Ok((SslMode::Prefer, Trust::Anyone));
        }
        "require" => parameters.file("sslrootcert").or_else(|| default_authorities(parameters)),
        "verify-ca" | "verify-full" => {
            given.or_else(|| default_authorities(parameters)).or(Some("system".into()))
        }
        _ => {
            let source = parameters.source("sslmode");
            return Err(format!(
                "{source} must be disable, allow, prefer, require, verify-ca or verify-full"
            ));
        }
    };
    if let (Some(_), Some(list)) = (&root, parameters.default_file("sslcrl", ".postgresql/root.crl")) {
        parameters.ignore(&list, "Ottla does not check revocation lists");
    }
    if let Some(file) = root.as_ref().filter(|it| *it != "system" || parameters.get("sslrootcert").is_some())
    {
        parameters.note_file("sslrootcert", file);
    }
    let trust = match root {
        None => Trust::Anyone,
        Some(path) if path == "system" => Trust::System(verifier(None, true)?),
        Some(path) => {
            Trust::File { path, checks_name: mode == "verify-full" || (is_in_url && mode != "verify-ca") }
        }
    };
    Ok((SslMode::Require, trust))
}

fn default_authorities(parameters: &mut Parameters<'_>) -> Option<String> {
    let file = parameters.default_file("sslrootcert", ".postgresql/root.crt")?;
    let Err(why) = verifier(Some(file.as_ref()), false) else { return Some(file) };
    parameters.ignore(&file, &format!("it is unusable: {why}"));
    None
}

fn verifier(file: Option<&Path>, checks_name: bool) -> Result<Arc<ServerVerifier>, String> {
    let trusted = trusted_certificates(file, None).map_err(|error| error.to_string())?;
    Ok(Arc::new(ServerVerifier::for_postgres(trusted, checks_name)))
}

fn versions(parameters: &Parameters<'_>) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let minor = |name, default| {
        let Some(value) = parameters.get(name) else { return Ok(default) };
        let minor =
            ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].iter().position(|it| it.eq_ignore_ascii_case(&value));
        minor.ok_or_else(|| format!("{} must be TLSv1.2 or TLSv1.3", parameters.source(name)))
    };
    let allowed = minor("ssl_min_protocol_version", 2)?..=minor("ssl_max_protocol_version", 3)?;
    Ok([(3, &TLS13), (2, &TLS12)].iter().filter(|it| allowed.contains(&it.0)).map(|it| it.1).collect())
}

/// Accepts any certificate, as libpq does unless it is told to verify. Channel binding still needs the proof that the server has its key.
#[derive(Debug)]
struct Unverified(ServerVerifier);

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
