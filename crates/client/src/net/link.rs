//! Connections for `ottla gateway`, which writes its own frames, and addresses for `ottla doctor`. This module is no part of the stable API.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::FutureExt;
use ottla_names::Names;
use tokio::time::{Instant, timeout};

use super::{
    address::{Address, Greeted},
    connection::ConnectionSettings,
    connector::Connector,
    handshake::{self, shake_hands, shake_hands_and_identify},
    sasl::session::Session,
    versions::Versions,
    wire::Wire,
};
pub use crate::config::security::dialer::Transport;
use crate::{
    config::Config,
    error::{Error, ErrorKind},
};

/// The IP addresses that a client finds for `host:port`. The caller limits the time.
///
/// # Errors
/// The address is invalid, or its name cannot be resolved.
pub async fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let Address { host, port } = address.parse().map_err(io::Error::other)?;
    Ok(Names::default().look_up(&host, port).await?.all)
}

/// Opens connections with the TLS and the credentials of a configuration.
#[derive(Debug)]
pub struct Links {
    settings: Arc<ConnectionSettings>,
    /// Whether the connections have TLS.
    pub encrypts: bool,
    /// Whether they show a certificate.
    pub has_certificate: bool,
    /// Whether they log in with SASL.
    pub logs_in: bool,
}

impl Links {
    /// Checks the settings and reads the certificates.
    ///
    /// # Errors
    /// `Config`: a setting or a file is unusable.
    pub fn new(config: &Config) -> Result<Self, Error> {
        Self::with_names(config, Names::default())
    }

    /// For tests: asks this function instead of the system.
    ///
    /// # Errors
    /// The same as [`Links::new`].
    pub fn with_resolver(
        config: &Config,
        resolver: fn(&str) -> io::Result<Vec<SocketAddr>>,
    ) -> Result<Self, Error> {
        Self::with_names(config, Names::with_resolver(resolver))
    }

    fn with_names(config: &Config, names: Names) -> Result<Self, Error> {
        let config = &config.client;
        let (tls, sasl) = config.security.resolve()?;
        let mut connector = Connector::new(&config.security)?;
        connector.names = names;
        Ok(Self {
            settings: Arc::new(ConnectionSettings::new(config, connector.into())),
            encrypts: tls.is_some(),
            has_certificate: tls.is_some_and(|tls| tls.identity.is_some()),
            logs_in: sasl.is_some(),
        })
    }

    /// Connects to `host:port`. Without SASL it sends no request, because Kafka allows only one ApiVersions before a login.
    ///
    /// # Errors
    /// `Config` for an invalid address, `Auth` if one side refuses the other, or an error of the connection.
    pub async fn open(&self, address: &str) -> Result<Link, Error> {
        self.connect(address, self.logs_in).await
    }

    /// Checks that a broker answers at `host:port`.
    ///
    /// # Errors
    /// The same as [`Links::open`].
    pub async fn check(&self, address: &str) -> Result<(), Error> {
        self.connect(address, true).await.map(drop)
    }

    /// Whether a new connection to one IP address of `host:port` reaches this broker of this cluster. `None` if the broker is too
    /// old to tell. This needs no login, and the caller limits the time.
    ///
    /// # Errors
    /// The same as [`Links::open`].
    pub async fn is_broker(
        &self,
        address: &str,
        ip: SocketAddr,
        cluster_id: &str,
        node_id: i32,
    ) -> Result<Option<bool>, Error> {
        let mut wire = self.wire_at(address, ip).await?;
        handshake::is_broker(&mut wire, address, cluster_id, node_id).await
    }

    /// Asks in the same way for the id of the broker's process. Only a single Ottla broker has one.
    ///
    /// # Errors
    /// The same as [`Links::open`].
    pub async fn process(&self, address: &str, ip: SocketAddr) -> Result<Option<Vec<u8>>, Error> {
        let mut wire = self.wire_at(address, ip).await?;
        let (_, process) = shake_hands_and_identify(&mut wire, address, true).await?;
        Ok(process.map(|id| id.to_vec()))
    }

    /// Drops the remembered addresses of `host:port`.
    pub fn forget(&self, address: &str) {
        if let Ok(Address { host, .. }) = address.parse() {
            self.settings.connector.names.forget(&host);
        }
    }

    async fn wire_at(&self, address: &str, ip: SocketAddr) -> Result<Wire, Error> {
        let settings = &self.settings;
        let greet = |stream| {
            let wire = Wire::new(stream, settings.client_id.clone());
            async move { Ok::<_, Error>(wire) }.boxed()
        };
        let address: Address = address.parse()?;
        let target = Address { host: ip.ip().to_string(), port: ip.port() };
        Ok(settings.connector.open_at(&address, &target, settings.connect_timeout, &greet).await?.outcome)
    }

    async fn connect(&self, address: &str, shakes_hands: bool) -> Result<Link, Error> {
        let settings = &self.settings;
        let within = settings.connect_timeout;
        let connecting = async {
            let greet = |stream| {
                let mut wire = Wire::new(stream, settings.client_id.clone());
                async move {
                    let versions =
                        if shakes_hands { Some(shake_hands(&mut wire, address).await?) } else { None };
                    Ok((wire, versions))
                }
                .boxed()
            };
            let address: Address = address.parse()?;
            let Greeted { outcome: (mut wire, versions), is_remembered } =
                settings.connector.open(&address, within, &greet).await?;
            let reached_by = match is_remembered {
                _ if self.encrypts || address.host.parse::<IpAddr>().is_ok() => ReachedBy::FixedIdentity,
                true => ReachedBy::RememberedAddress,
                false => ReachedBy::Lookup,
            };
            let mut session = None;
            if let Some((sasl, versions)) = settings.connector.sasl.as_ref().zip(versions) {
                let end = sasl.authenticate(&mut wire, &versions, sasl.credentials().await?).await?;
                session = end.map(|end| (Session::until(end, settings), versions));
            }
            Ok(Link { reached_by, wire, session, settings: settings.clone() })
        };
        timeout(within, Box::pin(connecting)).await.unwrap_or_else(|_| {
            Err(Error::new(ErrorKind::Retriable, format!("{address} did not answer within {within:?}")))
        })
    }
}

/// How a link has found its broker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReachedBy {
    /// An IP address was given, or a certificate shows that the host is the right one.
    FixedIdentity,
    /// A lookup of the host's name.
    Lookup,
    /// The result of an earlier lookup. The caller must check the cluster id, because a link may need its user's login for that.
    RememberedAddress,
}

/// A connection that is ready for requests.
pub struct Link {
    /// How it has found its broker.
    pub reached_by: ReachedBy,
    wire: Wire,
    session: Option<(Session, Versions)>,
    settings: Arc<ConnectionSettings>,
}

impl Link {
    /// The byte stream. Writes need a flush.
    pub fn stream(&mut self) -> &mut dyn Transport {
        self.wire.stream.transport()
    }

    /// Logs in again if the session ends soon. Call it before each request, while no response is pending.
    ///
    /// # Errors
    /// The same as [`Links::open`].
    pub async fn renew_if_due(&mut self) -> Result<(), Error> {
        let due = self.session.take_if(|(session, _)| session.renew_at <= Instant::now());
        if let Some(((old, versions), sasl)) = due.zip(self.settings.connector.sasl.as_ref()) {
            let renewed = Box::pin(old.renew(sasl, &mut self.wire, &versions, &self.settings)).await?;
            self.session = renewed.map(|session| (session, versions));
        }
        Ok(())
    }
}
