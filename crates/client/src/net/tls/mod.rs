//! TLS: the handshake, and a configuration that follows its files.

mod files;

use std::{fmt, io, sync::Arc};

use ottla_tls::ServerVerifier;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, RootCertStore,
    client::Resumption,
    crypto::{CryptoProvider, aws_lc_rs::default_provider},
    pki_types::ServerName,
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tokio::{sync::Mutex, task::spawn_blocking, time::Instant};
use tokio_rustls::TlsConnector;

use self::files::{Content, Contents};
use super::{address::Address, stream::Stream};
use crate::{
    config::{Tls, security::tls_extension::TlsExtension},
    error::{Error, ErrorKind, Reason},
    logging::FailureLog,
};

const NOT_ACCEPTED: &str = "the client does not accept the broker's certificate";

/// Adds TLS to the streams of a client.
pub(super) struct Encryptor {
    server_name: Option<ServerName<'static>>,
    /// The thread that reads the files holds the lock, so a hanging disk takes only one thread.
    loaded: Arc<Mutex<Loaded>>,
}

/// The last valid content of the files, and the configuration made from it.
struct Loaded {
    settings: Tls,
    extension: Option<Arc<dyn TlsExtension>>,
    contents: Contents,
    config: Arc<ClientConfig>,
    log: FailureLog,
}

impl Encryptor {
    /// Reads the files for the first time.
    pub(super) fn new(settings: Tls, extension: Option<Arc<dyn TlsExtension>>) -> Result<Self, Error> {
        let wrong = |fault| Error::new(ErrorKind::Config, format!("cannot set up TLS: {fault}"));
        let server_name = settings.server_name.as_deref().map(server_name).transpose().map_err(wrong)?;
        let contents = Contents::read(&settings).map_err(wrong)?;
        let config = configure(&settings, &contents, extension.as_deref()).map_err(wrong)?;
        let loaded = Loaded { settings, extension, contents, config, log: FailureLog::default() };
        Ok(Self { server_name, loaded: Arc::new(Mutex::new(loaded)) })
    }

    /// Does the handshake. In TLS 1.3, a refusal of the client's certificate arrives with the first read.
    pub(super) async fn encrypt(&self, stream: Stream, address: &Address) -> Result<Stream, Error> {
        let name = self.server_name.clone().map_or_else(|| server_name(&address.host), Ok);
        let name = name.map_err(|fault| Error::new(ErrorKind::Auth, fault).with_reason(Reason::TlsFailed))?;
        let failed = |error: io::Error| {
            refusal(&error).map_or_else(
                || {
                    Error::because(
                        ErrorKind::Retriable,
                        format!("the TLS handshake with {address} ended"),
                        error,
                    )
                },
                |why| Error::because(ErrorKind::Auth, format!("cannot connect to {address}"), why),
            )
        };
        let mut loaded = self.loaded.clone().lock_owned().await;
        let config = spawn_blocking(move || loaded.current()).await.map_err(|error| failed(error.into()))?;
        let send_queue = stream.send_queue();
        let stream = match stream {
            Stream::Tcp(stream) => Box::new(stream),
            Stream::Buffered(stream) | Stream::Tls(stream, _) => stream,
        };
        let stream = TlsConnector::from(config).connect(name, stream).await.map_err(failed)?;
        Ok(Stream::Tls(Box::new(stream), send_queue))
    }
}

impl fmt::Debug for Encryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encryptor").finish_non_exhaustive()
    }
}

impl Loaded {
    fn current(&mut self) -> Arc<ClientConfig> {
        match self.reload() {
            Ok(()) => self.log.is_over(|| tracing::info!("the files of TLS are usable again")),
            // For example, the certificate has been replaced, and its key not yet.
            Err(error) => self.log.fails(Instant::now(), || {
                tracing::warn!(error, "the files of TLS are unusable; keeping their earlier content");
            }),
        }
        self.config.clone()
    }

    fn reload(&mut self) -> Result<(), String> {
        let contents = Contents::read(&self.settings)?;
        if contents != self.contents {
            self.config = configure(&self.settings, &contents, self.extension.as_deref())?;
            self.contents = contents;
        }
        Ok(())
    }
}

/// An `Auth` error if one side has refused the other. `None` if another attempt may succeed.
pub(super) fn refusal(error: &io::Error) -> Option<Error> {
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage, PeerIncompatible};
    let cause = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let reason = match cause {
        AlertReceived(AlertDescription::CertificateExpired) => Reason::ClientCertificateExpired,
        AlertReceived(alert) if *alert != AlertDescription::ProtocolVersion => {
            Reason::ClientCertificateRefused
        }
        InvalidMessage(_) => Reason::TlsNotOffered,
        _ => Reason::TlsFailed,
    };
    let what = match cause {
        InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "no trusted authority has signed the broker's certificate (see ssl.ca.location)"
        }
        // rustls would print the reason in its form for debugging.
        InvalidCertificate(CertificateError::Other(why)) => {
            return Some(Error::because(ErrorKind::Auth, NOT_ACCEPTED, why.clone()).with_reason(reason));
        }
        InvalidCertificate(_) => NOT_ACCEPTED,
        AlertReceived(AlertDescription::InternalError | AlertDescription::UserCanceled) => return None,
        AlertReceived(AlertDescription::ProtocolVersion) | PeerIncompatible(_) => {
            "client and broker have no version or cipher of TLS in common"
        }
        AlertReceived(_) => {
            "the broker refused the TLS handshake; it may require a client certificate that it trusts"
        }
        InvalidMessage(_) => "the peer does not use TLS",
        _ => return None,
    };
    Some(Error::because(ErrorKind::Auth, what, cause.clone()).with_reason(reason))
}

fn server_name(name: &str) -> Result<ServerName<'static>, String> {
    name.to_owned().try_into().map_err(|_| format!("{name:?} is not a valid server name for TLS"))
}

fn configure(
    settings: &Tls,
    contents: &Contents,
    extension: Option<&dyn TlsExtension>,
) -> Result<Arc<ClientConfig>, String> {
    let provider = Arc::new(default_provider());
    let mut trusted = match &contents.authorities {
        Some(content) => content.certificates().or_else(|error| {
            extension.ok_or(error)?.authorities(&content.bytes).map_err(|fault| content.error(fault))
        })?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    if roots.is_empty() {
        let place = contents.authorities.as_ref().map_or("the system", |content| &content.name);
        return Err(format!("{place} has no valid certificate of an authority (see ssl.ca.location)"));
    }
    let verify_name = settings.verify_server_name.unwrap_or(true);
    let own_broker = extension.map(TlsExtension::own_broker).unwrap_or_default();
    trusted.extend_from_slice(own_broker);
    let verifier = Arc::new(ServerVerifier::new(trusted, verify_name).pinning(own_broker.first().cloned()));
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let builder = match settings.allow_tls12 {
        Some(false) => builder.with_protocol_versions(&[&TLS13]),
        _ => builder.with_safe_default_protocol_versions(),
    };
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = match &contents.identity {
        Some((chain, key)) => {
            builder.with_client_cert_resolver(Arc::new(identity(chain, key, settings, &provider, extension)?))
        }
        None => builder.with_no_client_auth(),
    };
    // Connections last long, and a resumed session would skip the check of certificates.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

fn identity(
    chain: &Content,
    key: &Content,
    settings: &Tls,
    provider: &CryptoProvider,
    extension: Option<&dyn TlsExtension>,
) -> Result<SingleCertAndKey, String> {
    let password = settings.key_password.as_ref().map(|password| password.0.as_str());
    let der = key.private_key(password).or_else(|error| {
        extension.ok_or(error)?.private_key(&key.bytes, password).map_err(|fault| key.error(fault))
    })?;
    let unusable = || format!("{} has no valid key for RSA (2048 bits or more), ECDSA or Ed25519", key.name);
    let signer = provider.key_provider.load_private_key(der).map_err(|_| unusable())?;
    // Only an extension can tell a renewed certificate from the expired one of the same key.
    let mut certificates = match extension.map(|it| it.chain(&chain.bytes, &*signer)) {
        Some(best) => best.or_else(|fault| chain.certificates().map_err(|_| chain.error(fault)))?,
        None => chain.certificates()?,
    };
    // A converted keystore often begins with the authority. A search for the public key also works in a certificate of
    // version 1, which Java accepts and rustls cannot parse.
    let public_key = signer.public_key().ok_or_else(unusable)?;
    let own =
        certificates.iter().position(|it| it.windows(public_key.len()).any(|part| *part == *public_key));
    let own = own.ok_or_else(|| {
        format!("the key in {} does not belong to any certificate in {}", key.name, chain.name)
    })?;
    certificates[..=own].rotate_right(1);
    let certified = CertifiedKey::new(certificates, signer);
    Ok(certified.into())
}
