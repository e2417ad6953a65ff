//! The URL of a database, with the meaning that libpq gives to `sslmode` and `sslrootcert`.

use std::{fmt, sync::Arc, time::Duration};

use percent_encoding::percent_decode_str;
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
};
use thiserror::Error;
use tokio_postgres::{
    Config,
    config::{Host, SslMode, TargetSessionAttrs},
};
use tokio_postgres_rustls::MakeRustlsConnect;

/// How long one host may take to accept a connection, unless the URL says otherwise.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// A URL that cannot be used. The text never contains the password.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct PostgresUrlError(String);

/// Where the database is, and how to log in.
pub(super) struct Target {
    pub(super) config: Config,
    pub(super) tls: MakeRustlsConnect,
}

impl Target {
    pub(super) fn parse(url: &str, password: Option<&str>) -> Result<Self, PostgresUrlError> {
        let invalid = |why: &str| PostgresUrlError(why.to_owned());
        let form = || invalid("write it as postgres://USER:PASSWORD@HOST:PORT/DATABASE");
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err(form());
        }
        let (place, query) = url.split_once('?').unwrap_or((url, ""));
        // The rest of such a password would count as the host or the database, which messages show.
        if place.matches('@').count() > 1 || query.contains('@') {
            return Err(invalid(
                "write each ? in the password as %3F, and each @ but the one before the host as %40",
            ));
        }
        let (mut mode, mut root, mut others) = ("prefer", None, Vec::new());
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=') {
                Some(("sslmode", value)) => mode = value,
                Some(("sslrootcert", value)) => root = Some(percent_decode_str(value).decode_utf8_lossy()),
                _ => others.push(parameter),
            }
        }
        let mut config: Config = format!("{place}?{}", others.join("&")).parse().map_err(|error| {
            invalid(&std::error::Error::source(&error).map_or_else(|| form().0, ToString::to_string))
        })?;
        if config.get_hosts().is_empty() || config.get_user().is_none() {
            return Err(form());
        }
        if let (None, Some(password)) = (config.get_password(), password) {
            config.password(password);
        }
        config.connect_timeout(config.get_connect_timeout().copied().unwrap_or(CONNECT_MAX));
        config.application_name(config.get_application_name().unwrap_or("ottla").to_owned());
        // Of several hosts, only the primary is of use.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        config.ssl_mode(match mode {
            "disable" => SslMode::Disable,
            "allow" | "prefer" if root.is_none() => SslMode::Prefer,
            "allow" | "prefer" | "require" | "verify-ca" | "verify-full" => SslMode::Require,
            _ => return Err(invalid("sslmode must be disable, prefer, require or verify-full")),
        });

        let provider = Arc::new(aws_lc_rs::default_provider());
        let anyone = Arc::new(Unverified(provider.signature_verification_algorithms));
        let tls = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let tls = tls.map_err(|error| invalid(&error.to_string()))?;
        let tls = if root.is_some() || mode.starts_with("verify") {
            tls.with_root_certificates(roots(root.as_deref())?)
        } else {
            tls.dangerous().with_custom_certificate_verifier(anyone)
        };
        Ok(Self { config, tls: MakeRustlsConnect::new(tls.with_no_client_auth()) })
    }
}

fn roots(file: Option<&str>) -> Result<RootCertStore, PostgresUrlError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match file {
        None | Some("system") => rustls_native_certs::load_native_certs().certs,
        Some(file) => {
            let pem = std::fs::read(file)
                .map_err(|error| PostgresUrlError(format!("sslrootcert {file}: {error}")))?;
            CertificateDer::pem_slice_iter(pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&pem))
                .flatten()
                .collect()
        }
    });
    if roots.is_empty() {
        return Err(PostgresUrlError(format!("{} has no certificate in PEM", file.unwrap_or("this system"))));
    }
    Ok(roots)
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ports = self.config.get_ports().iter().chain([&5432]).cycle();
        let hosts = self.config.get_hosts().iter().zip(ports).map(|(host, port)| match host {
            Host::Tcp(name) => format!("{name}:{port}"),
            Host::Unix(path) => path.display().to_string(),
        });
        let database = self.config.get_dbname().or(self.config.get_user()).unwrap_or_default();
        write!(f, "postgres://{}/{database}", Vec::from_iter(hosts).join(","))
    }
}

/// Accepts any certificate, as libpq does unless it is told to verify.
#[derive(Debug)]
struct Unverified(WebPkiSupportedAlgorithms);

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
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_description_nor_an_error_has_the_password() {
        let target = Target::parse("postgres://me:secret@a:1,b:2/db?sslmode=require", Some("other")).unwrap();
        assert_eq!(target.to_string(), "postgres://a:1,b:2/db");
        assert_eq!(target.config.get_password(), Some(&b"secret"[..]));
        for (url, advice) in [
            ("host=a password=secret", "write it as"),
            ("postgres://a/db", "write it as"),
            ("postgres://me:a@secret@a/db", "%40"),
            ("postgres://me:a@b?secret=c@a/db", "%3F"),
            ("postgres://me:secret@a:x/db", "port"),
            ("postgres://me:secret@a/db?sslmode=yes", "sslmode must"),
            ("postgres://me:secret@a/db?sslrootcert=/no/file", "/no/file"),
            ("postgres://me:secret@a/db?colour=red", "colour"),
        ] {
            let error = Target::parse(url, None).err().unwrap().to_string();
            assert!(error.contains(advice) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
