//! Opens streams to brokers with the client's security, and detects that a broker expects another.
//!
//! A broker that lacks TLS, or requires SASL, only closes the connection. So does one that restarts. To tell
//! these apart, the client asks on a second connection, which carries no credentials and no records.

use std::{io, panic::AssertUnwindSafe, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use ottla_names::Names;
use ottla_protocol::{ErrorCode, Str};
use tokio::time::timeout;

#[cfg(feature = "tls")]
use super::tls::Encryptor;
use super::{
    address::{Address, Greeted, Greeting},
    given_broker::GivenBroker,
    handshake::{shake_hands, shake_hands_and_identify},
    sasl::{self, Authenticator},
    stream::Stream,
    versions::Versions,
    wire::Wire,
};
use crate::{
    config::{Dialer, security::SecurityConfig},
    error::{Error, ErrorKind, Reason},
};

/// The time limit for the question on a second connection.
const PROBE_WITHIN: Duration = Duration::from_secs(2);

/// The security and the host names that all connections of a client share. The default is no security.
#[derive(Debug, Default)]
pub(crate) struct Connector {
    dialer: Option<Dialer>,
    pub(super) names: Names,
    #[cfg(feature = "tls")]
    tls: Option<Encryptor>,
    pub(super) sasl: Option<Authenticator>,
    /// Set if the client stays in one cluster.
    pub(crate) given_broker: Option<GivenBroker>,
}

impl Connector {
    /// Checks the settings and reads the certificates.
    ///
    /// # Errors
    /// `Config`: a setting or a file is unusable, or a feature is missing.
    pub(crate) fn new(config: &SecurityConfig) -> Result<Self, Error> {
        let (tls, sasl) = config.resolve()?;
        if tls.is_some() && !cfg!(feature = "tls") {
            return Err(missing_feature("TLS", "tls"));
        }
        Ok(Self {
            dialer: config.dialer.clone(),
            names: Names::default(),
            #[cfg(feature = "tls")]
            tls: tls.map(|tls| Encryptor::new(tls, config.tls_extension.clone())).transpose()?,
            sasl: sasl.map(Authenticator::new).transpose()?,
            given_broker: None,
        })
    }

    /// The prefix that bootstrap addresses may have with this security.
    pub(crate) fn scheme(&self) -> &'static str {
        #[cfg(feature = "tls")]
        if self.tls.is_some() {
            return if self.sasl.is_some() { "SASL_SSL://" } else { "SSL://" };
        }
        if self.sasl.is_some() { "SASL_PLAINTEXT://" } else { "PLAINTEXT://" }
    }

    /// Opens a stream, with TLS if the client has it, and runs the greeting on it.
    ///
    /// # Errors
    /// `Auth` if TLS cannot succeed with these settings, the greeting's error, or else `Retriable`.
    pub(super) async fn open<T>(
        &self,
        address: &Address,
        within: Duration,
        greet: &Greeting<'_, T>,
    ) -> Result<Greeted<T>, Error> {
        self.open_at(address, address, within, greet).await
    }

    /// The same with a stream to `target`. The certificate must still fit `address`.
    pub(super) async fn open_at<T>(
        &self,
        address: &Address,
        target: &Address,
        within: Duration,
        greet: &Greeting<'_, T>,
    ) -> Result<Greeted<T>, Error> {
        let secured = |stream| async move { greet(self.secure(stream, address).await?).await }.boxed();
        self.dial(target, within, &secured).await
    }

    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    async fn secure(&self, stream: Stream, address: &Address) -> Result<Stream, Error> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return match tls.encrypt(stream, address).await {
                Err(error) if error.kind() == ErrorKind::Retriable && self.lacks_tls(address).await => {
                    let what = format!("{address} does not use TLS: check the port and security.protocol");
                    Err(Error::new(ErrorKind::Auth, what).with_reason(Reason::TlsNotOffered))
                }
                encrypted => encrypted,
            };
        }
        Ok(stream)
    }

    /// Asks for the id of a broker's process, on a second connection.
    pub(super) async fn process_at(
        &self,
        address: Address,
        within: Duration,
    ) -> Result<Option<Bytes>, Error> {
        let greet = |stream| {
            let mut wire = Wire::new(stream, Str::EMPTY);
            async move { Ok(shake_hands_and_identify(&mut wire, "", true).await?.1) }.boxed()
        };
        Ok(self.open(&address, within, &greet).await?.outcome)
    }

    /// An error if the broker requires SASL, and the client has none.
    pub(super) async fn missing_sasl(&self, address: &Address) -> Option<Error> {
        if self.sasl.is_some() {
            return None;
        }
        let asking = async {
            let (mut wire, versions) = self.open(address, PROBE_WITHIN, &probe).await?.outcome;
            sasl::propose(&mut wire, &versions, "PLAIN").await
        };
        let answer = timeout(PROBE_WITHIN, asking).await.ok()?.ok()?;
        matches!(answer.error_code, ErrorCode::NONE | ErrorCode::UNSUPPORTED_SASL_MECHANISM).then(|| {
            let offered = sasl::offered(&answer);
            let what = format!("{address} requires SASL ({offered}): set credentials and security.protocol");
            let mechanism = sasl::strongest_for_passwords(&answer);
            Error::new(ErrorKind::Auth, what).with_reason(Reason::SaslRequired { mechanism })
        })
    }

    #[cfg(feature = "tls")]
    async fn lacks_tls(&self, address: &Address) -> bool {
        matches!(timeout(PROBE_WITHIN, self.dial(address, PROBE_WITHIN, &probe)).await, Ok(Ok(_)))
    }

    async fn dial<T>(
        &self,
        address: &Address,
        within: Duration,
        greet: &Greeting<'_, T>,
    ) -> Result<Greeted<T>, Error> {
        let Some(dialer) = &self.dialer else { return address.connect(&self.names, within, greet).await };
        let dialed = AssertUnwindSafe(dialer.dial(&address.host, address.port)).catch_unwind().await;
        let stream = dialed.unwrap_or_else(|_| Err(io::Error::other("it panicked"))).map_err(|error| {
            Error::because(ErrorKind::Retriable, format!("the dialer cannot connect to {address}"), error)
        })?;
        Ok(Greeted { outcome: greet(Stream::Buffered(stream)).await?, is_remembered: false })
    }
}

/// The greeting of a second connection.
fn probe(stream: Stream) -> BoxFuture<'static, Result<(Wire, Versions), Error>> {
    let mut wire = Wire::new(stream, Str::EMPTY);
    Box::pin(async move { shake_hands(&mut wire, "").await.map(|versions| (wire, versions)) })
}

pub(super) fn missing_feature(what: &str, feature: &str) -> Error {
    let what = format!("{what} needs the Cargo feature \"{feature}\" of ottla-client or ottla-tracing");
    Error::new(ErrorKind::Config, what)
}
