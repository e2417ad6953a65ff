//! The URL of a database, with the meaning that libpq gives to its parameters.

use std::{env, fmt, net::IpAddr, path::Path, sync::Arc, time::Duration};

use ottla_outbound::{Keystore, Pem, tls_builder, to_pem, trusted};
use percent_encoding::percent_decode_str;
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, SignatureScheme,
    client::WantsClientCert,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::SingleCertAndKey,
};
use thiserror::Error;
use tokio_postgres::{
    Config,
    config::{Host, SslMode},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::password_file;

/// How long a login may take, unless the URL says otherwise: if there is one address, and if others wait for their turn.
const CONNECT_MAX: Duration = Duration::from_secs(10);
const CONNECT_MAX_OF_SEVERAL: Duration = Duration::from_secs(3);
/// Firewalls and load balancers forget a silent connection long before the library's default of two hours.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);

/// A URL that cannot be used. The text never contains the password.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct PostgresUrlError(String);

/// Where the database is, and how to log in.
pub(super) struct Target {
    config: Config,
    tls: ConfigBuilder<ClientConfig, WantsClientCert>,
    /// Each new incarnation reads these files again, because tokens and certificates rotate.
    password_file: Option<String>,
    certificate_file: Option<String>,
    key_file: Option<String>,
}

/// One address of a host. All connections of an incarnation go to the same one.
#[derive(Clone)]
pub(super) struct Address {
    pub(super) config: Config,
    pub(super) tls: MakeRustlsConnect,
    /// The time for the TCP connection, TLS, the login and the first statements.
    pub(super) patience: Duration,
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
        // The variable may be meant for other programs. Like libpq, the broker ignores it if the file is missing.
        let mut password_file = env::var("PGPASSFILE").ok().filter(|file| Path::new(file).exists());
        let (mut certificate_file, mut key_file) = (None, None);
        let decoded = |value| Some(percent_decode_str(value).decode_utf8_lossy().into_owned());
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=') {
                Some(("sslmode", value)) => mode = value,
                Some(("sslrootcert", value)) => root = decoded(value),
                Some(("passfile", value)) => password_file = decoded(value),
                Some(("sslcert", value)) => certificate_file = decoded(value),
                Some(("sslkey", value)) => key_file = decoded(value),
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
        let (hosts, ports, addresses) =
            (config.get_hosts().len(), config.get_ports().len(), config.get_hostaddrs().len());
        if (ports > 1 && ports != hosts) || (addresses > 0 && addresses != hosts) {
            return Err(invalid("it has different numbers of hosts, ports and values of hostaddr"));
        }
        config.application_name(config.get_application_name().unwrap_or("ottla").to_owned());
        config.ssl_mode(match mode {
            "disable" => SslMode::Disable,
            "allow" | "prefer" if root.is_none() => SslMode::Prefer,
            "allow" | "prefer" | "require" | "verify-ca" | "verify-full" => SslMode::Require,
            _ => return Err(invalid("sslmode must be disable, prefer, require or verify-full")),
        });

        let tls = if root.is_some() || mode.starts_with("verify") {
            let roots = trusted(root.as_deref().filter(|file| *file != "system").map(Path::new));
            tls_builder().with_root_certificates(roots.map_err(|error| invalid(&error.to_string()))?)
        } else {
            let anyone = Unverified(aws_lc_rs::default_provider().signature_verification_algorithms);
            tls_builder().dangerous().with_custom_certificate_verifier(Arc::new(anyone))
        };
        let password_file = password_file.filter(|file| !file.is_empty() && config.get_password().is_none());
        let target = Self { config, tls, password_file, certificate_file, key_file };
        target.tls()?;
        Ok(target)
    }

    /// The number of hosts.
    pub(super) fn hosts(&self) -> usize {
        self.config.get_hosts().len()
    }

    /// The name and the port of a host.
    pub(super) fn place(&self, host: usize) -> (String, u16) {
        let ports = self.config.get_ports();
        let name = match &self.config.get_hosts()[host] {
            Host::Tcp(name) => name.clone(),
            Host::Unix(path) => path.display().to_string(),
        };
        (name, ports.get(host).or(ports.first()).copied().unwrap_or(5432))
    }

    /// Looks a host up. tokio-postgres would try all hosts and addresses itself, but limits only the time for the TCP connection.
    pub(super) async fn addresses(&self, host: usize) -> Result<Vec<Address>, String> {
        let (name, port) = self.place(host);
        let ips: Vec<Option<IpAddr>> =
            match (&self.config.get_hosts()[host], self.config.get_hostaddrs().get(host)) {
                (Host::Unix(_), _) => vec![None],
                (Host::Tcp(_), Some(ip)) => vec![Some(*ip)],
                (Host::Tcp(_), None) => {
                    match tokio::time::timeout(CONNECT_MAX, tokio::net::lookup_host((&*name, port))).await {
                        Ok(found) => found
                            .map_err(|error| format!("{name}: {error}"))?
                            .map(|it| Some(it.ip()))
                            .collect(),
                        Err(_) => return Err(format!("the name {name} was not resolved in time")),
                    }
                }
            };
        let mut config = self.without_hosts();
        config.host(&name).port(port);
        if let Some(file) = &self.password_file {
            let (user, port) = (self.config.get_user().unwrap_or_default(), port.to_string());
            let login = [&*name, &port, self.config.get_dbname().unwrap_or(user), user];
            if let Some(password) = password_file::find(&read_passwords(file)?, login) {
                config.password(password);
            }
        }
        let default = if self.hosts() > 1 { CONNECT_MAX_OF_SEVERAL } else { CONNECT_MAX };
        let (tls, patience) =
            (self.tls().map_err(|error| error.0)?, self.config.get_connect_timeout().copied());
        let last = ips.len().saturating_sub(1);
        let address = |(at, ip): (usize, Option<IpAddr>)| {
            let mut config = config.clone();
            if let Some(ip) = ip {
                config.hostaddr(ip);
            }
            let patience = patience.unwrap_or(if at < last { CONNECT_MAX_OF_SEVERAL } else { default });
            Address { config, tls: tls.clone(), patience }
        };
        Ok(ips.into_iter().enumerate().map(address).collect())
    }

    fn without_hosts(&self) -> Config {
        let (all, mut config) = (&self.config, Config::new());
        config
            .user(all.get_user().unwrap_or_default())
            .application_name(all.get_application_name().unwrap_or_default());
        config
            .ssl_mode(all.get_ssl_mode())
            .ssl_negotiation(all.get_ssl_negotiation())
            .channel_binding(all.get_channel_binding());
        let given = Some(all.get_keepalives_idle()).filter(|it| *it != config.get_keepalives_idle());
        config.keepalives(all.get_keepalives()).keepalives_idle(given.unwrap_or(KEEPALIVE_AFTER));
        all.get_password().map(|password| config.password(password));
        all.get_dbname().map(|name| config.dbname(name));
        all.get_options().map(|options| config.options(options));
        all.get_tcp_user_timeout().map(|time| config.tcp_user_timeout(*time));
        all.get_keepalives_interval().map(|time| config.keepalives_interval(time));
        all.get_keepalives_retries().map(|count| config.keepalives_retries(count));
        config
    }

    /// TLS with the current client certificate, if any. One file may have both the certificate and its key.
    fn tls(&self) -> Result<MakeRustlsConnect, PostgresUrlError> {
        let tls = self.tls.clone();
        let Some(file) = &self.certificate_file else {
            return match self.key_file {
                Some(_) => Err(PostgresUrlError("sslkey needs sslcert too".into())),
                None => Ok(MakeRustlsConnect::new(tls.with_no_client_auth())),
            };
        };
        let chain = Pem::read(file.as_ref()).and_then(|pem| pem.intact_certificates());
        let chain = chain.map_err(|error| PostgresUrlError(format!("sslcert {file}: {error}")))?;
        let key_file = self.key_file.as_ref().unwrap_or(file);
        let key = Pem::read(key_file.as_ref()).and_then(|pem| pem.private_key());
        let key = key.map_err(|error| {
            PostgresUrlError(format!("{key_file}: {error}; name the key's file with sslkey"))
        })?;
        let certified = Keystore::from_text(&to_pem(&chain))
            .certify(&key, None)
            .map_err(|error| PostgresUrlError(format!("sslcert and sslkey: {error}")))?;
        Ok(MakeRustlsConnect::new(tls.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))))
    }
}

fn read_passwords(file: &str) -> Result<String, String> {
    let bytes =
        ottla_outbound::read_file(file.as_ref()).map_err(|error| format!("passfile {file}: {error}"))?;
    if bytes.contains(&0) {
        return Err(format!("passfile {file} is binary or in UTF-16; save it as text in UTF-8"));
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').into())
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = (0..self.hosts()).map(|host| match self.place(host) {
            (path, _) if path.starts_with('/') => path,
            (name, port) => format!("{name}:{port}"),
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
            ("postgres://me:secret@a/db?sslcert=/no/file", "sslcert /no/file"),
            ("postgres://me:secret@a/db?sslcert=Cargo.toml", "no certificate"),
            ("postgres://me:secret@a/db?sslkey=key.pem", "needs sslcert"),
            ("postgres://me:secret@a/db?colour=red", "colour"),
        ] {
            let error = Target::parse(url, None).err().unwrap().to_string();
            assert!(error.contains(advice) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
